//! Defines the state of a module: the trait that a module implements to move its state, and the writer and reader for it.
//!
//! ```text
//! source: State<T> ─ snapshot ─▶ SnapshotWriter ─ chunks, digest ═▶ SnapshotReader ─ restore ─▶ State<T> :target
//! ```

use std::{
    any::Any,
    ops::Deref,
    sync::{Arc, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::{FutureExt as _, future::BoxFuture};
use outpost_placement::StateSchema;
use outpost_proto::shard::HashRange;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::mpsc;

use super::{
    error::StateError,
    format::Format,
    json, schema,
    unknown_fields::{self, Decoded, UnknownFields},
};
use crate::{BoxError, host::census::Census};

/// The state of a module, in a form that can move between nodes.
///
/// A module takes its state as a parameter of its factory, [`State<T>`]. The state is empty at first, made by `Default`.
/// When the module moves, the old instance writes its state and the new instance reads it, while neither runs a call. After
/// a crash, a [checkpointed](crate::StateClass::Checkpointed) module gets its last checkpoint.
///
/// ```
/// use outpost::{BoxError, Snapshot, SnapshotReader, SnapshotWriter};
/// use std::sync::atomic::{AtomicU64, Ordering};
///
/// #[derive(Default)]
/// struct Visits(AtomicU64);
///
/// impl Snapshot for Visits {
///     async fn snapshot(&self, out: &mut SnapshotWriter) -> Result<(), BoxError> {
///         out.write(self.0.load(Ordering::SeqCst).to_le_bytes().to_vec()).await?;
///         Ok(())
///     }
///
///     async fn restore(&self, from: &mut SnapshotReader) -> Result<(), BoxError> {
///         let count = from.take(8).await?.ok_or("the snapshot has no count")?;
///         self.0.store(u64::from_le_bytes(count[..].try_into()?), Ordering::SeqCst);
///         Ok(())
///     }
/// }
/// ```
///
/// For a state that serde can write, [`SerdeState`] implements all this.
///
/// # Pre-copy
/// While a module writes its state at the end of a move, its callers wait. A module with much state can have most of it
/// copied before: see [`Snapshot::track_changes`].
pub trait Snapshot: Default + Send + Sync + 'static {
    /// Writes the whole state. Calls may run meanwhile, and change the state. The written state must be the state at one
    /// moment, or become so by what [`Snapshot::changes`] writes.
    ///
    /// # Errors
    /// Any error. The move is then given up, and the module stays where it is.
    fn snapshot(&self, out: &mut SnapshotWriter) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Replaces the state by the one that [`Snapshot::snapshot`] wrote, in this version of the program or in another one.
    /// No call runs meanwhile.
    ///
    /// This also runs on a state that no factory has seen, and that is dropped afterwards: before a checkpoint is stored, and
    /// before a node of a new version is ready. So it must change nothing but `self`.
    ///
    /// # Errors
    /// Any error. The module then does not start to serve here.
    fn restore(&self, from: &mut SnapshotReader) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Begins to record changes of the state for [`Snapshot::changes`], and returns whether the module does so. With
    /// `false`, the module may forget the recorded changes.
    ///
    /// A module that returns `true` is copied while it serves. The framework calls `track_changes`, then `snapshot`, and at
    /// last, while callers wait, `changes`.
    fn track_changes(&self, _track: bool) -> bool {
        false
    }

    /// Writes the changes since [`Snapshot::track_changes`]. No call runs meanwhile.
    ///
    /// # Errors
    /// Any error. The move is then given up, and the module stays where it is.
    fn changes(&self, _out: &mut SnapshotWriter) -> impl Future<Output = Result<(), BoxError>> + Send {
        async { Err("the module tracks changes, and does not say what they are".into()) }
    }

    /// Applies the changes that [`Snapshot::changes`] wrote to the restored state.
    ///
    /// # Errors
    /// Any error. The module then does not start to serve here.
    fn apply(&self, _from: &mut SnapshotReader) -> impl Future<Output = Result<(), BoxError>> + Send {
        async { Err("the module tracks changes, and can't take them".into()) }
    }

    /// Drops the keys that are outside `range`. When a module or a shard is split, each new shard restores the whole state,
    /// and then gets this call. No call runs meanwhile.
    ///
    /// The default keeps all keys. No call with such a key arrives, but the copies take memory, and tasks and methods
    /// without a key see them.
    fn retain(&self, _range: HashRange) {}

    /// Returns about how many bytes of memory the state takes. The cluster balances shards by this. The function runs
    /// several times a second, and must return at once.
    fn size(&self) -> u64 {
        0
    }

    /// Returns the form of a state that serde writes, so that the cluster can compare two versions.
    #[doc(hidden)]
    #[must_use]
    fn schema() -> Option<StateSchema> {
        None
    }
}

/// The state of a module. A parameter of the module's factory. Cheap to clone.
///
/// ```
/// use outpost::{SerdeState, State};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), outpost::BoxError> {
/// // A factory gets the state as a parameter. A test makes its own, and moves it as a cluster would.
/// let source = State::new(SerdeState::new(vec!["mug".to_owned()]));
/// let target = State::new(SerdeState::new(Vec::<String>::new()));
/// State::load(&target, State::save(&source).await?).await?;
/// assert_eq!(State::save(&target).await?, State::save(&source).await?);
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct State<T>(Arc<T>);

impl<T> State<T> {
    /// Wraps a state, for a module's own tests.
    pub fn new(state: T) -> Self {
        Self(Arc::new(state))
    }
}

/// Functions for a module's own tests: they save and load a state as the framework does. So a test can check that the next
/// version of the program reads what this one wrote. They are not methods, since the state may have methods of the same
/// names.
impl<T: Snapshot> State<T> {
    /// Returns everything that [`Snapshot::snapshot`] writes.
    ///
    /// # Errors
    /// The module's error. A panic counts as an error.
    ///
    /// # Cancel safety
    /// Dropping the future drops the module's own.
    pub async fn save(state: &Self) -> Result<Bytes, BoxError> {
        let (mut out, chunks) = SnapshotWriter::new(u64::MAX);
        gather(async move { Hooks::snapshot(&*state.0, &mut out).await }, chunks).await
    }

    /// Lets [`Snapshot::restore`] read `saved`.
    ///
    /// # Errors
    /// The module's error. A panic counts as an error, and so do bytes that are left unread.
    ///
    /// # Cancel safety
    /// Not cancel safe. If the future is dropped, the state may have a part of `saved`.
    pub async fn load(state: &Self, saved: impl Into<Bytes>) -> Result<(), BoxError> {
        Hooks::restore(&*state.0, &mut SnapshotReader::of(vec![saved.into()])).await
    }

    /// Returns everything that [`Snapshot::changes`] writes.
    ///
    /// # Errors
    /// The errors of [`State::save`].
    ///
    /// # Cancel safety
    /// Dropping the future drops the module's own.
    pub async fn save_changes(state: &Self) -> Result<Bytes, BoxError> {
        let (mut out, chunks) = SnapshotWriter::new(u64::MAX);
        gather(async move { Hooks::changes(&*state.0, &mut out).await }, chunks).await
    }

    /// Lets [`Snapshot::apply`] read `saved`.
    ///
    /// # Errors
    /// The errors of [`State::load`].
    ///
    /// # Cancel safety
    /// Not cancel safe. If the future is dropped, the state may have a part of `saved`.
    pub async fn load_changes(state: &Self, saved: impl Into<Bytes>) -> Result<(), BoxError> {
        Hooks::apply(&*state.0, &mut SnapshotReader::of(vec![saved.into()])).await
    }
}

/// Returns the written chunks in one piece. The future must drop the writer when it ends.
async fn gather(
    write: impl Future<Output = Result<(), BoxError>>,
    mut chunks: mpsc::Receiver<Bytes>,
) -> Result<Bytes, BoxError> {
    let read = async {
        let mut all = BytesMut::new();
        while let Some(chunk) = chunks.recv().await {
            all.extend_from_slice(&chunk);
        }
        all.freeze()
    };
    let (wrote, all) = tokio::join!(write, read);
    wrote?;
    Ok(all)
}

impl<T> Clone for State<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Deref for State<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// A lock around a value that serde can write, which makes the value a [`Snapshot`]. The value moves as JSON. For small
/// states, say below a megabyte.
///
/// ```
/// use std::collections::BTreeMap;
///
/// use outpost::{SerdeState, State};
///
/// // A factory takes this as a parameter. A test makes one.
/// let visits: State<SerdeState<BTreeMap<String, u64>>> = State::new(SerdeState::default());
/// *visits.write().entry("ada".to_owned()).or_default() += 1;
/// assert_eq!(visits.read()["ada"], 1);
/// ```
///
/// The snapshot is taken under the lock, so it is the state at one moment. With `#[serde(default)]` on fields, a new
/// version of the program reads what the old one wrote. After a rollback, the old one keeps the fields that it does not know.
/// While it has such fields inside a map, an option or an enum, each [`write`](Self::write) encodes the state once.
///
/// JSON has no NaN, no infinity, and only texts and numbers as keys of maps. While the state holds such a value, each snapshot
/// fails, and names the field.
#[derive(Debug, Default)]
pub struct SerdeState<T> {
    content: RwLock<T>,
    retain: OnceLock<fn(&mut T, HashRange)>,
    /// The fields that only another version knows. Lock `content` first.
    unknown: Mutex<Option<Box<UnknownFields>>>,
    /// Lets `unknown` follow the content. Set once a restore has found such fields.
    follow: OnceLock<fn(&Self, &T)>,
}

impl<T> SerdeState<T> {
    /// Creates a state with this content.
    pub fn new(content: T) -> Self {
        Self {
            content: RwLock::new(content),
            retain: OnceLock::new(),
            unknown: Mutex::new(None),
            follow: OnceLock::new(),
        }
    }

    /// Sets how a new shard drops the keys outside its range: see [`Snapshot::retain`]. Call this in the factory. Only the
    /// first call counts.
    pub fn on_split(&self, retain: fn(&mut T, HashRange)) {
        self.retain.get_or_init(|| retain);
    }

    /// Locks the content for reading. Do not hold the guard over an `.await`.
    pub fn read(&self) -> RwLockReadGuard<'_, T> {
        self.content.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the content for writing. Do not hold the guard over an `.await`.
    pub fn write(&self) -> RwLockWriteGuard<'_, T> {
        let content = self.content.write().unwrap_or_else(PoisonError::into_inner);
        // The guard is the standard library's, so a change is noticed only here, before the next one.
        if let Some(follow) = self.follow.get() {
            follow(self, &content);
        }
        content
    }

    /// Deletes the fields that only another version of the program knows.
    ///
    /// A field that a release removes is kept, so that a rollback finds its values. Inside a map, an option or an enum, that
    /// makes each [`write`](Self::write) encode the state. Once you no longer need that rollback, release a version that calls
    /// this while it serves. The factory is too early, since the state is restored after it has run.
    ///
    /// ```
    /// # use std::collections::BTreeMap;
    /// let carts = outpost::SerdeState::<BTreeMap<String, u32>>::default();
    /// carts.forget_unknown_fields();
    /// carts.write().insert("ada".into(), 1);
    /// ```
    pub fn forget_unknown_fields(&self) {
        *self.unknown.lock() = None;
    }
}

impl<T: Serialize> SerdeState<T> {
    fn encode(&self) -> Result<Vec<u8>, StateError> {
        let content = self.read();
        let text = json::encode(&*content)?;
        match &*self.unknown.lock() {
            Some(unknown) => unknown.merge(Format::Json, &text),
            None => Ok(text),
        }
    }
}

impl<T> Snapshot for SerdeState<T>
where
    T: Default + Serialize + DeserializeOwned + Send + Sync + 'static,
{
    async fn snapshot(&self, out: &mut SnapshotWriter) -> Result<(), BoxError> {
        let text = self.encode()?;
        Ok(out.write(text).await?)
    }

    async fn restore(&self, from: &mut SnapshotReader) -> Result<(), BoxError> {
        let text = from.rest().await?;
        let schema = schema::of::<T>();
        let Decoded { state, unknown } = unknown_fields::decode::<T>(&schema, Format::Json, &text)?;
        if from.is_sample {
            unknown_fields::check_sample(&schema, Format::Json, &text, &state)?;
        }
        let mut content = self.write();
        *content = state;
        if unknown.is_some() {
            self.follow.get_or_init(|| |this, content| UnknownFields::follow(&mut this.unknown.lock(), content));
        }
        *self.unknown.lock() = unknown;
        Ok(())
    }

    fn schema() -> Option<StateSchema> {
        Some(schema::of::<T>())
    }

    fn retain(&self, range: HashRange) {
        match self.retain.get() {
            Some(retain) => retain(&mut self.write(), range),
            None => tracing::warn!(
                state = std::any::type_name::<T>(),
                "a new shard keeps a stale copy of the keys of its siblings; call `SerdeState::on_split` in the factory"
            ),
        }
    }
}

/// The largest chunk in which a state travels, in bytes.
const CHUNK: usize = 256 << 10;
/// The number of chunks that may wait for the receiver.
const QUEUE: usize = 8;

/// The reason why a state can't be written or read to its end.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The state is larger than `cluster.max_state_size`.
    #[error("the state has more than {limit} bytes; raise `cluster.max_state_size`, or keep less")]
    TooLarge {
        /// `cluster.max_state_size`, in bytes.
        limit: u64,
    },
    /// The receiver of the state is gone.
    #[error("nobody takes the state any more")]
    ReceiverClosed,
    /// The state ends before the bytes that the module asked for.
    #[error("the state ends after {got} of {wanted} bytes that belong together")]
    UnexpectedEof {
        /// The number of bytes that were left.
        got: usize,
        /// The number of bytes that the module asked for.
        wanted: usize,
    },
    /// The state did not arrive whole.
    #[error("{0}")]
    Transfer(String),
}

/// The writer that a module writes its state to.
#[derive(Debug)]
pub struct SnapshotWriter {
    to: mpsc::Sender<Bytes>,
    /// Small pieces, collected until they fill a chunk.
    buffer: BytesMut,
    left: u64,
    limit: u64,
    /// Whether what is busy may be left out: [`Snapshot::changes`] will follow, or the snapshot is a sample.
    pub(crate) is_precopy: bool,
    /// Whether another version of the program only tries to read the snapshot, and then drops it.
    pub(crate) is_sample: bool,
}

impl SnapshotWriter {
    /// Creates a writer, and the receiver of its chunks.
    pub(crate) fn new(limit: u64) -> (Self, mpsc::Receiver<Bytes>) {
        let (to, from) = mpsc::channel(QUEUE);
        (Self { to, buffer: BytesMut::new(), left: limit, limit, is_precopy: false, is_sample: false }, from)
    }

    /// Writes bytes after those that were written before. Waits while the receiver is slow. Pass large data as `Bytes` or
    /// `Vec<u8>`, which are not copied.
    ///
    /// # Errors
    /// The state is too large, or its receiver is gone.
    /// # Cancel safety
    /// Not cancel safe. If the future is dropped, part of `data` may be written, and the snapshot is spoilt.
    pub async fn write(&mut self, data: impl Into<Bytes>) -> Result<(), SnapshotError> {
        let mut data = data.into();
        let size = data.len() as u64;
        self.left = self.left.checked_sub(size).ok_or(SnapshotError::TooLarge { limit: self.limit })?;
        if data.len() < CHUNK / 4 {
            self.buffer.extend_from_slice(&data);
            if self.buffer.len() >= CHUNK {
                self.flush().await?;
            }
            return Ok(());
        }
        self.flush().await?;
        while !data.is_empty() {
            let chunk = data.split_to(data.len().min(CHUNK));
            self.to.send(chunk).await.map_err(|_| SnapshotError::ReceiverClosed)?;
        }
        Ok(())
    }

    /// Sends the pieces that are left in the buffer.
    pub(crate) async fn flush(&mut self) -> Result<(), SnapshotError> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let chunk = self.buffer.split().freeze();
        self.to.send(chunk).await.map_err(|_| SnapshotError::ReceiverClosed)
    }
}

/// The reader that a module reads its state from: the bytes that were written, in the same order.
#[derive(Debug)]
pub struct SnapshotReader {
    from: mpsc::Receiver<Result<Bytes, SnapshotError>>,
    chunk: Bytes,
    /// Whether another version of the program wrote the snapshot for this node's trial.
    pub(crate) is_sample: bool,
}

impl SnapshotReader {
    /// Creates a reader, and the sender of its chunks.
    pub(crate) fn new() -> (mpsc::Sender<Result<Bytes, SnapshotError>>, Self) {
        let (to, from) = mpsc::channel(QUEUE);
        (to, Self { from, chunk: Bytes::new(), is_sample: false })
    }

    /// Creates a reader of a state that is in memory.
    pub(crate) fn of(state: Vec<Bytes>) -> Self {
        let (to, from) = mpsc::channel(state.len().max(1));
        for chunk in state {
            to.try_send(Ok(chunk)).expect("there is room");
        }
        Self { from, chunk: Bytes::new(), is_sample: false }
    }

    /// Returns the next chunk, whatever its size, or `None` at the end. Chunks do not match the pieces that were written.
    ///
    /// # Errors
    /// The state did not arrive whole.
    /// # Cancel safety
    /// Cancel safe: no bytes are lost when the future is dropped.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        while self.chunk.is_empty() {
            match self.from.recv().await {
                Some(chunk) => self.chunk = chunk?,
                None => return Ok(None),
            }
        }
        Ok(Some(std::mem::take(&mut self.chunk)))
    }

    /// Returns the next `count` bytes, or `None` at the end.
    ///
    /// # Errors
    /// The state did not arrive whole, or ends before `count` bytes.
    /// # Cancel safety
    /// Not cancel safe. If the future is dropped, bytes may be lost, and the restore is spoilt.
    pub async fn take(&mut self, count: usize) -> Result<Option<Bytes>, SnapshotError> {
        let Some(first) = self.chunk().await? else { return Ok(None) };
        self.chunk = first;
        if self.chunk.len() >= count {
            return Ok(Some(self.chunk.split_to(count)));
        }
        let mut taken = BytesMut::with_capacity(count.min(CHUNK));
        while taken.len() < count {
            match self.chunk().await? {
                Some(mut chunk) => {
                    let more = chunk.split_to(chunk.remaining().min(count - taken.len()));
                    taken.extend_from_slice(&more);
                    self.chunk = chunk;
                }
                None => return Err(SnapshotError::UnexpectedEof { got: taken.len(), wanted: count }),
            }
        }
        Ok(Some(taken.freeze()))
    }

    /// Returns all bytes that are left, in one piece. For small states.
    ///
    /// # Errors
    /// The state did not arrive whole.
    /// # Cancel safety
    /// Not cancel safe. If the future is dropped, bytes may be lost, and the restore is spoilt.
    pub async fn rest(&mut self) -> Result<Vec<u8>, SnapshotError> {
        let mut rest = Vec::new();
        while let Some(chunk) = self.chunk().await? {
            rest.extend_from_slice(&chunk);
        }
        Ok(rest)
    }
}

/// A [`Snapshot`] without its type, for trait objects. Each hook runs guarded: a panic in it becomes an error.
pub(crate) trait Hooks: Send + Sync {
    fn snapshot<'a>(&'a self, out: &'a mut SnapshotWriter) -> BoxFuture<'a, Result<(), BoxError>>;
    fn restore<'a>(&'a self, from: &'a mut SnapshotReader) -> BoxFuture<'a, Result<(), BoxError>>;
    fn track_changes(&self, track: bool) -> Result<bool, BoxError>;
    fn retain(&self, range: HashRange) -> Result<(), BoxError>;
    fn size(&self) -> u64;
    fn changes<'a>(&'a self, out: &'a mut SnapshotWriter) -> BoxFuture<'a, Result<(), BoxError>>;
    fn apply<'a>(&'a self, from: &'a mut SnapshotReader) -> BoxFuture<'a, Result<(), BoxError>>;
}

fn guarded<'a>(
    hook: &'static str,
    run: impl Future<Output = Result<(), BoxError>> + Send + 'a,
) -> BoxFuture<'a, Result<(), BoxError>> {
    let caught = std::panic::AssertUnwindSafe(run).catch_unwind();
    Box::pin(async move { caught.await.unwrap_or_else(|panic| Err(panicked(hook, &*panic))) })
}

fn guarded_sync<T>(hook: &'static str, run: impl FnOnce() -> T) -> Result<T, BoxError> {
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(run)).map_err(|panic| panicked(hook, &*panic))
}

fn panicked(hook: &'static str, panic: &(dyn Any + Send)) -> BoxError {
    format!("the module's `{hook}` panicked: {}", crate::context::panics::panic_text(panic)).into()
}

impl<T: Snapshot> Hooks for T {
    fn snapshot<'a>(&'a self, out: &'a mut SnapshotWriter) -> BoxFuture<'a, Result<(), BoxError>> {
        guarded("snapshot", async {
            Snapshot::snapshot(self, out).await?;
            Ok(out.flush().await?)
        })
    }

    fn restore<'a>(&'a self, from: &'a mut SnapshotReader) -> BoxFuture<'a, Result<(), BoxError>> {
        guarded("restore", async {
            Snapshot::restore(self, from).await?;
            at_its_end(from).await
        })
    }

    fn track_changes(&self, track: bool) -> Result<bool, BoxError> {
        guarded_sync("track_changes", || Snapshot::track_changes(self, track))
    }

    fn retain(&self, range: HashRange) -> Result<(), BoxError> {
        guarded_sync("retain", || Snapshot::retain(self, range))
    }

    fn size(&self) -> u64 {
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| Snapshot::size(self))).unwrap_or_default()
    }

    fn changes<'a>(&'a self, out: &'a mut SnapshotWriter) -> BoxFuture<'a, Result<(), BoxError>> {
        guarded("changes", async {
            Snapshot::changes(self, out).await?;
            Ok(out.flush().await?)
        })
    }

    fn apply<'a>(&'a self, from: &'a mut SnapshotReader) -> BoxFuture<'a, Result<(), BoxError>> {
        guarded("apply", async {
            Snapshot::apply(self, from).await?;
            at_its_end(from).await
        })
    }
}

/// Fails if bytes are left. A module that leaves bytes unread has not understood its state.
async fn at_its_end(from: &mut SnapshotReader) -> Result<(), BoxError> {
    match from.chunk().await? {
        None => Ok(()),
        Some(chunk) => Err(format!("the module left {} bytes or more of its state unread", chunk.len()).into()),
    }
}

/// A state of any type, as the framework holds it beside the module.
#[derive(Clone)]
pub(crate) struct ErasedState {
    pub(crate) hooks: Arc<dyn Hooks>,
    typed: Arc<dyn Any + Send + Sync>,
    /// The view into a state of entities.
    pub(crate) census: Option<Arc<dyn Census>>,
}

impl ErasedState {
    pub(crate) fn of<T: Snapshot>(state: Arc<T>, census: Option<Arc<dyn Census>>) -> Self {
        Self { hooks: Arc::<T>::clone(&state), typed: state, census }
    }

    /// Returns a snapshot in one piece. A panic of the module counts as an error.
    pub(crate) async fn save(&self) -> Result<Bytes, BoxError> {
        let (mut out, chunks) = SnapshotWriter::new(u64::MAX);
        gather(async move { self.hooks.snapshot(&mut out).await }, chunks).await
    }

    /// Replaces the state by a snapshot, as a move would.
    pub(crate) async fn load(&self, snapshot: Bytes) -> Result<(), BoxError> {
        self.hooks.restore(&mut SnapshotReader::of(vec![snapshot])).await
    }

    /// Returns the state as the module takes it, if its type is `T`.
    pub(crate) fn state<T: Snapshot>(&self) -> Option<State<T>> {
        Arc::clone(&self.typed).downcast().ok().map(State)
    }
}

debug_fields!(ErasedState {});

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    async fn written(state: &impl Snapshot, limit: u64) -> Result<Vec<Bytes>, BoxError> {
        let (mut out, mut chunks) = SnapshotWriter::new(limit);
        let write = async move { Hooks::snapshot(state, &mut out).await };
        let read = async {
            let mut all = Vec::new();
            while let Some(chunk) = chunks.recv().await {
                all.push(chunk);
            }
            all
        };
        let (wrote, read) = tokio::join!(write, read);
        wrote.map(|()| read)
    }

    #[tokio::test]
    async fn json_state_round_trips_through_snapshot() {
        let state = SerdeState::new(BTreeMap::from([("a".to_owned(), 1), ("b".to_owned(), 2)]));
        let copy: SerdeState<BTreeMap<String, i32>> = SerdeState::default();
        let snapshot = written(&state, 1 << 20).await.unwrap();
        Hooks::restore(&copy, &mut SnapshotReader::of(snapshot)).await.unwrap();
        assert_eq!(*copy.read(), *state.read());
        let error = Hooks::restore(&copy, &mut SnapshotReader::of(vec![Bytes::from("no JSON")])).await.unwrap_err();
        assert!(error.to_string().contains("expected"), "{error}");
    }

    #[tokio::test]
    async fn serde_state_keeps_unknown_fields_but_not_for_an_entry_that_was_made_again() {
        #[derive(Serialize, serde::Deserialize)]
        struct Cart {
            items: u8,
        }
        let carts = State::new(SerdeState::<BTreeMap<String, Cart>>::default());
        State::load(&carts, r#"{"ada":{"items":1,"coupon":5},"bob":{"items":1,"coupon":7}}"#).await.unwrap();
        carts.write().get_mut("ada").unwrap().items = 2;
        carts.write().remove("bob");
        carts.write().insert("bob".to_owned(), Cart { items: 1 });
        assert_eq!(State::save(&carts).await.unwrap(), r#"{"ada":{"items":2,"coupon":5},"bob":{"items":1}}"#);
        carts.forget_unknown_fields();
        assert_eq!(State::save(&carts).await.unwrap(), r#"{"ada":{"items":2},"bob":{"items":1}}"#);
    }

    #[tokio::test]
    async fn oversized_state_error_names_limit_and_setting() {
        let state = SerdeState::new("x".repeat(100));
        let error = written(&state, 64).await.unwrap_err().to_string();
        assert_eq!(error, "the state has more than 64 bytes; raise `cluster.max_state_size`, or keep less");
    }

    #[tokio::test]
    async fn snapshot_reader_returns_pieces_of_requested_size() {
        let (mut out, mut chunks) = SnapshotWriter::new(u64::MAX);
        let large = Bytes::from(vec![7; 3 * CHUNK + 5]);
        let first = Bytes::from_static(b"first");
        let sent = large.clone();
        let writes = async move {
            out.write(first).await.unwrap();
            out.write(sent).await.unwrap();
            out.write(Bytes::from_static(b"last")).await.unwrap();
            out.flush().await.unwrap();
        };
        let reads = async {
            let mut all = Vec::new();
            while let Some(chunk) = chunks.recv().await {
                assert!(chunk.len() <= CHUNK);
                all.push(chunk);
            }
            all
        };
        let ((), all) = tokio::join!(writes, reads);
        let mut reader = SnapshotReader::of(all);
        assert_eq!(reader.take(2).await.unwrap().unwrap(), "fi");
        assert_eq!(reader.take(3).await.unwrap().unwrap(), "rst");
        assert_eq!(reader.take(large.len()).await.unwrap().unwrap(), large);
        assert_eq!(reader.take(5).await, Err(SnapshotError::UnexpectedEof { got: 4, wanted: 5 }));
        assert_eq!(reader.take(1).await, Ok(None));
    }

    #[derive(Default)]
    struct Wrong;

    impl Snapshot for Wrong {
        async fn snapshot(&self, _: &mut SnapshotWriter) -> Result<(), BoxError> {
            panic!("out of order")
        }

        async fn restore(&self, _: &mut SnapshotReader) -> Result<(), BoxError> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn hook_panic_or_unread_state_is_an_error() {
        let error = written(&Wrong, 64).await.unwrap_err().to_string();
        assert_eq!(error, "the module's `snapshot` panicked: out of order");
        let mut reader = SnapshotReader::of(vec![Bytes::from_static(b"abc")]);
        let error = Hooks::restore(&Wrong, &mut reader).await.unwrap_err().to_string();
        assert_eq!(error, "the module left 3 bytes or more of its state unread");
    }
}

//! The [`Snapshot`] trait, and the [`State`] that a module moves between nodes with it.
//!
//! ```text
//! source: State<T> ─ snapshot ─▶ SnapshotWriter ─ chunks, digest ═▶ SnapshotReader ─ restore ─▶ State<T> :target
//! ```

use std::{any::Any, ops::Deref, sync::Arc};

use bytes::{Bytes, BytesMut};
use futures_util::{FutureExt as _, future::BoxFuture};
use outpost_call::host::entity_admin::EntityAdmin;
use outpost_core::{BoxError, debug_fields};
use outpost_placement::StateSchema;
use outpost_proto::shard::HashRange;
use tokio::sync::mpsc;

use super::chunks::{SnapshotReader, SnapshotWriter};

/// Module state that can be transferred between nodes.
///
/// A module receives its state through a [`State<T>`] parameter of its factory, initialized with `T::default()`. When
/// the module moves, the old instance writes a snapshot and the new instance restores it, while calls to both are
/// paused.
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
///         let count = from.take(8).await?.ok_or("snapshot is empty")?;
///         self.0.store(u64::from_le_bytes(count[..].try_into()?), Ordering::SeqCst);
///         Ok(())
///     }
/// }
/// ```
///
/// If your state implements serde's traits, you can use [`SerdeState`](super::serde_state::SerdeState) instead of
/// implementing this trait yourself.
///
/// # Pre-copy
/// Callers have to wait while the state is transferred at the end of a move. A module with a large state can shorten
/// this pause by copying most of it in advance. See [`Snapshot::track_changes`] for details.
pub trait Snapshot: Default + Send + Sync + 'static {
    /// Writes the entire state to `out`.
    ///
    /// Calls may modify the state while this method runs. The snapshot must either be consistent on its own, or become
    /// consistent once the output of [`Snapshot::changes`] is applied to it.
    ///
    /// # Errors
    /// If this method returns an error, the move is aborted and the module stays on its current node.
    fn snapshot(&self, out: &mut SnapshotWriter) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Replaces the state with a snapshot written by [`Snapshot::snapshot`].
    ///
    /// The snapshot may come from a different version of the program. No calls run concurrently with this method.
    /// It must read the entire snapshot, because leftover bytes are treated as an error.
    ///
    /// Implementations must not have side effects outside of `self`. Outpost also calls this method on a temporary
    /// value that was never passed to a factory, in order to check compatibility before a node with a new version
    /// becomes ready.
    ///
    /// # Errors
    /// If this method returns an error, the module does not start serving on this node.
    fn restore(&self, from: &mut SnapshotReader) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Starts or stops recording changes for [`Snapshot::changes`].
    ///
    /// Returns `true` if the module supports change tracking. The default implementation returns `false`. When called
    /// with `false`, the module can discard any changes it has recorded.
    ///
    /// If change tracking is supported, the state is copied while the module is still serving. Outpost calls
    /// `track_changes` and `snapshot` first, and only pauses callers for the final call to `changes`. The new node
    /// then calls [`restore`](Snapshot::restore) and [`apply`](Snapshot::apply) once each.
    ///
    /// If the move is aborted, this method is called with `false`. A repeated call with `true` belongs to a new move,
    /// and must restart the recording.
    fn track_changes(&self, _track: bool) -> bool {
        false
    }

    /// Writes the changes made since [`Snapshot::track_changes`] was called.
    ///
    /// No calls run concurrently with this method.
    ///
    /// # Errors
    /// If this method returns an error, the move is aborted and the module stays on its current node.
    fn changes(&self, _out: &mut SnapshotWriter) -> impl Future<Output = Result<(), BoxError>> + Send {
        async { Err("`Snapshot::changes` must be implemented when `track_changes` returns `true`".into()) }
    }

    /// Applies changes written by [`Snapshot::changes`] on top of the restored state.
    ///
    /// The snapshot is taken after tracking has started, so it may already contain some of the changes. Implementations
    /// must tolerate such duplicates.
    ///
    /// # Errors
    /// If this method returns an error, the module does not start serving on this node.
    fn apply(&self, _from: &mut SnapshotReader) -> impl Future<Output = Result<(), BoxError>> + Send {
        async { Err("`Snapshot::apply` must be implemented when `track_changes` returns `true`".into()) }
    }

    /// Removes all keys whose hash is outside of `range`.
    ///
    /// When a module or shard is split, each new shard restores the entire state and then calls this method. No calls
    /// run concurrently with it.
    ///
    /// The default implementation keeps all keys. Calls for the extra keys are never routed to this shard, but the
    /// stale copies use memory and are visible to tasks and to methods without a key.
    fn retain(&self, _range: HashRange) {}

    /// Returns the approximate memory usage of the state, in bytes.
    ///
    /// The cluster uses this value to balance shards. It is called several times per second, so it must be cheap and
    /// must not block.
    fn size(&self) -> u64 {
        0
    }

    /// Returns the schema of a serde-based state, which the cluster uses to compare program versions.
    #[doc(hidden)]
    #[must_use]
    fn schema() -> Option<StateSchema> {
        None
    }
}

/// A shared handle to a module's state.
///
/// Declare a `State<T>` parameter on the module's factory to receive one. The handle dereferences to `T` and is cheap
/// to clone.
///
/// ```
/// use outpost::{SerdeState, State};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), outpost::BoxError> {
/// // Factories receive their state as a parameter. Tests can create one directly and simulate a move.
/// let source = State::new(SerdeState::new(vec!["mug".to_owned()]));
/// let target = State::new(SerdeState::new(Vec::<String>::new()));
/// State::load(&target, State::save(&source).await?).await?;
/// assert_eq!(State::save(&target).await?, State::save(&source).await?);
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct State<T>(Arc<T>);

impl<T> State<T> {
    /// Creates a handle to `state`. This is mainly useful in unit tests.
    pub fn new(state: T) -> Self {
        Self(Arc::new(state))
    }
}

/// Test helpers that save and load state the same way Outpost does.
///
/// Use these to check that a new version of your program can read the state written by an old one. They are associated
/// functions rather than methods, to avoid conflicts with methods on `T`.
impl<T: Snapshot> State<T> {
    /// Calls [`Snapshot::snapshot`] and returns the bytes that it wrote.
    ///
    /// # Errors
    /// Returns an error if `snapshot` fails or panics.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the underlying call to `snapshot`.
    pub async fn save(state: &Self) -> Result<Bytes, BoxError> {
        let (mut out, chunks) = SnapshotWriter::new(u64::MAX);
        collect_chunks(async move { DynSnapshot::snapshot(&*state.0, &mut out).await }, chunks).await
    }

    /// Calls [`Snapshot::restore`] with the bytes in `saved`.
    ///
    /// # Errors
    /// Returns an error if `restore` fails, panics or does not read all of `saved`.
    ///
    /// # Cancel safety
    /// This function is not cancel safe. If the future is dropped, the state may be partially restored.
    pub async fn load(state: &Self, saved: impl Into<Bytes>) -> Result<(), BoxError> {
        DynSnapshot::restore(&*state.0, &mut SnapshotReader::of(vec![saved.into()])).await
    }

    /// Calls [`Snapshot::changes`] and returns the bytes that it wrote.
    ///
    /// # Errors
    /// Returns an error if `changes` fails or panics.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the underlying call to `changes`.
    pub async fn save_changes(state: &Self) -> Result<Bytes, BoxError> {
        let (mut out, chunks) = SnapshotWriter::new(u64::MAX);
        collect_chunks(async move { DynSnapshot::changes(&*state.0, &mut out).await }, chunks).await
    }

    /// Calls [`Snapshot::apply`] with the bytes in `saved`.
    ///
    /// # Errors
    /// Returns an error if `apply` fails, panics or does not read all of `saved`.
    ///
    /// # Cancel safety
    /// This function is not cancel safe. If the future is dropped, the changes may be partially applied.
    pub async fn load_changes(state: &Self, saved: impl Into<Bytes>) -> Result<(), BoxError> {
        DynSnapshot::apply(&*state.0, &mut SnapshotReader::of(vec![saved.into()])).await
    }
}

/// Runs `write` and concatenates the chunks that it produces.
///
/// `write` must drop the writer when it completes. Otherwise, the channel never closes and this function hangs.
async fn collect_chunks(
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

/// A dyn-compatible version of [`Snapshot`] that converts panics into errors.
pub trait DynSnapshot: Send + Sync {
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
    format!("`Snapshot::{hook}` panicked: {}", outpost_call::context::panics::panic_text(panic)).into()
}

impl<T: Snapshot> DynSnapshot for T {
    fn snapshot<'a>(&'a self, out: &'a mut SnapshotWriter) -> BoxFuture<'a, Result<(), BoxError>> {
        guarded("snapshot", async {
            Snapshot::snapshot(self, out).await?;
            Ok(out.flush().await?)
        })
    }

    fn restore<'a>(&'a self, from: &'a mut SnapshotReader) -> BoxFuture<'a, Result<(), BoxError>> {
        guarded("restore", async {
            Snapshot::restore(self, from).await?;
            ensure_consumed(from).await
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
            ensure_consumed(from).await
        })
    }
}

/// Returns an error if there are unread bytes, which means that the module misinterpreted the snapshot.
async fn ensure_consumed(from: &mut SnapshotReader) -> Result<(), BoxError> {
    match from.chunk().await? {
        None => Ok(()),
        Some(chunk) => {
            Err(format!("module did not read the entire snapshot: at least {} bytes remain", chunk.len()).into())
        }
    }
}

/// A type-erased module state, held by the node alongside the module instance.
#[derive(Clone)]
pub struct ErasedState {
    pub hooks: Arc<dyn DynSnapshot>,
    typed: Arc<dyn Any + Send + Sync>,
    /// Provides access to entity statistics if the state consists of entities.
    pub entity_admin: Option<Arc<dyn EntityAdmin>>,
}

impl ErasedState {
    pub fn of<T: Snapshot>(state: Arc<T>, entity_admin: Option<Arc<dyn EntityAdmin>>) -> Self {
        Self { hooks: Arc::<T>::clone(&state), typed: state, entity_admin }
    }

    /// Takes a snapshot and returns it as a single buffer. Panics in module code are returned as errors.
    pub async fn save(&self) -> Result<Bytes, BoxError> {
        let (mut out, chunks) = SnapshotWriter::new(u64::MAX);
        collect_chunks(async move { self.hooks.snapshot(&mut out).await }, chunks).await
    }

    /// Restores the state from `snapshot`, as a move would.
    pub async fn load(&self, snapshot: Bytes) -> Result<(), BoxError> {
        self.hooks.restore(&mut SnapshotReader::of(vec![snapshot])).await
    }

    /// Downcasts to a typed handle, or returns `None` if the state is not a `T`.
    pub fn state<T: Snapshot>(&self) -> Option<State<T>> {
        Arc::clone(&self.typed).downcast().ok().map(State)
    }
}

debug_fields!(ErasedState {});

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Serialize;

    use super::*;
    use crate::state::{
        chunks::{CHUNK_SIZE, SnapshotError},
        serde_state::SerdeState,
    };

    async fn written(state: &impl Snapshot, limit: u64) -> Result<Vec<Bytes>, BoxError> {
        let (mut out, mut chunks) = SnapshotWriter::new(limit);
        let write = async move { DynSnapshot::snapshot(state, &mut out).await };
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
        DynSnapshot::restore(&copy, &mut SnapshotReader::of(snapshot)).await.unwrap();
        assert_eq!(*copy.read(), *state.read());
        let error =
            DynSnapshot::restore(&copy, &mut SnapshotReader::of(vec![Bytes::from("no JSON")])).await.unwrap_err();
        assert!(error.to_string().contains("expected"), "{error}");
    }

    #[tokio::test]
    async fn serde_state_preserves_unknown_fields_except_in_recreated_entries() {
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
    async fn oversized_state_error_includes_limit_and_setting() {
        let state = SerdeState::new("x".repeat(100));
        let error = written(&state, 64).await.unwrap_err().to_string();
        assert_eq!(
            error,
            "state exceeds the limit of 64 bytes; increase `cluster.max_state_size` or reduce the size of the state"
        );
    }

    #[tokio::test]
    async fn snapshot_reader_returns_pieces_of_requested_size() {
        let (mut out, mut chunks) = SnapshotWriter::new(u64::MAX);
        let large = Bytes::from(vec![7; 3 * CHUNK_SIZE + 5]);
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
                assert!(chunk.len() <= CHUNK_SIZE);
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
    struct FaultyState;

    impl Snapshot for FaultyState {
        async fn snapshot(&self, _: &mut SnapshotWriter) -> Result<(), BoxError> {
            panic!("out of order")
        }

        async fn restore(&self, _: &mut SnapshotReader) -> Result<(), BoxError> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn hook_panic_or_unread_state_is_an_error() {
        let error = written(&FaultyState, 64).await.unwrap_err().to_string();
        assert_eq!(error, "`Snapshot::snapshot` panicked: out of order");
        let mut reader = SnapshotReader::of(vec![Bytes::from_static(b"abc")]);
        let error = DynSnapshot::restore(&FaultyState, &mut reader).await.unwrap_err().to_string();
        assert_eq!(error, "module did not read the entire snapshot: at least 3 bytes remain");
    }
}

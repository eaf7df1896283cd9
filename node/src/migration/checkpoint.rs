//! Writes and reads checkpoints: the state of a module in the node's store or in an object store, for when
//! its node crashes.
//!
//! ```text
//! CLUSTER/MODULE/EPOCH-NUMBER.checkpoint          both numbers in 20 digits: the last name is the newest
//! CLUSTER/MODULE/EPOCH-NUMBER.final.checkpoint    written at a stop, behind a closed gate
//! ```
//! An object has the replies that are kept for calls which may come again, then the state, then the digest of both. The
//! replies are taken once the state is written, with a note on each call that ran then. So each effect in the state has a
//! trace of its call in the replies.
//!
//! **Invariant:** a former owner can't spoil what a new owner reads. Its checkpoints have a lower epoch, and so an earlier
//! name. A checkpoint is read only if it is whole, with the digest of its content at its end.
//!
//! **Invariant:** a checkpoint is written only after the module has read it. So no unreadable one pushes a good one out.
//!
//! **Invariant:** no checkpoint is read that is older than the module's state in the store. A durable version would write it
//! over that state.

mod backend;
mod loss;
#[cfg(test)]
mod tests;
mod writer;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use outpost_placement::LastOwner;
use outpost_proto::{
    id::{Epoch, ModuleName},
    shard::HashRange,
    text::with_causes,
};
use tokio::{
    sync::{OnceCell, watch},
    time::timeout,
};

use crate::{BoxError, host::dedupe::Dedupe, machine::disk, state::snapshot::ErasedState};
pub(crate) use backend::CheckpointStore;
use loss::CheckpointRead;
pub(crate) use writer::Writer;

/// The mark of a checkpoint that was written whole. It stands between the content and the digest of the content.
const MAGIC: &[u8; 8] = b"outpost1";
/// The number of checkpoints that are kept of a module: the newest, and one more in case the newest is damaged.
const KEPT: usize = 2;
/// The size of the mark and the digest, in bytes.
const TRAILER: usize = MAGIC.len() + blake3::OUT_LEN;

/// The most files of one list.
const SEARCHED: usize = 100_000;

/// The checkpoints of a cluster. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Checkpoints {
    backend: CheckpointStore,
    /// The cluster's id.
    cluster: watch::Receiver<String>,
    /// The most bytes that a state may have.
    limit: u64,
    /// The time limit for each request to the store, and for each hook of a module.
    timeout: Duration,
    /// The next number of a checkpoint. No name is used twice: a write that has failed may still arrive.
    numbers: Arc<AtomicU64>,
    /// The folders of modules that other clusters have in the store, each with one of these clusters.
    foreign: Arc<OnceCell<BTreeMap<String, String>>>,
}

/// The name of a checkpoint within its module's folder. Newer names are greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    epoch: Epoch,
    number: u64,
    /// Whether the owner has acknowledged nothing after this checkpoint, and has given the state to nobody.
    is_final: bool,
}

impl Name {
    fn parse(file: &str) -> Option<Self> {
        let stem = file.strip_suffix(".checkpoint")?;
        let is_final = stem.ends_with(".final");
        let (epoch, number) = stem.trim_end_matches(".final").split_once('-')?;
        Some(Self { epoch: Epoch(epoch.parse().ok()?), number: number.parse().ok()?, is_final })
    }

    fn file(self) -> String {
        let mark = if self.is_final { ".final" } else { "" };
        format!("{:020}-{:020}{mark}.checkpoint", self.epoch.0, self.number)
    }
}

/// An instance that has no state from another node, and is about to serve.
#[derive(Debug)]
pub(crate) struct Recovery {
    pub(crate) shard: ModuleName,
    pub(crate) range: HashRange,
    /// The epoch at which the instance will serve.
    pub(crate) epoch: Epoch,
    /// Whether the log has confirmed an instance at this epoch. No instance writes a checkpoint before that.
    pub(crate) is_confirmed: bool,
    /// `None` if nobody has served the module in this cluster.
    pub(crate) last_owner: Option<LastOwner>,
    /// See [`Assignment::stored_at`](outpost_placement::Assignment::stored_at).
    pub(crate) stored_at: Option<Epoch>,
    pub(crate) state: ErasedState,
    pub(crate) replies: Arc<Dedupe>,
}

impl Checkpoints {
    pub(crate) fn new(
        backend: CheckpointStore,
        cluster: watch::Receiver<String>,
        limit: u64,
        timeout: Duration,
    ) -> Self {
        Self { backend, cluster, limit, timeout, numbers: Arc::default(), foreign: Arc::default() }
    }

    /// Writes a small file and deletes it again, to learn whether this node could write checkpoints.
    pub(crate) async fn probe(&self) -> Result<(), BoxError> {
        // No module's name begins with an underscore.
        let dir = format!("{}/_probe", *self.cluster.borrow());
        let name = format!("{:016x}", rand::random::<u64>());
        self.bounded("writing a test checkpoint", self.backend.write(&dir, &name, vec![Bytes::from_static(MAGIC)]))
            .await?;
        self.bounded("deleting a test checkpoint", self.backend.delete(&dir, &name)).await
    }

    /// Returns the folder of a module.
    fn of(&self, module: &ModuleName) -> String {
        format!("{}/{}", *self.cluster.borrow(), module.as_str().replace('/', "."))
    }

    /// Names a checkpoint for people.
    fn path(&self, module: &ModuleName, name: Name) -> String {
        self.backend.describe(&self.of(module), &name.file())
    }

    /// Awaits the store or a hook of a module, for `checkpoints.timeout` at most. `step` is the subject of the errors.
    async fn bounded<T, E: Into<BoxError>>(
        &self,
        step: &str,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, BoxError> {
        let limit = humantime::format_duration(self.timeout);
        match timeout(self.timeout, work).await {
            Ok(Ok(done)) => Ok(done),
            Ok(Err(error)) => Err(format!("{step} has failed: {}", with_causes(&*error.into())).into()),
            Err(_) => Err(format!("{step} has not ended within {limit} (checkpoints.timeout)").into()),
        }
    }

    /// Returns the checkpoints of a module, the newest first. Stores differ in the order of their lists.
    async fn list(&self, module: &ModuleName) -> Result<Vec<Name>, BoxError> {
        let files = self.bounded("a list of the store", self.backend.list(Some(&self.of(module)), SEARCHED)).await?;
        let mut names: Vec<Name> = files.iter().filter_map(|(_, file)| Name::parse(file)).collect();
        names.sort_unstable_by(|a, b| b.cmp(a));
        Ok(names)
    }

    /// Lets an instance read its newest checkpoint. A shard without one takes its range of the shard that it was split
    /// from. Returns what is lost, judged by what was read, as a text for people.
    ///
    /// # Errors
    /// Fails if the store does not answer, or if the module can't read what it wrote. Also fails if all checkpoints are
    /// damaged, since an operator has to decide whether the module begins empty.
    pub(crate) async fn recover(&self, recovery: &Recovery) -> Result<Option<String>, BoxError> {
        let mut source = recovery.shard.clone();
        let mut names = self.list(&source).await?;
        while names.is_empty()
            && let Some(parent) = source.parent()
        {
            names = self.list(&parent).await?;
            source = parent;
        }
        names.retain(|name| recovery.stored_at.is_none_or(|stored_at| name.epoch > stored_at));
        let found = self.restore(&source, &names, recovery).await?;
        if source != recovery.shard {
            recovery.state.hooks.retain(recovery.range)?;
        }
        Ok(match (&recovery.last_owner, found) {
            (Some(owner), found) => loss::since(owner, found),
            (None, Some(_)) => None,
            (None, None) => self.other_cluster(&recovery.shard).await.map(loss::of_other_cluster),
        })
    }

    /// Restores the first of the checkpoints of `module` that is whole. Damaged ones are skipped, with a warning in the log.
    async fn restore(
        &self,
        module: &ModuleName,
        names: &[Name],
        into: &Recovery,
    ) -> Result<Option<CheckpointRead>, BoxError> {
        let Some(&newest) = names.first() else {
            tracing::debug!(%module, "the module has no checkpoint, and starts with empty state");
            return Ok(None);
        };
        // This cluster has not written it. The checkpoints of this instance would sort before it, and no start would read them.
        if newest.epoch > into.epoch || (newest.epoch == into.epoch && !into.is_confirmed) {
            let text = format!(
                "a checkpoint has epoch {}, which this cluster has not used; if a copy of a data directory has written it, \
                 delete `{}`; if the placement log is from a backup, restart the node with cluster.epoch_offset = {0}",
                newest.epoch,
                self.path(module, newest)
            );
            return Err(text.into());
        }
        self.numbers.fetch_max(newest.number.saturating_add(1), Ordering::Relaxed);
        for &name in names {
            let checkpoint = self.path(module, name);
            let (object, age) =
                self.bounded("a read of the store", self.backend.read(&self.of(module), &name.file())).await?;
            let Some((kept, content)) = disk::blocking(move || content(object)).await? else {
                tracing::warn!(%module, %checkpoint, "a checkpoint is damaged; the one before it is taken");
                continue;
            };
            into.replies.decode(&kept)?;
            let bytes = content.len();
            self.bounded("the module's `restore` of its checkpoint", into.state.load(content)).await?;
            let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
            tracing::info!(%module, %checkpoint, bytes, age_ms, "restored");
            return Ok(Some(CheckpointRead { epoch: name.epoch, is_final: name.is_final, age }));
        }
        let text = format!(
            "none of the {} checkpoints of module `{module}` is whole, the newest is `{}`; put a whole one in its place, or \
             delete all of them for the module to begin {}",
            names.len(),
            self.path(module, newest),
            module
                .parent()
                .map_or_else(|| "empty".to_owned(), |parent| format!("with any old checkpoint of `{parent}`"))
        );
        Err(text.into())
    }

    /// Returns another cluster that has checkpoints of a shard's module in this store. The store is searched once.
    async fn other_cluster(&self, shard: &ModuleName) -> Option<&str> {
        let mut foreign = self.foreign.get_or_init(|| self.list_foreign()).await.iter();
        let found = foreign.find(|(dir, _)| dir.split('.').next() == Some(shard.module()));
        found.map(|(_, cluster)| cluster.as_str())
    }

    /// Returns the folders of modules that other clusters have in the store, each with one of these clusters.
    async fn list_foreign(&self) -> BTreeMap<String, String> {
        // The node may have the right to list only its own cluster's folder.
        let files = self.bounded("a list of the store", self.backend.list(None, SEARCHED)).await.unwrap_or_default();
        let own = self.cluster.borrow().clone();
        let mut dirs = BTreeMap::new();
        for (dir, file) in &files {
            if let Some((cluster, module)) = dir.split_once('/')
                && cluster != own
                && Name::parse(file).is_some()
            {
                dirs.insert(module.to_owned(), cluster.to_owned());
            }
        }
        dirs
    }
}

/// Returns the replies and the state in an object, if the object is whole.
fn content(object: Bytes) -> Option<(Bytes, Bytes)> {
    let split = object.len().checked_sub(TRAILER)?;
    let content = object.slice(..split);
    let trailer = object.slice(split..);
    let digest = trailer.strip_prefix(MAGIC.as_slice())?;
    if blake3::hash(&content).as_bytes() != digest {
        return None;
    }
    let (length, _) = content.split_first_chunk()?;
    let end = usize::try_from(u64::from_le_bytes(*length)).ok()?.checked_add(length.len())?;
    (end <= content.len()).then(|| (content.slice(length.len()..end), content.slice(end..)))
}

/// Returns the state in an object, if the object is whole.
#[cfg(outpost_simulation)]
pub(crate) fn state_of(object: Bytes) -> Option<Bytes> {
    content(object).map(|(_, state)| state)
}

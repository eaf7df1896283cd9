//! Periodic checkpoints of module state, used to recover after a node crashes.
//!
//! Checkpoints are saved in the node's store or in an object store, under the following names:
//!
//! ```text
//! CLUSTER/MODULE/EPOCH-NUMBER.checkpoint          numbers are padded to 20 digits, so the newest sorts last
//! CLUSTER/MODULE/EPOCH-NUMBER.final.checkpoint    written at shutdown, after the gate has closed
//! ```
//!
//! A checkpoint contains the dedupe cache, the module's state, and a digest of both, in that order. The dedupe cache is
//! captured after the state and includes a marker for each call that was in flight, so every effect in the state has a
//! matching entry in the cache.
//!
//! **Invariant:** a previous owner cannot interfere with what a new owner reads, because its checkpoints have a lower
//! epoch and therefore sort earlier. A checkpoint is only used if its trailing digest matches its contents.
//!
//! **Invariant:** a checkpoint is only written after the module has successfully read it back, so an unreadable
//! checkpoint never displaces a good one.
//!
//! **Invariant:** a checkpoint is never read if the store holds newer state for the module. If it were, a durable
//! version of the module would overwrite the newer state with the stale checkpoint.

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
use tokio::{sync::OnceCell, time::timeout};

use crate::{
    BoxError,
    host::dedupe::Dedupe,
    machine::{clock, disk},
    state::snapshot::ErasedState,
};
pub(crate) use backend::CheckpointStore;
use loss::RestoredCheckpoint;
pub(crate) use writer::CheckpointWriter;

/// Magic bytes between a checkpoint's contents and its digest.
const MAGIC: &[u8; 8] = b"outpost1";
/// Number of checkpoints retained per module: the newest, plus a fallback in case the newest is corrupt.
const RETAINED_CHECKPOINTS: usize = 2;
/// Combined size of the magic bytes and the digest.
const TRAILER: usize = MAGIC.len() + blake3::OUT_LEN;

/// Maximum number of files to fetch in one listing.
const MAX_LISTED_FILES: usize = 100_000;

/// A handle for reading and writing a cluster's checkpoints.
///
/// This type is cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Checkpoints {
    backend: Arc<dyn CheckpointStore>,
    /// The cluster ID, or that of the first cluster in a line of successors.
    cluster: String,
    /// Maximum size of a module's state, in bytes.
    limit: u64,
    /// Timeout for each store request and each call to a module hook.
    timeout: Duration,
    /// The next checkpoint sequence number. Numbers are never reused, because a write that appeared to fail may still
    /// complete later.
    numbers: Arc<AtomicU64>,
    /// Maps each module that has checkpoints from other clusters in this store to the ID of one of those clusters.
    foreign: Arc<OnceCell<BTreeMap<String, String>>>,
}

/// The parsed file name of a checkpoint. Names are ordered from oldest to newest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CheckpointName {
    epoch: Epoch,
    number: u64,
    /// Whether this is the owner's final checkpoint. If so, the owner did not acknowledge any more calls or transfer
    /// the state to another node.
    is_final: bool,
}

impl CheckpointName {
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

/// Parameters for restoring an instance from a checkpoint. Used when the instance is about to start serving but has not
/// received state from another node.
#[derive(Debug)]
pub(crate) struct RecoveryParams {
    pub(crate) shard: ModuleName,
    pub(crate) range: HashRange,
    /// The epoch at which the instance will serve.
    pub(crate) epoch: Epoch,
    /// Whether the placement log has confirmed an instance at this epoch. Checkpoints are only written after
    /// confirmation.
    pub(crate) is_confirmed: bool,
    /// The previous owner, or `None` if the module has never been served in this cluster.
    pub(crate) last_owner: Option<LastOwner>,
    /// The value of [`Assignment::stored_at`](outpost_placement::Assignment::stored_at). Checkpoints up to and
    /// including this epoch are ignored.
    pub(crate) stored_at: Option<Epoch>,
    pub(crate) state: ErasedState,
    pub(crate) replies: Arc<Dedupe>,
}

impl Checkpoints {
    pub(crate) fn new(backend: Arc<dyn CheckpointStore>, cluster: String, limit: u64, timeout: Duration) -> Self {
        Self { backend, cluster, limit, timeout, numbers: Arc::default(), foreign: Arc::default() }
    }

    /// Checks that this node can write checkpoints by creating and deleting a small test file.
    pub(crate) async fn probe(&self) -> Result<(), BoxError> {
        // Module names cannot start with an underscore, so this never collides with a module's directory.
        let dir = format!("{}/_probe", self.cluster);
        let name = format!("{:016x}", rand::random::<u64>());
        self.with_timeout(
            "writing a test checkpoint",
            self.backend.write(&dir, &name, vec![Bytes::from_static(MAGIC)]),
        )
        .await?;
        self.with_timeout("deleting a test checkpoint", self.backend.delete(&dir, &name)).await
    }

    /// Returns the directory that holds a module's checkpoints.
    fn of(&self, module: &ModuleName) -> String {
        format!("{}/{}", self.cluster, module.as_str().replace('/', "."))
    }

    /// Returns a checkpoint's location for use in messages.
    fn path(&self, module: &ModuleName, name: CheckpointName) -> String {
        self.backend.describe(&self.of(module), &name.file())
    }

    /// Runs a store request or module hook, subject to `checkpoints.timeout`.
    ///
    /// `step` describes the operation in error messages.
    async fn with_timeout<T, E: Into<BoxError>>(
        &self,
        step: &str,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, BoxError> {
        let limit = humantime::format_duration(self.timeout);
        match timeout(self.timeout, work).await {
            Ok(Ok(done)) => Ok(done),
            Ok(Err(error)) => Err(format!("{step} failed: {}", with_causes(&*error.into())).into()),
            Err(_) => Err(format!("{step} timed out after {limit} (`checkpoints.timeout`)").into()),
        }
    }

    /// Lists a module's checkpoints from newest to oldest, regardless of the order in which the store returns them.
    async fn list(&self, module: &ModuleName) -> Result<Vec<CheckpointName>, BoxError> {
        let files = self
            .with_timeout("listing checkpoints", self.backend.list(Some(&self.of(module)), MAX_LISTED_FILES))
            .await?;
        let mut names: Vec<CheckpointName> = files.iter().filter_map(|(_, file)| CheckpointName::parse(file)).collect();
        names.sort_unstable_by(|a, b| b.cmp(a));
        Ok(names)
    }

    /// Restores an instance from its newest checkpoint, and returns a description of any state that was lost.
    ///
    /// A shard that has no checkpoint yet restores its hash range from a checkpoint of the shard that it was split
    /// from.
    ///
    /// # Errors
    /// Returns an error if the store is unreachable or the module cannot read the checkpoint. Also returns an error if
    /// every checkpoint is corrupt, because starting with empty state is a decision for an operator.
    pub(crate) async fn recover(&self, recovery: &RecoveryParams) -> Result<Option<String>, BoxError> {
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
        // A parent's checkpoint covers a wider hash range, so discard the keys that belong to sibling shards.
        if source != recovery.shard {
            recovery.state.hooks.retain(recovery.range)?;
        }
        Ok(match (&recovery.last_owner, found) {
            (Some(owner), found) => loss::since(owner, found),
            (None, Some(_)) => None,
            (None, None) => self.other_cluster(&recovery.shard).await.map(loss::of_other_cluster),
        })
    }

    /// Restores the first intact checkpoint in `names`. Corrupt checkpoints are logged and skipped.
    async fn restore(
        &self,
        module: &ModuleName,
        names: &[CheckpointName],
        into: &RecoveryParams,
    ) -> Result<Option<RestoredCheckpoint>, BoxError> {
        let Some(&newest) = names.first() else {
            tracing::debug!(%module, "no checkpoint found; starting with empty state");
            return Ok(None);
        };
        // This cluster cannot have written a checkpoint with such an epoch. If we continued, our own checkpoints would
        // sort before it and would never be restored.
        if newest.epoch > into.epoch || (newest.epoch == into.epoch && !into.is_confirmed) {
            let text = format!(
                "found a checkpoint with epoch {0}, which this cluster has not used yet. If it was written by a node \
                 with a copied data directory, delete `{1}`. If the placement log was restored from a backup, restart \
                 the node with `cluster.epoch_offset = {0}`",
                newest.epoch,
                self.path(module, newest)
            );
            return Err(text.into());
        }
        // Continue after the newest number, so that our checkpoints sort after it even within the same epoch.
        self.numbers.fetch_max(newest.number.saturating_add(1), Ordering::Relaxed);
        for &name in names {
            let checkpoint = self.path(module, name);
            let (object, written_at) =
                self.with_timeout("reading the checkpoint", self.backend.read(&self.of(module), &name.file())).await?;
            let age = clock::wall().saturating_duration_since(written_at);
            let Some((kept, content)) = disk::blocking(move || content(object)).await? else {
                tracing::warn!(%module, %checkpoint, "skipping corrupt checkpoint");
                continue;
            };
            into.replies.decode(&kept)?;
            let bytes = content.len();
            self.with_timeout("restoring the module from its checkpoint", into.state.load(content)).await?;
            let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
            tracing::debug!(%module, %checkpoint, bytes, age_ms, "restored checkpoint");
            return Ok(Some(RestoredCheckpoint { epoch: name.epoch, is_final: name.is_final, age }));
        }
        let text = format!(
            "all {} checkpoints of module `{module}` are corrupt (newest: `{}`); replace the newest with an intact \
             copy, or delete them all to start the module {}",
            names.len(),
            self.path(module, newest),
            module.parent().map_or_else(
                || "with empty state".to_owned(),
                |parent| format!("from an older checkpoint of `{parent}`, if one exists")
            )
        );
        Err(text.into())
    }

    /// Returns the ID of another cluster that has checkpoints for the same module in this store, if any.
    ///
    /// The store is only listed on the first call.
    async fn other_cluster(&self, shard: &ModuleName) -> Option<&str> {
        let mut foreign = self.foreign.get_or_init(|| self.list_foreign()).await.iter();
        let found = foreign.find(|(dir, _)| dir.split('.').next() == Some(shard.module()));
        found.map(|(_, cluster)| cluster.as_str())
    }

    /// Finds the modules that have checkpoints from other clusters, and maps each one to the ID of one of those
    /// clusters.
    async fn list_foreign(&self) -> BTreeMap<String, String> {
        // Ignore errors, because the node's credentials may only allow listing its own cluster's prefix.
        let files = self
            .with_timeout("listing checkpoints", self.backend.list(None, MAX_LISTED_FILES))
            .await
            .unwrap_or_default();
        let mut dirs = BTreeMap::new();
        for (dir, file) in &files {
            if let Some((cluster, module)) = dir.split_once('/')
                && cluster != self.cluster
                && CheckpointName::parse(file).is_some()
            {
                dirs.insert(module.to_owned(), cluster.to_owned());
            }
        }
        dirs
    }
}

/// Splits a checkpoint into its dedupe cache and its state. Returns `None` if the checkpoint is corrupt.
fn content(object: Bytes) -> Option<(Bytes, Bytes)> {
    let split = object.len().checked_sub(TRAILER)?;
    let content = object.slice(..split);
    let trailer = object.slice(split..);
    let digest = trailer.strip_prefix(MAGIC.as_slice())?;
    if blake3::hash(&content).as_bytes() != digest {
        return None;
    }
    // The dedupe cache is prefixed with its length, and the state takes up the remaining bytes.
    let (length, _) = content.split_first_chunk()?;
    let end = usize::try_from(u64::from_le_bytes(*length)).ok()?.checked_add(length.len())?;
    (end <= content.len()).then(|| (content.slice(length.len()..end), content.slice(end..)))
}

/// Returns the state section of a checkpoint, or `None` if the checkpoint is corrupt.
#[cfg(outpost_simulation)]
pub(crate) fn state_of(object: Bytes) -> Option<Bytes> {
    content(object).map(|(_, state)| state)
}

//! Writes an instance's checkpoints and reports failures to its supervisor.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use outpost_proto::id::{Epoch, ModuleName};
use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{CheckpointName, Checkpoints, MAGIC, RETAINED_CHECKPOINTS};
use crate::{
    BoxError,
    host::dedupe::Dedupe,
    machine::disk,
    module::{Ownership, StateFactory},
    state::snapshot::{ErasedState, SnapshotReader, SnapshotWriter},
    supervision::{Problem, Supervisor},
};

/// Maximum delay before retrying a failed checkpoint.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Minimum interval between checkpoints.
const MIN_INTERVAL: Duration = Duration::from_millis(10);
/// Number of checkpoints at which a failure to delete the old ones is reported as a problem.
const MAX_STORED_CHECKPOINTS: usize = 10;

/// Writes checkpoints for a single module instance.
#[derive(Debug)]
pub(crate) struct CheckpointWriter {
    pub(crate) checkpoints: Checkpoints,
    pub(crate) shard: ModuleName,
    pub(crate) state: ErasedState,
    /// Creates the empty state that is used to verify each snapshot before it is written.
    pub(crate) make_state: StateFactory,
    pub(crate) replies: Arc<Dedupe>,
    pub(crate) ownership: Ownership,
    pub(crate) supervisor: Arc<Supervisor>,
    /// Digest of the most recently stored checkpoint. This is `None` before the first write, and whenever the outcome
    /// of the last write is unknown.
    pub(crate) stored: Mutex<Option<blake3::Hash>>,
}

/// The contents of a checkpoint that is ready to be written.
struct CheckpointContent {
    number: u64,
    replies: Bytes,
    state: Vec<Bytes>,
    digest: blake3::Hash,
}

impl CheckpointContent {
    /// Computes the digest of the contents. This is slow for large states, so call it on a blocking thread.
    fn new(number: u64, replies: Bytes, state: Vec<Bytes>) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&length_of(&replies)).update(&replies);
        for chunk in &state {
            hasher.update(chunk);
        }
        Self { number, replies, state, digest: hasher.finalize() }
    }
}

impl CheckpointWriter {
    /// Runs the checkpoint loop, which never returns.
    ///
    /// A checkpoint is taken immediately, then once per interval and whenever the module requests one. The write is
    /// skipped if nothing has changed.
    pub(crate) async fn run(self: Arc<Self>, every: Duration) {
        let serving_since = Instant::now();
        let mut last_success = None;
        self.supervisor.reset_checkpoint_age(&self.shard);
        loop {
            let started_at = Instant::now();
            // Read this before taking the snapshot, so that a request made during the write triggers another
            // checkpoint.
            let request = self.ownership.checkpoints().last_requested();
            match self.write_if_changed().await {
                Ok(()) => {
                    last_success = Some(started_at);
                    self.supervisor.reset_checkpoint_age(&self.shard);
                    self.supervisor.resolve_problem(Problem::Checkpoint, &self.shard);
                    // Wait until the interval elapses or the module requests another checkpoint.
                    let _ =
                        timeout_at(started_at + every.max(MIN_INTERVAL), self.ownership.checkpoints().respond(request))
                            .await;
                }
                Err(error) => {
                    let age = humantime::format_duration(Duration::from_secs(
                        last_success.unwrap_or(serving_since).elapsed().as_secs(),
                    ));
                    let text = match last_success {
                        Some(_) => format!("checkpoints are failing (last success was {age} ago): {error}"),
                        None => {
                            format!(
                                "checkpoints are failing (none succeeded since the module started {age} ago): {error}"
                            )
                        }
                    };
                    self.supervisor.report_problem(Problem::Checkpoint, &self.shard, &text);
                    sleep(every.clamp(MIN_INTERVAL, RETRY_AFTER)).await;
                }
            }
        }
    }

    pub(super) async fn write_if_changed(&self) -> Result<(), BoxError> {
        let content = self.content().await?;
        if *self.stored.lock() == Some(content.digest) {
            return Ok(());
        }
        self.write(content, self.ownership.epoch(), false).await
    }

    /// Writes the last checkpoint of a stopping instance, giving up after `limit`.
    ///
    /// If the write fails and there are unsaved changes, a state loss is reported to the supervisor.
    ///
    /// `since` is the epoch to use if the instance has not opened its gate yet. `is_handed_over` indicates that the
    /// state was already handed over to another node. That node may have modified it and is now responsible for it, so
    /// the checkpoint is not marked as final.
    pub(crate) async fn write_final(&self, since: Epoch, is_handed_over: bool, limit: Duration) {
        let mut is_stored = false;
        let write = async {
            let content = self.content().await?;
            is_stored = *self.stored.lock() == Some(content.digest);
            // Write even if nothing has changed, because the final marker tells the next owner that no state was lost.
            self.write(content, self.ownership.epoch().max(since), !is_handed_over).await
        };
        let error: BoxError = match timeout(limit, write).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error,
            Err(_) => "timed out (`node.stop_timeout`)".into(),
        };
        if is_stored || is_handed_over {
            tracing::info!(module = %self.shard, %error, "failed to write final checkpoint; no state was lost");
        } else {
            self.supervisor.state_lost(&self.shard, &format!("failed to write final checkpoint: {error}"));
        }
    }

    async fn content(&self) -> Result<CheckpointContent, BoxError> {
        // Allocate the number before taking the snapshot, so that a later snapshot always gets a later name.
        let number = self.checkpoints.numbers.fetch_add(1, Ordering::Relaxed);
        let state = self.checkpoints.with_timeout("the module's `snapshot` hook", self.snapshot()).await?;
        // The dedupe cache must be encoded after the snapshot. If a call completes in between, we may save its response
        // without its effect, which is a loss that this state class permits. Saving an effect without its response
        // would let a retry apply it twice.
        let replies = self.replies.encode();
        Ok(disk::blocking(move || CheckpointContent::new(number, replies, state)).await?)
    }

    async fn snapshot(&self) -> Result<Vec<Bytes>, BoxError> {
        let (mut out, mut chunks) = SnapshotWriter::new(self.checkpoints.limit);
        let hooks = Arc::clone(&self.state.hooks);
        // Run the hook in a separate task so that it cannot delay the timeout by blocking. The `JoinSet` aborts the
        // task if this future is dropped.
        let mut writing = JoinSet::new();
        writing.spawn(async move { hooks.snapshot(&mut out).await }.boxed());
        let mut written = Vec::new();
        while let Some(chunk) = chunks.recv().await {
            written.push(chunk);
        }
        writing.join_next().await.ok_or("the snapshot task was cancelled")???;
        Ok(written)
    }

    /// Verifies a snapshot by restoring it into an empty state, just as the next owner would.
    async fn read_back(&self, snapshot: Vec<Bytes>) -> Result<(), BoxError> {
        let make_state = self.make_state.clone();
        let mut reading = JoinSet::new();
        reading.spawn(async move { make_state.make().hooks.restore(&mut SnapshotReader::of(snapshot)).await }.boxed());
        reading.join_next().await.ok_or("the restore task was cancelled")??
    }

    async fn write(&self, content: CheckpointContent, epoch: Epoch, is_final: bool) -> Result<(), BoxError> {
        let Self { checkpoints, shard, .. } = self;
        let CheckpointContent { number, replies, state, digest } = content;
        // Contents that are already stored were verified when they were first written.
        if *self.stored.lock() != Some(digest) {
            checkpoints
                .with_timeout("verifying the snapshot with the module's `restore` hook", self.read_back(state.clone()))
                .await?;
        }
        let head = [Bytes::copy_from_slice(&length_of(&replies)), replies];
        let trailer = Bytes::from([MAGIC.as_slice(), digest.as_bytes()].concat());
        let object = head.into_iter().chain(state).chain([trailer]).collect();
        // This delay lets the simulation exercise late writes from a previous owner.
        #[cfg(outpost_simulation)]
        {
            let wait = crate::machine::simulated::machine().disk();
            tokio::time::sleep(wait).await;
        }
        // A write that fails or times out may still have been applied, so forget the digest until we know.
        *self.stored.lock() = None;
        let file = CheckpointName { epoch, number, is_final }.file();
        checkpoints
            .with_timeout("writing the checkpoint", checkpoints.backend.write(&checkpoints.of(shard), &file, object))
            .await?;
        *self.stored.lock() = Some(digest);
        // A failed cleanup is not fatal, because the next checkpoint removes any leftovers, including those of a
        // previous owner. Some stores return an error when deleting an object that no longer exists.
        if !is_final && let Err(error) = self.delete_old().await {
            tracing::warn!(module = %shard, %error, "failed to delete old checkpoints");
        }
        Ok(())
    }

    async fn delete_old(&self) -> Result<(), BoxError> {
        let checkpoints = &self.checkpoints;
        let dir = checkpoints.of(&self.shard);
        let stored = checkpoints.list(&self.shard).await?;
        for old in stored.iter().skip(RETAINED_CHECKPOINTS) {
            let deleted =
                checkpoints.with_timeout("deleting a checkpoint", checkpoints.backend.delete(&dir, &old.file())).await;
            if let Err(error) = &deleted
                && stored.len() >= MAX_STORED_CHECKPOINTS
            {
                let text = format!(
                    "old checkpoints are accumulating because deleting them is failing: {error}; check that the node \
                     has permission to delete checkpoints"
                );
                self.supervisor.report_problem(Problem::StoreGrowth, &self.shard, &text);
            }
            deleted?;
        }
        self.supervisor.resolve_problem(Problem::StoreGrowth, &self.shard);
        Ok(())
    }
}

fn length_of(replies: &Bytes) -> [u8; 8] {
    (replies.len() as u64).to_le_bytes()
}

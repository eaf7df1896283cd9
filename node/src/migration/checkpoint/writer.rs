//! Writes the checkpoints of one instance, and reports to its supervisor how that goes.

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

use super::{Checkpoints, KEPT, MAGIC, Name};
use crate::{
    BoxError,
    host::dedupe::Dedupe,
    machine::disk,
    module::{Ownership, StateMaker},
    state::snapshot::{ErasedState, SnapshotReader, SnapshotWriter},
    supervision::{Problem, Supervisor},
};

/// The longest pause after a checkpoint that has failed.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The shortest interval between two checkpoints.
const MIN_INTERVAL: Duration = Duration::from_millis(10);

/// The writer of an instance's checkpoints.
#[derive(Debug)]
pub(crate) struct Writer {
    pub(crate) checkpoints: Checkpoints,
    pub(crate) shard: ModuleName,
    pub(crate) state: ErasedState,
    /// Makes an empty state, which reads each checkpoint before the store gets it.
    pub(crate) make_state: StateMaker,
    pub(crate) replies: Arc<Dedupe>,
    pub(crate) ownership: Ownership,
    pub(crate) supervisor: Arc<Supervisor>,
    /// The digest of the newest checkpoint. `None` at first, and while a write may or may not have arrived.
    pub(crate) stored: Mutex<Option<blake3::Hash>>,
}

/// The content of a checkpoint.
struct Content {
    number: u64,
    replies: Bytes,
    state: Vec<Bytes>,
    digest: blake3::Hash,
}

impl Content {
    /// Computes the digest, which takes long for a large state.
    fn new(number: u64, replies: Bytes, state: Vec<Bytes>) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&length_of(&replies)).update(&replies);
        for chunk in &state {
            hasher.update(chunk);
        }
        Self { number, replies, state, digest: hasher.finalize() }
    }
}

impl Writer {
    /// Writes a checkpoint at once, and then one in each interval and for each request, if something has changed. Never returns.
    pub(crate) async fn keep(self: Arc<Self>, every: Duration) {
        let serves_since = Instant::now();
        let mut good_at = None;
        self.supervisor.checkpoint_is_good(&self.shard);
        loop {
            let began = Instant::now();
            let request = self.ownership.checkpoints().last_asked();
            match self.write_if_changed().await {
                Ok(()) => {
                    good_at = Some(began);
                    self.supervisor.checkpoint_is_good(&self.shard);
                    self.supervisor.problem_ends(Problem::Checkpoint, &self.shard);
                    // The interval ends, or a request comes.
                    let _ = timeout_at(began + every.max(MIN_INTERVAL), self.ownership.checkpoints().respond(request))
                        .await;
                }
                Err(error) => {
                    let age = humantime::format_duration(Duration::from_secs(
                        good_at.unwrap_or(serves_since).elapsed().as_secs(),
                    ));
                    let text = match good_at {
                        Some(_) => format!("checkpoints fail, and the last good one is {age} old: {error}"),
                        None => {
                            format!("checkpoints fail, and none was good in the {age} that it serves here: {error}")
                        }
                    };
                    self.supervisor.problem_begins(Problem::Checkpoint, &self.shard, &text);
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

    /// Writes the checkpoint of an instance that stops, within `limit`. Reports a loss if the store lacks a change then.
    ///
    /// `since` stands in for the epoch of an instance that has not opened its gate yet. If the state `is_given` to another
    /// node, that node may have changed it, and answers for it.
    pub(crate) async fn write_last(&self, since: Epoch, is_given: bool, limit: Duration) {
        let mut is_stored = false;
        let write = async {
            let content = self.content().await?;
            is_stored = *self.stored.lock() == Some(content.digest);
            self.write(content, self.ownership.epoch().max(since), !is_given).await
        };
        let error: BoxError = match timeout(limit, write).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error,
            Err(_) => "it has not ended within node.stop_timeout".into(),
        };
        if is_stored || is_given {
            tracing::warn!(module = %self.shard, %error, "the last checkpoint has failed; no change depends on it");
        } else {
            self.supervisor.state_lost(&self.shard, &format!("the last checkpoint has failed: {error}"));
        }
    }

    async fn content(&self) -> Result<Content, BoxError> {
        // The number comes first, so that a later snapshot has a later name.
        let number = self.checkpoints.numbers.fetch_add(1, Ordering::Relaxed);
        let state = self.checkpoints.bounded("the module's `snapshot`", self.snapshot()).await?;
        // The replies must not be encoded earlier. If a call ends meanwhile, its answer may be here without its effect: the
        // state class allows a crash to lose that. An effect without its answer would happen twice.
        let replies = self.replies.encode();
        Ok(disk::blocking(move || Content::new(number, replies, state)).await?)
    }

    async fn snapshot(&self) -> Result<Vec<Bytes>, BoxError> {
        let (mut out, mut chunks) = SnapshotWriter::new(self.checkpoints.limit);
        let hooks = Arc::clone(&self.state.hooks);
        // The task ends with this future. On a task of its own, a hook that blocks can't hold up the time limit.
        let mut writing = JoinSet::new();
        writing.spawn(async move { hooks.snapshot(&mut out).await }.boxed());
        let mut written = Vec::new();
        while let Some(chunk) = chunks.recv().await {
            written.push(chunk);
        }
        writing.join_next().await.ok_or("the module was dropped")???;
        Ok(written)
    }

    /// Lets an empty state read a snapshot, as the next owner will.
    async fn read_back(&self, snapshot: Vec<Bytes>) -> Result<(), BoxError> {
        let make_state = self.make_state.clone();
        let mut reading = JoinSet::new();
        reading.spawn(async move { make_state.make().hooks.restore(&mut SnapshotReader::of(snapshot)).await }.boxed());
        reading.join_next().await.ok_or("the module was dropped")??
    }

    async fn write(&self, content: Content, epoch: Epoch, is_final: bool) -> Result<(), BoxError> {
        let Self { checkpoints, shard, .. } = self;
        let Content { number, replies, state, digest } = content;
        if *self.stored.lock() != Some(digest) {
            checkpoints.bounded("the module's `restore` of what it has written", self.read_back(state.clone())).await?;
        }
        let head = [Bytes::copy_from_slice(&length_of(&replies)), replies];
        let trailer = Bytes::from([MAGIC.as_slice(), digest.as_bytes()].concat());
        let object = head.into_iter().chain(state).chain([trailer]).collect();
        // The delay lets the simulation test what a former owner writes late.
        #[cfg(outpost_simulation)]
        {
            let wait = crate::machine::simulated::machine().disk();
            tokio::time::sleep(wait).await;
        }
        *self.stored.lock() = None;
        let file = Name { epoch, number, is_final }.file();
        checkpoints
            .bounded("a write to the store", checkpoints.backend.write(&checkpoints.of(shard), &file, object))
            .await?;
        *self.stored.lock() = Some(digest);
        // The next checkpoint deletes what is left, also of a former owner. Some stores refuse to delete a missing object.
        if !is_final && let Err(error) = self.delete_old().await {
            tracing::warn!(module = %shard, %error, "an old checkpoint was not deleted");
        }
        Ok(())
    }

    async fn delete_old(&self) -> Result<(), BoxError> {
        let checkpoints = &self.checkpoints;
        let dir = checkpoints.of(&self.shard);
        for old in checkpoints.list(&self.shard).await?.into_iter().skip(KEPT) {
            checkpoints.bounded("a deletion in the store", checkpoints.backend.delete(&dir, &old.file())).await?;
        }
        Ok(())
    }
}

fn length_of(replies: &Bytes) -> [u8; 8] {
    (replies.len() as u64).to_le_bytes()
}

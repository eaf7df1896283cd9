//! Lets the followers of a job that are at the same position share their reads of the store.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock, Weak},
};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, OptionFuture, Shared},
};
use outpost_proto::delivery::JobState;
use outpost_store::{
    engine::StoreError,
    jobs::output::{OutputId, StoredChunk},
};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::runner::{JobRunner, queue_state::is_reserved_id};

/// Size after which no more chunks of a page are kept, since a follower's consumer may never take them.
const MAX_PAGE_BYTES: usize = 32 << 10;

/// The part of an output that a follower asks for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PageRequest {
    pub(crate) job: String,
    /// Position of the last chunk that the follower has seen, or 0.
    pub(crate) position: u64,
    pub(crate) limit: usize,
    /// Whether the follower is known to be far behind.
    pub(crate) is_catching_up: bool,
}

/// A job, and a page of its output that was read afterwards.
#[derive(Clone)]
pub(crate) struct OutputPage {
    pub(crate) output: OutputId,
    pub(crate) claim: i64,
    pub(crate) state: JobState,
    /// The chunk at the requested position, if the store has one.
    pub(crate) seen: Option<StoredChunk>,
    pub(crate) chunks: Vec<StoredChunk>,
    pub(crate) is_truncated: bool,
}

/// The latest read of each page that a follower is still interested in.
#[derive(Default)]
pub(crate) struct SharedReads(Mutex<BTreeMap<PageRequest, Weak<SharedRead>>>);

/// A read that any of its followers can drive, so that a slow consumer doesn't hold up the others.
pub(crate) struct SharedRead {
    runner: Arc<JobRunner>,
    request: PageRequest,
    started_at: Arc<OnceLock<Instant>>,
    result: Shared<BoxFuture<'static, Result<Option<OutputPage>, StoreError>>>,
}

impl SharedRead {
    /// Returns a read that starts after `since`. A new one waits for the previous one, so that more followers can join it.
    pub(crate) fn join(runner: &Arc<JobRunner>, request: PageRequest, since: Instant) -> Arc<Self> {
        // This is declared before the lock, because dropping a read takes the lock too.
        let latest;
        let mut reads = runner.output_reads.0.lock();
        latest = reads.get(&request).and_then(Weak::upgrade);
        if let Some(latest) = &latest
            && latest.started_at.get().is_none_or(|started_at| *started_at > since)
        {
            return Arc::clone(latest);
        }
        let previous = OptionFuture::from(latest.as_ref().map(|latest| latest.result.clone()));
        let started_at = Arc::new(OnceLock::new());
        let result = read_after(previous, Arc::clone(runner), request.clone(), Arc::clone(&started_at));
        let read = Arc::new(Self { runner: Arc::clone(runner), request, started_at, result: result.boxed().shared() });
        reads.insert(read.request.clone(), Arc::downgrade(&read));
        read
    }

    /// Returns the page, or `None` if the job doesn't exist. This method is cancel safe.
    pub(crate) async fn page(&self) -> Result<Option<OutputPage>, StoreError> {
        self.result.clone().await
    }
}

impl Drop for SharedRead {
    fn drop(&mut self) {
        let mut reads = self.runner.output_reads.0.lock();
        if reads.get(&self.request).is_some_and(|latest| latest.strong_count() == 0) {
            reads.remove(&self.request);
        }
    }
}

async fn read_after(
    previous: impl Future,
    runner: Arc<JobRunner>,
    request: PageRequest,
    started_at: Arc<OnceLock<Instant>>,
) -> Result<Option<OutputPage>, StoreError> {
    previous.await;
    // Followers that are far behind take turns, so that they don't hold up the node's other reads.
    let _turn = OptionFuture::from(request.is_catching_up.then(|| runner.catch_up_turns.acquire())).await;
    started_at.get_or_init(Instant::now);
    let row = if is_reserved_id(&request.job) { None } else { runner.store.job(&request.job).await? };
    let Some(row) = row else { return Ok(None) };
    let output = OutputId::new(row.job.created_at, row.job.nonce);
    let (mut chunks, is_truncated) = runner.store.read_output(output, request.position, request.limit).await?;
    let has_seen = chunks.first().is_some_and(|chunk| chunk.position == request.position);
    let seen = has_seen.then(|| chunks.remove(0));
    let kept = count_to_keep(&chunks);
    let is_truncated = is_truncated || kept < chunks.len();
    chunks.truncate(kept);
    Ok(Some(OutputPage { output, claim: row.claim, state: row.state, seen, chunks, is_truncated }))
}

/// Returns the number of a page's chunks that fit into a follower's buffer. The first one always does.
fn count_to_keep(page: &[StoredChunk]) -> usize {
    let mut bytes = 0;
    for (index, chunk) in page.iter().enumerate() {
        bytes += chunk.json.len();
        if bytes > MAX_PAGE_BYTES {
            return index.max(1);
        }
    }
    page.len()
}

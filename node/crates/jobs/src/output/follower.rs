//! Streams the output of a job as it is appended.
//!
//! **Invariant (INV-34):** a follower has received every chunk up to its position. It only takes chunks from a notice
//! that continues from that position, and otherwise reads them from the store. The position that it starts from comes
//! from a client, so it only accepts one that the output has reached.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use outpost_module::Subscription;
use outpost_proto::delivery::JobState;
use outpost_store::jobs::output::{MAX_PAGE, OutputId, StoredChunk};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::{
    shared_read::{OutputPage, PageRequest, SharedRead},
    writer::{OutputNotice, RETRY_DELAY},
};
use crate::runner::JobRunner;

/// Interval at which a follower reads the store while that has chunks whose notices didn't arrive.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which a follower relies on notices alone. It doubles while nothing happens.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(16);
/// Number of chunks that a follower reads unless it is known to be further behind.
const FIRST_PAGE: usize = 8;

pub(crate) struct OutputFollower {
    runner: Arc<JobRunner>,
    job: String,
    notices: Option<Subscription<OutputNotice>>,
    /// The job's output and claim as of the last read.
    known: Option<(OutputId, i64)>,
    /// Position of the last chunk that was received, or that the consumer has seen before.
    position: u64,
    /// Hash of the last chunk that was received.
    last: Option<blake3::Hash>,
    /// Chunks that have been received but not yielded yet.
    chunks: VecDeque<(u64, Bytes)>,
    /// Whether the store may have chunks after `position`.
    is_behind: bool,
    /// Number of chunks to read next, if the last read has not reached the end.
    next_page: Option<usize>,
    poll_interval: Duration,
    /// Keeps the last read available to the followers whose polls are due later.
    last_read: Option<Arc<SharedRead>>,
    /// How the stream ends after `chunks`, once that is known.
    end: Option<Result<(), Status>>,
}

impl OutputFollower {
    pub(crate) fn new(runner: Arc<JobRunner>, job: &str, after: u64) -> Self {
        Self {
            runner,
            job: job.to_owned(),
            notices: None,
            known: None,
            position: after,
            last: None,
            chunks: VecDeque::new(),
            is_behind: true,
            next_page: None,
            poll_interval: POLL_INTERVAL,
            last_read: None,
            end: None,
        }
    }

    /// Returns the next chunk and its position, or `None` after the last chunk of a job that has succeeded.
    pub(crate) async fn next(&mut self) -> Result<Option<(u64, Bytes)>, Status> {
        loop {
            if let Some(chunk) = self.chunks.pop_front() {
                return Ok(Some(chunk));
            }
            if let Some(end) = &self.end {
                return end.clone().map(|()| None);
            }
            // Box the futures that read, so that they don't increase the size of an idle follower.
            let Some(notices) = &mut self.notices else {
                self.notices = Some(Box::pin(self.runner.output_notices.subscribe(&self.job)).await);
                continue;
            };
            if self.is_behind {
                Box::pin(self.catch_up(Instant::now())).await;
                continue;
            }
            let quiet_since = Instant::now();
            match timeout(self.poll_interval, notices.recv()).await {
                Ok(Ok(notice)) => self.apply(&notice),
                Ok(Err(_gap)) => self.is_behind = true,
                Err(_) => {
                    Box::pin(self.catch_up(quiet_since)).await;
                    let has_missed_notices = !self.chunks.is_empty();
                    let slower = MAX_POLL_INTERVAL.min(self.poll_interval * 2);
                    self.poll_interval = if has_missed_notices { MIN_POLL_INTERVAL } else { slower };
                }
            }
        }
    }

    fn apply(&mut self, notice: &OutputNotice) {
        // Another attempt may continue from a point that a failover of the store has moved back.
        let is_same_attempt = self.known.is_some_and(|(_, claim)| claim == notice.claim);
        if !is_same_attempt || notice.chunks.is_empty() || notice.first > self.position.saturating_add(1) {
            self.is_behind = true;
            return;
        }
        self.poll_interval = POLL_INTERVAL;
        for (position, chunk) in (notice.first..).zip(&notice.chunks) {
            if position > self.position {
                self.receive(position, chunk.as_bytes());
            }
        }
    }

    fn receive(&mut self, position: u64, json: &[u8]) {
        self.position = position;
        self.last = Some(blake3::hash(json));
        self.chunks.push_back((position, Bytes::copy_from_slice(json)));
    }

    /// Takes the next page from a read that has started after `since`.
    async fn catch_up(&mut self, mut since: Instant) {
        let request = PageRequest {
            job: self.job.clone(),
            position: self.position,
            limit: self.next_page.unwrap_or(FIRST_PAGE),
            is_catching_up: self.next_page.is_some(),
        };
        loop {
            let read = SharedRead::join(&self.runner, request.clone(), since);
            if let Ok(page) = read.page().await {
                self.last_read = Some(read);
                return self.receive_page(page);
            }
            // The node's health probe reports store failures.
            since = Instant::now();
            sleep(RETRY_DELAY).await;
        }
    }

    /// Takes the chunks of a page, which are the last ones if it is complete and the job had ended by then.
    fn receive_page(&mut self, page: Option<OutputPage>) {
        let job = &self.job;
        // If the output has changed, the job has been deleted, and another one has its ID.
        let Some(page) = page.filter(|page| self.known.is_none_or(|(known, _)| known == page.output)) else {
            self.end = Some(Err(Status::not_found(format!("job {job:?} not found"))));
            return;
        };
        if self.position > 0
            && let Err(status) = self.check_position(page.seen.as_ref())
        {
            self.end = Some(Err(status));
            return;
        }
        // The next page also has the last chunk of this one.
        self.next_page = page.is_truncated.then_some(MAX_PAGE.min(2 * page.chunks.len() + 1).max(2));
        self.known = Some((page.output, page.claim));
        self.is_behind = page.is_truncated;
        if !page.is_truncated {
            // The job's own error is left out, since followers often pass theirs on to a browser.
            self.end = match page.state {
                JobState::Succeeded => Some(Ok(())),
                JobState::Cancelled => Some(Err(Status::cancelled(format!("job {job:?} was cancelled")))),
                JobState::Failed | JobState::DeadLetter => Some(Err(Status::aborted(format!("job {job:?} failed")))),
                _ => None,
            };
        }
        for chunk in page.chunks {
            self.receive(chunk.position, &chunk.json);
        }
    }

    /// Checks that the chunk that is stored at our position is the one that the consumer has seen last.
    fn check_position(&self, stored: Option<&StoredChunk>) -> Result<(), Status> {
        let job = &self.job;
        match (stored, self.last) {
            (None, None) => Err(past_the_end(job, self.position)),
            (Some(_), None) => Ok(()),
            (Some(chunk), Some(last)) if blake3::hash(&chunk.json) == last => Ok(()),
            (_, Some(_)) => Err(Status::data_loss(format!("the store has lost some of the output of job {job:?}"))),
        }
    }
}

/// Returns the error for a consumer that claims to have seen a chunk that doesn't exist.
pub(crate) fn past_the_end(job: &str, position: u64) -> Status {
    Status::out_of_range(format!(
        "position {position} is past the end of the output of job {job:?}; start again from the beginning"
    ))
}

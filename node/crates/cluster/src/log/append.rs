//! Appends this node's proposals to the log, one at a time, and saves snapshots.
//!
//! A proposal is applied to a copy of the state first, so the log only contains commands that succeed. The requests are
//! made on the control threads, where a module cannot delay them.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use outpost_core::{machine::disk, util::Backoff};
use outpost_placement::{Command, Proposal, ProposalResult, State};
use outpost_store::{
    engine::StoreError,
    placement_log::{Append, LeaseRow, LogPosition},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};

use super::{Log, follow::unreadable, replica::random_id};

/// Maximum number of proposals that can wait for their turn. Further callers wait for room in the queue.
pub(super) const MAX_QUEUED: usize = 256;
/// Maximum size of an encoded entry, in bytes.
const MAX_ENTRY_SIZE: usize = 1 << 20;
/// Time for which a proposal is retried.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Backoff after another node has appended an entry first.
const CONFLICT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(200));
/// Delay before retrying a request that has failed.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Number of entries between snapshots.
const SNAPSHOT_EVERY: u64 = 256;

/// Error returned when a proposal was not applied or its outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The change may have been applied, or may be applied later.
    #[error("timed out after {TIMEOUT:?} writing to the placement log; the change may still be applied ({0})")]
    Timeout(String),
    /// Nothing has been proposed.
    #[error("timed out after {TIMEOUT:?} reading the placement log; nothing was changed ({0})")]
    Unreadable(String),
    #[error("proposal is {0} bytes, which exceeds the size limit of the placement log")]
    TooLarge(usize),
    #[error("a node has renewed its lease in the meantime")]
    Renewed,
    #[error("the node has shut down")]
    Stopped,
}

pub(super) struct QueuedProposal {
    proposal: Proposal,
    evicted: Vec<LeaseRow>,
    /// ID of the entry, which is the same for every attempt.
    id: i64,
    done: oneshot::Sender<Result<ProposalResult, ProposeError>>,
}

/// The result of one attempt to append an entry.
enum Attempt {
    Done(Result<ProposalResult, ProposeError>),
    /// This node's state is out of date, or may be.
    Stale,
}

impl Log {
    pub(super) async fn submit(
        &self,
        proposal: Proposal,
        evicted: Vec<LeaseRow>,
    ) -> Result<ProposalResult, ProposeError> {
        let (done, outcome) = oneshot::channel();
        let queued = async {
            let queued = QueuedProposal { proposal, evicted, id: random_id(), done };
            self.0.proposals.send(queued).await.map_err(|_| ProposeError::Stopped)?;
            outcome.await.map_err(|_| ProposeError::Stopped)?
        };
        timeout(TIMEOUT, queued).await.unwrap_or_else(|_| Err(ProposeError::Timeout(self.cause_of_timeout())))
    }

    /// Returns a state that includes every entry that had been committed when this method was called.
    ///
    /// Use it to decide on a change that may follow one made through another node.
    ///
    /// # Errors
    ///
    /// Returns [`ProposeError::Unreadable`] if the store does not respond within 10 seconds.
    pub async fn latest_state(&self) -> Result<Arc<State>, ProposeError> {
        let caught_up = async {
            while self.catch_up().await.is_err() {
                sleep(RETRY_DELAY).await;
            }
        };
        timeout(TIMEOUT, caught_up).await.map_err(|_| ProposeError::Unreadable(self.cause_of_timeout()))?;
        Ok(self.current_state())
    }

    fn cause_of_timeout(&self) -> String {
        let outage = self.0.leadership.borrow().outage.clone();
        outage.unwrap_or_else(|| "the store is slow or busy".to_owned())
    }

    async fn attempt(&self, queued: &QueuedProposal, is_retry: bool) -> Result<Attempt, StoreError> {
        if is_retry {
            self.catch_up().await?;
            // The response to an earlier attempt may have been lost.
            if let Some(entry) = self.0.local.lock().recent.iter().find(|entry| entry.id == queued.id) {
                return Ok(Attempt::Done(Ok(Ok(entry.index))));
            }
        }
        let replica = self.replica();
        let after = replica.position();
        let position = LogPosition { index: after.index + 1, id: queued.id };
        let (entry, extended) = match replica.extend(position, &queued.proposal) {
            Ok(extended) => extended,
            Err(rejection) if is_retry => return Ok(Attempt::Done(Ok(Err(rejection)))),
            Err(_) => return Ok(Attempt::Stale),
        };
        let encoded = entry.encode();
        if encoded.len() > MAX_ENTRY_SIZE {
            return Ok(Attempt::Done(Err(ProposeError::TooLarge(encoded.len()))));
        }
        let instance = &replica.state.store.lineage.instance;
        let append = Append { instance, after, position, entry: &encoded, evicted: &queued.evicted };
        let head = self.0.tables.append(append).await?;
        if head.last == position {
            self.publish(extended, vec![entry]);
            return Ok(Attempt::Done(Ok(Ok(position.index))));
        }
        let is_unchanged = head.last == after && head.store.instance == *instance;
        Ok(if is_unchanged { Attempt::Done(Err(ProposeError::Renewed)) } else { Attempt::Stale })
    }

    fn record_success(&self, proposal: &Proposal, index: u64) {
        self.0.appended.send_replace(index);
        for command in proposal.command.members() {
            if let Command::Assignment { change, .. } = command {
                self.0.changes[change.kind()].fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

/// Serves the queue of proposals. Each of them is retried until its caller stops waiting.
pub(super) async fn run(log: Log, mut queue: mpsc::Receiver<QueuedProposal>) {
    while let Some(queued) = queue.recv().await {
        let mut attempts = 0;
        while !queued.done.is_closed() {
            match log.attempt(&queued, attempts > 0).await {
                Ok(Attempt::Done(outcome)) => {
                    if let Ok(Ok(index)) = outcome {
                        log.record_success(&queued.proposal, index);
                    }
                    let _ = queued.done.send(outcome);
                    break;
                }
                Ok(Attempt::Stale) if attempts == 0 => {}
                Ok(Attempt::Stale) => sleep(CONFLICT_BACKOFF.jittered(attempts)).await,
                Err(error) => {
                    tracing::debug!(%error, "failed to append to the placement log; retrying");
                    sleep(RETRY_DELAY).await;
                }
            }
            attempts += 1;
        }
    }
}

/// Saves a snapshot whenever this node is the leader and the log has grown enough.
pub(super) async fn save_snapshots(log: Log) {
    let mut heads = log.head();
    while heads.changed().await.is_ok() {
        let Some(previous) = heads.borrow_and_update().as_ref().map(|head| head.snapshot) else { continue };
        let replica = log.replica();
        if !log.0.leadership.borrow().is_me || replica.state.index < previous + SNAPSHOT_EVERY {
            continue;
        }
        let position = replica.position();
        let saved = async {
            let encoded = disk::blocking(move || replica.encode()).await.map_err(unreadable)?.map_err(unreadable)?;
            log.0.tables.save_snapshot(previous, position, &encoded).await
        };
        if let Err(error) = saved.await {
            tracing::debug!(%error, "failed to save a snapshot of the placement log");
        }
        // A head that was read in the meantime may not include the new snapshot.
        heads.mark_unchanged();
    }
}

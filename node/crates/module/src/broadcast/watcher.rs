//! Turns the broadcasts for a key into a monotonic stream of states by rereading the state after each gap.
//!
//! A single event, such as a node restart, causes a gap for all watchers at the same time. To avoid a thundering herd,
//! watchers of the same key share one read, and reads for different keys are staggered.
//!
//! The wait for a shared read is limited, because the watcher that performs it stalls if its client stops reading.

use std::{future::poll_fn, sync::Arc, time::Duration};

use outpost_call::context::error::is_transient;
use outpost_core::util::Backoff;
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout_at},
};
use tonic::Status;

use super::{
    hub::TopicSubscriber,
    inbox::Gap,
    shared_read::{KeySnapshot, ReadOutcome, ReadRole},
    unread::ErasedMessage,
};

/// Backoff between retries of a failed read.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// A subscriber paired with a function that reads the current state of its key.
pub struct StateWatcher<R> {
    subscriber: TopicSubscriber,
    read: R,
    has_read: bool,
}

impl<M: Send + Sync + 'static, R: FnMut() -> F, F: Future<Output = Result<M, Status>>> StateWatcher<R> {
    pub fn new(subscriber: TopicSubscriber, read: R) -> Self {
        Self { subscriber, read, has_read: false }
    }

    /// Waits for the next state.
    pub async fn next(&mut self) -> Result<Arc<M>, Status> {
        loop {
            // Box the read futures so that they don't increase the size of an idle watcher.
            let snapshot = if self.has_read {
                match poll_fn(|cx| self.subscriber.inbox.poll(cx)).await.and_then(typed) {
                    Ok(state) => return Ok(state),
                    Err(Gap) => Box::pin(self.read_after_gap()).await?,
                }
            } else {
                // The first read is never shared, because the application may use it to authorize this watcher.
                Box::pin(self.read_unshared()).await?
            };
            self.has_read = true;
            // A message that arrived during the read is at least as new as the snapshot.
            let is_superseded = self.subscriber.inbox.skip_to(snapshot.position);
            if !is_superseded {
                return typed(snapshot.state).map_err(|Gap| {
                    Status::internal("broadcast message has an unexpected type; two message types share the same name")
                });
            }
        }
    }

    /// Recovers from a gap by reading the state, sharing the read with other watchers where possible.
    async fn read_after_gap(&mut self) -> Result<KeySnapshot, Status> {
        let gap = self.subscriber.inbox.read_up_to();
        loop {
            match self.subscriber.join_read() {
                ReadRole::Reader { start, outcome } => {
                    sleep_until(start).await;
                    let read = self.read_unshared().await;
                    outcome.send_replace(read.clone().map_or(ReadOutcome::Failed, ReadOutcome::Read));
                    return read;
                }
                ReadRole::Follower { deadline, outcome } => match wait_for_outcome(deadline, outcome).await {
                    ReadOutcome::Read(snapshot) if snapshot.position >= gap => return Ok(snapshot),
                    // The error may be specific to the other watcher's session, so don't let it terminate this stream.
                    ReadOutcome::Failed => return self.read_unshared().await,
                    // The read started before our gap, or its watcher was dropped or has stalled. Try again.
                    ReadOutcome::Read(_) | ReadOutcome::Pending => {}
                },
            }
        }
    }

    /// Reads the state without sharing the read, retrying transient errors.
    ///
    /// When this returns, the inbox has received a message for every change that is reflected in the returned state.
    async fn read_unshared(&mut self) -> Result<KeySnapshot, Status> {
        let hub = self.subscriber.hub();
        let mut failures = 0;
        loop {
            // Make sure that peers know about our subscription, so that no change after the read is missed.
            hub.sync().await;
            // Record the position before reading, since only messages up to this point are known to be reflected in the
            // result.
            let position = hub.unread.position();
            match (self.read)().await {
                Err(status) if is_transient(&status) => {}
                read => {
                    let state = Arc::new(read?);
                    // Wait for in-flight messages that the read has overtaken. If they arrived later, the stream would
                    // go back in time.
                    hub.sync().await;
                    return Ok(KeySnapshot { state, position });
                }
            }
            failures += 1;
            sleep(BACKOFF.jittered(failures)).await;
        }
    }
}

/// Waits for another watcher's read. Returns `ReadOutcome::Pending` if that watcher is dropped or the deadline passes.
async fn wait_for_outcome(deadline: Instant, mut outcome: watch::Receiver<ReadOutcome>) -> ReadOutcome {
    let _ = timeout_at(deadline, outcome.changed()).await;
    outcome.borrow().clone()
}

/// Downcasts a message to its concrete type. This only fails if two message types share the same name.
pub fn typed<M: Send + Sync + 'static>(message: ErasedMessage) -> Result<Arc<M>, Gap> {
    message.downcast().map_err(|_| Gap)
}

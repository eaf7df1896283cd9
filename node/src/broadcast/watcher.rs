//! Turns the messages of a key into a stream of states that never goes back, by reading the state after each gap.
//!
//! One event, such as a node's restart, gives every watcher a gap at the same moment. So the watchers of a key share the read
//! that follows, and the reads of different keys are spread out.

use std::{future::poll_fn, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout_at},
};
use tonic::{Response, Status};

use super::{
    hub::Subscriber,
    inbox::Gap,
    shared_read::{Outcome, ReadRole, Snapshot},
    unread::AnyMessage,
};
use crate::{context::error::may_pass, util::Backoff};

/// The backoff after a failed read.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// A subscriber with a function that reads the state of its key.
pub(crate) struct Watcher<R> {
    subscriber: Subscriber,
    read: R,
    has_read: bool,
}

impl<M: Send + Sync + 'static, R: FnMut() -> F, F: Future<Output = Result<Response<M>, Status>>> Watcher<R> {
    pub(crate) fn new(subscriber: Subscriber, read: R) -> Self {
        Self { subscriber, read, has_read: false }
    }

    /// Returns the next state.
    pub(crate) async fn next(&mut self) -> Result<Arc<M>, Status> {
        loop {
            // The reads are boxed, so that an idle watcher does not carry their size.
            let snapshot = if self.has_read {
                match poll_fn(|cx| self.subscriber.inbox.poll(cx)).await.and_then(typed) {
                    Ok(state) => return Ok(state),
                    Err(Gap) => Box::pin(self.read_after_gap()).await?,
                }
            } else {
                // The first read is never shared, since it may check that this watcher is allowed to see the key.
                Box::pin(self.read_alone()).await?
            };
            self.has_read = true;
            // A message that arrived during the read is at least as new as the snapshot.
            let is_superseded = self.subscriber.inbox.skip_to(snapshot.position);
            if !is_superseded {
                return typed(snapshot.state).map_err(|Gap| Status::internal("two message types have the same name"));
            }
        }
    }

    /// Reads the state, or takes the result of another watcher's read.
    async fn read_after_gap(&mut self) -> Result<Snapshot, Status> {
        let gap = self.subscriber.inbox.read_up_to();
        loop {
            match self.subscriber.join_read() {
                ReadRole::Reader { start, outcome } => {
                    sleep_until(start).await;
                    let read = self.read_alone().await;
                    outcome.send_replace(read.clone().map_or(Outcome::Failed, Outcome::Read));
                    return read;
                }
                ReadRole::Follower { deadline, outcome } => match outcome_by(deadline, outcome).await {
                    Outcome::Read(snapshot) if snapshot.position >= gap => return Ok(snapshot),
                    // The error may be about the reader's own session, so it must not end other streams.
                    Outcome::Failed => return self.read_alone().await,
                    // The read began before the gap, or its watcher was dropped or is not being polled.
                    Outcome::Read(_) | Outcome::Pending => {}
                },
            }
        }
    }

    /// Reads the state. Afterwards, the inbox has the message of each change that the read has overtaken.
    async fn read_alone(&mut self) -> Result<Snapshot, Status> {
        let hub = self.subscriber.hub();
        let mut failures = 0;
        loop {
            hub.sync().await;
            let position = hub.unread.position();
            match (self.read)().await {
                Err(status) if may_pass(&status) => {}
                read => {
                    let state = Arc::new(read?.into_inner());
                    hub.sync().await;
                    return Ok(Snapshot { state, position });
                }
            }
            failures += 1;
            sleep(BACKOFF.jittered(failures)).await;
        }
    }
}

/// Waits for another watcher's read. The outcome is still pending if that watcher was dropped, or took too long.
async fn outcome_by(deadline: Instant, mut outcome: watch::Receiver<Outcome>) -> Outcome {
    let _ = timeout_at(deadline, outcome.changed()).await;
    outcome.borrow().clone()
}

/// Restores the type of a message. That fails only if the program has two types with the same name.
pub(crate) fn typed<M: Send + Sync + 'static>(message: AnyMessage) -> Result<Arc<M>, Gap> {
    message.downcast().map_err(|_| Gap)
}

//! Ends calls whose deadline passes while they are still waiting for their turn.
//!
//! A call normally expires when its batch runs. If its lane is throttled, paused or overloaded, that can be much later,
//! so this task looks for expired calls in the store.

use std::{sync::Arc, time::Duration};

use outpost_proto::id::Timestamp;
use outpost_store::engine::StoreError;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::{Dispatcher, lanes::ShardTime};

/// Minimum interval between two searches, and the delay of a lane at which they start.
const INTERVAL: Duration = Duration::from_millis(500);

/// Tracks the earliest deadline in the outbox, so that the store is only searched once a call may have expired.
#[derive(Debug, Default)]
pub(super) struct DeadlineWatch {
    bounds: Mutex<DeadlineBounds>,
    on_added: Notify,
}

/// Lower bounds for the deadlines in the outbox. `None` means that no such call has a deadline.
#[derive(Debug, Default)]
struct DeadlineBounds {
    /// Bound for the calls that were stored before the last search began.
    searched: Option<Timestamp>,
    /// Bound for the calls that have been added since.
    added: Option<Timestamp>,
}

impl DeadlineBounds {
    fn earliest(&self) -> Option<Timestamp> {
        self.searched.into_iter().chain(self.added).min()
    }
}

impl DeadlineWatch {
    /// Records that the outbox may contain a call that expires at `deadline` or later.
    pub(super) fn add(&self, deadline: Timestamp) {
        let mut bounds = self.bounds.lock();
        bounds.added = Some(bounds.added.map_or(deadline, |added| added.min(deadline)));
        self.on_added.notify_one();
    }

    fn begin_search(&self) {
        let mut bounds = self.bounds.lock();
        *bounds = DeadlineBounds { searched: bounds.earliest(), added: None };
    }
}

impl Dispatcher {
    /// Returns `true` if a call may have expired, and work that was due at `due` has not been started yet.
    pub(super) fn needs_deadline_search(&self, due: ShardTime) -> bool {
        let earliest = self.deadlines.bounds.lock().earliest();
        earliest.is_some_and(|deadline| deadline <= self.engine.now()) && self.lanes.lock().is_behind(due)
    }

    /// Resets the bounds and returns `true` if the outbox is empty.
    fn forget_deadlines_if_empty(&self) -> bool {
        // Hold the lock, so that the deadline of a call that is being added is not lost.
        let lanes = self.lanes.lock();
        if lanes.is_empty() {
            *self.deadlines.bounds.lock() = DeadlineBounds::default();
        }
        lanes.is_empty()
    }

    /// Expires waiting calls. Never returns.
    pub(super) async fn enforce_deadlines(self: &Arc<Self>) {
        loop {
            self.deadlines.on_added.notified().await;
            let mut delay = INTERVAL;
            loop {
                sleep(delay).await;
                delay = INTERVAL;
                if self.forget_deadlines_if_empty() {
                    break;
                }
                if !self.needs_deadline_search(self.shard_time() - INTERVAL) {
                    continue;
                }
                let started = Instant::now();
                // The node's health probe already reports store failures.
                match self.expire_waiting().await {
                    Ok(None) => break,
                    Ok(Some(1..)) => delay = Duration::ZERO,
                    // A search reads the whole backlog, so limit it to about 5% of the time.
                    Ok(Some(0)) | Err(_) => delay = INTERVAL.max(started.elapsed() * 20),
                }
            }
        }
    }

    /// Ends some of the expired calls, and returns their number. Returns `None` if no call has a deadline.
    async fn expire_waiting(&self) -> Result<Option<usize>, StoreError> {
        // No attempt starts after its deadline. If a call had expired by `time` and is not running a moment later, the
        // history that we read next is therefore complete.
        let time = self.engine.now();
        let running = self.lanes.lock().running_deadlines();
        let revision = self.revision();
        self.deadlines.begin_search();
        self.rows.settle().await?;
        let database = &self.rows.node.database;
        let mut entries = database.earliest_deadlines(self.module(), self.engine.context.range()).await?;
        self.deadlines.bounds.lock().searched = entries.first().and_then(|entry| entry.id.deadline());
        if entries.is_empty() {
            return Ok(None);
        }
        entries.retain(|entry| entry.id.deadline() <= Some(time) && !running.contains(&entry.id.stream));
        entries.retain(|entry| !self.lanes.lock().is_unsaved(&entry.id));
        if entries.is_empty() || self.needs_scan() || revision != self.revision() {
            return Ok(Some(0));
        }
        let count = entries.len();
        self.end_in_store(entries, |call| self.expiry(call, &call.attempts())).await?;
        Ok(Some(count))
    }
}

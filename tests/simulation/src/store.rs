//! Store failovers and rollbacks, and the checks on how the cluster reports lost commits (INV-11).
//!
//! The cluster must not report a loss unless the store was rolled back. It must report one if a rollback discarded a
//! confirmed change and the process that made the change is still running. [`shards`] checks the remaining data.

use std::{cell::RefCell, collections::BTreeMap};

use outpost::simulation::{self, StoreSnapshot};
use rand::{RngExt as _, rngs::StdRng};

use crate::{
    book,
    network::MS,
    reply_checks,
    shards::{self, RollbackStats},
};

/// Time for a receiver to learn that its commit succeeded. An earlier rollback would make it retry the commit.
const CONFIRMATION_TIME: u64 = 5 * MS;

#[derive(Debug, Default)]
struct StoreHistory {
    stats: RollbackStats,
    /// Processes that have lost a confirmed change, each with the number of reports at the time of the loss.
    witnesses: BTreeMap<(String, u64), u64>,
    /// Number of reports at the time of the last rollback, unless the instance has changed since.
    reports_at_restore: Option<u64>,
}

thread_local! {
    static HISTORY: RefCell<StoreHistory> = RefCell::default();
}

/// A scheduled rollback, which takes a snapshot of the store and restores it a little later.
#[derive(Debug)]
pub struct Rollback {
    /// Whether the instance changes too, as it does when a lagging standby is promoted.
    is_failover: bool,
    /// Whether to take the snapshot just after an event is published, and restore it just after one is delivered.
    ///
    /// Random timing rarely produces this case, in which the receiver loses a commit but the sender doesn't.
    targets_delivery: bool,
    /// Maximum age of the snapshot when it is restored, in nanoseconds.
    max_lag: u64,
    /// Latest time at which the next step is taken.
    deadline: u64,
    /// Number of outbox entries in the previous millisecond.
    outbox_len: i64,
    snapshot: Option<StoreSnapshot>,
}

impl Rollback {
    /// Schedules a rollback that discards at most `max_lag` nanoseconds of commits.
    #[must_use]
    pub fn new(random: &mut StdRng, now: u64, max_lag: u64) -> Self {
        let targets_delivery = random.random_bool(0.5);
        Self {
            is_failover: random.random_ratio(2, 3),
            targets_delivery,
            max_lag,
            deadline: if targets_delivery { now + max_lag } else { now },
            outbox_len: simulation::outbox_len(),
            snapshot: None,
        }
    }

    /// Advances by one millisecond. Returns `true` if the store has been rolled back.
    pub fn step(&mut self, now: u64) -> bool {
        let previous_len = std::mem::replace(&mut self.outbox_len, simulation::outbox_len());
        if self.snapshot.is_none() {
            if self.outbox_len > previous_len || now >= self.deadline {
                tracing::warn!("took a snapshot of the store with {} outbox entries", self.outbox_len);
                self.snapshot = Some(StoreSnapshot::take());
                self.deadline = now + self.max_lag;
            }
            return false;
        }
        if self.targets_delivery && self.outbox_len < previous_len {
            self.deadline = self.deadline.min(now + CONFIRMATION_TIME);
        }
        if now < self.deadline {
            return false;
        }
        if let Some(snapshot) = self.snapshot.take() {
            roll_back(snapshot, self.is_failover);
        }
        true
    }
}

fn roll_back(snapshot: StoreSnapshot, is_failover: bool) {
    let lists = shards::stored_lists();
    let witnesses = snapshot.restore();
    reply_checks::rolled_back();
    tracing::warn!("rolled back the store, discarding confirmed changes of {witnesses:?}");
    HISTORY.with_borrow_mut(|history| {
        let reports = history.stats.reports;
        history.stats.count += 1;
        history.reports_at_restore = Some(reports);
        for witness in witnesses {
            history.witnesses.insert(witness, reports);
        }
        shards::rolled_back(&lists, is_failover, &mut history.stats);
    });
    if is_failover {
        fail_over();
    }
}

/// Switches to a new instance of the store without losing any commits.
pub fn fail_over() {
    tracing::warn!("the store failed over to a new instance");
    simulation::fail_over_store();
    HISTORY.with_borrow_mut(|history| history.reports_at_restore = None);
}

/// Records the number of loss reports in a node's placement log, and checks that there was a reason for them.
pub fn losses_reported(node: &str, reports: u64) {
    HISTORY.with_borrow_mut(|history| {
        history.stats.reports = history.stats.reports.max(reports);
        if reports > 0 && history.stats.count == 0 {
            let text = format!("{node} has recorded a loss of commits, but the store was never rolled back");
            book::violation("INV-11, false loss", text);
        }
    });
}

/// Returns `true` if the last rollback kept the instance, and neither a failover nor a loss report has followed it.
///
/// Nodes that lost no commits of their own cannot know about such a rollback.
#[must_use]
pub fn is_rollback_unnoticed() -> bool {
    HISTORY.with_borrow(|history| history.reports_at_restore == Some(history.stats.reports))
}

/// Checks that a loss was reported after each rollback that discarded a confirmed change of a `running` process.
pub fn last_check(running: &[(String, u64)]) {
    HISTORY.with_borrow(|history| {
        for process in running {
            if history.witnesses.get(process) == Some(&history.stats.reports) {
                let text = format!("the store discarded a confirmed change of {process:?}, but no loss was reported");
                book::violation("INV-11, silent loss", text);
            }
        }
    });
}

/// Returns statistics on the rollbacks so far.
#[must_use]
pub fn stats() -> RollbackStats {
    HISTORY.with_borrow(|history| history.stats)
}

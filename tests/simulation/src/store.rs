//! Store failovers and rollbacks, and the checks on how the cluster reports lost commits (INV-11).
//!
//! Unless the store was rolled back, the cluster may only report one possible loss for each failover. It must report a loss
//! if a rollback discarded a confirmed change and the process that made the change is still running. [`shards`] checks
//! the remaining data.
//!
//! A rollback that changes the instance also takes back the placement log and the leases. One that keeps the instance
//! leaves them alone, because a node that has missed the lost entries couldn't notice it, and INV-1 would not hold.

use std::{cell::RefCell, collections::BTreeSet};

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
    failovers: u64,
    /// Number of loss reports that are in the log. Unlike the statistics, it decreases if the log loses a report.
    logged_reports: u64,
    /// Processes that have lost a confirmed change since the last report.
    witnesses: BTreeSet<(String, u64)>,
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
    /// The snapshot, and the number of loss reports in its log.
    snapshot: Option<(StoreSnapshot, u64)>,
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
                self.snapshot = Some((StoreSnapshot::take(), HISTORY.with_borrow(|history| history.logged_reports)));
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
        if let Some((snapshot, logged_reports)) = self.snapshot.take() {
            roll_back(snapshot, logged_reports, self.is_failover);
        }
        true
    }
}

fn roll_back(snapshot: StoreSnapshot, logged_reports: u64, is_failover: bool) {
    let lists = shards::stored_lists();
    let last_index = simulation::last_log_index();
    let witnesses = if is_failover { snapshot.restore_in_new_instance() } else { snapshot.restore_data() };
    let lost_entries = simulation::last_log_index() + 1..=last_index;
    tracing::warn!(is_failover, ?lost_entries, "rolled back the store, discarding confirmed changes of {witnesses:?}");
    book::entries_lost(lost_entries);
    reply_checks::rolled_back();
    HISTORY.with_borrow_mut(|history| {
        history.stats.count += 1;
        history.reports_at_restore = (!is_failover).then_some(history.stats.reports);
        if is_failover {
            history.logged_reports = logged_reports;
        }
        history.witnesses.extend(witnesses);
        shards::rolled_back(&lists, is_failover, &mut history.stats);
    });
}

/// Switches to a new instance of the store without losing any commits.
pub fn fail_over() {
    tracing::warn!("the store failed over to a new instance");
    simulation::fail_over_store();
    HISTORY.with_borrow_mut(|history| {
        history.failovers += 1;
        history.reports_at_restore = None;
    });
}

/// Records the number of loss reports in a node's placement log, and checks that there was a reason for them.
pub fn losses_reported(node: &str, reports: u64) {
    HISTORY.with_borrow_mut(|history| {
        if reports <= history.logged_reports {
            return;
        }
        history.stats.reports += reports - history.logged_reports;
        history.logged_reports = reports;
        history.witnesses.clear();
        if reports > history.failovers && history.stats.count == 0 {
            let text = format!(
                "{node} has recorded {reports} losses of commits after {} failovers, but the store was never rolled back",
                history.failovers
            );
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
            if history.witnesses.contains(process) {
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

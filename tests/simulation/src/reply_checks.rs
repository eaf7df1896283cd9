//! Checks the replies (INV-25 and INV-26) and the concurrency limit (INV-27) of the modules in `couriers`.
//!
//! The senders, the receivers and the outbox are compared after each commit. This check also holds after a rollback,
//! which restores all tables together. The effects of `depot` are not in the store, so its calls are exempt if they
//! were created before a rollback.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use outpost::simulation::{self, EntryStatus, SafetyRule};
use serde::{Deserialize, Serialize};

pub(crate) const COURIER: &str = "courier";
pub(crate) const JOB_CONCURRENCY: u32 = 2;
const PENDING_STATES: [&str; 3] = ["scheduled", "ready", "running"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ending {
    Done,
    Failed,
    Unknown,
}

/// The state of a `courier` entity, which lists the IDs of calls. Duplicates are deliberately not filtered out.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Logbook {
    pub(crate) sent: Vec<u64>,
    pub(crate) received: Vec<u64>,
    /// Replies to the calls that were sent to another entity.
    pub(crate) courier_replies: Vec<(u64, Ending)>,
    pub(crate) depot_replies: Vec<(u64, Ending)>,
}

/// Statistics on the replies and jobs of a run.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct ReplyStats {
    /// Number of calls that succeeded.
    pub done: u64,
    /// Number of calls that failed.
    pub failed: u64,
    /// Number of failed calls whose method returned `Ok` on a durable entity, but too late to be committed.
    pub late: u64,
    /// Number of calls with an unknown outcome.
    pub unknown: u64,
    /// Number of jobs that were enqueued and ran.
    pub jobs: u64,
}

/// The rows of the `courier` module.
#[derive(Debug, Default, PartialEq, Eq)]
struct StoredRows {
    /// The JSON state of each entity, by key.
    states: BTreeMap<Vec<u8>, String>,
    /// The outbox entries, by the key of their sender.
    outbox: BTreeMap<Vec<u8>, Vec<EntryStatus>>,
}

#[derive(Debug, Default)]
struct ReplyHistory {
    is_enabled: bool,
    /// Whether the cluster has recovered from all faults.
    is_calm: bool,
    last_id: u64,
    /// The last ID that was created before the most recent rollback.
    last_id_at_rollback: u64,
    /// Calls and jobs that took effect at `depot`, and calls whose method returned `Ok` at `courier`.
    ran: BTreeSet<u64>,
    enqueued: BTreeSet<u64>,
    /// Number of running jobs that started after the cluster had recovered.
    running_jobs: u32,
    /// Number of row changes that the store had made at the last check.
    checked_changes: i64,
    checked_rows: StoredRows,
    stats: ReplyStats,
}

thread_local! {
    static HISTORY: RefCell<ReplyHistory> = RefCell::default();
    static VIOLATION: RefCell<Option<(&'static str, String)>> = RefCell::default();
}

pub(crate) fn violation(invariant: &'static str, text: String) {
    VIOLATION.with_borrow_mut(|first| {
        first.get_or_insert((invariant, text));
    });
}

/// Returns the invariant and the description of the first violation since the last call.
pub(crate) fn take_violation() -> Option<(&'static str, String)> {
    VIOLATION.take()
}

/// Enables the modules and their checks, unless an unrelated safety rule is `broken`.
///
/// Such a run is meant to show that another check detects the rule, and the modules would only divert faults from it.
pub(crate) fn configure(broken: Option<SafetyRule>) {
    let related = [
        SafetyRule::CallEndsInReply,
        SafetyRule::FailureRemovesCall,
        SafetyRule::ClaimIsRespected,
        SafetyRule::JobClaimIsRespected,
    ];
    let is_enabled = broken.is_none_or(|rule| related.contains(&rule));
    HISTORY.with_borrow_mut(|history| history.is_enabled = is_enabled);
}

pub(crate) fn is_enabled() -> bool {
    HISTORY.with_borrow(|history| history.is_enabled)
}

pub(crate) fn set_calm(is_calm: bool) {
    HISTORY.with_borrow_mut(|history| history.is_calm = is_calm);
}

/// Returns a unique ID for a call or a job.
pub(crate) fn next_id() -> u64 {
    HISTORY.with_borrow_mut(|history| {
        history.last_id += 1;
        history.last_id
    })
}

pub(crate) fn ran(id: u64) {
    HISTORY.with_borrow_mut(|history| history.ran.insert(id));
}

pub(crate) fn enqueued(id: u64) {
    HISTORY.with_borrow_mut(|history| history.enqueued.insert(id));
}

pub(crate) fn rolled_back() {
    HISTORY.with_borrow_mut(|history| history.last_id_at_rollback = history.last_id);
}

pub(crate) fn stats() -> ReplyStats {
    HISTORY.with_borrow(|history| history.stats)
}

/// A guard that counts a job toward the concurrency limit.
pub(crate) struct RunningJob(());

impl RunningJob {
    /// Checks the limit, or returns `None` during fault injection, when a paused node can outlive its claims.
    pub(crate) fn start() -> Option<Self> {
        HISTORY.with_borrow_mut(|history| {
            if !history.is_calm {
                return None;
            }
            history.running_jobs += 1;
            if history.running_jobs > JOB_CONCURRENCY {
                let text = format!("{} jobs are running, but the limit is {JOB_CONCURRENCY}", history.running_jobs);
                violation("INV-27", text);
            }
            Some(Self(()))
        })
    }
}

impl Drop for RunningJob {
    fn drop(&mut self) {
        HISTORY.with_borrow_mut(|history| history.running_jobs -= 1);
    }
}

/// Checks the store if it has changed since the last check. Must not be called while any node is running.
pub(crate) fn check() {
    HISTORY.with_borrow_mut(|history| {
        let changes = simulation::store_changes();
        if std::mem::replace(&mut history.checked_changes, changes) == changes || !history.is_enabled {
            return;
        }
        let rows =
            StoredRows { states: simulation::stored_states(COURIER), outbox: simulation::stored_outbox(COURIER) };
        if rows != history.checked_rows {
            history.checked_rows = rows;
            history.stats = history.check_rows();
        }
    });
}

impl ReplyHistory {
    fn check_rows(&self) -> ReplyStats {
        let mut logbooks: BTreeMap<&[u8], Logbook> = BTreeMap::new();
        for (key, state) in &self.checked_rows.states {
            logbooks.insert(key, serde_json::from_str(state).expect("the state is a logbook"));
        }
        let mut received = BTreeSet::new();
        for id in logbooks.values().flat_map(|logbook| &logbook.received) {
            if !received.insert(*id) {
                violation("INV-13, duplicate", format!("call {id} was committed twice"));
            }
        }
        let mut stats = ReplyStats::default();
        for logbook in logbooks.values() {
            for (id, ending) in &logbook.courier_replies {
                check_ending(*id, *ending, received.contains(id));
                if *ending == Ending::Unknown {
                    violation("INV-26, unknown outcome", format!("call {id} was sent to a durable entity"));
                }
                stats.count(*ending);
                stats.late += u64::from(*ending == Ending::Failed && self.ran.contains(id));
            }
            for (id, ending) in &logbook.depot_replies {
                if *id > self.last_id_at_rollback {
                    check_ending(*id, *ending, self.ran.contains(id));
                }
                stats.count(*ending);
            }
        }
        for (key, logbook) in &logbooks {
            check_sender(key, logbook, self.checked_rows.outbox.get(*key).map_or(0, Vec::len));
        }
        stats
    }
}

impl ReplyStats {
    fn count(&mut self, ending: Ending) {
        match ending {
            Ending::Done => self.done += 1,
            Ending::Failed => self.failed += 1,
            Ending::Unknown => self.unknown += 1,
        }
    }
}

fn check_ending(id: u64, ending: Ending, has_effect: bool) {
    if ending == Ending::Failed && has_effect {
        violation("INV-26, late effect", format!("call {id} was reported as failed, but took effect"));
    } else if ending == Ending::Done && !has_effect {
        violation("INV-25, wrong outcome", format!("call {id} was reported as done, but had no effect"));
    }
}

/// Checks that each of an entity's calls has either exactly one reply or an entry in the outbox.
fn check_sender(key: &[u8], logbook: &Logbook, entries: usize) {
    let key = key.escape_ascii();
    let mut pending: BTreeSet<u64> = logbook.sent.iter().copied().collect();
    for (id, _) in logbook.courier_replies.iter().chain(&logbook.depot_replies) {
        if !pending.remove(id) {
            return violation("INV-25, extra reply", format!("key {key} received an extra reply to call {id}"));
        }
    }
    if pending.len() != entries {
        let invariant = if pending.len() > entries { "INV-25, lost reply" } else { "INV-25, extra reply" };
        violation(invariant, format!("key {key} awaits replies to {pending:?}, but has {entries} outbox entries"));
    }
}

/// Returns the number of pending calls and replies of a module that no dead letter could be blocking.
fn deliverable(module: &str) -> usize {
    let outbox = simulation::stored_outbox(module);
    outbox.values().filter(|entries| !entries.contains(&EntryStatus::DeadLetter)).map(Vec::len).sum()
}

fn count_jobs(states: &[&str]) -> usize {
    let jobs = simulation::stored_jobs();
    states.iter().filter_map(|state| jobs.get(*state)).sum()
}

/// Returns `true` if every call, reply and job has been delivered or may be blocked by a dead letter.
pub(crate) fn is_delivered() -> bool {
    deliverable(COURIER) == 0 && count_jobs(&PENDING_STATES) == 0
}

/// Checks that no call is still waiting for its reply, and that every enqueued job ran.
pub(crate) fn last_check(is_rollback_unnoticed: bool) {
    // A sender only looks for undone deliveries if it knows about the rollback.
    if !is_delivered() && !is_rollback_unnoticed {
        let text =
            format!("{} calls or replies and {} jobs are pending", deliverable(COURIER), count_jobs(&PENDING_STATES));
        return violation("INV-25, stuck", text);
    }
    HISTORY.with_borrow_mut(|history| {
        // `depot` may have run a call after the last commit.
        history.stats = history.check_rows();
        history.stats.jobs = history.enqueued.intersection(&history.ran).count() as u64;
        let recent = history.enqueued.range(history.last_id_at_rollback + 1..);
        let missing: Vec<&u64> = recent.filter(|id| !history.ran.contains(id)).collect();
        // A job becomes a dead letter if it is interrupted by three crashes.
        if missing.len() > count_jobs(&PENDING_STATES) + count_jobs(&["dead-letter"]) {
            violation("jobs run", format!("jobs {missing:?} were enqueued, but never ran"));
        }
    });
}

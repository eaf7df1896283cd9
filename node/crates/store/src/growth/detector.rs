//! Decides which observations indicate a lasting problem. This module performs no I/O.
//!
//! Long transactions and unusual settings are only reported once they cause harm. Something has to exceed its normal
//! size and stay that way for [`GRACE_PERIOD`], so neither a backup nor a burst of load raises an alarm.

use std::{collections::VecDeque, time::Duration};

use indexmap::IndexMap;

use super::{
    finding::Finding,
    observations::{HorizonHolder, Observations, TransactionId},
};
use crate::expiry::ExpiryStatus;

/// Time for which a condition must last before it is reported.
const GRACE_PERIOD: Duration = Duration::from_secs(15 * 60);
/// Minimum time for which a transaction must have held back vacuum in order to be blamed for dead rows.
const MIN_HOLD_TIME: Duration = Duration::from_secs(5 * 60);
/// Number of dead rows that is harmless in a table of any size.
const HARMLESS_DEAD_ROWS: u64 = 10_000;
/// Size up to which SQLite's write-ahead log is harmless. The log is normally checkpointed at 16 MiB.
const HARMLESS_LOG_BYTES: u64 = 64 << 20;

/// A condition that the detector tracks over time.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Subject {
    DeadRows(String),
    Statistics,
    Slot(String),
    Archiving,
    Log,
    Expiry,
    Sender(String),
}

/// A period during which a subject has been abnormal in every check.
#[derive(Debug)]
struct Episode {
    since: Duration,
    last_seen: Duration,
    peak: u64,
}

/// Turns a series of observations into findings.
#[derive(Debug, Default)]
pub(crate) struct GrowthDetector {
    /// Time of the latest observations.
    now: Duration,
    episodes: IndexMap<Subject, Episode>,
    /// Recent values of the server's next transaction ID, oldest first. They give an age to transactions whose start
    /// time our role cannot see.
    xid_history: VecDeque<(Duration, TransactionId)>,
    was_vacuum_blocked: bool,
}

impl GrowthDetector {
    /// Returns the current findings, starting with the most urgent. `now` must increase from one call to the next.
    pub(crate) fn update(&mut self, now: Duration, observations: &Observations) -> Vec<Finding> {
        self.now = now;
        let mut findings = Vec::from_iter(self.check_vacuum(observations));
        if observations.server.is_some_and(|server| !server.tracks_counts) && self.persists(Subject::Statistics) {
            findings.push(Finding::StatisticsDisabled);
        }
        for slot in &observations.lagging_slots {
            if self.accumulates(Subject::Slot(slot.name.clone()), slot.retained_bytes) {
                let name = slot.name.clone();
                findings.push(match slot.is_active {
                    true => Finding::SlotLagging { slot: name },
                    false => Finding::SlotInactive { slot: name },
                });
            }
        }
        if observations.is_archiving_failing && self.persists(Subject::Archiving) {
            findings.push(Finding::ArchivingFailing);
        }
        let log_bytes = observations.pending_log_bytes;
        if log_bytes > HARMLESS_LOG_BYTES && self.accumulates(Subject::Log, log_bytes) {
            findings.push(Finding::LogBlocked);
        }
        if observations.expiry != ExpiryStatus::UpToDate && self.persists(Subject::Expiry) {
            findings.push(match &observations.expiry {
                ExpiryStatus::Failed(error) => Finding::ExpiryFailing(error.clone()),
                _ => Finding::ExpiryBehind,
            });
        }
        for module in &observations.abandoned_senders {
            if self.persists(Subject::Sender(module.clone())) {
                let table = observations.outbox_table.clone();
                findings.push(Finding::AbandonedEntries { module: module.clone(), table });
            }
        }
        self.episodes.retain(|_, episode| episode.last_seen == now);
        findings
    }

    /// Returns the reason why dead rows are accumulating, if they are.
    fn check_vacuum(&mut self, observations: &Observations) -> Option<Finding> {
        let holder = self.long_term_holder(observations);
        if self.was_vacuum_blocked && holder.is_none() {
            // Autovacuum has only just been unblocked, so give it time before blaming it for the dead rows.
            self.episodes.retain(|subject, _| !matches!(subject, Subject::DeadRows(_)));
        }
        let mut bloated = Vec::new();
        for table in &observations.tables {
            // By default, autovacuum only starts once a fifth of the rows are dead.
            let is_excessive = table.dead_rows > HARMLESS_DEAD_ROWS + table.live_rows / 2;
            if is_excessive && self.accumulates(Subject::DeadRows(table.name.clone()), table.dead_rows) {
                bloated.push(table);
            }
        }
        self.was_vacuum_blocked = holder.is_some() && !bloated.is_empty();
        let table = bloated.first()?;
        Some(if let Some(holder) = holder {
            Finding::VacuumBlocked(holder.clone())
        } else if observations.server.is_some_and(|server| !server.has_autovacuum) {
            Finding::AutovacuumDisabled
        } else if table.has_autovacuum {
            Finding::AutovacuumBehind { table: table.name.clone() }
        } else {
            Finding::TableAutovacuumDisabled { table: table.name.clone() }
        })
    }

    /// Returns the holder of the vacuum horizon if the horizon is at least [`MIN_HOLD_TIME`] old.
    fn long_term_holder<'a>(&mut self, observations: &'a Observations) -> Option<&'a HorizonHolder> {
        self.xid_history.push_back((self.now, observations.server?.next_xid));
        let threshold = self.now.checked_sub(MIN_HOLD_TIME)?;
        while self.xid_history.get(1).is_some_and(|(at, _)| *at <= threshold) {
            self.xid_history.pop_front();
        }
        let (at, next_xid) = *self.xid_history.front()?;
        let horizon = observations.horizon.as_ref()?;
        (at <= threshold && horizon.xid.precedes(next_xid)).then_some(&horizon.holder)
    }

    /// Records that `subject` is abnormal, and returns `true` if it has been for the entire grace period.
    fn persists(&mut self, subject: Subject) -> bool {
        self.accumulates(subject, 0)
    }

    /// Records that `subject` is abnormally large, and returns `true` if it has been for the entire grace period.
    ///
    /// The period restarts whenever the amount falls below half of its peak. A busy store can exceed any fixed limit in
    /// every check although it is being cleaned up regularly.
    fn accumulates(&mut self, subject: Subject, amount: u64) -> bool {
        let now = self.now;
        let episode = self.episodes.entry(subject).or_insert(Episode { since: now, last_seen: now, peak: amount });
        if amount < episode.peak / 2 {
            episode.since = now;
            episode.peak = amount;
        }
        episode.peak = episode.peak.max(amount);
        episode.last_seen = now;
        now - episode.since >= GRACE_PERIOD
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        engine::StoreError,
        growth::{
            observations::{LaggingSlot, ServerState, TableStats, VacuumHorizon},
            summarize,
        },
    };

    /// Runs one check per minute for an hour, and returns each minute in which the findings changed.
    fn changes(observe: impl Fn(u32) -> Observations) -> Vec<(u32, Vec<Finding>)> {
        let mut detector = GrowthDetector::default();
        let mut changes = Vec::new();
        let mut last = Vec::new();
        for minute in 0..60 {
            let findings = detector.update(Duration::from_secs(60) * minute, &observe(minute));
            if findings != last {
                changes.push((minute, findings.clone()));
                last = findings;
            }
        }
        changes
    }

    /// Returns the next transaction ID at the given minute. The IDs wrap around after 20 minutes.
    fn xid(minute: u32) -> TransactionId {
        TransactionId((minute * 1000).wrapping_sub(20_000))
    }

    fn dump() -> HorizonHolder {
        HorizonHolder::Session { pid: "7".to_owned(), details: "user `backup`".to_owned() }
    }

    /// Returns the observations of a server whose oldest snapshot was taken in the minute `held_since`.
    fn postgres(minute: u32, dead_rows: u32, held_since: u32) -> Observations {
        let table =
            TableStats { name: "outbox".to_owned(), dead_rows: dead_rows.into(), live_rows: 0, has_autovacuum: true };
        Observations {
            server: Some(ServerState { next_xid: xid(minute), has_autovacuum: true, tracks_counts: true }),
            tables: vec![table],
            horizon: Some(VacuumHorizon { xid: xid(held_since), holder: dump() }),
            ..Observations::default()
        }
    }

    #[test]
    fn old_snapshot_on_an_idle_store_is_harmless() {
        assert_eq!(changes(|minute| postgres(minute, 500, 0)), []);
    }

    #[test]
    fn short_backup_of_a_busy_store_is_harmless() {
        let observe = |minute: u32| match minute {
            0..=10 => postgres(minute, 100_000 * (minute + 1), 0),
            _ => postgres(minute, 0, minute),
        };
        assert_eq!(changes(observe), []);
    }

    #[test]
    fn dead_rows_that_are_vacuumed_regularly_are_harmless() {
        assert_eq!(changes(|minute| postgres(minute, 100_000 * (1 + minute % 3), minute)), []);
    }

    #[test]
    fn dead_rows_in_proportion_to_the_table_are_harmless() {
        let observe = |minute: u32| {
            let mut observations = postgres(minute, 200_000, minute);
            observations.tables[0].live_rows = 1_000_000;
            observations
        };
        assert_eq!(changes(observe), []);
    }

    #[test]
    fn snapshot_is_blamed_until_it_ends_and_autovacuum_only_after_another_grace_period() {
        let observe = |minute: u32| postgres(minute, 20_000 * (minute + 1), if minute < 30 { 0 } else { minute });
        let blocked = vec![Finding::VacuumBlocked(dump())];
        let behind = vec![Finding::AutovacuumBehind { table: "outbox".to_owned() }];
        assert_eq!(changes(observe), [(15, blocked), (30, Vec::new()), (45, behind)]);
    }

    #[test]
    fn horizon_that_advances_with_a_delay_is_blamed() {
        let observe = |minute: u32| postgres(minute, 200_000, minute.saturating_sub(10));
        assert_eq!(changes(observe), [(15, vec![Finding::VacuumBlocked(dump())])]);
    }

    #[test]
    fn disabled_autovacuum_is_blamed_instead_of_a_recent_snapshot() {
        let observe = |minute: u32| {
            let mut observations = postgres(minute, 200_000, minute.saturating_sub(2));
            observations.server.as_mut().unwrap().has_autovacuum = minute >= 20;
            observations.tables[0].has_autovacuum = false;
            observations
        };
        let for_table = vec![Finding::TableAutovacuumDisabled { table: "outbox".to_owned() }];
        assert_eq!(changes(observe), [(15, vec![Finding::AutovacuumDisabled]), (20, for_table)]);
    }

    #[test]
    fn slot_is_reported_until_it_catches_up() {
        let observe = |minute: u32| {
            let retained_bytes = if minute < 30 { 100 } else { 40 };
            let slot = LaggingSlot { name: "cdc".to_owned(), is_active: minute >= 20, retained_bytes };
            Observations { lagging_slots: Vec::from_iter((minute < 40).then_some(slot)), ..Observations::default() }
        };
        let inactive = vec![Finding::SlotInactive { slot: "cdc".to_owned() }];
        let lagging = vec![Finding::SlotLagging { slot: "cdc".to_owned() }];
        assert_eq!(changes(observe), [(15, inactive), (20, lagging), (30, Vec::new())]);
    }

    #[test]
    fn successful_expiry_pass_restarts_the_grace_period() {
        let observe = |minute: u32| {
            let expiry = match minute {
                0..10 => ExpiryStatus::Failed(StoreError::Stale),
                10 => ExpiryStatus::UpToDate,
                _ => ExpiryStatus::Behind,
            };
            Observations { expiry, ..Observations::default() }
        };
        assert_eq!(changes(observe), [(26, vec![Finding::ExpiryBehind])]);
    }

    #[test]
    fn summary_quotes_the_most_urgent_finding() {
        let observe = |minute: u32| {
            let mut observations = postgres(minute, 0, minute);
            observations.server.as_mut().unwrap().tracks_counts = false;
            observations.abandoned_senders.push("cart".to_owned());
            observations
        };
        let summary = summarize(&changes(observe)[0].1).unwrap();
        assert!(summary.ends_with("set `track_counts = on` (and 1 more; see the node's log)"), "{summary}");
    }
}

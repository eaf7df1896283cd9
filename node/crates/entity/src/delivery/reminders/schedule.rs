//! A time-ordered index of a shard's reminders, including those of entities that are not loaded.
//!
//! **Invariant:** the schedule contains every reminder of every entity, except for those that `paging` has not read
//! yet. It may also contain stale reminders, so each firing is first checked against the entity and the schedule is
//! corrected if they differ.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use indexmap::IndexMap;
use outpost_call::host::deliveries::DeliverySelector;
use outpost_core::util::Backoff;
use outpost_proto::{
    admin::v1::{Backlog, DeliveriesResponse, Delivery},
    delivery::DeliveryKind,
    id::Timestamp,
    shard::Key,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::reminder::{SavedReminder, earliest_needed};

/// Backoff for postponed attempts. The maximum delay is short because a store outage or a busy entity does not indicate
/// a problem with the reminder itself.
const POSTPONE_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(3200));
/// Maximum number of overdue keys to count in a backlog summary. The count is capped because the summary is computed
/// every second with the lock held.
const MAX_COUNTED: usize = 10_000;

#[derive(Debug, Default)]
pub(crate) struct Schedule {
    alarms: Mutex<Alarms>,
    /// Notified when the earliest due time may have changed.
    pub(super) changed: Notify,
    /// Notified when a due alarm is checked out for firing.
    pub(super) taken: Notify,
    /// Notified when a reminder is left to the store.
    pub(super) deferred: Notify,
    /// Notified when a reminder is scheduled.
    added: Notify,
}

#[derive(Debug, Default)]
struct Alarms {
    by_key: BTreeMap<Key, Vec<Alarm>>,
    /// Keys waiting to fire, ordered by their earliest alarm.
    queue: BTreeSet<(Timestamp, Key)>,
    /// Keys with an alarm in flight, mapped to the call ID of the current attempt.
    ///
    /// Only one alarm per key fires at a time, since any others would just block on the entity lock.
    firing: IndexMap<Key, String>,
    /// Keys with an alarm whose last attempt failed or was postponed.
    failing: BTreeSet<Key>,
    delivered: u64,
    /// Latest due time for which the store has been queried.
    queried_until: Timestamp,
    /// The paging task has loaded every stored reminder that is due before this time. It stays `None` if the shard has no
    /// store.
    next_stored: Option<Timestamp>,
    /// Earliest due time of the reminders that have been left to the store since it was last queried.
    next_deferred: Option<Timestamp>,
}

/// A scheduled firing of a reminder, along with retry state that is local to this instance.
#[derive(Debug, Clone)]
pub(super) struct Alarm {
    pub(super) reminder: SavedReminder,
    /// Whether this instance has started an attempt for this firing.
    pub(super) has_started: bool,
    /// Number of consecutive postponed attempts.
    postponements: u32,
    /// Earliest time for the next attempt after a postponement.
    not_before: Timestamp,
    /// Reason the most recent attempt was postponed.
    postpone_reason: Option<String>,
}

impl Alarm {
    fn new(reminder: SavedReminder) -> Self {
        Self { reminder, has_started: false, postponements: 0, not_before: Timestamp::MIN, postpone_reason: None }
    }

    /// Returns the time of the next attempt, or `None` if the reminder was dead-lettered.
    fn at(&self) -> Option<Timestamp> {
        let retry = self.reminder.attempts.as_ref().map_or(Timestamp::MIN, |attempts| Timestamp(attempts.retry_ms));
        (!self.reminder.is_dead_letter()).then_some(self.reminder.due().max(retry).max(self.not_before))
    }

    fn error(&self) -> Option<&str> {
        let error =
            self.postpone_reason.as_ref().or(self.reminder.attempts.as_ref().map(|attempts| &attempts.error))?;
        (!error.is_empty()).then_some(error)
    }

    fn describe(&self, key: &Key) -> Delivery {
        Delivery { error: self.error().unwrap_or_default().to_owned(), ..self.reminder.describe(key) }
    }
}

fn first_due(alarms: &[Alarm]) -> Option<Timestamp> {
    alarms.iter().filter_map(Alarm::at).min()
}

impl Alarms {
    /// Applies `change` to the alarms for `key` and updates the indexes to match.
    fn change<T>(&mut self, key: &Key, change: impl FnOnce(&mut Vec<Alarm>) -> T) -> T {
        let mut alarms = self.by_key.remove(key).unwrap_or_default();
        if let Some(at) = first_due(&alarms) {
            self.queue.remove(&(at, key.clone()));
        }
        let changed = change(&mut alarms);
        // A key with an alarm in flight stays out of the queue until `release` is called.
        if let Some(at) = first_due(&alarms)
            && !self.firing.contains_key(key)
        {
            self.queue.insert((at, key.clone()));
        }
        if alarms.iter().any(|alarm| alarm.error().is_some()) {
            self.failing.insert(key.clone());
        } else {
            self.failing.remove(key);
        }
        if !alarms.is_empty() {
            self.by_key.insert(key.clone(), alarms);
        }
        changed
    }

    fn next_stored(&self) -> Option<Timestamp> {
        self.next_stored.into_iter().chain(self.next_deferred).min()
    }

    fn of(&self, key: &Key) -> &[Alarm] {
        self.by_key.get(key).map_or(&[], Vec::as_slice)
    }
}

/// Methods called by entities when their reminders change.
impl Schedule {
    /// Replaces the reminders for `key`, preserving the retry state of firings that are already scheduled.
    pub(crate) fn set(&self, key: &Key, reminders: &[SavedReminder]) {
        self.alarms.lock().change(key, |alarms| {
            let mut earlier = std::mem::take(alarms);
            for reminder in reminders {
                let known = earlier.extract_if(.., |alarm| alarm.reminder.is_same_firing(reminder)).next();
                let reminder = reminder.clone();
                alarms.push(match known {
                    Some(known) => Alarm { reminder, ..known },
                    None => Alarm::new(reminder),
                });
            }
        });
        if !reminders.is_empty() {
            self.changed.notify_one();
            self.added.notify_one();
        }
    }

    /// Adds any of `reminders` that are not yet scheduled for `key`.
    ///
    /// Existing alarms, including dead letters, are left unchanged.
    pub(crate) fn add(&self, key: &Key, reminders: &[SavedReminder]) {
        if reminders.is_empty() {
            return;
        }
        self.alarms.lock().change(key, |alarms| {
            for reminder in reminders {
                if !alarms.iter().any(|alarm| alarm.reminder.is_same_firing(reminder)) {
                    alarms.push(Alarm::new(reminder.clone()));
                }
            }
        });
        self.changed.notify_one();
        self.added.notify_one();
    }

    /// Removes the reminders of an evicted entity, provided that a later page will reload them from the store.
    pub(crate) fn defer_to_store(&self, key: &Key, reminders: &[SavedReminder]) {
        let mut alarms = self.alarms.lock();
        let Some(due) = earliest_needed(reminders) else { return };
        if due <= alarms.queried_until {
            return;
        }
        alarms.change(key, Vec::clear);
        if alarms.next_deferred.is_none_or(|next| due < next) {
            alarms.next_deferred = Some(due);
            self.deferred.notify_one();
        }
    }

    pub(crate) fn retain(&self, keep: &dyn Fn(&Key) -> bool) {
        let mut alarms = self.alarms.lock();
        alarms.by_key.retain(|key, _| keep(key));
        alarms.queue.retain(|(_, key)| keep(key));
        alarms.failing.retain(&keep);
    }

    /// Returns `true` if `call_id` belongs to the attempt that is currently in flight for `key`.
    pub(crate) fn expects(&self, key: &Key, call_id: &str) -> bool {
        self.alarms.lock().firing.get(key).is_some_and(|expected| expected == call_id)
    }
}

/// Methods called by the firing and paging tasks.
impl Schedule {
    /// Records that the store is about to be queried for reminders due up to `until`.
    pub(super) fn set_queried_until(&self, until: Timestamp) {
        let mut alarms = self.alarms.lock();
        alarms.queried_until = until.max(alarms.queried_until);
        alarms.next_stored = alarms.next_stored();
        alarms.next_deferred = None;
    }

    /// Records that all stored reminders which are due before `next` have been loaded.
    pub(super) fn set_next_stored(&self, next: Timestamp) {
        self.alarms.lock().next_stored = Some(next);
    }

    /// Returns the earliest time at which a reminder that is not in the schedule can be due.
    pub(super) fn next_stored(&self) -> Option<Timestamp> {
        self.alarms.lock().next_stored()
    }

    /// Returns `true` if at least `count` keys are due at or before `until`.
    pub(super) fn has_waiting(&self, count: usize, until: Timestamp) -> bool {
        self.alarms.lock().queue.iter().nth(count - 1).is_some_and(|(at, _)| *at <= until)
    }

    /// If the schedule is empty, waits until a reminder may have been added. This method is cancel safe.
    pub(super) async fn wait_for_reminders(&self) {
        if self.alarms.lock().by_key.is_empty() {
            self.added.notified().await;
        }
    }

    pub(super) fn has_key(&self, key: &Key) -> bool {
        self.alarms.lock().by_key.contains_key(key)
    }

    pub(super) fn has(&self, key: &Key, reminder: &SavedReminder) -> bool {
        self.alarms.lock().of(key).iter().any(|alarm| alarm.reminder.is_same_firing(reminder))
    }

    /// Returns the time at which the earliest alarm is due.
    pub(super) fn next(&self) -> Option<Timestamp> {
        self.alarms.lock().queue.first().map(|(at, _)| *at)
    }

    /// Checks out the earliest alarm if it is due.
    ///
    /// The caller must return the alarm with [`Schedule::release`].
    pub(super) fn take_due(&self, now: Timestamp) -> Option<(Key, Alarm)> {
        let mut alarms = self.alarms.lock();
        let (at, key) = alarms.queue.first()?.clone();
        if at > now {
            return None;
        }
        let alarm = alarms.of(&key).iter().find(|alarm| alarm.at() == Some(at))?.clone();
        alarms.queue.pop_first();
        // The call ID is filled in by `expect_call` just before the call is sent.
        alarms.firing.insert(key.clone(), String::new());
        self.taken.notify_one();
        Some((key, alarm))
    }

    pub(super) fn expect_call(&self, key: &Key, call_id: &str) {
        self.alarms.lock().firing.insert(key.clone(), call_id.to_owned());
    }

    pub(super) fn count_delivery(&self) {
        self.alarms.lock().delivered += 1;
    }

    /// Returns an alarm to the schedule after an attempt.
    ///
    /// If the attempt was postponed, `postpone_reason` contains the reason.
    pub(super) fn release(
        &self,
        key: &Key,
        fired: &SavedReminder,
        has_started: bool,
        postpone_reason: Option<String>,
        now: Timestamp,
    ) {
        let mut alarms = self.alarms.lock();
        alarms.firing.swap_remove(key);
        alarms.change(key, |alarms| {
            let Some(alarm) = alarms.iter_mut().find(|alarm| alarm.reminder.is_same_firing(fired)) else { return };
            alarm.has_started |= has_started;
            alarm.postponements = if postpone_reason.is_some() { alarm.postponements.saturating_add(1) } else { 0 };
            // The delay applies even without a postponement, which prevents a busy loop if the firing task panics.
            alarm.not_before = now.saturating_add(POSTPONE_BACKOFF.delay(alarm.postponements));
            alarm.postpone_reason = postpone_reason;
        });
        self.changed.notify_one();
    }
}

/// Methods called by the admin API.
impl Schedule {
    /// Returns the keys that have a failed or postponed reminder and match `selection`.
    pub(super) fn failing_keys(&self, selection: &DeliverySelector) -> Vec<Key> {
        let alarms = self.alarms.lock();
        let mut keys: Vec<Key> = alarms.failing.iter().cloned().collect();
        keys.retain(|key| alarms.of(key).iter().any(|alarm| alarm.reminder.matches(key, selection)));
        keys
    }

    /// Lists up to `limit` matching reminders in order of due time, along with the total number of matches.
    pub(super) fn list(&self, selection: &DeliverySelector, limit: usize) -> DeliveriesResponse {
        let alarms = self.alarms.lock();
        let all = alarms.by_key.iter().flat_map(|(key, alarms)| alarms.iter().map(move |alarm| (key, alarm)));
        let mut all: Vec<_> = all.filter(|(key, alarm)| alarm.reminder.matches(key, selection)).collect();
        all.sort_by_key(|(_, alarm)| alarm.reminder.due());
        let deliveries = all.iter().take(limit).map(|(key, alarm)| alarm.describe(key)).collect();
        DeliveriesResponse { deliveries, total: all.len() as u64, problems: Vec::new() }
    }

    /// Summarizes the reminders that are due or failing.
    ///
    /// Returns `None` if there are no such reminders and none has been delivered yet.
    pub(super) fn backlog(&self, now: Timestamp) -> Option<Backlog> {
        let alarms = self.alarms.lock();
        let overdue = alarms.queue.iter().take_while(|(at, _)| *at <= now).take(MAX_COUNTED).map(|(_, key)| key);
        let keys: BTreeSet<&Key> = overdue.chain(alarms.firing.keys()).chain(&alarms.failing).collect();
        let is_busy = !alarms.firing.is_empty() || alarms.next_stored().is_some_and(|next| next <= now);
        if keys.is_empty() && !is_busy && alarms.delivered == 0 {
            return None;
        }
        let mut backlog = Backlog {
            kind: DeliveryKind::Reminder.as_str().to_owned(),
            delivered: alarms.delivered,
            next_attempt_ms: is_busy.then_some(0),
            ..Backlog::default()
        };
        for alarm in keys.into_iter().flat_map(|key| alarms.of(key)) {
            let SavedReminder { due_ms, attempts, .. } = &alarm.reminder;
            if backlog.error.is_empty() || alarm.postpone_reason.is_some() {
                alarm.error().unwrap_or_default().clone_into(&mut backlog.error);
            }
            let Some(at) = alarm.at() else {
                backlog.waiting += 1;
                backlog.dead_letters += 1;
                continue;
            };
            let failing_since_ms = attempts.as_ref().and_then(|attempts| attempts.failing_since_ms);
            backlog.lag_ms = backlog.lag_ms.max(now.0.checked_sub(failing_since_ms.unwrap_or(*due_ms)));
            if alarm.reminder.due() <= now {
                backlog.waiting += 1;
                backlog.next_attempt_ms = Some(at.millis_since(now).min(backlog.next_attempt_ms.unwrap_or(u64::MAX)));
            }
        }
        Some(backlog)
    }
}

#[cfg(test)]
mod tests {
    use outpost_proto::delivery::Attempts;

    use super::*;

    #[test]
    fn dead_letter_remains_until_its_retry_is_committed() {
        let schedule = Schedule::default();
        let key = Key::new("ada");
        let mut dead = SavedReminder::default();
        dead.set_attempts(Some(Attempts { is_dead_letter: true, error: "no".to_owned(), ..Attempts::default() }));
        schedule.set(&key, &[dead]);
        schedule.add(&key, &[SavedReminder::default()]);
        assert_eq!(schedule.backlog(Timestamp::MIN).unwrap().dead_letters, 1);
        schedule.set(&key, &[SavedReminder::default()]);
        assert_eq!(schedule.backlog(Timestamp::MIN).unwrap().dead_letters, 0);
    }

    #[test]
    fn only_one_reminder_per_key_fires_at_a_time() {
        let schedule = Schedule::default();
        let key = Key::new("ada");
        let reminders = [1, 2].map(|id| SavedReminder { id, ..SavedReminder::default() });
        schedule.set(&key, &reminders);
        let (_, alarm) = schedule.take_due(Timestamp::MIN).unwrap();
        schedule.set(&key, &reminders[1..]);
        assert_eq!(schedule.next(), None);
        schedule.release(&key, &alarm.reminder, true, None, Timestamp::MIN);
        assert_eq!(schedule.take_due(Timestamp::MIN).unwrap().1.reminder.id, 2);
    }
}

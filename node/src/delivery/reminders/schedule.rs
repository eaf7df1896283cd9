//! Orders the reminders of a shard by time, including those of entities that are not in memory.
//!
//! **Invariant:** the schedule has each reminder of each entity, apart from those that `paging` has yet to read. It may have
//! more: an entity checks a firing against its own reminders, and corrects the schedule.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use outpost_proto::{
    admin::v1::{Backlog, DeliveriesResponse, Delivery},
    delivery::DeliveryKind,
    id::Timestamp,
    shard::Key,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::reminder::{SavedReminder, wanted_from};
use crate::{host::deliveries::Selection, util::Backoff};

/// The delay after a postponed attempt. A failing store or a busy entity is not the reminder's fault, so it stays short.
const POSTPONED: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(3200));
/// The maximum number of overdue keys that a backlog counts. It is computed every second, under the lock.
const MAX_COUNTED: usize = 10_000;

#[derive(Debug, Default)]
pub(crate) struct Schedule {
    alarms: Mutex<Alarms>,
    /// Notified when an alarm may be due sooner.
    pub(super) changed: Notify,
    /// Notified when an alarm is handed out.
    pub(super) taken: Notify,
}

#[derive(Debug, Default)]
struct Alarms {
    by_key: BTreeMap<Key, Vec<Alarm>>,
    /// Each key that waits, by the time of its first alarm.
    queue: BTreeSet<(Timestamp, Key)>,
    /// The keys with an alarm that is handed out, each with the call id of its attempt. One alarm of a key fires at a time,
    /// since the others would only wait for the entity.
    firing: BTreeMap<Key, String>,
    /// The keys with an alarm that has failed or was postponed.
    troubled: BTreeSet<Key>,
    delivered: u64,
    /// The latest time for which a page of the store was requested.
    kept_until: Timestamp,
    /// The time up to which the schedule has all reminders of the store. `None` if there is no store.
    paged_until: Option<Timestamp>,
}

/// A firing, as this instance knows it.
#[derive(Debug, Clone)]
pub(super) struct Alarm {
    pub(super) reminder: SavedReminder,
    /// Whether this instance has started an attempt.
    pub(super) has_started: bool,
    /// The number of attempts in a row that were postponed.
    postponements: u32,
    /// The end of the delay after a postponed attempt.
    not_before: Timestamp,
    /// The reason why the last attempt was postponed.
    obstacle: Option<String>,
}

impl Alarm {
    fn new(reminder: SavedReminder) -> Self {
        Self { reminder, has_started: false, postponements: 0, not_before: Timestamp::MIN, obstacle: None }
    }

    /// Returns the time of the next attempt.
    fn at(&self) -> Option<Timestamp> {
        let retry = self.reminder.attempts.as_ref().map_or(Timestamp::MIN, |attempts| Timestamp(attempts.retry_ms));
        (!self.reminder.is_dead_letter()).then_some(self.reminder.due().max(retry).max(self.not_before))
    }

    fn error(&self) -> Option<&str> {
        let error = self.obstacle.as_ref().or(self.reminder.attempts.as_ref().map(|attempts| &attempts.error))?;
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
    /// Changes the alarms of a key, and keeps the queue in step with them.
    fn change<T>(&mut self, key: &Key, change: impl FnOnce(&mut Vec<Alarm>) -> T) -> T {
        let mut alarms = self.by_key.remove(key).unwrap_or_default();
        if let Some(at) = first_due(&alarms) {
            self.queue.remove(&(at, key.clone()));
        }
        let changed = change(&mut alarms);
        if let Some(at) = first_due(&alarms)
            && !self.firing.contains_key(key)
        {
            self.queue.insert((at, key.clone()));
        }
        if alarms.iter().any(|alarm| alarm.error().is_some()) {
            self.troubled.insert(key.clone());
        } else {
            self.troubled.remove(key);
        }
        if !alarms.is_empty() {
            self.by_key.insert(key.clone(), alarms);
        }
        changed
    }

    fn of(&self, key: &Key) -> &[Alarm] {
        self.by_key.get(key).map_or(&[], Vec::as_slice)
    }
}

/// Entities call these methods when their reminders change.
impl Schedule {
    /// Replaces the reminders of a key.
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
        }
    }

    /// Adds the reminders that a key lacks. The others stay as they are, even dead letters.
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
    }

    /// Forgets the reminders of an entity that leaves memory, if a later page of the store will have them.
    pub(crate) fn leave_to_store(&self, key: &Key, reminders: &[SavedReminder]) {
        let mut alarms = self.alarms.lock();
        if wanted_from(reminders).is_some_and(|due| due > alarms.kept_until) {
            alarms.change(key, Vec::clear);
        }
    }

    pub(crate) fn retain(&self, keep: impl Fn(&Key) -> bool) {
        let mut alarms = self.alarms.lock();
        alarms.by_key.retain(|key, _| keep(key));
        alarms.queue.retain(|(_, key)| keep(key));
        alarms.troubled.retain(&keep);
    }

    /// Returns whether a call id is that of the running attempt of a key.
    pub(crate) fn expects(&self, key: &Key, call_id: &str) -> bool {
        self.alarms.lock().firing.get(key).is_some_and(|expected| expected == call_id)
    }
}

/// The firing and paging tasks call these methods.
impl Schedule {
    /// Notes that the store is being asked for the reminders until a time.
    pub(super) fn keep_until(&self, until: Timestamp) {
        let mut alarms = self.alarms.lock();
        alarms.kept_until = until.max(alarms.kept_until);
    }

    pub(super) fn set_paged_until(&self, until: Timestamp) {
        self.alarms.lock().paged_until = Some(until);
    }

    /// Returns whether this many keys are due by a time.
    pub(super) fn has_waiting(&self, count: usize, until: Timestamp) -> bool {
        self.alarms.lock().queue.iter().nth(count - 1).is_some_and(|(at, _)| *at <= until)
    }

    pub(super) fn has_key(&self, key: &Key) -> bool {
        self.alarms.lock().by_key.contains_key(key)
    }

    pub(super) fn has(&self, key: &Key, reminder: &SavedReminder) -> bool {
        self.alarms.lock().of(key).iter().any(|alarm| alarm.reminder.is_same_firing(reminder))
    }

    /// Returns the time of the next attempt.
    pub(super) fn next(&self) -> Option<Timestamp> {
        self.alarms.lock().queue.first().map(|(at, _)| *at)
    }

    /// Hands out the first alarm that is due. [`Schedule::give_back`] must follow.
    pub(super) fn take_due(&self, now: Timestamp) -> Option<(Key, Alarm)> {
        let mut alarms = self.alarms.lock();
        let (at, key) = alarms.queue.first()?.clone();
        if at > now {
            return None;
        }
        let alarm = alarms.of(&key).iter().find(|alarm| alarm.at() == Some(at))?.clone();
        alarms.queue.pop_first();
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

    /// Ends an attempt. `obstacle` is the reason why it was postponed.
    pub(super) fn give_back(
        &self,
        key: &Key,
        fired: &SavedReminder,
        has_started: bool,
        obstacle: Option<String>,
        now: Timestamp,
    ) {
        let mut alarms = self.alarms.lock();
        alarms.firing.remove(key);
        alarms.change(key, |alarms| {
            let Some(alarm) = alarms.iter_mut().find(|alarm| alarm.reminder.is_same_firing(fired)) else { return };
            alarm.has_started |= has_started;
            alarm.postponements = if obstacle.is_some() { alarm.postponements.saturating_add(1) } else { 0 };
            // The delay also keeps a firing that has panicked from spinning.
            alarm.not_before = now.saturating_add(POSTPONED.delay(alarm.postponements));
            alarm.obstacle = obstacle;
        });
        self.changed.notify_one();
    }
}

/// The admin API calls these methods.
impl Schedule {
    /// Returns the keys with a selected reminder that has failed or was postponed.
    pub(super) fn troubled_keys(&self, selection: &Selection) -> Vec<Key> {
        let alarms = self.alarms.lock();
        let mut keys: Vec<Key> = alarms.troubled.iter().cloned().collect();
        keys.retain(|key| alarms.of(key).iter().any(|alarm| alarm.reminder.matches(key, selection)));
        keys
    }

    /// Describes the next reminders that match, and counts all that match.
    pub(super) fn list(&self, selection: &Selection, limit: usize) -> DeliveriesResponse {
        let alarms = self.alarms.lock();
        let all = alarms.by_key.iter().flat_map(|(key, alarms)| alarms.iter().map(move |alarm| (key, alarm)));
        let mut all: Vec<_> = all.filter(|(key, alarm)| alarm.reminder.matches(key, selection)).collect();
        all.sort_by_key(|(_, alarm)| alarm.reminder.due());
        let deliveries = all.iter().take(limit).map(|(key, alarm)| alarm.describe(key)).collect();
        DeliveriesResponse { deliveries, total: all.len() as u64, problems: Vec::new() }
    }

    /// Summarizes the reminders that are due or failing. Returns `None` if there has never been one.
    pub(super) fn backlog(&self, now: Timestamp) -> Option<Backlog> {
        let alarms = self.alarms.lock();
        let overdue = alarms.queue.iter().take_while(|(at, _)| *at <= now).take(MAX_COUNTED).map(|(_, key)| key);
        let keys: BTreeSet<&Key> = overdue.chain(alarms.firing.keys()).chain(&alarms.troubled).collect();
        let is_busy = !alarms.firing.is_empty() || alarms.paged_until.is_some_and(|until| until < now);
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
            if backlog.error.is_empty() || alarm.obstacle.is_some() {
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
    fn dead_letter_stays_one_until_the_store_has_its_retry() {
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
    fn one_reminder_of_a_key_fires_at_a_time() {
        let schedule = Schedule::default();
        let key = Key::new("ada");
        let reminders = [1, 2].map(|id| SavedReminder { id, ..SavedReminder::default() });
        schedule.set(&key, &reminders);
        let (_, alarm) = schedule.take_due(Timestamp::MIN).unwrap();
        schedule.set(&key, &reminders[1..]);
        assert_eq!(schedule.next(), None);
        schedule.give_back(&key, &alarm.reminder, true, None, Timestamp::MIN);
        assert_eq!(schedule.take_due(Timestamp::MIN).unwrap().1.reminder.id, 2);
    }
}

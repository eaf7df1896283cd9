//! Orders the reminders of a shard by time, including those of entities that are not in memory.
//!
//! **Invariant:** the schedule has each reminder of each entity, apart from those that `paging` has yet to read. It may have
//! more: an entity checks a firing against its own reminders, and corrects the schedule.

use std::collections::{BTreeMap, BTreeSet};

use outpost_proto::{admin::v1 as admin, shard::Key};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::reminder::{SavedReminder, wanted_from};
use crate::{host::census::Selection, outbox::attempts::FIRST_PAUSE};

#[derive(Debug, Default)]
pub(super) struct Schedule {
    alarms: Mutex<Alarms>,
    /// Notified when an alarm may be due sooner.
    pub(super) changed: Notify,
    /// Notified when a try begins.
    pub(super) taken: Notify,
}

#[derive(Debug, Default)]
struct Alarms {
    by_key: BTreeMap<Key, Vec<Alarm>>,
    /// Each key that waits, by the time of its first alarm.
    queue: BTreeSet<(u64, Key)>,
    parked: usize,
    /// The keys with a reminder whose method the program lacks.
    lacking_method: BTreeSet<Key>,
    /// The latest time for which a page of the store was asked.
    kept_until_ms: u64,
}

/// A firing, as this instance knows it.
#[derive(Debug, Clone)]
pub(super) struct Alarm {
    pub(super) reminder: SavedReminder,
    /// The call id of the attempt that is under way.
    pub(super) ringing: Option<String>,
    /// Whether this instance has begun an attempt. A mark that it finds after that is its own.
    pub(super) has_begun: bool,
    /// The tries in a row that could not change the entity.
    stumbles: u32,
    /// The earliest time of the next try, in milliseconds since 1970.
    not_before_ms: u64,
    /// The reason why the last try could not change the entity.
    obstacle: Option<String>,
}

impl Alarm {
    fn new(reminder: SavedReminder) -> Self {
        Self { reminder, ringing: None, has_begun: false, stumbles: 0, not_before_ms: 0, obstacle: None }
    }

    fn at(&self) -> Option<u64> {
        (!self.reminder.is_parked()).then_some(self.reminder.due_ms.max(self.not_before_ms))
    }

    /// Returns the pause before the next try. A failing store or a busy entity is no fault of the reminder, and costs 3
    /// seconds at most.
    fn pause_ms(&self) -> u64 {
        let pause = match self.stumbles {
            _ if self.reminder.is_parked() => return 0,
            0 => self.reminder.attempts.as_ref().map_or(FIRST_PAUSE, |attempts| attempts.pause()),
            stumbles => FIRST_PAUSE * (1 << (stumbles - 1).min(5)),
        };
        pause.as_millis() as u64
    }

    fn describe(&self, key: &Key) -> admin::Reminder {
        let described = self.reminder.describe(key);
        admin::Reminder { error: self.obstacle.clone().unwrap_or(described.error), ..described }
    }
}

/// Returns the time at which a key is due. One alarm of a key rings at a time, since the others would only wait for the
/// entity.
fn due(alarms: &[Alarm]) -> Option<u64> {
    let is_ringing = alarms.iter().any(|alarm| alarm.ringing.is_some());
    alarms.iter().filter_map(Alarm::at).min().filter(|_| !is_ringing)
}

fn parked(alarms: &[Alarm]) -> usize {
    alarms.iter().filter(|alarm| alarm.reminder.is_parked()).count()
}

impl Alarms {
    fn change<T>(&mut self, key: &Key, change: impl FnOnce(&mut Vec<Alarm>) -> T) -> T {
        let mut alarms = self.by_key.remove(key).unwrap_or_default();
        if let Some(at) = due(&alarms) {
            self.queue.remove(&(at, key.clone()));
        }
        self.parked -= parked(&alarms);
        let changed = change(&mut alarms);
        self.parked += parked(&alarms);
        if alarms.iter().any(|alarm| alarm.reminder.lacks_method()) {
            self.lacking_method.insert(key.clone());
        } else {
            self.lacking_method.remove(key);
        }
        if let Some(at) = due(&alarms) {
            self.queue.insert((at, key.clone()));
        }
        if !alarms.is_empty() {
            self.by_key.insert(key.clone(), alarms);
        }
        changed
    }
}

impl Schedule {
    /// Replaces the reminders of a key.
    pub(super) fn set(&self, key: &Key, reminders: &[SavedReminder]) {
        self.alarms.lock().change(key, |alarms| {
            alarms.retain_mut(|alarm| {
                let kept = reminders.iter().find(|reminder| reminder.is_same_firing(&alarm.reminder));
                kept.inspect(|kept| alarm.reminder.attempts.clone_from(&kept.attempts)).is_some()
            });
        });
        self.add(key, reminders);
    }

    /// Adds the reminders that a key lacks. The others stay as they are, parked or not.
    pub(super) fn add(&self, key: &Key, reminders: &[SavedReminder]) {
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

    /// Notes that a page of the store is asked for the reminders until a time.
    pub(super) fn keep_until(&self, until_ms: u64) {
        let mut alarms = self.alarms.lock();
        alarms.kept_until_ms = until_ms.max(alarms.kept_until_ms);
    }

    /// Forgets the reminders of an entity that leaves memory, if a later page of the store will have them.
    pub(super) fn leave_to_store(&self, key: &Key, reminders: &[SavedReminder]) {
        let mut alarms = self.alarms.lock();
        if wanted_from(reminders).is_some_and(|due_ms| due_ms > alarms.kept_until_ms) {
            alarms.change(key, |alarms| alarms.retain(|alarm| alarm.ringing.is_some()));
        }
    }

    /// Returns whether so many keys wait for a try by a time.
    pub(super) fn has_waiting(&self, count: usize, until_ms: u64) -> bool {
        self.alarms.lock().queue.iter().nth(count - 1).is_some_and(|(at, _)| *at <= until_ms)
    }

    pub(super) fn of(&self, key: &Key) -> Vec<SavedReminder> {
        self.alarms.lock().by_key.get(key).into_iter().flatten().map(|alarm| alarm.reminder.clone()).collect()
    }

    pub(super) fn keys(&self) -> Vec<Key> {
        self.alarms.lock().by_key.keys().cloned().collect()
    }

    pub(super) fn retain(&self, keep: impl Fn(&Key) -> bool) {
        let mut alarms = self.alarms.lock();
        alarms.by_key.retain(|key, _| keep(key));
        alarms.queue.retain(|(_, key)| keep(key));
        alarms.lacking_method.retain(|key| keep(key));
        alarms.parked = alarms.by_key.values().map(|alarms| parked(alarms)).sum();
    }

    /// Returns the number of parked reminders.
    pub(super) fn parked(&self) -> usize {
        self.alarms.lock().parked
    }

    /// Returns a reminder whose method the program lacks, if there is one.
    pub(super) fn first_lacking_method(&self) -> Option<admin::Reminder> {
        let alarms = self.alarms.lock();
        let key = alarms.lacking_method.first()?;
        let alarm = alarms.by_key.get(key)?.iter().find(|alarm| alarm.reminder.lacks_method())?;
        Some(alarm.reminder.describe(key))
    }

    /// Returns the keys that have a parked reminder.
    pub(super) fn parked_keys(&self) -> Vec<Key> {
        self.alarms.lock().by_key.iter().filter(|(_, alarms)| parked(alarms) > 0).map(|(key, _)| key.clone()).collect()
    }

    /// Returns the time of the next try.
    pub(super) fn next(&self) -> Option<u64> {
        self.alarms.lock().queue.first().map(|(at, _)| *at)
    }

    /// Begins a try of the first alarm that is due. [`Schedule::tried`] must end the try.
    pub(super) fn take_due(&self, now_ms: u64) -> Option<(Key, Alarm)> {
        let mut alarms = self.alarms.lock();
        let (at, key) = alarms.queue.first().filter(|(at, _)| *at <= now_ms)?.clone();
        self.taken.notify_one();
        alarms.change(&key, |alarms| {
            let alarm = alarms.iter_mut().find(|alarm| alarm.at() == Some(at))?;
            // With 60 bits, the id has 64 characters at most.
            alarm.ringing = Some(alarm.reminder.attempt_id(rand::random::<u64>() >> 4));
            Some((key.clone(), alarm.clone()))
        })
    }

    /// Returns whether a call id is that of the attempt that is under way for a key.
    pub(super) fn is_ringing(&self, key: &Key, call_id: &str) -> bool {
        self.alarms.lock().by_key.get(key).into_iter().flatten().any(|alarm| alarm.ringing.as_deref() == Some(call_id))
    }

    /// Ends a try. If the entity has not ended the firing, another try follows after a pause.
    pub(super) fn tried(&self, key: &Key, tried: &Alarm, obstacle: Option<String>, now_ms: u64) {
        self.alarms.lock().change(key, |alarms| {
            if let Some(alarm) = alarms.iter_mut().find(|alarm| alarm.ringing == tried.ringing) {
                alarm.ringing = None;
                alarm.has_begun = tried.has_begun;
                alarm.stumbles = if obstacle.is_some() { alarm.stumbles.saturating_add(1) } else { 0 };
                alarm.not_before_ms = now_ms + alarm.pause_ms();
                alarm.obstacle = obstacle;
            }
        });
        self.changed.notify_one();
    }

    /// Describes the next reminders that match, and counts all that match.
    pub(super) fn list(&self, selection: &Selection, limit: usize) -> (Vec<admin::Reminder>, u64) {
        let alarms = self.alarms.lock();
        let all = alarms.by_key.iter().flat_map(|(key, alarms)| alarms.iter().map(move |alarm| (key, alarm)));
        let mut all: Vec<_> = all.filter(|(key, alarm)| alarm.reminder.matches(key, selection)).collect();
        all.sort_by_key(|(_, alarm)| alarm.reminder.due_ms);
        let described = all.iter().take(limit).map(|(key, alarm)| alarm.describe(key));
        (described.collect(), all.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reminder_stays_parked_until_the_store_has_its_retry() {
        let schedule = Schedule::default();
        let key = Key::new("ada");
        let mut parked = SavedReminder::default();
        parked.attempts_mut().park("no");
        schedule.set(&key, &[parked]);
        schedule.add(&key, &[SavedReminder::default()]);
        assert_eq!(schedule.parked(), 1);
        schedule.set(&key, &[SavedReminder::default()]);
        assert_eq!(schedule.parked(), 0);
    }

    #[test]
    fn twenty_attempts_take_about_an_hour_and_end_parked() {
        let schedule = Schedule::default();
        let key = Key::new("ada");
        let mut reminder = SavedReminder::default();
        schedule.set(&key, &[reminder.clone()]);
        let mut last_ms = 0;
        while let Some(now_ms) = schedule.next() {
            let (_, alarm) = schedule.take_due(now_ms).unwrap();
            assert_eq!(schedule.next(), None, "the key's alarm rings");
            assert!(reminder.attempts_mut().begin(20));
            reminder.attempts_mut().fail("no", 20);
            schedule.set(&key, &[reminder.clone()]);
            schedule.tried(&key, &alarm, None, now_ms);
            last_ms = now_ms;
        }
        assert_eq!(reminder.attempts_mut().count, 20);
        assert_eq!(last_ms / 60_000, 54);
        assert_eq!(schedule.parked(), 1);
    }
}

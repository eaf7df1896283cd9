//! Orders the reminders of a shard by time, including those of entities that are not in memory.
//!
//! **Invariant:** the schedule has each reminder of each entity. It may have more: an entity checks a firing against its
//! own reminders, and corrects the schedule.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
};

use outpost_proto::{admin::v1 as admin, shard::Key};
use tokio::sync::Notify;

use super::reminder::Kept;

/// The time of an alarm whose call is under way.
const RINGING: u64 = u64::MAX;
/// The pause after the first failure of a firing, in milliseconds. It doubles up to 51 seconds.
const FIRST_PAUSE_MS: u64 = 100;

#[derive(Debug, Default)]
pub(super) struct Schedule {
    alarms: Mutex<Alarms>,
    /// Notified when an alarm may be due sooner.
    pub(super) changed: Notify,
}

#[derive(Debug, Default)]
struct Alarms {
    by_key: BTreeMap<Key, Vec<Alarm>>,
    /// Each key, by the time of its first alarm.
    queue: BTreeSet<(u64, Key)>,
}

#[derive(Debug, Clone)]
pub(super) struct Alarm {
    pub(super) reminder: Kept,
    /// The time of the next attempt, in milliseconds since 1970.
    at: u64,
    pub(super) attempts: u32,
    error: String,
}

impl Alarms {
    fn change<T>(&mut self, key: &Key, change: impl FnOnce(&mut Vec<Alarm>) -> T) -> T {
        // One alarm of a key rings at a time, since the others would only wait for the entity.
        let first = |alarms: &[Alarm]| {
            alarms.iter().map(|alarm| alarm.at).min_by_key(|at| (*at != RINGING, *at)).map(|at| (at, key.clone()))
        };
        let mut alarms = self.by_key.remove(key).unwrap_or_default();
        if let Some(place) = first(&alarms) {
            self.queue.remove(&place);
        }
        let changed = change(&mut alarms);
        if let Some(place) = first(&alarms) {
            self.queue.insert(place);
            self.by_key.insert(key.clone(), alarms);
        }
        changed
    }
}

impl Schedule {
    fn alarms(&self) -> MutexGuard<'_, Alarms> {
        self.alarms.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the reminders of a key. Those that stay keep their attempts.
    pub(super) fn set(&self, key: &Key, reminders: &[Kept]) {
        self.alarms().change(key, |alarms| {
            alarms.retain(|alarm| reminders.contains(&alarm.reminder));
            for reminder in reminders {
                if alarms.iter().all(|alarm| alarm.reminder != *reminder) {
                    alarms.push(Alarm {
                        reminder: reminder.clone(),
                        at: reminder.due_ms,
                        attempts: 0,
                        error: String::new(),
                    });
                }
            }
        });
        if !reminders.is_empty() {
            self.changed.notify_one();
        }
    }

    pub(super) fn of(&self, key: &Key) -> Vec<Kept> {
        self.alarms().by_key.get(key).into_iter().flatten().map(|alarm| alarm.reminder.clone()).collect()
    }

    pub(super) fn keys(&self) -> Vec<Key> {
        self.alarms().by_key.keys().cloned().collect()
    }

    pub(super) fn retain(&self, keep: impl Fn(&Key) -> bool) {
        let mut alarms = self.alarms();
        alarms.by_key.retain(|key, _| keep(key));
        alarms.queue.retain(|(_, key)| keep(key));
    }

    /// Returns the time of the next attempt.
    pub(super) fn next(&self) -> Option<u64> {
        self.alarms().queue.first().map(|(at, _)| *at).filter(|at| *at != RINGING)
    }

    /// Begins an attempt of the first alarm that is due. [`Schedule::attempted`] must end the attempt.
    pub(super) fn take_due(&self, now_ms: u64) -> Option<(Key, Alarm)> {
        let mut alarms = self.alarms();
        let (at, key) = alarms.queue.first().filter(|(at, _)| *at <= now_ms)?.clone();
        alarms.change(&key, |alarms| {
            let alarm = alarms.iter_mut().find(|alarm| alarm.at == at)?;
            (alarm.at, alarm.attempts) = (RINGING, alarm.attempts.saturating_add(1));
            Some((key.clone(), alarm.clone()))
        })
    }

    /// Ends an attempt. If the entity has not ended the firing, another attempt follows after a pause.
    pub(super) fn attempted(&self, key: &Key, reminder: &Kept, now_ms: u64, error: String) {
        self.alarms().change(key, |alarms| {
            if let Some(alarm) = alarms.iter_mut().find(|alarm| alarm.reminder == *reminder) {
                (alarm.at, alarm.error) = (now_ms + (FIRST_PAUSE_MS << alarm.attempts.saturating_sub(1).min(9)), error);
                self.changed.notify_one();
            }
        });
    }

    /// Describes the next reminders of one key or of all, and counts all that match.
    pub(super) fn list(&self, key: Option<&Key>, limit: usize) -> (Vec<admin::Reminder>, u64) {
        let alarms = self.alarms();
        let keys = alarms.by_key.iter().filter(|(own, _)| key.is_none_or(|key| key == *own));
        let mut all: Vec<_> = keys.flat_map(|(key, alarms)| alarms.iter().map(move |alarm| (key, alarm))).collect();
        all.sort_by_key(|(_, alarm)| alarm.reminder.due_ms);
        let described = all.iter().take(limit).map(|(key, Alarm { reminder, error, .. })| {
            let Kept { name, method, due_ms, every_ms, .. } = reminder.clone();
            admin::Reminder {
                shard: String::new(),
                key: key.to_string(),
                name,
                method,
                due_ms,
                every_ms,
                error: error.clone(),
            }
        });
        (described.collect(), all.len() as u64)
    }
}

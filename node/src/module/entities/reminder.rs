//! Defines [`Reminder`], and the form in which an entity keeps one.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use outpost_proto::{
    admin::v1 as admin,
    shard::{AsKey, Key},
};
use prost::Message;
use tonic::Status;

use crate::host::census::Selection;

/// The start of the call ids of reminders.
const ID_PREFIX: &str = "outpost-reminder-";
/// The mark in a call id between the id of a firing and the secret of its attempt.
const ATTEMPT: char = '~';
/// The number of crashes and forced cuts during a firing at which its reminder is parked.
const MAX_INTERRUPTIONS: u32 = 2;
/// The most bytes of an error that a reminder keeps.
const MAX_ERROR: usize = 300;

/// A later call of an entity's own method: `WalletReminder::release(&request).after(minute)`. Without a time, it is due
/// at once. [`Entity::remind`](super::Entity::remind) sets it.
///
/// A reminder fires at least once, and never early by the cluster's time. Only a success of its method ends it,
/// together with the changes that the method makes. After any error or a panic, it fires again, with growing pauses.
///
/// A reminder is parked after its [last attempt](super::Entities::reminder_attempts), after it was under way at two
/// crashes, and when its method has left half a change. `outpost reminders` lists, retries and cancels parked reminders.
#[derive(Debug, Clone)]
#[must_use]
pub struct Reminder {
    method: &'static str,
    key: Option<Key>,
    request: Vec<u8>,
    due: Option<FirstTime>,
    period: Option<Duration>,
}

/// The first time of a reminder, in milliseconds.
#[derive(Debug, Clone, Copy)]
enum FirstTime {
    After(u64),
    At(u64),
}

impl Reminder {
    #[doc(hidden)]
    pub fn new(method: &'static str, key: Option<&impl AsKey>, request: &impl Message) -> Self {
        Self { method, key: key.map(Key::new), request: request.encode_to_vec(), due: None, period: None }
    }

    /// Makes the reminder due after a delay, which begins when the method returns.
    pub fn after(self, delay: Duration) -> Self {
        Self { due: Some(FirstTime::After(millis(delay))), ..self }
    }

    /// Makes the reminder due at a time.
    pub fn at(self, time: SystemTime) -> Self {
        Self { due: Some(FirstTime::At(time.duration_since(UNIX_EPOCH).map_or(0, millis))), ..self }
    }

    /// Repeats the reminder. It is first due after one period, unless it has a time. Periods that were missed in an outage
    /// lead to one call.
    pub fn every(self, period: Duration) -> Self {
        Self { period: Some(period), ..self }
    }

    pub(super) fn keep(self, name: &str, entity: &Key) -> Result<SavedReminder, Status> {
        let every_ms = self.period.map_or(0, millis);
        if self.key.as_ref() != Some(entity) {
            return Err(Status::internal(format!(
                "the request of reminder `{name}` must have the entity's key, {entity:?}"
            )));
        }
        if self.period.is_some() && every_ms == 0 {
            return Err(Status::internal(format!("the period of reminder `{name}` must be a millisecond or more")));
        }
        let due = self.due.unwrap_or(FirstTime::After(every_ms));
        let (FirstTime::After(due_ms) | FirstTime::At(due_ms)) = due;
        Ok(SavedReminder {
            name: name.to_owned(),
            id: rand::random(),
            method: self.method.to_owned(),
            request: self.request,
            due_ms,
            every_ms,
            progress: None,
            is_delay: matches!(due, FirstTime::After(_)),
        })
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// A reminder of an entity. Snapshots and stores have this encoding, so its tags never change.
#[derive(Clone, PartialEq, Message)]
pub(super) struct SavedReminder {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(fixed64, tag = "2")]
    pub(super) id: u64,
    #[prost(string, tag = "3")]
    pub(super) method: String,
    #[prost(bytes, tag = "4")]
    pub(super) request: Vec<u8>,
    /// The time in milliseconds since 1970.
    #[prost(uint64, tag = "5")]
    pub(super) due_ms: u64,
    /// The period; 0 if the reminder fires once.
    #[prost(uint64, tag = "6")]
    pub(super) every_ms: u64,
    /// Absent until the first attempt of the next firing.
    #[prost(message, optional, boxed, tag = "7")]
    pub(super) progress: Option<Box<Progress>>,
    /// Whether `due_ms` is still a delay. Only the turn that has set the reminder sees that.
    #[prost(bool, tag = "8")]
    pub(super) is_delay: bool,
}

/// The attempts of one firing.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Progress {
    #[prost(uint32, tag = "1")]
    attempts: u32,
    /// Whether an attempt has begun and has not ended. It is saved before the method runs, so it outlives a crash.
    #[prost(bool, tag = "2")]
    is_under_way: bool,
    /// The number of attempts that a crash or a forced cut has ended.
    #[prost(uint32, tag = "3")]
    interruptions: u32,
    #[prost(bool, tag = "4")]
    is_parked: bool,
    /// The error of the last attempt, or the reason why the reminder is parked.
    #[prost(string, tag = "5")]
    pub(super) error: String,
}

/// The reminders of an entity, as a store gets them.
#[derive(Message)]
pub(super) struct SavedReminders {
    #[prost(message, repeated, tag = "1")]
    pub(super) reminders: Vec<SavedReminder>,
}

impl SavedReminder {
    /// Returns about how many bytes the reminder takes, in its entity and in the schedule.
    pub(super) fn size(&self) -> usize {
        2 * (size_of::<Self>() + self.encoded_len())
    }

    /// Returns the id of the next firing.
    pub(super) fn firing(&self) -> String {
        format!("{ID_PREFIX}{:x}-{:x}", self.id, self.due_ms)
    }

    /// Turns a delay into a time. `now_ms` returns the cluster's time, which this node's own clock may not have.
    pub(super) fn begin_delay(&mut self, now_ms: impl FnOnce() -> u64) {
        if std::mem::take(&mut self.is_delay) {
            self.due_ms = self.due_ms.saturating_add(now_ms());
        }
    }

    /// Returns whether both are the same firing of the same reminder, whatever their attempts.
    pub(super) fn is_same_firing(&self, other: &Self) -> bool {
        self.id == other.id && self.due_ms == other.due_ms
    }

    /// Returns the call id of an attempt. Each has its own, since `DEDUPE` would repeat a passing error for ever.
    pub(super) fn attempt_id(&self, secret: u64) -> String {
        format!("{}{ATTEMPT}{secret:x}", self.firing())
    }

    pub(super) fn is_parked(&self) -> bool {
        self.progress.as_ref().is_some_and(|progress| progress.is_parked)
    }

    /// Describes the reminder for operators, without its shard.
    pub(super) fn describe(&self, key: &Key) -> admin::Reminder {
        let Self { name, method, due_ms, every_ms, progress, .. } = self.clone();
        admin::Reminder {
            shard: String::new(),
            key: key.to_string(),
            name,
            method,
            due_ms,
            every_ms,
            attempts: self.attempts(),
            parked: self.is_parked(),
            error: progress.unwrap_or_default().error,
        }
    }

    /// Returns whether an operator's selection has this reminder of a key.
    pub(super) fn matches(&self, key: &Key, selection: &Selection) -> bool {
        selection.key.as_ref().is_none_or(|wanted| wanted == key)
            && selection.name.as_ref().is_none_or(|wanted| *wanted == self.name)
            && (self.is_parked() || !selection.only_parked)
    }

    /// Returns whether a crash or a forced cut has ended an attempt. Ask only while no attempt runs.
    pub(super) fn was_interrupted(&self) -> bool {
        self.progress.as_ref().is_some_and(|progress| progress.is_under_way || progress.interruptions > 0)
    }

    pub(super) fn attempts(&self) -> u32 {
        self.progress.as_ref().map_or(0, |progress| progress.attempts)
    }

    /// Counts an attempt that another instance has begun and has not ended. If `is_presumed`, there may have been one that
    /// nobody has noted.
    pub(super) fn count_interruption(&mut self, is_presumed: bool) {
        let progress = self.progress.get_or_insert_default();
        progress.interruptions += u32::from(std::mem::take(&mut progress.is_under_way));
        progress.interruptions = progress.interruptions.max(is_presumed.into());
        if progress.interruptions >= MAX_INTERRUPTIONS {
            self.park("it was under way at two crashes or forced cuts, and may have caused them");
        }
    }

    /// Begins an attempt, unless the reminder is parked or has used up its attempts. Returns whether it has begun.
    pub(super) fn begin_attempt(&mut self, max_attempts: u32) -> bool {
        let progress = self.progress.get_or_insert_default();
        progress.is_parked |= progress.attempts >= max_attempts;
        progress.is_under_way = !progress.is_parked;
        progress.attempts += u32::from(progress.is_under_way);
        progress.is_under_way
    }

    /// Ends an attempt that has failed.
    pub(super) fn fail_attempt(&mut self, error: &str, max_attempts: u32) {
        let Some(progress) = self.progress.as_mut().filter(|progress| progress.is_under_way) else { return };
        progress.is_under_way = false;
        progress.is_parked = progress.attempts >= max_attempts;
        progress.error = clip(error);
    }

    /// Takes back an attempt that was given up through no fault of the reminder.
    pub(super) fn withdraw_attempt(&mut self) {
        if let Some(progress) = self.progress.as_mut().filter(|progress| progress.is_under_way) {
            progress.is_under_way = false;
            progress.attempts = progress.attempts.saturating_sub(1);
        }
    }

    pub(super) fn park(&mut self, reason: &str) {
        let progress = self.progress.get_or_insert_default();
        progress.is_under_way = false;
        progress.is_parked = true;
        progress.error = clip(reason);
    }

    /// Ends a firing. Returns whether the reminder is due again, at the end of the first period after `now_ms`.
    pub(super) fn advance(&mut self, now_ms: u64) -> bool {
        let Some(missed) = now_ms.saturating_sub(self.due_ms).checked_div(self.every_ms) else { return false };
        self.due_ms = self.due_ms.saturating_add(self.every_ms.saturating_mul(missed + 1));
        self.progress = None;
        true
    }
}

/// Returns the time from which the owner of an entity must know its reminders. It always knows a parked one, to report it.
pub(super) fn wanted_from<'a>(reminders: impl IntoIterator<Item = &'a SavedReminder>) -> Option<u64> {
    reminders.into_iter().map(|reminder| if reminder.is_parked() { 0 } else { reminder.due_ms }).min()
}

/// Returns the id of the firing, if a call id is that of an attempt.
pub(super) fn firing_of(call_id: &str) -> Option<&str> {
    call_id.split_once(ATTEMPT).map(|(firing, _)| firing).filter(|firing| firing.starts_with(ID_PREFIX))
}

fn clip(error: &str) -> String {
    error[..error.floor_char_boundary(MAX_ERROR)].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missed_periods_lead_to_one_firing_and_keep_the_beat() {
        let mut hourly = SavedReminder { due_ms: 100, every_ms: 60, ..SavedReminder::default() };
        assert!(hourly.advance(400));
        assert_eq!(hourly.due_ms, 460);
        assert!(!SavedReminder { due_ms: 100, ..SavedReminder::default() }.advance(400));
    }

    #[test]
    fn second_interruption_parks_and_a_withdrawn_attempt_is_none() {
        let mut reminder = SavedReminder::default();
        for _ in 0..5 {
            assert!(reminder.begin_attempt(3));
            reminder.withdraw_attempt();
            reminder.count_interruption(false);
        }
        assert!(!reminder.was_interrupted());
        for _ in 0..2 {
            assert!(reminder.begin_attempt(3));
            reminder.count_interruption(false);
            assert!(reminder.was_interrupted());
        }
        assert!(reminder.is_parked() && !reminder.begin_attempt(3));
    }

    #[test]
    fn longest_attempt_id_is_a_valid_call_id() {
        let reminder = SavedReminder { id: u64::MAX, due_ms: 1 << 52, ..SavedReminder::default() };
        let id = reminder.attempt_id(u64::MAX >> 4);
        assert!(id.len() <= 64, "{id}");
        assert_eq!(firing_of(&id), Some(&*reminder.firing()));
        assert_eq!(firing_of(&reminder.firing()), None);
    }
}

//! Defines [`Reminder`], and the form in which an entity keeps one.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use outpost_proto::{
    admin::v1::Delivery,
    delivery::{Attempts, DeliveryKind},
    id::Timestamp,
    shard::Key,
};
use prost::Message;
use tonic::Status;

use crate::{
    delivery::{attempt, call::Call, cron::Cron},
    host::deliveries::Selection,
};

/// The start of the call ids of reminders.
const ID_PREFIX: &str = "outpost-reminder-";

/// A later call of an entity's own method: `WalletCall::release(&request).after(minute)`. A [`Call`] without a time is due at
/// once. [`Entity::remind`](crate::Entity::remind) sets it.
///
/// A reminder fires at least once, and never early by the cluster's time. The commit of its method ends it. After an error, a
/// panic or a timeout, it is retried with exponential backoff.
///
/// After `delivery.max_attempts`, a periodic reminder continues with its next period, and any other becomes a dead letter. So does a
/// reminder that was running during two crashes. `outpost delivery list` lists, retries and discards dead letters.
///
/// ```
/// # use std::time::Duration;
/// # use outpost_docs::v1::{Name, counter_server::CounterCall};
/// # let mut tally = outpost::Entity::detached("ada", 0);
/// let add = CounterCall::add(&Name { name: "ada".into() });
/// tally.remind("bonus", add.after(Duration::from_secs(3600)))?;
/// assert!(tally.cancel_reminder("bonus"));
/// # Ok::<_, tonic::Status>(())
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Reminder {
    call: Call,
    due: Option<FirstTime>,
    repetition: Option<Repetition>,
}

/// The first time of a reminder, in milliseconds.
#[derive(Debug, Clone, Copy)]
enum FirstTime {
    After(u64),
    At(u64),
}

#[derive(Debug, Clone)]
enum Repetition {
    Every(Duration),
    Cron(String),
}

impl From<Call> for Reminder {
    fn from(call: Call) -> Self {
        Self { call, due: None, repetition: None }
    }
}

impl Call {
    /// Returns a reminder that is due after a delay, which begins when the method returns.
    pub fn after(self, delay: Duration) -> Reminder {
        Reminder { due: Some(FirstTime::After(millis(delay))), ..self.into() }
    }

    /// Returns a reminder that is due at a time.
    pub fn at(self, time: SystemTime) -> Reminder {
        Reminder { due: Some(FirstTime::At(time.duration_since(UNIX_EPOCH).map_or(0, millis))), ..self.into() }
    }

    /// Returns a reminder that is due after each period: see [`Reminder::every`].
    pub fn every(self, period: Duration) -> Reminder {
        Reminder::from(self).every(period)
    }

    /// Returns a reminder that is due at the times of a calendar. Times that were missed in an outage lead to one call.
    pub fn cron(self, cron: &Cron) -> Reminder {
        Reminder { repetition: Some(Repetition::Cron(cron.to_string())), ..self.into() }
    }
}

impl Reminder {
    /// Repeats the reminder. It is first due after one period, unless it has a time. Periods that were missed in an outage
    /// lead to one call.
    pub fn every(self, period: Duration) -> Self {
        Self { repetition: Some(Repetition::Every(period)), ..self }
    }

    pub(crate) fn keep(self, name: &str, entity: &Key) -> Result<SavedReminder, Status> {
        let Call { method, key, request, trace } = self.call;
        if key.as_ref() != Some(entity) {
            return Err(Status::internal(format!(
                "the request of reminder `{name}` must have the entity's key, {entity:?}"
            )));
        }
        let name = name.to_owned();
        let mut saved = SavedReminder { name, id: rand::random(), method, request, ..SavedReminder::default() };
        match self.repetition {
            // A trace must have an end.
            None => saved.trace = trace,
            Some(Repetition::Cron(cron)) => saved.cron = cron,
            Some(Repetition::Every(period)) if millis(period) > 0 => saved.every_ms = millis(period),
            Some(Repetition::Every(_)) => {
                let name = saved.name;
                return Err(Status::internal(format!("the period of reminder `{name}` must be a millisecond or more")));
            }
        }
        let due = self.due.unwrap_or(FirstTime::After(saved.every_ms));
        let (FirstTime::After(due_ms) | FirstTime::At(due_ms)) = due;
        Ok(SavedReminder { due_ms, is_delay: matches!(due, FirstTime::After(_)), ..saved })
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// A reminder of an entity. Snapshots and stores have this encoding, so its tags never change.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SavedReminder {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(fixed64, tag = "2")]
    pub(crate) id: u64,
    #[prost(string, tag = "3")]
    pub(crate) method: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) request: Bytes,
    /// The time in milliseconds since 1970.
    #[prost(uint64, tag = "5")]
    pub(crate) due_ms: u64,
    /// The period; 0 if the reminder fires once.
    #[prost(uint64, tag = "6")]
    pub(crate) every_ms: u64,
    /// Absent until the first attempt of the next firing.
    #[prost(message, optional, boxed, tag = "7")]
    pub(crate) attempts: Option<Box<Attempts>>,
    /// Whether `due_ms` is still a delay. Only the turn that has set the reminder sees that.
    #[prost(bool, tag = "8")]
    pub(crate) is_delay: bool,
    /// The cron expression and its zone, if the reminder repeats by a calendar.
    #[prost(string, tag = "9")]
    pub(crate) cron: String,
    /// The trace of the call that has set the reminder, as a [`Call`] has it.
    #[prost(string, tag = "10")]
    pub(crate) trace: String,
}

/// The reminders of an entity, as a store gets them.
#[derive(Message)]
pub(crate) struct SavedReminders {
    #[prost(message, repeated, tag = "1")]
    pub(crate) reminders: Vec<SavedReminder>,
}

impl SavedReminder {
    /// Returns about how many bytes the reminder takes, in its entity and in the schedule.
    pub(crate) fn size(&self) -> usize {
        2 * (size_of::<Self>() + self.encoded_len())
    }

    pub(crate) fn due(&self) -> Timestamp {
        Timestamp(self.due_ms)
    }

    /// Returns the id of the next firing.
    pub(crate) fn firing(&self) -> String {
        format!("{ID_PREFIX}{:x}-{:x}", self.id, self.due_ms)
    }

    /// Turns a delay into a time. `now` returns the cluster's time, which this node's own clock may not have.
    pub(crate) fn begin_delay(&mut self, now: impl FnOnce() -> Timestamp) {
        if std::mem::take(&mut self.is_delay) {
            let now = now();
            self.due_ms =
                self.next_by_calendar(now).unwrap_or(now.saturating_add(Duration::from_millis(self.due_ms))).0;
        }
    }

    /// Returns `None` for a reminder without a calendar. One that can't be read any more is never due.
    fn next_by_calendar(&self, now: Timestamp) -> Option<Timestamp> {
        if self.cron.is_empty() {
            return None;
        }
        let next = Cron::parse(&self.cron).ok().and_then(|cron| cron.next_after(now));
        Some(next.unwrap_or(Timestamp::MAX))
    }

    /// Returns whether both are the same firing of the same reminder, whatever their attempts.
    pub(crate) fn is_same_firing(&self, other: &Self) -> bool {
        self.id == other.id && self.due_ms == other.due_ms
    }

    pub(crate) fn is_dead_letter(&self) -> bool {
        self.attempts.as_ref().is_some_and(|attempts| attempts.is_dead_letter)
    }

    fn is_failing(&self) -> bool {
        self.attempts.as_ref().is_some_and(|attempts| !attempts.error.is_empty())
    }

    pub(super) fn attempts(&self) -> Attempts {
        self.attempts.as_deref().cloned().unwrap_or_default()
    }

    pub(super) fn set_attempts(&mut self, attempts: Option<Attempts>) {
        self.attempts = attempts.filter(|attempts| *attempts != Attempts::default()).map(Box::new);
    }

    /// Describes the reminder for operators, without its shard.
    pub(crate) fn describe(&self, key: &Key) -> Delivery {
        let Self { name, method, due_ms, every_ms, cron, .. } = self.clone();
        let kind = DeliveryKind::Reminder.as_str().to_owned();
        let key = key.to_string();
        self.attempts().describe(Delivery { kind, key, name, method, due_ms, every_ms, cron, ..Delivery::default() })
    }

    /// Returns whether an operator's selection has this reminder of a key.
    pub(crate) fn matches(&self, key: &Key, selection: &Selection) -> bool {
        selection.matches(Some(key), &self.name, self.is_dead_letter())
    }

    /// Returns the first period after `now`, if the reminder is periodic.
    pub(super) fn next_period(&self, now: Timestamp) -> Option<Timestamp> {
        match now.millis_since(self.due()).checked_div(self.every_ms) {
            Some(missed) => Some(Timestamp(self.due_ms.saturating_add(self.every_ms.saturating_mul(missed + 1)))),
            None => self.next_by_calendar(now.max(self.due())),
        }
    }

    /// Moves the reminder to its next period. Returns `false` if it has none.
    pub(super) fn advance(&mut self, now: Timestamp) -> bool {
        let Some(due) = self.next_period(now) else { return false };
        self.due_ms = due.0;
        true
    }

    /// Ends a firing that has succeeded. Returns whether the reminder is due again.
    pub(crate) fn end_firing(&mut self, now: Timestamp) -> bool {
        self.attempts = None;
        self.advance(now)
    }
}

/// Returns the time from which the owner of an entity must know its reminders. It always knows a failing one, to report it.
pub(crate) fn wanted_from(reminders: &[SavedReminder]) -> Option<Timestamp> {
    reminders.iter().map(|reminder| if reminder.is_failing() { Timestamp::MIN } else { reminder.due() }).min()
}

/// Returns the id of the firing, if a call id is that of a reminder's attempt.
pub(crate) fn firing_of(call_id: &str) -> Option<&str> {
    attempt::idempotency_key(call_id).filter(|firing| firing.starts_with(ID_PREFIX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missed_periods_lead_to_one_firing_and_keep_the_beat() {
        let mut hourly = SavedReminder { due_ms: 100, every_ms: 60, ..SavedReminder::default() };
        assert!(hourly.advance(Timestamp(400)));
        assert_eq!(hourly.due_ms, 460);
        assert!(!SavedReminder { due_ms: 100, ..SavedReminder::default() }.advance(Timestamp(400)));
    }

    #[test]
    fn longest_attempt_id_is_a_valid_call_id() {
        let reminder = SavedReminder { id: u64::MAX, due_ms: 1 << 52, ..SavedReminder::default() };
        let id = format!("{}~{:x}", reminder.firing(), u64::MAX >> 4);
        assert!(id.len() <= 64, "{id}");
        assert_eq!(firing_of(&id), Some(&*reminder.firing()));
        assert_eq!(firing_of(&reminder.firing()), None);
    }
}

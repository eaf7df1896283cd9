//! The persisted representation of a [`Reminder`].

use std::time::Duration;

use bytes::Bytes;
use outpost_call::host::deliveries::DeliverySelector;
use outpost_jobs::{
    call::{Call, CallOptions, Moment},
    delivery::engine,
    reminder::{Recurrence, Reminder},
};
use outpost_module::cron::Cron;
use outpost_proto::{
    admin::v1::Delivery,
    delivery::{Attempts, DeliveryKind},
    id::Timestamp,
    shard::Key,
};
use prost::Message;
use tonic::Status;

/// Prefix that marks a call ID as belonging to a reminder.
const ID_PREFIX: &str = "outpost-reminder-";
/// Name of the built-in reminder that deletes its entity. It has no method.
pub(crate) const EXPIRY: &str = "outpost.expiry";

/// Returns the call for an [`EXPIRY`] reminder.
pub(crate) fn expiry(key: &Key) -> Call {
    Call::from_parts(String::new(), Some(key.clone()), Bytes::new(), String::new())
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The persisted form of a reminder.
///
/// This encoding is used in snapshots and in the store, so the field tags must never change.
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
    /// Due time, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "5")]
    pub(crate) due_ms: u64,
    /// Repeat interval in milliseconds, or 0 if the reminder has no fixed interval.
    #[prost(uint64, tag = "6")]
    pub(crate) every_ms: u64,
    /// Attempt history for the upcoming firing, or `None` if it hasn't been attempted yet.
    #[prost(message, optional, boxed, tag = "7")]
    pub(crate) attempts: Option<Box<Attempts>>,
    /// Whether `due_ms` still holds a relative delay. It is converted to an absolute time on commit.
    #[prost(bool, tag = "8")]
    pub(crate) is_delay: bool,
    /// Cron expression and time zone, or an empty string if the reminder has no cron schedule.
    #[prost(string, tag = "9")]
    pub(crate) cron: String,
    /// Trace context of the call that scheduled the reminder, in the same format as in [`Call`].
    #[prost(string, tag = "10")]
    pub(crate) trace: String,
}

/// All reminders of one entity, as encoded in the store.
#[derive(Message)]
pub(crate) struct SavedReminders {
    #[prost(message, repeated, tag = "1")]
    pub(crate) reminders: Vec<SavedReminder>,
}

impl SavedReminder {
    pub(crate) fn new(reminder: Reminder, name: &str, entity: &Key) -> Result<Self, Status> {
        reminder.call.check_encoded()?;
        let Call { method, key, request, trace, mut options, .. } = reminder.call;
        let start = options.start.take();
        if options != CallOptions::default() {
            return Err(Status::internal(format!(
                "invalid reminder `{name}`: `reply_to`, `within`, `unordered` and `priority` only apply to one-way calls and jobs"
            )));
        }
        if key.as_ref() != Some(entity) {
            return Err(Status::internal(format!(
                "invalid reminder `{name}`: the request key must match the entity's key ({entity:?})"
            )));
        }
        let name = name.to_owned();
        let mut saved = Self { name, id: rand::random(), method, request, ..Self::default() };
        match reminder.recurrence {
            // Only one-shot reminders continue the caller's trace. With a periodic one, the trace would never end.
            None => saved.trace = trace,
            Some(Recurrence::Cron(cron)) => saved.cron = cron,
            Some(Recurrence::Every(period)) if millis(period) > 0 => saved.every_ms = millis(period),
            Some(Recurrence::Every(_)) => {
                let name = saved.name;
                return Err(Status::internal(format!("invalid reminder `{name}`: the period must be at least 1 ms")));
            }
        }
        let (due_ms, is_delay) = match start {
            None => (saved.every_ms, true),
            // For a cron schedule, a delay of zero stands for its next occurrence.
            Some(Moment::After(delay)) if !saved.cron.is_empty() => (millis(delay).max(1), true),
            Some(Moment::After(delay)) => (millis(delay), true),
            Some(Moment::At(time)) => (time.0, false),
        };
        Ok(Self { due_ms, is_delay, ..saved })
    }

    /// Returns the approximate memory usage in bytes, counting both the entity's copy and the schedule's.
    pub(crate) fn size(&self) -> usize {
        2 * (size_of::<Self>() + self.encoded_len())
    }

    pub(crate) fn due(&self) -> Timestamp {
        Timestamp(self.due_ms)
    }

    /// Returns the ID of the upcoming firing, which also serves as its idempotency key.
    pub(crate) fn firing(&self) -> String {
        format!("{ID_PREFIX}{:x}-{:x}", self.id, self.due_ms)
    }

    /// Converts a relative delay into an absolute due time.
    ///
    /// `now` must return the cluster time, which may differ from this node's clock.
    pub(crate) fn resolve_delay(&mut self, now: impl FnOnce() -> Timestamp) {
        if std::mem::take(&mut self.is_delay) {
            let now = now();
            self.due_ms = match self.next_cron_occurrence(now) {
                Some(next) if self.due_ms == 0 => next.0,
                _ => now.saturating_add(Duration::from_millis(self.due_ms)).0,
            };
        }
    }

    /// Returns the next occurrence of the cron schedule, or `None` if the reminder doesn't have one.
    ///
    /// If the stored expression can no longer be parsed, this returns [`Timestamp::MAX`] so that the reminder never
    /// fires.
    fn next_cron_occurrence(&self, now: Timestamp) -> Option<Timestamp> {
        if self.cron.is_empty() {
            return None;
        }
        let next = Cron::parse(&self.cron).ok().and_then(|cron| cron.next_after(now));
        Some(next.unwrap_or(Timestamp::MAX))
    }

    /// Returns `true` if `other` refers to the same firing of the same reminder, ignoring attempt history.
    pub(crate) fn is_same_firing(&self, other: &Self) -> bool {
        self.id == other.id && self.due_ms == other.due_ms
    }

    pub(crate) fn is_expiry(&self) -> bool {
        self.method.is_empty()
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

    /// Returns the admin API representation of the reminder, leaving the shard field unset.
    pub(crate) fn describe(&self, key: &Key) -> Delivery {
        let Self { name, method, due_ms, every_ms, cron, .. } = self.clone();
        let kind = DeliveryKind::Reminder.as_str().to_owned();
        let key = key.to_string();
        self.attempts().describe(Delivery { kind, key, name, method, due_ms, every_ms, cron, ..Delivery::default() })
    }

    /// Returns `true` if this reminder, owned by the entity `key`, matches `selection`.
    pub(crate) fn matches(&self, key: &Key, selection: &DeliverySelector) -> bool {
        selection.matches(Some(key), &self.name, self.is_dead_letter())
    }

    /// Returns the next occurrence after `now`, or `None` if the reminder is not periodic.
    pub(super) fn next_period(&self, now: Timestamp) -> Option<Timestamp> {
        // The division fails if `every_ms` is 0, which means that this is a cron or one-shot reminder.
        match now.millis_since(self.due()).checked_div(self.every_ms) {
            Some(missed) => Some(Timestamp(self.due_ms.saturating_add(self.every_ms.saturating_mul(missed + 1)))),
            None => self.next_cron_occurrence(now.max(self.due())),
        }
    }

    /// Advances the reminder to its next occurrence. Returns `false` if it is not periodic.
    pub(super) fn advance(&mut self, now: Timestamp) -> bool {
        let Some(due) = self.next_period(now) else { return false };
        self.due_ms = due.0;
        true
    }

    /// Marks the current firing as successful. Returns `true` if the reminder will fire again.
    pub(crate) fn end_firing(&mut self, now: Timestamp) -> bool {
        self.attempts = None;
        self.advance(now)
    }
}

/// Returns the earliest time at which one of `reminders` needs to be loaded into the schedule.
///
/// Failing reminders must be loaded immediately, so that they show up in status reports. The store also finds them
/// by that time, to keep their idempotency results.
pub(crate) fn earliest_needed(reminders: &[SavedReminder]) -> Option<Timestamp> {
    reminders.iter().map(|reminder| if reminder.is_failing() { Timestamp::MIN } else { reminder.due() }).min()
}

/// Extracts the firing ID from a call ID, or returns `None` if the call was not made by a reminder.
pub(crate) fn parse_firing_id(call_id: &str) -> Option<&str> {
    engine::idempotency_key(call_id).filter(|firing| firing.starts_with(ID_PREFIX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missed_periods_coalesce_without_shifting_the_schedule() {
        let mut hourly = SavedReminder { due_ms: 100, every_ms: 60, ..SavedReminder::default() };
        assert!(hourly.advance(Timestamp(400)));
        assert_eq!(hourly.due_ms, 460);
        assert!(!SavedReminder { due_ms: 100, ..SavedReminder::default() }.advance(Timestamp(400)));
    }

    #[test]
    fn cron_reminder_first_fires_at_its_start_time() {
        const HOUR_MS: u64 = 3_600_000;
        let first_due = |call: Call| {
            let hourly = call.cron(&Cron::new("0 * * * *", "UTC").unwrap());
            let mut saved = SavedReminder::new(hourly, "report", &Key::new("ada")).unwrap();
            saved.resolve_delay(|| Timestamp(100));
            saved.due_ms
        };
        let call = || Call::new("/a.B/C", Some("ada"), &());
        assert_eq!(first_due(call()), HOUR_MS);
        assert_eq!(first_due(call().after(Duration::ZERO)), 101);
        assert_eq!(first_due(call().after(Duration::from_secs(7200))), 2 * HOUR_MS + 100);
        assert_eq!(first_due(call().at(std::time::UNIX_EPOCH + Duration::from_secs(5))), 5000);
    }

    #[test]
    fn longest_attempt_id_is_a_valid_call_id() {
        let reminder = SavedReminder { id: u64::MAX, due_ms: 1 << 52, ..SavedReminder::default() };
        let id = format!("{}~{:x}", reminder.firing(), u64::MAX >> 4);
        assert!(id.len() <= 64, "{id}");
        assert_eq!(parse_firing_id(&id), Some(&*reminder.firing()));
        assert_eq!(parse_firing_id(&reminder.firing()), None);
    }
}

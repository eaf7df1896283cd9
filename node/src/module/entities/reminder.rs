//! Defines [`Reminder`], and the form in which an entity keeps one.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use outpost_proto::shard::{AsKey, Key};
use prost::Message;
use tonic::{Code, Status};

use crate::machine::clock;

/// The start of the call ids of reminders.
pub(super) const ID_PREFIX: &str = "outpost-reminder-";

/// A later call of an entity's own method: `WalletReminder::release(&request).after(minute)`. Without a time, it is due
/// at once. [`Entity::remind`](super::Entity::remind) sets it.
///
/// A reminder fires at least once, and never early by its node's wall clock. It ends together with the changes that its
/// method makes. If the method panics, or fails with UNAVAILABLE, ABORTED, RESOURCE_EXHAUSTED, DEADLINE_EXCEEDED,
/// CANCELLED, INTERNAL or UNKNOWN, the reminder fires again after a pause. Other errors are logged, and end the firing.
/// A call that does not reach a method that may change the entity is always made again, until the reminder is cancelled.
#[derive(Debug, Clone)]
#[must_use]
pub struct Reminder {
    method: &'static str,
    key: Option<Key>,
    request: Vec<u8>,
    due_ms: Option<u64>,
    period: Option<Duration>,
}

impl Reminder {
    #[doc(hidden)]
    pub fn new(method: &'static str, key: Option<&impl AsKey>, request: &impl Message) -> Self {
        Self { method, key: key.map(Key::new), request: request.encode_to_vec(), due_ms: None, period: None }
    }

    /// Makes the reminder due after a delay from now.
    pub fn after(self, delay: Duration) -> Self {
        Self { due_ms: Some(clock::wall().0.saturating_add(millis(delay))), ..self }
    }

    /// Makes the reminder due at a time.
    pub fn at(self, time: SystemTime) -> Self {
        Self { due_ms: Some(time.duration_since(UNIX_EPOCH).map_or(0, millis)), ..self }
    }

    /// Repeats the reminder. It is first due after one period, unless it has a time. Periods that were missed in an outage
    /// lead to one call.
    pub fn every(self, period: Duration) -> Self {
        Self { period: Some(period), ..self }
    }

    pub(super) fn keep(self, name: &str, entity: &Key) -> Result<Kept, Status> {
        let every_ms = self.period.map_or(0, millis);
        if self.key.as_ref() != Some(entity) {
            return Err(Status::internal(format!(
                "the request of reminder `{name}` must have the entity's key, {entity:?}"
            )));
        }
        if self.period.is_some() && every_ms == 0 {
            return Err(Status::internal(format!("the period of reminder `{name}` must be a millisecond or more")));
        }
        let due_ms = self.due_ms.unwrap_or_else(|| clock::wall().0.saturating_add(every_ms));
        let (name, method) = (name.to_owned(), self.method.to_owned());
        Ok(Kept { name, id: rand::random(), method, request: self.request, due_ms, every_ms })
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// A reminder of an entity. Snapshots and stores have this encoding, so its tags never change.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Kept {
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
}

/// The reminders of an entity, as a store gets them.
#[derive(Message)]
pub(super) struct KeptList {
    #[prost(message, repeated, tag = "1")]
    pub(super) reminders: Vec<Kept>,
}

impl Kept {
    /// Returns about how many bytes the reminder takes, in its entity and in the schedule.
    pub(super) fn size(&self) -> usize {
        2 * (size_of::<Self>() + self.encoded_len())
    }

    /// Returns the id of the next firing.
    pub(super) fn firing(&self) -> String {
        format!("{ID_PREFIX}{:x}-{:x}", self.id, self.due_ms)
    }

    /// Ends a firing. Returns whether the reminder is due again, at the end of the first period after `now_ms`.
    pub(super) fn advance(&mut self, now_ms: u64) -> bool {
        let Some(missed) = now_ms.saturating_sub(self.due_ms).checked_div(self.every_ms) else { return false };
        self.due_ms = self.due_ms.saturating_add(self.every_ms.saturating_mul(missed + 1));
        true
    }
}

/// Returns whether a reminder fires again after its method has failed with this code.
pub(super) fn is_transient(code: Code) -> bool {
    use Code::{Aborted, Cancelled, DeadlineExceeded, Internal, ResourceExhausted, Unavailable, Unknown};
    matches!(code, Aborted | Cancelled | DeadlineExceeded | Internal | ResourceExhausted | Unavailable | Unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missed_periods_lead_to_one_firing_and_keep_the_beat() {
        let mut hourly = Kept { due_ms: 100, every_ms: 60, ..Kept::default() };
        assert!(hourly.advance(400));
        assert_eq!(hourly.due_ms, 460);
        assert!(!Kept { due_ms: 100, ..Kept::default() }.advance(400));
    }
}

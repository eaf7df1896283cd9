//! Remembers when a voter last heard from a leader, so that the next leader knows how old all leases are.
//!
//! A leader grants a lease only after a majority has confirmed it, later than the request. Each majority that elects a later
//! leader has a voter of that one. Voters report their last contact with their vote. So no earlier leader has granted a
//! lease that was asked for after the latest of these times.
//!
//! **Invariant:** the time here is never too early. It is noted before the leader gets its answer. A process that starts
//! knows nothing of the one before it, so its start counts as a contact.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The last time at which this node, or a voter that has voted for it, may have confirmed a leader.
#[derive(Debug)]
pub(crate) struct LeaderContact(Mutex<Instant>);

impl LeaderContact {
    pub(super) fn new(started: Instant) -> Self {
        Self(Mutex::new(started))
    }

    pub(super) fn note(&self, at: Instant) {
        let mut last = self.0.lock();
        *last = at.max(*last);
    }

    /// Notes a voter's report, which has arrived `now`. The time that it has travelled makes the contact seem later.
    pub(super) fn note_report(&self, silence: Duration, now: Instant) {
        // A time before the start of this clock is earlier than any that is noted.
        if let Some(at) = now.checked_sub(silence) {
            self.note(at);
        }
    }

    pub(super) fn last(&self) -> Instant {
        *self.0.lock()
    }
}

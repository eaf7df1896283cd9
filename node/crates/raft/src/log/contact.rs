//! Tracks when a voter last had contact with a leader. The next leader uses this to bound the age of outstanding
//! leases.
//!
//! A leader only grants a lease after a majority has confirmed its leadership, and that confirmation happens after the
//! lease was requested. Any majority that elects a later leader overlaps with that majority in at least one voter.
//! Voters report their last contact time when they vote, so no earlier leader can have granted a lease that was
//! requested after the latest reported time.
//!
//! **Invariant:** the recorded time is never earlier than the actual last contact. It is updated before responding to
//! the leader. Process startup also counts as a contact, because a new process knows nothing about its predecessor.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// An upper bound on the last time a leader was acknowledged, either by this node or by any node that voted for it.
#[derive(Debug)]
pub(crate) struct LeaderContact(Mutex<Instant>);

impl LeaderContact {
    pub(super) fn new(started: Instant) -> Self {
        Self(Mutex::new(started))
    }

    pub(super) fn record(&self, at: Instant) {
        let mut last = self.0.lock();
        *last = at.max(*last);
    }

    /// Records the last contact reported by a voter. `now` is the time the report was received, and `silence` is how
    /// long the voter had gone without contact.
    ///
    /// Network latency makes the contact appear more recent than it was, which errs on the safe side.
    pub(super) fn record_report(&self, silence: Duration, now: Instant) {
        // If the subtraction underflows, the contact is older than any recorded time and can be ignored.
        if let Some(at) = now.checked_sub(silence) {
            self.record(at);
        }
    }

    pub(super) fn last(&self) -> Instant {
        *self.0.lock()
    }
}

//! Tracks when this node's lease expires. The node needs a valid lease to serve calls.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    clock::CoarseInstant,
    probes::{self, SafetyRule},
};

/// The expiry time and term of this node's lease.
///
/// The node starts without a lease. The term is incremented every time the lease is acquired after being lost.
///
/// The lease expires as soon as either clock in [`CoarseInstant`] reaches the deadline. The wall clock is needed
/// because the monotonic clock stops while the machine is suspended. If the wall clock is set back just before a
/// suspend and the change is too small for the watchdog to detect, the lease is extended by that amount.
#[derive(Debug, Default)]
pub struct LeaseExpiry {
    end: AtomicU64,
    wall_end: AtomicU64,
    term: AtomicU64,
    /// Number of revocations so far. The lock also serializes grants and revocations.
    revocations: Mutex<u64>,
    revoked: Notify,
}

impl LeaseExpiry {
    /// Returns the revocation count. Read this before requesting a lease and pass it to [`Self::grant`].
    pub fn revocations(&self) -> u64 {
        *self.revocations.lock()
    }

    /// Extends the lease until `end` and returns its term, which is incremented if the lease had expired.
    ///
    /// Returns `None` if the lease was revoked after it was requested, because the age of the grant is then unknown.
    pub fn grant(&self, end: CoarseInstant, revocations: u64) -> Option<u64> {
        let known = self.revocations.lock();
        if *known != revocations {
            return None;
        }
        let term = self.term.load(Ordering::SeqCst);
        let term = if self.holds(term) { term } else { term + 1 };
        // Store `end` last, so that a reader that observes it also observes the other two values.
        self.term.store(term, Ordering::SeqCst);
        self.wall_end.store(end.wall, Ordering::SeqCst);
        self.end.store(end.monotonic, Ordering::SeqCst);
        Some(term)
    }

    /// Revokes the lease. Called when the clocks can no longer be relied on to measure elapsed time.
    pub fn revoke(&self) {
        let mut revocations = self.revocations.lock();
        *revocations += 1;
        self.end.store(0, Ordering::SeqCst);
        self.revoked.notify_one();
    }

    /// Waits until the lease is revoked.
    pub async fn revoked(&self) {
        self.revoked.notified().await;
    }

    /// Returns `true` if the lease is currently valid, regardless of its term.
    #[inline]
    pub fn is_valid(&self) -> bool {
        let end = self.end.load(Ordering::SeqCst);
        let wall_end = self.wall_end.load(Ordering::SeqCst);
        let now = CoarseInstant::now();
        if now.monotonic < end && now.wall >= wall_end {
            self.expire(end);
        }
        now.monotonic < end && now.wall < wall_end
    }

    /// Returns the current term, or `None` if the lease is not valid.
    pub fn valid_term(&self) -> Option<u64> {
        self.is_valid().then(|| self.term.load(Ordering::SeqCst))
    }

    /// Permanently expires a lease whose wall-clock deadline has passed.
    ///
    /// Without this, setting the clock back would revive the lease in its old term, and calls and tasks waiting for a
    /// new term would never be woken.
    #[cold]
    fn expire(&self, end: u64) {
        // Use a CAS to avoid expiring a lease that was renewed concurrently.
        if self.end.compare_exchange(end, 0, Ordering::SeqCst, Ordering::SeqCst).is_ok() {
            self.revoked.notify_one();
        }
    }

    /// Returns `true` if the lease is valid and has been held continuously since `term` started.
    #[inline]
    pub fn holds(&self, term: u64) -> bool {
        if probes::is_broken(SafetyRule::GateChecksLease) {
            return true;
        }
        self.is_valid() && self.term.load(Ordering::SeqCst) == term
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn lease_observed_as_expired_requires_a_new_term() {
        let lease = LeaseExpiry::default();
        let end = CoarseInstant::now() + Duration::from_secs(3600);
        let term = lease.grant(end, 0).unwrap();
        // Simulate the wall clock jumping past the deadline and then back again.
        lease.wall_end.store(0, Ordering::SeqCst);
        assert!(!lease.holds(term));
        lease.wall_end.store(end.wall, Ordering::SeqCst);
        assert!(!lease.holds(term));
        assert_eq!(lease.grant(end, 0), Some(term + 1));
    }
}

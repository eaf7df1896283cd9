//! Holds the deadline of this node's lease, which is its right to serve.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    clock::CoarseInstant,
    probes::{self, Rule},
};

/// The end of this node's lease, by [`CoarseInstant`], and its term. The term grows each time that the lease was lost
/// and granted again. At first, there is no lease.
///
/// The lease ends when either clock reaches its end, because only the wall clock continues while the machine is
/// suspended. If the wall clock was set back just before, by less than the watchdog notices, the lease is too long by
/// as much.
#[derive(Debug, Default)]
pub(crate) struct LeaseEnd {
    end: AtomicU64,
    wall_end: AtomicU64,
    term: AtomicU64,
    /// The number of revocations. The lock is held while the lease is granted or revoked.
    revocations: Mutex<u64>,
    revoked: Notify,
}

impl LeaseEnd {
    /// Returns the number of revocations. Read it before the lease is asked for.
    pub(crate) fn revocations(&self) -> u64 {
        *self.revocations.lock()
    }

    /// Grants the lease until `end`, unless it was revoked since it was asked for: then nobody knows how long ago that
    /// was. Returns its term, which is a new one if the lease did not hold.
    pub(crate) fn grant(&self, end: CoarseInstant, revocations: u64) -> Option<u64> {
        let known = self.revocations.lock();
        if *known != revocations {
            return None;
        }
        let term = self.term.load(Ordering::SeqCst);
        let term = if self.holds(term) { term } else { term + 1 };
        // A reader that sees the new end also sees the other values.
        self.term.store(term, Ordering::SeqCst);
        self.wall_end.store(end.wall, Ordering::SeqCst);
        self.end.store(end.monotonic, Ordering::SeqCst);
        Some(term)
    }

    /// Revokes the lease, because nobody knows how much time has passed.
    pub(crate) fn revoke(&self) {
        let mut revocations = self.revocations.lock();
        *revocations += 1;
        self.end.store(0, Ordering::SeqCst);
        self.revoked.notify_one();
    }

    /// Waits until the lease is revoked.
    pub(crate) async fn revoked(&self) {
        self.revoked.notified().await;
    }

    /// Whether the lease holds, in any term.
    #[inline]
    pub(crate) fn holds_now(&self) -> bool {
        let end = self.end.load(Ordering::SeqCst);
        let wall_end = self.wall_end.load(Ordering::SeqCst);
        let now = CoarseInstant::now();
        if now.monotonic < end && now.wall >= wall_end {
            self.lapse(end);
        }
        now.monotonic < end && now.wall < wall_end
    }

    /// Returns the term of the lease, if the lease holds.
    pub(crate) fn held_term(&self) -> Option<u64> {
        self.holds_now().then(|| self.term.load(Ordering::SeqCst))
    }

    /// Ends a lease that the wall clock has ended. Otherwise a clock that is set back would revive the
    /// lease in its old term, and nothing would wake the calls and tasks that wait for a new term.
    #[cold]
    fn lapse(&self, end: u64) {
        // A lease that was granted meanwhile stays.
        if self.end.compare_exchange(end, 0, Ordering::SeqCst, Ordering::SeqCst).is_ok() {
            self.revoked.notify_one();
        }
    }

    /// Whether the lease holds, and has held without a gap since this term began.
    #[inline]
    pub(crate) fn holds(&self, term: u64) -> bool {
        if probes::is_broken(Rule::GateChecksLease) {
            return true;
        }
        self.holds_now() && self.term.load(Ordering::SeqCst) == term
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn lease_that_was_seen_to_end_needs_a_new_term() {
        let lease = LeaseEnd::default();
        let end = CoarseInstant::now() + Duration::from_secs(3600);
        let term = lease.grant(end, 0).unwrap();
        // The wall clock jumps beyond the end, and back.
        lease.wall_end.store(0, Ordering::SeqCst);
        assert!(!lease.holds(term));
        lease.wall_end.store(end.wall, Ordering::SeqCst);
        assert!(!lease.holds(term));
        assert_eq!(lease.grant(end, 0), Some(term + 1));
    }
}

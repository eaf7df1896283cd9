//! Remembers the session of each direct connection of the pool, and how that was last lent.
//!
//! sqlx has no place for such data, and only tells a hook the age of a connection. It starts that clock right after the
//! connection has been set up, so a connection is identified by the time at which we finished doing so.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::session_tag::Backend;

/// How long a connection can be lent before a round trip to check it is insignificant.
const SHORT_LOAN: Duration = Duration::from_millis(10);
/// How long a connection is remembered, since sqlx doesn't say when it closes one. This exceeds the pool's own limit.
const MAX_AGE: Duration = Duration::from_secs(3600);

/// The connections by the time at which they were set up.
#[derive(Debug, Default)]
pub(crate) struct Loans(BTreeMap<Instant, Loan>);

#[derive(Debug)]
struct Loan {
    backend: Backend,
    /// The time from which the connection has to be checked on its return.
    check_from: Instant,
}

/// Returns the time of the clock that sqlx uses.
#[expect(clippy::disallowed_methods, reason = "sqlx's clock cannot be paused")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

impl Loans {
    pub(crate) fn add(&mut self, now: Instant, backend: Backend) {
        while let Some(oldest) = self.0.first_entry().filter(|oldest| now - *oldest.key() > MAX_AGE) {
            oldest.remove();
        }
        self.0.insert(now, Loan { backend, check_from: now });
    }

    /// Records the start of a loan. A call with a deadline, such as a job, can be cut off at any point.
    pub(crate) fn lend(&mut self, created_at: Instant, now: Instant, has_deadline: bool) {
        if let Some((_, loan)) = self.0.range_mut(..=created_at).next_back() {
            loan.check_from = if has_deadline { now } else { now + SHORT_LOAN };
        }
    }

    /// Returns the session of a direct connection, and whether to check that for a dropped `COPY`.
    pub(crate) fn find(&self, created_at: Instant, now: Instant) -> Option<(Backend, bool)> {
        let (_, loan) = self.0.range(..=created_at).next_back()?;
        Some((loan.backend, now >= loan.check_from))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_short_loan_without_a_deadline_needs_no_check() {
        let start = now();
        let at = |micros| start + Duration::from_micros(micros);
        let backend = |pid| Backend { pid, seen_at: 0.0 };
        let mut loans = Loans::default();
        loans.add(at(0), backend(1));
        loans.add(at(20), backend(2));
        loans.lend(at(2), at(100), false);
        loans.lend(at(22), at(100), true);
        let found = [3, 21].map(|created| loans.find(at(created), at(200)));
        assert_eq!(found, [Some((backend(1), false)), Some((backend(2), true))]);
        assert_eq!(loans.find(at(3), at(100) + SHORT_LOAN), Some((backend(1), true)));

        loans.add(at(50) + MAX_AGE, backend(3));
        assert_eq!(loans.find(at(3), at(50) + MAX_AGE), None);
    }
}

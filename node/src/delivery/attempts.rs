//! Retry policy for deliveries.
//!
//! Decides whether a failed delivery is retried, dead-lettered or skipped until its next occurrence. This module
//! performs no I/O.

use std::time::Duration;

use outpost_proto::{delivery::Attempts, id::Timestamp};

use crate::util::Backoff;

/// A delivery is dead-lettered once this many of its attempts have ended in a crash.
const MAX_CRASHES: u32 = 2;
/// Maximum length of a stored error message, in bytes.
const MAX_ERROR_LEN: usize = 300;
/// Retry backoff, chosen so that 20 attempts span roughly one hour.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(409_600));

/// The outcome of a delivery attempt, including the updated [`Attempts`] that the source must persist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum DeliveryOutcome {
    Delivered,
    /// The attempt failed. The delivery will be retried at `retry_ms`, unless it was dead-lettered.
    Failed(Attempts),
    /// A periodic delivery exhausted its attempts and will resume at its next occurrence.
    NextPeriod(Attempts),
    /// The attempt never reached the method and does not count toward the limit. The string contains the reason.
    Postponed(Attempts, String),
}

/// Records a crash if a previous owner left an attempt marked as running.
pub(super) fn count_crash(attempts: &mut Attempts) {
    attempts.crashes += u32::from(std::mem::take(&mut attempts.is_running));
    if attempts.crashes >= MAX_CRASHES {
        attempts.is_dead_letter = true;
        "delivery was interrupted by two crashes or forced cancellations, and may have caused them"
            .clone_into(&mut attempts.error);
    }
}

/// Records the loss of the receiving node as a crash.
///
/// The first attempt is exempt, because a single lost connection may just be a network failure.
pub(super) fn count_lost_host(attempts: &mut Attempts) {
    attempts.crashes += u32::from(attempts.count > 0);
}

/// Returns a copy of `attempts` with a new attempt marked as running.
pub(super) fn running(attempts: &Attempts) -> Attempts {
    Attempts { count: attempts.count + 1, is_running: true, ..attempts.clone() }
}

/// Computes the outcome of a failed attempt.
///
/// `next_period` is the next occurrence of a periodic delivery, and `None` otherwise.
pub(super) fn failed(
    earlier: &Attempts,
    error: &str,
    limit: u32,
    now: Timestamp,
    next_period: Option<Timestamp>,
) -> DeliveryOutcome {
    let count = earlier.count + 1;
    let error = error[..error.floor_char_boundary(MAX_ERROR_LEN)].to_owned();
    let failing = Attempts { error, failing_since_ms: earlier.failing_since_ms.or(Some(now.0)), ..Attempts::default() };
    // Periodic deliveries are not dead-lettered for failing. They start over at the next occurrence, and only the error
    // is carried over so that it remains visible to operators.
    if count >= limit && next_period.is_some() {
        return DeliveryOutcome::NextPeriod(failing);
    }
    // Cap the backoff at the next occurrence, so that a failing periodic delivery still runs on schedule.
    let retry_ms = now.saturating_add(BACKOFF.delay(count)).min(next_period.unwrap_or(Timestamp::MAX)).0;
    DeliveryOutcome::Failed(Attempts {
        count,
        crashes: earlier.crashes,
        is_dead_letter: count >= limit,
        retry_ms,
        ..failing
    })
}

/// Returns the time remaining until the next attempt is allowed to start.
pub(super) fn time_to_retry(attempts: &Attempts, now: Timestamp) -> Duration {
    let remaining = Timestamp(attempts.retry_ms).saturating_duration_since(now);
    // A retry time beyond the backoff delay must have come from a skewed clock, so retry immediately.
    if remaining <= BACKOFF.delay(attempts.count) { remaining } else { Duration::ZERO }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn twenty_attempts_take_about_an_hour_and_end_in_a_dead_letter() {
        let mut attempts = Attempts::default();
        let mut now = Timestamp::MIN;
        while !attempts.is_dead_letter {
            now = now.saturating_add(time_to_retry(&attempts, now));
            let DeliveryOutcome::Failed(next) = failed(&attempts, "no", 20, now, None) else {
                panic!("expected `Failed` for a non-periodic delivery")
            };
            attempts = next;
        }
        assert_eq!(attempts.count, 20);
        assert_eq!(now.0 / 60_000, 54);
    }

    #[test]
    fn failing_periodic_delivery_stays_on_schedule_and_keeps_its_error() {
        let earlier = Attempts { count: 18, failing_since_ms: Some(5), ..Attempts::default() };
        let DeliveryOutcome::Failed(retried) = failed(&earlier, "no", 20, Timestamp(1000), Some(Timestamp(2000)))
        else {
            panic!("expected one attempt to remain")
        };
        assert_eq!(retried.retry_ms, 2000);
        let fresh = Attempts { error: "no".to_owned(), failing_since_ms: Some(5), ..Attempts::default() };
        assert_eq!(
            failed(&retried, "no", 20, Timestamp(2000), Some(Timestamp(3000))),
            DeliveryOutcome::NextPeriod(fresh)
        );
    }

    #[test]
    fn second_crash_dead_letters_the_delivery() {
        let mut attempts = Attempts::default();
        for expected in [false, true] {
            count_crash(&mut attempts);
            attempts = running(&attempts);
            count_crash(&mut attempts);
            assert_eq!(attempts.is_dead_letter, expected);
        }
    }
}

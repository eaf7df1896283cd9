//! Retry policy for deliveries.
//!
//! Decides whether a failed delivery is retried, dead-lettered or skipped until its next occurrence. This module
//! performs no I/O.

use std::time::Duration;

use outpost_core::util::Backoff;
use outpost_proto::{delivery::Attempts, id::Timestamp};

/// A delivery is dead-lettered once this many of its attempts have ended in a crash.
pub(crate) const MAX_CRASHES: u32 = 3;
/// Maximum length of a stored error message, in bytes.
const MAX_ERROR_LEN: usize = 300;
/// How long a method can keep deferring a delivery before its deferrals count as failed attempts.
const MAX_DEFERRAL: Duration = Duration::from_secs(24 * 3600);
/// Minimum delay of a deferral, so that a method cannot make its delivery spin.
const MIN_DEFERRAL: Duration = Duration::from_millis(100);
/// The default retry backoff, chosen so that 20 attempts span roughly one hour.
pub(super) const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(409_600));

#[derive(Debug, Clone, Copy)]
pub(super) struct RetryPolicy {
    pub(super) max_attempts: u32,
    pub(super) backoff: Backoff,
}

/// The reason why an attempt failed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Failure<'a> {
    pub(super) error: &'a str,
    /// The delay that the method has asked for.
    pub(super) retry_after: Option<Duration>,
}

/// The outcome of a delivery attempt, including the updated [`Attempts`] that the source must persist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeliveryOutcome {
    Delivered,
    /// The attempt failed. The delivery will be retried at `retry_ms`, unless it was dead-lettered.
    Failed(Attempts),
    /// A periodic delivery exhausted its attempts and will resume at its next occurrence.
    NextPeriod(Attempts),
    /// The attempt never reached the method and does not count toward the limit. The string contains the reason.
    Postponed(Attempts, String),
}

/// Records a crash if a previous owner left an attempt marked as running.
pub(crate) fn count_crash(attempts: &mut Attempts) {
    attempts.crashes += u32::from(std::mem::take(&mut attempts.is_running));
    if attempts.crashes >= MAX_CRASHES {
        attempts.is_dead_letter = true;
        "delivery was interrupted by three crashes or forced cancellations, and may have caused them"
            .clone_into(&mut attempts.error);
    }
}

/// Returns `true` if one more crash would dead-letter the delivery, so that it must not run alongside others like it.
///
/// Isolating it any sooner would serialize all the long jobs that happened to be running during a crash.
pub(crate) fn is_crash_suspect(attempts: &Attempts) -> bool {
    attempts.crashes + 1 >= MAX_CRASHES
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
    failure: Failure<'_>,
    policy: RetryPolicy,
    now: Timestamp,
    next_period: Option<Timestamp>,
) -> DeliveryOutcome {
    let mut count = earlier.count + 1;
    let mut delay = policy.backoff.delay(count);
    let mut deferred_since_ms = earlier.deferred_since_ms;
    if let Some(requested) = failure.retry_after {
        delay = requested.max(MIN_DEFERRAL);
        let since = Timestamp(*deferred_since_ms.get_or_insert(now.0));
        if now.saturating_duration_since(since) < MAX_DEFERRAL {
            count = earlier.count;
        }
    }
    let is_exhausted = count > earlier.count && count >= policy.max_attempts;

    let error = truncate_error(failure.error);
    let failing = Attempts { error, failing_since_ms: earlier.failing_since_ms.or(Some(now.0)), ..Attempts::default() };
    // Periodic deliveries are not dead-lettered for failing. They start over at the next occurrence, and only the error
    // is carried over so that it remains visible to operators.
    if is_exhausted && next_period.is_some() {
        return DeliveryOutcome::NextPeriod(failing);
    }
    // Cap the delay at the next occurrence, so that a failing periodic delivery still runs on schedule.
    let retry_at = now.saturating_add(delay).min(next_period.unwrap_or(Timestamp::MAX));
    DeliveryOutcome::Failed(Attempts {
        count,
        crashes: earlier.crashes,
        is_dead_letter: is_exhausted,
        retry_ms: retry_at.0,
        delay_ms: retry_at.millis_since(now),
        deferred_since_ms,
        ..failing
    })
}

pub(crate) fn truncate_error(error: &str) -> String {
    error[..error.floor_char_boundary(MAX_ERROR_LEN)].to_owned()
}

/// Returns `true` if some attempt may have reached the method.
pub fn may_have_run(attempts: &Attempts) -> bool {
    attempts.count > 0 || attempts.crashes > 0 || attempts.deferred_since_ms.is_some()
}

/// Returns `true` if an attempt has failed or was deferred, and the delivery is waiting for another one.
pub fn awaits_retry(attempts: &Attempts) -> bool {
    attempts.count > 0 || attempts.deferred_since_ms.is_some()
}

/// Returns `true` if the delivery is only waiting because its method has asked for that, and has never failed.
pub fn is_deferred(attempts: &Attempts) -> bool {
    attempts.count == 0 && attempts.deferred_since_ms.is_some()
}

/// Returns the time remaining until the next attempt is allowed to start.
pub fn time_to_retry(attempts: &Attempts, now: Timestamp) -> Duration {
    // A longer wait than the delay itself means that the retry time came from a skewed clock.
    let remaining = Timestamp(attempts.retry_ms).millis_since(now);
    Duration::from_millis(remaining.min(attempts.delay_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAILURE: Failure<'_> = Failure { error: "no", retry_after: None };
    const POLICY: RetryPolicy = RetryPolicy { max_attempts: 20, backoff: BACKOFF };

    #[test]
    fn deferrals_are_free_for_a_day() {
        let hour = Duration::from_secs(3600);
        let deferral = Failure { retry_after: Some(hour), ..FAILURE };
        let mut attempts = Attempts::default();
        let mut now = Timestamp::MIN;
        for expected in [0; 24].into_iter().chain([1, 2]) {
            let DeliveryOutcome::Failed(next) = failed(&attempts, deferral, POLICY, now, None) else {
                panic!("expected `Failed` for a non-periodic delivery")
            };
            assert_eq!((next.count, time_to_retry(&next, now)), (expected, hour));
            attempts = next;
            now = now.saturating_add(hour);
        }
    }

    #[test]
    fn twenty_attempts_take_about_an_hour_and_end_in_a_dead_letter() {
        let mut attempts = Attempts::default();
        let mut now = Timestamp::MIN;
        while !attempts.is_dead_letter {
            now = now.saturating_add(time_to_retry(&attempts, now));
            let DeliveryOutcome::Failed(next) = failed(&attempts, FAILURE, POLICY, now, None) else {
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
        let DeliveryOutcome::Failed(retried) =
            failed(&earlier, FAILURE, POLICY, Timestamp(1000), Some(Timestamp(2000)))
        else {
            panic!("expected one attempt to remain")
        };
        assert_eq!(retried.retry_ms, 2000);
        let fresh = Attempts { error: "no".to_owned(), failing_since_ms: Some(5), ..Attempts::default() };
        assert_eq!(
            failed(&retried, FAILURE, POLICY, Timestamp(2000), Some(Timestamp(3000))),
            DeliveryOutcome::NextPeriod(fresh)
        );
    }

    #[test]
    fn second_crash_isolates_the_delivery_and_third_dead_letters_it() {
        let mut attempts = Attempts::default();
        for expected in [(false, false), (true, false), (true, true)] {
            attempts = running(&attempts);
            count_crash(&mut attempts);
            assert_eq!((is_crash_suspect(&attempts), attempts.is_dead_letter), expected);
        }
    }
}

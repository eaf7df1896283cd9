//! Decides what follows from the attempts of a delivery: a retry, a dead letter, or the next period. Pure.

use std::time::Duration;

use outpost_proto::{delivery::Attempts, id::Timestamp};

use crate::util::Backoff;

/// A delivery becomes a dead letter when this many crashes have interrupted it.
const MAX_CRASHES: u32 = 2;
/// The maximum length of a stored error, in bytes.
const MAX_ERROR: usize = 300;
/// Twenty attempts take about an hour.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(409_600));

/// The result of an attempt. The source must store the attempts in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    Delivered,
    /// The delivery is retried at `retry_ms`, or is a dead letter.
    Failed(Attempts),
    /// A periodic delivery has used up its attempts, and continues with its next period.
    NextPeriod(Attempts),
    /// The attempt did not reach the method, for this reason. It does not count.
    Postponed(Attempts, String),
}

/// Counts a crash if an earlier owner has left an attempt running.
pub(super) fn count_crash(attempts: &mut Attempts) {
    attempts.crashes += u32::from(std::mem::take(&mut attempts.is_running));
    if attempts.crashes >= MAX_CRASHES {
        attempts.is_dead_letter = true;
        "it was running during two crashes or forced cuts, and may have caused them".clone_into(&mut attempts.error);
    }
}

/// Counts the loss of the receiver's node as a crash. A first attempt is not counted, since the network may be to blame.
pub(super) fn count_lost_host(attempts: &mut Attempts) {
    attempts.crashes += u32::from(attempts.count > 0);
}

/// Returns the attempts as they are while one more runs.
pub(super) fn running(attempts: &Attempts) -> Attempts {
    Attempts { count: attempts.count + 1, is_running: true, ..attempts.clone() }
}

/// Returns the outcome of one more attempt that has failed. `next_period` is `None` unless the delivery is periodic.
pub(super) fn failed(
    earlier: &Attempts,
    error: &str,
    limit: u32,
    now: Timestamp,
    next_period: Option<Timestamp>,
) -> Outcome {
    let count = earlier.count + 1;
    let error = error[..error.floor_char_boundary(MAX_ERROR)].to_owned();
    let failing = Attempts { error, failing_since_ms: earlier.failing_since_ms.or(Some(now.0)), ..Attempts::default() };
    if count >= limit && next_period.is_some() {
        return Outcome::NextPeriod(failing);
    }
    let retry_ms = now.saturating_add(BACKOFF.delay(count)).min(next_period.unwrap_or(Timestamp::MAX)).0;
    Outcome::Failed(Attempts { count, crashes: earlier.crashes, is_dead_letter: count >= limit, retry_ms, ..failing })
}

/// Returns the time until the next attempt may start.
pub(super) fn time_to_retry(attempts: &Attempts, now: Timestamp) -> Duration {
    let left = Timestamp(attempts.retry_ms).saturating_duration_since(now);
    // Only a wrong clock can have set a later time.
    if left <= BACKOFF.delay(attempts.count) { left } else { Duration::ZERO }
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
            let Outcome::Failed(next) = failed(&attempts, "no", 20, now, None) else { panic!("it has no period") };
            attempts = next;
        }
        assert_eq!(attempts.count, 20);
        assert_eq!(now.0 / 60_000, 54);
    }

    #[test]
    fn periodic_delivery_keeps_its_pace_and_is_still_failing_in_its_next_period() {
        let earlier = Attempts { count: 18, failing_since_ms: Some(5), ..Attempts::default() };
        let Outcome::Failed(retried) = failed(&earlier, "no", 20, Timestamp(1000), Some(Timestamp(2000))) else {
            panic!("one is left")
        };
        assert_eq!(retried.retry_ms, 2000);
        let fresh = Attempts { error: "no".to_owned(), failing_since_ms: Some(5), ..Attempts::default() };
        assert_eq!(failed(&retried, "no", 20, Timestamp(2000), Some(Timestamp(3000))), Outcome::NextPeriod(fresh));
    }

    #[test]
    fn second_crash_makes_a_dead_letter() {
        let mut attempts = Attempts::default();
        for expected in [false, true] {
            count_crash(&mut attempts);
            attempts = running(&attempts);
            count_crash(&mut attempts);
            assert_eq!(attempts.is_dead_letter, expected);
        }
    }
}

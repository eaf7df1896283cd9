//! Spaces out attempts according to a rate. This module performs no I/O.
//!
//! This is the generic cell rate algorithm from ITU-T I.371, which behaves like a token bucket and has one number as
//! its state.

use std::time::Duration;

use crate::queue_options::Rate;

/// How late a claim can be without lowering a rate that has no burst.
const MAX_TOLERANCE: Duration = Duration::from_millis(50);
/// How much later than the others an attempt can reach a provider without exceeding a rate that has no burst.
const MAX_MARGIN: Duration = Duration::from_millis(400);
/// How far the clocks of two nodes can be apart.
const MAX_SKEW_US: u64 = 2_000_000;

/// The state of one rate limit. Times are in microseconds since the Unix epoch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pacer {
    interval_us: u64,
    /// How far an attempt can be ahead of its even spacing.
    tolerance_us: u64,
    /// Time at which the next attempt would start if attempts were spaced evenly.
    pub(crate) next_us: u64,
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1000)).unwrap_or(u64::MAX)
}

impl Pacer {
    pub(crate) fn new(rate: Rate, stored_us: u64, now_us: u64) -> Self {
        let interval;
        let tolerance;
        if let Some(burst) = rate.burst {
            interval = rate.period / rate.calls;
            tolerance = interval.saturating_mul(burst) - interval / 2;
        } else {
            // An attempt can start early by the tolerance, and another one can arrive late by the margin.
            tolerance = MAX_TOLERANCE.min(rate.period / 20);
            interval = rate.period.saturating_add(tolerance + MAX_MARGIN.min(rate.period / 10)) / rate.calls;
        }
        let interval_us = micros(interval).max(1);
        let tolerance_us = micros(tolerance);
        // This rate cannot have led to a later time, so that is left over from a slower one or from a wrong clock.
        let latest_us = now_us.saturating_add(interval_us).saturating_add(tolerance_us).saturating_add(MAX_SKEW_US);
        Self { interval_us, tolerance_us, next_us: if stored_us > latest_us { now_us } else { stored_us } }
    }

    /// Returns the earliest time at which the next attempt may start.
    pub(crate) fn opens_at_us(&self) -> u64 {
        self.next_us.saturating_sub(self.tolerance_us)
    }

    pub(crate) fn record_attempt(&mut self, now_us: u64) {
        self.next_us = self.next_us.max(now_us).saturating_add(self.interval_us).min(i64::MAX as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts attempts as early as possible, each time `late_ms` after they were allowed, and returns their times in ms.
    fn saturate(pacer: &mut Pacer, now_ms: u64, late_ms: u64, attempts: usize) -> Vec<u64> {
        let mut now_us = now_ms * 1000;
        let mut times = Vec::new();
        for _ in 0..attempts {
            if pacer.opens_at_us() > now_us {
                now_us = pacer.opens_at_us() + late_ms * 1000;
            }
            pacer.record_attempt(now_us);
            times.push(now_us / 1000);
        }
        times
    }

    #[test]
    fn burst_is_available_after_an_idle_period() {
        let mut pacer = Pacer::new(Rate::per_second(10).burst(3), 0, 0);
        assert_eq!(saturate(&mut pacer, 1000, 0, 5), [1000, 1000, 1000, 1050, 1150]);
        assert_eq!(saturate(&mut pacer, 9000, 0, 4), [9000, 9000, 9000, 9050]);
    }

    #[test]
    fn late_claims_do_not_lower_the_rate() {
        for (rate, last) in [(Rate::per_second(100), 11_441), (Rate::per_second(100).burst(1), 9988)] {
            assert_eq!(saturate(&mut Pacer::new(rate, 0, 0), 0, 3, 1000)[999], last);
        }
    }

    #[test]
    fn no_period_has_more_attempts_than_the_rate_and_its_burst() {
        let short = Rate::new(2, Duration::from_millis(100));
        for rate in [Rate::per_second(1), Rate::per_second(100), Rate::per_minute(7), short] {
            for rate in [rate, rate.burst(1), rate.burst(50)] {
                let allowed = (rate.calls + rate.burst.unwrap_or_default()) as usize;
                let mut pacer = Pacer::new(rate, 0, 0);
                let mut starts = saturate(&mut pacer, 0, 0, 3 * allowed);
                starts.extend(saturate(&mut pacer, 36_000_000, 0, 3 * allowed));
                let shortest = starts.windows(allowed + 1).map(|it| it[allowed] - it[0]).min().unwrap();
                assert!(u128::from(shortest) > rate.period.as_millis(), "{rate:?}: {shortest} ms");
            }
        }
    }

    #[test]
    fn state_of_a_slower_rate_does_not_hold_up_a_faster_one() {
        let mut hourly = Pacer::new(Rate::per_hour(1), 0, 0);
        hourly.record_attempt(0);
        assert_eq!(Pacer::new(Rate::per_hour(1), hourly.next_us, 5).next_us, hourly.next_us);
        assert_eq!(Pacer::new(Rate::per_second(1), hourly.next_us, 5).opens_at_us(), 0);
    }
}

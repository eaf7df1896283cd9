//! Spaces out calls according to a rate. This module performs no I/O.
//!
//! This is the generic cell rate algorithm from ITU-T I.371, which behaves like a token bucket.

use std::time::Duration;

use outpost_module::Rate;

/// Maximum delay of the first call after a start.
const MAX_FIRST_DELAY: Duration = Duration::from_secs(1);
/// How late a timer can be without lowering a rate that has no burst.
const TIMER_TOLERANCE: Duration = Duration::from_millis(50);

/// The state of one rate limit. Times are measured from an arbitrary, fixed point.
#[derive(Debug)]
pub(super) struct Pacer {
    interval: Duration,
    /// How far a call can be ahead of its even spacing.
    tolerance: Duration,
    /// Time at which the next call would start if calls were spaced evenly.
    next: Duration,
}

impl Pacer {
    /// Creates a pacer that assumes that a previous owner used up the burst at the time `started`.
    pub(super) fn new(rate: Rate, started: Duration) -> Self {
        let margin = rate.effective_margin();
        // There has to be some tolerance in both cases, or late timers would lower the rate.
        let interval;
        let tolerance;
        if let Some(burst_time) = rate.burst_time() {
            interval = rate.period / rate.calls;
            tolerance = burst_time - margin;
        } else {
            // A call can start early by the tolerance, and another one can arrive late by the margin.
            tolerance = TIMER_TOLERANCE.min(rate.period / 20);
            interval = rate.period.saturating_add(tolerance).saturating_add(margin) / rate.calls;
        }
        let interval = interval.max(Duration::from_nanos(1));
        let next = (started + interval.min(MAX_FIRST_DELAY)).saturating_add(tolerance);
        Self { interval, tolerance, next }
    }

    /// Returns the time until the next call may start.
    pub(super) fn delay(&self, now: Duration) -> Duration {
        self.next.saturating_sub(self.tolerance).saturating_sub(now)
    }

    pub(super) fn record_call(&mut self, now: Duration) {
        self.next = self.next.max(now).saturating_add(self.interval);
    }

    /// Returns `true` if the whole burst is available, so that earlier calls no longer matter.
    pub(super) fn is_idle(&self, now: Duration) -> bool {
        self.next <= now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts calls as early as possible, each time `lateness` after they were allowed, and returns their times in ms.
    fn saturate(pacer: &mut Pacer, mut now: Duration, lateness: Duration, calls: usize) -> Vec<u128> {
        let mut times = Vec::new();
        for _ in 0..calls {
            if !pacer.delay(now).is_zero() {
                now += pacer.delay(now) + lateness;
            }
            pacer.record_call(now);
            times.push(now.as_millis());
        }
        times
    }

    #[test]
    fn burst_is_only_available_after_an_idle_period() {
        let mut pacer = Pacer::new(Rate::per_second(10).burst(3), Duration::ZERO);
        assert_eq!(saturate(&mut pacer, Duration::ZERO, Duration::ZERO, 3), [100, 200, 300]);
        assert_eq!(saturate(&mut pacer, Duration::from_secs(5), Duration::ZERO, 5), [5000, 5000, 5100, 5200, 5300]);
    }

    #[test]
    fn burst_leaves_room_for_calls_that_arrive_late() {
        let mut pacer = Pacer::new(Rate::per_second(100).burst(10), Duration::ZERO);
        let starts = saturate(&mut pacer, Duration::from_secs(5), Duration::ZERO, 111);
        // Even if the first call takes 45 ms longer than the last one, they don't arrive within the same second.
        assert!(starts[110] >= starts[0] + 45 + 1000, "{starts:?}");
        assert!(starts[9] <= starts[0] + 50, "{starts:?}");
    }

    #[test]
    fn late_timers_do_not_lower_the_rate() {
        for (rate, last) in [(Rate::per_second(100), 11_503), (Rate::per_second(100).burst(10), 10_003)] {
            let mut pacer = Pacer::new(rate, Duration::ZERO);
            assert_eq!(saturate(&mut pacer, Duration::ZERO, Duration::from_millis(3), 1000)[999], last);
        }
    }

    #[test]
    fn no_period_exceeds_a_rate_without_a_burst() {
        let millis = Duration::from_millis;
        for (rate, shortest_ms) in [
            (Rate::per_second(1), 1100),
            (Rate::per_second(4), 1100),
            (Rate::per_second(100), 1100),
            (Rate::per_minute(5), 60_400),
            (Rate::new(2, millis(100)), 110),
            (Rate::per_second(5).margin(millis(400)), 1400),
        ] {
            let mut pacer = Pacer::new(rate, Duration::ZERO);
            let calls = rate.calls as usize;
            let mut starts = saturate(&mut pacer, Duration::ZERO, Duration::ZERO, 3 * calls);
            starts.extend(saturate(&mut pacer, Duration::from_secs(3600), Duration::ZERO, 3 * calls));
            let shortest = starts.windows(calls + 1).map(|it| it[calls] - it[0]).min();
            assert_eq!(shortest, Some(shortest_ms), "{rate:?}");
        }
    }
}

//! Spaces out calls according to a rate. This module performs no I/O.
//!
//! This is the generic cell rate algorithm from ITU-T I.371, which behaves like a token bucket.

use std::time::Duration;

use crate::module::Rate;

/// Maximum delay of the first call after a start.
const MAX_FIRST_DELAY: Duration = Duration::from_secs(1);
/// How much of the burst is held back, because calls take varying amounts of time to reach their method.
///
/// Without this margin, a full burst and a few slow calls before it would together exceed the limit.
const JITTER_MARGIN: Duration = Duration::from_millis(50);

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
        let interval = rate.interval();
        let burst_time = interval.saturating_mul(rate.burst_size() - 1);
        // Keep some tolerance in any case, or late timers would lower the rate.
        let tolerance = burst_time - JITTER_MARGIN.min(burst_time / 2);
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
        assert_eq!(saturate(&mut pacer, Duration::from_secs(5), Duration::ZERO, 5), [5000, 5000, 5050, 5150, 5250]);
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
        let mut pacer = Pacer::new(Rate::per_second(100), Duration::ZERO);
        assert_eq!(saturate(&mut pacer, Duration::ZERO, Duration::from_millis(3), 1000)[999], 10_003);
    }
}

//! Adaptive sampling of direct calls.
//!
//! Only sampled calls are timed. All other calls just decrement a thread-local counter.
//!
//! Each call is sampled with probability `1 / weight` and then counted `weight` times, which gives an unbiased estimate
//! regardless of call order (Horvitz and Thompson, 1952). The weight adapts to the thread's call rate. At low rates it
//! is 1, so the metrics are exact.
//!
//! A few hundred calls per second are always sampled on each thread, because Prometheus needs counters that keep
//! advancing between scrapes.

use std::{cell::Cell, time::Duration};

use tokio::time::Instant;

/// Target number of samples per thread in each [`WINDOW`].
const SAMPLES: u32 = 200;
const WINDOW: Duration = Duration::from_secs(1);
/// Maximum sample weight. After a burst, it takes roughly this many calls for the weight to drop again.
const MAX_WEIGHT: f64 = 2048.0;

thread_local! {
    /// Number of calls remaining until the next sample, including the sampled call.
    static LEFT: Cell<u32> = const { Cell::new(1) };
    static RATE: Cell<Option<SampleRate>> = const { Cell::new(None) };
}

/// Counts a call and returns `true` if it should be sampled, in which case the caller must call [`take`].
#[inline]
pub(crate) fn is_due() -> bool {
    LEFT.with(|left| {
        left.set(left.get().wrapping_sub(1));
        left.get() == 0
    })
}

/// Returns the weight of the most recent call, or 0 if it was not sampled.
pub(crate) fn take() -> u64 {
    if LEFT.get() != 0 {
        return 0;
    }
    let now = Instant::now();
    let sample_rate = RATE.get().unwrap_or(SampleRate { weight: 1, since: now, samples: 0 });
    let next = sample_rate.after_sample(now);
    RATE.set(Some(next));
    LEFT.set(next.gap(rand::random()));
    // This call was selected at the previous rate, so that is the weight it must be counted with.
    sample_rate.weight.into()
}

/// Pins the current thread's sample weight to the maximum.
///
/// This makes benchmarks reproducible under Valgrind, where the weight would otherwise depend on system load.
#[cfg(feature = "measure")]
pub fn force_max_sample_weight() {
    RATE.set(Some(SampleRate { weight: MAX_WEIGHT as u32, since: Instant::now() + WINDOW * 3600, samples: 0 }));
}

#[derive(Debug, Clone, Copy)]
struct SampleRate {
    weight: u32,
    since: Instant,
    samples: u32,
}

impl SampleRate {
    fn after_sample(self, now: Instant) -> Self {
        let samples = self.samples + 1;
        let elapsed = now.saturating_duration_since(self.since);
        if samples < SAMPLES && elapsed < WINDOW {
            return Self { samples, ..self };
        }
        // Extrapolate the number of calls per window from the samples taken so far.
        let calls = f64::from(samples * self.weight) * WINDOW.div_duration_f64(elapsed);
        // Raise the weight gradually, so that a short burst does not suppress sampling for a long time.
        let max = MAX_WEIGHT.min(f64::from(self.weight * 8));
        Self { weight: (calls / f64::from(SAMPLES)).clamp(1.0, max) as u32, since: now, samples: 0 }
    }

    /// Maps a uniform random number in `[0, 1)` to a geometrically distributed gap whose mean is the weight.
    fn gap(self, uniform: f64) -> u32 {
        ((1.0 - uniform).log(1.0 - 1.0 / f64::from(self.weight)) as u32).saturating_add(1)
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    /// Simulates alternating calls to two methods. Returns the number of samples and the estimated count per method.
    fn estimate(calls: u32, rate: u32) -> (u32, [u32; 2]) {
        let started_at = Instant::now();
        let mut random = StdRng::seed_from_u64(1);
        let mut sample_rate = SampleRate { weight: 1, since: started_at, samples: 0 };
        let mut call = 0;
        let mut samples = 0;
        let mut counts = [0; 2];
        while call < calls {
            counts[call as usize % 2] += sample_rate.weight;
            sample_rate = sample_rate.after_sample(started_at + WINDOW * call / rate);
            call += sample_rate.gap(random.random());
            samples += 1;
        }
        (samples, counts)
    }

    #[test]
    fn low_rates_are_exact() {
        assert_eq!(estimate(10_000, 200), (10_000, [5000; 2]));
    }

    #[test]
    fn high_rates_are_estimated_from_few_samples() {
        let (samples, counts) = estimate(6_000_000, 100_000);
        assert!(samples < 14_000, "{samples}");
        assert!(counts.iter().all(|count| count.abs_diff(3_000_000) < 150_000), "{counts:?}");
    }
}

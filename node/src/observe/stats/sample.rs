//! Chooses the direct calls that are timed. The others only count down.
//!
//! Each call of a thread is chosen with probability `1 / weight`, and then counts `weight` times. This estimate has no bias
//! (D. Horvitz and D. Thompson, 1952), whatever the order of the calls. The weight follows the thread's rate of calls. It is
//! 1 at low rates, so the figures are exact there.

use std::{cell::Cell, time::Duration};

use tokio::time::Instant;

/// The samples that a thread aims at in each [`WINDOW`].
const SAMPLES: u32 = 200;
const WINDOW: Duration = Duration::from_secs(1);
/// The highest weight. After a burst, about this many calls pass before the weight falls again.
const MAX_WEIGHT: f64 = 2048.0;

thread_local! {
    /// The calls until the next sample, with that one.
    static LEFT: Cell<u32> = const { Cell::new(1) };
    static PACE: Cell<Option<Pace>> = const { Cell::new(None) };
}

/// Counts a call, and returns whether it is chosen. Then [`take`] must follow.
#[inline]
pub(crate) fn is_due() -> bool {
    LEFT.with(|left| {
        left.set(left.get().wrapping_sub(1));
        left.get() == 0
    })
}

/// Returns the number of calls that the last one stands for: 0 unless it was chosen.
pub(crate) fn take() -> u64 {
    if LEFT.get() != 0 {
        return 0;
    }
    let now = Instant::now();
    let pace = PACE.get().unwrap_or(Pace { weight: 1, since: now, samples: 0 });
    let next = pace.after_sample(now);
    PACE.set(Some(next));
    LEFT.set(next.gap(rand::random()));
    pace.weight.into()
}

/// Gives this thread the weight of its full speed. Under Valgrind, the weight would depend on the machine's load.
#[cfg(feature = "measure")]
pub fn sample_as_at_full_speed() {
    PACE.set(Some(Pace { weight: MAX_WEIGHT as u32, since: Instant::now() + WINDOW * 3600, samples: 0 }));
}

#[derive(Debug, Clone, Copy)]
struct Pace {
    weight: u32,
    since: Instant,
    samples: u32,
}

impl Pace {
    fn after_sample(self, now: Instant) -> Self {
        let samples = self.samples + 1;
        let elapsed = now.saturating_duration_since(self.since);
        if samples < SAMPLES && elapsed < WINDOW {
            return Self { samples, ..self };
        }
        let calls = f64::from(samples * self.weight) * WINDOW.div_duration_f64(elapsed);
        // A short burst must not blind the thread for long, so the weight rises in steps.
        let max = MAX_WEIGHT.min(f64::from(self.weight * 8));
        Self { weight: (calls / f64::from(SAMPLES)).clamp(1.0, max) as u32, since: now, samples: 0 }
    }

    /// Turns a uniform number from 0 to 1 into a gap of the geometric distribution whose mean is the weight.
    fn gap(self, uniform: f64) -> u32 {
        ((1.0 - uniform).log(1.0 - 1.0 / f64::from(self.weight)) as u32).saturating_add(1)
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    /// Returns the samples, and the estimates of two methods that take turns.
    fn estimate(calls: u32, rate: u32) -> (u32, [u32; 2]) {
        let began = Instant::now();
        let mut random = StdRng::seed_from_u64(1);
        let mut pace = Pace { weight: 1, since: began, samples: 0 };
        let mut call = 0;
        let mut samples = 0;
        let mut counts = [0; 2];
        while call < calls {
            counts[call as usize % 2] += pace.weight;
            pace = pace.after_sample(began + WINDOW * call / rate);
            call += pace.gap(random.random());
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

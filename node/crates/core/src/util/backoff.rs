//! Exponential backoff for retries.

use std::time::Duration;

/// An exponential backoff policy. The delay doubles with each consecutive failure, up to a maximum.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    first: Duration,
    max: Duration,
}

impl Backoff {
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max }
    }

    /// Returns the delay after `failures` consecutive failures. A value of 0 is treated as 1.
    pub fn delay(self, failures: u32) -> Duration {
        let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
        self.first.saturating_mul(factor).min(self.max)
    }

    /// Returns [`Backoff::delay`] with ±20% jitter, as in gRPC's connection backoff protocol.
    ///
    /// The jitter prevents callers that failed at the same time from retrying in lockstep.
    pub fn jittered(self, failures: u32) -> Duration {
        self.delay(failures).mul_f64(rand::random_range(0.8..1.2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_its_limit() {
        let backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        assert_eq!([0, 1, 2, 3, 4, u32::MAX].map(|failures| backoff.delay(failures).as_secs()), [1, 1, 2, 4, 5, 5]);
    }
}

//! Defines [`Backoff`], the delay before a retry.

use std::time::Duration;

/// Exponential backoff: the delay doubles with each failure in a row, up to a limit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Backoff {
    first: Duration,
    max: Duration,
}

impl Backoff {
    pub(crate) const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max }
    }

    /// Returns the delay after this many failures in a row. Zero failures count as one.
    pub(crate) fn delay(self, failures: u32) -> Duration {
        let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
        self.first.saturating_mul(factor).min(self.max)
    }

    /// Returns [`Backoff::delay`] plus or minus 20%, as in gRPC's connection backoff protocol. So callers that failed
    /// together do not retry together.
    pub(crate) fn jittered(self, failures: u32) -> Duration {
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

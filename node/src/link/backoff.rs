//! Spaces the tries of something that keeps failing.

use std::time::Duration;

const FIRST_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Returns the pause after this many failures in a row, at least 1. The pause grows with them. It is also random, so
/// that callers that lost their answers together do not return together.
pub(crate) fn pause(failures: u32) -> Duration {
    let pause = FIRST_PAUSE.saturating_mul(1 << failures.saturating_sub(1).min(16)).min(MAX_PAUSE);
    pause.mul_f64(0.8 + rand::random::<f64>() * 0.4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_has_a_bound() {
        assert!(pause(u32::MAX) <= MAX_PAUSE.mul_f64(1.2));
    }
}

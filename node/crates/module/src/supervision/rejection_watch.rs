//! Detects sustained call rejections from periodic samples of a counter. This module performs no I/O.

use std::time::Duration;

use super::escalation::Tick;

/// Minimum duration of a burst of rejections before it is reported.
const MIN_DURATION: Duration = Duration::from_secs(3);
/// Quiet period after which a burst is considered over.
const QUIET: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub struct RejectionWatch {
    count: u64,
    /// Times of the first and most recent samples in the current burst.
    burst: Option<(Tick, Tick)>,
}

impl RejectionWatch {
    /// Records the cumulative rejection count. Returns `true` if rejections have persisted long enough to be reported.
    pub fn sample(&mut self, now: Tick, count: u64) -> bool {
        self.burst.take_if(|(_, last)| now - *last >= QUIET);
        if count != self.count {
            self.count = count;
            self.burst = Some((self.burst.map_or(now, |(first, _)| first), now));
        }
        self.burst.is_some_and(|(first, last)| last - first >= MIN_DURATION)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds in one sample per second and returns the seconds at which rejections were reported.
    fn reported(counts: &[u64]) -> Vec<u64> {
        let mut watch = RejectionWatch::default();
        let mut seconds = Vec::new();
        for (second, count) in (0..).zip(counts) {
            if watch.sample(Duration::from_secs(second), *count) {
                seconds.push(second);
            }
        }
        seconds
    }

    #[test]
    fn only_sustained_rejections_are_reported() {
        assert_eq!(reported(&[0, 500, 900, 900, 900, 950, 990, 990]), [0; 0]);
        assert_eq!(reported(&[0, 1, 2, 3, 4, 4, 4, 5]), [4, 5]);
    }
}

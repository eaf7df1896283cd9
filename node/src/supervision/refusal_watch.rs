//! Judges from samples of a counter whether a module keeps refusing calls. Pure.

use std::time::Duration;

use super::escalation::Tick;

/// Refusals must continue for this long. A shorter burst is only history.
const MIN_DURATION: Duration = Duration::from_secs(3);
/// A burst ends after this time without a refusal.
const QUIET: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct RefusalWatch {
    count: u64,
    /// The times of the first and the last sample of the present burst.
    burst: Option<(Tick, Tick)>,
}

impl RefusalWatch {
    /// Takes the number of all refusals so far. Returns whether operators should hear of them.
    pub(crate) fn sample(&mut self, now: Tick, count: u64) -> bool {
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

    /// Takes a sample each second, and returns the seconds with a report.
    fn reported(counts: &[u64]) -> Vec<u64> {
        let mut watch = RefusalWatch::default();
        let mut seconds = Vec::new();
        for (second, count) in (0..).zip(counts) {
            if watch.sample(Duration::from_secs(second), *count) {
                seconds.push(second);
            }
        }
        seconds
    }

    #[test]
    fn only_lasting_refusals_are_reported() {
        assert_eq!(reported(&[0, 500, 900, 900, 900, 950, 990, 990]), [0; 0]);
        assert_eq!(reported(&[0, 1, 2, 3, 4, 4, 4, 5]), [4, 5]);
    }
}

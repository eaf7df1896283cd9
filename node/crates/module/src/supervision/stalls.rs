//! Detects stalls, which are polls that block a thread for too long. This module performs no I/O.
//!
//! Time is measured in samples rather than by the clock, so that no module is blamed when the whole process is
//! suspended.

use std::time::Duration;

use indexmap::IndexMap;
use outpost_call::context::marks::{LongPoll, PollSite};

pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// How long to remember a poll after it was last seen, in samples. A poll can disappear temporarily while it calls into
/// another module.
const REMEMBERED: u64 = 200;

/// A poll that is currently blocking its thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stall {
    pub site: PollSite,
    pub held: Duration,
    /// The portion of `held` that was already reported by earlier samples.
    pub reported: Duration,
}

#[derive(Debug)]
pub struct StallDetector {
    threshold: Duration,
    /// Maps each known stall to the sample in which it was last seen.
    known: IndexMap<LongPoll, u64>,
    /// The last sample in which the shared workers made progress.
    moved_at: u64,
    /// Each shared worker's total busy time, along with the sample in which that value was first seen.
    workers: Vec<(Option<Duration>, u64)>,
}

impl StallDetector {
    pub fn new(threshold: Duration) -> Self {
        Self { threshold, known: IndexMap::new(), moved_at: 0, workers: Vec::new() }
    }

    /// Returns a lower bound, as a sample number, on the start of any poll that is still running on a shared worker.
    ///
    /// Any older poll must be running on another thread, for example inside `block_in_place`. `worked` contains each
    /// worker's total busy time, or `None` if the worker is parked.
    pub fn horizon(&mut self, sample: u64, worked: Vec<Option<Duration>>) -> u64 {
        self.workers.resize(worked.len(), (None, sample));
        for (known, worked) in self.workers.iter_mut().zip(worked) {
            if worked.is_none() || worked != known.0 {
                *known = (worked, sample);
            }
        }
        // Allow one sample of slack, because the marks and the worker metrics are not read atomically.
        self.workers.iter().map(|(_, since)| since.saturating_sub(1)).min().unwrap_or_default()
    }

    /// Processes a sample and returns the polls that have exceeded the stall threshold.
    pub fn detect(&mut self, sample: u64, polls: Vec<LongPoll>) -> Vec<Stall> {
        self.known.retain(|_, seen| sample - *seen <= REMEMBERED);
        let mut stalls = Vec::new();
        for hold in polls {
            let held = time(sample - hold.since);
            if held >= self.threshold {
                let reported = self.known.insert(hold, sample).map_or(Duration::ZERO, |seen| time(seen - hold.since));
                stalls.push(Stall { site: hold.site, held, reported });
            }
        }
        stalls
    }

    /// Returns how long the shared workers have gone without making progress. `moved` indicates whether any worker has
    /// made progress since the previous sample.
    pub fn time_without_progress(&mut self, sample: u64, moved: bool) -> Duration {
        if moved {
            self.moved_at = sample;
        }
        time(sample - self.moved_at)
    }
}

fn time(samples: u64) -> Duration {
    SAMPLE_INTERVAL * u32::try_from(samples).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stall_time_is_not_counted_twice() {
        let mut stalls = StallDetector::new(time(5));
        let site = PollSite::new();
        let hold = LongPoll { site, thread: 1, since: 10 };
        assert_eq!(stalls.detect(14, vec![hold]), []);
        assert_eq!(stalls.detect(15, vec![hold]), [Stall { site, held: time(5), reported: time(0) }]);
        assert_eq!(stalls.detect(16, vec![]), []);
        let seen = stalls.detect(17, vec![hold, LongPoll { thread: 2, ..hold }]);
        assert_eq!(seen, [time(5), time(0)].map(|reported| Stall { site, held: time(7), reported }));
    }
}

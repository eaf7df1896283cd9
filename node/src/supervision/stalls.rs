//! Finds stalls in the samples of threads: polls that hold a thread for too long. Pure.
//!
//! Time is counted in samples. So a process that was stopped as a whole blames no module.

use std::{collections::BTreeMap, time::Duration};

use crate::context::marks::{Hold, Site};

pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// The samples for which a poll is remembered without being seen. Its calls of other modules hide it.
const REMEMBERED: u64 = 200;

/// A poll that holds its thread now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stall {
    pub(crate) site: Site,
    pub(crate) held: Duration,
    /// The part of `held` that earlier samples have reported.
    pub(crate) reported: Duration,
}

#[derive(Debug)]
pub(crate) struct Stalls {
    threshold: Duration,
    /// The stalls, each with the last sample that has seen it.
    known: BTreeMap<Hold, u64>,
    /// The last sample at which the shared workers had moved on.
    moved_at: u64,
    /// The time that each shared worker has worked, with the first sample that has seen that value.
    workers: Vec<(Option<Duration>, u64)>,
}

impl Stalls {
    pub(crate) fn new(threshold: Duration) -> Self {
        Self { threshold, known: BTreeMap::new(), moved_at: 0, workers: Vec::new() }
    }

    /// Returns the first sample at which a poll can have begun that still holds a shared worker. An older poll runs on some
    /// other thread, as in `block_in_place`. `worked` has the time that each worker has worked, or `None` if it sleeps.
    pub(crate) fn horizon(&mut self, sample: u64, worked: Vec<Option<Duration>>) -> u64 {
        self.workers.resize(worked.len(), (None, sample));
        for (known, worked) in self.workers.iter_mut().zip(worked) {
            if worked.is_none() || worked != known.0 {
                *known = (worked, sample);
            }
        }
        // The marks and the workers are not read at the same instant.
        self.workers.iter().map(|(_, since)| since.saturating_sub(1)).min().unwrap_or_default()
    }

    /// Returns the stalls of a sample.
    pub(crate) fn look(&mut self, sample: u64, holds: Vec<Hold>) -> Vec<Stall> {
        self.known.retain(|_, seen| sample - *seen <= REMEMBERED);
        let mut stalls = Vec::new();
        for hold in holds {
            let held = time(sample - hold.since);
            if held >= self.threshold {
                let reported = self.known.insert(hold, sample).map_or(Duration::ZERO, |seen| time(seen - hold.since));
                stalls.push(Stall { site: hold.site, held, reported });
            }
        }
        stalls
    }

    /// Returns for how long no shared worker has begun anything. `moved` says whether one has since the last sample.
    pub(crate) fn standstill(&mut self, sample: u64, moved: bool) -> Duration {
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
    fn stall_is_new_once_and_its_time_counts_once() {
        let mut stalls = Stalls::new(time(5));
        let site = Site::new();
        let hold = Hold { site, thread: 1, since: 10 };
        assert_eq!(stalls.look(14, vec![hold]), []);
        assert_eq!(stalls.look(15, vec![hold]), [Stall { site, held: time(5), reported: time(0) }]);
        assert_eq!(stalls.look(16, vec![]), []);
        let seen = stalls.look(17, vec![hold, Hold { thread: 2, ..hold }]);
        assert_eq!(seen, [time(5), time(0)].map(|reported| Stall { site, held: time(7), reported }));
    }
}

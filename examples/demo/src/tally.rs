//! Call statistics for the load generator.
//!
//! The current time is always passed in as an argument, which keeps the tests deterministic.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use tokio::time::Instant;

/// Length of the sliding window used for the call rate and latency percentiles.
const WINDOW: Duration = Duration::from_secs(5);
/// Latency at which a call is counted as delayed.
const DELAY_THRESHOLD: Duration = Duration::from_millis(500);

/// The outcome of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallOutcome {
    /// The module returned a response.
    Responded,
    /// The call failed before the module executed it.
    NotExecuted,
    /// The call failed, but the module may have executed it.
    Unknown,
}

/// Cumulative counts of calls, by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CallCounts {
    pub(crate) orders: u64,
    /// Number of orders that were rejected because the cart was lost in a crash.
    pub(crate) lost_carts: u64,
    pub(crate) responded: u64,
    /// Number of calls that received a response, but took at least half a second.
    pub(crate) delayed: u64,
    pub(crate) not_executed: u64,
    pub(crate) unknown: u64,
}

impl CallCounts {
    pub(crate) fn calls(self) -> u64 {
        self.responded + self.failed()
    }

    pub(crate) fn failed(self) -> u64 {
        self.not_executed + self.unknown
    }

    /// Returns the total number of failed calls and lost carts, which should be zero unless a node has crashed.
    pub(crate) fn losses(self) -> u64 {
        self.failed() + self.lost_carts
    }

    /// Returns the increase in each count since an earlier snapshot.
    pub(crate) fn since(self, earlier: Self) -> Self {
        Self {
            orders: self.orders - earlier.orders,
            lost_carts: self.lost_carts - earlier.lost_carts,
            responded: self.responded - earlier.responded,
            delayed: self.delayed - earlier.delayed,
            not_executed: self.not_executed - earlier.not_executed,
            unknown: self.unknown - earlier.unknown,
        }
    }
}

/// The recent rate and latency of calls that received a response.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RecentStats {
    /// Responses per second.
    pub(crate) rate: u64,
    pub(crate) p50: Duration,
    pub(crate) p99: Duration,
}

/// Tracks in-flight calls and records their outcomes.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    counts: CallCounts,
    next: u64,
    in_flight: BTreeSet<u64>,
    /// Completion time and latency of each response in the sliding window, oldest first.
    recent: VecDeque<(Instant, Duration)>,
}

impl Tally {
    /// Records the start of a call and returns its sequence number.
    pub(crate) fn begin(&mut self) -> u64 {
        self.next += 1;
        self.in_flight.insert(self.next);
        self.next
    }

    pub(crate) fn end(&mut self, call: u64, now: Instant, took: Duration, outcome: CallOutcome) {
        self.in_flight.remove(&call);
        match outcome {
            CallOutcome::Responded => {
                self.counts.responded += 1;
                self.counts.delayed += u64::from(took >= DELAY_THRESHOLD);
                self.recent.push_back((now, took));
                self.evict_old_samples(now);
            }
            CallOutcome::NotExecuted => self.counts.not_executed += 1,
            CallOutcome::Unknown => self.counts.unknown += 1,
        }
    }

    pub(crate) fn order_placed(&mut self) {
        self.counts.orders += 1;
    }

    pub(crate) fn cart_lost(&mut self) {
        self.counts.lost_carts += 1;
    }

    pub(crate) fn counts(&self) -> CallCounts {
        self.counts
    }

    /// Returns the sequence number of the most recently started call.
    pub(crate) fn newest(&self) -> u64 {
        self.next
    }

    /// Returns `true` if all calls up to and including the given sequence number have completed.
    pub(crate) fn completed_up_to(&self, newest: u64) -> bool {
        self.in_flight.first().is_none_or(|oldest| *oldest > newest)
    }

    pub(crate) fn recent_stats(&mut self, now: Instant) -> RecentStats {
        self.evict_old_samples(now);
        let mut took: Vec<Duration> = self.recent.iter().map(|(_, took)| *took).collect();
        took.sort_unstable();
        let percentile = |percent: usize| took.get(took.len() * percent / 100).copied().unwrap_or_default();
        // The window is not full yet just after startup, so divide by the time that the samples actually span.
        let oldest = self.recent.front().map_or(now, |(at, _)| *at);
        let seconds = now.saturating_duration_since(oldest).as_secs_f64().max(1.0);
        RecentStats { rate: (took.len() as f64 / seconds).round() as u64, p50: percentile(50), p99: percentile(99) }
    }

    fn evict_old_samples(&mut self, now: Instant) {
        while self.recent.front().is_some_and(|(at, _)| now.saturating_duration_since(*at) > WINDOW) {
            self.recent.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn counts_calls_by_outcome() {
        let mut tally = Tally::default();
        let now = Instant::now();
        let ends =
            [(MS, CallOutcome::Responded), (DELAY_THRESHOLD, CallOutcome::Responded), (MS, CallOutcome::NotExecuted)];
        for (took, outcome) in ends {
            let call = tally.begin();
            tally.end(call, now, took, outcome);
        }
        let before = tally.counts();
        assert_eq!(before, CallCounts { responded: 2, delayed: 1, not_executed: 1, ..CallCounts::default() });
        let call = tally.begin();
        tally.end(call, now, MS, CallOutcome::Unknown);
        assert_eq!(tally.counts().since(before), CallCounts { unknown: 1, ..CallCounts::default() });
        assert_eq!((tally.counts().calls(), tally.counts().failed()), (4, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn rate_and_latency_use_a_sliding_window() {
        let mut tally = Tally::default();
        let start = Instant::now();
        for number in 1..=100 {
            let call = tally.begin();
            tally.end(call, start, MS * number, CallOutcome::Responded);
        }
        assert_eq!(tally.recent_stats(start), RecentStats { rate: 100, p50: MS * 51, p99: MS * 100 });
        assert_eq!(tally.recent_stats(start + MS * 2000).rate, 50);
        assert_eq!(tally.recent_stats(start + WINDOW + MS), RecentStats::default());
    }

    #[test]
    fn completion_requires_all_earlier_calls() {
        let mut tally = Tally::default();
        let first = tally.begin();
        let second = tally.begin();
        let newest = tally.newest();
        let later = tally.begin();
        tally.in_flight.remove(&second);
        assert!(!tally.completed_up_to(newest));
        tally.in_flight.remove(&first);
        assert!(tally.completed_up_to(newest) && !tally.completed_up_to(later));
    }
}

//! Counts the buyers' calls by their outcome. Pure: the time is an argument.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use tokio::time::Instant;

/// The period that the rate and the percentiles cover.
const WINDOW: Duration = Duration::from_secs(5);
/// The duration from which a call counts as one that waited for its module.
const WAITED: Duration = Duration::from_millis(500);

/// The outcome of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The module answered.
    Responded,
    /// The call failed, and the module has not run.
    NotExecuted,
    /// The call failed, and the module may have run.
    Unknown,
}

/// Calls by their outcome, since the start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) orders: u64,
    /// Orders that were refused because a crash had emptied the cart.
    pub(crate) lost_carts: u64,
    pub(crate) responded: u64,
    /// Answered calls that took half a second or longer.
    pub(crate) waited: u64,
    pub(crate) not_executed: u64,
    pub(crate) unknown: u64,
}

impl Counts {
    pub(crate) fn calls(self) -> u64 {
        self.responded + self.failed()
    }

    pub(crate) fn failed(self) -> u64 {
        self.not_executed + self.unknown
    }

    /// Returns the number of failed calls and lost carts. Only a crash may cause any.
    pub(crate) fn harm(self) -> u64 {
        self.failed() + self.lost_carts
    }

    /// Returns the difference to an earlier count.
    pub(crate) fn since(self, earlier: Self) -> Self {
        Self {
            orders: self.orders - earlier.orders,
            lost_carts: self.lost_carts - earlier.lost_carts,
            responded: self.responded - earlier.responded,
            waited: self.waited - earlier.waited,
            not_executed: self.not_executed - earlier.not_executed,
            unknown: self.unknown - earlier.unknown,
        }
    }
}

/// The current rate and latency of answered calls.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Pace {
    /// Answered calls a second.
    pub(crate) rate: u64,
    pub(crate) p50: Duration,
    pub(crate) p99: Duration,
}

/// Tracks every call from its begin to its end.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    counts: Counts,
    next: u64,
    under_way: BTreeSet<u64>,
    /// The time and the duration of the last answered calls.
    recent: VecDeque<(Instant, Duration)>,
}

impl Tally {
    /// Records the begin of a call, and returns its number.
    pub(crate) fn begin(&mut self) -> u64 {
        self.next += 1;
        self.under_way.insert(self.next);
        self.next
    }

    pub(crate) fn end(&mut self, call: u64, now: Instant, took: Duration, outcome: Outcome) {
        self.under_way.remove(&call);
        match outcome {
            Outcome::Responded => {
                self.counts.responded += 1;
                self.counts.waited += u64::from(took >= WAITED);
                self.recent.push_back((now, took));
                self.forget(now);
            }
            Outcome::NotExecuted => self.counts.not_executed += 1,
            Outcome::Unknown => self.counts.unknown += 1,
        }
    }

    pub(crate) fn order_placed(&mut self) {
        self.counts.orders += 1;
    }

    pub(crate) fn cart_lost(&mut self) {
        self.counts.lost_carts += 1;
    }

    pub(crate) fn counts(&self) -> Counts {
        self.counts
    }

    /// Returns the number of the newest call.
    pub(crate) fn newest(&self) -> u64 {
        self.next
    }

    /// Returns whether this call and all earlier ones have ended.
    pub(crate) fn have_ended(&self, newest: u64) -> bool {
        self.under_way.first().is_none_or(|oldest| *oldest > newest)
    }

    pub(crate) fn pace(&mut self, now: Instant) -> Pace {
        self.forget(now);
        let mut took: Vec<Duration> = self.recent.iter().map(|(_, took)| *took).collect();
        took.sort_unstable();
        let percentile = |percent: usize| took.get(took.len() * percent / 100).copied().unwrap_or_default();
        // Shortly after the start, the period is shorter than five seconds.
        let oldest = self.recent.front().map_or(now, |(at, _)| *at);
        let seconds = now.saturating_duration_since(oldest).as_secs_f64().max(1.0);
        Pace { rate: (took.len() as f64 / seconds).round() as u64, p50: percentile(50), p99: percentile(99) }
    }

    fn forget(&mut self, now: Instant) {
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
    async fn calls_are_counted_by_their_outcome() {
        let mut tally = Tally::default();
        let now = Instant::now();
        let ends = [(MS, Outcome::Responded), (WAITED, Outcome::Responded), (MS, Outcome::NotExecuted)];
        for (took, outcome) in ends {
            let call = tally.begin();
            tally.end(call, now, took, outcome);
        }
        let before = tally.counts();
        assert_eq!(before, Counts { responded: 2, waited: 1, not_executed: 1, ..Counts::default() });
        let call = tally.begin();
        tally.end(call, now, MS, Outcome::Unknown);
        assert_eq!(tally.counts().since(before), Counts { unknown: 1, ..Counts::default() });
        assert_eq!((tally.counts().calls(), tally.counts().failed()), (4, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn rate_and_latency_cover_only_the_last_seconds() {
        let mut tally = Tally::default();
        let start = Instant::now();
        for number in 1..=100 {
            let call = tally.begin();
            tally.end(call, start, MS * number, Outcome::Responded);
        }
        assert_eq!(tally.pace(start), Pace { rate: 100, p50: MS * 51, p99: MS * 100 });
        assert_eq!(tally.pace(start + MS * 2000).rate, 50);
        assert_eq!(tally.pace(start + WINDOW + MS), Pace::default());
    }

    #[test]
    fn have_ended_waits_for_every_earlier_call() {
        let mut tally = Tally::default();
        let first = tally.begin();
        let second = tally.begin();
        let newest = tally.newest();
        let later = tally.begin();
        tally.under_way.remove(&second);
        assert!(!tally.have_ended(newest));
        tally.under_way.remove(&first);
        assert!(tally.have_ended(newest) && !tally.have_ended(later));
    }
}

//! Decides whether calls to a method run inline on the task of their connection.
//!
//! Inlining saves spawning a task and often avoids waking another thread. However, the connection cannot read or write
//! while an inline call is running. A method is therefore only inlined after a series of fast calls, and is demoted
//! again if its calls become slow.
//!
//! ```text
//! spawned ─ enough fast calls ─▶ probation ─ as many again ─▶ trusted
//!    ▲                             │  ▲                          │
//!    └───── slow (stopwatch) ──────┘  └──── slow (wall clock) ───┘
//! ```
//!
//! Wall-clock time includes any time that the thread spent waiting for a CPU. The stopwatch excludes that time but
//! costs two system calls, so it is skipped for methods that have reached the trusted state.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use tokio::time::Instant;

use super::stopwatch::Stopwatch;

/// A single call that exceeds the limit by this factor demotes the method immediately.
const VERY_SLOW_FACTOR: u32 = 10;
/// Number of fast calls required before a method is first inlined.
const WARMUP_CALLS: u64 = 16;
/// Number of fast calls required to make up for a slow call that took as long as the limit. The penalty scales with the
/// call's duration.
///
/// Amortized over all calls, this keeps the delay caused by slow calls below 1% of the limit per call.
const PENALTY: u64 = 128;

/// Tracks whether a method is fast enough to run inline. Shared by all connections on this node.
#[derive(Debug)]
pub struct InlineTracker {
    /// A call is considered slow if its first poll takes at least this long. Two consecutive slow calls demote the
    /// method.
    limit: Duration,
    /// Number of fast calls remaining before the method is inlined.
    until_inline: AtomicU64,
    /// Number of fast inline calls remaining before the method is trusted.
    until_trusted: AtomicU64,
    /// Whether the previous call was slow.
    last_was_slow: AtomicBool,
}

impl InlineTracker {
    /// Creates a tracker for a method that has not been called yet. `limit` must be nonzero.
    pub fn new(limit: Duration) -> Self {
        Self {
            limit,
            until_inline: AtomicU64::new(WARMUP_CALLS),
            until_trusted: AtomicU64::new(WARMUP_CALLS),
            last_was_slow: AtomicBool::new(false),
        }
    }

    #[inline]
    pub fn runs_inline(&self) -> bool {
        self.until_inline.load(Relaxed) == 0
    }

    /// Wraps a call so that the duration of its first poll is recorded.
    pub fn around<F: Future + Unpin>(self: Arc<Self>, mut call: F) -> impl Future<Output = F::Output> {
        let mut first = Some(self);
        poll_fn(move |cx| match first.take() {
            Some(method) => method.watch(|| call.poll_unpin(cx)),
            None => call.poll_unpin(cx),
        })
    }

    /// Runs the first poll of a call and records its duration.
    #[inline]
    pub fn watch<T>(&self, poll: impl FnOnce() -> T) -> T {
        let started_at = Instant::now();
        let stopwatch = if self.is_trusted() { None } else { Some(Stopwatch::start(started_at)) };
        let polled = poll();
        let elapsed = started_at.elapsed();
        match stopwatch {
            // Busy time never exceeds wall-clock time, so the stopwatch only has to be read if the call appears slow.
            Some(stopwatch) => self.record(if elapsed < self.limit { elapsed } else { stopwatch.busy_time() }),
            // The thread may just have been waiting for a CPU, so don't demote the method yet. Probation makes the
            // following calls use the stopwatch.
            None if elapsed >= self.limit => self.start_probation(elapsed),
            // Fast calls to a trusted method avoid writing to shared state, so threads do not contend on it.
            None => {}
        }
        polled
    }

    #[inline]
    fn is_trusted(&self) -> bool {
        self.until_trusted.load(Relaxed) == 0 && self.runs_inline()
    }

    #[cold]
    fn start_probation(&self, took: Duration) {
        self.until_trusted.fetch_max(self.penalty(took), Relaxed);
    }

    fn record(&self, took: Duration) {
        let is_slow = took >= self.limit;
        let last_was_slow = self.last_was_slow.swap(is_slow, Relaxed);
        if !is_slow {
            if !count_down(&self.until_inline) {
                count_down(&self.until_trusted);
            }
        } else if last_was_slow || took / VERY_SLOW_FACTOR >= self.limit {
            self.until_inline.fetch_max(self.penalty(took), Relaxed);
            self.start_probation(took);
        }
    }

    fn penalty(&self, took: Duration) -> u64 {
        let times = u64::try_from(took.as_nanos() / self.limit.as_nanos()).unwrap_or(u64::MAX);
        times.saturating_mul(PENALTY)
    }
}

/// Decrements the counter. Returns `false` if it was already zero.
fn count_down(calls: &AtomicU64) -> bool {
    calls.try_update(Relaxed, Relaxed, |calls| calls.checked_sub(1)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOW: Duration = Duration::from_micros(100);

    /// Records fast calls until the method is inlined, and returns how many were needed.
    fn warm_up(method: &InlineTracker) -> u64 {
        (0..).take_while(|_| !method.runs_inline()).map(|_| method.record(Duration::ZERO)).count() as u64
    }

    #[test]
    fn method_is_inlined_then_demoted_by_two_consecutive_slow_calls() {
        let method = InlineTracker::new(SLOW);
        assert_eq!(warm_up(&method), WARMUP_CALLS);
        for (times, runs_inline) in [(2, true), (0, true), (2, true), (2, false)] {
            method.record(times * SLOW);
            assert_eq!(method.runs_inline(), runs_inline);
        }
        assert_eq!(warm_up(&method), 2 * PENALTY);
        method.record(VERY_SLOW_FACTOR * SLOW);
        assert_eq!(warm_up(&method), 10 * PENALTY, "a single very slow call should demote the method");
    }

    #[test]
    fn trusted_method_is_demoted_by_the_second_blocking_call() {
        // Use a generous limit so that an empty call is never considered slow on a busy machine.
        let limit = Duration::from_millis(20);
        let method = InlineTracker::new(limit);
        while !method.is_trusted() {
            method.watch(|| ());
        }
        for runs_inline in [true, false] {
            method.watch(|| std::thread::sleep(VERY_SLOW_FACTOR * limit));
            assert_eq!((method.is_trusted(), method.runs_inline()), (false, runs_inline));
        }
        warm_up(&method);
        assert!(!method.is_trusted(), "the method should still be on probation");
    }

    #[test]
    fn consistently_slow_method_is_never_inlined() {
        let method = InlineTracker::new(SLOW);
        for _ in 0..100_000 {
            method.record(SLOW);
            assert!(!method.runs_inline());
        }
    }
}

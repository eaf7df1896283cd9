//! Decides whether the calls of a method begin in the task of their connection.
//!
//! That saves a task, and often the waking of another thread. But while a call computes there, its connection reads and
//! writes nothing. So a method has to earn the place by quick calls, and loses it by slow ones.
//!
//! ```text
//! on trial ─ has made the quick calls that it owes ─▶ in doubt ─ as many more ─▶ trusted
//!    ▲                                                  │  ▲                        │
//!    └─────────── slow by the stopwatch ────────────────┘  └── slow by the clock ───┘
//! ```
//! The clock also counts the time in which the thread only waited for a core. The stopwatch does not, but it costs two
//! system calls. So the calls of a trusted method are only timed by the clock.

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

/// A method is slow after a single call that takes this many times the limit.
const FAR_TOO_SLOW: u32 = 10;
/// The quick calls that a method owes at first.
const TRIAL: u64 = 16;
/// The quick calls that a slow method owes, for each limit's length that its call took. So in the long run, its slow calls
/// hold up a connection for less than a hundredth of the limit for each of its calls.
const PENALTY: u64 = 128;

/// The record of one method on this node. All connections share it.
#[derive(Debug)]
pub(crate) struct InlineTracker {
    /// A method is slow after two calls in a row that hold their thread for this long before they first wait.
    limit: Duration,
    /// The quick calls that the method has yet to make in tasks of their own.
    owed: AtomicU64,
    /// The quick calls after those, until the method is trusted.
    doubted: AtomicU64,
    /// Whether the last call was slow.
    is_suspect: AtomicBool,
}

impl InlineTracker {
    /// Returns the record of a method that has yet to be called. `limit` must not be zero.
    pub(crate) fn new(limit: Duration) -> Self {
        Self { limit, owed: AtomicU64::new(TRIAL), doubted: AtomicU64::new(TRIAL), is_suspect: AtomicBool::new(false) }
    }

    #[inline]
    pub(crate) fn runs_inline(&self) -> bool {
        self.owed.load(Relaxed) == 0
    }

    /// Runs a call, and judges the method by its first poll.
    pub(crate) fn around<F: Future + Unpin>(self: Arc<Self>, mut call: F) -> impl Future<Output = F::Output> {
        let mut first = Some(self);
        poll_fn(move |cx| match first.take() {
            Some(method) => method.watch(|| call.poll_unpin(cx)),
            None => call.poll_unpin(cx),
        })
    }

    /// Judges the method by the first poll of a call.
    #[inline]
    pub(crate) fn watch<T>(&self, poll: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let stopwatch = if self.is_trusted() { None } else { Some(Stopwatch::start(began)) };
        let polled = poll();
        let elapsed = began.elapsed();
        match stopwatch {
            Some(stopwatch) => self.judge(if elapsed < self.limit { elapsed } else { stopwatch.held() }),
            None if elapsed >= self.limit => self.suspect(elapsed),
            // The call of a trusted method writes nothing that threads share.
            None => {}
        }
        polled
    }

    #[inline]
    fn is_trusted(&self) -> bool {
        self.doubted.load(Relaxed) == 0 && self.runs_inline()
    }

    #[cold]
    fn suspect(&self, took: Duration) {
        self.doubted.fetch_max(self.penalty(took), Relaxed);
    }

    fn judge(&self, took: Duration) {
        let is_slow = took >= self.limit;
        let was_suspect = self.is_suspect.swap(is_slow, Relaxed);
        if !is_slow {
            if !count_down(&self.owed) {
                count_down(&self.doubted);
            }
        } else if was_suspect || took / FAR_TOO_SLOW >= self.limit {
            self.owed.fetch_max(self.penalty(took), Relaxed);
            self.suspect(took);
        }
    }

    fn penalty(&self, took: Duration) -> u64 {
        let times = u64::try_from(took.as_nanos() / self.limit.as_nanos()).unwrap_or(u64::MAX);
        times.saturating_mul(PENALTY)
    }
}

/// Subtracts one call. Returns `false` if there were none left.
fn count_down(calls: &AtomicU64) -> bool {
    calls.try_update(Relaxed, Relaxed, |calls| calls.checked_sub(1)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOW: Duration = Duration::from_micros(100);

    /// Makes quick calls until the method is quick, and returns their number.
    fn earn(method: &InlineTracker) -> u64 {
        (0..).take_while(|_| !method.runs_inline()).map(|_| method.judge(Duration::ZERO)).count() as u64
    }

    #[test]
    fn method_earns_its_place_and_loses_it_by_two_slow_calls_in_a_row() {
        let method = InlineTracker::new(SLOW);
        assert_eq!(earn(&method), TRIAL);
        for (times, runs_inline) in [(2, true), (0, true), (2, true), (2, false)] {
            method.judge(times * SLOW);
            assert_eq!(method.runs_inline(), runs_inline);
        }
        assert_eq!(earn(&method), 2 * PENALTY);
        method.judge(FAR_TOO_SLOW * SLOW);
        assert_eq!(earn(&method), 10 * PENALTY, "once is enough where it is that slow");
    }

    #[test]
    fn trusted_method_loses_its_place_by_the_second_call_that_blocks() {
        // The limit is so long that no busy machine makes an empty call slow.
        let limit = Duration::from_millis(20);
        let method = InlineTracker::new(limit);
        while !method.is_trusted() {
            method.watch(|| ());
        }
        for runs_inline in [true, false] {
            method.watch(|| std::thread::sleep(FAR_TOO_SLOW * limit));
            assert_eq!((method.is_trusted(), method.runs_inline()), (false, runs_inline));
        }
        earn(&method);
        assert!(!method.is_trusted(), "the next slow call counts at once");
    }

    #[test]
    fn method_that_always_computes_never_gets_the_place() {
        let method = InlineTracker::new(SLOW);
        for _ in 0..100_000 {
            method.judge(SLOW);
            assert!(!method.runs_inline());
        }
    }
}

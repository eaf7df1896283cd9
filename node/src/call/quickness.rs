//! Decides whether the calls of a method begin in the task of their connection.
//!
//! That saves a task, and often the waking of another thread. But while a call computes there, its connection reads and
//! writes nothing. So a method has to earn the place by quick calls, and loses it by slow ones.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use crate::machine::Stopwatch;

/// A method is slow after a single call that takes this many times the limit.
const FAR_TOO_SLOW: u32 = 10;
/// The quick calls that a method owes at first.
const TRIAL: u64 = 16;
/// The quick calls that a slow method owes, for each limit's length that its call took. So in the long run, its slow calls
/// hold up a connection for less than a hundredth of the limit for each of its calls.
const PENALTY: u64 = 128;

/// The record of one method on this node. All connections share it.
#[derive(Debug)]
pub(crate) struct Quickness {
    /// A method is slow after two calls in a row that hold their thread for this long before they first wait.
    limit: Duration,
    /// The quick calls that the method has yet to make in tasks of their own.
    owed: AtomicU64,
    /// Whether the last call was slow.
    is_suspect: AtomicBool,
}

impl Quickness {
    /// Returns the record of a method that has yet to be called. `limit` must not be zero.
    pub(crate) fn new(limit: Duration) -> Self {
        Self { limit, owed: AtomicU64::new(TRIAL), is_suspect: AtomicBool::new(false) }
    }

    #[inline]
    pub(crate) fn is_quick(&self) -> bool {
        self.owed.load(Relaxed) == 0
    }

    /// Judges the method by the first poll of a call. Returns the result of the poll, and its time.
    #[inline]
    pub(crate) fn watch<T>(&self, poll: impl FnOnce() -> T) -> (T, Duration) {
        let stopwatch = Stopwatch::start();
        let polled = poll();
        let elapsed = stopwatch.elapsed();
        self.judge(if elapsed < self.limit { elapsed } else { stopwatch.held() });
        (polled, elapsed)
    }

    #[inline]
    fn judge(&self, took: Duration) {
        let was_suspect = self.is_suspect.load(Relaxed);
        // The call of a quick method writes nothing that threads share.
        if was_suspect != (took >= self.limit) {
            self.is_suspect.store(!was_suspect, Relaxed);
        }
        if took < self.limit {
            let _ = self.owed.try_update(Relaxed, Relaxed, |owed| owed.checked_sub(1));
        } else if was_suspect || took / FAR_TOO_SLOW >= self.limit {
            let times = u64::try_from(took.as_nanos() / self.limit.as_nanos()).unwrap_or(u64::MAX);
            self.owed.fetch_max(times.saturating_mul(PENALTY), Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOW: Duration = Duration::from_micros(100);

    /// Makes quick calls until the method is quick, and returns their number.
    fn earn(method: &Quickness) -> u64 {
        (0..).take_while(|_| !method.is_quick()).map(|_| method.judge(Duration::ZERO)).count() as u64
    }

    #[test]
    fn method_earns_its_place_and_loses_it_by_two_slow_calls_in_a_row() {
        let method = Quickness::new(SLOW);
        assert_eq!(earn(&method), TRIAL);
        for (times, is_quick) in [(2, true), (0, true), (2, true), (2, false)] {
            method.judge(times * SLOW);
            assert_eq!(method.is_quick(), is_quick);
        }
        assert_eq!(earn(&method), 2 * PENALTY);
        method.judge(FAR_TOO_SLOW * SLOW);
        assert_eq!(earn(&method), 10 * PENALTY, "once is enough where it is that slow");
    }

    #[test]
    fn method_that_always_computes_never_gets_the_place() {
        let method = Quickness::new(SLOW);
        for _ in 0..100_000 {
            method.judge(SLOW);
            assert!(!method.is_quick());
        }
    }
}

//! Measures how long a piece of code occupies its thread.
//!
//! On a busy machine, a thread can wait several milliseconds for a CPU. That time is excluded because it does not
//! reflect the cost of the code.

use std::{cell::Cell, time::Duration};

use outpost_core::machine::clock;
use tokio::time::Instant;

/// How long a thread usage reading is cached. Each reading costs two system calls.
const MAX_AGE: Duration = Duration::from_micros(200);

thread_local! {
    /// The most recent reading for this thread.
    static LAST: Cell<Option<ThreadUsage>> = const { Cell::new(None) };
}

/// A snapshot of a thread's cumulative resource usage.
#[derive(Debug, Clone, Copy)]
struct ThreadUsage {
    at: Instant,
    cpu_time: Duration,
    /// Number of times the thread has blocked.
    blocked: u64,
}

impl ThreadUsage {
    fn read(at: Instant) -> Option<Self> {
        let (cpu_time, blocked) = clock::thread_usage()?;
        Some(Self { at, cpu_time, blocked })
    }
}

/// A stopwatch for synchronous code. It must be read on the thread that started it.
#[derive(Debug)]
pub(super) struct Stopwatch {
    started_at: Instant,
    before: Option<ThreadUsage>,
}

impl Stopwatch {
    /// Starts a stopwatch. `started_at` must be the current time.
    #[inline]
    pub(super) fn start(started_at: Instant) -> Self {
        let before = LAST.get().filter(|last| started_at - last.at < MAX_AGE).or_else(|| ThreadUsage::read(started_at));
        LAST.set(before);
        Self { started_at, before }
    }

    /// Returns the approximate time that the thread has spent running or blocked.
    ///
    /// Time spent waiting for a CPU is only excluded on Linux.
    #[cold]
    pub(super) fn busy_time(&self) -> Duration {
        let now = Instant::now();
        let elapsed = now - self.started_at;
        match self.before.zip(ThreadUsage::read(now)) {
            // If the thread never blocked, its CPU time is all that counts. The first reading may predate the
            // stopwatch, so we subtract that gap.
            Some((before, after)) if before.blocked == after.blocked => {
                let cpu_time = after.cpu_time.saturating_sub(before.cpu_time);
                elapsed.min(cpu_time.saturating_sub(self.started_at - before.at))
            }
            _ => elapsed,
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::thread;

    use super::*;

    const TIME: Duration = Duration::from_millis(5);

    #[test]
    fn blocking_and_cpu_time_are_counted() {
        let stopwatch = Stopwatch::start(Instant::now());
        thread::sleep(TIME);
        assert!(stopwatch.busy_time() >= TIME);

        let stopwatch = Stopwatch::start(Instant::now());
        let cpu_time = || ThreadUsage::read(Instant::now()).unwrap().cpu_time;
        let end = cpu_time() + TIME + MAX_AGE;
        while cpu_time() < end {}
        assert!(stopwatch.busy_time() >= TIME);
    }

    #[test]
    fn time_waiting_for_a_cpu_is_not_counted() {
        let long = Duration::from_secs(1);
        // Take the minimum of many runs, because a page fault can block the thread.
        let busy_time = (0..100).map(|_| {
            let started_at = Instant::now() - long;
            Stopwatch { started_at, before: ThreadUsage::read(started_at) }.busy_time()
        });
        assert!(busy_time.min().unwrap() < long / 2);
    }
}

//! Measures the time for which some code holds its thread.
//!
//! On a busy machine, a thread often waits milliseconds for a core. That says nothing about its code.

use std::{cell::Cell, time::Duration};

use tokio::time::Instant;

use crate::machine::clock;

/// The age at which a thread's usage is read again. A reading costs two system calls.
const MAX_AGE: Duration = Duration::from_micros(200);

thread_local! {
    /// The last reading of this thread.
    static LAST: Cell<Option<Usage>> = const { Cell::new(None) };
}

/// All that a thread has used up to some moment.
#[derive(Debug, Clone, Copy)]
struct Usage {
    at: Instant,
    computed: Duration,
    /// How often the thread has blocked.
    blocked: u64,
}

impl Usage {
    fn read(at: Instant) -> Option<Self> {
        let (computed, blocked) = clock::thread_usage()?;
        Some(Self { at, computed, blocked })
    }
}

/// A stopwatch for code without an `await`. It must be read on the thread that has started it.
#[derive(Debug)]
pub(super) struct Stopwatch {
    began: Instant,
    before: Option<Usage>,
}

impl Stopwatch {
    /// Starts a stopwatch. `began` is the present time.
    #[inline]
    pub(super) fn start(began: Instant) -> Self {
        let before = LAST.get().filter(|last| began - last.at < MAX_AGE).or_else(|| Usage::read(began));
        LAST.set(before);
        Self { began, before }
    }

    /// Returns about the time for which the thread has computed or blocked. Only Linux leaves out the wait for a core.
    #[cold]
    pub(super) fn held(&self) -> Duration {
        let now = Instant::now();
        let elapsed = now - self.began;
        match self.before.zip(Usage::read(now)) {
            Some((before, after)) if before.blocked == after.blocked => {
                let computed = after.computed.saturating_sub(before.computed);
                elapsed.min(computed.saturating_sub(self.began - before.at))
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
    fn code_holds_its_thread_while_it_blocks_or_computes() {
        let stopwatch = Stopwatch::start(Instant::now());
        thread::sleep(TIME);
        assert!(stopwatch.held() >= TIME);

        let stopwatch = Stopwatch::start(Instant::now());
        let computed = || Usage::read(Instant::now()).unwrap().computed;
        let end = computed() + TIME + MAX_AGE;
        while computed() < end {}
        assert!(stopwatch.held() >= TIME);
    }

    #[test]
    fn time_without_a_core_does_not_count() {
        let long = Duration::from_secs(1);
        // A page fault may block the thread.
        let held = (0..100).map(|_| {
            let began = Instant::now() - long;
            Stopwatch { began, before: Usage::read(began) }.held()
        });
        assert!(held.min().unwrap() < long / 2);
    }
}

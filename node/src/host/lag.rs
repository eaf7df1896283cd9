//! Measures how long a task waits for a shared worker.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use tokio::time::Instant;

use crate::util::requeue;

/// The age of a probe: an empty task that waits in the workers' queue.
#[derive(Debug)]
pub(crate) struct Lag {
    base: Instant,
    /// The microseconds from `base` to the start of the probe; 0 if no probe waits.
    sent: AtomicU64,
}

impl Default for Lag {
    fn default() -> Self {
        Self { base: Instant::now(), sent: AtomicU64::new(0) }
    }
}

impl Lag {
    /// Returns how long the probe has waited; zero if none waits.
    pub(crate) fn get(&self, now: Instant) -> Duration {
        match self.sent.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            sent => now.saturating_duration_since(self.base + Duration::from_micros(sent)),
        }
    }

    /// Notes that a probe starts now. Returns `false` if the last one still waits.
    pub(crate) fn begin(&self) -> bool {
        let now = u64::try_from(self.base.elapsed().as_micros()).unwrap_or(u64::MAX).max(1);
        self.sent.compare_exchange(0, now, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }

    /// Runs the probe. A task from another thread overtakes a worker's own queue, so the probe queues once more.
    pub(crate) async fn probe(&self) {
        requeue().await;
        self.sent.store(0, Ordering::Relaxed);
    }
}

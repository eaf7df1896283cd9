//! Measures scheduling delay on the shared worker threads.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use outpost_core::util::requeue;
use tokio::time::Instant;

/// Tracks how long a probe (an empty task) has been waiting in the workers' run queue.
#[derive(Debug)]
pub struct SchedulerLag {
    base: Instant,
    /// Time at which the pending probe was spawned, in microseconds since `base`, or 0 if no probe is pending.
    sent: AtomicU64,
}

impl Default for SchedulerLag {
    fn default() -> Self {
        Self { base: Instant::now(), sent: AtomicU64::new(0) }
    }
}

impl SchedulerLag {
    /// Returns how long the pending probe has been waiting, or zero if no probe is pending.
    pub fn get(&self, now: Instant) -> Duration {
        match self.sent.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            sent => now.saturating_duration_since(self.base + Duration::from_micros(sent)),
        }
    }

    /// Records the start of a new probe. Returns `false` if the previous probe is still pending.
    pub fn begin(&self) -> bool {
        // Clamp to at least 1, because 0 means that no probe is pending.
        let now = u64::try_from(self.base.elapsed().as_micros()).unwrap_or(u64::MAX).max(1);
        self.sent.compare_exchange(0, now, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }

    /// Runs the probe.
    ///
    /// Tasks spawned from outside the runtime can overtake a worker's local queue, so the probe requeues itself once to
    /// measure that queue too.
    pub async fn probe(&self) {
        requeue().await;
        self.sent.store(0, Ordering::Relaxed);
    }
}

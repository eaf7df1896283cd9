//! Tells on stderr how far a long task is.

use std::time::Duration;

use tokio::time::Instant;

/// The time between two lines.
const INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Progress {
    /// The verb, in the past.
    done: &'static str,
    total: Option<u64>,
    pub(super) count: u64,
    told_at: Instant,
}

impl Progress {
    pub(super) fn new(done: &'static str, total: Option<u64>) -> Self {
        Self { done, total, count: 0, told_at: Instant::now() }
    }

    pub(super) fn add(&mut self, entities: usize) {
        self.count += entities as u64;
        if self.told_at.elapsed() >= INTERVAL {
            self.told_at = Instant::now();
            let of = self.total.map(|total| format!(" of {total}")).unwrap_or_default();
            eprintln!("{} {}{of} entities", self.done, self.count);
        }
    }
}

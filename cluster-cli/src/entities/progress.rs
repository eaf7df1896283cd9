//! Reports the progress of an export or import on stderr.

use std::time::Duration;

use tokio::time::Instant;

/// Minimum interval between progress lines.
const INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct TransferProgress {
    /// Past-tense verb that starts each line, such as "exported".
    done: &'static str,
    total: Option<u64>,
    pub(super) count: u64,
    last_printed: Instant,
}

impl TransferProgress {
    pub(super) fn new(done: &'static str, total: Option<u64>) -> Self {
        Self { done, total, count: 0, last_printed: Instant::now() }
    }

    pub(super) fn add(&mut self, entities: usize) {
        self.count += entities as u64;
        if self.last_printed.elapsed() >= INTERVAL {
            self.last_printed = Instant::now();
            let of = self.total.map(|total| format!(" of {total}")).unwrap_or_default();
            eprintln!("{} {}{of} entities", self.done, self.count);
        }
    }
}

//! Reports the progress of an export or import on stderr.

use std::time::Duration;

use tokio::time::Instant;

use crate::text::count;

/// Minimum interval between progress lines.
const INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct TransferProgress {
    /// Past-tense verb that starts each line, such as "exported".
    done: &'static str,
    total: Option<u64>,
    pub(super) entities: u64,
    pub(super) rows: usize,
    last_printed: Instant,
}

impl TransferProgress {
    pub(super) fn new(done: &'static str, total: Option<u64>) -> Self {
        Self { done, total, entities: 0, rows: 0, last_printed: Instant::now() }
    }

    pub(super) fn add(&mut self, entities: usize, rows: usize) {
        self.entities += entities as u64;
        self.rows += rows;
        if self.last_printed.elapsed() >= INTERVAL {
            self.last_printed = Instant::now();
            let of = self.total.map(|total| format!(" of {total}")).unwrap_or_default();
            eprintln!("{} {}{of} entities{}", self.done, self.entities, self.and_rows());
        }
    }

    /// Returns a suffix such as ` and 5 rows`, which is empty if no rows were transferred.
    pub(super) fn and_rows(&self) -> String {
        if self.rows == 0 { String::new() } else { format!(" and {}", count(self.rows, "row")) }
    }
}

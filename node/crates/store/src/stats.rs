//! Metrics for store requests.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use outpost_core::histogram::LatencyHistogram;

use crate::engine::StoreError;

/// Upper bounds of the buckets in the batch size histogram.
pub const BATCH_BOUNDS: [u64; 6] = [1, 4, 16, 64, 256, 1024];

#[derive(Debug, Default)]
pub struct StoreStats {
    pub commits: LatencyHistogram,
    pub loads: LatencyHistogram,
    /// Histogram of committed batches by number of changes. Batches without changes are not counted.
    pub batches: [AtomicU64; BATCH_BOUNDS.len()],
    /// Total number of changes in committed batches.
    pub changes: AtomicU64,
    pub rejected: AtomicU64,
    pub no_response: AtomicU64,
}

impl StoreStats {
    pub(crate) fn count_batch(&self, changes: usize) {
        let changes = changes as u64;
        let bucket = BATCH_BOUNDS.partition_point(|bound| *bound < changes).min(BATCH_BOUNDS.len() - 1);
        self.batches[bucket].fetch_add((changes > 0).into(), Relaxed);
        self.changes.fetch_add(changes, Relaxed);
    }

    pub(crate) fn count_error(&self, error: &StoreError) {
        let count = if matches!(error, StoreError::Unavailable(_) | StoreError::Stale) {
            &self.no_response
        } else {
            &self.rejected
        };
        count.fetch_add(1, Relaxed);
    }
}

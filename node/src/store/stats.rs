//! Metrics for store requests.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::engine::StoreError;
use crate::observe::counters::LatencyHistogram;

/// Upper bounds of the buckets in the batch size histogram.
pub(crate) const BATCH_BOUNDS: [u64; 6] = [1, 4, 16, 64, 256, 1024];

#[derive(Debug, Default)]
pub(crate) struct StoreStats {
    pub(crate) commits: LatencyHistogram,
    pub(crate) loads: LatencyHistogram,
    /// Histogram of committed batches by number of changes. Batches without changes are not counted.
    pub(crate) batches: [AtomicU64; BATCH_BOUNDS.len()],
    /// Total number of changes in committed batches.
    pub(crate) changes: AtomicU64,
    pub(crate) rejected: AtomicU64,
    pub(crate) no_response: AtomicU64,
}

impl StoreStats {
    pub(super) fn count_batch(&self, changes: usize) {
        let changes = changes as u64;
        let bucket = BATCH_BOUNDS.partition_point(|bound| *bound < changes).min(BATCH_BOUNDS.len() - 1);
        self.batches[bucket].fetch_add((changes > 0).into(), Relaxed);
        self.changes.fetch_add(changes, Relaxed);
    }

    pub(super) fn count_error(&self, error: &StoreError) {
        let count = if matches!(error, StoreError::Unavailable(_) | StoreError::Stale) {
            &self.no_response
        } else {
            &self.rejected
        };
        count.fetch_add(1, Relaxed);
    }
}

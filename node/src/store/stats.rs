//! Counts what a node asks of its store.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::engine::StoreError;
use crate::observe::counters::Durations;

/// The upper bounds of the buckets for the sizes of batches.
pub(crate) const BATCH_BOUNDS: [u64; 6] = [1, 4, 16, 64, 256, 1024];

#[derive(Debug, Default)]
pub(crate) struct StoreStats {
    pub(crate) commits: Durations,
    pub(crate) loads: Durations,
    /// The committed batches with changes, by the bucket of their size.
    pub(crate) batches: [AtomicU64; BATCH_BOUNDS.len()],
    /// The changes in those batches.
    pub(crate) changes: AtomicU64,
    pub(crate) refused: AtomicU64,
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
        let count = if matches!(error, StoreError::Away(_)) { &self.no_response } else { &self.refused };
        count.fetch_add(1, Relaxed);
    }
}

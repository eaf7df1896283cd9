//! A latency histogram that threads can update without contention.
//!
//! Each counter is split across several cache lines, which are summed when it is read.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use crate::machine::thread_slot;

/// Number of shards per counter. Having more shards than cores would only slow down reads.
pub const SHARDS: usize = 8;

/// Upper bounds of the latency histogram buckets, in microseconds. There is an additional unbounded bucket.
pub const BOUNDS_US: [u64; 17] = [
    5, 25, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    10_000_000,
];

/// Returns the shard that the current thread writes to.
#[inline]
pub fn shard() -> usize {
    thread_slot::slot() % SHARDS
}

/// Aligns a value to a cache line to prevent false sharing.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct CachePadded<T>(pub T);

/// A sharded latency histogram.
#[derive(Debug, Default)]
pub struct LatencyHistogram([CachePadded<HistogramShard>; SHARDS]);

#[derive(Debug, Default)]
struct HistogramShard {
    buckets: [AtomicU64; BOUNDS_US.len() + 1],
    sum_ns: AtomicU64,
}

impl LatencyHistogram {
    #[inline]
    pub fn count(&self, took: Duration) {
        self.add(took, 1);
    }

    /// Records a duration as if it had been observed `calls` times, and returns the index of its bucket.
    #[inline]
    pub fn add(&self, took: Duration, calls: u64) -> usize {
        let ns = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        // Bounds are inclusive, so round up to keep a duration just above a bound out of that bound's bucket.
        let bucket = BOUNDS_US.partition_point(|bound| *bound < ns.div_ceil(1000));
        let CachePadded(histogram) = &self.0[shard()];
        histogram.buckets[bucket].fetch_add(calls, Ordering::Relaxed);
        histogram.sum_ns.fetch_add(ns.wrapping_mul(calls), Ordering::Relaxed);
        bucket
    }

    pub fn is_empty(&self) -> bool {
        self.counts().0.iter().all(|count| *count == 0)
    }

    /// Returns the per-bucket counts and the sum of all recorded durations.
    pub fn counts(&self) -> ([u64; BOUNDS_US.len() + 1], Duration) {
        let buckets = std::array::from_fn(|bucket| self.sum(|histogram| &histogram.buckets[bucket]));
        (buckets, Duration::from_nanos(self.sum(|histogram| &histogram.sum_ns)))
    }

    /// Sums a counter across all shards.
    fn sum(&self, counter: impl Fn(&HistogramShard) -> &AtomicU64) -> u64 {
        self.0.iter().map(|slot| counter(&slot.0).load(Ordering::Relaxed)).fold(0, u64::wrapping_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histogram_bucket_includes_its_upper_bound() {
        let durations = LatencyHistogram::default();
        let all = [0, 100, 101, 10_000_000, 10_000_001];
        for us in all.iter() {
            durations.count(Duration::from_micros(*us));
        }
        let (buckets, sum) = durations.counts();
        assert_eq!((buckets[0], buckets[2], buckets[3], buckets[16], buckets[17]), (1, 1, 1, 1, 1));
        assert_eq!(sum, Duration::from_micros(all.iter().sum()));
    }
}

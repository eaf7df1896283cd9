//! Sharded counters for call metrics.
//!
//! To reduce contention, each counter is split across several cache lines, which are summed when the counter is read.
//!
//! | Calls | Counter | Recorded by |
//! |---|---|---|
//! | Calls served on this node | `Gate::ended` | The gate, which already tracks in-flight calls |
//! | Calls that failed on this node | [`CodeCounts`] | `CallRecorder`, or the direct call path |
//! | Client calls and calls served by other nodes | [`CompletedCalls`] | `CallRecorder` |
//! | Calls originating here, by method and caller | `Series` | `CallRecorder`, or `Observation` for direct calls |

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use tokio::time::Instant;
use tonic::Code;

use crate::machine::thread_slot;

/// Number of shards per counter. Having more shards than cores would only slow down reads.
const SHARDS: usize = 8;
/// Number of gRPC status codes, including `OK`.
const CODES: usize = outpost_proto::codes::NAMES.len();
/// Upper bounds of the latency histogram buckets, in microseconds. There is an additional unbounded bucket.
pub(crate) const BOUNDS_US: [u64; 17] = [
    5, 25, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    10_000_000,
];

/// Returns the shard that the current thread writes to.
#[inline]
fn shard() -> usize {
    thread_slot::slot() % SHARDS
}

/// Aligns a value to a cache line to prevent false sharing.
#[derive(Debug, Default)]
#[repr(align(64))]
struct CachePadded<T>(T);

/// Counts completed calls by gRPC status code.
#[derive(Debug, Default)]
pub(crate) struct CodeCounts([CachePadded<[AtomicU64; CODES]>; SHARDS]);

impl CodeCounts {
    pub(crate) fn count(&self, code: Code) {
        self.add(code, 1);
    }

    pub(crate) fn add(&self, code: Code, calls: u64) {
        self.0[shard()].0[code as usize].fetch_add(calls, Ordering::Relaxed);
    }

    /// Returns the counts, indexed by status code.
    pub(crate) fn counts(&self) -> [u64; CODES] {
        std::array::from_fn(|code| self.0.iter().map(|slot| slot.0[code].load(Ordering::Relaxed)).sum())
    }
}

/// A sharded latency histogram.
#[derive(Debug, Default)]
pub(crate) struct LatencyHistogram([CachePadded<HistogramShard>; SHARDS]);

#[derive(Debug, Default)]
struct HistogramShard {
    buckets: [AtomicU64; BOUNDS_US.len() + 1],
    sum_ns: AtomicU64,
}

impl LatencyHistogram {
    pub(crate) fn count(&self, took: Duration) {
        self.add(took, 1);
    }

    /// Records a duration as if it had been observed `calls` times, and returns the index of its bucket.
    pub(crate) fn add(&self, took: Duration, calls: u64) -> usize {
        let ns = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        // Bounds are inclusive, so round up to keep a duration just above a bound out of that bound's bucket.
        let bucket = BOUNDS_US.partition_point(|bound| *bound < ns.div_ceil(1000));
        let CachePadded(histogram) = &self.0[shard()];
        histogram.buckets[bucket].fetch_add(calls, Ordering::Relaxed);
        histogram.sum_ns.fetch_add(ns.wrapping_mul(calls), Ordering::Relaxed);
        bucket
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.counts().0.iter().all(|count| *count == 0)
    }

    /// Returns the per-bucket counts and the sum of all recorded durations.
    pub(crate) fn counts(&self) -> ([u64; BOUNDS_US.len() + 1], Duration) {
        let buckets = std::array::from_fn(|bucket| self.sum(|histogram| &histogram.buckets[bucket]));
        (buckets, Duration::from_nanos(self.sum(|histogram| &histogram.sum_ns)))
    }

    /// Sums a counter across all shards.
    fn sum(&self, counter: impl Fn(&HistogramShard) -> &AtomicU64) -> u64 {
        self.0.iter().map(|slot| counter(&slot.0).load(Ordering::Relaxed)).fold(0, u64::wrapping_add)
    }
}

/// Status code counts for completed calls, along with a latency histogram for unary calls.
#[derive(Debug, Default)]
pub(crate) struct CompletedCalls {
    pub(crate) codes: CodeCounts,
    pub(crate) durations: LatencyHistogram,
}

/// Call metrics for a single module on this node.
#[derive(Debug, Default)]
pub(crate) struct ModuleMetrics {
    /// Calls that failed after being admitted by a local instance, by status code.
    pub(crate) errors: CodeCounts,
    /// Completed calls from clients.
    pub(crate) ingress: CompletedCalls,
    /// Number of client calls that have started.
    started: [CachePadded<AtomicU64>; SHARDS],
    /// Number of client calls that were counted as started but were then restarted on a different call path.
    withdrawn: AtomicU64,
    /// Completed calls that were sent to other nodes, including forwarded calls.
    pub(crate) remote: CompletedCalls,
    /// Latency of unary calls that local instances served for other nodes.
    pub(crate) served: LatencyHistogram,
    /// Number of calls that had to wait for the module to become available.
    pub(crate) waited: AtomicU64,
    /// Number of calls rejected because the module was over budget.
    pub(crate) over_budget: AtomicU64,
    /// Total time that calls spent queued for the module's budget, in microseconds.
    pub(crate) queued_us: AtomicU64,
    /// Total time spent waiting for the store to load and save entities, in microseconds.
    pub(crate) store_us: AtomicU64,
    /// Number of calls rejected by load shedding.
    pub(crate) shed: AtomicU64,
    /// Whether the warning about oversized errors has already been logged.
    pub(super) warned_long_error: AtomicBool,
    /// Number of calls and tasks that panicked.
    pub(crate) panics: AtomicU64,
}

impl ModuleMetrics {
    /// Records a client call that was rejected before it started.
    pub(crate) fn refused(&self, code: Code) {
        self.begin();
        self.ingress.codes.count(code);
    }

    /// Records the time that a call spent queued for the budget.
    pub(crate) fn queued(&self, since: Instant) {
        self.queued_us.fetch_add(since.elapsed().as_micros() as u64, Ordering::Relaxed);
    }

    pub(super) fn begin(&self) {
        self.started[shard()].0.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn withdraw(&self) {
        self.withdrawn.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of in-flight client calls, including those served by other nodes.
    pub(crate) fn in_flight_client_calls(&self) -> usize {
        // Read completions before starts. Otherwise, a call that starts and completes between the two reads would only
        // be seen as completed, which would cause an undercount.
        let ended = self.ingress.codes.counts().iter().sum::<u64>() + self.withdrawn.load(Ordering::Relaxed);
        let started: u64 = self.started.iter().map(|slot| slot.0.load(Ordering::Relaxed)).sum();
        usize::try_from(started.saturating_sub(ended)).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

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

    #[test]
    fn counts_of_all_threads_add_up() {
        let codes = Arc::new(CodeCounts::default());
        let threads: Vec<_> = (0..2 * SHARDS)
            .map(|_| {
                let codes = Arc::clone(&codes);
                std::thread::spawn(move || {
                    for _ in 0..100 {
                        codes.count(Code::Aborted);
                    }
                })
            })
            .collect();
        for thread in threads {
            thread.join().expect("the thread should not panic");
        }
        assert_eq!(codes.counts()[Code::Aborted as usize], 200 * SHARDS as u64);
    }
}

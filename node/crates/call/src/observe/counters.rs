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

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use outpost_core::histogram::{CachePadded, LatencyHistogram, SHARDS, shard};
use tokio::time::Instant;
use tonic::Code;

/// Number of gRPC status codes, including `OK`.
const CODES: usize = outpost_proto::codes::NAMES.len();
/// Counts completed calls by gRPC status code.
#[derive(Debug, Default)]
pub struct CodeCounts([CachePadded<[AtomicU64; CODES]>; SHARDS]);

impl CodeCounts {
    pub fn count(&self, code: Code) {
        self.add(code, 1);
    }

    pub fn add(&self, code: Code, calls: u64) {
        self.0[shard()].0[code as usize].fetch_add(calls, Ordering::Relaxed);
    }

    /// Returns the counts, indexed by status code.
    pub fn counts(&self) -> [u64; CODES] {
        std::array::from_fn(|code| self.0.iter().map(|slot| slot.0[code].load(Ordering::Relaxed)).sum())
    }
}

/// Status code counts for completed calls, along with a latency histogram for unary calls.
#[derive(Debug, Default)]
pub struct CompletedCalls {
    pub codes: CodeCounts,
    pub durations: LatencyHistogram,
}

/// Call metrics for a single module on this node.
#[derive(Debug, Default)]
pub struct ModuleMetrics {
    /// Calls that failed after being admitted by a local instance, by status code.
    pub errors: CodeCounts,
    /// Completed calls from clients.
    pub ingress: CompletedCalls,
    /// Number of client calls that have started.
    started: [CachePadded<AtomicU64>; SHARDS],
    /// Number of client calls that were counted as started but were then restarted on a different call path.
    withdrawn: AtomicU64,
    /// Completed calls that were sent to other nodes, including forwarded calls.
    pub remote: CompletedCalls,
    /// Latency of unary calls that local instances served for other nodes.
    pub served: LatencyHistogram,
    /// Number of calls that had to wait for the module to become available.
    pub waited: AtomicU64,
    /// Number of calls rejected because the module was over budget.
    pub over_budget: AtomicU64,
    /// Total time that calls spent queued for the module's budget, in microseconds.
    pub queued_us: AtomicU64,
    /// Total time spent waiting for the store to load and save entities, in microseconds.
    pub store_us: AtomicU64,
    /// Number of calls rejected by load shedding.
    pub shed: AtomicU64,
    /// Whether the warning about oversized errors has already been logged.
    pub(super) warned_long_error: AtomicBool,
    /// Number of calls and tasks that panicked.
    pub panics: AtomicU64,
}

impl ModuleMetrics {
    /// Records a client call that was rejected before it started.
    pub fn refused(&self, code: Code) {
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

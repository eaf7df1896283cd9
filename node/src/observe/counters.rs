//! Counts calls. Threads count on several cache lines, so that cores rarely pass one back and forth. Whoever reads a
//! counter adds the lines up.
//!
//! | call | counter | counted by |
//! |---|---|---|
//! | a call of a module here | `Gate::ended` | the gate, which counts calls anyhow |
//! | a failed call of a module here | [`Codes`] | `CallRecorder`, or the direct call of the service trait |
//! | a client's call, or a call that another node answers | [`Endings`], with its duration | `CallRecorder` |
//! | a call that begins here, by method and caller | `Series` | `CallRecorder`, or the `Observation` of a direct call |

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use tokio::time::Instant;
use tonic::Code;

use crate::machine::thread_line;

/// The number of lines of each counter. More lines than cores would only make reading slower.
const SHARDS: usize = 8;
/// The number of gRPC codes, from OK on.
const CODES: usize = outpost_proto::codes::NAMES.len();
/// The upper bounds of the buckets for durations, in microseconds. One more bucket has no bound.
pub(crate) const BOUNDS_US: [u64; 17] = [
    5, 25, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    10_000_000,
];

/// Returns the line that this thread counts on.
#[inline]
fn shard() -> usize {
    thread_line::line() % SHARDS
}

/// A value on cache lines of its own.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Line<T>(T);

/// The number of calls that ended with each code.
#[derive(Debug, Default)]
pub(crate) struct Codes([Line<[AtomicU64; CODES]>; SHARDS]);

impl Codes {
    pub(crate) fn count(&self, code: Code) {
        self.add(code, 1);
    }

    pub(crate) fn add(&self, code: Code, calls: u64) {
        self.0[shard()].0[code as usize].fetch_add(calls, Ordering::Relaxed);
    }

    /// Returns the counts, in the order of the codes.
    pub(crate) fn counts(&self) -> [u64; CODES] {
        std::array::from_fn(|code| self.0.iter().map(|line| line.0[code].load(Ordering::Relaxed)).sum())
    }
}

/// A histogram of durations.
#[derive(Debug, Default)]
pub(crate) struct Durations([Line<Spread>; SHARDS]);

#[derive(Debug, Default)]
struct Spread {
    buckets: [AtomicU64; BOUNDS_US.len() + 1],
    sum_ns: AtomicU64,
}

impl Durations {
    pub(crate) fn count(&self, took: Duration) {
        self.add(took, 1);
    }

    /// Counts a duration `calls` times, and returns its bucket.
    pub(crate) fn add(&self, took: Duration, calls: u64) -> usize {
        let ns = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_US.partition_point(|bound| *bound < ns.div_ceil(1000));
        let Line(spread) = &self.0[shard()];
        spread.buckets[bucket].fetch_add(calls, Ordering::Relaxed);
        spread.sum_ns.fetch_add(ns.wrapping_mul(calls), Ordering::Relaxed);
        bucket
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.counts().0.iter().all(|count| *count == 0)
    }

    /// Returns the count of each bucket, and the sum of all durations.
    pub(crate) fn counts(&self) -> ([u64; BOUNDS_US.len() + 1], Duration) {
        let buckets = std::array::from_fn(|bucket| self.sum(|spread| &spread.buckets[bucket]));
        (buckets, Duration::from_nanos(self.sum(|spread| &spread.sum_ns)))
    }

    /// Adds up one counter over all lines.
    fn sum(&self, counter: impl Fn(&Spread) -> &AtomicU64) -> u64 {
        self.0.iter().map(|line| counter(&line.0).load(Ordering::Relaxed)).fold(0, u64::wrapping_add)
    }
}

/// The codes that calls ended with, and the durations of calls with one answer.
#[derive(Debug, Default)]
pub(crate) struct Endings {
    pub(crate) codes: Codes,
    pub(crate) durations: Durations,
}

/// The counters for the calls of one module at one node.
#[derive(Debug, Default)]
pub(crate) struct ModuleMetrics {
    /// The codes of calls that instances here have admitted, and that have failed.
    pub(crate) errors: Codes,
    /// The calls of clients.
    pub(crate) ingress: Endings,
    /// The number of clients' calls that have begun.
    started: [Line<AtomicU64>; SHARDS],
    /// The number of those that have begun anew on another path.
    withdrawn: AtomicU64,
    /// The calls that were sent to other nodes: made here, or forwarded.
    pub(crate) remote: Endings,
    /// The unary calls that instances here have served for other nodes.
    pub(crate) served: Durations,
    /// The number of calls that have waited for the module to be on some node.
    pub(crate) waited: AtomicU64,
    /// The number of calls that the module's budget had no room for.
    pub(crate) over_budget: AtomicU64,
    /// The time that calls have waited for room in the module's budget.
    pub(crate) queued_us: AtomicU64,
    /// The microseconds that loads and saves of entities have waited for their store.
    pub(crate) store_us: AtomicU64,
    /// The number of calls that were refused in an overload.
    pub(crate) shed: AtomicU64,
    /// Whether the log has a warning of errors that are too long.
    pub(super) told_long_error: AtomicBool,
    /// The number of calls and tasks that have panicked.
    pub(crate) panics: AtomicU64,
}

impl ModuleMetrics {
    /// Counts a client's call that was refused before it began.
    pub(crate) fn refused(&self, code: Code) {
        self.begin();
        self.ingress.codes.count(code);
    }

    /// Counts the time that a call has waited for room in the budget.
    pub(crate) fn queued(&self, since: Instant) {
        self.queued_us.fetch_add(since.elapsed().as_micros() as u64, Ordering::Relaxed);
    }

    pub(super) fn begin(&self) {
        self.started[shard()].0.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn withdraw(&self) {
        self.withdrawn.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns how many calls of clients have begun and not ended, wherever the module is.
    pub(crate) fn of_clients(&self) -> usize {
        // Ends are read before beginnings, so that no call is missed that ends meanwhile.
        let ended = self.ingress.codes.counts().iter().sum::<u64>() + self.withdrawn.load(Ordering::Relaxed);
        let started: u64 = self.started.iter().map(|line| line.0.load(Ordering::Relaxed)).sum();
        usize::try_from(started.saturating_sub(ended)).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn histogram_bucket_includes_its_upper_bound() {
        let durations = Durations::default();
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
        let codes = Arc::new(Codes::default());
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
            thread.join().expect("it counts");
        }
        assert_eq!(codes.counts()[Code::Aborted as usize], 200 * SHARDS as u64);
    }
}

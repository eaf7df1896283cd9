//! Helpers for interleaved rounds. Every contender runs once per round, so that background noise affects all of them
//! alike.

use std::{iter, time::Duration};

use outpost_tests::measure::{LoadStats, cpu_of, median, resident_kib_of};

/// Prints progress to stderr, since stdout is reserved for results.
pub(crate) fn progress(part: &str, round: usize, rounds: usize) {
    eprintln!("{part}: round {} of {rounds} ...", round + 1);
}

/// Returns the order in which to run `count` contenders. The order rotates each round to avoid bias.
pub(crate) fn rotation(count: usize, round: usize) -> impl Iterator<Item = usize> {
    (0..count).map(move |index| (index + round) % count)
}

/// Returns the median of a metric across rounds.
pub(crate) fn median_of<S>(rounds: &[S], part: impl Fn(&S) -> f64) -> f64 {
    median(rounds.iter().map(part))
}

/// Returns the median of the per-round ratios (as opposed to the ratio of the medians).
pub(crate) fn ratio<S>(these: &[S], others: &[S], part: impl Fn(&S) -> f64) -> f64 {
    median(iter::zip(these, others).map(|(this, other)| part(this) / part(other)))
}

/// Measurements from one round of calls to a server process.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    pub(crate) loaded: LoadStats,
    /// Client CPU time per call, in microseconds.
    pub(crate) client: f64,
    /// Server CPU time per call, in microseconds.
    pub(crate) server: f64,
    /// Server RSS at the end of the round, in MiB.
    pub(crate) resident: f64,
}

/// Extracts a metric from a sample.
pub(crate) type Metric = fn(&Sample) -> f64;

impl Sample {
    /// Runs `load` and measures the resource usage of this process and the server.
    pub(crate) async fn of(server: u32, load: impl Future<Output = LoadStats>) -> Self {
        let cpu = || (cpu_of(std::process::id()), cpu_of(server));
        let before = cpu();
        let loaded = load.await;
        let after = cpu();
        let per_call = |time: Duration| time.as_secs_f64() * 1e6 / f64::from(loaded.calls);
        let resident = resident_kib_of(server) as f64 / 1024.0;
        Self { loaded, client: per_call(after.0 - before.0), server: per_call(after.1 - before.1), resident }
    }

    /// Returns the combined client and server CPU time per call.
    pub(crate) fn both(&self) -> f64 {
        self.client + self.server
    }
}

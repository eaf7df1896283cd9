//! Options and constants shared by all benchmarks.

use std::time::Duration;

/// Path to the binary that the node processes run.
pub(crate) const ECHO: &str = env!("CARGO_BIN_EXE_echo");

/// Name of the module under test.
pub(crate) const MODULE: &str = "echo";

/// Parsed command-line options.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) rounds: usize,
    pub(crate) time: Duration,
    pub(crate) connections: usize,
    /// Number of times to move a stateful module.
    pub(crate) moves: usize,
    /// Workloads for the `remote` benchmark.
    pub(crate) loads: Vec<Workload>,
    /// Whether the `scale` benchmark sets `cluster.secret`.
    pub(crate) secret: bool,
    /// Number of modules in the `scale` benchmark.
    pub(crate) modules: usize,
    /// How long the `scale` benchmark keeps its cluster running after it has finished measuring.
    pub(crate) hold: Duration,
    /// Number of nodes that the `scale` benchmark starts concurrently.
    pub(crate) start_concurrency: usize,
    /// Setting overrides for the nodes in the `scale` benchmark.
    pub(crate) settings: Vec<(String, String)>,
}

/// A payload size and a number of concurrent calls.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Workload {
    pub(crate) bytes: usize,
    pub(crate) in_flight: usize,
}

impl Workload {
    pub(crate) const fn new(bytes: usize, in_flight: usize) -> Self {
        Self { bytes, in_flight }
    }
}

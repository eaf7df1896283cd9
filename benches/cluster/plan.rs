//! The values that all parts of the benchmark share.

use std::time::Duration;

/// The path of the application that all nodes run.
pub(crate) const ECHO: &str = env!("CARGO_BIN_EXE_echo");

/// The module of that application.
pub(crate) const MODULE: &str = "echo";

/// The options of the command line.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) rounds: usize,
    pub(crate) time: Duration,
    pub(crate) connections: usize,
    /// The number of consecutive moves of a module with state.
    pub(crate) moves: usize,
    /// The loads of the part `remote`: the payload in bytes, and the number of calls in flight.
    pub(crate) loads: Vec<Workload>,
    /// Whether gossip is encrypted in the part `many`.
    pub(crate) sealed: bool,
    /// The modules of the part `many`, and the time for which it keeps its cluster.
    pub(crate) modules: usize,
    pub(crate) hold: Duration,
    /// The number of nodes of the part `many` that start at the same time, and their further settings.
    pub(crate) at_once: usize,
    pub(crate) settings: Vec<(String, String)>,
}

/// The calls of one round: the size of each message, and how many are in flight.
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

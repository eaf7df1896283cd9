//! Prints the results as rows of one table.

use std::net::SocketAddr;

pub(crate) use crate::ratio::{Series, Target, print_ratio, print_value, verdict};
use crate::{
    cli,
    client::{self, Caller},
    deployment::Deployment,
    options::{Options, Scenario},
};

/// Number of lines of a node's log to print after a failure.
const LOG_LINES: usize = 20;

impl Series {
    pub(crate) fn throughput(label: &'static str) -> Self {
        Self::new(label, "calls/s")
    }

    pub(crate) fn latency(label: &'static str) -> Self {
        Self::new(label, "ms")
    }

    /// Runs one round and records its throughput.
    pub(crate) async fn run(&mut self, server: SocketAddr, workload: impl Caller, callers: usize, options: &Options) {
        self.push(client::run(server, workload, callers, options.time).await.per_second);
    }
}

pub(crate) fn print_header(options: &Options) {
    let Options { entities, rounds, time, .. } = options;
    let title = format!("{entities} entities, median of {rounds} rounds of {time:?}");
    let columns = ["engine", "work", "measured", "baseline", "ratio (range of rounds)", "target", "result"];
    cli::print_header(&title, &columns);
}

/// Reports that a scenario has panicked, along with the end of the node's log.
pub(crate) fn print_failure(deployment: &Deployment, scenario: Scenario) {
    println!("| {} | {scenario:?} | - | - | - | - | **failed** |", deployment.engine);
    let log = deployment.log();
    let lines: Vec<&str> = log.lines().collect();
    eprintln!("{}", lines[lines.len().saturating_sub(LOG_LINES)..].join("\n"));
}

//! Collects the rounds of a measurement, and prints the results as rows of one table.

use std::net::SocketAddr;

use outpost_tests::measure::median;

use crate::{
    cli,
    client::{self, Caller},
    database::Engine,
    deployment::Deployment,
    options::{Options, Scenario},
};

/// Number of lines of a node's log to print after a failure.
const LOG_LINES: usize = 20;

/// The target for a result.
#[derive(Clone, Copy)]
pub(crate) enum Target {
    AtLeast(f64),
    AtMost(f64),
    /// The result is only shown for reference.
    None,
}

/// The result of each round of a measurement.
pub(crate) struct Series {
    label: &'static str,
    unit: &'static str,
    values: Vec<f64>,
}

impl Series {
    pub(crate) fn throughput(label: &'static str) -> Self {
        Self { label, unit: "calls/s", values: Vec::new() }
    }

    pub(crate) fn latency(label: &'static str) -> Self {
        Self { label, unit: "ms", values: Vec::new() }
    }

    pub(crate) fn push(&mut self, value: f64) {
        self.values.push(value);
    }

    /// Runs one round and records its throughput.
    pub(crate) async fn run(&mut self, server: SocketAddr, workload: impl Caller, callers: usize, options: &Options) {
        self.push(client::run(server, workload, callers, options.time).await.per_second);
    }

    fn describe(&self) -> String {
        let value = median(self.values.iter().copied());
        let decimals = if value < 100.0 { 2 } else { 0 };
        format!("{value:.decimals$} {} ({})", self.unit, self.label)
    }
}

pub(crate) fn print_header(options: &Options) {
    let Options { entities, rounds, time, .. } = options;
    let title = format!("{entities} entities, median of {rounds} rounds of {time:?}");
    let columns = ["engine", "work", "measured", "baseline", "ratio (range of rounds)", "target", "result"];
    cli::print_header(&title, &columns);
}

/// Prints the median of the rounds' ratios, which is less affected by drift than the ratio of the medians.
pub(crate) fn print_ratio(engine: Engine, work: &str, measured: &Series, baseline: &Series, target: Target) {
    let mut ratios: Vec<f64> = measured.values.iter().zip(&baseline.values).map(|(one, other)| one / other).collect();
    ratios.sort_by(f64::total_cmp);
    let ratio = median(ratios.iter().copied());
    let range = match ratios[..] {
        [lowest, .., highest] => format!(" ({lowest:.2} to {highest:.2})"),
        _ => String::new(),
    };
    let outcome = match target {
        Target::AtLeast(limit) => format!("at least {limit} | {}", verdict(ratio >= limit)),
        Target::AtMost(limit) => format!("at most {limit} | {}", verdict(ratio <= limit)),
        Target::None => "- | -".to_owned(),
    };
    println!(
        "| {engine} | {work} | {} | {} | {ratio:.3}{range} | {outcome} |",
        measured.describe(),
        baseline.describe()
    );
}

/// Prints a result that has no baseline.
pub(crate) fn print_value(engine: Engine, work: &str, measured: &str, target: &str, result: &str) {
    println!("| {engine} | {work} | {measured} | - | - | {target} | {result} |");
}

/// Reports that a scenario has panicked, along with the end of the node's log.
pub(crate) fn print_failure(deployment: &Deployment, scenario: Scenario) {
    println!("| {} | {scenario:?} | - | - | - | - | **failed** |", deployment.engine);
    let log = deployment.log();
    let lines: Vec<&str> = log.lines().collect();
    eprintln!("{}", lines[lines.len().saturating_sub(LOG_LINES)..].join("\n"));
}

pub(crate) fn verdict(is_met: bool) -> &'static str {
    if is_met { "met" } else { "**missed**" }
}

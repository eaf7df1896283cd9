//! Defines the verbs about calls: `graph`, `advise` and `dashboard`.

use std::time::Duration;

use clap::{Args, ValueEnum};

use super::common::{DataOutput, NodeArgs, duration};

pub(super) const GRAPH_EXAMPLES: &str = "\
Examples:
  outpost graph
  outpost graph --who-calls cart --window 10s
  outpost graph --cycles
  outpost graph -o dot | dot -Tsvg > calls.svg";

#[derive(Debug, Args)]
pub(crate) struct GraphArgs {
    /// Shows only the circles.
    #[arg(long, conflicts_with = "who_calls")]
    pub(crate) cycles: bool,
    /// Shows only the ways by which calls reach this module.
    #[arg(long, value_name = "MODULE")]
    pub(crate) who_calls: Option<String>,
    /// How long to count calls.
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration)]
    pub(crate) window: Duration,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// How to print it.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: GraphOutput,
}

#[derive(Debug, Clone, Copy, Default, ValueEnum)]
pub(crate) enum GraphOutput {
    #[default]
    Table,
    Json,
    Mermaid,
    Dot,
}

#[derive(Debug, Args)]
pub(crate) struct PriceArgs {
    /// How long to count calls, for the price of the moves.
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = duration)]
    pub(crate) window: Duration,
    #[command(flatten)]
    pub(crate) cost: CostArgs,
}

#[derive(Debug, Args)]
pub(crate) struct CostArgs {
    /// The CPU time that a call between nodes costs on both of them together. Large messages cost more.
    #[arg(long, value_name = "DURATION", default_value = "25us", value_parser = humantime::parse_duration)]
    pub(crate) call_cost: Duration,
}

pub(super) const ADVISE_EXAMPLES: &str = "\
Examples:
  outpost advise --window 1m > advice.toml
  outpost plan advice.toml
  outpost apply advice.toml";

#[derive(Debug, Args)]
#[command(mut_arg("window", |window| window.default_value("5s")))]
pub(crate) struct AdviseArgs {
    /// The fewest calls a second that a change must save.
    #[arg(long, value_name = "CALLS", default_value_t = 10)]
    pub(crate) min_rate: u32,
    #[command(flatten)]
    pub(crate) price: PriceArgs,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// How to print it.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: DataOutput,
}

pub(super) const DASHBOARD_EXAMPLES: &str = "\
Examples:
  outpost dashboard
  outpost dashboard --context production
  outpost dashboard --no-open --port 8080              for `ssh -L 8080:127.0.0.1:8080`";

#[derive(Debug, Args)]
pub(crate) struct DashboardArgs {
    /// The port on 127.0.0.1; 0 is any free one.
    #[arg(long, default_value_t = 0)]
    pub(crate) port: u16,
    /// Only prints the address, and opens no browser.
    #[arg(long)]
    pub(crate) no_open: bool,
    #[command(flatten)]
    pub(crate) cost: CostArgs,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
}

//! Defines the verbs about calls: `graph` and `dashboard`.

use std::time::Duration;

use clap::{Args, ValueEnum};

use super::common::{NodeArgs, duration};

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
    pub(crate) node: NodeArgs,
}

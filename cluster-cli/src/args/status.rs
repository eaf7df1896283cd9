//! Arguments of `outpost status`.

use std::time::Duration;

use clap::Args;

use super::common::{DataOutput, NodeArgs, duration};

pub(super) const EXAMPLES: &str = "\
Examples:
  outpost status
  outpost status --node 127.0.0.1:7011  # Show another node's view of the cluster
  outpost status --local                # Show one node's uptime, PID and connections
  outpost status --check --wait 1m      # Exit with code 7 unless healthy within a minute
  outpost status --check --rollout      # Check that it is safe to upgrade the next node
  outpost status --check --min-nodes 3  # Also fail if fewer than three nodes are ready
  outpost status -o json | jq -r '.problems[]'";

#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Show only the node that the CLI connects to.
    #[arg(long)]
    pub(crate) local: bool,
    /// Exit with code 7 if the cluster has a problem, a module is not serving, or a node is not ready yet.
    #[arg(long, conflicts_with = "local")]
    pub(crate) check: bool,
    /// With --check, ignore problems with stored data, such as unfinished indexes, backlogs and dead letters.
    #[arg(long, requires = "check")]
    pub(crate) rollout: bool,
    /// With --check, require this many ready nodes. Otherwise, a node that is down is ignored once it has failed over.
    #[arg(long, requires = "check", value_name = "COUNT")]
    pub(crate) min_nodes: Option<usize>,
    /// With --check, wait up to this long for the node to start and the cluster to become healthy.
    #[arg(long, requires = "check", value_name = "DURATION", value_parser = duration)]
    pub(crate) wait: Option<Duration>,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: DataOutput,
}

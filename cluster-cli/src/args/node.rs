//! Subcommands of `outpost node`.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

use super::{
    common::{ChangeArgs, NodeArgs, ReasonArgs, WaitArgs, duration},
    with_codes,
};

pub(super) const EXAMPLES: &str = "\
Examples:
  outpost node list
  outpost node drain node-2     # Empty a node before maintenance
  outpost node uncordon node-2  # Return it to service";

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List the nodes in the cluster.
    #[command(after_help = LIST_EXAMPLES)]
    List(NodeListArgs),
    /// Stop placing modules on a node, without moving the ones it already hosts.
    #[command(after_help = with_codes(CORDON_EXAMPLES))]
    Cordon(CordonArgs),
    /// Allow modules on a node again after `cordon` or `drain`.
    #[command(after_help = with_codes(UNCORDON_EXAMPLES))]
    Uncordon(CordonArgs),
    /// Cordon a node and move its modules to other nodes.
    ///
    /// The node keeps running. The command exits with code 0 once everything that can move has left the node. If a
    /// module would lose its state, it asks for confirmation first; without a terminal, pass --discard-state.
    #[command(after_help = with_codes(DRAIN_EXAMPLES))]
    Drain(DrainArgs),
    /// Remove a node that has permanently left the cluster.
    #[command(after_help = with_codes(REMOVE_EXAMPLES))]
    Remove(RemoveArgs),
}

const LIST_EXAMPLES: &str = "\
Examples:
  outpost node list
  outpost node list -o wide  # Include the cluster and admin addresses
  outpost node list -o json | jq -r '.[] | select(.state != \"ready\").name'";

#[derive(Debug, Args)]
pub(crate) struct NodeListArgs {
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: NodeListOutput,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum NodeListOutput {
    #[default]
    Table,
    /// A table with additional columns.
    Wide,
    Json,
}

const CORDON_EXAMPLES: &str = "\
Examples:
  outpost node cordon node-2  # Prepare a node for maintenance
  outpost node uncordon node-2";

const UNCORDON_EXAMPLES: &str = "\
Examples:
  outpost node uncordon node-2";

#[derive(Debug, Args)]
pub(crate) struct CordonArgs {
    /// Node name.
    #[arg(value_name = "NODE")]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

const DRAIN_EXAMPLES: &str = "\
Examples:
  outpost node drain node-2 --reason 'new disk'  # After Ctrl-C, rerun to keep waiting
  outpost node drain node-2 --timeout 15m        # Exit with code 3 if not empty by then
  outpost node drain node-2 --no-wait
  outpost node drain node-2 --discard-state      # Accept the loss of in-memory state
  outpost node uncordon node-2                   # End the drain";

#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// Node name.
    #[arg(value_name = "NODE")]
    pub(crate) name: String,
    /// Drain the node even if some modules have state that can't be transferred. That state is lost.
    #[arg(long)]
    pub(crate) discard_state: bool,
    /// Wait until the node is empty (default).
    #[arg(long, overrides_with = "no_wait")]
    wait: bool,
    /// Return as soon as the cluster accepts the drain.
    #[arg(long, overrides_with = "wait")]
    no_wait: bool,
    /// How long to wait. The drain continues after the timeout; use `outpost node uncordon` to end it.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = duration)]
    timeout: Duration,
    #[command(flatten)]
    pub(crate) reason: ReasonArgs,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

impl DrainArgs {
    /// Returns the timeout, or `None` for --no-wait. The last of --wait and --no-wait wins, so a script's choice can be
    /// overridden.
    pub(crate) fn limit(&self) -> Option<Duration> {
        (self.wait || !self.no_wait).then_some(self.timeout)
    }
}

const REMOVE_EXAMPLES: &str = "\
Examples:
  outpost node remove node-4  # Remove a dead node that won't come back";

#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    /// Node name.
    #[arg(value_name = "NODE")]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

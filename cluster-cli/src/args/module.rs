//! Subcommands of `outpost module`.

use std::{str::FromStr, time::Duration};

use clap::{Args, Subcommand, ValueEnum, builder::NonEmptyStringValueParser, value_parser};

use super::{
    common::{ChangeArgs, CheckArgs, DataOutput, ListArgs, NodeArgs, ReasonArgs, WaitArgs, duration},
    with_codes,
};

pub(super) const EXAMPLES: &str = "\
Examples:
  outpost module list
  outpost module describe checkout
  outpost module scale catalog 3

To move a module to another node, use `outpost move`.";

#[derive(Debug, Subcommand)]
pub(crate) enum ModuleCommand {
    /// List the modules in the cluster, or the moves in progress.
    #[command(after_help = LIST_EXAMPLES)]
    List(ModuleListArgs),
    /// List the nodes that host a module, shard or key.
    ///
    /// If stdout is not a terminal, only the node names are printed, one per line.
    #[command(after_help = HOSTS_EXAMPLES)]
    Hosts(HostsArgs),
    /// Explain where a module is placed and why, or why it has no host.
    #[command(after_help = DESCRIBE_EXAMPLES)]
    Describe(DescribeArgs),
    /// Show each node's modules and tasks, with their restarts and last errors.
    #[command(after_help = TREE_EXAMPLES)]
    Tree(TreeArgs),
    /// Show the dependencies between modules, with call rates.
    #[command(after_help = GRAPH_EXAMPLES)]
    Graph(GraphArgs),
    /// Show a module's busiest shards and keys.
    #[command(after_help = TOP_EXAMPLES)]
    Top(TopArgs),
    /// Set the number of nodes that a replicated module runs on.
    #[command(after_help = with_codes(SCALE_EXAMPLES))]
    Scale(ScaleArgs),
    /// Pin a module to a node.
    #[command(after_help = with_codes(PIN_EXAMPLES))]
    Pin(PinArgs),
    /// Remove a module's pin.
    ///
    /// The module stays where it is until something else moves it.
    #[command(after_help = with_codes(UNPIN_EXAMPLES))]
    Unpin(UnpinArgs),
    /// Split a module or shard into smaller shards. It keeps its state and continues to serve requests.
    ///
    /// A split can't be undone. After the first split, the cluster rejects program versions that don't support shards
    /// or lack this module's keys.
    #[command(after_help = with_codes(SPLIT_EXAMPLES))]
    Split(SplitArgs),
    /// Take over a module's database from another cluster.
    ///
    /// Waits until the module is serving. Stop the other cluster first: its writes are rejected from then on, but it
    /// may still serve reads from memory.
    #[command(after_help = with_codes(ADOPT_EXAMPLES))]
    Adopt(AdoptArgs),
}

const LIST_EXAMPLES: &str = "\
Examples:
  outpost module list
  outpost module list -o json | jq -r '.[] | select(.state != \"serving\").name'
  outpost module list --local                   # Show one node's instances and their panics
  outpost module list -o mermaid > modules.mmd  # Draw the dependency graph
  outpost module list --moving -w               # Watch the moves in progress";

#[derive(Debug, Args)]
pub(crate) struct ModuleListArgs {
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Show the instances on the node that the CLI connects to.
    #[arg(long)]
    pub(crate) local: bool,
    /// List the moves in progress.
    #[arg(long, conflicts_with = "local")]
    pub(crate) moving: bool,
    /// With --moving, print the list again after each change. JSON output is one list per line.
    #[arg(short, long, requires = "moving", conflicts_with = "local")]
    pub(crate) watch: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: ModuleListOutput,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum ModuleListOutput {
    #[default]
    Table,
    Json,
    /// The dependency graph as a Mermaid flowchart.
    Mermaid,
}

const HOSTS_EXAMPLES: &str = "\
Examples:
  outpost module hosts checkout
  outpost module hosts cart --key ada  # Find a key's shard and node";

#[derive(Debug, Args)]
pub(crate) struct HostsArgs {
    /// Module or shard name.
    pub(crate) module: String,
    /// Show only the shard that owns this key. Write numbers in decimal, and enum values as their number.
    #[arg(long, allow_negative_numbers = true, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) key: Option<String>,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: DataOutput,
}

const DESCRIBE_EXAMPLES: &str = "\
Examples:
  outpost module describe checkout
  outpost module describe checkout -o json | jq -r '.nodes[] | select(.eligible | not).reason'";

#[derive(Debug, Args)]
pub(crate) struct DescribeArgs {
    /// Module or shard name.
    pub(crate) module: String,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: DataOutput,
}

const TREE_EXAMPLES: &str = "\
Examples:
  outpost module tree
  outpost module tree cart  # Show one module, with its history
  outpost module tree -f    # Print the tree again after each change
  outpost module tree -o mermaid > tree.mmd
  outpost module tree -o json | jq -r '.nodes[].modules[] | select(.restarts > 0).name'";

#[derive(Debug, Args)]
pub(crate) struct TreeArgs {
    /// Show only this module, with its history.
    pub(crate) module: Option<String>,
    /// Poll once a second, and print the tree again when it changes.
    #[arg(short, long)]
    pub(crate) follow: bool,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Output format. With --follow, JSON output is one object per line.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: TreeOutput,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum TreeOutput {
    /// Human-readable text.
    #[default]
    #[value(alias = "table")]
    Text,
    /// JSON for scripts.
    Json,
    /// A Mermaid flowchart.
    Mermaid,
}

const GRAPH_EXAMPLES: &str = "\
Examples:
  outpost module graph
  outpost module graph --callers-of cart --window 10s
  outpost module graph --cycles
  outpost module graph -o dot | dot -Tsvg > calls.svg";

#[derive(Debug, Args)]
pub(crate) struct GraphArgs {
    /// Show only dependency cycles.
    #[arg(long, conflicts_with = "callers_of")]
    pub(crate) cycles: bool,
    /// Show only the call paths that lead to this module.
    #[arg(long, value_name = "MODULE")]
    pub(crate) callers_of: Option<String>,
    /// How long to count calls for.
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration)]
    pub(crate) window: Duration,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Output format.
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

const TOP_EXAMPLES: &str = "\
Examples:
  outpost module top cart
  outpost module top cart --window 5s --limit 30
  outpost module top cart -o json | jq -r '.shards[0].name'  # Find the shard to split";

#[derive(Debug, Args)]
pub(crate) struct TopArgs {
    /// Module name.
    pub(crate) module: String,
    /// How long to count calls for, from 100ms to 5s.
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = window)]
    pub(crate) window: Duration,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

fn window(text: &str) -> Result<Duration, String> {
    let window = duration(text)?;
    if (100..=5000).contains(&window.as_millis()) { Ok(window) } else { Err("must be between 100ms and 5s".to_owned()) }
}

const SCALE_EXAMPLES: &str = "\
Examples:
  outpost module scale catalog 3
  outpost module scale catalog every  # Run a replica on every node";

#[derive(Debug, Args)]
pub(crate) struct ScaleArgs {
    /// Module name.
    pub(crate) module: String,
    /// Number of replicas, or `every` to run one on every node.
    pub(crate) count: Count,
    #[command(flatten)]
    pub(crate) check: CheckArgs,
    #[command(flatten)]
    pub(crate) reason: ReasonArgs,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

/// A replica count. As in the admin API, 0 means one replica on every node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Count(pub(crate) u32);

impl FromStr for Count {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match (text, text.parse()) {
            ("every", _) => Ok(Self(0)),
            (_, Ok(count @ 1..)) => Ok(Self(count)),
            _ => Err("expected a positive number, or `every` for one replica on every node"),
        }
    }
}

const PIN_EXAMPLES: &str = "\
Examples:
  outpost module pin checkout --to node-2 --reason 'needs the local disk'
  outpost module pin checkout --to node-2 --reason 'bisecting' --ttl 2h";

#[derive(Debug, Args)]
pub(crate) struct PinArgs {
    /// Module name.
    pub(crate) module: String,
    /// Node to pin the module to.
    #[arg(long, value_name = "NODE")]
    pub(crate) to: String,
    /// Reason for the pin, shown to other operators.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
    /// Remove the pin after this long. By default it stays until `outpost module unpin`.
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds)]
    pub(crate) ttl: Option<Duration>,
    #[command(flatten)]
    pub(crate) check: CheckArgs,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

fn whole_seconds(text: &str) -> Result<Duration, String> {
    let ttl = duration(text)?;
    if ttl < Duration::from_secs(1) { Err("must be at least 1s".to_owned()) } else { Ok(ttl) }
}

const UNPIN_EXAMPLES: &str = "\
Examples:
  outpost module unpin checkout";

#[derive(Debug, Args)]
pub(crate) struct UnpinArgs {
    /// Module name.
    pub(crate) module: String,
    #[command(flatten)]
    pub(crate) check: CheckArgs,
    #[command(flatten)]
    pub(crate) reason: ReasonArgs,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

const SPLIT_EXAMPLES: &str = "\
Examples:
  outpost module split cart     # Split a module into its registered number of shards
  outpost module split cart/17  # Split a busy shard into cart/17.0 and cart/17.1
  outpost module split cart/17 --into 4";

#[derive(Debug, Args)]
pub(crate) struct SplitArgs {
    /// Module or shard to split.
    pub(crate) module: String,
    /// Number of new shards. Defaults to 2 for a shard, and to the registered shard count for a module.
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u32).range(2..=1024))]
    pub(crate) into: Option<u32>,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

const ADOPT_EXAMPLES: &str = "\
Examples:
  outpost status  # Find the other cluster's ID
  outpost module adopt wallets --from 5f0c2a9e41d37b68a0c4e1f29d8b7356";

#[derive(Debug, Args)]
pub(crate) struct AdoptArgs {
    /// Module name.
    pub(crate) module: String,
    /// ID of the cluster that currently owns the module's data, as shown by `outpost status`.
    #[arg(long, value_name = "CLUSTER")]
    pub(crate) from: String,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

//! Arguments of `outpost move`.

use clap::{ArgGroup, Args};

use super::common::{ChangeArgs, ReasonArgs, WaitArgs};

pub(super) const EXAMPLES: &str = "\
Examples:
  outpost move checkout --to node-2                        # After Ctrl-C, rerun to keep watching
  outpost move checkout --to node-2 --no-wait
  outpost move cart/17 --to node-2                         # Move one shard
  outpost move catalog --to node-2                         # Replicated: leaves all other nodes
  outpost move payment --to external --address https://pay.example
  outpost move checkout --wait                             # Watch the move in progress
  outpost move checkout --id 101 -o json                   # Watch only move 101
  outpost move checkout --abort --reason 'node-2 is slow'  # Keep the module where it is
  outpost move cart --to node-2 --discard-state            # Move without its in-memory state
  outpost move checkout --to node-2 --check-index 17       # Index from `module list -o json`";

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").args(["to", "wait", "id", "abort"]).required(true).multiple(true)))]
pub(crate) struct MoveArgs {
    /// Module or shard to move. A sharded module moves with all of its shards.
    pub(crate) module: String,
    /// Destination node, or `external` for a service outside the program. Omit it and pass --wait or --id to watch a
    /// move in progress.
    #[arg(long, value_name = "NODE")]
    pub(crate) to: Option<String>,
    /// Service address for `--to external`: `https://HOST:PORT`, `http://HOST:PORT`, `dns:HOST:PORT` or `srv:NAME`. It
    /// is saved in the placement.
    #[arg(long, requires = "to", value_parser = |text: &str| text.parse::<outpost_proto::external::Address>().map(|_| text.to_owned()))]
    pub(crate) address: Option<String>,
    /// Abort the move in progress, unless it has already been committed.
    #[arg(long, conflicts_with_all = ["to", "discard_state", "check_index"])]
    pub(crate) abort: bool,
    /// Watch or abort only the move with this ID (see `outpost module list --moving`).
    #[arg(long, value_name = "ID", conflicts_with = "to", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) id: Option<u64>,
    /// Move the module even if its state can't be transferred. The state is lost.
    #[arg(long, requires = "to")]
    pub(crate) discard_state: bool,
    /// Fail with exit code 5 unless the module's record is at this index.
    #[arg(long, value_name = "INDEX", requires = "to")]
    pub(crate) check_index: Option<u64>,
    #[command(flatten)]
    pub(crate) reason: ReasonArgs,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

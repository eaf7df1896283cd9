//! The arguments of the verbs for events and jobs.

use clap::Args;

use super::{change::ChangeArgs, shards::ListArgs};

pub(super) const TOPICS_EXAMPLES: &str = "\
Examples:
  outpost topics                                       each subscriber, with its backlog and its lag
  outpost topics auctions --failed                     the calls that have failed, the parked ones first
  outpost topics -o json | jq '[.topics[].waiting] | add'";

#[derive(Debug, Args)]
pub(crate) struct TopicsArgs {
    /// Shows only what this module sends or gets. With --failed, it is the sender.
    pub(crate) module: Option<String>,
    /// Lists the single calls that have failed, and wait for their next attempt or for an operator.
    #[arg(long, requires = "module")]
    pub(crate) failed: bool,
    /// Lists only the failed calls of this key.
    #[arg(long, requires = "failed", allow_negative_numbers = true)]
    pub(crate) key: Option<String>,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

pub(super) const RUN_EXAMPLES: &str = "\
Examples:
  outpost run specials nightly                         `outpost tree` names the jobs
  outpost events -f                                    tells how the run has ended";

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// The module.
    pub(crate) module: String,
    /// The name of the job.
    pub(crate) job: String,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

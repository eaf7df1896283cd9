//! Subcommands of `outpost delivery`.

use clap::{
    ArgGroup, Args, Subcommand,
    builder::{NonEmptyStringValueParser, PossibleValuesParser},
};
use outpost_proto::delivery::DeliveryKind;

use super::{
    common::{ChangeArgs, ListArgs},
    with_codes,
};

pub(super) const EXAMPLES: &str = "\
Examples:
  outpost delivery list
  outpost delivery list auctions --dead-letters
  outpost delivery retry auctions --reason 'the provider is back'
  outpost delivery discard auctions --key mug --name Mail/OnSold
  outpost delivery run specials nightly";

#[derive(Debug, Subcommand)]
pub(crate) enum DeliveryCommand {
    /// List pending events, one-way calls, reminders and jobs.
    ///
    /// Without a module, prints a summary for the whole cluster. Exits with code 1 if a node or shard is missing from
    /// the result.
    #[command(after_help = with_codes(LIST_EXAMPLES))]
    List(DeliveryListArgs),
    /// Retry dead letters, resetting their attempt count.
    ///
    /// Exits with code 1 if nothing matches or some shards are unreachable.
    #[command(after_help = with_codes(RETRY_EXAMPLES))]
    Retry(SelectionArgs),
    /// Delete dead letters.
    ///
    /// Calls queued behind a discarded dead letter resume, and so does the schedule of a job or periodic reminder.
    /// Requires a filter or --all. Exits with code 1 if nothing matches or some shards are unreachable.
    #[command(after_help = with_codes(DISCARD_EXAMPLES))]
    Discard(DiscardArgs),
    /// Run a job now, in addition to its scheduled runs.
    #[command(after_help = with_codes(RUN_EXAMPLES))]
    Run(RunArgs),
}

const LIST_EXAMPLES: &str = "\
Examples:
  outpost delivery list                          # Show all backlogs and event subscribers
  outpost delivery list auctions                 # List its reminders, jobs and failed calls
  outpost delivery list auctions --dead-letters  # List only its dead letters
  outpost delivery list wallets --kind reminder --key ada
  outpost delivery list -o json | jq '.backlogs[]'";

#[derive(Debug, Args)]
pub(crate) struct DeliveryListArgs {
    /// List this module's reminders and jobs, along with its outgoing events and one-way calls that have failed.
    pub(crate) module: Option<String>,
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
    /// List only dead letters.
    #[arg(long, requires = "module")]
    pub(crate) dead_letters: bool,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

#[derive(Debug, Args)]
pub(crate) struct FilterArgs {
    /// Filter by kind. `call` covers both events and one-way calls.
    #[arg(long, requires = "module", value_parser = PossibleValuesParser::new(DeliveryKind::ALL.map(DeliveryKind::as_str)))]
    pub(crate) kind: Option<String>,
    /// Filter by the key of the entity that sent the call or owns the reminder.
    #[arg(long, requires = "module", allow_negative_numbers = true, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) key: Option<String>,
    /// Filter by reminder or job name, or by SERVICE/METHOD for calls. Add --kind if a reminder name contains a slash.
    #[arg(long, requires = "module", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: Option<String>,
}

const RETRY_EXAMPLES: &str = "\
Examples:
  outpost delivery retry auctions --reason 'the provider is back'
  outpost delivery retry wallets --kind reminder --key ada";

#[derive(Debug, Args)]
pub(crate) struct SelectionArgs {
    /// Module that sent the calls, or that owns the reminders or jobs.
    pub(crate) module: String,
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
    /// Reason to record in the audit log.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) reason: String,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

const DISCARD_EXAMPLES: &str = "\
Examples:
  outpost delivery discard wallets --key ada --name mug
  outpost delivery discard auctions --all --reason 'sent by hand'
  # Drop the backlog of a removed subscriber
  outpost delivery discard auctions --name mail.v1.Mail/OnSold --pending";

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").args(["kind", "key", "name", "all"]).required(true).multiple(true)))]
pub(crate) struct DiscardArgs {
    #[command(flatten)]
    pub(crate) selection: SelectionArgs,
    /// Discard all of the module's dead letters.
    #[arg(long, conflicts_with_all = ["kind", "key", "name", "pending"])]
    all: bool,
    /// Also discard deliveries matching --name that are due and still being retried.
    #[arg(long, requires = "name")]
    pub(crate) pending: bool,
}

const RUN_EXAMPLES: &str = "\
Examples:
  outpost delivery list   # Find the job name
  outpost delivery run specials nightly
  outpost cluster log -f  # Watch for the result";

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// Module name.
    pub(crate) module: String,
    /// Job name.
    pub(crate) job: String,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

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
  outpost delivery list --dead-letters
  outpost delivery pause Mail/OnSold --reason 'the provider is down'
  outpost delivery resume Mail/OnSold
  outpost delivery retry --name Mail/OnSold
  outpost delivery discard auctions --key mug --name Mail/OnSold
  outpost delivery run specials nightly";

#[derive(Debug, Subcommand)]
pub(crate) enum DeliveryCommand {
    /// List pending events, one-way calls, reminders and jobs.
    ///
    /// Without a module or filter, prints a summary for the whole cluster, with one row per method. Exits with code 1
    /// if a node or shard is missing from the result.
    #[command(after_help = with_codes(LIST_EXAMPLES))]
    List(DeliveryListArgs),
    /// Pause the deliveries to a method.
    ///
    /// Events, one-way calls, replies and jobs wait until the method is resumed. Running attempts finish, and
    /// deadlines still expire. Regular calls are not affected. Exits with code 0 if the method is already paused, and
    /// with code 2 if it does not exist.
    #[command(after_help = with_codes(PAUSE_EXAMPLES))]
    Pause(PauseArgs),
    /// Resume the deliveries to a paused method.
    ///
    /// This also works if the method has since been removed from the application. Exits with code 0 if the method is
    /// not paused, and with code 2 if it is unknown.
    #[command(after_help = with_codes(RESUME_EXAMPLES))]
    Resume(PauseArgs),
    /// Retry dead letters, resetting their attempt count.
    ///
    /// Exits with code 1 if nothing matches or some shards are unreachable.
    #[command(after_help = with_codes(RETRY_EXAMPLES))]
    Retry(RetryArgs),
    /// Delete dead letters.
    ///
    /// Calls queued behind a discarded dead letter resume, and so does the schedule of a cron job or periodic reminder.
    /// Requires a filter or --all. Exits with code 1 if nothing matches or some shards are unreachable.
    #[command(after_help = with_codes(DISCARD_EXAMPLES))]
    Discard(DiscardArgs),
    /// Run a cron job now, in addition to its scheduled runs.
    #[command(after_help = with_codes(RUN_EXAMPLES))]
    Run(RunArgs),
}

const LIST_EXAMPLES: &str = "\
Examples:
  outpost delivery list                     # Show all backlogs and event subscribers
  outpost delivery list --name Mail/OnSold  # List the failed calls to a method
  outpost delivery list --dead-letters      # List all dead letters
  outpost delivery list auctions            # List a module's reminders, cron jobs and failures
  outpost delivery list wallets --kind reminder --key ada
  outpost delivery list -o json | jq '.methods[]'";

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("scope").args(["module", "name", "dead_letters"]).multiple(true)))]
pub(crate) struct DeliveryListArgs {
    /// List this module's reminders and cron jobs, along with its jobs, outgoing events and one-way calls that have failed.
    pub(crate) module: Option<String>,
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
    /// List only dead letters.
    #[arg(long)]
    pub(crate) dead_letters: bool,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

#[derive(Debug, Args)]
pub(crate) struct FilterArgs {
    /// Filter by kind. `call` covers both events and one-way calls.
    #[arg(long, requires = "scope", value_parser = PossibleValuesParser::new(DeliveryKind::ALL.map(DeliveryKind::as_str)))]
    pub(crate) kind: Option<String>,
    /// Filter by the key of the entity that sent the call or owns the reminder, or by the queue key of a job.
    #[arg(long, requires = "scope", allow_negative_numbers = true, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) key: Option<String>,
    /// Filter by the name of a reminder or cron job, or by SERVICE/METHOD for calls and jobs. Add --kind if a reminder name contains a slash.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: Option<String>,
}

const PAUSE_EXAMPLES: &str = "\
Examples:
  outpost delivery pause Mail/OnSold --reason 'the provider is down'
  outpost delivery pause --all
  outpost delivery pause auctions.v1.Mail/OnSold -o json";

const RESUME_EXAMPLES: &str = "\
Examples:
  outpost status  # Show which methods are paused
  outpost delivery resume Mail/OnSold
  outpost delivery resume --all  # After taking over a database";

#[derive(Debug, Args)]
pub(crate) struct PauseArgs {
    /// Receiving method, as SERVICE/METHOD. The service's package is optional.
    #[arg(value_parser = NonEmptyStringValueParser::new(), required_unless_present = "all")]
    pub(crate) method: Option<String>,
    /// Select all deliveries, including reminders and cron jobs. Methods that were paused by name are not affected.
    #[arg(long, conflicts_with = "method")]
    pub(crate) all: bool,
    /// Reason to record in the audit log.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) reason: String,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

const RETRY_EXAMPLES: &str = "\
Examples:
  outpost delivery retry --name Mail/OnSold --reason 'the provider is back'
  outpost delivery retry --name Mail/OnSold --pending  # Don't wait for the backoff
  outpost delivery retry auctions                      # Retry all of the module's dead letters
  outpost delivery retry wallets --kind reminder --key ada";

#[derive(Debug, Args)]
pub(crate) struct RetryArgs {
    #[command(flatten)]
    pub(crate) selection: SelectionArgs,
    /// Also retry deliveries that are waiting for their backoff or for a `retry_after` delay. Pauses and limits still
    /// apply.
    #[arg(long)]
    pub(crate) pending: bool,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("scope").args(["module", "name"]).required(true).multiple(true)))]
pub(crate) struct SelectionArgs {
    /// Module that sent the calls, owns the reminders or runs the jobs. Omit it to select the calls from all senders to
    /// the method in --name.
    pub(crate) module: Option<String>,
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
  outpost delivery discard --name Mail/OnSold
  outpost delivery discard wallets --key ada --name mug
  outpost delivery discard auctions --all --reason 'sent by hand'
  # Drop the backlog of a removed subscriber
  outpost delivery discard --name mail.v1.Mail/OnSold --pending";

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").args(["kind", "key", "name", "all"]).required(true).multiple(true)))]
pub(crate) struct DiscardArgs {
    #[command(flatten)]
    pub(crate) selection: SelectionArgs,
    /// Discard all of the module's dead letters.
    #[arg(long, conflicts_with_all = ["kind", "key", "name", "pending"])]
    all: bool,
    /// Also discard deliveries matching --name that are still waiting or being retried. A call that has a reply
    /// method fails with `CANCELLED`.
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

//! Subcommands of `outpost job`.

use clap::{
    ArgGroup, Args, Subcommand,
    builder::{NonEmptyStringValueParser, PossibleValuesParser},
};
use outpost_proto::delivery::{DeliveryKind, JobState};

use super::{
    common::{ChangeArgs, DataOutput, ListArgs, NodeArgs, ReasonArgs},
    with_codes,
};

pub(super) const EXAMPLES: &str = "\
Examples:
  outpost job list
  outpost job get invoice-17
  outpost job pause Mail/Send --reason 'the provider is down'
  outpost job resume Mail/Send
  outpost job retry --method Mail/Send
  outpost job cancel invoice-17 --reason 'sent by hand'";

#[derive(Debug, Subcommand)]
pub(crate) enum JobCommand {
    /// List backlogs, pauses, jobs, events, one-way calls and reminders.
    ///
    /// Without a filter, or with only --method, the list starts with the backlogs of the whole cluster. An event or
    /// one-way call that has no ID is counted there, and gets its own row once it has failed. Exits with code 1 if part
    /// of the cluster is missing from the result.
    #[command(after_help = with_codes(LIST_EXAMPLES))]
    List(JobListArgs),
    /// Show a job, along with its attempts and their errors.
    ///
    /// Exits with code 2 if the job does not exist.
    #[command(after_help = with_codes(GET_EXAMPLES))]
    Get(JobGetArgs),
    /// Run a job now, or retry all dead letters that match a filter.
    ///
    /// A dead letter gets all of its attempts back, and a cron job runs in addition to its scheduled runs. Pauses and
    /// limits still apply. Exits with code 1 if the job is running or has finished, if nothing matches, or if part of
    /// the cluster is unreachable.
    #[command(after_help = with_codes(RETRY_EXAMPLES))]
    Retry(JobRetryArgs),
    /// Cancel a job, even if it is running, or all dead letters that match a filter.
    ///
    /// Calls that are queued behind a cancelled one resume. A cron job ends its current run or else skips its next one,
    /// and then continues on its schedule, as does a periodic reminder. Exits with code 1 if the job has finished, if
    /// nothing matches, or if part of the cluster is unreachable.
    #[command(after_help = with_codes(CANCEL_EXAMPLES))]
    Cancel(JobCancelArgs),
    /// Pause the jobs of a method.
    ///
    /// Jobs, events, one-way calls and replies wait until the method is resumed. Running attempts finish, and deadlines
    /// still expire. Regular calls are not affected. Exits with code 0 if the method is already paused, and with code 2
    /// if it does not exist.
    #[command(after_help = with_codes(PAUSE_EXAMPLES))]
    Pause(PauseArgs),
    /// Resume the jobs of a paused method.
    ///
    /// This also works if the method has since been removed from the application. Exits with code 0 if the method is
    /// not paused, and with code 2 if it is unknown.
    #[command(after_help = with_codes(RESUME_EXAMPLES))]
    Resume(PauseArgs),
}

/// The filters that `list`, `retry` and `cancel` share.
#[derive(Debug, Clone, Default, Args)]
#[group(id = "filter")]
pub(crate) struct FilterArgs {
    /// Filter by the method that runs the job or receives the call, as SERVICE/METHOD. The service's package is optional.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) method: Option<String>,
    /// Filter by the module that runs the job, owns the reminder, or sent the call that has no ID.
    #[arg(long)]
    pub(crate) module: Option<String>,
    /// Filter by kind. `call` covers the events and one-way calls that have no ID.
    #[arg(long, value_parser = PossibleValuesParser::new(DeliveryKind::ALL.map(DeliveryKind::as_str)))]
    pub(crate) kind: Option<String>,
    /// Filter by the job's queue key, or by the key that sent the call or owns the reminder.
    #[arg(long, allow_negative_numbers = true, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) key: Option<String>,
    /// Filter by the name of a reminder or cron job of --module.
    #[arg(long, requires = "module", conflicts_with = "method", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: Option<String>,
}

impl FilterArgs {
    /// Returns the filters as they would be typed into a shell.
    pub(crate) fn to_command_line(&self) -> String {
        let Self { method, module, kind, key, name } = self;
        let mut arguments = Vec::new();
        for (flag, value) in [("method", method), ("module", module), ("kind", kind), ("key", key), ("name", name)] {
            let Some(value) = value else { continue };
            let separator = if value.starts_with('-') { '=' } else { ' ' };
            let value = shlex::Quoter::new().allow_nul(true).quote(value).expect("only NUL cannot be quoted");
            arguments.push(format!("--{flag}{separator}{value}"));
        }
        arguments.join(" ")
    }
}

const LIST_EXAMPLES: &str = "\
Examples:
  outpost job list                      # Show all backlogs, pauses and the first jobs
  outpost job list --method Mail/Send   # Show the backlog and the jobs of a method
  outpost job list --state dead-letter
  outpost job list --state scheduled    # List delayed jobs, retries, cron jobs and reminders
  outpost job list --module wallets --kind reminder --key ada
  outpost job list --limit 1000 -o json | jq -r '.jobs[].id'";

#[derive(Debug, Args)]
pub(crate) struct JobListArgs {
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
    /// Filter by state.
    #[arg(long, value_parser = PossibleValuesParser::new(JobState::ALL.map(JobState::as_str)))]
    pub(crate) state: Option<String>,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

const GET_EXAMPLES: &str = "\
Examples:
  outpost job get invoice-17
  outpost job get cron:specials:nightly -o json";

#[derive(Debug, Args)]
pub(crate) struct JobGetArgs {
    /// ID of the job. That of a cron job is cron:MODULE:NAME.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: DataOutput,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("scope").args(["id", "method", "module"]).required(true).multiple(true)))]
pub(crate) struct JobChangeArgs {
    /// ID of the job. That of a cron job is cron:MODULE:NAME.
    #[arg(conflicts_with_all = ["filter", "pending"], value_parser = NonEmptyStringValueParser::new())]
    pub(crate) id: Option<String>,
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
    #[command(flatten)]
    pub(crate) reason: ReasonArgs,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

const RETRY_EXAMPLES: &str = "\
Examples:
  outpost job retry invoice-17
  outpost job retry cron:specials:nightly         # Run a cron job now
  outpost job retry --method Mail/Send --reason 'the provider is back'
  outpost job retry --method Mail/Send --pending  # Don't wait for the backoff
  outpost job retry --module wallets --kind reminder --key ada";

#[derive(Debug, Args)]
pub(crate) struct JobRetryArgs {
    #[command(flatten)]
    pub(crate) target: JobChangeArgs,
    /// Also retry matches that are waiting for their backoff or for a `retry_after` delay.
    #[arg(long)]
    pub(crate) pending: bool,
}

const CANCEL_EXAMPLES: &str = "\
Examples:
  outpost job cancel invoice-17 --reason 'sent by hand'
  outpost job cancel --method Mail/Send            # Cancel the dead letters of a method
  outpost job cancel --method Mail/Send --pending  # Cancel its whole backlog
  outpost job cancel --module wallets --key ada --name mug
  outpost job cancel --module auctions --all";

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").args(["id", "method", "kind", "key", "name", "all"]).required(true).multiple(true)))]
#[command(group(ArgGroup::new("named").args(["method", "name"])))]
pub(crate) struct JobCancelArgs {
    #[command(flatten)]
    pub(crate) target: JobChangeArgs,
    /// Cancel all dead letters of --module. Required unless you add another filter.
    #[arg(long, conflicts_with_all = ["id", "method", "kind", "key", "name", "pending"])]
    all: bool,
    /// Also cancel matches of --method or --name that are still waiting or being retried. A call that has a reply method
    /// fails with `CANCELLED`.
    #[arg(long, requires = "named")]
    pub(crate) pending: bool,
}

const PAUSE_EXAMPLES: &str = "\
Examples:
  outpost job pause Mail/Send --reason 'the provider is down'
  outpost job pause --all";

const RESUME_EXAMPLES: &str = "\
Examples:
  outpost job list          # Show which methods are paused
  outpost job resume Mail/Send
  outpost job resume --all  # After taking over a database";

#[derive(Debug, Args)]
pub(crate) struct PauseArgs {
    /// Method that runs the jobs, as SERVICE/METHOD. The service's package is optional.
    #[arg(value_parser = NonEmptyStringValueParser::new(), required_unless_present = "all")]
    pub(crate) method: Option<String>,
    /// Select all jobs, including reminders and cron jobs. Methods that were paused by name are not affected.
    #[arg(long, conflicts_with = "method")]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) reason: ReasonArgs,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

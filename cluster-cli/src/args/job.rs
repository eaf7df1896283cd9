//! Subcommands of `outpost job`.

use clap::{
    Args, Subcommand,
    builder::{NonEmptyStringValueParser, PossibleValuesParser},
};
use outpost_proto::delivery::JobState;

use super::{
    common::{ChangeArgs, DataOutput, ListArgs, NodeArgs, ReasonArgs},
    with_codes,
};

pub(super) const EXAMPLES: &str = "\
Examples:
  outpost job list --state scheduled
  outpost job get invoice-17
  outpost job cancel invoice-17 --reason 'sent by hand'
  outpost job retry cron:specials:nightly";

#[derive(Debug, Subcommand)]
pub(crate) enum JobCommand {
    /// List jobs, starting with the unfinished ones.
    #[command(after_help = with_codes(LIST_EXAMPLES))]
    List(JobListArgs),
    /// Show a job, along with its attempts and their errors.
    ///
    /// Exits with code 2 if the job does not exist.
    #[command(after_help = with_codes(GET_EXAMPLES))]
    Get(JobGetArgs),
    /// Cancel a job, even if it is running.
    ///
    /// A cron job ends its current run or else skips its next one, and then continues on its schedule. Fails if the job has finished.
    #[command(after_help = with_codes(CANCEL_EXAMPLES))]
    Cancel(JobChangeArgs),
    /// Run a scheduled job or a dead letter now.
    ///
    /// A dead letter gets all of its attempts back. Pauses and limits still apply. Fails if the job is running or has
    /// finished.
    #[command(after_help = with_codes(RETRY_EXAMPLES))]
    Retry(JobChangeArgs),
}

const LIST_EXAMPLES: &str = "\
Examples:
  outpost job list --state scheduled  # List delayed jobs, retries and cron jobs
  outpost job list --method Mail/Send --state dead-letter
  outpost job list --limit 1000 -o json | jq -r '.jobs[].id'";

#[derive(Debug, Args)]
pub(crate) struct JobListArgs {
    /// Filter by method, as SERVICE/METHOD. The service's package is optional.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) method: Option<String>,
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

const CANCEL_EXAMPLES: &str = "\
Examples:
  outpost job cancel invoice-17 --reason 'sent by hand'
  outpost delivery discard --name Mail/Send --pending  # Cancel all jobs of a method";

const RETRY_EXAMPLES: &str = "\
Examples:
  outpost job retry invoice-17
  outpost delivery retry --name Mail/Send  # Retry all dead letters of a method";

#[derive(Debug, Args)]
pub(crate) struct JobChangeArgs {
    /// ID of the job. That of a cron job is cron:MODULE:NAME.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) reason: ReasonArgs,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

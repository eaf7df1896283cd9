//! Defines the arguments of `deliveries`.

use clap::{
    ArgGroup, Args, Subcommand,
    builder::{NonEmptyStringValueParser, PossibleValuesParser},
};
use outpost_proto::delivery::DeliveryKind;

use super::{change::ChangeArgs, shards::ListArgs, with_codes};

pub(super) const EXAMPLES: &str = "\
Examples:
  outpost deliveries                                   all backlogs, and the subscribers of each event
  outpost deliveries auctions                          its reminders, its jobs and its failed calls
  outpost deliveries auctions --dead                   only the dead letters
  outpost deliveries wallets --kind reminder --key ada
  outpost deliveries retry auctions --why 'the provider is back'
  outpost deliveries discard auctions --key mug --name Mail/OnSold
  outpost deliveries run specials nightly
  outpost deliveries -o json | jq '[.backlogs[].waiting] | add'";

const RETRY_EXAMPLES: &str = "\
Examples:
  outpost deliveries retry auctions --why 'the provider is back'
  outpost deliveries retry wallets --kind reminder --key ada";

const DISCARD_EXAMPLES: &str = "\
Examples:
  outpost deliveries discard wallets --key ada --name mug
  outpost deliveries discard auctions --all --why 'sent by hand'
  outpost deliveries discard auctions --name mail.v1.Mail/OnSold --pending     the backlog of a removed subscriber";

const RUN_EXAMPLES: &str = "\
Examples:
  outpost deliveries run specials nightly              `outpost deliveries` lists the jobs
  outpost events -f                                    shows how the run ends";

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct DeliveriesArgs {
    #[command(subcommand)]
    pub(crate) verb: Option<DeliveriesVerb>,
    /// Lists the reminders and jobs of this module, and the events and one-way calls from it that have failed.
    pub(crate) module: Option<String>,
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
    /// Lists only dead letters.
    #[arg(long, requires = "module")]
    pub(crate) dead: bool,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DeliveriesVerb {
    /// Gives dead letters all their attempts again.
    ///
    /// Exits with 1 if nothing matches, or if some shards could not be reached.
    #[command(after_help = with_codes(RETRY_EXAMPLES))]
    Retry(SelectionArgs),
    /// Deletes dead letters. The calls behind them continue, and so does the schedule of a job or a periodic reminder.
    ///
    /// It needs a filter or --all. Exits with 1 if nothing matches, or if some shards could not be reached.
    #[command(after_help = with_codes(DISCARD_EXAMPLES))]
    Discard(DiscardArgs),
    /// Starts a job now, in addition to its schedule.
    #[command(after_help = with_codes(RUN_EXAMPLES))]
    Run(RunArgs),
}

#[derive(Debug, Args)]
pub(crate) struct FilterArgs {
    /// Selects one kind. Events and one-way calls are `call`.
    #[arg(long, requires = "module", value_parser = PossibleValuesParser::new(DeliveryKind::ALL.map(DeliveryKind::as_str)))]
    pub(crate) kind: Option<String>,
    /// Selects the entity that sent the call, or that has the reminder.
    #[arg(long, requires = "module", allow_negative_numbers = true, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) key: Option<String>,
    /// Selects a reminder or a job by its name, or calls by SERVICE/METHOD. Add --kind if a reminder's name has a slash.
    #[arg(long, requires = "module", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct SelectionArgs {
    /// The module that sent the calls, or that has the reminders or jobs.
    pub(crate) module: String,
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
    /// The reason, for the audit log.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) why: String,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").args(["kind", "key", "name", "all"]).required(true).multiple(true)))]
pub(crate) struct DiscardArgs {
    #[command(flatten)]
    pub(crate) selection: SelectionArgs,
    /// Selects all dead letters of the module.
    #[arg(long, conflicts_with_all = ["kind", "key", "name", "pending"])]
    all: bool,
    /// Also deletes the deliveries for --name that are due and still being tried.
    #[arg(long, requires = "name")]
    pub(crate) pending: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// The module.
    pub(crate) module: String,
    /// The name of the job.
    pub(crate) job: String,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

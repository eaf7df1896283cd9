//! Defines the verbs about shards and entities: `split`, `top`, `reminders` and `unpark`.

use std::time::Duration;

use clap::{ArgGroup, Args, builder::NonEmptyStringValueParser, value_parser};

use super::{
    change::ChangeArgs,
    common::{DataOutput, NodeArgs, duration},
};

pub(super) const SPLIT_EXAMPLES: &str = "\
Examples:
  outpost split cart                                   a whole module, into the number of shards that it registers
  outpost split cart/17                                a busy shard, into cart/17.0 and cart/17.1
  outpost split cart/17 --into 4";

#[derive(Debug, Args)]
pub(crate) struct SplitArgs {
    /// The module, or one of its shards.
    pub(crate) module: String,
    /// The number of new shards. The default is 2 for a shard, and the registered number for a module.
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u32).range(2..=1024))]
    pub(crate) into: Option<u32>,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

pub(super) const TOP_EXAMPLES: &str = "\
Examples:
  outpost top cart
  outpost top cart --window 5s --limit 30
  outpost top cart -o json | jq -r '.shards[0].name'   the shard to split";

#[derive(Debug, Args)]
pub(crate) struct TopArgs {
    /// The module.
    pub(crate) module: String,
    /// How long to count calls, from 100ms to 5s.
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = window)]
    pub(crate) window: Duration,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

fn window(text: &str) -> Result<Duration, String> {
    Some(duration(text)?)
        .filter(|it| (100..=5000).contains(&it.as_millis()))
        .ok_or_else(|| "choose from 100ms to 5s".to_owned())
}

pub(super) const REMINDERS_EXAMPLES: &str = "\
Examples:
  outpost reminders wallets
  outpost reminders wallets --key ada
  outpost reminders wallets --parked                   those that wait for `outpost unpark`
  outpost reminders wallets -o json | jq '.total'";

#[derive(Debug, Args)]
pub(crate) struct RemindersArgs {
    /// The module.
    pub(crate) module: String,
    /// Lists only the reminders of this key.
    #[arg(long, allow_negative_numbers = true)]
    pub(crate) key: Option<String>,
    /// Lists only the parked reminders.
    #[arg(long)]
    pub(crate) parked: bool,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

pub(super) const UNPARK_EXAMPLES: &str = "\
Examples:
  outpost unpark wallets --retry --all                 after the cause is mended
  outpost unpark wallets --cancel --key ada --name mug
  outpost unpark auctions --skip --method mail.v1.Mail/OnSold          the later events of their keys go on
  outpost unpark auctions --discard --method mail.v1.Mail/OnSold       the backlog of a subscriber that is gone";

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("action").required(true))]
#[command(group = ArgGroup::new("selection").required(true).multiple(true))]
pub(crate) struct UnparkArgs {
    /// The module.
    pub(crate) module: String,
    /// Makes the calls again, with all of their attempts.
    #[arg(long, group = "action")]
    retry: bool,
    /// Deletes the calls. A periodic reminder does not repeat.
    #[arg(long, visible_alias = "skip", group = "action")]
    pub(crate) cancel: bool,
    /// Deletes all events and one-way calls for a method, whether they are parked or not.
    #[arg(long, group = "action", requires = "method")]
    pub(crate) discard: bool,
    /// Selects the events and one-way calls for this method.
    #[arg(long, group = "selection", value_name = "SERVICE/METHOD", conflicts_with_all = ["name", "all"])]
    pub(crate) method: Option<String>,
    /// Selects the parked calls of this key.
    #[arg(long, group = "selection", allow_negative_numbers = true, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) key: Option<String>,
    /// Selects the parked reminders of this name.
    #[arg(long, group = "selection", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: Option<String>,
    /// Selects all parked calls of the module.
    #[arg(long, group = "selection", conflicts_with_all = ["key", "name"])]
    all: bool,
    /// The reason, for the audit log.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) why: String,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// The most lines of a list.
    #[arg(long, value_name = "COUNT", default_value_t = 10, value_parser = value_parser!(u16).range(1..=1000))]
    pub(crate) limit: u16,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// How to print it.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: DataOutput,
}

//! Defines the verbs about shards: `split` and `top`.

use std::time::Duration;

use clap::{Args, value_parser};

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

//! The `module top` command, which shows the busiest shards and keys of a module.

use std::time::Duration;

use outpost_proto::admin::v1::{TopRequest, TopResponse};
use serde_json::json;

use crate::{
    admin::Admin,
    args::{common::DataOutput, module::TopArgs},
    error::CliError,
    names,
    output::Output,
    screen::ProgressDisplay,
    text::{bytes, count, is_durable_or_sharded, no_response, table},
};

/// Width in characters of a bar that represents 100% of the calls.
const BAR_WIDTH: u64 = 20;

pub(crate) async fn run(args: &TopArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.list.node).await?;
    let has_shards = is_durable_or_sharded(names::module(&admin.cluster().await?, &args.module)?);
    if args.window > Duration::from_secs(1) {
        ProgressDisplay::stderr().step(Duration::ZERO, &format!("sampling calls for {:?}", args.window));
    }
    let request = TopRequest { module: args.module.clone(), window_ms: args.window.as_millis() as u32 };
    let top = admin.get("the module top request", admin.client().top(request)).await?;
    match args.list.output {
        DataOutput::Json => out.print_json(&json!(top)).await,
        DataOutput::Table => out.print_untrusted(&text(&top, has_shards, args.window, args.list.limit.into())).await,
    }
}

fn text(top: &TopResponse, has_shards: bool, window: Duration, limit: usize) -> String {
    let (calls, entities, size) =
        top.shards.iter().fold((0, 0, 0), |sum, it| (sum.0 + it.calls, sum.1 + it.entities, sum.2 + it.bytes));
    let rate = |calls: u64| format!("{:.0}", calls as f64 / window.as_secs_f64());
    let share = |own: u64| {
        let of = |whole| own.min(calls) * whole / calls.max(1);
        format!("{:>3} % {}", of(100), "█".repeat(of(BAR_WIDTH) as usize))
    };
    if !has_shards && entities == 0 && top.keys.is_empty() {
        let hosts = top.shards.iter().take(limit);
        let rows = hosts.map(|it| [it.node.clone(), bytes(it.bytes), rate(it.calls), share(it.calls)]);
        let hosts = table(["NODE", "MEMORY", "CALLS/S", "SHARE"], rows);
        return format!("{} calls/s\n\n{hosts}{}", rate(calls), no_response(&top.problems));
    }
    let shards = top.shards.iter().take(limit).map(|it| {
        [it.name.clone(), it.node.clone(), it.entities.to_string(), bytes(it.bytes), rate(it.calls), share(it.calls)]
    });
    let keys = top
        .keys
        .iter()
        .take(limit)
        .map(|it| [it.key.escape_debug().to_string(), it.shard.clone(), rate(it.calls), share(it.calls)]);
    format!(
        "{} calls/s across {}; entities in memory: {entities}, {}\n\n{}\n{}{}",
        rate(calls),
        count(top.shards.len(), "shard"),
        bytes(size),
        table(["SHARD", "NODE", "ENTITIES", "MEMORY", "CALLS/S", "SHARE"], shards),
        if top.keys.is_empty() {
            "no hot keys found\n".to_owned()
        } else {
            table(["KEY", "SHARD", "CALLS/S", "SHARE"], keys)
        },
        no_response(&top.problems),
    )
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::{BusyKey, BusyShard};

    use super::*;

    #[test]
    fn totals_include_shards_beyond_the_limit() {
        let shard =
            |name: &str, calls| BusyShard { name: name.into(), node: "n1".into(), calls, entities: 2, bytes: 512 };
        let keys = vec![BusyKey { key: "ada".into(), shard: "cart/1".into(), calls: 100 }];
        let top = TopResponse {
            shards: vec![shard("cart/1", 150), shard("cart/0", 50)],
            keys,
            problems: vec!["n2: dead".into()],
        };
        let text = text(&top, true, Duration::from_secs(2), 1);
        assert!(text.starts_with("100 calls/s across 2 shards; entities in memory: 4, 1.0 KiB"), "{text}");
        assert!(
            text.contains("50 % ██████████\n") && text.ends_with("n2: dead\n") && !text.contains("cart/0"),
            "{text}"
        );
    }
}

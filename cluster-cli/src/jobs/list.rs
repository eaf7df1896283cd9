//! Lists the individual deliveries of a module, or the failed calls to a method.

use std::{collections::BTreeSet, time::Duration};

use outpost_proto::{
    admin::v1::{DeliveriesResponse, Delivery},
    delivery::DeliveryKind,
};
use serde_json::json;

use super::{
    require_complete,
    selection::{DeliverySelection, has_method},
};
use crate::{
    admin::Admin,
    args::{common::DataOutput, delivery::DeliveryListArgs},
    error::CliError,
    output::Output,
    text::{dash, table, time},
};

pub(crate) async fn run(args: &DeliveryListArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.list.node).await?;
    let selection = DeliverySelection::resolve(&admin, args.module.as_deref(), &args.filter).await?;
    let listed = selection.list(&admin, args.dead_letters, args.list.limit).await?;
    match args.list.output {
        DataOutput::Json => out.print_json(&json!(listed)).await?,
        DataOutput::Table if listed.total == 0 => out.print_untrusted(&nothing_found(args)).await?,
        DataOutput::Table => out.print_untrusted(&text(&listed)).await?,
    }
    require_complete("the list may be incomplete", &listed.problems)
}

fn nothing_found(args: &DeliveryListArgs) -> String {
    const COUNT: &str = "run `outpost delivery list` to count all pending calls";
    if let Some(module) = &args.module {
        let what = if args.dead_letters { "dead letters" } else { "reminders, cron jobs or failed calls" };
        let hint = "to select calls by their receiver, omit the module and use --name SERVICE/METHOD";
        return format!("no {what} found for {module}; {hint}, or {COUNT}\n");
    }
    let what = if args.dead_letters { "dead letters" } else { "failed calls" };
    match &args.filter.name {
        Some(method) => format!("no {what} found for {method}; {COUNT}\n"),
        None => format!("no {what} found\n"),
    }
}

fn text(listed: &DeliveriesResponse) -> String {
    let headers = ["DUE", "KIND", "KEY", "NAME", "METHOD", "SCHEDULE", "ATTEMPTS", "ERROR"];
    let mut text = table(headers, listed.deliveries.iter().map(row));
    let more = listed.total.saturating_sub(listed.deliveries.len() as u64);
    if more > 0 {
        text += &format!("{more} more not shown; raise --limit or filter with --key\n");
    }
    let dead_letters = listed.deliveries.iter().filter(|delivery| delivery.is_dead_letter);
    for selector in dead_letters.map(selector).collect::<BTreeSet<_>>() {
        text += &format!(
            "to resolve dead letters, run `outpost delivery retry {selector}` or `outpost delivery discard {selector}`\n"
        );
    }
    text
}

/// Returns the arguments that select `delivery`, along with the other deliveries of its method or kind.
fn selector(delivery: &Delivery) -> String {
    if has_method(&delivery.kind) {
        format!("--name {}", delivery.method.trim_start_matches('/'))
    } else {
        format!("{} --kind {}", delivery.shard.split('/').next().unwrap_or_default(), delivery.kind)
    }
}

fn row(delivery: &Delivery) -> [String; 8] {
    let every = if delivery.every_ms == 0 {
        dash(&delivery.cron)
    } else {
        humantime::format_duration(Duration::from_millis(delivery.every_ms)).to_string()
    };
    // A call's name is its idempotency key. We hide it because `--name` matches calls by method instead.
    let name = if delivery.kind == DeliveryKind::Call.as_str() { "" } else { delivery.name.as_str() };
    let dead = if delivery.is_dead_letter { " (dead letter)" } else { "" };
    [
        time(delivery.due_ms),
        delivery.kind.clone(),
        dash(&delivery.key.escape_debug().to_string()),
        dash(name),
        dash(delivery.method.trim_start_matches('/')),
        every,
        format!("{}{dead}", delivery.attempts),
        dash(&delivery.error),
    ]
}

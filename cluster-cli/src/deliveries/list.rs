//! Lists the single deliveries of one module.

use std::time::Duration;

use outpost_proto::{
    admin::v1::{DeliveriesRequest, DeliveriesResponse, Delivery},
    delivery::DeliveryKind,
};
use serde_json::json;

use super::{Selection, require_complete};
use crate::{
    admin::Admin,
    args::{common::DataOutput, delivery::DeliveryListArgs},
    error::CliError,
    output::Output,
    text::{dash, table, time},
};

pub(super) async fn run(module: &str, args: &DeliveryListArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.list.node).await?;
    let selection = Selection::resolve(&admin, &admin.cluster().await?, module, &args.filter).await?;
    let mut listed = DeliveriesResponse::default();
    for module in selection.modules {
        let request = DeliveriesRequest {
            module,
            filter: Some(selection.filter.clone()),
            only_dead_letters: args.dead_letters,
            limit: args.list.limit.into(),
        };
        let response = admin.ask("the request for deliveries", admin.client().deliveries(request)).await?;
        listed.deliveries.extend(response.deliveries);
        listed.total += response.total;
        listed.problems.extend(response.problems);
    }
    listed.deliveries.sort_by_key(|delivery| delivery.due_ms);
    listed.deliveries.truncate(args.list.limit.into());
    match args.list.output {
        DataOutput::Json => out.print_json(&json!(listed)).await?,
        DataOutput::Table => out.print_told(&text(module, &listed, args.dead_letters)).await?,
    }
    require_complete("the list may be incomplete", &listed.problems)
}

fn text(module: &str, listed: &DeliveriesResponse, only_dead_letters: bool) -> String {
    if listed.total == 0 {
        let what = if only_dead_letters { "dead letter" } else { "reminder, job or failed call" };
        let hint =
            "`outpost delivery list` counts all calls by their sender, including those that have not reached a method";
        return format!("found no {what} that {module} has sent; {hint}\n");
    }
    let heads = ["DUE", "KIND", "KEY", "NAME", "METHOD", "EVERY", "ATTEMPTS", "ERROR"];
    let mut text = table(heads, listed.deliveries.iter().map(row));
    let more = listed.total.saturating_sub(listed.deliveries.len() as u64);
    if more > 0 {
        text += &format!("and {more} more; see --limit and --key\n");
    }
    if listed.deliveries.iter().any(|delivery| delivery.is_dead_letter) {
        text += &format!("a dead letter waits for `outpost delivery retry {module}` or `discard`\n");
    }
    text
}

fn row(delivery: &Delivery) -> [String; 8] {
    let every = if delivery.every_ms == 0 {
        dash(&delivery.cron)
    } else {
        humantime::format_duration(Duration::from_millis(delivery.every_ms)).to_string()
    };
    // The name of a call is its idempotency key, which `--name` does not select by.
    let name = if delivery.kind == DeliveryKind::Call.as_str() { "" } else { delivery.name.as_str() };
    let dead = if delivery.is_dead_letter { ", dead" } else { "" };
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

//! Lists the individual deliveries of a module.

use std::time::Duration;

use outpost_proto::{
    admin::v1::{DeliveriesRequest, DeliveriesResponse, Delivery},
    delivery::DeliveryKind,
};
use serde_json::json;

use super::{DeliverySelection, require_complete};
use crate::{
    admin::Admin,
    args::{common::DataOutput, delivery::DeliveryListArgs},
    error::CliError,
    output::Output,
    text::{dash, table, time},
};

pub(super) async fn run(module: &str, args: &DeliveryListArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.list.node).await?;
    let selection = DeliverySelection::resolve(&admin, &admin.cluster().await?, module, &args.filter).await?;
    let mut listed = DeliveriesResponse::default();
    for module in selection.modules {
        let request = DeliveriesRequest {
            module,
            filter: Some(selection.filter.clone()),
            only_dead_letters: args.dead_letters,
            limit: args.list.limit.into(),
        };
        let response = admin.get("the delivery list request", admin.client().deliveries(request)).await?;
        listed.deliveries.extend(response.deliveries);
        listed.total += response.total;
        listed.problems.extend(response.problems);
    }
    // The limit was applied to each module separately, so apply it again to the merged list.
    listed.deliveries.sort_by_key(|delivery| delivery.due_ms);
    listed.deliveries.truncate(args.list.limit.into());
    match args.list.output {
        DataOutput::Json => out.print_json(&json!(listed)).await?,
        DataOutput::Table => out.print_untrusted(&text(module, &listed, args.dead_letters)).await?,
    }
    require_complete("the list may be incomplete", &listed.problems)
}

fn text(module: &str, listed: &DeliveriesResponse, only_dead_letters: bool) -> String {
    if listed.total == 0 {
        let what = if only_dead_letters { "dead letters" } else { "reminders, jobs or failed calls" };
        let hint = "specify the sending module, not the receiver, or run `outpost delivery list` to count all pending \
             calls by sender, including calls that have not reached a method yet";
        return format!("no {what} found for {module}; {hint}\n");
    }
    let headers = ["DUE", "KIND", "KEY", "NAME", "METHOD", "SCHEDULE", "ATTEMPTS", "ERROR"];
    let mut text = table(headers, listed.deliveries.iter().map(row));
    let more = listed.total.saturating_sub(listed.deliveries.len() as u64);
    if more > 0 {
        text += &format!("{more} more not shown; raise --limit or filter with --key\n");
    }
    if listed.deliveries.iter().any(|delivery| delivery.is_dead_letter) {
        text += &format!(
            "to resolve dead letters, run `outpost delivery retry {module}` or `outpost delivery discard {module} \
             --all`\n"
        );
    }
    text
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

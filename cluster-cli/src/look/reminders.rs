//! `reminders`: shows the next reminders of a module's entities.

use std::time::Duration;

use outpost_proto::admin::v1::{Reminder, RemindersRequest, RemindersResponse};
use serde_json::json;

use crate::{
    admin::Admin,
    args::{common::DataOutput, shards::RemindersArgs},
    error::CliError,
    names,
    output::Output,
    text::{dash, table, time, unanswered},
};

pub(crate) async fn run(args: &RemindersArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.list.node).await?;
    let module = names::module(&admin.cluster().await?, &args.module)?.name.clone();
    let key = args.key.clone().unwrap_or_default();
    let request = RemindersRequest { module, key, limit: args.list.limit.into(), parked: args.parked, outbox: false };
    let next = admin.ask("the question what is due", admin.client().reminders(request)).await?;
    match args.list.output {
        DataOutput::Json => out.print_json(&json!(next)).await,
        DataOutput::Table => out.print_told(&(text(&next, args.parked) + &unanswered(&next.problems))).await,
    }
}

fn row(reminder: &Reminder) -> [String; 8] {
    let every = Duration::from_millis(reminder.every_ms);
    let every = if every.is_zero() { reminder.cron.clone() } else { humantime::format_duration(every).to_string() };
    let parked = if reminder.parked { ", parked" } else { "" };
    [
        time(reminder.due_ms),
        reminder.key.escape_debug().to_string(),
        reminder.name.clone(),
        reminder.method.rsplit('/').next().unwrap_or_default().to_owned(),
        dash(&every),
        reminder.shard.clone(),
        format!("{}{parked}", reminder.attempts),
        dash(&reminder.error),
    ]
}

fn text(next: &RemindersResponse, only_parked: bool) -> String {
    let heads = ["DUE", "KEY", "NAME", "METHOD", "EVERY", "SHARD", "ATTEMPTS", "LAST ERROR"];
    let mut list = table(heads, next.reminders.iter().map(row));
    let state = if only_parked { "parked" } else { "set" };
    match next.total.saturating_sub(next.reminders.len() as u64) {
        _ if next.total == 0 && next.problems.is_empty() => return format!("no reminder is {state}\n"),
        _ if next.total == 0 => return format!("no reminder is {state} on the nodes that have answered\n"),
        0 => {}
        more => list += &format!("and {more} later; see --limit and --key\n"),
    }
    if next.reminders.iter().any(|reminder| reminder.parked) {
        list += "a parked reminder waits for `outpost unpark`\n";
    }
    list
}

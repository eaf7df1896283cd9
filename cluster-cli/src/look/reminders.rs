//! `reminders`: shows the next reminders of a module's entities.

use std::time::Duration;

use outpost_proto::admin::v1::{RemindersRequest, RemindersResponse};
use serde_json::json;

use crate::{
    admin::Admin,
    args::{DataOutput, RemindersArgs},
    error::CliError,
    names,
    output::Output,
    text::{dash, table, time, unanswered},
};

pub(crate) async fn run(args: &RemindersArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.list.node).await?;
    let module = names::module(&admin.cluster().await?, &args.module)?.name.clone();
    let request = RemindersRequest { module, key: args.key.clone().unwrap_or_default(), limit: args.list.limit.into() };
    let next = admin.ask("the question what is due", admin.client().reminders(request)).await?;
    match args.list.output {
        DataOutput::Json => out.print_json(&json!(next)).await,
        DataOutput::Table => out.print_told(&(text(&next) + &unanswered(&next.problems))).await,
    }
}

fn text(next: &RemindersResponse) -> String {
    let rows = next.reminders.iter().map(|it| {
        let every =
            (it.every_ms > 0).then(|| humantime::format_duration(Duration::from_millis(it.every_ms)).to_string());
        let (key, method) =
            (it.key.escape_debug().to_string(), it.method.rsplit('/').next().unwrap_or_default().to_owned());
        [
            time(it.due_ms),
            key,
            it.name.clone(),
            method,
            dash(&every.unwrap_or_default()),
            it.shard.clone(),
            dash(&it.error),
        ]
    });
    let list = table(["DUE", "KEY", "NAME", "METHOD", "EVERY", "SHARD", "LAST ERROR"], rows);
    match next.total.saturating_sub(next.reminders.len() as u64) {
        _ if next.total == 0 && next.problems.is_empty() => "no reminder is set\n".to_owned(),
        _ if next.total == 0 => "the nodes that have answered have no reminder\n".to_owned(),
        0 => list,
        more => format!("{list}and {more} later; see --limit and --key\n"),
    }
}

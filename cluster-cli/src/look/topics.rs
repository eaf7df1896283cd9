//! `topics`: shows the events and one-way calls that wait, and those that have failed.

use std::collections::{BTreeMap, BTreeSet};

use outpost_proto::{
    admin::v1::{Backlog, DescribeResponse, Reminder, RemindersRequest, TreeRequest, TreeResponse},
    text::seconds,
};
use serde::Serialize;
use serde_json::json;

use crate::{
    admin::Admin,
    args::{common::DataOutput, topics::TopicsArgs},
    error::CliError,
    names,
    output::Output,
    status::printable,
    text::{dash, table, time},
};

/// The calls of one module for one method.
#[derive(Debug, Default, Serialize)]
struct Row {
    from: String,
    /// Empty for one-way calls.
    event: String,
    #[serde(flatten)]
    backlog: Backlog,
}

pub(crate) async fn run(args: &TopicsArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.list.node).await?;
    let cluster = admin.cluster().await?;
    let module = args.module.as_ref().map(|module| names::module(&cluster, module)).transpose()?;
    let program = admin.describe().await?;
    let sender = module.map(|module| names::courier(&program, &module.name));
    if let Some(sender) = sender.clone().filter(|_| args.failed) {
        return failed(&admin, sender, args, out).await;
    }
    let tree = admin.ask("the question for the backlogs", admin.client().tree(TreeRequest::default())).await?;
    let silent = tree.nodes.iter().filter(|node| !node.error.is_empty());
    let silent: Vec<String> = silent.map(|node| format!("{}: {}", node.name, node.error)).collect();
    let mut rows = rows(&program, tree);
    if let Some(module) = module {
        let services: Vec<&String> =
            program.modules.iter().filter(|it| it.name == module.name).flat_map(|it| &it.services).collect();
        let gets = |row: &Row| services.iter().any(|service| row.backlog.method.split('/').nth(1) == Some(service));
        rows.retain(|row| Some(&row.from) == sender.as_ref() || gets(row));
    }
    // Only an owner that serves has counted its backlog.
    let senders = admin.cluster().await?.modules.into_iter().chain(cluster.modules.iter().cloned());
    let senders = senders.filter(|it| it.state_class == "durable");
    let unknown = senders.filter(|it| !matches!(&*it.state, "serving" | "impaired"));
    let unknown: BTreeSet<String> = unknown.map(|it| format!("module {} is {}", it.name, it.state)).collect();
    let problems: Vec<String> = silent.into_iter().chain(unknown).collect();
    match args.list.output {
        DataOutput::Json => out.print_json(&json!({"topics": rows, "problems": problems})).await?,
        DataOutput::Table => out.print_told(&text(&rows)).await?,
    }
    match problems.is_empty() {
        true => Ok(()),
        false => Err(CliError::Failed(printable(&format!("more calls may wait: {}", problems.join("; "))))),
    }
}

/// Joins the subscribers of the program with the backlogs of all nodes.
fn rows(program: &DescribeResponse, tree: TreeResponse) -> Vec<Row> {
    let mut backlogs: BTreeMap<String, Vec<Backlog>> = BTreeMap::new();
    for module in tree.nodes.into_iter().flat_map(|node| node.modules) {
        backlogs.entry(module.name).or_default().extend(module.backlogs);
    }
    let mut events = BTreeMap::new();
    for module in &program.modules {
        let from = if module.courier.is_empty() { &module.name } else { &module.courier };
        for subscriber in &module.subscribers {
            events.insert((from, &subscriber.method), &subscriber.event);
            let idle = Backlog { method: subscriber.method.clone(), ..Backlog::default() };
            backlogs.entry(from.clone()).or_default().push(idle);
        }
    }
    let mut rows = Vec::new();
    for (from, parts) in backlogs {
        for backlog in Backlog::merged(parts) {
            let event = events.get(&(&from, &backlog.method)).map(ToString::to_string).unwrap_or_default();
            rows.push(Row { from: from.clone(), event, backlog });
        }
    }
    rows
}

fn text(rows: &[Row]) -> String {
    if rows.is_empty() {
        return "no event goes from a publisher to a subscriber here, and no one-way call waits\n".to_owned();
    }
    let cells = |Row { from, event, backlog }: &Row| {
        [
            from.clone(),
            dash(event.rsplit('.').next().unwrap_or_default()),
            backlog.method.trim_start_matches('/').to_owned(),
            backlog.waiting.to_string(),
            backlog.parked.to_string(),
            dash(&backlog.lag_ms.map(|lag_ms| seconds(lag_ms as f64 / 1000.0)).unwrap_or_default()),
            dash(&backlog.error),
        ]
    };
    let mut text = table(["FROM", "EVENT", "METHOD", "WAITING", "PARKED", "LAG", "LAST ERROR"], rows.iter().map(cells));
    if let Some(Row { from, .. }) = rows.iter().find(|row| row.backlog.parked > 0) {
        text += &format!("see `outpost topics {from} --failed`; a parked call waits for `outpost unpark`\n");
    }
    text
}

async fn failed(admin: &Admin, module: String, args: &TopicsArgs, out: &mut Output) -> Result<(), CliError> {
    let key = args.key.clone().unwrap_or_default();
    let request = RemindersRequest { module, key, limit: args.list.limit.into(), parked: false, outbox: true };
    let failed = admin.ask("the question what has failed", admin.client().reminders(request)).await?;
    if args.list.output == DataOutput::Json {
        return out.print_json(&json!({"calls": failed.reminders, "total": failed.total})).await;
    }
    let cells = |call: &Reminder| {
        let parked = if call.parked { ", parked" } else { "" };
        [
            time(call.due_ms),
            call.key.escape_debug().to_string(),
            call.method.trim_start_matches('/').to_owned(),
            format!("{}{parked}", call.attempts),
            dash(&call.error),
        ]
    };
    let list = table(["SENT", "KEY", "METHOD", "ATTEMPTS", "LAST ERROR"], failed.reminders.iter().map(cells));
    let text = match failed.total.saturating_sub(failed.reminders.len() as u64) {
        _ if failed.total == 0 => "no call that waits has failed\n".to_owned(),
        0 => list,
        more => format!("{list}and {more} more; see --limit and --key\n"),
    };
    out.print_told(&text).await
}

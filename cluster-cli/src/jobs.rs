//! The `job` commands, which list, show, cancel and retry background jobs.

pub(crate) mod change;
pub(crate) mod list;
pub(crate) mod pause;
mod queue;
pub(crate) mod selection;
pub(crate) mod summary;

use std::time::Duration;

use outpost_proto::{
    admin::v1::{ChangeJobRequest, Job, JobAttempt, JobsRequest, JobsResponse, change_job_request::Action},
    delivery::JobState,
};
use serde_json::json;

use crate::{
    admin::Admin,
    args::{
        common::DataOutput,
        job::{JobChangeArgs, JobCommand, JobGetArgs, JobListArgs},
    },
    error::CliError,
    modify::resolve_author,
    output::Output,
    status::printable,
    text::{dash, elapsed, table, time},
};

pub(crate) async fn run(command: &JobCommand, out: &mut Output) -> Result<(), CliError> {
    match command {
        JobCommand::List(args) => list(args, out).await,
        JobCommand::Get(args) => get(args, out).await,
        JobCommand::Cancel(args) => change(args, Action::Cancel, out).await,
        JobCommand::Retry(args) => change(args, Action::Retry, out).await,
    }
}

pub(crate) async fn fetch(admin: &Admin, request: JobsRequest) -> Result<JobsResponse, CliError> {
    admin.get("the job list request", admin.client().jobs(request)).await.map_err(CliError::not_found_as_usage)
}

pub(crate) async fn send_change(admin: &Admin, request: ChangeJobRequest) -> Result<Job, CliError> {
    admin.ask("the job update request", admin.client().change_job(request)).await.map_err(CliError::not_found_as_usage)
}

async fn list(args: &JobListArgs, out: &mut Output) -> Result<(), CliError> {
    let request = JobsRequest {
        method: args.method.clone().unwrap_or_default(),
        state: args.state.clone().unwrap_or_default(),
        limit: args.list.limit.into(),
        ..JobsRequest::default()
    };
    let listed = fetch(&Admin::connect(&args.list.node).await?, request).await?;
    if args.list.output == DataOutput::Json {
        return out.print_json(&json!(listed)).await;
    }
    if listed.jobs.is_empty() {
        return out.print("no matching jobs found").await;
    }
    let headers = ["ID", "METHOD", "STATE", "TIME", "KEY", "ATTEMPTS", "NODE", "ERROR"];
    let mut text = table(headers, listed.jobs.iter().map(row));
    if listed.is_truncated {
        text += "more not shown; raise --limit, or filter with --state or --method\n";
    }
    out.print_untrusted(&text).await
}

fn row(job: &Job) -> [String; 8] {
    [
        job.id.clone(),
        dash(job.method.trim_start_matches('/')),
        job.state.clone(),
        time(job.due_ms),
        dash(&job.key.escape_debug().to_string()),
        job.attempts.len().to_string(),
        dash(job.attempts.last().map_or("", |attempt| &attempt.node)),
        dash(&job.error),
    ]
}

async fn get(args: &JobGetArgs, out: &mut Output) -> Result<(), CliError> {
    let request = JobsRequest { id: args.id.clone(), ..JobsRequest::default() };
    let job = fetch(&Admin::connect(&args.node).await?, request).await?.jobs.pop().unwrap_or_default();
    match args.output {
        DataOutput::Json => out.print_json(&json!(job)).await,
        DataOutput::Table => out.print_untrusted(&details(&job)).await,
    }
}

fn details(job: &Job) -> String {
    let preposition = if job.state == JobState::Scheduled.as_str() { "for" } else { "since" };
    let fields = [
        ("ID", job.id.clone()),
        ("State", format!("{} {preposition} {}", job.state, time(job.due_ms))),
        ("Method", job.method.trim_start_matches('/').to_owned()),
        ("Schedule", job.cron.clone()),
        ("Module", job.module.clone()),
        ("Enqueued", format!("{} by {}", time(job.enqueued_ms), job.sender)),
        ("Key", job.key.escape_debug().to_string()),
        ("Priority", job.priority.to_string()),
        ("Error", job.error.replace('\n', " ")),
    ];
    let mut text = String::new();
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
        text += &format!("{:10}{value}\n", format!("{name}:"));
    }
    if !job.attempts.is_empty() {
        text.push('\n');
        text += &table(["STARTED", "NODE", "DURATION", "ERROR"], job.attempts.iter().map(attempt_row));
    }
    text
}

fn attempt_row(attempt: &JobAttempt) -> [String; 4] {
    let duration = match attempt.ended_ms {
        Some(ended_ms) => elapsed(Duration::from_millis(ended_ms.saturating_sub(attempt.started_ms))),
        None => "running".to_owned(),
    };
    [time(attempt.started_ms), attempt.node.clone(), duration, dash(&attempt.error)]
}

async fn change(args: &JobChangeArgs, action: Action, out: &mut Output) -> Result<(), CliError> {
    let request = ChangeJobRequest {
        id: args.id.clone(),
        action: action.into(),
        author: resolve_author(args.change.author.as_deref()),
        reason: args.reason.text.clone(),
    };
    let job = send_change(&Admin::connect(&args.change.node).await?, request).await?;
    match (args.change.output, action) {
        (DataOutput::Json, _) => out.print_json(&json!(job)).await,
        (DataOutput::Table, Action::Cancel) => out.print_untrusted(&cancelled(&job)).await,
        (DataOutput::Table, Action::Retry) => out.print_untrusted(&triggered(&job)).await,
    }
}

fn cancelled(job: &Job) -> String {
    if job.cron.is_empty() {
        return format!("cancelled job `{}`\n", job.id);
    }
    format!("cancelled one run of `{0}`; run `outpost job get {0}` to see the next one\n", job.id)
}

pub(crate) fn triggered(job: &Job) -> String {
    let mut text = format!("job `{0}` triggered; run `outpost job get {0}` to see the result\n", job.id);
    let is_last_error = job.attempts.last().is_some_and(|last| last.error == job.error);
    if !job.error.is_empty() && !is_last_error {
        text += &format!("it has not started yet: {}\n", job.error);
    }
    text
}

/// Returns an error that starts with `consequence` if any nodes or shards are missing from a result.
fn require_complete(consequence: &str, problems: &[String]) -> Result<(), CliError> {
    if problems.is_empty() {
        return Ok(());
    }
    Err(CliError::Failed(printable(&format!("{consequence}: {}", problems.join("; ")))))
}

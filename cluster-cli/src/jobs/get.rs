//! The `job get` command, which shows one job and its attempts.

use std::time::Duration;

use outpost_proto::{
    admin::v1::{Job, JobAttempt, JobsRequest},
    delivery::JobState,
};
use serde_json::json;

use super::fetch;
use crate::{
    admin::Admin,
    args::{common::DataOutput, job::JobGetArgs},
    error::CliError,
    output::Output,
    text::{dash, elapsed, table, time},
};

pub(super) async fn run(args: &JobGetArgs, out: &mut Output) -> Result<(), CliError> {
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

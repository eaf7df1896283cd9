//! The `job retry` and `job cancel` commands, which act on one job or on everything that matches a filter.

use std::{
    convert::Infallible,
    io::{self, Write as _},
    time::Duration,
};

use outpost_proto::admin::v1::{
    ChangeJobRequest, Job, RunJobRequest, change_deliveries_request::Action, change_job_request::Action as JobAction,
};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{
    cron_name, require_complete,
    selection::{DeliverySelection, check_name},
    send_change,
};
use crate::{
    admin::Admin,
    args::{common::DataOutput, job::JobChangeArgs},
    error::CliError,
    modify::author,
    output::Output,
    text::count,
};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

pub(super) async fn run(args: &JobChangeArgs, action: Action, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.change.node).await?;
    let Some(id) = &args.id else { return change_matches(&admin, args, action, out).await };
    let job = match change_one(&admin, id, args, action).await {
        Err(CliError::Refused(error)) if id.contains('/') => {
            return Err(CliError::InvalidInput(format!("{error}; to select the jobs of a method, use --method")));
        }
        result => result?,
    };
    match args.change.output {
        DataOutput::Json => out.print_json(&json!(job)).await,
        DataOutput::Table if action.is_retry() => out.print_untrusted(&triggered(&job)).await,
        DataOutput::Table => out.print_untrusted(&cancelled(&job)).await,
    }
}

async fn change_one(admin: &Admin, id: &str, args: &JobChangeArgs, action: Action) -> Result<Job, CliError> {
    let author = author(&args.change);
    let reason = args.reason.text.clone();
    // `RunJob` needs only the `operate` scope, whereas `ChangeJob` needs `admin`. It cannot record a reason.
    if action.is_retry()
        && reason.is_empty()
        && let Some((module, name)) = cron_name(id)
    {
        let request = RunJobRequest { module: module.to_owned(), name: name.to_owned(), author };
        let result = admin.ask("the job run request", admin.client().run_job(request)).await;
        return result.map_err(CliError::not_found_as_usage);
    }
    let action = if action.is_retry() { JobAction::Retry } else { JobAction::Cancel };
    send_change(admin, ChangeJobRequest { id: id.to_owned(), action: action.into(), author, reason }).await
}

fn cancelled(job: &Job) -> String {
    if job.cron.is_empty() {
        return format!("cancelled job `{}`\n", job.id);
    }
    format!("cancelled one run of `{0}`; run `outpost job get {0}` to see the next one\n", job.id)
}

fn triggered(job: &Job) -> String {
    let mut text = format!("job `{0}` triggered; run `outpost job get {0}` to see the result\n", job.id);
    let is_last_error = job.attempts.last().is_some_and(|last| last.error == job.error);
    if !job.error.is_empty() && !is_last_error {
        text += &format!("it has not started yet: {}\n", job.error);
    }
    text
}

async fn change_matches(admin: &Admin, args: &JobChangeArgs, action: Action, out: &mut Output) -> Result<(), CliError> {
    check_name(admin, &args.filter).await?;
    let selection = DeliverySelection::resolve(admin, &args.filter).await?;
    let author = author(&args.change);
    let changed = tokio::select! {
        result = selection.change(admin, action, &author, &args.reason.text) => result?,
        never = report_progress() => match never {},
    };
    if args.change.output == DataOutput::Json {
        out.print_json(&json!(changed)).await?;
    } else if changed.count > 0 {
        let verb = if action.is_retry() { "retrying" } else { "cancelled" };
        let caveat =
            if action == Action::DiscardPending { "; attempts that are running may still succeed" } else { "" };
        out.print(&format!("{verb} {}{caveat}", count(changed.count as usize, "job"))).await?;
    }
    require_complete("some jobs may not have been updated (rerun the command to try again)", &changed.problems)?;
    if changed.count > 0 {
        return Ok(());
    }
    let is_named = args.filter.method.is_some() || args.filter.name.is_some();
    let (what, hint) = match action {
        Action::Retry => ("dead letters", "; to retry jobs that are waiting for their next attempt, add --pending"),
        Action::Discard if is_named => ("dead letters", "; to cancel jobs that are still being retried, add --pending"),
        Action::Discard => (
            "dead letters",
            "; to cancel jobs that are still being retried, select them with --method or --name, and add --pending",
        ),
        Action::RetryPending => ("failed jobs", ""),
        Action::DiscardPending => ("jobs", ""),
    };
    let mut message = format!("no matching {what} found (see `outpost job list`){hint}");
    if args.filter.module.is_some() {
        message += "; to select calls by their receiver, omit --module and use --method";
    }
    Err(CliError::Failed(message))
}

async fn report_progress() -> Infallible {
    let started_at = Instant::now();
    loop {
        sleep(PROGRESS_INTERVAL).await;
        let _ = writeln!(io::stderr(), "still updating the matching jobs after {} s", started_at.elapsed().as_secs());
    }
}

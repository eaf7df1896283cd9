//! The `job` commands, which manage jobs, cron jobs, events, one-way calls and reminders.
//!
//! The admin API has two views of these. A *job* is a row in the jobs table, and has an ID and a history. A *delivery*
//! is a reminder, a cron job or a failed call of any kind, and is selected by module and filter. The commands combine
//! both, so that an operator doesn't have to know where a call is stored.

mod change;
mod get;
mod list;
pub(crate) mod pause;
mod queue;
pub(crate) mod selection;
pub(crate) mod summary;

use outpost_proto::admin::v1::{ChangeJobRequest, Job, JobsRequest, JobsResponse, change_deliveries_request::Action};

use crate::{admin::Admin, args::job::JobCommand, error::CliError, output::Output, status::printable};

pub(crate) async fn run(command: &JobCommand, out: &mut Output) -> Result<(), CliError> {
    match command {
        JobCommand::List(args) => list::run(args, out).await,
        JobCommand::Get(args) => get::run(args, out).await,
        JobCommand::Retry(args) if args.pending => change::run(&args.target, Action::RetryPending, out).await,
        JobCommand::Retry(args) => change::run(&args.target, Action::Retry, out).await,
        JobCommand::Cancel(args) if args.pending => change::run(&args.target, Action::DiscardPending, out).await,
        JobCommand::Cancel(args) => change::run(&args.target, Action::Discard, out).await,
        JobCommand::Pause(args) => pause::run(args, true, out).await,
        JobCommand::Resume(args) => pause::run(args, false, out).await,
    }
}

/// Returns the module and the name in the ID of a cron job, or `None` for any other ID.
fn cron_name(id: &str) -> Option<(&str, &str)> {
    id.strip_prefix("cron:")?.split_once(':')
}

pub(crate) async fn fetch(admin: &Admin, request: JobsRequest) -> Result<JobsResponse, CliError> {
    admin.get("the job list request", admin.client().jobs(request)).await.map_err(CliError::not_found_as_usage)
}

pub(crate) async fn send_change(admin: &Admin, request: ChangeJobRequest) -> Result<Job, CliError> {
    admin.ask("the job update request", admin.client().change_job(request)).await.map_err(CliError::not_found_as_usage)
}

/// Returns an error that starts with `consequence` if any nodes or shards are missing from a result.
fn require_complete(consequence: &str, problems: &[String]) -> Result<(), CliError> {
    if problems.is_empty() {
        return Ok(());
    }
    Err(CliError::Failed(printable(&format!("{consequence}: {}", problems.join("; ")))))
}

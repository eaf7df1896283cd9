//! The `delivery` commands, which inspect and manage events, one-way calls, reminders and job runs.

mod list;
mod modify;
pub(crate) mod pause;
mod queue;
pub(crate) mod selection;
pub(crate) mod summary;

use outpost_proto::admin::v1::change_deliveries_request::Action;

use crate::{args::delivery::DeliveryCommand, error::CliError, output::Output, status::printable};

pub(crate) async fn run(command: &DeliveryCommand, out: &mut Output) -> Result<(), CliError> {
    match command {
        DeliveryCommand::List(args) if args.module.is_none() && args.filter.name.is_none() && !args.dead_letters => {
            summary::run(&args.list, out).await
        }
        DeliveryCommand::List(args) => list::run(args, out).await,
        DeliveryCommand::Pause(args) => pause::run(args, true, out).await,
        DeliveryCommand::Resume(args) => pause::run(args, false, out).await,
        DeliveryCommand::Retry(retry) => {
            let action = if retry.pending { Action::RetryPending } else { Action::Retry };
            modify::apply(&retry.selection, action, out).await
        }
        DeliveryCommand::Discard(discard) => {
            let action = if discard.pending { Action::DiscardPending } else { Action::Discard };
            modify::apply(&discard.selection, action, out).await
        }
        DeliveryCommand::Run(job) => modify::run_job(job, out).await,
    }
}

/// Returns an error that starts with `consequence` if any nodes or shards are missing from a result.
fn require_complete(consequence: &str, problems: &[String]) -> Result<(), CliError> {
    if problems.is_empty() {
        return Ok(());
    }
    Err(CliError::Failed(printable(&format!("{consequence}: {}", problems.join("; ")))))
}

//! The `delivery` commands, which inspect and manage events, one-way calls, reminders and job runs.

use outpost_proto::admin::v1::change_deliveries_request::Action;

use crate::{
    args::delivery::DeliveryCommand,
    error::CliError,
    jobs::{change, list, pause, summary},
    output::Output,
};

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
            change::apply(&retry.selection, action, out).await
        }
        DeliveryCommand::Discard(discard) => {
            let action = if discard.pending { Action::DiscardPending } else { Action::Discard };
            change::apply(&discard.selection, action, out).await
        }
        DeliveryCommand::Run(job) => change::run_job(job, out).await,
    }
}

//! The `delivery retry`, `delivery discard` and `delivery run` commands.

use outpost_proto::admin::v1::{RunJobRequest, change_deliveries_request::Action};
use serde_json::json;

use super::{require_complete, selection::DeliverySelection};
use crate::{
    admin::Admin,
    args::{
        common::DataOutput,
        delivery::{RunArgs, SelectionArgs},
    },
    error::CliError,
    jobs,
    modify::resolve_author,
    names,
    output::Output,
};

pub(crate) async fn apply(args: &SelectionArgs, action: Action, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.change.node).await?;
    let selection = DeliverySelection::resolve(&admin, args.module.as_deref(), &args.filter).await?;
    let author = resolve_author(args.change.author.as_deref());
    let changed = selection.change(&admin, action, &author, &args.reason).await?;

    if args.change.output == DataOutput::Json {
        out.print_json(&json!(changed)).await?;
    } else if changed.count > 0 {
        let verb = if action.is_retry() { "retrying" } else { "discarded" };
        let noun = if changed.count == 1 { "delivery" } else { "deliveries" };
        let caveat =
            if action == Action::DiscardPending { "; attempts that are running may still succeed" } else { "" };
        out.print(&format!("{verb} {} {noun}{caveat}", changed.count)).await?;
    }
    require_complete("some deliveries may not have been updated (rerun the command to try again)", &changed.problems)?;
    if changed.count > 0 {
        return Ok(());
    }
    let what = match action {
        Action::Retry | Action::Discard => "dead letters",
        Action::RetryPending => "failed deliveries",
        Action::DiscardPending => "deliveries",
    };
    let mut message = match &args.module {
        Some(module) => format!(
            "no matching {what} found for `{module}`; to select calls by their receiver, omit the module and use \
             --name SERVICE/METHOD (see `outpost delivery list`)"
        ),
        None => format!(
            "no matching {what} found for `{}`; run `outpost delivery list` to see which methods have {what}",
            args.filter.name.as_deref().unwrap_or_default()
        ),
    };
    match action {
        Action::Retry => message += "; to retry deliveries that are waiting for their next attempt, add --pending",
        Action::Discard => message += "; to discard deliveries that are still being retried, add --pending",
        Action::RetryPending | Action::DiscardPending => {}
    }
    Err(CliError::Failed(message))
}

pub(crate) async fn run_job(args: &RunArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.change.node).await?;
    let module = names::module(&admin.cluster().await?, &args.module)?.name.clone();
    let request =
        RunJobRequest { module, name: args.job.clone(), author: resolve_author(args.change.author.as_deref()) };
    let job = admin.ask("the job run request", admin.client().run_job(request)).await?;
    match args.change.output {
        DataOutput::Json => out.print_json(&json!(job)).await,
        DataOutput::Table => out.print_untrusted(&jobs::triggered(&job)).await,
    }
}

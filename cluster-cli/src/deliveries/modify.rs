//! The `delivery retry`, `delivery discard` and `delivery run` commands.

use outpost_proto::admin::v1::{
    ChangeDeliveriesRequest, ChangeDeliveriesResponse, RunJobRequest, change_deliveries_request::Action,
};
use serde_json::json;

use super::{DeliverySelection, require_complete, summary::unserved};
use crate::{
    admin::Admin,
    args::{
        common::DataOutput,
        delivery::{RunArgs, SelectionArgs},
    },
    error::CliError,
    modify::resolve_author,
    names,
    output::Output,
};

pub(super) async fn apply(args: &SelectionArgs, action: Action, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.change.node).await?;
    let before = admin.cluster().await?;
    let selection = DeliverySelection::resolve(&admin, &before, &args.module, &args.filter).await?;
    let mut changed = ChangeDeliveriesResponse::default();
    for module in &selection.modules {
        let request = ChangeDeliveriesRequest {
            module: module.clone(),
            filter: Some(selection.filter.clone()),
            action: action.into(),
            author: resolve_author(args.change.author.as_deref()),
            reason: args.reason.clone(),
        };
        let response = admin.ask("the delivery update request", admin.client().change_deliveries(request)).await?;
        changed.count += response.count;
        changed.problems.extend(response.problems);
    }
    // No node responds on behalf of a shard that has no owner, so we look for unserved modules in the views from before
    // and after the request. Stateless modules are skipped because they have only jobs and no shards.
    let after = admin.cluster().await?;
    let modules = before.modules.iter().chain(&after.modules);
    let selected = modules.filter(|module| selection.modules.contains(&module.name) && module.state_class != "none");
    changed.problems.extend(unserved(selected));

    if args.change.output == DataOutput::Json {
        out.print_json(&json!(changed)).await?;
    } else if changed.count > 0 {
        let verb = if action == Action::Retry { "retrying" } else { "discarded" };
        let noun = if changed.count == 1 { "delivery" } else { "deliveries" };
        out.print(&format!("{verb} {} {noun}", changed.count)).await?;
    }
    require_complete("some deliveries may not have been updated (rerun the command to try again)", &changed.problems)?;
    if changed.count > 0 {
        return Ok(());
    }
    let module = &args.module;
    Err(CliError::Failed(if action == Action::DiscardPending {
        format!(
            "no matching deliveries found for `{module}`; specify the sending module (see `outpost delivery list`), \
             and use the fully qualified name for a service that was removed from the program"
        )
    } else {
        format!(
            "no matching dead letters found for `{module}`; specify the sending module, not the receiver (see \
             `outpost delivery list`)"
        )
    }))
}

pub(super) async fn run_job(args: &RunArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.change.node).await?;
    let module = names::module(&admin.cluster().await?, &args.module)?.name.clone();
    let request =
        RunJobRequest { module, name: args.job.clone(), author: resolve_author(args.change.author.as_deref()) };
    let changed = admin.ask("the job run request", admin.client().run_job(request)).await?;
    match args.change.output {
        DataOutput::Json => out.print_json(&json!(changed)).await,
        DataOutput::Table => {
            out.print(&format!("job `{}` triggered; run `outpost cluster log -f` to see the result", args.job)).await
        }
    }
}

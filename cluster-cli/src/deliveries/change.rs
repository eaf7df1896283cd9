//! Retries and discards dead letters, and starts jobs.

use outpost_proto::admin::v1::{
    ChangeDeliveriesRequest, ChangeDeliveriesResponse, RunJobRequest, change_deliveries_request::Action,
};
use serde_json::json;

use super::{Selection, require_complete, summary::unserved};
use crate::{
    admin::Admin,
    args::{
        common::DataOutput,
        delivery::{RunArgs, SelectionArgs},
    },
    change::asker,
    error::CliError,
    names,
    output::Output,
};

pub(super) async fn apply(args: &SelectionArgs, action: Action, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.change.node).await?;
    let before = admin.cluster().await?;
    let selection = Selection::resolve(&admin, &before, &args.module, &args.filter).await?;
    let mut changed = ChangeDeliveriesResponse::default();
    for module in &selection.modules {
        let request = ChangeDeliveriesRequest {
            module: module.clone(),
            filter: Some(selection.filter.clone()),
            action: action.into(),
            author: asker(args.change.author.as_deref()),
            reason: args.reason.clone(),
        };
        let response = admin.ask("the request to change deliveries", admin.client().change_deliveries(request)).await?;
        changed.count += response.count;
        changed.problems.extend(response.problems);
    }
    // No node responds for a shard without an owner. A module without state has only jobs, and no shards.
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
    require_complete("some deliveries may be unchanged, so run the command again", &changed.problems)?;
    if changed.count > 0 {
        return Ok(());
    }
    let module = &args.module;
    Err(CliError::Failed(if action == Action::DiscardPending {
        format!(
            "no delivery of {module} matches; see `outpost delivery list`, and write a service that the program no longer \
             has with its package"
        )
    } else {
        format!("no dead letter of {module} matches; see `outpost delivery list {module} --dead-letters`")
    }))
}

pub(super) async fn run_job(args: &RunArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.change.node).await?;
    let module = names::module(&admin.cluster().await?, &args.module)?.name.clone();
    let request = RunJobRequest { module, name: args.job.clone(), author: asker(args.change.author.as_deref()) };
    let changed = admin.ask("the request to run the job", admin.client().run_job(request)).await?;
    match args.change.output {
        DataOutput::Json => out.print_json(&json!(changed)).await,
        DataOutput::Table => {
            out.print(&format!("job `{}` will run now; `outpost cluster log -f` shows how it ends", args.job)).await
        }
    }
}

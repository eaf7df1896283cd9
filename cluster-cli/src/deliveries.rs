//! `delivery`: shows and changes events, one-way calls, reminders and job runs.

mod change;
mod list;
pub(crate) mod summary;

use outpost_proto::{
    admin::v1::{Cluster, DeliveryFilter, change_deliveries_request::Action},
    delivery::DeliveryKind,
};

use crate::{
    admin::Admin,
    args::delivery::{DeliveryCommand, FilterArgs},
    error::CliError,
    names,
    output::Output,
    status::printable,
};

pub(crate) async fn run(command: &DeliveryCommand, out: &mut Output) -> Result<(), CliError> {
    match command {
        DeliveryCommand::List(args) => match &args.module {
            Some(module) => list::run(module, args, out).await,
            None => summary::run(&args.list, out).await,
        },
        DeliveryCommand::Retry(selection) => change::apply(selection, Action::Retry, out).await,
        DeliveryCommand::Discard(discard) => {
            let action = if discard.pending { Action::DiscardPending } else { Action::Discard };
            change::apply(&discard.selection, action, out).await
        }
        DeliveryCommand::Run(job) => change::run_job(job, out).await,
    }
}

/// The deliveries that a command line selects, in the terms of the admin API.
struct Selection {
    /// The modules to ask. A module with its own tables has its events in a companion, and its jobs in itself.
    modules: Vec<String>,
    filter: DeliveryFilter,
}

impl Selection {
    async fn resolve(admin: &Admin, cluster: &Cluster, module: &str, args: &FilterArgs) -> Result<Self, CliError> {
        let module = &names::module(cluster, module)?.name;
        let program = admin.describe().await?;
        let mut selection = Self {
            modules: vec![module.clone()],
            filter: DeliveryFilter {
                kind: args.kind.clone().unwrap_or_default(),
                key: args.key.clone().unwrap_or_default(),
                name: args.name.clone().unwrap_or_default(),
            },
        };
        if args.kind.as_deref().is_none_or(|kind| kind == DeliveryKind::Call.as_str()) {
            selection.modules.extend(names::companion(&program, module));
            if selection.filter.name.contains('/') {
                selection.filter.name = names::method_path(&program, &selection.filter.name);
            }
        }
        Ok(selection)
    }
}

/// Fails with `consequence` if some nodes or shards are missing from a result.
fn require_complete(consequence: &str, problems: &[String]) -> Result<(), CliError> {
    if problems.is_empty() {
        return Ok(());
    }
    Err(CliError::Failed(printable(&format!("{consequence}: {}", problems.join("; ")))))
}

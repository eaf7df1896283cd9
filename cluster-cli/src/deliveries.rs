//! The `delivery` commands, which inspect and manage events, one-way calls, reminders and job runs.

mod list;
mod modify;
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
        DeliveryCommand::Retry(selection) => modify::apply(selection, Action::Retry, out).await,
        DeliveryCommand::Discard(discard) => {
            let action = if discard.pending { Action::DiscardPending } else { Action::Discard };
            modify::apply(&discard.selection, action, out).await
        }
        DeliveryCommand::Run(job) => modify::run_job(job, out).await,
    }
}

/// The deliveries selected on the command line, translated into admin API parameters.
struct DeliverySelection {
    /// The modules to query. If a module has its own tables, its events are delivered by a companion module while its
    /// jobs remain with the module itself, so both are queried.
    modules: Vec<String>,
    filter: DeliveryFilter,
}

impl DeliverySelection {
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
        // The companion module only delivers calls, so it is skipped when filtering for another kind.
        if args.kind.as_deref().is_none_or(|kind| kind == DeliveryKind::Call.as_str()) {
            selection.modules.extend(names::companion(&program, module));
            if selection.filter.name.contains('/') {
                selection.filter.name = names::method_path(&program, &selection.filter.name);
            }
        }
        Ok(selection)
    }
}

/// Returns an error that starts with `consequence` if any nodes or shards are missing from a result.
fn require_complete(consequence: &str, problems: &[String]) -> Result<(), CliError> {
    if problems.is_empty() {
        return Ok(());
    }
    Err(CliError::Failed(printable(&format!("{consequence}: {}", problems.join("; ")))))
}

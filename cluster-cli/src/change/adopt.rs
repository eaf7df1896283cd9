//! `module adopt` and `cluster adopt-store`: take over another cluster's database, or switch to another store.

use std::io::{self, Write as _};

use outpost_proto::{
    admin::v1::{AdoptRequest, AdoptStoreRequest, ClusterModule},
    delivery::DeliveryKind,
};

use super::{Operation, ResultText, by};
use crate::{
    args::{cluster::AdoptStoreArgs, module::AdoptArgs},
    deliveries::summary::{ModuleBacklog, Summary},
    error::CliError,
    names,
    output::Output,
    status::printable,
    wait::{Goal, Wait, goes_on},
};

pub(crate) async fn store(args: &AdoptStoreArgs, out: &mut Output) -> Result<(), CliError> {
    let mut operation = Operation::open(&args.change.node).await?;
    let id = args.id.as_str();
    check_pending(&Summary::fetch(&operation.admin).await?, args.leave_pending)?;
    let request = AdoptStoreRequest { id: id.to_owned(), author: by(&args.change) };
    let changed = operation.admin.ask("the request to adopt", operation.admin.client().adopt_store(request)).await?;
    operation.catch_up(changed.index).await?;
    let done =
        format!("the cluster goes on with the data of store {id}; `outpost status` shows when its modules serve");
    let already = format!("the cluster has store {id} already");
    ResultText { output: args.change.output, done: &done, already: &already }.print(changed, "", out).await
}

/// Fails if calls wait in the old store, or may wait there. Only a node that still reaches the old store can count them.
fn check_pending(summary: &Summary, leave_pending: bool) -> Result<(), CliError> {
    let mut pending = Vec::new();
    for ModuleBacklog { module, backlog } in &summary.backlogs {
        if backlog.kind == DeliveryKind::Call.as_str() && backlog.waiting > 0 {
            pending.push(format!("{} from {module} to {}", backlog.waiting, backlog.target));
        }
    }
    if !pending.is_empty() {
        let problem = printable(&format!("a switch of stores leaves pending calls behind: {}", pending.join(", ")));
        if !leave_pending {
            let remedy = "wait until `outpost delivery list` shows none, or pass --leave-pending";
            return Err(CliError::Failed(format!("{problem}; {remedy}")));
        }
        let _ = writeln!(io::stderr(), "warning: {problem}");
    }
    if !summary.problems.is_empty() {
        let problem = printable(&format!(
            "can't count the pending events and one-way calls in the old store ({}); any that are left there will not be \
             delivered",
            summary.problems.join("; ")
        ));
        if !leave_pending {
            let remedy = "pass --leave-pending if there were none when the nodes stopped, or if you accept the loss";
            return Err(CliError::Failed(format!("{problem}; {remedy}")));
        }
        let _ = writeln!(io::stderr(), "warning: {problem}");
    }
    Ok(())
}

pub(crate) async fn module(args: &AdoptArgs, out: &mut Output) -> Result<(), CliError> {
    let operation = Operation::open(&args.change.node).await?;
    let from = args.from.as_str();
    let ClusterModule { name: module, runtime_problems: troubles, .. } =
        names::module(&operation.before, &args.module)?.clone();
    let advice = format!("`outpost module adopt {module} --from {from}`");
    if !troubles.iter().any(|trouble| trouble.contains(&advice)) {
        return Err(CliError::Failed(printable(&format!(
            "no node reports that the database of {module} belongs to cluster {from}; copy the command from `outpost \
             status`. Checkpoints can't be adopted"
        ))));
    }
    let request = AdoptRequest { module: module.clone(), from: from.to_owned(), author: by(&args.change) };
    let changed = operation.admin.ask("the request to adopt", operation.admin.client().adopt(request)).await?;
    let done = format!("{module} takes the data of cluster {from} as its own");
    let already = format!("{module} may use the data of cluster {from} already");
    let wait = Wait {
        what: format!("the start of {module}"),
        goal: Goal::Serves { module },
        index: changed.index,
        opening: None,
        goes_on: goes_on("outpost status"),
    };
    let printed = ResultText { output: args.change.output, done: &done, already: &already };
    operation.finish(changed, &wait, args.wait.limit(), printed, out).await
}

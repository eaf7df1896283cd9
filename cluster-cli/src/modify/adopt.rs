//! The `module adopt` and `cluster adopt-store` commands.
//!
//! `module adopt` takes ownership of a database that belonged to another cluster, while `cluster adopt-store` switches
//! the cluster to a different store.

use std::io::{self, Write as _};

use outpost_proto::{
    admin::v1::{AdoptRequest, AdoptStoreRequest, ClusterModule},
    delivery::DeliveryKind,
};

use super::{ClusterOperation, ResultText, author};
use crate::{
    args::{cluster::AdoptStoreArgs, module::AdoptArgs},
    deliveries::summary::{DeliverySummary, ModuleBacklog},
    error::CliError,
    names,
    output::Output,
    status::printable,
    wait::{WaitGoal, WaitSpec, progress_hint},
};

pub(crate) async fn store(args: &AdoptStoreArgs, out: &mut Output) -> Result<(), CliError> {
    let mut operation = ClusterOperation::open(&args.change.node).await?;
    let id = args.id.as_str();
    check_pending(&DeliverySummary::fetch(&operation.admin).await?, args.leave_pending)?;
    let request = AdoptStoreRequest { id: id.to_owned(), author: author(&args.change) };
    let changed = operation.admin.ask("the adopt-store request", operation.admin.client().adopt_store(request)).await?;
    operation.catch_up(changed.index).await?;
    let done = format!("switched to store {id}; run `outpost status` to check that its modules are serving");
    let unchanged = format!("the cluster is already using store {id}");
    ResultText { output: args.change.output, done: &done, unchanged: &unchanged }.print(changed, "", out).await
}

/// Checks that switching stores will not abandon any pending calls.
///
/// Pending calls can only be counted by a node that can still reach the old store, so an incomplete count is an error
/// as well. With `--leave-pending`, both errors are downgraded to warnings.
fn check_pending(summary: &DeliverySummary, leave_pending: bool) -> Result<(), CliError> {
    let mut pending = Vec::new();
    for ModuleBacklog { module, backlog } in &summary.backlogs {
        if backlog.kind == DeliveryKind::Call.as_str() && backlog.waiting > 0 {
            pending.push(format!("{} from {module} to {}", backlog.waiting, backlog.target));
        }
    }
    if !pending.is_empty() {
        let problem = printable(&format!("switching stores abandons pending calls: {}", pending.join(", ")));
        if !leave_pending {
            let remedy = "wait until `outpost delivery list` shows no pending calls, or pass --leave-pending";
            return Err(CliError::Failed(format!("{problem}; {remedy}")));
        }
        let _ = writeln!(io::stderr(), "warning: {problem}");
    }
    if !summary.problems.is_empty() {
        let problem = printable(&format!(
            "failed to count pending events and one-way calls in the old store ({}), and any that remain there will \
             never be delivered",
            summary.problems.join("; ")
        ));
        if !leave_pending {
            let remedy = "pass --leave-pending if nothing was pending when the nodes stopped, or to accept the loss";
            return Err(CliError::Failed(format!("{problem}; {remedy}")));
        }
        let _ = writeln!(io::stderr(), "warning: {problem}");
    }
    Ok(())
}

pub(crate) async fn module(args: &AdoptArgs, out: &mut Output) -> Result<(), CliError> {
    let operation = ClusterOperation::open(&args.change.node).await?;
    let from = args.from.as_str();
    let ClusterModule { name: module, runtime_problems, .. } = names::module(&operation.before, &args.module)?.clone();
    // A node that finds the database fenced by another cluster suggests this exact command in its problem report.
    // Requiring a match guards against adopting from a mistyped cluster ID.
    let command = format!("`outpost module adopt {module} --from {from}`");
    if !runtime_problems.iter().any(|problem| problem.contains(&command)) {
        return Err(CliError::Failed(printable(&format!(
            "no node reports that the database of `{module}` belongs to cluster {from}; run `outpost status` to see \
             the exact command"
        ))));
    }
    let request = AdoptRequest { module: module.clone(), from: from.to_owned(), author: author(&args.change) };
    let changed = operation.admin.ask("the adopt request", operation.admin.client().adopt(request)).await?;
    let done = format!("{module} adopted the data of cluster {from}");
    let unchanged = format!("{module} has already adopted the data of cluster {from}");
    let wait = WaitSpec {
        what: format!("the startup of {module}"),
        goal: WaitGoal::Serving { module },
        index: changed.index,
        initial_message: None,
        progress_hint: progress_hint("outpost status"),
    };
    let messages = ResultText { output: args.change.output, done: &done, unchanged: &unchanged };
    operation.finish(changed, &wait, args.wait.limit(), messages, out).await
}

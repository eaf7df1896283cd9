//! The `module adopt` and `cluster adopt-store` commands.
//!
//! `module adopt` takes ownership of a database that belonged to another cluster, while `cluster adopt-store` decides
//! which of two copies of the store is the valid one.

use outpost_proto::admin::v1::{AdoptRequest, AdoptStoreRequest, ClusterModule};

use super::{ClusterOperation, ResultText, author};
use crate::{
    args::{cluster::AdoptStoreArgs, module::AdoptArgs},
    error::CliError,
    names,
    output::Output,
    status::printable,
    wait::{WaitGoal, WaitSpec, progress_hint},
};

pub(crate) async fn store(args: &AdoptStoreArgs, out: &mut Output) -> Result<(), CliError> {
    let mut operation = ClusterOperation::open(&args.change.node).await?;
    let request = AdoptStoreRequest { author: author(&args.change) };
    let changed = operation.admin.ask("the adopt-store request", operation.admin.client().adopt_store(request)).await?;
    operation.catch_up(changed.index).await?;
    let node = printable(&operation.before.seen_by);
    let done = format!("adopted the store of {node}; run `outpost status` to check that all modules are serving");
    let unchanged = format!("the store of {node} is already the valid one");
    ResultText { output: args.change.output, done: &done, unchanged: &unchanged }.print(changed, "", out).await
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

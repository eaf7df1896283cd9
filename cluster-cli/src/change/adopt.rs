//! `adopt`: lets a module take its database over from another cluster, or the cluster go on with another store.

use outpost_proto::admin::v1::{AdoptRequest, AdoptStoreRequest, ClusterModule};

use super::{Operation, ResultText, by};
use crate::{
    args::change::AdoptArgs,
    error::CliError,
    names,
    output::Output,
    status::printable,
    wait::{Goal, Wait, goes_on},
};

pub(crate) async fn run(args: &AdoptArgs, out: &mut Output) -> Result<(), CliError> {
    let operation = Operation::open(&args.change.node).await?;
    match args.module.as_ref().zip(args.from.as_ref()) {
        Some((module, from)) => adopt_data(operation, module, from, args, out).await,
        None => adopt_store(operation, args.store.as_deref().unwrap_or_default(), args, out).await,
    }
}

async fn adopt_store(mut operation: Operation, id: &str, args: &AdoptArgs, out: &mut Output) -> Result<(), CliError> {
    let request = AdoptStoreRequest { id: id.to_owned(), by: by(&args.change) };
    let changed = operation.admin.ask("the request to adopt", operation.admin.client().adopt_store(request)).await?;
    operation.catch_up(changed.index).await?;
    let done =
        format!("the cluster goes on with the data of store {id}; `outpost status` shows when its modules serve");
    let already = format!("the cluster has store {id} already");
    ResultText { output: args.change.output, done: &done, already: &already }.print(changed, "", out).await
}

async fn adopt_data(
    operation: Operation,
    module: &str,
    from: &str,
    args: &AdoptArgs,
    out: &mut Output,
) -> Result<(), CliError> {
    let ClusterModule { name: module, troubles, .. } = names::module(&operation.before, module)?.clone();
    let advice = format!("`outpost adopt {module} --from {from}`");
    if !troubles.iter().any(|trouble| trouble.contains(&advice)) {
        return Err(CliError::Failed(printable(&format!(
            "no node reports that the database of {module} belongs to cluster {from}; copy the command from `outpost \
             status`. Checkpoints can't be adopted"
        ))));
    }
    let request = AdoptRequest { module: module.clone(), from: from.to_owned(), by: by(&args.change) };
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

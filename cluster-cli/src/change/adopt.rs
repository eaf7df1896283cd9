//! `adopt`: lets a module take its database over from another cluster.

use outpost_proto::admin::v1::{AdoptRequest, ClusterModule};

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
    let ClusterModule { name: module, troubles, .. } = names::module(&operation.before, &args.module)?.clone();
    let from = &args.from;
    let advice = format!("`outpost adopt {module} --from {from}`");
    if !troubles.iter().any(|trouble| trouble.contains(&advice)) {
        return Err(CliError::Failed(printable(&format!(
            "no node reports that the database of {module} belongs to cluster {from}; copy the command from `outpost \
             status`. Checkpoints can't be adopted"
        ))));
    }
    let request = AdoptRequest { module: module.clone(), from: from.clone(), by: by(&args.change) };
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

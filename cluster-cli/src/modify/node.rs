//! The `node cordon`, `node uncordon` and `node remove` commands.

use outpost_proto::admin::v1::{CordonRequest, RemoveNodeRequest};

use super::{ClusterOperation, ResultText, author};
use crate::{
    args::node::{CordonArgs, RemoveArgs},
    error::CliError,
    names,
    output::Output,
    text::count,
    wait::{WaitGoal, WaitSpec, progress_hint},
};

pub(crate) async fn cordon(args: &CordonArgs, cordoned: bool, out: &mut Output) -> Result<(), CliError> {
    let operation = ClusterOperation::open(&args.change.node).await?;
    let name = &args.name;
    let node = names::node(&operation.before, name)?;
    let modules = count(node.modules.len(), "module");
    let drained = node.drained;
    let request = CordonRequest { node: name.clone(), cordoned, author: author(&args.change) };
    let changed = operation.admin.ask("the cordon request", operation.admin.client().cordon(request)).await?;
    let (done, unchanged) = match cordoned {
        true => (
            format!("{name} cordoned; it keeps its {modules} but will not be assigned new ones"),
            format!("{name} is already cordoned"),
        ),
        false if drained => (
            format!("{name} uncordoned; it is no longer drained and can host modules again"),
            format!("{name} is not drained"),
        ),
        false => (format!("{name} uncordoned"), format!("{name} is not cordoned")),
    };
    ResultText { output: args.change.output, done: &done, unchanged: &unchanged }.print(changed, "", out).await
}

pub(crate) async fn remove(args: &RemoveArgs, out: &mut Output) -> Result<(), CliError> {
    let operation = ClusterOperation::open(&args.change.node).await?;
    let name = &args.name;
    names::node(&operation.before, name)?;
    let request = RemoveNodeRequest { node: name.clone(), author: author(&args.change) };
    let changed =
        operation.admin.ask("the node removal request", operation.admin.client().remove_node(request)).await?;
    let wait = WaitSpec {
        goal: WaitGoal::Removed { node: name.clone() },
        index: changed.index,
        what: format!("the removal of {name}"),
        initial_message: None,
        progress_hint: progress_hint("outpost node list"),
    };
    let done = format!("{name} removed");
    let unchanged = format!("{name} has already been removed");
    let messages = ResultText { output: args.change.output, done: &done, unchanged: &unchanged };
    operation.finish(changed, &wait, args.wait.limit(), messages, out).await
}

//! The `module scale`, `module pin` and `module unpin` commands, each of which edits a single placement rule.

use outpost_proto::admin::v1::{PinRequest, ScaleRequest, UnpinRequest};

use super::{ClusterOperation, ResultText, author};
use crate::{
    args::module::{PinArgs, ScaleArgs, UnpinArgs},
    error::CliError,
    names,
    output::Output,
    wait::{DesiredHosts, PlacementTarget, WaitGoal, WaitSpec, progress_hint},
};

pub(crate) async fn scale(args: &ScaleArgs, out: &mut Output) -> Result<(), CliError> {
    let operation = ClusterOperation::open(&args.change.node).await?;
    names::module(&operation.before, &args.module)?;
    let request = ScaleRequest {
        module: args.module.clone(),
        replicas: args.count.0,
        check_index: args.check.check_index,
        author: author(&args.change),
        reason: args.reason.text.clone(),
    };
    let changed = operation.admin.ask("the scale request", operation.admin.client().scale(request)).await?;
    let nodes = match args.count.0 {
        0 => "every node".to_owned(),
        1 => "1 node".to_owned(),
        count => format!("{count} nodes"),
    };
    let done = format!("{} scaled to {nodes}", args.module);
    let unchanged = format!("{} is already scaled to {nodes}", args.module);
    let started = format!("scaling {} to {nodes}", args.module);
    let limit = args.wait.limit();
    let done = if limit.is_some() { done } else { started };
    let wait = wait_for(&args.module, DesiredHosts::Count(args.count.0), changed.index);
    let messages = ResultText { output: args.change.output, done: &done, unchanged: &unchanged };
    operation.finish(changed, &wait, limit, messages, out).await
}

pub(crate) async fn pin(args: &PinArgs, out: &mut Output) -> Result<(), CliError> {
    let operation = ClusterOperation::open(&args.change.node).await?;
    names::module(&operation.before, &args.module)?;
    names::node(&operation.before, &args.to)?;
    let request = PinRequest {
        module: args.module.clone(),
        node: args.to.clone(),
        reason: args.reason.clone(),
        ttl_seconds: args.ttl.map_or(0, |ttl| ttl.as_secs()),
        check_index: args.check.check_index,
        author: author(&args.change),
    };
    let changed = operation.admin.ask("the pin request", operation.admin.client().pin(request)).await?;
    let until = args.ttl.map(|ttl| format!(" for {}", humantime::format_duration(ttl))).unwrap_or_default();
    let done = format!("{} pinned to {}{until}", args.module, args.to);
    let unchanged = format!("{} is already pinned to {}", args.module, args.to);
    let wait = wait_for(&args.module, DesiredHosts::Nodes(vec![args.to.clone()]), changed.index);
    let messages = ResultText { output: args.change.output, done: &done, unchanged: &unchanged };
    operation.finish(changed, &wait, args.wait.limit(), messages, out).await
}

pub(crate) async fn unpin(args: &UnpinArgs, out: &mut Output) -> Result<(), CliError> {
    let operation = ClusterOperation::open(&args.change.node).await?;
    names::module(&operation.before, &args.module)?;
    let request = UnpinRequest {
        module: args.module.clone(),
        check_index: args.check.check_index,
        author: author(&args.change),
        reason: args.reason.text.clone(),
    };
    let changed = operation.admin.ask("the unpin request", operation.admin.client().unpin(request)).await?;
    let done = format!("{} unpinned; the scheduler can move it again", args.module);
    let unchanged = format!("{} is not pinned", args.module);
    ResultText { output: args.change.output, done: &done, unchanged: &unchanged }.print(changed, "", out).await
}

/// Builds a wait condition that is met once `module` is running on exactly the given hosts.
pub(super) fn wait_for(module: &str, hosts: DesiredHosts, index: u64) -> WaitSpec {
    WaitSpec {
        goal: WaitGoal::Settled { targets: vec![PlacementTarget { module: module.to_owned(), hosts }], strict: true },
        index,
        what: format!("the new placement of {module}"),
        initial_message: None,
        progress_hint: progress_hint(&format!("outpost module describe {module}")),
    }
}

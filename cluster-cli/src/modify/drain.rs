//! The `node drain` command, which moves all modules off a node.

use outpost_proto::admin::v1::{Changed, Cluster, ClusterModule, DrainRequest, Event};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{ClusterOperation, FIXED, author};
use crate::{
    admin::Admin,
    args::{common::DataOutput, node::DrainArgs},
    ask::confirm,
    error::CliError,
    names,
    output::Output,
    text::count,
    wait::{
        WaitGoal, WaitSpec,
        drain::{DrainStatus, RemainingModule, remaining},
        follow::WaitOutcome,
        movement::cancelled_calls,
    },
};

pub(crate) async fn run(args: &DrainArgs, out: &mut Output) -> Result<(), CliError> {
    let mut operation = ClusterOperation::open(&args.change.node).await?;
    let name = &args.name;
    names::node(&operation.before, name)?;
    // Record the hosted modules before they move, so that we can find their events afterwards.
    let hosted_modules = hosted(&operation.before, name);
    let discard_state = args.discard_state || confirm_state_loss(&operation.before, name, &hosted_modules);
    let request = DrainRequest {
        node: name.clone(),
        author: author(&args.change),
        reason: args.reason.text.clone(),
        discard_state,
    };
    let changed = operation.admin.ask("the drain request", operation.admin.client().drain(request)).await?;
    operation.catch_up(changed.index).await?;
    let Some(limit) = args.limit() else {
        return print(args, changed, &operation.before, &[], out).await;
    };
    let wait = WaitSpec {
        goal: WaitGoal::Drained { node: name.clone() },
        index: changed.index,
        what: format!("the drain of {name}"),
        initial_message: (!changed.changed)
            .then(|| format!("{name} is already marked as drained; waiting for it to empty")),
        progress_hint: format!(
            "the drain continues in the background (run `outpost node drain {name}` to keep waiting, or `outpost node \
             uncordon {name}` to cancel it)"
        ),
    };
    match operation.wait(&wait, Instant::now(), limit).await {
        Ok(WaitOutcome::Done { cluster, .. }) => {
            let events = async { Admin::connect(&args.change.node).await?.events_of(None, changed.index).await };
            // The events only add detail to the report, so failing to fetch them does not fail the drain.
            let cancelled_calls =
                events.await.map(|events| find_cancelled_calls(&events, &hosted_modules)).unwrap_or_default();
            print(args, changed, &cluster, &cancelled_calls, out).await
        }
        Ok(WaitOutcome::Failed(reason)) => Err(CliError::Failed(format!("failed to drain node `{name}`: {reason}"))),
        Err(timeout @ CliError::WaitTimedOut { .. }) if args.change.output == DataOutput::Json => {
            // Print the JSON result even on timeout, so that scripts can see what remains on the node.
            let cluster = Admin::connect(&args.change.node).await?.cluster().await?;
            print(args, changed, &cluster, &[], out).await?;
            Err(timeout)
        }
        Err(error) => Err(error),
    }
}

/// Asks the user to confirm a drain that would lose module state.
///
/// Returns `false` without prompting if no module on the node has non-transferable state.
fn confirm_state_loss(cluster: &Cluster, node: &str, hosted_modules: &[String]) -> bool {
    let fixed =
        cluster.modules.iter().filter(|module| module.state_class == FIXED && hosted_modules.contains(&module.name));
    let fixed: Vec<&str> = fixed.map(|module| module.name.as_str()).collect();
    !fixed.is_empty()
        && confirm(&format!(
            "The in-memory state of {} cannot be transferred and will be lost if {node} is drained. Continue?",
            fixed.join(", ")
        ))
}

/// A module name paired with a summary of the calls that were cancelled when the module moved.
type CancelledCalls = (String, String);

/// Returns the names of the modules that `node` hosts, including any that are moving off it.
fn hosted(cluster: &Cluster, node: &str) -> Vec<String> {
    let has = |module: &&ClusterModule| {
        let is_leaving = module.active_move.as_ref().is_some_and(|movement| movement.from == node);
        is_leaving || module.hosts.iter().any(|host| host.node == node)
    };
    cluster.modules.iter().filter(has).map(|module| module.name.clone()).collect()
}

fn find_cancelled_calls(events: &[Event], modules: &[String]) -> Vec<CancelledCalls> {
    let moved = events.iter().filter(|event| event.kind == "moved" && modules.contains(&event.module));
    moved.filter_map(|event| Some((event.module.clone(), cancelled_calls(&event.text)?.to_owned()))).collect()
}

async fn print(
    args: &DrainArgs,
    changed: Changed,
    cluster: &Cluster,
    cancelled_calls: &[CancelledCalls],
    out: &mut Output,
) -> Result<(), CliError> {
    let remaining = remaining(cluster, &args.name);
    match args.change.output {
        DataOutput::Json => out.print_json(&object(&args.name, changed, &remaining, cancelled_calls)).await,
        DataOutput::Table => out.print_untrusted(&text(&args.name, &remaining, cancelled_calls)).await,
    }
}

fn object(node: &str, changed: Changed, remaining: &DrainStatus, cancelled_calls: &[CancelledCalls]) -> Value {
    let one = |left: &RemainingModule| json!({"module": left.module, "status": left.status, "reason": left.reason});
    let left: Vec<Value> = remaining.leaving.iter().map(one).collect();
    let mut value = json!(changed);
    value["node"] = json!(node);
    value["done"] = json!(remaining.is_done());
    value["remaining"] = json!(left);
    let cancelled_calls = cancelled_calls.iter().map(|(module, what)| json!({"module": module, "summary": what}));
    value["cancelled"] = cancelled_calls.collect();
    value
}

fn text(node: &str, remaining: &DrainStatus, cancelled_calls: &[CancelledCalls]) -> String {
    let mut text = match remaining.is_done() {
        true => format!("{node} drained\n"),
        false => format!("draining {node}: {} remaining\n", count(remaining.leaving.len(), "module")),
    };
    text.extend(cancelled_calls.iter().map(|(module, what)| format!("  {module}: {what}\n")));
    text
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::ModuleHost;

    use super::*;

    fn left(module: &str) -> RemainingModule {
        RemainingModule { module: module.to_owned(), status: "serving".to_owned(), reason: String::new() }
    }

    #[test]
    fn drain_reports_remaining_modules() {
        assert_eq!(text("node-1", &DrainStatus::default(), &[]), "node-1 drained\n");
        let started = DrainStatus { leaving: vec![left("cart")] };
        assert_eq!(text("node-1", &started, &[]), "draining node-1: 1 module remaining\n");
        let rendered = object("node-1", Changed::default(), &started, &[]);
        assert_eq!((&rendered["done"], &rendered["remaining"][0]["module"]), (&json!(false), &json!("cart")));
    }

    #[test]
    fn drain_reports_cancelled_calls() {
        let module = |name: &str, node: &str| {
            let host = ModuleHost { node: node.to_owned(), ..ModuleHost::default() };
            ClusterModule { name: name.to_owned(), hosts: vec![host], ..ClusterModule::default() }
        };
        let modules = vec![module("cart", "node-1"), module("orders", "node-1"), module("other", "node-2")];
        let hosted_modules = hosted(&Cluster { modules, ..Cluster::default() }, "node-1");
        let moved = |module: &str, more: &str| Event {
            kind: "moved".to_owned(),
            module: module.to_owned(),
            text: format!("moved {module} to node-2, with 1 MiB of state; calls waited for 2ms{more}"),
            ..Event::default()
        };
        let events =
            [moved("cart", ": 2 calls were cancelled"), moved("orders", ""), moved("other", ": 1 call was cancelled")];
        let cancelled_calls = find_cancelled_calls(&events, &hosted_modules);
        let rendered = text("node-1", &DrainStatus::default(), &cancelled_calls);
        assert!(rendered.ends_with("node-1 drained\n  cart: 2 calls were cancelled\n"), "{rendered}");
        let rendered = object("node-1", Changed::default(), &DrainStatus::default(), &cancelled_calls);
        assert_eq!(rendered["cancelled"], json!([{"module": "cart", "summary": "2 calls were cancelled"}]));
    }
}

//! `node drain`: moves all modules away from a node.

use outpost_proto::admin::v1::{Changed, Cluster, ClusterModule, DrainRequest, Event};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{FIXED, Operation, by};
use crate::{
    admin::Admin,
    args::{common::DataOutput, node::DrainArgs},
    ask::agrees,
    error::CliError,
    names,
    output::Output,
    text::count,
    wait::{
        Goal, Wait,
        drain::{Remainder, RemainingModule, rest},
        follow::Outcome,
        movement::cut,
    },
};

pub(crate) async fn run(args: &DrainArgs, out: &mut Output) -> Result<(), CliError> {
    let mut operation = Operation::open(&args.change.node).await?;
    let name = &args.name;
    names::node(&operation.before, name)?;
    let there = hosted(&operation.before, name);
    let lose_state = args.discard_state || agrees_to_lose(&operation.before, name, &there);
    let request = DrainRequest {
        node: name.clone(),
        author: by(&args.change),
        reason: args.reason.text.clone(),
        discard_state: lose_state,
    };
    let changed = operation.admin.ask("the request to drain", operation.admin.client().drain(request)).await?;
    operation.catch_up(changed.index).await?;
    let Some(limit) = args.limit() else {
        return print(args, changed, &operation.before, &[], out).await;
    };
    let wait = Wait {
        goal: Goal::Drained { node: name.clone() },
        index: changed.index,
        what: format!("the drain of {name}"),
        opening: (!changed.changed).then(|| format!("{name} is drained already, and what is left is waited for")),
        goes_on: format!(
            "it goes on: `outpost node drain {name}` waits again, and `outpost node uncordon {name}` ends it"
        ),
    };
    match operation.wait(&wait, Instant::now(), limit).await {
        Ok(Outcome::Done { cluster, .. }) => {
            let events = async { Admin::connect(&args.change.node).await?.events_of(None, changed.index).await };
            // The drain has succeeded even if the events are missing.
            let cut = events.await.map(|events| cut_off(&events, &there)).unwrap_or_default();
            print(args, changed, &cluster, &cut, out).await
        }
        Ok(Outcome::Failed(why)) => Err(CliError::Failed(format!("{name} was not drained: {why}"))),
        Err(late @ CliError::WaitTimedOut { .. }) if args.change.output == DataOutput::Json => {
            let cluster = Admin::connect(&args.change.node).await?.cluster().await?;
            print(args, changed, &cluster, &[], out).await?;
            Err(late)
        }
        Err(error) => Err(error),
    }
}

/// Asks the user whether state may be lost. Returns false if there is no such state.
fn agrees_to_lose(cluster: &Cluster, node: &str, there: &[String]) -> bool {
    let fixed = cluster.modules.iter().filter(|module| module.state_class == FIXED && there.contains(&module.name));
    let fixed: Vec<&str> = fixed.map(|module| module.name.as_str()).collect();
    !fixed.is_empty()
        && agrees(&format!(
            "The state of {} can't travel: what it has in memory on {node} will be lost. Drain the node?",
            fixed.join(", ")
        ))
}

/// The name of a module, and the calls that its move has cut off.
type CutOff = (String, String);

/// Returns the modules that a node hosts or that are moving away from it.
fn hosted(cluster: &Cluster, node: &str) -> Vec<String> {
    let has = |module: &&ClusterModule| {
        let leaves = module.active_move.as_ref().is_some_and(|movement| movement.from == node);
        leaves || module.hosts.iter().any(|host| host.node == node)
    };
    cluster.modules.iter().filter(has).map(|module| module.name.clone()).collect()
}

fn cut_off(events: &[Event], modules: &[String]) -> Vec<CutOff> {
    let moved = events.iter().filter(|event| event.kind == "moved" && modules.contains(&event.module));
    moved.filter_map(|event| Some((event.module.clone(), cut(&event.text)?.to_owned()))).collect()
}

async fn print(
    args: &DrainArgs,
    changed: Changed,
    cluster: &Cluster,
    cut: &[CutOff],
    out: &mut Output,
) -> Result<(), CliError> {
    let rest = rest(cluster, &args.name);
    match args.change.output {
        DataOutput::Json => out.print_json(&object(&args.name, changed, &rest, cut)).await,
        DataOutput::Table => out.print_told(&text(&args.name, &rest, cut)).await,
    }
}

fn object(node: &str, changed: Changed, rest: &Remainder, cut: &[CutOff]) -> Value {
    let one = |left: &RemainingModule| json!({"module": left.module, "status": left.standing, "reason": left.why});
    let left: Vec<Value> = rest.leaving.iter().map(one).collect();
    let mut value = json!(changed);
    value["node"] = json!(node);
    value["done"] = json!(rest.is_done());
    value["is_voter"] = json!(rest.vote.is_some() || rest.votes_on);
    value["remaining"] = json!(left);
    let cut = cut.iter().map(|(module, what)| json!({"module": module, "summary": what}));
    value["cancelled"] = cut.collect();
    value
}

fn text(node: &str, rest: &Remainder, cut: &[CutOff]) -> String {
    let mut text = match rest.is_done() {
        true if rest.votes_on => {
            format!("{node} is drained: it hosts nothing, and votes on, since no other node can in its place\n")
        }
        true => format!("{node} is drained: it hosts nothing, and does not vote\n"),
        false => {
            let vote = if rest.vote.is_some() { " and its vote" } else { "" };
            format!("{node} is to give away {}{vote}\n", count(rest.leaving.len(), "module"))
        }
    };
    text.extend(cut.iter().map(|(module, what)| format!("  {module}: {what}\n")));
    text
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::ModuleHost;

    use super::*;

    fn left(module: &str) -> RemainingModule {
        RemainingModule { module: module.to_owned(), standing: "serving".to_owned(), why: String::new() }
    }

    #[test]
    fn drain_reports_remaining_modules_and_vote() {
        assert_eq!(
            text("node-1", &Remainder::default(), &[]),
            "node-1 is drained: it hosts nothing, and does not vote\n"
        );
        let started = Remainder { leaving: vec![left("cart")], vote: Some("it votes".to_owned()), votes_on: false };
        assert_eq!(text("node-1", &started, &[]), "node-1 is to give away 1 module and its vote\n");
        let shown = object("node-1", Changed::default(), &started, &[]);
        assert_eq!((&shown["done"], &shown["remaining"][0]["module"]), (&json!(false), &json!("cart")));
    }

    #[test]
    fn drain_reports_calls_that_were_cut_off() {
        let module = |name: &str, node: &str| {
            let host = ModuleHost { node: node.to_owned(), ..ModuleHost::default() };
            ClusterModule { name: name.to_owned(), hosts: vec![host], ..ClusterModule::default() }
        };
        let modules = vec![module("cart", "node-1"), module("orders", "node-1"), module("other", "node-2")];
        let there = hosted(&Cluster { modules, ..Cluster::default() }, "node-1");
        let moved = |module: &str, more: &str| Event {
            kind: "moved".to_owned(),
            module: module.to_owned(),
            text: format!("node-2 serves {module}, at epoch 3, with 1 MiB of state; calls waited for 2ms{more}"),
            ..Event::default()
        };
        let events =
            [moved("cart", ": 2 calls were cut off"), moved("orders", ""), moved("other", ": 1 call was cut off")];
        let cut = cut_off(&events, &there);
        let shown = text("node-1", &Remainder::default(), &cut);
        assert!(shown.ends_with("does not vote\n  cart: 2 calls were cut off\n"), "{shown}");
        let shown = object("node-1", Changed::default(), &Remainder::default(), &cut);
        assert_eq!(shown["cancelled"], json!([{"module": "cart", "summary": "2 calls were cut off"}]));
    }
}

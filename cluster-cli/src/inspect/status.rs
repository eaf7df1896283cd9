//! The `status` command, which prints an overview of the cluster.

use std::{collections::BTreeMap, time::Duration};

use outpost_proto::admin::v1::Cluster;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout_at};

use super::nodes;
use crate::{
    admin::Admin,
    args::{common::DataOutput, status::StatusArgs},
    describe,
    error::CliError,
    jobs::pause,
    output::Output,
    text::{count, table, time},
};

/// Delay between attempts to reach a node that is still starting.
const CONNECT_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) async fn run(args: &StatusArgs, out: &mut Output) -> Result<(), CliError> {
    if args.local {
        return describe::status(args, out).await;
    }
    let deadline = Instant::now() + args.wait.unwrap_or_default();
    let admin = loop {
        match Admin::connect(&args.node).await {
            Err(CliError::Unreachable(_)) if Instant::now() < deadline => sleep(CONNECT_INTERVAL).await,
            result => break result?,
        }
    };
    let (mut cluster, mut views) = admin.watch().await?;
    if args.wait.is_some() {
        while health_problem(&cluster, args.rollout, args.min_nodes).is_some() {
            // On timeout, or if the node shuts down, we report the last view that we received.
            let Ok(Ok(Some(view))) = timeout_at(deadline, views.message()).await else { break };
            cluster = view;
        }
    }
    let printed = match args.output {
        DataOutput::Table => out.print_untrusted(&text(&cluster)).await,
        DataOutput::Json => out.print_json(&json!(cluster)).await,
    };
    // A closed stdout exits with code 0, so a failed health check has to take precedence over the print result.
    match health_problem(&cluster, args.rollout, args.min_nodes) {
        Some(problem) if args.check => Err(CliError::Unhealthy(problem)),
        _ => printed,
    }
}

/// Returns the reason why the cluster fails `--check`, or `None` if it is healthy.
fn health_problem(cluster: &Cluster, is_rollout: bool, min_nodes: Option<usize>) -> Option<String> {
    let ignored: &[String] = if is_rollout { &cluster.data_problems } else { &[] };
    let problems = cluster.problems.iter().filter(|problem| !ignored.contains(problem)).count();
    if problems > 0 {
        return Some(count(problems, "problem"));
    }
    if cluster.modules.is_empty() {
        return Some("no modules are running".to_owned());
    }
    for module in cluster.placed() {
        match module.state.as_str() {
            "serving" | "moving" => {}
            // The cause is one of the problems that were ignored above.
            "impaired" if !ignored.is_empty() => {}
            state => return Some(format!("module `{}` is {state}", module.name)),
        }
    }
    if let Some(node) = cluster.nodes.iter().find(|node| matches!(node.state.as_str(), "joining" | "unready")) {
        return Some(format!("node `{}` is {}", node.name, node.state));
    }
    let ready = cluster.nodes.iter().filter(|node| node.state == "ready").count();
    if let Some(min_nodes) = min_nodes
        && ready < min_nodes
    {
        return Some(format!("{}, but --min-nodes is {min_nodes}", count(ready, "ready node")));
    }
    None
}

fn text(cluster: &Cluster) -> String {
    let leader = match cluster.leader.as_str() {
        "" => "none (changes are blocked and this status may be stale)",
        leader => leader,
    };
    let attributes = [
        ("application", cluster.application.clone()),
        ("cluster", if cluster.id.is_empty() { "not joined yet".to_owned() } else { cluster.id.clone() }),
        ("leader", leader.to_owned()),
        ("placement", format!("version {}, log index {}", cluster.placement, cluster.index)),
        ("modules", tally(cluster.modules.iter().map(|module| module.state.as_str()))),
        ("nodes", tally(nodes::listed(cluster).map(|node| node.state.as_str()))),
    ];
    let attributes: String = attributes.iter().map(|(name, value)| format!("{name:13} {value}\n")).collect();
    // Every rolling deployment leaves such nodes behind. They are still counted above, and shown by `node list`.
    let rows = nodes::listed(cluster).filter(|node| node.state != "left").map(|node| {
        let modules = node.modules.len().to_string();
        [node.name.clone(), nodes::state(node), modules, node.calls_in_flight.to_string()]
    });
    let nodes = table(["NODE", "STATE", "MODULES", "CALLS"], rows);
    let mut text = format!("{attributes}\n{nodes}{}", nodes::crashed(cluster));
    let problems = &cluster.problems;
    if !problems.is_empty() {
        text += &format!("\n{}:\n", count(problems.len(), "problem"));
        text.extend(problems.iter().map(|problem| format!("  {problem}\n")));
    }
    if !cluster.paused_methods.is_empty() {
        text += &format!("\n{}:\n", count(cluster.paused_methods.len(), "paused method"));
        text.extend(cluster.paused_methods.iter().map(|paused| format!("  {}\n", pause::describe(paused))));
    }
    let lost = cluster.modules.iter().filter_map(|module| Some((&module.name, module.state_loss.as_ref()?)));
    let lost: String = lost.map(|(name, lost)| format!("  {name}: {} ({})\n", lost.text, time(lost.at_ms))).collect();
    if !lost.is_empty() {
        text += &format!("\nstate lost in the last 24 hours:\n{lost}");
    }
    for note in &cluster.notes {
        text += &format!("\nnote: {note}\n");
    }
    text
}

/// Summarizes a list of states, such as `10 serving` or `10: 8 serving, 2 moving`.
fn tally<'a>(states: impl Iterator<Item = &'a str>) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for state in states {
        *counts.entry(state).or_default() += 1;
    }
    let all: usize = counts.values().sum();
    let mut counts: Vec<(&str, usize)> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let parts: Vec<String> = counts.iter().map(|(state, count)| format!("{count} {state}")).collect();
    match parts.as_slice() {
        [] => "none".to_owned(),
        [one] => one.clone(),
        _ => format!("{all}: {}", parts.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::{ClusterModule, ClusterNode, StateLoss};

    use super::*;

    #[test]
    fn cluster_without_a_running_node_is_not_healthy() {
        assert_eq!(health_problem(&Cluster::default(), false, None).unwrap(), "no modules are running");
    }

    #[test]
    fn status_shows_leader_modules_and_problems() {
        let node = |name: &str, cordoned| ClusterNode {
            name: name.to_owned(),
            state: "ready".to_owned(),
            cordoned,
            ..ClusterNode::default()
        };
        let module = |name: &str, state: &str| ClusterModule {
            name: name.to_owned(),
            state: state.to_owned(),
            ..ClusterModule::default()
        };
        let lost = StateLoss { at_ms: 1_700_000_000_000, text: "in-memory state on node-1 was lost".to_owned() };
        let links = ClusterModule { state_loss: Some(lost), ..module("links", "serving") };
        let cluster = Cluster {
            application: "shop".to_owned(),
            leader: "node-1".to_owned(),
            index: 128,
            placement: 4,
            nodes: vec![node("node-1", false), node("node-2", true)],
            modules: vec![links, module("cart", "serving"), module("orders", "unplaced")],
            problems: vec!["two nodes are named node-3".to_owned(), "orders: no node has zone = a".to_owned()],
            notes: vec!["the state of `old` is no longer used".to_owned()],
            ..Cluster::default()
        };
        let rendered = text(&cluster);
        for line in [
            "leader        node-1",
            "placement     version 4, log index 128",
            "modules       3: 2 serving, 1 unplaced",
            "nodes         2 ready",
            " node-2  ready, cordoned  0        0",
            "2 problems:",
            "note: the state of `old` is no longer used",
            "  orders: no node has zone = a",
            "state lost in the last 24 hours:",
            "  links: in-memory state on node-1 was lost (2023-11-14T22:13:20Z)",
        ] {
            assert!(rendered.lines().any(|it| it == line), "expected line `{line}` in:\n{rendered}");
        }
        assert!(text(&Cluster::default()).contains("leader        none (changes are blocked"));
    }
}

//! `status`: shows the cluster on one screen.

use std::collections::BTreeMap;

use outpost_proto::admin::v1::Cluster;
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use super::nodes;
use crate::{
    admin::Admin,
    args::{common::DataOutput, status::StatusArgs},
    change::voters,
    describe,
    error::CliError,
    output::Output,
    text::{count, dash, table, time},
};

pub(crate) async fn run(args: &StatusArgs, out: &mut Output) -> Result<(), CliError> {
    if args.local {
        return describe::status(args, out).await;
    }
    let admin = Admin::connect(&args.node).await?;
    let (mut cluster, mut views) = admin.watch().await?;
    if let Some(wait) = args.wait {
        let deadline = Instant::now() + wait;
        while ailment(&cluster).is_some() {
            // If the node stops, its last view decides.
            let Ok(Ok(Some(view))) = timeout_at(deadline, views.message()).await else { break };
            cluster = view;
        }
    }
    let printed = match args.output {
        DataOutput::Table => out.print_told(&text(&cluster)).await,
        DataOutput::Json => out.print_json(&json!(cluster)).await,
    };
    // A closed stdout counts as a success, and must not hide the verdict.
    match ailment(&cluster) {
        Some(ailment) if args.check => Err(CliError::Unhealthy(ailment)),
        _ => printed,
    }
}

/// Returns why a cluster fails `--check`.
fn ailment(cluster: &Cluster) -> Option<String> {
    if !cluster.problems.is_empty() {
        return Some(count(cluster.problems.len(), "problem"));
    }
    if cluster.modules.is_empty() {
        return Some("no node runs any module".to_owned());
    }
    let module = cluster.placed().find(|module| !matches!(module.state.as_str(), "serving" | "moving"))?;
    Some(format!("`{}` is {}", module.name, module.state))
}

fn text(cluster: &Cluster) -> String {
    let leader = match cluster.leader.as_str() {
        "" => "nobody: nothing can be changed now, and this view may be out of date".to_owned(),
        leader => format!("{leader} (term {})", cluster.term),
    };
    let voters: Vec<String> = cluster.voters.iter().map(|voter| format!("{} {}", voter.node, voter.state)).collect();
    let facts = [
        ("application", cluster.application.clone()),
        ("cluster", if cluster.id.is_empty() { "none joined yet".to_owned() } else { cluster.id.clone() }),
        ("leader", leader),
        ("placement", format!("version {}, log index {}", cluster.placement, cluster.index)),
        ("voters", dash(&voters.join(", "))),
        ("modules", tally(cluster.modules.iter().map(|module| module.state.as_str()))),
        ("nodes", tally(nodes::listed(cluster).map(|node| node.state.as_str()))),
    ];
    let facts: String = facts.iter().map(|(name, value)| format!("{name:13} {value}\n")).collect();
    let rows = nodes::listed(cluster).map(|node| {
        let modules = node.modules.len().to_string();
        [node.name.clone(), nodes::state(node), dash(&node.role), modules, node.calls_in_flight.to_string()]
    });
    let nodes = table(["NODE", "STATE", "ROLE", "MODULES", "CALLS"], rows);
    let mut text = format!("{facts}\n{nodes}{}", nodes::crashed(cluster));
    let problems = &cluster.problems;
    if !problems.is_empty() {
        text += &format!("\n{}:\n", count(problems.len(), "problem"));
        text.extend(problems.iter().map(|problem| format!("  {problem}\n")));
    }
    let lost = cluster.modules.iter().filter_map(|module| Some((&module.name, module.state_loss.as_ref()?)));
    let lost: String = lost.map(|(name, lost)| format!("  {name}: {} ({})\n", lost.text, time(lost.at_ms))).collect();
    if !lost.is_empty() {
        text += &format!("\nstate lost within a day:\n{lost}");
    }
    for note in cluster.notes.iter().chain(&voters::note(cluster)) {
        text += &format!("\nnote: {note}\n");
    }
    text
}

/// Counts states: `10 serving`, or `10: 8 serving, 2 moving`.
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
    use outpost_proto::admin::v1::{ClusterModule, ClusterNode, StateLoss, Voter};

    use super::*;

    #[test]
    fn cluster_without_a_running_node_is_not_healthy() {
        assert_eq!(ailment(&Cluster::default()).unwrap(), "no node runs any module");
    }

    #[test]
    fn status_shows_leader_modules_and_problems() {
        let node = |name: &str, cordoned| ClusterNode {
            name: name.to_owned(),
            state: "ready".to_owned(),
            role: "voter".to_owned(),
            cordoned,
            ..ClusterNode::default()
        };
        let module = |name: &str, state: &str| ClusterModule {
            name: name.to_owned(),
            state: state.to_owned(),
            ..ClusterModule::default()
        };
        let lost = StateLoss { at_ms: 1_700_000_000_000, text: "what it had in memory on node-1 is lost".to_owned() };
        let links = ClusterModule { state_loss: Some(lost), ..module("links", "serving") };
        let voter = Voter { node: "node-1".to_owned(), raft_id: 1, state: "leader".to_owned() };
        let cluster = Cluster {
            application: "shop".to_owned(),
            leader: "node-1".to_owned(),
            term: 3,
            index: 128,
            placement: 4,
            voters: vec![voter],
            nodes: vec![node("node-1", false), node("node-2", true)],
            modules: vec![links, module("cart", "serving"), module("orders", "unplaced")],
            problems: vec!["two nodes are named node-3".to_owned(), "orders: no node has zone = a".to_owned()],
            notes: vec!["no program uses the state of `old` any more".to_owned()],
            ..Cluster::default()
        };
        let shown = text(&cluster);
        for line in [
            "leader        node-1 (term 3)",
            "placement     version 4, log index 128",
            "voters        node-1 leader",
            "modules       3: 2 serving, 1 unplaced",
            "nodes         2 ready",
            " node-2  ready, cordoned  voter  0        0",
            "2 problems:",
            "note: no program uses the state of `old` any more",
            "  orders: no node has zone = a",
            "state lost within a day:",
            "  links: what it had in memory on node-1 is lost (2023-11-14T22:13:20Z)",
            "note: one voter: the placement log is on one disk only; 3 nodes with a data_dir get 3 voters",
        ] {
            assert!(shown.lines().any(|it| it == line), "{line} in\n{shown}");
        }
        assert!(text(&Cluster::default()).contains("leader        nobody: nothing can be changed now"));
    }
}

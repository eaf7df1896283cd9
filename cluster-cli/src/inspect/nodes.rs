//! The `node list` command.

use outpost_proto::admin::v1::{Cluster, ClusterNode};
use serde_json::json;

use crate::{
    admin::Admin,
    args::node::{NodeListArgs, NodeListOutput},
    error::CliError,
    output::Output,
    text::{dash, list, table},
};

pub(crate) async fn run(args: &NodeListArgs, out: &mut Output) -> Result<(), CliError> {
    let cluster = Admin::connect(&args.node).await?.cluster().await?;
    match args.output {
        NodeListOutput::Table => out.print_untrusted(&(narrow(listed(&cluster)) + &crashed(&cluster))).await,
        NodeListOutput::Wide => out.print_untrusted(&(wide(listed(&cluster)) + &crashed(&cluster))).await,
        NodeListOutput::Json => out.print_json(&json!(cluster.nodes)).await,
    }
}

/// Returns the nodes to display, omitting any that have been down for a long time.
pub(super) fn listed(cluster: &Cluster) -> impl Iterator<Item = &ClusterNode> {
    cluster.nodes.iter().filter(|node| !cluster.crashed.contains(&node.name))
}

fn narrow<'a>(nodes: impl Iterator<Item = &'a ClusterNode>) -> String {
    table(["NAME", "STATE", "VERSION", "INGRESS", "MODULES", "LABELS", "CALLS"], nodes.map(columns))
}

fn wide<'a>(nodes: impl Iterator<Item = &'a ClusterNode>) -> String {
    const HEADER: [&str; 12] = [
        "NAME",
        "STATE",
        "VERSION",
        "INGRESS",
        "MODULES",
        "LABELS",
        "CALLS",
        "CONNECTIONS",
        "CLUSTER",
        "ADMIN",
        "GENERATION",
        "PROTOCOL",
    ];
    let rows = nodes.map(|node| {
        let [name, state, version, ingress, _, _, calls] = columns(node);
        let labels = labels(node, true);
        let modules = list(&node.modules);
        [
            name,
            state,
            version,
            ingress,
            modules,
            labels,
            calls,
            node.connections.to_string(),
            dash(&node.address),
            dash(&node.admin),
            node.generation.to_string(),
            node.protocol.to_string(),
        ]
    });
    table(HEADER, rows)
}

/// Formats a node's labels. Unless `all` is set, hardware labels that are common to most machines are omitted.
fn labels(node: &ClusterNode, all: bool) -> String {
    let shown = node.labels.iter().filter(|(key, value)| all || !outpost_proto::keys::labels::is_usual(key, value));
    let mut labels: Vec<String> = shown.map(|(key, value)| format!("{key}={value}")).collect();
    labels.sort();
    list(&labels)
}

fn columns(node: &ClusterNode) -> [String; 7] {
    let tls = if node.tls { ", TLS" } else { "" };
    [
        node.name.clone(),
        state(node),
        dash(&node.version),
        dash(&format!("{}{tls}", node.ingress)),
        node.modules.len().to_string(),
        labels(node, false),
        node.calls_in_flight.to_string(),
    ]
}

/// Returns a note about the nodes omitted by [`listed`], or an empty string if there are none.
pub(super) fn crashed(cluster: &Cluster) -> String {
    match cluster.crashed.as_slice() {
        [] => String::new(),
        names => format!(
            "\nnodes down for a long time: {}; run `outpost node remove NODE` to remove a node permanently\n",
            names.join(", ")
        ),
    }
}

/// Formats a node's state, such as `ready`, `ready, cordoned` or `ready, drained`.
///
/// Draining implies cordoning, so a drained node is not also labeled as cordoned.
pub(super) fn state(node: &ClusterNode) -> String {
    match (node.drained, node.cordoned) {
        (true, _) => format!("{}, drained", node.state),
        (false, true) => format!("{}, cordoned", node.state),
        (false, false) => node.state.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_prints_as_one_line() {
        let node = ClusterNode {
            name: "node-1".to_owned(),
            state: "ready".to_owned(),
            cordoned: true,
            version: "1.2.3".to_owned(),
            ingress: "127.0.0.1:7000".to_owned(),
            admin: "127.0.0.1:7001".to_owned(),
            labels: [("zone", "b"), ("disk", "ssd")].map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            modules: vec!["cart".to_owned(), "orders".to_owned()],
            calls_in_flight: 3,
            protocol: 7,
            ..ClusterNode::default()
        };
        let nodes = [node];
        assert_eq!(
            narrow(nodes.iter()).lines().nth(1),
            Some(" node-1  ready, cordoned  1.2.3    127.0.0.1:7000  2        disk=ssd, zone=b  3")
        );
        let wide = wide(nodes.iter());
        let dead = |name: &str| ClusterNode { name: name.to_owned(), ..ClusterNode::default() };
        let crashed_nodes = vec!["node-7".to_owned(), "node-9".to_owned()];
        let cluster = Cluster {
            nodes: vec![nodes[0].clone(), dead("node-7"), dead("node-9")],
            crashed: crashed_nodes,
            ..Cluster::default()
        };
        assert_eq!(listed(&cluster).count(), 1);
        assert!(
            crashed(&cluster).starts_with("\nnodes down for a long time: node-7, node-9; run `outpost node remove")
        );
        assert_eq!(crashed(&Cluster::default()), "");
        let drained = ClusterNode { drained: true, ..nodes[0].clone() };
        assert_eq!(state(&drained), "ready, drained");
        assert!(wide.contains("cart, orders") && wide.contains("127.0.0.1:7001"), "{wide}");
        let last_column: Vec<_> = wide.lines().filter_map(|line| line.split_whitespace().last()).collect();
        assert_eq!(last_column, ["PROTOCOL", "7"]);
    }
}

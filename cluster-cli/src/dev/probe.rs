//! Readiness probing for local nodes.
//!
//! A probe first polls the node's `/readyz` endpoint, as an orchestrator would. It then uses the admin API to check
//! that the other nodes see it as alive, and to find modules that failed to start.

use std::{io, net::SocketAddr, time::Duration};

use futures_util::future::join_all;
use outpost_proto::admin::v1::{Cluster, ClusterModule, SupervisedModule, TreeResponse};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::{sleep, timeout},
};

use super::{flags::name, fleet::FailedStart};
use crate::{admin::Admin, connect::AdminTarget};

/// How long to wait for a node to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for fetching a node's cluster view, so that a frozen node can't block the probe.
const VIEW_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const NO_RESPONSE: &str = "no response from the health endpoint";
/// Maximum number of bytes to read from the health endpoint.
const MAX_RESPONSE: u64 = 16 << 10;

/// A readiness probe for a single node.
pub(super) struct Probe {
    pub(super) node: usize,
    /// The node's `health.listen` address.
    pub(super) health: SocketAddr,
    /// Admin API of every node, ordered by node index.
    pub(super) nodes: Vec<AdminTarget>,
    /// The nodes that are running the same build as the probed node. A module is only started on the node that hosts
    /// it, so a startup failure may show up on any of these nodes.
    pub(super) same_build: Vec<usize>,
}

impl Probe {
    /// Waits until the node is ready, and returns the modules that failed to start.
    ///
    /// On timeout, returns the most recent reason why the node was not ready.
    pub(super) async fn ready(self) -> Result<Vec<FailedStart>, String> {
        let mut last_reason = NO_RESPONSE.to_owned();
        let polling = async {
            loop {
                match self.check_once().await {
                    Ok(failures) => return failures,
                    Err(reason) => last_reason = reason,
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(READY_TIMEOUT, polling).await.map_err(|_| last_reason)
    }

    async fn check_once(&self) -> Result<Vec<FailedStart>, String> {
        let response = get_readyz(self.health).await.unwrap_or_default();
        let (head, body) = response.split_once("\r\n\r\n").ok_or(NO_RESPONSE)?;
        if head.split(' ').nth(1) != Some("200") {
            return Err(body.trim().to_owned());
        }
        let views = views(&self.nodes).await;
        if let Some(problem) = readiness_problem(self.node, &views) {
            return Err(problem);
        }
        let tree = async { Admin::at(self.nodes[self.node].clone()).await?.tree().await };
        let failures = failed_starts(&tree.await.map_err(|error| error.to_string())?, &self.same_build);
        match views[self.node].as_ref().and_then(|view| still_starting(view, &self.same_build)) {
            Some(module) if failures.is_empty() => Err(format!("module `{module}` is still starting")),
            _ => Ok(failures),
        }
    }
}

/// Returns the first module that failed to start on each of `nodes`, if any.
fn failed_starts(tree: &TreeResponse, nodes: &[usize]) -> Vec<FailedStart> {
    let has_failed = |module: &&SupervisedModule| module.failed_starts > 0 && module.state != "serving";
    let of_node = |&node| {
        let modules = &tree.nodes.iter().find(|known| known.name == name(node))?.modules;
        let module = modules.iter().find(has_failed)?;
        Some(FailedStart { node, module: module.name.clone() })
    };
    nodes.iter().filter_map(of_node).collect()
}

/// Returns the name of a module that is starting on one of `nodes` or is about to be placed.
fn still_starting<'a>(view: &'a Cluster, nodes: &[usize]) -> Option<&'a str> {
    let is_starting = |module: &&ClusterModule| match module.state.as_str() {
        "starting" => module.hosts.iter().any(|host| nodes.iter().any(|node| name(*node) == host.node)),
        "unplaced" => module.problems.is_empty() && !matches!(module.kind.as_str(), "pool" | "external"),
        _ => false,
    };
    // Check shards individually, because a sharded module's entry combines the state of one shard with the hosts of all
    // of them.
    let whole = view.modules.iter().filter(|module| module.shards.is_empty());
    let shards = view.modules.iter().flat_map(|module| &module.shards);
    whole.chain(shards).find(is_starting).map(|module| module.name.as_str())
}

/// Fetches every node's view of the cluster, with `None` for nodes that don't respond.
async fn views(nodes: &[AdminTarget]) -> Vec<Option<Cluster>> {
    let view = async |node: &AdminTarget| Admin::at(node.clone()).await?.cluster().await;
    join_all(nodes.iter().map(async |node| timeout(VIEW_TIMEOUT, view(node)).await.ok()?.ok())).await
}

/// Returns a description of the problem if `node` and its peers don't all see each other as alive yet.
///
/// It takes a few gossip heartbeats for a restarted process to be recognized.
fn readiness_problem(node: usize, views: &[Option<Cluster>]) -> Option<String> {
    let running = || views.iter().enumerate().filter_map(|(index, view)| Some((index, view.as_ref()?)));
    for (observer, view) in running() {
        for (subject, _) in running() {
            let known = view.nodes.iter().find(|known| known.name == name(subject));
            let state = known.map_or("unknown", |known| &known.state);
            let is_wrong = match subject == node {
                true => matches!(state, "unknown" | "dead" | "left" | "joining"),
                false => observer == node && state == "dead",
            };
            if is_wrong {
                return Some(format!("{} reports {} as {state}", name(observer), name(subject)));
            }
        }
    }
    None
}

async fn get_readyz(health: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect(health).await?;
    // With HTTP/1.0, the server closes the connection after responding, so we can simply read until EOF.
    stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").await?;
    let mut response = String::new();
    stream.take(MAX_RESPONSE).read_to_string(&mut response).await?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::{ClusterNode, ModuleHost, SupervisedNode};

    use super::*;

    fn view(states: [&str; 3]) -> Option<Cluster> {
        let node = |index| ClusterNode { name: name(index), state: states[index].into(), ..ClusterNode::default() };
        Some(Cluster { nodes: (0..3).map(node).collect(), ..Cluster::default() })
    }

    #[test]
    fn probe_only_waits_for_modules_relevant_to_the_build() {
        let waits = |state: &str, problems: &[&str], nodes: &[usize]| {
            let module = ClusterModule {
                state: state.into(),
                hosts: vec![ModuleHost { node: name(1), ..ModuleHost::default() }],
                problems: problems.iter().map(ToString::to_string).collect(),
                ..ClusterModule::default()
            };
            still_starting(&Cluster { modules: vec![module], ..Cluster::default() }, nodes).is_some()
        };
        assert!(waits("starting", &[], &[0, 1]));
        assert!(!waits("starting", &[], &[0]), "a module starting on another build should be ignored");
        assert!(waits("unplaced", &[], &[0]));
        assert!(!waits("unplaced", &["no node has a GPU"], &[0]));
    }

    #[test]
    fn failed_start_is_reported_until_module_is_serving() {
        let node = |index, state: &str, failed_starts| SupervisedNode {
            name: name(index),
            modules: vec![SupervisedModule {
                name: "cart".into(),
                state: state.into(),
                failed_starts,
                ..Default::default()
            }],
            ..SupervisedNode::default()
        };
        let tree =
            TreeResponse { nodes: vec![node(0, "serving", 1), node(1, "elsewhere", 1), node(2, "elsewhere", 0)] };
        assert_eq!(failed_starts(&tree, &[0, 1, 2, 3]), [FailedStart { node: 1, module: "cart".into() }]);
    }

    #[test]
    fn node_is_ready_once_all_running_nodes_see_each_other() {
        let whole = || view(["ready", "ready", "dead"]);
        assert_eq!(readiness_problem(1, &[whole(), whole(), None]), None, "a stopped node should not block readiness");
        let unseen = [view(["ready", "dead", "dead"]), whole(), None];
        assert_eq!(readiness_problem(1, &unseen).unwrap(), "node-1 reports node-2 as dead");
        let blind = [whole(), view(["dead", "ready", "dead"]), None];
        assert_eq!(readiness_problem(1, &blind).unwrap(), "node-2 reports node-1 as dead");
    }
}

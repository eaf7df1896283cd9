//! Asks a node whether it is ready, as an orchestrator does. Then asks all nodes whether they know that, and whether their
//! modules start.

use std::{io, net::SocketAddr, time::Duration};

use futures_util::future::join_all;
use outpost_proto::admin::v1::{Cluster, ClusterModule, SupervisedModule, TreeResponse};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::{sleep, timeout},
};

use super::{flags::name, fleet::FailedStart};
use crate::{admin::Admin, connect::Target};

/// The time that a node has to become ready.
const LIMIT: Duration = Duration::from_secs(20);
/// The time that a node has to tell its view. A frozen one must not hold the others up.
const VIEW_LIMIT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(50);
const NO_RESPONSE: &str = "it does not answer";
/// The most bytes of an answer.
const MAX_RESPONSE: u64 = 16 << 10;

/// The question whether a node is ready.
pub(super) struct Probe {
    pub(super) node: usize,
    /// The node's `health.listen`.
    pub(super) health: SocketAddr,
    /// The admin API of each node, in their order.
    pub(super) nodes: Vec<Target>,
    /// The nodes with the same build. A node builds a module only when it is to host it, so any of them may show a fault.
    pub(super) same_build: Vec<usize>,
}

impl Probe {
    /// Waits until the node is ready, and returns the modules that can't start. The error is the last reason against it.
    pub(super) async fn ready(self) -> Result<Vec<FailedStart>, String> {
        let mut why = NO_RESPONSE.to_owned();
        let asking = async {
            loop {
                match self.look().await {
                    Ok(failures) => return failures,
                    Err(reason) => why = reason,
                }
                sleep(PAUSE).await;
            }
        };
        timeout(LIMIT, asking).await.map_err(|_| why)
    }

    async fn look(&self) -> Result<Vec<FailedStart>, String> {
        let response = ask(self.health).await.unwrap_or_default();
        let (head, body) = response.split_once("\r\n\r\n").ok_or(NO_RESPONSE)?;
        if head.split(' ').nth(1) != Some("200") {
            return Err(body.trim().to_owned());
        }
        let views = views(&self.nodes).await;
        if let Some(readiness_problem) = readiness_problem(self.node, &views) {
            return Err(readiness_problem);
        }
        let tree = async { Admin::at(self.nodes[self.node].clone()).await?.tree().await };
        let failures = failed_starts(&tree.await.map_err(|error| error.to_string())?, &self.same_build);
        match views[self.node].as_ref().and_then(|view| still_starting(view, &self.same_build)) {
            Some(module) if failures.is_empty() => Err(format!("`{module}` is still starting")),
            _ => Ok(failures),
        }
    }
}

/// Returns a module that can't start for each of these nodes that has one.
fn failed_starts(tree: &TreeResponse, nodes: &[usize]) -> Vec<FailedStart> {
    let has_failed = |module: &&SupervisedModule| module.failed_starts > 0 && module.state != "serving";
    let of_node = |&node| {
        let modules = &tree.nodes.iter().find(|known| known.name == name(node))?.modules;
        let module = modules.iter().find(has_failed)?;
        Some(FailedStart { node, module: module.name.clone() })
    };
    nodes.iter().filter_map(of_node).collect()
}

/// Returns a module that starts on one of these nodes, or is about to get a node.
fn still_starting<'a>(view: &'a Cluster, nodes: &[usize]) -> Option<&'a str> {
    let is_starting = |module: &&ClusterModule| match module.state.as_str() {
        "starting" => module.hosts.iter().any(|host| nodes.iter().any(|node| name(*node) == host.node)),
        "unplaced" => module.problems.is_empty() && !matches!(module.kind.as_str(), "pool" | "external"),
        _ => false,
    };
    // A sharded module mixes the state of one shard with the hosts of all.
    let whole = view.modules.iter().filter(|module| module.shards.is_empty());
    let shards = view.modules.iter().flat_map(|module| &module.shards);
    whole.chain(shards).find(is_starting).map(|module| module.name.as_str())
}

/// Returns each node's view of the cluster. A node that is down has none.
async fn views(nodes: &[Target]) -> Vec<Option<Cluster>> {
    let view = async |node: &Target| Admin::at(node.clone()).await?.cluster().await;
    join_all(nodes.iter().map(async |node| timeout(VIEW_LIMIT, view(node)).await.ok()?.ok())).await
}

/// Returns the reason why a node is no full member yet. Gossip needs some heartbeats until it counts a new process as alive.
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
                return Some(format!("{} lists {} as {state}", name(observer), name(subject)));
            }
        }
    }
    None
}

async fn ask(health: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect(health).await?;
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
    fn probe_waits_only_for_modules_whose_start_says_something_about_the_build() {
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
        assert!(!waits("starting", &[], &[0]), "another build starts it");
        assert!(waits("unplaced", &[], &[0]));
        assert!(!waits("unplaced", &["no node has a GPU"], &[0]));
    }

    #[test]
    fn failed_start_counts_until_the_module_serves_on_that_node() {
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
    fn node_counts_once_it_and_all_running_nodes_see_each_other() {
        let whole = || view(["ready", "ready", "dead"]);
        assert_eq!(readiness_problem(1, &[whole(), whole(), None]), None, "node-3 is down");
        let unseen = [view(["ready", "dead", "dead"]), whole(), None];
        assert_eq!(readiness_problem(1, &unseen).unwrap(), "node-1 lists node-2 as dead");
        let blind = [whole(), view(["dead", "ready", "dead"]), None];
        assert_eq!(readiness_problem(1, &blind).unwrap(), "node-2 lists node-1 as dead");
    }
}

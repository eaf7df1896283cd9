//! Asks a node whether it is ready, as an orchestrator does. Then asks all nodes whether they know that, and whether their
//! modules start.

use std::{io, net::SocketAddr, time::Duration};

use futures_util::future::join_all;
use outpost_proto::admin::v1::{Cluster, SupervisedModule, TreeResponse};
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
/// The most bytes of an answer.
const MAX_ANSWER: u64 = 16 << 10;

/// Waits until the node with this `health.listen` is ready. `nodes` has the admin API of each node, in their order. The error is
/// the last reason against it.
///
/// Returns the modules that can't start. A node builds a module only when it is to host it, so any node may have one.
pub(super) async fn ready(node: usize, health: SocketAddr, nodes: Vec<Target>) -> Result<Vec<FailedStart>, String> {
    let mut why = "it does not answer".to_owned();
    let asking = async {
        loop {
            let answer = ask(health).await.unwrap_or_default();
            match answer.split_once("\r\n\r\n") {
                Some((head, _)) if head.split(' ').nth(1) == Some("200") => match doubt(node, &views(&nodes).await) {
                    Some(doubt) => why = doubt,
                    None => return,
                },
                Some((_, body)) => why = body.trim().to_owned(),
                None => {}
            }
            sleep(PAUSE).await;
        }
    };
    timeout(LIMIT, asking).await.map_err(|_| why)?;
    let tree = async { Admin::at(nodes[node].clone()).await?.tree().await };
    // A node that has ended meanwhile is reported as such.
    Ok(tree.await.map(|tree| failed_starts(&tree, nodes.len())).unwrap_or_default())
}

/// Returns a module that can't start for each of the first `nodes` that has one.
fn failed_starts(tree: &TreeResponse, nodes: usize) -> Vec<FailedStart> {
    let has_failed = |module: &&SupervisedModule| module.failed_starts > 0 && module.state != "serving";
    let of_node = |node| {
        let modules = &tree.nodes.iter().find(|known| known.name == name(node))?.modules;
        let module = modules.iter().find(has_failed)?;
        Some(FailedStart { node, module: module.name.clone() })
    };
    (0..nodes).filter_map(of_node).collect()
}

/// Returns each node's view of the cluster. A node that is down has none.
async fn views(nodes: &[Target]) -> Vec<Option<Cluster>> {
    let view = async |node: &Target| Admin::at(node.clone()).await?.cluster().await;
    join_all(nodes.iter().map(async |node| timeout(VIEW_LIMIT, view(node)).await.ok()?.ok())).await
}

/// Returns the reason why a node is no full member yet. Gossip needs some heartbeats until it counts a new process as alive.
fn doubt(node: usize, views: &[Option<Cluster>]) -> Option<String> {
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
    let mut answer = String::new();
    stream.take(MAX_ANSWER).read_to_string(&mut answer).await?;
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::{ClusterNode, SupervisedNode};

    use super::*;

    fn view(states: [&str; 3]) -> Option<Cluster> {
        let node = |index| ClusterNode { name: name(index), state: states[index].into(), ..ClusterNode::default() };
        Some(Cluster { nodes: (0..3).map(node).collect(), ..Cluster::default() })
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
        assert_eq!(failed_starts(&tree, 4), [FailedStart { node: 1, module: "cart".into() }]);
    }

    #[test]
    fn node_counts_once_it_and_all_running_nodes_see_each_other() {
        let whole = || view(["ready", "ready", "dead"]);
        assert_eq!(doubt(1, &[whole(), whole(), None]), None, "node-3 is down");
        let unseen = [view(["ready", "dead", "dead"]), whole(), None];
        assert_eq!(doubt(1, &unseen).unwrap(), "node-1 lists node-2 as dead");
        let blind = [whole(), view(["dead", "ready", "dead"]), None];
        assert_eq!(doubt(1, &blind).unwrap(), "node-2 lists node-1 as dead");
    }
}

//! Reads and changes the shards and deliveries of a module through the admin API.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    clippy::unwrap_used,
    reason = "the tests explain the fixture"
)]

use outpost_proto::admin::v1::{
    Backlog, ChangeDeliveriesRequest, Cluster, ClusterModule, DeliveriesRequest, DeliveriesResponse, DeliveryFilter,
    MethodBacklog, SplitRequest, TreeRequest, change_deliveries_request::Action,
};
use outpost_testkit::until;
use tonic::Status;

use crate::cluster::{TestCluster, module};

/// Waits until the first page of a module's deliveries satisfies `fact`.
pub async fn wait_for_deliveries(
    cluster: &TestCluster,
    module: &str,
    fact: impl Fn(&DeliveriesResponse) -> bool,
) -> DeliveriesResponse {
    until("a list of deliveries", async || {
        let request = DeliveriesRequest { module: module.to_owned(), limit: 9, ..DeliveriesRequest::default() };
        let list = cluster.any_admin().deliveries(request).await.unwrap().into_inner();
        if list.problems.is_empty() && fact(&list) { Ok(list) } else { Err(format!("{list:?}")) }
    })
    .await
}

/// Retries or discards a module's deliveries, and returns how many were affected.
pub async fn change_deliveries(cluster: &TestCluster, module: &str, action: Action, filter: DeliveryFilter) -> u64 {
    let request = ChangeDeliveriesRequest {
        module: module.to_owned(),
        filter: Some(filter),
        action: action.into(),
        ..ChangeDeliveriesRequest::default()
    };
    let response = cluster.any_admin().change_deliveries(request).await.unwrap().into_inner();
    assert_eq!(response.problems, [""; 0]);
    response.count
}

/// Waits until every node reports that all of the module's shards are serving and `fact` holds.
pub async fn wait_serving(cluster: &TestCluster, name: &str, fact: impl Fn(&ClusterModule) -> bool) -> ClusterModule {
    let mut seen = ClusterModule::default();
    for node in cluster.node_names() {
        let look = |view: &_| {
            module(view, name).cloned().and_then(|it| {
                if it.state == "serving" && fact(&it) { Ok(it) } else { Err(format!("{} {:?}", it.state, shares(&it))) }
            })
        };
        seen = cluster.wait_until_at(&node, "all shards to be serving", look).await;
    }
    seen
}

/// Returns the number of shards on each host.
pub fn shares(module: &ClusterModule) -> Vec<usize> {
    module.hosts.iter().map(|host| module.shards_on(&host.node).count()).collect()
}

/// Waits until the cluster status reports a problem containing `part` for the given module.
pub async fn shown_for(cluster: &TestCluster, name: &str, part: &str) {
    cluster
        .wait_until(part, |view| {
            let troubles = module(view, name)?.runtime_problems.join("\n");
            if troubles.contains(part) { Ok(()) } else { Err(troubles) }
        })
        .await;
}

pub async fn split(cluster: &TestCluster, module: &str, into: u32) -> Result<Vec<String>, Status> {
    let request = SplitRequest { module: module.to_owned(), into, author: String::new() };
    Ok(cluster.any_admin().split(request).await?.into_inner().shards)
}

/// Waits until `outpost status` shows a line that contains `part`.
pub async fn status_line(cluster: &TestCluster, part: &str) {
    status_line_at(cluster, &cluster.node_names()[0], part).await;
}

/// Like [`status_line`], but asks the given node.
pub async fn status_line_at(cluster: &TestCluster, node: &str, part: &str) {
    let is_shown = |view: &Cluster| {
        if view.problems.iter().any(|line| line.contains(part)) { Ok(()) } else { Err(view.problems.join("\n")) }
    };
    cluster.wait_until_at(node, part, is_shown).await;
}

/// Returns the cluster's backlog of calls and jobs for a module.
pub async fn backlog(cluster: &TestCluster, receiver: &str) -> Backlog {
    let tree = cluster.any_admin().tree(TreeRequest::default()).await.unwrap().into_inner();
    let modules = tree.nodes.into_iter().flat_map(|node| node.modules);
    let parts = modules.flat_map(|module| module.backlogs).filter(|it| it.target == receiver);
    Backlog::merged(parts.map(|part| Backlog { kind: String::new(), ..part }).collect()).pop().unwrap_or_default()
}

/// Moves a module or a shard to `node`, unless it is already there.
pub async fn place(cluster: &TestCluster, module: &str, node: &str) {
    if cluster.host_of(module).await != node {
        cluster.move_module(module, node).await;
    }
}

/// Waits until the backlog of one of a module's methods satisfies `fact`, and returns it.
pub async fn wait_for_method(
    cluster: &TestCluster,
    module: &str,
    method: &str,
    fact: impl Fn(&MethodBacklog) -> bool,
) -> MethodBacklog {
    until(&format!("the backlog of `{method}`"), async || {
        let backlog = backlog(cluster, module).await;
        let found = backlog.methods.iter().find(|it| it.method == method && fact(it));
        found.cloned().ok_or_else(|| format!("{backlog:?}"))
    })
    .await
}

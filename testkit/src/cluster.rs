//! Controls a running test cluster: its modules, its nodes and its network.

use std::{cmp::Reverse, collections::BTreeMap, fmt, path::Path};

use outpost::{App, Handle, Node, StopReport};
use outpost_proto::external::TARGET;
use tempfile::TempDir;
use tokio::time::{Instant, timeout_at};
use tonic::{Status, transport::Channel};

use crate::{
    Port, Setup, TestStore,
    admin::{
        ApplyRequest, Changed, Cluster, ClusterModule, Document, EventsRequest, MoveRequest, PlanRequest, WatchRequest,
        admin_client::AdminClient,
    },
    connection,
    network::Network,
    view::{self, serves, shown},
    wait::{LIMIT, until},
};

/// A running cluster. Dropping this value ends all nodes, and deletes their data.
///
/// Each method that takes the name of a node panics if that node does not run. Each wait panics after 30 seconds, with its
/// reason and the last view of the cluster.
pub struct TestCluster {
    pub(crate) app: Box<dyn Fn(&str) -> App + Send + Sync>,
    pub(crate) setup: Setup,
    pub(crate) nodes: BTreeMap<String, RunningNode>,
    /// The nodes that a view may still show as hosts.
    pub(crate) killed: Vec<String>,
    pub(crate) network: Option<Network>,
    pub(crate) ports: Vec<Port>,
    pub(crate) store: TestStore,
    pub(crate) dir: TempDir,
    /// The milliseconds by which the clock was turned ahead.
    pub(crate) turned: tokio::sync::watch::Sender<u64>,
}

pub(crate) struct RunningNode {
    pub(crate) node: Node,
    pub(crate) admin: AdminClient<Channel>,
}

impl fmt::Debug for TestCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestCluster").field("nodes", &self.node_names()).finish_non_exhaustive()
    }
}

/// Calls.
impl TestCluster {
    /// Returns a handle on a node. Its calls begin at that node, and reach the module wherever it is.
    ///
    /// # Panics
    /// When no module serves the handle's service.
    #[must_use]
    pub fn handle<H: Handle>(&self, node: &str) -> H {
        self.node(node).handle().unwrap_or_else(|error| panic!("{error}"))
    }

    /// Returns a connection to a node's ingress, for a stock tonic client.
    #[must_use]
    pub fn client(&self, node: &str) -> Channel {
        connection(self.node(node).ingress_address())
    }

    /// Returns a client of a node's admin API.
    #[must_use]
    pub fn admin(&self, node: &str) -> AdminClient<Channel> {
        self.running(node).admin.clone()
    }

    /// Returns a client of the admin API, at the node that reaches most others.
    #[must_use]
    pub fn any_admin(&self) -> AdminClient<Channel> {
        self.admin(self.observer())
    }
}

/// Nodes and their network.
impl TestCluster {
    /// Returns the names of the running nodes.
    #[must_use]
    pub fn node_names(&self) -> Vec<String> {
        self.nodes.keys().cloned().collect()
    }

    /// Returns a node.
    #[must_use]
    pub fn node(&self, name: &str) -> &Node {
        &self.running(name).node
    }

    /// Returns the temporary folder of the cluster.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the way from all nodes to their store.
    #[must_use]
    pub fn store(&self) -> &TestStore {
        &self.store
    }

    /// Stops a node as SIGTERM does: the node hands its modules over, and lets calls finish.
    pub async fn stop(&mut self, node: &str) -> StopReport {
        self.take_node(node).stop().await
    }

    /// Ends a node as a crash does. [`Self::restart`] brings it back.
    pub fn kill(&mut self, node: &str) {
        drop(self.take_node(node));
        self.killed.push(node.to_owned());
    }

    /// Removes a node from this value, for a test that ends the node by itself.
    pub fn take_node(&mut self, node: &str) -> Node {
        self.running(node);
        self.nodes.remove(node).expect("it runs").node
    }

    /// Cuts the network between two nodes, in both directions. The test still reaches both nodes.
    pub fn partition(&self, a: &str, b: &str) {
        assert!(!std::ptr::eq(self.running(a), self.running(b)), "a cut needs two nodes, and got {a} twice");
        self.network.as_ref().expect("a cut needs a setup with relays").cut(a, b);
    }

    /// Cuts the network between a node and each other running node.
    pub fn isolate(&self, node: &str) {
        for other in self.nodes.keys().filter(|other| *other != node) {
            self.partition(node, other);
        }
    }

    /// Ends all cuts.
    pub fn heal(&self) {
        if let Some(network) = &self.network {
            network.heal();
        }
    }

    fn running(&self, name: &str) -> &RunningNode {
        self.nodes.get(name).unwrap_or_else(|| panic!("{name} does not run; the nodes are {:?}", self.node_names()))
    }

    /// Returns the running nodes that a node reaches, and the node itself.
    fn peers<'a>(&'a self, node: &'a str) -> impl Iterator<Item = &'a String> {
        self.nodes.keys().filter(move |other| !self.is_cut(node, other))
    }

    fn is_cut(&self, a: &str, b: &str) -> bool {
        self.network.as_ref().is_some_and(|network| network.is_cut(a, b))
    }

    /// Returns the first of the nodes that reach most others. Its view is that of the majority.
    pub(crate) fn observer(&self) -> &str {
        self.nodes.keys().min_by_key(|node| Reverse(self.peers(node).count())).expect("no node runs")
    }
}

/// Modules.
impl TestCluster {
    /// Moves a module, one shard, or all shards of a module. Waits until the node serves it, and returns the new epoch.
    ///
    /// The target `"external"` takes the module out of the program, to the address in `external.MODULE.address`.
    ///
    /// # Panics
    /// When the move is refused or given up. The message has the reason.
    pub async fn move_module(&self, module: &str, to: &str) -> u64 {
        if to != TARGET {
            self.running(to);
        }
        self.wait_until(&format!("{module} to be at rest"), |view| at_rest(view, module).map(drop)).await;
        // A node that has just started is refused for a moment, and so is a shard that moves for another reason.
        let begin = async || self.start_move(module, to).await.map_err(|status| status.message().to_owned());
        let index = until(&format!("the move of {module} to {to} to begin"), begin).await.index;
        let has_ended = |view: &Cluster| match at_rest(view, module)? {
            _ if view.index < index => Err(format!("the view lacks entry {index}")),
            ended if ended.kind == "replicated" => Err("it is not exclusive yet".to_owned()),
            ended => Ok(ended.clone()),
        };
        let ended = self.wait_until(&format!("the move of {module} to {to} to end"), has_ended).await;
        let is_there = if to == TARGET { ended.kind == TARGET } else { ended.hosts.iter().any(|host| host.node == to) };
        assert!(is_there, "{module} has not moved to {to}: {:#?}", self.events(module).await);
        ended.epoch
    }

    /// Requests a move, and does not wait for its end.
    ///
    /// # Errors
    /// Errors of the admin API.
    pub async fn start_move(&self, module: &str, to: &str) -> Result<Changed, Status> {
        let request = MoveRequest { module: module.to_owned(), node: to.to_owned(), ..MoveRequest::default() };
        self.any_admin().r#move(request).await.map(tonic::Response::into_inner)
    }

    /// Waits until one node serves a module, and the other nodes know it. Returns that node. After a kill or a cut, this
    /// method waits for the take-over.
    pub async fn host_of(&self, module: &str) -> String {
        let host = self.hosts_of(module, 1).await.remove(0);
        for node in self.peers(self.observer()) {
            let is_known = |view: &Cluster| match serves(view, module, 1)? {
                hosts if hosts == [host.as_str()] => Ok(()),
                hosts => Err(format!("{module} is on {hosts:?}")),
            };
            self.wait_until_at(node, &format!("each node to see {module} on {host}"), is_known).await;
        }
        host
    }

    /// Waits until `count` nodes serve a module. Returns these nodes.
    pub async fn hosts_of(&self, module: &str, count: usize) -> Vec<String> {
        let is_lost = |host: &String| self.killed.contains(host) || self.is_cut(self.observer(), host);
        let are_served = |view: &Cluster| match serves(view, module, count)? {
            hosts if hosts.iter().any(is_lost) => Err(format!("{module} is still on {hosts:?}")),
            hosts => Ok(hosts),
        };
        self.wait_until(&format!("{module} to have {count} serving hosts"), are_served).await
    }

    /// Returns a node that does not host a module.
    ///
    /// # Panics
    /// When the host is the only node.
    pub async fn node_without(&self, module: &str) -> String {
        let host = self.host_of(module).await;
        self.node_names().into_iter().find(|name| *name != host).unwrap_or_else(|| panic!("only {host} runs"))
    }

    /// Applies a placement document in TOML, and waits until the cluster has made each change that follows from it.
    ///
    /// # Panics
    /// When the document is refused. The message has its faults.
    pub async fn apply(&self, text: &str) {
        self.try_apply(text).await.unwrap_or_else(|status| panic!("the placement is refused: {}", status.message()));
        let is_carried_out = async || {
            let plan = self.any_admin().plan(PlanRequest { document: Some(document(text)) }).await;
            let changes = plan.map_err(|status| status.to_string())?.into_inner().changes;
            changes.is_empty().then_some(()).ok_or_else(|| format!("{changes:?} are left"))
        };
        until("the placement to be carried out", is_carried_out).await;
        let none_moves = |view: &Cluster| match view.modules.iter().find(|module| !module.moving_to.is_empty()) {
            Some(module) => Err(format!("{} is on its way to {}", module.name, module.moving_to)),
            None => Ok(()),
        };
        self.wait_until("the moves of the placement to end", none_moves).await;
    }

    /// Applies a placement document, and does not wait for its changes.
    ///
    /// # Errors
    /// Errors of the admin API.
    pub async fn try_apply(&self, text: &str) -> Result<Changed, Status> {
        let request =
            ApplyRequest { document: Some(document(text)), author: "tester".to_owned(), ..ApplyRequest::default() };
        self.any_admin().apply(request).await.map(tonic::Response::into_inner)
    }

    /// Returns the events of a module, as pairs of kind and text.
    ///
    /// # Panics
    /// When the node does not answer.
    pub async fn events(&self, module: &str) -> Vec<(String, String)> {
        let mut stream = self.any_admin().events(EventsRequest::default()).await.expect("events").into_inner();
        let mut events = Vec::new();
        while let Some(event) = stream.message().await.expect("events") {
            if event.module == module {
                events.push((event.kind, event.text));
            }
        }
        events
    }
}

/// Waits.
impl TestCluster {
    /// Waits until the majority's view of the cluster satisfies `check`. The error of `check` says what is missing.
    pub async fn wait_until<T>(&self, reason: &str, check: impl Fn(&Cluster) -> Result<T, String>) -> T {
        self.wait_until_at(self.observer(), reason, check).await
    }

    /// Waits until the view of this node satisfies `check`.
    ///
    /// # Panics
    /// After 30 seconds. The message has the reason and the last view.
    pub async fn wait_until_at<T>(&self, node: &str, reason: &str, check: impl Fn(&Cluster) -> Result<T, String>) -> T {
        let given_up_at = Instant::now() + LIMIT;
        let mut views = self.admin(node).watch(WatchRequest {}).await.expect("the node is watched").into_inner();
        let mut last = "no view came".to_owned();
        loop {
            match timeout_at(given_up_at, views.message()).await {
                Ok(Ok(Some(view))) => match check(&view) {
                    Ok(found) => return found,
                    Err(missing) => last = format!("{missing}\n{}", shown(&view)),
                },
                Ok(end) => panic!("waited for {reason} at {node}; its view ended: {end:?}; last seen: {last}"),
                Err(_) => panic!("waited for {reason} at {node}; last seen: {last}"),
            }
        }
    }

    /// Returns the current view of a node.
    pub async fn view_at(&self, node: &str) -> Cluster {
        self.wait_until_at(node, "a view", |view| Ok(view.clone())).await
    }
}

fn document(text: &str) -> Document {
    Document { text: text.to_owned(), format: "toml".to_owned(), name: "test.toml".to_owned() }
}

/// Returns a module that serves, while no part of it moves.
fn at_rest<'a>(view: &'a Cluster, name: &str) -> Result<&'a ClusterModule, String> {
    match view::module(view, name)? {
        module if matches!(&*module.state, "serving" | "impaired") && module.active_move.is_none() => Ok(module),
        module => Err(format!("{name} is {}", module.state)),
    }
}

//! Methods for controlling the modules, nodes and network of a running test cluster.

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
    view::{self, format_view, serving_hosts},
    wait::{WAIT_TIMEOUT, until},
};

/// A running test cluster, created by [`Setup::start`].
///
/// Dropping the cluster terminates all of its nodes and deletes their data.
///
/// # Panics
/// Methods that take a node name panic if that node is not running. Methods that wait for a condition panic after 30
/// seconds, with a message that includes the condition and the last observed cluster state.
pub struct TestCluster {
    pub(crate) app: Box<dyn Fn(&str) -> App + Send + Sync>,
    pub(crate) setup: Setup,
    pub(crate) nodes: BTreeMap<String, RunningNode>,
    /// Nodes that were killed but may still appear as hosts in the cluster view.
    pub(crate) killed: Vec<String>,
    pub(crate) network: Option<Network>,
    pub(crate) ports: Vec<Port>,
    pub(crate) store: TestStore,
    pub(crate) dir: TempDir,
    #[cfg(feature = "sqlx")]
    pub(crate) database: Option<crate::database::TestDatabase>,
    /// Number of milliseconds by which the cluster clock has been advanced.
    pub(crate) clock_offset_ms: tokio::sync::watch::Sender<u64>,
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

/// Methods for making calls.
impl TestCluster {
    /// Returns a service handle whose calls originate on `node` and are routed to wherever the module is running.
    ///
    /// # Panics
    /// Panics if no module provides the handle's service.
    #[must_use]
    pub fn handle<H: Handle>(&self, node: &str) -> H {
        self.node(node).handle().unwrap_or_else(|error| panic!("{error}"))
    }

    /// Returns a channel to a node's ingress, for use with a regular tonic client.
    #[must_use]
    pub fn client(&self, node: &str) -> Channel {
        connection(self.node(node).ingress_address())
    }

    /// Returns a client for a node's admin API.
    #[must_use]
    pub fn admin(&self, node: &str) -> AdminClient<Channel> {
        self.running(node).admin.clone()
    }

    /// Returns an admin API client connected to a node in the largest network partition.
    #[must_use]
    pub fn any_admin(&self) -> AdminClient<Channel> {
        self.admin(self.observer())
    }
}

/// Methods for managing nodes and the network.
impl TestCluster {
    /// Returns the names of the running nodes.
    #[must_use]
    pub fn node_names(&self) -> Vec<String> {
        self.nodes.keys().cloned().collect()
    }

    /// Returns the node with the given name.
    #[must_use]
    pub fn node(&self, name: &str) -> &Node {
        &self.running(name).node
    }

    /// Returns the path of the cluster's temporary directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the cluster's store, which can be used to inject faults.
    #[must_use]
    pub fn store(&self) -> &TestStore {
        &self.store
    }

    /// Shuts down a node gracefully, as if it had received SIGTERM. The node hands off its modules and lets in-flight
    /// calls finish.
    pub async fn stop(&mut self, node: &str) -> StopReport {
        self.take_node(node).stop().await
    }

    /// Terminates a node abruptly to simulate a crash. Use [`Self::restart`] to start it again.
    pub fn kill(&mut self, node: &str) {
        drop(self.take_node(node));
        self.killed.push(node.to_owned());
    }

    /// Takes ownership of a running node, so that the test can shut it down manually.
    pub fn take_node(&mut self, node: &str) -> Node {
        // Called for its panic message, which lists the running nodes.
        self.running(node);
        self.nodes.remove(node).expect("checked above that the node is running").node
    }

    /// Partitions two nodes from each other in both directions. Both can still reach the store, and the test
    /// can still reach both.
    pub fn partition(&self, a: &str, b: &str) {
        assert!(!std::ptr::eq(self.running(a), self.running(b)), "cannot partition node `{a}` from itself");
        self.network
            .as_ref()
            .expect("cannot partition a cluster that was set up with `without_relays`")
            .partition(a, b);
    }

    /// Partitions a node from all other running nodes.
    pub fn isolate(&self, node: &str) {
        for other in self.nodes.keys().filter(|other| *other != node) {
            self.partition(node, other);
        }
    }

    /// Heals all network partitions.
    pub fn heal(&self) {
        if let Some(network) = &self.network {
            network.heal();
        }
    }

    fn running(&self, name: &str) -> &RunningNode {
        self.nodes
            .get(name)
            .unwrap_or_else(|| panic!("node `{name}` is not running (running nodes: {:?})", self.node_names()))
    }

    /// Returns the running nodes that are reachable from `node`, including `node` itself.
    pub(crate) fn peers<'a>(&'a self, node: &'a str) -> impl Iterator<Item = &'a String> {
        self.nodes.keys().filter(move |other| !self.is_partitioned(node, other))
    }

    fn is_partitioned(&self, a: &str, b: &str) -> bool {
        self.network.as_ref().is_some_and(|network| network.is_partitioned(a, b))
    }

    /// Returns the node that can reach the most peers, preferring the first on a tie. During a partition, this node's
    /// view represents the majority side.
    pub(crate) fn observer(&self) -> &str {
        self.nodes
            .keys()
            .min_by_key(|node| Reverse(self.peers(node).count()))
            .expect("at least one node must be running")
    }
}

/// Methods for placing and inspecting modules.
impl TestCluster {
    /// Moves a module to the node `to`, waits until that node is serving it, and returns the new epoch.
    ///
    /// `module` can also be the name of a single shard. If it is a sharded module, all of its shards are moved.
    ///
    /// If `to` is `"external"`, calls are redirected to the external service configured in `external.MODULE.address`.
    ///
    /// # Panics
    /// Panics if the module is unknown, or if the move is rejected or aborted. The panic message includes the reason.
    pub async fn move_module(&self, module: &str, to: &str) -> u64 {
        if to != TARGET {
            self.running(to);
        }
        // A shard may not exist until a split finishes, so only check the name of its module.
        let name = module.split_once('/').map_or(module, |(name, _)| name);
        let mut current = self.view_at(self.observer()).await;
        if current.module(name).is_none() && to != TARGET {
            // The observer may not have learned about the modules of a node that has just joined.
            current = self.view_at(to).await;
        }
        let known: Vec<&str> = current.modules.iter().map(|it| it.name.as_str()).collect();
        assert!(
            known.is_empty() || known.contains(&name),
            "module `{name}` not found (available modules: {})",
            known.join(", ")
        );
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let ended = self.attempt_move(module, to).await;
            let is_there =
                if to == TARGET { ended.kind == TARGET } else { ended.hosts.iter().any(|host| host.node == to) };
            if is_there {
                return ended.epoch;
            }
            // The node that accepts a move can notice that the target has recovered before the scheduler does.
            let events = self.events(module).await;
            let is_too_early = events.last().is_some_and(|(_, text)| text.ends_with("node is not responding"));
            assert!(
                is_too_early && Instant::now() < deadline,
                "failed to move `{module}` to `{to}`; events: {events:#?}"
            );
        }
    }

    /// Starts a move, and returns the module once the move has finished or has been aborted.
    async fn attempt_move(&self, module: &str, to: &str) -> ClusterModule {
        self.wait_until(&format!("`{module}` to be serving with no move in progress"), |view| {
            stable_module(view, module).map(drop)
        })
        .await;
        // Retry, because the move is briefly rejected if the target has only just started or if a shard is already
        // moving for another reason.
        let begin = async || self.start_move(module, to).await.map_err(|status| status.message().to_owned());
        let index = until(&format!("the move of `{module}` to `{to}` to start"), begin).await.index;
        let has_ended = |view: &Cluster| match stable_module(view, module)? {
            // An older view could show the module as stable only because the move has not started there yet.
            _ if view.index < index => Err(format!("log entry {index} has not been applied yet")),
            ended if ended.kind == "replicated" => Err("the module is still replicated".to_owned()),
            ended => Ok(ended.clone()),
        };
        self.wait_until(&format!("the move of `{module}` to `{to}` to finish"), has_ended).await
    }

    /// Starts a move without waiting for it to finish.
    ///
    /// # Errors
    /// Returns an error if the admin API rejects the request.
    pub async fn start_move(&self, module: &str, to: &str) -> Result<Changed, Status> {
        let request = MoveRequest { module: module.to_owned(), node: to.to_owned(), ..MoveRequest::default() };
        self.any_admin().r#move(request).await.map(tonic::Response::into_inner)
    }

    /// Waits until a module is served by exactly one node and all reachable nodes agree on it, then returns that node's
    /// name.
    ///
    /// If the previous host was killed or partitioned away, this waits for the failover to complete.
    pub async fn host_of(&self, module: &str) -> String {
        let host = self.hosts_of(module, 1).await.remove(0);
        for node in self.peers(self.observer()) {
            let is_known = |view: &Cluster| match serving_hosts(view, module, 1)? {
                hosts if hosts == [host.as_str()] => Ok(()),
                hosts => Err(format!("`{module}` is hosted on {hosts:?}")),
            };
            self.wait_until_at(node, &format!("all nodes to see `{module}` on `{host}`"), is_known).await;
        }
        host
    }

    /// Waits until a module is served by exactly `count` nodes, and returns their names.
    pub async fn hosts_of(&self, module: &str, count: usize) -> Vec<String> {
        let is_lost = |host: &String| self.killed.contains(host) || self.is_partitioned(self.observer(), host);
        let are_served = |view: &Cluster| match serving_hosts(view, module, count)? {
            hosts if hosts.iter().any(is_lost) => Err(format!("`{module}` is still hosted on {hosts:?}")),
            hosts => Ok(hosts),
        };
        self.wait_until(&format!("`{module}` to have {count} serving hosts"), are_served).await
    }

    /// Returns the name of a node that does not host `module`.
    ///
    /// # Panics
    /// Panics if the module's host is the only running node.
    pub async fn node_without(&self, module: &str) -> String {
        let host = self.host_of(module).await;
        self.node_names()
            .into_iter()
            .find(|name| *name != host)
            .unwrap_or_else(|| panic!("`{host}` is the only running node"))
    }

    /// Applies a TOML placement document and waits until all resulting changes have completed.
    ///
    /// # Panics
    /// Panics if the document is rejected. The panic message lists the errors.
    pub async fn apply(&self, text: &str) {
        self.try_apply(text).await.unwrap_or_else(|status| panic!("failed to apply placement: {}", status.message()));
        let is_applied = async || {
            let plan = self.any_admin().plan(PlanRequest { document: Some(document(text)) }).await;
            let changes = plan.map_err(|status| status.to_string())?.into_inner().changes;
            changes.is_empty().then_some(()).ok_or_else(|| format!("pending changes: {changes:?}"))
        };
        until("the placement to take effect", is_applied).await;
        let no_moves_pending = |view: &Cluster| match view.modules.iter().find(|module| !module.moving_to.is_empty()) {
            Some(module) => Err(format!("`{}` is moving to `{}`", module.name, module.moving_to)),
            None => Ok(()),
        };
        self.wait_until("all moves to finish", no_moves_pending).await;
    }

    /// Applies a TOML placement document without waiting for the resulting changes.
    ///
    /// # Errors
    /// Returns an error if the admin API rejects the document.
    pub async fn try_apply(&self, text: &str) -> Result<Changed, Status> {
        let request =
            ApplyRequest { document: Some(document(text)), author: "tester".to_owned(), ..ApplyRequest::default() };
        self.any_admin().apply(request).await.map(tonic::Response::into_inner)
    }

    /// Returns the cluster log events for a module, as `(kind, text)` pairs.
    ///
    /// # Panics
    /// Panics if the admin API request fails.
    pub async fn events(&self, module: &str) -> Vec<(String, String)> {
        let mut stream = self
            .any_admin()
            .events(EventsRequest::default())
            .await
            .expect("failed to request cluster events")
            .into_inner();
        let mut events = Vec::new();
        while let Some(event) = stream.message().await.expect("failed to read cluster events") {
            if event.module == module {
                events.push((event.kind, event.text));
            }
        }
        events
    }
}

/// Methods for waiting on the cluster state.
impl TestCluster {
    /// Waits until `check` succeeds for the cluster view seen by the majority of nodes, and returns its result.
    ///
    /// `reason` describes the expected condition, and an error from `check` should describe what is still missing. Both
    /// are included in the panic message if the wait times out.
    pub async fn wait_until<T>(&self, reason: &str, check: impl Fn(&Cluster) -> Result<T, String>) -> T {
        self.wait_until_at(self.observer(), reason, check).await
    }

    /// Waits until `check` succeeds for the given node's view of the cluster, and returns its result.
    ///
    /// # Panics
    /// Panics after 30 seconds. The panic message includes `reason` and the last observed view.
    pub async fn wait_until_at<T>(&self, node: &str, reason: &str, check: impl Fn(&Cluster) -> Result<T, String>) -> T {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let mut views =
            self.admin(node).watch(WatchRequest {}).await.expect("failed to watch the cluster").into_inner();
        let mut last = "no view received".to_owned();
        loop {
            match timeout_at(deadline, views.message()).await {
                Ok(Ok(Some(view))) => match check(&view) {
                    Ok(found) => return found,
                    Err(missing) => last = format!("{missing}\n{}", format_view(&view)),
                },
                Ok(end) => {
                    panic!("watch stream on `{node}` closed while waiting for {reason}: {end:?}; last state: {last}")
                }
                Err(_) => panic!("timed out waiting for {reason} (on node `{node}`); last state: {last}"),
            }
        }
    }

    /// Returns a node's current view of the cluster.
    pub async fn view_at(&self, node: &str) -> Cluster {
        self.wait_until_at(node, "a cluster view", |view| Ok(view.clone())).await
    }
}

fn document(text: &str) -> Document {
    Document { text: text.to_owned(), format: "toml".to_owned(), name: "test.toml".to_owned() }
}

/// Returns the module if it is serving and neither it nor any of its shards is moving.
fn stable_module<'a>(view: &'a Cluster, name: &str) -> Result<&'a ClusterModule, String> {
    match view::module(view, name)? {
        module if matches!(&*module.state, "serving" | "impaired") && module.active_move.is_none() => Ok(module),
        module => Err(format!("`{name}` is {}", module.state)),
    }
}

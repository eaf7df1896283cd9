//! Starts and controls nodes as separate processes.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader},
    net::SocketAddr,
    path::Path,
    process::{Command, ExitStatus, Stdio},
    sync::Arc,
    time::Duration,
};

use outpost_proto::admin::v1::{
    ApplyRequest, Cluster, ClusterModule, Document, MoveRequest, TreeRequest, WatchRequest, admin_client::AdminClient,
};
use outpost_tests::{
    authority::{self, Authority, Kind},
    measure::{Process, connect, connect_tls},
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};
use tonic::transport::Channel;

use crate::plan::{ECHO, MODULE};

/// Timeout for every wait in this module. A normal run never comes close to it.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);

/// A node running in a child process.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) process: Process,
    pub(crate) ingress: SocketAddr,
    pub(crate) admin: AdminClient<Channel>,
    /// Time from process start until the node reported that it was serving.
    pub(crate) took: Duration,
}

impl Node {
    pub(crate) fn pid(&self) -> u32 {
        self.process.0.id()
    }

    /// Returns the ID that this node's module includes in every response.
    pub(crate) fn number(&self) -> i64 {
        i64::from(self.pid())
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_child(&self.process.0);
        kill_process(pid, signal).expect("failed to signal node");
    }

    /// Waits for the process to exit.
    pub(crate) async fn ended(mut self) -> ExitStatus {
        let started_at = Instant::now();
        loop {
            if let Some(status) = self.process.0.try_wait().expect("failed to get exit status") {
                return status;
            }
            assert!(started_at.elapsed() < LIMIT, "timed out waiting for the node to exit");
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits until this node's view of the cluster matches the predicate, and returns that view.
    pub(crate) async fn until(&self, reason: &str, predicate: impl FnMut(&Cluster) -> bool) -> Cluster {
        until(&self.admin, reason, predicate).await
    }

    /// Moves the module to `node` and returns how long it took for the move to show up in this node's view.
    pub(crate) async fn move_to(&self, node: &str) -> Duration {
        let mut views =
            self.admin.clone().watch(WatchRequest {}).await.expect("failed to watch the cluster").into_inner();
        let request = MoveRequest { module: MODULE.to_owned(), node: node.to_owned(), ..MoveRequest::default() };
        let mut attempts = 0;
        let mut started_at;
        loop {
            started_at = Instant::now();
            match self.admin.clone().r#move(request.clone()).await {
                Ok(_) => break,
                // A move is rejected until the previous one has completed, so retry.
                Err(status) if attempts > 100 => panic!("failed to move the module to {node}: {status}"),
                Err(_) => sleep(Duration::from_millis(20)).await,
            }
            attempts += 1;
        }
        let moved = async {
            while let Some(view) = views.message().await.expect("failed to watch the cluster") {
                if module(&view).is_some_and(|module| is_served_by(module, node)) {
                    return started_at.elapsed();
                }
            }
            panic!("the watch stream closed before the move completed");
        };
        timeout(LIMIT, moved).await.unwrap_or_else(|_| panic!("timed out waiting for the move to {node}"))
    }
}

/// Waits until a node's view of the cluster matches the predicate, and returns that view.
pub(crate) async fn until(
    admin: &AdminClient<Channel>,
    reason: &str,
    mut predicate: impl FnMut(&Cluster) -> bool,
) -> Cluster {
    let mut last = None;
    let looking = async {
        let mut views = admin.clone().watch(WatchRequest {}).await.expect("failed to watch the cluster").into_inner();
        while let Some(view) = views.message().await.expect("failed to watch the cluster") {
            if predicate(&view) {
                return Some(view);
            }
            last = Some(view);
        }
        None
    };
    let found = timeout(LIMIT, looking).await.ok().flatten();
    found.unwrap_or_else(|| panic!("timed out waiting for {reason}; last view: {last:#?}"))
}

/// Returns the module under test.
pub(crate) fn module(view: &Cluster) -> Option<&ClusterModule> {
    view.modules.iter().find(|module| module.name == MODULE)
}

/// Returns `true` if `node` is the module's only host and no move is in progress.
pub(crate) fn is_served_by(module: &ClusterModule, node: &str) -> bool {
    module.state == "serving"
        && module.moving_to.is_empty()
        && matches!(&*module.hosts, [host] if host.node == node && host.state == "serving")
}

/// Returns the URL of a SQLite store in `dir`. Nodes that share it form a cluster.
pub(crate) fn store_in(dir: &Path) -> String {
    format!("sqlite:{}/store.db", dir.display())
}

/// Returns the number of ready nodes.
pub(crate) fn ready(view: &Cluster) -> usize {
    view.nodes.iter().filter(|node| node.state == "ready").count()
}

/// A cluster of child processes, starting with `node-1`. The processes are killed when this value is dropped.
#[derive(Debug)]
pub(crate) struct Nodes {
    nodes: BTreeMap<String, Node>,
    /// Settings applied to every node.
    settings: Vec<String>,
    authority: Option<Arc<Authority>>,
    dir: TempDir,
}

impl Nodes {
    /// Starts `count` nodes and waits until they all see each other and the module is serving.
    pub(crate) async fn start(count: usize, settings: &[&str]) -> Self {
        Self::start_with_ca(None, count, settings).await
    }

    /// Like [`Self::start`], but if a CA is given, it issues the node certificates and clients connect over TLS.
    pub(crate) async fn start_with_ca(authority: Option<Arc<Authority>>, count: usize, settings: &[&str]) -> Self {
        let dir = tempfile::Builder::new().prefix("cluster-").tempdir().expect("failed to create temporary directory");
        let settings = settings.iter().map(ToString::to_string).collect();
        let mut this = Self { nodes: BTreeMap::new(), settings, authority, dir };
        for number in 1..=count {
            this.add(&format!("node-{number}"), &[]).await;
        }
        for node in this.nodes.values() {
            let whole =
                |view: &Cluster| ready(view) == count && module(view).is_some_and(|module| module.state == "serving");
            node.until("all nodes to be ready and the module to start", whole).await;
        }
        this
    }

    /// Replicates the module to every node and waits until all replicas are serving.
    pub(crate) async fn host_everywhere(&self) {
        self.host_where("", self.nodes.len()).await;
    }

    /// Replicates the module to every node that matches `rule` and waits until `hosts` replicas are serving.
    pub(crate) async fn host_where(&self, rule: &str, hosts: usize) {
        self.apply(&format!("kind = \"replicated\"\nreplicas = \"every\"\n{rule}")).await;
        self.wait_for_replicas(hosts).await;
    }

    /// Applies a budget setting such as `concurrency = 8` to the module and waits for it to take effect on `node-1`.
    pub(crate) async fn set_budget(&self, value: &str) {
        self.apply(value).await;
        let mut admin = self.node("node-1").admin.clone();
        let applied = async {
            loop {
                let tree = admin.tree(TreeRequest {}).await.expect("failed to fetch the supervision tree").into_inner();
                let mut modules = tree.nodes.iter().filter(|node| node.name == "node-1").flat_map(|node| &node.modules);
                if modules.any(|module| module.budget.iter().any(|own| own == value)) {
                    return;
                }
            }
        };
        timeout(LIMIT, applied).await.expect("timed out waiting for the budget to take effect");
    }

    /// Applies a placement document with the given lines in the module's table.
    async fn apply(&self, lines: &str) {
        let text = format!("[module.{MODULE}]\n{lines}\n");
        let document = Document { text, format: "toml".to_owned(), name: "placement.toml".to_owned() };
        let request = ApplyRequest { document: Some(document), ..ApplyRequest::default() };
        self.node("node-1").admin.clone().apply(request).await.expect("failed to apply placement");
    }

    /// Waits until every node reports that the module is serving on all nodes.
    pub(crate) async fn wait_for_all_replicas(&self) {
        self.wait_for_replicas(self.nodes.len()).await;
    }

    /// Waits until every node reports `hosts` serving replicas of the module.
    async fn wait_for_replicas(&self, hosts: usize) {
        for node in self.nodes.values() {
            let all = |view: &Cluster| {
                let serving =
                    module(view).map_or(0, |module| module.hosts.iter().filter(|host| host.state == "serving").count());
                serving == hosts
            };
            node.until("all replicas to be serving", all).await;
        }
    }

    /// Adds a node to the cluster and waits until it is serving.
    pub(crate) async fn add(&mut self, name: &str, settings: &[String]) {
        let node = self.spawn_node(name, settings).await;
        self.nodes.insert(name.to_owned(), node);
    }

    /// Starts a node and returns it to the caller instead of tracking it in `self`.
    pub(crate) async fn spawn_node(&self, name: &str, settings: &[String]) -> Node {
        let mut command = Command::new(ECHO);
        command.args(["--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"]);
        let mut own = vec![format!("node.name={name}"), "cluster.listen=127.0.0.1:0".into(), "log.format=json".into()];
        own.push(format!("store.url={}", self.store_url()));
        own.extend(self.trust(name).into_iter().map(|(key, value)| format!("{key}={value}")));
        for setting in own.iter().chain(&self.settings).chain(settings) {
            command.args(["--set", setting]);
        }
        command.env_clear().current_dir(self.dir()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let started_at = Instant::now();
        let mut process = Process::start(&mut command);
        let log = process.0.stderr.take().expect("stderr is piped");
        let (serving_tx, serving) = oneshot::channel();
        std::thread::spawn(move || read_log(BufReader::new(log), serving_tx));
        let addresses = timeout(LIMIT, serving).await.expect("timed out waiting for the node to start");
        let took = started_at.elapsed();
        let [ingress, admin] = addresses.unwrap_or_else(|_| panic!("node `{name}` exited before it started serving"));
        let admin = AdminClient::new(match &self.authority {
            Some(authority) => authority::connection(admin, &authority.credentials(&authority::operator("alice"))),
            None => connect(admin).await,
        });
        Node { process, ingress, admin, took }
    }

    /// Returns the TLS settings for the named node, covering both peer and client connections.
    pub(crate) fn trust(&self, name: &str) -> Vec<(&'static str, String)> {
        let Some(authority) = &self.authority else { return Vec::new() };
        let [node, ingress] = [authority.issue_files(&authority::node(name), Kind::Good), authority.server_files()];
        let files = [
            ("trust.certificate", node.certificate),
            ("trust.key", node.key),
            ("trust.ca", authority.write("authorities.pem", authority.pem())),
            ("ingress.tls.certificate", ingress.certificate),
            ("ingress.tls.key", ingress.key),
        ];
        let paths = files.map(|(key, path)| (key, path.to_str().expect("path is not valid UTF-8").to_owned()));
        [("cluster.name", "test".to_owned()), ("cluster.secret", authority::SECRET.to_owned())]
            .into_iter()
            .chain(paths)
            .collect()
    }

    /// Opens a tonic channel to `address`, using TLS if the cluster has a CA.
    pub(crate) async fn connect(&self, address: SocketAddr) -> Channel {
        match &self.authority {
            Some(authority) => connect_tls(address, authority).await,
            None => connect(address).await,
        }
    }

    pub(crate) fn node(&self, name: &str) -> &Node {
        &self.nodes[name]
    }

    /// Removes the named node from `self` and returns it. Dropping the node kills its process.
    pub(crate) fn take_node(&mut self, name: &str) -> Node {
        self.nodes.remove(name).expect("node not found")
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, &Node)> {
        self.nodes.iter().map(|(name, node)| (name.as_str(), node))
    }

    /// Returns the URL of the store, which another node needs in order to join the cluster.
    pub(crate) fn store_url(&self) -> String {
        store_in(self.dir())
    }

    /// Returns a temporary directory that is deleted when the cluster is dropped.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }
}

/// Reads a node's log until EOF and prints any errors. Once the node is serving, sends its ingress and admin addresses
/// on `serving`.
fn read_log(log: impl BufRead, serving: oneshot::Sender<[SocketAddr; 2]>) {
    let mut serving = Some(serving);
    let mut last = String::new();
    for line in log.lines().map_while(Result::ok) {
        let entry: Value = serde_json::from_str(&line).unwrap_or_default();
        let field = |name: &str| entry["fields"][name].as_str().and_then(|text| text.parse().ok());
        if let (Some(ingress), Some(admin), true) =
            (field("ingress"), field("admin"), entry["fields"]["message"] == "serving")
            && let Some(serving) = serving.take()
        {
            let _ = serving.send([ingress, admin]);
        }
        if entry["level"] == "ERROR" {
            eprintln!("{line}");
        }
        last = line;
    }
    // If the node exited during startup, its last line usually explains why.
    if serving.is_some() {
        eprintln!("{last}");
    }
}

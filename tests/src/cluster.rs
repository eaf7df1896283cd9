//! Runs a cluster in one process. Each node has its own data directory and admin API.

use std::{
    collections::BTreeMap,
    fmt,
    fmt::Write as _,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use outpost::{App, Handle, Node, Sources, StartError, Stopped};
use outpost_proto::admin::v1::{
    self as admin, ApplyRequest, Changed, ClusterModule, Document, EventsRequest, MoveRequest, WatchRequest,
    admin_client::AdminClient,
};
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Status, transport::Channel};

use crate::{
    authority::{self, Authority, Kind},
    ports,
    proxy::Proxy,
    wait::within,
};

/// The time after which a wait has failed.
const LIMIT: Duration = Duration::from_secs(30);

/// The settings of a test cluster.
#[derive(Debug, Clone)]
pub struct Setup {
    nodes: usize,
    voters: usize,
    settings: Vec<(String, String)>,
    /// The settings of single nodes: node, key and value.
    own: Vec<(String, String, String)>,
    authority: Option<Arc<Authority>>,
}

/// Returns the settings of a cluster with `nodes` nodes, the first of which begins it. Modules move only when a test
/// asks for it.
#[must_use]
pub fn nodes(nodes: usize) -> Setup {
    let quick = [("cluster.gossip_interval", "100ms"), ("cluster.gossip_phi", "16"), ("cluster.max_rebalancing", "0")];
    let settings = quick.map(|(key, value)| (key.to_owned(), value.to_owned()));
    Setup { nodes, voters: 1, settings: settings.into(), own: Vec::new(), authority: None }
}

impl Setup {
    /// Lets the first `voters` nodes begin the cluster together. With three voters, any one node may end.
    #[must_use]
    pub fn voters(self, voters: usize) -> Self {
        Self { voters, ..self }
    }

    /// Changes a setting of every node, or an environment variable of OpenTelemetry.
    #[must_use]
    pub fn with(mut self, key: &str, value: &str) -> Self {
        self.settings.retain(|(known, _)| known != key);
        self.settings.push((key.to_owned(), value.to_owned()));
        self
    }

    /// Changes a setting of one node.
    #[must_use]
    pub fn with_of(mut self, node: &str, key: &str, value: &str) -> Self {
        self.own.push((node.to_owned(), key.to_owned(), value.to_owned()));
        self
    }

    /// Puts a proxy in front of a node. Other nodes reach the node through the proxy.
    ///
    /// # Panics
    /// Without a free port.
    pub async fn behind_proxy(self, node: &str) -> (Self, Proxy) {
        let listen = ports::reserve();
        let proxy = Proxy::before(listen).await;
        let advertise = proxy.address.to_string();
        let listens = self.with_of(node, "cluster.listen", &listen.to_string());
        (listens.with_of(node, "cluster.advertise", &advertise), proxy)
    }

    /// Gives nodes and operators certificates of this authority, and encrypts gossip. Each node has a folder with
    /// `NODE.pem`, `NODE.key`, `authorities.pem` and `gossip.keys`.
    #[must_use]
    pub fn secured(self, authority: &Arc<Authority>) -> Self {
        Self { authority: Some(Arc::clone(authority)), ..self }.with("cluster.name", "test")
    }

    /// Starts the nodes `n1`, `n2` and so on, each with the application that `app` returns. Waits until each node knows
    /// all others.
    ///
    /// # Panics
    /// When a node does not start.
    pub async fn start(self, app: impl Fn(&str) -> App + Send + Sync + 'static) -> TestCluster {
        // `RUST_LOG=debug` shows the nodes' logs. The call fails if the process has a logger already.
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        let _ = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).try_init();
        let dirs = tempfile::tempdir().expect("a directory for the nodes' data");
        let Self { nodes, voters, settings, own, authority } = self;
        let names: Vec<String> = (1..=nodes).map(|index| format!("n{index}")).collect();
        let mut cluster = TestCluster { app: Box::new(app), settings, own, authority, dirs, nodes: BTreeMap::new() };
        let (first, later) = names.split_at(voters);
        cluster.begin(first).await;
        for name in later {
            cluster.add(name).await;
        }
        for name in &names {
            let ready = |view: &admin::Cluster| {
                let ready = view.nodes.iter().filter(|node| node.state == "ready").count();
                (ready == nodes).then_some(()).ok_or_else(|| format!("{ready} nodes are ready"))
            };
            cluster.wait_until_at(name, "every node to know all", ready).await;
        }
        cluster
    }
}

/// A running cluster.
pub struct TestCluster {
    app: Box<dyn Fn(&str) -> App + Send + Sync>,
    settings: Vec<(String, String)>,
    own: Vec<(String, String, String)>,
    authority: Option<Arc<Authority>>,
    nodes: BTreeMap<String, Running>,
    /// The folder with the nodes' data, which is deleted with the cluster.
    dirs: TempDir,
}

struct Running {
    node: Node,
    admin: AdminClient<Channel>,
}

impl fmt::Debug for TestCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestCluster").field("nodes", &self.names()).finish_non_exhaustive()
    }
}

impl TestCluster {
    /// Returns the names of the running nodes.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.nodes.keys().cloned().collect()
    }

    /// Returns a node.
    ///
    /// # Panics
    /// When it does not run.
    #[must_use]
    pub fn node(&self, name: &str) -> &Node {
        &self.nodes.get(name).unwrap_or_else(|| panic!("{name} does not run")).node
    }

    /// Returns a client of a node's admin API.
    #[must_use]
    pub fn admin(&self, name: &str) -> AdminClient<Channel> {
        self.nodes.get(name).unwrap_or_else(|| panic!("{name} does not run")).admin.clone()
    }

    /// Returns a client of some node's admin API.
    #[must_use]
    pub fn any_admin(&self) -> AdminClient<Channel> {
        self.admin(&self.any())
    }

    /// Returns a connection to a node's ingress.
    #[must_use]
    pub fn client(&self, name: &str) -> Channel {
        connection(self.node(name).ingress_address())
    }

    /// Returns a handle on a node.
    #[must_use]
    pub fn handle<H: Handle>(&self, name: &str) -> H {
        self.node(name).handle().expect("a module of the program serves it")
    }

    fn any(&self) -> String {
        self.nodes.keys().next().expect("a node runs").clone()
    }

    /// Returns the settings of a node, with the running nodes as seeds.
    #[must_use]
    pub fn sources(&self, name: &str) -> Sources {
        let seeds = self.nodes.values().map(|running| running.node.cluster_address());
        self.sources_with(name, &seeds.collect::<Vec<_>>())
    }

    fn sources_with(&self, name: &str, seeds: &[SocketAddr]) -> Sources {
        let seeds: Vec<String> = seeds.iter().map(|seed| format!("\"{seed}\"")).collect();
        let data_dir = self.dirs.path().join(name);
        let sources = Sources::on_free_ports()
            .set("node.name", name)
            .set("node.data_dir", data_dir.to_str().expect("a path of UTF-8"))
            .set("cluster.seeds", &format!("[{}]", seeds.join(", ")));
        let sources = if self.authority.is_some() { self.secured(sources, name) } else { sources };
        let own = self.own.iter().filter(|(node, ..)| node == name).map(|(_, key, value)| (key, value));
        let all = self.settings.iter().map(|(key, value)| (key, value));
        let (environment, settings): (Vec<_>, Vec<_>) = all
            .chain(own)
            .map(|(key, value)| (key.clone(), value.clone()))
            .partition(|(key, _)| key.starts_with("OTEL_"));
        settings.iter().fold(Sources { environment, ..sources }, |sources, (key, value)| sources.set(key, value))
    }

    /// Returns the folder with a node's certificate and keys.
    #[must_use]
    pub fn trust_of(&self, name: &str) -> PathBuf {
        self.dirs.path().join(format!("{name}-trust"))
    }

    fn secured(&self, sources: Sources, name: &str) -> Sources {
        let folder = self.trust_of(name);
        let file = |name: &str| folder.join(name);
        let (certificate, key) = (file(&format!("{name}.pem")), file(&format!("{name}.key")));
        let (authorities, gossip) = (file("authorities.pem"), file("gossip.keys"));
        // An existing folder is kept, since a test may have changed its files.
        if let Some(authority) = self.authority.as_ref().filter(|_| !folder.exists()) {
            std::fs::create_dir_all(&folder).expect("a folder for certificates");
            let (pem, secret) = authority.issue(&authority::node(name), Kind::Good);
            authority::replace(&certificate, &pem);
            authority::replace(&key, &secret);
            authority::replace(&authorities, authority.pem());
            authority::replace(&gossip, &authority::gossip_keys(&[7]));
        }
        let text = |path: &Path| path.to_str().expect("a path of UTF-8").to_owned();
        sources
            .set("trust.certificate", &text(&certificate))
            .set("trust.key", &text(&key))
            .set("trust.authorities", &text(&authorities))
            .set("trust.gossip_keys", &text(&gossip))
    }

    /// Starts the nodes that begin the cluster. If there are several, each needs the addresses of the others before any
    /// of them runs.
    async fn begin(&mut self, names: &[String]) {
        let [_, _, ..] = names else {
            for name in names {
                self.add(name).await;
            }
            return;
        };
        let addresses: Vec<SocketAddr> = names.iter().map(|_| ports::reserve()).collect();
        let voters: Vec<String> = names.iter().map(|name| format!("\"{name}\"")).collect();
        let starts = names.iter().zip(&addresses).map(|(name, address)| {
            let sources = self
                .sources_with(name, &addresses)
                .set("cluster.listen", &address.to_string())
                .set("cluster.initial_voters", &format!("[{}]", voters.join(", ")));
            let program = (self.app)(name);
            // The panic can't wait for the other nodes, since they wait for this one.
            async move { program.start(&sources).await.unwrap_or_else(|error| panic!("{name} did not start: {error}")) }
        });
        let started = within("the first voters to start", join_all(starts.collect::<Vec<_>>())).await;
        for (name, node) in names.iter().zip(started) {
            self.put(name, node);
        }
    }

    fn put(&mut self, name: &str, node: Node) {
        let address = node.admin_address().expect("the admin API is on");
        let channel = match &self.authority {
            None => connection(address),
            Some(authority) => authority::connection(address, &authority.credentials(&authority::operator("tests"))),
        };
        let admin = AdminClient::new(channel);
        self.nodes.insert(name.to_owned(), Running { node, admin });
    }

    /// Starts another node, or restarts one with the data that it left.
    ///
    /// # Panics
    /// When it does not start.
    pub async fn add(&mut self, name: &str) {
        self.try_add(name).await.unwrap_or_else(|error| panic!("{name} did not start: {error}"));
    }

    /// Starts a node like [`Self::add`], and returns the error if it does not start.
    ///
    /// # Errors
    /// Errors of [`App::start`].
    pub async fn try_add(&mut self, name: &str) -> Result<(), StartError> {
        let started = (self.app)(name).start(&self.sources(name)).await?;
        self.put(name, started);
        Ok(())
    }

    /// Restarts a node with the data that it left. The old instance of a killed node may hold the data for a moment.
    ///
    /// # Panics
    /// When it does not start.
    pub async fn restart(&mut self, name: &str) {
        let given_up_at = Instant::now() + LIMIT;
        while let Err(error) = self.try_add(name).await {
            let held = error.to_string().contains("is in use") && Instant::now() < given_up_at;
            assert!(held, "{name} did not start: {error}");
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Stops a node as SIGTERM does.
    pub async fn stop(&mut self, name: &str) -> Stopped {
        self.take(name).stop().await
    }

    /// Ends a node as a crash does.
    pub fn kill(&mut self, name: &str) {
        drop(self.take(name));
    }

    /// Removes a node from the cluster's value, for a test that ends the node itself.
    ///
    /// # Panics
    /// When it does not run.
    pub fn take(&mut self, name: &str) -> Node {
        self.nodes.remove(name).unwrap_or_else(|| panic!("{name} does not run")).node
    }

    /// Waits until some node's view of the cluster satisfies `look`. The error of `look` says what is missing.
    ///
    /// # Panics
    /// After 30 seconds. The message has the reason and the last view.
    pub async fn wait_until<T>(&self, reason: &str, look: impl Fn(&admin::Cluster) -> Result<T, String>) -> T {
        self.wait_until_at(&self.any(), reason, look).await
    }

    /// Waits until the view of this node satisfies `look`.
    ///
    /// # Panics
    /// After 30 seconds. The message has the reason and the last view.
    pub async fn wait_until_at<T>(
        &self,
        node: &str,
        reason: &str,
        look: impl Fn(&admin::Cluster) -> Result<T, String>,
    ) -> T {
        let given_up_at = Instant::now() + LIMIT;
        let mut views = self.admin(node).watch(WatchRequest {}).await.expect("the node is watched").into_inner();
        let mut last = "no view came".to_owned();
        loop {
            match timeout_at(given_up_at, views.message()).await {
                Ok(Ok(Some(view))) => match look(&view) {
                    Ok(found) => return found,
                    Err(missing) => last = format!("{missing}\n{}", shown(&view)),
                },
                Ok(end) => panic!("waited for {reason} at {node}; its view ended: {end:?}; last seen: {last}"),
                Err(_) => panic!("waited for {reason} at {node}; last seen: {last}"),
            }
        }
    }

    /// Returns the current view of a node.
    pub async fn view_at(&self, node: &str) -> admin::Cluster {
        self.wait_until_at(node, "a view", |view| Ok(view.clone())).await
    }

    /// Waits until a module serves on `count` nodes. Returns these nodes.
    pub async fn serving(&self, module: &str, count: usize) -> Vec<String> {
        self.wait_until(&format!("{module} to serve on {count} nodes"), |view| serves(view, module, count)).await
    }

    /// Waits until a module serves on one node and every node knows it. Returns that node.
    pub async fn home(&self, module: &str) -> String {
        let home = self.serving(module, 1).await.remove(0);
        for node in self.names() {
            let known = |view: &admin::Cluster| match serves(view, module, 1)? {
                hosts if hosts == [home.as_str()] => Ok(()),
                hosts => Err(format!("{module} is on {hosts:?}, not on {home}")),
            };
            self.wait_until_at(&node, "every node to know where a module is", known).await;
        }
        home
    }

    /// Returns a node that does not host the module.
    ///
    /// # Panics
    /// When all nodes host the module.
    pub async fn node_without(&self, module: &str) -> String {
        let home = self.home(module).await;
        self.names().into_iter().find(|name| *name != home).expect("one more node runs")
    }

    /// Requests a move, and does not wait for its end.
    ///
    /// # Errors
    /// Errors of the admin API.
    pub async fn begin_move(&self, module: &str, node: &str) -> Result<Changed, Status> {
        let request = MoveRequest { module: module.to_owned(), node: node.to_owned(), ..MoveRequest::default() };
        self.any_admin().r#move(request).await.map(tonic::Response::into_inner)
    }

    /// Brings a shard, or all shards of a module, to a node. Asks again while shards move for other reasons.
    pub async fn gather(&self, shards: &str, node: &str) {
        let changed = crate::wait::until("the moves to begin", async || {
            self.begin_move(shards, node).await.map_err(|status| status.to_string())
        })
        .await;
        let is_there = |view: &admin::Cluster| match module(view, shards)? {
            it if view.index >= changed.index && it.hosts.iter().all(|host| host.node == node) => Ok(()),
            it => Err(format!("{shards} is on {:?}", it.hosts)),
        };
        self.wait_until(&format!("{shards} on {node}"), is_there).await;
    }

    /// Moves a module, and waits until the module serves there at a higher epoch. Returns that epoch.
    ///
    /// # Panics
    /// When it can't be moved.
    pub async fn move_module(&self, module: &str, node: &str) -> u64 {
        let before = self.wait_until("the module to serve", |view| settled(view, module)).await;
        self.begin_move(module, node).await.unwrap_or_else(|status| panic!("{module} to {node}: {status}"));
        let moved = |view: &admin::Cluster| match settled(view, module)? {
            (host, epoch) if host == node && epoch > before.1 => Ok(epoch),
            other => Err(format!("{module} is at {other:?}, and was at {before:?}")),
        };
        let given_up = async {
            // This view ends the wait when the move has ended anywhere, so that a failed move is reported with its
            // events.
            let given_up = |view: &admin::Cluster| match self::module(view, module)? {
                there if there.movement.is_none() && there.state == "serving" => settled(view, module),
                _ => Err("it is under way".to_owned()),
            };
            self.wait_until("the move to end", given_up).await
        };
        let (host, _) = given_up.await;
        assert_eq!(host, node, "{module} has not moved: {:#?}", self.events(module).await);
        self.wait_until(&format!("{module} to move to {node}"), moved).await
    }

    /// Applies a placement document.
    ///
    /// # Errors
    /// Errors of the admin API.
    pub async fn apply(&self, text: &str) -> Result<Changed, Status> {
        let document = Document { text: text.to_owned(), format: "toml".to_owned(), name: "test.toml".to_owned() };
        let request = ApplyRequest { document: Some(document), by: "tester".to_owned(), ..ApplyRequest::default() };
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

/// Returns a connection that opens at its first use.
///
/// # Panics
/// Never: an address can be written.
#[must_use]
pub fn connection(address: SocketAddr) -> Channel {
    Channel::from_shared(format!("http://{address}")).expect("an address is a URI").connect_lazy()
}

/// Returns a module of a view.
///
/// # Errors
/// When the view has no such module.
pub fn module<'a>(view: &'a admin::Cluster, name: &str) -> Result<&'a ClusterModule, String> {
    view.module(name).ok_or_else(|| format!("there is no module {name}"))
}

/// Returns the nodes that serve a module, if there are `count` of them and no move is under way.
///
/// # Errors
/// The module's actual state.
pub fn serves(view: &admin::Cluster, name: &str, count: usize) -> Result<Vec<String>, String> {
    let module = module(view, name)?;
    let serving = module.hosts.iter().filter(|host| host.state == "serving");
    let serving: Vec<String> = serving.map(|host| host.node.clone()).collect();
    match module.state == "serving" && serving.len() == count && module.hosts.len() == count {
        true => Ok(serving),
        false => Err(format!("{name} is {} on {:?}", module.state, module.hosts)),
    }
}

/// Returns the node that serves an exclusive module, and the epoch.
///
/// # Errors
/// The module's actual state.
pub fn settled(view: &admin::Cluster, name: &str) -> Result<(String, u64), String> {
    let module = module(view, name)?;
    match module.hosts.as_slice() {
        [host] if module.state == "serving" => Ok((host.node.clone(), module.epoch)),
        hosts => Err(format!("{name} is {} on {hosts:?}", module.state)),
    }
}

/// Formats a view for the message of a wait that failed.
fn shown(view: &admin::Cluster) -> String {
    let mut text = format!(
        "seen by {}: leader {:?}, index {}, placement {}, voters {:?}\n",
        view.seen_by,
        view.leader,
        view.index,
        view.placement,
        view.voters.iter().map(|voter| (voter.node.as_str(), voter.state.as_str())).collect::<Vec<_>>()
    );
    for node in &view.nodes {
        let _ = writeln!(text, "  {} ({}): {} {}", node.name, node.generation, node.state, node.modules.join(" "));
    }
    for module in &view.modules {
        let hosts: Vec<String> = module.hosts.iter().map(|host| format!("{}={}", host.node, host.state)).collect();
        let ClusterModule { name, state, epoch, moving_to, problems, .. } = module;
        let _ = writeln!(text, "  {name}: {state} {epoch} [{}] -> {moving_to:?} {problems:?}", hosts.join(" "));
    }
    text
}

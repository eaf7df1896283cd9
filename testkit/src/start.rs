//! Starts the nodes of a test cluster.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::join_all;
use outpost::{App, ConfigSources, Node, StartError, testing};
use tokio::time::{Instant, sleep};
use tracing_subscriber::EnvFilter;

use crate::{
    Port, Setup, TestCluster, TestStore,
    admin::{Cluster, admin_client::AdminClient},
    cluster::RunningNode,
    network::Network,
    wait::{WAIT_TIMEOUT, within},
};

impl Setup {
    /// Starts the cluster and waits until every node sees all nodes as ready.
    ///
    /// `app` is called to build the application each time a node starts.
    ///
    /// # Panics
    /// Panics with the node's error if any node fails to start.
    pub async fn start(self, app: impl Fn() -> App + Send + Sync + 'static) -> TestCluster {
        self.start_each(move |_| app()).await
    }

    /// Like [`Self::start`], but passes the node's name to `app` so that nodes can run different applications.
    ///
    /// # Panics
    /// Panics with the node's error if any node fails to start.
    pub async fn start_each(self, app: impl Fn(&str) -> App + Send + Sync + 'static) -> TestCluster {
        self.begin(Box::new(app)).await
    }

    async fn begin(self, app: Box<dyn Fn(&str) -> App + Send + Sync>) -> TestCluster {
        let count = self.nodes;
        let initial = self.initial_nodes;
        assert!((1..=count).contains(&initial), "cannot start a cluster of {count} nodes with {initial} initial nodes");
        if let Ok(filter) = EnvFilter::try_from_default_env() {
            // Ignore the error, which only means that a global subscriber has already been installed.
            let _ = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).try_init();
        }
        let mut cluster = TestCluster {
            app,
            nodes: BTreeMap::new(),
            killed: Vec::new(),
            network: self.is_relayed.then(Network::new),
            ports: Vec::new(),
            store: TestStore::default(),
            clock_offset_ms: tokio::sync::watch::Sender::default(),
            dir: tempfile::tempdir().expect("failed to create a temporary directory"),
            #[cfg(feature = "sqlx")]
            database: None,
            setup: self,
        };
        #[cfg(feature = "sqlx")]
        cluster.create_database().await;
        let names: Vec<String> = (1..=count).map(|index| format!("n{index}")).collect();
        let (first, later) = names.split_at(initial);
        cluster.start_together(first).await;
        for name in later {
            cluster.add(name).await;
        }
        cluster.wait_all_ready().await;
        cluster
    }
}

impl TestCluster {
    /// Starts an additional node with the given name.
    ///
    /// # Panics
    /// Panics if the node fails to start.
    pub async fn add(&mut self, name: &str) {
        self.try_add(name).await.unwrap_or_else(|error| panic!("node `{name}` failed to start: {error}"));
    }

    /// Starts an additional node, returning an error instead of panicking if it fails to start.
    ///
    /// # Errors
    /// Returns any error from [`App::start`].
    ///
    /// # Panics
    /// Panics if the node is already running, or if it does not join the cluster within 30 seconds.
    pub async fn try_add(&mut self, name: &str) -> Result<(), StartError> {
        assert!(!self.nodes.contains_key(name), "node `{name}` is already running");
        let (app, sources) = self.prepare(name);
        let node = within(&format!("node `{name}` to join the cluster"), app.start(&sources)).await?;
        self.insert_node(name, node);
        Ok(())
    }

    /// Restarts a node that was killed or stopped.
    ///
    /// # Panics
    /// Panics if the node fails to start.
    pub async fn restart(&mut self, name: &str) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while let Err(error) = self.try_add(name).await {
            // A killed node's threads may briefly hold on to the lock on its name, so retry.
            let is_locked = error.to_string().contains("is already running") && Instant::now() < deadline;
            assert!(is_locked, "node `{name}` failed to start: {error}");
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Performs a rolling upgrade or rollback, by stopping each running node in turn and restarting it with `app`.
    ///
    /// Nodes that are added later also run `app`. Give it a different version number, since the cluster would otherwise
    /// treat it as a local rebuild and skip some compatibility checks. Handles and clients belong to a node's previous
    /// process, so create new ones afterwards.
    ///
    /// New indexes are built in the background. Use [`TestCluster::wait_indexed`] to wait for them.
    ///
    /// # Panics
    /// Panics if a node fails to start, for example because the cluster rejects the new version as incompatible.
    pub async fn upgrade(&mut self, app: impl Fn() -> App + Send + Sync + 'static) {
        self.app = Box::new(move |_| app());
        for name in self.node_names() {
            within(&format!("node `{name}` to stop"), self.stop(&name)).await;
            self.restart(&name).await;
            self.wait_all_ready().await;
        }
    }

    /// Waits until every running node sees all running nodes as ready.
    async fn wait_all_ready(&self) {
        for name in self.nodes.keys() {
            self.wait_until_at(name, "all nodes to be ready", |view| self.check_all_ready(view)).await;
        }
    }

    fn check_all_ready(&self, view: &Cluster) -> Result<(), String> {
        let ready = view.nodes.iter().filter(|it| it.state == "ready" && self.nodes.contains_key(&it.name)).count();
        (ready == self.nodes.len()).then_some(()).ok_or_else(|| format!("{ready} nodes are ready"))
    }

    /// Sets a configuration value for nodes started after this call. See [`Setup::set`] for details.
    pub fn set(&mut self, key: &str, value: &str) {
        self.setup = self.setup.clone().set(key, value);
    }

    /// Returns the configuration for a node, so that a test can start the node manually.
    #[must_use]
    pub fn sources(&self, name: &str) -> ConfigSources {
        self.sources_with(name, None)
    }

    /// Starts the initial nodes concurrently.
    async fn start_together(&mut self, names: &[String]) {
        let mut starts = Vec::new();
        for name in names {
            let (mut app, sources) = self.prepare(name);
            testing::set_initial_nodes(&mut app, names.len());
            // Panic inside the future rather than after the join, because the other nodes would wait for this one
            // forever.
            starts.push(async move {
                app.start(&sources).await.unwrap_or_else(|error| panic!("node `{name}` failed to start: {error}"))
            });
        }
        let started = within("the initial nodes to start", join_all(starts)).await;
        for (name, node) in names.iter().zip(started) {
            self.insert_node(name, node);
        }
    }

    /// Returns the application and configuration for a new process of a node.
    fn prepare(&mut self, name: &str) -> (App, ConfigSources) {
        // The simulated network identifies a node by its address, so the address must be known up front.
        let address = self.network.is_some().then(|| self.ports.push_mut(Port::reserve()).address);
        (self.program(name, address), self.sources_with(name, address))
    }

    fn program(&self, name: &str, address: Option<SocketAddr>) -> App {
        let mut app = (self.app)(name);
        for edit in self.setup.app_hooks.iter() {
            edit(&mut app);
        }
        testing::set_store_faults(&mut app, Arc::clone(&self.store.0));
        testing::set_clock_offset(&mut app, self.clock_offset_ms.clone());
        if self.setup.encodes {
            testing::encode_all_calls(&mut app);
        }
        if let Some((network, address)) = self.network.as_ref().zip(address) {
            testing::set_switch(&mut app, network.attach(name, address));
        }
        app
    }

    fn sources_with(&self, name: &str, address: Option<SocketAddr>) -> ConfigSources {
        let mut sources = ConfigSources::on_free_ports().set("node.name", name);
        if let Some(address) = address {
            sources = sources.set("cluster.listen", &address.to_string());
        }
        self.setup.complete(sources, name, self.dir())
    }

    fn insert_node(&mut self, name: &str, node: Node) {
        let address = node.admin_address().expect("the test kit requires the admin API to be enabled");
        self.killed.retain(|killed| killed != name);
        self.nodes.insert(
            name.to_owned(),
            RunningNode { node, admin: AdminClient::new((self.setup.connect_admin)(address)) },
        );
    }
}

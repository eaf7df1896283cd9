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
    wait::{LIMIT, within},
};

impl Setup {
    /// Starts the cluster, and waits until each node knows all others. `app` builds the program, once for each node.
    ///
    /// # Panics
    /// When a node does not start. The message has the node's error.
    pub async fn start(self, app: impl Fn() -> App + Send + Sync + 'static) -> TestCluster {
        self.start_each(move |_| app()).await
    }

    /// Starts the cluster like [`Self::start`]. `app` gets the node's name, so that nodes can differ.
    ///
    /// # Panics
    /// When a node does not start.
    pub async fn start_each(self, app: impl Fn(&str) -> App + Send + Sync + 'static) -> TestCluster {
        self.begin(Box::new(app)).await
    }

    async fn begin(self, app: Box<dyn Fn(&str) -> App + Send + Sync>) -> TestCluster {
        let count = self.nodes;
        let voters = self.voters;
        assert!((1..=count).contains(&voters), "a cluster of {count} nodes can't begin with {voters} voters");
        if let Ok(filter) = EnvFilter::try_from_default_env() {
            // The call fails if the process has a logger already.
            let _ = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).try_init();
        }
        let mut cluster = TestCluster {
            app,
            nodes: BTreeMap::new(),
            killed: Vec::new(),
            network: self.is_relayed.then(Network::new),
            ports: Vec::new(),
            store: TestStore::default(),
            turned: tokio::sync::watch::Sender::default(),
            dir: tempfile::tempdir().expect("a temporary folder for the nodes' data"),
            setup: self,
        };
        let names: Vec<String> = (1..=count).map(|index| format!("n{index}")).collect();
        let (first, later) = names.split_at(if voters > 1 { voters } else { 0 });
        cluster.start_together(first).await;
        for name in later {
            cluster.add(name).await;
        }
        for name in &names {
            let all_ready = |view: &Cluster| {
                let ready = view.nodes.iter().filter(|node| node.state == "ready").count();
                (ready == count).then_some(()).ok_or_else(|| format!("{ready} nodes are ready"))
            };
            cluster.wait_until_at(name, "every node to know all", all_ready).await;
        }
        cluster
    }
}

impl TestCluster {
    /// Starts another node, with any name.
    ///
    /// # Panics
    /// When the node does not start.
    pub async fn add(&mut self, name: &str) {
        self.try_add(name).await.unwrap_or_else(|error| panic!("{name} did not start: {error}"));
    }

    /// Starts another node, for a test that expects a refusal.
    ///
    /// # Errors
    /// Errors of [`App::start`].
    ///
    /// # Panics
    /// When the node runs already, or finds no cluster within 30 seconds.
    pub async fn try_add(&mut self, name: &str) -> Result<(), StartError> {
        assert!(!self.nodes.contains_key(name), "{name} runs already");
        let address = self.network.is_some().then(|| self.reserve());
        let sources = self.sources_with(name, address, &self.addresses());
        let reason = format!("{name} to join; most voters must run and reach it");
        let node = within(&reason, self.program(name, address).start(&sources)).await?;
        self.put(name, node);
        Ok(())
    }

    /// Starts a node again with the data that it left, after a kill or a stop.
    ///
    /// # Panics
    /// When the node does not start.
    pub async fn restart(&mut self, name: &str) {
        let given_up_at = Instant::now() + LIMIT;
        while let Err(error) = self.try_add(name).await {
            // The threads of a killed node may hold its data directory, or its placement log, for a moment.
            let is_held = error.to_string().contains("by another process") && Instant::now() < given_up_at;
            assert!(is_held, "{name} did not start: {error}");
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Changes a setting of the nodes that start from now on, as [`Setup::set`] does for the first ones.
    pub fn set(&mut self, key: &str, value: &str) {
        self.setup = self.setup.clone().set(key, value);
    }

    /// Returns the settings of a node, for a test that starts the node by itself.
    #[must_use]
    pub fn sources(&self, name: &str) -> ConfigSources {
        self.sources_with(name, None, &self.addresses())
    }

    /// Starts the first voters. Each needs the addresses of the others before any of them runs.
    async fn start_together(&mut self, names: &[String]) {
        let addresses: Vec<SocketAddr> = names.iter().map(|_| self.reserve()).collect();
        let starts = names.iter().zip(&addresses).map(|(name, address)| {
            let sources =
                self.sources_with(name, Some(*address), &addresses).set("cluster.initial_voters", &list(names));
            let program = self.program(name, Some(*address));
            // The panic can't wait for the other nodes, since they wait for this one.
            async move { program.start(&sources).await.unwrap_or_else(|error| panic!("{name} did not start: {error}")) }
        });
        let started = within("the first voters to start", join_all(starts.collect::<Vec<_>>())).await;
        for (name, node) in names.iter().zip(started) {
            self.put(name, node);
        }
    }

    fn reserve(&mut self) -> SocketAddr {
        self.ports.push_mut(Port::reserve()).address
    }

    fn addresses(&self) -> Vec<SocketAddr> {
        self.nodes.values().map(|running| running.node.cluster_address()).collect()
    }

    fn program(&self, name: &str, address: Option<SocketAddr>) -> App {
        let mut app = (self.app)(name);
        for edit in self.setup.edits.iter() {
            edit(&mut app);
        }
        testing::set_store_faults(&mut app, Arc::clone(&self.store.0));
        testing::set_clock_turned(&mut app, self.turned.clone());
        if self.setup.encodes {
            testing::encode_all_calls(&mut app);
        }
        if let Some((network, address)) = self.network.as_ref().zip(address) {
            testing::set_switch(&mut app, network.plug(name, address));
        }
        app
    }

    fn sources_with(&self, name: &str, address: Option<SocketAddr>, seeds: &[SocketAddr]) -> ConfigSources {
        let sources = ConfigSources::on_free_ports()
            .set("node.name", name)
            .set("node.data_dir", &self.dir().join(name).to_string_lossy())
            .set("cluster.seeds", &list(seeds));
        let sources =
            address.iter().fold(sources, |sources, address| sources.set("cluster.listen", &address.to_string()));
        self.setup.complete(sources, name, self.dir())
    }

    fn put(&mut self, name: &str, node: Node) {
        let address = node.admin_address().expect("the test kit needs the admin API");
        self.killed.retain(|killed| killed != name);
        self.nodes.insert(
            name.to_owned(),
            RunningNode { node, admin: AdminClient::new((self.setup.connect_admin)(address)) },
        );
    }
}

/// Writes a list in TOML.
fn list(items: &[impl ToString]) -> String {
    format!("{:?}", items.iter().map(ToString::to_string).collect::<Vec<_>>())
}

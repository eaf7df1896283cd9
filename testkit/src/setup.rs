//! Describes a cluster before it starts.

use std::{fmt, net::SocketAddr, path::Path, sync::Arc};

use outpost::{App, ConfigSources, ServiceSet, testing};
use tonic::transport::Channel;

type Edit = Arc<dyn Fn(&mut App) + Send + Sync>;
type Configure = Arc<dyn Fn(&str, &Path, ConfigSources) -> ConfigSources + Send + Sync>;

/// The description of a test cluster. [`nodes`] begins one, and [`Setup::start`] ends it.
#[derive(Clone)]
#[must_use]
pub struct Setup {
    pub(crate) nodes: usize,
    pub(crate) voters: usize,
    pub(crate) is_relayed: bool,
    /// The key and the value of each setting, and the node that it is for. A later one wins.
    settings: Vec<(String, String, Option<String>)>,
    pub(crate) edits: Vec<Edit>,
    pub(crate) encodes: bool,
    configure: Option<Configure>,
    pub(crate) connect_admin: Arc<dyn Fn(SocketAddr) -> Channel + Send + Sync>,
}

/// Begins the setup of a cluster with the nodes `n1`, `n2` and so on.
///
/// From three nodes on, the cluster survives the loss of any one node. The settings suit a test: modules move only when the
/// test asks for it, a lost node is replaced within seconds, calls wait for that, and all nodes share one store.
pub fn nodes(count: usize) -> Setup {
    let setup = Setup {
        nodes: count,
        voters: if count < 3 { 1 } else { 3 },
        is_relayed: true,
        settings: Vec::new(),
        edits: Vec::new(),
        encodes: false,
        configure: None,
        connect_admin: Arc::new(connection),
    };
    setup
        .set("cluster.gossip_interval", "100ms")
        .set("cluster.phi_threshold", "16")
        .set("cluster.max_rebalance_moves", "0")
        .set("cluster.lease_duration", "3s")
        .set("cluster.max_call_wait", "20s")
        .set("store.url", "sqlite:{dir}/store.db")
}

impl Setup {
    /// Changes a setting of every node, such as `modules.cart.max_lines`, or a variable of OpenTelemetry.
    ///
    /// `{dir}` in the value stands for a temporary folder that all nodes share.
    pub fn set(mut self, key: &str, value: &str) -> Self {
        self = self.unset(key);
        self.settings
            .insert(self.settings.partition_point(|(.., node)| node.is_none()), (key.into(), value.into(), None));
        self
    }

    /// Changes a setting of one node, such as `node.labels.gpu`.
    pub fn set_on(mut self, node: &str, key: &str, value: &str) -> Self {
        self.settings.push((key.to_owned(), value.to_owned(), Some(node.to_owned())));
        self
    }

    /// Gives a setting the default that it has in production.
    pub fn unset(mut self, key: &str) -> Self {
        self.settings.retain(|(known, _, node)| known != key || node.is_some());
        self
    }

    /// Replaces a module by any value that implements its service's trait: `.fake(PaymentServer::new(Declines))`.
    ///
    /// All nodes share that one value, so the test can keep an `Arc` into it. A fake has no shards, and survives each fault.
    /// The start panics if no module has exactly these services.
    pub fn fake(mut self, servers: impl ServiceSet + Clone + Sync) -> Self {
        let fake = move |app: &mut App| testing::fake(app, servers.clone()).unwrap_or_else(|error| panic!("{error}"));
        self.edits.push(Arc::new(fake));
        self
    }

    /// Replaces the resource of a type, which `App::provide` would build, by a value that all nodes share.
    ///
    /// The start panics if the program provides no resource of this type.
    pub fn provide<T: Send + Sync + 'static>(mut self, value: T) -> Self {
        let value = Arc::new(value);
        let provide =
            move |app: &mut App| testing::provide(app, Arc::clone(&value)).unwrap_or_else(|error| panic!("{error}"));
        self.edits.push(Arc::new(provide));
        self
    }

    /// Sends each call through the codec, even within a node. So a test on one node finds what would fail between two, such
    /// as a message that is too large.
    pub fn encode_all_calls(self) -> Self {
        Self { encodes: true, ..self }
    }

    /// Lets the first `voters` nodes begin the cluster together: 1, 3 or 5.
    pub fn voters(self, voters: usize) -> Self {
        Self { voters, ..self }
    }

    /// Connects the nodes without the relays that a [cut](crate::TestCluster::partition) needs, for measurements.
    pub fn without_relays(self) -> Self {
        Self { is_relayed: false, ..self }
    }

    /// Prepares the nodes for certificates. `configure` gets the name of a node that starts, the cluster's temporary folder,
    /// and the node's settings. `connect_admin` connects as an operator.
    pub fn with_trust(
        self,
        configure: impl Fn(&str, &Path, ConfigSources) -> ConfigSources + Send + Sync + 'static,
        connect_admin: impl Fn(SocketAddr) -> Channel + Send + Sync + 'static,
    ) -> Self {
        Self { configure: Some(Arc::new(configure)), connect_admin: Arc::new(connect_admin), ..self }
    }

    /// Adds this setup to the settings that the cluster gives a node.
    pub(crate) fn complete(&self, mut sources: ConfigSources, node: &str, dir: &Path) -> ConfigSources {
        if let Some(configure) = &self.configure {
            sources = configure(node, dir, sources);
        }
        for (key, value, _) in self.settings.iter().filter(|(.., only)| only.as_ref().is_none_or(|only| only == node)) {
            let value = value.replace("{dir}", &dir.to_string_lossy());
            if key.starts_with("OTEL_") {
                sources.environment.push((key.clone(), value));
            } else {
                sources = sources.set(key, &value);
            }
        }
        sources
    }
}

impl fmt::Debug for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Setup").field("nodes", &self.nodes).field("settings", &self.settings).finish_non_exhaustive()
    }
}

/// Returns a connection without TLS that opens at its first use.
#[must_use]
pub fn connection(address: SocketAddr) -> Channel {
    Channel::from_shared(format!("http://{address}")).expect("an address is a URI").connect_lazy()
}

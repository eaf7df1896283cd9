//! Configuration for a test cluster.

use std::{fmt, net::SocketAddr, path::Path, sync::Arc};

use outpost::{App, ConfigSources, ServiceSet, testing};
use tonic::transport::Channel;

type AppHook = Arc<dyn Fn(&mut App) + Send + Sync>;
type ConfigHook = Arc<dyn Fn(&str, &Path, ConfigSources) -> ConfigSources + Send + Sync>;

/// A builder for a test cluster. Create one with [`nodes`], and launch the cluster with [`Setup::start`].
#[derive(Clone)]
#[must_use]
pub struct Setup {
    pub(crate) nodes: usize,
    pub(crate) initial_nodes: usize,
    pub(crate) is_relayed: bool,
    /// Settings as `(key, value, node)`, where a `node` of `None` applies to all nodes. Later entries take precedence.
    settings: Vec<(String, String, Option<String>)>,
    pub(crate) app_hooks: Vec<AppHook>,
    pub(crate) encodes: bool,
    #[cfg(feature = "sqlx")]
    pub(crate) needs_database: bool,
    configure: Option<ConfigHook>,
    pub(crate) connect_admin: Arc<dyn Fn(SocketAddr) -> Channel + Send + Sync>,
}

/// Creates a [`Setup`] for a cluster of `count` nodes, named `n1`, `n2` and so on.
///
/// The nodes share one SQLite store, and the cluster keeps working for as long as any of them is running.
///
/// The default settings are tuned for tests. Automatic rebalancing is disabled, failover takes only a few seconds,
/// and calls wait long enough to ride out a failover.
pub fn nodes(count: usize) -> Setup {
    let setup = Setup {
        nodes: count,
        initial_nodes: if count < 3 { 1 } else { 3 },
        is_relayed: true,
        settings: Vec::new(),
        app_hooks: Vec::new(),
        encodes: false,
        #[cfg(feature = "sqlx")]
        needs_database: false,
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
    /// Sets a configuration value on all nodes.
    ///
    /// `key` is either a setting such as `modules.cart.max_lines` or an `OTEL_*` environment variable. Any `{dir}` in
    /// `value` is replaced with the path of a temporary directory shared by all nodes.
    pub fn set(mut self, key: &str, value: &str) -> Self {
        self = self.unset(key);
        // Insert before the per-node settings, so that those take precedence regardless of call order.
        self.settings
            .insert(self.settings.partition_point(|(.., node)| node.is_none()), (key.into(), value.into(), None));
        self
    }

    /// Sets a configuration value, such as `node.labels.gpu`, on a single node.
    pub fn set_on(mut self, node: &str, key: &str, value: &str) -> Self {
        self.settings.push((key.to_owned(), value.to_owned(), Some(node.to_owned())));
        self
    }

    /// Resets a cluster-wide setting to its production default.
    pub fn unset(mut self, key: &str) -> Self {
        self.settings.retain(|(known, _, node)| known != key || node.is_some());
        self
    }

    /// Replaces a module with a fake implementation of its services, as in `.fake(PaymentServer::new(Declines))`.
    ///
    /// All nodes share the same fake, so a test can inspect it through an `Arc`. A fake is never sharded and is not
    /// affected by injected faults.
    ///
    /// Starting the cluster will panic if no module provides exactly this set of services.
    pub fn fake(mut self, servers: impl ServiceSet + Clone + Sync) -> Self {
        let fake = move |app: &mut App| testing::fake(app, servers.clone()).unwrap_or_else(|error| panic!("{error}"));
        self.app_hooks.push(Arc::new(fake));
        self
    }

    /// Overrides the resource of type `T` registered with `App::provide`. All nodes share the given value.
    ///
    /// Starting the cluster will panic if the application does not provide a resource of this type.
    pub fn provide<T: Send + Sync + 'static>(mut self, value: T) -> Self {
        let value = Arc::new(value);
        let provide =
            move |app: &mut App| testing::provide(app, Arc::clone(&value)).unwrap_or_else(|error| panic!("{error}"));
        self.app_hooks.push(Arc::new(provide));
        self
    }

    /// Serializes every call, even if the caller and callee are on the same node.
    ///
    /// This lets a single-node test catch errors that would otherwise only occur between nodes, such as oversized
    /// messages.
    pub fn encode_all_calls(self) -> Self {
        Self { encodes: true, ..self }
    }

    /// Sets the number of nodes that start together. The first placement waits for them and spreads the modules across
    /// them. The remaining nodes then join one at a time.
    ///
    /// Defaults to 3, or to 1 in a smaller cluster, so that all modules start on `n1`.
    pub fn initial_nodes(self, count: usize) -> Self {
        Self { initial_nodes: count, ..self }
    }

    /// Connects nodes directly instead of through relays.
    ///
    /// This removes the relay overhead from benchmarks, but [partitions](crate::TestCluster::partition) cannot be
    /// simulated.
    pub fn without_relays(self) -> Self {
        Self { is_relayed: false, ..self }
    }

    /// Installs hooks for running the cluster with TLS certificates.
    ///
    /// `configure` is called whenever a node starts. It receives the node's name, the cluster's temporary directory and
    /// the node's configuration, and returns the updated configuration. `connect_admin` is called to connect to a
    /// node's admin API with operator credentials.
    pub fn with_trust(
        self,
        configure: impl Fn(&str, &Path, ConfigSources) -> ConfigSources + Send + Sync + 'static,
        connect_admin: impl Fn(SocketAddr) -> Channel + Send + Sync + 'static,
    ) -> Self {
        Self { configure: Some(Arc::new(configure)), connect_admin: Arc::new(connect_admin), ..self }
    }

    /// Applies this setup's hooks and settings on top of a node's base configuration.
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

/// Creates a plaintext channel to `address` that connects lazily on first use.
#[must_use]
pub fn connection(address: SocketAddr) -> Channel {
    Channel::from_shared(format!("http://{address}")).expect("a socket address always forms a valid URI").connect_lazy()
}

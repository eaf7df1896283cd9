//! Connection management and load balancing for the servers of external modules.
//!
//! ```text
//! address ─▶ DNS lookup ─▶ subchannel per server ─▶ compatibility check ─▶ health check every second ─▶ up or ejected
//! ```
//! **Invariant:** calls are only sent to servers that have compatible services and did not fail their last health
//! check.

mod connection;
mod details;
#[cfg(feature = "dns")]
mod dns;
mod error;
mod health;
mod interface;
mod lookup;
pub(crate) mod subchannel;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
};

use futures_util::{FutureExt as _, future::BoxFuture};
use http::HeaderValue;
use indexmap::IndexMap;
use outpost_core::machine::Threads;
use outpost_proto::id::ModuleName;
use outpost_security::ExternalTrust;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use subchannel::Subchannel;

/// The interface and connection settings that apply to a module when it is hosted externally.
#[derive(Debug, Clone, Default)]
pub struct ExternalModuleSpec {
    pub services: Vec<String>,
    /// Encoded descriptor sets for the compatibility check, keyed by service name.
    pub descriptors: BTreeMap<String, &'static [u8]>,
    pub trust: ExternalTrust,
    /// Address from the node's configuration, if any.
    pub address: Option<String>,
    /// Whether the module has no implementation in this program.
    pub lacks_code: bool,
    /// Name of a service that has no descriptors, if there is one. Calls to such a service must not be sent to an
    /// external server.
    pub undescribed: Option<String>,
    /// Maximum size of a response message, in bytes.
    pub max_message: usize,
}

/// Registry of a node's external modules. All connections are closed when this is dropped.
#[derive(Debug)]
pub struct ExternalModules {
    contracts: IndexMap<ModuleName, ExternalModuleSpec>,
    open: Mutex<IndexMap<(ModuleName, String), Weak<Upstream>>>,
    workers: Threads,
    /// Notified when the health of a server changes.
    changed: Arc<Notify>,
    tasks: Mutex<JoinSet<()>>,
}

/// The set of servers that an address resolves to.
///
/// Dropping this stops DNS lookups and health checks, but lets in-flight calls complete.
#[derive(Debug)]
pub struct Upstream {
    pub address: String,
    /// Value added to the `via` header of each call to detect routing loops (RFC 9110, section 7.6.3).
    pub(crate) via: HeaderValue,
    pub max_message: usize,
    servers: watch::Receiver<UpstreamServers>,
    rotation: AtomicUsize,
    _watching: DropGuard,
}

#[derive(Debug, Default)]
struct UpstreamServers {
    all: BTreeMap<SocketAddr, UpstreamServer>,
    /// Error from the most recent lookup, if it failed. Servers found by earlier lookups remain in use.
    lookup: Option<String>,
}

#[derive(Debug, Default)]
struct UpstreamServer {
    /// SRV record priority. Among the healthy servers, only those with the lowest value receive calls.
    priority: u16,
    /// Connections to the server, or `None` while it is ineligible for calls.
    subchannel: Option<Arc<Subchannel>>,
    /// Whether the server is alive but its health check timed out. Slow servers are only used as a last resort.
    is_slow: bool,
    lacks_method: bool,
    problem: Option<String>,
}

impl UpstreamServers {
    /// Returns the healthy servers, excluding those in `tried`.
    fn up(&self, tried: &[SocketAddr]) -> impl Iterator<Item = (&UpstreamServer, &Arc<Subchannel>)> + Clone {
        let untried = self.all.iter().filter(|(address, _)| !tried.contains(address));
        untried.filter_map(|(_, server)| Some((server, server.subchannel.as_ref()?)))
    }

    /// Returns `true` if the lookup failed or every server has been checked at least once.
    fn are_checked(&self) -> bool {
        self.lookup.is_some() || !self.all.is_empty() && self.all.values().all(UpstreamServer::is_checked)
    }
}

impl UpstreamServer {
    fn is_checked(&self) -> bool {
        self.subchannel.is_some() || self.problem.is_some()
    }

    /// Returns `true` if both servers have the same up/down state and report the same problem.
    fn has_same_health(&self, other: &Self) -> bool {
        self.subchannel.is_some() == other.subchannel.is_some() && self.problem == other.problem
    }
}

/// Aggregate health of an upstream's servers, as observed by this node.
#[derive(Debug, Clone)]
pub struct UpstreamHealth {
    pub up: usize,
    pub known: usize,
    /// Whether the module can be moved to this address without causing calls to fail.
    pub is_ready: bool,
    pub problem: Option<String>,
}

/// State for the background tasks that resolve an address and health-check its servers.
struct UpstreamMonitor {
    module: ModuleName,
    contract: ExternalModuleSpec,
    servers: watch::Sender<UpstreamServers>,
    externals: Weak<ExternalModules>,
}

impl ExternalModules {
    pub fn new(
        contracts: IndexMap<ModuleName, ExternalModuleSpec>,
        workers: Threads,
        changed: Arc<Notify>,
    ) -> Arc<Self> {
        Arc::new(Self { contracts, open: Mutex::default(), workers, changed, tasks: Mutex::default() })
    }

    pub fn contract(&self, module: &ModuleName) -> Option<&ExternalModuleSpec> {
        self.contracts.get(module)
    }

    /// Returns the upstream for an address, starting to monitor it if it is not already in use.
    pub fn open(self: &Arc<Self>, module: &ModuleName, address: &str) -> Arc<Upstream> {
        let mut open = self.open.lock();
        let key = (module.clone(), address.to_owned());
        if let Some(upstream) = open.get(&key).and_then(Weak::upgrade) {
            return upstream;
        }
        let (sender, servers) = watch::channel(UpstreamServers::default());
        let end = CancellationToken::new();
        let contract = self.contract(module).cloned().unwrap_or_default();
        let max_message = contract.max_message;
        let monitor = Arc::new(UpstreamMonitor {
            module: module.clone(),
            contract,
            servers: sender,
            externals: Arc::downgrade(self),
        });
        self.spawn(end.clone().run_until_cancelled_owned(monitor.discover(address.to_owned())).map(drop).boxed());
        let upstream = Arc::new(Upstream {
            address: address.to_owned(),
            // The random suffix distinguishes this upstream from any others that a call passes through.
            via: HeaderValue::try_from(format!("2 outpost-{:08x}", rand::random::<u32>())).expect("the value is ASCII"),
            max_message,
            servers,
            rotation: AtomicUsize::new(0),
            _watching: end.drop_guard(),
        });
        // Remove the entries of upstreams that have been dropped, so that the map doesn't grow without bound.
        open.retain(|_, upstream| upstream.strong_count() > 0);
        open.insert(key, Arc::downgrade(&upstream));
        upstream
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        let mut tasks = self.tasks.lock();
        // Reap finished tasks so that the `JoinSet` doesn't grow without bound.
        while tasks.try_join_next().is_some() {}
        tasks.spawn_on(task, self.workers.handle());
    }
}

impl UpstreamMonitor {
    fn change(&self, change: impl FnOnce(&mut UpstreamServers)) {
        self.servers.send_modify(change);
        if let Some(externals) = self.externals.upgrade() {
            externals.changed.notify_one();
        }
    }
}

impl Upstream {
    /// Picks the server with the fewest in-flight calls, breaking ties round-robin. Ejected servers are only used as a
    /// last resort.
    pub fn choose(&self, tried: &[SocketAddr], is_ejected: impl Fn(SocketAddr) -> bool) -> Option<Arc<Subchannel>> {
        let servers = self.servers.borrow();
        let rotation = self.rotation.fetch_add(1, Ordering::Relaxed);
        let up = servers.up(tried);
        // Rotate the starting point, because `min_by_key` returns the first of several equal candidates.
        let first = rotation.checked_rem(up.clone().count())?;
        // Every in-flight call holds a reference to its subchannel, so the strong count measures load.
        let best = up.clone().skip(first).chain(up.take(first)).min_by_key(|(it, subchannel)| {
            (is_ejected(subchannel.server), it.is_slow, it.priority, Arc::strong_count(subchannel))
        });
        best.map(|(_, subchannel)| Arc::clone(subchannel))
    }

    /// Returns the number of healthy servers.
    pub fn count(&self) -> usize {
        self.servers.borrow().up(&[]).count()
    }

    pub fn health(&self) -> UpstreamHealth {
        let servers = self.servers.borrow();
        let up = servers.up(&[]).count();
        let mut problems =
            servers.all.iter().filter_map(|(address, it)| Some(format!("{address}: {}", it.problem.as_ref()?)));
        UpstreamHealth {
            up,
            known: servers.all.len(),
            is_ready: up > 0 && !servers.up(&[]).any(|(server, _)| server.lacks_method),
            problem: servers.lookup.clone().or_else(|| problems.next()),
        }
    }

    /// Waits until every server has been checked at least once, then returns the upstream's health.
    pub async fn checked(&self) -> UpstreamHealth {
        drop(self.servers.clone().wait_for(UpstreamServers::are_checked).await);
        self.health()
    }
}

//! Keeps connections to the servers of external modules, and chooses one for each call.
//!
//! ```text
//! address ─▶ lookup ─▶ each server: subchannel ─▶ interface: fits? ─▶ health, each second ─▶ up, or ejected
//! ```
//! **Invariant:** a call goes only to a server whose services fit, and that has not failed its last health check.

mod connection;
mod details;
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
use outpost_proto::id::ModuleName;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{machine::Threads, security::ExternalTrust};
use subchannel::Subchannel;

/// The things that a node knows of a module, in case the module is external.
#[derive(Debug, Clone, Default)]
pub(crate) struct Contract {
    pub(crate) services: Vec<String>,
    /// The encoded descriptors to compare, by service.
    pub(crate) descriptors: BTreeMap<String, &'static [u8]>,
    pub(crate) trust: ExternalTrust,
    /// The address in the node's settings.
    pub(crate) address: Option<String>,
    /// Whether the program has no code for the module.
    pub(crate) lacks_code: bool,
    /// A service whose methods the program does not know. No call of it may leave the program.
    pub(crate) undescribed: Option<String>,
    /// The largest message of an answer, in bytes.
    pub(crate) max_message: usize,
}

/// The external services of a node. Dropping this value closes all connections.
#[derive(Debug)]
pub(crate) struct Externals {
    contracts: BTreeMap<ModuleName, Contract>,
    open: Mutex<BTreeMap<(ModuleName, String), Weak<Upstream>>>,
    workers: Threads,
    /// Notified when the health of a server changes.
    changed: Arc<Notify>,
    tasks: Mutex<JoinSet<()>>,
}

/// The servers behind one address. They are watched until this value is dropped. Their calls may end after that.
#[derive(Debug)]
pub(crate) struct Upstream {
    pub(crate) address: String,
    /// The mark in the header `via` of each call, which shows a loop (RFC 9110, section 7.6.3).
    pub(crate) via: HeaderValue,
    pub(crate) max_message: usize,
    servers: watch::Receiver<Servers>,
    turn: AtomicUsize,
    _watching: DropGuard,
}

#[derive(Debug, Default)]
struct Servers {
    all: BTreeMap<SocketAddr, Server>,
    /// The reason why the last lookup has failed. The servers of an earlier one stay.
    lookup: Option<String>,
}

#[derive(Debug, Default)]
struct Server {
    /// The priority of the SRV record. The lowest that is up gets all calls.
    priority: u16,
    /// The connections, while the server takes calls.
    subchannel: Option<Arc<Subchannel>>,
    /// Whether the server is alive, but too busy for its health check. It gets calls if no other server is up.
    is_slow: bool,
    lacks_method: bool,
    problem: Option<String>,
}

impl Servers {
    /// Returns the servers that take calls, except those that were `tried`.
    fn up(&self, tried: &[SocketAddr]) -> impl Iterator<Item = (&Server, &Arc<Subchannel>)> + Clone {
        let untried = self.all.iter().filter(|(address, _)| !tried.contains(address));
        untried.filter_map(|(_, server)| Some((server, server.subchannel.as_ref()?)))
    }

    /// Returns whether the lookup has failed, or each server was checked once.
    fn are_checked(&self) -> bool {
        self.lookup.is_some() || !self.all.is_empty() && self.all.values().all(Server::is_checked)
    }
}

impl Server {
    fn is_checked(&self) -> bool {
        self.subchannel.is_some() || self.problem.is_some()
    }

    /// Returns whether both are up or both are down, with the same problem.
    fn has_same_health(&self, other: &Self) -> bool {
        self.subchannel.is_some() == other.subchannel.is_some() && self.problem == other.problem
    }
}

/// The health of an address, as this node sees it.
#[derive(Debug, Clone)]
pub(crate) struct Health {
    pub(crate) up: usize,
    pub(crate) known: usize,
    /// Whether the module can move there without a failed call.
    pub(crate) is_ready: bool,
    pub(crate) problem: Option<String>,
}

/// The task that watches one address.
struct Watcher {
    module: ModuleName,
    contract: Contract,
    servers: watch::Sender<Servers>,
    externals: Weak<Externals>,
}

impl Externals {
    pub(crate) fn new(contracts: BTreeMap<ModuleName, Contract>, workers: Threads, changed: Arc<Notify>) -> Arc<Self> {
        Arc::new(Self { contracts, open: Mutex::default(), workers, changed, tasks: Mutex::default() })
    }

    pub(crate) fn contract(&self, module: &ModuleName) -> Option<&Contract> {
        self.contracts.get(module)
    }

    /// Returns the servers of an address, and begins to watch them unless somebody does.
    pub(crate) fn open(self: &Arc<Self>, module: &ModuleName, address: &str) -> Arc<Upstream> {
        let mut open = self.open.lock();
        let key = (module.clone(), address.to_owned());
        if let Some(upstream) = open.get(&key).and_then(Weak::upgrade) {
            return upstream;
        }
        let (sender, servers) = watch::channel(Servers::default());
        let end = CancellationToken::new();
        let contract = self.contract(module).cloned().unwrap_or_default();
        let max_message = contract.max_message;
        let watcher =
            Arc::new(Watcher { module: module.clone(), contract, servers: sender, externals: Arc::downgrade(self) });
        self.spawn(end.clone().run_until_cancelled_owned(watcher.discover(address.to_owned())).map(drop).boxed());
        let upstream = Arc::new(Upstream {
            address: address.to_owned(),
            via: HeaderValue::try_from(format!("2 outpost-{:08x}", rand::random::<u32>())).expect("it is ASCII"),
            max_message,
            servers,
            turn: AtomicUsize::new(0),
            _watching: end.drop_guard(),
        });
        open.retain(|_, upstream| upstream.strong_count() > 0);
        open.insert(key, Arc::downgrade(&upstream));
        upstream
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn_on(task, self.workers.handle());
    }
}

impl Watcher {
    fn change(&self, change: impl FnOnce(&mut Servers)) {
        self.servers.send_modify(change);
        if let Some(externals) = self.externals.upgrade() {
            externals.changed.notify_one();
        }
    }
}

impl Upstream {
    /// Chooses the server with the fewest calls. Equal servers take turns, and ejected ones come last.
    pub(crate) fn choose(
        &self,
        tried: &[SocketAddr],
        is_ejected: impl Fn(SocketAddr) -> bool,
    ) -> Option<Arc<Subchannel>> {
        let servers = self.servers.borrow();
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let up = servers.up(tried);
        let first = turn.checked_rem(up.clone().count())?;
        // Each call holds its subchannel.
        let best = up.clone().skip(first).chain(up.take(first)).min_by_key(|(it, subchannel)| {
            (is_ejected(subchannel.server), it.is_slow, it.priority, Arc::strong_count(subchannel))
        });
        best.map(|(_, subchannel)| Arc::clone(subchannel))
    }

    /// Returns the number of servers that are up.
    pub(crate) fn count(&self) -> usize {
        self.servers.borrow().up(&[]).count()
    }

    pub(crate) fn health(&self) -> Health {
        let servers = self.servers.borrow();
        let up = servers.up(&[]).count();
        let mut problems =
            servers.all.iter().filter_map(|(address, it)| Some(format!("{address}: {}", it.problem.as_ref()?)));
        Health {
            up,
            known: servers.all.len(),
            is_ready: up > 0 && !servers.up(&[]).any(|(server, _)| server.lacks_method),
            problem: servers.lookup.clone().or_else(|| problems.next()),
        }
    }

    /// Waits until each server was checked once.
    pub(crate) async fn checked(&self) -> Health {
        drop(self.servers.clone().wait_for(Servers::are_checked).await);
        self.health()
    }
}

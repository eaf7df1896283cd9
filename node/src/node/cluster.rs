//! A node's cluster membership, from the time it has joined until it leaves.
//!
//! Joining is handled by the `join` module.

pub(super) mod join;
pub(super) mod late_registration;
mod registrar;

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use outpost_cluster::{Lifecycle, Log, Member, Membership, NodeLoad, own_address};
use outpost_placement::{Command, HostingKind, State};
use outpost_proto::id::{Incarnation, ModuleName, NodeId};
use outpost_server::{ClusterHandle, Frontend, IngressServer, moves::MoveOffers};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, interval, sleep_until, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::late_registration::LateRegistration;
use super::credentials::NodeCredentials;

/// How long a stopping node waits for a peer to come back when none is available.
const PEER_RETURN_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for each step of leaving the cluster.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between load reports.
const LOAD_INTERVAL: Duration = Duration::from_secs(1);

/// A failure that prevents a node from remaining in the cluster, returned by [`Node::failed`](crate::Node::failed).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NodeFailure {
    /// A newer process has started under the same node name.
    #[error(
        "another process has started as node `{node}` (generation {generation}) and is replacing this one; if this \
         was not intended, give each node a unique `node.name`"
    )]
    Superseded {
        /// The node name used by both processes.
        node: NodeId,
        /// Generation number of the newer process.
        generation: u64,
    },
    /// The host name in `cluster.advertise` now resolves to a different address.
    #[error("the address of `cluster.advertise` changed from {before} to {now}; restart the node")]
    AddressChanged {
        /// Address that the name resolved to at startup.
        before: SocketAddr,
        /// Address that the name resolves to now.
        now: SocketAddr,
    },
    /// The gossip task terminated.
    #[error("gossip terminated unexpectedly: {0}")]
    Gossip(String),
    /// The task that drives the node's modules panicked.
    #[error("the module driver panicked; see the panic message above for details")]
    Modules,
    /// A module is blocking its thread indefinitely. All of the node's modules have already been moved to other nodes.
    #[error("module `{0}` is stuck and its thread cannot be reclaimed; restart the node")]
    Stuck(ModuleName),
}

/// A node's membership in its cluster.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) me: Incarnation,
    /// The configured `cluster.advertise` address, which may be a DNS name.
    advertise: Option<String>,
    /// Address that other nodes connect to.
    pub(super) address: SocketAddr,
    pub(super) membership: Membership,
    pub(crate) log: Log,
    pub(crate) view: ClusterHandle,
    /// Term of the current lease, or `None` if the node does not hold one.
    pub(super) lease_term: watch::Receiver<Option<u64>>,
    /// Modules that are moving off this node, waiting for their targets to fetch them.
    pub(super) offers: Arc<MoveOffers>,
    settled: watch::Receiver<Option<u64>>,
    server: IngressServer,
    credentials: NodeCredentials,
    /// Request handler for the cluster listener.
    front: Frontend,
    pub(super) admission: Admission,
    /// Cancelled when the node starts shutting down.
    shutting_down: CancellationToken,
    /// Cancelled when the node leaves the cluster, after which failures are no longer reported.
    ended: CancellationToken,
    _tasks: JoinSet<()>,
}

/// How a node has entered its cluster.
#[derive(Debug)]
pub(super) enum Admission {
    /// The log entry at `index` has registered it.
    Registered { index: u64 },
    /// The store was read-only.
    Late(LateRegistration),
}

impl Admission {
    pub(super) fn late(&self) -> Option<&LateRegistration> {
        match self {
            Self::Registered { .. } => None,
            Self::Late(late) => Some(late),
        }
    }
}

/// Information that a node publishes over gossip once it is serving.
pub(crate) struct NodeAnnouncement {
    /// Address of the ingress listener.
    pub(crate) ingress: SocketAddr,
    pub(crate) has_tls: bool,
    pub(crate) admin: Option<SocketAddr>,
    pub(crate) calls: TaskTracker,
    pub(crate) connections: Arc<AtomicUsize>,
    /// Cancelled when the node decides to drain itself.
    pub(crate) drain: CancellationToken,
}

impl Cluster {
    /// Returns `true` if this is the only node in the cluster.
    pub(crate) fn is_alone(&self) -> bool {
        is_alone(&self.log.state().borrow())
    }

    /// Subscribes to the state by which this node hosts modules.
    pub(super) fn placement(&self) -> watch::Receiver<Arc<State>> {
        self.admission.late().map_or_else(|| self.log.state(), |late| late.placement.clone())
    }

    /// Waits until this node has a lease and has placed every module since the entry `joined_at`, or until another joins.
    ///
    /// This is meant for single-node clusters, where the leader is this node.
    pub(crate) async fn settled(&self, joined_at: u64) {
        let mut settled = self.settled.clone();
        let mut state = self.log.state();
        let placed = async {
            let _ = settled.wait_for(|index| index.is_some_and(|index| index >= joined_at)).await;
            let _ = self.lease_term.clone().wait_for(Option::is_some).await;
        };
        tokio::select! {
            () = placed => {}
            _ = state.wait_for(|state| !is_alone(state)) => {}
        }
    }

    /// Waits for a failure that prevents this node from remaining in the cluster.
    pub(crate) async fn failed(&self) -> NodeFailure {
        let mut states = self.log.state();
        let successor = async {
            loop {
                match states.borrow_and_update().nodes.get(&self.me.node) {
                    Some(record) if record.generation > self.me.generation => return record.generation,
                    _ => {}
                }
                // The log owns the sender, so this cannot fail.
                let _ = states.changed().await;
            }
        };
        let failure = tokio::select! {
            generation = successor => NodeFailure::Superseded { node: self.me.node.clone(), generation },
            now = self.address_changed() => NodeFailure::AddressChanged { before: self.address, now },
            reason = self.membership.ended() => NodeFailure::Gossip(reason),
        };
        // Gossip is expected to terminate once we have left.
        if self.ended.is_cancelled() {
            std::future::pending::<()>().await;
        }
        failure
    }

    /// Waits until the advertised name resolves to a different address, and returns that address.
    async fn address_changed(&self) -> SocketAddr {
        match &self.advertise {
            Some(name) => own_address::moved(name, self.address).await,
            None => std::future::pending().await,
        }
    }

    /// Returns a future that publishes this node's addresses, lifecycle and load over gossip until shutdown starts.
    pub(crate) fn announce(&self, serving: NodeAnnouncement) -> impl Future<Output = ()> + Send + use<> {
        let membership = self.membership.clone();
        let mut state = self.log.state();
        let node = self.me.node.clone();
        let own = self.address.ip();
        let credentials = self.credentials.clone();
        let announce = async move {
            let ingress = serving.ingress;
            let admin = serving.admin.map(|admin| admin.to_string()).unwrap_or_default();
            // Clients cannot connect to a wildcard address, so substitute the IP that we advertise to peers.
            let ip = if ingress.ip().is_unspecified() { own } else { ingress.ip() };
            let announced = membership.update(|own| {
                own.ingress = SocketAddr::new(ip, ingress.port()).to_string();
                own.ingress_tls = serving.has_tls;
            });
            if let Err(error) = announced.and_then(|()| membership.update(|own| own.admin = admin)) {
                tracing::warn!(%error, "failed to gossip ingress address");
            }
            membership.set_lifecycle(Lifecycle::Ready);
            let mut every = interval(LOAD_INTERVAL);
            let mut drained = false;
            let mut published = credentials.summary();
            loop {
                tokio::select! {
                    _ = every.tick() => {}
                    Ok(()) = state.changed() => {}
                }
                let drains = state.borrow_and_update().nodes.get(&node).is_some_and(|record| record.draining)
                    || serving.drain.is_cancelled();
                if drains != std::mem::replace(&mut drained, drains) {
                    // To its peers, a draining node looks the same as one that is shutting down.
                    membership.set_lifecycle(if drains { Lifecycle::Draining } else { Lifecycle::Ready });
                }
                let summary = credentials.summary();
                if published != summary {
                    if let Err(error) = membership.update(|own| own.trust = summary.clone()) {
                        tracing::warn!(%error, "failed to gossip updated certificate and key info");
                    }
                    published = summary;
                }
                membership.set_load(NodeLoad {
                    calls_in_flight: serving.calls.len() as u64,
                    connections: serving.connections.load(Ordering::Relaxed) as u64,
                });
            }
        };
        self.shutting_down.clone().run_until_cancelled_owned(announce).map(drop)
    }

    /// Announces that this node is shutting down, which causes its modules to be moved to other nodes.
    pub(crate) fn begin_shutdown(&self) {
        self.shutting_down.cancel();
        self.membership.set_shutting_down();
    }

    /// Waits until this node has handed over every module that another node could host.
    ///
    /// Returns immediately if all other nodes are also shutting down or if the store is unreachable.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub(crate) async fn handed_over(&self) {
        let mut state = self.log.state();
        let mut members = self.membership.members();
        let mut alone_since = None;
        while self.log.leadership().borrow().outage.is_none() {
            let state_now = Arc::clone(&state.borrow_and_update());
            let peers = Arc::clone(&members.borrow_and_update());
            let others = state_now.nodes.iter().filter(|(node, record)| **node != self.me.node && !record.left);
            let others: Vec<Option<&Arc<Member>>> = others.map(|(node, _)| peers.get(node)).collect();
            if others.iter().all(|member| member.is_some_and(|member| member.shutting_down))
                || self.pending_handovers(&state_now).next().is_none()
            {
                return;
            }
            // Don't give up right away if no peer is available, since a crashed node may be restarting.
            let alone = !others.iter().flatten().any(|member| member.is_available());
            alone_since = alone.then(|| alone_since.unwrap_or_else(Instant::now));
            let give_up_at = alone_since.map(|since: Instant| since + PEER_RETURN_TIMEOUT);
            // The channels only close when the node is shutting down.
            tokio::select! {
                () = sleep_until(give_up_at.unwrap_or_else(Instant::now)), if give_up_at.is_some() => return,
                Ok(()) = state.changed() => {}
                Ok(()) = members.changed() => {}
                else => return,
            }
        }
    }

    /// Returns the modules whose handover is still pending.
    ///
    /// This includes local modules that another node could host, and modules with an unfinished move to or from this
    /// node.
    fn pending_handovers<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a ModuleName> {
        let pending_handovers = state.assignments.iter().filter(move |(module, assignment)| {
            let is_moving = assignment.source().is_some() && assignment.names(&self.me.node);
            is_moving || (assignment.hosts().contains(&&self.me.node) && self.has_other_candidate(state, module))
        });
        pending_handovers.map(|(module, _)| module)
    }

    /// Returns `true` if another node has the code for `module`, and the placement rules allow it there.
    fn has_other_candidate(&self, state: &State, module: &ModuleName) -> bool {
        let (_, spec) = state.spec();
        let mut others = state.nodes.iter().filter(|(node, record)| **node != self.me.node && !record.left);
        others.any(|(node, record)| {
            let Some(declared) = record.modules.get(module.module()) else { return false };
            let rules = spec.effective(module, declared, self.log.clock().now());
            rules.kind != HostingKind::External && rules.allow(module, node, &record.labels)
        })
    }

    /// Returns the modules that have not been handed over yet.
    pub(crate) fn not_handed_over(&self) -> Vec<ModuleName> {
        self.pending_handovers(&self.log.state().borrow()).cloned().collect()
    }

    /// Stops accepting calls from other nodes. In-flight calls continue and can still make outgoing calls.
    pub(crate) fn reject_calls(&self) {
        self.front.refuse();
    }

    /// Waits until `deadline` for in-flight calls from other nodes to finish, and returns how many are still running.
    pub(crate) async fn finish_calls(&self, deadline: Instant) -> usize {
        let calls = self.front.calls();
        calls.close();
        let _ = tokio::time::timeout_at(deadline, calls.wait()).await;
        calls.len()
    }

    /// Returns the [`IngressServer::proxied_streams`] token of the cluster listener.
    pub(crate) fn proxied_streams(&self) -> CancellationToken {
        self.server.proxied_streams()
    }

    /// Leaves the cluster, notifying the placement log and the other nodes.
    ///
    /// The listener is closed once all responses have been sent, or at the deadline.
    pub(crate) async fn leave(self, deadline: Instant) {
        self.ended.cancel();
        // These steps are best effort, because the node is about to exit either way.
        let left = timeout(LEAVE_TIMEOUT, self.log.propose_own(Command::Leave(self.me.clone()))).await;
        if !matches!(left, Ok(Ok(_))) {
            tracing::info!("failed to record the shutdown in the store; remaining modules will wait for the lease");
        }
        let _ = timeout(LEAVE_TIMEOUT, self.membership.leave()).await;
        // A large response can still be in transit after its call has completed, so give the listener until the
        // deadline.
        self.server.stop(deadline).await;
    }
}

fn is_alone(state: &State) -> bool {
    state.nodes.values().filter(|node| !node.left).count() <= 1
}

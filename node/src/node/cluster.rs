//! A node's cluster membership, from the time it has joined until it leaves.
//!
//! Joining is handled by the `join` module.

pub(super) mod join;

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use outpost_cluster::{Lifecycle, Member, Membership, NodeLoad, own_address};
use outpost_core::{machine::LeaseExpiry, util::first_value};
use outpost_placement::{Command, HostingKind, State, StateClass};
use outpost_proto::id::{Incarnation, ModuleName, NodeId};
use outpost_raft::{Departure, Leadership, Log, LogLoss, ProposeError, log::autopilot::target_voters};
use outpost_server::{ClusterHandle, Frontend, IngressServer, migration::MoveOffers};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, interval, sleep_until, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    credentials::NodeCredentials,
    succession::{Eviction, Succession},
};

/// Time it takes gossip to establish which other nodes are alive.
const GOSSIP_SETTLE_TIME: Duration = Duration::from_secs(5);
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
    /// The node's data directory is a copy of one that another running node is using.
    #[error(
        "data directory of node `{node}` is a copy of the one in use at {address}; delete the copy and give each node \
         a unique `node.name`"
    )]
    DataDirCopied {
        /// The node name used by both processes.
        node: NodeId,
        /// Address of the node that is using the original directory.
        address: SocketAddr,
    },
    /// The placement log was permanently lost.
    ///
    /// This is only reported if the node can be restarted without losing in-memory state.
    #[error("{reason}")]
    LogLost {
        /// Description of what happened to the log and how to recover.
        reason: String,
        /// Highest epoch used by the cluster. Set `cluster.epoch_offset` to this value so that the next cluster's
        /// epochs start above it.
        epoch: u64,
    },
    /// The node is diskless, and its cluster has been lost, replaced or has removed it.
    ///
    /// The node must be dropped without being stopped, since its modules may already be running elsewhere. A new node
    /// will join the current cluster or found its successor.
    #[error("{0}")]
    Evicted(String),
    /// The node is diskless and alone in its cluster, and a new node that cannot reach it has started to receive requests.
    ///
    /// The new node holds those requests until this one has been stopped.
    #[error("a new node that cannot reach this one is taking over")]
    Takeover,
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
    /// The placement log terminated.
    #[error("placement log terminated unexpectedly: {0}")]
    Log(String),
    /// The task that drives the node's modules panicked.
    #[error("the module driver panicked; see the panic message above for details")]
    Modules,
    /// A module is blocking its thread indefinitely. All of the node's modules have already been moved to other nodes.
    #[error("module `{0}` is stuck and its thread cannot be reclaimed; restart the node")]
    Stuck(ModuleName),
}

/// Error returned when this node's departure cannot be recorded in the placement log.
#[derive(Debug, thiserror::Error)]
enum LeaveError {
    #[error("timed out waiting for a quorum")]
    Timeout,
    #[error(transparent)]
    Propose(ProposeError),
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
    pub(crate) lease: Lease,
    /// Access to the cluster record, or `None` if the node is not diskless.
    succession: Option<Arc<Succession>>,
    evicted: watch::Receiver<Option<Eviction>>,
    /// Modules that are moving off this node, waiting for their targets to fetch them.
    pub(super) offers: Arc<MoveOffers>,
    settled: watch::Receiver<Option<u64>>,
    server: IngressServer,
    credentials: NodeCredentials,
    /// Request handler for the cluster listener.
    front: Frontend,
    /// Index of the log entry that registered this node.
    pub(super) joined_at: u64,
    /// Cancelled when the node starts shutting down.
    shutting_down: CancellationToken,
    /// Cancelled when the node leaves the cluster, after which failures are no longer reported.
    ended: CancellationToken,
    _tasks: JoinSet<()>,
}

/// The lease that allows a node to serve exclusive modules, kept up to date by the renewal task.
#[derive(Debug)]
pub(crate) struct Lease {
    /// Term of the current lease, or `None` if the node does not hold one.
    pub(super) term: watch::Receiver<Option<u64>>,
    /// The lease expiry time. Each module's admission gate checks it on every call.
    pub(crate) end: Arc<LeaseExpiry>,
    /// Generation of the process that replaced this node, if any.
    superseded: watch::Receiver<Option<u64>>,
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

    /// Waits until the leader has placed every module, or until another node joins.
    ///
    /// This is meant for single-node clusters, where the leader is this node.
    pub(crate) async fn settled(&self) {
        let mut settled = self.settled.clone();
        let mut state = self.log.state();
        tokio::select! {
            _ = settled.wait_for(|index| index.is_some_and(|index| index >= self.joined_at)) => {}
            _ = state.wait_for(|state| !is_alone(state)) => {}
        }
    }

    /// Waits for a failure that prevents this node from remaining in the cluster.
    pub(crate) async fn failed(&self) -> NodeFailure {
        let node = self.me.node.clone();
        // With certificates, gossip alone must not be able to shut a node down, because anyone with a gossip key could
        // forge the message. If it is genuine, the log will confirm it shortly by rejecting our lease renewal.
        let by_gossip = async {
            let generation = self.membership.superseded().await;
            if self.credentials.for_nodes.identity().is_some() {
                tracing::warn!(
                    generation,
                    "gossip reports a newer process with this node's name; waiting for the placement log to confirm"
                );
                std::future::pending::<()>().await;
            }
            generation
        };
        let failure = tokio::select! {
            generation = by_gossip => NodeFailure::Superseded { node, generation },
            generation = first_value(self.lease.superseded.clone()) => NodeFailure::Superseded { node, generation },
            address = self.membership.copied() => NodeFailure::DataDirCopied { node, address },
            now = self.address_changed() => NodeFailure::AddressChanged { before: self.address, now },
            reason = self.membership.ended() => NodeFailure::Gossip(reason),
            reason = self.log.ended() => NodeFailure::Log(reason),
            failure = self.log_lost() => failure,
            eviction = first_value(self.evicted.clone()) => NodeFailure::Evicted(eviction.to_string()),
        };
        // Gossip and the log are expected to terminate once we have left.
        if self.ended.is_cancelled() {
            std::future::pending::<()>().await;
        }
        failure
    }

    /// Waits until a new node asks this one to make way for it.
    pub(crate) async fn takeover_requested(&self) {
        match &self.succession {
            Some(succession) => succession.takeover.cancelled().await,
            None => std::future::pending().await,
        }
    }

    /// Waits until the advertised name resolves to a different address, and returns that address.
    async fn address_changed(&self) -> SocketAddr {
        match &self.advertise {
            Some(name) => own_address::moved(name, self.address).await,
            None => std::future::pending().await,
        }
    }

    /// Waits until the placement log is permanently lost in a way that restarting the node can help recover from.
    ///
    /// If a restart would lose in-memory state, this logs an error and never returns, leaving the decision to the
    /// operator.
    async fn log_lost(&self) -> NodeFailure {
        let mut lost = self.log.lost();
        // The channel only closes when the node is shutting down.
        let Ok(Some(LogLoss { reason, .. })) =
            lost.wait_for(|lost| lost.as_ref().is_some_and(|lost| lost.restart_helps)).await.map(|lost| lost.clone())
        else {
            std::future::pending().await
        };
        let state = self.log.current_state();
        let epoch = state.highest_epoch().0;
        let mine = state.assignments.iter().filter(|(_, assignment)| assignment.hosts().contains(&&self.me.node));
        let stateful: Vec<ModuleName> = mine
            .map(|(module, _)| module.clone())
            .filter(|module| !matches!(state.class(module), StateClass::None | StateClass::Durable))
            .collect();
        if !stateful.is_empty() {
            let modules = outpost_proto::text::names(&stateful);
            tracing::error!(
                modules,
                epoch,
                "placement log was lost; restart this node with `cluster.epoch_offset` set to this epoch, which will \
                 discard the in-memory state of these modules"
            );
            std::future::pending::<()>().await;
        }
        NodeFailure::LogLost { reason, epoch }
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
    pub(crate) fn begin_shutdown(&self) -> Departure {
        self.shutting_down.cancel();
        self.membership.set_shutting_down();
        Departure::begin(self.me.node.clone(), &self.membership.members().borrow())
    }

    /// Waits until the cluster has the desired number of voters for its size.
    ///
    /// Readiness depends on this, because an orchestrator takes down the next node as soon as this one is ready.
    pub(crate) fn enough_voters(&self, max: u32) -> impl Future<Output = ()> + Send + 'static {
        let mut members = self.membership.members();
        let mut leadership = self.log.leadership();
        let state = self.log.state();
        let me = self.me.node.clone();
        let known_at = Instant::now() + GOSSIP_SETTLE_TIME;
        async move {
            loop {
                let is_known = Instant::now() >= known_at;
                let peers = Arc::clone(&members.borrow_and_update());
                let state = Arc::clone(&state.borrow());
                // Joins show up in the log immediately, but gossip takes a while to detect crashes. Until then, assume
                // that every registered node is alive.
                let mut nodes = 0;
                for (node, record) in &*state.nodes {
                    let runs = !is_known
                        || *node == me
                        || peers.get(node).is_some_and(|member| member.alive && !member.shutting_down);
                    if runs && record.persistent && !record.left && !record.draining {
                        nodes += 1;
                    }
                }
                let wanted = target_voters(nodes, state.desired_voters, max);
                let Leadership { voters, is_reconfiguring, .. } = leadership.borrow_and_update().clone();
                // If our data directory was wiped, our old Raft ID still counts as a voter but will never vote again.
                let has_stale_raft_id = state
                    .nodes
                    .get(&me)
                    .is_some_and(|own| voters.iter().any(|(raft_id, node)| *node == me && *raft_id != own.raft_id));
                if voters.len() >= wanted && !is_reconfiguring && !has_stale_raft_id {
                    return;
                }
                // The channels only close when the node is shutting down.
                tokio::select! {
                    () = sleep_until(known_at), if !is_known => {}
                    Ok(()) = members.changed() => {}
                    Ok(()) = leadership.changed() => {}
                    else => return,
                }
            }
        }
    }

    /// Waits until this node has handed over every module that another node could host.
    ///
    /// Returns immediately if all other nodes are also shutting down or if the log is lost.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub(crate) async fn handed_over(&self) {
        let mut state = self.log.state();
        let mut members = self.membership.members();
        let mut alone_since = None;
        while self.log.lost().borrow().is_none() {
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
        let (_, spec) = state.spec();
        let pending_handovers = state.assignments.iter().filter(move |(module, assignment)| {
            let pinned = spec.modules.get(module.module()).and_then(|rules| rules.pin.as_ref());
            let stays = !self.has_other_candidate(state, module) || pinned.is_some_and(|pin| pin.node == self.me.node);
            let is_moving = assignment.source().is_some() && assignment.names(&self.me.node);
            is_moving || (assignment.hosts().contains(&&self.me.node) && !stays)
        });
        pending_handovers.map(|(module, _)| module)
    }

    /// Returns `true` if another node's program contains the code for `module`.
    fn has_other_candidate(&self, state: &State, module: &ModuleName) -> bool {
        let others = state.nodes.iter().filter(|(node, record)| **node != self.me.node && !record.left);
        others.filter_map(|(_, record)| record.modules.get(module.module())).any(|it| it.kind != HostingKind::External)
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
    /// If the remaining nodes need this node's vote for a quorum, it keeps running until its vote is no longer needed
    /// or `deadline` passes. The listener is closed once all responses have been sent, or at the deadline.
    pub(crate) async fn leave(self, mut departure: Departure, deadline: Instant) {
        self.ended.cancel();
        let mut announced = self.propose_leave().await;
        // Check only after our own leave has been committed, so that we see every voter that left before us.
        let mut released = departure.released(&self.log, self.membership.members()).boxed();
        if (&mut released).now_or_never().is_none() {
            tracing::info!("waiting for the remaining nodes to form a quorum");
            match tokio::time::timeout_at(deadline, released).await {
                // The first proposal may have failed for lack of a quorum, so try again now.
                Ok(()) if announced.is_err() => announced = self.propose_leave().await,
                Ok(()) => {}
                Err(_) if self.succession.is_some() => tracing::error!(
                    status = self.log.status(),
                    "`node.stop_timeout` elapsed while this node was still a voter; the other nodes may have to restart"
                ),
                Err(_) => tracing::error!(
                    status = self.log.status(),
                    "`node.stop_timeout` elapsed while the cluster may still need this node for a quorum; if `outpost \
                     status` shows no leader, restart this node with the same data directory"
                ),
            }
        }
        if let Err(error) = announced {
            tracing::info!(error = error.to_string(), "failed to announce shutdown; peers will detect it on their own");
        }
        if let Some(succession) = &self.succession {
            succession.release_if_closed(self.log.current_state()).await;
        }
        // These steps are best effort, because the node is about to exit either way.
        let _ = timeout(LEAVE_TIMEOUT, self.membership.leave()).await;
        let _ = timeout(LEAVE_TIMEOUT, self.log.shutdown()).await;
        // A large response can still be in transit after its call has completed, so give the listener until the
        // deadline.
        self.server.stop(deadline).await;
    }

    /// Records in the placement log that this node has left.
    async fn propose_leave(&self) -> Result<(), LeaveError> {
        // The last node with a disk will return as the same member.
        if self.is_alone() && self.succession.is_none() {
            return Ok(());
        }
        let proposed = timeout(LEAVE_TIMEOUT, self.log.propose_own(Command::Leave(self.me.clone()))).await;
        proposed.map_err(|_| LeaveError::Timeout)?.map(drop).map_err(LeaveError::Propose)
    }
}

fn is_alone(state: &State) -> bool {
    state.nodes.values().filter(|node| !node.left).count() <= 1
}

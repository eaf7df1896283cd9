//! Keeps a node in its cluster, and takes it out again. `join` brings it in.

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
use outpost_placement::{Command, Kind, State, StateClass};
use outpost_proto::id::{Incarnation, ModuleName, NodeId};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, interval, sleep_until, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::credentials::Credentials;
use crate::{
    consensus::{
        Departure, Leadership, Log, LogLoss, ProposeError,
        log::autopilot::{odd, usual_voters},
    },
    machine::LeaseEnd,
    membership::{Lifecycle, Load, Member, Membership, own_address},
    migration::Offers,
    server::{Front, Server, View},
    util::first_value,
};

/// The time after which gossip knows which of the other nodes run.
const GOSSIP_TIME: Duration = Duration::from_secs(5);
/// How long a node that stops waits for another one to come back, if no other node runs.
const RETURN_TIME: Duration = Duration::from_secs(3);
/// Time limit for each step in which a node leaves its cluster.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a node reports its load.
const LOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The reason why a node can't be part of its cluster any more.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NodeFailure {
    /// Another process has this node's name, and is newer.
    #[error(
        "another process has started as node `{node}` (generation {generation}), and takes its place; if that was a \
             mistake, give each node a `node.name` of its own"
    )]
    Superseded {
        /// The name of both processes.
        node: NodeId,
        /// The generation of the newer process.
        generation: u64,
    },
    /// The node runs on a copy of a data directory, beside the node with the original.
    #[error(
        "the data directory of node `{node}` is a copy of the one that the node at {address} uses; delete the copy, and give \
             each node a `node.name` of its own"
    )]
    DataDirCopied {
        /// The name of both nodes.
        node: NodeId,
        /// The address of the node that uses the original.
        address: SocketAddr,
    },
    /// The placement log is lost for good. A new start of this node would lose no state in memory.
    #[error("{reason}")]
    LogLost {
        /// The text says what has happened to the log, and what to do.
        reason: String,
        /// The highest epoch of the cluster. Epochs of the next cluster must begin above it: `cluster.epoch_offset`.
        epoch: u64,
    },
    /// The name in `cluster.advertise` has another address now.
    #[error("`cluster.advertise` stood for {before} at the start, and stands for {now} now: restart the node")]
    AddressChanged {
        /// The address at the start.
        before: SocketAddr,
        /// The present address.
        now: SocketAddr,
    },
    /// Gossip has ended.
    #[error("gossip has ended: {0}")]
    Gossip(String),
    /// The placement log has ended.
    #[error("the placement log has ended: {0}")]
    Log(String),
    /// The task that runs the node's modules has ended.
    #[error("the driver of this node's modules has panicked; the panic was printed before this message")]
    Modules,
    /// A module does not give its thread back. Other nodes have all modules of this node by now.
    #[error("module `{0}` is stuck, and only the end of the process frees its thread; restart the node")]
    Stuck(ModuleName),
}

/// The reasons why the log may not know that this node has left.
#[derive(Debug, thiserror::Error)]
enum LeaveError {
    #[error("no majority has confirmed it in time")]
    Timeout,
    #[error(transparent)]
    Propose(ProposeError),
}

/// The membership of a node in its cluster.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) me: Incarnation,
    /// The name of this node's address, if the settings have one.
    advertise: Option<String>,
    /// The address for other nodes.
    pub(super) address: SocketAddr,
    pub(super) membership: Membership,
    pub(crate) log: Log,
    pub(crate) view: View,
    pub(crate) lease: Lease,
    /// The modules that move away from here. Their targets ask for them.
    pub(super) offers: Arc<Offers>,
    settled: watch::Receiver<Option<u64>>,
    server: Server,
    credentials: Credentials,
    /// The front of the listener for other nodes.
    front: Front,
    /// The index of the entry with which this node has registered.
    pub(super) joined_at: u64,
    /// Cancelled when the node is about to end.
    going: CancellationToken,
    ended: CancellationToken,
    _tasks: JoinSet<()>,
}

/// The lease under which a node may serve exclusive modules, as its renewals report it.
#[derive(Debug)]
pub(crate) struct Lease {
    /// The term of the lease, while the node holds one.
    pub(super) term: watch::Receiver<Option<u64>>,
    /// The end of the lease, which gates check.
    pub(crate) end: Arc<LeaseEnd>,
    /// The generation of the process that has taken this node's place, if there is one.
    superseded: watch::Receiver<Option<u64>>,
}

/// The facts that a serving node announces to other nodes.
pub(crate) struct Announcement {
    /// The address for clients.
    pub(crate) ingress: SocketAddr,
    pub(crate) has_tls: bool,
    pub(crate) admin: Option<SocketAddr>,
    pub(crate) calls: TaskTracker,
    pub(crate) connections: Arc<AtomicUsize>,
    /// Cancelled when the node drains itself.
    pub(crate) drain: CancellationToken,
}

impl Cluster {
    /// Whether this node is the only one in its cluster.
    pub(crate) fn is_alone(&self) -> bool {
        is_alone(&self.log.state().borrow())
    }

    /// Waits until the leader has nothing left to place, or until this node is not alone. A lone node is its own
    /// leader.
    pub(crate) async fn settled(&self) {
        let mut settled = self.settled.clone();
        let mut state = self.log.state();
        tokio::select! {
            _ = settled.wait_for(|index| index.is_some_and(|index| index >= self.joined_at)) => {}
            _ = state.wait_for(|state| !is_alone(state)) => {}
        }
    }

    /// Waits until this node can't be part of the cluster any more, and returns the reason.
    pub(crate) async fn failed(&self) -> NodeFailure {
        let node = self.me.node.clone();
        // With certificates, gossip alone ends no node, since everybody with a gossip key could send this news. The log
        // confirms it a moment later by refusing the lease.
        let by_gossip = async {
            let generation = self.membership.superseded().await;
            if self.credentials.for_nodes.identity().is_some() {
                tracing::warn!(
                    generation,
                    "gossip says that a newer process has this node's name; the log has not confirmed it"
                );
                std::future::pending::<()>().await;
            }
            generation
        };
        let failure = tokio::select! {
            generation = by_gossip => NodeFailure::Superseded { node, generation },
            generation = first_value(self.lease.superseded.clone()) => NodeFailure::Superseded { node, generation },
            address = self.membership.copied() => NodeFailure::DataDirCopied { node, address },
            now = self.moved() => NodeFailure::AddressChanged { before: self.address, now },
            reason = self.membership.ended() => NodeFailure::Gossip(reason),
            reason = self.log.ended() => NodeFailure::Log(reason),
            failure = self.log_lost() => failure,
        };
        if self.ended.is_cancelled() {
            std::future::pending::<()>().await;
        }
        failure
    }

    /// Waits until the name of this node's address stands for another address, which is returned.
    async fn moved(&self) -> SocketAddr {
        match &self.advertise {
            Some(name) => own_address::moved(name, self.address).await,
            None => std::future::pending().await,
        }
    }

    /// Waits until the log is lost for good and a restart would help. If a module here has state in memory, which a
    /// restart would lose, the function never returns.
    async fn log_lost(&self) -> NodeFailure {
        let mut lost = self.log.lost();
        // The log ends with the node.
        let Ok(Some(LogLoss { reason, .. })) =
            lost.wait_for(|lost| lost.as_ref().is_some_and(|lost| lost.restart_helps)).await.map(|lost| lost.clone())
        else {
            std::future::pending().await
        };
        let state = self.log.current_state();
        let epoch = highest_epoch(&state);
        let mine = state.assignments.iter().filter(|(_, assignment)| assignment.hosts().contains(&&self.me.node));
        let keeps: Vec<ModuleName> = mine
            .map(|(module, _)| module.clone())
            .filter(|module| !matches!(state.class(module), StateClass::None | StateClass::Durable))
            .collect();
        if !keeps.is_empty() {
            let modules = outpost_proto::text::names(&keeps);
            tracing::error!(
                modules,
                epoch,
                "restart this node with cluster.epoch_offset set to this epoch; the restart loses the in-memory state \
                 of these modules"
            );
            std::future::pending::<()>().await;
        }
        NodeFailure::LogLost { reason, epoch }
    }

    /// Announces to other nodes what this node serves, until the node is about to end.
    pub(crate) fn announce(&self, serving: Announcement) -> impl Future<Output = ()> + Send + use<> {
        let membership = self.membership.clone();
        let mut state = self.log.state();
        let node = self.me.node.clone();
        let own = self.address.ip();
        let credentials = self.credentials.clone();
        let announce = async move {
            let ingress = serving.ingress;
            let admin = serving.admin.map(|admin| admin.to_string()).unwrap_or_default();
            // A client can't connect to an unspecified address.
            let ip = if ingress.ip().is_unspecified() { own } else { ingress.ip() };
            let told = membership.update(|own| {
                own.ingress = SocketAddr::new(ip, ingress.port()).to_string();
                own.ingress_tls = serving.has_tls;
            });
            if let Err(error) = told.and_then(|()| membership.update(|own| own.admin = admin)) {
                tracing::warn!(%error, "can't publish this node's ingress address by gossip");
            }
            membership.set_lifecycle(Lifecycle::Ready);
            let mut every = interval(LOAD_INTERVAL);
            let mut drained = false;
            let mut shown = credentials.summary();
            loop {
                tokio::select! {
                    _ = every.tick() => {}
                    Ok(()) = state.changed() => {}
                }
                let drains = state.borrow_and_update().nodes.get(&node).is_some_and(|record| record.draining)
                    || serving.drain.is_cancelled();
                if drains != std::mem::replace(&mut drained, drains) {
                    // Other nodes treat a drained node like one that is about to end.
                    membership.set_lifecycle(if drains { Lifecycle::Draining } else { Lifecycle::Ready });
                }
                let shows = credentials.summary();
                if shown != shows {
                    if let Err(error) = membership.update(|own| own.trust = shows.clone()) {
                        tracing::warn!(%error, "can't publish new certificates or keys by gossip");
                    }
                    shown = shows;
                }
                membership.set_load(Load {
                    calls_in_flight: serving.calls.len() as u64,
                    connections: serving.connections.load(Ordering::Relaxed) as u64,
                });
            }
        };
        self.going.clone().run_until_cancelled_owned(announce).map(drop)
    }

    /// Announces that this node is about to end, so that its modules move to other nodes.
    pub(crate) fn go(&self) -> Departure {
        self.going.cancel();
        self.membership.set_ends();
        Departure::begin(self.me.node.clone(), &self.membership.members().borrow())
    }

    /// Waits until as many nodes vote as should in a cluster of this size. An orchestrator takes the next node down then.
    pub(crate) fn enough_voters(&self, max: u32) -> impl Future<Output = ()> + Send + 'static {
        let mut members = self.membership.members();
        let mut leadership = self.log.leadership();
        let state = self.log.state();
        let me = self.me.node.clone();
        let known_at = Instant::now() + GOSSIP_TIME;
        async move {
            loop {
                let is_known = Instant::now() >= known_at;
                let there = Arc::clone(&members.borrow_and_update());
                let state = Arc::clone(&state.borrow());
                // The log knows at once who has joined. Gossip needs a moment to know who has crashed.
                let mut nodes = 0;
                for (node, record) in &*state.nodes {
                    let runs =
                        !is_known || *node == me || there.get(node).is_some_and(|member| member.alive && !member.ends);
                    if runs && record.persistent && !record.left && !record.draining {
                        nodes += 1;
                    }
                }
                let wanted = match state.voters_set {
                    0 => usual_voters(nodes).min(max as usize),
                    set => odd((set as usize).min(nodes)),
                };
                let Leadership { voters, is_in_change, .. } = leadership.borrow_and_update().clone();
                // After a wipe, this node's old id still counts as a voter, and never votes again.
                let has_former_self = state
                    .nodes
                    .get(&me)
                    .is_some_and(|own| voters.iter().any(|(raft_id, node)| *node == me && *raft_id != own.raft_id));
                if voters.len() >= wanted && !is_in_change && !has_former_self {
                    return;
                }
                // Both channels end with the node.
                tokio::select! {
                    () = sleep_until(known_at), if !is_known => {}
                    Ok(()) = members.changed() => {}
                    Ok(()) = leadership.changed() => {}
                    else => return,
                }
            }
        }
    }

    /// Waits until this node hosts nothing that another one could host. Returns at once if all other nodes end too, or if
    /// the log is lost.
    ///
    /// # Cancel safety
    /// Dropping the future changes nothing.
    pub(crate) async fn handed_over(&self) {
        let mut state = self.log.state();
        let mut members = self.membership.members();
        let mut alone_since = None;
        while self.log.lost().borrow().is_none() {
            let state_now = Arc::clone(&state.borrow_and_update());
            let there = Arc::clone(&members.borrow_and_update());
            let others = state_now.nodes.iter().filter(|(node, record)| **node != self.me.node && !record.left);
            let others: Vec<Option<&Arc<Member>>> = others.map(|(node, _)| there.get(node)).collect();
            if others.iter().all(|member| member.is_some_and(|member| member.ends))
                || self.kept(&state_now).next().is_none()
            {
                return;
            }
            // A node that has crashed may be back soon.
            let alone = !others.iter().flatten().any(|member| member.is_available());
            alone_since = alone.then(|| alone_since.unwrap_or_else(Instant::now));
            let give_up_at = alone_since.map(|since: Instant| since + RETURN_TIME);
            // All channels end with the node.
            tokio::select! {
                () = sleep_until(give_up_at.unwrap_or_else(Instant::now)), if give_up_at.is_some() => return,
                Ok(()) = state.changed() => {}
                Ok(()) = members.changed() => {}
                else => return,
            }
        }
    }

    /// Returns the modules that this node still has to hand over: those that another node could host, and those whose
    /// move from or to this node must end first.
    fn kept<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a ModuleName> {
        let (_, spec) = state.spec();
        let kept = state.assignments.iter().filter(move |(module, assignment)| {
            let pinned = spec.modules.get(module.module()).and_then(|rules| rules.pin.as_ref());
            let stays = !self.has_heir(state, module) || pinned.is_some_and(|pin| pin.node == self.me.node);
            let on_its_way = assignment.source().is_some() && assignment.names(&self.me.node);
            on_its_way || (assignment.hosts().contains(&&self.me.node) && !stays)
        });
        kept.map(|(module, _)| module)
    }

    /// Returns whether the program of another node has the code of a module.
    fn has_heir(&self, state: &State, module: &ModuleName) -> bool {
        let others = state.nodes.iter().filter(|(node, record)| **node != self.me.node && !record.left);
        others.filter_map(|(_, record)| record.modules.get(module.module())).any(|it| it.kind != Kind::External)
    }

    /// Returns the modules that this node has not handed over.
    pub(crate) fn not_handed_over(&self) -> Vec<ModuleName> {
        self.kept(&self.log.state().borrow()).cloned().collect()
    }

    /// Admits no more calls of other nodes. Calls that are already here may go on, and make calls of their own.
    pub(crate) fn refuse_calls(&self) {
        self.front.refuse();
    }

    /// Lets calls of other nodes finish until the deadline. Returns the number of calls that did not.
    pub(crate) async fn finish_calls(&self, deadline: Instant) -> usize {
        let calls = self.front.calls();
        calls.close();
        let _ = tokio::time::timeout_at(deadline, calls.wait()).await;
        calls.len()
    }

    /// Returns the signal of [`Server::passing_streams`], for the calls of other nodes.
    pub(crate) fn passing_streams(&self) -> CancellationToken {
        self.server.passing_streams()
    }

    /// Leaves the cluster: reports the end to the log and to other nodes. A voter that the others need stays until the
    /// deadline. Stops the listener once all answers have been sent, or at the deadline.
    pub(crate) async fn leave(self, mut departure: Departure, deadline: Instant) {
        self.ended.cancel();
        let mut told = self.tell_leave().await;
        // The first look after the leave counts: it shows each voter that has left before.
        let mut released = departure.released(&self.log, self.membership.members()).boxed();
        if (&mut released).now_or_never().is_none() {
            tracing::info!("waiting until the other nodes can decide without this one");
            match tokio::time::timeout_at(deadline, released).await {
                Ok(()) if told.is_err() => told = self.tell_leave().await,
                Ok(()) => {}
                Err(_) => tracing::error!(
                    status = self.log.status(),
                    "node.stop_timeout has passed, and the other nodes may need this one for a majority; if `outpost \
                     status` shows no leader, start this node again with its data directory"
                ),
            }
        }
        if let Err(error) = told {
            tracing::warn!(error = error.to_string(), "can't tell the cluster that this node stops; it will notice");
        }
        let _ = timeout(LEAVE_TIMEOUT, self.membership.leave()).await;
        let _ = timeout(LEAVE_TIMEOUT, self.log.shutdown()).await;
        // A large answer is still being sent after its call has ended: most of it may have to wait for the network.
        self.server.stop(deadline).await;
    }

    /// Writes to the log that this node serves nothing any more.
    async fn tell_leave(&self) -> Result<(), LeaveError> {
        if self.is_alone() {
            return Ok(());
        }
        let proposed = timeout(LEAVE_TIMEOUT, self.log.propose_own(Command::Leave(self.me.clone()))).await;
        proposed.map_err(|_| LeaveError::Timeout)?.map(drop).map_err(LeaveError::Propose)
    }
}

/// Returns the highest epoch that any module has had, in this cluster or in an earlier one.
fn highest_epoch(state: &State) -> u64 {
    state
        .assignments
        .values()
        .map(|assignment| assignment.epoch)
        .chain([state.epochs_above])
        .max()
        .unwrap_or_default()
        .0
}

fn is_alone(state: &State) -> bool {
    state.nodes.values().filter(|node| !node.left).count() <= 1
}

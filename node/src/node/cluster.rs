//! Connects a node to its cluster: identity, gossip, the placement log, the lease, and the listener for other nodes.

use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use outpost_proto::{
    cluster::v1::handoff_server::HandoffServer,
    id::{Epoch, Incarnation, ModuleName, NodeId, Timestamp},
    protocol::ProtocolLevel,
};
use tokio::{
    sync::{oneshot, watch},
    task::JoinSet,
    time::{Instant, interval, sleep, sleep_until, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::server::NamedService;

pub(crate) use crate::{
    call::{slot::Slot, table::Table},
    config::{IncompatibleVersions, Settings},
    consensus::{
        Departure, Leader, Log, Lost, ProposeError, known_addresses, lease_renewal,
        log::{
            self,
            autopilot::{odd, usual_voters},
            timing::Timing,
        },
    },
    host::local::Tonic,
    machine::{ClusterClock, LeaseEnd, Runtimes, TcpListener, clock, disk, hardware, watchdog},
    membership::{Identity, Lifecycle, Load, Member, Membership, Options, Seeds, identity, own_address},
    migration::{Offers, Source},
    module::StartError,
    placement::{
        Command, CommandRejected, Declared, Interface, Limits, Node as Record, Proposal, Registration, State,
        StateClass, Versions,
    },
    security::{Acceptor, Follows, GossipKeys, NodeTls, Shown},
    server::{Facts, Front, MuxServer, Server, View, reports, seats},
};

/// The time after which gossip knows which of the other nodes run.
const GOSSIP_TIME: Duration = Duration::from_secs(5);
/// How long a node that stops waits for another one to come back, if no other node runs.
const RETURN_TIME: Duration = Duration::from_secs(3);
/// Time limit for each step in which a node leaves its cluster.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a node logs that it waits for a cluster.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// A node that has not joined after this time says what it waits for.
const JOIN_TIME: Duration = Duration::from_secs(3);
/// How often a node reports its load.
const LOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The reason why a node can't be part of its cluster any more.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Failure {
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
    Copied {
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
        /// The highest epoch of the cluster. Epochs of the next cluster must begin above it: `cluster.epochs_above`.
        epoch: u64,
    },
    /// The name in `cluster.advertise` has another address now.
    #[error("`cluster.advertise` stood for {before} at the start, and stands for {now} now: restart the node")]
    Moved {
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

/// The parameters with which a node joins its cluster.
pub(crate) struct Joining<'a> {
    pub(crate) application: &'a str,
    pub(crate) version: &'a str,
    pub(crate) declared: BTreeMap<ModuleName, Declared>,
    /// The interfaces of these modules, by digest.
    pub(crate) interfaces: BTreeMap<String, Interface>,
    /// The cluster's name.
    pub(crate) cluster: &'a str,
    pub(crate) settings: &'a Settings,
    pub(crate) trust: NodeTls,
    pub(crate) seal: Option<GossipKeys>,
    /// All objects that reload files, of this and of other parts of the node.
    pub(crate) followed: Vec<Arc<dyn Follows>>,
    /// The listener for other nodes.
    pub(crate) listener: TcpListener,
    pub(crate) table: Arc<Table>,
    pub(crate) facts: Arc<Facts>,
    pub(crate) runtimes: Runtimes,
    /// The last entry of the log that the gates reflect.
    pub(crate) obeyed: Arc<AtomicU64>,
    pub(crate) clock: ClusterClock,
    /// Gets the node's view of the cluster if the node has to wait for a leader, so that operators can ask why.
    pub(crate) waiting: oneshot::Sender<View>,
}

/// The membership of a node in its cluster.
#[derive(Debug)]
pub(crate) struct Cluster {
    me: Incarnation,
    /// The name of this node's address, if the settings have one.
    advertise: Option<String>,
    address: SocketAddr,
    membership: Membership,
    log: Log,
    lease: watch::Receiver<Option<u64>>,
    lease_end: Arc<LeaseEnd>,
    offers: Arc<Offers>,
    settled: watch::Receiver<Option<u64>>,
    superseded: watch::Receiver<Option<u64>>,
    limits: Limits,
    versions: Arc<Versions>,
    server: Server,
    trust: NodeTls,
    seal: Option<GossipKeys>,
    followed: Vec<Arc<dyn Follows>>,
    /// The front of the listener for other nodes.
    front: Front,
    joined_at: u64,
    /// Cancelled when the node is about to end.
    going: CancellationToken,
    ended: CancellationToken,
    _tasks: JoinSet<()>,
}

/// The facts that a serving node announces to other nodes.
pub(crate) struct Serving {
    /// The address for clients, and whether it speaks TLS.
    pub(crate) ingress: (SocketAddr, bool),
    pub(crate) admin: Option<SocketAddr>,
    pub(crate) calls: TaskTracker,
    pub(crate) connections: Arc<AtomicUsize>,
    /// Cancelled when the node drains itself.
    pub(crate) drain: CancellationToken,
}

fn cluster_error(error: impl fmt::Display) -> StartError {
    StartError::Cluster(error.to_string())
}

impl Cluster {
    /// Joins a cluster, or founds one, and registers this node. The current runtime must be that of the control threads.
    ///
    /// # Errors
    /// A data directory or an address that can't be used, or a cluster that refuses the node.
    /// # Cancel safety
    /// Dropping the future leaves the cluster without notice, as a crash would.
    pub(crate) async fn join(joining: Joining<'_>) -> Result<Self, StartError> {
        let Joining {
            application,
            version,
            declared,
            interfaces,
            cluster: name,
            settings,
            trust,
            seal,
            followed,
            listener,
            table,
            facts,
            runtimes,
            obeyed,
            clock,
            waiting,
        } = joining;
        let (node, cluster) = (&settings.node, &settings.cluster);
        let data_dir = node.data_dir.clone();
        let identity = disk::blocking(move || Identity::load(data_dir.as_deref(), clock::wall()))
            .await
            .map_err(cluster_error)?
            .map_err(cluster_error)?;
        let me = Incarnation { node: node.name.clone(), generation: identity.generation };
        let listen = listener.local_addr().map_err(cluster_error)?;
        let address = match &cluster.advertise {
            Some(name) => own_address::resolve(name, listen).await,
            None => listen,
        };
        let is_name = cluster.advertise.as_ref().is_some_and(|name| name.parse::<SocketAddr>().is_err());
        if is_name && address.ip().is_loopback() && !listen.ip().is_loopback() {
            return Err(cluster_error(format!(
                "cluster.advertise stands for {address} on this machine, where no other machine reaches the node: set it \
                 to an address, or correct the name in /etc/hosts"
            )));
        }

        let data_dir = node.data_dir.clone();
        let remembered = disk::blocking(move || data_dir.map(|dir| known_addresses::read(&dir)).unwrap_or_default());
        let remembered = remembered.await.map_err(cluster_error)?;
        let seeds = Seeds::new(cluster.seeds.clone(), cluster.seeds_file.clone(), vec![listen, address]);
        let own = Member {
            application: application.to_owned(),
            version: version.to_owned(),
            raft_id: identity.raft_id,
            persistent: identity.persistent,
            labels: node.labels.clone(),
            trust: Shown::of(&trust, seal.as_ref(), &followed),
            ..Member::new(identity.generation, address)
        };
        let options = Options {
            node: node.name.clone(),
            cluster: name.to_owned(),
            listen,
            seeds,
            remembered: remembered.values().copied().collect(),
            seal: seal.clone(),
            switch: trust.switch.clone(),
            interval: cluster.gossip_interval.get(),
            phi: cluster.gossip_phi,
            own,
        };
        let membership = Membership::start(options).await.map_err(cluster_error)?;
        let mut tasks = JoinSet::new();
        let record = Record {
            generation: identity.generation,
            marker: identity.marker.clone(),
            marker_since: 0,
            raft_id: identity.raft_id,
            start: identity.starts.last().cloned().unwrap_or_default(),
            persistent: identity.persistent,
            epochs_above: Epoch(cluster.epochs_above),
            lease_ms: u64::try_from(cluster.lease.get().as_millis()).unwrap_or(u64::MAX),
            labels: hardware::labels().into_iter().chain(node.labels.clone()).collect(),
            application: application.to_owned(),
            version: version.to_owned(),
            version_since: 0,
            modules: declared.into(),
            cordoned: false,
            draining: false,
            lets_go: false,
            left: false,
            left_at: Timestamp(0),
            protocol: ProtocolLevel::CURRENT,
            keeps_checkpoints: node.data_dir.is_some() && settings.checkpoints.url.is_empty(),
            build: disk::program_stamp(),
        };
        let mut before = identity.starts.clone();
        before.pop();
        let log = Log::open(log::Options {
            identity,
            node: node.name.clone(),
            cluster_name: name.to_owned(),
            data_dir: node.data_dir.clone(),
            members: membership.members(),
            trust: trust.clone(),
            seeds: membership.seeds(),
            initial_voters: cluster.initial_voters.clone(),
            max_voters: cluster.max_voters,
            datagrams: seal.as_ref().map(|seal| Arc::clone(&seal.datagrams)),
            clock,
            timing: Timing { lease: cluster.lease.get(), ..Timing::default() },
        })
        .await
        .map_err(cluster_error)?;

        let (consensus, placement) = log.services();
        let offers = Arc::new(Offers::default());
        let handoff = HandoffServer::new(Source::new(Arc::clone(&offers), log.cluster()));
        let built_in = [
            built_in(consensus),
            built_in(placement),
            built_in(handoff),
            built_in(seats::server(Arc::clone(&facts))),
            built_in(reports::server(facts, log.cluster())),
        ];
        // The node's own services come last, so that no module can replace them.

        let slots = table.slots().filter(|slot| !slot.is_built_in()).cloned();
        let front = Front::for_nodes(Arc::new(Table::new(slots.chain(built_in)))).of_cluster(log.cluster());
        let table = front.table().slots().cloned();
        let carried = MuxServer::new(front.clone()).slot();
        let front = front.with(Arc::new(Table::new(table.chain([carried]))));
        let acceptor = Acceptor::for_nodes(&trust);
        let server = Server::start(listener, acceptor, front.clone(), &settings.private_listener(), Some(runtimes));

        let limits = Limits { max_rebalancing: cluster.max_rebalancing, max_moves: cluster.max_moves };
        let versions = Arc::new(Versions::default());
        let (settled_tx, settled) = watch::channel(None);
        let leader = Leader {
            me: node.name.clone(),
            log: log.clone(),
            members: membership.members(),
            limits,
            versions: Arc::clone(&versions),
            initial: cluster.initial_voters.clone(),
            move_timeout: cluster.move_timeout.get(),
            forget_after: cluster.forget_after.get(),
            settled: settled_tx,
        };
        tasks.spawn(leader.run().boxed());
        tasks.spawn(announce_clock(log.clock_problem(), membership.clone()).boxed());
        let view = View {
            me: me.node.clone(),
            log: log.clone(),
            members: membership.members(),
            limits,
            versions: Arc::clone(&versions),
        };
        let reporting = tasks.spawn(report_wait(view, waiting).boxed());
        let id = joined(&log).await?;
        if let Err(error) = membership.set_cluster(&id) {
            tracing::warn!(%error, "can't publish this node's cluster by gossip");
        }

        let incompatible = cluster.incompatible_versions;
        let start = record.start.clone();
        let newcomer = Newcomer { me: &me, record, interfaces, incompatible, before };
        let joined_at = newcomer.register(&log, &versions).await?;
        reporting.abort();
        if let Some(dir) = node.data_dir.clone() {
            let known =
                known_addresses::keep(dir.clone(), me.node.clone(), remembered, log.state(), membership.members());
            tasks.spawn(known.boxed());
            match disk::blocking(move || identity::registered(&dir, &start)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::warn!(%error, "this start is not noted in the data directory"),
                Err(error) => tracing::warn!(%error, "this start is not noted in the data directory"),
            }
        }

        let (held_tx, lease) = watch::channel(None);
        let (superseded_tx, superseded) = watch::channel(None);
        let lease_end = Arc::new(LeaseEnd::default());
        tasks.spawn(watchdog::watch(Arc::clone(&lease_end)).boxed());
        let (kept, term, end) = (log.clone(), cluster.lease.get(), Arc::clone(&lease_end));
        tasks.spawn(async move {
            let generation = lease_renewal::keep(kept, term, held_tx, end, obeyed).await;
            superseded_tx.send_replace(Some(generation));
            // Callers who wait for the generation must get it, and not the end of this task.
            std::future::pending::<()>().await;
        });
        Ok(Self {
            me,
            advertise: cluster.advertise.clone(),
            address,
            membership,
            log,
            lease,
            lease_end,
            offers,
            settled,
            superseded,
            limits,
            versions,
            server,
            trust,
            seal,
            followed,
            front,
            joined_at,
            going: CancellationToken::new(),
            ended: CancellationToken::new(),
            _tasks: tasks,
        })
    }

    pub(crate) fn me(&self) -> &Incarnation {
        &self.me
    }

    /// Returns the address for other nodes.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the index of the entry with which this node has registered.
    pub(crate) fn joined_at(&self) -> u64 {
        self.joined_at
    }

    pub(crate) fn membership(&self) -> &Membership {
        &self.membership
    }

    pub(crate) fn log(&self) -> &Log {
        &self.log
    }

    /// Returns the term of the lease under which this node may serve exclusive modules. `None` while it holds no lease.
    pub(crate) fn lease(&self) -> watch::Receiver<Option<u64>> {
        self.lease.clone()
    }

    /// Returns the end of the lease, which gates check.
    pub(crate) fn lease_end(&self) -> Arc<LeaseEnd> {
        Arc::clone(&self.lease_end)
    }

    /// Returns the modules that move away from here. Their targets ask for them.
    pub(crate) fn offers(&self) -> Arc<Offers> {
        Arc::clone(&self.offers)
    }

    pub(crate) fn view(&self) -> View {
        let Self { me, log, membership, limits, versions, .. } = self;
        let (members, versions) = (membership.members(), Arc::clone(versions));
        View { me: me.node.clone(), log: log.clone(), members, limits: *limits, versions }
    }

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
    pub(crate) async fn failed(&self) -> Failure {
        let node = self.me.node.clone();
        let mut by_lease = self.superseded.clone();
        // With certificates, gossip alone ends no node, since everybody with a gossip key could send this news. The log
        // confirms it a moment later by refusing the lease.
        let by_gossip = async {
            let generation = self.membership.superseded().await;
            if self.trust.identity().is_some() {
                tracing::warn!(
                    generation,
                    "gossip says that a newer process has this node's name; the log has not confirmed it"
                );
                std::future::pending::<()>().await;
            }
            generation
        };
        let failure = tokio::select! {
            generation = by_gossip => Failure::Superseded { node, generation },
            Ok(generation) = by_lease.wait_for(Option::is_some) => {
                Failure::Superseded { node, generation: generation.unwrap_or_default() }
            }
            address = self.membership.copied() => Failure::Copied { node, address },
            now = self.moved() => Failure::Moved { before: self.address, now },
            reason = self.membership.ended() => Failure::Gossip(reason),
            reason = self.log.ended() => Failure::Log(reason),
            (reason, epoch) = self.log_lost() => Failure::LogLost { reason, epoch },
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
    async fn log_lost(&self) -> (String, u64) {
        let (mut lost, state) = (self.log.lost(), self.log.state());
        // The log ends with the node.
        let Ok(Some(Lost { reason, .. })) =
            lost.wait_for(|lost| lost.as_ref().is_some_and(|lost| lost.restart_helps)).await.map(|lost| lost.clone())
        else {
            std::future::pending().await
        };
        let (epoch, keeps) = {
            let state = state.borrow();
            let epoch = highest_epoch(&state);
            let in_memory =
                |module: &ModuleName| !matches!(state.class(module), StateClass::None | StateClass::Durable);
            let mine = state.assignments.iter().filter(|(_, assignment)| assignment.hosts().contains(&&self.me.node));
            (epoch, mine.filter(|(module, _)| in_memory(module)).map(|(module, _)| module.clone()).collect::<Vec<_>>())
        };
        if !keeps.is_empty() {
            let modules = outpost_proto::text::names(&keeps);
            tracing::error!(
                modules,
                epoch,
                "restart this node with cluster.epochs_above set to this epoch; the restart loses the in-memory state \
                 of these modules"
            );
            std::future::pending::<()>().await;
        }
        (reason, epoch)
    }

    /// Returns the loss of the log, if it is lost for good. Then no node can take over modules.
    pub(crate) fn lost(&self) -> watch::Receiver<Option<Lost>> {
        self.log.lost()
    }

    /// Announces to other nodes what this node serves, until the node is about to end.
    pub(crate) fn announce(&self, serving: Serving) -> impl Future<Output = ()> + Send + use<> {
        let (membership, mut state, node) = (self.membership.clone(), self.log.state(), self.me.node.clone());
        let (going, own) = (self.going.clone(), self.address.ip());
        let (trust, seal, followed) = (self.trust.clone(), self.seal.clone(), self.followed.clone());
        let announce = async move {
            let (ingress, tls) = serving.ingress;
            let admin = serving.admin.map(|admin| admin.to_string()).unwrap_or_default();
            // A client can't connect to an unspecified address.
            let ip = if ingress.ip().is_unspecified() { own } else { ingress.ip() };
            let told = membership
                .set_ingress(&SocketAddr::new(ip, ingress.port()).to_string(), tls)
                .and_then(|()| membership.set_admin(&admin));
            if let Err(error) = told {
                tracing::warn!(%error, "can't publish this node's ingress address by gossip");
            }
            membership.set_lifecycle(Lifecycle::Ready);
            let mut every = interval(LOAD_INTERVAL);
            let mut drained = false;
            let mut shown = Shown::of(&trust, seal.as_ref(), &followed);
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
                let shows = Shown::of(&trust, seal.as_ref(), &followed);
                if shown != shows {
                    if let Err(error) = membership.set_trust(shows.clone()) {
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
        async move {
            going.run_until_cancelled_owned(announce).await;
        }
    }

    /// Announces that this node is about to end, so that its modules move to other nodes.
    pub(crate) fn go(&self) -> Departure {
        self.going.cancel();
        self.membership.set_ends();
        Departure::begin(self.me.node.clone(), &self.membership.members().borrow())
    }

    /// Waits until as many nodes vote as should in a cluster of this size.
    pub(crate) fn enough_voters(&self, most: u32) -> impl Future<Output = ()> + Send + 'static {
        let (mut members, mut leadership, state) = (self.membership.members(), self.log.leadership(), self.log.state());
        let me = self.me.node.clone();
        let known_at = Instant::now() + GOSSIP_TIME;
        async move {
            loop {
                let is_known = Instant::now() >= known_at;
                let (there, state) = (Arc::clone(&members.borrow_and_update()), Arc::clone(&state.borrow()));
                // The log knows at once who has joined. Gossip needs a moment to know who has crashed.
                let may_vote = |(node, record): &(&NodeId, &Record)| {
                    let runs = || there.get(*node).is_some_and(|member| member.alive && !member.ends);
                    record.persistent && !record.left && !record.draining && (!is_known || **node == me || runs())
                };
                let nodes = state.nodes.iter().filter(may_vote).count();
                let wanted = match state.voters_set {
                    0 => usual_voters(nodes).min(most as usize),
                    set => odd((set as usize).min(nodes)),
                };
                if leadership.borrow_and_update().voters.len() >= wanted {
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
            let (state_now, there) = (Arc::clone(&state.borrow_and_update()), Arc::clone(&members.borrow_and_update()));
            let others = || state_now.nodes.iter().filter(|(node, record)| **node != self.me.node && !record.left);
            let member = |node: &NodeId| there.get(node);
            let takes = |member: &Arc<Member>| {
                member.alive && !member.ends && matches!(member.lifecycle, Lifecycle::Joining | Lifecycle::Ready)
            };
            if others().all(|(node, _)| member(node).is_some_and(|member| member.ends))
                || self.kept(&state_now).next().is_none()
            {
                return;
            }
            // A node that has crashed may be back soon.
            let alone = !others().any(|(node, _)| member(node).is_some_and(takes));
            alone_since = alone.then(|| alone_since.unwrap_or_else(Instant::now));
            let patience = alone_since.map(|since: Instant| since + RETURN_TIME);
            // All channels end with the node.
            tokio::select! {
                () = sleep_until(patience.unwrap_or_else(Instant::now)), if patience.is_some() => return,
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
            let stays = state.declaration(module).is_none() || pinned.is_some_and(|pin| pin.node == self.me.node);
            let on_its_way = assignment.source().is_some() && assignment.names(&self.me.node);
            on_its_way || (assignment.hosts().contains(&&self.me.node) && !stays)
        });
        kept.map(|(module, _)| module)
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
            tracing::warn!(error, "can't tell the cluster that this node stops; it will notice");
        }
        let _ = timeout(LEAVE_TIMEOUT, self.membership.leave()).await;
        let _ = timeout(LEAVE_TIMEOUT, self.log.shutdown()).await;
        // A large answer is still being sent after its call has ended: most of it may have to wait for the network.
        self.server.stop(deadline).await;
    }

    /// Writes to the log that this node serves nothing any more. The error is for people.
    async fn tell_leave(&self) -> Result<(), String> {
        if self.is_alone() {
            return Ok(());
        }
        let proposal = self.proposal(Command::Leave(self.me.clone()));
        let proposed = timeout(LEAVE_TIMEOUT, self.log.propose(proposal)).await;
        proposed.map_err(|_| "no majority has confirmed it in time")?.map(drop).map_err(|error| error.to_string())
    }

    fn proposal(&self, command: Command) -> Proposal {
        Proposal::new(self.log.clock().now(), self.me.node.to_string(), command)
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

fn built_in<S, B>(server: S) -> Arc<Slot>
where
    S: tower::Service<http::Request<tonic::body::Body>, Response = http::Response<B>> + NamedService,
    S: Clone + Send + Sync + 'static,
    S::Error: Into<crate::BoxError>,
    S::Future: Send,
    B: http_body::Body<Data = bytes::Bytes> + Send + 'static,
    B::Error: Into<crate::BoxError>,
{
    Arc::new(Slot::built_in(S::NAME, Box::new(Tonic(server))))
}

/// Tells other nodes whether this node trusts its clock, for as long as the log runs.
async fn announce_clock(mut problem: watch::Receiver<Option<String>>, membership: Membership) {
    loop {
        let text = problem.borrow_and_update().clone().unwrap_or_default();
        if let Err(error) = membership.set_clock_problem(text) {
            tracing::warn!(%error, "can't publish the problem of this node's clock by gossip");
        }
        if problem.changed().await.is_err() {
            return;
        }
    }
}

/// Waits until this node belongs to a cluster. Returns the cluster's id.
async fn joined(log: &Log) -> Result<String, StartError> {
    let mut cluster = log.cluster();
    tokio::select! {
        id = cluster.wait_for(|id| !id.is_empty()) => Ok(id.map_err(cluster_error)?.clone()),
        reason = log.ended() => Err(cluster_error(reason)),
    }
}

/// Says what a node waits for that is slow to join: in its log, and by `operators`. Never returns.
async fn report_wait(view: View, operators: oneshot::Sender<View>) {
    sleep(JOIN_TIME).await;
    let log = view.log.clone();
    let members = view.members.clone();
    // Nobody listens once the start has ended.
    let _ = operators.send(view);
    loop {
        tracing::warn!(status = log.status(), "this node has not joined its cluster yet");
        for problem in crate::membership::protocol_problems(&members.borrow()) {
            tracing::error!(problem, "this node may be unable to join");
        }
        sleep(REPORT_INTERVAL).await;
    }
}

/// A node that is about to register.
struct Newcomer<'a> {
    me: &'a Incarnation,
    record: Record,
    /// The interfaces of its modules, by digest.
    interfaces: BTreeMap<String, Interface>,
    incompatible: IncompatibleVersions,
    /// Earlier starts on the same data directory.
    before: Vec<String>,
}

impl Newcomer<'_> {
    /// Registers the node. Tries again until the cluster accepts it or refuses it for good. Returns the index of the
    /// log entry.
    async fn register(self, log: &Log, versions: &Versions) -> Result<u64, StartError> {
        let mut pause = Duration::from_millis(50);
        let mut told = None;
        // The state that this node knew when it stopped may be long outdated. So the node refuses nothing before the
        // log has reported its current index.
        let mut current = 0;
        loop {
            let mut states = log.state();
            let known = timeout(REPORT_INTERVAL, states.wait_for(|state| state.index >= current)).await;
            let known = known.ok().and_then(Result::ok).map(|state| Arc::clone(&state));
            let Some(state) = known else {
                tracing::warn!(index = current, "still waiting for this entry of the placement log");
                continue;
            };
            let problem = versions.misfit(&state, &self.me.node, &self.record, &self.interfaces);
            let mut compared = state.index;
            match (&problem, self.incompatible) {
                (Some(problem), IncompatibleVersions::Refuse) if current > 0 => {
                    return Err(StartError::Incompatible(problem.clone()));
                }
                // The log refuses index 0, and reports its current index.
                (Some(_), IncompatibleVersions::Refuse) => compared = 0,
                (Some(problem), IncompatibleVersions::Join) if told.as_ref() != Some(problem) => {
                    tracing::warn!(problem, "this version of the program is incompatible with other nodes");
                }
                _ => {}
            }
            told = problem;
            let new = self.interfaces.iter().filter(|(digest, _)| !state.interfaces.contains_key(*digest));
            let brings = new.map(|(digest, interface)| (digest.clone(), interface.clone())).collect();
            let (node, record) = (self.me.node.clone(), self.record.clone());
            let before = self.before.clone();
            let command = Command::Register(Registration { node, record, brings, compared, before });
            let proposal = Proposal::new(log.clock().now(), self.me.node.to_string(), command);
            let mut lost = log.lost();
            let proposed = tokio::select! {
                proposed = log.propose(proposal) => proposed,
                Ok(lost) = lost.wait_for(Option::is_some) => {
                    let Some(Lost { reason, restart_helps }) = lost.clone() else { continue };
                    let epoch = highest_epoch(&log.state().borrow()).max(self.record.epochs_above.0);
                    return Err(if restart_helps { StartError::LogLost { reason, epoch } } else { StartError::Cluster(reason) });
                }
            };
            match proposed {
                Ok(Ok(index)) => return Ok(index),
                Ok(Err(CommandRejected::Uncompared { index, .. })) => {
                    current = index;
                    continue;
                }
                Ok(Err(refused)) => return Err(cluster_error(refused)),
                // `report_wait` has the reason.
                Err(ProposeError::NoLeader { .. }) => {}
                Err(error) => tracing::warn!(%error, "the cluster did not take this node yet"),
            }
            sleep(pause).await;
            pause = (pause * 2).min(Duration::from_secs(2));
        }
    }
}

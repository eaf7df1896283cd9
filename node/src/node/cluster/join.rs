//! Joining a cluster.
//!
//! A node loads its identity, starts gossip, opens the placement log and the cluster listener, registers itself, and
//! finally starts renewing its lease.

use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use futures_util::FutureExt as _;
use outpost_call::{
    broadcast::{feed, hub::BroadcastHub},
    call::{slot::Slot, table::ServiceTable},
    host::local::{GrpcService, TonicService},
};
use outpost_cluster::{GossipOptions, Member, Membership, NodeIdentity, Seeds, identity, own_address};
use outpost_core::{
    config::Settings,
    executor::Standby,
    machine::{ClusterClock, LeaseExpiry, Runtimes, TcpListener, clock, disk, hardware, watchdog},
    util::{Backoff, first_value},
};
use outpost_module::StartError;
use outpost_placement::{
    Command, CompatChecker, Incompatibility, Interface, ModuleDeclaration, MoveLimits, Node as Record, Registration,
    Rejection, State, StoreReachability,
    versions::{RemovedMethod, removed_methods},
};
use outpost_proto::{
    cluster::v1::handoff_server::HandoffServer,
    id::{Epoch, Incarnation, ModuleName, Timestamp},
    protocol::ProtocolLevel,
};
use outpost_raft::{
    Log, LogLoss, PlacementPlanner, ProposeError, known_addresses, lease_renewal,
    log::{self, Bootstrap, timing::Timing},
};
use outpost_security::Acceptor;
use outpost_server::{
    ClusterHandle, Frontend, IngressServer, Intake, NodeInfo,
    migration::{HandoffService, MoveOffers},
    pool_service, reports,
};
use outpost_store::database::StoreDatabase;
use tokio::{
    sync::{oneshot, watch},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::server::NamedService;

use super::{Cluster, Lease};
use crate::node::{
    credentials::NodeCredentials,
    succession::{Eviction, Succession},
};

/// Interval between log messages while waiting to join.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// How long joining can take before the node starts reporting what it is waiting for.
const SLOW_JOIN_THRESHOLD: Duration = Duration::from_secs(3);

/// The description of a program's modules that a node registers with the cluster.
#[derive(Clone)]
pub(crate) struct ProgramDeclaration {
    pub(crate) modules: BTreeMap<ModuleName, ModuleDeclaration>,
    /// Interfaces that have descriptors, keyed by digest.
    pub(crate) interfaces: BTreeMap<String, Interface>,
}

/// Everything a node needs in order to join a cluster.
pub(crate) struct Joiner<'a> {
    pub(crate) application: &'a str,
    pub(crate) version: &'a str,
    /// Name of the cluster to join.
    pub(crate) cluster: &'a str,
    pub(crate) settings: &'a Settings,
    pub(crate) declaration: ProgramDeclaration,
    /// Result of connecting to the store, or `None` if the program does not need one.
    pub(crate) store: Option<StoreReachability>,
    /// Database backing the store.
    pub(crate) database: Option<Arc<StoreDatabase>>,
    /// Access to the cluster record, or `None` if the node is not diskless.
    pub(crate) succession: Option<Arc<Succession>>,
    pub(crate) credentials: NodeCredentials,
    pub(crate) table: Arc<ServiceTable>,
    pub(crate) info: Arc<NodeInfo>,
    pub(crate) intake: Intake,
    pub(crate) standby: Arc<Standby>,
    pub(crate) topics: Arc<BroadcastHub>,
    pub(crate) runtimes: Runtimes,
    /// Index of the last log entry that has been applied to the modules' admission gates.
    pub(crate) enforced_index: Arc<AtomicU64>,
    pub(crate) clock: ClusterClock,
}

fn cluster_error(error: impl fmt::Display) -> StartError {
    StartError::Cluster(error.to_string())
}

fn incompatible(rejected: &[Incompatibility]) -> StartError {
    let problems: Vec<&str> = rejected.iter().map(|it| it.problem.as_str()).collect();
    let overrides: Vec<String> = rejected.iter().map(|it| it.allowed_by.to_string()).collect();
    StartError::Incompatible { problems: problems.join("; "), overrides: overrides.join(", ") }
}

impl Joiner<'_> {
    /// Joins an existing cluster or creates a new one, then registers this node.
    ///
    /// Must be called on the control runtime. If joining takes a while, a view of the cluster is sent on `waiting` so
    /// that the admin API can start early and operators can find out why.
    ///
    /// # Errors
    /// Returns an error if the data directory or an address is unusable, or if the cluster rejects the node.
    ///
    /// # Cancel safety
    /// If the future is dropped, the node disappears without notifying the cluster, as if it had crashed.
    pub(crate) async fn join(
        self,
        listener: TcpListener,
        waiting: oneshot::Sender<ClusterHandle>,
    ) -> Result<Cluster, StartError> {
        let identity = self.in_data_dir(|dir| NodeIdentity::load(dir, clock::wall())).await?.map_err(cluster_error)?;
        let remembered = self.in_data_dir(|dir| dir.map(known_addresses::read).unwrap_or_default()).await?;
        // In the simulation, computing the digest does not touch the disk, so it doesn't need a blocking thread.
        let build = match cfg!(outpost_simulation) {
            true => disk::program_digest(),
            false => disk::blocking(disk::program_digest).await.map_err(cluster_error)?,
        };
        let listen = listener.local_addr().map_err(cluster_error)?;
        let address = self.advertised(listen).await?;
        let (bootstrap, peers) = match &self.succession {
            Some(succession) => succession.find_cluster(address).await?,
            None => (Bootstrap::Discover, remembered.values().copied().collect()),
        };
        let membership = self.start_gossip(&identity, listen, address, peers.clone()).await?;
        let me = Incarnation { node: self.settings.node.name.clone(), generation: identity.generation };
        let registration = self.registration(&identity, build);
        let log = self.open_log(identity, &membership, bootstrap, peers).await?;
        let offers = Arc::new(MoveOffers::default());
        // Start the listener before registering, because the placement log needs it to receive Raft messages.
        let (front, server) = self.start_cluster_listener(listener, &log, &offers);

        let view = self.view(&log, &membership);
        let mut tasks = JoinSet::new();
        let settled = self.spawn_leader(&view, &mut tasks);
        tasks.spawn(announce_clock(log.clock_problem(), membership.clone()).boxed());
        let reporting = tasks.spawn(report_wait(view.clone(), waiting).boxed());
        let cluster = joined(&log, self.settings.cluster.bootstrap_timeout.get()).await?;
        if let Err(error) = membership.update(|own| own.cluster = cluster) {
            tracing::warn!(%error, "failed to gossip cluster ID");
        }
        let evicted = self.spawn_heartbeats(&view, &mut tasks);
        let joined_at = tokio::select! {
            registered = self.register(&registration, &log, &view.versions) => registered?,
            eviction = first_value(evicted.clone()) => return Err(eviction.into()),
        };
        reporting.abort();
        if let Some(dir) = self.settings.node.data_dir.clone() {
            let known =
                known_addresses::keep(dir.clone(), me.node.clone(), remembered, log.state(), membership.members());
            tasks.spawn(known.boxed());
            record_start(dir, registration.record.start).await;
        }

        let lease = self.spawn_lease_tasks(&log, &mut tasks);
        Ok(Cluster {
            me,
            advertise: self.settings.cluster.advertise.clone(),
            address,
            membership,
            view,
            log,
            lease,
            succession: self.succession,
            evicted,
            offers,
            settled,
            server,
            credentials: self.credentials,
            front,
            joined_at,
            shutting_down: CancellationToken::new(),
            ended: CancellationToken::new(),
            _tasks: tasks,
        })
    }

    /// Runs `work` on a blocking thread, passing it the data directory if there is one.
    async fn in_data_dir<T: Send + 'static>(
        &self,
        work: impl FnOnce(Option<&Path>) -> T + Send + 'static,
    ) -> Result<T, StartError> {
        let dir = self.settings.node.data_dir.clone();
        disk::blocking(move || work(dir.as_deref())).await.map_err(cluster_error)
    }

    /// Resolves the address to advertise to other nodes.
    async fn advertised(&self, listen: SocketAddr) -> Result<SocketAddr, StartError> {
        let cluster = &self.settings.cluster;
        let address = match &cluster.advertise {
            Some(name) => own_address::resolve(name, listen).await,
            None => listen,
        };
        let is_name = cluster.advertise.as_ref().is_some_and(|name| name.parse::<SocketAddr>().is_err());
        // Some distributions map the machine's host name to a loopback address in /etc/hosts.
        if is_name && address.ip().is_loopback() && !listen.ip().is_loopback() {
            return Err(cluster_error(format!(
                "`cluster.advertise` resolves to the loopback address {address}, which other machines cannot reach; \
                 set it to an IP address or fix the entry in /etc/hosts"
            )));
        }
        Ok(address)
    }

    async fn start_gossip(
        &self,
        identity: &NodeIdentity,
        listen: SocketAddr,
        address: SocketAddr,
        remembered: Vec<SocketAddr>,
    ) -> Result<Membership, StartError> {
        let Settings { node, cluster, .. } = self.settings;
        let seeds = Seeds::new(cluster.seeds.clone(), cluster.seeds_file.clone(), vec![listen, address]);
        let own = Member {
            application: self.application.to_owned(),
            version: self.version.to_owned(),
            raft_id: identity.raft_id,
            persistent: identity.persistent,
            labels: node.labels.clone(),
            trust: self.credentials.summary(),
            ..Member::new(identity.generation, address)
        };
        let options = GossipOptions {
            node: node.name.clone(),
            cluster: self.cluster.to_owned(),
            listen,
            seeds,
            remembered,
            gossip_keys: self.credentials.for_gossip.clone(),
            switch: self.credentials.for_nodes.switch.clone(),
            interval: cluster.gossip_interval.get(),
            phi: cluster.phi_threshold,
            own,
        };
        Membership::start(options).await.map_err(cluster_error)
    }

    /// Opens the placement log. A diskless node uses `peers` as its seeds.
    async fn open_log(
        &self,
        identity: NodeIdentity,
        membership: &Membership,
        bootstrap: Bootstrap,
        peers: Vec<SocketAddr>,
    ) -> Result<Log, StartError> {
        let Settings { node, cluster, .. } = self.settings;
        let lease = cluster.lease_duration.get();
        let (seeds, timing) = match bootstrap {
            Bootstrap::Discover => (membership.seeds(), Timing { lease, ..Timing::default() }),
            Bootstrap::Join { .. } | Bootstrap::Found(_) => (Some(watch::channel(peers).1), Timing::diskless(lease)),
        };
        let options = log::LogOptions {
            bootstrap,
            identity,
            node: node.name.clone(),
            cluster_name: self.cluster.to_owned(),
            data_dir: node.data_dir.clone(),
            members: membership.members(),
            trust: self.credentials.for_nodes.clone(),
            seeds,
            initial_voters: cluster.initial_voters.clone(),
            max_voters: cluster.max_voters,
            zone_label: cluster.zone_label.clone(),
            datagrams: self.credentials.for_gossip.as_ref().map(|keys| Arc::clone(&keys.datagrams)),
            clock: self.clock.clone(),
            timing,
        };
        Log::open(options).await.map_err(cluster_error)
    }

    /// Starts the cluster listener.
    fn start_cluster_listener(
        &self,
        listener: TcpListener,
        log: &Log,
        offers: &Arc<MoveOffers>,
    ) -> (Frontend, IngressServer) {
        let (consensus, placement) = log.services();
        let built_in = [
            built_in(consensus),
            built_in(placement),
            built_in(HandoffServer::new(HandoffService::new(Arc::clone(offers), log.cluster()))),
            built_in(pool_service::server(Arc::clone(&self.info))),
            built_in(feed::server(Arc::clone(&self.topics))),
            built_in(reports::server(Arc::clone(&self.info), log.cluster())),
        ];
        // Built-in services go last so that a module cannot override them.
        let slots = self.table.slots().filter(|slot| !slot.is_built_in()).cloned();
        let front = Frontend::for_nodes(Arc::new(ServiceTable::new(slots.chain(built_in)))).of_cluster(log.cluster());
        let front = front.with_intake(self.intake.for_nodes()).with_standby(Arc::clone(&self.standby));
        let front = front.with_mux();
        let acceptor = Acceptor::for_nodes(&self.credentials.for_nodes);
        let settings = self.settings.private_listener();
        let server = IngressServer::start(listener, acceptor, front.clone(), &settings, Some(self.runtimes.clone()));
        (front, server)
    }

    fn view(&self, log: &Log, membership: &Membership) -> ClusterHandle {
        let Settings { node, cluster, .. } = self.settings;
        ClusterHandle {
            me: node.name.clone(),
            log: log.clone(),
            members: membership.members(),
            limits: MoveLimits {
                max_rebalance_moves: cluster.max_rebalance_moves,
                max_concurrent_moves: cluster.max_concurrent_moves,
            },
            versions: Arc::default(),
        }
    }

    /// Spawns the task that places modules while this node is the leader.
    ///
    /// Whenever the task finds that there is nothing left to place, it publishes the current log index on the returned
    /// channel.
    fn spawn_leader(&self, view: &ClusterHandle, tasks: &mut JoinSet<()>) -> watch::Receiver<Option<u64>> {
        let cluster = &self.settings.cluster;
        let ClusterHandle { log, members, limits, versions, .. } = view.clone();
        let (settled, receiver) = watch::channel(None);
        let leader = PlacementPlanner {
            log,
            members,
            limits,
            versions,
            initial: cluster.initial_voters.clone(),
            move_timeout: cluster.move_timeout.get(),
            forget_after: cluster.forget_after.get(),
            settled,
        };
        tasks.spawn(leader.run().boxed());
        receiver
    }

    /// Spawns the tasks that maintain a diskless node's store lease.
    ///
    /// The returned channel receives a value if the node is evicted from its cluster.
    fn spawn_heartbeats(&self, view: &ClusterHandle, tasks: &mut JoinSet<()>) -> watch::Receiver<Option<Eviction>> {
        let (evicted, receiver) = watch::channel(None);
        if let Some((succession, store_lease)) = self.succession.clone().zip(view.log.store_lease()) {
            let ClusterHandle { log, members, .. } = view.clone();
            tasks.spawn(watchdog::watch(Arc::clone(&store_lease.expiry)).boxed());
            let info = Arc::clone(&self.info);
            let heartbeats = async move {
                evicted.send_replace(Some(succession.run(&log, members, store_lease, &info.is_isolated).await));
            };
            tasks.spawn(heartbeats.boxed());
        }
        receiver
    }

    /// Builds the part of this node's registration that does not change between attempts.
    fn registration(&self, identity: &NodeIdentity, build: String) -> Registration {
        let Settings { node, cluster, .. } = self.settings;
        let record = Record {
            generation: identity.generation,
            marker: identity.marker.clone(),
            marker_since: 0,
            raft_id: identity.raft_id,
            start: identity.starts.last().cloned().unwrap_or_default(),
            persistent: identity.persistent,
            epochs_above: Epoch(cluster.epoch_offset),
            lease_ms: u64::try_from(cluster.lease_duration.get().as_millis()).unwrap_or(u64::MAX),
            labels: hardware::labels().into_iter().chain(node.labels.clone()).collect(),
            application: self.application.to_owned(),
            version: self.version.to_owned(),
            version_since: 0,
            modules: self.declaration.modules.clone().into(),
            cordoned: false,
            draining: false,
            may_discard_state: false,
            left: false,
            left_at: Timestamp(0),
            protocol: ProtocolLevel::CURRENT,
            store: self.store.clone(),
            store_since: Timestamp::MIN,
            build,
            overrides: cluster.allow_incompatible.clone(),
            needs_state_check: false,
        };
        // The last entry is the current start, which the record already contains.
        let mut before = identity.starts.clone();
        before.pop();
        Registration { node: node.name.clone(), record, new_interfaces: BTreeMap::new(), compared: 0, before }
    }

    /// Registers this node and returns the index of the resulting log entry.
    ///
    /// Retries until the cluster accepts the registration or rejects it permanently.
    async fn register(
        &self,
        registration: &Registration,
        log: &Log,
        versions: &CompatChecker,
    ) -> Result<u64, StartError> {
        let interfaces = &self.declaration.interfaces;
        let backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
        let mut failures = 0;
        // Our copy of the state may be stale after a restart, so an incompatibility is only treated as fatal once the
        // log has told us its current index and we have caught up.
        let mut current = 0;
        loop {
            let mut states = log.state();
            let known = timeout(REPORT_INTERVAL, states.wait_for(|state| state.index >= current)).await;
            let known = known.ok().and_then(Result::ok).map(|state| Arc::clone(&state));
            let Some(state) = known else {
                tracing::warn!(index = current, "still waiting to catch up with the placement log");
                continue;
            };
            let mut found = versions.incompatibilities(
                &state,
                &registration.node,
                &registration.record,
                interfaces,
                cfg!(dev_profile),
            );
            let stranded = self.check_removed_methods(&state, registration).await;
            let is_checked = stranded.is_ok();
            match stranded {
                Ok(stranded) => found.extend(stranded),
                Err(error) if current > 0 => return Err(error),
                // Our state may be stale, so the store might not need to be queried at all. Check again once we have
                // caught up.
                Err(_) => {}
            }
            let overrides = &registration.record.overrides;
            let (allowed, rejected): (Vec<_>, Vec<_>) =
                found.into_iter().partition(|it| overrides.contains(&it.allowed_by));
            if !rejected.is_empty() && current > 0 {
                return Err(incompatible(&rejected));
            }
            // Sending index 0 makes the log reject the registration and respond with its current index.
            let compared = if rejected.is_empty() && is_checked { state.index } else { 0 };
            // Only send the interfaces that the log doesn't have yet, to keep the entry small.
            let new = interfaces.iter().filter(|(digest, _)| !state.interfaces.contains_key(*digest));
            let new_interfaces = new.map(|(digest, interface)| (digest.clone(), interface.clone())).collect();
            let command = Command::Register(Registration { new_interfaces, compared, ..registration.clone() });
            let mut lost = log.lost();
            let proposed = tokio::select! {
                proposed = log.propose_own(command) => proposed,
                Ok(lost) = lost.wait_for(Option::is_some) => {
                    let Some(LogLoss { reason, restart_helps }) = lost.clone() else { continue };
                    let epoch = log.current_state().highest_epoch().max(registration.record.epochs_above).0;
                    return Err(if restart_helps { StartError::LogLost { reason, epoch } } else { StartError::Cluster(reason) });
                }
            };
            match proposed {
                Ok(Ok(index)) => {
                    for Incompatibility { problem, allowed_by } in allowed {
                        tracing::warn!(problem, %allowed_by, "accepting incompatible change listed in `cluster.allow_incompatible`");
                    }
                    // The response can overtake our own copy of the state, whose lineage determines where data is stored.
                    states.wait_for(|state| !state.cluster.is_empty()).await.map_err(cluster_error)?;
                    return Ok(index);
                }
                Ok(Err(Rejection::StaleCompatCheck { index, .. })) => {
                    // This is not a failure, so skip the backoff and repeat the checks once we have caught up.
                    current = index;
                    continue;
                }
                // The last node is about to release the cluster record, which makes this node start over.
                Ok(Err(Rejection::Closed)) => {}
                Ok(Err(rejected)) => return Err(cluster_error(rejected)),
                // `report_wait` already logs why there is no leader.
                Err(ProposeError::NoLeader { .. }) => {}
                Err(error) => tracing::info!(%error, "failed to register with the cluster; retrying"),
            }
            failures += 1;
            sleep(backoff.delay(failures)).await;
        }
    }

    /// Finds methods that were removed in this version but still have pending deliveries.
    ///
    /// # Errors
    /// Returns an error if the store cannot be queried. This cannot be overridden, because there is no way to tell
    /// which deliveries would be lost.
    async fn check_removed_methods(
        &self,
        state: &State,
        registration: &Registration,
    ) -> Result<Vec<Incompatibility>, StartError> {
        let mut found = Vec::new();
        let Some(database) = &self.database else { return Ok(found) };
        let removed = removed_methods(state, &registration.node, &registration.record, &self.declaration.interfaces);
        let Some(first) = removed.first() else { return Ok(found) };
        for RemovedMethod { module, path, allowed_by, .. } in removed.iter().filter(|it| it.is_in_use) {
            let problem = format!(
                "{module}: this version removes {path}, which still receives events; first release a version that \
                 marks it with `option (outpost.v1.retired) = true;`"
            );
            found.push(Incompatibility { problem, allowed_by: allowed_by.clone() });
        }
        let pending = self.runtimes.workers.around(database.pending_methods()).await.map_err(|error| {
            StartError::Store(format!(
                "failed to check for pending deliveries to {}, which this version removes: {error}; restart the node \
                 once the store is reachable",
                first.path
            ))
        })?;
        for (method, sender, count) in pending {
            let Some(RemovedMethod { module, allowed_by, .. }) = RemovedMethod::for_call(&removed, &method) else {
                continue;
            };
            // Report only one problem per override, even if several senders have pending deliveries.
            if found.iter().all(|it| it.allowed_by != *allowed_by) {
                let problem = format!(
                    "{module}: this version removes {method}, which has {count} pending deliveries from `{sender}`; \
                     wait until `outpost delivery list` shows that they have completed"
                );
                found.push(Incompatibility { problem, allowed_by: allowed_by.clone() });
            }
        }
        Ok(found)
    }

    /// Spawns the lease renewal task and the watchdog that enforces the lease's expiry.
    fn spawn_lease_tasks(&self, log: &Log, tasks: &mut JoinSet<()>) -> Lease {
        let (held, term) = watch::channel(None);
        let (successor, superseded) = watch::channel(None);
        let end = Arc::new(LeaseExpiry::default());
        tasks.spawn(watchdog::watch(Arc::clone(&end)).boxed());
        let length = self.settings.cluster.lease_duration.get();
        let renewal =
            lease_renewal::keep(log.clone(), length, held, Arc::clone(&end), Arc::clone(&self.enforced_index));
        tasks.spawn(async move {
            successor.send_replace(Some(renewal.await));
        });
        Lease { term, end, superseded }
    }
}

/// Records in the data directory that this process's start ID has been registered with the cluster.
async fn record_start(dir: PathBuf, start: String) {
    match disk::blocking(move || identity::record_registered_start(&dir, &start)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(%error, "failed to record registration in the data directory"),
        Err(error) => tracing::warn!(%error, "failed to record registration in the data directory"),
    }
}

fn built_in<S: NamedService + 'static>(server: S) -> Arc<Slot>
where
    TonicService<S>: GrpcService,
{
    Arc::new(Slot::built_in(S::NAME, Box::new(TonicService(server))))
}

/// Publishes this node's clock status over gossip until the log shuts down.
async fn announce_clock(mut problem: watch::Receiver<Option<String>>, membership: Membership) {
    loop {
        let text = problem.borrow_and_update().clone().unwrap_or_default();
        if let Err(error) = membership.update(|own| own.clock_problem = text) {
            tracing::warn!(%error, "failed to gossip clock status");
        }
        if problem.changed().await.is_err() {
            return;
        }
    }
}

/// Waits until this node is a member of a cluster, and returns the cluster ID.
async fn joined(log: &Log, limit: Duration) -> Result<String, StartError> {
    let mut cluster = log.cluster();
    tokio::select! {
        id = cluster.wait_for(|id| !id.is_empty()) => Ok(id.map_err(cluster_error)?.clone()),
        reason = log.ended() => Err(cluster_error(reason)),
        () = sleep(limit) => Err(cluster_error(format!(
            "found no cluster within {limit:?} (`cluster.bootstrap_timeout`): {}",
            log.status()
        ))),
    }
}

/// If joining is slow, sends the cluster view to `operators` so that the admin API can start, and periodically logs the
/// reason for the delay. Never returns.
async fn report_wait(view: ClusterHandle, operators: oneshot::Sender<ClusterHandle>) {
    sleep(SLOW_JOIN_THRESHOLD).await;
    let log = view.log.clone();
    let members = view.members.clone();
    // The receiver is gone if startup has already finished.
    let _ = operators.send(view);
    // A normal bootstrap can take a few seconds, so the first report is not a warning.
    tracing::info!(status = log.status(), "still waiting to join the cluster");
    loop {
        for problem in outpost_cluster::protocol_problems(&members.borrow()) {
            tracing::error!(problem, "protocol version mismatch may prevent this node from joining");
        }
        sleep(REPORT_INTERVAL).await;
        tracing::warn!(status = log.status(), "still waiting to join the cluster");
    }
}

//! Brings a node into its cluster: identity, gossip, the placement log, the listener for other nodes, and the lease.

use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use futures_util::FutureExt as _;
use outpost_placement::{
    Command, Incompatibility, Interface, Limits, ModuleDeclaration, Node as Record, Registration, Rejection, State,
    StoreReach, Versions,
    versions::{RemovedMethod, removed_methods},
};
use outpost_proto::{
    cluster::v1::handoff_server::HandoffServer,
    id::{Epoch, Incarnation, ModuleName, NodeId, Timestamp},
    protocol::ProtocolLevel,
};
use tokio::{
    sync::{oneshot, watch},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::server::NamedService;

use super::{Cluster, Lease, highest_epoch};
use crate::{
    broadcast::{feed, hub::Hub},
    call::{slot::Slot, table::Table},
    config::Settings,
    consensus::{
        Leader, Log, LogLoss, ProposeError, known_addresses, lease_renewal,
        log::{self, timing::Timing},
    },
    executor::Standby,
    host::local::{GrpcService, Tonic},
    machine::{ClusterClock, LeaseEnd, Runtimes, TcpListener, clock, disk, hardware, watchdog},
    membership::{Identity, Member, Membership, Options, Seeds, identity, own_address},
    migration::{Offers, Source},
    module::StartError,
    node::credentials::Credentials,
    security::Acceptor,
    server::{Facts, Front, Intake, Server, View, reports, seats},
    store::database::Database,
    util::Backoff,
};

/// How often a node logs that it waits for a cluster.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// A node that has not joined after this time says what it waits for.
const JOIN_TIME: Duration = Duration::from_secs(3);

/// The modules of a program, as the cluster knows them.
#[derive(Clone)]
pub(crate) struct Declaration {
    pub(crate) modules: BTreeMap<ModuleName, ModuleDeclaration>,
    /// The interfaces whose descriptors are known, by digest.
    pub(crate) interfaces: BTreeMap<String, Interface>,
}

/// A node that is about to join its cluster.
pub(crate) struct Applicant<'a> {
    pub(crate) application: &'a str,
    pub(crate) version: &'a str,
    /// The cluster's name.
    pub(crate) cluster: &'a str,
    pub(crate) settings: &'a Settings,
    pub(crate) declaration: Declaration,
    /// The store that the node reaches, if its program needs one.
    pub(crate) store: Option<StoreReach>,
    /// The database of that store.
    pub(crate) database: Option<Arc<Database>>,
    pub(crate) credentials: Credentials,
    pub(crate) table: Arc<Table>,
    pub(crate) facts: Arc<Facts>,
    pub(crate) intake: Intake,
    pub(crate) standby: Arc<Standby>,
    pub(crate) topics: Arc<Hub>,
    pub(crate) runtimes: Runtimes,
    /// The last entry of the log that the gates reflect.
    pub(crate) obeyed: Arc<AtomicU64>,
    pub(crate) clock: ClusterClock,
}

fn cluster_error(error: impl fmt::Display) -> StartError {
    StartError::Cluster(error.to_string())
}

fn incompatible(refused: &[Incompatibility]) -> StartError {
    let problems: Vec<&str> = refused.iter().map(|it| it.problem.as_str()).collect();
    let overrides: Vec<String> = refused.iter().map(|it| it.allowed_by.to_string()).collect();
    StartError::Incompatible { problems: problems.join("; "), overrides: overrides.join(", ") }
}

impl Applicant<'_> {
    /// Joins a cluster, or founds one, and registers this node. The current runtime must be that of the control threads.
    /// If the node has to wait for a leader, `waiting` gets its view of the cluster, so that operators can ask why.
    ///
    /// # Errors
    /// A data directory or an address that can't be used, or a cluster that refuses the node.
    /// # Cancel safety
    /// Dropping the future leaves the cluster without notice, as a crash would.
    pub(crate) async fn join(
        self,
        listener: TcpListener,
        waiting: oneshot::Sender<View>,
    ) -> Result<Cluster, StartError> {
        let identity = self.in_data_dir(|dir| Identity::load(dir, clock::wall())).await?.map_err(cluster_error)?;
        let remembered = self.in_data_dir(|dir| dir.map(known_addresses::read).unwrap_or_default()).await?;
        // The simulation's stamp needs no disk.
        let build = match cfg!(outpost_simulation) {
            true => disk::program_stamp(),
            false => disk::blocking(disk::program_stamp).await.map_err(cluster_error)?,
        };
        let listen = listener.local_addr().map_err(cluster_error)?;
        let address = self.advertised(listen).await?;
        let membership = self.start_gossip(&identity, listen, address, &remembered).await?;
        let me = Incarnation { node: self.settings.node.name.clone(), generation: identity.generation };
        let registration = self.registration(&identity, build);
        let log = self.open_log(identity, &membership).await?;
        let offers = Arc::new(Offers::default());
        let (front, server) = self.serve_nodes(listener, &log, &offers);

        let view = self.view(&log, &membership);
        let mut tasks = JoinSet::new();
        let settled = self.spawn_leader(&view, &mut tasks);
        tasks.spawn(announce_clock(log.clock_problem(), membership.clone()).boxed());
        let reporting = tasks.spawn(report_wait(view.clone(), waiting).boxed());
        let cluster = joined(&log).await?;
        if let Err(error) = membership.update(|own| own.cluster = cluster) {
            tracing::warn!(%error, "can't publish this node's cluster by gossip");
        }
        let joined_at = self.register(&registration, &log, &view.versions).await?;
        reporting.abort();
        if let Some(dir) = self.settings.node.data_dir.clone() {
            let known =
                known_addresses::keep(dir.clone(), me.node.clone(), remembered, log.state(), membership.members());
            tasks.spawn(known.boxed());
            note_start(dir, registration.record.start).await;
        }

        let lease = self.keep_lease(&log, &mut tasks);
        Ok(Cluster {
            me,
            advertise: self.settings.cluster.advertise.clone(),
            address,
            membership,
            view,
            log,
            lease,
            offers,
            settled,
            server,
            credentials: self.credentials,
            front,
            joined_at,
            going: CancellationToken::new(),
            ended: CancellationToken::new(),
            _tasks: tasks,
        })
    }

    /// Runs work on the data directory, if there is one, where it does not hold up other tasks.
    async fn in_data_dir<T: Send + 'static>(
        &self,
        work: impl FnOnce(Option<&Path>) -> T + Send + 'static,
    ) -> Result<T, StartError> {
        let dir = self.settings.node.data_dir.clone();
        disk::blocking(move || work(dir.as_deref())).await.map_err(cluster_error)
    }

    /// Returns the address at which other nodes reach this one.
    async fn advertised(&self, listen: SocketAddr) -> Result<SocketAddr, StartError> {
        let cluster = &self.settings.cluster;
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
        Ok(address)
    }

    async fn start_gossip(
        &self,
        identity: &Identity,
        listen: SocketAddr,
        address: SocketAddr,
        remembered: &BTreeMap<NodeId, SocketAddr>,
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
        let options = Options {
            node: node.name.clone(),
            cluster: self.cluster.to_owned(),
            listen,
            seeds,
            remembered: remembered.values().copied().collect(),
            seal: self.credentials.for_gossip.clone(),
            switch: self.credentials.for_nodes.switch.clone(),
            interval: cluster.gossip_interval.get(),
            phi: cluster.phi_threshold,
            own,
        };
        Membership::start(options).await.map_err(cluster_error)
    }

    async fn open_log(&self, identity: Identity, membership: &Membership) -> Result<Log, StartError> {
        let Settings { node, cluster, .. } = self.settings;
        let options = log::Options {
            identity,
            node: node.name.clone(),
            cluster_name: self.cluster.to_owned(),
            data_dir: node.data_dir.clone(),
            members: membership.members(),
            trust: self.credentials.for_nodes.clone(),
            seeds: membership.seeds(),
            initial_voters: cluster.initial_voters.clone(),
            max_voters: cluster.max_voters,
            zone_label: cluster.zone_label.clone(),
            datagrams: self.credentials.for_gossip.as_ref().map(|keys| Arc::clone(&keys.datagrams)),
            clock: self.clock.clone(),
            timing: Timing { lease: cluster.lease_duration.get(), ..Timing::default() },
        };
        Log::open(options).await.map_err(cluster_error)
    }

    /// Starts the listener for other nodes.
    fn serve_nodes(&self, listener: TcpListener, log: &Log, offers: &Arc<Offers>) -> (Front, Server) {
        let (consensus, placement) = log.services();
        let built_in = [
            built_in(consensus),
            built_in(placement),
            built_in(HandoffServer::new(Source::new(Arc::clone(offers), log.cluster()))),
            built_in(seats::server(Arc::clone(&self.facts))),
            built_in(feed::server(Arc::clone(&self.topics))),
            built_in(reports::server(Arc::clone(&self.facts), log.cluster())),
        ];
        // The node's own services come last, so that no module can replace them.
        let slots = self.table.slots().filter(|slot| !slot.is_built_in()).cloned();
        let front = Front::for_nodes(Arc::new(Table::new(slots.chain(built_in)))).of_cluster(log.cluster());
        let front = front.with_intake(self.intake.for_nodes()).with_standby(Arc::clone(&self.standby));
        let front = front.with_shared_stream();
        let acceptor = Acceptor::for_nodes(&self.credentials.for_nodes);
        let settings = self.settings.private_listener();
        let server = Server::start(listener, acceptor, front.clone(), &settings, Some(self.runtimes.clone()));
        (front, server)
    }

    fn view(&self, log: &Log, membership: &Membership) -> View {
        let Settings { node, cluster, .. } = self.settings;
        View {
            me: node.name.clone(),
            log: log.clone(),
            members: membership.members(),
            limits: Limits {
                max_rebalance_moves: cluster.max_rebalance_moves,
                max_concurrent_moves: cluster.max_concurrent_moves,
            },
            versions: Arc::default(),
        }
    }

    /// Starts the task that places modules whenever this node leads. The result has the last entry after which it had
    /// nothing left to place.
    fn spawn_leader(&self, view: &View, tasks: &mut JoinSet<()>) -> watch::Receiver<Option<u64>> {
        let cluster = &self.settings.cluster;
        let View { log, members, limits, versions, .. } = view.clone();
        let (settled, receiver) = watch::channel(None);
        let leader = Leader {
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

    /// Returns the parts of this node's registration that are the same in each attempt.
    fn registration(&self, identity: &Identity, build: String) -> Registration {
        let Settings { node, cluster, store, checkpoints, .. } = self.settings;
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
            lets_go: false,
            left: false,
            left_at: Timestamp(0),
            protocol: ProtocolLevel::CURRENT,
            keeps_checkpoints: node.data_dir.is_some() && checkpoints.url.is_empty() && store.url.expose().is_empty(),
            store: self.store.clone(),
            build,
            overrides: cluster.allow_incompatible.clone(),
            is_on_trial: false,
        };
        let mut before = identity.starts.clone();
        before.pop();
        Registration { node: node.name.clone(), record, brings: BTreeMap::new(), compared: 0, before }
    }

    /// Registers the node. Tries again until the cluster accepts it or refuses it for good. Returns the index of the
    /// log entry.
    async fn register(&self, registration: &Registration, log: &Log, versions: &Versions) -> Result<u64, StartError> {
        let interfaces = &self.declaration.interfaces;
        let backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
        let mut failures = 0;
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
            let mut found = versions.incompatibilities(
                &state,
                &registration.node,
                &registration.record,
                interfaces,
                cfg!(debug_assertions),
            );
            let stranded = self.stranded_calls(&state, registration).await;
            let is_checked = stranded.is_ok();
            match stranded {
                Ok(stranded) => found.extend(stranded),
                Err(error) if current > 0 => return Err(error),
                Err(_) => {}
            }
            let overrides = &registration.record.overrides;
            let (allowed, refused): (Vec<_>, Vec<_>) =
                found.into_iter().partition(|it| overrides.contains(&it.allowed_by));
            if !refused.is_empty() && current > 0 {
                return Err(incompatible(&refused));
            }
            // The log refuses index 0, and reports its current index.
            let compared = if refused.is_empty() && is_checked { state.index } else { 0 };
            let new = interfaces.iter().filter(|(digest, _)| !state.interfaces.contains_key(*digest));
            let brings = new.map(|(digest, interface)| (digest.clone(), interface.clone())).collect();
            let command = Command::Register(Registration { brings, compared, ..registration.clone() });
            let mut lost = log.lost();
            let proposed = tokio::select! {
                proposed = log.propose_own(command) => proposed,
                Ok(lost) = lost.wait_for(Option::is_some) => {
                    let Some(LogLoss { reason, restart_helps }) = lost.clone() else { continue };
                    let epoch = highest_epoch(&log.state().borrow()).max(registration.record.epochs_above.0);
                    return Err(if restart_helps { StartError::LogLost { reason, epoch } } else { StartError::Cluster(reason) });
                }
            };
            match proposed {
                Ok(Ok(index)) => {
                    for Incompatibility { problem, allowed_by } in allowed {
                        tracing::warn!(problem, %allowed_by, "`cluster.allow_incompatible` allows an incompatible change");
                    }
                    return Ok(index);
                }
                Ok(Err(Rejection::Uncompared { index, .. })) => {
                    current = index;
                    continue;
                }
                Ok(Err(refused)) => return Err(cluster_error(refused)),
                // `report_wait` has the reason.
                Err(ProposeError::NoLeader { .. }) => {}
                Err(error) => tracing::warn!(%error, "the cluster did not take this node yet"),
            }
            failures += 1;
            sleep(backoff.delay(failures)).await;
        }
    }

    /// Returns the methods that this version removes while saved calls wait for them.
    ///
    /// # Errors
    /// The store can't be asked. That has no override, since nobody knows what it would give up.
    async fn stranded_calls(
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
                "{module}: this version removes {path}, which still gets events; release it with \
                 `option (outpost.v1.retired) = true;` first"
            );
            found.push(Incompatibility { problem, allowed_by: allowed_by.clone() });
        }
        let awaited = self.runtimes.workers.around(database.awaited_methods()).await.map_err(|error| {
            StartError::Store(format!(
                "can't check that no saved call waits for {}, which this version removes: {error}; start the node again \
                 once the store is reachable",
                first.path
            ))
        })?;
        for (method, sender, count) in awaited {
            let Some(RemovedMethod { module, allowed_by, .. }) = RemovedMethod::of_call(&removed, &method) else {
                continue;
            };
            if found.iter().all(|it| it.allowed_by != *allowed_by) {
                let problem = format!(
                    "{module}: {count} saved calls of `{sender}` wait for {method}, which this version removes; wait until \
                     `outpost delivery list` shows none"
                );
                found.push(Incompatibility { problem, allowed_by: allowed_by.clone() });
            }
        }
        Ok(found)
    }

    /// Starts the tasks that renew the lease, and that end it in time.
    fn keep_lease(&self, log: &Log, tasks: &mut JoinSet<()>) -> Lease {
        let (held, term) = watch::channel(None);
        let (successor, superseded) = watch::channel(None);
        let end = Arc::new(LeaseEnd::default());
        tasks.spawn(watchdog::watch(Arc::clone(&end)).boxed());
        let length = self.settings.cluster.lease_duration.get();
        let renewal = lease_renewal::keep(log.clone(), length, held, Arc::clone(&end), Arc::clone(&self.obeyed));
        tasks.spawn(async move {
            successor.send_replace(Some(renewal.await));
        });
        Lease { term, end, superseded }
    }
}

/// Records in the data directory that the cluster knows of this start.
async fn note_start(dir: PathBuf, start: String) {
    match disk::blocking(move || identity::registered(&dir, &start)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(%error, "this start is not noted in the data directory"),
        Err(error) => tracing::warn!(%error, "this start is not noted in the data directory"),
    }
}

fn built_in<S: NamedService + 'static>(server: S) -> Arc<Slot>
where
    Tonic<S>: GrpcService,
{
    Arc::new(Slot::built_in(S::NAME, Box::new(Tonic(server))))
}

/// Tells other nodes whether this node trusts its clock, for as long as the log runs.
async fn announce_clock(mut problem: watch::Receiver<Option<String>>, membership: Membership) {
    loop {
        let text = problem.borrow_and_update().clone().unwrap_or_default();
        if let Err(error) = membership.update(|own| own.clock_problem = text) {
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

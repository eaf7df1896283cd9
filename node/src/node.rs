//! Starts and stops a node: wiring only.

pub(crate) mod app;
pub(crate) mod cluster;
mod load;
mod monitor;
mod pools;
mod stuck;
pub mod testing;

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::{FutureExt as _, future::LocalBoxFuture};
use outpost_proto::{admin::v1::DescribeResponse, id::ModuleName, shard::abbreviate};
use tokio::{
    sync::{Notify, Semaphore, mpsc, oneshot, watch},
    task::JoinSet,
    time::{Instant, timeout, timeout_at},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic_health::server::HealthReporter;

pub(crate) use crate::{
    call::{
        channel::{Channel, DeclaredCalls},
        handle::Handle,
        module::{ModuleFacts, ModuleTerms},
        route::Route,
        shard::key_field::Router,
        slot::Slot,
        startup::StartupWaits,
        table::Table,
    },
    config::{IncompatibleVersions, Listen, Loaded, Settings},
    consensus::Lost,
    host::{dedupe::book::Bounds, local::Tonic, queue::QueueLimits},
    machine::{TcpListener, TcpSocket, net},
    migration::{Checkpoints, Deps, Driver, Order, Preference, Runnable, Trial},
    module::{Limits, Program, StartError},
    placement::{Declared, Interface, StateClass},
    security::{self, Acceptor, CallPolicy, GossipKeys, NodeTls, OperatorAdmission},
    server::{
        Facts, Front, GrpcHealth, Phase, Reflection, Server, Telemetry,
        admin::{self as admin_api, guard},
        health, metrics,
    },
};
use crate::{
    link::external::{Contract, Externals},
    machine::{ClusterClock, Lag, Runtimes, Threads},
    observe::export::{Export, Exporter, Variables},
    placement::{Kind, Notice},
    security::ExternalTrust,
    server::{ModuleEntry, View},
    supervision::Supervisor,
};
pub use app::App;
use cluster::Cluster;
pub use cluster::Failure;
use monitor::Monitor;
use stuck::Evacuation;

/// A running node: the modules of a program that are placed on it, and the listeners for clients, nodes and operators.
///
/// Dropping a node ends everything at once. [`Node::stop`] hands its modules over and lets calls finish.
#[derive(Debug)]
pub struct Node {
    phase: watch::Sender<Phase>,
    health_address: Option<SocketAddr>,
    metrics_address: Option<SocketAddr>,
    facts: Arc<Facts>,
    ingress: Server,
    admin: Option<Server>,
    health: HealthReporter,
    /// The table of the ingress.
    served: Arc<Table>,
    settings: Settings,
    table: Arc<Table>,
    orders: mpsc::Sender<Order>,
    cluster: Cluster,
    /// The driver and the node's other background tasks. Dropping the set ends them.
    _tasks: JoinSet<()>,
    /// The module that is stuck, once the node has given all modules away.
    stuck: watch::Receiver<Option<ModuleName>>,
    traces: Option<Exporter>,
    _control: Threads,
}

/// Modules' tasks get this long to end, even if calls have used up the time to stop.
const LAST_GRACE: Duration = Duration::from_secs(5);
/// A node reports itself as ready after this time even if too few nodes vote. A new voter needs about ten seconds.
const VOTERS_TIMEOUT: Duration = Duration::from_secs(30);

/// The most events of supervision that wait for the placement log.
const NOTICES: usize = 64;

/// The work that the stop of a node has cut off, and the state that it has lost. The default is a clean stop.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stopped {
    /// Calls in flight at the deadline.
    pub calls_cut: usize,
    /// Modules' tasks that still ran at the deadline.
    pub tasks_cut: usize,
    /// Modules and shards whose state should have been saved, and was not. The log names each.
    pub states_lost: usize,
}

/// The error for a service that no module of this program serves.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no module of this program serves `{0}`")]
pub struct NoService(&'static str);

/// The number of the next node, which tells the nodes of one process apart.
static NODES: AtomicU32 = AtomicU32::new(0);

impl Node {
    /// The future is boxed, so that this crate compiles the start, and no application compiles it again.
    #[inline(never)]
    pub(crate) fn start(
        app: App,
        program: Program,
        loaded: Loaded,
    ) -> LocalBoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let control = Threads::for_control()
                .map_err(|error| StartError::Cluster(format!("can't start the control threads: {error}")))?;
            let runtimes = Runtimes { control: control.clone(), workers: Threads::current() };
            control.around(Box::pin(Self::wire(app, program, loaded, runtimes))).await
        })
    }

    /// Starts the parts of a node. Each task and socket belongs to the control threads, unless it names the workers.
    async fn wire(app: App, program: Program, loaded: Loaded, runtimes: Runtimes) -> Result<Self, StartError> {
        let workers = runtimes.workers.clone();
        let origin = |key: &'static str| (key, loaded.origin(key));
        // Addresses and certificates come first: they are cheap to check, and most often wrong.
        let Settings { ingress, admin, cluster, .. } = &loaded.settings;
        let tls = ingress.tls.as_ref().map(Acceptor::for_clients).transpose()?;
        let name = if cluster.name.is_empty() { &app.name } else { &cluster.name }.clone();
        let trust = NodeTls { switch: app.switch.clone(), ..NodeTls::load(&loaded.settings, &name)? };
        let seal = GossipKeys::load(&loaded.settings.trust)?;
        let admission = OperatorAdmission::load(admin, &trust)?;
        let certificates = ingress.tls.as_ref().is_some_and(|tls| tls.client_authorities.is_some());
        let (of_callers, unmarked) = (&loaded.settings.callers, ingress.unmarked_modules);
        let callers = CallPolicy::load(of_callers, unmarked, services(&app, &program), certificates)?;
        let export = Some(Variables(&loaded.otel)).filter(|variables| variables.export()).map(Export::new);
        let export = export.transpose().map_err(StartError::Traces)?;
        let listen = Bound::to(ingress.listen, origin("ingress.listen"))?;
        let mut admin_listen = admin.enabled.then(|| Bound::to(admin.listen, origin("admin.listen"))).transpose()?;
        let cluster_listen = for_nodes(cluster.listen, &origin("cluster.listen")).await?;
        let health_listen = loaded.settings.health.listen;
        let health_listen = health_listen.map(|listen| Bound::to(listen, origin("health.listen"))).transpose()?;
        let health_listen = health_listen.map(Bound::listen).transpose()?;
        let metrics_listen = loaded.settings.metrics.listen;
        let metrics_listen = metrics_listen.map(|listen| Bound::to(listen, origin("metrics.listen"))).transpose()?;
        let metrics_listen = metrics_listen.map(Bound::listen).transpose()?;
        let Loaded { settings, modules: configs, .. } = loaded;

        let waits = Arc::new(StartupWaits::new(NODES.fetch_add(1, Ordering::Relaxed), program.names.clone()));
        let (wake, lag, obeyed) =
            (Arc::new(Notify::new()), Arc::new(Lag::default()), Arc::new(AtomicU64::new(u64::MAX)));
        let (notices, noticed) = mpsc::channel(NOTICES);
        let facts = Arc::new(facts(&app, &program, &callers, &settings, &wake, &lag, &notices));
        let modules = runnables(&app, &program, configs, &facts, &waits, &settings);
        let health = HealthReporter::new();
        let own = [Arc::new(Slot::built_in(HEALTH, Box::new(Tonic(GrpcHealth::server(&health)))))];
        // The application's slots come last, so that a module can bring its own health service.
        let slots = modules.values().flat_map(|module| module.slots.iter().cloned());
        let table = Arc::new(Table::new(own.into_iter().chain(slots)));
        let reflection = Arc::new(reflection(&app, &table, callers.clone()));

        let max_message = usize::try_from(settings.ingress.max_message_size.bytes()).unwrap_or(usize::MAX);
        let (declared, interfaces) = declared(&app, &facts, &reflection, max_message)?;
        // The node follows these files from the start, since a fault in one of them may keep it from joining.
        let followed = trust.follows().into_iter().chain(tls.as_ref().and_then(Acceptor::follows));
        let followed = followed.chain(seal.as_ref().map(GossipKeys::follows)).chain(admission.follows());
        let contracts = contracts(&app, &facts, &reflection, &settings)?;
        let followed = followed.chain(contracts.values().filter_map(|contract| contract.trust.follows()));
        let followed: Vec<_> = followed.chain(callers.follows()).collect();
        let externals = Externals::new(contracts, workers.clone(), Arc::clone(&wake));
        let mut tasks = JoinSet::new();
        tasks.spawn(security::follow(followed.clone()).boxed());
        // Probes are answered from the start, too: a node that waits for its cluster is alive.
        let phase = watch::Sender::new(Phase::Joining);
        let health_address = health_listen.as_ref().and_then(|listener| listener.local_addr().ok());
        if let Some(listener) = health_listen {
            tasks.spawn(health::serve(listener, phase.subscribe(), Arc::clone(&facts)).boxed());
        }
        let trusted = (trust.clone(), seal.clone(), followed.clone());
        let telemetry = Arc::new(Telemetry::new(Arc::clone(&facts), callers.clone(), trusted, tls.clone()));
        let metrics_address = metrics_listen.as_ref().and_then(|listener| listener.local_addr().ok());
        if let Some(listener) = metrics_listen {
            tasks.spawn(metrics::serve(listener, Arc::clone(&telemetry)).boxed());
        }

        let ingress_calls = TaskTracker::new();
        let serve_operators = |bound: Bound, view: View| {
            let operators = admin_api::server(Arc::clone(&facts), view, Arc::clone(&externals));
            let acceptor = Acceptor::for_operators(&trust, &admission);
            let reflection = reflection.for_operators().map_err(|error| StartError::Descriptors(error.to_string()))?;
            let services = guard::table(Tonic(operators), &table, reflection, &admission, &ingress_calls, &workers);
            let front =
                Front::new(Arc::new(services), &settings.private_listener(), CallPolicy::default(), TaskTracker::new());
            Ok::<_, StartError>(Server::start(bound.listen()?, acceptor, front, &settings.private_listener(), None))
        };
        let (waiting, waits_for_cluster) = oneshot::channel();
        let joining = cluster::Joining {
            waiting,
            application: &app.name,
            version: &app.version,
            declared,
            interfaces,
            cluster: &name,
            settings: &settings,
            trust: trust.clone(),
            seal: seal.clone(),
            followed,
            listener: cluster_listen,
            table: Arc::clone(&table),
            facts: Arc::clone(&facts),
            runtimes: runtimes.clone(),
            obeyed: Arc::clone(&obeyed),
            clock: ClusterClock::with_error(Arc::clone(&app.clock_error)),
        };
        // The admin API begins when the node serves. But an operator must be able to ask a node why it does not.
        let mut admin = None;
        let mut joining = Box::pin(Cluster::join(joining));
        let cluster = tokio::select! {
            joined = &mut joining => joined?,
            Ok(view) = waits_for_cluster => {
                admin = admin_listen.take().map(|bound| serve_operators(bound, view)).transpose()?;
                (&mut joining).await?
            }
        };
        drop(joining);
        phase.send_replace(Phase::Starting);
        let traces = export.map(|export| {
            let (tracer, exporting) = export.start(&app.name, &app.version, cluster.me().node.as_str());
            facts.modules().for_each(|module| drop(module.observer.tracer.set(tracer.clone())));
            exporting
        });

        let max_state = settings.cluster.max_state_size.bytes();
        let checkpointed = app.modules.iter().any(|module| module.class() == StateClass::Checkpointed);
        let place = checkpointed.then(|| checkpoint_url(&settings)).flatten();
        if let Some(risk) = risk_of_checkpoints(&settings).filter(|_| checkpointed) {
            tracing::warn!("{risk}");
        }
        let checkpoints = Checkpoints::open(
            place.as_deref(),
            cluster.log().cluster(),
            max_state,
            settings.checkpoints.timeout.get(),
        )?;
        let deps = Deps {
            me: cluster.me().clone(),
            trust: trust.clone(),
            log: cluster.log().clone(),
            membership: cluster.membership().clone(),
            lease: cluster.lease(),
            lease_end: cluster.lease_end(),
            offers: cluster.offers(),
            checkpoints,
            externals: Arc::clone(&externals),
            table: Arc::clone(&table),
            waits,
            wake,
            obeyed,
            limits: Limits::new(max_message),
            start_timeout: settings.node.start_timeout.get(),
            drain_timeout: settings.cluster.drain_timeout.get(),
            stream_grace: settings.cluster.stream_grace.get(),
            seal_timeout: settings.cluster.seal_timeout.get(),
            handover_timeout: settings.cluster.handover_timeout.get(),
            max_state,
            prefer: preference(&settings),
            dedupe: Bounds {
                entries: settings.cluster.dedupe_entries,
                bytes: usize::try_from(settings.cluster.dedupe_bytes.bytes()).unwrap_or(usize::MAX),
            },
        };
        let trial = Trial::new(&deps, &modules, settings.cluster.move_timeout.get());
        let mut driver = workers.enter(|| Driver::new(deps, modules));
        facts.hosting.set(driver.hosting()).ok();
        telemetry.joined(metrics::Joined {
            view: cluster.view(),
            lease: cluster.lease_end(),
            links: driver.links(),
            pauses: driver.pauses(),
        });
        let (drain, (done, stuck)) = (CancellationToken::new(), watch::channel(None));
        let evacuation = Evacuation { me: cluster.me().clone(), view: cluster.view(), drain: drain.clone(), done };
        let monitor = Monitor {
            facts: Arc::clone(&facts),
            table: Arc::clone(&table),
            view: cluster.view(),
            membership: cluster.membership().clone(),
            phase: phase.clone(),
            workers: workers.clone(),
            lag,
            settings: settings.supervision.clone(),
            evacuation: settings.cluster.abort_when_stuck.then_some(evacuation),
        };
        tasks.spawn(monitor.run().boxed());
        tasks.spawn(monitor::announce(cluster.view(), noticed).boxed());
        tasks.spawn(
            pools::scale(Arc::clone(&facts), cluster.view(), cluster.membership().clone(), settings.pools.clone())
                .boxed(),
        );
        if app.modules.iter().any(|module| module.sharding.is_some()) {
            tasks.spawn(load::report(Arc::clone(&facts), cluster.membership().clone()).boxed());
        }
        if cluster.is_alone() {
            // A lone node has no other place for a module that does not start, so the node does not start either.
            let starting = async {
                cluster.settled().await;
                // The node is sure that it is alone only once most voters have confirmed its lease, even if it is the only
                // voter.
                let _ = cluster.lease().wait_for(Option::is_some).await;
                workers.around(driver.start_all()).await
            };
            tokio::select! {
                started = starting => started?,
                // The node may be one of two, on copies of the same data. Then it waits in vain for its lease.
                failure = cluster.failed() => return Err(StartError::Cluster(failure.to_string())),
            }
        }
        let (orders, received) = mpsc::channel(4);
        tasks.spawn_on(driver.run(received).boxed(), workers.handle());

        let served = Arc::new(with_reflection(&table, &reflection, &settings)?);
        for slot in served.slots() {
            health.set_service_status(slot.service(), tonic_health::ServingStatus::Serving).await;
        }
        let front = Front::new(Arc::clone(&served), &settings.ingress, callers, ingress_calls.clone())
            .with_json(reflection.known(), &settings.ingress);
        let listener = workers.enter(|| listen.listen())?;
        let ingress = workers.enter(|| Server::start(listener, tls, front.clone(), &settings.ingress, None));
        facts.serving(&ingress, front.calls().clone(), settings.ingress.tls.is_some());
        facts.cluster.set((cluster.me().node.to_string(), cluster.address())).ok();
        if let Some(bound) = admin_listen {
            admin = Some(serve_operators(bound, cluster.view())?);
        }
        let serving = cluster::Serving {
            ingress: (ingress.address, settings.ingress.tls.is_some()),
            admin: admin.as_ref().map(|server| server.address),
            calls: front.calls().clone(),
            connections: Arc::clone(&ingress.connections),
            drain,
        };
        tasks.spawn(cluster.announce(serving).boxed());
        let is_tried = settings.cluster.incompatible_versions == IncompatibleVersions::Refuse;
        let mut trial = follow_trial(is_tried.then_some(trial), cluster.joined_at(), Arc::clone(&facts)).boxed();
        // Most starts have nothing to try, and are ready when this function returns.
        if workers.enter(|| (&mut trial).now_or_never()).is_none() {
            tasks.spawn_on(trial, workers.handle());
        }
        let mut voters = Box::pin(cluster.enough_voters(settings.cluster.max_voters));
        if (&mut voters).now_or_never().is_some() {
            phase.send_replace(Phase::Serving);
        } else {
            phase.send_replace(Phase::AwaitsVoters);
            tasks.spawn(follow_voters(voters, phase.clone()).boxed());
        }
        tasks.spawn(follow_loss(cluster.lost(), phase.clone()).boxed());
        Ok(Self {
            phase,
            health_address,
            metrics_address,
            facts,
            ingress,
            admin,
            health,
            served,
            settings,
            table,
            orders,
            cluster,
            _tasks: tasks,
            stuck,
            traces,
            _control: runtimes.control,
        })
    }

    /// Returns the address for clients, with the port that was chosen if the setting said 0.
    #[must_use]
    pub fn ingress_address(&self) -> SocketAddr {
        self.ingress.address
    }

    /// Returns the address for operators.
    #[must_use]
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin.as_ref().map(|server| server.address)
    }

    /// Returns the address for an orchestrator's probes, if it was set.
    #[must_use]
    pub fn health_address(&self) -> Option<SocketAddr> {
        self.health_address
    }

    /// Returns the address for Prometheus, if it was set.
    #[must_use]
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.metrics_address
    }

    /// Returns the address for other nodes.
    #[must_use]
    pub fn cluster_address(&self) -> SocketAddr {
        self.cluster.address()
    }

    /// Returns a transport for stock tonic clients. It reaches every module, wherever the module is.
    #[must_use]
    pub fn channel(&self) -> Channel {
        Channel::new(Arc::clone(&self.table))
    }

    /// Waits until the node can't be part of its cluster any more, and returns the reason: another process has its
    /// name, a module is stuck, or its gossip, its placement log or the driver of its modules has ended. Then the node
    /// should be stopped, and the process should end.
    pub async fn failed(&self) -> Failure {
        let stuck = async { self.stuck.clone().wait_for(Option::is_some).await.ok()?.clone() };
        tokio::select! {
            failure = self.cluster.failed() => failure,
            () = self.orders.closed() => Failure::Modules,
            Some(module) = stuck => Failure::Stuck(module),
        }
    }

    /// Returns a view into this node, for the simulation.
    #[cfg(feature = "simulation")]
    #[doc(hidden)]
    #[must_use]
    pub fn observer(&self) -> crate::observer::Observer {
        crate::observer::Observer::new(&self.cluster, Arc::clone(&self.table))
    }

    /// Returns a handle for code that is not a module.
    ///
    /// # Errors
    /// [`NoService`] if no module serves the handle's service.
    pub fn handle<H: Handle>(&self) -> Result<H, NoService> {
        let slot = self.table.service(H::SERVICE).map_err(|_| NoService(H::SERVICE))?;
        Ok(H::from_route(Route::new(Arc::clone(slot))))
    }

    /// Returns the table of all modules, on this node and on others.
    #[cfg(feature = "measure")]
    pub(crate) fn table(&self) -> Arc<Table> {
        Arc::clone(&self.table)
    }

    /// Returns the facts about the node. They remain available while it stops.
    pub(crate) fn facts(&self) -> Arc<Facts> {
        Arc::clone(&self.facts)
    }

    /// Describes the node and its modules, as the admin API does.
    #[must_use]
    pub fn describe(&self) -> DescribeResponse {
        self.facts.describe()
    }

    /// Stops the node. It reports itself as not ready, and hands its modules over to other nodes, if there are any.
    /// Then it admits no more connections, lets calls in flight finish, and ends its modules. After `node.stop_timeout`
    /// it cuts off what is left. Modules' tasks get at least 5 seconds to end.
    ///
    /// # Cancel safety
    /// Dropping the future ends everything at once, as dropping the node does.
    pub async fn stop(mut self) -> Stopped {
        let deadline = Instant::now() + self.settings.node.stop_timeout.get();
        let lost_before = self.facts.losses();
        self.facts.stopping.set(()).ok();
        self.phase.send_replace(Phase::Stopping);
        let departure = self.cluster.go();
        // Half of the time: modules that can't be handed over must not use up the time that calls in flight need.
        let handed_over = Instant::now() + self.settings.node.stop_timeout.get() / 2;
        if timeout_at(handed_over, self.cluster.handed_over()).await.is_err() {
            let modules = abbreviate(self.cluster.not_handed_over().iter().map(ModuleName::as_str));
            tracing::warn!(
                modules,
                "some modules were not moved within half of node.stop_timeout: other nodes will recover them as after \
                 a crash"
            );
        }
        let _ = self.orders.send(Order::Drain).await;
        for slot in self.served.slots() {
            self.health.set_service_status(slot.service(), tonic_health::ServingStatus::NotServing).await;
        }
        self.health.set_service_status("", tonic_health::ServingStatus::NotServing).await;
        // Other nodes then call the modules elsewhere, or wait until they are placed.
        self.cluster.refuse_calls();
        let calls_cut = self.ingress.finish(deadline).await + self.cluster.finish_calls(deadline).await;
        if calls_cut > 0 {
            self.facts.tell_cut();
        }
        self.ingress.end().await;
        let grace = deadline.saturating_duration_since(Instant::now()).max(LAST_GRACE);
        let (done, answer) = oneshot::channel();
        let _ = self.orders.send(Order::Stop { grace, done }).await;
        let tasks_cut = answer.await.unwrap_or_default();
        self.cluster.leave(departure, deadline).await;
        if let Some(admin) = self.admin {
            admin.stop(Instant::now()).await;
        }
        if let Some(traces) = self.traces {
            traces.finish().await;
        }
        Stopped { calls_cut, tasks_cut, states_lost: self.facts.losses() - lost_before }
    }
}

/// Sets the node's phase to `Serving` once enough nodes vote. Clients are worth more than votes, so the phase does not
/// wait for longer than [`VOTERS_TIMEOUT`].
async fn follow_voters(voters: impl Future<Output = ()>, phase: watch::Sender<Phase>) {
    if timeout(VOTERS_TIMEOUT, voters).await.is_err() {
        tracing::warn!("fewer nodes vote than a cluster of this size should have; `outpost voters` says why");
    }
    phase.send_if_modified(|phase| {
        let waits = *phase == Phase::AwaitsVoters;
        if waits {
            *phase = Phase::Serving;
        }
        waits
    });
}

/// Lets the node be ready once it has passed its trial, if it has one.
async fn follow_trial(trial: Option<Trial>, joined_at: u64, facts: Arc<Facts>) {
    if let Some(trial) = trial {
        trial.pass(joined_at).await;
    }
    facts.reads_state.set(()).ok();
}

/// Sets the node's phase to `Stranded` while its cluster is lost.
async fn follow_loss(mut lost: watch::Receiver<Option<Lost>>, phase: watch::Sender<Phase>) {
    while lost.changed().await.is_ok() {
        let restart_helps = lost.borrow_and_update().as_ref().map(|lost| lost.restart_helps);
        phase.send_if_modified(|phase| {
            let next = match (*phase, restart_helps) {
                (
                    Phase::AwaitsVoters | Phase::Serving | Phase::Failing | Phase::Stranded { .. },
                    Some(restart_helps),
                ) => Phase::Stranded { restart_helps },
                (Phase::Stranded { .. }, None) => Phase::Serving,
                (other, _) => other,
            };
            std::mem::replace(phase, next) != next
        });
    }
}

const HEALTH: &str = "grpc.health.v1.Health";

/// An address that is bound but does not listen yet, so that nobody can connect before the node serves.
struct Bound {
    socket: TcpSocket,
    address: Listen,
    setting: (&'static str, String),
}

impl Bound {
    /// Binds an address. `setting` is the key that holds the address, and the place where it was set.
    fn to(address: Listen, setting: (&'static str, String)) -> Result<Self, StartError> {
        let bind = || {
            let socket = if address.address().is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
            // With this flag, connections of a process that has just ended do not block the port. A free port that the
            // system chose has no such connections. Without the flag, nobody else can take it before this socket
            // listens.
            socket.set_reuseaddr(address.address().port() != 0)?;
            socket.bind(address.address())?;
            Ok(socket)
        };
        match bind() {
            Ok(socket) => Ok(Self { socket, address, setting }),
            Err(error) => Err(refused(address, setting, error)),
        }
    }

    fn listen(self) -> Result<TcpListener, StartError> {
        self.socket.listen(1024).map_err(|error| refused(self.address, self.setting, error))
    }
}

/// Listens for other nodes. Gossip uses the same port for datagrams. So if the system chooses the port, it must be free
/// for both.
async fn for_nodes(address: Listen, setting: &(&'static str, String)) -> Result<TcpListener, StartError> {
    const TRIES: usize = 16;
    for _ in 1..TRIES {
        let listener = Bound::to(address, setting.clone())?.listen()?;
        match listener.local_addr() {
            Ok(chosen) if address.address().port() == 0 && !net::takes_datagrams(chosen).await => {}
            _ => return Ok(listener),
        }
    }
    Bound::to(address, setting.clone())?.listen()
}

fn refused(address: Listen, (key, origin): (&'static str, String), error: io::Error) -> StartError {
    let remedy = match error.kind() {
        io::ErrorKind::AddrInUse => "end the program that uses it, or choose another port (0 is any free one)",
        io::ErrorKind::AddrNotAvailable => "choose an address of this machine",
        io::ErrorKind::PermissionDenied => "choose a port from 1024 up, or run with the right to use this one",
        _ => "choose another address",
    };
    StartError::Listen { address: address.to_string(), key, origin, error, remedy }
}

/// Returns the URL of the store for checkpoints. `None` means memory, for a node that keeps nothing else either.
fn checkpoint_url(settings: &Settings) -> Option<String> {
    let url = &settings.checkpoints.url;
    if !url.is_empty() {
        return Some(url.clone());
    }
    let folder = std::path::absolute(settings.node.data_dir.as_ref()?.join("checkpoints")).ok()?;
    url::Url::from_directory_path(folder).ok().map(String::from)
}

/// Returns a warning for settings under which a later start may not find the checkpoints that this node writes.
fn risk_of_checkpoints(settings: &Settings) -> Option<&'static str> {
    let url = &settings.checkpoints.url;
    let has_disk = settings.node.data_dir.is_some();
    if url.starts_with("memory:") || (url.is_empty() && !has_disk) {
        Some(
            "checkpoints are kept in memory, and end with this process; set `node.data_dir`, and `checkpoints.url` in a cluster",
        )
    } else if url.is_empty() {
        Some(
            "checkpoints are kept where only this node finds them; set `checkpoints.url` to a place that every node \
             reaches, or a crash of this node loses the state of its checkpointed modules",
        )
    } else if !has_disk && settings.cluster.seeds.is_empty() && settings.cluster.seeds_file.is_none() {
        Some(
            "the next start of this node founds another cluster, which does not read these checkpoints; set `node.data_dir`",
        )
    } else {
        None
    }
}

/// Returns which hosts of a replicated module this node prefers.
fn preference(settings: &Settings) -> Preference {
    let label = &settings.cluster.zone_label;
    let zone = settings.node.labels.get(label).filter(|value| !value.is_empty());
    Preference { local: settings.cluster.prefer_local, zone: zone.map(|zone| (label.clone(), zone.clone())) }
}

type Configs = BTreeMap<String, Box<dyn std::any::Any + Send>>;

/// Returns each module, as the driver runs it.
fn runnables(
    app: &App,
    program: &Program,
    mut configs: Configs,
    facts: &Facts,
    waits: &Arc<StartupWaits>,
    settings: &Settings,
) -> BTreeMap<ModuleName, Runnable> {
    let modules = app.modules.iter().zip(&program.names).zip(&facts.modules).enumerate();
    let runnable = modules.map(|(index, ((module, name), entry))| {
        let slots = module.services.iter().map(|service| {
            Arc::new(Slot::starting((*service).to_owned(), Arc::clone(&entry.supervisor.facts), Arc::clone(waits)))
        });
        let runnable = Runnable {
            shard: Arc::clone(&entry.supervisor.facts.whole),
            throttles: Arc::default(),
            activations: Arc::new(Semaphore::new(settings.node.max_activations.into())),
            index,
            factory: Arc::clone(&module.factory),
            config: configs.remove(name.as_str()).map(|config| Arc::new(Mutex::new(config))),
            state: module.states.first().copied(),
            class: module.class(),
            checkpoint_every: module.checkpoint_every(),
            supervisor: Arc::clone(&entry.supervisor),
            declared: Arc::new(DeclaredCalls { module: name.clone(), calls: program.calls[name].clone() }),
            slots: slots.collect(),
        };
        (name.clone(), runnable)
    });
    runnable.collect()
}

/// Returns the services of each module.
pub(crate) fn services(app: &App, program: &Program) -> BTreeMap<ModuleName, Vec<String>> {
    let services = app.modules.iter().map(|module| module.services.iter().map(ToString::to_string).collect());
    program.names.iter().cloned().zip(services).collect()
}

/// The most bytes that all interfaces of a program may take in the log, compressed. They are in one entry, in base64.
const INTERFACES: usize = 512 << 10;

/// The declaration of each module, and the interfaces whose descriptors are known, by digest.
type Declaration = (BTreeMap<ModuleName, Declared>, BTreeMap<String, Interface>);

/// Describes the modules for the cluster, and gives each sharded one its routing.
fn declared(app: &App, facts: &Facts, reflection: &Reflection, max_message: usize) -> Result<Declaration, StartError> {
    let (mut all, mut interfaces) = (BTreeMap::new(), BTreeMap::new());
    let mut left = INTERFACES;
    for (entry, module) in facts.modules.iter().zip(&app.modules) {
        let name = entry.supervisor.module();
        let services: Vec<String> = module.services.iter().map(ToString::to_string).collect();
        let mut declared =
            Declared { kind: module.kind, state: module.class(), services, interface: None, sharding: None };
        let descriptors = reflection.descriptors_of(&declared.services);
        if let Some(registration) = &module.sharding {
            let resolved = match module.kind {
                Kind::Exclusive => registration.resolve(&declared.services, &descriptors),
                _ => Err("it is replicated or external too; remove one of the two declarations".to_owned()),
            };
            let (router, sharding) =
                resolved.map_err(|problem| StartError::Sharding { module: name.clone(), problem })?;
            entry.supervisor.facts.router.set(Router { max_message, ..router }).ok();
            declared.sharding = Some(sharding);
        }
        if !descriptors.is_empty() {
            let (digest, interface) = Interface::pack(&descriptors);
            interface.services().map_err(|error| StartError::Descriptors(error.to_string()))?;
            match left.checked_sub(interface.packed_size()) {
                Some(rest) => {
                    left = rest;
                    declared.interface = Some(digest.clone());
                    interfaces.insert(digest, interface);
                }
                None => {
                    tracing::warn!(
                        module = %name,
                        bytes = interface.packed_size(),
                        left,
                        "can't check the compatibility of this module's versions, because the program's compressed \
                         descriptors are larger than 512 KiB; import fewer files"
                    );
                }
            }
        }
        all.insert(name.clone(), declared);
    }
    Ok((all, interfaces))
}

/// Returns what the node needs to call each module outside the program.
fn contracts(
    app: &App,
    facts: &Facts,
    reflection: &Reflection,
    settings: &Settings,
) -> Result<BTreeMap<ModuleName, Contract>, StartError> {
    let contracts = facts.modules.iter().zip(&app.modules).map(|(entry, module)| {
        let own = settings.external.get(&module.name);
        let compared = reflection
            .descriptors_of(&entry.services)
            .into_iter()
            .filter(|_| !own.is_some_and(|own| own.skip_reflection));
        let contract = Contract {
            services: entry.services.clone(),
            descriptors: compared.map(|(service, set)| (service.to_owned(), set)).collect(),
            trust: own.map(ExternalTrust::load).transpose()?.unwrap_or_default(),
            address: own.and_then(|own| own.address.clone()),
            lacks_code: module.kind == Kind::External,
        };
        Ok((entry.supervisor.module().clone(), contract))
    });
    contracts.collect()
}

fn reflection(app: &App, table: &Table, callers: CallPolicy) -> Reflection {
    let services = table.slots().cloned().collect();
    let given = app.modules.iter().flat_map(|module| module.descriptors.iter().copied());
    Reflection::new(services, callers, given.chain([tonic_health::pb::FILE_DESCRIPTOR_SET]).collect())
}

/// Returns the table of the ingress: the node's slots, and server reflection on them if it is enabled.
fn with_reflection(table: &Table, reflection: &Reflection, settings: &Settings) -> Result<Table, StartError> {
    let slots: Vec<Arc<Slot>> = table.slots().cloned().collect();
    if !settings.ingress.reflection {
        return Ok(Table::new(slots));
    }
    let reflection = reflection.for_clients().map_err(|error| StartError::Descriptors(error.to_string()))?;
    Ok(Table::new(reflection.into_iter().chain(slots)))
}

/// Returns the facts about a program that operators see.
fn facts(
    app: &App,
    program: &Program,
    callers: &CallPolicy,
    settings: &Settings,
    wake: &Arc<Notify>,
    lag: &Arc<Lag>,
    notices: &mpsc::Sender<Notice>,
) -> Facts {
    let queue_limits = QueueLimits {
        wait: settings.cluster.call_wait.get(),
        most: settings.cluster.max_waiting_calls,
        most_bytes: usize::try_from(settings.cluster.max_waiting_bytes.bytes()).unwrap_or(usize::MAX),
    };
    let supervisor = |module: &crate::Module, name: &ModuleName| {
        let (class, lag) = (module.class(), settings.supervision.shed.then(|| Arc::clone(lag)));
        let terms = ModuleTerms {
            answers_travel: class.travels(),
            exposed: module.exposed,
            callers: callers.clone(),
            queue_limits,
            hinted: Arc::clone(wake),
            lag,
            layers: app.interceptors.clone(),
        };
        Supervisor::new(
            ModuleFacts::new(name.clone(), terms),
            class,
            module.budget.clone(),
            notices.clone(),
            Arc::clone(wake),
        )
    };
    let modules = app.modules.iter().zip(&program.names).map(|(module, name)| ModuleEntry {
        supervisor: supervisor(module, name),
        services: module.services.iter().map(ToString::to_string).collect(),
        calls: program.calls[name].iter().map(ToString::to_string).collect(),
    });
    Facts::new(app.name.clone(), app.version.clone(), modules.collect(), program.cycles())
}

/// Describes a program that does not run.
pub(crate) fn describe(app: &App, program: &Program) -> DescribeResponse {
    let (callers, settings, notices) = (CallPolicy::default(), Settings::default(), mpsc::channel(1).0);
    facts(app, program, &callers, &settings, &Arc::default(), &Arc::default(), &notices).describe_as(|_| "declared")
}

#[cfg(all(test, not(feature = "simulation")))]
mod tests {
    use super::*;

    fn bind(port: u16) -> Result<Bound, StartError> {
        Bound::to(Listen::loopback(port), ("admin.listen", String::new()))
    }

    /// Binding reserves a free port. Otherwise another process could listen on it first.
    #[tokio::test]
    async fn binding_reserves_a_port_before_listening() {
        let first = bind(0).unwrap();
        let port = first.socket.local_addr().unwrap().port();
        assert!(bind(port).is_err(), "two have port {port}");
        first.listen().unwrap();
    }
}

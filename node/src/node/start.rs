//! Starts a node: wiring only.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, OnceLock, atomic::AtomicU64},
    time::Duration,
};

use futures_util::FutureExt as _;
use outpost_placement::Notice;
use outpost_proto::id::ModuleName;
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    Node,
    app::App,
    broadcast,
    cluster::{Announcement, Cluster, join::Applicant},
    credentials::Credentials,
    listeners::{Listeners, ReservedPort},
    load,
    modules::{self, Modules},
    monitor::{self, Monitor},
    pools,
    readiness::Readiness,
    store::{self, Storage},
    stuck::Evacuation,
};
use crate::{
    broadcast::hub::Hub,
    call::table::Table,
    config::{Configuration, ModuleValues, Settings},
    consensus::LogLoss,
    executor::Standby,
    host::{dedupe::book::Bounds, local::Tonic},
    machine::{ClusterClock, Runtimes, TcpListener},
    migration::{Checkpoints, Deps, Driver, Order, Preference, Runnable, Trial},
    module::{Limits, Program, Resources, StartError, build_resources},
    observe::{
        export::{Export, Exporter, Variables},
        own_metrics::Metrics,
    },
    security::{self, Acceptor, CallPolicy},
    server::{
        Facts, Front, Intake, Phase, Server, Sockets, Telemetry, View,
        admin::{self as admin_api, guard},
        health, metrics,
    },
};

/// A node reports itself as ready after this time even if too few nodes vote. A new voter needs about ten seconds.
const VOTERS_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts the parts of a node. Each task and socket belongs to the control threads, unless it names the workers.
pub(super) async fn wire(
    app: App,
    program: Program,
    configuration: Configuration,
    runtimes: Runtimes,
) -> Result<Node, StartError> {
    // Certificates and addresses come first: they are cheap to check, and most often wrong.
    let services = modules::services(&app, &program);
    let name = cluster_name(&app, &configuration.settings);
    let mut credentials = Credentials::load(&configuration.settings, name, services, app.switch.clone())?;
    let export = Some(Variables(&configuration.otel)).filter(|variables| variables.export()).map(Export::new);
    let export = export.transpose().map_err(|error| StartError::Traces(error.to_string()))?;
    let storage = Storage::new(&app, &configuration.settings)?;
    let listeners = Listeners::bind(&configuration).await?;
    let Configuration { settings, modules: configs, resources: resource_configs, .. } = configuration;
    let (modules, workload) = modules::assemble(
        &app,
        &program,
        configs,
        &settings,
        &credentials.callers,
        &runtimes.workers,
        storage.store.as_ref(),
    )?;
    credentials.followed.extend(modules.followed.iter().cloned());

    let mut startup = Startup::new(&app, &settings, runtimes, credentials, modules, storage, listeners.admin);
    let (front, served) = startup.front(&program)?;
    // A node that waits for its cluster is alive, and answers probes.
    let health_address = listeners.health.and_then(|listener| startup.serve_probes(listener));
    let metrics_address = listeners.metrics.and_then(|listener| startup.serve_metrics(listener));
    let resources = startup.build_resources(resource_configs).await?;
    let cluster = startup.join(listeners.cluster).await?;
    let traces = export.map(|export| startup.export_traces(export, &cluster));

    startup.serve_store(&cluster);
    let deps = startup.driver_deps(&cluster, resources);
    let trial = Trial::new(&deps, &workload.runnables, settings.cluster.move_timeout.get());
    let stuck = startup.supervise(&cluster, workload.notices);
    let orders = startup.run_modules(&cluster, deps, workload.runnables).await?;
    let ingress = startup.serve_clients(listeners.ingress, front, &served).await?;
    startup.announce(&cluster, &ingress)?;
    startup.check_readiness(&cluster, &orders);
    startup.become_ready(&cluster, trial);

    let Startup { runtimes, modules, storage, phase, admin, tasks, topics, sockets, .. } = startup;
    Ok(Node {
        phase,
        health_address,
        metrics_address,
        facts: modules.facts,
        ingress,
        admin,
        health: modules.health,
        served,
        settings,
        table: modules.table,
        orders,
        cluster,
        store: storage.store,
        topics,
        sockets,
        _tasks: tasks,
        stuck,
        traces,
        _control: runtimes.control,
    })
}

fn cluster_name<'a>(app: &'a App, settings: &'a Settings) -> &'a str {
    if settings.cluster.name.is_empty() { &app.name } else { &settings.cluster.name }
}

/// The parts that the steps of a start share.
struct Startup<'a> {
    app: &'a App,
    settings: &'a Settings,
    runtimes: Runtimes,
    credentials: Credentials,
    modules: Modules,
    storage: Storage,
    intake: Intake,
    standby: Arc<Standby>,
    telemetry: Arc<Telemetry>,
    own_metrics: Metrics,
    topics: Arc<Hub>,
    sockets: Arc<Sockets>,
    phase: watch::Sender<Phase>,
    /// The port for operators, until `admin` listens there.
    admin_port: Option<ReservedPort>,
    admin: Option<Server>,
    /// The calls of clients and operators that are in flight.
    calls: TaskTracker,
    /// The last entry of the log that the gates reflect.
    obeyed: Arc<AtomicU64>,
    /// Cancelled when the node drains itself.
    drain: CancellationToken,
    tasks: JoinSet<()>,
}

impl<'a> Startup<'a> {
    fn new(
        app: &'a App,
        settings: &'a Settings,
        runtimes: Runtimes,
        credentials: Credentials,
        modules: Modules,
        storage: Storage,
        admin_port: Option<ReservedPort>,
    ) -> Self {
        let Credentials { for_clients, for_nodes, for_gossip, callers, followed, .. } = credentials.clone();
        let mut tasks = JoinSet::new();
        // The node follows these files from the start, since a fault in one of them may keep it from joining.
        tasks.spawn(security::follow(followed.clone()).boxed());
        let intake = Intake::new(&settings.ingress);
        let telemetry = Telemetry {
            facts: Arc::clone(&modules.facts),
            intake: intake.clone(),
            callers,
            trust: for_nodes,
            seal: for_gossip,
            followed,
            tls: for_clients,
            joined: OnceLock::new(),
        };
        Self {
            app,
            settings,
            runtimes,
            credentials,
            modules,
            storage,
            intake,
            standby: Arc::default(),
            telemetry: Arc::new(telemetry),
            own_metrics: Metrics::default(),
            topics: Arc::default(),
            sockets: Sockets::new(settings.ingress.max_sockets),
            phase: watch::Sender::new(Phase::Joining),
            admin_port,
            admin: None,
            calls: TaskTracker::new(),
            obeyed: Arc::new(AtomicU64::new(u64::MAX)),
            drain: CancellationToken::new(),
            tasks,
        }
    }

    fn facts(&self) -> Arc<Facts> {
        Arc::clone(&self.modules.facts)
    }

    fn serve_probes(&mut self, listener: TcpListener) -> Option<SocketAddr> {
        let address = listener.local_addr().ok();
        self.tasks.spawn(health::serve(listener, self.phase.subscribe(), self.facts()).boxed());
        address
    }

    fn serve_metrics(&mut self, listener: TcpListener) -> Option<SocketAddr> {
        let address = listener.local_addr().ok();
        self.tasks.spawn(metrics::serve(listener, Arc::clone(&self.telemetry), self.own_metrics.clone()).boxed());
        address
    }

    async fn build_resources(&self, configs: ModuleValues) -> Result<Resources, StartError> {
        let limit = self.settings.node.start_timeout.get();
        let building = build_resources(self.app.providers.iter().collect(), configs, &self.own_metrics, limit);
        self.runtimes.workers.around(building).await
    }

    /// Starts the admin API, unless it runs already or is turned off.
    fn serve_operators(&mut self, view: View) -> Result<(), StartError> {
        let Some(port) = self.admin_port.take() else { return Ok(()) };
        let Modules { externals, reflection, table, .. } = &self.modules;
        let admission = &self.credentials.operators;
        let api = Tonic(admin_api::server(self.facts(), view, Arc::clone(externals)));
        let reflection = reflection.for_operators().map_err(|error| StartError::Descriptors(error.to_string()))?;
        let services = guard::table(api, table, reflection, admission, &self.calls, &self.runtimes.workers);
        let settings = self.settings.private_listener();
        let front = Front::new(Arc::new(services), &settings, CallPolicy::default(), TaskTracker::new());
        let acceptor = Acceptor::for_operators(&self.credentials.for_nodes, admission);
        self.admin = Some(Server::start(port.listen()?, acceptor, front, &settings, None));
        Ok(())
    }

    async fn join(&mut self, listener: TcpListener) -> Result<Cluster, StartError> {
        let applicant = Applicant {
            application: &self.app.name,
            version: &self.app.version,
            cluster: cluster_name(self.app, self.settings),
            settings: self.settings,
            declaration: self.modules.declaration.clone(),
            store: self.runtimes.workers.around(self.storage.reach()).await,
            database: self.storage.store.as_ref().map(|store| Arc::clone(&store.database)),
            credentials: self.credentials.clone(),
            table: Arc::clone(&self.modules.table),
            facts: self.facts(),
            intake: self.intake.clone(),
            standby: Arc::clone(&self.standby),
            topics: Arc::clone(&self.topics),
            runtimes: self.runtimes.clone(),
            obeyed: Arc::clone(&self.obeyed),
            clock: ClusterClock::with_error(Arc::clone(&self.app.clock_error)).turned_by(self.app.clock_turned.clone()),
        };
        let (waiting, waits_for_cluster) = oneshot::channel();
        let mut joining = Box::pin(applicant.join(listener, waiting));
        // The admin API begins when the node serves. But an operator must be able to ask a node why it does not.
        let cluster = tokio::select! {
            joined = &mut joining => joined?,
            Ok(view) = waits_for_cluster => {
                self.serve_operators(view)?;
                joining.await?
            }
        };
        self.phase.send_replace(Phase::Starting);
        Ok(cluster)
    }

    fn export_traces(&self, export: Export, cluster: &Cluster) -> Exporter {
        let (tracer, exporter) = export.start(&self.app.name, &self.app.version, cluster.me.node.as_str());
        for module in self.modules.facts.modules() {
            module.observer.tracer.set(tracer.clone()).ok();
        }
        exporter
    }

    fn serve_store(&mut self, cluster: &Cluster) {
        if let Some(store) = self.storage.store.clone() {
            let serving = store::run(store, cluster.log.clone(), cluster.me.clone(), self.facts());
            self.tasks.spawn_on(serving.boxed(), self.runtimes.workers.handle());
        }
    }

    fn driver_deps(&self, cluster: &Cluster, resources: Resources) -> Deps {
        let Self { settings, modules, .. } = self;
        let max_state = settings.cluster.max_state_size.bytes();
        Deps {
            me: cluster.me.clone(),
            trust: self.credentials.for_nodes.clone(),
            log: cluster.log.clone(),
            membership: cluster.membership.clone(),
            lease: cluster.lease.term.clone(),
            lease_end: Arc::clone(&cluster.lease.end),
            offers: Arc::clone(&cluster.offers),
            checkpoints: self.checkpoints(cluster),
            resources,
            topics: Arc::clone(&self.topics),
            externals: Arc::clone(&modules.externals),
            table: Arc::clone(&modules.table),
            waits: Arc::clone(&modules.waits),
            wake: Arc::clone(&modules.wake),
            obeyed: Arc::clone(&self.obeyed),
            limits: Limits { max_message_bytes: modules.max_message },
            start_timeout: settings.node.start_timeout.get(),
            drain_timeout: settings.cluster.drain_timeout.get(),
            stream_grace_period: settings.cluster.stream_grace_period.get(),
            seal_timeout: settings.cluster.seal_timeout.get(),
            handover_timeout: settings.cluster.handover_timeout.get(),
            max_state,
            prefer: preference(settings),
            dedupe: Bounds {
                entries: settings.cluster.dedupe_entries,
                bytes: settings.cluster.dedupe_bytes.in_memory(),
            },
        }
    }

    /// Starts the tasks that watch the modules. The result names a module that is stuck, once the node has given all
    /// modules away.
    fn supervise(&mut self, cluster: &Cluster, notices: mpsc::Receiver<Notice>) -> watch::Receiver<Option<ModuleName>> {
        let settings = self.settings;
        let membership = &cluster.membership;
        let (done, stuck) = watch::channel(None);
        let evacuation =
            Evacuation { me: cluster.me.clone(), view: cluster.view.clone(), drain: self.drain.clone(), done };
        let monitor = Monitor {
            facts: self.facts(),
            table: Arc::clone(&self.modules.table),
            view: cluster.view.clone(),
            membership: membership.clone(),
            phase: self.phase.clone(),
            workers: self.runtimes.workers.clone(),
            lag: Arc::clone(&self.modules.lag),
            lease: Arc::clone(&cluster.lease.end),
            standby: Arc::clone(&self.standby),
            settings: settings.supervision.clone(),
            evacuation: settings.cluster.abort_when_stuck.then_some(evacuation),
        };
        self.tasks.spawn(monitor.run().boxed());
        self.tasks.spawn(monitor::announce(cluster.view.clone(), notices).boxed());
        self.tasks.spawn(
            pools::scale(self.facts(), cluster.view.clone(), membership.clone(), settings.pools.clone()).boxed(),
        );
        if self.app.modules.iter().any(|module| module.sharding.is_some()) {
            self.tasks.spawn(load::report(self.facts(), membership.clone()).boxed());
        }
        stuck
    }

    /// Starts the driver of the modules, and returns the way to give it orders.
    async fn run_modules(
        &mut self,
        cluster: &Cluster,
        deps: Deps,
        runnables: BTreeMap<ModuleName, Runnable>,
    ) -> Result<mpsc::Sender<Order>, StartError> {
        let workers = &self.runtimes.workers;
        let mut driver = workers.enter(|| Driver::new(deps, runnables));
        self.modules.facts.hosting.set(driver.hosting()).ok();
        let _ = self.telemetry.joined.set(metrics::ClusterSources {
            view: cluster.view.clone(),
            lease: Arc::clone(&cluster.lease.end),
            links: driver.links(),
            pauses: driver.pauses(),
            store: self.storage.store.clone(),
            topics: Arc::clone(&self.topics),
            sockets: Arc::clone(&self.sockets),
        });
        let following = broadcast::run(Arc::clone(&self.topics), cluster.view.clone(), driver.links());
        self.tasks.spawn_on(following.boxed(), workers.handle());
        if cluster.is_alone() {
            // A lone node has no other place for a module that does not start, so the node does not start either.
            let starting = async {
                cluster.settled().await;
                // The node is sure that it is alone only once most voters have confirmed its lease, even if it is the only
                // voter.
                let _ = cluster.lease.term.clone().wait_for(Option::is_some).await;
                workers.around(driver.start_all()).await
            };
            tokio::select! {
                started = starting => started?,
                // The node may be one of two, on copies of the same data. Then it waits in vain for its lease.
                failure = cluster.failed() => return Err(StartError::Cluster(failure.to_string())),
            }
        }
        let (orders, received) = mpsc::channel(4);
        self.tasks.spawn_on(driver.run(received).boxed(), workers.handle());
        Ok(orders)
    }

    /// Returns the doors of the ingress, and the table of its gRPC services.
    fn front(&self, program: &Program) -> Result<(Front, Arc<Table>), StartError> {
        let Modules { table, reflection, .. } = &self.modules;
        let served = Arc::new(modules::with_reflection(table, reflection, self.settings)?);
        let settings = &self.settings.ingress;
        let front = Front::new(Arc::clone(&served), settings, self.credentials.callers.clone(), self.calls.clone())
            .with_intake(self.intake.clone())
            .with_standby(Arc::clone(&self.standby))
            .with_json(reflection.known(), settings);
        let sites = modules::sites(self.app, program, |path| front.is_api(path))?;
        Ok((front.with_sites(sites, Arc::clone(table), Arc::clone(&self.sockets)), served))
    }

    async fn serve_clients(&self, port: ReservedPort, front: Front, served: &Table) -> Result<Server, StartError> {
        for slot in served.slots() {
            self.modules.health.set_service_status(slot.service(), tonic_health::ServingStatus::Serving).await;
        }
        let settings = &self.settings.ingress;
        let tls = self.credentials.for_clients.clone();
        let workers = &self.runtimes.workers;
        let listener = workers.enter(|| port.listen())?;
        Ok(workers.enter(|| Server::start(listener, tls, front, settings, None)))
    }

    /// Tells operators and other nodes that this node serves.
    fn announce(&mut self, cluster: &Cluster, ingress: &Server) -> Result<(), StartError> {
        let has_tls = self.settings.ingress.tls.is_some();
        self.modules.facts.serving(ingress, self.calls.clone(), has_tls);
        self.modules.facts.cluster.set((cluster.me.node.to_string(), cluster.address)).ok();
        self.serve_operators(cluster.view.clone())?;
        let announcement = Announcement {
            ingress: ingress.address,
            has_tls,
            admin: self.admin.as_ref().map(|server| server.address),
            calls: self.calls.clone(),
            connections: Arc::clone(&ingress.connections),
            drain: self.drain.clone(),
        };
        self.tasks.spawn(cluster.announce(announcement).boxed());
        Ok(())
    }

    fn checkpoints(&self, cluster: &Cluster) -> Checkpoints {
        let settings = &self.settings;
        let max_state = settings.cluster.max_state_size.bytes();
        Checkpoints::new(
            self.storage.checkpoints.clone(),
            cluster.log.cluster(),
            max_state,
            settings.checkpoints.timeout.get(),
        )
    }

    /// Holds the node back while it could not replace the nodes that run. Only an orchestrator's probe would ask.
    fn check_readiness(&mut self, cluster: &Cluster, orders: &mpsc::Sender<Order>) {
        if self.settings.health.listen.is_none() {
            return;
        }
        let has_checkpoints = self.app.modules.iter().any(|module| !module.checkpoint_every().is_zero());
        let readiness = Readiness {
            me: cluster.me.clone(),
            view: cluster.view.clone(),
            membership: cluster.membership.clone(),
            facts: self.facts(),
            store: self.storage.store.clone(),
            checkpoints: self.checkpoints(cluster),
            checkpoint_error: Mutex::new(has_checkpoints.then(String::new)),
            has_default_store: self.settings.store.url.expose().is_empty(),
            driver: self.settings.health.check_modules.then(|| orders.clone()),
        };
        let mut checks = readiness.run().boxed();
        // The first poll decides before the node's phase lets it be ready.
        if (&mut checks).now_or_never().is_none() {
            self.tasks.spawn(checks);
        }
    }

    /// Lets the node be ready: at once if it can be, or else by tasks that wait for the trial and for the voters.
    fn become_ready(&mut self, cluster: &Cluster, trial: Trial) {
        let Self { settings, phase, tasks, .. } = self;
        let workers = &self.runtimes.workers;
        let facts = Arc::clone(&self.modules.facts);
        let mut trial = follow_trial(trial, cluster.joined_at, facts).boxed();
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
        tasks.spawn(follow_loss(cluster.log.lost(), phase.clone()).boxed());
    }
}

/// Sets the node's phase to `Serving` once enough nodes vote. Clients are worth more than votes, so the phase does not
/// wait for longer than [`VOTERS_TIMEOUT`].
async fn follow_voters(voters: impl Future<Output = ()>, phase: watch::Sender<Phase>) {
    if timeout(VOTERS_TIMEOUT, voters).await.is_err() {
        tracing::warn!("fewer nodes vote than a cluster of this size should have; `outpost cluster voters` says why");
    }
    monitor::change_phase(&phase, Phase::AwaitsVoters, Phase::Serving);
}

/// Lets the node be ready once it has passed its trial, if it has one.
async fn follow_trial(trial: Trial, joined_at: u64, facts: Arc<Facts>) {
    trial.pass(joined_at).await;
    facts.reads_state.set(()).ok();
}

/// Sets the node's phase to `Stranded` while its cluster is lost.
async fn follow_loss(mut lost: watch::Receiver<Option<LogLoss>>, phase: watch::Sender<Phase>) {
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

/// Returns which hosts of a replicated module this node prefers.
fn preference(settings: &Settings) -> Preference {
    let label = &settings.cluster.zone_label;
    let zone = settings.node.labels.get(label).filter(|value| !value.is_empty());
    Preference { local: settings.cluster.prefer_local, zone: zone.map(|zone| (label.clone(), zone.clone())) }
}

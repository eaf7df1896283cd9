//! Executes the commands of the move state machine: runs factories, opens and closes gates, updates routes, and
//! submits proposals to the placement log.

mod handover;
mod instance;
mod program;
mod proposals;
mod restart;
mod split;
mod starting;

use std::{
    any::Any,
    collections::{BTreeMap, BTreeSet, HashMap},
    panic::{self, AssertUnwindSafe},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use indexmap::IndexMap;
use outpost_call::{
    context::{call_path::SealingModules, panics::panic_text},
    host::{deliveries::DeliverySources, gate::Gate, shard::Shard},
    link::{Links, external::ExternalModules},
    routing::{
        channel::{Channel, DeclaredCalls},
        slot::Slot,
        startup::StartupWaits,
        table::ServiceTable,
        target::SlotTarget,
    },
};
use outpost_cluster::{InFlightCalls, InstanceReport, InstanceStage, Log, Members, Membership};
use outpost_core::{
    debug_fields,
    histogram::LatencyHistogram,
    machine::{
        LeaseExpiry, clock,
        probes::{self, SafetyRule},
    },
};
use outpost_module::{
    BuiltService, Context, ContextParts, ErasedFactory, FactoryInputs, Limits, LocalProcess, Ownership, SharedValues,
    StartError, StateFactory, start, supervision::Supervisor,
};
use outpost_placement::{
    Command, Hosting, KnownStore, OwnershipClaim, State, StateClass,
    destination::LocalityPreference,
    moves::{InstanceId, MoveCommand, MoveCore, MoveEvent, Release},
};
use outpost_proto::{
    id::{Incarnation, ModuleName, Timestamp},
    shard::HashRange,
};
use outpost_security::NodeTls;
use outpost_store::{node_store::NodeStore, shard_store::ShardStore};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, Semaphore, mpsc, oneshot, watch},
    task::{AbortHandle, JoinError, JoinSet},
    time::{Instant, Interval, MissedTickBehavior, interval, timeout},
};
use tokio_util::task::TaskTracker;

use super::transfer::{MoveOffers, ReleaseRequest};
use crate::routing::{ClusterView, RouteUpdater};
use instance::{FactoryRun, Instance, OpenParams, close_streams, finish_calls};
use program::LocalProgram;

/// Interval at which the move state machine is polled so that it can handle timeouts.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Longer poll interval that applies while every local instance is serving and no module is moving.
const SETTLED_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Capacity of the channels that carry events from jobs to the driver.
const QUEUE: usize = 64;
/// How long to wait for calls to exit after they have been cancelled.
const CANCEL_GRACE_PERIOD: Duration = Duration::from_millis(100);

/// Maximum number of concurrent inbound shard transfers. Each transfer uses its own connection.
const MAX_CONCURRENT_TRANSFERS: usize = 64;
/// Maximum number of instances to publish through gossip. Shards and exclusive modules that are serving each have their
/// own limit of this size.
const MAX_GOSSIPED_INSTANCES: usize = 32;

/// A prepared factory call: the module's index in the program, its factory, the factory's inputs, and the handles that
/// the driver retains.
type FactoryCall = Result<(usize, ErasedFactory, FactoryInputs, FactoryRun), StartError>;

/// Everything the driver needs to run instances of a module or shard.
#[derive(Clone)]
pub struct ModuleRuntime {
    pub shard: Arc<Shard>,
    pub shared: SharedValues,
    /// Limits concurrent activations across all shards of the module, since each activation may take a connection from
    /// the same pool.
    pub activations: Arc<Semaphore>,

    /// Index of the module in registration order.
    pub index: usize,
    pub factory: ErasedFactory,
    pub config: Option<ConfigValue>,
    /// Creates the state for a new instance. `None` if the module is stateless.
    pub state: Option<StateFactory>,
    /// The node's store, if the module persists its state there.
    pub store: Option<Arc<NodeStore>>,
    pub class: StateClass,
    pub supervisor: Arc<Supervisor>,
    /// The modules that this module has declared as dependencies.
    pub declared: Arc<DeclaredCalls>,
    pub slots: Vec<Arc<Slot>>,
}

/// A module's type-erased configuration, which is cloned for each instance.
pub(crate) type ConfigValue = Arc<Mutex<Box<dyn Any + Send>>>;

/// The node services and settings that a [`ModuleDriver`] depends on.
#[derive(Debug)]
pub struct DriverDeps {
    pub me: Incarnation,
    pub trust: NodeTls,
    pub log: Log,
    /// The state that says which modules this node hosts.
    pub placement: watch::Receiver<Arc<State>>,
    pub membership: Membership,
    /// The term number of the node's current lease, or `None` if the node is not allowed to serve exclusive modules.
    pub lease: watch::Receiver<Option<u64>>,
    /// The lease expiry time. Each module's admission gate checks it on every call.
    pub lease_end: Arc<LeaseExpiry>,
    /// The moves that are leaving this node. Shared with the service that handles state transfer requests.
    pub offers: Arc<MoveOffers>,
    pub resources: outpost_module::Resources,
    pub topics: Arc<outpost_module::broadcast::hub::BroadcastHub>,
    pub externals: Arc<ExternalModules>,
    pub table: Arc<ServiceTable>,
    pub waits: Arc<StartupWaits>,
    /// Notified when a module fails or another node reports a module's location.
    pub wake: Arc<Notify>,
    /// Index of the last placement log entry that has been applied to the modules' admission gates.
    pub enforced_index: Arc<AtomicU64>,
    pub limits: Limits,
    pub start_timeout: Duration,
    pub drain_timeout: Duration,
    pub stream_grace_period: Duration,
    pub seal_timeout: Duration,
    pub handover_timeout: Duration,
    /// Maximum size of a module's state, in bytes.
    pub max_state: u64,
    pub prefer: LocalityPreference,
}

/// Manages the lifecycle of every module instance on this node.
///
/// See [`moves`](super) for an overview.
pub struct ModuleDriver {
    deps: DriverDeps,
    core: MoveCore,
    modules: BTreeMap<ModuleName, ModuleRuntime>,
    instances: HashMap<InstanceId, Instance>,
    state: watch::Receiver<Arc<State>>,
    members: watch::Receiver<Arc<Members>>,
    routes: RouteUpdater,
    /// A cached list of all modules that are currently moving in the cluster, along with the log index at which the
    /// list was computed.
    moving: (u64, Vec<ModuleName>),
    /// Admission gates that are closed because their module is moving to another node.
    closed: IndexMap<ModuleName, ClosedGate>,
    /// Histogram of how long each move paused its module, measured from closing the gate to releasing the module.
    pauses: Arc<LatencyHistogram>,
    jobs: JoinSet<JobResult>,
    /// Shard assignment changes that are queued until the previous batch completes.
    batch: Vec<Command>,
    /// Tracks the proposal batches that are in flight.
    batches: TaskTracker,
    proposing: Arc<Semaphore>,
    transfers: Arc<Semaphore>,
    /// The spec version and the set of pools from which the current budgets were computed.
    budgets: Option<(u64, Vec<ModuleName>)>,
    /// The last seen ownership claims from `outpost module adopt`, used to detect new ones.
    adoptions: BTreeMap<ModuleName, OwnershipClaim>,
    /// The store that was last seen in the placement log, used to detect when it changes.
    store: KnownStore,
    /// Abort handles for each instance's running jobs, such as startup, state transfer, activation, and sealing.
    instance_jobs: HashMap<InstanceId, Vec<AbortHandle>>,
    /// The modules that are being sealed anywhere in the cluster.
    sealing: Arc<SealingModules>,
    /// Channel for progress events that jobs send while they are still running.
    events: (mpsc::Sender<MoveEvent>, mpsc::Receiver<MoveEvent>),
    /// Channel for release requests from targets that have received the complete state.
    installed: (mpsc::Sender<ReleaseRequest>, mpsc::Receiver<ReleaseRequest>),
    /// Response channels for pending release requests, keyed by instance.
    pending_releases: HashMap<InstanceId, oneshot::Sender<Release>>,
    /// Bytes of state received so far by each incoming instance, as of the last measurement.
    received_bytes: IndexMap<ModuleName, u64>,
    /// In-flight calls of each instance that is about to be handed over, as of the last measurement.
    inside: IndexMap<ModuleName, InFlightCalls>,
    /// Shutdown tasks of retired instances, which are waiting for their calls to finish.
    retiring: JoinSet<usize>,
    hosting: watch::Sender<BTreeMap<ModuleName, InstanceReport>>,
    /// Log index of the last placement state that was passed to the move state machine.
    seen_index: u64,
    started_at: Instant,
}

/// Tracks how long a module's admission gate has been closed during a move.
#[derive(Debug)]
struct ClosedGate {
    since: Instant,
    /// Wall-clock equivalent of `since`, for display.
    at: Timestamp,
    /// How long the gate had been closed when the module was released.
    released_after: Option<Duration>,
}

impl ClosedGate {
    fn now() -> Self {
        Self { since: Instant::now(), at: clock::wall(), released_after: None }
    }
}

/// The outcome of a background job.
enum JobResult {
    Started { module: ModuleName, id: InstanceId, built: Result<(FactoryRun, Vec<BuiltService>), StartError> },
    ProposalDone { modules: Vec<ModuleName> },
    Divided { module: ModuleName, id: InstanceId, move_id: u64, children: Vec<split::PendingShard> },
    Event(MoveEvent),
}

/// A command sent by the node to its [`ModuleDriver`].
#[derive(Debug)]
pub enum DriverCommand {
    /// Notifies modules of an upcoming shutdown, so that they can finish long-lived calls.
    Drain,
    /// Runs a module's factory as a check and discards the result. Does nothing if the node already has an instance of
    /// the module. `done` is dropped on completion.
    TryFactory { module: ModuleName, done: oneshot::Sender<()> },
    /// Stops all instances and responds with the number of tasks that had to be aborted.
    Stop { grace: Duration, done: oneshot::Sender<usize> },
}

/// Decides when the move state machine is polled.
struct PollTimer {
    ticks: Interval,
    /// Time of the last tick that was not skipped.
    last: Instant,
}

impl PollTimer {
    fn new() -> Self {
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { ticks, last: Instant::now() }
    }
}

impl ModuleDriver {
    pub fn new(deps: DriverDeps, modules: BTreeMap<ModuleName, ModuleRuntime>) -> Self {
        let classes = modules.iter().map(|(name, runtime)| (name.clone(), runtime.class)).collect();
        let links = Links::new(deps.trust.clone(), deps.log.cluster().borrow().clone());
        let routes = RouteUpdater::new(
            deps.me.clone(),
            deps.prefer.clone(),
            links,
            Arc::clone(&deps.externals),
            deps.membership.clone(),
        );
        Self {
            core: MoveCore::new(deps.me.clone(), classes, deps.handover_timeout)
                .serving_copies(probes::is_broken(SafetyRule::TargetWaitsForRelease)),
            state: deps.placement.clone(),
            members: deps.membership.members(),
            deps,
            modules,
            instances: HashMap::new(),
            routes,
            moving: (0, Vec::new()),
            closed: IndexMap::new(),
            pauses: Arc::default(),
            jobs: JoinSet::new(),
            batch: Vec::new(),
            batches: TaskTracker::new(),
            proposing: Arc::new(Semaphore::new(proposals::IN_FLIGHT)),
            transfers: Arc::new(Semaphore::new(MAX_CONCURRENT_TRANSFERS)),
            budgets: None,
            adoptions: BTreeMap::new(),
            store: KnownStore::default(),
            instance_jobs: HashMap::new(),
            sealing: Arc::default(),
            events: mpsc::channel(QUEUE),
            installed: mpsc::channel(QUEUE),
            pending_releases: HashMap::new(),
            received_bytes: IndexMap::new(),
            inside: IndexMap::new(),
            retiring: JoinSet::new(),
            hosting: watch::Sender::default(),
            seen_index: 0,
            started_at: Instant::now(),
        }
    }

    /// Subscribes to the status of the instances on this node.
    pub fn hosting(&self) -> watch::Receiver<BTreeMap<ModuleName, InstanceReport>> {
        self.hosting.subscribe()
    }

    /// Returns the links to other nodes.
    pub fn links(&self) -> Arc<Links> {
        self.routes.links()
    }

    /// Returns a histogram of how long modules were paused while moving off this node.
    pub fn pauses(&self) -> Arc<LatencyHistogram> {
        Arc::clone(&self.pauses)
    }

    /// Starts all of this node's modules concurrently and waits for them.
    ///
    /// This is used by single-node clusters, where a module that fails to start cannot be placed anywhere else.
    ///
    /// # Errors
    /// Returns the error from the first factory that fails. All other modules are stopped.
    ///
    /// # Cancel safety
    /// Dropping the future stops the modules that have already started.
    pub async fn start_all(&mut self) -> Result<(), StartError> {
        let term = *self.deps.lease.borrow_and_update();
        let commands = self.decide(MoveEvent::Lease { term });
        let (starts, others): (Vec<_>, Vec<_>) =
            commands.into_iter().partition(|command| matches!(command, MoveCommand::Start { .. }));
        self.execute(others);
        let mut starting = Vec::new();
        let mut batch = Vec::new();
        for command in starts {
            let MoveCommand::Start { module, id } = command else { continue };
            let (index, factory, inputs, running) = match self.prepare(&module) {
                Ok(prepared) => prepared,
                // The module only existed in an earlier version of the program. Leave its assignment alone.
                Err(StartError::UnknownModule { .. }) => continue,
                Err(error) => return Err(error),
            };
            batch.push((index, factory, inputs));
            starting.push(Some((module, id, running)));
        }
        self.set_slots();
        let waits = Arc::clone(&self.deps.waits);
        let started_at = Instant::now();
        start(&waits, batch, self.deps.limits, self.deps.start_timeout, |position, built| {
            let Some((module, id, running)) = starting[position].take() else { return };
            running.tasks.supervisor().factory_succeeded(started_at.elapsed());
            let started = self.install(module.clone(), id, running, built);
            self.handle(started);
            // Route calls to this module right away, since factories that are still running may depend on it.
            let view =
                ClusterView { state: Arc::clone(&self.state.borrow()), members: Arc::clone(&self.members.borrow()) };
            let program = LocalProgram { modules: &self.modules, core: &self.core, instances: &self.instances };
            self.routes.update_one(&module, &program, &view);
        })
        .await?;
        self.set_slots();
        Ok(())
    }

    /// Runs the driver's event loop until it is told to stop or the command channel closes.
    pub async fn run(mut self, mut commands: mpsc::Receiver<DriverCommand>) {
        let mut poll = PollTimer::new();
        loop {
            let event = tokio::select! {
                biased;
                command = commands.recv() => match command {
                    None => return,
                    Some(DriverCommand::Drain) => {
                        for instance in self.instances.values() {
                            instance.running.tasks.drain();
                        }
                        MoveEvent::Reconcile
                    }
                    Some(DriverCommand::TryFactory { module, done }) => {
                        self.try_factory(&module, done);
                        continue;
                    }
                    Some(DriverCommand::Stop { grace, done }) => {
                        // The node may no longer be waiting for the result.
                        let _ = done.send(self.end(grace).await);
                        return;
                    }
                },
                event = self.next_event(&mut poll) => event,
            };
            self.process(event);
        }
    }

    /// Waits for the next event.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    async fn next_event(&mut self, poll: &mut PollTimer) -> MoveEvent {
        loop {
            return tokio::select! {
                biased;
                Ok(()) = self.state.changed() => MoveEvent::Reconcile,
                Some(_) = self.retiring.join_next() => MoveEvent::Reconcile,
                Some(job) = self.jobs.join_next() => self.done(job),
                Some(event) = self.events.1.recv() => event,
                Some(installed) = self.installed.1.recv() => self.on_release_request(installed),
                Ok(()) = self.deps.lease.changed() => {
                    // Wake the calls that gates turned away while there was no lease.
                    for slot in self.modules.values().flat_map(|runtime| &runtime.slots) {
                        slot.opened();
                    }
                    MoveEvent::Lease { term: *self.deps.lease.borrow_and_update() }
                }
                Ok(()) = self.members.changed() => MoveEvent::Reconcile,
                () = self.deps.wake.notified() => {
                    // We don't know which module the location hint is for, so recheck all routes.
                    self.routes.invalidate_all();
                    MoveEvent::Reconcile
                }
                _ = poll.ticks.tick() => {
                    self.count_panics();
                    if poll.last.elapsed() < SETTLED_POLL_INTERVAL && self.is_settled() {
                        continue;
                    }
                    poll.last = Instant::now();
                    self.measure();
                    MoveEvent::Reconcile
                }
            };
        }
    }

    /// Handles an event and any others that are ready, and then publishes the results.
    fn process(&mut self, event: MoveEvent) {
        self.handle(event);
        // The steps below iterate over all shards, so process any other ready events first to amortize the cost.
        for _ in 0..QUEUE {
            match self.ready_event() {
                Some(MoveEvent::Reconcile) => {}
                Some(event) => self.handle(event),
                None => break,
            }
        }
        // The biased `select!` can starve `wake` under load, so check for hints here as well.
        if self.deps.wake.notified().now_or_never().is_some() {
            self.routes.invalidate_all();
        }
        self.restart_failed();
        self.send_batch();
        self.set_slots();
        // This index is reported with lease renewals, so it must only advance after the gates and slots are updated.
        self.deps.enforced_index.store(self.seen_index, Ordering::SeqCst);
    }

    /// Returns `true` if no timeout can be pending, so that only an event can give the driver something to do.
    fn is_settled(&self) -> bool {
        let (_, moving) = &self.moving;
        moving.is_empty() && self.hosting.borrow().values().all(|hosted| hosted.state == InstanceStage::Serving)
    }

    fn ready_event(&mut self) -> Option<MoveEvent> {
        while self.retiring.try_join_next().is_some() {}
        if let Some(job) = self.jobs.try_join_next() {
            return Some(self.done(job));
        }
        if let Ok(event) = self.events.1.try_recv() {
            return Some(event);
        }
        let request = self.installed.1.try_recv().ok()?;
        Some(self.on_release_request(request))
    }

    /// Registers a target's release request and returns the corresponding event for the core.
    fn on_release_request(&mut self, ReleaseRequest { module, id, move_id, release }: ReleaseRequest) -> MoveEvent {
        self.pending_releases.insert(id, release);
        MoveEvent::Installed { module, id, move_id }
    }

    fn handle(&mut self, event: MoveEvent) {
        if let MoveEvent::Closed { module, .. } = &event {
            self.closed.insert(module.clone(), ClosedGate::now());
        }
        let commands = self.decide(event);
        self.execute(commands);
        // Any request that the core did not grant is denied by dropping its sender.
        self.pending_releases.clear();
    }

    fn decide(&mut self, event: MoveEvent) -> Vec<MoveCommand> {
        let state = Arc::clone(&self.state.borrow_and_update());
        if std::mem::replace(&mut self.seen_index, state.index) != state.index {
            self.follow_splits(&state);
            self.follow_adoptions(&state);
            self.follow_budgets(&state);
        }
        if let MoveEvent::Failed { module, error, .. } = &event
            && let Some(runtime) = self.modules.get(module)
        {
            runtime.supervisor.start_failed(module, error);
        }
        self.core.on_event(self.started_at.elapsed(), event, &state)
    }

    /// Reapplies module budgets if the spec or the set of pools has changed.
    fn follow_budgets(&mut self, state: &State) {
        let (version, spec) = state.spec();
        let pools =
            state.assignments.iter().filter(|(_, assignment)| matches!(assignment.hosting, Hosting::Pool { .. }));
        let basis = Some((version, pools.map(|(module, _)| module.clone()).collect()));
        if self.budgets == basis {
            return;
        }
        self.budgets = basis;
        // All shards of a module share a supervisor, which only reports the change for the first one.
        let mut changed = BTreeSet::new();
        for (name, runtime) in &self.modules {
            let hosting = state.assignments.get(name).map(|assignment| &assignment.hosting);
            if runtime.supervisor.apply(spec, hosting) {
                changed.insert(name.module());
            }
            if changed.contains(name.module()) {
                self.routes.forget(name);
            }
        }
    }

    fn follow_adoptions(&mut self, state: &State) {
        if self.store != state.store {
            self.store.clone_from(&state.store);
            let stored = self.modules.values().filter(|runtime| runtime.store.is_some());
            for module in stored.map(|runtime| runtime.supervisor.module().clone()).collect::<BTreeSet<_>>() {
                self.retry_now(&module);
            }
        }
        if self.adoptions == state.adoptions {
            return;
        }
        let before = std::mem::replace(&mut self.adoptions, state.adoptions.clone());
        for (module, _) in state.adoptions.iter().filter(|(module, claim)| before.get(*module) != Some(claim)) {
            self.retry_now(module);
        }
    }

    fn done(&mut self, job: Result<JobResult, JoinError>) -> MoveEvent {
        let done = job.unwrap_or_else(|error| {
            // Jobs are only aborted on purpose, so cancellation is not an error.
            if !error.is_cancelled() {
                tracing::error!(%error, "module driver job panicked");
            }
            JobResult::Event(MoveEvent::Reconcile)
        });
        if let JobResult::Started { id, .. } = &done {
            self.instance_jobs.remove(id);
        }
        match done {
            JobResult::Started { module, id, built: Ok((running, built)) } => self.install(module, id, running, built),
            JobResult::Started { module, id, built: Err(error) } => {
                tracing::error!(%module, %error, "module failed to start");
                MoveEvent::Failed { module, id, error: error.to_string() }
            }
            JobResult::ProposalDone { modules } => {
                for module in modules {
                    self.handle(MoveEvent::ProposalDone { module });
                }
                MoveEvent::Reconcile
            }
            JobResult::Divided { module, id, move_id, children } => self.divided(module, id, move_id, children),
            JobResult::Event(event) => event,
        }
    }

    /// Samples state sizes, transfer progress, and the in-flight calls of instances that are about to be handed over.
    fn measure(&mut self) {
        for instance in self.instances.values().filter(|instance| instance.opened.is_some()) {
            if let Some((state, runtime)) = instance.running.state.as_ref().zip(self.modules.get(&instance.module)) {
                let bytes = state.hooks.size();
                runtime.shard.usage().bytes = bytes;
            }
        }
        let received_bytes = self.core.instances().into_iter().filter_map(|(module, (id, _))| {
            let bytes = self.instances.get(&id)?.received_bytes.load(Ordering::Relaxed);
            (bytes > 0).then_some((module, bytes))
        });
        self.received_bytes = received_bytes.collect();
        let instances = self.core.instances();
        let leaving = self.core.hosting().into_iter().filter(|(_, hosted)| hosted.state == InstanceStage::Draining);
        let inside = leaving.filter_map(|(module, _)| {
            let gate = &self.instances.get(&instances.get(&module)?.0)?.running.gate;
            let closed = self.closed.get(&module).map(|closed| closed.at).unwrap_or_default();
            Some((module, InFlightCalls { calls: gate.inside() as u64, streams: gate.streams() as u64, closed }))
        });
        self.inside = inside.collect();
    }

    fn install(
        &mut self,
        module: ModuleName,
        id: InstanceId,
        running: FactoryRun,
        built: Vec<BuiltService>,
    ) -> MoveEvent {
        if let Some(runtime) = self.modules.get(&module) {
            runtime.supervisor.info.host.instances.watch(&running.gate);
        }
        tracing::debug!(%module, "module started");
        let hooks = running.ownership.has_hooks();
        self.instances.insert(id, Instance::new(module.clone(), running, built));
        MoveEvent::Started { module, id, hooks }
    }

    fn execute(&mut self, commands: Vec<MoveCommand>) {
        for command in commands {
            match command {
                MoveCommand::Start { module, id } => self.begin(module, id),
                MoveCommand::Fill { module, id, move_id, from } => self.fill(module, id, move_id, &from),
                MoveCommand::Activate { module, id, epoch } => self.activate(module, id, epoch),
                MoveCommand::Open { module, id, epoch, own, mut term } => {
                    if probes::is_broken(SafetyRule::ReplicasNeedNoLease) {
                        term = term.or(*self.deps.lease.borrow());
                    }
                    self.open(&module, id, OpenParams { epoch, own, term })
                }
                MoveCommand::Close { module, id } => {
                    if let Some(instance) = self.instances.get_mut(&id) {
                        instance.opened = None;
                        instance.running.gate.close();
                        instance.running.tasks.interrupt();
                        tracing::debug!(%module, "gate closed");
                    }
                }
                MoveCommand::Seal { module, id, move_id, term } => self.seal(module, id, move_id, term),
                MoveCommand::Split { module, id, move_id, count, term } => self.split(module, id, move_id, count, term),
                MoveCommand::Adopt { parent, first } => self.adopt(parent, first),
                MoveCommand::Release { module, id, move_id } => self.release(&module, id, move_id),
                MoveCommand::Retire { module, id } => self.retire(module, id),
                MoveCommand::Propose { module, expect, change, reason } => self.propose(module, expect, change, reason),
            }
        }
    }

    fn slots(&self, module: &ModuleName) -> &[Arc<Slot>] {
        self.modules.get(module).map_or(&[], |runtime| &runtime.slots)
    }

    /// Prepares a call to the module's factory.
    fn prepare(&self, module: &ModuleName) -> FactoryCall {
        // The placement can refer to a module that this version of the program does not have.
        let runtime = self.modules.get(module).ok_or_else(|| StartError::UnknownModule { module: module.clone() })?;
        self.prepare_as(runtime, module, runtime.shard.range)
    }

    fn prepare_as(&self, runtime: &ModuleRuntime, module: &ModuleName, range: HashRange) -> FactoryCall {
        // Creating the state runs user code, which may panic.
        let state = panic::catch_unwind(AssertUnwindSafe(|| runtime.state.as_ref().map(StateFactory::make)));
        let state = state.map_err(|panic| {
            let message = format!("failed to create the initial state: {}", panic_text(&*panic));
            StartError::FactoryPanicked { module: module.clone(), message }
        })?;
        let mut gate = Gate::closed(Arc::clone(&self.deps.lease_end), Arc::clone(&self.sealing));
        if runtime.supervisor.info.is_preemptible {
            gate = gate.with_read_lease(Arc::clone(self.deps.log.read_lease()));
        }
        let process = LocalProcess { me: self.deps.me.clone(), silent: self.deps.log.silent() };
        let ownership = Ownership::new(module, Some(process), self.deps.log.state());
        let running = FactoryRun::new(module, &runtime.supervisor, state, gate, ownership);
        let channel = Channel::of_module(Arc::clone(&runtime.declared), Arc::clone(&self.deps.table));
        let clock = self.deps.log.clock().clone();
        let inputs = FactoryInputs {
            context: Context::from(ContextParts {
                module: module.clone(),
                range,
                channel,
                tasks: running.tasks.clone(),
                ownership: running.ownership.clone(),
                clock,
                shared: runtime.shared.clone(),
            }),
            table: Arc::clone(&self.deps.table),
            config: runtime.config.clone(),
            state: running.state.clone(),
            class: runtime.class,
            rows: runtime.store.clone().map(|store| Arc::new(ShardStore::new(store, module.clone()))),
            extensions: http::Extensions::new(),
            resources: self.deps.resources.clone(),
            topics: Arc::clone(&self.deps.topics),
        };
        Ok((runtime.index, runtime.factory.clone(), inputs, running))
    }

    /// Spawns a job for an instance. The job is aborted if the instance is opened or retired before it completes.
    fn spawn_job(
        &mut self,
        module: ModuleName,
        id: InstanceId,
        work: impl Future<Output = MoveEvent> + Send + 'static,
    ) {
        // The task would otherwise reserve space for two copies of the future, and all shards start at the same time.
        let work = work.boxed();
        let work = self.jobs.spawn(async move {
            match AssertUnwindSafe(work).catch_unwind().await {
                Ok(event) => JobResult::Event(event),
                Err(panic) => {
                    let error = format!("module panicked: {}", panic_text(&*panic));
                    tracing::error!(%module, error, "module lifecycle job panicked");
                    JobResult::Event(MoveEvent::Failed { module, id, error })
                }
            }
        });
        let instance_jobs = self.instance_jobs.entry(id).or_default();
        instance_jobs.retain(|work| !work.is_finished());
        instance_jobs.push(work);
    }

    fn abort_jobs(&mut self, id: InstanceId) {
        for work in self.instance_jobs.remove(&id).into_iter().flatten() {
            work.abort();
        }
    }

    /// Updates the routing slots of modules whose location has changed, and publishes this node's instances through
    /// gossip.
    fn set_slots(&mut self) {
        let state = Arc::clone(&self.state.borrow());
        let members = self.deps.log.related(Arc::clone(&self.members.borrow_and_update()));
        let instances = self.core.instances();
        if state.index != self.moving.0 {
            let moving = state.assignments.iter().filter(|(_, assignment)| assignment.movement().is_some());
            self.moving = (state.index, moving.map(|(module, _)| module.clone()).collect());
        }
        self.offer(&state, &instances);
        let program = LocalProgram { modules: &self.modules, core: &self.core, instances: &self.instances };
        self.routes.update(&program, &ClusterView { state, members });
        let mut hosting = self.core.hosting();
        for (module, hosted) in &mut hosting {
            // Report a restarting instance as starting, so that callers of a replicated module pick another host.
            let instance = instances.get(module).and_then(|(id, _)| self.instances.get(id));
            if hosted.state == InstanceStage::Serving && instance.is_some_and(|instance| instance.down.is_some()) {
                hosted.state = InstanceStage::Starting;
            }
            hosted.bytes = self.received_bytes.get(module).copied().unwrap_or_default();
            hosted.inside =
                if hosted.state == InstanceStage::Draining { self.inside.get(module).copied() } else { None };
        }
        if *self.hosting.borrow() == hosting {
            return;
        }
        self.hosting.send_replace(hosting.clone());
        if let Err(error) = self.deps.membership.set_hosting(self.gossiped(hosting)) {
            tracing::warn!(%error, "failed to publish hosted modules to gossip");
        }
    }

    /// Selects the instances to publish through gossip. Most shards are omitted, and the number of exclusive modules is
    /// capped once they are serving, because the placement log already describes them.
    fn gossiped(&self, mut hosting: BTreeMap<ModuleName, InstanceReport>) -> BTreeMap<ModuleName, InstanceReport> {
        // The ranges act as counters that run out after the given number of entries.
        let mut shards = 0..MAX_GOSSIPED_INSTANCES;
        let mut owners = 0..MAX_GOSSIPED_INSTANCES;
        hosting.retain(|module, hosted| {
            let is_notable = hosted.error.is_some()
                || hosted.inside.is_some()
                || (hosted.state == InstanceStage::Ready && hosted.bytes > 0);
            match hosted.state {
                _ if module.is_shard() => is_notable && shards.next().is_some(),
                InstanceStage::Serving if self.is_owner(module) => owners.next().is_some(),
                _ => true,
            }
        });
        hosting
    }

    /// Returns `true` if this node serves `module` exclusively under its lease.
    fn is_owner(&self, module: &ModuleName) -> bool {
        let opened = self.core.instance_of(module).and_then(|(id, _)| self.instances.get(&id)?.opened);
        opened.is_some_and(|opened| opened.term.is_some())
    }

    /// Stops all instances and returns the number of tasks that had to be aborted.
    async fn end(&mut self, grace: Duration) -> usize {
        for slot in self.modules.values().flat_map(|runtime| &runtime.slots) {
            slot.set(SlotTarget::Stopped);
        }
        self.jobs.abort_all();
        let mut stopping = JoinSet::new();
        for (id, _) in self.core.instances().into_values() {
            let Some(mut instance) = self.instances.remove(&id) else { continue };
            // Dropping the pending restart aborts its task.
            instance.down = None;
            instance.running.gate.close();
            stopping.spawn(async move { instance.running.stop(grace).await });
        }
        let mut left = 0;
        while let Some(ended) = stopping.join_next().await {
            // If a shutdown task itself panicked, count it as one aborted task.
            left += ended.unwrap_or(1);
        }
        // Instances that were retired earlier may still be draining their calls.
        let ended = async {
            while let Some(ended) = self.retiring.join_next().await {
                left += ended.unwrap_or(1);
            }
        };
        if timeout(grace, ended).await.is_err() {
            left += self.retiring.len();
        }
        left
    }
}

impl Drop for ModuleDriver {
    fn drop(&mut self) {
        // Services hold handles to each other, so clear the slots to break the reference cycles.
        for runtime in self.modules.values() {
            for slot in &runtime.slots {
                slot.set(SlotTarget::Stopped);
            }
            runtime.shard.usage().served_by(None, None, DeliverySources::default());
        }
    }
}

debug_fields!(ModuleDriver { core });

//! Carries out what the core decides: runs factories, opens and closes gates, updates the routes, proposes changes to the log.

mod checkpoints;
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
use outpost_placement::{
    Claim, Command, Hosting, KnownStore, State, StateClass,
    destination::{LocalState, Preference},
    migration::{Core, InstanceId, MoveCommand, MoveEvent, Release},
};
use outpost_proto::{
    id::{Incarnation, ModuleName, Timestamp},
    shard::HashRange,
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, Semaphore, mpsc, oneshot, watch},
    task::{AbortHandle, JoinError, JoinSet},
    time::{Instant, MissedTickBehavior, interval, timeout},
};
use tokio_util::task::TaskTracker;

use super::{
    checkpoint::Checkpoints,
    transfer::{Offers, ReleaseRequest},
};
use crate::{
    call::{
        channel::{Channel, DeclaredCalls},
        slot::Slot,
        startup::StartupWaits,
        table::Table,
        target::Target,
    },
    consensus::Log,
    context::{call_path::SealingModules, panics::panic_text},
    host::{
        dedupe::{Dedupe, book::Bounds},
        deliveries::DeliverySources,
        gate::Gate,
        shard::Shard,
    },
    link::{Links, external::Externals},
    machine::{
        LeaseEnd, clock,
        probes::{self, Rule},
    },
    membership::{CallsInside, InstanceReport, Members, Membership, Stage},
    module::{
        BuiltService, Context, ErasedFactory, Limits, Ownership, Propose, Proposer, Shared, StartError, StateMaker,
        Supply, start,
    },
    observe::counters::Durations,
    routing::{ClusterView, Routes},
    security::NodeTls,
    store::{node_store::NodeStore, shard_store::ShardStore},
    supervision::Supervisor,
};
use instance::{FactoryRun, Instance, Opening, finish_calls};
use program::LocalProgram;

/// The interval at which the core looks at the time.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The most events of jobs that wait for the driver.
const QUEUE: usize = 64;
/// The time that calls have to notice that they were cut off.
const CUT_OFF: Duration = Duration::from_millis(100);

/// The most shards that arrive at once. Each has a connection of its own.
const TRANSFERS: usize = 64;
/// The most shards, and the most owners that serve, whose instances other nodes hear of at a time.
const GOSSIPED: usize = 32;

/// The index of a module in the program, its factory, the factory's parameters, and what the driver keeps of them.
type FactoryCall = Result<(usize, ErasedFactory, Supply, FactoryRun), StartError>;

/// A module of the program, or a shard of one, as it is run.
#[derive(Clone)]
pub(crate) struct Runnable {
    pub(crate) shard: Arc<Shard>,
    pub(crate) shared: Shared,
    /// The turns to be activated, which all shards of the module share. Each activation may use a connection of one pool.
    pub(crate) activations: Arc<Semaphore>,

    /// The module's place in the order of registration.
    pub(crate) index: usize,
    pub(crate) factory: ErasedFactory,
    pub(crate) config: Option<ConfigValue>,
    /// Makes the state of a new instance, if the module has one.
    pub(crate) state: Option<StateMaker>,
    /// The node's store, if the module keeps its state there.
    pub(crate) store: Option<Arc<NodeStore>>,
    pub(crate) class: StateClass,
    /// The interval between checkpoints, if the state is checkpointed.
    pub(crate) checkpoint_every: Duration,
    pub(crate) supervisor: Arc<Supervisor>,
    /// The modules that this module declares that it calls.
    pub(crate) declared: Arc<DeclaredCalls>,
    pub(crate) slots: Vec<Arc<Slot>>,
}

/// A module's configuration. Each instance gets a copy of it.
pub(crate) type ConfigValue = Arc<Mutex<Box<dyn Any + Send>>>;

/// The dependencies of a driver.
#[derive(Debug)]
pub(crate) struct Deps {
    pub(crate) me: Incarnation,
    pub(crate) trust: NodeTls,
    pub(crate) log: Log,
    pub(crate) membership: Membership,
    /// The term of the lease under which exclusive modules may be served, if they may.
    pub(crate) lease: watch::Receiver<Option<u64>>,
    /// The end of that lease, for gates.
    pub(crate) lease_end: Arc<LeaseEnd>,
    /// The modules that move away from this node, as their targets ask for them.
    pub(crate) offers: Arc<Offers>,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) resources: crate::module::Resources,
    pub(crate) topics: Arc<crate::broadcast::hub::Hub>,
    pub(crate) externals: Arc<Externals>,
    pub(crate) table: Arc<Table>,
    pub(crate) waits: Arc<StartupWaits>,
    /// Notified when another node reports where a module is, and when a module fails.
    pub(crate) wake: Arc<Notify>,
    /// The last entry of the log that the gates reflect.
    pub(crate) obeyed: Arc<AtomicU64>,
    pub(crate) limits: Limits,
    pub(crate) start_timeout: Duration,
    pub(crate) drain_timeout: Duration,
    pub(crate) stream_grace_period: Duration,
    pub(crate) seal_timeout: Duration,
    pub(crate) handover_timeout: Duration,
    /// The most bytes that a module's state may have.
    pub(crate) max_state: u64,
    pub(crate) prefer: Preference,
    /// The bounds of the answers that an instance keeps.
    pub(crate) dedupe: Bounds,
}

/// The driver of this node's modules: see [`crate::migration`].
pub(crate) struct Driver {
    deps: Deps,
    /// The way of the modules' jobs to the log.
    propose: Arc<Propose>,
    core: Core,
    modules: BTreeMap<ModuleName, Runnable>,
    instances: HashMap<InstanceId, Instance>,
    state: watch::Receiver<Arc<State>>,
    members: watch::Receiver<Arc<Members>>,
    routes: Routes,
    /// The modules that move, on any node, and the index of the state that says so.
    moving: (u64, Vec<ModuleName>),
    /// The closed gates of modules that move away.
    closed: BTreeMap<ModuleName, ClosedGate>,
    /// The times for which gates were closed until the release.
    pauses: Arc<Durations>,
    jobs: JoinSet<JobResult>,
    /// The changes of shards that wait for the answer to the last batch.
    batch: Vec<Command>,
    /// The batches without an answer.
    batches: TaskTracker,
    proposing: Arc<Semaphore>,
    transfers: Arc<Semaphore>,
    /// The version of the spec whose budgets are in force, and the pools that they are for.
    budgets: Option<(u64, Vec<ModuleName>)>,
    /// The adoptions that the instances have been told of.
    adoptions: BTreeMap<ModuleName, Claim>,
    /// The store that the instances have been told of.
    store: Option<KnownStore>,
    /// The jobs of each instance: its start, its filling, its activation, its sealing.
    doing: HashMap<InstanceId, Vec<AbortHandle>>,
    /// The modules that are being sealed, on any node.
    sealing: Arc<SealingModules>,
    /// The events that jobs send before they end.
    events: (mpsc::Sender<MoveEvent>, mpsc::Receiver<MoveEvent>),
    /// The requests of targets that have the state, and ask for the release.
    installed: (mpsc::Sender<ReleaseRequest>, mpsc::Receiver<ReleaseRequest>),
    /// The senders that answer these requests, by instance.
    asked: HashMap<InstanceId, oneshot::Sender<Release>>,
    /// The size in bytes of the state in each instance that is being filled, when last measured.
    filled: BTreeMap<ModuleName, u64>,
    /// The calls inside each instance that is about to be handed over, when last measured.
    inside: BTreeMap<ModuleName, CallsInside>,
    /// The instances that let calls finish.
    retiring: JoinSet<usize>,
    hosting: watch::Sender<BTreeMap<ModuleName, InstanceReport>>,
    /// The index of the last state that the core has seen.
    decided: u64,
    began: Instant,
}

/// A gate that is closed for a move.
#[derive(Debug)]
struct ClosedGate {
    since: Instant,
    /// The time of `since` on the wall clock, for people.
    at: Timestamp,
    /// The time for which the gate had been closed at the release.
    given: Option<Duration>,
}

impl ClosedGate {
    fn now() -> Self {
        Self { since: Instant::now(), at: clock::wall(), given: None }
    }
}

/// A job that ended.
enum JobResult {
    Started { module: ModuleName, id: InstanceId, built: Result<(FactoryRun, Vec<BuiltService>), StartError> },
    Asked { modules: Vec<ModuleName> },
    Divided { module: ModuleName, id: InstanceId, move_id: u64, children: Vec<split::Child> },
    With(MoveEvent),
}

/// An order of the node to its driver.
#[derive(Debug)]
pub(crate) enum Order {
    /// Tells modules that they will end, so that they end calls which never end by themselves.
    Drain,
    /// Runs the factory of a module and discards the instance, unless the node has one. `done` is dropped at the end.
    TryFactory { module: ModuleName, done: oneshot::Sender<()> },
    /// Ends every instance. The answer is the number of tasks that had to be dropped.
    Stop { grace: Duration, done: oneshot::Sender<usize> },
}

impl Driver {
    pub(crate) fn new(deps: Deps, modules: BTreeMap<ModuleName, Runnable>) -> Self {
        let classes = modules.iter().map(|(name, runnable)| (name.clone(), runnable.class)).collect();
        let links = Links::new(deps.trust.clone(), deps.log.cluster().borrow().clone());
        let routes = Routes::new(
            deps.me.clone(),
            deps.prefer.clone(),
            links,
            Arc::clone(&deps.externals),
            deps.membership.clone(),
        );
        Self {
            propose: propose_to(deps.log.clone()),
            core: Core::new(deps.me.clone(), classes, deps.handover_timeout)
                .serving_copies(probes::is_broken(Rule::CopyIsNamed)),
            state: deps.log.state(),
            members: deps.membership.members(),
            deps,
            modules,
            instances: HashMap::new(),
            routes,
            moving: (0, Vec::new()),
            closed: BTreeMap::new(),
            pauses: Arc::default(),
            jobs: JoinSet::new(),
            batch: Vec::new(),
            batches: TaskTracker::new(),
            proposing: Arc::new(Semaphore::new(proposals::IN_FLIGHT)),
            transfers: Arc::new(Semaphore::new(TRANSFERS)),
            budgets: None,
            adoptions: BTreeMap::new(),
            store: None,
            doing: HashMap::new(),
            sealing: Arc::default(),
            events: mpsc::channel(QUEUE),
            installed: mpsc::channel(QUEUE),
            asked: HashMap::new(),
            filled: BTreeMap::new(),
            inside: BTreeMap::new(),
            retiring: JoinSet::new(),
            hosting: watch::Sender::default(),
            decided: 0,
            began: Instant::now(),
        }
    }

    /// Returns what the node runs, as it changes.
    pub(crate) fn hosting(&self) -> watch::Receiver<BTreeMap<ModuleName, InstanceReport>> {
        self.hosting.subscribe()
    }

    /// Returns the links to other nodes.
    pub(crate) fn links(&self) -> Arc<Links> {
        self.routes.links()
    }

    /// Returns how long the gates of modules that moved away were closed.
    pub(crate) fn pauses(&self) -> Arc<Durations> {
        Arc::clone(&self.pauses)
    }

    /// Starts all modules of this node at once, and waits for them. This is for a node that is alone, where a module that
    /// does not start has nowhere else to go.
    ///
    /// # Errors
    /// Returns the error of the first factory that failed. The other modules are ended.
    /// # Cancel safety
    /// Dropping the future ends the modules that have started.
    pub(crate) async fn start_all(&mut self) -> Result<(), StartError> {
        let term = *self.deps.lease.borrow_and_update();
        let commands = self.decide(MoveEvent::Lease { term });
        let (starts, others): (Vec<_>, Vec<_>) =
            commands.into_iter().partition(|command| matches!(command, MoveCommand::Start { .. }));
        self.carry_out(others);
        let mut starting = Vec::new();
        let mut batch = Vec::new();
        for command in starts {
            let MoveCommand::Start { module, id } = command else { continue };
            let (index, factory, supply, tasks) = match self.prepare(&module) {
                Ok(prepared) => prepared,
                // An earlier version of the program had this module. Its assignment is kept.
                Err(StartError::UnknownModule { .. }) => continue,
                Err(error) => return Err(error),
            };
            batch.push((index, factory, supply));
            starting.push(Some((module, id, tasks)));
        }
        self.set_slots();
        let waits = Arc::clone(&self.deps.waits);
        let began = Instant::now();
        start(&waits, batch, self.deps.limits, self.deps.start_timeout, |position, built| {
            let Some((module, id, tasks)) = starting[position].take() else { return };
            tasks.tasks.supervisor().factory_succeeded(began.elapsed());
            let started = self.install(module.clone(), id, tasks, built);
            self.handle(started);
            let view =
                ClusterView { state: Arc::clone(&self.state.borrow()), members: Arc::clone(&self.members.borrow()) };
            let program = LocalProgram { modules: &self.modules, core: &self.core, instances: &self.instances };
            self.routes.update_one(&module, &program, &view);
        })
        .await?;
        self.set_slots();
        Ok(())
    }

    /// Runs until an order stops it.
    pub(crate) async fn run(mut self, mut orders: mpsc::Receiver<Order>) {
        let mut looks = interval(POLL_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let event = tokio::select! {
                biased;
                order = orders.recv() => match order {
                    None => return,
                    Some(Order::Drain) => {
                        for instance in self.instances.values() {
                            instance.running.tasks.drain();
                        }
                        MoveEvent::Look
                    }
                    Some(Order::TryFactory { module, done }) => {
                        self.try_factory(&module, done);
                        continue;
                    }
                    Some(Order::Stop { grace, done }) => {
                        // The node may have stopped waiting for the answer.
                        let _ = done.send(self.end(grace).await);
                        return;
                    }
                },
                Ok(()) = self.state.changed() => MoveEvent::Look,
                Some(_) = self.retiring.join_next() => MoveEvent::Look,
                Some(job) = self.jobs.join_next() => self.done(job),
                Some(event) = self.events.1.recv() => event,
                Some(installed) = self.installed.1.recv() => self.asks(installed),
                Ok(()) = self.deps.lease.changed() => {
                    // Calls that a gate refused for lack of a lease wait for this.
                    for slot in self.modules.values().flat_map(|runnable| &runnable.slots) {
                        slot.opened();
                    }
                    MoveEvent::Lease { term: *self.deps.lease.borrow_and_update() }
                }
                Ok(()) = self.members.changed() => MoveEvent::Look,
                () = self.deps.wake.notified() => {
                    // Any module may have a new hint.
                    self.routes.review_all();
                    MoveEvent::Look
                }
                _ = looks.tick() => {
                    self.measure();
                    self.count_panics();
                    MoveEvent::Look
                }
            };
            self.handle(event);
            // The steps below look at all shards, so events that are ready share them.
            for _ in 0..QUEUE {
                match self.ready_event() {
                    Some(MoveEvent::Look) => {}
                    Some(event) => self.handle(event),
                    None => break,
                }
            }
            // Other events may be ready all the time, and a hint must not wait for them.
            if self.deps.wake.notified().now_or_never().is_some() {
                self.routes.review_all();
            }
            self.restart_failed();
            self.send_batch();
            self.set_slots();
            self.deps.obeyed.store(self.decided, Ordering::SeqCst);
        }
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
        Some(self.asks(request))
    }

    /// Notes that a target asks for the release.
    fn asks(&mut self, ReleaseRequest { module, id, move_id, release }: ReleaseRequest) -> MoveEvent {
        self.asked.insert(id, release);
        MoveEvent::Installed { module, id, move_id }
    }

    fn handle(&mut self, event: MoveEvent) {
        if let MoveEvent::Closed { module, .. } = &event {
            self.closed.insert(module.clone(), ClosedGate::now());
        }
        let commands = self.decide(event);
        self.carry_out(commands);
        // Targets that have no release now get none for this request.
        self.asked.clear();
    }

    fn decide(&mut self, event: MoveEvent) -> Vec<MoveCommand> {
        let state = Arc::clone(&self.state.borrow_and_update());
        if std::mem::replace(&mut self.decided, state.index) != state.index {
            self.follow_splits(&state);
            self.follow_adoptions(&state);
            self.follow_budgets(&state);
        }
        if let MoveEvent::Failed { module, error, .. } = &event
            && let Some(runnable) = self.modules.get(module)
        {
            runnable.supervisor.start_failed(module, error);
        }
        self.core.on_event(self.began.elapsed(), event, &state)
    }

    /// Puts the budgets in force. They depend on the spec, and on which modules are pools.
    fn follow_budgets(&mut self, state: &State) {
        let (version, spec) = state.spec();
        let pools =
            state.assignments.iter().filter(|(_, assignment)| matches!(assignment.hosting, Hosting::Pool { .. }));
        let basis = Some((version, pools.map(|(module, _)| module.clone()).collect()));
        if self.budgets == basis {
            return;
        }
        self.budgets = basis;
        // The shards of a module share its supervisor, which reports a change only once.
        let mut changed = BTreeSet::new();
        for (name, runnable) in &self.modules {
            let hosting = state.assignments.get(name).map(|assignment| &assignment.hosting);
            if runnable.supervisor.apply(spec, hosting) {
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
            let stored = self.modules.values().filter(|runnable| runnable.store.is_some());
            for module in stored.map(|runnable| runnable.supervisor.module().clone()).collect::<BTreeSet<_>>() {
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
            // An aborted job is not wanted any more.
            if !error.is_cancelled() {
                tracing::error!(%error, "a job of the module driver ended");
            }
            JobResult::With(MoveEvent::Look)
        });
        if let JobResult::Started { id, .. } = &done {
            self.doing.remove(id);
        }
        match done {
            JobResult::Started { module, id, built: Ok((tasks, built)) } => self.install(module, id, tasks, built),
            JobResult::Started { module, id, built: Err(error) } => {
                tracing::error!(%module, %error, "module did not start");
                MoveEvent::Failed { module, id, error: error.to_string() }
            }
            JobResult::Asked { modules } => {
                for module in modules {
                    self.handle(MoveEvent::Asked { module });
                }
                MoveEvent::Look
            }
            JobResult::Divided { module, id, move_id, children } => self.divided(module, id, move_id, children),
            JobResult::With(event) => event,
        }
    }

    /// Measures the state of the instances, and the calls inside those that are about to be handed over.
    fn measure(&mut self) {
        for instance in self.instances.values().filter(|instance| instance.opened.is_some()) {
            if let Some((state, runnable)) = instance.running.state.as_ref().zip(self.modules.get(&instance.module)) {
                let bytes = state.hooks.size();
                runnable.shard.usage().bytes = bytes;
            }
        }
        let filled = self.core.instances().into_iter().filter_map(|(module, (id, _))| {
            let bytes = self.instances.get(&id)?.filled.load(Ordering::Relaxed);
            (bytes > 0).then_some((module, bytes))
        });
        self.filled = filled.collect();
        let instances = self.core.instances();
        let leaving = self.core.hosting().into_iter().filter(|(_, hosted)| hosted.state == Stage::Draining);
        let inside = leaving.filter_map(|(module, _)| {
            let gate = &self.instances.get(&instances.get(&module)?.0)?.running.gate;
            let closed = self.closed.get(&module).map(|closed| closed.at).unwrap_or_default();
            Some((module, CallsInside { calls: gate.inside() as u64, streams: gate.streams() as u64, closed }))
        });
        self.inside = inside.collect();
    }

    fn install(
        &mut self,
        module: ModuleName,
        id: InstanceId,
        tasks: FactoryRun,
        built: Vec<BuiltService>,
    ) -> MoveEvent {
        for slot in self.slots(&module) {
            if slot.service.deliveries.needs_dedupe_cache() && !self.travels(&module) {
                tracing::warn!(
                    %module,
                    service = slot.service(),
                    "nodes do not retry this module's DEDUPE methods, because its kept answers can't move to another \
                     node; declare the module `.state(StateClass::Ephemeral)`"
                );
            }
        }
        let kept = Dedupe::new(module.clone(), self.deps.dedupe, self.deps.limits.max_message_bytes);
        if let Some(runnable) = self.modules.get(&module) {
            runnable.supervisor.facts.host.instances.watch(&tasks.gate);
            if runnable.store.is_some() && tasks.census().is_some_and(|census| census.caches_responses()) {
                kept.defer_unconfirmed_to_store();
            }
        }
        tracing::debug!(%module, "module started");
        let hooks = tasks.ownership.has_hooks();
        self.instances.insert(id, Instance::new(module.clone(), tasks, built, kept));
        MoveEvent::Started { module, id, hooks }
    }

    fn carry_out(&mut self, commands: Vec<MoveCommand>) {
        for command in commands {
            match command {
                MoveCommand::Start { module, id } => self.begin(module, id),
                MoveCommand::Fill { module, id, move_id, from } => self.fill(module, id, move_id, &from),
                MoveCommand::Activate { module, id, epoch, restore } => self.activate(module, id, epoch, restore),
                MoveCommand::Open { module, id, epoch, own, term } => {
                    self.open(&module, id, Opening { epoch, own, term })
                }
                MoveCommand::Close { module, id } => {
                    if let Some(instance) = self.instances.get_mut(&id) {
                        instance.opened = None;
                        instance.running.gate.close();
                        instance.running.tasks.interrupt();
                        tracing::debug!(%module, "closed");
                    }
                }
                MoveCommand::Seal { module, id, move_id, term } => self.seal(module, id, move_id, term),
                MoveCommand::Split { module, id, move_id, count, term } => self.split(module, id, move_id, count, term),
                MoveCommand::Adopt { parent, first } => self.adopt(parent, first),
                MoveCommand::Release { module, id, move_id } => self.release(&module, id, move_id),
                MoveCommand::Retire { module, id } => self.retire(module, id),
                MoveCommand::Propose { module, expect, change, why } => self.propose(module, expect, change, why),
            }
        }
    }

    fn slots(&self, module: &ModuleName) -> &[Arc<Slot>] {
        self.modules.get(module).map_or(&[], |runnable| &runnable.slots)
    }

    /// Returns what is needed to run the factory of a module once more.
    fn prepare(&self, module: &ModuleName) -> FactoryCall {
        // If there is no such module, the placement asks for one that this program lacks.
        let runnable = self.modules.get(module).ok_or_else(|| StartError::UnknownModule { module: module.clone() })?;
        self.prepare_as(runnable, module, runnable.shard.range)
    }

    fn prepare_as(&self, runnable: &Runnable, module: &ModuleName, range: HashRange) -> FactoryCall {
        // The module's own code runs here, and may panic.
        let state = panic::catch_unwind(AssertUnwindSafe(|| runnable.state.as_ref().map(StateMaker::make)));
        let state = state.map_err(|panic| {
            let message = format!("while it made its state: {}", panic_text(&*panic));
            StartError::FactoryPanicked { module: module.clone(), message }
        })?;
        let gate = Gate::closed(Arc::clone(&self.deps.lease_end), Arc::clone(&self.sealing));
        let proposer = Proposer { me: self.deps.me.clone(), propose: Arc::downgrade(&self.propose) };
        let ownership = Ownership::new(module, Some(proposer), self.deps.log.state());
        let running = FactoryRun::new(module, &runnable.supervisor, state, gate, ownership);
        let channel = Channel::of_module(Arc::clone(&runnable.declared), Arc::clone(&self.deps.table));
        let clock = self.deps.log.clock().clone();
        let supply = Supply {
            context: Context {
                module: module.clone(),
                range,
                channel,
                tasks: running.tasks.clone(),
                ownership: running.ownership.clone(),
                clock,
                shared: runnable.shared.clone(),
            },
            table: Arc::clone(&self.deps.table),
            config: runnable.config.clone(),
            state: running.state.clone(),
            class: runnable.class,
            rows: runnable.store.clone().map(|store| Arc::new(ShardStore::new(store, module.clone()))),
            extensions: http::Extensions::new(),
            resources: self.deps.resources.clone(),
            topics: Arc::clone(&self.deps.topics),
        };
        Ok((runnable.index, runnable.factory.clone(), supply, running))
    }

    /// Runs a job for an instance, until the instance ends or something else is decided.
    fn work(&mut self, module: ModuleName, id: InstanceId, work: impl Future<Output = MoveEvent> + Send + 'static) {
        let work = self.jobs.spawn(async move {
            match AssertUnwindSafe(work).catch_unwind().await {
                Ok(event) => JobResult::With(event),
                Err(panic) => {
                    let error = format!("it panicked: {}", panic_text(&*panic));
                    tracing::error!(%module, error, "a job for a module panicked");
                    JobResult::With(MoveEvent::Failed { module, id, error })
                }
            }
        });
        let doing = self.doing.entry(id).or_default();
        doing.retain(|work| !work.is_finished());
        doing.push(work);
    }

    fn stop_work(&mut self, id: InstanceId) {
        for work in self.doing.remove(&id).into_iter().flatten() {
            work.abort();
        }
    }

    /// Sets the slots of each module whose destination has changed, and tells other nodes what runs here.
    fn set_slots(&mut self) {
        let state = Arc::clone(&self.state.borrow());
        let members = Arc::clone(&self.members.borrow_and_update());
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
            // Callers of a replicated module choose among the hosts that serve.
            let instance = instances.get(module).and_then(|(id, _)| self.instances.get(id));
            if hosted.state == Stage::Serving && instance.is_some_and(|instance| instance.down.is_some()) {
                hosted.state = Stage::Starting;
            }
            hosted.bytes = self.filled.get(module).copied().unwrap_or_default();
            hosted.inside = if hosted.state == Stage::Draining { self.inside.get(module).copied() } else { None };
        }
        if *self.hosting.borrow() == hosting {
            return;
        }
        self.hosting.send_replace(hosting.clone());
        if let Err(error) = self.deps.membership.set_hosting(self.gossiped(hosting)) {
            tracing::warn!(%error, "can't publish by gossip which modules this node hosts");
        }
    }

    /// Leaves out most instances that the log describes well enough: shards, and the owners that serve.
    fn gossiped(&self, mut hosting: BTreeMap<ModuleName, InstanceReport>) -> BTreeMap<ModuleName, InstanceReport> {
        let mut shards = 0..GOSSIPED;
        let mut owners = 0..GOSSIPED;
        hosting.retain(|module, hosted| {
            let is_news =
                hosted.error.is_some() || hosted.inside.is_some() || (hosted.state == Stage::Ready && hosted.bytes > 0);
            match hosted.state {
                _ if module.is_shard() => is_news && shards.next().is_some(),
                Stage::Serving if self.is_owner(module) => owners.next().is_some(),
                _ => true,
            }
        });
        hosting
    }

    /// Returns whether this node serves a module under its lease.
    fn is_owner(&self, module: &ModuleName) -> bool {
        let opened = self.core.instance_of(module).and_then(|(id, _)| self.instances.get(&id)?.opened);
        opened.is_some_and(|opened| opened.term.is_some())
    }

    /// Ends every instance. Returns how many tasks had to be dropped.
    async fn end(&mut self, grace: Duration) -> usize {
        for slot in self.modules.values().flat_map(|runnable| &runnable.slots) {
            slot.set(Target::Stopped);
        }
        self.jobs.abort_all();
        let mut ends = JoinSet::new();
        let state = Arc::clone(&self.state.borrow());
        for (module, (id, own)) in self.core.instances() {
            let Some(mut instance) = self.instances.remove(&id) else { continue };
            instance.down = None;
            instance.running.gate.close();
            let child_since = self.core.child_since(&module, &state);
            let writer = match instance.checkpoints.take().map(|(writer, _task)| writer) {
                // A new shard has a state to save even before it has served.
                None if child_since.is_some() => self.checkpoint_writer(&instance),
                writer => writer,
            };
            ends.spawn(async move {
                let left = instance.running.stop(grace).await;
                // No other node has this state. With a last checkpoint, the next start loses nothing.
                if let Some(writer) = writer {
                    writer.write_last(child_since.unwrap_or_default(), own == LocalState::Given, grace).await;
                }
                left
            });
        }
        let mut left = 0;
        while let Some(ended) = ends.join_next().await {
            left += ended.unwrap_or(1);
        }
        // Instances that were moved away before may still let calls finish.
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

fn propose_to(log: Log) -> Arc<Propose> {
    Arc::new(move |command| {
        let log = log.clone();
        Box::pin(async move { log.propose_own(command).await.ok()?.ok() })
    })
}

impl Drop for Driver {
    fn drop(&mut self) {
        // Services hold handles on each other, and a target that stays in a slot would keep them alive.
        for runnable in self.modules.values() {
            for slot in &runnable.slots {
                slot.set(Target::Stopped);
            }
            runnable.shard.usage().served_by(None, None, DeliverySources::default());
        }
    }
}

debug_fields!(Driver { core });

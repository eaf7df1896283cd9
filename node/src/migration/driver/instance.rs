//! Holds the parts of a module's instance in this process, and ends them in order.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use outpost_proto::id::{Epoch, ModuleName};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tokio_util::{sync::DropGuard, task::AbortOnDropHandle};

use super::{CUT_OFF, restart::Outage, split::Child};
use crate::{
    BoxError,
    context::CallContext,
    host::{
        census::Census,
        dedupe::Dedupe,
        gate::{Cut, Gate},
        local::Local,
    },
    migration::checkpoint::Writer,
    module::{ACTIVATION, BuiltService, Ownership, Tasks},
    state::snapshot::ErasedState,
    supervision::Supervisor,
};

/// The least time that an instance's tasks have to end, even when calls have used up the limit.
const LAST_GRACE: Duration = Duration::from_secs(5);

type Services = Vec<(String, Local)>;

/// An instance of a module in this process.
#[derive(Debug)]
pub(super) struct Instance {
    pub(super) module: ModuleName,
    pub(super) running: FactoryRun,
    pub(super) services: Services,
    /// The terms on which the core wants the gate open; `None` while it wants the gate closed.
    pub(super) opened: Option<Opening>,
    /// The restart, if the module has failed.
    pub(super) down: Option<Outage>,
    /// The move for which the instance is empty: no call is inside, and none will be.
    pub(super) empty: watch::Sender<u64>,
    /// The number of bytes of state that the instance has received.
    pub(super) filled: Arc<AtomicU64>,
    /// The writer of checkpoints and its task, once the instance has served.
    pub(super) checkpoints: Option<(Arc<Writer>, AbortOnDropHandle<()>)>,
    /// The answers that the instance keeps, for all of its services.
    pub(super) kept: Arc<Dedupe>,
    pub(super) cut: Arc<CutCounts>,
    /// Whether the instance is sealed for a move that only evens out the load.
    pub(super) leaves_for_balance: bool,
    /// The instances that wait for the end of a split.
    pub(super) children: Vec<Child>,
}

/// The values of [`MoveCommand::Open`](outpost_placement::migration::MoveCommand::Open).
#[derive(Debug, Clone, Copy)]
pub(super) struct Opening {
    pub(super) epoch: Epoch,
    pub(super) own: Epoch,
    pub(super) term: Option<u64>,
}

impl Instance {
    pub(super) fn new(module: ModuleName, running: FactoryRun, built: Vec<BuiltService>, kept: Arc<Dedupe>) -> Self {
        Self {
            module,
            services: services(&running, built, &kept),
            running,
            opened: None,
            down: None,
            empty: watch::Sender::new(0),
            filled: Arc::default(),
            checkpoints: None,
            kept,
            cut: Arc::default(),
            leaves_for_balance: false,
            children: Vec::new(),
        }
    }

    /// Ends a restart: replaces what the last run of the factory has made, and returns that.
    pub(super) fn replace(&mut self, running: FactoryRun, built: Vec<BuiltService>) -> (FactoryRun, Services) {
        self.down = None;
        self.checkpoints = None;
        let services = services(&running, built, &self.kept);
        (std::mem::replace(&mut self.running, running), std::mem::replace(&mut self.services, services))
    }

    /// Lets calls inside finish, then ends the module's tasks. Returns how many tasks had to be dropped.
    pub(super) async fn end(mut self, limit: Duration, grace: Duration) -> usize {
        self.down = None;
        self.running.tasks.drain();
        let module = &self.module;
        let began = Instant::now();
        // Calls of a module without state finish here while the target serves. They delay nobody.
        let for_calls = if self.leaves_for_balance { Duration::MAX } else { limit };
        finish_calls(module, &self.running.gate, &self.kept, for_calls, grace).await;
        self.checkpoints = None;
        let left = self.running.stop(limit.saturating_sub(began.elapsed()).max(LAST_GRACE)).await;
        // Shards leave by the hundred.
        if !module.is_shard() || left > 0 {
            tracing::info!(%module, tasks_dropped = left, elapsed_ms = began.elapsed().as_millis() as u64, "module ended here");
        }
        left
    }
}

fn services(running: &FactoryRun, built: Vec<BuiltService>, kept: &Arc<Dedupe>) -> Services {
    let mut services = Services::new();
    for BuiltService { service, local } in built {
        services.push((service, local.behind(Arc::clone(&running.gate)).keeping(Arc::clone(kept))));
    }
    services
}

/// Waits for the calls inside a closed gate. Ends streams after `grace`, and cuts off all calls after `limit`.
pub(super) async fn finish_calls(module: &ModuleName, gate: &Gate, kept: &Dedupe, limit: Duration, grace: Duration) {
    let began = Instant::now();
    if timeout(limit.min(grace), gate.without_streams()).await.is_err() {
        gate.cut(Cut::Streams);
    }
    if timeout(limit.saturating_sub(began.elapsed()), gate.drained()).await.is_err() {
        let calls = gate.inside();
        tracing::warn!(%module, calls, "calls that had not ended were cut off, since the module has moved away or restarts");
        gate.cut(Cut::All);
        kept.cut(gate.epoch());
        let _ = timeout(CUT_OFF, gate.drained()).await;
    }
}

/// The things that one run of a module's factory was given. Dropping this drops the tasks.
#[derive(Debug)]
pub(super) struct FactoryRun {
    pub(super) tasks: Tasks,
    pub(super) state: Option<ErasedState>,
    pub(super) ownership: Ownership,
    pub(super) gate: Arc<Gate>,
    _end: DropGuard,
}

impl FactoryRun {
    pub(super) fn new(
        name: &ModuleName,
        supervisor: &Arc<Supervisor>,
        state: Option<ErasedState>,
        gate: Gate,
        ownership: Ownership,
    ) -> Self {
        let gate = Arc::new(gate);
        let tasks = Tasks::new(name.clone(), Arc::clone(supervisor), Arc::clone(&gate));
        Self { _end: tasks.end_on_drop(), tasks, state, ownership, gate }
    }

    /// Returns the view into the instance's entities, if it has some.
    pub(super) fn census(&self) -> Option<&Arc<dyn Census>> {
        self.state.as_ref()?.census.as_ref()
    }

    /// Sets the epoch, and runs the module's hooks on its threads.
    pub(super) fn activate(&self, epoch: Epoch) -> impl Future<Output = Result<(), BoxError>> + use<> {
        let tasks = self.tasks.clone();
        let ownership = self.ownership.clone();
        async move {
            if ownership.has_hooks() {
                tasks.end_late_tasks();
            }
            tasks.execute(ACTIVATION, CallContext::default(), async move { ownership.activate(epoch).await }).await
        }
    }

    /// Asks the tasks to end, and drops those that have not ended in time. Returns how many were dropped.
    pub(super) async fn stop(self, grace: Duration) -> usize {
        self.tasks.stop(grace).await
    }
}

impl Drop for FactoryRun {
    fn drop(&mut self) {
        // A hook that holds the module's context would keep itself alive, and the state too.
        self.ownership.drop_hooks();
    }
}

/// The numbers of calls and streams that the last move has cut off, for its event in the log.
#[derive(Debug, Default)]
pub(super) struct CutCounts {
    pub(super) calls: AtomicUsize,
    pub(super) streams: AtomicUsize,
}

impl CutCounts {
    /// Returns a text such as `1 call was cut off, 2 streams were ended`.
    pub(super) fn told(&self) -> String {
        let calls = self.calls.load(Ordering::Relaxed);
        let streams = self.streams.load(Ordering::Relaxed);
        let told =
            [(calls, "call", "cut off"), (streams, "stream", "ended")].into_iter().filter(|(count, ..)| *count > 0);
        let told = told.map(|(count, what, how)| match count {
            1 => format!("1 {what} was {how}"),
            _ => format!("{count} {what}s were {how}"),
        });
        told.collect::<Vec<_>>().join(", ")
    }
}

//! Module instances and their orderly shutdown.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use outpost_call::{
    context::CallContext,
    host::{
        entity_admin::EntityAdmin,
        gate::{Cancel, Gate},
        local::Local,
    },
};
use outpost_core::BoxError;
use outpost_module::{
    ACTIVATION, BuiltService, Ownership, Tasks, state::snapshot::ErasedState, supervision::Supervisor,
};
use outpost_proto::id::{Epoch, ModuleName};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tokio_util::sync::DropGuard;

use super::{CANCEL_GRACE_PERIOD, restart::PendingRestart, split::PendingShard};

/// Minimum grace period for an instance's tasks, even if draining calls used up the whole timeout.
const MIN_TASK_GRACE_PERIOD: Duration = Duration::from_secs(5);

type InstanceServices = Vec<(String, Local)>;

/// A module instance running in this process.
#[derive(Debug)]
pub(super) struct Instance {
    pub(super) module: ModuleName,
    pub(super) running: FactoryRun,
    pub(super) services: InstanceServices,
    /// The parameters with which the state machine opened the admission gate, or `None` if the gate should be closed.
    pub(super) opened: Option<OpenParams>,
    /// The pending restart, if the instance has failed.
    pub(super) down: Option<PendingRestart>,
    /// ID of the move for which the instance has been sealed and drained, or 0 if there is none.
    pub(super) sealed_move: watch::Sender<u64>,
    /// Number of bytes of state received so far.
    pub(super) received_bytes: Arc<AtomicU64>,
    pub(super) cancelled: Arc<CancelCounts>,
    /// Whether the instance was sealed for a rebalancing move, which must not cancel calls.
    pub(super) is_rebalancing: bool,
    /// Instances of the new shards while this instance is being split.
    pub(super) children: Vec<PendingShard>,
}

/// The parameters of [`MoveCommand::Open`](outpost_placement::moves::MoveCommand::Open).
#[derive(Debug, Clone, Copy)]
pub(super) struct OpenParams {
    pub(super) epoch: Epoch,
    pub(super) own: Epoch,
    pub(super) term: Option<u64>,
}

impl Instance {
    pub(super) fn new(module: ModuleName, running: FactoryRun, built: Vec<BuiltService>) -> Self {
        Self {
            module,
            services: services(&running, built),
            running,
            opened: None,
            down: None,
            sealed_move: watch::Sender::new(0),
            received_bytes: Arc::default(),
            cancelled: Arc::default(),
            is_rebalancing: false,
            children: Vec::new(),
        }
    }

    /// Completes a restart by swapping in the newly built module. Returns the previous one and its services.
    pub(super) fn replace(&mut self, running: FactoryRun, built: Vec<BuiltService>) -> (FactoryRun, InstanceServices) {
        self.down = None;
        let services = services(&running, built);
        (std::mem::replace(&mut self.running, running), std::mem::replace(&mut self.services, services))
    }

    /// Drains in-flight calls and then stops the module's tasks. Returns the number of tasks that had to be aborted.
    pub(super) async fn end(mut self, limit: Duration, grace: Duration) -> usize {
        self.down = None;
        self.running.tasks.drain();
        let module = &self.module;
        let started_at = Instant::now();
        // Calls to a stateless module can finish here while the target is already serving, so a rebalancing move can
        // wait for them indefinitely without delaying other callers.
        let call_timeout = if self.is_rebalancing { Duration::MAX } else { limit };
        let gate = &self.running.gate;
        close_streams(gate, call_timeout.min(grace)).await;
        // Delivery attempts have their own timeouts, and cancelling them would only repeat their work (INV-32).
        if gate.may_respond().is_ok() {
            gate.attempts_drained().await;
        }
        finish_calls(module, gate, call_timeout.saturating_sub(started_at.elapsed())).await;
        let left = self.running.stop(limit.saturating_sub(started_at.elapsed()).max(MIN_TASK_GRACE_PERIOD)).await;
        let elapsed_ms = started_at.elapsed().as_millis() as u64;
        if left > 0 {
            tracing::info!(%module, tasks_dropped = left, elapsed_ms, "module stopped; aborted its remaining tasks");
        } else {
            tracing::debug!(%module, elapsed_ms, "module stopped");
        }
        left
    }
}

fn services(running: &FactoryRun, built: Vec<BuiltService>) -> InstanceServices {
    let mut services = InstanceServices::new();
    for BuiltService { service, local } in built {
        services.push((service, local.with_gate(Arc::clone(&running.gate))));
    }
    services
}

/// Waits up to `grace` for streaming responses to end, and then closes them.
pub(super) async fn close_streams(gate: &Gate, grace: Duration) {
    if timeout(grace, gate.streams_drained()).await.is_err() {
        gate.cancel(Cancel::Streams);
    }
}

/// Waits up to `limit` for in-flight calls to finish after the admission gate has been closed, and then cancels them.
pub(super) async fn finish_calls(module: &ModuleName, gate: &Gate, limit: Duration) {
    if timeout(limit, gate.drained()).await.is_err() {
        let calls = gate.inside();
        tracing::warn!(%module, calls, "cancelled in-flight calls that did not finish before the module stopped");
        gate.cancel(Cancel::All);
        // Give the cancelled calls a moment to unwind, but do not wait for a call that is stuck.
        let _ = timeout(CANCEL_GRACE_PERIOD, gate.drained()).await;
    }
}

/// The resources created each time a module's factory is run.
///
/// Dropping this value aborts the module's tasks.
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

    /// Returns the interface for inspecting the instance's entities, or `None` if the module has no entities.
    pub(super) fn entity_admin(&self) -> Option<&Arc<dyn EntityAdmin>> {
        self.state.as_ref()?.entity_admin.as_ref()
    }

    /// Sets the ownership epoch and runs the module's activation hooks on the module's executor.
    pub(super) fn activate(&self, epoch: Epoch) -> impl Future<Output = Result<(), BoxError>> + use<> {
        let tasks = self.tasks.clone();
        let ownership = self.ownership.clone();
        async move {
            if ownership.has_hooks() {
                tasks.cancel_activation_tasks();
            }
            tasks.execute(ACTIVATION, CallContext::default(), async move { ownership.activate(epoch).await }).await
        }
    }

    /// Signals the tasks to stop and aborts any that are still running after `grace`. Returns the number of aborted
    /// tasks.
    pub(super) async fn stop(self, grace: Duration) -> usize {
        self.tasks.stop(grace).await
    }
}

impl Drop for FactoryRun {
    fn drop(&mut self) {
        // A hook that captures the module's context forms a reference cycle, which would leak the state.
        self.ownership.drop_hooks();
    }
}

/// Number of calls and streams that the most recent move cancelled, for reporting in the cluster log.
#[derive(Debug, Default)]
pub(super) struct CancelCounts {
    pub(super) calls: AtomicUsize,
    pub(super) streams: AtomicUsize,
}

impl CancelCounts {
    /// Returns a summary such as `1 call was cancelled, 2 streams were closed`.
    pub(super) fn summary(&self) -> String {
        let calls = self.calls.load(Ordering::Relaxed);
        let streams = self.streams.load(Ordering::Relaxed);
        let summary =
            [(calls, "call", "cancelled"), (streams, "stream", "closed")].into_iter().filter(|(count, ..)| *count > 0);
        let summary = summary.map(|(count, what, how)| match count {
            1 => format!("1 {what} was {how}"),
            _ => format!("{count} {what}s were {how}"),
        });
        summary.collect::<Vec<_>>().join(", ")
    }
}

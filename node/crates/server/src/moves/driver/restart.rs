//! Restarts failed modules in place.
//!
//! A restart works like a move within the same process. An exclusive module obtains a new epoch from the placement log,
//! so that its database can fence off late writes from the failed instance.
//!
//! ```text
//! close gate ─▶ drain calls ─▶ stop tasks ─▶ backoff ─▶ run factory ─▶ copy state ─▶ run hooks ─▶ open new gate
//! ```
//!
//! Restarts are invisible to the move state machine. The instance retains its ID, and keeps the old state until
//! the new state has been fully restored.
//!
//! A module's dependents are not restarted. Erlang/OTP restarts them because they hold a dead process ID, whereas a
//! handle outlives the instance.
//!
//! **Invariant:** a restart only runs while the state machine expects the gate to be open and no move is in progress.
//! As a result, a move always transfers the state that actually served calls, and a failed module can still be moved.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use outpost_module::{BuiltService, Replacement, StartError};
use outpost_placement::{AssignmentChange, AssignmentVersion, moves::InstanceId};
use outpost_proto::{
    id::{Epoch, ModuleName},
    text::with_causes,
};
use tokio::{
    runtime::Handle,
    sync::oneshot,
    time::{Instant, sleep_until, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{FactoryRun, ModuleDriver, close_streams, finish_calls};

/// Delay before repeating a request for a new epoch.
const EPOCH_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The result of a restart. On success, it contains the rebuilt module and its services.
type RestartResult = Result<(FactoryRun, Vec<BuiltService>), RestartError>;

/// Error returned when a module fails to restart.
#[derive(Debug, thiserror::Error)]
enum RestartError {
    #[error(transparent)]
    Factory(#[from] StartError),
    /// An activation hook or the state copy failed. The error is formatted by the restart task rather than the driver,
    /// because formatting runs user code that may panic.
    #[error("{message}")]
    Activation { message: String },
    #[error("module activation timed out (`node.start_timeout`)")]
    Timeout,
    #[error("module panicked while restarting")]
    Panicked,
}

/// The progress of a failed instance's restart.
#[derive(Debug)]
pub(super) struct PendingRestart {
    /// Time at which the restart backoff expires.
    due: Instant,
    /// The most recent request for a new epoch: the assignment version that it expects, and the time when it was sent.
    epoch_request: Option<(AssignmentVersion, Instant)>,
    job: Option<(AbortOnDropHandle<()>, oneshot::Receiver<RestartResult>)>,
}

impl PendingRestart {
    fn after(pause: Duration) -> Self {
        Self { due: Instant::now() + pause, epoch_request: None, job: None }
    }
}

impl ModuleDriver {
    /// Reports the panics of stateless instances, and marks other instances as failed if their calls keep panicking.
    ///
    /// Modules with entities are exempt, because a restart would preserve the faulty entity while disrupting all the
    /// others.
    pub(super) fn count_panics(&self) {
        for instance in self.instances.values().filter(|it| it.down.is_none() && it.running.entity_admin().is_none()) {
            if let Some(reason) =
                self.modules.get(&instance.module).and_then(|it| it.supervisor.check_panics(&it.shard))
            {
                instance.running.tasks.fail(reason);
            }
        }
    }

    /// Cancels the restart backoff of a module's failed instances, because the cause of the failure may have been
    /// fixed.
    pub(super) fn retry_now(&mut self, module: &ModuleName) {
        self.core.retry_now(module);
        for instance in self.instances.values_mut().filter(|instance| instance.module.module() == module.as_str()) {
            if let Some(down) = &mut instance.down {
                *down = PendingRestart::after(Duration::ZERO);
            }
        }
    }

    /// Advances every pending restart by one step.
    pub(super) fn restart_failed(&mut self) {
        let failed = self.instances.iter().filter(|(_, instance)| instance.running.tasks.replacement().is_some());
        for (module, id) in failed.map(|(id, instance)| (instance.module.clone(), *id)).collect::<Vec<_>>() {
            self.step(&module, id);
        }
    }

    fn step(&mut self, module: &ModuleName, id: InstanceId) {
        let Some(instance) = self.instances.get_mut(&id) else { return };
        let Some(runtime) = self.modules.get(module) else { return };
        let supervisor = Arc::clone(&runtime.supervisor);
        let has_state = runtime.class.is_some();
        let opened = match instance.opened {
            Some(opened) if !self.deps.offers.now().contains_key(module) => opened,
            _ => {
                // The gate is closed or a move is in progress, so abort any running restart.
                if let Some(down) = &mut instance.down {
                    down.job = None;
                }
                return;
            }
        };
        let FactoryRun { gate, tasks, ownership, .. } = &instance.running;
        let Some(replacement) = tasks.replacement() else { return };
        let down = instance.down.get_or_insert_with(|| {
            gate.retire();
            tasks.drain();
            PendingRestart::after(match replacement {
                Replacement::Failure(reason) => supervisor.module_failed(module, reason),
                Replacement::Renewal(reason) => {
                    tracing::warn!(%module, "restarting module: {reason}");
                    Duration::ZERO
                }
            })
        });
        if opened.term.is_some() && opened.epoch <= ownership.epoch() {
            // Obtain a new epoch by reassigning the module to this node, unless it has already started moving.
            let state = Arc::clone(&self.state.borrow());
            if let Some(assignment) = state.assignments.get(module)
                && assignment.epoch == opened.epoch
                && assignment.movement().is_none()
                && down
                    .epoch_request
                    .is_none_or(|(version, at)| version != assignment.version || at.elapsed() >= EPOCH_RETRY_DELAY)
            {
                down.epoch_request = Some((assignment.version, Instant::now()));
                let again = AssignmentChange::Assign(self.deps.me.clone());
                self.propose(module.clone(), assignment.version, again, "the module is restarting".to_owned());
            }
            return;
        }
        match down.job.as_mut().map(|(_, result)| result.try_recv()) {
            None => {}
            // The restart is still running.
            Some(Err(_)) => return,
            Some(Ok(Err(error))) => *down = PendingRestart::after(supervisor.module_failed(module, &error.to_string())),
            Some(Ok(Ok((running, built)))) => {
                supervisor.info.host.instances.watch(&running.gate);
                let old = instance.replace(running, built);
                // Drop the old instance in a separate task, because its destructors may block or panic.
                self.retiring.spawn(async move {
                    drop(old);
                    0
                });
                self.routes.forget(module);
                self.open(module, id, opened);
                // The new instance may have loaded different state without notifying watchers, so force them to resync.
                if has_state {
                    self.deps.topics.invalidate(&[]);
                }
                return supervisor.module_restarted(module);
            }
        }
        // Start a new attempt, either because this is the first one or because the last one failed or was aborted.
        let due = down.due;
        let restart = self.restart(module, id, opened.epoch, due);
        let (done, result) = oneshot::channel();
        let job = Handle::current().spawn(async move {
            let restarted = std::panic::AssertUnwindSafe(restart).catch_unwind().await;
            // Sending only fails if the driver has abandoned the restart.
            let _ = done.send(restarted.unwrap_or(Err(RestartError::Panicked)));
            supervisor.driver.notify_one();
        });
        if let Some(down) = self.instances.get_mut(&id).and_then(|instance| instance.down.as_mut()) {
            down.job = Some((AbortOnDropHandle::new(job), result));
        }
    }

    /// Returns a future that stops the failed instance and builds a replacement. The replacement is not built before
    /// `due`.
    fn restart(
        &self,
        module: &ModuleName,
        id: InstanceId,
        epoch: Epoch,
        due: Instant,
    ) -> impl Future<Output = RestartResult> + use<> {
        let instance = &self.instances[&id];
        let FactoryRun { gate, tasks, state, .. } = &instance.running;
        let gate = Arc::clone(gate);
        let tasks = tasks.clone();
        let state = state.clone();
        let build = self.run_factory(self.prepare(module));
        let module = module.clone();
        let seal_timeout = self.deps.seal_timeout;
        let start_timeout = self.deps.start_timeout;
        let permit = self.activation_permit(instance);
        async move {
            // Callers are already blocked, so streams are closed without a grace period.
            close_streams(&gate, Duration::ZERO).await;
            let calls = finish_calls(&module, &gate, seal_timeout);
            tokio::join!(calls, tasks.wait_for_supervised(seal_timeout));
            tasks.interrupt();
            tasks.stop(seal_timeout).await;
            sleep_until(due).await;
            let (running, built) = build.await?;
            let activate = async {
                // Carry the state over, so that the restart does not lose it.
                if let Some((old, new)) = state.as_ref().zip(running.state.as_ref()) {
                    new.load(old.save().await?).await?;
                }
                running.activate(epoch).await
            };
            let _permit = permit.await;
            match timeout(start_timeout, activate).await {
                Ok(Ok(())) => Ok((running, built)),
                Ok(Err(error)) => Err(RestartError::Activation { message: with_causes(&*error) }),
                Err(_) => Err(RestartError::Timeout),
            }
        }
    }
}

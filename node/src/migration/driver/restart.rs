//! Restarts a failed module on its node. A restart is a move that stays in the process. An exclusive module gets a new
//! epoch from the log, so that its own store can fence off what the failed instance still writes.
//!
//! ```text
//! close the gate ─▶ calls inside finish ─▶ tasks end ─▶ pause ─▶ factory ─▶ copy the state ─▶ hooks ─▶ open a new gate
//! ```
//!
//! The core does not see a restart: the instance keeps its id, and the old state until the new one is whole.
//!
//! **Invariant:** a restart runs only while the core wants the gate open and no move is under way. So a move always reads
//! the state that has answered calls, and can take a module that is down.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use outpost_placement::{AssignmentChange, Version, migration::InstanceId};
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

use super::{Driver, FactoryRun, finish_calls};
use crate::module::{BuiltService, Replacement, StartError};

/// The time after which the log is asked again for a new epoch.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// The result of a restart: the new life of the instance.
type RestartResult = Result<(FactoryRun, Vec<BuiltService>), RestartError>;

/// The reasons why a restart fails.
#[derive(Debug, thiserror::Error)]
enum RestartError {
    #[error(transparent)]
    Factory(#[from] StartError),
    /// Formatting a module's error runs its code, which may panic. So the restart does it, and not the driver.
    #[error("{message}")]
    Activation { message: String },
    #[error("the module was not activated within node.start_timeout")]
    Timeout,
    #[error("the restart panicked")]
    Panicked,
}

/// The state of an instance that has failed.
#[derive(Debug)]
pub(super) struct Outage {
    /// The end of the pause.
    due: Instant,
    /// The last request for a new epoch: the version of the assignment that it has expected, and its time.
    asked: Option<(Version, Instant)>,
    job: Option<(AbortOnDropHandle<()>, oneshot::Receiver<RestartResult>)>,
}

impl Outage {
    fn after(pause: Duration) -> Self {
        Self { due: Instant::now() + pause, asked: None, job: None }
    }
}

impl Driver {
    /// Fails the instances whose calls keep panicking. Entities are exempt: a restart would keep the entity that panics,
    /// and harm all others.
    pub(super) fn count_panics(&self) {
        for instance in self.instances.values().filter(|it| it.down.is_none() && it.running.census().is_none()) {
            if let Some(reason) = self.modules.get(&instance.module).and_then(|it| it.supervisor.panics(&it.shard)) {
                instance.running.tasks.fail(reason);
            }
        }
    }

    /// Ends the pauses of a module's failed instances, since what has failed them may be mended.
    pub(super) fn retry_now(&mut self, module: &ModuleName) {
        self.core.retry_now(module);
        for instance in self.instances.values_mut().filter(|instance| instance.module.module() == module.as_str()) {
            if let Some(down) = &mut instance.down {
                *down = Outage::after(Duration::ZERO);
            }
        }
    }

    /// Takes the next step of each restart.
    pub(super) fn restart_failed(&mut self) {
        let failed = self.instances.iter().filter(|(_, instance)| instance.running.tasks.replacement().is_some());
        for (module, id) in failed.map(|(id, instance)| (instance.module.clone(), *id)).collect::<Vec<_>>() {
            self.step(&module, id);
        }
    }

    fn step(&mut self, module: &ModuleName, id: InstanceId) {
        let Some(instance) = self.instances.get_mut(&id) else { return };
        let Some(runnable) = self.modules.get(module) else { return };
        let supervisor = Arc::clone(&runnable.supervisor);
        let has_state = runnable.class.is_some();
        let opened = match instance.opened {
            Some(opened) if !self.deps.offers.now().contains_key(module) => opened,
            _ => {
                if let Some(down) = &mut instance.down {
                    down.job = None;
                }
                return;
            }
        };
        let FactoryRun { gate, tasks, ownership, .. } = &instance.running;
        let Some(replacement) = tasks.replacement() else { return };
        let down = instance.down.get_or_insert_with(|| {
            gate.give_up();
            tasks.drain();
            Outage::after(match replacement {
                Replacement::Failure(reason) => supervisor.module_failed(module, reason),
                Replacement::Renewal(reason) => {
                    tracing::warn!(%module, "the instance restarts: {reason}");
                    Duration::ZERO
                }
            })
        });
        if opened.term.is_some() && opened.epoch <= ownership.epoch() {
            // The node assigns the module to itself once more, unless the module has begun to leave.
            let state = Arc::clone(&self.state.borrow());
            if let Some(assignment) = state.assignments.get(module)
                && assignment.epoch == opened.epoch
                && assignment.movement().is_none()
                && down.asked.is_none_or(|(version, at)| version != assignment.version || at.elapsed() >= ASK_AGAIN)
            {
                down.asked = Some((assignment.version, Instant::now()));
                let again = AssignmentChange::Assign(self.deps.me.clone());
                self.propose(module.clone(), assignment.version, again, "it restarts".to_owned());
            }
            return;
        }
        match down.job.as_mut().map(|(_, result)| result.try_recv()) {
            None => {}
            Some(Err(_)) => return,
            Some(Ok(Err(error))) => *down = Outage::after(supervisor.module_failed(module, &error.to_string())),
            Some(Ok(Ok((running, built)))) => {
                supervisor.facts.host.instances.watch(&running.gate);
                let old = instance.replace(running, built);
                // The module's destructors may block or panic.
                self.retiring.spawn(async move {
                    drop(old);
                    0
                });
                self.routes.forget(module);
                self.open(module, id, opened);
                // The new instance may have loaded another state, and has not notified its watchers.
                if has_state {
                    self.deps.topics.invalidate();
                }
                return supervisor.module_restarted(module);
            }
        }
        let due = down.due;
        let restart = self.restart(module, id, opened.epoch, due);
        let (done, result) = oneshot::channel();
        let job = Handle::current().spawn(async move {
            let restarted = std::panic::AssertUnwindSafe(restart).catch_unwind().await;
            // The driver may have given the restart up.
            let _ = done.send(restarted.unwrap_or(Err(RestartError::Panicked)));
            supervisor.driver.notify_one();
        });
        if let Some(down) = self.instances.get_mut(&id).and_then(|instance| instance.down.as_mut()) {
            down.job = Some((AbortOnDropHandle::new(job), result));
        }
    }

    /// Ends the old life of an instance, and prepares a new one at `due`.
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
        let kept = Arc::clone(&instance.kept);
        let build = self.run_factory(self.prepare(module));
        let module = module.clone();
        let seal_timeout = self.deps.seal_timeout;
        let start_timeout = self.deps.start_timeout;
        let turn = self.turn_to_activate(&module);
        async move {
            // Callers wait already, so streams get no time.
            let calls = finish_calls(&module, &gate, &kept, seal_timeout, Duration::ZERO);
            tokio::join!(calls, tasks.runs_ended(seal_timeout));
            tasks.interrupt();
            tasks.stop(seal_timeout).await;
            sleep_until(due).await;
            let (running, built) = build.await?;
            let activate = async {
                if let Some((old, new)) = state.as_ref().zip(running.state.as_ref()) {
                    new.load(old.save().await?).await?;
                }
                running.activate(epoch).await
            };
            let _turn = turn.await;
            match timeout(start_timeout, activate).await {
                Ok(Ok(())) => Ok((running, built)),
                Ok(Err(error)) => Err(RestartError::Activation { message: with_causes(&*error) }),
                Err(_) => Err(RestartError::Timeout),
            }
        }
    }
}

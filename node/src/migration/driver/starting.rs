//! Runs factories, and tells each module's supervisor how they end.
//!
//! The leader hears of a factory that fails or hangs, and prefers other nodes for modules that need an owner now.

use std::{pin::pin, sync::Arc};

use futures_util::FutureExt as _;
use outpost_placement::{
    Hosting, State,
    migration::{InstanceId, MoveEvent},
};
use outpost_proto::id::{Incarnation, ModuleName};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use super::{Driver, FactoryCall, FactoryRun, JobResult};
use crate::module::{BuiltService, StartError, start};

type Built = Result<(FactoryRun, Vec<BuiltService>), StartError>;

impl Driver {
    /// Runs the factory of a module once more, for up to `node.start_timeout`.
    pub(super) fn run_factory(&self, prepared: FactoryCall) -> impl Future<Output = Built> + use<> {
        let waits = Arc::clone(&self.deps.waits);
        let limits = self.deps.limits;
        let limit = self.deps.start_timeout;
        async move {
            let (index, factory, supply, running) = prepared?;
            let mut services = Vec::new();
            let began = Instant::now();
            let started =
                start(&waits, vec![(index, factory, supply)], limits, limit, |_, built| services = built).await;
            match &started {
                Ok(()) => running.tasks.supervisor().factory_succeeded(began.elapsed()),
                Err(error) => running.tasks.supervisor().factory_failed(&error.to_string()),
            }
            started.map(|()| (running, services))
        }
    }

    pub(super) fn begin(&mut self, module: ModuleName, id: InstanceId) {
        let built = self.run_factory(self.prepare(&module));
        // The factory of a whole module may never have run here, so nothing says how long it should take.
        let built = if module.is_shard() { self.watch_shard(&module, built).boxed() } else { built.boxed() };
        let start = self.jobs.spawn(built.map(move |built| JobResult::Started { module, id, built }).boxed());
        self.doing.entry(id).or_default().push(start);
    }

    /// Runs the factory of a module, or of one of its shards, only for the result. The instance never serves, like the target
    /// of a move that is aborted.
    pub(super) fn try_factory(&mut self, module: &ModuleName, done: oneshot::Sender<()>) {
        if self.hosting.borrow().keys().any(|name| name.module() == module.as_str()) {
            return;
        }
        let Some((name, runnable)) = self.modules.iter().find(|(name, _)| name.module() == module.as_str()) else {
            return;
        };
        let supervisor = Arc::clone(&runnable.supervisor);
        let mut built = self.run_factory(self.prepare(name)).boxed();
        let grace = self.deps.seal_timeout;
        self.jobs.spawn(async move {
            let patience = supervisor.starts().patience();
            let built = match timeout(patience, &mut built).await {
                Ok(built) => built,
                Err(_) => {
                    supervisor.factory_is_overdue(patience);
                    built.await
                }
            };
            if let Ok((running, _services)) = built {
                running.tasks.drain();
                running.stop(grace).await;
            }
            drop(done);
            JobResult::With(MoveEvent::Look)
        });
    }

    /// Reports the start of a shard when it is overdue. Fails it at that point if callers wait for the shard and another
    /// node has shown that it can start the module.
    fn watch_shard<F: Future<Output = Built>>(
        &self,
        shard: &ModuleName,
        built: F,
    ) -> impl Future<Output = Built> + use<F> {
        let supervisor = self.modules.get(shard).map(|runnable| Arc::clone(&runnable.supervisor));
        let state = self.state.clone();
        let me = self.deps.me.clone();
        let shard = shard.clone();
        async move {
            let Some(supervisor) = supervisor else { return built.await };
            let mut built = pin!(built);
            let patience = supervisor.starts().patience();
            if let Ok(built) = timeout(patience, &mut built).await {
                return built;
            }
            let reason = supervisor.factory_is_overdue(patience);
            if is_better_off_elsewhere(&state.borrow(), &me, &shard) {
                let error =
                    format!("{reason}, while other nodes serve the module; see what the factory waits for here");
                return Err(StartError::Factory { module: shard, error });
            }
            built.await
        }
    }
}

/// Returns whether this node owns a shard, while another node serves a shard of the same module.
fn is_better_off_elsewhere(state: &State, me: &Incarnation, shard: &ModuleName) -> bool {
    let mut is_owner = false;
    let mut is_served_elsewhere = false;
    for (name, assignment) in state.assignments.iter().filter(|(name, _)| name.module() == shard.module()) {
        if let Hosting::Exclusive { owner, active, .. } = &assignment.hosting {
            is_owner |= name == shard && owner == me;
            is_served_elsewhere |= *active && owner.node != me.node;
        }
    }
    is_owner && is_served_elsewhere
}

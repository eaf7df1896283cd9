//! Runs factories, and tells each module's supervisor how they end.
//!
//! The leader hears of a factory that fails or hangs, and prefers other nodes for modules that need an owner now.

use std::{pin::pin, sync::Arc};

use futures_util::FutureExt as _;
use outpost_placement::{
    Hosting, Limits, State, StateClass, Versions,
    migration::{InstanceId, MoveEvent},
    scheduler,
};
use outpost_proto::id::{Incarnation, ModuleName, Timestamp};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use super::{Driver, FactoryCall, FactoryRun, JobResult};
use crate::{
    consensus::view::{self, LeaseView},
    membership::{Member, Members},
    module::{BuiltService, StartError, start},
};

/// Once a factory has failed or been overdue on this many nodes, it is probably slow everywhere, and is not interrupted.
const MAX_OVERDUE_NODES: usize = 2;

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
        let built = self.watch(&module, built).boxed();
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
            let start_timeout = supervisor.starts().start_timeout();
            let built = match timeout(start_timeout, &mut built).await {
                Ok(built) => built,
                Err(_) => {
                    supervisor.factory_is_overdue(start_timeout);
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

    /// Fails a start that is overdue, if callers wait for it and another node may do better.
    fn watch<F: Future<Output = Built>>(&self, name: &ModuleName, built: F) -> impl Future<Output = Built> + use<F> {
        let supervisor = self.modules.get(name).map(|runnable| Arc::clone(&runnable.supervisor));
        let state = self.state.clone();
        let members = self.members.clone();
        let clock = self.deps.log.clock().clone();
        let me = self.deps.me.clone();
        let name = name.clone();
        async move {
            let Some(supervisor) = supervisor else { return built.await };
            let mut built = pin!(built);
            let starts = supervisor.starts();
            if let Ok(built) = timeout(starts.start_timeout(), &mut built).await {
                return built;
            }
            let state = Arc::clone(&state.borrow());
            let members = Arc::clone(&members.borrow());
            let gives_up = if name.is_shard() {
                is_better_off_elsewhere(&state, &me, &name)
            } else {
                starts.failure.is_none() && has_untried_successor(&state, &members, &me, &name, clock.now())
            };
            // A whole module may just be slow to start, and a report would abort a move to this node.
            if gives_up || name.is_shard() {
                let reason = supervisor.factory_is_overdue(starts.start_timeout());
                if gives_up {
                    let error = format!("{reason}, so another node takes over; see what the factory waits for here");
                    return Err(StartError::Factory { module: name, error });
                }
            }
            built.await
        }
    }
}

/// Returns whether this node takes over an unsharded module, and the next choice is a node where its factory has not failed.
///
/// No node serves the module, so nothing shows whether its factory hangs or is slow. Trying another node finds that out.
fn has_untried_successor(
    state: &State,
    members: &Members,
    me: &Incarnation,
    module: &ModuleName,
    now: Timestamp,
) -> bool {
    let Some(assignment) = state.assignments.get(module) else { return false };
    let Some(own) = state.nodes.get(&me.node) else { return false };
    let is_awaited =
        matches!(&assignment.hosting, Hosting::Exclusive { owner, active: false, from: None, .. } if owner == me);
    let is_first_start = assignment.epoch.0 <= 1;
    // Another node would not find a checkpoint on this node's disk.
    let is_checkpointed = own.modules.get(module).is_some_and(|declared| declared.state == StateClass::Checkpointed);
    if !is_awaited || is_first_start || (is_checkpointed && own.keeps_checkpoints) {
        return false;
    }
    if members.values().filter(|member| member.alive && cannot_start(member, module)).count() >= MAX_OVERDUE_NODES {
        return false;
    }
    let limits = Limits { max_rebalance_moves: 0, max_concurrent_moves: 0 };
    let facts = view::facts(state, state.spec().1, members, &LeaseView::default(), &Versions::default(), now, limits);
    let successor = scheduler::successors(facts, me, module).remove(module);
    successor.and_then(|it| members.get(&it.node)).is_some_and(|member| !cannot_start(member, module))
}

fn cannot_start(member: &Member, module: &ModuleName) -> bool {
    member.troubles.get(module).is_some_and(|trouble| trouble.cannot_start)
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

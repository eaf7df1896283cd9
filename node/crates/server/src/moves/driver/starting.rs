//! Runs module factories and reports the outcome to each module's supervisor.
//!
//! A factory that fails or hangs is reported to the leader, which then prefers other nodes for modules that urgently
//! need an owner.

use std::{pin::pin, sync::Arc};

use futures_util::FutureExt as _;
use outpost_cluster::{LeaseView, Member, Members, view};
use outpost_module::{BuiltService, StartError, start};
use outpost_placement::{
    CompatChecker, Hosting, MoveLimits, State,
    moves::{InstanceId, MoveEvent},
    scheduler,
};
use outpost_proto::id::{Incarnation, ModuleName, Timestamp};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use super::{FactoryCall, FactoryRun, JobResult, ModuleDriver};

/// Once a factory has failed or timed out on this many nodes, it is assumed to be slow everywhere and is allowed to run
/// to completion.
const MAX_OVERDUE_NODES: usize = 2;

type FactoryResult = Result<(FactoryRun, Vec<BuiltService>), StartError>;

impl ModuleDriver {
    /// Runs a module's factory, subject to `node.start_timeout`.
    pub(super) fn run_factory(&self, prepared: FactoryCall) -> impl Future<Output = FactoryResult> + use<> {
        let waits = Arc::clone(&self.deps.waits);
        let limits = self.deps.limits;
        let limit = self.deps.start_timeout;
        async move {
            let (index, factory, inputs, running) = prepared?;
            let mut services = Vec::new();
            let started_at = Instant::now();
            let started =
                start(&waits, vec![(index, factory, inputs)], limits, limit, |_, built| services = built).await;
            match &started {
                Ok(()) => running.tasks.supervisor().factory_succeeded(started_at.elapsed()),
                Err(error) => running.tasks.supervisor().factory_failed(&error.to_string()),
            }
            started.map(|()| (running, services))
        }
    }

    pub(super) fn begin(&mut self, module: ModuleName, id: InstanceId) {
        let built = self.run_factory(self.prepare(&module));
        let built = self.watch(&module, built).boxed();
        let start = self.jobs.spawn(built.map(move |built| JobResult::Started { module, id, built }).boxed());
        self.instance_jobs.entry(id).or_default().push(start);
    }

    /// Runs the factory of a module (or one of its shards) only to check that it succeeds. The resulting instance is
    /// discarded without serving any calls, just as it would be after an aborted move.
    pub(super) fn try_factory(&mut self, module: &ModuleName, done: oneshot::Sender<()>) {
        if self.hosting.borrow().keys().any(|name| name.module() == module.as_str()) {
            return;
        }
        let Some((name, runtime)) = self.modules.iter().find(|(name, _)| name.module() == module.as_str()) else {
            return;
        };
        let supervisor = Arc::clone(&runtime.supervisor);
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
            JobResult::Event(MoveEvent::Reconcile)
        });
    }

    /// Applies the start timeout to a factory. The timeout is only enforced if callers are waiting and the module is
    /// likely to start successfully on another node.
    fn watch<F: Future<Output = FactoryResult>>(
        &self,
        name: &ModuleName,
        built: F,
    ) -> impl Future<Output = FactoryResult> + use<F> {
        let supervisor = self.modules.get(name).map(|runtime| Arc::clone(&runtime.supervisor));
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
            let should_abort = if name.is_shard() {
                has_working_alternative(&state, &me, &name)
            } else {
                starts.failure.is_none() && has_untried_successor(&state, &members, &me, &name, clock.now())
            };
            // An unsharded module may simply be slow to start, and reporting it would abort a move to this node.
            if should_abort || name.is_shard() {
                let reason = supervisor.factory_is_overdue(starts.start_timeout());
                if should_abort {
                    let error = format!(
                        "{reason}, so the module will fail over to another node; check what the factory is blocked on"
                    );
                    return Err(StartError::Factory { module: name, error });
                }
            }
            built.await
        }
    }
}

/// Returns `true` if an unsharded module is failing over to this node and there is another node to try next. The
/// module's factory must not have already failed on that node.
///
/// Because no node is serving the module, there is no way to tell whether the factory is hung or merely slow, other
/// than by trying another node.
fn has_untried_successor(
    state: &State,
    members: &Members,
    me: &Incarnation,
    module: &ModuleName,
    now: Timestamp,
) -> bool {
    let Some(assignment) = state.assignments.get(module) else { return false };
    let is_awaited =
        matches!(&assignment.hosting, Hosting::Exclusive { owner, active: false, from: None, .. } if owner == me);
    let is_first_start = assignment.epoch.0 <= 1;
    if !is_awaited || is_first_start {
        return false;
    }
    if members.values().filter(|member| member.alive && cannot_start(member, module)).count() >= MAX_OVERDUE_NODES {
        return false;
    }
    let limits = MoveLimits { max_rebalance_moves: 0, max_concurrent_moves: 0 };
    let info = view::scheduling_info(
        state,
        state.spec().1,
        members,
        &LeaseView::default(),
        &CompatChecker::default(),
        now,
        limits,
    );
    let successor = scheduler::successors(info, me, module).remove(module);
    successor.and_then(|it| members.get(&it.node)).is_some_and(|member| !cannot_start(member, module))
}

fn cannot_start(member: &Member, module: &ModuleName) -> bool {
    member.module_health.get(module).is_some_and(|health| health.cannot_start)
}

/// Returns `true` if this node owns `shard` and another node is already serving a shard of the same module.
fn has_working_alternative(state: &State, me: &Incarnation, shard: &ModuleName) -> bool {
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

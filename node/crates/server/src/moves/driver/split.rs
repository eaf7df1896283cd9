//! Splits a module or shard into multiple shards.
//!
//! ```text
//! run a factory for each new shard ─▶ seal the parent ─▶ divide its state ─▶ commit the split ─▶ open the new gates
//!       (the parent serves)           └──────────────────────── callers wait ─────────────────────────────────────┘
//! ```
//!
//! **Invariant:** a split never modifies the parent's state, so the parent can resume serving if the split is aborted.

use std::{panic::AssertUnwindSafe, sync::Arc};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::try_join_all};
use outpost_call::{host::deliveries::DeliverySources, routing::slot::Slot};
use outpost_core::{
    BoxError,
    machine::probes::{self, SafetyRule},
};
use outpost_module::{BuiltService, state::snapshot::ErasedState};
use outpost_placement::{
    State,
    moves::{InstanceId, MoveEvent},
};
use outpost_proto::{id::ModuleName, shard::HashRange, text::with_causes};

use super::{FactoryRun, JobResult, ModuleDriver, ModuleRuntime};

/// A shard instance created by a split that has not been committed to the placement log yet.
#[derive(Debug)]
pub(super) struct PendingShard {
    pub(super) name: ModuleName,
    range: HashRange,
    pub(super) running: FactoryRun,
    built: Vec<BuiltService>,
}

impl ModuleDriver {
    /// Creates slots for newly committed shards and redirects their parents' calls to them.
    pub(super) fn follow_splits(&mut self, state: &State) {
        for (name, count) in state.shards.splits() {
            let Some(parent) = self.modules.remove(name) else { continue };
            self.routes.forget(name);
            self.closed.swap_remove(name);
            parent.shard.usage().served_by(None, None, DeliverySources::default());
            parent.supervisor.module_left(name);
            let slots: Vec<&[Arc<Slot>]> = parent.slots.iter().map(|slot| slot.split(count)).collect();
            for (index, shard) in parent.shard.split(count).iter().enumerate() {
                let slots = slots.iter().map(|of_service| Arc::clone(&of_service[index])).collect();
                self.modules
                    .insert(shard.name.clone(), ModuleRuntime { shard: Arc::clone(shard), slots, ..parent.clone() });
            }
        }
    }

    pub(super) fn split(&mut self, module: ModuleName, id: InstanceId, move_id: u64, count: u16, term: Option<u64>) {
        let Some(sealing) = self.sealing(module.clone(), id, move_id, term) else { return };
        let Some(instance) = self.instances.get(&id) else { return };
        let Some(parent) = self.modules.get(&module) else { return };
        let starts = module.shards(count).zip(parent.shard.range.divide(count)).map(|(name, range)| {
            let built = self.run_factory(self.prepare_as(parent, &name, range));
            async move { built.await.map(|(running, built)| PendingShard { name, range, running, built }) }.boxed()
        });
        let starts = try_join_all(starts.collect::<Vec<_>>());
        let state = instance.running.state.clone();
        let split = async move {
            // Run the factories before sealing, so that callers do not have to wait for them.
            let children = starts.await?;
            // The simulation breaks this rule on purpose, by taking the snapshot while the parent is still serving.
            let early = match &state {
                Some(state) if probes::is_broken(SafetyRule::SplitSealsFirst) => Some(state.save().await?),
                _ => None,
            };
            sealing.await;
            if let Some(state) = state {
                let parts: Vec<_> =
                    children.iter().filter_map(|child| Some((child.running.state.clone()?, child.range))).collect();
                divide(early.unwrap_or(state.save().await?), &parts).await?;
            }
            Ok::<_, BoxError>(children)
        };
        let job = self.jobs.spawn(AssertUnwindSafe(split.boxed()).catch_unwind().map(move |split| {
            match split.unwrap_or_else(|_| Err("the module panicked".into())) {
                Ok(children) => JobResult::Divided { module, id, move_id, children },
                Err(error) => {
                    JobResult::Event(MoveEvent::NotReceived { module, id, move_id, error: with_causes(&*error) })
                }
            }
        }));
        self.instance_jobs.entry(id).or_default().push(job);
    }

    /// Stores the new shard instances with their parent. If the parent has reopened its gate in the meantime, they are
    /// discarded.
    pub(super) fn divided(
        &mut self,
        module: ModuleName,
        id: InstanceId,
        move_id: u64,
        children: Vec<PendingShard>,
    ) -> MoveEvent {
        let Some(parent) = self.instances.get_mut(&id).filter(|it| *it.sealed_move.borrow() == move_id) else {
            return MoveEvent::Reconcile;
        };
        let shards = children.iter().map(|child| (child.name.clone(), child.running.ownership.has_hooks())).collect();
        parent.children = children;
        MoveEvent::Divided { module, id, move_id, shards }
    }

    /// Promotes a parent's new shards to regular instances, assigning consecutive IDs starting at `first`.
    pub(super) fn adopt(&mut self, parent: InstanceId, first: InstanceId) {
        let Some(parent) = self.instances.get_mut(&parent) else { return };
        let children = std::mem::take(&mut parent.children);
        for (id, PendingShard { name, running, built, .. }) in (first..).zip(children) {
            self.install(name, id, running, built);
        }
    }
}

/// Loads each state with the part of `snapshot` that falls within its hash range.
///
/// The snapshot is halved recursively, so splitting into 256 shards reads the equivalent of 16 full snapshots rather
/// than 256.
async fn divide(snapshot: Bytes, parts: &[(ErasedState, HashRange)]) -> Result<(), BoxError> {
    let mut pending = vec![(snapshot, parts)];
    while let Some((snapshot, parts)) = pending.pop() {
        for half in parts.chunks(parts.len().div_ceil(2)) {
            let (state, first) = &half[0];
            let (_, last) = &half[half.len() - 1];
            state.load(snapshot.clone()).await?;
            state.hooks.retain(first.join(*last))?;
            if half.len() > 1 {
                pending.push((state.save().await?, half));
            }
        }
        // The hooks may never yield, so give other tasks a chance to run between steps.
        tokio::task::yield_now().await;
    }
    Ok(())
}

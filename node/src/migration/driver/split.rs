//! Splits a module or a shard for a driver.
//!
//! ```text
//! run a factory for each new shard ─▶ seal the parent ─▶ divide its state ─▶ the log has the shards ─▶ their gates open
//!       (the parent serves)           └───────────────────────── callers wait ───────────────────────────────────────┘
//! ```
//!
//! **Invariant:** a split only reads the parent's state. So the parent can serve on if the split is given up.

use std::{panic::AssertUnwindSafe, sync::Arc};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::try_join_all};
use outpost_placement::{
    State,
    migration::{InstanceId, MoveEvent},
};
use outpost_proto::{id::ModuleName, shard::HashRange, text::with_causes};

use super::{Driver, FactoryRun, JobResult, Runnable};
use crate::{
    BoxError,
    call::slot::Slot,
    host::deliveries::DeliverySources,
    machine::probes::{self, Rule},
    module::BuiltService,
    state::snapshot::ErasedState,
};

/// The instance of a new shard, before the log has the shard.
#[derive(Debug)]
pub(super) struct Child {
    pub(super) name: ModuleName,
    range: HashRange,
    pub(super) running: FactoryRun,
    built: Vec<BuiltService>,
}

impl Driver {
    /// Gives the shards of the log their slots, and sends the calls of their parents there.
    pub(super) fn follow_splits(&mut self, state: &State) {
        for (name, count) in state.shards.splits() {
            let Some(parent) = self.modules.remove(name) else { continue };
            self.routes.forget(name);
            self.closed.remove(name);
            parent.shard.usage().served_by(None, None, DeliverySources::default());
            parent.supervisor.module_left(name);
            let slots: Vec<&[Arc<Slot>]> = parent.slots.iter().map(|slot| slot.split(count)).collect();
            for (index, shard) in parent.shard.split(count).iter().enumerate() {
                let slots = slots.iter().map(|of_service| Arc::clone(&of_service[index])).collect();
                self.modules.insert(shard.name.clone(), Runnable { shard: Arc::clone(shard), slots, ..parent.clone() });
            }
        }
    }

    pub(super) fn split(&mut self, module: ModuleName, id: InstanceId, move_id: u64, count: u16, term: Option<u64>) {
        let Some(sealing) = self.sealing(module.clone(), id, move_id, term) else { return };
        let Some(instance) = self.instances.get(&id) else { return };
        let Some(parent) = self.modules.get(&module) else { return };
        let starts = module.shards(count).zip(parent.shard.range.divide(count)).map(|(name, range)| {
            let built = self.run_factory(self.prepare_as(parent, &name, range));
            async move { built.await.map(|(running, built)| Child { name, range, running, built }) }.boxed()
        });
        let starts = try_join_all(starts.collect::<Vec<_>>());
        let state = instance.running.state.clone();
        let split = async move {
            let children = starts.await?;
            let early = match &state {
                Some(state) if probes::is_broken(Rule::SplitSealsFirst) => Some(state.save().await?),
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
                    JobResult::With(MoveEvent::NotReceived { module, id, move_id, error: with_causes(&*error) })
                }
            }
        }));
        self.doing.entry(id).or_default().push(job);
    }

    /// Keeps the instances of new shards with their parent, unless the parent has opened its gate again.
    pub(super) fn divided(
        &mut self,
        module: ModuleName,
        id: InstanceId,
        move_id: u64,
        children: Vec<Child>,
    ) -> MoveEvent {
        let Some(parent) = self.instances.get_mut(&id).filter(|it| *it.empty.borrow() == move_id) else {
            return MoveEvent::Look;
        };
        let shards = children.iter().map(|child| (child.name.clone(), child.running.ownership.has_hooks())).collect();
        parent.children = children;
        MoveEvent::Divided { module, id, move_id, shards }
    }

    /// Makes the children of a parent instances of their own, with the ids from `first` on.
    pub(super) fn adopt(&mut self, parent: InstanceId, first: InstanceId) {
        let Some(parent) = self.instances.get_mut(&parent) else { return };
        let children = std::mem::take(&mut parent.children);
        let kept = Arc::clone(&parent.kept);
        for (id, Child { name, range, running, built }) in (first..).zip(children) {
            self.install(name, id, running, built);
            self.instances[&id].kept.inherit(&kept, range);
        }
    }
}

/// Gives each state its part of a snapshot. The snapshot is halved again and again, so that 256 shards read it 16 times
/// in all, and not 256 times.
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
        tokio::task::yield_now().await;
    }
    Ok(())
}

//! Checkpoint recovery and writing for the driver's instances.

use std::sync::Arc;

use futures_util::FutureExt as _;
use outpost_placement::{Assignment, Hosting, StateClass, migration::InstanceId};
use outpost_proto::id::Epoch;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

use super::{Instance, ModuleDriver};
use crate::migration::checkpoint::{CheckpointWriter, RecoveryParams};

impl ModuleDriver {
    /// Returns the parameters for restoring an instance from a checkpoint, or `None` if the instance is stateless.
    pub(super) fn recovery(&self, instance: &Instance, epoch: Epoch) -> Option<RecoveryParams> {
        let placement = self.state.borrow();
        let assignment = placement.assignments.get(&instance.module);
        Some(RecoveryParams {
            shard: instance.module.clone(),
            range: placement.shards.range(&instance.module),
            epoch,
            is_confirmed: !assignment
                .is_some_and(|it| it.epoch == epoch && matches!(it.hosting, Hosting::Exclusive { active: false, .. })),
            last_owner: assignment.and_then(Assignment::last_owner),
            stored_at: assignment.and_then(|assignment| assignment.stored_at),
            state: instance.running.state.clone()?,
            replies: Arc::clone(&instance.dedupe_cache),
        })
    }

    /// Creates a checkpoint writer for an instance, or returns `None` if its module is not checkpointed.
    pub(super) fn checkpoint_writer(&self, instance: &Instance) -> Option<Arc<CheckpointWriter>> {
        let runtime = self.modules.get(&instance.module).filter(|it| it.class == StateClass::Checkpointed)?;
        Some(Arc::new(CheckpointWriter {
            checkpoints: self.deps.checkpoints.clone(),
            shard: instance.module.clone(),
            state: instance.running.state.clone()?,
            make_state: runtime.state.clone()?,
            replies: Arc::clone(&instance.dedupe_cache),
            ownership: instance.running.ownership.clone(),
            supervisor: Arc::clone(&runtime.supervisor),
            stored: Mutex::default(),
        }))
    }

    /// Spawns the checkpoint task for a serving instance, unless it is already running.
    pub(super) fn start_checkpointing(&mut self, id: InstanceId) {
        let Some(instance) = self.instances.get(&id).filter(|instance| instance.checkpoints.is_none()) else { return };
        let Some(writer) = self.checkpoint_writer(instance) else { return };
        let every = self.modules[&instance.module].checkpoint_every;
        let task = Handle::current().spawn(Arc::clone(&writer).run(every).boxed());
        if let Some(instance) = self.instances.get_mut(&id) {
            instance.checkpoints = Some((writer, AbortOnDropHandle::new(task)));
        }
    }
}

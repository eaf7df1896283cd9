//! Connects a driver's instances to their checkpoints.

use std::sync::Arc;

use futures_util::FutureExt as _;
use outpost_placement::{Assignment, Hosting, StateClass, migration::InstanceId};
use outpost_proto::id::Epoch;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

use super::{Driver, Instance};
use crate::migration::checkpoint::{Recovery, Writer};

impl Driver {
    /// Returns what an instance needs to read its checkpoint, if it has a state.
    pub(super) fn recovery(&self, instance: &Instance, epoch: Epoch) -> Option<Recovery> {
        let placement = self.state.borrow();
        let assignment = placement.assignments.get(&instance.module);
        Some(Recovery {
            shard: instance.module.clone(),
            range: placement.shards.range(&instance.module),
            epoch,
            is_confirmed: !assignment
                .is_some_and(|it| it.epoch == epoch && matches!(it.hosting, Hosting::Exclusive { active: false, .. })),
            last_owner: assignment.and_then(Assignment::last_owner),
            stored_at: assignment.and_then(|assignment| assignment.stored_at),
            state: instance.running.state.clone()?,
            replies: Arc::clone(&instance.kept),
        })
    }

    /// Returns a writer for the checkpoints of an instance, if its module has some.
    pub(super) fn checkpoint_writer(&self, instance: &Instance) -> Option<Arc<Writer>> {
        let runnable = self.modules.get(&instance.module).filter(|it| it.class == StateClass::Checkpointed)?;
        Some(Arc::new(Writer {
            checkpoints: self.deps.checkpoints.clone(),
            shard: instance.module.clone(),
            state: instance.running.state.clone()?,
            make_state: runnable.state.clone()?,
            replies: Arc::clone(&instance.kept),
            ownership: instance.running.ownership.clone(),
            supervisor: Arc::clone(&runnable.supervisor),
            stored: Mutex::default(),
        }))
    }

    /// Begins to write the checkpoints of an instance that serves, unless that has begun.
    pub(super) fn keep_checkpoints(&mut self, id: InstanceId) {
        let Some(instance) = self.instances.get(&id).filter(|instance| instance.checkpoints.is_none()) else { return };
        let Some(writer) = self.checkpoint_writer(instance) else { return };
        let every = self.modules[&instance.module].checkpoint_every;
        let task = Handle::current().spawn(Arc::clone(&writer).keep(every).boxed());
        if let Some(instance) = self.instances.get_mut(&id) {
            instance.checkpoints = Some((writer, AbortOnDropHandle::new(task)));
        }
    }
}

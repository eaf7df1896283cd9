//! The owner's side of the shard split protocol.
//!
//! **Invariant:** once an instance has proposed completing its split, its gate can only be reopened by a change in the
//! log. The proposal might still be applied, in which case the shards would miss any writes that the parent made in the
//! meantime.

use outpost_proto::id::ModuleName;

use super::{Instance, InstanceContent, InstancePhase, MoveCommand, MoveCore, Uptime};
use crate::{Assignment, AssignmentChange, Move};

impl MoveCore {
    /// Advances the module's split, if one is in progress on this node.
    ///
    /// Returns `true` if the gate must stay closed for the split.
    pub(super) fn split(
        &mut self,
        now: Uptime,
        module: &ModuleName,
        assignment: &Assignment,
        commands: &mut Vec<MoveCommand>,
    ) -> bool {
        let Some(&Move { id: move_id, split: Some(count), .. }) = assignment.moving() else { return false };
        let Some(instance) = self.instances.get_mut(module) else { return false };
        let id = instance.id;
        let expect = assignment.version;
        let is_divided = instance.children.as_ref().is_some_and(|(id, _)| *id == move_id);
        let (change, reason) = match (&instance.phase, &instance.release_denied) {
            _ if is_divided => (AssignmentChange::Split, String::new()),
            (_, Some((denied, reason))) if *denied == move_id => (AssignmentChange::AbortMove, reason.clone()),
            (InstancePhase::Serving { .. }, _) => {
                instance.phase = InstancePhase::Sealed { epoch: assignment.epoch, move_id, closed: None };
                commands.push(MoveCommand::Split { module: module.clone(), id, move_id, count, term: self.lease });
                return true;
            }
            (InstancePhase::Sealed { move_id: id, closed, .. }, _) if *id == move_id => {
                if closed.is_none_or(|closed| now - closed < self.handover_timeout) {
                    return true;
                }
                let reason = "timed out partitioning the module's state (`cluster.handover_timeout`); try splitting it into \
                     fewer shards";
                instance.release_denied = Some((move_id, reason.to_owned()));
                (AssignmentChange::AbortMove, reason.to_owned())
            }
            _ => return false,
        };
        if self.pending_proposals.insert(module.clone(), expect) != Some(expect) {
            commands.push(MoveCommand::Propose { module: module.clone(), expect, change, reason });
        }
        is_divided
    }

    /// Promotes the children of a completed split to shard instances.
    ///
    /// If a shard has been owned by another node in the meantime, its instance is then retired under Rule 0.
    pub(super) fn promote_children(&mut self, module: &ModuleName, commands: &mut Vec<MoveCommand>) {
        let Some(parent) = self.instances.get_mut(module) else { return };
        let Some((split_id, children)) = parent.children.take() else { return };
        let InstancePhase::Sealed { epoch, move_id, .. } = parent.phase else { return };
        if split_id != move_id {
            return;
        }
        commands.push(MoveCommand::Adopt { parent: parent.id, first: self.next });
        for (shard, hooks) in children {
            let child = Instance::new(self.next, InstancePhase::Ready, InstanceContent::retained(epoch, move_id));
            self.instances.insert(shard, Instance { hooks, ..child });
            self.next += 1;
        }
    }
}

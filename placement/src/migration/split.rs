//! Decides the steps of a split on the owner's node. Pure.
//!
//! **Invariant:** once an instance has proposed the end of its split, only the log opens its gate again. The proposal
//! may still be applied, and the shards lack whatever the parent would do meanwhile.

use outpost_proto::id::{Epoch, ModuleName};

use super::{Content, Core, Instance, MoveCommand, Phase, Tick};
use crate::{Assignment, AssignmentChange, Move, State};

impl Core {
    /// Takes the next step of a split that this node has to make. Returns whether the gate stays closed for the split.
    pub(super) fn split(
        &mut self,
        now: Tick,
        module: &ModuleName,
        assignment: &Assignment,
        commands: &mut Vec<MoveCommand>,
    ) -> bool {
        let Some(&Move { id: move_id, split: Some(count), .. }) = assignment.moving() else { return false };
        let Some(instance) = self.instances.get_mut(module) else { return false };
        let id = instance.id;
        let expect = assignment.version;
        let is_divided = instance.children.as_ref().is_some_and(|(by, _)| *by == move_id);
        let (change, why) = match (&instance.phase, &instance.keeps) {
            _ if is_divided => (AssignmentChange::Split, String::new()),
            (_, Some((kept, why))) if *kept == move_id => (AssignmentChange::AbortMove, why.clone()),
            (Phase::Serving { .. }, _) => {
                instance.phase = Phase::Sealed { epoch: assignment.epoch, move_id, closed: None };
                commands.push(MoveCommand::Split { module: module.clone(), id, move_id, count, term: self.lease });
                return true;
            }
            (Phase::Sealed { move_id: by, closed, .. }, _) if *by == move_id => {
                if closed.is_none_or(|closed| now - closed < self.sealed_for) {
                    return true;
                }
                let why = "its state was not divided within cluster.handover_timeout; split it into fewer shards";
                instance.keeps = Some((move_id, why.to_owned()));
                (AssignmentChange::AbortMove, why.to_owned())
            }
            _ => return false,
        };
        if self.asked.insert(module.clone(), expect) != Some(expect) {
            commands.push(MoveCommand::Propose { module: module.clone(), expect, change, why });
        }
        is_divided
    }

    /// Returns the epoch of its parent if a shard has got its state by a split, and has not opened its gate yet. The parent
    /// has ended, so nobody else would write a last checkpoint.
    pub fn child_since(&self, shard: &ModuleName, state: &State) -> Option<Epoch> {
        let instance = self.instances.get(shard)?;
        let is_moving = state.assignments.get(shard)?.movement().is_some();
        match (&instance.phase, &instance.content) {
            (
                Phase::Ready | Phase::Activating { .. } | Phase::Resting { .. } | Phase::Held { .. },
                Content::Whole { epoch, .. },
            ) if !is_moving => Some(*epoch),
            _ => None,
        }
    }

    /// Gives the children of a module that was split to their shards. Rule 0 retires a child whose shard has been elsewhere.
    pub(super) fn hand_to_children(&mut self, module: &ModuleName, commands: &mut Vec<MoveCommand>) {
        let Some(parent) = self.instances.get_mut(module) else { return };
        let Some((by, children)) = parent.children.take() else { return };
        let Phase::Sealed { epoch, move_id, .. } = parent.phase else { return };
        if by != move_id {
            return;
        }
        commands.push(MoveCommand::Adopt { parent: parent.id, first: self.next });
        for (shard, hooks) in children {
            let child = Instance::new(self.next, Phase::Ready, Content::kept(epoch, move_id));
            self.instances.insert(shard, Instance { hooks, ..child });
            self.next += 1;
        }
    }
}

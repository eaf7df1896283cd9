//! Applies the changes that move a module to an external service and back into the cluster.
//!
//! ```text
//! internal ─ MoveOut ─▶ external ─ Assign, Replicate or Pool ─▶ starting, calls still external ─ MovedIn ─▶ internal
//! ```

use outpost_proto::id::NodeId;

use super::{Rejection, assignments::AssignmentEdit, event_draft::EventDraft};
use crate::assignment::Hosting;

impl AssignmentEdit<'_> {
    pub(super) fn move_out(&mut self, address: Option<&String>) -> Result<EventDraft, Rejection> {
        let module = self.module;
        // The version check only covers the assignment, but the spec may also have changed since this was planned.
        if self.state.spec().1.external(module) != address {
            return Err(self.reject("the module's external address in the placement has changed"));
        }
        let mut text = format!(
            "routing calls for {module} to {}",
            address.map_or("the address in each node's settings", String::as_str)
        );
        if self.state.class(module).is_some()
            && let Some(owner) = self.assignment.served().cloned()
        {
            self.record_memory_loss(&owner.node, &mut text);
        }
        self.assignment.epoch = self.state.next_epoch(&self.assignment);
        self.assignment.last_external = self.assignment.epoch;
        self.assignment.hosting = Hosting::External { address: address.cloned(), returns_to: None };
        self.assignment.returning_from = None;
        Ok(EventDraft::new("moved-out", text))
    }

    pub(super) fn recall(&mut self, node: &NodeId) -> Result<EventDraft, Rejection> {
        let Hosting::External { returns_to, .. } = &mut self.assignment.hosting else {
            return Err(self.reject("the module is not external"));
        };
        *returns_to = Some(node.clone());
        Ok(EventDraft::new("recalled", format!("moving {} back into the cluster on {node}", self.module)).on(node))
    }

    pub(super) fn complete_return(&mut self) -> EventDraft {
        self.assignment.returning_from = None;
        EventDraft::new("moved-in", format!("moved {} back into the cluster", self.module))
    }
}

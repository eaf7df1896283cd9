//! Applies the changes by which a module leaves the program, and returns.
//!
//! ```text
//! on nodes ─ MoveOut ─▶ external ─ Assign, Replicate or Pool ─▶ on nodes, and called outside ─ MovedIn ─▶ on nodes
//! ```

use outpost_proto::id::NodeId;

use super::{Rejection, assignments::Edit, event_draft::EventDraft};
use crate::assignment::Hosting;

impl Edit<'_> {
    pub(super) fn move_out(&mut self, address: Option<&String>) -> Result<EventDraft, Rejection> {
        let module = self.module;
        if self.state.spec().1.external(module) != address {
            return Err(self.refuse("the placement has changed"));
        }
        let mut text =
            format!("{} serves {module}", address.map_or("the address in the nodes' settings", String::as_str));
        if let Some(owner) = self.assignment.served().filter(|_| self.state.class(module).is_some()).cloned() {
            self.lose_memory(&owner.node, &mut text);
        }
        self.assignment.epoch = self.state.next_epoch(&self.assignment);
        self.assignment.hosting = Hosting::External { address: address.cloned(), returns_to: None };
        self.assignment.returning_from = None;
        Ok(EventDraft::new("moved-out", text))
    }

    pub(super) fn recall(&mut self, node: &NodeId) -> Result<EventDraft, Rejection> {
        let Hosting::External { returns_to, .. } = &mut self.assignment.hosting else {
            return Err(self.refuse("it is not external"));
        };
        *returns_to = Some(node.clone());
        Ok(EventDraft::new("recalled", format!("{} is to return to {node}", self.module)).on(node))
    }

    pub(super) fn end_return(&mut self) -> EventDraft {
        self.assignment.returning_from = None;
        EventDraft::new("moved-in", format!("the program serves {} again", self.module))
    }
}

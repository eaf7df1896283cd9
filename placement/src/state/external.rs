//! Applies the changes by which a module leaves the program, and returns.
//!
//! ```text
//! on nodes ─ External(address) ─▶ outside ─ Assign or Replicate ─▶ outside, while a node starts it ─ External(none) ─▶ on nodes
//! ```

use super::{CommandRejected, assignments::Edit, event_draft::EventDraft};
use crate::assignment::{Assignment, Outside};

impl Edit<'_> {
    pub(super) fn set_external(&mut self, outside: Option<Outside>) -> Result<EventDraft, CommandRejected> {
        let module = self.module;
        let event = match &outside {
            None => EventDraft::new("moved-in", format!("the program serves {module} again")),
            Some(Outside { returns_to: Some(node), .. }) => {
                EventDraft::new("recalled", format!("{module} is to return to {node}")).on(node)
            }
            Some(Outside { address, returns_to: None }) => {
                if self.state.spec().1.external(module) != Some(address) {
                    return Err(self.refuse("the placement has changed"));
                }
                let mut text = format!("{address} serves {module}");
                if let Some(owner) = self.assignment.served().filter(|_| self.state.class(module).is_some()).cloned() {
                    self.lose_memory(&owner.node, &mut text);
                }
                self.assignment.epoch = self.state.next_epoch(&self.assignment);
                self.assignment.hosting = Assignment::unplaced().hosting;
                EventDraft::new("moved-out", text)
            }
        };
        self.assignment.external = outside;
        Ok(event)
    }
}

//! Applies the changes by which a module leaves the program, and returns.
//!
//! ```text
//! on nodes ─ External(address) ─▶ outside ─ Assign or Replicate ─▶ outside, while a node starts it ─ External(none) ─▶ on nodes
//! ```

use outpost_proto::id::ModuleName;

use super::{Proposal, State, ToldOfPart};
use crate::placement::assignment::{Assignment, Loss, Outside};

impl State {
    pub(super) fn set_external(
        &mut self,
        proposal: &Proposal,
        module: &ModuleName,
        mut assignment: Assignment,
        outside: Option<Outside>,
    ) -> Result<ToldOfPart, &'static str> {
        if outside
            .as_ref()
            .is_some_and(|it| it.returns_to.is_none() && self.spec().1.external(module) != Some(&it.address))
        {
            return Err("the placement has changed");
        }
        let told = match &outside {
            None => ("moved-in", None, format!("the program serves {module} again")),
            Some(Outside { returns_to: Some(node), .. }) => {
                ("recalled", Some(node.clone()), format!("{module} is to return to {node}"))
            }
            Some(Outside { address, returns_to: None }) => {
                let mut text = format!("{address} serves {module}");
                if let Some(owner) = assignment.served().filter(|_| self.class(module).is_some()) {
                    let lost = format!("what it had in memory on {} is lost", owner.node);
                    text = format!("{text}; {lost}");
                    assignment.lost = Some(Loss { index: self.index, at: proposal.at, text: lost });
                }
                (assignment.epoch, assignment.hosting) =
                    (assignment.epoch.max(self.epochs_above).next(), Assignment::unplaced().hosting);
                ("moved-out", None, text)
            }
        };
        self.assignments.insert(module.clone(), Assignment { version: self.index, external: outside, ..assignment });
        Ok(told)
    }
}

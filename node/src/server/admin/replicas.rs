//! Moves a replicated module to one node: the log notes that node, and then the placement makes the module exclusive.

use outpost_placement::{AssignmentChange, Command, Document, KindName, MoveCause, Version};
use outpost_proto::{
    admin::v1::{Changed, MoveRequest},
    id::{ModuleName, NodeId},
};
use tonic::{Response, Status};

use super::{AdminError, Operators, with_reason};
use crate::security::Operator;

impl Operators {
    /// `expect` is the version of the module's assignment.
    pub(super) async fn move_replicas(
        &self,
        asker: &Operator,
        module: &ModuleName,
        node: &NodeId,
        expect: Version,
        MoveRequest { author: by, reason: why, discard_state: lose_state, .. }: MoveRequest,
    ) -> Result<Response<Changed>, Status> {
        let to = self.target(&self.state(), module, node, lose_state);
        let to = to.map_err(|problem| AdminError::cannot_move(module, node, problem))?;
        let reason = with_reason(format!("move {module} to {node} alone"), &why);
        let change = AssignmentChange::BeginMove { to, cause: MoveCause::Operator };
        let command = Command::Assignment { module: module.clone(), expect, change, why };
        let noted = self.carry_out(asker, by.clone(), command).await?;
        let placed = self.change(None, asker, by, reason, |_, mut spec| {
            let rules = spec.modules.entry(module.clone()).or_default();
            rules.kind = Some(KindName::Exclusive);
            rules.replicas = None;
            Ok(Document::of("move", spec))
        });
        // An earlier move may have changed the placement already.
        placed.await.map(|placed| if placed.get_ref().changed { placed } else { noted })
    }
}

//! Admin API handlers for splitting shards and for moving all of a module's shards at once.

use std::sync::Arc;

use outpost_placement::{Assignment, AssignmentChange, Command, MoveCause, Split, State};
use outpost_proto::{
    admin::v1::{SplitRequest, SplitResponse},
    id::{Incarnation, ModuleName},
};
use outpost_security::Operator;

use super::{AdminError, AdminService, MoveError, ended};

impl AdminService {
    /// Splits a module or shard and waits for the split to finish.
    pub(super) async fn split_and_wait(
        &self,
        operator: &Operator,
        request: SplitRequest,
    ) -> Result<SplitResponse, AdminError> {
        let state = self.latest_state().await?;
        let (module, _) = self.shard(&state, &request.module)?;
        operator.may_change(&module)?;
        let registered = state.agreed_sharding(&module);
        let registered = registered.map_err(|problem| AdminError::CannotSplit { module: module.clone(), problem })?;
        let count = match request.into {
            0 if module.is_shard() => 2,
            0 => registered.count.max(2),
            count => u16::try_from(count).unwrap_or(u16::MAX),
        };
        let expect = state.assignments.get(&module).map_or(0, |assignment| assignment.version);
        let split = Split { module: module.clone(), expect, count };
        let index = self.propose(operator, request.author, Command::Split(split)).await?;
        let mut states = self.view.log.state();
        // The ID of a split is the log index of its command. Wait until we have applied that entry and the split is no
        // longer in progress.
        let over = states.wait_for(|state| {
            state.index >= index
                && state.assignments.get(&module).and_then(Assignment::moving).is_none_or(|it| it.id != index)
        });
        let state = Arc::clone(&*over.await.map_err(|_| ended())?);
        if state.shards.is_split(module.as_str()) {
            return Ok(SplitResponse { shards: module.shards(count).map(String::from).collect() });
        }
        let mut later = state.events.iter().filter(|event| event.index > index && !event.is_notice());
        let problem = match later.find(|event| event.module.as_ref() == Some(&module)) {
            Some(end) => format!("the split was aborted and can be retried: {}", end.text),
            None => "the split was aborted; run `outpost cluster log` for details".to_owned(),
        };
        Err(AdminError::CannotSplit { module, problem })
    }
}

/// Returns the commands needed to move all of a module's shards to the node `to`.
///
/// # Errors
///
/// Returns an error if any shard is starting or is in the middle of another move.
pub(super) fn move_all(
    state: &State,
    module: &ModuleName,
    to: &Incarnation,
    reason: &str,
) -> Result<Vec<Command>, MoveError> {
    let mut moves = Vec::new();
    for (shard, _) in state.shards.of(module.as_str()) {
        match state.assignments.get(shard) {
            // This shard is already on the target node or on its way there.
            Some(it) if it.is_chosen() && it.movement().map_or(it.hosts() == [&to.node], |moving| moving.to == *to) => {
            }
            Some(it) if it.is_settled() && it.movement().is_none() => {
                let change = AssignmentChange::StartMove { to: to.clone(), cause: MoveCause::Operator };
                // Only the first command carries the reason, which applies to the whole batch.
                let reason = if moves.is_empty() { reason.to_owned() } else { String::new() };
                moves.push(Command::Assignment { module: shard.clone(), expect: it.version, change, reason });
            }
            _ => return Err(MoveError::ShardBusy(shard.clone())),
        }
    }
    Ok(moves)
}

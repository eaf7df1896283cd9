//! Serves the requests that only shards have: a split, and a move of all shards of a module.

use std::sync::Arc;

use outpost_placement::{Assignment, AssignmentChange, Command, MoveCause, Split, State};
use outpost_proto::{
    admin::v1::{SplitRequest, SplitResponse},
    id::{Incarnation, ModuleName},
};

use super::{AdminError, MoveError, Operators, ended};
use crate::security::Operator;

impl Operators {
    /// Splits a module or a shard, and waits for the end of the split.
    pub(super) async fn split_and_wait(
        &self,
        asker: &Operator,
        request: SplitRequest,
    ) -> Result<SplitResponse, AdminError> {
        let state = self.state();
        let (module, _) = self.shard(&state, &request.module)?;
        asker.may_change(&module)?;
        let registered = state.agreed_sharding(&module);
        let registered = registered.map_err(|problem| AdminError::CannotSplit { module: module.clone(), problem })?;
        let count = match request.into {
            0 if module.is_shard() => 2,
            0 => registered.count.max(2),
            count => u16::try_from(count).unwrap_or(u16::MAX),
        };
        let expect = state.assignments.get(&module).map_or(0, |assignment| assignment.version);
        let split = Split { module: module.clone(), expect, count };
        let index = self.propose(asker, request.author, Command::Split(split)).await?;
        let mut states = self.view.log.state();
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
            Some(end) => format!("the split was given up, and may be tried again: {}", end.text),
            None => "the split was given up; see `outpost cluster log`".to_owned(),
        };
        Err(AdminError::CannotSplit { module, problem })
    }
}

/// Returns the moves that bring all shards of a module to one node.
///
/// # Errors
/// A shard can't move now.
pub(super) fn gather(
    state: &State,
    module: &ModuleName,
    to: &Incarnation,
    why: &str,
) -> Result<Vec<Command>, MoveError> {
    let mut moves = Vec::new();
    for (shard, _) in state.shards.of(module.as_str()) {
        match state.assignments.get(shard) {
            Some(it) if it.is_chosen() && it.movement().map_or(it.hosts() == [&to.node], |moving| moving.to == *to) => {
            }
            Some(it) if it.is_settled() && it.movement().is_none() => {
                let change = AssignmentChange::BeginMove { to: to.clone(), cause: MoveCause::Operator };
                // One reason stands for the whole batch.
                let why = if moves.is_empty() { why.to_owned() } else { String::new() };
                moves.push(Command::Assignment { module: shard.clone(), expect: it.version, change, why });
            }
            _ => return Err(MoveError::ShardBusy(shard.clone())),
        }
    }
    Ok(moves)
}

//! Plans an operator's moves, and waits for their aborts.

use outpost_placement::{
    Assignment, AssignmentChange, Command, Hosting, MoveCause, Spec, State, StateClass, scheduler,
};
use outpost_proto::{
    admin::v1::MoveRequest,
    id::{Incarnation, ModuleName, NodeId},
};

use super::{
    AdminService, ended,
    error::{AbortError, AdminError, MoveError},
    shards,
};

/// The action needed to fulfill a move request.
pub(super) enum MoveStep {
    /// The module is already on the target node.
    Stay,
    /// The module is already moving to the target node, so the caller should follow that move.
    Follow { move_id: u64 },
    /// The move must be started by proposing this command.
    Propose(Box<Command>),
    /// The module is replicated and must be made exclusive. `expect` is the expected version of its assignment.
    MakeExclusive { expect: u64 },
}

impl AdminService {
    /// Checks that a module or shard can be placed on `node`, and returns the node's current incarnation.
    pub(super) fn target(
        &self,
        state: &State,
        module: &ModuleName,
        node: &NodeId,
        discard_state: bool,
    ) -> Result<Incarnation, MoveError> {
        if state.class(module) == StateClass::Fixed && !discard_state {
            return Err(MoveError::StateNotTransferable);
        }
        let (_, spec) = state.spec();
        if let Some(pin) =
            state.declaration(module).and_then(|declared| spec.effective(module, declared, self.now()).pin)
        {
            return Err(MoveError::Pinned { module: module.clone(), node: pin.node, reason: pin.reason });
        }
        match self.obstacle(state, spec, module, node) {
            Some(reason) => Err(MoveError::Ineligible { reason }),
            None => state.incarnation(node).ok_or(MoveError::TargetLeft),
        }
    }

    /// Determines how to move a non-external module to `node`.
    pub(super) fn plan_move(
        &self,
        state: &State,
        module: &ModuleName,
        node: &NodeId,
        request: &MoveRequest,
    ) -> Result<MoveStep, MoveError> {
        if state.shards.is_split(module.as_str()) {
            if request.check_index.is_some() {
                return Err(MoveError::CheckIndexOnShardedModule);
            }
            let to = self.target(state, module, node, request.discard_state)?;
            let moves = shards::move_all(state, module, &to, &request.reason)?;
            return Ok(if moves.is_empty() { MoveStep::Stay } else { MoveStep::Propose(Command::Batch(moves).into()) });
        }
        let assignment = state.assignments.get(module).ok_or(MoveError::NotPlaced)?;
        let owner = match &assignment.hosting {
            Hosting::Exclusive { owner, .. } => owner,
            Hosting::Replicated { .. } => {
                return Ok(MoveStep::MakeExclusive { expect: request.check_index.unwrap_or(assignment.version) });
            }
            Hosting::Pool { .. } => return Err(MoveError::Pool),
            Hosting::External { .. } => return Err(MoveError::Returning),
        };
        if let Some(moving) = assignment.movement() {
            // Treat a repeated request (after a lost response or a timeout) as a request to follow the existing move.
            if moving.to.node == *node && moving.is_chosen() {
                return Ok(MoveStep::Follow { move_id: moving.id });
            }
            return Err(MoveError::AlreadyMoving(moving.to.node.clone()));
        }
        if owner.node == *node {
            return Ok(MoveStep::Stay);
        }
        if !assignment.is_settled() {
            return Err(MoveError::NotServing(owner.node.clone()));
        }
        let to = self.target(state, module, node, request.discard_state)?;
        let change = AssignmentChange::StartMove { to, cause: MoveCause::Operator };
        let reason = request.reason.clone();
        let command = Command::Assignment { module: module.clone(), expect: assignment.version, change, reason };
        Ok(MoveStep::Propose(command.into()))
    }

    /// Returns the scheduler's reason why `node` is ineligible to host `module`, or `None` if it is eligible.
    pub(super) fn obstacle(&self, state: &State, spec: &Spec, module: &ModuleName, node: &NodeId) -> Option<String> {
        let explained = self.with_scheduling_info(state, spec, |info| scheduler::explain(info, module))?;
        explained.nodes.into_iter().find(|verdict| verdict.node == *node && !verdict.eligible).map(|it| it.reason)
    }

    /// Waits for a move to finish after a request to abort it has been committed at log index `index`.
    ///
    /// Committing the abort does not guarantee that it takes effect: once the target is ready, only the source knows
    /// whether it has already released the module.
    pub(super) async fn wait_for_abort(&self, module: &ModuleName, move_id: u64, index: u64) -> Result<(), AdminError> {
        let mut states = self.view.log.state();
        let over = states.wait_for(|state| {
            let movement = state.assignments.get(module).and_then(Assignment::movement);
            state.index >= index && movement.is_none_or(|movement| movement.id != move_id)
        });
        let state = over.await.map_err(|_| ended())?;
        // The move is over. Its outcome is the first later event that is neither a notice nor an intermediate step.
        let mut since =
            state.events.iter().filter(|event| event.index > move_id && event.module.as_ref() == Some(module));
        let end = since
            .find(|event| !event.is_notice() && !["move-prepared", "move-aborting"].contains(&event.kind.as_str()));
        let problem = match end {
            Some(event) if event.kind == "move-aborted" => return Ok(()),
            Some(event) => AbortError::TooLate { event: event.text.clone() },
            None => AbortError::AlreadyFinished,
        };
        Err(AdminError::CannotAbort { module: module.clone(), problem })
    }
}

//! Applies assignment changes: initial placement, failover, replica changes and the steps of a move.

use std::time::Duration;

use bytesize::ByteSize;
use outpost_proto::id::{Incarnation, ModuleName, NodeId};

use super::{ModuleDeclaration, Proposal, Rejection, State, event_draft::EventDraft};
use crate::{
    assignment::{Assignment, AssignmentChange, Hosting, Move, MoveCause, MoveSource, StateLocation},
    spec::StateClass,
};

/// An assignment change that is being applied.
pub(super) struct AssignmentEdit<'a> {
    /// State before the change.
    pub(super) state: &'a State,
    pub(super) proposal: &'a Proposal,
    pub(super) module: &'a ModuleName,
    /// Working copy of the assignment, which is written back only if the change succeeds.
    pub(super) assignment: Assignment,
}

impl State {
    pub(super) fn change_assignment(
        &mut self,
        proposal: &Proposal,
        module: &ModuleName,
        change: &AssignmentChange,
    ) -> Result<EventDraft, Rejection> {
        let assignment = self.assignments.get(module).cloned().unwrap_or_else(Assignment::unplaced);
        let previous = assignment.served().cloned();
        let mut edit = AssignmentEdit { state: self, proposal, module, assignment };
        let event = match change {
            AssignmentChange::Assign(to) => edit.assign(to),
            AssignmentChange::Replicate(hosts) if hosts.is_empty() => {
                Err(edit.reject("a replicated module needs at least one host"))
            }
            AssignmentChange::Replicate(hosts) => edit.replicate(Hosting::Replicated { hosts: hosts.clone() }),
            AssignmentChange::Pool(hosts) => edit.replicate(Hosting::Pool { hosts: hosts.clone() }),
            AssignmentChange::StartMove { to, cause } => edit.start_move(to, *cause),
            AssignmentChange::AbortMove => edit.abort_move(),
            AssignmentChange::Handover => edit.hand_over(),
            AssignmentChange::TakeBack => edit.take_back(),
            AssignmentChange::Moved { bytes, waited_us } => {
                edit.complete_move(*bytes, Duration::from_micros(*waited_us))
            }
            AssignmentChange::Activated => edit.activate(),
            AssignmentChange::MoveOut(address) => edit.move_out(address.as_ref()),
            AssignmentChange::Recall(node) => edit.recall(node),
            AssignmentChange::MovedIn => Ok(edit.complete_return()),
            AssignmentChange::Split => {
                let parent = edit.assignment;
                return self.complete_split(module, parent);
            }
        }?;
        let assignment = Assignment { version: self.index, ..edit.assignment };
        self.assignments.insert(module.clone(), assignment);
        match (change, previous) {
            (AssignmentChange::Assign(to), Some(from)) if *to != from => {
                self.begin_failover(module, &from, proposal.at)
            }
            (AssignmentChange::Activated, _) => self.end_failover(module, proposal.at),
            _ => {}
        }
        Ok(event)
    }
}

impl AssignmentEdit<'_> {
    pub(super) fn reject(&self, problem: &str) -> Rejection {
        Rejection::InvalidChange { module: self.module.clone(), problem: problem.to_owned() }
    }

    /// Returns the error used to reject a step of a move that does not match the current assignment.
    fn reject_step(&self) -> Rejection {
        let is_exclusive = matches!(self.assignment.hosting, Hosting::Exclusive { .. });
        self.reject(if is_exclusive { "no move is in progress" } else { "the module is not placed on a single node" })
    }

    /// Records that the module's in-memory state on `node` was lost, and appends this to the event text.
    pub(super) fn record_memory_loss(&mut self, node: &NodeId, text: &mut String) {
        self.record_loss(format!("in-memory state on {node} was lost"), text);
    }

    fn record_loss(&mut self, lost: String, text: &mut String) {
        *text = format!("{text}; {lost}");
        self.assignment.lost = Some(self.state.loss(self.proposal, lost));
    }

    /// Records where the newly active owner stores the module's state.
    fn record_state_location(&mut self, owner: &Incarnation) {
        if let Some(declared) = self.declared_by(owner) {
            self.assignment.state_location = declared.state_location();
        }
    }

    /// Returns the module as declared by the given incarnation, or `None` if that node has since restarted.
    fn declared_by(&self, process: &Incarnation) -> Option<&ModuleDeclaration> {
        let record = self.state.nodes.get(&process.node).filter(|record| record.generation == process.generation)?;
        record.modules.get(self.module.module())
    }

    fn assign(&mut self, to: &Incarnation) -> Result<EventDraft, Rejection> {
        self.state.check_current(to)?;
        let module = self.module;
        let before = self.assignment.clone();
        let class = self.state.class(module);
        let epoch = self.state.next_epoch(&before);
        let since = match &before.hosting {
            Hosting::Replicated { hosts } | Hosting::Pool { hosts } if hosts.iter().any(|host| *host != to.node) => {
                return Err(self.reject("the module is still hosted on other nodes"));
            }
            // The new owner either held the module all along or still has the state that it handed over, so its state
            // is the best available and can be reused.
            Hosting::Exclusive { from: Some(from), .. } if from.process == *to => from.since,
            Hosting::Exclusive { owner, since, .. } if owner == to => *since,
            _ => epoch,
        };
        let served = match &before.hosting {
            // A newly split shard inherits acknowledged writes from its parent, so it has state to lose before it has
            // served.
            Hosting::Exclusive { owner, since, .. } if module.is_shard() && *since < before.epoch => Some(owner),
            _ => before.served(),
        };
        let mut text = format!("assigned {module} to {}", to.node);
        let state_location = before.state_location.or_else(|| self.state.declaration(module)?.state_location());
        if state_location == Some(StateLocation::Memory) {
            if since == epoch
                && let Some(owner) = served
            {
                self.record_memory_loss(&owner.node, &mut text);
            } else if let Some(lost) = loss_of_handover(&before, to, class) {
                self.record_loss(lost, &mut text);
            }
        }
        // Raise the fence only if a previous owner may still be running calls whose responses must be rejected.
        match &before.hosting {
            // A module that returns from an external service has no owner to fence, and calls to its last owner may
            // still complete.
            Hosting::External { returns_to, .. } => self.assignment.chosen = returns_to.is_some(),
            _ if before.returning_from.is_some() => {}
            // An owner that restarts its own module lets in-flight calls finish, so their responses remain valid.
            Hosting::Exclusive { owner, from: None, .. } if owner == to => {}
            // In-flight calls are allowed to finish on the other replicas, just like when a stateless module moves.
            Hosting::Replicated { .. } | Hosting::Pool { .. } if class == StateClass::None => {
                self.assignment.chosen = false;
            }
            _ => {
                self.assignment.fence = epoch;
                self.assignment.chosen = false;
            }
        }
        self.assignment.chosen |= self.assignment.sole_host.take().as_ref() == Some(&to.node);
        self.assignment.returning_from = before.address().cloned();
        self.assignment.epoch = epoch;
        self.assignment.hosting = Hosting::assigned(to.clone(), since);
        Ok(EventDraft::new("assigned", text).on(&to.node))
    }

    /// Sets the hosts of a replicated module or pool.
    fn replicate(&mut self, hosting: Hosting) -> Result<EventDraft, Rejection> {
        self.assignment.returning_from = self.assignment.address().cloned();
        self.assignment.epoch = self.state.next_epoch(&self.assignment);
        self.assignment.hosting = hosting;
        self.assignment.state_location = None;
        let hosts = self.assignment.hosts();
        if let Some(unknown) = hosts.iter().find(|host| !self.state.nodes.contains_key(**host)) {
            return Err(Rejection::UnknownNode((*unknown).clone()));
        }
        let names: Vec<&str> = hosts.into_iter().map(NodeId::as_str).collect();
        let names = if names.is_empty() { "no nodes".to_owned() } else { names.join(", ") };
        Ok(EventDraft::new("replicated", format!("assigned {} to {names}", self.module)))
    }

    fn start_move(&mut self, to: &Incarnation, cause: MoveCause) -> Result<EventDraft, Rejection> {
        let module = self.module;
        if let Some(in_progress) = self.assignment.movement() {
            return Err(self.reject(&format!("the module is already moving to {}", in_progress.to.node)));
        }
        if cause == MoveCause::Operator && matches!(self.assignment.hosting, Hosting::Replicated { .. }) {
            self.state.check_current(to)?;
            self.assignment.sole_host = Some(to.node.clone());
            return Ok(EventDraft::new("retained", format!("{module} will run only on {}", to.node)).on(&to.node));
        }
        let Hosting::Exclusive { owner, active, moving, .. } = &mut self.assignment.hosting else {
            return Err(self.reject_step());
        };
        if !*active {
            let problem = format!("the module is still starting on {}", owner.node);
            return Err(self.reject(&problem));
        }
        if to == owner {
            if cause != MoveCause::Operator || !module.is_shard() {
                return Err(self.reject(&format!("the module is already on {}", to.node)));
            }
            // The operator is moving all shards to one node, so exempt the shards that are already there from
            // rebalancing as well.
            self.assignment.chosen = true;
            return Ok(EventDraft::new("retained", format!("keeping {module} on {}", to.node)).on(&to.node));
        }
        self.state.check_current(to)?;
        let Proposal { at, author, .. } = self.proposal;
        *moving =
            Some(Move { id: self.state.index, to: to.clone(), cause, at: *at, author: author.clone(), split: None });
        Ok(EventDraft::new("move-started", format!("moving {module} from {} to {}", owner.node, to.node)).on(&to.node))
    }

    fn abort_move(&mut self) -> Result<EventDraft, Rejection> {
        let module = self.module;
        let Hosting::Exclusive { owner, moving, from, .. } = &mut self.assignment.hosting else {
            return Err(self.reject_step());
        };
        if let Some(aborted) = moving.take() {
            let operation = if aborted.split.is_some() { "split" } else { "move" };
            return Ok(EventDraft::new(
                "move-aborted",
                format!("aborted {operation} of {module}, which remains on {}", owner.node),
            )
            .on(&aborted.to.node));
        }
        let Some(from) = from else { return Err(self.reject_step()) };
        // After the handover, only the source knows whether it has released the module, so all we can do is request the
        // abort.
        from.abort_requested = true;
        let source = &from.process.node;
        let text = format!("aborting move of {module} unless {source} has already released it to {}", owner.node);
        Ok(EventDraft::new("move-aborting", text).on(source))
    }

    fn hand_over(&mut self) -> Result<EventDraft, Rejection> {
        let Hosting::Exclusive { owner, since, moving: Some(movement), .. } = self.assignment.hosting.clone() else {
            return Err(self.reject_step());
        };
        self.state.check_current(&movement.to)?;
        let target = movement.to.clone();
        let text = format!("{} is ready to receive {} from {}", target.node, self.module, owner.node);
        let event = EventDraft::new("move-prepared", text).on(&target.node);
        let from = Some(Box::new(MoveSource {
            process: owner,
            epoch: self.assignment.epoch,
            since,
            movement,
            abort_requested: false,
        }));
        let epoch = self.state.next_epoch(&self.assignment);
        self.assignment.epoch = epoch;
        self.assignment.hosting = Hosting::Exclusive { owner: target, since: epoch, active: false, moving: None, from };
        Ok(event)
    }

    fn take_back(&mut self) -> Result<EventDraft, Rejection> {
        let Some(from) = self.assignment.source().cloned() else { return Err(self.reject_step()) };
        self.state.check_current(&from.process)?;
        let text = format!("aborted move of {}, which remains on {}", self.module, from.process.node);
        self.assignment.epoch = self.state.next_epoch(&self.assignment);
        // The source keeps its original `since`, because it never released the module and its state is still valid.
        self.assignment.hosting = Hosting::assigned(from.process, from.since);
        Ok(EventDraft::new("move-aborted", text).on(&from.movement.to.node))
    }

    fn complete_move(&mut self, bytes: u64, waited: Duration) -> Result<EventDraft, Rejection> {
        let Hosting::Exclusive { active, from, .. } = &mut self.assignment.hosting else {
            return Err(self.reject_step());
        };
        let Some(from) = from.take() else { return Err(self.reject_step()) };
        *active = true;
        // If the store changed during the handover, lost entries may have used the following epochs.
        self.assignment.epoch = self.assignment.epoch.max(self.state.epochs_above);
        self.record_state_location(&from.movement.to);
        self.assignment.chosen = from.movement.is_chosen();
        let node = &from.movement.to.node;
        // The CLI parses this text, so keep the phrases ", with", " of state" and "calls waited for" intact.
        let with =
            if bytes > 0 { format!(", with {} of state", ByteSize(bytes).display().iec()) } else { String::new() };
        let mut text = format!("moved {} to {node}{with}; calls waited for {waited:.1?}", self.module);
        if self.state.class(self.module) == StateClass::Fixed {
            self.record_memory_loss(&from.process.node, &mut text);
        }
        Ok(EventDraft::new("moved", text).on(node))
    }

    /// Marks the owner as serving.
    fn activate(&mut self) -> Result<EventDraft, Rejection> {
        if let Some(from) = self.assignment.source() {
            return Err(self.reject(&format!(
                "{} has not received the module from {} yet",
                from.movement.to.node, from.process.node
            )));
        }
        let Hosting::Exclusive { owner, active, .. } = &mut self.assignment.hosting else {
            return Err(self.reject_step());
        };
        *active = true;
        let owner = owner.clone();
        self.record_state_location(&owner);
        Ok(EventDraft::new("activated", format!("{} started serving {}", owner.node, self.module)).on(&owner.node))
    }
}

/// Describes the state that may have been lost when a failover interrupts a handover and either the source or the
/// target survives.
///
/// The log does not know whether the source had released the module. If it had not, the target's copy is unusable. If
/// it had, the target may have served calls.
fn loss_of_handover(before: &Assignment, to: &Incarnation, class: StateClass) -> Option<String> {
    let Hosting::Exclusive { owner: target, from: Some(source), .. } = &before.hosting else { return None };
    let source = &source.process;
    if source == target {
        None
    } else if source == to {
        Some(format!("in-memory state on {} was lost if that node had already started serving", target.node))
    } else if class == StateClass::Fixed {
        Some(format!("in-memory state on {} was lost", source.node))
    } else {
        Some(format!("in-memory state on {} was lost unless the move had already completed", source.node))
    }
}

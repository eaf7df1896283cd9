//! Applies the changes of an assignment: its first owner, a take-over, its replicas, and the steps of a move.

use std::time::Duration;

use bytesize::ByteSize;
use outpost_proto::id::{Incarnation, ModuleName, NodeId};

use super::{ModuleDeclaration, Proposal, Rejection, State, event_draft::EventDraft};
use crate::{
    assignment::{Assignment, AssignmentChange, Hosting, Keeping, Move, MoveCause, Source},
    spec::StateClass,
};

/// A change of one assignment, while it is applied.
pub(super) struct Edit<'a> {
    /// The state before the change.
    pub(super) state: &'a State,
    pub(super) proposal: &'a Proposal,
    pub(super) module: &'a ModuleName,
    /// A copy of the assignment. It enters the state only if the change succeeds.
    pub(super) assignment: Assignment,
}

impl State {
    pub(super) fn change_assignment(
        &mut self,
        proposal: &Proposal,
        module: &ModuleName,
        change: &AssignmentChange,
        why: &str,
    ) -> Result<EventDraft, Rejection> {
        let assignment = self.assignments.get(module).cloned().unwrap_or_else(Assignment::unplaced);
        let mut edit = Edit { state: self, proposal, module, assignment };
        let event = match change {
            AssignmentChange::Assign(to) => edit.assign(to),
            AssignmentChange::Replicate(hosts) if hosts.is_empty() => Err(edit.refuse("it would be on no node")),
            AssignmentChange::Replicate(hosts) => edit.replicate(Hosting::Replicated { hosts: hosts.clone() }),
            AssignmentChange::Pool(hosts) => edit.replicate(Hosting::Pool { hosts: hosts.clone() }),
            AssignmentChange::BeginMove { to, cause } => edit.begin_move(to, *cause),
            AssignmentChange::AbortMove => edit.abort_move(),
            AssignmentChange::Handover => edit.hand_over(),
            AssignmentChange::TakeBack => edit.take_back(),
            AssignmentChange::Moved { bytes, waited_us } => edit.end_move(*bytes, Duration::from_micros(*waited_us)),
            AssignmentChange::Activated => edit.activate(None),
            AssignmentChange::ActivatedAfterLoss => edit.activate(Some(why)),
            AssignmentChange::MoveOut(address) => edit.move_out(address.as_ref()),
            AssignmentChange::Recall(node) => edit.recall(node),
            AssignmentChange::MovedIn => Ok(edit.end_return()),
            AssignmentChange::Split => {
                let parent = edit.assignment;
                return self.end_split(module, parent);
            }
        }?;
        let assignment = Assignment { version: self.index, ..edit.assignment };
        self.assignments.insert(module.clone(), assignment);
        Ok(event)
    }
}

impl Edit<'_> {
    pub(super) fn refuse(&self, problem: &str) -> Rejection {
        Rejection::Phase { module: self.module.clone(), problem: problem.to_owned() }
    }

    /// Refuses a step that only a module in a move can take.
    fn refuse_step(&self) -> Rejection {
        let is_exclusive = matches!(self.assignment.hosting, Hosting::Exclusive { .. });
        self.refuse(if is_exclusive { "no move is under way" } else { "it is not placed on one node" })
    }

    /// Records that what the module had in memory on a node is lost, and adds that to the text of an event.
    pub(super) fn lose_memory(&mut self, node: &NodeId, text: &mut String) {
        self.lose(format!("what it had in memory on {node} is lost"), text);
    }

    fn lose(&mut self, lost: String, text: &mut String) {
        *text = format!("{text}; {lost}");
        self.assignment.lost = Some(self.state.loss(self.proposal, lost));
    }

    /// Records where an owner that has begun to serve keeps the state.
    fn note_keeping(&mut self, owner: &Incarnation) {
        if let Some(declared) = self.declared_by(owner) {
            self.assignment.kept_in = declared.keeping();
        }
        if self.assignment.kept_in == Some(Keeping::Store) {
            self.assignment.stored_at = Some(self.assignment.epoch);
        }
    }

    /// Returns the module as a process declares it, unless a later process has replaced that one.
    fn declared_by(&self, who: &Incarnation) -> Option<&ModuleDeclaration> {
        let record = self.state.nodes.get(&who.node).filter(|record| record.generation == who.generation)?;
        record.modules.get(self.module.module())
    }

    /// Gives up the checkpoints of an earlier version, if a new owner does not read them. A durable one takes them into the store.
    fn leave_checkpoints(&mut self, to: &Incarnation, text: &mut String) {
        let next = self.declared_by(to).and_then(ModuleDeclaration::keeping);
        let reads_them = matches!(next, Some(Keeping::Checkpoints | Keeping::Store));
        if self.assignment.kept_in == Some(Keeping::Checkpoints) && !reads_them {
            self.assignment.kept_in = None;
            self.lose(format!("what it had is lost: its version on {} does not read checkpoints", to.node), text);
        }
    }

    fn assign(&mut self, to: &Incarnation) -> Result<EventDraft, Rejection> {
        self.state.in_force(to)?;
        let module = self.module;
        let before = self.assignment.clone();
        let class = self.state.class(module);
        let epoch = self.state.next_epoch(&before);
        let since = match &before.hosting {
            Hosting::Replicated { hosts } | Hosting::Pool { hosts } if hosts.iter().any(|host| *host != to.node) => {
                return Err(self.refuse("other nodes host it still"));
            }
            // The new owner has had the module all along, or still has what it gave away: more than any other node.
            Hosting::Exclusive { from: Some(from), .. } if from.who == *to => from.since,
            Hosting::Exclusive { owner, since, .. } if owner == to => *since,
            _ => epoch,
        };
        let served = match &before.hosting {
            // A new shard has acknowledged state before it has served.
            Hosting::Exclusive { owner, since, .. } if module.is_shard() && *since < before.epoch => Some(owner),
            _ => before.served(),
        };
        let mut text = format!("{module} is for {} to serve", to.node);
        // The new owner of a checkpointed module reports the loss, once it has seen which checkpoint there is.
        let kept_in = before.kept_in.or_else(|| self.state.declaration(module)?.keeping());
        if kept_in == Some(Keeping::Memory) {
            if let Some(owner) = served.filter(|_| since == epoch) {
                self.lose_memory(&owner.node, &mut text);
            } else if let Some(lost) = loss_of_handover(&before, to, class) {
                self.lose(lost, &mut text);
            }
        }
        if since == epoch {
            self.leave_checkpoints(to, &mut text);
        }
        match &before.hosting {
            // A module that returns replaces no owner. Calls of its last one may still finish.
            Hosting::External { returns_to, .. } => self.assignment.chosen = returns_to.is_some(),
            _ if before.returning_from.is_some() => {}
            // An owner that restarts its module lets its calls finish, so their answers count.
            Hosting::Exclusive { owner, from: None, .. } if owner == to => {}
            // The last calls of the other replicas finish there, as they do when a module without state moves.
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
        self.assignment.taken_from = before.last_owner().filter(|_| kept_in == Some(Keeping::Checkpoints));
        self.assignment.hosting = Hosting::assigned(to.clone(), since);
        Ok(EventDraft::new("assigned", text).on(&to.node))
    }

    /// Sets the hosts of a replicated module, or of a pool.
    fn replicate(&mut self, hosting: Hosting) -> Result<EventDraft, Rejection> {
        self.assignment.returning_from = self.assignment.address().cloned();
        self.assignment.epoch = self.state.next_epoch(&self.assignment);
        self.assignment.hosting = hosting;
        self.assignment.kept_in = None;
        let hosts = self.assignment.hosts();
        if let Some(unknown) = hosts.iter().find(|host| !self.state.nodes.contains_key(**host)) {
            return Err(Rejection::NoNode((*unknown).clone()));
        }
        let names: Vec<&str> = hosts.into_iter().map(NodeId::as_str).collect();
        let names = if names.is_empty() { "no node".to_owned() } else { names.join(", ") };
        Ok(EventDraft::new("replicated", format!("{} is for {names} to serve", self.module)))
    }

    fn begin_move(&mut self, to: &Incarnation, cause: MoveCause) -> Result<EventDraft, Rejection> {
        let module = self.module;
        if let Some(under_way) = self.assignment.movement() {
            return Err(self.refuse(&format!("it is on its way to {} already", under_way.to.node)));
        }
        if cause == MoveCause::Operator && matches!(self.assignment.hosting, Hosting::Replicated { .. }) {
            self.state.in_force(to)?;
            self.assignment.sole_host = Some(to.node.clone());
            return Ok(EventDraft::new("retained", format!("{module} is to be on {} alone", to.node)).on(&to.node));
        }
        let Hosting::Exclusive { owner, active, moving, .. } = &mut self.assignment.hosting else {
            return Err(self.refuse_step());
        };
        if !*active {
            let problem = format!("{} has not begun to serve it yet", owner.node);
            return Err(self.refuse(&problem));
        }
        if to == owner {
            if cause != MoveCause::Operator || !module.is_shard() {
                return Err(self.refuse(&format!("it is on {}", to.node)));
            }
            // An operator gathers all shards. The balance must not take those away that are there already.
            self.assignment.chosen = true;
            return Ok(EventDraft::new("retained", format!("{module} stays on {}", to.node)).on(&to.node));
        }
        self.state.in_force(to)?;
        let Proposal { at, by, .. } = self.proposal;
        *moving = Some(Move { id: self.state.index, to: to.clone(), cause, at: *at, by: by.clone(), split: None });
        Ok(EventDraft::new("move-started", format!("{module} moves from {} to {}", owner.node, to.node)).on(&to.node))
    }

    fn abort_move(&mut self) -> Result<EventDraft, Rejection> {
        let module = self.module;
        let Hosting::Exclusive { owner, moving, from, .. } = &mut self.assignment.hosting else {
            return Err(self.refuse_step());
        };
        if let Some(aborted) = moving.take() {
            let whole = if aborted.split.is_some() { " whole" } else { "" };
            return Ok(EventDraft::new("move-aborted", format!("{module} stays{whole} on {}", owner.node))
                .on(&aborted.to.node));
        }
        let Some(from) = from else { return Err(self.refuse_step()) };
        from.unwanted = true;
        let source = &from.who.node;
        let text = format!("{module} is to stay on {source}, if that has not given it to {} yet", owner.node);
        Ok(EventDraft::new("move-aborting", text).on(source))
    }

    fn hand_over(&mut self) -> Result<EventDraft, Rejection> {
        let Hosting::Exclusive { owner, since, moving: Some(by), .. } = self.assignment.hosting.clone() else {
            return Err(self.refuse_step());
        };
        self.state.in_force(&by.to)?;
        let target = by.to.clone();
        let text = format!("{} is ready for {}, and gets it from {}", target.node, self.module, owner.node);
        let event = EventDraft::new("move-prepared", text).on(&target.node);
        let from = Some(Box::new(Source { who: owner, epoch: self.assignment.epoch, since, by, unwanted: false }));
        let epoch = self.state.next_epoch(&self.assignment);
        self.assignment.epoch = epoch;
        self.assignment.hosting = Hosting::Exclusive { owner: target, since: epoch, active: false, moving: None, from };
        Ok(event)
    }

    fn take_back(&mut self) -> Result<EventDraft, Rejection> {
        let Some(from) = self.assignment.source().cloned() else { return Err(self.refuse_step()) };
        self.state.in_force(&from.who)?;
        let text = format!("{} stays on {}", self.module, from.who.node);
        self.assignment.epoch = self.state.next_epoch(&self.assignment);
        self.assignment.hosting = Hosting::assigned(from.who, from.since);
        Ok(EventDraft::new("move-aborted", text).on(&from.by.to.node))
    }

    fn end_move(&mut self, bytes: u64, waited: Duration) -> Result<EventDraft, Rejection> {
        let Hosting::Exclusive { active, from, .. } = &mut self.assignment.hosting else {
            return Err(self.refuse_step());
        };
        let Some(from) = from.take() else { return Err(self.refuse_step()) };
        *active = true;
        self.note_keeping(&from.by.to);
        self.assignment.chosen = from.by.is_chosen();
        let node = &from.by.to.node;
        let with =
            if bytes > 0 { format!(", with {} of state", ByteSize(bytes).display().iec()) } else { String::new() };
        let epoch = self.assignment.epoch;
        let mut text = format!("{node} serves {}, at epoch {epoch}{with}; calls waited for {waited:.1?}", self.module);
        if self.state.class(self.module) == StateClass::Fixed {
            self.lose_memory(&from.who.node, &mut text);
        }
        Ok(EventDraft::new("moved", text).on(node))
    }

    /// Notes that the owner serves. `loss` says what its checkpoint lacks.
    fn activate(&mut self, loss: Option<&str>) -> Result<EventDraft, Rejection> {
        if let Some(from) = self.assignment.source() {
            return Err(self.refuse(&format!("{} has yet to get it from {}", from.by.to.node, from.who.node)));
        }
        let Hosting::Exclusive { owner, active, .. } = &mut self.assignment.hosting else {
            return Err(self.refuse_step());
        };
        *active = true;
        let owner = owner.clone();
        self.note_keeping(&owner);
        self.assignment.taken_from = None;
        if let Some(loss) = loss {
            self.assignment.lost = Some(self.state.loss(self.proposal, loss.to_owned()));
        }
        Ok(EventDraft::new("activated", format!("{} serves {}", owner.node, self.module)).on(&owner.node))
    }
}

/// Says what may be lost if a handover is cut short, and one of its two nodes goes on. The log does not know whether the
/// source has released the module. Before that, the target's copy counts for nothing. After it, the target has served.
fn loss_of_handover(before: &Assignment, to: &Incarnation, class: StateClass) -> Option<String> {
    let Hosting::Exclusive { owner: target, from: Some(source), .. } = &before.hosting else { return None };
    let source = &source.who;
    if source == target {
        None
    } else if source == to {
        Some(format!("what it had in memory on {} is lost, if that node had begun to serve", target.node))
    } else if class == StateClass::Fixed {
        Some(format!("what it had in memory on {} is lost", source.node))
    } else {
        Some(format!("what it had in memory on {} is lost, unless the move was complete", source.node))
    }
}

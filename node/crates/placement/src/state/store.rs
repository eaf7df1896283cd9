//! Tracks which copy of the store the cluster uses, and how it recovers when that changes.
//!
//! A standby, a restored backup and a clone all have the ID of the store that they were copied from, along with a prefix
//! of its placement log. The log therefore also records an *instance*, which changes whenever the database restarts or
//! fails over. The entries that a new instance lacks may have assigned modules and used epochs:
//!
//! ```text
//!  in use ── ChangeStore: skips indexes and epochs ──▶ recovering: reassigns nothing ── RecoverStore ──▶ in use
//!    │  ▲
//!    │  └── AdoptStore, FollowStore
//!    └─ AbandonStore ─▶ abandoned: no leases, no commits
//! ```
//!
//! **Invariant (INV-20):** of two copies whose nodes can see each other, one is abandoned. A copy only wins if a running
//! node has followed it there, or if an operator has adopted it.

use std::collections::BTreeSet;

use outpost_proto::id::{Epoch, Incarnation, NodeId};
use serde::{Deserialize, Serialize};

use super::{Command, Proposal, Rejection, State, event_draft::EventDraft};
use crate::assignment::{AssignmentChange, Hosting, StateLocation};

/// Maximum number of earlier instances to remember.
const MAX_ANCESTORS: usize = 8;

/// The store that holds the placement log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownStore {
    /// Random ID that was generated when the store's tables were created.
    pub id: String,
    pub lineage: StoreLineage,
    /// Index of the latest [`Command::ChangeStore`], or 0 if the store has never changed.
    pub changed_at: u64,
    /// Index of the entry before that one. Later entries of the previous instance have been lost.
    pub kept_until: u64,
    /// The server's place in the history of its database, or an empty string if it doesn't reveal it. An instance with
    /// the same timeline as the previous one is the result of a restart.
    pub timeline: String,
    pub recovery: Option<StoreRecovery>,
    /// The reason why this copy must not be used, if it has been abandoned.
    pub abandoned: Option<String>,
}

impl KnownStore {
    /// Returns `true` if the store is neither recovering nor abandoned.
    pub fn is_settled(&self) -> bool {
        self.recovery.is_none() && self.abandoned.is_none()
    }
}

/// The time after a change of the store in which leases from the previous instance may still be in use.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreRecovery {
    /// The processes that were members of the cluster when the store changed.
    pub processes: BTreeSet<Incarnation>,
    /// Whether entries may have been lost, in which case there may be other processes as well.
    pub may_have_lost_entries: bool,
}

/// An instance of the store, and its relation to earlier ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoreLineage {
    pub instance: String,
    /// The instances that this one descends from, oldest first.
    pub ancestors: Vec<String>,
    /// The ancestors that this instance is known to have replaced, because a running node has followed its `store.url`
    /// from there, or because an operator has said so.
    pub replaced: BTreeSet<String>,
}

impl StoreLineage {
    /// Returns `true` if this instance descends from `instance`, and may be a clone of it.
    pub fn is_copy_of(&self, instance: &str) -> bool {
        self.ancestors.iter().any(|ancestor| ancestor == instance) && !self.replaced.contains(instance)
    }

    /// Returns `true` if a node with the lineage `other` may serve other data, as that of a copy's original does.
    ///
    /// `is_witness` is set if this node has used the previous instance, where the others may not have left it yet.
    pub fn is_unrelated_to(&self, other: &Self, is_witness: bool) -> bool {
        let is_previous = is_witness && self.ancestors.last() == Some(&other.instance);
        let is_behind = is_previous || self.replaced.contains(&other.instance);
        let is_ahead = other.ancestors.contains(&self.instance);
        !other.instance.is_empty() && other.instance != self.instance && !is_behind && !is_ahead
    }
}

impl State {
    /// Rejects a command that could conflict with a lost entry, or with what happens on another copy of the store.
    ///
    /// # Errors
    /// Returns an error if the command concerns a single owner, and the store is recovering or abandoned.
    pub fn check_store(&self, command: &Command) -> Result<(), Rejection> {
        let needs_single_owner = match command {
            Command::Assignment {
                module, change: AssignmentChange::Replicate(_) | AssignmentChange::Pool(_), ..
            } => self.assignments.get(module).is_some_and(|it| matches!(it.hosting, Hosting::Exclusive { .. })),
            Command::Assignment { .. } | Command::Split(_) | Command::RemoveNode(_) | Command::Suspect(_) => true,
            _ => false,
        };
        if !needs_single_owner || self.store.is_settled() {
            return Ok(());
        }
        Err(self.store.abandoned.clone().map_or(Rejection::StoreRecovering, Rejection::StoreAbandoned))
    }

    /// Starts a recovery, and raises every epoch to the index of this entry. `previous` is the index of the entry before.
    pub(super) fn change_store(&mut self, instance: &str, timeline: &str, previous: u64) -> EventDraft {
        let lineage = &mut self.store.lineage;
        let is_restart = lineage.instance != instance && !timeline.is_empty() && self.store.timeline == timeline;
        let mut text = "the placement log has gone back in time, so the database must have been restored".to_owned();
        if lineage.instance != instance {
            lineage.ancestors.push(std::mem::replace(&mut lineage.instance, instance.to_owned()));
            if lineage.ancestors.len() > MAX_ANCESTORS {
                lineage.replaced.remove(&lineage.ancestors.remove(0));
            }
            let cause = if is_restart { "restarted or been copied" } else { "failed over or been restored" };
            text = format!("the database has {cause} (instance {instance})");
        }
        self.store.changed_at = self.index;
        self.store.kept_until = previous;
        timeline.clone_into(&mut self.store.timeline);
        let mut recovery = self.store.recovery.take().unwrap_or_default();
        recovery.processes.extend(self.incarnations());
        recovery.may_have_lost_entries |= !is_restart;
        self.store.recovery = Some(recovery).filter(|recovery| *recovery != StoreRecovery::default());
        self.epochs_above = Epoch(self.index);
        let mut aborted = 0;
        for assignment in self.assignments.values_mut() {
            assignment.version = self.index;
            // A lost entry may have completed the move. Its release would then let the target serve a second time (INV-1).
            if !is_restart
                && let Hosting::Exclusive { moving, .. } = &mut assignment.hosting
                && moving.take_if(|moving| moving.split.is_none()).is_some()
            {
                aborted += 1;
            }
            // The two ends of a handover identify it by its epoch, so that is raised when the handover ends.
            if assignment.source().is_none() {
                assignment.epoch = self.epochs_above;
            }
        }
        if aborted > 0 {
            text += &format!("; moves aborted: {aborted}");
        }
        EventDraft::new("store-changed", text)
    }

    /// Ends the recovery that began at `changed_at`. The `missing` nodes have not reached the new instance.
    pub(super) fn recover_store(
        &mut self,
        proposal: &Proposal,
        changed_at: u64,
        missing: &[NodeId],
    ) -> Result<EventDraft, Rejection> {
        let Some(recovery) = self.store.recovery.take_if(|_| changed_at == self.store.changed_at) else {
            return Err(Rejection::StoreChanged);
        };
        let text = if !missing.is_empty() {
            format!(
                "the last commits of {} may have been lost, because the database restarted, failed over or was \
                 restored while they were down",
                missing.iter().map(NodeId::as_str).collect::<Vec<_>>().join(", ")
            )
        } else if recovery.processes.is_empty() {
            // The lost entries may have registered nodes that nobody remembers.
            "the database failed over or was restored while all nodes were stopped, so the last commits may have been \
             lost"
                .to_owned()
        } else {
            return Ok(EventDraft::new("store-recovered", "all nodes have reconnected to the database".to_owned()));
        };
        self.record_store_loss(proposal, &text);
        Ok(EventDraft::new("store-recovered", text))
    }

    /// Records that the store has lost changes that `reporter` had acknowledged.
    pub(super) fn report_store_loss(&mut self, proposal: &Proposal, reporter: &NodeId, text: &str) -> EventDraft {
        self.record_store_loss(proposal, text);
        EventDraft::new("store-lost-commits", format!("{reporter}: {text}")).on(reporter)
    }

    fn record_store_loss(&mut self, proposal: &Proposal, text: &str) {
        self.store_losses += 1;
        let loss = self.loss(proposal, text.to_owned());
        for program in self.nodes.values().map(|node| &node.modules) {
            for (module, _) in program.iter().filter(|(_, it)| it.state_location() == Some(StateLocation::Store)) {
                self.losses.insert(module.clone(), loss.clone());
            }
        }
    }

    pub(super) fn abandon_store(&mut self, lineage: &StoreLineage, reason: &str) -> Result<EventDraft, Rejection> {
        if *lineage != self.store.lineage || self.store.abandoned.is_some() {
            return Err(Rejection::StoreChanged);
        }
        self.store.abandoned = Some(reason.to_owned());
        Ok(EventDraft::new("store-abandoned", format!("stopped using the database, because {reason}")))
    }

    pub(super) fn follow_store(&mut self, from: &str) -> Result<EventDraft, Rejection> {
        if !self.store.lineage.is_copy_of(from) {
            return Err(Rejection::StoreChanged);
        }
        self.store.abandoned = None;
        self.store.lineage.replaced.insert(from.to_owned());
        Ok(EventDraft::new("store-followed", format!("a running node has switched from database instance {from}")))
    }

    pub(super) fn adopt_store(&mut self) -> EventDraft {
        self.store.abandoned = None;
        self.store.lineage.replaced = self.store.lineage.ancestors.iter().cloned().collect();
        EventDraft::new("store-adopted", format!("adopted database instance {}", self.store.lineage.instance))
    }
}

#[cfg(test)]
mod tests {
    use outpost_proto::id::{ModuleName, Timestamp};

    use super::*;
    use crate::{
        HostingKind, ModuleDeclaration, MoveCause, ProposalResult, Registration, StateClass, scheduler::world,
    };

    const JUMP: u64 = 1_000_000;

    fn process(name: &str) -> Incarnation {
        Incarnation { node: NodeId::parse(name).unwrap(), generation: 1 }
    }

    fn cart() -> ModuleName {
        ModuleName::parse("cart").unwrap()
    }

    fn apply(state: &mut State, command: Command) -> ProposalResult {
        let index = state.index + if matches!(command, Command::ChangeStore { .. }) { JUMP } else { 1 };
        state.apply(index, &Proposal::new(Timestamp(index), String::new(), command))
    }

    fn change_store(instance: &str, timeline: &str) -> Command {
        Command::ChangeStore { instance: instance.to_owned(), timeline: timeline.to_owned(), may_be_copy: false }
    }

    fn assign(state: &mut State, name: &str) -> Result<Epoch, Rejection> {
        change(state, AssignmentChange::Assign(process(name)))
    }

    fn change(state: &mut State, change: AssignmentChange) -> Result<Epoch, Rejection> {
        let expect = state.assignments.get(&cart()).map_or(0, |assignment| assignment.version);
        apply(state, Command::Assignment { module: cart(), expect, change, reason: String::new() })?;
        Ok(state.assignments[&cart()].epoch)
    }

    /// Returns a cluster of two nodes that has just found a new instance of its store.
    fn recovering() -> State {
        let durable = ModuleDeclaration {
            uses_store: true,
            ..ModuleDeclaration::new(HostingKind::Exclusive, StateClass::Durable)
        };
        let mut state = State::default();
        for name in ["a", "b"] {
            let registration = Registration {
                node: process(name).node,
                record: world::node_record(1, [(cart(), durable.clone())].into()),
                new_interfaces: Default::default(),
                compared: state.index,
                is_only_process: false,
            };
            apply(&mut state, Command::Register(registration)).unwrap();
        }
        assign(&mut state, "a").unwrap();
        apply(&mut state, change_store("standby", "")).unwrap();
        state
    }

    fn recover(state: &mut State, missing: &[&str]) -> ProposalResult {
        let missing = missing.iter().map(|name| process(name).node).collect();
        apply(state, Command::RecoverStore { changed_at: state.store.changed_at, missing })
    }

    #[test]
    fn recovery_skips_epochs_and_reassigns_nothing() {
        let mut state = recovering();
        let raised = state.assignments[&cart()].epoch;
        assert!(raised > Epoch(JUMP));
        assert_eq!(assign(&mut state, "b"), Err(Rejection::StoreRecovering));
        recover(&mut state, &[]).unwrap();
        assert!(assign(&mut state, "b").unwrap() > raised);
        assert!(state.losses.is_empty());
    }

    #[test]
    fn handover_that_spans_a_change_of_the_store_ends_above_the_skipped_epochs() {
        let mut state = recovering();
        recover(&mut state, &[]).unwrap();
        change(&mut state, AssignmentChange::Activated).unwrap();
        change(&mut state, AssignmentChange::StartMove { to: process("b"), cause: MoveCause::Operator }).unwrap();
        change(&mut state, AssignmentChange::Handover).unwrap();
        apply(&mut state, change_store("third", "")).unwrap();
        recover(&mut state, &[]).unwrap();
        let epoch = change(&mut state, AssignmentChange::Moved { bytes: 0, waited_us: 0 }).unwrap();
        assert!(epoch > Epoch(2 * JUMP));
    }

    #[test]
    fn move_is_aborted_if_its_handover_may_have_been_lost() {
        let mut state = recovering();
        recover(&mut state, &[]).unwrap();
        change(&mut state, AssignmentChange::Activated).unwrap();
        // The second change keeps the timeline, so it is a mere restart.
        for (instance, is_moving) in [("promoted", false), ("restarted", true)] {
            change(&mut state, AssignmentChange::StartMove { to: process("b"), cause: MoveCause::Operator }).unwrap();
            apply(&mut state, change_store(instance, "2")).unwrap();
            assert_eq!(state.assignments[&cart()].movement().is_some(), is_moving, "{instance}");
            recover(&mut state, &[]).unwrap();
        }
    }

    #[test]
    fn node_that_misses_the_recovery_is_reported_as_a_possible_loss() {
        let mut state = recovering();
        recover(&mut state, &["b"]).unwrap();
        assert!(state.losses[&cart()].text.starts_with("the last commits of b may have been lost"));
    }

    #[test]
    fn stopped_cluster_only_recovers_if_its_database_may_have_lost_entries() {
        for (timeline, next, is_settled) in [("1", "1", true), ("1", "2", false), ("", "", false)] {
            let mut state = State::default();
            state.store.timeline = timeline.to_owned();
            apply(&mut state, change_store("next", next)).unwrap();
            assert_eq!(state.store.is_settled(), is_settled, "{timeline:?} to {next:?}");
        }
    }

    #[test]
    fn failover_under_a_stopped_cluster_is_reported_as_a_possible_loss() {
        let mut state = State::default();
        apply(&mut state, change_store("standby", "2")).unwrap();
        recover(&mut state, &[]).unwrap();
        assert_eq!(state.store_losses, 1);
    }

    #[test]
    fn wait_for_one_instance_does_not_count_for_the_next() {
        let mut state = recovering();
        let late = Command::RecoverStore { changed_at: state.store.changed_at, missing: Vec::new() };
        apply(&mut state, change_store("third", "")).unwrap();
        assert_eq!(apply(&mut state, late), Err(Rejection::StoreChanged));
    }

    #[test]
    fn clone_that_restarts_is_still_a_copy_of_the_original() {
        let mut state = recovering();
        apply(&mut state, change_store("restarted", "")).unwrap();
        apply(&mut state, Command::FollowStore { from: "standby".to_owned() }).unwrap();
        assert!(!state.store.lineage.is_copy_of("standby") && state.store.lineage.is_copy_of(""));
    }

    #[test]
    fn abandoned_store_assigns_nothing_until_it_is_adopted() {
        let mut state = recovering();
        recover(&mut state, &[]).unwrap();
        let abandon =
            Command::AbandonStore { lineage: state.store.lineage.clone(), reason: "it is a clone".to_owned() };
        apply(&mut state, abandon.clone()).unwrap();
        assert!(matches!(assign(&mut state, "b"), Err(Rejection::StoreAbandoned(_))));
        apply(&mut state, Command::AdoptStore).unwrap();
        assert_eq!(
            apply(&mut state, abandon),
            Err(Rejection::StoreChanged),
            "a late verdict must not undo the adoption"
        );
        assign(&mut state, "b").unwrap();
    }
}

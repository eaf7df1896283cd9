//! Splits a module or a shard. A split is a move that stays on its node, and ends in several assignments.
//!
//! ```text
//!    ┌──────── AbortMove, or a take-over ────────┐
//!    ▼                                           │
//! settled ─ Command::Split ─▶ the owner seals it, and divides its state ─ AssignmentChange::Split ─▶ shards, epoch + 1
//! ```
//!
//! **Invariant:** a shard enters the log only after its owner has all of its state, and has closed the parent's gate.

use outpost_proto::{id::ModuleName, shard::abbreviate};
use serde::{Deserialize, Serialize};

use super::{Node, Proposal, Rejection, State, event_draft::EventDraft};
use crate::{Assignment, Hosting, Move, MoveCause, Sharding, StateClass, Version};

/// The request to split a module or a shard.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Split {
    pub module: ModuleName,
    /// The version of the assignment; 0 for a module that nobody has hosted yet.
    pub expect: Version,
    /// The number of new shards.
    pub count: u16,
}

impl State {
    /// Returns the split of a module that begins sharded: nobody has hosted it yet, and all programs agree on its keys.
    pub fn first_split(&self) -> Option<Split> {
        self.programs().flat_map(|program| program.iter()).find_map(|(module, declared)| {
            let count = declared.sharding.as_ref()?.count;
            let is_new = !self.assignments.contains_key(module) && self.shards.may_split(module, count).is_ok();
            (is_new && self.agreed_sharding(module).is_ok()).then(|| Split { module: module.clone(), expect: 0, count })
        })
    }

    /// Returns the sharding of a module, or of a shard's module.
    ///
    /// # Errors
    /// The programs of the nodes do not agree on the keys. The text is for people.
    pub fn agreed_sharding(&self, module: &ModuleName) -> Result<&Sharding, String> {
        let mut agreed = None;
        for (node, record) in self.nodes.iter().filter(|(_, record)| !record.left) {
            let Some(declared) = record.modules.get(module.module()) else { continue };
            let Some(sharding) = &declared.sharding else {
                return Err(format!("the program on {node} does not register it with `.sharded(..)`"));
            };
            let (first, known) = *agreed.get_or_insert((node, sharding));
            // Since the first split, the log has admitted only nodes that send each key to its shard.
            if !module.is_shard() && !known.keys.route_alike(&sharding.keys) {
                return Err(format!("{node} and {first} have other keys or methods; finish the rollout first"));
            }
        }
        agreed.map(|(_, sharding)| sharding).ok_or_else(|| "no node's program has it".to_owned())
    }

    pub(super) fn begin_split(&mut self, proposal: &Proposal, split: &Split) -> Result<EventDraft, Rejection> {
        let &Split { ref module, expect, count } = split;
        let refuse = |problem: &str| Rejection::Phase { module: module.clone(), problem: problem.to_owned() };
        self.shards.may_split(module, count).map_err(|problem| refuse(&problem))?;
        self.is_at(module, expect)?;
        let keys = self.agreed_sharding(module).map_err(|problem| refuse(&problem))?.keys.clone();
        let class = self.class(module);
        let event = match self.assignments.get_mut(module) {
            None => EventDraft::new("split", format!("{module} has {} shards", self.shards.split(module, count).len())),
            Some(_) if class == StateClass::Fixed => {
                return Err(refuse(
                    "its state can't be copied; give its factory a `State`, or register it `.stateless()`",
                ));
            }
            Some(Assignment {
                hosting: Hosting::Exclusive { owner, active: true, moving: moving @ None, from: None, .. },
                version,
                ..
            }) => {
                *version = self.index;
                *moving = Some(Move {
                    id: self.index,
                    to: owner.clone(),
                    cause: MoveCause::Operator,
                    at: proposal.at,
                    by: proposal.by.clone(),
                    split: Some(count),
                });
                EventDraft::new("split-started", format!("{} splits {module} into {count} shards", owner.node))
                    .on(&owner.node)
            }
            Some(_) => return Err(refuse("it is starting or moving; try again")),
        };
        if !module.is_shard() {
            self.shards.keys.insert(module.clone(), keys);
        }
        Ok(event)
    }

    pub(super) fn end_split(&mut self, module: &ModuleName, parent: Assignment) -> Result<EventDraft, Rejection> {
        let epoch = self.next_epoch(&parent);
        let Hosting::Exclusive { owner, since, moving: Some(Move { split: Some(count), .. }), .. } = parent.hosting
        else {
            return Err(Rejection::Phase { module: module.clone(), problem: "no split is under way".to_owned() });
        };
        let shards = self.shards.split(module, count);
        let text = format!("{module} is now {}", abbreviate(shards.iter().map(ModuleName::as_str)));
        let event = EventDraft::new("split", text).on(&owner.node);
        let hosting = Hosting::assigned(owner, since);
        let assignment = Assignment { version: self.index, epoch, hosting, chosen: false, ..parent };
        self.assignments.remove(module);
        self.assignments.extend(shards.into_iter().map(|shard| (shard, assignment.clone())));
        Ok(event)
    }

    /// Checks that a node would send each key to the shard that has it.
    pub(super) fn admit_keys(&self, record: &Node) -> Result<(), Rejection> {
        for module in self.shards.keys.keys() {
            let splits = self.assignments.get(module).and_then(Assignment::moving).is_some_and(|it| it.split.is_some());
            if let Some(declared) =
                record.modules.get(module).filter(|_| splits || self.shards.is_split(module.as_str()))
                && let Some(problem) = self.shards.conflict(module, declared.sharding.as_ref())
            {
                return Err(Rejection::OtherKey { module: module.clone(), problem });
            }
        }
        Ok(())
    }

    /// Records the keys of the methods that a node brings.
    pub(super) fn learn_keys(&mut self, record: &Node) {
        for (module, keys) in &mut self.shards.keys {
            let sharding = record.modules.get(module).and_then(|declared| declared.sharding.clone());
            keys.0.extend(sharding.into_iter().flat_map(|sharding| sharding.keys.0));
        }
    }
}

//! Applies module and shard splits.
//!
//! A split is modeled as a move whose target is the current owner. Unlike a regular move, it produces multiple
//! assignments.
//!
//! ```text
//!    ┌──────── AbortMove, or a failover ─────────┐
//!    ▼                                           │
//! settled ─ Command::Split ─▶ owner seals and partitions the state ─ AssignmentChange::Split ─▶ shards, epoch + 1
//! ```
//!
//! Splits are irreversible, so a running module is only ever split by an operator and never by a rollout, which might
//! be rolled back.
//!
//! **Invariant:** a shard is added to the log only after its owner has the shard's complete state and has closed the
//! parent's gate.

use outpost_proto::{id::ModuleName, shard::abbreviate};
use serde::{Deserialize, Serialize};

use super::{Node, Proposal, Rejection, State, event_draft::EventDraft};
use crate::{Assignment, AssignmentVersion, Hosting, Move, MoveCause, Sharding, StateClass, StateLocation};

/// A request to split a module or shard.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Split {
    pub module: ModuleName,
    /// Expected version of the assignment, or 0 if the module has never been placed.
    pub expect: AssignmentVersion,
    /// Number of shards to create.
    pub count: u16,
}

fn invalid(module: &ModuleName, problem: &str) -> Rejection {
    Rejection::InvalidChange { module: module.clone(), problem: problem.to_owned() }
}

impl State {
    /// Returns the initial split for a sharded module that has never been placed, once all programs agree on its shard
    /// keys.
    pub fn first_split(&self) -> Option<Split> {
        self.programs().flat_map(|program| program.iter()).find_map(|(module, declared)| {
            let count = declared.sharding.as_ref()?.count;
            let is_new = !self.assignments.contains_key(module) && self.shards.check_split(module, count).is_ok();
            (is_new && self.agreed_sharding(module).is_ok()).then(|| Split { module: module.clone(), expect: 0, count })
        })
    }

    /// Returns a module's sharding configuration. A shard name resolves to its module.
    ///
    /// # Errors
    /// Returns a human-readable error if the nodes' programs disagree on the shard keys.
    pub fn agreed_sharding(&self, module: &ModuleName) -> Result<&Sharding, String> {
        let mut agreed = None;
        for (node, record) in self.nodes.iter().filter(|(_, record)| !record.left) {
            let Some(declared) = record.modules.get(module.module()) else { continue };
            let Some(sharding) = &declared.sharding else {
                return Err(format!("the program on {node} does not register the module with `.sharded(..)`"));
            };
            let (first, known) = *agreed.get_or_insert((node, sharding));
            // Shards don't need this check, because nodes with conflicting keys have been rejected since the first
            // split.
            if !module.is_shard() && !known.keys.routes_identically(&sharding.keys) {
                return Err(format!(
                    "{node} and {first} have different shard keys or methods; finish the rollout first"
                ));
            }
        }
        agreed.map(|(_, sharding)| sharding).ok_or_else(|| "the module is not registered on any node".to_owned())
    }

    pub(super) fn start_split(&mut self, proposal: &Proposal, split: &Split) -> Result<EventDraft, Rejection> {
        let &Split { ref module, expect, count } = split;
        let reject = |problem: &str| invalid(module, problem);
        self.shards.check_split(module, count).map_err(|problem| reject(&problem))?;
        self.check_version(module, expect)?;
        let keys = self.agreed_sharding(module).map_err(|problem| reject(&problem))?.keys.clone();
        let class = self.class(module);
        let event = match self.assignments.get_mut(module) {
            // A module that has never been placed has no state to partition, so the split takes effect immediately.
            None => {
                self.last_split = self.index;
                let shards = self.shards.split(module, count);
                EventDraft::new("split", format!("created {module} with {} shards", shards.len()))
            }
            Some(_) if class == StateClass::Fixed => {
                return Err(reject(
                    "the module's state cannot be transferred; add a `State` parameter to its factory, or register it \
                     with `.stateless()`",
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
                    author: proposal.author.clone(),
                    split: Some(count),
                });
                EventDraft::new("split-started", format!("splitting {module} into {count} shards on {}", owner.node))
                    .on(&owner.node)
            }
            Some(_) => return Err(reject("the module is starting or moving; try again later")),
        };
        if !module.is_shard() {
            self.shards.keys.insert(module.clone(), keys);
        }
        Ok(event)
    }

    pub(super) fn complete_split(&mut self, module: &ModuleName, parent: Assignment) -> Result<EventDraft, Rejection> {
        let Some(count) = parent.moving().and_then(|moving| moving.split) else {
            return Err(invalid(module, "no split is in progress"));
        };
        self.replace_with_shards(module, count, parent)
    }

    pub(super) fn repeat_split(
        &mut self,
        proposal: &Proposal,
        module: &ModuleName,
        count: u16,
    ) -> Result<EventDraft, Rejection> {
        let Some(mut parent) = self.assignments.get(module).cloned() else {
            return self.start_split(proposal, &Split { module: module.clone(), expect: 0, count });
        };
        self.shards.check_split(module, count).map_err(|problem| invalid(module, &problem))?;
        let keys = self.agreed_sharding(module).map_err(|problem| invalid(module, &problem))?.keys.clone();
        if parent.state_location == Some(StateLocation::Memory) {
            let text = "in-memory state was lost, because the database has lost the module's last split".to_owned();
            parent.lost = Some(self.loss(proposal, text));
        }
        let event = self.replace_with_shards(module, count, parent)?;
        if !module.is_shard() {
            self.shards.keys.insert(module.clone(), keys);
        }
        Ok(event)
    }

    /// Gives the shards of `module` to its owner.
    fn replace_with_shards(
        &mut self,
        module: &ModuleName,
        count: u16,
        parent: Assignment,
    ) -> Result<EventDraft, Rejection> {
        let epoch = self.next_epoch(&parent);
        let Hosting::Exclusive { owner, since, from: None, .. } = parent.hosting else {
            return Err(invalid(module, "the module does not have a single owner"));
        };
        self.last_split = self.index;
        let shards = self.shards.split(module, count);
        let text = format!("split {module} into {}", abbreviate(shards.iter().map(ModuleName::as_str)));
        let event = EventDraft::new("split", text).on(&owner.node);
        // The shards inherit the parent's `since`, which allows the owner to use the state that it has partitioned.
        let hosting = Hosting::assigned(owner, since);
        let assignment = Assignment { version: self.index, epoch, hosting, chosen: false, ..parent };
        self.assignments.remove(module);
        self.assignments.extend(shards.into_iter().map(|shard| (shard, assignment.clone())));
        Ok(event)
    }

    /// Checks that a registering node would route every key to the shard that owns it.
    pub(super) fn check_shard_keys(&self, record: &Node) -> Result<(), Rejection> {
        for module in self.shards.keys.keys() {
            let splits = self.assignments.get(module).and_then(Assignment::moving).is_some_and(|it| it.split.is_some());
            if (splits || self.shards.is_split(module.as_str()))
                && let Some(declared) = record.modules.get(module)
                && let Some(problem) = self.shards.conflict(module, declared.sharding.as_ref())
            {
                return Err(Rejection::ShardKeyMismatch { module: module.clone(), problem });
            }
        }
        Ok(())
    }

    /// Records the shard keys of any methods that a registering node adds.
    pub(super) fn record_shard_keys(&mut self, record: &Node) {
        for (module, keys) in &mut self.shards.keys {
            let sharding = record.modules.get(module).and_then(|declared| declared.sharding.clone());
            keys.0.extend(sharding.into_iter().flat_map(|sharding| sharding.keys.0));
        }
    }
}

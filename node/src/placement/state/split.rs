//! Splits a module or a shard. A split is a move that stays on its node, and ends in several assignments.
//!
//! ```text
//!    ┌──────── AbortMove, or a take-over ────────┐
//!    ▼                                           │
//! settled ─ Command::Split ─▶ the owner seals it, and divides its state ─ AssignmentChange::Split ─▶ shards, epoch + 1
//! ```
//!
//! **Invariant:** a shard enters the log only after its owner has all of its state, and has closed the parent's gate.

use std::sync::Arc;

use outpost_proto::{
    id::{Incarnation, ModuleName, NodeId},
    shard::abbreviate,
};
use serde::{Deserialize, Serialize};

use super::{CommandRejected, Node, Proposal, State, Told, ToldOfPart};
use crate::placement::{Assignment, Hosting, Move, MoveCause, Sharding, StateClass, Version};

/// The request to split a module or a shard.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Split {
    pub(crate) module: ModuleName,
    /// The version of the assignment; 0 for a module that nobody has hosted yet.
    pub(crate) expect: Version,
    pub(crate) into: Sharding,
    /// The processes that the proposer has checked: they read shards, and agree on the keys.
    pub(crate) checked: Vec<Incarnation>,
}

impl State {
    /// Returns the split of a module that begins sharded: nobody has hosted it yet, all programs agree on its keys, and
    /// each node `reads` shards.
    pub(crate) fn first_split(&self, reads: impl Fn(&NodeId, &Node) -> bool) -> Option<Split> {
        let nodes = || self.nodes.iter().filter(|(_, record)| !record.left);
        self.programs().flat_map(|program| program.iter()).find_map(|(module, declared)| {
            let into = declared.sharding.as_ref()?;
            let agrees = |record: &Node| {
                record
                    .modules
                    .get(module)
                    .is_none_or(|other| other.sharding.as_ref().is_some_and(|it| it.keys == into.keys))
            };
            let is_new = !self.assignments.contains_key(module) && self.shards.may_split(module, into.count).is_ok();
            (is_new && nodes().all(|(node, record)| reads(node, record) && agrees(record))).then(|| Split {
                module: module.clone(),
                expect: 0,
                into: into.clone(),
                checked: self.incarnations().collect(),
            })
        })
    }

    pub(super) fn begin_split(
        &mut self,
        index: u64,
        proposal: &Proposal,
        split: &Split,
    ) -> Result<Told, CommandRejected> {
        let Split { module, expect, into, checked } = split;
        let refuse = |problem: &str| CommandRejected::Phase { module: module.clone(), problem: problem.to_owned() };
        self.shards.may_split(module, into.count).map_err(|problem| refuse(&problem))?;
        self.is_at(module, *expect)?;
        if !self.incarnations().all(|process| checked.contains(&process)) {
            return Err(refuse("a node has joined meanwhile; try again"));
        }
        let class = self.class(module);
        let (kind, node, text) = match self.assignments.get_mut(module) {
            None => ("split", None, format!("{module} has {} shards", self.shards.split(module, into.count).len())),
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
                let (at, by, split) = (proposal.at, proposal.by.clone(), Some(into.count));
                (*version, *moving) =
                    (index, Some(Move { id: index, to: owner.clone(), cause: MoveCause::Operator, at, by, split }));
                let text = format!("{} splits {module} into {} shards", owner.node, into.count);
                ("split-begun", Some(owner.node.clone()), text)
            }
            Some(_) => return Err(refuse("it is starting or moving; try again")),
        };
        if !module.is_shard() {
            self.shards.keys.insert(module.clone(), into.keys.clone());
            // An earlier version may have stored these records, without their sharding.
            for declared in self.nodes.values_mut().filter_map(|it| Arc::make_mut(&mut it.modules).get_mut(module)) {
                declared.sharding = Some(into.clone());
            }
            self.share_programs();
        }
        Ok((kind, Some(module.clone()), node, text))
    }

    pub(super) fn end_split(
        &mut self,
        index: u64,
        module: &ModuleName,
        parent: Assignment,
    ) -> Result<ToldOfPart, String> {
        let Hosting::Exclusive { owner, since, moving: Some(Move { split: Some(count), .. }), .. } = parent.hosting
        else {
            return Err("no split is under way".to_owned());
        };
        let (node, epoch) = (owner.node.clone(), parent.epoch.max(self.epochs_above).next());
        let hosting = Hosting::Exclusive { owner, since, active: false, moving: None, from: None };
        let assignment = Assignment { version: index, epoch, hosting, chosen: false, ..parent };
        let shards = self.shards.split(module, count);
        let text = format!("{module} is now {}", abbreviate(shards.iter().map(ModuleName::as_str)));
        self.assignments.remove(module);
        self.assignments.extend(shards.into_iter().map(|shard| (shard, assignment.clone())));
        Ok(("split", Some(node), text))
    }

    /// Checks that a node would send each key to the shard that has it.
    pub(super) fn admit_keys(&self, record: &Node) -> Result<(), CommandRejected> {
        for module in self.shards.keys.keys() {
            if !record.reads_shards {
                // An earlier version can read this refusal.
                let problem =
                    "the cluster has shards, and this node's version of Outpost is too old for them".to_owned();
                return Err(CommandRejected::Phase { module: module.clone(), problem });
            }
            let splits = self.assignments.get(module).and_then(Assignment::moving).is_some_and(|it| it.split.is_some());
            if let Some(declared) =
                record.modules.get(module).filter(|_| splits || self.shards.is_split(module.as_str()))
                && let Some(problem) = self.shards.conflict(module, declared.sharding.as_ref())
            {
                return Err(CommandRejected::OtherKey { module: module.clone(), problem });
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

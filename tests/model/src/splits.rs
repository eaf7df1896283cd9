//! Models the split of a module or a shard into two shards, with one key each.
//!
//! A shard follows [`protocol`](crate::protocol) both before and after a split, so this model only needs one owner and
//! treats a failover as a single step. The owner's view of the log may be stale, and its proposals may be delayed or
//! lost.

use std::collections::BTreeSet;

use crate::{
    check::Model,
    rule::{Rule, Rules},
    world::Broken,
};

const CALLS: u8 = 3;
const SPLITS: u8 = 3;
const CRASH: &str = "the owner crashes and the module fails over";

/// The split model, with its enabled rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Splits(pub Rules);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Phase {
    #[default]
    Whole,
    Splitting,
    Shards,
}

/// An assignment version. A split is identified by the version at which it started.
type Version = u8;
/// Number of calls that have taken effect, per key.
type Counts = [u8; 2];

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Owner {
    knows: (Version, Phase),
    /// The split for which the gate is closed.
    sealed: Option<Version>,
    /// Most recent split that timed out.
    given_up: Option<Version>,
    inside: Counts,
    /// State currently served by the parent or its shards.
    state: Counts,
    heirs: Option<(Version, Counts)>,
    serves_shards: bool,
}

/// A state of the model.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct World {
    log: (Version, Phase),
    owner: Owner,
    /// Splits whose completion has been proposed.
    proposals: BTreeSet<Version>,
    responded: Counts,
    calls: u8,
    splits: u8,
    has_crashed: bool,
}

impl Model for Splits {
    type World = World;
    type Step = &'static str;

    fn initial(&self) -> World {
        World::default()
    }

    fn steps(&self, world: &World) -> Vec<(&'static str, World)> {
        let mut steps = Vec::new();
        let mut step = crate::check::adding(&mut steps, world);
        let without = |rule| !self.0.has(rule);
        let owner = &world.owner;
        let (version, phase) = world.log;

        step("an operator requests a split", phase == Phase::Whole && world.splits < SPLITS, &|it| {
            it.log = (version + 1, Phase::Splitting);
            it.splits += 1;
        });
        step("the log aborts the split", phase == Phase::Splitting, &|it| it.log = (version + 1, Phase::Whole));
        for proposal in &world.proposals {
            step("a proposal arrives", true, &|it| {
                it.proposals.remove(proposal);
                if phase == Phase::Splitting && (*proposal == version || without(Rule::CasOnVersion)) {
                    it.log = (version + 1, Phase::Shards);
                }
            });
        }
        step(CRASH, !world.has_crashed, &|it| {
            let serves_shards = phase == Phase::Shards;
            it.log = (version + 1, if serves_shards { phase } else { Phase::Whole });
            it.owner = Owner { knows: it.log, serves_shards, ..Owner::default() };
            it.responded = Counts::default();
            it.has_crashed = true;
        });

        for key in 0..2 {
            step("a call enters", owner.sealed.is_none() && world.calls < CALLS, &|it| {
                it.owner.inside[key] += 1;
                it.calls += 1;
            });
            step("a call responds", owner.inside[key] > 0, &|it| {
                it.owner.inside[key] -= 1;
                it.owner.state[key] += 1;
                it.responded[key] += 1;
            });
        }

        step("the owner applies the log", owner.knows != world.log, &|it| it.owner.knows = it.log);
        match owner.knows {
            (split, Phase::Splitting) if owner.given_up != Some(split) => {
                let is_sealed = owner.sealed == Some(split);
                let is_empty = owner.inside == [0, 0] || without(Rule::DrainBeforeDividing);
                let is_divided = owner.heirs.is_some_and(|(by, _)| by == split || without(Rule::HeirsOfThisSplit));
                step("the owner closes the gate", !is_sealed, &|it| it.owner.sealed = Some(split));
                step("the owner partitions the state", is_sealed && is_empty && !is_divided, &|it| {
                    it.owner.heirs = Some((split, owner.state));
                });
                step("the owner proposes the shards", is_sealed && is_divided, &|it| it.proposals.extend([split]));
                step("the owner times out", !is_divided || without(Rule::SealedUntilDecided), &|it| {
                    it.owner.sealed = None;
                    it.owner.given_up = Some(split);
                });
            }
            (_, Phase::Shards) => step("the owner opens the shards", !owner.serves_shards, &|it| {
                let (_, state) = owner.heirs.unwrap_or_default();
                it.owner = Owner { knows: owner.knows, state, serves_shards: true, ..Owner::default() };
            }),
            _ => step("the owner opens the gate", owner.sealed.is_some(), &|it| it.owner.sealed = None),
        }
        drop(step);
        steps
    }

    fn canonical(&self, world: World) -> World {
        world
    }

    fn is_fault(step: &&'static str) -> bool {
        *step == CRASH
    }

    fn broken(World { log, owner, responded, .. }: &World) -> Option<Broken> {
        // Once the shards are in the log, they can be assigned to any node.
        let parent_serves = log.1 == Phase::Shards && !owner.serves_shards && owner.sealed.is_none();
        parent_serves
            .then_some(Broken::TwoServe)
            .or((owner.state != *responded).then_some(Broken::AcknowledgedCallLost))
    }

    fn is_healthy(&self, World { log, owner, .. }: &World) -> bool {
        log.1 != Phase::Splitting && owner.knows == *log && owner.sealed.is_none()
    }

    fn describe(World { log, owner, proposals, responded, .. }: &World) -> Vec<String> {
        vec![
            format!("log {log:?}, proposals {proposals:?}"),
            format!("{owner:?}"),
            format!("acknowledged {responded:?}"),
        ]
    }
}

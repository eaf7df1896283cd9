//! Plans the next changes of the placement. Pure: the same facts give the same plan.
//!
//! ```text
//! facts ─▶ survey: the rules that hold, who may host what ─▶ targets: where each module belongs ─▶ steps: the next change
//!            (survey.rs)                                       (exclusive, replicated, sharded)      of an assignment (step.rs)
//!                                                                     └─▶ balance.rs: moves that only even out the load
//! ```
//! The targets leave modules where they are whenever the rules allow it. So a plan is empty once an earlier plan was
//! carried out. The steps lead to the targets, with one change of an assignment at a time. Each change names the version of
//! its assignment. So a plan from outdated facts changes nothing.
//!
//! **Invariant:** a module whose state can't move leaves only a node that loses the state anyway. No module is assigned to
//! a second owner before the lease of the first owner has ended.

mod balance;
mod exclusive;
mod explain;
#[cfg(test)]
mod kind_tests;
#[cfg(test)]
mod properties;
mod replicated;
#[cfg(test)]
mod shard_tests;
mod sharded;
mod step;
mod survey;
mod targets;
#[cfg(test)]
mod tests;
#[cfg(any(test, feature = "testing"))]
pub mod world;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    iter::Sum,
};

use outpost_proto::id::{Incarnation, ModuleName, NodeId, Timestamp};

use super::{
    assignment::{Assignment, AssignmentChange, Version},
    shards::Shards,
    spec::Spec,
    state::{Declarations, ModuleDeclaration, State},
};
pub use explain::{Explanation, explain};
use survey::Survey;
pub(crate) use survey::satisfies;
pub use survey::{Obstacle, missing_label};
use targets::Targets;

/// The facts that the scheduler decides from.
#[derive(Debug, Clone)]
pub struct Facts<'a> {
    pub spec: &'a Spec,
    /// The time, used only for pins that expire.
    pub now: Timestamp,
    /// Every node that has joined and was not forgotten.
    pub nodes: BTreeMap<NodeId, NodeFacts>,
    pub declared: BTreeMap<ModuleName, ModuleDeclaration>,
    pub assignments: &'a BTreeMap<ModuleName, Assignment>,
    pub shards: &'a Shards,
    pub loads: BTreeMap<ModuleName, ShardLoad>,
    /// Incarnations that no longer serve anything and never will: their lease has ended for good, or they have left.
    /// Incarnations of forgotten nodes may be missing here.
    pub ended: BTreeSet<Incarnation>,
    /// The index up to which every incarnation that may still serve something has applied the log.
    pub applied_by_all: u64,
    pub limits: Limits,
    pub reports: Reports,
}

/// The facts that only external modules and pools depend on.
#[derive(Debug, Clone, Default)]
pub struct Reports {
    /// The reasons why a module can't move to its address yet.
    pub unreached: BTreeMap<ModuleName, Vec<String>>,
    /// The number of hosts that each pool wants.
    pub wanted: BTreeMap<ModuleName, u16>,
    /// The hosts of each pool on which a call runs.
    pub busy: BTreeMap<ModuleName, BTreeSet<NodeId>>,
    /// The index up to which every node whose lease has not ended has applied the log.
    pub applied_by_leased: u64,
}

impl Reports {
    fn is_busy(&self, module: &ModuleName, node: &NodeId) -> bool {
        self.busy.get(module).is_some_and(|hosts| hosts.contains(node))
    }
}

/// The measured load of a shard.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ShardLoad {
    /// The calls in a second.
    pub calls: u32,
    pub kibibytes: u32,
}

impl Sum for ShardLoad {
    fn sum<I: Iterator<Item = Self>>(loads: I) -> Self {
        loads.fold(Self::default(), |a, b| Self {
            calls: a.calls.saturating_add(b.calls),
            kibibytes: a.kibibytes.saturating_add(b.kibibytes),
        })
    }
}

/// A load is written in brackets after a space. No load is no text.
impl fmt::Display for ShardLoad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::default() {
            return Ok(());
        }
        write!(f, " ({} calls/s, {})", self.calls, bytesize::ByteSize::kib(self.kibibytes.into()).display().iec())
    }
}

/// The facts about a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeFacts {
    /// The generation of the incarnation that is in force.
    pub generation: u64,
    pub labels: BTreeMap<String, String>,
    pub cordoned: bool,
    pub standing: Standing,
    /// Whether modules whose state can't move have to leave, too: the node is about to end, or an operator has asked for
    /// it.
    pub lets_go: bool,
    /// The modules of the node's program.
    pub modules: Declarations,
    /// Modules that the node reports as served.
    pub serves: BTreeSet<ModuleName>,
    /// Modules whose factory failed on the node lately, with the reason. The node serves none of them for now.
    pub failed: BTreeMap<ModuleName, String>,
    /// Modules whose factory failed or hung the last time that the node ran it, for any shard.
    pub cannot_start: BTreeSet<ModuleName>,
    /// Modules that have failed or stalled on the node lately, with the reason. They belong elsewhere, if they can go.
    pub avoids: BTreeMap<ModuleName, String>,
    /// Modules whose version on the node does not fit earlier ones, with the reason. The node keeps those that it hosts.
    pub unfit: BTreeMap<ModuleName, String>,
    /// The modules that may begin empty on the node, although the store has their state.
    pub leaving_store: BTreeSet<ModuleName>,
    /// Whether the node has yet to try the states of other programs. They belong elsewhere, if they can go.
    pub is_on_trial: bool,
    /// Whether the node runs the version of the program that came last. While some node does not, no module moves for
    /// balance: a rollout causes enough moves.
    pub newest: bool,
    /// The first generation whose checkpoints are on the node's disk, and nowhere else. `None` if the node keeps none there,
    /// or if an operator has given them up.
    pub checkpoints_since: Option<u64>,
    /// The reason why the node may host no module whose state is in the cluster's store.
    pub store_problem: Option<String>,
    /// Whether the node was seen to run or to crash. After a stop of all nodes, those that start late are not known yet.
    pub is_known: bool,
}

/// The condition of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The node hosts modules, and may get more.
    Ready,
    /// The node hosts modules, and gives them away.
    Draining,
    /// The node does not answer, or is not ready yet. `Facts::ended` tells whether it may still serve.
    Silent,
    /// The node has left, and hosts nothing.
    Left,
}

impl Standing {
    fn is_up(self) -> bool {
        matches!(self, Self::Ready | Self::Draining)
    }

    /// Returns why a node in this condition gets no module.
    pub(crate) fn obstacle(self) -> Option<Obstacle<'static>> {
        match self {
            Self::Ready => None,
            Self::Draining => Some(Obstacle::Draining),
            Self::Silent => Some(Obstacle::Silent),
            Self::Left => Some(Obstacle::Left),
        }
    }
}

/// The facts about a node that are not in the log. They come from gossip, and from the node's lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeReport {
    pub standing: Standing,
    /// Whether the node was asked to end.
    pub ends: bool,
    /// Whether gossip knows this process of the node, alive or dead.
    pub is_known: bool,
    pub serves: BTreeSet<ModuleName>,
    pub failed: BTreeMap<ModuleName, String>,
    pub cannot_start: BTreeSet<ModuleName>,
    pub avoids: BTreeMap<ModuleName, String>,
    pub unfit: BTreeMap<ModuleName, String>,
}

/// The limits of the scheduler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The number of moves under way, for whatever reason, at which no module begins to move for balance. Shards
    /// are small, so only `max_concurrent_moves` bounds them; 0 keeps them in place too.
    pub max_rebalance_moves: usize,
    /// The number of moves under way, for whatever reason, at which no further move begins at all.
    pub max_concurrent_moves: usize,
}

/// The changes to make, and the rules that can't be met.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The changes, at most one for each module, in the order of the modules' names. Those of shards follow.
    pub changes: Vec<PlanStep>,
    /// Modules that nobody hosts or will host, or that have fewer hosts than asked for.
    pub unplaced: Vec<Shortfall>,
    /// Modules that are hosted, but not as their rules want it.
    pub misplaced: Vec<Shortfall>,
}

/// A change to propose.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanStep {
    pub module: ModuleName,
    /// The version of the assignment that the change is for; 0 if there is none.
    pub expect: Version,
    pub change: AssignmentChange,
    /// The reason, for people.
    pub reason: String,
}

/// A module whose rules are not met.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortfall {
    pub module: ModuleName,
    /// The reasons, for people.
    pub reasons: Vec<String>,
}

impl<'a> Facts<'a> {
    /// Combines the log's state with the observations. A node without an observation counts as silent.
    pub fn new(
        state: &'a State,
        spec: &'a Spec,
        now: Timestamp,
        observed: &BTreeMap<NodeId, NodeReport>,
        mut ended: BTreeSet<Incarnation>,
        applied_by_all: u64,
        mut limits: Limits,
    ) -> Self {
        let mut nodes = BTreeMap::new();
        for (node, record) in &*state.nodes {
            let seen = observed.get(node);
            let standing = match seen {
                _ if record.left => Standing::Left,
                Some(seen) if record.draining && seen.standing == Standing::Ready => Standing::Draining,
                Some(seen) => seen.standing,
                None => Standing::Silent,
            };
            if standing == Standing::Left {
                ended.insert(Incarnation { node: node.clone(), generation: record.generation });
            }
            let facts = NodeFacts {
                generation: record.generation,
                labels: record.labels.clone(),
                cordoned: record.cordoned,
                standing,
                lets_go: record.lets_go || seen.is_some_and(|seen| seen.ends),
                modules: record.modules.clone(),
                serves: seen.map(|seen| seen.serves.clone()).unwrap_or_default(),
                failed: seen.map(|seen| seen.failed.clone()).unwrap_or_default(),
                cannot_start: seen.map(|seen| seen.cannot_start.clone()).unwrap_or_default(),
                avoids: seen.map(|seen| seen.avoids.clone()).unwrap_or_default(),
                unfit: seen.map(|seen| seen.unfit.clone()).unwrap_or_default(),
                leaving_store: state.leaving_store.clone(),
                is_on_trial: record.is_on_trial,
                newest: true,
                checkpoints_since: (record.keeps_checkpoints && !record.lets_go).then_some(record.marker_since),
                store_problem: state.store_problem(record),
                is_known: seen.is_some_and(|seen| seen.is_known),
            };
            nodes.insert(node.clone(), facts);
        }
        let versions = nodes.iter().filter(|(_, facts)| facts.standing.is_up()).map(|(node, _)| &state.nodes[node]);
        let newest = versions.max_by_key(|record| record.version_since).map(|record| &record.version);
        for (node, facts) in &mut nodes {
            facts.newest = newest.is_none_or(|newest| state.nodes[node].version == *newest);
            if facts.standing.is_up() && !facts.newest {
                limits.max_rebalance_moves = 0;
            }
        }
        let declared =
            state.declared().into_iter().map(|(module, declared)| (module.clone(), declared.clone())).collect();
        Self {
            spec,
            now,
            nodes,
            declared,
            assignments: &state.assignments,
            shards: &state.shards,
            loads: BTreeMap::new(),
            ended,
            applied_by_all,
            limits,
            reports: Reports::default(),
        }
    }

    /// Returns whether an incarnation no longer serves anything, and never will.
    fn has_ended(&self, incarnation: &Incarnation) -> bool {
        self.ended.contains(incarnation) || !self.nodes.contains_key(&incarnation.node)
    }

    /// Returns whether an incarnation is the one in force, and runs.
    fn runs(&self, incarnation: &Incarnation) -> bool {
        self.nodes
            .get(&incarnation.node)
            .is_some_and(|node| node.generation == incarnation.generation && node.standing.is_up())
    }

    /// Returns whether another node may take over from an incarnation: it does not run, and its lease has ended.
    fn is_gone(&self, incarnation: &Incarnation) -> bool {
        self.has_ended(incarnation) && !self.runs(incarnation)
    }

    /// Returns the number of moves that are under way.
    fn moves(&self) -> usize {
        self.assignments.values().filter_map(Assignment::movement).count()
    }

    /// Returns a change for the present version of a module's assignment.
    fn step(&self, module: &ModuleName, change: AssignmentChange, reason: String) -> PlanStep {
        let expect = self.assignments.get(module).map_or(0, |assignment| assignment.version);
        PlanStep { module: module.clone(), expect, change, reason }
    }

    fn incarnation(&self, node: &NodeId) -> Option<Incarnation> {
        self.nodes.get(node).map(|facts| Incarnation { node: node.clone(), generation: facts.generation })
    }
}

/// Returns a node where a module, or each of its shards, would belong if `host` had crashed.
pub fn successors(mut facts: Facts<'_>, host: &Incarnation, module: &ModuleName) -> BTreeMap<ModuleName, Incarnation> {
    facts.nodes.entry(host.node.clone()).and_modify(|node| node.standing = Standing::Left);
    facts.ended.insert(host.clone());
    let survey = Survey::of(&facts);
    let targets = Targets::find(&survey);
    let successor = |name: &ModuleName| {
        let mut nodes = targets.of(name).filter(|_| !targets.is_homeless(name));
        Some((name.clone(), nodes.find_map(|node| facts.incarnation(node).filter(|it| facts.runs(it)))?))
    };
    facts.assignments.keys().filter(|name| name.module() == module.as_str()).filter_map(successor).collect()
}

/// Returns the changes that should be made next.
pub fn plan(facts: &Facts<'_>) -> Plan {
    let survey = Survey::of(facts);
    let targets = Targets::find(&survey);
    let mut plan = step::steps(&survey, &targets);
    balance::balance(&survey, &targets, &mut plan);
    // Whole modules do not wait for hundreds of shards.
    plan.changes.sort_by_cached_key(|planned| {
        (planned.module.is_shard(), facts.shards.range(&planned.module), planned.module.clone())
    });
    let mut left = facts.limits.max_concurrent_moves.saturating_sub(facts.moves());
    plan.changes.retain(|planned| match planned.change {
        AssignmentChange::BeginMove { .. } => {
            let begins = left > 0;
            left = left.saturating_sub(1);
            begins
        }
        _ => true,
    });
    if facts.limits.max_rebalance_moves > 0 {
        sharded::balance(&survey, &targets, left, &mut plan);
    }
    plan.unplaced.sort_by(|a, b| a.module.cmp(&b.module));
    plan.misplaced.sort_by(|a, b| a.module.cmp(&b.module));
    plan
}

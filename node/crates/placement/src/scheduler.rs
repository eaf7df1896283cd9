//! The placement scheduler.
//!
//! The scheduler is a pure function that computes the next set of assignment changes. The same input always produces
//! the same plan.
//!
//! ```text
//! input ─▶ context: effective rules, eligible nodes ─▶ targets: desired hosts of each module ─▶ steps: next change to
//!            (context.rs)                                (exclusive, replicated, sharded)       each assignment (step.rs)
//!                                                                      └─▶ balance.rs: rebalancing moves
//! ```
//!
//! Modules stay on their current hosts whenever the rules allow it, so the plan becomes empty once the cluster has
//! converged. Each plan moves an assignment at most one step toward its target. Every change carries the assignment
//! version that it was computed from, which means that a plan based on stale input has no effect.
//!
//! **Invariant:** a module with non-transferable state is only moved off a node if that state would be lost anyway. A
//! module is never assigned to a new owner until the previous owner's lease has expired, or its read lease if the module
//! is preemptible.

mod balance;
mod context;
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
    assignment::{Assignment, AssignmentChange, AssignmentVersion, StateLocation},
    shards::ShardMap,
    spec::Spec,
    state::{Declarations, ModuleDeclaration, State},
};
pub use context::FilterReason;
use context::SchedulingContext;
pub(crate) use context::missing_label;
pub use explain::{Explanation, explain};
use targets::Targets;

/// A snapshot of the cluster, used as the input to the scheduler.
#[derive(Debug, Clone)]
pub struct SchedulingInfo<'a> {
    pub spec: &'a Spec,
    /// Current time, which is only used to expire pins.
    pub now: Timestamp,
    /// All nodes that have joined the cluster and have not been removed.
    pub nodes: BTreeMap<NodeId, NodeSchedulingInfo>,
    pub declared: BTreeMap<ModuleName, ModuleDeclaration>,
    pub assignments: &'a BTreeMap<ModuleName, Assignment>,
    pub shards: &'a ShardMap,
    pub loads: BTreeMap<ModuleName, ShardLoad>,
    /// Incarnations that have permanently stopped serving, because their lease expired or they left the cluster.
    /// Incarnations of removed nodes may be omitted.
    pub ended: BTreeSet<Incarnation>,
    /// Incarnations that have been suspected for so long that their read leases have ended.
    pub suspects: BTreeSet<Incarnation>,
    /// Highest log index that has been applied by every incarnation that might still be serving.
    pub applied_by_all: u64,
    pub limits: MoveLimits,
    pub reports: RuntimeReports,
}

/// Scheduler input that is only relevant to modules without a single owner.
#[derive(Debug, Clone, Default)]
pub struct RuntimeReports {
    /// Reasons why each module cannot be switched to its external address yet.
    pub unreached: BTreeMap<ModuleName, Vec<String>>,
    /// Desired number of hosts for each pool.
    pub wanted: BTreeMap<ModuleName, u16>,
    /// Hosts of each pool that are currently running a call.
    pub busy: BTreeMap<ModuleName, BTreeSet<NodeId>>,
    /// Highest log index that has been applied by every node with an unexpired lease.
    pub applied_by_leased: u64,
    /// Nodes that are known to be running, although they have no lease.
    pub running_without_lease: BTreeSet<NodeId>,
}

impl RuntimeReports {
    fn is_busy(&self, module: &ModuleName, node: &NodeId) -> bool {
        self.busy.get(module).is_some_and(|hosts| hosts.contains(node))
    }
}

/// The measured load of a shard.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ShardLoad {
    /// Number of calls per second.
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

/// Formats the load as a parenthesized suffix with a leading space, or as an empty string if there is no load.
impl fmt::Display for ShardLoad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::default() {
            return Ok(());
        }
        write!(f, " ({} calls/s, {})", self.calls, bytesize::ByteSize::kib(self.kibibytes.into()).display().iec())
    }
}

/// The scheduler's view of a single node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeSchedulingInfo {
    /// Generation of the node's current incarnation.
    pub generation: u64,
    pub labels: BTreeMap<String, String>,
    pub cordoned: bool,
    pub condition: NodeCondition,
    /// Whether modules with non-transferable state must also be moved off the node, either because it is shutting down
    /// or because an operator requested it.
    pub may_discard_state: bool,
    /// Modules declared by the node's program.
    pub modules: Declarations,
    /// Modules that the node reports it is serving.
    pub serves: BTreeSet<ModuleName>,
    /// Modules whose factory recently failed on the node, along with the error. The node is temporarily ineligible for
    /// these modules.
    pub failed: BTreeMap<ModuleName, String>,
    /// Modules whose factory failed or hung the last time it ran on this node, regardless of the shard.
    pub cannot_start: BTreeSet<ModuleName>,
    /// Modules that recently failed or stalled on the node, along with the reason. These are placed on other nodes if
    /// possible.
    pub avoids: BTreeMap<ModuleName, String>,
    /// Modules for which the node's version is incompatible with an earlier version, along with the reason. If the node
    /// already hosts such a module, it continues to do so.
    pub unfit: BTreeMap<ModuleName, String>,
    /// Modules that are allowed to start empty on the node even though they have state in the store.
    pub leaving_store: BTreeSet<ModuleName>,
    /// Whether the node still needs to verify that it can read state written by other builds. Until it does, modules
    /// with transferable state are placed on other nodes if possible.
    pub needs_state_check: bool,
    /// Whether the node is running the most recently deployed version of the program. Rebalancing is paused while any
    /// live node is outdated, since a rollout already causes many moves.
    pub newest: bool,
}

/// The availability of a node for scheduling.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeCondition {
    /// The node is running and can accept more modules.
    Ready,
    /// The node is running, but its modules are being moved to other nodes.
    Draining,
    /// The node is not responding or is not ready yet. It may still be serving unless it is listed in
    /// `SchedulingInfo::ended`.
    Unresponsive,
    /// The node has left the cluster and no longer hosts any modules.
    Left,
}

impl NodeCondition {
    fn is_up(self) -> bool {
        matches!(self, Self::Ready | Self::Draining)
    }

    /// Returns the reason a node in this condition cannot accept modules, or `None` if it can.
    pub(crate) fn filter_reason(self) -> Option<FilterReason<'static>> {
        match self {
            Self::Ready => None,
            Self::Draining => Some(FilterReason::Draining),
            Self::Unresponsive => Some(FilterReason::Unresponsive),
            Self::Left => Some(FilterReason::Left),
        }
    }
}

/// Observed state of a node that comes from gossip and leases rather than from the placement log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeReport {
    pub condition: NodeCondition,
    /// Whether the node has been asked to shut down.
    pub ends: bool,
    pub serves: BTreeSet<ModuleName>,
    pub failed: BTreeMap<ModuleName, String>,
    pub cannot_start: BTreeSet<ModuleName>,
    pub avoids: BTreeMap<ModuleName, String>,
    pub unfit: BTreeMap<ModuleName, String>,
}

/// Limits on the number of concurrent moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MoveLimits {
    /// Concurrency limit for rebalancing. A rebalancing move only starts if the total number of moves in progress is
    /// below this value.
    ///
    /// Shards are small, so shard rebalancing is limited only by `max_concurrent_moves`. A value of 0 disables
    /// rebalancing for both modules and shards.
    pub max_rebalance_moves: usize,
    /// Maximum number of moves that can be in progress at the same time, regardless of their cause.
    pub max_concurrent_moves: usize,
}

/// The output of the scheduler: a set of changes to apply, and any rules that cannot be satisfied.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// Changes to apply, with at most one per module. Modules are sorted by name and come before shards.
    pub changes: Vec<PlanStep>,
    /// Modules that have no host, or fewer hosts than requested.
    pub unplaced: Vec<PlacementProblem>,
    /// Modules that are hosted in violation of their placement rules.
    pub misplaced: Vec<PlacementProblem>,
}

/// A single assignment change to be proposed to the placement log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanStep {
    pub module: ModuleName,
    /// Assignment version that the change applies to, or 0 if the module has no assignment yet.
    pub expect: AssignmentVersion,
    pub change: AssignmentChange,
    /// Human-readable reason for the change.
    pub reason: String,
}

/// A module whose placement rules are not satisfied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacementProblem {
    pub module: ModuleName,
    /// Human-readable explanations of the problem.
    pub reasons: Vec<String>,
}

/// Returns `true` if the plan can change just because time passes, since a pin may expire.
pub fn depends_on_time(info: &SchedulingInfo<'_>) -> bool {
    let mut pins = info.spec.modules.values().filter_map(|rules| rules.pin.as_ref());
    pins.any(|pin| pin.expires.is_some())
}

impl<'a> SchedulingInfo<'a> {
    /// Builds the scheduler input from the state and the observed state of each node.
    ///
    /// Nodes that are missing from `observed` are treated as unresponsive.
    pub fn new(
        state: &'a State,
        spec: &'a Spec,
        now: Timestamp,
        observed: &BTreeMap<NodeId, NodeReport>,
        mut ended: BTreeSet<Incarnation>,
        applied_by_all: u64,
        mut limits: MoveLimits,
    ) -> Self {
        let mut nodes = BTreeMap::new();
        for (node, record) in &*state.nodes {
            let seen = observed.get(node);
            let condition = match seen {
                _ if record.left => NodeCondition::Left,
                Some(seen) if record.draining && seen.condition == NodeCondition::Ready => NodeCondition::Draining,
                Some(seen) => seen.condition,
                None => NodeCondition::Unresponsive,
            };
            // A node that has left no longer serves anything, so there is no need to wait for its lease to expire.
            if condition == NodeCondition::Left {
                ended.insert(Incarnation { node: node.clone(), generation: record.generation });
            }
            let info = NodeSchedulingInfo {
                generation: record.generation,
                labels: record.labels.clone(),
                cordoned: record.cordoned,
                condition,
                may_discard_state: record.may_discard_state || seen.is_some_and(|seen| seen.ends),
                modules: record.modules.clone(),
                serves: seen.map(|seen| seen.serves.clone()).unwrap_or_default(),
                failed: seen.map(|seen| seen.failed.clone()).unwrap_or_default(),
                cannot_start: seen.map(|seen| seen.cannot_start.clone()).unwrap_or_default(),
                avoids: seen.map(|seen| seen.avoids.clone()).unwrap_or_default(),
                unfit: seen.map(|seen| seen.unfit.clone()).unwrap_or_default(),
                leaving_store: state.leaving_store.clone(),
                needs_state_check: record.needs_state_check,
                newest: true,
            };
            nodes.insert(node.clone(), info);
        }
        // Only live nodes determine the newest version, so that a rolled-back version stops counting once its nodes are
        // gone.
        let versions = nodes.iter().filter(|(_, info)| info.condition.is_up()).map(|(node, _)| &state.nodes[node]);
        let newest = versions.max_by_key(|record| record.version_since).map(|record| &record.version);
        for (node, info) in &mut nodes {
            info.newest = newest.is_none_or(|newest| state.nodes[node].version == *newest);
            if info.condition.is_up() && !info.newest {
                // A rollout is in progress, so pause rebalancing until it completes.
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
            suspects: BTreeSet::new(),
            applied_by_all,
            limits,
            reports: RuntimeReports::default(),
        }
    }

    /// Returns `true` if the incarnation has permanently stopped serving.
    fn has_ended(&self, incarnation: &Incarnation) -> bool {
        self.ended.contains(incarnation) || !self.nodes.contains_key(&incarnation.node)
    }

    /// Returns `true` if this is the node's current incarnation and the node is up.
    fn runs(&self, incarnation: &Incarnation) -> bool {
        self.nodes
            .get(&incarnation.node)
            .is_some_and(|node| node.generation == incarnation.generation && node.condition.is_up())
    }

    /// Returns `true` if the incarnation is not running and its lease has expired.
    fn is_gone(&self, incarnation: &Incarnation) -> bool {
        self.has_ended(incarnation) && !self.runs(incarnation)
    }

    /// Returns `true` if `module` can be taken from an incarnation whose lease may still be valid.
    pub fn can_preempt(&self, module: &ModuleName, incarnation: &Incarnation) -> bool {
        if !self.suspects.contains(incarnation) {
            return false;
        }
        let declared = self.nodes.get(&incarnation.node).and_then(|node| node.modules.get(module.module()));
        let location = self.assignments.get(module).and_then(|assignment| assignment.state_location);
        declared.is_some_and(|declared| declared.uses_store) && location == Some(StateLocation::Store)
    }

    /// Returns `true` if the incarnation no longer admits calls to `module`.
    fn has_stopped(&self, module: &ModuleName, incarnation: &Incarnation) -> bool {
        self.has_ended(incarnation) || self.can_preempt(module, incarnation)
    }

    /// Returns `true` if it is safe to fail `module` over from the incarnation.
    fn has_lost(&self, module: &ModuleName, incarnation: &Incarnation) -> bool {
        self.has_stopped(module, incarnation) && !self.runs(incarnation)
    }

    /// Returns the number of moves in progress.
    fn moves(&self) -> usize {
        self.assignments.values().filter_map(Assignment::movement).count()
    }

    /// Creates a plan step that applies `change` to the current version of the module's assignment.
    fn step(&self, module: &ModuleName, change: AssignmentChange, reason: String) -> PlanStep {
        let expect = self.assignments.get(module).map_or(0, |assignment| assignment.version);
        PlanStep { module: module.clone(), expect, change, reason }
    }

    fn incarnation(&self, node: &NodeId) -> Option<Incarnation> {
        self.nodes.get(node).map(|info| Incarnation { node: node.clone(), generation: info.generation })
    }
}

/// Returns the node that a module, or each of its shards, would fail over to if `host` crashed.
pub fn successors(
    mut info: SchedulingInfo<'_>,
    host: &Incarnation,
    module: &ModuleName,
) -> BTreeMap<ModuleName, Incarnation> {
    info.nodes.entry(host.node.clone()).and_modify(|node| node.condition = NodeCondition::Left);
    info.ended.insert(host.clone());
    let context = SchedulingContext::of(&info);
    let targets = Targets::find(&context);
    let successor = |name: &ModuleName| {
        if targets.is_unplaceable(name) {
            return None;
        }
        let mut nodes = targets.of(name);
        Some((name.clone(), nodes.find_map(|node| info.incarnation(node).filter(|it| info.runs(it)))?))
    };
    info.assignments.keys().filter(|name| name.module() == module.as_str()).filter_map(successor).collect()
}

/// Computes the next set of assignment changes.
pub fn plan(info: &SchedulingInfo<'_>) -> Plan {
    let context = SchedulingContext::of(info);
    let targets = Targets::find(&context);
    let mut plan = step::steps(&context, &targets);
    balance::balance(&context, &targets, &mut plan);
    // Sort modules before shards, so that they are not queued behind hundreds of shard moves.
    plan.changes.sort_by_cached_key(|planned| {
        (planned.module.is_shard(), info.shards.range(&planned.module), planned.module.clone())
    });
    // Drop any moves that exceed the concurrency limit. A later plan will pick them up.
    let mut left = info.limits.max_concurrent_moves.saturating_sub(info.moves());
    plan.changes.retain(|planned| match planned.change {
        AssignmentChange::StartMove { .. } => {
            let has_capacity = left > 0;
            left = left.saturating_sub(1);
            has_capacity
        }
        _ => true,
    });
    // Shards are rebalanced last, using whatever capacity the other moves have left.
    if info.limits.max_rebalance_moves > 0 {
        sharded::balance(&context, &targets, left, &mut plan);
    }
    plan.unplaced.sort_by(|a, b| a.module.cmp(&b.module));
    plan.misplaced.sort_by(|a, b| a.module.cmp(&b.module));
    plan
}

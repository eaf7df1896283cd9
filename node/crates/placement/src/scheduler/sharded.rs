//! Distributes the shards of each module across nodes by weight.
//!
//! A shard's weight is the sum of three fractions: its share of the module's key space, of its call rate and of its
//! memory usage. A shard is only rebalanced if its node outweighs the target node by more than the shard's own weight
//! plus a tolerance. Every move therefore reduces the sum of the squared node weights, which guarantees that
//! rebalancing terminates.
//!
//! Shards are placed last, so all other modules take priority when rules conflict.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use indexmap::IndexMap;
use outpost_proto::{
    id::{ModuleName, NodeId},
    shard::HashRange,
};

use super::{
    Plan, ShardLoad,
    context::{CurrentLocation, SchedulingContext},
    targets::{Targets, tie_breaker},
};
use crate::{Assignment, AssignmentChange, MoveCause, StateClass};

/// Total weight of a module's key space. The module's call rate and memory usage are each scaled to the same total.
const TOTAL_WEIGHT: u64 = 1 << 20;
/// Lower bound on the total load used to compute shares. This prevents a small amount of traffic from triggering moves.
const MIN_LOAD: ShardLoad = ShardLoad { calls: 1000, kibibytes: 64 << 10 };
/// Allowed imbalance between nodes, as a percentage of the average measured weight per node.
const TOLERANCE: u64 = 25;

/// A shard together with its computed weight.
#[derive(Clone, Copy)]
struct WeightedShard<'a> {
    name: &'a ModuleName,
    load: ShardLoad,
    keys: u64,
    weight: u64,
}

/// Computes the weight of each of a module's shards, sorted by hash range.
fn weigh<'a>(context: &SchedulingContext<'a>, module: &ModuleName) -> Vec<WeightedShard<'a>> {
    let shards = context.info.shards.of(module.as_str());
    let load = |shard: &ModuleName| context.info.loads.get(shard).copied().unwrap_or_default();
    let total: ShardLoad = shards.iter().map(|(shard, _)| load(shard)).sum();
    let share = |part: u32, all: u32| u64::from(part) * TOTAL_WEIGHT / u64::from(all);
    let weighed = shards.into_iter().map(|(name, range)| {
        let load = load(name);
        let keys = share(range.size(), HashRange::ALL.size());
        let calls = share(load.calls, total.calls.max(MIN_LOAD.calls));
        let memory = share(load.kibibytes, total.kibibytes.max(MIN_LOAD.kibibytes));
        WeightedShard { name, load, keys, weight: keys + calls + memory }
    });
    weighed.collect()
}

/// Returns `true` if placing the module's shards on `node` satisfies all affinity and anti-affinity rules.
fn fits<'a>(context: &SchedulingContext<'a>, targets: &Targets<'a>, module: &ModuleName, node: &NodeId) -> bool {
    context.colocated(module).all(|other| targets.has(other, node))
        && targets.conflicts(context, module, node).next().is_none()
}

fn can_start(context: &SchedulingContext<'_>, module: &ModuleName, node: &NodeId) -> bool {
    !context.info.nodes[node].cannot_start.contains(module)
}

/// Returns the nodes that can accept more shards of a module, along with the total shard weight already planned for
/// each node.
fn open_nodes<'a>(
    context: &SchedulingContext<'a>,
    targets: &Targets<'a>,
    module: &ModuleName,
    shards: &[WeightedShard<'a>],
) -> BTreeMap<&'a NodeId, u64> {
    let is_open =
        |node: &&NodeId| context.filter_reason(module, node, false).is_none() && fits(context, targets, module, node);
    let mut nodes: BTreeMap<_, _> = context.info.nodes.keys().filter(is_open).map(|node| (node, 0)).collect();
    for shard in shards {
        if let Some(weight) = targets.of(shard.name).next().and_then(|node| nodes.get_mut(node)) {
            *weight += shard.weight;
        }
    }
    nodes
}

/// Selects a target node for every shard.
///
/// Shards stay on their current node if it is still eligible. The rest are assigned to the least loaded node, heaviest
/// first.
pub(super) fn decide<'a>(context: &SchedulingContext<'a>, targets: &mut Targets<'a>) {
    for module in context.sharded.keys() {
        let shards = weigh(context, module);
        let mut leaving = Vec::new();
        for shard in &shards {
            let may_stay =
                |node| context.filter_reason(shard.name, node, true).is_none() && fits(context, targets, module, node);
            match context.location(shard.name) {
                CurrentLocation::Movable(node) if may_stay(node) => targets.decide(shard.name, BTreeSet::from([node])),
                CurrentLocation::Fixed(node) => targets.decide(shard.name, BTreeSet::from([node])),
                CurrentLocation::Movable(_) | CurrentLocation::Unplaced | CurrentLocation::Replicas(_) => {
                    leaving.push(*shard)
                }
            }
        }
        let mut nodes = open_nodes(context, targets, module, &shards);
        // Only use nodes on which the factory has failed if there is no alternative.
        if nodes.keys().any(|node| can_start(context, module, node)) {
            nodes.retain(|node, _| can_start(context, module, node));
        }
        // Prefer up-to-date nodes, because an older version rejects state that was stored by a newer one.
        if context.info.declared[*module].uses_store && nodes.keys().any(|node| !context.is_outdated(node)) {
            nodes.retain(|node, _| !context.is_outdated(node));
        }
        leaving.sort_by_key(|shard| Reverse(shard.weight));
        for same_weight in leaving.chunk_by(|a, b| a.weight == b.weight) {
            let mut chosen = Vec::new();
            for shard in same_weight {
                let lightest = nodes.iter_mut().min_by_key(|(node, weight)| (**weight, tie_breaker(module, node)));
                chosen.extend(lightest.map(|(node, weight)| {
                    *weight += shard.weight;
                    *node
                }));
            }
            // Assign adjacent shards to the same node, so that listings collapse into a few readable ranges.
            chosen.sort_unstable();
            for (index, shard) in same_weight.iter().enumerate() {
                let mut choices = chosen.get(index).into_iter().chain(nodes.keys());
                match choices.find(|node| context.filter_reason(shard.name, node, false).is_none()) {
                    Some(node) => targets.decide(shard.name, BTreeSet::from([*node])),
                    None => targets.mark_unplaceable(context, shard.name),
                }
            }
        }
    }
}

/// Plans up to `max` shard moves to even out the weight across nodes.
pub(super) fn balance<'a>(context: &SchedulingContext<'a>, targets: &Targets<'a>, mut max: usize, plan: &mut Plan) {
    // Skip modules with non-transferable state, because moving a shard would discard its state.
    for module in context.sharded.keys().filter(|module| context.state(module) != StateClass::Fixed) {
        let shards = weigh(context, module);
        let mut nodes = open_nodes(context, targets, module, &shards);
        // Skip nodes that recently failed to start a shard of this module, since other shards would likely fail too.
        nodes.retain(|node, _| context.info.nodes[*node].failed.keys().all(|shard| shard.module() != module.as_str()));
        // Probe a previously failing factory with one shard at a time. If it hangs again, additional moves would tie up
        // `max_concurrent_moves`.
        for shard in &shards {
            if let Some(moving) = context.assignment(shard.name).and_then(Assignment::moving)
                && nodes.contains_key(&moving.to.node)
                && !can_start(context, module, &moving.to.node)
            {
                nodes.remove(&moving.to.node);
            }
        }
        // Measured load fluctuates, so the tolerance scales with the measured part of the weight.
        let measured: u64 = shards.iter().map(|shard| shard.weight - shard.keys).sum();
        let smallest = shards.iter().map(|shard| shard.keys).min().unwrap_or_default();
        let tolerance = smallest / 2 + measured * TOLERANCE / 100 / nodes.len().max(1) as u64;
        let mut movable: IndexMap<&NodeId, Vec<WeightedShard<'_>>> = IndexMap::new();
        for shard in &shards {
            if let Some(owner) = context.stable_owner(shard.name).filter(|node| targets.has(shard.name, node)) {
                movable.entry(owner).or_default().push(*shard);
            }
        }
        let describe = |node: &NodeId| {
            let own = || shards.iter().filter(|shard| targets.has(shard.name, node));
            format!("{node} has {} shards{}", own().count(), own().map(|shard| shard.load).sum::<ShardLoad>())
        };
        let mut reasons = BTreeMap::new();
        while max > 0
            && let Some((from, index, to)) = best(context, &nodes, &movable, tolerance)
            && let Some(target) = context.info.incarnation(to)
        {
            let shard = movable.entry(from).or_default().remove(index);
            *nodes.entry(from).or_default() -= shard.weight;
            *nodes.entry(to).or_default() += shard.weight;
            max -= 1;
            if !can_start(context, module, to) {
                nodes.remove(to);
            }
            let reason = reasons
                .entry((from, to))
                .or_insert_with(|| format!("rebalancing: {}, {}", describe(from), describe(to)));
            let change = AssignmentChange::StartMove { to: target, cause: MoveCause::Balance };
            plan.changes.push(context.info.step(shard.name, change, reason.clone()));
        }
    }
}

/// Selects the best shard to move to the least loaded node, returning the source node, the shard's index in `movable`
/// and the target node.
fn best<'n>(
    context: &SchedulingContext<'_>,
    nodes: &BTreeMap<&'n NodeId, u64>,
    movable: &IndexMap<&NodeId, Vec<WeightedShard<'_>>>,
    tolerance: u64,
) -> Option<(&'n NodeId, usize, &'n NodeId)> {
    let mut order: Vec<(u64, &NodeId)> = nodes.iter().map(|(node, weight)| (*weight, *node)).collect();
    order.sort_unstable();
    let (least, to) = *order.first()?;
    order.into_iter().rev().find_map(|(weight, from)| {
        let gap = weight - least;
        let helpful = movable.get(from)?.iter().enumerate().filter(|(_, shard)| shard.weight + tolerance < gap);
        let welcome = helpful.filter(|(_, shard)| !context.info.nodes[to].avoids.contains_key(shard.name));
        // Moving half of the difference would balance the two nodes exactly, so pick the shard closest to that.
        welcome.min_by_key(|(_, shard)| shard.weight.abs_diff(gap / 2)).map(|(index, _)| (from, index, to))
    })
}

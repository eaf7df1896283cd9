//! Spreads the shards of each module over its nodes, by weight.
//!
//! The weight of a shard is the sum of its shares of the module's keys, calls and memory. A shard moves for balance only
//! if its node is heavier than the target by more than the shard's weight and a tolerance. So the sum of the squares of
//! the nodes' weights falls with each move, and the moves come to an end.
//!
//! Shards are placed last, and give way to all other modules.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use outpost_proto::{
    id::{ModuleName, NodeId},
    shard::HashRange,
};

use super::{
    Plan, ShardLoad,
    survey::{Place, Survey},
    targets::{Targets, tie},
};
use crate::{Assignment, AssignmentChange, MoveCause, StateClass};

/// The weight of all keys of a module. All of its calls weigh the same, and so does all of its memory.
const WHOLE: u64 = 1 << 20;
/// A module with less load than this counts as if it had this load. So a few calls move nothing.
const SIGNIFICANT: ShardLoad = ShardLoad { calls: 1000, kibibytes: 64 << 10 };
/// Nodes may differ by this share of the mean measured weight, in percent.
const TOLERANCE: u64 = 25;

/// A shard with its weights.
#[derive(Clone, Copy)]
struct WeightedShard<'a> {
    name: &'a ModuleName,
    load: ShardLoad,
    keys: u64,
    weight: u64,
}

/// Returns the shards of a module, in the order of their ranges.
fn weigh<'a>(survey: &Survey<'a>, module: &ModuleName) -> Vec<WeightedShard<'a>> {
    let shards = survey.facts.shards.of(module.as_str());
    let load = |shard: &ModuleName| survey.facts.loads.get(shard).copied().unwrap_or_default();
    let total: ShardLoad = shards.iter().map(|(shard, _)| load(shard)).sum();
    let share = |part: u32, all: u32| u64::from(part) * WHOLE / u64::from(all);
    let weighed = shards.into_iter().map(|(name, range)| {
        let load = load(name);
        let keys = share(range.size(), HashRange::ALL.size());
        let calls = share(load.calls, total.calls.max(SIGNIFICANT.calls));
        let memory = share(load.kibibytes, total.kibibytes.max(SIGNIFICANT.kibibytes));
        WeightedShard { name, load, keys, weight: keys + calls + memory }
    });
    weighed.collect()
}

/// Returns whether the other modules on a node allow shards of this module there.
fn fits<'a>(survey: &Survey<'a>, targets: &Targets<'a>, module: &ModuleName, node: &NodeId) -> bool {
    survey.companions(module).all(|other| targets.has(other, node))
        && targets.in_the_way(survey, module, node).next().is_none()
}

fn can_start(survey: &Survey<'_>, module: &ModuleName, node: &NodeId) -> bool {
    !survey.facts.nodes[node].cannot_start.contains(module)
}

/// Returns the nodes that may get more shards of a module, each with the weight of those that belong there.
fn open_nodes<'a>(
    survey: &Survey<'a>,
    targets: &Targets<'a>,
    module: &ModuleName,
    shards: &[WeightedShard<'a>],
) -> BTreeMap<&'a NodeId, u64> {
    let is_open =
        |node: &&NodeId| survey.obstacle(module, node, false).is_none() && fits(survey, targets, module, node);
    let mut nodes: BTreeMap<_, _> = survey.facts.nodes.keys().filter(is_open).map(|node| (node, 0)).collect();
    for shard in shards {
        if let Some(weight) = targets.of(shard.name).next().and_then(|node| nodes.get_mut(node)) {
            *weight += shard.weight;
        }
    }
    nodes
}

/// Leaves each shard where it is, if it may stay. Gives each other shard to the lightest node.
pub(super) fn decide<'a>(survey: &Survey<'a>, targets: &mut Targets<'a>) {
    for module in survey.sharded.keys() {
        let shards = weigh(survey, module);
        let mut leaving = Vec::new();
        for shard in &shards {
            let may_stay =
                |node| survey.obstacle(shard.name, node, true).is_none() && fits(survey, targets, module, node);
            match survey.place(shard.name) {
                Place::At(node) if may_stay(node) => targets.decide(shard.name, BTreeSet::from([node])),
                Place::Fixed(node) => targets.decide(shard.name, BTreeSet::from([node])),
                Place::At(_) | Place::Nowhere | Place::Among(_) => leaving.push(*shard),
            }
        }
        let mut nodes = open_nodes(survey, targets, module, &shards);
        if nodes.keys().any(|node| can_start(survey, module, node)) {
            nodes.retain(|node, _| can_start(survey, module, node));
        }
        // An older program refuses the states that a newer one has stored.
        if survey.facts.declared[*module].uses_store && nodes.keys().any(|node| !survey.is_outdated(node)) {
            nodes.retain(|node, _| !survey.is_outdated(node));
        }
        leaving.sort_by_key(|shard| Reverse(shard.weight));
        for alike in leaving.chunk_by(|a, b| a.weight == b.weight) {
            let mut chosen = Vec::new();
            for shard in alike {
                let lightest = nodes.iter_mut().min_by_key(|(node, weight)| (**weight, tie(module, node)));
                chosen.extend(lightest.map(|(node, weight)| {
                    *weight += shard.weight;
                    *node
                }));
            }
            // Neighbours go to the same node, so that people read a few long runs.
            chosen.sort_unstable();
            for (index, shard) in alike.iter().enumerate() {
                let mut choices = chosen.get(index).into_iter().chain(nodes.keys());
                match choices.find(|node| survey.obstacle(shard.name, node, false).is_none()) {
                    Some(node) => targets.decide(shard.name, BTreeSet::from([*node])),
                    None => targets.strand(survey, shard.name),
                }
            }
        }
    }
}

/// Plans moves of shards that only even out the weights, `max` at the most.
pub(super) fn balance<'a>(survey: &Survey<'a>, targets: &Targets<'a>, mut max: usize, plan: &mut Plan) {
    for module in survey.sharded.keys().filter(|module| survey.state(module) != StateClass::Fixed) {
        let shards = weigh(survey, module);
        let mut nodes = open_nodes(survey, targets, module, &shards);
        // A node that has failed to start one shard gets no more, since it would fail those too.
        nodes.retain(|node, _| survey.facts.nodes[*node].failed.keys().all(|shard| shard.module() != module.as_str()));
        // One shard at a time finds out whether a factory works again. More would use up `max_concurrent_moves` while it hangs.
        for shard in &shards {
            if let Some(moving) = survey.assignment(shard.name).and_then(Assignment::moving)
                && nodes.contains_key(&moving.to.node)
                && !can_start(survey, module, &moving.to.node)
            {
                nodes.remove(&moving.to.node);
            }
        }
        let measured: u64 = shards.iter().map(|shard| shard.weight - shard.keys).sum();
        let smallest = shards.iter().map(|shard| shard.keys).min().unwrap_or_default();
        let tolerance = smallest / 2 + measured * TOLERANCE / 100 / nodes.len().max(1) as u64;
        let mut movable: BTreeMap<&NodeId, Vec<WeightedShard<'_>>> = BTreeMap::new();
        for shard in &shards {
            if let Some(owner) = survey.resting_on(shard.name).filter(|node| targets.has(shard.name, node)) {
                movable.entry(owner).or_default().push(*shard);
            }
        }
        let describe = |node: &NodeId| {
            let own = || shards.iter().filter(|shard| targets.has(shard.name, node));
            format!("{node} has {} shards{}", own().count(), own().map(|shard| shard.load).sum::<ShardLoad>())
        };
        let mut reasons = BTreeMap::new();
        while max > 0
            && let Some((from, index, to)) = best(survey, &nodes, &movable, tolerance)
            && let Some(target) = survey.facts.incarnation(to)
        {
            let shard = movable.entry(from).or_default().remove(index);
            *nodes.entry(from).or_default() -= shard.weight;
            *nodes.entry(to).or_default() += shard.weight;
            max -= 1;
            if !can_start(survey, module, to) {
                nodes.remove(to);
            }
            let reason =
                reasons.entry((from, to)).or_insert_with(|| format!("balance: {}, {}", describe(from), describe(to)));
            let change = AssignmentChange::BeginMove { to: target, cause: MoveCause::Balance };
            plan.changes.push(survey.facts.step(shard.name, change, reason.clone()));
        }
    }
}

/// Returns the best move to the lightest node: its source, the shard's index there, and its target.
fn best<'n>(
    survey: &Survey<'_>,
    nodes: &BTreeMap<&'n NodeId, u64>,
    movable: &BTreeMap<&NodeId, Vec<WeightedShard<'_>>>,
    tolerance: u64,
) -> Option<(&'n NodeId, usize, &'n NodeId)> {
    let mut order: Vec<(u64, &NodeId)> = nodes.iter().map(|(node, weight)| (*weight, *node)).collect();
    order.sort_unstable();
    let (least, to) = *order.first()?;
    order.into_iter().rev().find_map(|(weight, from)| {
        let gap = weight - least;
        let helpful = movable.get(from)?.iter().enumerate().filter(|(_, shard)| shard.weight + tolerance < gap);
        let welcome = helpful.filter(|(_, shard)| !survey.facts.nodes[to].avoids.contains_key(shard.name));
        welcome.min_by_key(|(_, shard)| shard.weight.abs_diff(gap / 2)).map(|(index, _)| (from, index, to))
    })
}

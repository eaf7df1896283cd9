//! Rebalances exclusive modules across nodes.
//!
//! Each step picks the most loaded node that has a movable module, and moves that module to the least loaded node that
//! can accept it. This narrows the gap between their loads by two. Nodes whose loads differ by less than two are left
//! alone. Every move therefore reduces the sum of the squared loads, which guarantees that rebalancing terminates.

use std::{cmp::Reverse, collections::BTreeMap};

use indexmap::IndexMap;
use outpost_proto::id::{ModuleName, NodeId};

use super::{
    NodeCondition, Plan,
    context::SchedulingContext,
    targets::{Targets, tie_breaker},
};
use crate::assignment::{AssignmentChange, MoveCause};

/// Minimum difference in module count between two nodes that triggers a move.
const MIN_IMBALANCE: usize = 2;

pub(crate) fn balance(context: &SchedulingContext<'_>, targets: &Targets<'_>, plan: &mut Plan) {
    let ready = context.info.nodes.iter().filter(|(_, node)| node.condition == NodeCondition::Ready && !node.cordoned);
    let mut load: BTreeMap<&NodeId, usize> = ready.map(|(node, _)| (node, targets.load(node))).collect();
    let mut movable: IndexMap<&NodeId, Vec<&ModuleName>> = IndexMap::new();
    for module in context.rules.keys() {
        if let Some(owner) = movable_from(context, targets, module) {
            movable.entry(owner).or_default().push(module);
        }
    }
    // `targets` does not reflect the moves planned here, so two of them could violate an anti-affinity rule. To prevent
    // this, move at most one module with such a rule per plan.
    let mut anti_affinity_moved = false;
    let started =
        plan.changes.iter().filter(|planned| matches!(planned.change, AssignmentChange::StartMove { .. })).count();
    // Moves that are in progress or already planned count toward the limit, regardless of their cause.
    for _ in context.info.moves() + started..context.info.limits.max_rebalance_moves {
        let Some((module, from, to)) = best(context, targets, &load, &movable, anti_affinity_moved) else { break };
        let Some(incarnation) = context.info.incarnation(to) else { break };
        anti_affinity_moved |= context.has_anti_affinity(module);
        let reason = format!("rebalancing: {from} has {} modules, {to} has {}", load[from], load[to]);
        *load.entry(from).or_default() -= 1;
        *load.entry(to).or_default() += 1;
        movable.entry(from).or_default().retain(|other| *other != module);
        let change = AssignmentChange::StartMove { to: incarnation, cause: MoveCause::Balance };
        plan.changes.push(context.info.step(module, change, reason));
    }
}

/// Returns the module's current node if the module is eligible for rebalancing.
fn movable_from<'a>(context: &SchedulingContext<'a>, targets: &Targets<'_>, module: &ModuleName) -> Option<&'a NodeId> {
    let owner = context.stable_owner(module)?;
    let rules = context.rules.get(module)?;
    let free = !context.state(module).is_some() && rules.pin.is_none() && !context.has_affinity(module);
    let settled = context.exclusive(module) && targets.has(module, owner) && !targets.is_unplaceable(module);
    (free && settled).then_some(owner)
}

/// Selects the next move, preferring the most loaded source and the least loaded eligible target.
fn best<'m, 'n>(
    context: &SchedulingContext<'_>,
    targets: &Targets<'_>,
    load: &BTreeMap<&'n NodeId, usize>,
    movable: &IndexMap<&'n NodeId, Vec<&'m ModuleName>>,
    anti_affinity_moved: bool,
) -> Option<(&'m ModuleName, &'n NodeId, &'n NodeId)> {
    let mut nodes: Vec<(usize, &NodeId)> = load.iter().map(|(node, load)| (*load, *node)).collect();
    nodes.sort_unstable();
    let is_eligible = |module: &ModuleName, node: &NodeId| {
        context.filter_reason(module, node, false).is_none()
            && !(context.has_anti_affinity(module)
                && (anti_affinity_moved || targets.conflicts(context, module, node).next().is_some()))
            && !targets.would_strand(context, module, node)
    };
    let mut sources = nodes.clone();
    sources.sort_unstable_by_key(|(load, node)| (Reverse(*load), *node));
    for (max, from) in sources {
        for (_, to) in nodes.iter().take_while(|(least, _)| least + MIN_IMBALANCE <= max) {
            let modules = movable.get(from).into_iter().flatten().filter(|module| is_eligible(module, to));
            if let Some(module) = modules.min_by_key(|module| (tie_breaker(module, to), **module)) {
                return Some((module, from, to));
            }
        }
    }
    None
}

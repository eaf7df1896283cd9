//! Selects target nodes for replicated modules and pools.

use std::collections::BTreeSet;

use indexmap::IndexMap;
use outpost_proto::id::{ModuleName, NodeId};

use super::{
    context::{FilterReason, SchedulingContext},
    targets::{Targets, tie_breaker},
};
use crate::spec::ReplicaCount;

pub(crate) fn decide<'a>(context: &SchedulingContext<'a>, targets: &mut Targets<'a>) {
    let heights = heights(context);
    let mut order: Vec<_> = context
        .rules
        .iter()
        .filter_map(|(module, rules)| Some((*module, rules.kind.replicas()?)))
        .map(|(module, count)| {
            let eligible = context.candidates(module).len();
            // Place the most constrained modules first. Modules that run on every node go last and use whichever nodes
            // remain.
            let slack = match count {
                ReplicaCount::Every => usize::MAX,
                ReplicaCount::Exactly(count) => eligible.saturating_sub(usize::from(count)),
            };
            (heights.get(module).copied().unwrap_or_default(), slack, module, count)
        })
        .collect();
    order.sort_unstable_by_key(|(height, slack, module, _)| (*height, *slack, *module));
    for (_, _, module, count) in order {
        let hosts = hosts(context, targets, module, count);
        targets.decide(module, hosts);
    }
}

/// Returns the length of the longest affinity chain that starts at each replicated module.
///
/// Placing modules in order of increasing height ensures that a module is placed after the modules that it must be
/// colocated with. Heights are capped at `MAX_HEIGHT` so that cycles terminate.
fn heights<'a>(context: &SchedulingContext<'a>) -> IndexMap<&'a ModuleName, usize> {
    const MAX_HEIGHT: usize = 16;
    let mut heights: IndexMap<&ModuleName, usize> = IndexMap::new();
    for _ in 0..MAX_HEIGHT {
        let mut changed = false;
        for module in context.rules.keys().filter(|module| !context.exclusive(module)) {
            let below = context.colocated(module).filter(|other| !context.exclusive(other));
            let height = below.map(|other| 1 + heights.get(other).copied().unwrap_or_default()).max();
            if let Some(height) = height {
                changed |= heights.insert(module, height.min(MAX_HEIGHT)) != Some(height.min(MAX_HEIGHT));
            }
        }
        if !changed {
            break;
        }
    }
    heights
}

fn hosts<'a>(
    context: &SchedulingContext<'a>,
    targets: &Targets<'a>,
    module: &'a ModuleName,
    count: ReplicaCount,
) -> BTreeSet<&'a NodeId> {
    let hosts = context.present(module);
    let present = |node: &NodeId| hosts.contains(node);
    // Keep an existing host that is temporarily unresponsive. A host on which the module failed also remains a
    // candidate, but is ranked below healthy nodes.
    let is_eligible = |node: &NodeId| match context.filter_reason(module, node, present(node)) {
        None => true,
        Some(FilterReason::Unresponsive) => present(node) && context.may_recover(module, node),
        Some(FilterReason::Failed(_)) => present(node),
        Some(_) => false,
    };
    let candidates: Vec<&NodeId> = context
        .info
        .nodes
        .keys()
        .filter(|node| is_eligible(node))
        .filter(|node| context.colocated(module).all(|other| targets.has(other, node)))
        .filter(|node| targets.conflicts(context, module, node).next().is_none())
        .collect();
    let ReplicaCount::Exactly(count) = count else { return candidates.into_iter().collect() };
    // Most callers can't reach a replica on a node that is cut off, so it doesn't count.
    let (cut_off, reachable): (Vec<_>, Vec<_>) =
        candidates.into_iter().partition(|node| context.serves_without_lease(module, node));
    let mut chosen = choose(context, targets, module, reachable, count);
    chosen.extend(cut_off);
    chosen
}

/// Returns the best `count` of the candidates.
fn choose<'a>(
    context: &SchedulingContext<'a>,
    targets: &Targets<'a>,
    module: &'a ModuleName,
    candidates: Vec<&'a NodeId>,
    count: u16,
) -> BTreeSet<&'a NodeId> {
    let hosts = context.present(module);
    let present = |node: &NodeId| hosts.contains(node);
    // Exclusive modules have already been placed, so prefer the nodes of those that have an affinity to this module.
    let wanting = context.affinity_dependents(module).filter(|other| context.exclusive(other));
    let wanted: BTreeSet<&NodeId> = wanting.flat_map(|other| targets.of(other)).collect();
    let spread = context.rules.get(module).and_then(|rules| rules.spread.as_deref());
    let value = |node: &NodeId| context.info.nodes.get(node)?.labels.get(spread?).map(String::as_str);
    let mut left: Vec<(_, &NodeId)> = candidates
        .into_iter()
        .map(|node| {
            let disruption = targets.disruption(context, module, node);
            let is_unresponsive = context.filter_reason(module, node, true) == Some(FilterReason::Unresponsive);
            let first = (!wanted.contains(node), context.failed(module, node), disruption.strands);
            let then = (
                !present(node),
                is_unresponsive,
                !context.info.reports.is_busy(module, node),
                context.is_outdated(node),
                disruption.moves,
                targets.load(node),
                tie_breaker(module, node),
            );
            ((first, then), node)
        })
        .collect();
    left.sort_unstable();
    if spread.is_none() {
        return left.into_iter().map(|(_, node)| node).take(usize::from(count)).collect();
    }
    // Pick hosts one at a time, preferring the label value with the fewest replicas so far. Spreading outranks the
    // criteria in `then`, so it can cause an existing replica to move.
    let mut chosen = BTreeSet::new();
    let mut so_far: IndexMap<Option<&str>, usize> = IndexMap::new();
    while chosen.len() < usize::from(count) {
        let best = left.iter().enumerate().min_by_key(|(_, ((first, then), node))| {
            let replicas = so_far.get(&value(node)).copied().unwrap_or_default();
            (*first, replicas, *then)
        });
        let Some((index, _)) = best else { break };
        let (_, node) = left.remove(index);
        *so_far.entry(value(node)).or_default() += 1;
        chosen.insert(node);
    }
    chosen
}

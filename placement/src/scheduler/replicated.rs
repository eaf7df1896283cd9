//! Finds the nodes where the copies of replicated modules belong.

use std::collections::{BTreeMap, BTreeSet};

use outpost_proto::id::{ModuleName, NodeId};

use super::{
    survey::{Obstacle, Survey},
    targets::{Targets, tie},
};
use crate::spec::Count;

pub(crate) fn decide<'a>(survey: &Survey<'a>, targets: &mut Targets<'a>) {
    let heights = heights(survey);
    let mut order: Vec<_> = survey
        .rules
        .iter()
        .filter_map(|(module, rules)| Some((*module, rules.kind.replicas()?)))
        .map(|(module, count)| {
            let may = survey.candidates(module).len();
            // The module with the least choice comes first. A module that can be everywhere takes what is left.
            let slack = match count {
                Count::Every => usize::MAX,
                Count::Exactly(count) => may.saturating_sub(usize::from(count)),
            };
            (heights.get(module).copied().unwrap_or_default(), slack, module, count)
        })
        .collect();
    order.sort_unstable_by_key(|(height, slack, module, _)| (*height, *slack, *module));
    for (_, _, module, count) in order {
        let hosts = hosts(survey, targets, module, count);
        targets.decide(module, hosts);
    }
}

/// Returns the height of each replicated module. A module stands above the replicated modules that must be on its hosts.
/// Its height is the length of the longest such chain below it. `CUT` bounds long chains and cycles.
fn heights<'a>(survey: &Survey<'a>) -> BTreeMap<&'a ModuleName, usize> {
    const CUT: usize = 16;
    let mut heights: BTreeMap<&ModuleName, usize> = BTreeMap::new();
    for _ in 0..CUT {
        let mut changed = false;
        for module in survey.rules.keys().filter(|module| !survey.exclusive(module)) {
            let below = survey.companions(module).filter(|other| !survey.exclusive(other));
            let height = below.map(|other| 1 + heights.get(other).copied().unwrap_or_default()).max();
            if let Some(height) = height {
                changed |= heights.insert(module, height.min(CUT)) != Some(height.min(CUT));
            }
        }
        if !changed {
            break;
        }
    }
    heights
}

fn hosts<'a>(survey: &Survey<'a>, targets: &Targets<'a>, module: &'a ModuleName, count: Count) -> BTreeSet<&'a NodeId> {
    let hosts = survey.present(module);
    let present = |node: &NodeId| hosts.contains(node);
    // A host is kept if it does not answer for a while, and if the module failed there but no other node does better.
    let may = |node: &NodeId| match survey.obstacle(module, node, present(node)) {
        None => true,
        Some(Obstacle::Silent) => present(node) && survey.may_come_back(module, node),
        Some(Obstacle::Failed(_)) => present(node),
        Some(_) => false,
    };
    let candidates: Vec<&NodeId> = survey
        .facts
        .nodes
        .keys()
        .filter(|node| may(node))
        .filter(|node| survey.companions(module).all(|other| targets.has(other, node)))
        .filter(|node| targets.in_the_way(survey, module, node).next().is_none())
        .collect();
    let Count::Exactly(count) = count else { return candidates.into_iter().collect() };

    // Exclusive modules that must have this module beside them were placed before.
    let wanting = survey.wanted_by(module).filter(|other| survey.exclusive(other));
    let wanted: BTreeSet<&NodeId> = wanting.flat_map(|other| targets.of(other)).collect();
    let spread = survey.rules.get(module).and_then(|rules| rules.spread.as_deref());
    let value = |node: &NodeId| survey.facts.nodes.get(node)?.labels.get(spread?).map(String::as_str);
    let mut left: Vec<(_, &NodeId)> = candidates
        .into_iter()
        .map(|node| {
            let disturbs = targets.disturbs(survey, module, node);
            let silent = survey.obstacle(module, node, true) == Some(Obstacle::Silent);
            let first = (!wanted.contains(node), survey.failed(module, node), disturbs.strands);
            let then = (
                !present(node),
                silent,
                !survey.facts.reports.is_busy(module, node),
                survey.is_outdated(node),
                disturbs.moves,
                targets.load(node),
                tie(module, node),
            );
            ((first, then), node)
        })
        .collect();
    left.sort_unstable();
    if spread.is_none() {
        return left.into_iter().map(|(_, node)| node).take(usize::from(count)).collect();
    }
    let mut chosen = BTreeSet::new();
    let mut so_far: BTreeMap<Option<&str>, usize> = BTreeMap::new();
    while chosen.len() < usize::from(count) {
        let best = left.iter().enumerate().min_by_key(|(_, ((first, then), node))| {
            let there = so_far.get(&value(node)).copied().unwrap_or_default();
            (*first, there, *then)
        });
        let Some((index, _)) = best else { break };
        let (_, node) = left.remove(index);
        *so_far.entry(value(node)).or_default() += 1;
        chosen.insert(node);
    }
    chosen
}

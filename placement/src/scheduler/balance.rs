//! Plans moves that only even out the load.
//!
//! Each move goes from the fullest node that has a module to give, to the emptiest node that can take it. The difference
//! between the two loads then shrinks by two. No module moves between nodes whose loads differ by less than two. So the sum
//! of the squares of the loads falls with each move, and the moves come to an end.

use std::{cmp::Reverse, collections::BTreeMap};

use outpost_proto::id::{ModuleName, NodeId};

use super::{
    Plan, Standing,
    survey::Survey,
    targets::{Targets, tie},
};
use crate::assignment::{AssignmentChange, MoveCause};

/// The smallest difference between two nodes' loads, in modules, for which a module moves.
const WORTH_IT: usize = 2;

pub(crate) fn balance(survey: &Survey<'_>, targets: &Targets<'_>, plan: &mut Plan) {
    let ready = survey.facts.nodes.iter().filter(|(_, node)| node.standing == Standing::Ready && !node.cordoned);
    let mut load: BTreeMap<&NodeId, usize> = ready.map(|(node, _)| (node, targets.load(node))).collect();
    let mut movable: BTreeMap<&NodeId, Vec<&ModuleName>> = BTreeMap::new();
    for module in survey.rules.keys() {
        if let Some(owner) = movable_from(survey, targets, module) {
            movable.entry(owner).or_default().push(module);
        }
    }
    // The targets do not know the moves that are planned here. So a plan moves only one module that keeps apart from
    // others.
    let mut apart_moved = false;
    let started =
        plan.changes.iter().filter(|planned| matches!(planned.change, AssignmentChange::BeginMove { .. })).count();
    for _ in survey.facts.moves() + started..survey.facts.limits.max_rebalance_moves {
        let Some((module, from, to)) = best(survey, targets, &load, &movable, apart_moved) else { break };
        let Some(incarnation) = survey.facts.incarnation(to) else { break };
        apart_moved |= survey.keeps_apart(module);
        let reason = format!("balance: {from} has {} modules, {to} has {}", load[from], load[to]);
        *load.entry(from).or_default() -= 1;
        *load.entry(to).or_default() += 1;
        movable.entry(from).or_default().retain(|other| *other != module);
        let change = AssignmentChange::BeginMove { to: incarnation, cause: MoveCause::Balance };
        plan.changes.push(survey.facts.step(module, change, reason));
    }
}

/// Returns the node that a module could be moved from, if only the load counts.
fn movable_from<'a>(survey: &Survey<'a>, targets: &Targets<'_>, module: &ModuleName) -> Option<&'a NodeId> {
    let owner = survey.resting_on(module)?;
    let rules = survey.rules.get(module)?;
    let free = !survey.state(module).is_some() && rules.pin.is_none() && !survey.is_tied(module);
    let settled = survey.exclusive(module) && targets.has(module, owner) && !targets.is_homeless(module);
    (free && settled).then_some(owner)
}

/// Returns the best move: from the fullest node that has a module for another node, to the emptiest node that may take it.
fn best<'m, 'n>(
    survey: &Survey<'_>,
    targets: &Targets<'_>,
    load: &BTreeMap<&'n NodeId, usize>,
    movable: &BTreeMap<&'n NodeId, Vec<&'m ModuleName>>,
    apart_moved: bool,
) -> Option<(&'m ModuleName, &'n NodeId, &'n NodeId)> {
    let mut nodes: Vec<(usize, &NodeId)> = load.iter().map(|(node, load)| (*load, *node)).collect();
    nodes.sort_unstable();
    let may = |module: &ModuleName, node: &NodeId| {
        survey.obstacle(module, node, false).is_none()
            && !(survey.keeps_apart(module)
                && (apart_moved || targets.in_the_way(survey, module, node).next().is_some()))
            && !targets.would_strand(survey, module, node)
    };
    let mut full = nodes.clone();
    full.sort_unstable_by_key(|(load, node)| (Reverse(*load), *node));
    for (max, from) in full {
        for (_, to) in nodes.iter().take_while(|(least, _)| least + WORTH_IT <= max) {
            let modules = movable.get(from).into_iter().flatten().filter(|module| may(module, to));
            if let Some(module) = modules.min_by_key(|module| (tie(module, to), **module)) {
                return Some((module, from, to));
            }
        }
    }
    None
}

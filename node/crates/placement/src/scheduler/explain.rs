//! Explains scheduling decisions for `outpost module describe`.

use outpost_proto::{
    id::{ModuleName, NodeId},
    shard::abbreviate,
};

use super::{NodeCondition, SchedulingInfo, ShardLoad, context::SchedulingContext, step, targets::Targets};
use crate::assignment::{Assignment, Hosting};

/// A human-readable explanation of a module's placement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    /// Effective rules along with their origins, such as `kind = exclusive (registration)`.
    pub rules: Vec<String>,
    /// Scheduling result for each node, sorted by node name.
    pub nodes: Vec<NodeExplanation>,
    /// Reasons why the module's placement rules are not satisfied.
    pub problems: Vec<String>,
}

/// An explanation of why a particular node does or does not host a module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeExplanation {
    pub node: NodeId,
    pub host: bool,
    /// Whether the node is eligible to host the module.
    pub eligible: bool,
    pub reason: String,
}

/// Explains the placement of a module, or returns `None` if the module is neither declared nor assigned.
pub fn explain(info: &SchedulingInfo<'_>, module: &ModuleName) -> Option<Explanation> {
    let context = SchedulingContext::of(info);
    let assignment = context.assignment(module);
    let rules = context.rules_of(module);
    if rules.is_none() && assignment.is_none() {
        return None;
    }
    let targets = Targets::find(&context);
    let plan = step::steps(&context, &targets);
    let unmet = plan.unplaced.into_iter().chain(plan.misplaced).filter(|unmet| unmet.module == *module);
    let shards: Vec<&ModuleName> = info.shards.of(module.as_str()).into_iter().map(|(shard, _)| shard).collect();
    let nodes = info.nodes.keys().map(|node| match shards.as_slice() {
        [] => verdict(&context, &targets, module, assignment, node),
        shards => share(&context, &targets, module, shards, node),
    });
    let mut rules = rules.map(|rules| rules.lines()).unwrap_or_default();
    // The first line always describes the kind, which we replace for shards and sharded modules.
    match rules.first_mut() {
        Some(kind) if module.is_shard() => *kind = format!("kind = shard (hash range {})", info.shards.range(module)),
        Some(kind) if !shards.is_empty() => *kind = format!("kind = sharded ({} shards)", shards.len()),
        _ => {}
    }
    let held = shards
        .iter()
        .chain([&module])
        .filter(|it| it.is_shard() && context.assignment(it).is_some_and(Assignment::is_chosen));
    let held = abbreviate(held.map(|shard| shard.as_str()));
    rules.extend((!held.is_empty()).then(|| format!("rebalancing disabled for {held} (moved manually)")));
    Some(Explanation { rules, nodes: nodes.collect(), problems: unmet.flat_map(|unmet| unmet.reasons).collect() })
}

/// Summarizes a node's role across all shards of a module.
fn share(
    context: &SchedulingContext<'_>,
    targets: &Targets<'_>,
    module: &ModuleName,
    shards: &[&ModuleName],
    node: &NodeId,
) -> NodeExplanation {
    let own = || shards.iter().filter(|shard| context.assignment(shard).is_some_and(|it| it.hosts().contains(&node)));
    let load: ShardLoad = own().filter_map(|shard| context.info.loads.get(*shard).copied()).sum();
    let has = format!("hosting {}{load}", abbreviate(own().map(|shard| shard.as_str())));
    let host = own().next().is_some();
    let rejection = targets.rejection(context, module, node);
    let reason = match (host, &rejection) {
        (true, None) => has,
        (true, Some(rejection)) => format!("{has}; not eligible for more shards: {rejection}"),
        (false, None) => "eligible, but no shards are assigned".to_owned(),
        (false, Some(rejection)) => rejection.clone(),
    };
    NodeExplanation { node: node.clone(), host, eligible: rejection.is_none(), reason }
}

fn verdict(
    context: &SchedulingContext<'_>,
    targets: &Targets<'_>,
    module: &ModuleName,
    assignment: Option<&Assignment>,
    node: &NodeId,
) -> NodeExplanation {
    let gone = assignment.is_some_and(|assignment| match &assignment.hosting {
        Hosting::Exclusive { owner, .. } => context.info.is_gone(owner),
        _ => false,
    });
    let recorded = assignment.is_some_and(|assignment| assignment.hosts().contains(&node));
    let host = recorded && !gone;
    let coming = assignment.and_then(Assignment::movement).is_some_and(|moving| moving.to.node == *node);
    let rejection = targets.rejection(context, module, node);
    let eligible = rejection.is_none();
    let belongs = targets.has(module, node) && !targets.is_unplaceable(module);
    let leaving = context.info.nodes.get(node).is_some_and(|info| info.condition != NodeCondition::Ready);
    let reason = match (host, rejection) {
        (true, None) if belongs => "currently hosting the module".to_owned(),
        (true, None) => "hosting until a replacement is serving".to_owned(),
        (true, Some(rejection)) if belongs && !leaving => {
            format!("hosting despite a constraint violation: {rejection}")
        }
        (true, Some(rejection)) => format!("hosting until the module can be moved: {rejection}"),
        (false, _) if coming => "target of a move in progress".to_owned(),
        (false, Some(rejection)) if recorded => format!("previous host, no longer serving: {rejection}"),
        (false, Some(rejection)) => rejection,
        (false, None) if belongs => "selected, assignment pending".to_owned(),
        (false, None) => match targets.of(module).next() {
            Some(other) if context.exclusive(module) => {
                format!("eligible, but the module is already placed on {other}")
            }
            _ => "eligible, but the module already has enough hosts".to_owned(),
        },
    };
    NodeExplanation { node: node.clone(), host, eligible, reason }
}

//! Explains why a module is where it is.

use outpost_proto::{
    id::{ModuleName, NodeId},
    shard::abbreviate,
};

use super::{Facts, ShardLoad, Standing, step, survey::Survey, targets::Targets};
use crate::assignment::{Assignment, Hosting};

/// The explanation, for people, why a module is where it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    /// The rules that hold, with their origins: "kind = exclusive (registration)".
    pub rules: Vec<String>,
    /// The verdict on each node, in the order of the nodes' names.
    pub nodes: Vec<Verdict>,
    /// The reasons why the module is not where it should be.
    pub problems: Vec<String>,
}

/// Whether a node hosts a module, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    pub node: NodeId,
    pub host: bool,
    /// Whether the node could host the module.
    pub eligible: bool,
    pub reason: String,
}

/// Explains a module's place. Returns `None` if there is neither such a module nor an assignment of it.
pub fn explain(facts: &Facts<'_>, module: &ModuleName) -> Option<Explanation> {
    let survey = Survey::of(facts);
    let assignment = survey.assignment(module);
    let rules = survey.rules_of(module);
    if rules.is_none() && assignment.is_none() {
        return None;
    }
    let targets = Targets::find(&survey);
    let plan = step::steps(&survey, &targets);
    let unmet = plan.unplaced.into_iter().chain(plan.misplaced).filter(|unmet| unmet.module == *module);
    let shards: Vec<&ModuleName> = facts.shards.of(module.as_str()).into_iter().map(|(shard, _)| shard).collect();
    let nodes = facts.nodes.keys().map(|node| match shards.as_slice() {
        [] => verdict(&survey, &targets, module, assignment, node),
        shards => share(&survey, &targets, module, shards, node),
    });
    let mut rules = rules.map(|rules| rules.lines()).unwrap_or_default();
    // The first line names the kind.
    match rules.first_mut() {
        Some(kind) if module.is_shard() => {
            *kind = format!("kind = shard, with the hashes {}", facts.shards.range(module))
        }
        Some(kind) if !shards.is_empty() => *kind = format!("kind = sharded, in {} shards", shards.len()),
        _ => {}
    }
    let held = shards
        .iter()
        .chain([&module])
        .filter(|it| it.is_shard() && survey.assignment(it).is_some_and(Assignment::is_chosen));
    let held = abbreviate(held.map(|shard| shard.as_str()));
    rules.extend((!held.is_empty()).then(|| format!("no balance for {held} (an operator's move)")));
    Some(Explanation { rules, nodes: nodes.collect(), problems: unmet.flat_map(|unmet| unmet.reasons).collect() })
}

/// Returns the verdict on a node for all shards of a module.
fn share(
    survey: &Survey<'_>,
    targets: &Targets<'_>,
    module: &ModuleName,
    shards: &[&ModuleName],
    node: &NodeId,
) -> Verdict {
    let own = || shards.iter().filter(|shard| survey.assignment(shard).is_some_and(|it| it.hosts().contains(&node)));
    let load: ShardLoad = own().filter_map(|shard| survey.facts.loads.get(*shard).copied()).sum();
    let has = format!("it hosts {}{load}", abbreviate(own().map(|shard| shard.as_str())));
    let host = own().next().is_some();
    let objection = targets.objection(survey, module, node);
    let reason = match (host, &objection) {
        (true, None) => has,
        (true, Some(objection)) => format!("{has}, and gets no more: {objection}"),
        (false, None) => "it could; no shard has moved there".to_owned(),
        (false, Some(objection)) => objection.clone(),
    };
    Verdict { node: node.clone(), host, eligible: objection.is_none(), reason }
}

fn verdict(
    survey: &Survey<'_>,
    targets: &Targets<'_>,
    module: &ModuleName,
    assignment: Option<&Assignment>,
    node: &NodeId,
) -> Verdict {
    let gone = assignment.is_some_and(|assignment| match &assignment.hosting {
        Hosting::Exclusive { owner, .. } => survey.facts.is_gone(owner),
        _ => false,
    });
    let recorded = assignment.is_some_and(|assignment| assignment.hosts().contains(&node));
    let host = recorded && !gone;
    let coming = assignment.and_then(Assignment::movement).is_some_and(|moving| moving.to.node == *node);
    let objection = targets.objection(survey, module, node);
    let eligible = objection.is_none();
    let belongs = targets.has(module, node) && !targets.is_homeless(module);
    let leaving = survey.facts.nodes.get(node).is_some_and(|facts| facts.standing != Standing::Ready);
    let reason = match (host, objection) {
        (true, None) if belongs => "it hosts it".to_owned(),
        (true, None) => "it hosts it until the hosts that are to have it serve".to_owned(),
        (true, Some(objection)) if belongs && !leaving => format!("it hosts it, although {objection}"),
        (true, Some(objection)) => format!("it hosts it for now: {objection}"),
        (false, _) if coming => "it is on its way there".to_owned(),
        (false, Some(objection)) if recorded => format!("it had it, and serves no more: {objection}"),
        (false, Some(objection)) => objection,
        (false, None) if belongs => "it is to host it".to_owned(),
        (false, None) => match targets.of(module).next() {
            Some(other) if survey.exclusive(module) => format!("it could; {other} has it, and it stays where it is"),
            _ => "it could; there are enough hosts".to_owned(),
        },
    };
    Verdict { node: node.clone(), host, eligible, reason }
}

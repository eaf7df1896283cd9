//! Puts together what one node knows, for the scheduler and for people. Pure.

use std::collections::{BTreeMap, BTreeSet};

use outpost_placement::{
    Assignment, AssignmentChange, Command, Facts, Hosting, Kind, Limits, Node as Record, NodeReport, Proposal,
    ShardLoad, Spec, Standing, State, Versions,
    scheduler::{self, Reports},
};
use outpost_proto::id::{Incarnation, ModuleName, NodeId, Timestamp};

use crate::membership::{Lifecycle, Member, Members, Stage};

/// The most rounds of changes that are foreseen. Each round changes at least one assignment, and no plan takes nearly as
/// many.
const MAX_ROUNDS: usize = 1_000;

/// The state of the leases, as the leader sees it.
#[derive(Debug, Clone, Default)]
pub(crate) struct LeaseView {
    /// The incarnations that may still serve: they asked within the last lease.
    pub(crate) renewing: BTreeSet<Incarnation>,
    /// The incarnations that may not serve any more, and never will.
    pub(crate) ended: BTreeSet<Incarnation>,
    /// The index that every node has applied, as far as the leader knows.
    pub(crate) applied_by_all: u64,
    /// The index that every node has applied whose lease has not ended.
    pub(crate) applied_by_leased: u64,
}

impl LeaseView {
    /// Returns the view from which `me` explains the cluster to operators: gossip decides which nodes run.
    ///
    /// The leader plans as if a crashed node ran until its lease expires, and would name no reason for failing calls meanwhile.
    /// A process that gossip has had no time to judge is presumed to run.
    pub(crate) fn for_operators(mut self, state: &State, members: &Members, me: &NodeId) -> Self {
        let has_just_started = members.get(me).is_none_or(|own| own.is_new);
        for process in state.incarnations() {
            let runs = match members.get(&process.node) {
                Some(member) if member.generation == process.generation => member.alive || member.is_new,
                _ => has_just_started || self.renewing.contains(&process),
            };
            if runs {
                self.renewing.insert(process);
            } else {
                self.renewing.remove(&process);
            }
        }
        self
    }
}

/// Returns the owner of each exclusive module, and the source of each handover.
pub(crate) fn owners(state: &State) -> BTreeSet<Incarnation> {
    let owners = state.assignments.values().flat_map(|assignment| match &assignment.hosting {
        Hosting::Exclusive { owner, from, .. } => {
            std::iter::once(owner.clone()).chain(from.as_ref().map(|from| from.who.clone())).collect()
        }
        _ => Vec::new(),
    });
    owners.collect()
}

/// Returns whether the log alone shows that an incarnation serves nothing any more. Its node has left, or has started again
/// on the same data directory, whose lock only one process can have.
pub(crate) fn has_gone(state: &State, incarnation: &Incarnation) -> bool {
    state.nodes.get(&incarnation.node).is_some_and(|node| {
        (node.left && incarnation.generation == node.generation)
            || (incarnation.generation < node.generation && incarnation.generation >= node.marker_since)
    })
}

/// Returns the facts that a plan is made from.
pub(crate) fn facts<'a>(
    state: &'a State,
    spec: &'a Spec,
    members: &Members,
    heard: &LeaseView,
    versions: &Versions,
    now: Timestamp,
    limits: Limits,
) -> Facts<'a> {
    let mut observed: BTreeMap<NodeId, NodeReport> = BTreeMap::new();
    for (node, record) in &*state.nodes {
        let incarnation = Incarnation { node: node.clone(), generation: record.generation };
        let member = members.get(node).map(AsRef::as_ref).filter(|it: &&Member| it.generation == record.generation);
        observed.insert(node.clone(), node_report(record, member, standing(&incarnation, member, heard)));
    }
    // A node that is leaving or silent will hardly call the modules that move now, and its own modules need a place.
    let unfit = versions.unfit(state, |node| {
        observed.get(node).is_some_and(|seen| seen.standing == Standing::Ready) && !state.nodes[node].draining
    });
    for (node, unfit) in unfit {
        if let Some(observed) = observed.get_mut(&node) {
            observed.unfit = unfit;
        }
    }
    let gone = owners(state).into_iter().filter(|owner| has_gone(state, owner));
    let ended = gone.chain(heard.ended.iter().cloned()).collect();
    // The load of a shard that has moved fades at its source as it rises at its target. So the sum stays the same.
    let mut loads: BTreeMap<ModuleName, ShardLoad> = BTreeMap::new();
    for (shard, &(calls, kibibytes)) in
        members.values().filter(|member| member.alive).flat_map(|member| &member.shard_loads)
    {
        let load = loads.entry(shard.clone()).or_default();
        *load = [*load, ShardLoad { calls, kibibytes }].into_iter().sum();
    }
    let reports = Reports { applied_by_leased: heard.applied_by_leased, ..reports(state, spec, members, &observed) };
    Facts { loads, reports, ..Facts::new(state, spec, now, &observed, ended, heard.applied_by_all, limits) }
}

/// Returns what the scheduler knows of a node. `member` is its gossip, if that has arrived.
fn node_report(record: &Record, member: Option<&Member>, standing: Standing) -> NodeReport {
    let mut report = NodeReport {
        standing,
        ends: member.is_some_and(|member| member.ends),
        is_known: member.is_some(),
        serves: BTreeSet::new(),
        failed: BTreeMap::new(),
        cannot_start: BTreeSet::new(),
        avoids: BTreeMap::new(),
        unfit: BTreeMap::new(),
    };
    let Some(member) = member else { return report };
    for (module, hosted) in &member.hosting {
        if hosted.state == Stage::Serving {
            report.serves.insert(module.clone());
        } else if hosted.state == Stage::Failed {
            report.failed.insert(module.clone(), hosted.error.clone().unwrap_or_default());
        }
    }
    for (module, trouble) in &member.troubles {
        if trouble.cannot_start {
            report.cannot_start.insert(module.clone());
        }
        if let Some(reason) = &trouble.avoid {
            report.avoids.insert(module.clone(), reason.clone());
        }
    }
    // Only the owner of a module acts on its times, so the owner needs the right clock.
    if !member.clock_problem.is_empty() {
        for (module, _) in record.modules.iter().filter(|(_, declared)| declared.kind == Kind::Exclusive) {
            report.avoids.insert(module.clone(), "the clock is wrong there".to_owned());
        }
    }
    report
}

/// Returns the number of hosts that a pool wants: the most that any node has seen it need.
pub(crate) fn hosts_wanted(members: &Members, pool: &ModuleName) -> u16 {
    members
        .values()
        .filter(|member| member.alive)
        .filter_map(|member| Some(member.pools.get(pool)?.wanted))
        .max()
        .unwrap_or_default()
}

fn reports(state: &State, spec: &Spec, members: &Members, observed: &BTreeMap<NodeId, NodeReport>) -> Reports {
    let mut reports = Reports::default();
    for (module, _) in spec.pools() {
        let busy =
            members.iter().filter(|(_, member)| member.alive && member.pools.get(module).is_some_and(|load| load.busy));
        reports.busy.insert(module.clone(), busy.map(|(node, _)| node.clone()).collect());
        reports.wanted.insert(module.clone(), hosts_wanted(members, module));
    }
    for (module, address) in spec.externals() {
        if state.assignments.get(module).and_then(Assignment::address) == Some(address) {
            continue;
        }
        let callers = state.nodes.iter().filter(|(node, record)| {
            !record.left && observed[*node].standing != Standing::Silent && record.modules.contains_key(module)
        });
        for (node, _) in callers {
            let reach =
                members.get(node).and_then(|member| member.externals.get(module)).filter(|it| it.address == *address);
            if !reach.is_some_and(|reach| reach.is_ready) {
                let problem = reach.and_then(|reach| reach.problem.as_deref()).unwrap_or("it is connecting");
                reports
                    .unreached
                    .entry(module.clone())
                    .or_default()
                    .push(format!("{node} can't use {address} yet: {problem}"));
            }
        }
    }
    reports
}

/// Returns the standing of a node. Gossip is only a hint: a node that renews its lease is there, and a node that has not
/// renewed it for a whole lease is not. Perhaps only gossip reaches such a node, and then it serves no exclusive module.
fn standing(incarnation: &Incarnation, member: Option<&Member>, heard: &LeaseView) -> Standing {
    let renews = heard.renewing.contains(incarnation);
    match member {
        _ if heard.ended.contains(incarnation) => Standing::Silent,
        Some(member) if !member.alive && !renews => Standing::Silent,
        Some(member) => match member.lifecycle {
            Lifecycle::Joining | Lifecycle::Ready => Standing::Ready,
            Lifecycle::Draining | Lifecycle::Leaving => Standing::Draining,
        },
        // The node has joined, and gossip has yet to spread.
        None if renews => Standing::Ready,
        None => Standing::Silent,
    }
}

/// The present and the future places of a module: nodes, or an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Forecast {
    pub(crate) module: ModuleName,
    pub(crate) from: Vec<String>,
    pub(crate) to: Vec<String>,
    pub(crate) reason: String,
}

/// Plays the scheduler forward, to show what a spec leads to: as if every change were made at once and every module
/// started.
pub(crate) fn foresee(
    state: &State,
    spec: &Spec,
    members: &Members,
    versions: &Versions,
    now: Timestamp,
    limits: Limits,
) -> (Vec<Forecast>, scheduler::Plan) {
    let mut future = state.clone();
    let command = Command::SetSpec { expect: state.spec().0, spec: spec.clone(), why: String::new() };
    // The state refuses only a spec of another version.
    let _ = future.apply(state.index + 1, &Proposal::new(Timestamp(0), String::new(), command));
    let mut reasons: BTreeMap<ModuleName, String> = BTreeMap::new();
    let mut rounds = 0;
    let rest = loop {
        let heard = LeaseView { applied_by_all: future.index, ..LeaseView::default() };
        let mut facts = facts(&future, spec, members, &heard, versions, now, limits);
        // Nodes connect only to the addresses in force. A new address is taken to work.
        facts.reports.unreached.retain(|module, _| state.spec().1.external(module) == spec.external(module));
        let plan = scheduler::plan(&facts);
        if plan.changes.is_empty() || rounds == MAX_ROUNDS {
            break plan;
        }
        rounds += 1;
        for planned in plan.changes {
            reasons.entry(planned.module.clone()).or_insert(planned.reason);
            play(&mut future, planned.module, planned.change);
        }
    };
    let mut foreseen = Vec::new();
    for module in state.assignments.keys().chain(future.assignments.keys()).collect::<BTreeSet<_>>() {
        let from = places(state, module);
        let to = places(&future, module);
        if from != to {
            let reason = reasons.remove(module).unwrap_or_default();
            foreseen.push(Forecast { module: module.clone(), from, to, reason });
        }
    }
    (foreseen, rest)
}

/// Returns the address of an external module, or the hosts of any other.
fn places(state: &State, module: &ModuleName) -> Vec<String> {
    let Some(assignment) = state.assignments.get(module) else { return Vec::new() };
    match assignment.address() {
        Some(address) => vec![address.clone()],
        None => assignment.hosts().into_iter().map(ToString::to_string).collect(),
    }
}

/// Makes a change, and the changes that follow from it.
fn play(state: &mut State, module: ModuleName, change: AssignmentChange) {
    let follow: &[AssignmentChange] = match &change {
        AssignmentChange::Assign(_) => &[AssignmentChange::Activated],
        AssignmentChange::BeginMove { .. } => {
            &[AssignmentChange::Handover, AssignmentChange::Moved { bytes: 0, waited_us: 0 }]
        }
        _ => &[],
    };
    for change in std::iter::once(change).chain(follow.iter().cloned()) {
        let expect = state.assignments.get(&module).map_or(0, |assignment| assignment.version);
        let command = Command::Assignment { module: module.clone(), expect, change, why: String::new() };
        let index = state.index + 1;
        // A change that is refused is planned anew in the next round.
        let _ = state.apply(index, &Proposal::new(Timestamp(0), String::new(), command));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_decides_liveness_and_gossip_only_without_lease() {
        let a = Incarnation { node: NodeId::parse("a").unwrap(), generation: 1 };
        let member = |alive| Member { alive, ..Member::new(1, "127.0.0.1:1".parse().unwrap()) };
        let alive = member(true);
        let dead = member(false);
        let these = BTreeSet::from([a.clone()]);
        let nothing = LeaseView::default();
        let renews = LeaseView { renewing: these.clone(), ..LeaseView::default() };
        let ended = LeaseView { ended: these, ..LeaseView::default() };
        for (member, heard, expected) in [
            (Some(&alive), &nothing, Standing::Ready),
            (Some(&dead), &nothing, Standing::Silent),
            (None, &nothing, Standing::Silent),
            (Some(&dead), &renews, Standing::Ready),
            (None, &renews, Standing::Ready),
            (Some(&alive), &ended, Standing::Silent),
        ] {
            assert_eq!(standing(&a, member, heard), expected, "{member:?}, {heard:?}");
        }
    }
}

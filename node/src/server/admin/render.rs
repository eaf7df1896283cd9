//! Converts what a node knows of the cluster to the wire types of the operator's API. Pure.

use std::collections::{BTreeMap, BTreeSet};

use outpost_placement::{
    Assignment, Count, Event, Explanation, Hosting, Kind, ModuleDeclaration, Node, Plan, Shortfall, SpecVersion, State,
    document, scheduler,
};
use outpost_proto::{
    admin::v1::{self as proto, ExplainResponse},
    id::{ModuleName, NodeId, RaftId, Timestamp},
};

use super::{causes, external, summary};
use crate::{
    consensus::{Forecast, Leadership, view},
    machine::probes::{self, Rule},
    membership::{CallsInside, LeaseHealth, Lifecycle, Member, Members, Stage, is_failing, protocol_problems},
    server::view::View,
};

/// How long a module's lost or unused state is reported, in milliseconds.
const TOLD_MS: u64 = 24 * 60 * 60 * 1000;
/// Maximum number of events in an explanation.
const EVENTS: usize = 20;

pub(crate) fn cluster(view: &View, state: &State, members: &Members, leadership: &Leadership) -> proto::Cluster {
    let (placement, spec) = state.spec();
    let now = view.log.clock().now();
    let heard = view.heard(state).for_operators(state, members, &view.me);
    let facts = view::facts(state, spec, members, &heard, &view.versions, now, view.limits);
    let plan = scheduler::plan(&facts);
    let modules = Modules::new(state, members, leadership, plan, now).describe_all();
    let voters = leadership.voters.iter().map(|(id, node)| voter(*id, node, leadership, members)).collect();
    let votes: BTreeSet<&NodeId> = leadership.voters.values().collect();
    // A lost leader keeps its title until the other voters notice.
    let leader = leadership.leader.as_ref().map(|(_, node)| node.clone()).filter(|node| is_alive(members, node));
    // Gossip still remembers departed nodes that the log was told to forget.
    let there = members.iter().filter(|(_, member)| member.alive && member.lifecycle != Lifecycle::Leaving);
    let names: BTreeSet<&NodeId> = state.nodes.keys().chain(there.map(|(name, _)| name)).collect();
    // Gossip forgets a dead node after a while.
    let crashed = names.iter().copied().filter(|&name| {
        !members.contains_key(name)
            && state.nodes.get(name).is_some_and(|record| !record.left)
            && !votes.contains(name)
            && !state.assignments.values().any(|assignment| assignment.names(name))
    });
    let crashed = crashed.map(ToString::to_string).collect();
    let mut assigned: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for module in &modules {
        for host in module.hosts.iter().filter(|host| !module.shards.is_empty() || host.state == "serving") {
            assigned.entry(&host.node).or_default().insert(&module.name);
        }
    }
    let nodes = names.into_iter().map(|name| {
        let role = match leader.as_ref() == Some(name) {
            true => "leader",
            false if votes.contains(name) => "voter",
            false => "watcher",
        };
        node(name, state.nodes.get(name), members, role, assigned.remove(name.as_str()).unwrap_or_default())
    });
    let mut faults = Vec::new();
    let lacks_majority = !leadership.is_me && leadership.missing_majority(members).is_some();
    if leader.is_none() || lacks_majority {
        faults.push(no_leader(view, members, leadership));
    }
    faults.extend(view.log.lost().borrow().as_ref().map(|lost| lost.reason.clone()));
    faults.extend(protocol_problems(members));
    let alive = members.iter().filter(|(_, member)| member.alive);
    let wrong_clocks = alive.clone().filter(|(_, member)| !member.clock_problem.is_empty());
    faults.extend(wrong_clocks.map(|(name, member)| format!("on {name}, {}", member.clock_problem)));
    faults.extend(alive.flat_map(|(name, member)| member.trust.problems(name, now)));
    if !probes::is_broken(Rule::StatusNamesCauses) {
        faults.extend(causes::lines(state, members, &modules, lacks_majority));
    }
    proto::Cluster {
        id: state.cluster.clone(),
        application: members.get(&view.me).map(|member| member.application.clone()).unwrap_or_default(),
        seen_by: view.me.to_string(),
        leader: leader.as_ref().map(ToString::to_string).unwrap_or_default(),
        term: leadership.term,
        index: state.index,
        placement,
        desired_voters: state.voters_set,
        voters,
        nodes: nodes.collect(),
        modules,
        problems: faults,
        crashed,
        notes: orphans(state, now).collect(),
    }
}

fn is_alive(members: &Members, node: &NodeId) -> bool {
    members.get(node).is_some_and(|member| member.alive)
}

/// Says why this node knows no leader that runs.
fn no_leader(view: &View, members: &Members, leadership: &Leadership) -> String {
    if members.get(&view.me).is_none_or(|own| own.is_new) {
        return format!("{} has just started, and has not found the leader yet; try again in a few seconds", view.me);
    }
    let reason = view.log.obstacle().unwrap_or_else(|| leadership.pending_election());
    format!("nobody leads the placement log, so nothing can be changed: {reason}")
}

/// Describes the states that the program has lately ceased to use.
fn orphans(state: &State, now: Timestamp) -> impl Iterator<Item = String> {
    let recent = state.orphans.iter().filter(move |(_, orphan)| now.0.saturating_sub(orphan.since.0) < TOLD_MS);
    recent.map(|(module, orphan)| {
        let remedy = match orphan.is_in_store {
            true => "The store keeps it. If the module is durable again, newer entities overwrite the stored ones",
            false => "Only a checkpoint of it is kept, if it had one",
        };
        format!("no program uses the state of `{module}` any more. {remedy}. This note ends after a day")
    })
}

/// The facts from which the modules are described.
struct Modules<'a> {
    state: &'a State,
    members: &'a Members,
    leadership: &'a Leadership,
    now: Timestamp,
    declared: BTreeMap<&'a ModuleName, &'a ModuleDeclaration>,
    problems: BTreeMap<ModuleName, Vec<String>>,
    troubles: BTreeMap<&'a ModuleName, Vec<String>>,
    /// The shards that are about to change. Shards move in rounds, and between two rounds their module is not at rest.
    due: BTreeSet<ModuleName>,
}

impl<'a> Modules<'a> {
    fn new(state: &'a State, members: &'a Members, leadership: &'a Leadership, plan: Plan, now: Timestamp) -> Self {
        let mut problems: BTreeMap<ModuleName, Vec<String>> = BTreeMap::new();
        for unmet in plan.unplaced.into_iter().chain(plan.misplaced) {
            problems.entry(unmet.module).or_default().extend(unmet.reasons);
        }
        let due = plan.changes.into_iter().map(|planned| planned.module).filter(ModuleName::is_shard).collect();
        Self { state, members, leadership, now, declared: state.declared(), problems, troubles: troubles(members), due }
    }

    fn describe_all(&self) -> Vec<proto::ClusterModule> {
        let state = self.state;
        // A module that no program has keeps its assignment, so that its epochs rise if it returns. It is not shown.
        let modules = self.declared.iter().map(|(&module, &declared)| {
            let shards = state.shards.of(module.as_str()).into_iter().map(|(shard, range)| proto::ClusterModule {
                kind: "shard".to_owned(),
                range: range.to_string(),
                ..self.describe(shard)
            });
            let whole = external::describe(self.describe(module), module, declared, state, self.members);
            with_problems(summary::module(whole, shards.collect()), module, self.members)
        });
        modules.collect()
    }

    /// Describes a module or a shard by itself.
    fn describe(&self, module: &ModuleName) -> proto::ClusterModule {
        let &Self { state, members, now, .. } = self;
        let declared = self.declared.get(module).copied().or_else(|| state.declaration(module));
        let rules = declared.map(|declared| state.spec().1.effective(module, declared, now));
        let assignment = state.assignments.get(module);
        let hosts = assignment.map(|assignment| hosts(module, assignment, members)).unwrap_or_default();
        let (asked, wanted) = match rules.as_ref().map(|rules| rules.kind) {
            None => ("", 0),
            Some(Kind::Exclusive) => ("exclusive", 0),
            Some(Kind::Replicated(Count::Every)) => ("replicated", 0),
            Some(Kind::Replicated(Count::Exactly(count))) => ("replicated", count),
            Some(Kind::Pool { size, .. }) => ("pool", size.clamp(view::hosts_wanted(members, module))),
            Some(Kind::External) => ("external", 0),
        };
        let losses =
            assignment.and_then(|assignment| assignment.lost.as_ref()).into_iter().chain(state.losses.get(module));
        let lost = losses.max_by_key(|lost| lost.index).filter(|lost| now.0.saturating_sub(lost.at.0) < TOLD_MS);
        proto::ClusterModule {
            name: module.to_string(),
            kind: assignment.map_or(asked, |assignment| assignment.hosting.kind()).to_owned(),
            replicas: wanted.into(),
            state_class: declared.map(|declared| declared.state).unwrap_or_default().as_str().to_owned(),
            services: match declared {
                Some(declared) if !module.is_shard() => declared.services.clone(),
                _ => Vec::new(),
            },
            state: match module_state(assignment, &hosts, wanted.into(), members) {
                "serving" if self.due.contains(module) => "moving",
                state => state,
            }
            .to_owned(),
            epoch: assignment.map_or(0, |assignment| assignment.epoch.0),
            index: assignment.map_or(0, |assignment| assignment.version),
            hosts,
            active_move: assignment.and_then(|assignment| movement(module, assignment, members, self.leadership)),
            moving_to: assignment
                .and_then(Assignment::movement)
                .map(|moving| moving.to.node.to_string())
                .unwrap_or_default(),
            pin: rules.and_then(|rules| rules.pin).map(|pin| proto::ModulePin {
                node: pin.node.to_string(),
                reason: pin.reason,
                expires_ms: pin.expires.map_or(0, |expires| expires.0),
            }),
            problems: self.problems.get(module).cloned().unwrap_or_default(),
            runtime_problems: self.troubles.get(module).cloned().unwrap_or_default(),
            state_loss: lost.map(|lost| proto::StateLoss { at_ms: lost.at.0, text: lost.text.clone() }),
            ..proto::ClusterModule::default()
        }
    }
}

/// Adds the kinds of the problems that a module's live hosts report. With one of them, the module does not just serve.
fn with_problems(mut module: proto::ClusterModule, name: &ModuleName, members: &Members) -> proto::ClusterModule {
    let hosts =
        members.iter().filter(|(node, it)| it.alive && module.hosts.iter().any(|host| host.node == node.as_str()));
    let kinds: BTreeSet<&String> =
        hosts.filter_map(|(_, it)| it.troubles.get(name)).flat_map(|it| &it.problems).collect();
    module.impaired_by = kinds.into_iter().cloned().collect();
    if module.state == "serving" && !module.impaired_by.is_empty() {
        "impaired".clone_into(&mut module.state);
    }
    module
}

/// Returns what live nodes report about the failures and stalls of each module.
fn troubles(members: &Members) -> BTreeMap<&ModuleName, Vec<String>> {
    let mut troubles: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (node, member) in members.iter().filter(|(_, member)| member.alive) {
        let own = member.troubles.iter().flat_map(|(module, it)| it.symptoms.iter().map(move |it| (module, &it.text)));
        let of_hooks = member.pools.iter().filter_map(|(module, load)| Some((module, load.problem.as_ref()?)));
        for (module, text) in own.chain(of_hooks) {
            troubles.entry(module).or_default().push(format!("on {node}, {text}"));
        }
    }
    troubles
}

fn voter(raft_id: RaftId, node: &NodeId, leadership: &Leadership, members: &Members) -> proto::Voter {
    let leads = leadership.leader.as_ref().is_some_and(|(leader, _)| *leader == raft_id);
    let alive = members.get(node).is_some_and(|member| member.alive && member.raft_id == raft_id);
    let state = match (leads, alive) {
        (_, false) => "unreachable",
        (true, true) => "leader",
        (false, true) => "follower",
    };
    proto::Voter { node: node.to_string(), raft_id, state: state.to_owned() }
}

/// Describes a node. `modules` names the modules that the log places on it, since gossip does not list all.
fn node<'a>(
    name: &NodeId,
    record: Option<&Node>,
    members: &'a Members,
    role: &str,
    mut modules: BTreeSet<&'a str>,
) -> proto::ClusterNode {
    let member = members.get(name).map(AsRef::as_ref);
    let is_on_trial = record.is_some_and(|record| record.is_on_trial);
    let known = member.filter(|member| record.is_none_or(|record| member.generation >= record.generation));
    let state = match (record, known) {
        (Some(record), _) if record.left => "left",
        (_, Some(member)) if !member.alive && member.is_new => "joining",
        (_, Some(member)) if !member.alive => "dead",
        (_, Some(member)) => match member.lifecycle {
            Lifecycle::Joining => "joining",
            Lifecycle::Ready if member.lease == LeaseHealth::Missing => "no-lease",
            Lifecycle::Ready if member.unready.is_some() || is_on_trial => "unready",
            Lifecycle::Ready if is_failing(name, &member.troubles, members) => "unready",
            Lifecycle::Ready => "ready",
            Lifecycle::Draining => "draining",
            Lifecycle::Leaving => "leaving",
        },
        (_, None) => "dead",
    };
    modules.extend(known.into_iter().flat_map(|member| member.hosting.keys()).map(ModuleName::module));
    proto::ClusterNode {
        name: name.to_string(),
        generation: known.map(|member| member.generation).or(record.map(|record| record.generation)).unwrap_or(0),
        state: state.to_owned(),
        cordoned: record.is_some_and(|record| record.cordoned),
        drained: record.is_some_and(|record| record.draining),
        role: role.to_owned(),
        version: known
            .map(|member| member.version.clone())
            .or(record.map(|record| record.version.clone()))
            .unwrap_or_default(),
        protocol: known.map(|member| member.protocol).or(record.map(|record| record.protocol)).map_or(0, |it| it.0),
        ingress: known.map(|member| member.ingress.clone()).unwrap_or_default(),
        tls: known.is_some_and(|member| member.ingress_tls),
        address: known.map(|member| member.address.to_string()).unwrap_or_default(),
        admin: known.map(|member| member.admin.clone()).unwrap_or_default(),
        certificate_expires_ms: known.map_or(0, |member| member.trust.expires.0),
        gossip_keys: known.map(|member| member.trust.keys.clone()).unwrap_or_default(),
        persistent: known.map(|member| member.persistent).or(record.map(|record| record.persistent)).unwrap_or(false),
        labels: record.map(|record| record.labels.clone().into_iter().collect()).unwrap_or_default(),
        modules: match state {
            "dead" | "left" => Vec::new(),
            _ => modules.into_iter().map(str::to_owned).collect(),
        },
        calls_in_flight: known.map_or(0, |member| member.load.calls_in_flight),
        connections: known.map_or(0, |member| member.load.connections),
    }
}

/// Returns whether a member is a later process of the node that owns a module. It does not have the module yet.
fn has_replaced_owner(member: &Member, node: &NodeId, assignment: &Assignment) -> bool {
    let Hosting::Exclusive { owner, .. } = &assignment.hosting else { return false };
    owner.node == *node && member.generation > owner.generation
}

/// Returns whether a node is alive, and has not restarted since it became the owner of an assignment.
fn is_running(node: &NodeId, assignment: &Assignment, members: &Members) -> bool {
    members.get(node).is_some_and(|member| member.alive && !has_replaced_owner(member, node, assignment))
}

fn hosts(module: &ModuleName, assignment: &Assignment, members: &Members) -> Vec<proto::ModuleHost> {
    let is_exclusive = matches!(assignment.hosting, Hosting::Exclusive { .. });
    let hosts = assignment.hosts().into_iter().map(|node| {
        let member = members.get(node).filter(|member| !has_replaced_owner(member, node, assignment));
        let hosted = member.filter(|member| member.alive).and_then(|member| member.hosting.get(module));
        let down = member.and_then(|member| member.troubles.get(module)).filter(|trouble| trouble.down);
        let lacks_lease = member.is_some_and(|member| member.alive && member.lease == LeaseHealth::Missing);
        let state = match hosted.map(|hosted| hosted.state) {
            _ if is_exclusive && lacks_lease => "no-lease",
            Some(Stage::Starting) | None if down.is_some() => "restarting",
            Some(Stage::Starting) => "starting",
            Some(Stage::Failed) => "failed",
            Some(Stage::Serving) => "serving",
            Some(Stage::Draining) => "draining",
            // Gossip is late: the assignment already says that the node serves the module.
            Some(Stage::Ready) | None if assignment.is_settled() && member.is_some_and(|member| member.alive) => {
                "serving"
            }
            Some(Stage::Ready) => "ready",
            None if is_exclusive && member.is_some_and(|member| member.alive) => {
                if assignment.source().is_some() {
                    "draining"
                } else {
                    "starting"
                }
            }
            None => "unknown",
        };
        let error = hosted.and_then(|hosted| hosted.error.clone()).unwrap_or_default();
        proto::ModuleHost { node: node.to_string(), state: state.to_owned(), error }
    });
    hosts.collect()
}

/// Returns the move of a module that is under way, its phase, and what it waits for.
fn movement(
    module: &ModuleName,
    assignment: &Assignment,
    members: &Members,
    leadership: &Leadership,
) -> Option<proto::MoveStatus> {
    let movement = assignment.movement()?;
    let from =
        assignment.source().map_or_else(|| assignment.hosts().into_iter().next(), |from| Some(&from.who.node))?;
    let to = &movement.to.node;
    let source = members.get(from).and_then(|member| member.hosting.get(module));
    let target = members.get(to).and_then(|member| member.hosting.get(module));
    let phase = match (assignment.source(), target.map(|hosted| hosted.state)) {
        _ if movement.split.is_some() => "splitting",
        (None, Some(Stage::Ready)) => "copying",
        (None, _) => "starting",
        (Some(_), Some(Stage::Starting)) => "activating",
        (Some(_), _) if source.is_some_and(|hosted| hosted.state == Stage::Draining) => "sealed",
        (Some(_), _) => "draining",
    };
    let CallsInside { calls, streams, closed } = source.and_then(|hosted| hosted.inside).unwrap_or_default();
    let error = target.and_then(|hosted| hosted.error.as_ref()).map(|error| format!(" ({error})")).unwrap_or_default();
    let waits_for = match phase {
        _ if leadership.leader.is_none() => "most of the voters: nobody leads the placement log".to_owned(),
        _ if !is_alive(members, to) => format!("{to}, which does not answer"),
        "activating" => format!("{to} to serve it{error}"),
        _ if !is_alive(members, from) => format!("{from}, which does not answer"),
        "splitting" => format!("{to} to start the new shards, and to divide the state"),
        "starting" => format!("{to} to start it{error}"),
        "copying" => format!("{to} to take a copy of its state"),
        _ if streams == 1 => format!("1 stream of answers to end on {from}"),
        _ if streams > 1 => format!("{streams} streams of answers to end on {from}"),
        _ if calls == 1 => format!("1 call to end on {from}"),
        _ if calls > 1 => format!("{calls} calls to end on {from}"),
        _ => format!("{to} to take the rest of its state"),
    };
    Some(proto::MoveStatus {
        id: movement.id,
        from: from.to_string(),
        to: to.to_string(),
        phase: phase.to_owned(),
        started_ms: movement.at.0,
        bytes: target.map_or(0, |hosted| hosted.bytes),
        author: movement.by.clone(),
        waits_for,
        calls,
        streams,
        closed_ms: closed.0,
    })
}

fn module_state(
    assignment: Option<&Assignment>,
    hosts: &[proto::ModuleHost],
    wanted: usize,
    members: &Members,
) -> &'static str {
    let Some(assignment) = assignment else { return "unplaced" };
    match &assignment.hosting {
        _ if hosts.iter().any(|host| host.state == "no-lease") => "degraded",
        Hosting::Exclusive { .. } if assignment.movement().is_some() => "moving",
        Hosting::Exclusive { owner, .. } if !is_running(&owner.node, assignment, members) => "degraded",
        _ if hosts.iter().any(|host| host.state == "restarting") => "degraded",
        Hosting::Exclusive { .. } if assignment.is_settled() => "serving",
        Hosting::Exclusive { .. } => "starting",
        Hosting::External { .. } => "serving",
        // An idle pool needs no host.
        Hosting::Pool { .. } if hosts.is_empty() && wanted == 0 => "serving",
        _ if hosts.is_empty() => "unplaced",
        Hosting::Replicated { .. } | Hosting::Pool { .. } => {
            let serving = hosts.iter().filter(|host| host.state == "serving").count();
            match serving {
                0 => "starting",
                serving if serving < hosts.len().max(wanted) => "degraded",
                _ => "serving",
            }
        }
    }
}

pub(crate) fn explanation(
    module: &ModuleName,
    explained: Explanation,
    cluster: proto::Cluster,
    state: &State,
) -> ExplainResponse {
    let found = cluster.module(module.as_str()).cloned();
    let about = state.events.iter().filter(|event| concerns(event, module));
    let mut events: Vec<proto::Event> = about.rev().take(EVENTS).map(|it| event(it)).collect();
    events.reverse();
    let verdicts = explained.nodes.into_iter().map(|verdict| proto::NodeVerdict {
        node: verdict.node.to_string(),
        host: verdict.host,
        eligible: verdict.eligible,
        reason: verdict.reason,
    });
    let module = found.map(|found| {
        if found.shards.is_empty() { proto::ClusterModule { problems: explained.problems, ..found } } else { found }
    });
    ExplainResponse { module, rules: explained.rules, nodes: verdicts.collect(), events }
}

/// Returns whether an event is about a module or a shard.
fn concerns(event: &Event, module: &ModuleName) -> bool {
    let Some(other) = &event.module else { return false };
    // An event of a batch names only the module of its shards.
    other == module || other.module() == module.as_str() || other.as_str() == module.module()
}

/// Returns the phases of moves that have no entries in the log, by module.
pub(crate) fn phases(state: &State, members: &Members, leadership: &Leadership) -> BTreeMap<ModuleName, proto::Event> {
    // Shards move by the hundred, and each in a moment.
    let moving = state.assignments.iter().filter(|(module, _)| !module.is_shard());
    let phases = moving.filter_map(|(module, assignment)| {
        let movement = movement(module, assignment, members, leadership)?;
        let proto::MoveStatus { from, to, phase, waits_for, .. } = movement;
        let text = match phase.as_str() {
            "copying" => format!("{to} takes the state of {module}, which {from} serves"),
            "draining" => format!("{from} is about to let go of {module}"),
            "sealed" => format!("{from} lets go of {module}: callers wait"),
            _ => return None,
        };
        let event = proto::Event {
            kind: format!("move-{phase}"),
            module: module.to_string(),
            node: to,
            text: format!("{text}; it waits for {waits_for}"),
            ..proto::Event::default()
        };
        Some((module.clone(), event))
    });
    phases.collect()
}

pub(crate) fn event(event: &Event) -> proto::Event {
    proto::Event {
        index: event.index,
        at_ms: event.at.0,
        kind: event.kind.clone(),
        module: event.module.as_ref().map(ToString::to_string).unwrap_or_default(),
        node: event.node.as_ref().map(ToString::to_string).unwrap_or_default(),
        author: event.by.clone(),
        text: event.text.clone(),
    }
}

pub(crate) fn version(known: &SpecVersion) -> proto::PlacementVersion {
    proto::PlacementVersion {
        version: known.version,
        at_ms: known.at.0,
        author: known.by.clone(),
        reason: known.why.clone(),
        document: document::render(&known.spec),
    }
}

pub(crate) fn foreseen(foreseen: Forecast) -> proto::PlannedChange {
    proto::PlannedChange {
        module: foreseen.module.to_string(),
        from: foreseen.from,
        to: foreseen.to,
        reason: foreseen.reason,
    }
}

pub(crate) fn unmet(unmet: Shortfall) -> proto::Unplaced {
    proto::Unplaced { module: unmet.module.to_string(), reasons: unmet.reasons }
}

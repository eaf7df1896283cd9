//! Property tests that run the scheduler against random sequences of joins, failures, drains and placement changes.

use std::collections::{BTreeMap, BTreeSet};

use outpost_proto::id::{Incarnation, ModuleName, NodeId};
use proptest::{collection::vec, option, prelude::*, sample::select};

use super::{
    NodeCondition, Plan, SchedulingInfo,
    context::SchedulingContext,
    targets::Targets,
    world::{SchedulerWorld, declared, module, node},
};
use crate::{
    assignment::{Assignment, AssignmentChange, Hosting, MoveCause},
    document::{Document, check},
    spec::{HostingKind, KindName, Pin, ReplicaCount, RuleOrigin, Rules, Spec, StateClass},
    state::ModuleDeclaration,
};

const NODES: [&str; 6] = ["node-1", "node-2", "node-3", "a", "shop-0", "z9"];
const MODULES: [&str; 8] = ["cart", "checkout", "ledger", "mail", "payment", "pricing", "stock", "users"];
const ZONES: [&str; 2] = ["a", "b"];

/// A simulated cluster event. Events that do not apply to the current state are ignored.
#[derive(Debug, Clone)]
#[expect(clippy::large_enum_variant, reason = "each test case only creates a few dozen events")]
enum ClusterEvent {
    Join(usize, Option<usize>),
    Leave(usize),
    /// Crashes a node. The flag indicates whether its lease expires immediately.
    Crash(usize, bool),
    ExpireLeases(usize),
    SetCondition(usize, NodeCondition),
    /// Asks a node to shut down, which starts a drain.
    Stop(usize),
    Cordon(usize, bool),
    Fail(usize, usize),
    Move(usize, usize),
    ApplySpec(Spec),
    /// Lets the nodes make one step of progress.
    Act,
    /// Computes and applies a single plan.
    Plan,
    Settle,
}

fn any_node() -> impl Strategy<Value = usize> {
    0..NODES.len()
}

fn any_module() -> impl Strategy<Value = usize> {
    0..MODULES.len()
}

fn any_count() -> impl Strategy<Value = ReplicaCount> {
    prop_oneof![Just(ReplicaCount::Every), (1_u16..4).prop_map(ReplicaCount::Exactly)]
}

fn names() -> impl Strategy<Value = Option<BTreeSet<ModuleName>>> {
    option::weighted(0.2, vec(select(&MODULES[..]), 0..3).prop_map(|names| names.into_iter().map(module).collect()))
}

prop_compose! {
    fn rules(tied: bool)(
        kind in option::weighted(0.3, select(&[KindName::Exclusive, KindName::Replicated][..])),
        replicas in option::weighted(0.3, any_count()),
        zone in option::weighted(0.3, select(&ZONES[..])),
        spread in option::weighted(0.3, Just("zone".to_owned())),
        with in names(),
        apart in names(),
        pin in option::weighted(0.1, select(&NODES[..])),
    ) -> Rules {
        let pin = pin.map(|name| Pin { node: node(name), reason: "a test".into(), expires: None });
        let require = zone.map(|zone| [("zone".to_owned(), zone.to_owned())].into());
        let with = if tied { with } else { None };
        let apart = if tied { apart } else { None };
        Rules { kind, replicas, require, spread, with, apart, pin, ..Rules::default() }
    }
}

fn any_spec(tied: bool) -> impl Strategy<Value = Spec> {
    vec((select(&MODULES[..]), rules(tied)), 0..5).prop_map(|modules| Spec {
        default: Rules::default(),
        modules: modules.into_iter().map(|(name, rules)| (module(name), rules)).collect(),
    })
}

fn event(tied: bool) -> impl Strategy<Value = ClusterEvent> {
    let condition = select(&[NodeCondition::Ready, NodeCondition::Draining, NodeCondition::Unresponsive][..]);
    prop_oneof![
        4 => (any_node(), option::of(0..ZONES.len())).prop_map(|(node, zone)| ClusterEvent::Join(node, zone)),
        1 => any_node().prop_map(ClusterEvent::Leave),
        1 => (any_node(), any::<bool>()).prop_map(|(node, ended)| ClusterEvent::Crash(node, ended)),
        1 => any_node().prop_map(ClusterEvent::ExpireLeases),
        3 => (any_node(), condition).prop_map(|(node, condition)| ClusterEvent::SetCondition(node, condition)),
        1 => any_node().prop_map(ClusterEvent::Stop),
        1 => (any_node(), any::<bool>()).prop_map(|(node, cordoned)| ClusterEvent::Cordon(node, cordoned)),
        1 => (any_node(), any_module()).prop_map(|(node, module)| ClusterEvent::Fail(node, module)),
        2 => (any_module(), any_node()).prop_map(|(module, node)| ClusterEvent::Move(module, node)),
        2 => any_spec(tied).prop_map(ClusterEvent::ApplySpec),
        3 => Just(ClusterEvent::Act),
        3 => Just(ClusterEvent::Plan),
        2 => Just(ClusterEvent::Settle),
    ]
}

fn any_program() -> impl Strategy<Value = BTreeMap<ModuleName, ModuleDeclaration>> {
    let kind = prop_oneof![
        3 => Just((HostingKind::Exclusive, false)),
        1 => Just((HostingKind::Exclusive, true)),
        2 => any_count().prop_map(|count| (HostingKind::Replicated(count), false)),
    ];
    vec(kind, MODULES.len()).prop_map(|kinds| {
        let modules = MODULES.iter().map(|name| module(name));
        modules.zip(kinds.into_iter().map(|(kind, stateful)| declared(kind, stateful))).collect()
    })
}

impl SchedulerWorld {
    fn apply_event(&mut self, event: &ClusterEvent) {
        let known = |world: &Self, index: &usize| world.state.incarnation(&node(NODES[*index])).is_some();
        match event {
            ClusterEvent::Join(index, zone) => {
                let name = node(NODES[*index]);
                // If the node already exists, this simulates a restart, possibly before its old lease has expired.
                self.join(name.as_str(), &zone.map(|zone| ("zone", ZONES[zone])).into_iter().collect::<Vec<_>>());
            }
            ClusterEvent::Leave(index) if known(self, index) => self.leave(NODES[*index]),
            ClusterEvent::Crash(index, ended) if known(self, index) => {
                self.set_condition(NODES[*index], NodeCondition::Unresponsive);
                if *ended {
                    self.crash(NODES[*index]);
                }
            }
            ClusterEvent::ExpireLeases(index) if known(self, index) => {
                // Expire the leases of all previous incarnations.
                let now = self.incarnation(NODES[*index]);
                for generation in 1..now.generation {
                    self.ended.insert(outpost_proto::id::Incarnation { generation, ..now.clone() });
                }
            }
            ClusterEvent::SetCondition(index, condition) if known(self, index) => {
                let incarnation = self.incarnation(NODES[*index]);
                // An incarnation cannot come back once its lease has expired.
                if !self.ended.contains(&incarnation) {
                    self.set_condition(NODES[*index], *condition);
                }
            }
            ClusterEvent::Stop(index)
                if known(self, index) && !self.ended.contains(&self.incarnation(NODES[*index])) =>
            {
                self.ends(NODES[*index]);
            }
            ClusterEvent::Cordon(index, cordoned) if known(self, index) => self.cordon(NODES[*index], *cordoned),
            ClusterEvent::Fail(index, of) if known(self, index) => {
                let name = module(MODULES[*of]);
                // A module that is already serving on the node cannot fail to start there.
                if !self.observed[&node(NODES[*index])].serves.contains(&name) {
                    self.fail(NODES[*index], MODULES[*of]);
                }
            }
            ClusterEvent::Move(of, index) if known(self, index) => {
                let to = self.incarnation(NODES[*index]);
                let assignment =
                    self.state.assignments.get(&module(MODULES[*of])).map(|assignment| assignment.hosting.clone());
                // The log rejects a move unless the current owner has activated the module.
                if let Some(Hosting::Exclusive { owner, active: true, moving: None, from: None, .. }) = assignment
                    && owner != to
                {
                    self.assignment(MODULES[*of], AssignmentChange::StartMove { to, cause: MoveCause::Operator });
                }
            }
            ClusterEvent::ApplySpec(spec) => self.apply_spec(spec.clone()),
            ClusterEvent::Act => _ = self.act(),
            ClusterEvent::Plan => {
                let plan = self.plan();
                assert_plan_invariants(self, &plan);
                self.apply_plan(&plan);
            }
            ClusterEvent::Settle => settle(self),
            _ => {}
        }
    }
}

/// Runs the scheduler until the cluster converges, checking the invariants of every intermediate plan.
fn settle(world: &mut SchedulerWorld) {
    let bound = 60 + 8 * MODULES.len();
    for _ in 0..bound {
        let plan = world.plan();
        assert_plan_invariants(world, &plan);
        world.apply_plan(&plan);
        if !world.act() && plan.changes.is_empty() {
            return;
        }
    }
    panic!("placement did not converge: {:#?}", world.plan().changes);
}

/// Asserts the invariants that every plan must satisfy.
fn assert_plan_invariants(world: &SchedulerWorld, plan: &Plan) {
    let info = world.info();
    assert_eq!(*plan, super::plan(&info), "planning should be deterministic");
    let mut modules: Vec<&ModuleName> = plan.changes.iter().map(|planned| &planned.module).collect();
    modules.dedup();
    assert_eq!(modules.len(), plan.changes.len(), "expected at most one change per assignment");
    for planned in &plan.changes {
        let assignment = info.assignments.get(&planned.module);
        let stateful = info.declared[&planned.module].state == StateClass::Fixed;
        match &planned.change {
            AssignmentChange::Assign(to) => {
                assert_safe_to_assign(&info, assignment, &planned.module, to);
                // If one side of a handover is lost, the surviving node keeps the module even if it is draining.
                let keeps =
                    assignment.is_some_and(|assignment| assignment.source().is_some() && assignment.names(&to.node));
                let condition = info.nodes[&to.node].condition;
                assert!(
                    condition == NodeCondition::Ready || (keeps && condition == NodeCondition::Draining),
                    "{planned:?}"
                );
                let again = assignment.is_some_and(|assignment| assignment.hosts().contains(&&to.node));
                let moved = assignment.and_then(Assignment::moving).is_some_and(|moving| moving.to == *to);
                assert!(
                    !info.nodes[&to.node].cordoned || again || moved || keeps,
                    "{planned:?} places a new module on a cordoned node"
                );
            }
            AssignmentChange::StartMove { to, cause } => {
                assert_ne!(*cause, MoveCause::Operator);
                assert_eq!(*cause == MoveCause::Balance, planned.reason.starts_with("rebalancing"), "{planned:?}");
                let may_discard_state = assignment.is_some_and(|assignment| {
                    assignment.hosts().iter().any(|host| info.nodes[*host].may_discard_state)
                });
                assert!(!stateful || may_discard_state, "{planned:?} would lose state");
                assert!(!info.nodes[&to.node].cordoned, "{planned:?} places a new module on a cordoned node");
                assert_eq!(info.nodes[&to.node].condition, NodeCondition::Ready, "{planned:?}");
            }
            AssignmentChange::Replicate(hosts) => {
                assert!(!hosts.is_empty());
                assert!(!stateful);
                let before = assignment.map(Assignment::hosts).unwrap_or_default();
                for host in hosts.iter().filter(|host| !before.contains(host)) {
                    assert!(!info.nodes[host].cordoned, "{planned:?} places a new module on a cordoned node");
                    assert_eq!(info.nodes[host].condition, NodeCondition::Ready, "{planned:?}");
                }
            }
            AssignmentChange::AbortMove => assert!(assignment.and_then(Assignment::moving).is_some()),
            other => panic!("{other:?} should only be proposed by a host, not by the scheduler"),
        }
    }
    let moving = info.assignments.values().filter(|assignment| assignment.movement().is_some()).count();
    let started =
        plan.changes.iter().filter(|planned| matches!(planned.change, AssignmentChange::StartMove { .. })).count();
    if plan.changes.iter().any(|planned| planned.reason.starts_with("rebalancing")) {
        assert!(
            moving + started <= info.limits.max_rebalance_moves,
            "rebalance limit exceeded: {moving} moves in progress and {started} started"
        );
    }
}

/// Asserts that no other node can still be serving a module that is about to be assigned.
fn assert_safe_to_assign(
    info: &SchedulingInfo<'_>,
    assignment: Option<&Assignment>,
    name: &ModuleName,
    to: &Incarnation,
) {
    let settled = assignment.is_some_and(Assignment::is_settled);
    match assignment.map(|assignment| &assignment.hosting) {
        None => {}
        Some(Hosting::Exclusive { owner, from: Some(from), .. }) => {
            for process in [owner, &from.process].into_iter().filter(|process| *process != to) {
                assert!(info.has_ended(process), "{process} might still be serving {name}");
            }
        }
        Some(Hosting::Exclusive { owner, .. }) => {
            let failed = !settled && info.nodes.get(&owner.node).is_some_and(|node| node.failed.contains_key(name));
            assert!(failed || info.has_ended(owner), "{owner} might still be serving {name}");
        }
        Some(Hosting::Pool { .. } | Hosting::External { .. }) => {
            unreachable!("generated specs never contain pools or external modules")
        }
        Some(Hosting::Replicated { hosts }) => {
            assert_eq!(hosts.len(), 1);
            assert!(info.applied_by_all >= assignment.map_or(0, |assignment| assignment.version));
        }
    }
}

/// Asserts that the cluster has converged and that every unsatisfied rule is reported.
fn is_settled(world: &SchedulerWorld) {
    let plan = world.plan();
    assert_eq!(plan.changes, []);
    let info = world.info();
    let context = SchedulingContext::of(&info);
    let targets = Targets::find(&context);
    let reported: BTreeSet<&ModuleName> =
        plan.unplaced.iter().chain(&plan.misplaced).map(|unmet| &unmet.module).collect();
    for (name, rules) in &context.rules {
        let hosts = info.assignments.get(*name).map(Assignment::hosts).unwrap_or_default();
        for host in &hosts {
            let rejection = targets.rejection(&context, name, host);
            assert!(
                rejection.is_none() || reported.contains(*name),
                "unreported violation for {name} on {host}: {rejection:?}"
            );
        }
        let enough = match rules.kind {
            HostingKind::Exclusive | HostingKind::Replicated(ReplicaCount::Every) => !hosts.is_empty(),
            HostingKind::Replicated(ReplicaCount::Exactly(count)) | HostingKind::Pool { hosts: count, .. } => {
                hosts.len() >= usize::from(count)
            }
            HostingKind::External => true,
        };
        assert!(
            enough || reported.contains(*name),
            "{name} has too few hosts ({hosts:?}), but no problem was reported"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn placement_settles_after_any_events(program in any_program(), events in vec(event(true), 1..40)) {
        let mut world = SchedulerWorld::new(&[], &[]);
        world.program = program;
        for event in &events {
            world.apply_event(event);
        }
        settle(&mut world);
        is_settled(&world);
    }

    #[test]
    fn every_placeable_module_is_placed(program in any_program(), events in vec(event(false), 1..40)) {
        let mut world = SchedulerWorld::new(&[], &[]);
        world.program = program;
        for event in &events {
            world.apply_event(event);
        }
        // Expire all outstanding leases, so that every owner is either reachable or safe to replace.
        for (name, record) in BTreeMap::clone(&world.state.nodes) {
            for generation in 1..=record.generation {
                let silent = world.observed[&name].condition == NodeCondition::Unresponsive;
                if generation < record.generation || silent {
                    world.ended.insert(outpost_proto::id::Incarnation { node: name.clone(), generation });
                }
            }
        }
        settle(&mut world);
        is_settled(&world);
        let info = world.info();
        let context = SchedulingContext::of(&info);
        for (name, rules) in &context.rules {
            let hosts = info.assignments.get(*name).map(Assignment::hosts).unwrap_or_default();
            let candidates = context.candidates(name);
            match rules.kind {
                HostingKind::Replicated(ReplicaCount::Every) => {
                    for candidate in candidates {
                        prop_assert!(hosts.contains(&candidate), "{name} should be placed on {candidate}");
                    }
                }
                HostingKind::Pool { .. } | HostingKind::External => unreachable!("generated specs never contain pools or external modules"),
                HostingKind::Exclusive | HostingKind::Replicated(ReplicaCount::Exactly(_)) => {
                    let count = if let HostingKind::Replicated(ReplicaCount::Exactly(count)) = rules.kind { usize::from(count) } else { 1 };
                    let fit = hosts.iter().filter(|host| candidates.contains(**host)).count();
                    let stateful = info.declared[*name].state == StateClass::Fixed && !hosts.is_empty();
                    prop_assert!(fit == count.min(candidates.len()) || stateful, "{name}: {hosts:?} of {candidates:?}");
                }
            }
        }
    }

    #[test]
    fn validated_spec_can_be_placed(program in any_program(), spec in any_spec(false), nodes in 1..=NODES.len()) {
        let mut world = SchedulerWorld::new(&[], &[]);
        world.program = program;
        for (index, name) in NODES.iter().enumerate().take(nodes) {
            world.join(name, &[("zone", ZONES[index % 2])]);
        }
        let document = Document::of("the placement", spec.clone());
        if check(&document, &world.info()).is_empty() {
            world.apply_spec(spec);
            settle(&mut world);
            let info = world.info();
            for unmet in world.plan().unplaced {
                // Validation only covers the document, so a registration can still request more replicas than there are
                // nodes.
                let rules = info.spec.effective(&unmet.module, &info.declared[&unmet.module], info.now);
                prop_assert_eq!(rules.origins.replicas, RuleOrigin::Registration, "{:?}", unmet);
                prop_assert!(matches!(rules.kind, HostingKind::Replicated(ReplicaCount::Exactly(_))), "{:?}", unmet);
            }
        }
    }

    #[test]
    fn the_order_in_which_nodes_join_does_not_matter(
        program in any_program(),
        spec in any_spec(true),
        nodes in Just((0..NODES.len()).collect::<Vec<_>>()).prop_shuffle(),
    ) {
        let build = |order: &[usize]| {
            let mut world = SchedulerWorld::new(&[], &[]);
            world.program = program.clone();
            for index in order {
                world.join(NODES[*index], &[("zone", ZONES[*index % 2])]);
            }
            world.apply_spec(spec.clone());
            world
        };
        let sorted: Vec<usize> = (0..NODES.len()).collect();
        prop_assert_eq!(build(&nodes).plan(), build(&sorted).plan());
    }

    #[test]
    fn new_node_receives_at_most_its_fair_share(nodes in 1_usize..6, modules in 1_usize..40, max_rebalance_moves in 1_usize..5) {
        let modules: Vec<String> = (0..modules).map(|index| format!("m{index}")).collect();
        let modules: Vec<&str> = modules.iter().map(String::as_str).collect();
        let mut world = SchedulerWorld::new(&NODES[..nodes], &modules);
        world.limits.max_rebalance_moves = max_rebalance_moves;
        world.settle();
        prop_assert!(imbalance(&world) <= 1);
        world.join("new", &[]);
        let changes = world.settle();
        let share = modules.len().div_ceil(nodes + 1);
        prop_assert!(changes.len() <= share, "{} moves for a share of {share}", changes.len());
        for planned in &changes {
            let to_new = matches!(&planned.change, AssignmentChange::StartMove { to, .. } if to.node == node("new"));
            prop_assert!(to_new, "{planned:?}");
        }
        prop_assert!(imbalance(&world) <= 1);
    }

    #[test]
    fn departing_node_moves_only_its_own_modules(nodes in 2_usize..6, modules in 1_usize..40, drains: bool) {
        let modules: Vec<String> = (0..modules).map(|index| format!("m{index}")).collect();
        let modules: Vec<&str> = modules.iter().map(String::as_str).collect();
        let mut world = SchedulerWorld::new(&NODES[..nodes], &modules);
        world.settle();
        let had: BTreeSet<ModuleName> =
            modules.iter().filter(|name| world.hosts(name) == NODES[0]).map(|name| module(name)).collect();
        if drains {
            world.set_condition(NODES[0], NodeCondition::Draining);
        } else {
            world.crash(NODES[0]);
        }
        let changes = world.settle();
        let moved: BTreeSet<ModuleName> = changes.iter().map(|planned| planned.module.clone()).collect();
        prop_assert_eq!(changes.len(), had.len());
        prop_assert_eq!(moved, had);
        prop_assert!(imbalance(&world) <= 1);
    }
}

/// Returns the difference in module count between the most and least loaded ready nodes.
fn imbalance(world: &SchedulerWorld) -> usize {
    let mut load: BTreeMap<&NodeId, usize> = BTreeMap::new();
    for (name, observed) in &world.observed {
        if observed.condition == NodeCondition::Ready {
            load.insert(name, 0);
        }
    }
    for assignment in world.state.assignments.values() {
        for host in assignment.hosts() {
            if let Some(load) = load.get_mut(host) {
                *load += 1;
            }
        }
    }
    let max = load.values().max();
    let least = load.values().min();
    max.copied().unwrap_or_default() - least.copied().unwrap_or_default()
}

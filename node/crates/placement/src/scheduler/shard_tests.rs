//! Tests for shard placement and the corresponding log entries.

use proptest::prelude::*;

use super::{
    world::{SchedulerWorld, declared, module, node},
    *,
};
use crate::{Command, Hosting, HostingKind, MethodKeys, MoveCause, Sharding, Split, StateClass};

fn sharding(count: u16) -> Sharding {
    Sharding { count, keys: MethodKeys::default() }
}

/// Creates a cluster with an `orders` module and a `cart` module that is split into `count` shards.
fn world(nodes: &[&str], count: u16, state: StateClass) -> SchedulerWorld {
    let mut world = SchedulerWorld::new(&[], &["orders"]);
    let cart = ModuleDeclaration { state, sharding: Some(sharding(count)), ..declared(HostingKind::Exclusive, false) };
    world.program.insert(module("cart"), cart);
    for name in nodes.iter() {
        world.join(name, &[]);
    }
    world.command(Command::Split(world.state.first_split().unwrap()));
    settle(&mut world, &[]);
    world
}

/// Applies plans until the cluster converges, and returns the number of moves.
///
/// `calls` specifies the call rate of each shard, starting with the first.
fn settle(world: &mut SchedulerWorld, calls: &[u32]) -> usize {
    let mut moves = 0;
    for _ in 0..100 {
        let cart = module("cart");
        let loads = cart.shards(u16::MAX).zip(calls.iter().map(|&calls| ShardLoad { calls, kibibytes: 0 })).collect();
        let Plan { changes, .. } = plan(&SchedulingInfo { loads, ..world.info() });
        if changes.is_empty() {
            return moves;
        }
        let started = changes.iter().filter(|it| matches!(it.change, AssignmentChange::StartMove { .. })).count();
        assert!(started <= world.limits.max_concurrent_moves);
        moves += started;
        let commands = changes.into_iter().map(|it| Command::Assignment {
            module: it.module,
            expect: it.expect,
            change: it.change,
            reason: it.reason,
        });
        for batch in Command::batched(commands.collect()) {
            world.command(batch);
        }
        finish(world);
    }
    panic!("placement did not converge");
}

/// Completes all pending activations, moves and splits.
fn finish(world: &mut SchedulerWorld) {
    for _ in 0..2 {
        let steps = world.state.assignments.iter().filter_map(|(module, assignment)| {
            let change = match &assignment.hosting {
                Hosting::Exclusive { moving: Some(it), .. } if it.split.is_some() => AssignmentChange::Split,
                Hosting::Exclusive { moving: Some(_), .. } => AssignmentChange::Handover,
                Hosting::Exclusive { from: Some(_), .. } => AssignmentChange::Moved { bytes: 0, waited_us: 0 },
                Hosting::Exclusive { active: false, .. } => AssignmentChange::Activated,
                _ => return None,
            };
            Some(Command::Assignment {
                module: module.clone(),
                expect: assignment.version,
                change,
                reason: String::new(),
            })
        });
        for batch in Command::batched(steps.collect()) {
            world.command(batch);
        }
    }
}

fn on(world: &SchedulerWorld, name: &str) -> usize {
    world.state.assignments.iter().filter(|(shard, it)| shard.is_shard() && it.hosts() == [&node(name)]).count()
}

fn host(world: &SchedulerWorld, name: &str) -> String {
    world.state.assignments[name].hosts()[0].to_string()
}

#[test]
fn new_node_gets_its_share_with_the_fewest_moves() {
    let mut world = world(&["a", "b", "c"], 256, StateClass::Ephemeral);
    assert!(
        world.state.events.iter().any(|it| it.text.starts_with("a started serving cart/0-8")),
        "{:#?}",
        world.state.events
    );
    world.join("d", &[]);
    assert_eq!(settle(&mut world, &[]), 64);
    assert_eq!(["a", "b", "c", "d"].map(|node| on(&world, node)), [64; 4]);
}

#[test]
fn new_build_gets_no_shards_until_state_check_passes() {
    let mut world = world(&["node-1"], 4, StateClass::Ephemeral);
    world.register("node-2", &[]);
    assert_eq!(settle(&mut world, &[]), 0);
    world.command(Command::PassStateCheck(world.incarnation("node-2")));
    settle(&mut world, &[]);
    assert_eq!(on(&world, "node-2"), 2);
}

/// Verifies that rebalancing never discards shard state (INV-11).
#[test]
fn shards_with_fixed_state_are_not_rebalanced() {
    let mut world = world(&["a"], 8, StateClass::Fixed);
    world.join("b", &[]);
    assert_eq!(settle(&mut world, &[]), 0);
}

#[test]
fn hot_shard_triggers_rebalancing_but_noise_does_not() {
    let mut world = world(&["a", "b"], 8, StateClass::Ephemeral);
    assert_eq!(settle(&mut world, &[1100, 1150, 1100, 1050, 900, 950, 900, 850]), 0);
    assert_eq!(settle(&mut world, &[20]), 0);
    settle(&mut world, &[50_000]);
    assert!(on(&world, &host(&world, "cart/0")) <= 2);
}

#[test]
fn shards_move_to_satisfy_anti_affinity() {
    let mut world = world(&["a", "b", "c"], 9, StateClass::Ephemeral);
    let mut spec = Spec::default();
    spec.modules.entry(module("orders")).or_default().apart = Some([module("cart")].into());
    world.command(Command::SetSpec { expect: 0, spec, reason: String::new() });
    assert_eq!((settle(&mut world, &[]), on(&world, &host(&world, "orders"))), (3, 0));
}

#[test]
fn immovable_shards_are_explained() {
    let mut world = world(&["a"], 2, StateClass::Ephemeral);
    world.join("b", &[]);
    world.assignment("cart/1", AssignmentChange::StartMove { to: world.incarnation("b"), cause: MoveCause::Operator });
    finish(&mut world);
    assert_eq!(
        explain(&world.info(), &module("cart")).unwrap().rules[1],
        "rebalancing disabled for cart/1 (moved manually)"
    );
    world.apply_document("module.cart.pin = { node = 'a', reason = 'disk' }");
    world.set_condition("a", NodeCondition::Draining);
    let reasons = world.misplaced("cart/0").join("; ");
    assert!(reasons.contains("pinned"), "{reasons}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Verifies that INV-6 also holds for shards.
    #[test]
    fn each_hash_has_one_live_owner_after_any_splits_loads_and_a_crash(
        splits in prop::collection::vec((any::<prop::sample::Index>(), 2_u16..5), 0..4),
        calls in prop::collection::vec(0_u32..9000, 0..7),
    ) {
        let mut world = world(&["a", "b", "c"], 7, StateClass::Ephemeral);
        for (which, count) in splits {
            let module = which.get(&world.state.shards.of("cart")).0.clone();
            let expect = world.state.assignments[&module].version;
            world.command(Command::Split(Split { module, expect, count }));
            finish(&mut world);
            settle(&mut world, &calls);
        }
        world.set_condition("c", NodeCondition::Unresponsive);
        world.ended.insert(world.incarnation("c"));
        settle(&mut world, &calls);
        let mut next = 0;
        for (shard, range) in world.state.shards.of("cart") {
            prop_assert_eq!(u32::from(range.first()), next);
            prop_assert_ne!(host(&world, shard.as_str()), "c");
            next += range.size();
        }
        prop_assert_eq!(next, 1 << 16);
    }
}

fn break_factory(world: &mut SchedulerWorld, name: &str) {
    world.observed.get_mut(&node(name)).unwrap().cannot_start.insert(module("cart"));
}

fn shards_on(world: &SchedulerWorld, name: &str) -> usize {
    world.state.assignments.iter().filter(|(shard, it)| shard.is_shard() && it.hosts() == [&node(name)]).count()
}

#[test]
fn shards_of_a_lost_or_stopping_node_avoid_a_node_whose_factory_hangs() {
    for leave in [SchedulerWorld::crash, SchedulerWorld::ends] {
        let mut world = world(&["a", "b"], 8, StateClass::Ephemeral);
        world.limits.max_rebalance_moves = 0;
        world.join("c", &[]);
        break_factory(&mut world, "c");
        leave(&mut world, "a");
        settle(&mut world, &[]);
        assert_eq!(shards_on(&world, "b"), 8);
        leave(&mut world, "b");
        settle(&mut world, &[]);
        assert_eq!(shards_on(&world, "c"), 8, "an unhealthy node should be used as a last resort");
    }
}

#[test]
fn rebalancing_probes_hanging_factory_one_shard_at_a_time() {
    let mut world = world(&["a", "b"], 12, StateClass::Ephemeral);
    world.join("c", &[]);
    break_factory(&mut world, "c");
    let plan = world.plan();
    assert_eq!(plan.changes.len(), 1, "{plan:?}");
    world.apply_plan(&plan);
    assert_eq!(world.changes(), [""; 0]);
}

use super::{
    explain::NodeExplanation,
    world::{SchedulerWorld, declared, module, node},
    *,
};
use crate::{
    assignment::{Hosting, MoveCause},
    spec::{HostingKind, ReplicaCount},
    state::Command,
};

/// Creates a cluster in which `cart` is serving on `node-1`, and then applies the given placement document.
fn on_node_1(nodes: &[&str], rules: &str) -> SchedulerWorld {
    let mut world = SchedulerWorld::new(&["node-1"], &["cart"]);
    world.settle();
    for name in &nodes[1..] {
        world.join(name, &[]);
    }
    assert_eq!(world.hosts("cart"), "node-1");
    world.apply_document(rules);
    world
}

fn replicated(world: &mut SchedulerWorld, name: &str, count: ReplicaCount) {
    world.program.insert(module(name), declared(HostingKind::Replicated(count), false));
}

#[test]
fn each_module_gets_a_host() {
    let mut world = SchedulerWorld::new(&["node-1"], &["cart", "stock"]);
    replicated(&mut world, "pricing", ReplicaCount::Every);
    world.join("node-1", &[]);
    assert_eq!(
        world.changes(),
        ["cart: assign to node-1#2", "pricing: replicate on node-1", "stock: assign to node-1#2"]
    );
    assert_eq!(world.plan().changes[0].expect, 0);
    world.settle();
    assert_eq!(world.plan(), Plan::default());
}

#[test]
fn a_cluster_without_nodes_plans_nothing() {
    assert_eq!(SchedulerWorld::new(&[], &[]).plan(), Plan::default());
}

#[test]
fn modules_are_spread_over_the_nodes() {
    let mut world = SchedulerWorld::new(&["node-1", "node-2", "node-3"], &["a", "b", "c", "d", "e", "f"]);
    world.settle();
    let mut hosts: Vec<String> = ["a", "b", "c", "d", "e", "f"].iter().map(|name| world.hosts(name)).collect();
    hosts.sort();
    assert_eq!(hosts, ["node-1", "node-1", "node-2", "node-2", "node-3", "node-3"]);
}

#[test]
fn settled_module_stays_on_its_node() {
    let world = on_node_1(&["node-1", "node-2", "node-3"], "");
    assert_eq!(world.plan(), Plan::default());
}

#[test]
fn unresponsive_node_keeps_module_until_lease_expires() {
    let mut world = on_node_1(&["node-1", "node-2"], "");
    world.set_condition("node-1", NodeCondition::Unresponsive);
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(
        world.unplaced("cart"),
        ["node-1 is not responding; check the node (it is replaced when its lease expires)"]
    );
    world.end("node-1");
    assert_eq!(world.changes(), ["cart: assign to node-2#1"]);
    world.settle();
    world.set_condition("node-1", NodeCondition::Ready);
    assert_eq!(world.changes(), [""; 0]);
}

#[test]
fn restarted_node_regains_module_after_old_lease_expires() {
    let mut world = on_node_1(&["node-1", "node-2"], "");
    world.join("node-1", &[]);
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(
        world.unplaced("cart"),
        ["node-1 restarted; waiting for the lease of its previous incarnation (node-1#1) to expire"]
    );
    world.ended.insert(Incarnation { node: node("node-1"), generation: 1 });
    assert_eq!(world.changes(), ["cart: assign to node-1#2"]);
    // A cordoned node can still get back a module that it previously hosted.
    world.cordon("node-1", true);
    assert_eq!(world.changes(), ["cart: assign to node-1#2"]);
    world.set_condition("node-1", NodeCondition::Unresponsive);
    assert_eq!(world.changes(), ["cart: assign to node-2#1"]);
}

#[test]
fn departed_or_removed_node_loses_its_module() {
    let mut world = on_node_1(&["node-1", "node-2"], "");
    world.leave("node-1");
    assert_eq!(world.changes(), ["cart: assign to node-2#1"]);
    world.command(crate::state::Command::RemoveNode(node("node-1")));
    assert_eq!(world.changes(), ["cart: assign to node-2#1"]);
}

#[test]
fn cordoned_node_keeps_its_modules_and_gets_no_new_ones() {
    let mut world = on_node_1(&["node-1"], "");
    world.cordon("node-1", true);
    assert_eq!(world.changes(), [""; 0]);
    world.program.insert(module("stock"), declared(HostingKind::Exclusive, false));
    world.join("node-1", &[]);
    world.ended.insert(Incarnation { node: node("node-1"), generation: 1 });
    world.settle();
    assert_eq!(world.hosts("cart"), "node-1");
    assert_eq!(world.unplaced("stock"), ["node-1: node is cordoned"]);
}

#[test]
fn draining_node_hands_over_its_module() {
    let mut world = on_node_1(&["node-1", "node-2"], "");
    world.set_condition("node-1", NodeCondition::Draining);
    let plan = world.plan();
    assert_eq!(world.changes(), ["cart: start a move to node-2#1"]);
    assert_eq!(plan.changes[0].reason, "node-1: node is draining");
    assert_eq!(
        plan.changes[0].change,
        AssignmentChange::StartMove { to: world.incarnation("node-2"), cause: MoveCause::Rules }
    );
    world.settle();
    assert_eq!(world.hosts("cart"), "node-2");
}

#[test]
fn draining_node_keeps_module_that_fits_nowhere_else() {
    let mut world = on_node_1(&["node-1", "node-2"], "");
    world.set_condition("node-1", NodeCondition::Draining);
    world.cordon("node-2", true);
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(world.misplaced("cart"), ["misplaced on node-1: node is draining", "node-2: node is cordoned"]);
}

#[test]
fn pin_is_enforced_until_it_expires() {
    let pin = "[module.cart]\npin = { node = \"node-2\", reason = \"gpu\", expires = \"1970-01-01T00:00:10Z\" }";
    let mut world = on_node_1(&["node-1", "node-2"], pin);
    let plan = world.plan();
    assert_eq!(world.changes(), ["cart: start a move to node-2#1"]);
    assert_eq!(plan.changes[0].reason, "node-1: module is pinned to node-2 (gpu)");
    world.settle();
    world.crash("node-2");
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(
        world.unplaced("cart"),
        [
            "previous host node-2 is no longer serving",
            "node-1: module is pinned to node-2 (gpu)",
            "node-2: node is not responding"
        ]
    );
    world.now = Timestamp(10_000);
    assert_eq!(world.changes(), ["cart: assign to node-1#1"]);
}

#[test]
fn module_is_placed_by_required_labels() {
    let mut world = on_node_1(&["node-1"], "[module.cart]\nrequire = { zone = \"b\" }");
    world.join("node-2", &[("zone", "a")]);
    assert_eq!(
        world.misplaced("cart"),
        [
            "misplaced on node-1: node is missing label `zone` (required value: `b`)",
            "node-2: node label `zone` is `a`, but `b` is required"
        ]
    );
    world.join("node-3", &[("zone", "b")]);
    assert_eq!(world.changes(), ["cart: start a move to node-3#1"]);
}

#[test]
fn module_is_not_moved_before_it_is_served() {
    let mut world = SchedulerWorld::new(&["node-1"], &["cart"]);
    world.apply_plan(&world.plan());
    world.join("node-2", &[]);
    world.set_condition("node-1", NodeCondition::Draining);
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(world.misplaced("cart"), ["will move to node-2 once it has started on node-1: node is draining"]);
}

#[test]
fn module_with_failed_factory_goes_to_another_node() {
    let mut world = SchedulerWorld::new(&["node-1"], &["cart"]);
    world.apply_plan(&world.plan());
    world.fail("node-1", "cart");
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(
        world.misplaced("cart"),
        [
            "misplaced on node-1: module recently failed to start on the node (no database)",
            "no other nodes are available"
        ]
        .iter()
        .map(|reason| (*reason).to_owned())
        .collect::<Vec<_>>()
    );
    world.join("node-2", &[]);
    assert_eq!(world.changes(), ["cart: assign to node-2#1"]);
    world.apply_plan(&world.plan());
    world.fail("node-2", "cart");
    assert_eq!(world.changes(), [""; 0], "should not reassign when the module has failed on every node");
}

#[test]
fn move_to_unsuitable_target_is_aborted() {
    let mut world = on_node_1(&["node-1", "node-2"], "");
    world.assignment(
        "cart",
        AssignmentChange::StartMove { to: world.incarnation("node-2"), cause: MoveCause::Operator },
    );
    assert_eq!(world.changes(), [""; 0]);
    let reason = |world: &SchedulerWorld| world.plan().changes[0].reason.clone();

    let mut silent = world.clone();
    silent.set_condition("node-2", NodeCondition::Unresponsive);
    assert_eq!(silent.changes(), ["cart: abort the move"]);
    assert_eq!(reason(&silent), "target node-2 is not eligible: node is not responding");

    let mut again = world.clone();
    again.join("node-2", &[]);
    assert_eq!(again.changes(), ["cart: abort the move"]);
    assert_eq!(reason(&again), "target node-2 restarted");

    let mut failed = world.clone();
    failed.fail("node-2", "cart");
    assert_eq!(failed.changes(), ["cart: abort the move"]);

    let mut ruled_out = world.clone();
    ruled_out.apply_document("[module.cart]\npin = { node = \"node-1\", reason = \"disk\" }");
    assert_eq!(ruled_out.changes(), ["cart: abort the move"]);

    let mut both = world;
    both.set_condition("node-1", NodeCondition::Unresponsive);
    both.set_condition("node-2", NodeCondition::Unresponsive);
    assert_eq!(both.changes(), ["cart: abort the move"]);
}

/// Creates a cluster in which `cart` is being handed over from `node-1` to `node-2`.
fn handed_over() -> SchedulerWorld {
    let mut world = SchedulerWorld::new(&["node-1", "node-2", "node-3"], &["cart"]);
    world.assignment("cart", AssignmentChange::Assign(world.incarnation("node-1")));
    world.assignment("cart", AssignmentChange::Activated);
    world.assignment(
        "cart",
        AssignmentChange::StartMove { to: world.incarnation("node-2"), cause: MoveCause::Operator },
    );
    world.assignment("cart", AssignmentChange::Handover);
    assert_eq!(world.changes(), Vec::<String>::new());
    assert_eq!(
        world.hosts("cart"),
        "node-1",
        "the source should remain the host until the target reports that it is serving"
    );
    world
}

#[test]
fn survivor_of_interrupted_handover_gets_the_module() {
    for (lost, left) in [("node-2", "node-1"), ("node-1", "node-2")] {
        let mut world = handed_over();
        world.set_condition(lost, NodeCondition::Unresponsive);
        assert_eq!(world.changes(), [""; 0], "should wait while the unresponsive node might still be serving");
        assert!(world.unplaced("cart")[0].contains(lost), "{:?}", world.unplaced("cart"));
        world.end(lost);
        assert_eq!(world.changes(), [format!("cart: assign to {left}#1")]);
        let before = world.state.assignments[&module("cart")].epoch;
        world.assignment("cart", AssignmentChange::Assign(world.incarnation(left)));
        let assignment = &world.state.assignments[&module("cart")];
        let Hosting::Exclusive { since, .. } = assignment.hosting else { panic!("{assignment:?}") };
        assert!(since <= before, "the survivor should keep its existing state");
        assert_eq!(assignment.fence, assignment.epoch, "late responses from {lost} should be fenced off");
    }
}

#[test]
fn returned_module_keeps_its_original_ownership_epoch() {
    let mut world = handed_over();
    for again in [AssignmentChange::TakeBack, AssignmentChange::Assign(world.incarnation("node-1"))] {
        world.assignment("cart", again);
        let assignment = &world.state.assignments[&module("cart")];
        assert!(matches!(assignment.hosting, Hosting::Exclusive { since, .. } if since.0 == 1), "{assignment:?}");
        world.assignment("cart", AssignmentChange::Activated);
        world.assignment(
            "cart",
            AssignmentChange::StartMove { to: world.incarnation("node-2"), cause: MoveCause::Operator },
        );
        world.assignment("cart", AssignmentChange::Handover);
    }
}

#[test]
fn surviving_source_gets_module_even_while_draining() {
    let mut world = handed_over();
    world.set_condition("node-1", NodeCondition::Draining);
    world.cordon("node-1", true);
    world.crash("node-2");
    assert_eq!(world.changes(), ["cart: assign to node-1#1"]);
    world.assignment("cart", AssignmentChange::Assign(world.incarnation("node-1")));
    world.assignment("cart", AssignmentChange::Activated);
    assert_eq!(world.changes(), ["cart: start a move to node-3#1"]);
}

#[test]
fn module_restarts_empty_if_source_and_target_died() {
    let mut world = handed_over();
    world.crash("node-2");
    world.set_condition("node-1", NodeCondition::Unresponsive);
    assert_eq!(world.changes(), [""; 0], "should wait while node-1 might still be serving");
    world.end("node-1");
    assert_eq!(world.changes(), ["cart: assign to node-3#1"]);
    world.assignment("cart", AssignmentChange::Assign(world.incarnation("node-3")));
    let assignment = &world.state.assignments[&module("cart")];
    assert!(matches!(assignment.hosting, Hosting::Exclusive { since, .. } if since == assignment.epoch));
}

#[test]
fn handover_does_not_fence_final_responses_of_old_owner() {
    let world = handed_over();
    let assignment = &world.state.assignments[&module("cart")];
    assert!(assignment.fence < assignment.epoch);
}

#[test]
fn number_of_concurrent_moves_is_limited() {
    let modules: Vec<String> = (0..10).map(|index| format!("m{index}")).collect();
    let modules: Vec<&str> = modules.iter().map(String::as_str).collect();
    let mut world = SchedulerWorld::new(&["node-1"], &modules);
    for name in &modules {
        world.assignment(name, AssignmentChange::Assign(world.incarnation("node-1")));
        world.assignment(name, AssignmentChange::Activated);
    }
    world.join("node-2", &[]);
    world.limits.max_concurrent_moves = 3;
    world.command(Command::Drain { node: node("node-1"), reason: String::new(), discard_state: false });
    let started = world.changes();
    assert_eq!(started.len(), 3, "{started:?}");
    world.assignment("m0", AssignmentChange::StartMove { to: world.incarnation("node-2"), cause: MoveCause::Rules });
    assert_eq!(world.changes().len(), 2);
    world.cordon("node-1", false);
    let condition = world.info().nodes[&node("node-1")].condition;
    assert_eq!(condition, NodeCondition::Ready, "uncordoning should cancel the drain");
}

#[test]
fn fixed_state_module_moves_if_state_would_be_lost_anyway() {
    let ends = |world: &mut SchedulerWorld| world.ends("node-1");
    // An operator can also request this explicitly with `--discard-state`.
    let drain = |world: &mut SchedulerWorld| {
        world.command(Command::Drain { node: node("node-1"), reason: String::new(), discard_state: true });
    };
    for may_discard_state in [&ends as &dyn Fn(&mut SchedulerWorld), &drain] {
        let mut world = SchedulerWorld::new(&[], &[]);
        world.program.insert(module("ledger"), declared(HostingKind::Exclusive, true));
        world.join("node-1", &[]);
        world.settle();
        world.join("node-2", &[]);
        assert_eq!(world.changes(), [""; 0]);
        may_discard_state(&mut world);
        assert_eq!(world.changes(), ["ledger: start a move to node-2#1"]);
    }
}

#[test]
fn fixed_state_module_fails_over_but_is_never_moved() {
    let mut world = SchedulerWorld::new(&[], &[]);
    world.program.insert(module("ledger"), declared(HostingKind::Exclusive, true));
    world.join("node-1", &[]);
    world.settle();
    world.join("node-2", &[]);
    world.set_condition("node-1", NodeCondition::Draining);
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(
        world.misplaced("ledger"),
        ["cannot move the module off node-1 (node is draining) because its state is not transferable; run `outpost \
             move MODULE --to NODE --discard-state`, or register the module with `.stateless()` if it has no state"]
    );
    world.leave("node-1");
    assert_eq!(world.changes(), ["ledger: assign to node-2#1"]);
}

#[test]
fn stateful_module_moves_at_an_operators_request() {
    let mut world = SchedulerWorld::new(&[], &[]);
    world.program.insert(module("ledger"), declared(HostingKind::Exclusive, true));
    world.join("node-1", &[]);
    world.settle();
    world.join("node-2", &[]);
    world.assignment(
        "ledger",
        AssignmentChange::StartMove { to: world.incarnation("node-2"), cause: MoveCause::Operator },
    );
    world.settle();
    assert_eq!(world.hosts("ledger"), "node-2");
}

#[test]
fn modules_with_affinity_share_a_node() {
    let mut world = SchedulerWorld::new(&["node-1", "node-2", "node-3"], &["a", "b", "c", "d", "e", "f"]);
    world.settle();
    world.apply_document(
        "[module.a]\naffinity = [\"b\"]\n[module.b]\naffinity = [\"c\"]\n[module.c]\naffinity = [\"a\"]",
    );
    world.settle();
    assert_eq!(world.hosts("a"), world.hosts("b"));
    assert_eq!(world.hosts("a"), world.hosts("c"));
    // When an operator moves one member of the group, the others should follow.
    let other = ["node-1", "node-2", "node-3"].into_iter().find(|name| *name != world.hosts("a")).unwrap();
    world.assignment("b", AssignmentChange::StartMove { to: world.incarnation(other), cause: MoveCause::Operator });
    world.settle();
    for name in ["a", "b", "c"] {
        assert_eq!(world.hosts(name), other);
    }
}

#[test]
fn affinity_moves_module_to_immovable_peer() {
    let mut world = SchedulerWorld::new(&["node-1"], &["cart"]);
    world.settle();
    world.program.insert(module("ledger"), declared(HostingKind::Exclusive, true));
    world.join("node-2", &[]);
    world.settle();
    assert_eq!(world.hosts("ledger"), "node-2");
    world.apply_document("[module.ledger]\naffinity = [\"cart\"]");
    assert_eq!(world.changes(), ["cart: start a move to node-2#1"]);
}

#[test]
fn replica_follows_exclusive_module_with_affinity() {
    let mut world = SchedulerWorld::new(&["node-1", "node-2", "node-3"], &["cart"]);
    replicated(&mut world, "cache", ReplicaCount::Exactly(1));
    for name in ["node-1", "node-2", "node-3"] {
        world.join(name, &[]);
    }
    world.apply_document("[module.cart]\naffinity = [\"cache\"]");
    world.settle();
    assert_eq!(world.hosts("cart"), world.hosts("cache"));
    assert_eq!(world.plan(), Plan::default());
}

#[test]
fn affinity_applies_to_every_replica() {
    let mut world = SchedulerWorld::new(&[], &[]);
    replicated(&mut world, "api", ReplicaCount::Exactly(2));
    replicated(&mut world, "cache", ReplicaCount::Exactly(3));
    for name in ["node-1", "node-2", "node-3", "node-4", "node-5"] {
        world.join(name, &[]);
    }
    world.apply_document("[module.api]\naffinity = [\"cache\"]");
    world.settle();
    let cache = world.hosts("cache");
    assert!(world.hosts("api").split(", ").all(|host| cache.contains(host)));
    assert_eq!(world.plan(), Plan::default());
}

#[test]
fn modules_with_anti_affinity_never_share_a_node() {
    let mut world = on_node_1(&["node-1", "node-2"], "");
    world.program.insert(module("payment"), declared(HostingKind::Exclusive, false));
    world.apply_document("[module.payment]\nanti_affinity = [\"cart\"]\nrequire = { zone = \"a\" }");
    world.join("node-3", &[("zone", "a")]);
    world.settle();
    assert_eq!((world.hosts("cart"), world.hosts("payment")), ("node-1".into(), "node-3".into()));
    // `node-1` becomes the only eligible node for `payment`, so `cart` has to move.
    world.leave("node-3");
    world.join("node-1", &[("zone", "a")]);
    world.ended.insert(Incarnation { node: node("node-1"), generation: 1 });
    world.settle();
    assert_eq!((world.hosts("cart"), world.hosts("payment")), ("node-2".into(), "node-1".into()));
}

#[test]
fn anti_affinity_displaces_modules_in_a_chain() {
    // Module `a` can only run on node 1, `b` on nodes 1 and 2, and `c` on nodes 2 and 3. Initially, `b` is on node 1,
    // `c` is on node 2 and `a` does not exist.
    let mut world = SchedulerWorld::new(&[], &["b", "c"]);
    world.join("node-1", &[("a", "y"), ("b", "y")]);
    world.apply_document(
        "[module.a]\nrequire = { a = \"y\" }\nanti_affinity = [\"b\", \"c\"]\n\
               [module.b]\nrequire = { b = \"y\" }\nanti_affinity = [\"c\"]\n[module.c]\nrequire = { c = \"y\" }",
    );
    world.settle();
    world.join("node-2", &[("b", "y"), ("c", "y")]);
    world.settle();
    assert_eq!((world.hosts("b"), world.hosts("c")), ("node-1".into(), "node-2".into()));
    world.program.insert(module("a"), declared(HostingKind::Exclusive, false));
    world.join("node-3", &[("c", "y")]);
    world.join("node-1", &[("a", "y"), ("b", "y")]);
    world.ended.insert(Incarnation { node: node("node-1"), generation: 1 });
    world.settle();
    let hosts = (world.hosts("a"), world.hosts("b"), world.hosts("c"));
    assert_eq!(hosts, ("node-1".into(), "node-2".into(), "node-3".into()));
    assert_eq!(world.plan(), Plan::default());
}

#[test]
fn module_stays_unplaced_rather_than_violate_anti_affinity() {
    let mut world = on_node_1(&["node-1"], "[module.payment]\nanti_affinity = [\"cart\"]");
    world.program.insert(module("payment"), declared(HostingKind::Exclusive, false));
    world.join("node-1", &[]);
    world.ended.insert(Incarnation { node: node("node-1"), generation: 1 });
    world.settle();
    let both = (world.unplaced("payment"), world.unplaced("cart"));
    assert_eq!(both, (vec!["node-1: anti-affinity conflict with module `cart`".to_owned()], vec![]));
}

#[test]
fn replicas_are_spread_over_the_values_of_a_label() {
    let mut world = SchedulerWorld::new(&[], &[]);
    replicated(&mut world, "cart", ReplicaCount::Exactly(2));
    for (name, zone) in [("node-1", "a"), ("node-2", "a"), ("node-3", "a")] {
        world.join(name, &[("zone", zone)]);
    }
    world.apply_document("[module.cart]\nspread = \"zone\"");
    world.settle();
    world.join("node-4", &[("zone", "b")]);
    let before = world.hosts("cart");
    assert_eq!(world.changes(), [format!("cart: replicate on {before}, node-4")]);
    world.settle();
    let after = world.hosts("cart");
    assert!(after.ends_with(", node-4") && after.len() == "node-1, node-4".len(), "{after}");
    assert!(before.contains(after.split(", ").next().unwrap()));
}

#[test]
fn a_replicated_module_gets_a_new_host_before_it_loses_one() {
    let mut world = SchedulerWorld::new(&[], &[]);
    replicated(&mut world, "cart", ReplicaCount::Exactly(1));
    world.join("node-1", &[]);
    world.settle();
    world.join("node-2", &[]);
    world.set_condition("node-1", NodeCondition::Draining);
    assert_eq!(world.changes(), ["cart: replicate on node-1, node-2"]);
    world.apply_plan(&world.plan());
    assert_eq!(world.changes(), [""; 0], "should keep node-1 until node-2 is serving");
    world.act();
    assert_eq!(world.changes(), ["cart: replicate on node-2"]);
    assert_eq!(world.plan().changes[0].reason, "removing node-1: node is draining");
}

#[test]
fn unresponsive_replica_is_replaced_after_lease_expires() {
    let mut world = SchedulerWorld::new(&[], &[]);
    replicated(&mut world, "cart", ReplicaCount::Exactly(2));
    for name in ["node-1", "node-2"] {
        world.join(name, &[]);
    }
    world.settle();
    world.join("node-3", &[]);
    world.set_condition("node-1", NodeCondition::Unresponsive);
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(
        world.unplaced("cart"),
        ["node-1 is not responding; check the node (it is replaced when its lease expires)"]
    );
    world.end("node-1");
    assert_eq!(world.changes(), ["cart: replicate on node-2, node-3"]);
    assert_eq!(world.plan().changes[0].reason, "replacing node-1 with node-3");
}

/// INV-33.
#[test]
fn node_that_is_cut_off_keeps_its_replica_in_addition_to_the_others() {
    let mut world = SchedulerWorld::new(&[], &[]);
    replicated(&mut world, "cart", ReplicaCount::Exactly(1));
    world.join("node-1", &[]);
    world.settle();
    world.join("node-2", &[]);
    world.set_condition("node-1", NodeCondition::Unresponsive);
    world.end("node-1");
    world.reports.running_without_lease.insert(node("node-1"));
    assert_eq!(world.changes(), ["cart: replicate on node-1, node-2"]);
    world.settle();
    assert_eq!(world.unplaced("cart"), [""; 0]);

    world.reports.running_without_lease.clear();
    assert_eq!(world.changes(), ["cart: replicate on node-2"]);
}

#[test]
fn replicas_on_every_node_track_membership() {
    let mut world = SchedulerWorld::new(&[], &[]);
    replicated(&mut world, "cart", ReplicaCount::Every);
    for name in ["node-1", "node-2", "node-3"] {
        world.join(name, &[]);
    }
    world.settle();
    assert_eq!(world.hosts("cart"), "node-1, node-2, node-3");
    world.leave("node-2");
    world.settle();
    assert_eq!(world.hosts("cart"), "node-1, node-3");
    world.crash("node-1");
    world.crash("node-3");
    world.settle();
    assert_eq!(
        world.unplaced("cart"),
        ["no eligible nodes", "node-1: node is not responding", "node-3: node is not responding"]
    );
}

#[test]
fn missing_replicas_are_reported_with_the_reason() {
    let mut world = SchedulerWorld::new(&[], &[]);
    replicated(&mut world, "cart", ReplicaCount::Exactly(3));
    for name in ["node-1", "node-2", "node-3"] {
        world.join(name, &[]);
    }
    world.cordon("node-2", true);
    world.settle();
    assert_eq!(world.hosts("cart"), "node-1, node-3");
    assert_eq!(world.unplaced("cart"), ["2 of 3 hosts available", "node-2: node is cordoned"]);
}

#[test]
fn a_replicated_module_becomes_exclusive_in_two_steps() {
    let mut world = SchedulerWorld::new(&[], &[]);
    replicated(&mut world, "cart", ReplicaCount::Every);
    for name in ["node-1", "node-2"] {
        world.join(name, &[]);
    }
    world.settle();
    world.apply_document("[module.cart]\nkind = \"exclusive\"");
    let first = world.changes();
    assert!(first == ["cart: replicate on node-1"] || first == ["cart: replicate on node-2"], "{first:?}");
    world.applied = Some(world.state.index);
    world.apply_plan(&world.plan());
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(
        world.misplaced("cart"),
        ["waiting for all nodes to apply the scale-down before making the module exclusive"]
    );
    world.applied = None;
    assert_eq!(world.changes(), [format!("cart: assign to {}#1", world.hosts("cart"))]);
    world.settle();
    assert_eq!(world.plan(), Plan::default());
}

#[test]
fn exclusive_module_becomes_replicated_only_when_settled() {
    let mut world = on_node_1(&["node-1", "node-2", "node-3"], "");
    world.assignment(
        "cart",
        AssignmentChange::StartMove { to: world.incarnation("node-2"), cause: MoveCause::Operator },
    );
    world.apply_document("[module.cart]\nkind = \"replicated\"\nreplicas = 2");
    assert_eq!(world.changes(), [""; 0]);
    world.assignment("cart", AssignmentChange::AbortMove);
    let changes = world.changes();
    assert!(changes[0].starts_with("cart: replicate on node-1, node-"), "{changes:?}");
    world.settle();
    assert!(world.hosts("cart").starts_with("node-1, node-"));
}

#[test]
fn new_node_gets_its_share_a_few_modules_at_a_time() {
    let mut world = SchedulerWorld::new(&["node-1"], &["a", "b", "c", "d", "e", "f"]);
    world.settle();
    world.join("node-2", &[]);
    assert_eq!(world.changes().len(), 2);
    assert_eq!(world.plan().changes[0].reason, "rebalancing: node-1 has 6 modules, node-2 has 0");
    world.apply_plan(&world.plan());
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(world.settle().len(), 1);
}

#[test]
fn balancing_skips_chosen_pinned_and_stateful_modules() {
    let mut world = SchedulerWorld::new(&[], &["chosen", "pinned"]);
    world.program.insert(module("ledger"), declared(HostingKind::Exclusive, true));
    world.join("node-2", &[]);
    world.settle();
    world.join("node-1", &[]);
    world.assignment(
        "chosen",
        AssignmentChange::StartMove { to: world.incarnation("node-1"), cause: MoveCause::Operator },
    );
    world.apply_document("[module.pinned]\npin = { node = \"node-1\", reason = \"disk\" }");
    world.settle();
    world.leave("node-2");
    world.settle();
    world.join("node-3", &[]);
    assert_eq!(world.hosts("chosen"), "node-1");
    assert_eq!(world.changes(), [""; 0]);
}

#[test]
fn module_gone_from_all_programs_keeps_its_assignment() {
    let mut world = SchedulerWorld::new(&["node-1"], &["cart", "old"]);
    world.settle();
    world.program.remove(&module("old"));
    world.join("node-1", &[]);
    world.ended.insert(Incarnation { node: node("node-1"), generation: 1 });
    world.settle();
    assert_eq!(world.hosts("old"), "node-1");
}

fn explained(world: &SchedulerWorld, name: &str) -> Vec<String> {
    let explanation = explain(&world.info(), &module(name)).unwrap();
    let line = |verdict: NodeExplanation| {
        let host = if verdict.host { "host" } else { "-" };
        let eligible = if verdict.eligible { "eligible" } else { "-" };
        format!("{} {host} {eligible}: {}", verdict.node, verdict.reason)
    };
    explanation.nodes.into_iter().map(line).collect()
}

#[test]
fn placement_is_explained_for_each_node() {
    let mut world = on_node_1(&["node-1", "node-2", "node-3", "node-4"], "");
    world.cordon("node-3", true);
    world.set_condition("node-4", NodeCondition::Unresponsive);
    assert_eq!(
        explained(&world, "cart"),
        [
            "node-1 host eligible: currently hosting the module",
            "node-2 - eligible: eligible, but the module is already placed on node-1",
            "node-3 - -: node is cordoned",
            "node-4 - -: node is not responding",
        ]
    );
    world.set_condition("node-1", NodeCondition::Draining);
    world.apply_plan(&world.plan());
    assert_eq!(
        explained(&world, "cart")[..2],
        [
            "node-1 host -: hosting until the module can be moved: node is draining",
            "node-2 - eligible: target of a move in progress"
        ]
    );
    world.leave("node-1");
    assert_eq!(
        explained(&world, "cart")[..2],
        [
            "node-1 - -: previous host, no longer serving: node has left the cluster",
            "node-2 - eligible: target of a move in progress"
        ]
    );
    let explanation = explain(&world.info(), &module("cart")).unwrap();
    assert_eq!(explanation.rules, ["kind = exclusive (registration)"]);
    assert_eq!(explain(&world.info(), &module("nothing")), None);
}

#[test]
fn incompatible_node_keeps_modules_and_gets_no_new_ones() {
    let mut world = on_node_1(&["node-1", "node-2"], "");
    let problem = "version 2 is incompatible";
    let unfit = |world: &mut SchedulerWorld, at: &str| {
        world.observed.get_mut(&node(at)).unwrap().unfit.insert(module("cart"), problem.to_owned());
    };
    unfit(&mut world, "node-2");
    world.set_condition("node-1", NodeCondition::Draining);
    assert_eq!(world.plan().changes, []);
    let info = world.info();
    let explanation = explain(&info, &module("cart")).unwrap();
    assert_eq!(explanation.nodes[1].reason, problem);
    world.observed.get_mut(&node("node-2")).unwrap().unfit.clear();
    world.settle();
    assert_eq!(world.hosts("cart"), "node-2");
    // The node with the older version comes back, but the module should stay on its current host.
    world.set_condition("node-1", NodeCondition::Ready);
    unfit(&mut world, "node-2");
    assert_eq!(world.plan().changes, []);
    // After a restart, the incompatible node is no longer treated as an existing host.
    world.end("node-2");
    world.join("node-2", &[]);
    unfit(&mut world, "node-2");
    world.settle();
    assert_eq!(world.hosts("cart"), "node-1");
}

#[test]
fn mixed_versions_pause_balancing_and_prefer_the_newest() {
    let all = ["a", "b", "c", "d", "e", "f"];
    let on = |world: &SchedulerWorld, node: &str| all.iter().filter(|module| world.hosts(module) == node).count();
    let mut world = SchedulerWorld::new(&["node-1", "node-3"], &all);
    world.settle();
    world.set_condition("node-3", NodeCondition::Draining);
    world.settle();
    world.version = "2".to_owned();
    world.join("node-2", &[]);
    // Restarting a node with the older version must not make that version the newest.
    world.version = "1".to_owned();
    world.join("node-3", &[]);
    assert_eq!(world.plan(), Plan::default());
    world.set_condition("node-1", NodeCondition::Draining);
    world.settle();
    assert_eq!(on(&world, "node-2"), 6);
    world.set_condition("node-1", NodeCondition::Unresponsive);
    assert_eq!(world.plan(), Plan::default());
    world.version = "2".to_owned();
    world.join("node-3", &[]);
    world.settle();
    assert_eq!(
        (on(&world, "node-2"), on(&world, "node-3")),
        (3, 3),
        "rebalancing should resume once all live nodes run the same version"
    );
}

/// A moving module's next location depends on where other modules are placed. If modules with an affinity to it
/// followed it during the move, the placement would oscillate and never converge.
#[test]
fn affinity_to_moving_module_does_not_oscillate() {
    let mut world = SchedulerWorld::new(&[], &[]);
    for name in ["cart", "checkout", "ledger", "payment", "pricing", "stock", "users"] {
        world.program.insert(module(name), declared(HostingKind::Exclusive, false));
    }
    world.program.insert(module("mail"), declared(HostingKind::Replicated(ReplicaCount::Exactly(1)), false));
    let plan = |world: &mut SchedulerWorld| {
        let plan = world.plan();
        world.apply_plan(&plan);
    };
    world.join("node-2", &[]);
    plan(&mut world);
    world.join("node-3", &[]);
    world.act();
    plan(&mut world);
    world.join("shop-0", &[]);
    // Restart `node-2`. The module that it was handing over now has to wait for the old incarnation's lease to expire.
    world.join("node-2", &[]);
    world.join("a", &[]);
    world.act();
    world.ends("node-3");
    world.apply_document("[module.mail]\naffinity = [\"payment\"]");
    world.settle();
}

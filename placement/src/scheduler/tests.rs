use super::{
    explain::Verdict,
    world::{World, declared, module, node},
    *,
};
use crate::{
    assignment::{Hosting, MoveCause},
    spec::{Count, Kind},
    state::Command,
};

/// Returns a world with a settled module on node-1, to which this placement was then applied.
fn on_node_1(nodes: &[&str], rules: &str) -> World {
    let mut world = World::new(&["node-1"], &["cart"]);
    world.settle();
    for name in &nodes[1..] {
        world.join(name, &[]);
    }
    assert_eq!(world.hosts("cart"), "node-1");
    world.ask(rules);
    world
}

fn replicated(world: &mut World, name: &str, count: Count) {
    world.program.insert(module(name), declared(Kind::Replicated(count), false));
}

#[test]
fn each_module_gets_a_host() {
    let mut world = World::new(&["node-1"], &["cart", "stock"]);
    replicated(&mut world, "pricing", Count::Every);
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
    assert_eq!(World::new(&[], &[]).plan(), Plan::default());
}

#[test]
fn modules_are_spread_over_the_nodes() {
    let mut world = World::new(&["node-1", "node-2", "node-3"], &["a", "b", "c", "d", "e", "f"]);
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
fn silent_node_keeps_its_module_until_its_lease_ends() {
    let mut world = on_node_1(&["node-1", "node-2"], "");
    world.stand("node-1", Standing::Silent);
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(
        world.unplaced("cart"),
        ["node-1 does not respond, and failover waits until its lease expires; check that node"]
    );
    world.end("node-1");
    assert_eq!(world.changes(), ["cart: assign to node-2#1"]);
    world.settle();
    world.stand("node-1", Standing::Ready);
    assert_eq!(world.changes(), [""; 0]);
}

#[test]
fn restarted_node_regains_module_after_old_lease_ends() {
    let mut world = on_node_1(&["node-1", "node-2"], "");
    world.join("node-1", &[]);
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(
        world.unplaced("cart"),
        ["node-1 has started again; nobody else gets it before the lease of node-1#1 has ended"]
    );
    world.ended.insert(Incarnation { node: node("node-1"), generation: 1 });
    assert_eq!(world.changes(), ["cart: assign to node-1#2"]);
    // A cordon does not take away what a node had.
    world.cordon("node-1", true);
    assert_eq!(world.changes(), ["cart: assign to node-1#2"]);
    world.stand("node-1", Standing::Silent);
    assert_eq!(world.changes(), ["cart: assign to node-2#1"]);
}

#[test]
fn departed_or_forgotten_node_loses_its_module() {
    let mut world = on_node_1(&["node-1", "node-2"], "");
    world.leave("node-1");
    assert_eq!(world.changes(), ["cart: assign to node-2#1"]);
    world.command(crate::state::Command::Forget(node("node-1")));
    assert_eq!(world.changes(), ["cart: assign to node-2#1"]);
}

#[test]
fn cordoned_node_keeps_its_modules_and_gets_no_new_ones() {
    let mut world = on_node_1(&["node-1"], "");
    world.cordon("node-1", true);
    assert_eq!(world.changes(), [""; 0]);
    world.program.insert(module("stock"), declared(Kind::Exclusive, false));
    world.join("node-1", &[]);
    world.ended.insert(Incarnation { node: node("node-1"), generation: 1 });
    world.settle();
    assert_eq!(world.hosts("cart"), "node-1");
    assert_eq!(world.unplaced("stock"), ["node-1: it is cordoned"]);
}

#[test]
fn draining_node_hands_over_its_module() {
    let mut world = on_node_1(&["node-1", "node-2"], "");
    world.stand("node-1", Standing::Draining);
    let plan = world.plan();
    assert_eq!(world.changes(), ["cart: begin a move to node-2#1"]);
    assert_eq!(plan.changes[0].reason, "node-1: it is draining");
    assert_eq!(
        plan.changes[0].change,
        AssignmentChange::BeginMove { to: world.incarnation("node-2"), cause: MoveCause::Rules }
    );
    world.settle();
    assert_eq!(world.hosts("cart"), "node-2");
}

#[test]
fn draining_node_keeps_module_that_fits_nowhere_else() {
    let mut world = on_node_1(&["node-1", "node-2"], "");
    world.stand("node-1", Standing::Draining);
    world.cordon("node-2", true);
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(world.misplaced("cart"), ["it is on node-1, but it is draining", "node-2: it is cordoned"]);
}

#[test]
fn a_pin_binds_until_it_expires() {
    let pin = "[module.cart]\npin = { node = \"node-2\", reason = \"gpu\", expires = \"1970-01-01T00:00:10Z\" }";
    let mut world = on_node_1(&["node-1", "node-2"], pin);
    let plan = world.plan();
    assert_eq!(world.changes(), ["cart: begin a move to node-2#1"]);
    assert_eq!(plan.changes[0].reason, "node-1: the module is pinned to node-2 (gpu)");
    world.settle();
    world.lose("node-2");
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(
        world.unplaced("cart"),
        [
            "node-2 had it, and serves no more",
            "node-1: the module is pinned to node-2 (gpu)",
            "node-2: it does not answer"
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
        ["it is on node-1, but it has no label zone, and zone = b is required", "node-2: its label zone is a, not b"]
    );
    world.join("node-3", &[("zone", "b")]);
    assert_eq!(world.changes(), ["cart: begin a move to node-3#1"]);
}

#[test]
fn module_is_not_moved_before_it_is_served() {
    let mut world = World::new(&["node-1"], &["cart"]);
    world.carry_out(&world.plan());
    world.join("node-2", &[]);
    world.stand("node-1", Standing::Draining);
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(world.misplaced("cart"), ["it goes to node-2 as soon as node-1 has begun to serve it: it is draining"]);
}

#[test]
fn module_with_failed_factory_goes_to_another_node() {
    let mut world = World::new(&["node-1"], &["cart"]);
    world.carry_out(&world.plan());
    world.fail("node-1", "cart");
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(
        world.misplaced("cart"),
        ["it is on node-1, but the module failed to start there lately (no database)", "there is no other node"]
            .iter()
            .map(|reason| (*reason).to_owned())
            .collect::<Vec<_>>()
    );
    world.join("node-2", &[]);
    assert_eq!(world.changes(), ["cart: assign to node-2#1"]);
    world.carry_out(&world.plan());
    world.fail("node-2", "cart");
    assert_eq!(world.changes(), [""; 0], "no node is better");
}

#[test]
fn move_to_unsuitable_target_is_aborted() {
    let mut world = on_node_1(&["node-1", "node-2"], "");
    world.assignment(
        "cart",
        AssignmentChange::BeginMove { to: world.incarnation("node-2"), cause: MoveCause::Operator },
    );
    assert_eq!(world.changes(), [""; 0]);
    let reason = |world: &World| world.plan().changes[0].reason.clone();

    let mut silent = world.clone();
    silent.stand("node-2", Standing::Silent);
    assert_eq!(silent.changes(), ["cart: abort the move"]);
    assert_eq!(reason(&silent), "not to node-2: it does not answer");

    let mut again = world.clone();
    again.join("node-2", &[]);
    assert_eq!(again.changes(), ["cart: abort the move"]);
    assert_eq!(reason(&again), "node-2 has started again");

    let mut failed = world.clone();
    failed.fail("node-2", "cart");
    assert_eq!(failed.changes(), ["cart: abort the move"]);

    let mut ruled_out = world.clone();
    ruled_out.ask("[module.cart]\npin = { node = \"node-1\", reason = \"disk\" }");
    assert_eq!(ruled_out.changes(), ["cart: abort the move"]);

    let mut both = world;
    both.stand("node-1", Standing::Silent);
    both.stand("node-2", Standing::Silent);
    assert_eq!(both.changes(), ["cart: abort the move"]);
}

/// Returns a world in which a module is being handed over from node-1 to node-2.
fn handed_over() -> World {
    let mut world = World::new(&["node-1", "node-2", "node-3"], &["cart"]);
    world.assignment("cart", AssignmentChange::Assign(world.incarnation("node-1")));
    world.assignment("cart", AssignmentChange::Activated);
    world.assignment(
        "cart",
        AssignmentChange::BeginMove { to: world.incarnation("node-2"), cause: MoveCause::Operator },
    );
    world.assignment("cart", AssignmentChange::Handover);
    assert_eq!(world.changes(), Vec::<String>::new());
    assert_eq!(world.hosts("cart"), "node-1", "until the other one says that it serves");
    world
}

#[test]
fn survivor_of_interrupted_handover_gets_the_module() {
    for (lost, left) in [("node-2", "node-1"), ("node-1", "node-2")] {
        let mut world = handed_over();
        world.stand(lost, Standing::Silent);
        assert_eq!(world.changes(), [""; 0], "it may serve");
        assert!(world.unplaced("cart")[0].contains(lost), "{:?}", world.unplaced("cart"));
        world.end(lost);
        assert_eq!(world.changes(), [format!("cart: assign to {left}#1")]);
        let before = world.state.assignments[&module("cart")].epoch;
        world.assignment("cart", AssignmentChange::Assign(world.incarnation(left)));
        let assignment = &world.state.assignments[&module("cart")];
        let Hosting::Exclusive { since, .. } = assignment.hosting else { panic!("{assignment:?}") };
        assert!(since <= before, "it goes on with what it has");
        assert_eq!(assignment.fence, assignment.epoch, "what {lost} may answer yet does not count");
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
            AssignmentChange::BeginMove { to: world.incarnation("node-2"), cause: MoveCause::Operator },
        );
        world.assignment("cart", AssignmentChange::Handover);
    }
}

#[test]
fn surviving_source_gets_module_even_while_draining() {
    let mut world = handed_over();
    world.stand("node-1", Standing::Draining);
    world.cordon("node-1", true);
    world.lose("node-2");
    assert_eq!(world.changes(), ["cart: assign to node-1#1"]);
    world.assignment("cart", AssignmentChange::Assign(world.incarnation("node-1")));
    world.assignment("cart", AssignmentChange::Activated);
    assert_eq!(world.changes(), ["cart: begin a move to node-3#1"]);
}

#[test]
fn module_restarts_empty_if_source_and_target_died() {
    let mut world = handed_over();
    world.lose("node-2");
    world.stand("node-1", Standing::Silent);
    assert_eq!(world.changes(), [""; 0], "node-1 may serve");
    world.end("node-1");
    assert_eq!(world.changes(), ["cart: assign to node-3#1"]);
    world.assignment("cart", AssignmentChange::Assign(world.incarnation("node-3")));
    let assignment = &world.state.assignments[&module("cart")];
    assert!(matches!(assignment.hosting, Hosting::Exclusive { since, .. } if since == assignment.epoch));
}

#[test]
fn handover_does_not_fence_last_answers_of_old_owner() {
    let world = handed_over();
    let assignment = &world.state.assignments[&module("cart")];
    assert!(assignment.fence < assignment.epoch);
}

#[test]
fn number_of_concurrent_moves_is_limited() {
    let modules: Vec<String> = (0..10).map(|index| format!("m{index}")).collect();
    let modules: Vec<&str> = modules.iter().map(String::as_str).collect();
    let mut world = World::new(&["node-1"], &modules);
    for name in &modules {
        world.assignment(name, AssignmentChange::Assign(world.incarnation("node-1")));
        world.assignment(name, AssignmentChange::Activated);
    }
    world.join("node-2", &[]);
    world.limits.max_concurrent_moves = 3;
    world.command(Command::Drain { node: node("node-1"), why: String::new(), lose_state: false });
    let started = world.changes();
    assert_eq!(started.len(), 3, "{started:?}");
    world.assignment("m0", AssignmentChange::BeginMove { to: world.incarnation("node-2"), cause: MoveCause::Rules });
    assert_eq!(world.changes().len(), 2);
    world.cordon("node-1", false);
    let standing = world.facts().nodes[&node("node-1")].standing;
    assert_eq!(standing, Standing::Ready, "a node that is uncordoned is not drained any more");
}

#[test]
fn module_losing_state_anyway_moves_before_its_node_ends() {
    let ends = |world: &mut World| world.ends("node-1");
    // An operator has asked for it.
    let drain = |world: &mut World| {
        world.command(Command::Drain { node: node("node-1"), why: String::new(), lose_state: true });
    };
    for lets_go in [&ends as &dyn Fn(&mut World), &drain] {
        let mut world = World::new(&[], &[]);
        world.program.insert(module("ledger"), declared(Kind::Exclusive, true));
        world.join("node-1", &[]);
        world.settle();
        world.join("node-2", &[]);
        assert_eq!(world.changes(), [""; 0]);
        lets_go(&mut world);
        assert_eq!(world.changes(), ["ledger: begin a move to node-2#1"]);
    }
}

#[test]
fn a_module_with_state_is_taken_over_but_never_moved() {
    let mut world = World::new(&[], &[]);
    world.program.insert(module("ledger"), declared(Kind::Exclusive, true));
    world.join("node-1", &[]);
    world.settle();
    world.join("node-2", &[]);
    world.stand("node-1", Standing::Draining);
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(
        world.misplaced("ledger"),
        ["it would have to leave node-1 (it is draining), but its state can't travel; move it \
          by hand with `outpost move --discard-state`, or register it with `.stateless()` if it has none"]
    );
    world.leave("node-1");
    assert_eq!(world.changes(), ["ledger: assign to node-2#1"]);
}

#[test]
fn stateful_module_moves_at_an_operators_request() {
    let mut world = World::new(&[], &[]);
    world.program.insert(module("ledger"), declared(Kind::Exclusive, true));
    world.join("node-1", &[]);
    world.settle();
    world.join("node-2", &[]);
    world.assignment(
        "ledger",
        AssignmentChange::BeginMove { to: world.incarnation("node-2"), cause: MoveCause::Operator },
    );
    world.settle();
    assert_eq!(world.hosts("ledger"), "node-2");
}

#[test]
fn modules_that_belong_together_share_a_node() {
    let mut world = World::new(&["node-1", "node-2", "node-3"], &["a", "b", "c", "d", "e", "f"]);
    world.settle();
    world.ask("[module.a]\naffinity = [\"b\"]\n[module.b]\naffinity = [\"c\"]\n[module.c]\naffinity = [\"a\"]");
    world.settle();
    assert_eq!(world.hosts("a"), world.hosts("b"));
    assert_eq!(world.hosts("a"), world.hosts("c"));
    // If an operator moves a member, the others follow.
    let other = ["node-1", "node-2", "node-3"].into_iter().find(|name| *name != world.hosts("a")).unwrap();
    world.assignment("b", AssignmentChange::BeginMove { to: world.incarnation(other), cause: MoveCause::Operator });
    world.settle();
    for name in ["a", "b", "c"] {
        assert_eq!(world.hosts(name), other);
    }
}

#[test]
fn module_moves_to_its_stateful_companion() {
    let mut world = World::new(&["node-1"], &["cart"]);
    world.settle();
    world.program.insert(module("ledger"), declared(Kind::Exclusive, true));
    world.join("node-2", &[]);
    world.settle();
    assert_eq!(world.hosts("ledger"), "node-2");
    world.ask("[module.ledger]\naffinity = [\"cart\"]");
    assert_eq!(world.changes(), ["cart: begin a move to node-2#1"]);
}

#[test]
fn replicated_module_follows_its_exclusive_companion() {
    let mut world = World::new(&["node-1", "node-2", "node-3"], &["cart"]);
    replicated(&mut world, "cache", Count::Exactly(1));
    for name in ["node-1", "node-2", "node-3"] {
        world.join(name, &[]);
    }
    world.ask("[module.cart]\naffinity = [\"cache\"]");
    world.settle();
    assert_eq!(world.hosts("cart"), world.hosts("cache"));
    assert_eq!(world.plan(), Plan::default());
}

#[test]
fn each_replica_shares_its_node_with_its_companion() {
    let mut world = World::new(&[], &[]);
    replicated(&mut world, "api", Count::Exactly(2));
    replicated(&mut world, "cache", Count::Exactly(3));
    for name in ["node-1", "node-2", "node-3", "node-4", "node-5"] {
        world.join(name, &[]);
    }
    world.ask("[module.api]\naffinity = [\"cache\"]");
    world.settle();
    let cache = world.hosts("cache");
    assert!(world.hosts("api").split(", ").all(|host| cache.contains(host)));
    assert_eq!(world.plan(), Plan::default());
}

#[test]
fn modules_kept_apart_never_share_a_node() {
    let mut world = on_node_1(&["node-1", "node-2"], "");
    world.program.insert(module("payment"), declared(Kind::Exclusive, false));
    world.ask("[module.payment]\nanti_affinity = [\"cart\"]\nrequire = { zone = \"a\" }");
    world.join("node-3", &[("zone", "a")]);
    world.settle();
    assert_eq!((world.hosts("cart"), world.hosts("payment")), ("node-1".into(), "node-3".into()));
    // Payment can only be on node-1 now, so cart gives way.
    world.leave("node-3");
    world.join("node-1", &[("zone", "a")]);
    world.ended.insert(Incarnation { node: node("node-1"), generation: 1 });
    world.settle();
    assert_eq!((world.hosts("cart"), world.hosts("payment")), ("node-2".into(), "node-1".into()));
}

#[test]
fn modules_move_in_a_chain_to_make_room() {
    // Module a can be on node 1, b on 1 or 2, c on 2 or 3. At first there are only b on 1 and c on 2.
    let mut world = World::new(&[], &["b", "c"]);
    world.join("node-1", &[("a", "y"), ("b", "y")]);
    world.ask(
        "[module.a]\nrequire = { a = \"y\" }\nanti_affinity = [\"b\", \"c\"]\n\
               [module.b]\nrequire = { b = \"y\" }\nanti_affinity = [\"c\"]\n[module.c]\nrequire = { c = \"y\" }",
    );
    world.settle();
    world.join("node-2", &[("b", "y"), ("c", "y")]);
    world.settle();
    assert_eq!((world.hosts("b"), world.hosts("c")), ("node-1".into(), "node-2".into()));
    world.program.insert(module("a"), declared(Kind::Exclusive, false));
    world.join("node-3", &[("c", "y")]);
    world.join("node-1", &[("a", "y"), ("b", "y")]);
    world.ended.insert(Incarnation { node: node("node-1"), generation: 1 });
    world.settle();
    let hosts = (world.hosts("a"), world.hosts("b"), world.hosts("c"));
    assert_eq!(hosts, ("node-1".into(), "node-2".into(), "node-3".into()));
    assert_eq!(world.plan(), Plan::default());
}

#[test]
fn module_stays_unplaced_rather_than_break_apart_rule() {
    let mut world = on_node_1(&["node-1"], "[module.payment]\nanti_affinity = [\"cart\"]");
    world.program.insert(module("payment"), declared(Kind::Exclusive, false));
    world.join("node-1", &[]);
    world.ended.insert(Incarnation { node: node("node-1"), generation: 1 });
    world.settle();
    let both = (world.unplaced("payment"), world.unplaced("cart"));
    assert_eq!(both, (vec!["node-1: cart is on it, and the two are kept apart".to_owned()], vec![]));
}

#[test]
fn replicas_are_spread_over_the_values_of_a_label() {
    let mut world = World::new(&[], &[]);
    replicated(&mut world, "cart", Count::Exactly(2));
    for (name, zone) in [("node-1", "a"), ("node-2", "a"), ("node-3", "a")] {
        world.join(name, &[("zone", zone)]);
    }
    world.ask("[module.cart]\nspread = \"zone\"");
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
    let mut world = World::new(&[], &[]);
    replicated(&mut world, "cart", Count::Exactly(1));
    world.join("node-1", &[]);
    world.settle();
    world.join("node-2", &[]);
    world.stand("node-1", Standing::Draining);
    assert_eq!(world.changes(), ["cart: replicate on node-1, node-2"]);
    world.carry_out(&world.plan());
    assert_eq!(world.changes(), [""; 0], "node-2 does not serve it yet");
    world.act();
    assert_eq!(world.changes(), ["cart: replicate on node-2"]);
    assert_eq!(world.plan().changes[0].reason, "without node-1: it is draining");
}

#[test]
fn silent_replica_is_replaced_after_its_lease_ends() {
    let mut world = World::new(&[], &[]);
    replicated(&mut world, "cart", Count::Exactly(2));
    for name in ["node-1", "node-2"] {
        world.join(name, &[]);
    }
    world.settle();
    world.join("node-3", &[]);
    world.stand("node-1", Standing::Silent);
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(
        world.unplaced("cart"),
        ["node-1 does not respond, and failover waits until its lease expires; check that node"]
    );
    world.end("node-1");
    assert_eq!(world.changes(), ["cart: replicate on node-2, node-3"]);
    assert_eq!(world.plan().changes[0].reason, "node-3 in place of node-1");
}

#[test]
fn a_module_for_every_node_follows_the_nodes() {
    let mut world = World::new(&[], &[]);
    replicated(&mut world, "cart", Count::Every);
    for name in ["node-1", "node-2", "node-3"] {
        world.join(name, &[]);
    }
    world.settle();
    assert_eq!(world.hosts("cart"), "node-1, node-2, node-3");
    world.leave("node-2");
    world.settle();
    assert_eq!(world.hosts("cart"), "node-1, node-3");
    world.lose("node-1");
    world.lose("node-3");
    world.settle();
    assert_eq!(
        world.unplaced("cart"),
        ["no node can host it", "node-1: it does not answer", "node-3: it does not answer"]
    );
}

#[test]
fn missing_replicas_are_reported_with_the_reason() {
    let mut world = World::new(&[], &[]);
    replicated(&mut world, "cart", Count::Exactly(3));
    for name in ["node-1", "node-2", "node-3"] {
        world.join(name, &[]);
    }
    world.cordon("node-2", true);
    world.settle();
    assert_eq!(world.hosts("cart"), "node-1, node-3");
    assert_eq!(world.unplaced("cart"), ["2 of 3 hosts", "node-2: it is cordoned"]);
}

#[test]
fn a_replicated_module_becomes_exclusive_in_two_steps() {
    let mut world = World::new(&[], &[]);
    replicated(&mut world, "cart", Count::Every);
    for name in ["node-1", "node-2"] {
        world.join(name, &[]);
    }
    world.settle();
    world.ask("[module.cart]\nkind = \"exclusive\"");
    let first = world.changes();
    assert!(first == ["cart: replicate on node-1"] || first == ["cart: replicate on node-2"], "{first:?}");
    world.applied = Some(world.state.index);
    world.carry_out(&world.plan());
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(world.misplaced("cart"), ["it becomes exclusive as soon as every node knows its only host"]);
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
        AssignmentChange::BeginMove { to: world.incarnation("node-2"), cause: MoveCause::Operator },
    );
    world.ask("[module.cart]\nkind = \"replicated\"\nreplicas = 2");
    assert_eq!(world.changes(), [""; 0]);
    world.assignment("cart", AssignmentChange::AbortMove);
    let changes = world.changes();
    assert!(changes[0].starts_with("cart: replicate on node-1, node-"), "{changes:?}");
    world.settle();
    assert!(world.hosts("cart").starts_with("node-1, node-"));
}

#[test]
fn new_node_gets_its_share_a_few_modules_at_a_time() {
    let mut world = World::new(&["node-1"], &["a", "b", "c", "d", "e", "f"]);
    world.settle();
    world.join("node-2", &[]);
    assert_eq!(world.changes().len(), 2);
    assert_eq!(world.plan().changes[0].reason, "balance: node-1 has 6 modules, node-2 has 0");
    world.carry_out(&world.plan());
    assert_eq!(world.changes(), [""; 0]);
    assert_eq!(world.settle().len(), 1);
}

#[test]
fn balancing_skips_chosen_pinned_and_stateful_modules() {
    let mut world = World::new(&[], &["chosen", "pinned"]);
    world.program.insert(module("ledger"), declared(Kind::Exclusive, true));
    world.join("node-2", &[]);
    world.settle();
    world.join("node-1", &[]);
    world.assignment(
        "chosen",
        AssignmentChange::BeginMove { to: world.incarnation("node-1"), cause: MoveCause::Operator },
    );
    world.ask("[module.pinned]\npin = { node = \"node-1\", reason = \"disk\" }");
    world.settle();
    world.leave("node-2");
    world.settle();
    world.join("node-3", &[]);
    assert_eq!(world.hosts("chosen"), "node-1");
    assert_eq!(world.changes(), [""; 0]);
}

#[test]
fn module_gone_from_all_programs_keeps_its_assignment() {
    let mut world = World::new(&["node-1"], &["cart", "old"]);
    world.settle();
    world.program.remove(&module("old"));
    world.join("node-1", &[]);
    world.ended.insert(Incarnation { node: node("node-1"), generation: 1 });
    world.settle();
    assert_eq!(world.hosts("old"), "node-1");
}

fn explained(world: &World, name: &str) -> Vec<String> {
    let explanation = explain(&world.facts(), &module(name)).unwrap();
    let line = |verdict: Verdict| {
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
    world.stand("node-4", Standing::Silent);
    assert_eq!(
        explained(&world, "cart"),
        [
            "node-1 host eligible: it hosts it",
            "node-2 - eligible: it could; node-1 has it, and it stays where it is",
            "node-3 - -: it is cordoned",
            "node-4 - -: it does not answer",
        ]
    );
    world.stand("node-1", Standing::Draining);
    world.carry_out(&world.plan());
    assert_eq!(
        explained(&world, "cart")[..2],
        ["node-1 host -: it hosts it for now: it is draining", "node-2 - eligible: it is on its way there"]
    );
    world.leave("node-1");
    assert_eq!(
        explained(&world, "cart")[..2],
        ["node-1 - -: it had it, and serves no more: it has left", "node-2 - eligible: it is on its way there"]
    );
    let explanation = explain(&world.facts(), &module("cart")).unwrap();
    assert_eq!(explanation.rules, ["kind = exclusive (registration)"]);
    assert_eq!(explain(&world.facts(), &module("nothing")), None);
}

#[test]
fn incompatible_node_keeps_modules_and_gets_no_new_ones() {
    let mut world = on_node_1(&["node-1", "node-2"], "");
    let problem = "its version 2 does not fit";
    let unfit = |world: &mut World, at: &str| {
        world.observed.get_mut(&node(at)).unwrap().unfit.insert(module("cart"), problem.to_owned());
    };
    unfit(&mut world, "node-2");
    world.stand("node-1", Standing::Draining);
    assert_eq!(world.plan().changes, []);
    let facts = world.facts();
    let explanation = explain(&facts, &module("cart")).unwrap();
    assert_eq!(explanation.nodes[1].reason, problem);
    world.observed.get_mut(&node("node-2")).unwrap().unfit.clear();
    world.settle();
    assert_eq!(world.hosts("cart"), "node-2");
    // The node with the earlier version is back.
    world.stand("node-1", Standing::Ready);
    unfit(&mut world, "node-2");
    assert_eq!(world.plan().changes, []);
    // A module that starts there again has nothing to keep.
    world.end("node-2");
    world.join("node-2", &[]);
    unfit(&mut world, "node-2");
    world.settle();
    assert_eq!(world.hosts("cart"), "node-1");
}

#[test]
fn mixed_versions_pause_balancing_and_prefer_the_newest() {
    let all = ["a", "b", "c", "d", "e", "f"];
    let on = |world: &World, node: &str| all.iter().filter(|module| world.hosts(module) == node).count();
    let mut world = World::new(&["node-1", "node-3"], &all);
    world.settle();
    world.stand("node-3", Standing::Draining);
    world.settle();
    world.version = "2".to_owned();
    world.join("node-2", &[]);
    // A node with the earlier version does not become the newest when it starts again.
    world.version = "1".to_owned();
    world.join("node-3", &[]);
    assert_eq!(world.plan(), Plan::default());
    world.stand("node-1", Standing::Draining);
    world.settle();
    assert_eq!(on(&world, "node-2"), 6);
    world.stand("node-1", Standing::Silent);
    assert_eq!(world.plan(), Plan::default());
    world.version = "2".to_owned();
    world.join("node-3", &[]);
    world.settle();
    assert_eq!((on(&world, "node-2"), on(&world, "node-3")), (3, 3), "balance goes on once all are the same");
}

/// The module's next place depends on the places of others, so the modules would follow each other to and fro.
#[test]
fn moving_module_draws_no_companion_along() {
    let mut world = World::new(&[], &[]);
    for name in ["cart", "checkout", "ledger", "payment", "pricing", "stock", "users"] {
        world.program.insert(module(name), declared(Kind::Exclusive, false));
    }
    world.program.insert(module("mail"), declared(Kind::Replicated(Count::Exactly(1)), false));
    let plan = |world: &mut World| {
        let plan = world.plan();
        world.carry_out(&plan);
    };
    world.join("node-2", &[]);
    plan(&mut world);
    world.join("node-3", &[]);
    world.act();
    plan(&mut world);
    world.join("shop-0", &[]);
    // Node-2 has started again. The module that it was handing over waits for the lease of its former process.
    world.join("node-2", &[]);
    world.join("a", &[]);
    world.act();
    world.ends("node-3");
    world.ask("[module.mail]\naffinity = [\"payment\"]");
    world.settle();
}

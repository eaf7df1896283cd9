//! Tests how the scheduler treats external modules and pools.

use super::world::{World, declared, module, node};
use crate::{AssignmentChange, Hosting, Kind};

const ADDRESS: &str = "https://pay.example";
const EXTERNAL: &str = "[module.pay]\nkind = 'external'\naddress = 'https://pay.example'";
const NOTHING: [&str; 0] = [];

fn settled(nodes: &[&str]) -> World {
    let mut world = World::new(nodes, &["pay"]);
    world.settle();
    world
}

fn address(world: &World) -> Option<&str> {
    world.state.assignments[&module("pay")].address().map(String::as_str)
}

fn hosting(world: &World) -> &Hosting {
    &world.state.assignments[&module("pay")].hosting
}

#[test]
fn module_stays_on_its_node_until_each_node_reaches_its_address() {
    let mut world = settled(&["node-1", "node-2"]);
    world.ask(EXTERNAL);
    world.reports.unreached.insert(module("pay"), vec!["node-2 can't use it yet".into()]);
    assert_eq!(world.changes(), NOTHING);
    assert_eq!(world.misplaced("pay"), ["node-2 can't use it yet"]);

    // Meanwhile the module is taken over like any other.
    let host = world.hosts("pay");
    world.lose(&host);
    world.settle();
    assert!(!["", &host].contains(&&*world.hosts("pay")));

    world.reports.unreached.clear();
    world.settle();
    assert_eq!((address(&world), &*world.hosts("pay")), (Some(ADDRESS), ""));
}

#[test]
fn returning_module_waits_for_its_last_owner_and_keeps_its_address_until_it_serves() {
    let mut world = settled(&["node-1", "node-2"]);
    let before = world.state.index;
    world.ask(EXTERNAL);
    world.settle();
    world.assignment("pay", AssignmentChange::Recall(node("node-2")));
    world.ask("");
    world.applied = Some(before);
    assert_eq!(world.changes(), NOTHING, "the last owner may still serve (INV-1)");

    world.applied = None;
    assert_eq!(world.changes(), ["pay: assign to node-2#1"]);
    world.carry_out(&world.plan());
    assert_eq!((address(&world), world.changes().len()), (Some(ADDRESS), 0));
    world.settle();
    assert_eq!((address(&world), &*world.hosts("pay")), (None, "node-2"));
}

#[test]
fn pool_has_the_hosts_that_it_wants_and_keeps_a_busy_one() {
    let mut world = settled(&["node-1"]);
    for (name, memory) in [("node-2", "8"), ("node-3", "16"), ("node-4", "128")] {
        world.join(name, &[("memory-gib", memory)]);
    }
    world.ask("[module.pay]\nkind = 'pool'\nrequire = { memory-gib = '>=16' }");
    for (wanted, busy, hosts) in
        [(0, None, ""), (9, None, "node-3, node-4"), (0, Some("node-4"), "node-4"), (0, None, "")]
    {
        world.reports.wanted.insert(module("pay"), wanted);
        world.reports.busy.insert(module("pay"), busy.map(node).into_iter().collect());
        world.settle();
        assert_eq!(world.hosts("pay"), hosts, "{wanted} wanted, {busy:?} busy");
    }
}

#[test]
fn log_follows_the_spec_from_each_kind_to_each_other() {
    let kinds = [
        ("exclusive", ""),
        ("replicated", "[module.pay]\nkind = 'replicated'"),
        ("pool", "[module.pay]\nkind = 'pool'\nmin = 2"),
        ("pool", "[module.pay]\nkind = 'pool'"),
        ("external", EXTERNAL),
    ];
    for first in kinds {
        for second in kinds {
            let mut world = World::new(&["node-1", "node-2"], &["pay"]);
            for (kind, spec) in [first, second] {
                world.ask(spec);
                world.settle();
                assert_eq!(hosting(&world).kind(), kind, "{first:?}, then {second:?}");
                assert_eq!(address(&world).is_some(), kind == "external", "{first:?}, then {second:?}");
            }
        }
    }
}

#[test]
fn module_without_code_is_on_no_node_once_the_last_node_with_code_has_gone() {
    let in_settings = Hosting::External { address: None, returns_to: None };
    let mut world = settled(&["node-1"]);
    world.program.insert(module("pay"), declared(Kind::External, false));
    world.join("node-2", &[]);
    world.ask("[default]\nkind = 'replicated'");
    world.settle();
    assert_eq!(world.hosts("pay"), "node-1");
    world.join("node-1", &[]);
    world.settle();
    assert_eq!(*hosting(&world), in_settings);
    world.ask(EXTERNAL);
    world.settle();
    assert_eq!(address(&world), Some(ADDRESS));
    world.ask("");
    world.settle();
    assert_eq!(*hosting(&world), in_settings);
}

#[test]
fn dedicated_node_hosts_only_its_module() {
    let mut world = World::new(&[], &["cart", "pay", "stock"]);
    world.join("node-1", &[("outpost-only", "pay")]);
    world.settle();
    assert_eq!(["cart", "pay", "stock"].map(|name| world.hosts(name)), ["", "node-1", ""]);
}

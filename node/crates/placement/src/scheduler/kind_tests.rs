//! Tests for scheduling external modules and pools.

use super::world::{SchedulerWorld, declared, module, node};
use crate::{AssignmentChange, Hosting, HostingKind};

const ADDRESS: &str = "https://pay.example";
const EXTERNAL: &str = "[module.pay]\nkind = 'external'\naddress = 'https://pay.example'";
const NOTHING: [&str; 0] = [];

fn settled(nodes: &[&str]) -> SchedulerWorld {
    let mut world = SchedulerWorld::new(nodes, &["pay"]);
    world.settle();
    world
}

fn address(world: &SchedulerWorld) -> Option<&str> {
    world.state.assignments[&module("pay")].address().map(String::as_str)
}

fn hosting(world: &SchedulerWorld) -> &Hosting {
    &world.state.assignments[&module("pay")].hosting
}

#[test]
fn module_stays_hosted_until_all_nodes_can_reach_its_address() {
    let mut world = settled(&["node-1", "node-2"]);
    world.apply_document(EXTERNAL);
    world.reports.unreached.insert(module("pay"), vec!["node-2 cannot reach the address yet".into()]);
    assert_eq!(world.changes(), NOTHING);
    assert_eq!(world.misplaced("pay"), ["node-2 cannot reach the address yet"]);

    // Until the address is reachable, the module still fails over normally.
    let host = world.hosts("pay");
    world.crash(&host);
    world.settle();
    assert!(!["", &host].contains(&&*world.hosts("pay")));

    world.reports.unreached.clear();
    world.settle();
    assert_eq!((address(&world), &*world.hosts("pay")), (Some(ADDRESS), ""));
}

#[test]
fn returning_module_waits_for_previous_owner_and_keeps_address_until_serving() {
    let mut world = settled(&["node-1", "node-2"]);
    let before = world.state.index;
    world.apply_document(EXTERNAL);
    world.settle();
    world.assignment("pay", AssignmentChange::Recall(node("node-2")));
    world.apply_document("");
    world.applied = Some(before);
    assert_eq!(world.changes(), NOTHING, "should not reassign while the previous owner might still be serving (INV-1)");

    world.applied = None;
    assert_eq!(world.changes(), ["pay: assign to node-2#1"]);
    world.apply_plan(&world.plan());
    assert_eq!((address(&world), world.changes().len()), (Some(ADDRESS), 0));
    world.settle();
    assert_eq!((address(&world), &*world.hosts("pay")), (None, "node-2"));
}

#[test]
fn pool_scales_to_desired_size_and_retains_busy_hosts() {
    let mut world = settled(&["node-1"]);
    for (name, memory) in [("node-2", "8"), ("node-3", "16"), ("node-4", "128")] {
        world.join(name, &[("memory-gib", memory)]);
    }
    world.apply_document("[module.pay]\nkind = 'pool'\nrequire = { memory-gib = '>=16' }");
    for (wanted, busy, hosts) in
        [(0, None, ""), (9, None, "node-3, node-4"), (0, Some("node-4"), "node-4"), (0, None, "")]
    {
        world.reports.wanted.insert(module("pay"), wanted);
        world.reports.busy.insert(module("pay"), busy.map(node).into_iter().collect());
        world.settle();
        assert_eq!(world.hosts("pay"), hosts, "desired hosts: {wanted}, busy host: {busy:?}");
    }
}

#[test]
fn every_kind_transition_converges() {
    let kinds = [
        ("exclusive", ""),
        ("replicated", "[module.pay]\nkind = 'replicated'"),
        ("pool", "[module.pay]\nkind = 'pool'\nmin = 2"),
        ("pool", "[module.pay]\nkind = 'pool'"),
        ("external", EXTERNAL),
    ];
    for first in kinds {
        for second in kinds {
            let mut world = SchedulerWorld::new(&["node-1", "node-2"], &["pay"]);
            for (kind, spec) in [first, second] {
                world.apply_document(spec);
                world.settle();
                assert_eq!(hosting(&world).kind(), kind, "{first:?}, then {second:?}");
                assert_eq!(address(&world).is_some(), kind == "external", "{first:?}, then {second:?}");
            }
        }
    }
}

#[test]
fn module_becomes_external_once_no_node_implements_it() {
    let in_settings = Hosting::External { address: None, returns_to: None };
    let mut world = settled(&["node-1"]);
    world.program.insert(module("pay"), declared(HostingKind::External, false));
    world.join("node-2", &[]);
    world.apply_document("[default]\nkind = 'replicated'");
    world.settle();
    assert_eq!(world.hosts("pay"), "node-1");
    world.join("node-1", &[]);
    world.settle();
    assert_eq!(*hosting(&world), in_settings);
    world.apply_document(EXTERNAL);
    world.settle();
    assert_eq!(address(&world), Some(ADDRESS));
    world.apply_document("");
    world.settle();
    assert_eq!(*hosting(&world), in_settings);
}

#[test]
fn dedicated_node_hosts_only_its_module() {
    let mut world = SchedulerWorld::new(&[], &["cart", "pay", "stock"]);
    world.join("node-1", &[("dedicated", "pay")]);
    world.settle();
    assert_eq!(["cart", "pay", "stock"].map(|name| world.hosts(name)), ["", "node-1", ""]);
}

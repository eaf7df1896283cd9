//! Tests how the cluster agrees on a store, and when it moves modules off a node that has lost it.

use super::{
    world::{SchedulerWorld, declared, module, node},
    *,
};
use crate::{Command, HostingKind, KnownStore, StateClass};

/// Creates a cluster in which all nodes use the instance `first`, and `n1` hosts the durable module `cart`.
fn world() -> SchedulerWorld {
    let mut world = SchedulerWorld::new(&[], &[]);
    let cart =
        ModuleDeclaration { state: StateClass::Durable, uses_store: true, ..declared(HostingKind::Exclusive, false) };
    world.program.insert(module("cart"), cart);
    for name in ["n1", "n2", "n3"] {
        world.join(name, &[]);
        connect(&mut world, name, "first");
        world.settle();
    }
    assert_eq!(world.hosts("cart"), "n1");
    world
}

fn connect(world: &mut SchedulerWorld, name: &str, instance: &str) {
    let place = if instance.starts_with("copy") { "postgres://other" } else { "postgres://db" };
    let store = KnownStore { id: "shop".to_owned(), instance: instance.to_owned(), place: place.to_owned() };
    world.command(Command::ReportStore { reporter: world.incarnation(name), store: Ok(store) });
}

fn connect_all(world: &mut SchedulerWorld, instance: &str) {
    for name in ["n1", "n2", "n3"] {
        connect(world, name, instance);
    }
}

fn disconnect(world: &mut SchedulerWorld, name: &str) {
    world.command(Command::ReportStore { reporter: world.incarnation(name), store: Err("unreachable".to_owned()) });
}

fn host_after(world: &mut SchedulerWorld, ms: u64) -> String {
    world.settle();
    let may_change = depends_on_time(&world.info());
    world.now.0 += ms;
    let changes = world.settle();
    assert!(may_change || changes.is_empty(), "the leader would not have planned {changes:?}");
    world.hosts("cart")
}

fn instance(world: &SchedulerWorld) -> &str {
    &world.state.store.as_ref().unwrap().instance
}

#[test]
fn modules_leave_a_node_that_stays_cut_off() {
    let mut world = world();
    disconnect(&mut world, "n1");
    assert_eq!(host_after(&mut world, STORE_GRACE_MS - 1), "n1");
    // Reporting the outage again must not restart the grace period.
    disconnect(&mut world, "n1");
    assert_ne!(host_after(&mut world, 1), "n1");
}

#[test]
fn outage_of_the_database_moves_nothing_although_nodes_notice_it_at_different_times() {
    let mut world = world();
    for name in ["n1", "n2", "n3"] {
        disconnect(&mut world, name);
        assert_eq!(host_after(&mut world, 1000), "n1");
    }
    assert_eq!(host_after(&mut world, 60_000), "n1");
    for name in ["n3", "n2", "n1"] {
        connect(&mut world, name, "restarted");
        assert_eq!(host_after(&mut world, 1000), "n1");
    }
    assert_eq!(instance(&world), "restarted");
}

#[test]
fn node_gets_more_time_to_follow_a_failover() {
    let mut world = world();
    disconnect(&mut world, "n1");
    for name in ["n2", "n3"] {
        connect(&mut world, name, "promoted");
    }
    assert_eq!(host_after(&mut world, FAILOVER_GRACE_MS - 1), "n1");
    assert_ne!(host_after(&mut world, 1), "n1");
}

#[test]
fn first_node_to_follow_a_failover_keeps_its_modules_even_if_a_witness_still_reaches_the_old_primary() {
    let mut world = world();
    connect(&mut world, "n1", "promoted");
    world.command(Command::RejectStoreCopy { witness: world.incarnation("n2"), instance: "promoted".to_owned() });
    assert_eq!(host_after(&mut world, FAILOVER_GRACE_MS - 1), "n1");
    assert_ne!(host_after(&mut world, 1), "n1");
}

#[test]
fn node_that_is_routed_to_the_former_primary_keeps_its_modules_at_first() {
    let mut world = world();
    connect_all(&mut world, "promoted");
    connect(&mut world, "n1", "first");
    assert_eq!(host_after(&mut world, FAILOVER_GRACE_MS - 1), "n1");
    assert_ne!(host_after(&mut world, 1), "n1");
}

#[test]
fn modules_leave_a_node_at_once_if_its_url_names_a_copy() {
    let mut world = world();
    connect(&mut world, "n1", "copy");
    world.command(Command::RejectStoreCopy { witness: world.incarnation("n2"), instance: "copy".to_owned() });
    assert_ne!(host_after(&mut world, 0), "n1");
}

/// INV-20.
#[test]
fn cluster_follows_a_failover_once_no_node_uses_the_old_primary() {
    let mut world = world();
    connect(&mut world, "n1", "promoted");
    disconnect(&mut world, "n2");
    assert_eq!(instance(&world), "first");
    assert!(world.state.store_problem(&world.state.nodes[&node("n1")]).unwrap().contains("waiting for the other"));
    connect(&mut world, "n3", "promoted");
    assert_eq!(instance(&world), "promoted");
}

/// INV-20.
#[test]
fn known_copy_is_only_used_after_an_adoption() {
    let mut world = world();
    connect(&mut world, "n3", "copy");
    world.command(Command::RejectStoreCopy { witness: world.incarnation("n1"), instance: "copy".to_owned() });
    for name in ["n1", "n2"] {
        world.join(name, &[]);
        connect(&mut world, name, "copy");
    }
    connect_all(&mut world, "copy-restarted");
    assert_eq!(instance(&world), "first");
    assert!(world.state.store_problem(&world.state.nodes[&node("n3")]).unwrap().contains("adopt-store copy-restarted"));
    world.command(Command::AdoptStore { id: "copy-restarted".to_owned() });
    assert_eq!(world.state.store_problem(&world.state.nodes[&node("n3")]), None);
    connect_all(&mut world, "copy-restarted-again");
    assert_eq!(instance(&world), "copy-restarted-again");
}

/// INV-20.
#[test]
fn cluster_does_not_return_to_a_former_primary() {
    let mut world = world();
    connect_all(&mut world, "promoted");
    connect_all(&mut world, "first");
    assert_eq!(instance(&world), "promoted");
    connect_all(&mut world, "promoted-restarted");
    assert_eq!(instance(&world), "promoted-restarted");
}

#[test]
fn witness_that_follows_a_failover_late_withdraws_its_rejection() {
    let mut world = world();
    connect(&mut world, "n3", "promoted");
    world.command(Command::RejectStoreCopy { witness: world.incarnation("n1"), instance: "promoted".to_owned() });
    for name in ["n1", "n2"] {
        connect(&mut world, name, "promoted");
    }
    assert_eq!(instance(&world), "promoted");
}

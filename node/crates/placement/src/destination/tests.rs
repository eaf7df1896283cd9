use std::sync::Arc;

use super::*;
use crate::{AssignmentChange, MoveCause, peer::InstanceStage, scheduler::world::SchedulerWorld};

type FakePeers = Peers<FakePeer>;

#[derive(Clone)]
struct FakePeer {
    generation: u64,
    alive: bool,
    zone: Option<String>,
    /// State of the member's `cart` instance, if it has one.
    instance: Option<InstanceStage>,
}

impl Peer for FakePeer {
    fn generation(&self) -> u64 {
        self.generation
    }

    fn is_same_process(&self, other: &Self) -> bool {
        self.generation == other.generation
    }

    fn is_alive(&self) -> bool {
        self.alive
    }

    fn lifecycle(&self) -> Lifecycle {
        Lifecycle::Ready
    }

    fn label(&self, label: &str) -> Option<&str> {
        if label == "zone" { self.zone.as_deref() } else { None }
    }

    fn serves(&self, module: &ModuleName) -> bool {
        *module == cart() && self.instance == Some(InstanceStage::Serving)
    }
}

fn node(name: &str) -> NodeId {
    NodeId::parse(name).unwrap()
}

fn cart() -> ModuleName {
    ModuleName::parse("cart").unwrap()
}

fn me() -> Incarnation {
    Incarnation { node: node("a"), generation: 1 }
}

fn members(others: &[(&str, bool, Option<InstanceStage>)]) -> FakePeers {
    let member = |(name, alive, instance): &(&str, bool, Option<InstanceStage>)| {
        let member = FakePeer { generation: 1, alive: *alive, zone: None, instance: *instance };
        (node(name), member.into())
    };
    others.iter().map(member).collect()
}

fn assigned(hosting: Hosting) -> Assignment {
    Assignment { version: 1, epoch: Epoch(3), hosting, ..Assignment::unplaced() }
}

fn owned_by(name: &str) -> Assignment {
    let owner = Incarnation { node: node(name), generation: 1 };
    let hosting = Hosting::Exclusive { owner, since: Epoch(3), active: true, moving: None, from: None };
    assigned(hosting)
}

fn replicated(names: &[&str]) -> Assignment {
    let hosts: BTreeSet<NodeId> = names.iter().map(|name| node(name)).collect();
    let hosting = Hosting::Replicated { hosts };
    assigned(hosting)
}

fn resolve(assignment: &Assignment, own: LocalState, members: &FakePeers, hint: Option<(u64, &str)>) -> Destination {
    let hint = hint.map(|(epoch, name)| (Epoch(epoch), node(name)));
    let prefer = LocalityPreference { local: true, zone: Some(("zone".to_owned(), "x".to_owned())) };
    let to = RoutedModule { name: &cart(), assignment: Some(assignment), own, hint, address: None };
    destination(&RoutingContext { me: &me(), members, prefer: &prefer }, &to)
}

fn to(epoch: u64, replicated: bool, hosts: &[&str]) -> Destination {
    let hosts: Vec<NodeId> = hosts.iter().map(|name| node(name)).collect();
    Destination::Remote { epoch: Epoch(epoch), replicated, near: hosts.len(), hosts, includes_local: false }
}

#[test]
fn owner_is_called_even_if_gossip_reports_it_dead() {
    let seen = members(&[("b", false, None)]);
    assert_eq!(resolve(&owned_by("b"), LocalState::Nothing, &seen, None), to(3, false, &["b"]));
    assert!(matches!(resolve(&owned_by("c"), LocalState::Nothing, &seen, None), Destination::Nowhere(_)));
}

#[test]
fn newer_owner_hint_wins_unless_module_is_local() {
    let seen = members(&[("b", true, None), ("c", true, None)]);
    assert_eq!(resolve(&owned_by("b"), LocalState::Nothing, &seen, Some((4, "c"))), to(4, false, &["c"]));
    assert_eq!(resolve(&owned_by("b"), LocalState::Nothing, &seen, Some((3, "c"))), to(3, false, &["b"]));
    assert_eq!(resolve(&owned_by("a"), LocalState::Instance, &seen, Some((9, "c"))), Destination::Local);
    assert!(matches!(resolve(&owned_by("b"), LocalState::Nothing, &seen, Some((4, "a"))), Destination::Nowhere(_)));
}

#[test]
fn live_serving_replicas_come_first() {
    let assignment = replicated(&["b", "c"]);
    let hosts = |seen: &FakePeers| match resolve(&assignment, LocalState::Nothing, seen, None) {
        Destination::Remote { hosts, .. } => hosts,
        other => panic!("{other:?}"),
    };
    let serving = Some(InstanceStage::Serving);
    assert_eq!(hosts(&members(&[("b", true, serving), ("c", true, Some(InstanceStage::Starting))])), [node("b")]);
    assert_eq!(hosts(&members(&[("b", false, serving), ("c", true, None)])), [node("c")]);
    assert_eq!(hosts(&members(&[("b", false, serving), ("c", false, serving)])), [node("b"), node("c")]);
}

#[test]
fn replicas_in_the_same_zone_come_first() {
    let serving = Some(InstanceStage::Serving);
    let assignment = replicated(&["b", "c", "d"]);
    let mut seen = members(&[("b", true, serving), ("c", true, serving), ("d", true, serving)]);
    let hosts = |seen: &FakePeers| match resolve(&assignment, LocalState::Nothing, seen, None) {
        Destination::Remote { hosts, near, .. } => (hosts, near),
        other => panic!("{other:?}"),
    };
    assert_eq!(
        hosts(&seen),
        (["b", "c", "d"].map(node).to_vec(), 3),
        "all hosts should be preferred if none has a zone label"
    );
    let mut put = |name: &str, zone: &str| {
        let member = Arc::make_mut(seen.get_mut(&node(name)).unwrap());
        member.zone = Some(zone.to_owned());
    };
    put("c", "x");
    put("d", "y");
    assert_eq!(hosts(&seen), (["c", "b", "d"].map(node).to_vec(), 1));
    Arc::make_mut(seen.get_mut(&node("c")).unwrap()).instance = None;
    assert_eq!(
        hosts(&seen),
        (["b", "d"].map(node).to_vec(), 2),
        "other zones should be used if no host in the same zone is serving"
    );
    // The local instance counts as being in the same zone, so the remote hosts are only a fallback.
    let assignment = replicated(&["a", "b", "d"]);
    let prefer = LocalityPreference { local: false, zone: Some(("zone".to_owned(), "x".to_owned())) };
    let to = RoutedModule {
        name: &cart(),
        assignment: Some(&assignment),
        own: LocalState::Instance,
        hint: None,
        address: None,
    };
    let chosen = destination(&RoutingContext { me: &me(), members: &seen, prefer: &prefer }, &to);
    let hosts = ["b", "d"].map(node).to_vec();
    let expected = Destination::Remote { epoch: Epoch(3), replicated: true, hosts, near: 0, includes_local: true };
    assert_eq!(chosen, expected);
}

#[test]
fn local_instance_is_preferred_unless_it_failed() {
    let assignment = replicated(&["a", "b"]);
    let seen = members(&[("b", true, Some(InstanceStage::Serving))]);
    assert_eq!(resolve(&assignment, LocalState::Instance, &seen, None), Destination::Local);
    assert_eq!(resolve(&assignment, LocalState::Starting, &members(&[]), None), Destination::Starting);
    assert_eq!(resolve(&assignment, LocalState::Failed, &seen, None), to(3, true, &["b"]));
    assert!(matches!(resolve(&owned_by("a"), LocalState::Failed, &seen, None), Destination::Nowhere(_)));
    assert!(matches!(resolve(&owned_by("a"), LocalState::Held, &seen, None), Destination::Nowhere(_)));
}

#[test]
fn restarting_instance_is_skipped_in_favor_of_other_replicas() {
    let seen = members(&[("b", true, Some(InstanceStage::Serving))]);
    assert_eq!(resolve(&replicated(&["a", "b"]), LocalState::Restarting, &seen, None), to(3, true, &["b"]));
    assert_eq!(resolve(&replicated(&["a"]), LocalState::Restarting, &seen, None), unavailable(RESTARTING));
    assert_eq!(resolve(&owned_by("a"), LocalState::Restarting, &seen, None), unavailable(RESTARTING));
}

#[test]
fn pool_ignores_locality_and_may_have_no_hosts() {
    let seen = members(&[("b", true, Some(InstanceStage::Serving))]);
    let pool = |names: &[&str]| assigned(Hosting::Pool { hosts: names.iter().map(|name| node(name)).collect() });
    let seats = |hosts, includes_local| Destination::Pool { epoch: Epoch(3), hosts, includes_local };
    assert_eq!(resolve(&pool(&["a", "b"]), LocalState::Instance, &seen, None), seats(vec![node("b")], true));
    assert_eq!(resolve(&pool(&["a"]), LocalState::Starting, &seen, None), seats(Vec::new(), false));
    assert_eq!(resolve(&pool(&[]), LocalState::Nothing, &seen, None), seats(Vec::new(), false));
}

#[test]
fn address_in_log_overrides_hosts_and_settings() {
    let external = |address: &str| Destination::External(address.to_owned());
    let seen = members(&[("b", true, None)]);
    let with_settings = |assignment: Option<&Assignment>, own| {
        let to = RoutedModule { name: &cart(), assignment, own, hint: None, address: Some(&"settings".to_owned()) };
        destination(&RoutingContext { me: &me(), members: &seen, prefer: &LocalityPreference::default() }, &to)
    };
    let outside =
        |address: Option<&str>| assigned(Hosting::External { address: address.map(str::to_owned), returns_to: None });
    let returning = Assignment { returning_from: Some("log".to_owned()), ..owned_by("a") };
    assert_eq!(with_settings(Some(&returning), LocalState::Instance), external("log"));
    assert_eq!(with_settings(Some(&outside(Some("log"))), LocalState::NoCode), external("log"));
    assert_eq!(with_settings(Some(&outside(None)), LocalState::NoCode), external("settings"));
    assert_eq!(with_settings(None, LocalState::NoCode), external("settings"));
    assert_eq!(with_settings(Some(&owned_by("b")), LocalState::Nothing), to(3, false, &["b"]));
    let without = unavailable("no address is configured for the external module; set `external.cart.address`");
    assert_eq!(resolve(&outside(None), LocalState::NoCode, &seen, None), without);
}

#[test]
fn change_affects_only_the_modules_that_depend_on_it() {
    let mut world = SchedulerWorld::new(&["a", "b", "c"], &["cart", "mail", "stock"]);
    for (module, owner) in [("cart", "b"), ("stock", "c")] {
        world.assignment(module, AssignmentChange::Assign(world.incarnation(owner)));
        world.assignment(module, AssignmentChange::Activated);
    }
    let state = world.state.clone();
    let known = members(&[("b", true, None), ("c", true, None)]);
    let since = |old: &State, state: &State, members: &FakePeers| {
        affected(old, &known, state, members).into_iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(since(&state, &state, &known), "");
    assert_eq!(since(&state, &state, &members(&[("b", false, None), ("c", true, None)])), "");
    assert_eq!(since(&state, &state, &members(&[("b", true, None)])), "stock");
    let mut restarted = known.clone();
    Arc::make_mut(restarted.get_mut(&node("b")).unwrap()).generation += 1;
    assert_eq!(since(&state, &state, &restarted), "cart");

    world.assignment("mail", AssignmentChange::Replicate([node("b")].into()));
    assert_eq!(since(&state, &world.state, &known), "mail");
    world.assignment("cart", AssignmentChange::StartMove { to: world.incarnation("c"), cause: MoveCause::Operator });
    world.assignment("cart", AssignmentChange::Handover);
    assert_eq!(since(&state, &world.state, &known), "cart mail");
    assert_eq!(
        since(&world.state, &world.state, &known.clone()),
        "mail",
        "any membership update should affect replicated modules"
    );
    assert_eq!(
        since(&world.state, &world.state, &restarted),
        "cart mail",
        "a restart of the move's source should affect the module"
    );
}

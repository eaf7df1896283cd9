use std::sync::Arc;

use super::*;
use crate::{AssignmentChange, MoveCause, peer::Stage, scheduler::world::World};

type Members = Peers<Member>;

#[derive(Clone)]
struct Member {
    generation: u64,
    alive: bool,
    zone: Option<String>,
    /// The state of its instance of `cart`.
    instance: Option<Stage>,
}

impl Peer for Member {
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
        self.zone.as_deref().filter(|_| label == "zone")
    }

    fn serves(&self, module: &ModuleName) -> bool {
        *module == cart() && self.instance == Some(Stage::Serving)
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

fn members(others: &[(&str, bool, Option<Stage>)]) -> Members {
    let member = |(name, alive, instance): &(&str, bool, Option<Stage>)| {
        let member = Member { generation: 1, alive: *alive, zone: None, instance: *instance };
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

fn go(assignment: &Assignment, own: LocalState, members: &Members, hint: Option<(u64, &str)>) -> Destination {
    let hint = hint.map(|(epoch, name)| (Epoch(epoch), node(name)));
    let prefer = Preference { local: true, zone: Some(("zone".to_owned(), "x".to_owned())) };
    let to = Callee { name: &cart(), assignment: Some(assignment), own, hint, address: None };
    destination(&Viewpoint { me: &me(), members, prefer: &prefer }, &to)
}

fn to(epoch: u64, replicated: bool, hosts: &[&str]) -> Destination {
    let hosts: Vec<NodeId> = hosts.iter().map(|name| node(name)).collect();
    Destination::Elsewhere { epoch: Epoch(epoch), replicated, near: hosts.len(), hosts, and_here: false }
}

#[test]
fn an_owner_is_called_even_if_gossip_calls_it_dead() {
    let seen = members(&[("b", false, None)]);
    assert_eq!(go(&owned_by("b"), LocalState::Nothing, &seen, None), to(3, false, &["b"]));
    assert!(matches!(go(&owned_by("c"), LocalState::Nothing, &seen, None), Destination::Nowhere(_)));
}

#[test]
fn newer_owner_hint_wins_unless_module_is_local() {
    let seen = members(&[("b", true, None), ("c", true, None)]);
    assert_eq!(go(&owned_by("b"), LocalState::Nothing, &seen, Some((4, "c"))), to(4, false, &["c"]));
    assert_eq!(go(&owned_by("b"), LocalState::Nothing, &seen, Some((3, "c"))), to(3, false, &["b"]));
    assert_eq!(go(&owned_by("a"), LocalState::Instance, &seen, Some((9, "c"))), Destination::Here);
    assert!(matches!(go(&owned_by("b"), LocalState::Nothing, &seen, Some((4, "a"))), Destination::Nowhere(_)));
}

#[test]
fn live_serving_replicas_come_first() {
    let assignment = replicated(&["b", "c"]);
    let hosts = |seen: &Members| match go(&assignment, LocalState::Nothing, seen, None) {
        Destination::Elsewhere { hosts, .. } => hosts,
        other => panic!("{other:?}"),
    };
    let serving = Some(Stage::Serving);
    assert_eq!(hosts(&members(&[("b", true, serving), ("c", true, Some(Stage::Starting))])), [node("b")]);
    assert_eq!(hosts(&members(&[("b", false, serving), ("c", true, None)])), [node("c")]);
    assert_eq!(hosts(&members(&[("b", false, serving), ("c", false, serving)])), [node("b"), node("c")]);
}

#[test]
fn replicas_in_the_same_zone_come_first() {
    let serving = Some(Stage::Serving);
    let assignment = replicated(&["b", "c", "d"]);
    let mut seen = members(&[("b", true, serving), ("c", true, serving), ("d", true, serving)]);
    let hosts = |seen: &Members| match go(&assignment, LocalState::Nothing, seen, None) {
        Destination::Elsewhere { hosts, near, .. } => (hosts, near),
        other => panic!("{other:?}"),
    };
    assert_eq!(hosts(&seen), (["b", "c", "d"].map(node).to_vec(), 3), "nobody says where it is");
    let mut put = |name: &str, zone: &str| {
        let member = Arc::make_mut(seen.get_mut(&node(name)).unwrap());
        member.zone = Some(zone.to_owned());
    };
    put("c", "x");
    put("d", "y");
    assert_eq!(hosts(&seen), (["c", "b", "d"].map(node).to_vec(), 1));
    Arc::make_mut(seen.get_mut(&node("c")).unwrap()).instance = None;
    assert_eq!(hosts(&seen), (["b", "d"].map(node).to_vec(), 2), "what is near does not serve");
    // The instance here is near, and takes its share.
    let assignment = replicated(&["a", "b", "d"]);
    let prefer = Preference { local: false, zone: Some(("zone".to_owned(), "x".to_owned())) };
    let to =
        Callee { name: &cart(), assignment: Some(&assignment), own: LocalState::Instance, hint: None, address: None };
    let chosen = destination(&Viewpoint { me: &me(), members: &seen, prefer: &prefer }, &to);
    let hosts = ["b", "d"].map(node).to_vec();
    let expected = Destination::Elsewhere { epoch: Epoch(3), replicated: true, hosts, near: 0, and_here: true };
    assert_eq!(chosen, expected);
}

#[test]
fn local_instance_is_preferred_unless_it_failed() {
    let assignment = replicated(&["a", "b"]);
    let seen = members(&[("b", true, Some(Stage::Serving))]);
    assert_eq!(go(&assignment, LocalState::Instance, &seen, None), Destination::Here);
    assert_eq!(go(&assignment, LocalState::Starting, &members(&[]), None), Destination::Starting);
    assert_eq!(go(&assignment, LocalState::Failed, &seen, None), to(3, true, &["b"]));
    assert!(matches!(go(&owned_by("a"), LocalState::Failed, &seen, None), Destination::Nowhere(_)));
    assert!(matches!(go(&owned_by("a"), LocalState::Held, &seen, None), Destination::Nowhere(_)));
}

#[test]
fn instance_that_restarts_leaves_its_calls_to_other_replicas() {
    let seen = members(&[("b", true, Some(Stage::Serving))]);
    assert_eq!(go(&replicated(&["a", "b"]), LocalState::Restarting, &seen, None), to(3, true, &["b"]));
    assert_eq!(go(&replicated(&["a"]), LocalState::Restarting, &seen, None), nowhere(RESTARTS));
    assert_eq!(go(&owned_by("a"), LocalState::Restarting, &seen, None), nowhere(RESTARTS));
}

#[test]
fn pool_prefers_no_host_and_is_a_destination_without_any() {
    let seen = members(&[("b", true, Some(Stage::Serving))]);
    let pool = |names: &[&str]| assigned(Hosting::Pool { hosts: names.iter().map(|name| node(name)).collect() });
    let seats = |hosts, and_here| Destination::Pool { epoch: Epoch(3), hosts, and_here };
    assert_eq!(go(&pool(&["a", "b"]), LocalState::Instance, &seen, None), seats(vec![node("b")], true));
    assert_eq!(go(&pool(&["a"]), LocalState::Starting, &seen, None), seats(Vec::new(), false));
    assert_eq!(go(&pool(&[]), LocalState::Nothing, &seen, None), seats(Vec::new(), false));
}

#[test]
fn address_in_the_log_comes_before_hosts_and_settings() {
    let external = |address: &str| Destination::External(address.to_owned());
    let seen = members(&[("b", true, None)]);
    let with_settings = |assignment: Option<&Assignment>, own| {
        let to = Callee { name: &cart(), assignment, own, hint: None, address: Some(&"settings".to_owned()) };
        destination(&Viewpoint { me: &me(), members: &seen, prefer: &Preference::default() }, &to)
    };
    let outside =
        |address: Option<&str>| assigned(Hosting::External { address: address.map(str::to_owned), returns_to: None });
    let returning = Assignment { returning_from: Some("log".to_owned()), ..owned_by("a") };
    assert_eq!(with_settings(Some(&returning), LocalState::Instance), external("log"));
    assert_eq!(with_settings(Some(&outside(Some("log"))), LocalState::NoCode), external("log"));
    assert_eq!(with_settings(Some(&outside(None)), LocalState::NoCode), external("settings"));
    assert_eq!(with_settings(None, LocalState::NoCode), external("settings"));
    assert_eq!(with_settings(Some(&owned_by("b")), LocalState::Nothing), to(3, false, &["b"]));
    let without = nowhere("it is external, and has no address; set `external.cart.address`");
    assert_eq!(go(&outside(None), LocalState::NoCode, &seen, None), without);
}

#[test]
fn change_affects_only_the_modules_that_depend_on_it() {
    let mut world = World::new(&["a", "b", "c"], &["cart", "mail", "stock"]);
    for (module, owner) in [("cart", "b"), ("stock", "c")] {
        world.assignment(module, AssignmentChange::Assign(world.incarnation(owner)));
        world.assignment(module, AssignmentChange::Activated);
    }
    let state = world.state.clone();
    let known = members(&[("b", true, None), ("c", true, None)]);
    let since = |old: &State, state: &State, members: &Members| {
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
    world.assignment("cart", AssignmentChange::BeginMove { to: world.incarnation("c"), cause: MoveCause::Operator });
    world.assignment("cart", AssignmentChange::Handover);
    assert_eq!(since(&state, &world.state, &known), "cart mail");
    assert_eq!(since(&world.state, &world.state, &known.clone()), "mail", "replicas depend on all that gossip says");
    assert_eq!(since(&world.state, &world.state, &restarted), "cart mail", "the source still serves");
}

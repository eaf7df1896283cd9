use std::sync::Arc;

use super::*;
use crate::{AssignmentChange, MoveCause, peer::Instance, scheduler::world::World};

type Members = Peers<Member>;

#[derive(Clone)]
struct Member {
    generation: u64,
    alive: bool,
    zone: Option<String>,
    /// The state of its instance of `cart`.
    instance: Option<Instance>,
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
        *module == cart() && self.instance == Some(Instance::Serving)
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

fn members(others: &[(&str, bool, Option<Instance>)]) -> Members {
    let member = |(name, alive, instance): &(&str, bool, Option<Instance>)| {
        let member = Member { generation: 1, alive: *alive, zone: None, instance: *instance };
        (node(name), member.into())
    };
    others.iter().map(member).collect()
}

fn assigned(hosting: Hosting) -> Assignment {
    Assignment {
        external: None,
        version: 1,
        epoch: Epoch(3),
        fence: Epoch(0),
        hosting,
        chosen: false,
        lost: None,
        taken_from: None,
    }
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

fn go(assignment: &Assignment, own: Own, members: &Members, hint: Option<(u64, &str)>) -> Destination {
    let hint = hint.map(|(epoch, name)| (Epoch(epoch), node(name)));
    let prefer = Preference { local: true, zone: Some(("zone".to_owned(), "x".to_owned())) };
    destination(&cart(), Some(assignment), own, &me(), members, hint.as_ref(), &prefer)
}

fn to(epoch: u64, replicated: bool, hosts: &[&str]) -> Destination {
    let hosts: Vec<NodeId> = hosts.iter().map(|name| node(name)).collect();
    Destination::Elsewhere { epoch: Epoch(epoch), replicated, near: hosts.len(), hosts, and_here: false }
}

#[test]
fn an_owner_is_called_even_if_gossip_calls_it_dead() {
    let seen = members(&[("b", false, None)]);
    assert_eq!(go(&owned_by("b"), Own::Nothing, &seen, None), to(3, false, &["b"]));
    assert!(matches!(go(&owned_by("c"), Own::Nothing, &seen, None), Destination::Nowhere(_)));
}

#[test]
fn newer_owner_hint_wins_unless_module_is_local() {
    let seen = members(&[("b", true, None), ("c", true, None)]);
    assert_eq!(go(&owned_by("b"), Own::Nothing, &seen, Some((4, "c"))), to(4, false, &["c"]));
    assert_eq!(go(&owned_by("b"), Own::Nothing, &seen, Some((3, "c"))), to(3, false, &["b"]));
    assert_eq!(go(&owned_by("a"), Own::Instance, &seen, Some((9, "c"))), Destination::Here);
    assert!(matches!(go(&owned_by("b"), Own::Nothing, &seen, Some((4, "a"))), Destination::Nowhere(_)));
}

#[test]
fn live_serving_replicas_come_first() {
    let assignment = replicated(&["b", "c"]);
    let hosts = |seen: &Members| match go(&assignment, Own::Nothing, seen, None) {
        Destination::Elsewhere { hosts, .. } => hosts,
        other => panic!("{other:?}"),
    };
    let serving = Some(Instance::Serving);
    assert_eq!(hosts(&members(&[("b", true, serving), ("c", true, Some(Instance::Starting))])), [node("b")]);
    assert_eq!(hosts(&members(&[("b", false, serving), ("c", true, None)])), [node("c")]);
    assert_eq!(hosts(&members(&[("b", false, serving), ("c", false, serving)])), [node("b"), node("c")]);
}

#[test]
fn replicas_in_the_same_zone_come_first() {
    let serving = Some(Instance::Serving);
    let assignment = replicated(&["b", "c", "d"]);
    let mut seen = members(&[("b", true, serving), ("c", true, serving), ("d", true, serving)]);
    let hosts = |seen: &Members| match go(&assignment, Own::Nothing, seen, None) {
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
    let chosen = destination(&cart(), Some(&assignment), Own::Instance, &me(), &seen, None, &prefer);
    let hosts = ["b", "d"].map(node).to_vec();
    let expected = Destination::Elsewhere { epoch: Epoch(3), replicated: true, hosts, near: 0, and_here: true };
    assert_eq!(chosen, expected);
}

#[test]
fn local_instance_is_preferred_unless_it_failed() {
    let (assignment, seen) = (replicated(&["a", "b"]), members(&[("b", true, Some(Instance::Serving))]));
    assert_eq!(go(&assignment, Own::Instance, &seen, None), Destination::Here);
    assert_eq!(go(&assignment, Own::Starting, &members(&[]), None), Destination::Starting);
    assert_eq!(go(&assignment, Own::Failed, &seen, None), to(3, true, &["b"]));
    assert!(matches!(go(&owned_by("a"), Own::Failed, &seen, None), Destination::Nowhere(_)));
    assert!(matches!(go(&owned_by("a"), Own::Held, &seen, None), Destination::Nowhere(_)));
}

#[test]
fn change_affects_only_the_modules_that_depend_on_it() {
    let mut world = World::new(&["a", "b", "c"], &["cart", "mail", "stock"]);
    for (module, owner) in [("cart", "b"), ("stock", "c")] {
        world.assignment(module, AssignmentChange::Assign(world.incarnation(owner)));
        world.assignment(module, AssignmentChange::Activated);
    }
    let (state, known) = (world.state.clone(), members(&[("b", true, None), ("c", true, None)]));
    let since = |old: &State, state: &State, members: &Members| {
        affected((old, &known), (state, members)).into_iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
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

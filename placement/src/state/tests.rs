use super::*;
use crate::{
    scheduler::world::{module, node, node_record},
    shards::{KeyField, Keys},
};

/// A state, with the number of its entries.
#[derive(Default)]
struct World(State, u64);

impl World {
    fn apply(&mut self, command: Command) -> Outcome {
        self.1 += 1;
        self.0.apply(self.1, &Proposal::new(Timestamp(self.1), "test".to_owned(), command))
    }

    /// Registers a node with these modules. `before` are the starts that its data directory knows.
    fn register(
        &mut self,
        name: &str,
        start: &str,
        before: &[&str],
        modules: &[(&str, StateClass)],
        above: u64,
    ) -> Outcome {
        let declared =
            |(name, state): &(&str, StateClass)| (module(name), ModuleDeclaration::new(Kind::Exclusive, *state));
        let record = Node {
            marker: name.to_owned(),
            raft_id: name.bytes().map(u64::from).sum(),
            start: start.to_owned(),
            epochs_above: Epoch(above),
            ..node_record(self.1 + 1, modules.iter().map(declared).collect())
        };
        let before = before.iter().map(ToString::to_string).collect();
        self.apply(Command::Register(Registration {
            node: node(name),
            record,
            brings: BTreeMap::new(),
            compared: 0,
            before,
        }))
    }

    /// Registers a node again, with a changed record.
    fn restart(&mut self, name: &str, change: impl FnOnce(&mut Node)) -> Outcome {
        let mut record = Node { generation: self.1 + 1, ..self.0.nodes[&node(name)].clone() };
        change(&mut record);
        self.apply(Command::Register(Registration {
            node: node(name),
            record,
            brings: BTreeMap::new(),
            compared: 0,
            before: Vec::new(),
        }))
    }

    fn change(&mut self, name: &str, change: AssignmentChange, why: &str) {
        let expect = self.0.assignments.get(&module(name)).map_or(0, |assignment| assignment.version);
        self.apply(Command::Assignment { module: module(name), expect, change, why: why.to_owned() }).unwrap();
    }

    fn assign(&mut self, name: &str, to: &str) {
        let to = self.0.incarnation(&node(to)).unwrap();
        self.change(name, AssignmentChange::Assign(to), "");
    }

    fn lost(&self, name: &str) -> Option<&str> {
        self.0.assignments[&module(name)].lost.as_ref().map(|lost| lost.text.as_str())
    }
}

#[test]
fn packed_state_has_each_program_once() {
    let mut world = World::default();
    for (name, module) in [("a", "old-cart"), ("b", "new-cart"), ("c", "old-cart"), ("d", "new-cart")] {
        world.register(name, "1", &[], &[(module, StateClass::None)], 0).unwrap();
    }
    // No nodes share a program after this.
    let plain: State = serde_json::from_slice(&serde_json::to_vec(&world.0).unwrap()).unwrap();
    let packed = serde_json::to_string(&PackedState::from(plain)).unwrap();
    assert_eq!((packed.matches("old-cart").count(), packed.matches("new-cart").count()), (1, 1));
    assert_eq!(serde_json::from_str::<PackedState>(&packed).unwrap().unpack(), Some(world.0));
}

#[test]
fn start_from_a_copied_data_directory_is_refused() {
    let mut world = World::default();
    world.register("a", "1", &[], &[], 0).unwrap();
    world.register("a", "2", &["1"], &[], 0).unwrap();
    let copy = world.register("a", "3", &["1"], &[], 0).unwrap_err();
    assert_eq!(copy, Rejection::Copied { node: node("a"), of: node("a") });
    // The cluster never heard of the start before this one.
    world.register("a", "5", &["2", "4"], &[], 0).unwrap();
}

#[test]
fn only_a_node_that_has_left_and_hosts_nothing_expires() {
    let mut world = World::default();
    world.register("a", "1", &[], &[], 0).unwrap();
    world.register("b", "1", &[], &[("cart", StateClass::None)], 0).unwrap();
    world.assign("cart", "b");
    let [a, b] = ["a", "b"].map(|name| world.0.incarnation(&node(name)).unwrap());
    assert_eq!(world.apply(Command::Expire(a.clone())), Err(Rejection::StillThere(node("a"))));
    let left_at = world.apply(Command::Leave(a.clone())).unwrap();
    world.apply(Command::Leave(a.clone())).expect("the node proposes its leave again if it got no answer");
    assert_eq!(world.0.nodes[&a.node].left_at, Timestamp(left_at));
    world.apply(Command::Expire(a.clone())).unwrap();
    assert!(!world.0.nodes.contains_key(&a.node));
    world.register("a", "2", &["1"], &[], 0).expect("it may come back with its disk");
    assert!(matches!(world.apply(Command::Expire(a)), Err(Rejection::Superseded { .. })));
    world.apply(Command::Leave(b.clone())).unwrap();
    assert_eq!(world.apply(Command::Expire(b)), Err(Rejection::StillThere(node("b"))));
}

#[test]
fn state_is_an_orphan_while_no_program_uses_it() {
    let mut world = World::default();
    let orphans = |world: &World| world.0.orphans.keys().map(ToString::to_string).collect::<Vec<_>>();
    let first = [("cart", StateClass::Ephemeral), ("links", StateClass::Durable), ("site", StateClass::None)];
    let with_store = |record: &mut Node| {
        Arc::make_mut(&mut record.modules).get_mut(&module("links")).unwrap().uses_store = true;
    };
    let second = |record: &mut Node| {
        let modules = Arc::make_mut(&mut record.modules);
        modules.remove(&module("cart"));
        modules.get_mut(&module("links")).unwrap().uses_store = false;
    };
    world.register("a", "", &[], &first, 0).unwrap();
    world.register("b", "", &[], &first, 0).unwrap();
    world.restart("a", with_store).unwrap();
    world.restart("b", with_store).unwrap();
    let Err(Rejection::NotDurable { allowed_by, .. }) = world.restart("a", second) else { panic!("it is refused") };
    let allowed = |record: &mut Node| {
        second(record);
        record.overrides.push(allowed_by);
    };
    world.restart("a", allowed).unwrap();
    assert_eq!(orphans(&world), [""; 0], "b still has the first program");
    world.apply(Command::Leave(world.0.incarnation(&node("b")).unwrap())).unwrap();
    assert_eq!(orphans(&world), ["cart", "links"]);
    world.register("b", "", &[], &first, 0).unwrap();
    assert_eq!(orphans(&world), ["links"], "it does not look into the store");
    world.restart("b", with_store).unwrap();
    assert_eq!(orphans(&world), [""; 0]);
}

#[test]
fn protocol_levels_in_a_cluster_differ_by_one_at_most() {
    let mut world = World::default();
    let level = |level| move |record: &mut Node| record.protocol = ProtocolLevel(level);
    world.register("a", "", &[], &[], 0).unwrap();
    world.register("b", "", &[], &[], 0).unwrap();
    world.restart("a", level(1)).unwrap();
    world.restart("b", level(2)).expect("an upgrade begins");
    assert_eq!(
        world.restart("b", level(3)).unwrap_err().to_string(),
        "node `b` has protocol level 3, and node `a` is registered with level 1; the levels in a cluster may differ by \
         one: change the version of Outpost by one level at a time, or remove `a` with `outpost node remove` if it is gone"
    );
    world.restart("a", level(2)).unwrap();
    world.restart("b", level(3)).expect("the next upgrade begins");
    assert!(matches!(world.restart("a", level(1)), Err(Rejection::Protocol { .. })), "a rollback goes too far");
    world.apply(Command::Leave(world.0.incarnation(&node("a")).unwrap())).unwrap();
    world.restart("b", level(4)).expect("a node that has left holds nobody back");
}

#[test]
fn module_is_split_only_if_all_programs_have_the_same_keys() {
    let keyed_by = |wire: &'static str| {
        move |record: &mut Node| {
            let key = KeyField { name: "user".to_owned(), wire: wire.to_owned() };
            let sharding = Sharding { count: 2, keys: Keys([("/Cart/Add".to_owned(), key)].into()) };
            Arc::make_mut(&mut record.modules).get_mut("cart").unwrap().sharding = Some(sharding);
        }
    };
    let split = Split { module: module("cart"), expect: 0, count: 2 };
    let refusal = |world: &mut World| {
        assert_eq!(world.0.first_split(), None);
        world.apply(Command::Split(split.clone())).unwrap_err().to_string()
    };
    let mut world = World::default();
    for name in ["a", "b"] {
        world.register(name, "", &[], &[("cart", StateClass::None)], 0).unwrap();
    }
    world.restart("a", keyed_by("1 string")).unwrap();
    assert!(refusal(&mut world).contains("the program on b does not register it with"));
    world.restart("b", keyed_by("2 string")).unwrap();
    assert!(refusal(&mut world).contains("b and a have other keys or methods"));
    world.restart("b", keyed_by("1 string")).unwrap();
    assert_eq!(world.0.first_split().as_ref(), Some(&split));
    world.apply(Command::Split(split)).unwrap();
}

#[test]
fn change_for_an_old_version_of_an_assignment_is_refused() {
    let mut world = World::default();
    for name in ["a", "b"] {
        world.register(name, "", &[], &[("cart", StateClass::None)], 0).unwrap();
    }
    world.assign("cart", "a");
    let old = world.0.assignments[&module("cart")].version;
    world.change("cart", AssignmentChange::Activated, "");
    let current = world.0.assignments[&module("cart")].version;
    let change = AssignmentChange::Assign(world.0.incarnation(&node("b")).unwrap());
    let outcome = world.apply(Command::Assignment { module: module("cart"), expect: old, change, why: String::new() });
    assert_eq!(outcome, Err(Rejection::AssignmentChanged { module: module("cart"), expected: old, current }));
    assert_eq!(world.0.assignments[&module("cart")].version, current);
}

#[test]
fn takeover_reports_lost_state() {
    let classes = [
        ("cart", StateClass::Ephemeral),
        ("links", StateClass::Fixed),
        ("orders", StateClass::Checkpointed),
        ("prices", StateClass::None),
        ("stock", StateClass::Durable),
    ];
    let mut world = World::default();
    for name in ["a", "b"] {
        world.register(name, "", &[], &classes, 0).unwrap();
    }
    for (name, _) in classes {
        world.assign(name, "a");
        world.change(name, AssignmentChange::Activated, "");
        assert_eq!(world.lost(name), None);
        // Node b takes over.
        world.assign(name, "b");
    }
    let told: Vec<_> = classes.iter().map(|(name, _)| world.lost(name)).collect();
    let memory = Some("what it had in memory on a is lost");
    assert_eq!(told, [memory, memory, None, None, None]);
    // Node b never serves, so the state is still that of node a.
    world.assign("orders", "a");
    let last_owner = world.0.assignments[&module("orders")].last_owner().unwrap();
    assert_eq!((last_owner.who.node.as_str(), last_owner.since), ("a", Epoch(1)));
    let told = "what came after the last checkpoint of a is lost";
    world.change("orders", AssignmentChange::ActivatedAfterLoss, told);
    assert_eq!(world.lost("orders"), Some(told));
    assert!(world.0.events.iter().any(|event| event.text.ends_with("; what it had in memory on a is lost")));
}

#[test]
fn handover_that_a_crash_cuts_short_reports_what_may_be_lost() {
    for (class, survivor, told) in [
        (StateClass::Ephemeral, "b", Some("what it had in memory on a is lost, unless the move was complete")),
        (StateClass::Ephemeral, "a", Some("what it had in memory on b is lost, if that node had begun to serve")),
        (StateClass::Fixed, "b", Some("what it had in memory on a is lost")),
        (StateClass::Durable, "b", None),
    ] {
        let mut world = World::default();
        for name in ["a", "b"] {
            world.register(name, "", &[], &[("cart", class)], 0).unwrap();
        }
        world.assign("cart", "a");
        world.change("cart", AssignmentChange::Activated, "");
        let to = world.0.incarnation(&node("b")).unwrap();
        world.change("cart", AssignmentChange::BeginMove { to, cause: crate::assignment::MoveCause::Operator }, "");
        world.change("cart", AssignmentChange::Handover, "");
        world.assign("cart", survivor);
        assert_eq!(world.lost("cart"), told, "{class:?}, {survivor}");
    }
}

/// The store of a module would refuse what an owner of a lower epoch writes.
#[test]
fn epochs_go_on_above_those_of_an_earlier_cluster() {
    let classes = [("links", StateClass::Fixed), ("stock", StateClass::Durable)];
    let mut world = World::default();
    world.register("a", "", &[], &classes, 0).unwrap();
    for (name, _) in classes {
        world.assign(name, "a");
        world.change(name, AssignmentChange::Activated, "");
    }
    world.register("b", "", &[], &classes, 57).unwrap();
    let epoch = |world: &World, name| world.0.assignments[&module(name)].epoch;
    assert_eq!(epoch(&world, "stock"), Epoch(58), "it begins anew, with what is in its store");
    assert!(!world.0.assignments[&module("stock")].is_settled());
    assert_eq!(epoch(&world, "links"), Epoch(1), "it would lose what it has in memory");
    world.assign("links", "b");
    assert_eq!(epoch(&world, "links"), Epoch(58));
}

#[test]
fn notices_change_only_events_and_push_no_others_out() {
    let mut state = State::default();
    state.apply(1, &Proposal::new(Timestamp(1), String::new(), Command::Found { cluster: "c".to_owned() })).unwrap();
    let notice =
        Notice { module: ModuleName::parse("cart").unwrap(), kind: "task-failed".to_owned(), text: String::new() };
    let proposal = Proposal::of_notice(Timestamp(2), &NodeId::parse("a").unwrap(), notice);
    let before = state.clone();
    for index in 2..1000 {
        state.apply(index, &proposal).unwrap();
    }
    assert_eq!((state.events.len(), state.events[0].kind.as_str()), (EVENTS, "cluster-created"));
    state.events.truncate(1);
    assert_eq!(state, State { index: 999, ..before });
}

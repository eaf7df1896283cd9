use super::*;
use crate::{
    scheduler::world::{module, node, node_record},
    shards::{KeyField, MethodKeys},
};

/// A placement state and the number of entries applied to it.
#[derive(Default)]
struct TestState(State, u64);

impl TestState {
    fn apply(&mut self, command: Command) -> ProposalResult {
        self.1 += 1;
        self.0.apply(self.1, &Proposal::new(Timestamp(self.1), "test".to_owned(), command))
    }

    fn register(&mut self, name: &str, modules: &[(&str, StateClass)]) -> ProposalResult {
        let declared =
            |(name, state): &(&str, StateClass)| (module(name), ModuleDeclaration::new(HostingKind::Exclusive, *state));
        let record = node_record(self.1 + 1, modules.iter().map(declared).collect());
        self.apply(Command::Register(Registration {
            node: node(name),
            record,
            new_interfaces: BTreeMap::new(),
            compared: 0,
            is_only_process: true,
        }))
    }

    /// Re-registers a node after applying `change` to its record.
    fn restart(&mut self, name: &str, change: impl FnOnce(&mut Node)) -> ProposalResult {
        let mut record = Node { generation: self.1 + 1, ..self.0.nodes[&node(name)].clone() };
        change(&mut record);
        self.apply(Command::Register(Registration {
            node: node(name),
            record,
            new_interfaces: BTreeMap::new(),
            compared: 0,
            is_only_process: true,
        }))
    }

    fn change(&mut self, name: &str, change: AssignmentChange, reason: &str) {
        let expect = self.0.assignments.get(&module(name)).map_or(0, |assignment| assignment.version);
        self.apply(Command::Assignment { module: module(name), expect, change, reason: reason.to_owned() }).unwrap();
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
fn packed_state_deduplicates_programs() {
    let mut world = TestState::default();
    for (name, module) in [("a", "old-cart"), ("b", "new-cart"), ("c", "old-cart"), ("d", "new-cart")] {
        world.register(name, &[(module, StateClass::None)]).unwrap();
    }
    // A serialization round trip gives each node its own copy of the program.
    let plain: State = serde_json::from_slice(&serde_json::to_vec(&world.0).unwrap()).unwrap();
    let packed = serde_json::to_string(&PackedState::from(plain)).unwrap();
    assert_eq!((packed.matches("old-cart").count(), packed.matches("new-cart").count()), (1, 1));
    assert_eq!(serde_json::from_str::<PackedState>(&packed).unwrap().unpack(), Some(world.0));
}

#[test]
fn restart_invalidates_a_plan_to_remove_the_node_from_a_replicated_module() {
    let mut world = TestState::default();
    world.register("a", &[("page", StateClass::None)]).unwrap();
    world.register("b", &[("page", StateClass::None)]).unwrap();
    world.change("page", AssignmentChange::Replicate([node("a"), node("b")].into()), "");
    let expect = world.0.assignments[&module("page")].version;
    world.restart("b", |_| {}).unwrap();
    let change = AssignmentChange::Replicate([node("a")].into());
    world.apply(Command::Assignment { module: module("page"), expect, change, reason: String::new() }).unwrap_err();
    assert_eq!(world.0.assignments[&module("page")].hosts().len(), 2);
}

#[test]
fn only_a_node_that_has_left_and_hosts_nothing_expires() {
    let mut world = TestState::default();
    world.register("a", &[]).unwrap();
    world.register("b", &[("cart", StateClass::None)]).unwrap();
    world.assign("cart", "b");
    let [a, b] = ["a", "b"].map(|name| world.0.incarnation(&node(name)).unwrap());
    assert_eq!(world.apply(Command::Expire(a.clone())), Err(Rejection::NodeInUse(node("a"))));
    let left_at = world.apply(Command::Leave(a.clone())).unwrap();
    world.apply(Command::Leave(a.clone())).expect("leaving should be idempotent");
    assert_eq!(world.0.nodes[&a.node].left_at, Timestamp(left_at));
    world.apply(Command::Expire(a.clone())).unwrap();
    assert!(!world.0.nodes.contains_key(&a.node));
    world.register("a", &[]).expect("an expired node should be able to rejoin");
    assert!(matches!(world.apply(Command::Expire(a)), Err(Rejection::Superseded { .. })));
    world.apply(Command::Leave(b.clone())).unwrap();
    assert_eq!(world.apply(Command::Expire(b)), Err(Rejection::NodeInUse(node("b"))));
}

#[test]
fn state_is_an_orphan_while_no_program_uses_it() {
    let mut world = TestState::default();
    let orphans = |world: &TestState| world.0.orphans.keys().map(ToString::to_string).collect::<Vec<_>>();
    let first = [("cart", StateClass::Ephemeral), ("links", StateClass::Durable), ("site", StateClass::None)];
    let with_store = |record: &mut Node| {
        Arc::make_mut(&mut record.modules).get_mut(&module("links")).unwrap().uses_store = true;
    };
    let second = |record: &mut Node| {
        let modules = Arc::make_mut(&mut record.modules);
        modules.remove(&module("cart"));
        modules.get_mut(&module("links")).unwrap().uses_store = false;
    };
    world.register("a", &first).unwrap();
    world.register("b", &first).unwrap();
    world.restart("a", with_store).unwrap();
    world.restart("b", with_store).unwrap();
    let Err(Rejection::NotDurable { allowed_by, .. }) = world.restart("a", second) else {
        panic!("expected a `NotDurable` rejection")
    };
    let allowed = |record: &mut Node| {
        second(record);
        record.overrides.push(allowed_by);
    };
    world.restart("a", allowed).unwrap();
    assert_eq!(orphans(&world), [""; 0], "b is still running the first program");
    world.apply(Command::Leave(world.0.incarnation(&node("b")).unwrap())).unwrap();
    assert_eq!(orphans(&world), ["cart", "links"]);
    world.register("b", &first).unwrap();
    assert_eq!(orphans(&world), ["links"], "this version does not use the store");
    world.restart("b", with_store).unwrap();
    assert_eq!(orphans(&world), [""; 0]);
}

#[test]
fn protocol_levels_in_a_cluster_differ_by_one_at_most() {
    let mut world = TestState::default();
    let level = |level| move |record: &mut Node| record.protocol = ProtocolLevel(level);
    world.register("a", &[]).unwrap();
    world.register("b", &[]).unwrap();
    world.restart("a", level(1)).unwrap();
    world.restart("b", level(2)).expect("upgrading by one level should succeed");
    assert_eq!(
        world.restart("b", level(3)).unwrap_err().to_string(),
        "node `b` uses protocol level 3, which is incompatible with level 1 on node `a`; upgrade Outpost one level at \
         a time, or run `outpost node remove NODE` if that node no longer exists"
    );
    world.restart("a", level(2)).unwrap();
    world.restart("b", level(3)).expect("the next upgrade should succeed once all nodes have caught up");
    assert!(
        matches!(world.restart("a", level(1)), Err(Rejection::Protocol { .. })),
        "a gap of two levels should be rejected"
    );
    world.apply(Command::Leave(world.0.incarnation(&node("a")).unwrap())).unwrap();
    world.restart("b", level(4)).expect("nodes that have left should not block an upgrade");
}

#[test]
fn lost_split_is_repeated_during_the_recovery() {
    let mut world = TestState::default();
    world.register("a", &[("cart", StateClass::Ephemeral)]).unwrap();
    let sharding = Sharding { count: 1, keys: MethodKeys::default() };
    world.restart("a", |it| Arc::make_mut(&mut it.modules).get_mut("cart").unwrap().sharding = Some(sharding)).unwrap();
    world.assign("cart", "a");
    world.change("cart", AssignmentChange::Activated, "");
    world
        .apply(Command::ChangeStore { instance: "standby".to_owned(), timeline: String::new(), may_be_copy: false })
        .unwrap();

    world.apply(Command::RepeatSplit { module: module("cart"), count: 2 }).unwrap();
    assert_eq!(world.0.assignments.keys().collect::<Vec<_>>(), [&module("cart/0"), &module("cart/1")]);
    assert!(world.lost("cart/1").is_some_and(|text| text.starts_with("in-memory state was lost")));
    world.apply(Command::RepeatSplit { module: module("cart"), count: 2 }).unwrap_err();
}

#[test]
fn module_is_split_only_if_all_programs_have_the_same_keys() {
    let keyed_by = |wire: &'static str| {
        move |record: &mut Node| {
            let key = KeyField { name: "user".to_owned(), wire: wire.to_owned() };
            let sharding = Sharding { count: 2, keys: MethodKeys([("/Cart/Add".to_owned(), key)].into()) };
            Arc::make_mut(&mut record.modules).get_mut("cart").unwrap().sharding = Some(sharding);
        }
    };
    let split = Split { module: module("cart"), expect: 0, count: 2 };
    let rejection = |world: &mut TestState| {
        assert_eq!(world.0.first_split(), None);
        world.apply(Command::Split(split.clone())).unwrap_err().to_string()
    };
    let mut world = TestState::default();
    for name in ["a", "b"] {
        world.register(name, &[("cart", StateClass::None)]).unwrap();
    }
    world.restart("a", keyed_by("1 string")).unwrap();
    assert!(rejection(&mut world).contains("the program on b does not register the module with"));
    world.restart("b", keyed_by("2 string")).unwrap();
    assert!(rejection(&mut world).contains("b and a have different shard keys or methods"));
    world.restart("b", keyed_by("1 string")).unwrap();
    assert_eq!(world.0.first_split().as_ref(), Some(&split));
    world.apply(Command::Split(split)).unwrap();
}

#[test]
fn change_with_stale_assignment_version_is_rejected() {
    let mut world = TestState::default();
    for name in ["a", "b"] {
        world.register(name, &[("cart", StateClass::None)]).unwrap();
    }
    world.assign("cart", "a");
    let old = world.0.assignments[&module("cart")].version;
    world.change("cart", AssignmentChange::Activated, "");
    let current = world.0.assignments[&module("cart")].version;
    let change = AssignmentChange::Assign(world.0.incarnation(&node("b")).unwrap());
    let outcome =
        world.apply(Command::Assignment { module: module("cart"), expect: old, change, reason: String::new() });
    assert_eq!(outcome, Err(Rejection::AssignmentChanged { module: module("cart"), expected: old, current }));
    assert_eq!(world.0.assignments[&module("cart")].version, current);
}

#[test]
fn failover_reports_lost_state() {
    let classes = [
        ("cart", StateClass::Ephemeral),
        ("links", StateClass::Fixed),
        ("prices", StateClass::None),
        ("stock", StateClass::Durable),
    ];
    let mut world = TestState::default();
    for name in ["a", "b"] {
        world.register(name, &classes).unwrap();
    }
    for (name, _) in classes {
        world.assign(name, "a");
        world.change(name, AssignmentChange::Activated, "");
        assert_eq!(world.lost(name), None);
        // Fail over to node b.
        world.assign(name, "b");
    }
    let expected: Vec<_> = classes.iter().map(|(name, _)| world.lost(name)).collect();
    let memory = Some("in-memory state on a was lost");
    assert_eq!(expected, [memory, memory, None, None]);
    assert!(world.0.events.iter().any(|event| event.text.ends_with("; in-memory state on a was lost")));
}

#[test]
fn crash_during_handover_reports_possible_state_loss() {
    for (class, survivor, expected) in [
        (StateClass::Ephemeral, "b", Some("in-memory state on a was lost unless the move had already completed")),
        (StateClass::Ephemeral, "a", Some("in-memory state on b was lost if that node had already started serving")),
        (StateClass::Fixed, "b", Some("in-memory state on a was lost")),
        (StateClass::Durable, "b", None),
    ] {
        let mut world = TestState::default();
        for name in ["a", "b"] {
            world.register(name, &[("cart", class)]).unwrap();
        }
        world.assign("cart", "a");
        world.change("cart", AssignmentChange::Activated, "");
        let to = world.0.incarnation(&node("b")).unwrap();
        world.change("cart", AssignmentChange::StartMove { to, cause: crate::assignment::MoveCause::Operator }, "");
        world.change("cart", AssignmentChange::Handover, "");
        world.assign("cart", survivor);
        assert_eq!(world.lost("cart"), expected, "{class:?}, {survivor}");
    }
}

#[test]
fn notices_only_add_events_and_do_not_evict_others() {
    let mut state = State::default();
    state
        .apply(1, &Proposal::new(Timestamp(1), String::new(), Command::CreateCluster { cluster: "c".to_owned() }))
        .unwrap();
    let notice =
        Notice { module: ModuleName::parse("cart").unwrap(), kind: "task-failed".to_owned(), text: String::new() };
    let proposal = Proposal::from_notice(Timestamp(2), &NodeId::parse("a").unwrap(), notice);
    let before = state.clone();
    for index in 2..1000 {
        state.apply(index, &proposal).unwrap();
    }
    assert_eq!((state.events.len(), state.events[0].kind.as_str()), (MAX_EVENTS, "cluster-created"));
    state.events.truncate(1);
    assert_eq!(state, State { index: 999, ..before });
}

impl TestState {
    fn suspect(&mut self, name: &str, author: &str) -> ProposalResult {
        let process = self.0.incarnation(&node(name)).unwrap();
        let accusation = Accusation { process, refuted_at: 0, cause: "it is silent".to_owned(), silence_ms: 2 };
        self.1 += 1;
        self.0.apply(self.1, &Proposal::new(Timestamp(self.1), author.to_owned(), Command::Suspect(accusation)))
    }

    /// Returns a cluster in which `a` serves the durable module `cart`.
    fn with_durable_module(names: &[&str]) -> Self {
        let mut world = Self::default();
        for name in names {
            world.register(name, &[("cart", StateClass::Durable)]).unwrap();
        }
        for record in world.0.nodes.values_mut() {
            record.lease_ms = 8000;
            Arc::make_mut(&mut record.modules).get_mut(&module("cart")).unwrap().uses_store = true;
        }
        world.assign("cart", "a");
        world.change("cart", AssignmentChange::Activated, "");
        world
    }
}

#[test]
fn at_most_half_of_the_nodes_are_suspected_and_suspects_accuse_nobody() {
    let mut world = TestState::with_durable_module(&["a", "b", "c", "d"]);
    world.suspect("a", "d").unwrap();
    assert_eq!(world.suspect("b", "a"), Err(Rejection::TooManySuspects(node("b"))));
    world.suspect("b", "d").unwrap();
    assert_eq!(world.suspect("c", "d"), Err(Rejection::TooManySuspects(node("c"))));

    world.1 += world.0.nodes[&node("a")].lease_ms;
    world.suspect("c", "d").expect("nodes that have been gone for a lease should not count");
}

#[test]
fn refutation_rejects_earlier_accusations_and_failovers() {
    let mut world = TestState::with_durable_module(&["a", "b"]);
    world.suspect("a", "b").unwrap();
    let failover = Command::Assignment {
        module: module("cart"),
        expect: world.0.assignments[&module("cart")].version,
        change: AssignmentChange::Assign(world.0.incarnation(&node("b")).unwrap()),
        reason: String::new(),
    };
    world.apply(Command::Refute(world.0.incarnation(&node("a")).unwrap())).unwrap();
    assert!(matches!(world.apply(failover), Err(Rejection::AssignmentChanged { .. })));
    assert_eq!(world.suspect("a", "b"), Err(Rejection::SuspicionChanged(node("a"))));
}

#[test]
fn failover_is_recorded_from_the_loss_of_contact_until_the_module_serves() {
    let mut world = TestState::with_durable_module(&["a", "b"]);
    assert!(world.0.failovers.is_empty());
    let suspected_at = world.suspect("a", "b").unwrap();
    world.assign("cart", "b");
    assert_eq!(world.0.failovers[0].ended_at, None);
    world.change("cart", AssignmentChange::Activated, "");
    let Failover { cause, started_at, ended_at, .. } = &world.0.failovers[0];
    assert_eq!((&**cause, started_at.0, *ended_at), ("it is silent", suspected_at - 2, Some(Timestamp(world.1))));
}

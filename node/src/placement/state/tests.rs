use super::*;

fn module(name: &str) -> ModuleName {
    ModuleName::parse(name).unwrap()
}

fn node(name: &str) -> NodeId {
    NodeId::parse(name).unwrap()
}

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
        let declared = |(name, state): &(&str, StateClass)| {
            let declared = Declared {
                external: false,
                kind: Kind::Exclusive,
                state: *state,
                services: Vec::new(),
                interface: None,
                sharding: None,
            };
            (module(name), declared)
        };
        let record = Node {
            generation: self.1 + 1,
            marker: name.to_owned(),
            marker_since: 0,
            raft_id: name.bytes().map(u64::from).sum(),
            start: start.to_owned(),
            persistent: true,
            epochs_above: Epoch(above),
            lease_ms: 0,
            labels: BTreeMap::new(),
            application: "shop".to_owned(),
            version: "1".to_owned(),
            version_since: 0,
            modules: Arc::new(modules.iter().map(declared).collect()),
            cordoned: false,
            draining: false,
            lets_go: false,
            left: false,
            left_at: Timestamp(0),
            forgets: true,
            reads_shards: true,
            keeps_checkpoints: false,
            build: String::new(),
        };
        let before = before.iter().map(ToString::to_string).collect();
        self.apply(Command::Register { node: node(name), record, brings: BTreeMap::new(), compared: 0, before })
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
    let packed = serde_json::to_string(&Packed::from(plain)).unwrap();
    assert_eq!((packed.matches("old-cart").count(), packed.matches("new-cart").count()), (1, 1));
    assert_eq!(serde_json::from_str::<Packed>(&packed).unwrap().unpack(), Some(world.0));
}

#[test]
fn start_from_a_copied_data_directory_is_refused() {
    let mut world = World::default();
    world.register("a", "1", &[], &[], 0).unwrap();
    world.register("a", "2", &["1"], &[], 0).unwrap();
    let copy = world.register("a", "3", &["1"], &[], 0).unwrap_err();
    assert_eq!(copy, CommandRejected::Copied { node: node("a"), of: node("a") });
    // The cluster never heard of the start before this one.
    world.register("a", "5", &["2", "4"], &[], 0).unwrap();
    world.register("a", "", &[], &[], 0).expect("an earlier version does not tell");
}

#[test]
fn node_that_left_is_forgotten_when_it_leaves_again_later() {
    let mut world = World::default();
    world.register("a", "1", &[], &[], 0).unwrap();
    world.register("b", "1", &[], &[("cart", StateClass::None)], 0).unwrap();
    world.assign("cart", "b");
    let leave = |world: &mut World, name: &str, at: u64| {
        let command =
            Command::Leave(Incarnation { node: node(name), generation: world.0.nodes[&node(name)].generation });
        world.1 += 1;
        let proposal = Proposal::new(Timestamp(at), "test".to_owned(), command);
        world.0.apply(world.1, &proposal).unwrap();
        world.0.nodes.contains_key(&node(name))
    };
    assert!(leave(&mut world, "a", 1_000));
    assert!(leave(&mut world, "a", 61_000), "the node proposes its leave again if it got no answer");
    assert!(!leave(&mut world, "a", 61_001));
    world.register("a", "2", &["1"], &[], 0).expect("it may come back with its disk");
    assert!(leave(&mut world, "b", 1_000));
    assert!(leave(&mut world, "b", 99_000), "a module's record names the node");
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

/// Nodes of both versions share the log during an upgrade.
#[test]
fn log_names_assignments_as_earlier_versions_do() {
    let change = AssignmentChange::AbortMove;
    let command = Command::Assignment { module: module("cart"), expect: 3, change, why: String::new() };
    let written = serde_json::to_value(&command).unwrap();
    assert_eq!(written["part"]["expect"], 3, "{written}");
    assert_eq!(serde_json::from_value::<Command>(written).unwrap(), command);
    assert!(serde_json::to_value(State::default()).unwrap()["parts"].is_object());
}

#[test]
fn notices_change_only_events_and_earlier_versions_skip_them() {
    let mut state = State::default();
    state.apply(1, &Proposal::new(Timestamp(1), String::new(), Command::Found { cluster: "c".to_owned() })).unwrap();
    let notice =
        Notice { module: ModuleName::parse("cart").unwrap(), kind: "task-failed".to_owned(), text: String::new() };
    let proposal = Proposal::of_notice(Timestamp(2), &NodeId::parse("a").unwrap(), notice);
    let mut earlier = state.clone();
    for index in 2..1000 {
        state.apply(index, &proposal).unwrap();
        earlier.apply(index, &Proposal { notice: None, ..proposal.clone() }).unwrap_err();
    }
    assert_eq!((state.events.len(), state.events[0].kind.as_str()), (EVENTS, "cluster-founded"));
    state.events.truncate(1);
    assert_eq!(state, earlier);
}

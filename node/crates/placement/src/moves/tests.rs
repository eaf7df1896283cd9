use outpost_proto::id::{NodeId, Timestamp};

use super::*;
use crate::{
    Command, HostingKind, MethodKeys, ModuleDeclaration, MoveCause, Proposal, Registration, Sharding, Split,
    StateClass,
    scheduler::world::{node, node_record},
};

fn incarnation(name: &str) -> Incarnation {
    Incarnation { node: node(name), generation: 1 }
}

fn cart() -> ModuleName {
    ModuleName::parse("cart").unwrap()
}

/// Two nodes that share a placement state, with the test acting as their drivers.
struct TwoNodeCluster {
    state: State,
    now: Uptime,
    cores: BTreeMap<NodeId, MoveCore>,
    /// Target node and instance of each move.
    fills: BTreeMap<u64, (NodeId, InstanceId)>,
    /// Whether the module has activation hooks.
    hooks: bool,
    /// Descriptions of all commands issued so far.
    done: Vec<String>,
}

impl TwoNodeCluster {
    fn new() -> Self {
        Self::of(StateClass::None)
    }

    fn of(class: StateClass) -> Self {
        Self::of_versions(class, class)
    }

    /// Creates a cluster in which the module has a different state class on each node.
    fn of_versions(on_a: StateClass, on_b: StateClass) -> Self {
        let mut world = Self {
            state: State::default(),
            now: Uptime::ZERO,
            cores: BTreeMap::new(),
            fills: BTreeMap::new(),
            hooks: false,
            done: Vec::new(),
        };
        for (name, class) in [("a", on_a), ("b", on_b)] {
            let declared = ModuleDeclaration {
                uses_store: class == StateClass::Durable,
                sharding: Some(Sharding { count: 2, keys: MethodKeys::default() }),
                ..ModuleDeclaration::new(HostingKind::Exclusive, class)
            };
            let record = node_record(1, BTreeMap::from([(cart(), declared)]));
            world.log(Command::Register(Registration {
                node: node(name),
                record,
                new_interfaces: BTreeMap::new(),
                compared: 0,
                is_only_process: true,
            }));
            world.cores.insert(
                node(name),
                MoveCore::new(incarnation(name), BTreeMap::from([(cart(), class)]), HANDOVER_TIMEOUT),
            );
            world.on(name, MoveEvent::Lease { term: Some(1) });
        }
        world
    }

    fn log(&mut self, command: Command) {
        let proposal = Proposal::new(Timestamp(0), "test".to_owned(), command);
        self.state.apply(self.state.index + 1, &proposal).unwrap();
    }

    fn change(&mut self, change: AssignmentChange) {
        let expect = self.state.assignments.get(&cart()).map_or(0, |assignment| assignment.version);
        self.log(Command::Assignment { module: cart(), expect, change, reason: String::new() });
    }

    /// Delivers an event to a node and returns the resulting commands.
    fn on(&mut self, name: &str, event: MoveEvent) -> Vec<MoveCommand> {
        let commands = self.cores.get_mut(&node(name)).unwrap().on_event(self.now, event, &self.state);
        self.done.extend(commands.iter().map(|command| format!("{name}: {}", describe(command))));
        commands
    }

    fn reconcile(&mut self, name: &str) -> Vec<MoveCommand> {
        self.on(name, MoveEvent::Reconcile)
    }

    /// Executes commands on both nodes until no new ones are produced.
    fn settle(&mut self) {
        for _ in 0..50 {
            let commands: Vec<(String, MoveCommand)> = ["a", "b"]
                .into_iter()
                .flat_map(|name| self.reconcile(name).into_iter().map(|it| (name.to_owned(), it)))
                .collect();
            if commands.is_empty() {
                return;
            }
            let mut todo = commands;
            while let Some((name, command)) = todo.pop() {
                let (name, events) = self.execute(name, command);
                for event in events {
                    todo.extend(self.on(&name, event).into_iter().map(|command| (name.clone(), command)));
                }
            }
        }
        panic!("nodes did not converge: {:#?}", self.done);
    }

    /// Simulates a command and returns the resulting events, along with the node that should receive them.
    fn execute(&mut self, name: String, command: MoveCommand) -> (String, Vec<MoveEvent>) {
        let events = match command {
            MoveCommand::Start { module, id } => vec![MoveEvent::Started { module, id, hooks: self.hooks }],
            MoveCommand::Propose { module, expect, change, reason } => {
                let command = Command::Assignment { module: module.clone(), expect, change, reason };
                let proposal = Proposal::new(Timestamp(0), name.clone(), command);
                let _ = self.state.apply(self.state.index + 1, &proposal);
                vec![MoveEvent::ProposalDone { module }]
            }
            MoveCommand::Fill { module, id, move_id, .. } => {
                self.fills.insert(move_id, (node(&name), id));
                vec![MoveEvent::Copied { module, id }]
            }
            MoveCommand::Seal { module, id, move_id, .. } => {
                vec![MoveEvent::Closed { module: module.clone(), id }, MoveEvent::Installed { module, id, move_id }]
            }
            MoveCommand::Release { move_id, .. } => {
                let (target, id) = self.fills[&move_id].clone();
                return (target.to_string(), vec![released(id, move_id)]);
            }
            MoveCommand::Activate { module, id, .. } => vec![MoveEvent::Activated { module, id }],
            MoveCommand::Split { module, id, move_id, .. } => {
                vec![MoveEvent::Closed { module, id }, divided(id, move_id)]
            }
            MoveCommand::Open { .. }
            | MoveCommand::Close { .. }
            | MoveCommand::Retire { .. }
            | MoveCommand::Adopt { .. } => Vec::new(),
        };
        (name, events)
    }

    fn stage(&self, name: &str) -> Option<InstanceStage> {
        self.cores[&node(name)].hosting().get(&cart()).map(|hosted| hosted.state)
    }

    fn owned_by_a() -> Self {
        Self::owned_by_a_of(StateClass::None)
    }

    fn owned_by_a_of(class: StateClass) -> Self {
        let mut world = Self::of(class);
        world.change(AssignmentChange::Assign(incarnation("a")));
        world.settle();
        assert_eq!((world.stage("a"), world.stage("b")), (Some(InstanceStage::Serving), None));
        world.done.clear();
        world
    }
}

fn describe(command: &MoveCommand) -> String {
    match command {
        MoveCommand::Start { .. } => "start".to_owned(),
        MoveCommand::Open { epoch, own, .. } if own < epoch => format!("open {epoch}, as {own}"),
        MoveCommand::Open { epoch, .. } => format!("open {epoch}"),
        MoveCommand::Fill { from, .. } => format!("fill from {}", from.node),
        MoveCommand::Activate { epoch, .. } => format!("activate {epoch}"),
        MoveCommand::Close { .. } => "close".to_owned(),
        MoveCommand::Seal { .. } => "seal".to_owned(),
        MoveCommand::Split { .. } => "divide".to_owned(),
        MoveCommand::Adopt { .. } => "adopt".to_owned(),
        MoveCommand::Release { .. } => "release".to_owned(),
        MoveCommand::Retire { .. } => "retire".to_owned(),
        MoveCommand::Propose { change, .. } => change.to_string(),
    }
}

fn started(commands: &[MoveCommand]) -> (ModuleName, InstanceId) {
    let [MoveCommand::Start { module, id }] = commands else {
        panic!("expected a single `Start` command, got {commands:?}")
    };
    (module.clone(), *id)
}

const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// Creates the event that the target receives when the source releases the module.
fn released(id: InstanceId, move_id: u64) -> MoveEvent {
    MoveEvent::Released { module: cart(), id, move_id, bytes: 3, release: Release::default() }
}

/// Returns a short description of each command.
fn describe_all(commands: &[MoveCommand]) -> Vec<String> {
    commands.iter().map(describe).collect()
}

fn to_b() -> AssignmentChange {
    AssignmentChange::StartMove { to: incarnation("b"), cause: MoveCause::Operator }
}

#[test]
fn move_starts_target_before_sealing_source() {
    for (class, hooks) in [(StateClass::None, false), (StateClass::Ephemeral, false), (StateClass::Ephemeral, true)] {
        let mut world = TwoNodeCluster::owned_by_a_of(class);
        world.hooks = hooks;
        world.change(to_b());
        world.settle();
        let mut expected = vec!["b: start", "b: fill from a", "b: hand over", "a: seal", "a: release"];
        // Calls are paused from the seal until b opens its gate, so no log entry may be written in between.
        expected.extend(hooks.then_some("b: activate 2"));
        expected.extend(["b: open 2", "b: moved", "a: retire"]);
        assert_eq!(world.done, expected);
        assert_eq!((world.stage("a"), world.stage("b")), (None, Some(InstanceStage::Serving)));
    }
}

#[test]
fn failed_target_start_aborts_the_move() {
    let mut world = TwoNodeCluster::owned_by_a();
    world.change(to_b());
    let (module, id) = started(&world.reconcile("b"));
    let commands = world.on("b", MoveEvent::Failed { module, id, error: "no disk".to_owned() });
    let [MoveCommand::Propose { change, reason, .. }] = &*commands else { panic!("{commands:?}") };
    assert_eq!((change, reason.as_str()), (&AssignmentChange::AbortMove, "failed to start the module on b: no disk"));

    // The failure stays visible for a while, so that the leader doesn't immediately plan the same move again.
    world.change(AssignmentChange::AbortMove);
    world.on("b", MoveEvent::ProposalDone { module: cart() });
    assert_eq!(world.stage("b"), Some(InstanceStage::Failed));
    // The operator may have fixed the cause, so a manual move is attempted immediately.
    world.change(to_b());
    let commands: Vec<String> = world.reconcile("b").iter().map(describe).collect();
    assert_eq!(commands, ["retire", "start"]);
}

#[test]
fn target_stays_eligible_after_losing_its_source() {
    let mut world = TwoNodeCluster::owned_by_a_of(StateClass::Ephemeral);
    world.change(to_b());
    let (module, id) = started(&world.reconcile("b"));
    assert_eq!(
        describe_all(&world.on("b", MoveEvent::Started { module: module.clone(), id, hooks: false })),
        ["fill from a"]
    );
    let commands = world.on("b", MoveEvent::Lost { module, id, error: "connection reset".to_owned() });
    let [MoveCommand::Propose { change, reason, .. }] = &*commands else { panic!("{commands:?}") };
    assert_eq!(
        (change, reason.as_str()),
        (&AssignmentChange::AbortMove, "failed to start the module on b: connection reset")
    );
    assert_eq!(world.stage("b"), Some(InstanceStage::Ready), "the node should remain eligible as a move target");
    // Node a has exited, so the module fails over to b immediately.
    world.change(AssignmentChange::Assign(incarnation("b")));
    assert_eq!(describe_all(&world.on("b", MoveEvent::ProposalDone { module: cart() })), ["retire", "start"]);
}

#[test]
fn instance_that_starts_after_aborted_move_is_retired() {
    let mut world = TwoNodeCluster::owned_by_a();
    world.change(to_b());
    let (module, id) = started(&world.reconcile("b"));
    world.change(AssignmentChange::AbortMove);
    assert_eq!(world.reconcile("b").iter().map(describe).collect::<Vec<_>>(), ["retire"]);
    let commands = world.on("b", MoveEvent::Started { module, id, hooks: false });
    assert!(matches!(&*commands, [MoveCommand::Retire { id: ended, .. }] if *ended == id), "{commands:?}");
}

#[test]
fn module_returning_at_higher_epoch_gets_new_instance() {
    let mut world = TwoNodeCluster::owned_by_a();
    // The module moves to another node and back before node a gets to reconcile.
    world.change(AssignmentChange::Assign(incarnation("b")));
    world.change(AssignmentChange::Assign(incarnation("a")));
    let commands: Vec<String> = world.reconcile("a").iter().map(describe).collect();
    assert_eq!(commands, ["retire", "start"]);
}

#[test]
fn exclusive_module_is_closed_without_a_lease() {
    let mut world = TwoNodeCluster::owned_by_a();
    let commands: Vec<String> = world.on("a", MoveEvent::Lease { term: None }).iter().map(describe).collect();
    assert_eq!(commands, ["close"]);
    let commands: Vec<String> = world.on("a", MoveEvent::Lease { term: Some(2) }).iter().map(describe).collect();
    assert_eq!(commands, ["open 1"]);
}

#[test]
fn replica_needs_no_lease_and_survives_epoch_changes() {
    let mut world = TwoNodeCluster::new();
    world.change(AssignmentChange::Replicate([node("a")].into()));
    world.settle();
    world.done.clear();
    assert!(world.on("a", MoveEvent::Lease { term: None }).is_empty());
    world.change(AssignmentChange::Replicate([node("a"), node("b")].into()));
    world.settle();
    assert_eq!(world.done, ["a: open 2", "b: start", "b: open 2"]);
}

#[test]
fn failed_factory_is_retried_with_exponential_backoff() {
    let mut world = TwoNodeCluster::new();
    world.change(AssignmentChange::Assign(incarnation("a")));
    let (module, mut id) = started(&world.reconcile("a"));
    let mut backoffs = Vec::new();
    for _ in 0..7 {
        let failed = MoveEvent::Failed { module: module.clone(), id, error: "no disk".to_owned() };
        assert!(world.on("a", failed).is_empty());
        let started_at = world.now;
        id = loop {
            world.now += Duration::from_millis(500);
            if let [MoveCommand::Start { id, .. }] = &*world.reconcile("a") {
                break *id;
            }
        };
        backoffs.push((world.now - started_at).as_secs());
    }
    assert_eq!(backoffs, [1, 2, 4, 8, 16, 30, 30]);
    // The module may have been reassigned in the meantime, so the gate stays closed until the log confirms the
    // activation.
    let commands: Vec<String> =
        world.on("a", MoveEvent::Started { module, id, hooks: false }).iter().map(describe).collect();
    assert_eq!(commands, ["activated"]);
    world.change(AssignmentChange::Activated);
    let commands: Vec<String> = world.reconcile("a").iter().map(describe).collect();
    assert_eq!(commands, ["open 1"]);
}

/// Sets up a move in which b has copied the state and committed the handover, and a has closed its gate.
///
/// Returns the cluster, the source and target instance IDs, and the move ID.
fn sealed() -> (TwoNodeCluster, InstanceId, InstanceId, u64) {
    let mut world = TwoNodeCluster::owned_by_a_of(StateClass::Ephemeral);
    world.change(to_b());
    let move_id = world.state.assignments[&cart()].moving().unwrap().id;
    let (module, target) = started(&world.reconcile("b"));
    world.on("b", MoveEvent::Started { module: module.clone(), id: target, hooks: false });
    assert_eq!(describe_all(&world.on("b", MoveEvent::Copied { module: module.clone(), id: target })), ["hand over"]);
    world.change(AssignmentChange::Handover);
    let commands = world.reconcile("a");
    let [MoveCommand::Seal { id: source, .. }] = &*commands else { panic!("{commands:?}") };
    let source = *source;
    assert!(world.on("a", MoveEvent::Closed { module: module.clone(), id: source }).is_empty());
    assert!(world.on("b", MoveEvent::ProposalDone { module }).is_empty(), "the target should wait for the release");
    (world, source, target, move_id)
}

fn installed(id: InstanceId, move_id: u64) -> MoveEvent {
    MoveEvent::Installed { module: cart(), id, move_id }
}

#[test]
fn source_resumes_and_never_releases_if_target_stalls() {
    let (mut world, source, _, move_id) = sealed();
    world.now += HANDOVER_TIMEOUT - Duration::from_millis(1);
    assert!(world.reconcile("a").is_empty());
    world.now += Duration::from_millis(1);
    // The source doesn't have to wait for the log, because the target can't serve without the release.
    assert_eq!(describe_all(&world.reconcile("a")), ["take back", "open 1"]);
    assert!(world.on("a", installed(source, move_id)).is_empty(), "a late release request should be ignored");
    assert_eq!(
        describe_all(&world.on("a", MoveEvent::ProposalDone { module: cart() })),
        ["take back"],
        "should retry until committed"
    );
    world.change(AssignmentChange::TakeBack);
    // The target never wrote to the module's database, so the original epoch is still its fencing token.
    assert_eq!(describe_all(&world.reconcile("a")), ["open 3, as 1", "activated"]);
    assert_eq!(describe_all(&world.reconcile("b")), ["retire"]);
}

#[test]
fn source_resumes_at_once_if_target_is_gone() {
    let (mut world, source, _, move_id) = sealed();
    let not_received = MoveEvent::NotReceived { module: cart(), id: source, move_id, error: "b has gone".to_owned() };
    let commands = world.on("a", not_received.clone());
    assert_eq!(describe_all(&commands), ["take back", "open 1"]);
    let MoveCommand::Propose { reason, .. } = &commands[0] else { panic!("{commands:?}") };
    assert_eq!(reason, "b has gone");
    assert!(world.on("a", installed(source, move_id)).is_empty());

    // After the release, the source can only get the module back through the log.
    let (mut world, source, _, move_id) = sealed();
    world.on("a", installed(source, move_id));
    assert!(world.on("a", not_received).is_empty());
    assert_eq!(describe_all(&world.on("a", installed(source, move_id))), ["release"]);
}

#[test]
fn aborted_move_is_undone_only_before_release() {
    let (mut world, source, _, move_id) = sealed();
    world.change(AssignmentChange::AbortMove);
    assert_eq!(describe_all(&world.reconcile("a")), ["take back", "open 1"]);
    assert!(world.on("a", installed(source, move_id)).is_empty());

    let (mut world, source, _, move_id) = sealed();
    assert_eq!(describe_all(&world.on("a", installed(source, move_id))), ["release"]);
    world.change(AssignmentChange::AbortMove);
    assert!(world.reconcile("a").is_empty(), "a release cannot be undone");
}

#[test]
fn take_back_without_lease_still_prevents_release() {
    let (mut world, source, _, move_id) = sealed();
    world.on("a", MoveEvent::Lease { term: None });
    world.now += HANDOVER_TIMEOUT;
    assert_eq!(describe_all(&world.reconcile("a")), ["take back"]);
    assert!(world.on("a", installed(source, move_id)).is_empty());
    assert_eq!(describe_all(&world.on("a", MoveEvent::Lease { term: Some(2) })), ["open 1"]);
}

#[test]
fn source_keeps_its_state_if_the_store_changes_while_it_has_no_lease() {
    let mut world = TwoNodeCluster::owned_by_a_of(StateClass::Ephemeral);
    world.on("a", MoveEvent::Lease { term: None });
    world.log(Command::ChangeStore { instance: "standby".to_owned(), timeline: String::new(), may_be_copy: false });
    world.log(Command::RecoverStore { changed_at: world.state.store.changed_at, missing: Vec::new() });
    world.change(to_b());
    world.change(AssignmentChange::Handover);
    assert!(world.reconcile("a").is_empty());
    assert_eq!(describe_all(&world.on("a", MoveEvent::Lease { term: Some(2) })), ["seal"]);
}

#[test]
fn source_repeats_release_and_keeps_state_until_moved() {
    let (mut world, source, target, move_id) = sealed();
    for _ in 0..2 {
        assert_eq!(describe_all(&world.on("a", installed(source, move_id))), ["release"]);
    }
    world.now += HANDOVER_TIMEOUT * 2;
    assert!(world.reconcile("a").is_empty(), "the timeout should not apply after the release");
    assert_eq!(describe_all(&world.on("b", released(target, move_id))), ["open 2", "moved"]);
    assert!(world.reconcile("a").is_empty());
    world.change(AssignmentChange::Moved { bytes: 3, waited_us: 700 });
    assert_eq!(describe_all(&world.reconcile("a")), ["retire"]);
}

#[test]
fn early_release_counts_once_target_sees_its_assignment() {
    let (mut world, source, target, move_id) = sealed();
    world.on("a", installed(source, move_id));
    let now = world.state.clone();
    let mut before = TwoNodeCluster::owned_by_a_of(StateClass::Ephemeral);
    before.change(to_b());
    world.state = before.state;
    assert!(!describe_all(&world.on("b", released(target, move_id))).iter().any(|done| done.starts_with("open")));
    world.state = now;
    assert_eq!(describe_all(&world.on("b", MoveEvent::ProposalDone { module: cart() })), ["open 2", "moved"]);
}

#[test]
fn target_failing_activation_returns_module_to_source() {
    let (mut world, source, target, move_id) = sealed();
    world.on("a", installed(source, move_id));
    // Give the module an activation hook, and make it fail.
    world.cores.get_mut(&node("b")).unwrap().instance(&cart(), target).unwrap().hooks = true;
    assert_eq!(describe_all(&world.on("b", released(target, move_id))), ["activate 2"]);
    let failed = MoveEvent::Failed { module: cart(), id: target, error: "no database".to_owned() };
    let commands = world.on("b", failed);
    let [.., MoveCommand::Propose { change: AssignmentChange::TakeBack, reason, .. }] = &*commands else {
        panic!("{commands:?}")
    };
    assert_eq!(reason, "failed to start the module on b: no database");
    // The instance is kept until the change is committed, because the source may be gone.
    assert_eq!(describe_all(&commands), ["take back"]);
    world.change(AssignmentChange::TakeBack);
    assert_eq!(describe_all(&world.reconcile("b")), ["retire"]);
    // The source resumes with its existing instance, so no state is lost.
    assert_eq!(describe_all(&world.reconcile("a")), ["open 3", "activated"]);
}

#[test]
fn source_retries_activation_of_returned_module() {
    let (mut world, source, target, move_id) = sealed();
    world.on("a", installed(source, move_id));
    for (name, id) in [("a", source), ("b", target)] {
        world.cores.get_mut(&node(name)).unwrap().instance(&cart(), id).unwrap().hooks = true;
    }
    world.on("b", released(target, move_id));
    let failed = |id| MoveEvent::Failed { module: cart(), id, error: "no database".to_owned() };
    assert_eq!(describe_all(&world.on("b", failed(target))), ["take back"]);
    world.change(AssignmentChange::TakeBack);
    assert_eq!(describe_all(&world.reconcile("a")), ["activate 3"]);
    for backoff in [1, 2, 4] {
        assert!(world.on("a", failed(source)).is_empty(), "the only copy of the state should not be retired");
        // If the instance were reported as failed, the leader would reassign the module.
        assert_eq!(world.stage("a"), Some(InstanceStage::Ready));
        world.now += Duration::from_secs(backoff) - Duration::from_millis(1);
        assert!(world.reconcile("a").is_empty());
        world.now += Duration::from_millis(1);
        assert_eq!(describe_all(&world.reconcile("a")), ["activate 3"]);
    }
    assert_eq!(
        describe_all(&world.on("a", MoveEvent::Activated { module: cart(), id: source })),
        ["open 3", "activated"]
    );
}

#[test]
fn source_that_is_not_activated_takes_the_module_back() {
    let (mut world, source, _, move_id) = sealed();
    world.on("a", installed(source, move_id));
    world.cores.get_mut(&node("a")).unwrap().instance(&cart(), source).unwrap().hooks = true;
    // This is how the log looks if the database has lost the move.
    world.change(AssignmentChange::TakeBack);
    world.change(AssignmentChange::Activated);
    assert_eq!(describe_all(&world.reconcile("a")), ["activate 3"]);
    world.on("a", MoveEvent::Failed { module: cart(), id: source, error: "no database".to_owned() });

    world.change(to_b());
    world.change(AssignmentChange::Handover);
    assert_eq!(describe_all(&world.reconcile("a")), ["take back"]);
}

#[test]
fn failure_count_resets_when_module_is_served() {
    let mut world = TwoNodeCluster::owned_by_a();
    for _ in 0..2 {
        world.change(to_b());
        let (module, id) = started(&world.reconcile("b"));
        world.on("b", MoveEvent::Failed { module, id, error: "no disk".to_owned() });
        assert_eq!(world.cores[&node("b")].failures[&cart()], 1);
        world.change(AssignmentChange::AbortMove);
        world.on("b", MoveEvent::ProposalDone { module: cart() });
        world.now += MAX_BACKOFF;
        world.reconcile("b");
        for to in ["b", "a"] {
            world.change(AssignmentChange::StartMove { to: incarnation(to), cause: MoveCause::Operator });
            world.settle();
            assert_eq!(world.stage(to), Some(InstanceStage::Serving));
        }
        assert!(world.cores[&node("b")].failures.is_empty());
    }
}

#[test]
fn source_resumes_released_module_if_target_is_gone() {
    let (mut world, source, _, move_id) = sealed();
    world.on("a", installed(source, move_id));
    world.change(AssignmentChange::Assign(incarnation("a")));
    assert_eq!(describe_all(&world.reconcile("a")), ["open 3", "activated"]);
}

#[test]
fn target_without_source_keeps_state_only_after_release() {
    let (mut world, source, target, move_id) = sealed();
    world.on("a", installed(source, move_id));
    assert_eq!(describe_all(&world.on("b", released(target, move_id))), ["open 2", "moved"]);
    world.change(AssignmentChange::Assign(incarnation("b")));
    assert_eq!(describe_all(&world.on("b", MoveEvent::ProposalDone { module: cart() })), ["open 3, as 2", "activated"]);

    let (mut world, ..) = sealed();
    world.change(AssignmentChange::Assign(incarnation("b")));
    assert_eq!(describe_all(&world.reconcile("b")), ["retire", "start"]);
}

#[test]
fn target_discards_state_copied_for_an_earlier_move() {
    let mut world = TwoNodeCluster::owned_by_a_of(StateClass::Ephemeral);
    world.change(to_b());
    let (module, id) = started(&world.reconcile("b"));
    world.on("b", MoveEvent::Started { module: module.clone(), id, hooks: false });
    world.on("b", MoveEvent::Copied { module, id });
    world.change(AssignmentChange::AbortMove);
    world.change(to_b());
    assert_eq!(describe_all(&world.reconcile("b")), ["retire", "start"]);
}

#[test]
fn source_seals_and_target_opens_only_with_a_lease() {
    let (mut world, source, target, move_id) = sealed();
    world.on("a", installed(source, move_id));
    world.on("b", MoveEvent::Lease { term: None });
    assert!(world.on("b", released(target, move_id)).is_empty());
    assert_eq!(describe_all(&world.on("b", MoveEvent::Lease { term: Some(2) })), ["open 2", "moved"]);

    let mut world = TwoNodeCluster::owned_by_a_of(StateClass::Ephemeral);
    world.on("a", MoveEvent::Lease { term: None });
    world.change(to_b());
    world.change(AssignmentChange::Handover);
    assert!(world.reconcile("a").is_empty());
    assert_eq!(describe_all(&world.on("a", MoveEvent::Lease { term: Some(2) })), ["seal"]);
}

#[test]
fn failover_discards_unreleased_copy() {
    let mut world = TwoNodeCluster::owned_by_a_of(StateClass::Ephemeral);
    world.change(to_b());
    let (module, id) = started(&world.reconcile("b"));
    world.on("b", MoveEvent::Started { module: module.clone(), id, hooks: false });
    world.on("b", MoveEvent::Copied { module, id });
    world.change(AssignmentChange::Assign(incarnation("b")));
    let commands: Vec<String> = world.reconcile("b").iter().map(describe).collect();
    assert_eq!(commands, ["retire", "start"]);
}

#[test]
fn only_the_first_owner_in_the_store_waits_for_the_log() {
    let mut world = TwoNodeCluster::of(StateClass::Durable);
    world.change(AssignmentChange::Assign(incarnation("a")));
    world.settle();
    assert_eq!(world.done, ["a: start", "a: activated", "a: open 1"]);
    world.done.clear();
    world.change(AssignmentChange::Assign(incarnation("b")));
    world.settle();
    world.done.retain(|done| done.starts_with('b'));
    assert_eq!(world.done, ["b: start", "b: open 2", "b: activated"]);
}

#[test]
fn state_entering_store_is_served_only_after_log_commit() {
    let mut world = TwoNodeCluster::of_versions(StateClass::Ephemeral, StateClass::Durable);
    world.change(AssignmentChange::Assign(incarnation("a")));
    world.settle();
    world.change(to_b());
    world.settle();
    world.done.retain(|done| done.starts_with('b'));
    assert_eq!(world.done, ["b: start", "b: fill from a", "b: hand over", "b: moved", "b: open 2"]);
}

#[test]
fn new_lease_term_reopens_gates() {
    let mut world = TwoNodeCluster::owned_by_a();
    let commands: Vec<String> = world.on("a", MoveEvent::Lease { term: Some(2) }).iter().map(describe).collect();
    assert_eq!(commands, ["close", "open 1"]);
    assert!(world.on("a", MoveEvent::Lease { term: Some(2) }).is_empty());
}

#[test]
fn failed_activation_counts_as_failed_start() {
    let mut world = TwoNodeCluster::new();
    world.change(AssignmentChange::Assign(incarnation("a")));
    let (module, id) = started(&world.reconcile("a"));
    let commands = world.on("a", MoveEvent::Started { module: module.clone(), id, hooks: true });
    assert_eq!(commands.iter().map(describe).collect::<Vec<_>>(), ["activate 1"]);
    let failed = MoveEvent::Failed { module, id, error: "database timed out".to_owned() };
    assert_eq!(world.on("a", failed).iter().map(describe).collect::<Vec<_>>(), ["retire"]);
    assert_eq!(world.stage("a"), Some(InstanceStage::Failed));
}

fn divided(id: InstanceId, move_id: u64) -> MoveEvent {
    MoveEvent::Divided { module: cart(), id, move_id, shards: cart().shards(2).map(|shard| (shard, false)).collect() }
}

/// Sets up a split for which node a has closed its gate, and returns the cluster, the instance ID and the split ID.
fn sealed_for_split() -> (TwoNodeCluster, InstanceId, u64) {
    let mut world = TwoNodeCluster::owned_by_a_of(StateClass::Ephemeral);
    let expect = world.state.assignments[&cart()].version;
    world.log(Command::Split(Split { module: cart(), expect, count: 2 }));
    let [MoveCommand::Split { id, move_id, .. }] = *world.reconcile("a") else { panic!("{:?}", world.done) };
    world.on("a", MoveEvent::Closed { module: cart(), id });
    (world, id, move_id)
}

#[test]
fn parent_stays_sealed_once_it_has_proposed_the_split() {
    let (mut world, id, move_id) = sealed_for_split();
    assert_eq!(describe_all(&world.on("a", divided(id, move_id))), ["split"]);
    world.now += HANDOVER_TIMEOUT * 2;
    assert_eq!(describe_all(&world.on("a", MoveEvent::ProposalDone { module: cart() })), ["split"]);
    world.change(AssignmentChange::Split);
    assert_eq!(describe_all(&world.reconcile("a")), ["adopt", "retire", "open 2", "activated", "open 2", "activated"]);
}

#[test]
fn slow_split_is_aborted_and_late_children_are_ignored() {
    let (mut world, id, move_id) = sealed_for_split();
    world.now += HANDOVER_TIMEOUT;
    assert_eq!(describe_all(&world.reconcile("a")), [&AssignmentChange::AbortMove.to_string(), "open 1"]);
    world.on("a", divided(id, move_id));
    assert_eq!(
        describe_all(&world.on("a", MoveEvent::ProposalDone { module: cart() })),
        [AssignmentChange::AbortMove.to_string()]
    );
}

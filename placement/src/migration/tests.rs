use outpost_proto::id::{NodeId, Timestamp};

use super::*;
use crate::{
    Command, Keys, Kind, ModuleDeclaration, MoveCause, Node, Proposal, Registration, Sharding, Split, StateClass,
    scheduler::world::{node, node_record},
};

fn incarnation(name: &str) -> Incarnation {
    Incarnation { node: node(name), generation: 1 }
}

fn cart() -> ModuleName {
    ModuleName::parse("cart").unwrap()
}

/// Two nodes that look at one placement. The test plays their drivers.
struct World {
    state: State,
    now: Tick,
    cores: BTreeMap<NodeId, Core>,
    /// The target of each move, and the instance there.
    fills: BTreeMap<u64, (NodeId, InstanceId)>,
    /// The module has something to do before it serves.
    hooks: bool,
    /// The commands of all nodes, in words.
    done: Vec<String>,
}

impl World {
    fn new() -> Self {
        Self::of(StateClass::None)
    }

    fn of(class: StateClass) -> Self {
        Self::of_versions(class, class)
    }

    /// Returns a world in which the module has one class on a, and another on b.
    fn of_versions(on_a: StateClass, on_b: StateClass) -> Self {
        let mut world = Self {
            state: State::default(),
            now: Tick::ZERO,
            cores: BTreeMap::new(),
            fills: BTreeMap::new(),
            hooks: false,
            done: Vec::new(),
        };
        for (name, class) in [("a", on_a), ("b", on_b)] {
            let declared = ModuleDeclaration {
                uses_store: class == StateClass::Durable,
                sharding: Some(Sharding { count: 2, keys: Keys::default() }),
                ..ModuleDeclaration::new(Kind::Exclusive, class)
            };
            let record = Node {
                marker: name.to_owned(),
                raft_id: u64::from(name.as_bytes()[0]),
                ..node_record(1, BTreeMap::from([(cart(), declared)]))
            };
            world.log(Command::Register(Registration {
                node: node(name),
                record,
                brings: BTreeMap::new(),
                compared: 0,
                before: Vec::new(),
            }));
            world.cores.insert(node(name), Core::new(incarnation(name), BTreeMap::from([(cart(), class)]), SEALED_FOR));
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
        self.log(Command::Assignment { module: cart(), expect, change, why: String::new() });
    }

    /// Returns the commands of a node upon an event.
    fn on(&mut self, name: &str, event: MoveEvent) -> Vec<MoveCommand> {
        let commands = self.cores.get_mut(&node(name)).unwrap().on_event(self.now, event, &self.state);
        self.done.extend(commands.iter().map(|command| format!("{name}: {}", words(command))));
        commands
    }

    fn look(&mut self, name: &str) -> Vec<MoveCommand> {
        self.on(name, MoveEvent::Look)
    }

    /// Carries out the commands of all nodes, until there are none.
    fn settle(&mut self) {
        for _ in 0..50 {
            let looked: Vec<(String, MoveCommand)> = ["a", "b"]
                .into_iter()
                .flat_map(|name| self.look(name).into_iter().map(|it| (name.to_owned(), it)))
                .collect();
            if looked.is_empty() {
                return;
            }
            let mut todo = looked;
            while let Some((name, command)) = todo.pop() {
                let (name, events) = self.carry_out(name, command);
                for event in events {
                    todo.extend(self.on(&name, event).into_iter().map(|command| (name.clone(), command)));
                }
            }
        }
        panic!("the nodes do not settle: {:#?}", self.done);
    }

    /// Carries out a command of a node. Returns the events that follow, and the node that they go to.
    fn carry_out(&mut self, name: String, command: MoveCommand) -> (String, Vec<MoveEvent>) {
        let events = match command {
            MoveCommand::Start { module, id } => vec![MoveEvent::Started { module, id, hooks: self.hooks }],
            MoveCommand::Propose { module, expect, change, why } => {
                let command = Command::Assignment { module: module.clone(), expect, change, why };
                let proposal = Proposal::new(Timestamp(0), name.clone(), command);
                let _ = self.state.apply(self.state.index + 1, &proposal);
                vec![MoveEvent::Asked { module }]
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
                return (target.to_string(), vec![given(id, move_id)]);
            }
            MoveCommand::Activate { module, id, .. } => vec![MoveEvent::Activated { module, id, loss: None }],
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

    fn stage(&self, name: &str) -> Option<Stage> {
        self.cores[&node(name)].hosting().get(&cart()).map(|hosted| hosted.state)
    }

    fn owned_by_a() -> Self {
        Self::owned_by_a_of(StateClass::None)
    }

    fn owned_by_a_of(class: StateClass) -> Self {
        let mut world = Self::of(class);
        world.change(AssignmentChange::Assign(incarnation("a")));
        world.settle();
        assert_eq!((world.stage("a"), world.stage("b")), (Some(Stage::Serving), None));
        world.done.clear();
        world
    }
}

fn words(command: &MoveCommand) -> String {
    match command {
        MoveCommand::Start { .. } => "start".to_owned(),
        MoveCommand::Open { epoch, own, .. } if own < epoch => format!("open {epoch}, as {own}"),
        MoveCommand::Open { epoch, .. } => format!("open {epoch}"),
        MoveCommand::Fill { from, .. } => format!("fill from {}", from.node),
        MoveCommand::Activate { epoch, restore, .. } => {
            format!("activate {epoch}{}", if *restore { ", restore" } else { "" })
        }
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
    let [MoveCommand::Start { module, id }] = commands else { panic!("it starts, and that is all: {commands:?}") };
    (module.clone(), *id)
}

const SEALED_FOR: Duration = Duration::from_secs(5);

/// Returns the event that the source of a move has released the module.
fn given(id: InstanceId, move_id: u64) -> MoveEvent {
    MoveEvent::Given { module: cart(), id, move_id, bytes: 3, release: Release::default() }
}

/// Returns commands in words.
fn said(commands: &[MoveCommand]) -> Vec<String> {
    commands.iter().map(words).collect()
}

fn to_b() -> AssignmentChange {
    AssignmentChange::BeginMove { to: incarnation("b"), cause: MoveCause::Operator }
}

#[test]
fn move_starts_target_before_sealing_source() {
    for (class, hooks) in [(StateClass::None, false), (StateClass::Ephemeral, false), (StateClass::Ephemeral, true)] {
        let mut world = World::owned_by_a_of(class);
        world.hooks = hooks;
        world.change(to_b());
        world.settle();
        let mut expected = vec!["b: start", "b: fill from a", "b: hand over", "a: seal", "a: release"];
        // Callers wait from the seal until b opens its gate, and no entry of the log is written in between.
        expected.extend(hooks.then_some("b: activate 2"));
        expected.extend(["b: open 2", "b: moved", "a: retire"]);
        assert_eq!(world.done, expected);
        assert_eq!((world.stage("a"), world.stage("b")), (None, Some(Stage::Serving)));
    }
}

#[test]
fn failed_target_start_aborts_the_move() {
    let mut world = World::owned_by_a();
    world.change(to_b());
    let (module, id) = started(&world.look("b"));
    let commands = world.on("b", MoveEvent::Failed { module, id, error: "no disk".to_owned() });
    let [MoveCommand::Propose { change, why, .. }] = &*commands else { panic!("{commands:?}") };
    assert_eq!((change, why.as_str()), (&AssignmentChange::AbortMove, "it can't be on b: no disk"));

    // The failure is reported for a while, so that the leader does not plan the same move again at once.
    world.change(AssignmentChange::AbortMove);
    world.on("b", MoveEvent::Asked { module: cart() });
    assert_eq!(world.stage("b"), Some(Stage::Failed));
    // An operator may have removed the cause, so a move that an operator asks for is tried at once.
    world.change(to_b());
    let commands: Vec<String> = world.look("b").iter().map(words).collect();
    assert_eq!(commands, ["retire", "start"]);
}

#[test]
fn target_stays_eligible_after_losing_its_source() {
    let mut world = World::owned_by_a_of(StateClass::Ephemeral);
    world.change(to_b());
    let (module, id) = started(&world.look("b"));
    assert_eq!(said(&world.on("b", MoveEvent::Started { module: module.clone(), id, hooks: false })), ["fill from a"]);
    let commands = world.on("b", MoveEvent::Lost { module, id, error: "connection reset".to_owned() });
    let [MoveCommand::Propose { change, why, .. }] = &*commands else { panic!("{commands:?}") };
    assert_eq!((change, why.as_str()), (&AssignmentChange::AbortMove, "it can't be on b: connection reset"));
    assert_eq!(world.stage("b"), Some(Stage::Ready), "or no move would come here for a while");
    // Node a has ended, and b takes over at once.
    world.change(AssignmentChange::Assign(incarnation("b")));
    assert_eq!(said(&world.on("b", MoveEvent::Asked { module: cart() })), ["retire", "start"]);
}

#[test]
fn instance_that_starts_after_aborted_move_is_retired() {
    let mut world = World::owned_by_a();
    world.change(to_b());
    let (module, id) = started(&world.look("b"));
    world.change(AssignmentChange::AbortMove);
    assert_eq!(world.look("b").iter().map(words).collect::<Vec<_>>(), ["retire"]);
    let commands = world.on("b", MoveEvent::Started { module, id, hooks: false });
    assert!(matches!(&*commands, [MoveCommand::Retire { id: ended, .. }] if *ended == id), "{commands:?}");
}

#[test]
fn module_returning_at_higher_epoch_gets_new_instance() {
    let mut world = World::owned_by_a();
    // While the node did not look, the module was on another node and came back.
    world.change(AssignmentChange::Assign(incarnation("b")));
    world.change(AssignmentChange::Assign(incarnation("a")));
    let commands: Vec<String> = world.look("a").iter().map(words).collect();
    assert_eq!(commands, ["retire", "start"]);
}

#[test]
fn exclusive_module_is_closed_without_a_lease() {
    let mut world = World::owned_by_a();
    let commands: Vec<String> = world.on("a", MoveEvent::Lease { term: None }).iter().map(words).collect();
    assert_eq!(commands, ["close"]);
    let commands: Vec<String> = world.on("a", MoveEvent::Lease { term: Some(2) }).iter().map(words).collect();
    assert_eq!(commands, ["open 1"]);
}

#[test]
fn replica_needs_no_lease_and_survives_epoch_changes() {
    let mut world = World::new();
    world.change(AssignmentChange::Replicate([node("a")].into()));
    world.settle();
    world.done.clear();
    assert!(world.on("a", MoveEvent::Lease { term: None }).is_empty());
    world.change(AssignmentChange::Replicate([node("a"), node("b")].into()));
    world.settle();
    assert_eq!(world.done, ["a: open 2", "b: start", "b: open 2"]);
}

#[test]
fn failed_factory_is_retried_with_growing_pauses() {
    let mut world = World::new();
    world.change(AssignmentChange::Assign(incarnation("a")));
    let (module, mut id) = started(&world.look("a"));
    let mut pauses = Vec::new();
    for _ in 0..7 {
        let failed = MoveEvent::Failed { module: module.clone(), id, error: "no disk".to_owned() };
        assert!(world.on("a", failed).is_empty());
        let began = world.now;
        id = loop {
            world.now += Duration::from_millis(500);
            if let [MoveCommand::Start { id, .. }] = &*world.look("a") {
                break *id;
            }
        };
        pauses.push((world.now - began).as_secs());
    }
    assert_eq!(pauses, [1, 2, 4, 8, 16, 30, 30]);
    // The module may have been assigned to another node meanwhile. So the log must confirm it before it is served here.
    let commands: Vec<String> =
        world.on("a", MoveEvent::Started { module, id, hooks: false }).iter().map(words).collect();
    assert_eq!(commands, ["activated"]);
    world.change(AssignmentChange::Activated);
    let commands: Vec<String> = world.look("a").iter().map(words).collect();
    assert_eq!(commands, ["open 1"]);
}

/// Returns a world in which b has a copy and was handed the module, and a has closed its gate. Also returns the instances
/// of both nodes, and the move.
fn sealed() -> (World, InstanceId, InstanceId, u64) {
    let mut world = World::owned_by_a_of(StateClass::Ephemeral);
    world.change(to_b());
    let move_id = world.state.assignments[&cart()].moving().unwrap().id;
    let (module, target) = started(&world.look("b"));
    world.on("b", MoveEvent::Started { module: module.clone(), id: target, hooks: false });
    assert_eq!(said(&world.on("b", MoveEvent::Copied { module: module.clone(), id: target })), ["hand over"]);
    world.change(AssignmentChange::Handover);
    let commands = world.look("a");
    let [MoveCommand::Seal { id: source, .. }] = &*commands else { panic!("{commands:?}") };
    let source = *source;
    assert!(world.on("a", MoveEvent::Closed { module: module.clone(), id: source }).is_empty());
    assert!(world.on("b", MoveEvent::Asked { module }).is_empty(), "it has not got the release");
    (world, source, target, move_id)
}

fn installed(id: InstanceId, move_id: u64) -> MoveEvent {
    MoveEvent::Installed { module: cart(), id, move_id }
}

#[test]
fn source_resumes_and_never_releases_if_target_stalls() {
    let (mut world, source, _, move_id) = sealed();
    world.now += SEALED_FOR - Duration::from_millis(1);
    assert!(world.look("a").is_empty());
    world.now += Duration::from_millis(1);
    // The source need not wait for the log: nobody else serves without the release.
    assert_eq!(said(&world.look("a")), ["take back", "open 1"]);
    assert!(world.on("a", installed(source, move_id)).is_empty(), "too late");
    assert_eq!(said(&world.on("a", MoveEvent::Asked { module: cart() })), ["take back"], "until the record says so");
    world.change(AssignmentChange::TakeBack);
    // Nobody else has written to the module's store, whose fence is the epoch that the module knows.
    assert_eq!(said(&world.look("a")), ["open 3, as 1", "activated"]);
    assert_eq!(said(&world.look("b")), ["retire"]);
}

#[test]
fn source_resumes_at_once_if_target_is_gone() {
    let (mut world, source, _, move_id) = sealed();
    let untaken = MoveEvent::NotReceived { module: cart(), id: source, move_id, error: "b has gone".to_owned() };
    let commands = world.on("a", untaken.clone());
    assert_eq!(said(&commands), ["take back", "open 1"]);
    let MoveCommand::Propose { why, .. } = &commands[0] else { panic!("{commands:?}") };
    assert_eq!(why, "b has gone");
    assert!(world.on("a", installed(source, move_id)).is_empty());

    // After the release, only the log can give the module back.
    let (mut world, source, _, move_id) = sealed();
    world.on("a", installed(source, move_id));
    assert!(world.on("a", untaken).is_empty());
    assert_eq!(said(&world.on("a", installed(source, move_id))), ["release"]);
}

#[test]
fn aborted_move_is_undone_only_before_release() {
    let (mut world, source, _, move_id) = sealed();
    world.change(AssignmentChange::AbortMove);
    assert_eq!(said(&world.look("a")), ["take back", "open 1"]);
    assert!(world.on("a", installed(source, move_id)).is_empty());

    let (mut world, source, _, move_id) = sealed();
    assert_eq!(said(&world.on("a", installed(source, move_id))), ["release"]);
    world.change(AssignmentChange::AbortMove);
    assert!(world.look("a").is_empty(), "it can't be taken back");
}

#[test]
fn take_back_without_lease_still_prevents_release() {
    let (mut world, source, _, move_id) = sealed();
    world.on("a", MoveEvent::Lease { term: None });
    world.now += SEALED_FOR;
    assert_eq!(said(&world.look("a")), ["take back"]);
    assert!(world.on("a", installed(source, move_id)).is_empty());
    assert_eq!(said(&world.on("a", MoveEvent::Lease { term: Some(2) })), ["open 1"]);
}

#[test]
fn source_repeats_release_and_keeps_state_until_moved() {
    let (mut world, source, target, move_id) = sealed();
    for _ in 0..2 {
        assert_eq!(said(&world.on("a", installed(source, move_id))), ["release"]);
    }
    world.now += SEALED_FOR * 2;
    assert!(world.look("a").is_empty(), "no time takes it back");
    assert_eq!(said(&world.on("b", given(target, move_id))), ["open 2", "moved"]);
    assert!(world.look("a").is_empty());
    world.change(AssignmentChange::Moved { bytes: 3, waited_us: 700 });
    assert_eq!(said(&world.look("a")), ["retire"]);
}

#[test]
fn early_release_counts_once_target_sees_its_assignment() {
    let (mut world, source, target, move_id) = sealed();
    world.on("a", installed(source, move_id));
    let now = world.state.clone();
    let mut before = World::owned_by_a_of(StateClass::Ephemeral);
    before.change(to_b());
    world.state = before.state;
    assert!(!said(&world.on("b", given(target, move_id))).iter().any(|done| done.starts_with("open")));
    world.state = now;
    assert_eq!(said(&world.on("b", MoveEvent::Asked { module: cart() })), ["open 2", "moved"]);
}

#[test]
fn target_failing_activation_returns_module_to_source() {
    let (mut world, source, target, move_id) = sealed();
    world.on("a", installed(source, move_id));
    // The module has something to do before it serves, and fails at that.
    world.cores.get_mut(&node("b")).unwrap().instance(&cart(), target).unwrap().hooks = true;
    assert_eq!(said(&world.on("b", given(target, move_id))), ["activate 2"]);
    let failed = MoveEvent::Failed { module: cart(), id: target, error: "no database".to_owned() };
    let commands = world.on("b", failed);
    let [.., MoveCommand::Propose { change: AssignmentChange::TakeBack, why, .. }] = &*commands else {
        panic!("{commands:?}")
    };
    assert_eq!(why, "it can't be on b: no database");
    // The instance stays until the log has the change, since the source may have gone.
    assert_eq!(said(&commands), ["take back"]);
    world.change(AssignmentChange::TakeBack);
    assert_eq!(said(&world.look("b")), ["retire"]);
    // The source goes on with the instance that it has, so nothing is lost.
    assert_eq!(said(&world.look("a")), ["open 3", "activated"]);
}

#[test]
fn source_retries_activation_of_returned_module() {
    let (mut world, source, target, move_id) = sealed();
    world.on("a", installed(source, move_id));
    for (name, id) in [("a", source), ("b", target)] {
        world.cores.get_mut(&node(name)).unwrap().instance(&cart(), id).unwrap().hooks = true;
    }
    world.on("b", given(target, move_id));
    let failed = |id| MoveEvent::Failed { module: cart(), id, error: "no database".to_owned() };
    assert_eq!(said(&world.on("b", failed(target))), ["take back"]);
    world.change(AssignmentChange::TakeBack);
    assert_eq!(said(&world.look("a")), ["activate 3"]);
    for pause in [1, 2, 4] {
        assert!(world.on("a", failed(source)).is_empty(), "nobody else has its state");
        // The leader would assign a module that is reported as failed to another node.
        assert_eq!(world.stage("a"), Some(Stage::Ready));
        world.now += Duration::from_secs(pause) - Duration::from_millis(1);
        assert!(world.look("a").is_empty());
        world.now += Duration::from_millis(1);
        assert_eq!(said(&world.look("a")), ["activate 3"]);
    }
    assert_eq!(
        said(&world.on("a", MoveEvent::Activated { module: cart(), id: source, loss: None })),
        ["open 3", "activated"]
    );
}

#[test]
fn failure_count_resets_when_module_is_served() {
    let mut world = World::owned_by_a();
    for _ in 0..2 {
        world.change(to_b());
        let (module, id) = started(&world.look("b"));
        world.on("b", MoveEvent::Failed { module, id, error: "no disk".to_owned() });
        assert_eq!(world.cores[&node("b")].failures[&cart()], 1);
        world.change(AssignmentChange::AbortMove);
        world.on("b", MoveEvent::Asked { module: cart() });
        world.now += MAX_PAUSE;
        world.look("b");
        for to in ["b", "a"] {
            world.change(AssignmentChange::BeginMove { to: incarnation(to), cause: MoveCause::Operator });
            world.settle();
            assert_eq!(world.stage(to), Some(Stage::Serving));
        }
        assert!(world.cores[&node("b")].failures.is_empty());
    }
}

#[test]
fn source_resumes_released_module_if_target_is_gone() {
    let (mut world, source, _, move_id) = sealed();
    world.on("a", installed(source, move_id));
    world.change(AssignmentChange::Assign(incarnation("a")));
    assert_eq!(said(&world.look("a")), ["open 3", "activated"]);
}

#[test]
fn target_without_source_keeps_state_only_after_release() {
    let (mut world, source, target, move_id) = sealed();
    world.on("a", installed(source, move_id));
    assert_eq!(said(&world.on("b", given(target, move_id))), ["open 2", "moved"]);
    world.change(AssignmentChange::Assign(incarnation("b")));
    assert_eq!(said(&world.on("b", MoveEvent::Asked { module: cart() })), ["open 3, as 2", "activated"]);

    let (mut world, ..) = sealed();
    world.change(AssignmentChange::Assign(incarnation("b")));
    assert_eq!(said(&world.look("b")), ["retire", "start"]);
}

#[test]
fn target_discards_state_copied_for_an_earlier_move() {
    let mut world = World::owned_by_a_of(StateClass::Ephemeral);
    world.change(to_b());
    let (module, id) = started(&world.look("b"));
    world.on("b", MoveEvent::Started { module: module.clone(), id, hooks: false });
    world.on("b", MoveEvent::Copied { module, id });
    world.change(AssignmentChange::AbortMove);
    world.change(to_b());
    assert_eq!(said(&world.look("b")), ["retire", "start"]);
}

#[test]
fn source_seals_and_target_opens_only_with_a_lease() {
    let (mut world, source, target, move_id) = sealed();
    world.on("a", installed(source, move_id));
    world.on("b", MoveEvent::Lease { term: None });
    assert!(world.on("b", given(target, move_id)).is_empty());
    assert_eq!(said(&world.on("b", MoveEvent::Lease { term: Some(2) })), ["open 2", "moved"]);

    let mut world = World::owned_by_a_of(StateClass::Ephemeral);
    world.on("a", MoveEvent::Lease { term: None });
    world.change(to_b());
    world.change(AssignmentChange::Handover);
    assert!(world.look("a").is_empty());
    assert_eq!(said(&world.on("a", MoveEvent::Lease { term: Some(2) })), ["seal"]);
}

#[test]
fn takeover_discards_unreleased_copy() {
    let mut world = World::owned_by_a_of(StateClass::Ephemeral);
    world.change(to_b());
    let (module, id) = started(&world.look("b"));
    world.on("b", MoveEvent::Started { module: module.clone(), id, hooks: false });
    world.on("b", MoveEvent::Copied { module, id });
    world.change(AssignmentChange::Assign(incarnation("b")));
    let commands: Vec<String> = world.look("b").iter().map(words).collect();
    assert_eq!(commands, ["retire", "start"]);
}

#[test]
fn checkpoint_is_restored_only_without_handed_over_state() {
    let mut world = World::of(StateClass::Checkpointed);
    world.change(AssignmentChange::Assign(incarnation("a")));
    world.settle();
    assert_eq!(world.done, ["a: start", "a: activate 1, restore", "a: activated", "a: open 1"]);
    world.done.clear();
    world.change(to_b());
    world.settle();
    assert!(!world.done.iter().any(|done| done.contains("restore")), "{:?}", world.done);
}

#[test]
fn only_the_first_owner_in_the_store_waits_for_the_log() {
    let mut world = World::of(StateClass::Durable);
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
fn state_that_moves_into_the_store_is_served_once_the_log_knows() {
    for before in [StateClass::Ephemeral, StateClass::Checkpointed] {
        let mut world = World::of_versions(before, StateClass::Durable);
        world.change(AssignmentChange::Assign(incarnation("a")));
        world.settle();
        world.change(to_b());
        world.settle();
        world.done.retain(|done| done.starts_with('b'));
        assert_eq!(world.done, ["b: start", "b: fill from a", "b: hand over", "b: moved", "b: open 2"]);
    }
}

#[test]
fn new_lease_term_reopens_gates() {
    let mut world = World::owned_by_a();
    let commands: Vec<String> = world.on("a", MoveEvent::Lease { term: Some(2) }).iter().map(words).collect();
    assert_eq!(commands, ["close", "open 1"]);
    assert!(world.on("a", MoveEvent::Lease { term: Some(2) }).is_empty());
}

#[test]
fn failed_activation_counts_as_failed_start() {
    let mut world = World::new();
    world.change(AssignmentChange::Assign(incarnation("a")));
    let (module, id) = started(&world.look("a"));
    let commands = world.on("a", MoveEvent::Started { module: module.clone(), id, hooks: true });
    assert_eq!(commands.iter().map(words).collect::<Vec<_>>(), ["activate 1"]);
    let failed = MoveEvent::Failed { module, id, error: "the database does not answer".to_owned() };
    assert_eq!(world.on("a", failed).iter().map(words).collect::<Vec<_>>(), ["retire"]);
    assert_eq!(world.stage("a"), Some(Stage::Failed));
}

fn divided(id: InstanceId, move_id: u64) -> MoveEvent {
    MoveEvent::Divided { module: cart(), id, move_id, shards: cart().shards(2).map(|shard| (shard, false)).collect() }
}

/// Returns a world in which node a has closed the gate for a split, with the instance and the id of the split.
fn sealed_for_split() -> (World, InstanceId, u64) {
    let mut world = World::owned_by_a_of(StateClass::Ephemeral);
    let expect = world.state.assignments[&cart()].version;
    world.log(Command::Split(Split { module: cart(), expect, count: 2 }));
    let [MoveCommand::Split { id, move_id, .. }] = *world.look("a") else { panic!("{:?}", world.done) };
    world.on("a", MoveEvent::Closed { module: cart(), id });
    (world, id, move_id)
}

#[test]
fn parent_stays_sealed_once_it_has_proposed_the_split() {
    let (mut world, id, move_id) = sealed_for_split();
    assert_eq!(said(&world.on("a", divided(id, move_id))), ["split"]);
    world.now += SEALED_FOR * 2;
    assert_eq!(said(&world.on("a", MoveEvent::Asked { module: cart() })), ["split"]);
    world.change(AssignmentChange::Split);
    assert_eq!(said(&world.look("a")), ["adopt", "retire", "open 2", "activated", "open 2", "activated"]);
}

#[test]
fn slow_split_is_aborted_and_its_late_heirs_are_ignored() {
    let (mut world, id, move_id) = sealed_for_split();
    world.now += SEALED_FOR;
    assert_eq!(said(&world.look("a")), [&AssignmentChange::AbortMove.to_string(), "open 1"]);
    world.on("a", divided(id, move_id));
    assert_eq!(said(&world.on("a", MoveEvent::Asked { module: cart() })), [AssignmentChange::AbortMove.to_string()]);
}

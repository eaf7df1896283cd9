//! Adapters that run the production move core and log state machine inside the model.
//!
//! ```text
//! CoreState, Input, Record ─▶ Core::on_event ─▶ CoreState, Orders
//! Record, Change           ─▶ State::apply   ─▶ Record
//! ```
//!
//! Both functions are pure, and millions of states call them with the same few inputs, so results are cached per
//! thread.

use std::{
    cell::RefCell,
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use foldhash::fast::FixedState;
use indexmap::IndexMap;
use outpost_placement::{
    Assignment, AssignmentChange, Hosting, MoveCause, State, StateClass, assignment,
    moves::{MoveCommand, MoveCore, MoveEvent, Release},
    scheduler::world,
};
use outpost_proto::id::{self, ModuleName, Timestamp};

use crate::world::{Change, Epoch, HOSTS, Incarnation, Move, MoveSource, Record, Version};

const NODES: [&str; HOSTS] = ["a", "b", "c"];
/// The identity of every core. Hosts are symmetric, so each one's view is rewritten as if it were this process.
pub(crate) const ME: Incarnation = Incarnation { host: 0, generation: 1 };
/// Stands in for any other host, since a core does not need to distinguish other hosts from each other.
pub(crate) const OTHER: Incarnation = Incarnation { host: 1, generation: 1 };
/// A time by which all of the core's timeouts have elapsed.
const LATE: Duration = Duration::from_secs(3600);

/// A compact, normalized representation of a core.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct CoreState {
    /// Index of the core, stripped of its epochs and move IDs, in this thread's cache.
    shape: u16,
    /// The epochs in the core.
    pub epochs: [Epoch; 3],
    /// The ids of the moves in the core.
    pub moves: [Version; 3],
}

/// An event for a core.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "`moves::MoveEvent` describes each")]
pub enum Input {
    Reconcile,
    /// Reconciles after all of the core's timeouts have elapsed.
    LookLate,
    NewLease,
    NoLease,
    Started {
        hooks: bool,
    },
    Failed,
    Lost,
    Copied,
    Released(Version),
    Activated,
    Closed,
    NotReceived(Version),
    Installed(Version),
}

/// A command issued by a core.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Start,
    Fill(Version),
    Activate(Epoch),
    /// Opens the gate. `in_term` is whether it opens for the core's latest lease term, or `None` if there is no lease.
    Open {
        epoch: Epoch,
        own: Epoch,
        in_term: Option<bool>,
    },
    Close,
    Seal(Version),
    Release,
    Retire,
    Propose {
        expect: Version,
        change: Change,
    },
}

/// The commands produced by one event, in order.
pub(crate) type Orders = [Option<Order>; 6];

#[derive(Default)]
struct DecisionCache {
    /// Cores stripped of their epochs and move IDs, keyed by their `Debug` output.
    shapes: IndexMap<String, MoveCore>,
    fresh: Vec<((StateClass, bool), CoreState)>,
    of_core: HashMap<(CoreState, Input, Record, bool), (CoreState, Orders), FixedState>,
    of_log: HashMap<(Record, [u8; HOSTS], Change), Option<Record>, FixedState>,
}

thread_local! {
    static CACHE: RefCell<DecisionCache> = RefCell::default();
}

/// Returns the core of a process that has just started.
pub(crate) fn fresh(class: StateClass, serves_copies: bool) -> CoreState {
    CACHE.with_borrow_mut(|responses| {
        let question = (class, serves_copies);
        if let Some((_, known)) = responses.fresh.iter().find(|(asked, _)| *asked == question) {
            return *known;
        }
        let core = MoveCore::new(process(ME), BTreeMap::from([(module(), class)]), LATE / 2);
        let state = responses.keep(core.serving_copies(serves_copies));
        responses.fresh.push((question, state));
        state
    })
}

/// Passes an event to a core, given the host's `view` of the assignment, in which the host appears as [`ME`].
///
/// If `reduce` is set, the core discards information that it will not read again.
pub(crate) fn decide(core: CoreState, input: Input, view: Record, reduce: bool) -> (CoreState, Orders) {
    CACHE.with_borrow_mut(|responses| {
        if let Some(known) = responses.of_core.get(&(core, input, view, reduce)) {
            return *known;
        }
        let response = responses.decide(core, input, &view, reduce);
        responses.of_core.insert((core, input, view, reduce), response);
        response
    })
}

/// Applies a change to the assignment in the log. Returns `None` if the log rejects it.
pub(crate) fn apply(log: Record, generations: [u8; HOSTS], change: Change) -> Option<Record> {
    CACHE.with_borrow_mut(|responses| {
        *responses.of_log.entry((log, generations, change)).or_insert_with(|| {
            let mut state = world::SchedulerWorld::new(&NODES, &[module().as_str()]).state;
            for (node, generation) in state.nodes.values_mut().zip(generations) {
                node.generation = generation.into();
            }
            state.assignments.insert(module(), assignment(&log));
            let command = outpost_placement::Command::Assignment {
                module: module(),
                expect: log.version.into(),
                change: assignment_change(change),
                reason: String::new(),
            };
            let proposal = outpost_placement::Proposal::new(Timestamp(0), String::new(), command);
            state.apply(u64::from(log.version) + 1, &proposal).ok()?;
            Some(record(&state.assignments[&module()]))
        })
    })
}

impl DecisionCache {
    fn decide(&mut self, before: CoreState, input: Input, view: &Record, reduce: bool) -> (CoreState, Orders) {
        let mut core = self.shapes[usize::from(before.shape)].clone();
        let numbers = core.normalize();
        for (epoch, rank) in numbers.epochs.into_iter().zip(before.epochs) {
            *epoch = id::Epoch(rank.into());
        }
        for (move_id, rank) in numbers.moves.into_iter().zip(before.moves) {
            *move_id = rank.into();
        }
        let state = State { index: 1, assignments: BTreeMap::from([(module(), assignment(view))]), ..State::default() };
        let now = if input == Input::LookLate { LATE } else { Duration::ZERO };
        let term = if input == Input::NewLease { 2 } else { 1 };
        let mut orders = Orders::default();
        for (place, command) in core.on_event(now, event(input, term), &state).into_iter().enumerate() {
            orders[place] = Some(order(command, term));
        }
        if reduce {
            core.forget_origins();
        }
        (self.keep(core), orders)
    }

    fn keep(&mut self, mut core: MoveCore) -> CoreState {
        let mut state = CoreState::default();
        let numbers = core.normalize();
        for (place, epoch) in numbers.epochs.into_iter().enumerate() {
            state.epochs[place] = rank(std::mem::take(epoch).0);
        }
        for (place, move_id) in numbers.moves.into_iter().enumerate() {
            state.moves[place] = rank(std::mem::take(move_id));
        }
        let (shape, _) = self.shapes.insert_full(format!("{core:?}"), core);
        CoreState { shape: shape.try_into().expect("a core has only a few hundred shapes"), ..state }
    }
}

fn event(input: Input, term: u64) -> MoveEvent {
    let module = module();
    let id = 0;
    let error = String::new();
    match input {
        Input::Reconcile | Input::LookLate => MoveEvent::Reconcile,
        Input::NewLease => MoveEvent::Lease { term: Some(term) },
        Input::NoLease => MoveEvent::Lease { term: None },
        Input::Started { hooks } => MoveEvent::Started { module, id, hooks },
        Input::Failed => MoveEvent::Failed { module, id, error },
        Input::Lost => MoveEvent::Lost { module, id, error },
        Input::Copied => MoveEvent::Copied { module, id },
        Input::Released(of) => {
            MoveEvent::Released { module, id, move_id: of.into(), bytes: 0, release: Release::default() }
        }
        Input::Activated => MoveEvent::Activated { module, id },
        Input::Closed => MoveEvent::Closed { module, id },
        Input::NotReceived(of) => MoveEvent::NotReceived { module, id, move_id: of.into(), error },
        Input::Installed(of) => MoveEvent::Installed { module, id, move_id: of.into() },
    }
}

fn order(command: MoveCommand, last_term: u64) -> Order {
    match command {
        MoveCommand::Start { .. } => Order::Start,
        MoveCommand::Fill { move_id, .. } => Order::Fill(rank(move_id)),
        MoveCommand::Activate { epoch, .. } => Order::Activate(rank(epoch.0)),
        MoveCommand::Open { epoch, own, term, .. } => {
            Order::Open { epoch: rank(epoch.0), own: rank(own.0), in_term: term.map(|term| term == last_term) }
        }
        MoveCommand::Close { .. } => Order::Close,
        MoveCommand::Seal { move_id, .. } => Order::Seal(rank(move_id)),
        MoveCommand::Release { .. } => Order::Release,
        MoveCommand::Retire { .. } => Order::Retire,
        MoveCommand::Propose { expect, change, .. } => {
            let change = match change {
                AssignmentChange::AbortMove => Change::AbortMove,
                AssignmentChange::Handover => Change::Handover,
                AssignmentChange::TakeBack => Change::TakeBack,
                AssignmentChange::Moved { .. } => Change::Moved,
                AssignmentChange::Activated => Change::Activated,
                other => panic!("the core proposed `{other}`, which the model does not support"),
            };
            Order::Propose { expect: rank(expect), change }
        }
        MoveCommand::Split { .. } | MoveCommand::Adopt { .. } => {
            panic!("the core started a split that was never requested")
        }
    }
}

fn assignment_change(change: Change) -> AssignmentChange {
    match change {
        Change::Assign(to) => AssignmentChange::Assign(process(to)),
        Change::StartMove(to) => AssignmentChange::StartMove { to: process(to), cause: MoveCause::Rules },
        Change::AbortMove => AssignmentChange::AbortMove,
        Change::Handover => AssignmentChange::Handover,
        Change::TakeBack => AssignmentChange::TakeBack,
        Change::Moved => AssignmentChange::Moved { bytes: 0, waited_us: 0 },
        Change::Activated => AssignmentChange::Activated,
    }
}

fn assignment(record: &Record) -> Assignment {
    let epoch = |rank: Epoch| id::Epoch(rank.into());
    let movement = |id: Version, to| assignment::Move {
        id: id.into(),
        to: process(to),
        cause: MoveCause::Rules,
        at: Timestamp(0),
        author: String::new(),
        split: None,
    };
    let owner = record.owner.unwrap_or(OTHER);
    let source = |from: MoveSource| assignment::MoveSource {
        process: process(from.process),
        epoch: epoch(from.epoch),
        since: epoch(from.since),
        movement: movement(from.of, owner),
        abort_requested: from.abort_requested,
    };
    let hosting = Hosting::Exclusive {
        owner: process(owner),
        since: epoch(record.since),
        active: record.active,
        moving: record.moving.map(|moving| movement(moving.id, moving.to)),
        from: record.from.map(source).map(Box::new),
    };
    Assignment {
        version: record.version.into(),
        epoch: epoch(record.epoch),
        fence: epoch(record.fence),
        hosting,
        ..Assignment::unplaced()
    }
}

fn record(assignment: &Assignment) -> Record {
    let Hosting::Exclusive { owner, since, active, moving, from } = &assignment.hosting else {
        panic!("the module is no longer exclusive: {assignment:?}")
    };
    Record {
        version: rank(assignment.version),
        epoch: rank(assignment.epoch.0),
        fence: rank(assignment.fence.0),
        since: rank(since.0),
        owner: Some(incarnation(owner)),
        active: *active,
        moving: moving.as_ref().map(|moving| Move { id: rank(moving.id), to: incarnation(&moving.to) }),
        from: from.as_ref().map(|from| MoveSource {
            process: incarnation(&from.process),
            epoch: rank(from.epoch.0),
            since: rank(from.since.0),
            of: rank(from.movement.id),
            abort_requested: from.abort_requested,
        }),
    }
}

fn module() -> ModuleName {
    world::module("cart")
}

fn process(process: Incarnation) -> id::Incarnation {
    id::Incarnation { node: world::node(NODES[usize::from(process.host)]), generation: process.generation.into() }
}

fn incarnation(process: &id::Incarnation) -> Incarnation {
    let host =
        NODES.iter().position(|name| *name == process.node.as_str()).expect("the log only refers to known nodes");
    Incarnation { host: rank(host as u64), generation: rank(process.generation) }
}

fn rank(number: u64) -> u8 {
    number.try_into().expect("ranks are small and grow by at most one per step")
}

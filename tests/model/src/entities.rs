//! Models a single key of a shard, covering calls that modify its entity, eviction, and a slow store.

use crate::{
    check::Model,
    rule::{Rule, Rules},
    world::Broken,
};

const CALLS: usize = 3;
const CANCEL: &str = "a caller disconnects";

/// The entity model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entities {
    /// The enabled rules.
    pub rules: Rules,
    /// Whether each change is saved before responding. Otherwise, the entity is saved on eviction.
    pub is_durable: bool,
}

/// Bitmask of the calls that have taken effect.
type Effects = u8;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Phase {
    #[default]
    New,
    Waits,
    /// The call holds the lock.
    Holds,
    /// The call holds the lock and is waiting for its save to complete.
    Saves,
    Ended,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Call {
    phase: Phase,
    cell: usize,
    /// State that is currently being written to the store.
    saving: Option<Effects>,
}

/// A state of the model.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct World {
    calls: [Call; CALLS],
    /// Loaded state of each cell, indexed by the call that created the cell.
    cells: [Option<Effects>; CALLS],
    /// Cell that the table currently maps the key to.
    table: Option<usize>,
    store: Effects,
    responded: Effects,
}

impl World {
    fn writers(&self) -> impl Iterator<Item = &Call> {
        self.calls.iter().filter(|call| matches!(call.phase, Phase::Holds | Phase::Saves))
    }
}

impl Model for Entities {
    type World = World;
    type Step = &'static str;

    fn initial(&self) -> World {
        World::default()
    }

    fn steps(&self, world: &World) -> Vec<(&'static str, World)> {
        let mut steps = Vec::new();
        let mut step = crate::check::adding(&mut steps, world);
        let without = |rule| !self.rules.has(rule);
        let is_free = |cell| world.writers().all(|call| call.cell != cell);
        let is_saving = |cell| world.calls.iter().any(|call| call.cell == cell && call.saving.is_some());

        for (at, &Call { phase, cell, saving }) in world.calls.iter().enumerate() {
            let response = |it: &mut World, state| {
                it.calls[at].phase = Phase::Ended;
                it.cells[cell] = Some(state);
                it.responded |= 1 << at;
            };
            match (phase, world.cells[cell]) {
                (Phase::New, _) => step("a call looks up or creates the cell", true, &|it| {
                    it.calls[at].phase = Phase::Waits;
                    it.calls[at].cell = *it.table.get_or_insert(at);
                }),
                (Phase::Waits, _) => {
                    step("a call takes the lock", is_free(cell), &|it| it.calls[at].phase = Phase::Holds)
                }
                (Phase::Holds, None) => {
                    step("a call loads", !is_saving(cell) || without(Rule::LoadWaitsForSave), &|it| {
                        it.cells[cell] = Some(it.store);
                    })
                }
                (Phase::Holds, Some(state)) if self.is_durable => step("a call starts saving", true, &|it| {
                    it.calls[at] = Call { phase: Phase::Saves, cell, saving: Some(state | 1 << at) };
                    it.cells[cell] = None;
                }),
                (Phase::Holds, Some(state)) => step("a call responds", true, &|it| response(it, state | 1 << at)),
                (Phase::Saves | Phase::Ended, _) => {}
            }
            if let Some(state) = saving {
                step("the store applies a save", true, &|it| {
                    it.store = state;
                    it.calls[at].saving = None;
                    if phase == Phase::Saves {
                        response(it, state);
                    }
                });
            }
            step(CANCEL, phase != Phase::Ended, &|it| it.calls[at].phase = Phase::Ended);
        }

        if let Some(cell) = world.table.filter(|cell| is_free(*cell)) {
            let is_used = is_saving(cell) || world.calls.iter().any(|it| it.cell == cell && it.phase == Phase::Waits);
            let unsaved = world.cells[cell].filter(|state| !self.is_durable && *state != world.store);
            let may_go = (!is_used || without(Rule::EntityStaysWhileUsed))
                && (unsaved.is_none() || without(Rule::SaveBeforeEviction));
            step("the eviction saves", unsaved.is_some(), &|it| it.store = unsaved.unwrap_or_default());
            step("the eviction removes the cell", may_go, &|it| it.table = None);
        }
        drop(step);
        steps
    }

    fn canonical(&self, world: World) -> World {
        world
    }

    fn is_fault(step: &&'static str) -> bool {
        *step == CANCEL
    }

    fn broken(world: &World) -> Option<Broken> {
        let served = world.table.and_then(|cell| world.cells[cell]).unwrap_or(world.store);
        let lost = (world.responded & !served != 0).then_some(Broken::AcknowledgedCallLost);
        (world.writers().count() > 1).then_some(Broken::TwoWriters).or(lost)
    }

    fn is_healthy(&self, world: &World) -> bool {
        world.table.is_none() && world.calls.iter().all(|call| call.phase == Phase::Ended)
    }

    fn describe(World { calls, cells, table, store, responded }: &World) -> Vec<String> {
        let calls = calls.iter().enumerate().map(|(at, call)| format!("{at}: {call:?}"));
        calls
            .chain([format!("table {table:?}, cells {cells:?}"), format!("store {store}, acknowledged {responded}")])
            .collect()
    }
}

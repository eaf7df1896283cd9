//! Searches all states of a model, breadth first.

use std::{fmt, fmt::Write as _, hash::Hash};

use foldhash::fast::FixedState;
use indexmap::IndexSet;

use crate::world::Broken;

/// A model: its states, and the steps between them.
pub trait Model {
    /// A state of the model.
    type World: fmt::Debug + Clone + Eq + Hash;
    /// A step from one state to the next.
    type Step: fmt::Display;

    /// Returns the first state.
    fn initial(&self) -> Self::World;

    /// Returns each possible next step, with the state after it. Epochs and versions grow here, so these states never
    /// end.
    fn steps(&self, world: &Self::World) -> Vec<(Self::Step, Self::World)>;

    /// Returns the state that stands for all states with the same future.
    fn canonical(&self, world: Self::World) -> Self::World;

    /// Returns whether the step is a fault. The cluster must recover without the help of faults.
    fn is_fault(step: &Self::Step) -> bool;

    /// Returns the invariant that the last step broke, if it broke one.
    fn broken(world: &Self::World) -> Option<Broken>;

    /// Returns whether the cluster works. A state in which it works must be within reach of each state.
    fn is_well(&self, world: &Self::World) -> bool;

    /// Describes the state for people, a line for each part of it.
    fn describe(world: &Self::World) -> Vec<String>;
}

/// The result of a search.
#[derive(Debug)]
pub struct Found<World> {
    /// The number of states that the search has seen.
    pub states: usize,
    /// The number of steps to the furthest state.
    pub depth: usize,
    /// The problem, if the search has found one.
    pub wrong: Option<Wrong>,
    /// The states on the shortest way to the problem.
    path: Vec<World>,
}

/// A problem that a search has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wrong {
    /// A step broke an invariant.
    Broken(Broken),
    /// The cluster can't recover from this many states without the help of a fault.
    Dead(usize),
    /// There are more states than the search may keep.
    TooMany,
}

/// Searches all states that can be reached, and stops at the first broken invariant. If no invariant breaks, looks for
/// states from which the cluster can't recover.
pub fn explore<M: Model>(model: &M, max: usize) -> Found<M::World> {
    let mut states: IndexSet<M::World, FixedState> = IndexSet::with_hasher(FixedState::default());
    let mut parents: Vec<u32> = vec![0];
    let mut depths: Vec<u16> = vec![0];
    // The steps that are no faults, as (from, to).
    let mut edges: Vec<(u32, u32)> = Vec::new();
    states.insert(model.canonical(model.initial()));
    let mut at = 0;
    while at < states.len() {
        let next = model.steps(&states[at]);
        for (step, world) in next {
            let (index, new) = states.insert_full(model.canonical(world));
            if new {
                parents.push(at as u32);
                depths.push(depths[at] + 1);
                if let Some(broken) = M::broken(&states[index]) {
                    return found(&states, &parents, &depths, Some((Wrong::Broken(broken), index)));
                }
            }
            if !M::is_fault(&step) {
                edges.push((at as u32, index as u32));
            }
        }
        if states.len() > max {
            return found(&states, &parents, &depths, Some((Wrong::TooMany, at)));
        }
        at += 1;
    }
    let alive = can_reach(&states, &edges, |world| model.is_well(world));
    let dead = alive.iter().filter(|alive| !**alive).count();
    let first = alive.iter().position(|alive| !*alive);
    found(&states, &parents, &depths, first.map(|first| (Wrong::Dead(dead), first)))
}

/// Returns for each state whether a good state can be reached from it.
fn can_reach<World>(
    states: &IndexSet<World, FixedState>,
    edges: &[(u32, u32)],
    good: impl Fn(&World) -> bool,
) -> Vec<bool> {
    // Sorts the steps by their destination. The steps to state `n` begin at `starts[n]`.
    let mut starts = vec![0_u32; states.len() + 2];
    for (_, to) in edges.iter() {
        starts[*to as usize + 2] += 1;
    }
    for at in 1..starts.len() {
        starts[at] += starts[at - 1];
    }
    let mut sources = vec![0_u32; edges.len()];
    for (from, to) in edges {
        let place = &mut starts[*to as usize + 1];
        sources[*place as usize] = *from;
        *place += 1;
    }
    let mut reaches: Vec<bool> = states.iter().map(good).collect();
    let mut next: Vec<usize> = (0..states.len()).filter(|at| reaches[*at]).collect();
    while let Some(to) = next.pop() {
        for from in &sources[starts[to] as usize..starts[to + 1] as usize] {
            if !std::mem::replace(&mut reaches[*from as usize], true) {
                next.push(*from as usize);
            }
        }
    }
    reaches
}

fn found<World: Clone>(
    states: &IndexSet<World, FixedState>,
    parents: &[u32],
    depths: &[u16],
    wrong: Option<(Wrong, usize)>,
) -> Found<World> {
    let mut path = Vec::new();
    if let Some((_, mut at)) = wrong {
        path.push(states[at].clone());
        while at != 0 {
            at = parents[at] as usize;
            path.push(states[at].clone());
        }
        path.reverse();
    }
    let depth = depths.iter().max().map_or(0, |depth| usize::from(*depth));
    Found { states: states.len(), depth, wrong: wrong.map(|(wrong, _)| wrong), path }
}

impl<World: Clone + Eq> Found<World> {
    /// Returns the number of steps to the problem.
    pub fn steps(&self) -> usize {
        self.path.len().saturating_sub(1)
    }

    /// Describes the way to the problem: each step, and below it the lines that the step has changed.
    pub fn trace<M: Model<World = World>>(&self, model: &M) -> String {
        let mut text = String::new();
        let mut world = model.initial();
        let mut seen = M::describe(&world);
        for line in &seen {
            let _ = writeln!(text, "      {line}");
        }
        for (number, canonical) in self.path.iter().enumerate().skip(1) {
            // The path has canonical states, with other names of hosts and smaller numbers. So look for the step that
            // leads to an equal state.
            let step = model.steps(&world).into_iter().find(|(_, new)| model.canonical(new.clone()) == *canonical);
            let Some((step, new)) = step else { break };
            world = new;
            let _ = writeln!(text, "{number:>4}. {step}");
            let now = M::describe(&world);
            for line in now.iter().filter(|line| !seen.contains(line)) {
                let _ = writeln!(text, "      {line}");
            }
            seen = now;
        }
        text
    }
}

/// Returns a function that adds a step to `steps` if the step is possible. It takes the name and the change of the world.
pub(crate) fn adding<'a, Step, World: Clone>(
    steps: &'a mut Vec<(Step, World)>,
    world: &'a World,
) -> impl FnMut(Step, bool, Change<'_, World>) {
    move |name, is_possible, change| {
        if is_possible {
            change(&mut steps.push_mut((name, world.clone())).1);
        }
    }
}

type Change<'a, World> = &'a dyn Fn(&mut World);

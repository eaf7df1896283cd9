//! Breadth-first search over the state space of a model.

use std::{fmt, fmt::Write as _, hash::Hash};

use foldhash::fast::FixedState;
use indexmap::IndexSet;

use crate::world::Broken;

/// A state machine that the checker can explore.
pub trait Model {
    /// A state of the model.
    type World: fmt::Debug + Clone + Eq + Hash;
    /// A transition between two states.
    type Step: fmt::Display;

    /// Returns the initial state.
    fn initial(&self) -> Self::World;

    /// Returns every enabled step along with the resulting state.
    ///
    /// Epochs and versions grow without bound, so the states must be canonicalized for the search to terminate.
    fn steps(&self, world: &Self::World) -> Vec<(Self::Step, Self::World)>;

    /// Returns the canonical representative of all states that are equivalent to `world`.
    fn canonical(&self, world: Self::World) -> Self::World;

    /// Returns `true` if the step is a fault. Recovery must never depend on a fault occurring.
    fn is_fault(step: &Self::Step) -> bool;

    /// Returns the invariant violated by the last step, if any.
    fn broken(world: &Self::World) -> Option<Broken>;

    /// Returns `true` if the cluster is healthy. A healthy state must be reachable from every state.
    fn is_healthy(&self, world: &Self::World) -> bool;

    /// Returns a human-readable description of the state, with one line per component.
    fn describe(world: &Self::World) -> Vec<String>;
}

/// The result of a search.
#[derive(Debug)]
pub struct SearchResult<World> {
    /// Number of states visited.
    pub states: usize,
    /// Maximum depth reached by the search.
    pub depth: usize,
    /// The problem that was found, if any.
    pub wrong: Option<SearchFailure>,
    /// States along the shortest path to the problem.
    path: Vec<World>,
}

/// A problem found by a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchFailure {
    /// A step violated an invariant.
    Broken(Broken),
    /// The cluster cannot recover from this number of states unless a fault occurs.
    Dead(usize),
    /// The state limit was exceeded.
    TooMany,
}

/// Explores all reachable states, stopping at the first invariant violation.
///
/// If all invariants hold, this then looks for states from which the cluster cannot recover.
pub fn explore<M: Model>(model: &M, max: usize) -> SearchResult<M::World> {
    let mut states: IndexSet<M::World, FixedState> = IndexSet::with_hasher(FixedState::default());
    let mut parents: Vec<u32> = vec![0];
    let mut depths: Vec<u16> = vec![0];
    // Non-fault transitions, as `(from, to)` pairs.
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
                    return found(&states, &parents, &depths, Some((SearchFailure::Broken(broken), index)));
                }
            }
            if !M::is_fault(&step) {
                edges.push((at as u32, index as u32));
            }
        }
        if states.len() > max {
            return found(&states, &parents, &depths, Some((SearchFailure::TooMany, at)));
        }
        at += 1;
    }
    let alive = can_reach(&states, &edges, |world| model.is_healthy(world));
    let dead = alive.iter().filter(|alive| !**alive).count();
    let first = alive.iter().position(|alive| !*alive);
    found(&states, &parents, &depths, first.map(|first| (SearchFailure::Dead(dead), first)))
}

/// Returns, for each state, whether a `good` state is reachable from it.
fn can_reach<World>(
    states: &IndexSet<World, FixedState>,
    edges: &[(u32, u32)],
    good: impl Fn(&World) -> bool,
) -> Vec<bool> {
    // Counting-sort the edges by destination, so that the edges into state `n` start at `starts[n]`.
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
    wrong: Option<(SearchFailure, usize)>,
) -> SearchResult<World> {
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
    SearchResult { states: states.len(), depth, wrong: wrong.map(|(wrong, _)| wrong), path }
}

impl<World: Clone + Eq> SearchResult<World> {
    /// Returns the number of steps to the problem.
    pub fn steps(&self) -> usize {
        self.path.len().saturating_sub(1)
    }

    /// Formats the counterexample, listing each step followed by the lines of the state that it changed.
    pub fn trace<M: Model<World = World>>(&self, model: &M) -> String {
        let mut text = String::new();
        let mut world = model.initial();
        let mut seen = M::describe(&world);
        for line in &seen {
            let _ = writeln!(text, "      {line}");
        }
        for (number, canonical) in self.path.iter().enumerate().skip(1) {
            // The path consists of canonical states, in which hosts and numbers have been renamed. To keep the names
            // stable, we replay it by looking for the step that leads to an equivalent state.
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

/// Returns a closure that takes a step, a precondition and an effect, and adds the step to `steps` if it is enabled.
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

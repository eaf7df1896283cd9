//! Finds factories that wait for each other while a node starts.

use std::collections::{BTreeMap, BTreeSet};

use outpost_proto::{graph::path, id::ModuleName};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::context::{StartingModule, error::CallError};

/// The waits of factories for modules. A circle of waits would never end. So a call that would close one gets an error,
/// and the start fails.
#[derive(Debug, Default)]
pub(crate) struct StartupWaits {
    pub(crate) node: u32,
    pub(crate) names: Vec<ModuleName>,
    state: Mutex<State>,
    cycle_found: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The number of calls with which a module's factory waits for another module now.
    waits: BTreeMap<(ModuleName, ModuleName), usize>,
    cycle: Option<Vec<ModuleName>>,
}

impl State {
    fn graph(&self) -> Graph {
        let mut graph = Graph::new();
        for (from, to) in self.waits.keys() {
            graph.entry(from.clone()).or_default().insert(to.clone());
        }
        graph
    }
}

impl StartupWaits {
    /// Creates a graph without waits. No other node of the process may have the number `node`.
    pub(crate) fn new(node: u32, names: Vec<ModuleName>) -> Self {
        Self { node, names, ..Self::default() }
    }

    /// Notes that a factory waits for a module, until the guard is dropped.
    pub(crate) fn wait(
        &self,
        starting: Option<StartingModule>,
        module: &ModuleName,
    ) -> Result<Option<Edge<'_>>, CallError> {
        let Some(from) = starting.filter(|starting| starting.node == self.node) else { return Ok(None) };
        let edge = (self.names[from.index as usize].clone(), module.clone());
        let mut state = self.state.lock();
        *state.waits.entry(edge.clone()).or_default() += 1;
        let cycle = path(&state.graph(), &edge.0, &edge.0);
        // The guard takes the lock when it is dropped.
        drop(state);
        let edge = Edge { waits: self, edge };
        let Some(cycle) = cycle else { return Ok(Some(edge)) };
        self.state.lock().cycle = Some(cycle.clone());
        self.cycle_found.notify_one();
        Err(CallError::StartupDeadlock(cycle))
    }

    /// Returns the modules that wait, each with the modules that it waits for.
    pub(crate) fn graph(&self) -> Graph {
        self.state.lock().graph()
    }

    /// Forgets the circle. A module that is tried again may find that the others have started meanwhile.
    pub(crate) fn forget_cycle(&self) {
        self.state.lock().cycle = None;
    }

    /// Returns the circle that was found, if there is one.
    pub(crate) fn found_cycle(&self) -> Option<Vec<ModuleName>> {
        self.state.lock().cycle.clone()
    }

    /// Waits until a circle is found. Cancel safe.
    pub(crate) async fn cycle(&self) -> Vec<ModuleName> {
        loop {
            if let Some(cycle) = self.found_cycle() {
                return cycle;
            }
            self.cycle_found.notified().await;
        }
    }
}

/// The wait of a factory for a module. Ends when dropped.
pub(crate) struct Edge<'a> {
    waits: &'a StartupWaits,
    edge: (ModuleName, ModuleName),
}

impl Drop for Edge<'_> {
    fn drop(&mut self) {
        let mut state = self.waits.state.lock();
        if let Some(count) = state.waits.get_mut(&self.edge) {
            *count -= 1;
            if *count == 0 {
                state.waits.remove(&self.edge);
            }
        }
    }
}

/// A graph of modules. An edge leads from a module to one that it calls, or waits for.
pub(crate) type Graph = BTreeMap<ModuleName, BTreeSet<ModuleName>>;

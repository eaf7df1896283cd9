//! Detects deadlocks between module factories during node startup.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use outpost_proto::{graph::path, id::ModuleName};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::context::{StartingModule, error::CallError};

/// A wait-for graph of module factories.
///
/// A cycle in the graph is a deadlock. A call that would complete a cycle is rejected, which causes startup to fail.
#[derive(Debug, Default)]
pub struct StartupWaits {
    pub node: u32,
    pub names: Vec<ModuleName>,
    state: Mutex<WaitGraphState>,
    cycle_found: Notify,
}

#[derive(Debug, Default)]
struct WaitGraphState {
    /// Number of waiting calls for each `(caller, callee)` pair, where the caller is a running factory.
    waits: IndexMap<(ModuleName, ModuleName), usize>,
    cycle: Option<Vec<ModuleName>>,
}

impl WaitGraphState {
    fn graph(&self) -> DependencyGraph {
        let mut graph = DependencyGraph::new();
        for (from, to) in self.waits.keys() {
            graph.entry(from.clone()).or_default().insert(to.clone());
        }
        graph
    }
}

impl StartupWaits {
    /// Creates an empty graph. `node` must be unique among the nodes in this process.
    pub fn new(node: u32, names: Vec<ModuleName>) -> Self {
        Self { node, names, ..Self::default() }
    }

    /// Records that a factory is waiting for `module` until the returned guard is dropped.
    ///
    /// Returns `None` if the call was not made by one of this node's factories, and an error if the wait would
    /// deadlock.
    pub fn wait(
        &self,
        starting: Option<StartingModule>,
        module: &ModuleName,
    ) -> Result<Option<WaitEdge<'_>>, CallError> {
        let Some(from) = starting.filter(|starting| starting.node == self.node) else { return Ok(None) };
        let edge = (self.names[from.index as usize].clone(), module.clone());
        let mut state = self.state.lock();
        *state.waits.entry(edge.clone()).or_default() += 1;
        // A path from the caller back to itself means that the new edge has closed a cycle.
        let cycle = path(&state.graph(), &edge.0, &edge.0);
        // Release the lock before creating the guard, whose `Drop` impl acquires it.
        drop(state);
        let edge = WaitEdge { waits: self, edge };
        let Some(cycle) = cycle else { return Ok(Some(edge)) };
        self.state.lock().cycle = Some(cycle.clone());
        self.cycle_found.notify_one();
        Err(CallError::StartupDeadlock(cycle))
    }

    /// Returns a snapshot of the graph, mapping each waiting module to the modules it is waiting for.
    pub fn graph(&self) -> DependencyGraph {
        self.state.lock().graph()
    }

    /// Clears the detected cycle before a retry, since the other modules may have started in the meantime.
    pub fn clear_cycle(&self) {
        self.state.lock().cycle = None;
    }

    /// Returns the detected cycle, if any.
    pub fn found_cycle(&self) -> Option<Vec<ModuleName>> {
        self.state.lock().cycle.clone()
    }

    /// Waits until a cycle is detected. This method is cancel safe.
    pub async fn cycle(&self) -> Vec<ModuleName> {
        loop {
            if let Some(cycle) = self.found_cycle() {
                return cycle;
            }
            self.cycle_found.notified().await;
        }
    }
}

/// A guard that removes an edge from the wait-for graph when dropped.
pub struct WaitEdge<'a> {
    waits: &'a StartupWaits,
    edge: (ModuleName, ModuleName),
}

impl Drop for WaitEdge<'_> {
    fn drop(&mut self) {
        let mut state = self.waits.state.lock();
        if let Some(count) = state.waits.get_mut(&self.edge) {
            *count -= 1;
            if *count == 0 {
                state.waits.swap_remove(&self.edge);
            }
        }
    }
}

/// A directed graph that maps each module to the modules it calls or waits for.
pub type DependencyGraph = BTreeMap<ModuleName, BTreeSet<ModuleName>>;

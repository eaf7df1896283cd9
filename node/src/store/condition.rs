//! The node's view of its store's identity and health. This module performs no I/O.

/// The last known status of the store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StoreCondition {
    /// The store ID, or `None` if the node has not connected yet.
    pub(crate) id: Option<String>,
    /// The most recent error, if the store has been unreachable for a while.
    pub(crate) outage: Option<String>,
    /// A counter that is incremented whenever the store is replaced or loses commits, which invalidates all loaded
    /// state.
    pub(crate) era: u64,
    /// Number of times the store has lost confirmed batches.
    pub(crate) losses: u64,
}

impl StoreCondition {
    pub(super) fn set_id(&mut self, id: &str) {
        let previous = self.id.replace(id.to_owned());
        if previous.is_some_and(|known| known != id) {
            self.era += 1;
        }
    }

    pub(super) fn record_loss(&mut self) {
        self.era += 1;
        self.losses += 1;
    }
}

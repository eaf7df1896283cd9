//! The node's view of its store's identity and health. This module performs no I/O.

use serde::{Deserialize, Serialize};

/// Identifies the database that a node is connected to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreIdentity {
    /// Random ID that was generated when the tables were created. All copies of a store have the same ID.
    pub id: String,
    /// Distinguishes the copies of a store. It changes with every restart, failover or restore of the database.
    pub instance: String,
}

/// The last known status of the store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreCondition {
    /// The database that the node last reached, or `None` if it has not connected yet.
    pub identity: Option<StoreIdentity>,
    /// The most recent error, if the store has been unreachable for a while.
    pub outage: Option<String>,
    /// A counter that is incremented whenever the store is replaced or loses a batch from this node, which invalidates
    /// all loaded state.
    pub reset_count: u64,
    /// A counter that is incremented whenever the store may have lost a commit from any node.
    ///
    /// Only the owner of an entity writes to it, so loaded entities remain valid. Outbox entries, however, are deleted
    /// by their receivers, so an entry that was delivered may be back.
    pub revision: u64,
    /// Number of times the store has lost changes that this node acknowledged.
    pub losses: u64,
    /// The cause and remedy if the store is growing or slowing down without limit.
    pub growth: Option<String>,
}

impl StoreCondition {
    pub(crate) fn set_identity(&mut self, identity: &StoreIdentity) {
        let previous = self.identity.replace(identity.clone());
        if previous.is_some_and(|known| known.id != identity.id) {
            self.reset_count += 1;
        }
    }
}

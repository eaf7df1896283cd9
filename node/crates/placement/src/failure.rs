//! What the placement log records about a node that may have failed.

use std::collections::BTreeSet;

use outpost_proto::id::{Incarnation, ModuleName, Timestamp};
use serde::{Deserialize, Serialize};

/// A request to suspect a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accusation {
    pub process: Incarnation,
    /// The node's `refuted_at` when it was accused. A later refutation also covers this accusation.
    pub refuted_at: u64,
    /// What the accuser has observed, such as "it stopped responding".
    pub cause: String,
    /// For how long the accuser has had no contact with the node, in milliseconds.
    pub silence_ms: u64,
}

/// A suspicion that has not been refuted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspicion {
    /// Generation of the suspected process.
    pub generation: u64,
    /// Index of the entry that raised it.
    pub index: u64,
    pub cause: String,
    /// Time at which contact with the node was lost.
    pub since: Timestamp,
}

/// The reassignment of modules from one process, for one cause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    pub from: Incarnation,
    pub cause: String,
    /// Time at which the process was last known to be running.
    pub started_at: Timestamp,
    /// Time at which the last of the modules started serving again, or `None` if some are still pending.
    pub ended_at: Option<Timestamp>,
    /// The names of the modules, without their shards.
    pub modules: BTreeSet<String>,
    pub(crate) pending: BTreeSet<ModuleName>,
}

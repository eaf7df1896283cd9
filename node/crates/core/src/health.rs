//! A node's reports about its own health. Supervision writes them, and gossip carries them to the other nodes.

use serde::{Deserialize, Serialize};

/// The health of a node's lease, as reported by the node itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LeaseHealth {
    Missing,
    /// The node has recently lost its lease several times.
    Unstable,
    /// The lease has ended because the node cannot reach the store.
    NoStore,
    /// The node has given up its lease because it cannot reach the leader.
    Isolated,
    #[default]
    #[serde(other)] // serde requires this variant to be last
    Held,
}

impl LeaseHealth {
    /// Returns `true` if the node has a lease most of the time.
    pub fn is_held(self) -> bool {
        matches!(self, Self::Held | Self::Unstable)
    }
}

/// The health of a module on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ModuleHealth {
    /// Observed symptoms, ordered from most to least severe.
    pub symptoms: Vec<Symptom>,
    /// The types of problem that the module currently has, such as `backlog`.
    pub problems: Vec<String>,
    /// Whether the module is waiting to be restarted.
    pub down: bool,
    /// Whether the module's factory failed or exceeded its timeout the last time it ran.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cannot_start: bool,
    /// The reason why the scheduler should place the module on a different node, if any.
    pub avoid: Option<String>,
    /// The reason why recent calls from this node could not reach the module, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreached: Option<String>,
    /// Whether the module keeps failing and has not been moved to another node.
    pub exhausted: bool,
}

/// A single problem observed with a module on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Symptom {
    /// The kind of problem, used to merge reports from different nodes. If empty, only reports with identical text are
    /// merged.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    pub text: String,
}

impl Symptom {
    /// The symptom kind used when an instance has failed or cannot start.
    pub const FAILED: &str = "failed";
    /// The symptom kind used when a calling node has ejected a host from load balancing.
    pub const EJECTED: &str = "ejected";

    pub fn new(kind: &str, text: String) -> Self {
        Self { kind: kind.to_owned(), text }
    }
}

impl From<String> for Symptom {
    fn from(text: String) -> Self {
        Self::new("", text)
    }
}

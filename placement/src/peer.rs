//! Defines what a node says of itself and of its instances, as far as placement and routing depend on it.

use std::{collections::BTreeMap, sync::Arc};

use outpost_proto::id::{Epoch, ModuleName, NodeId, Timestamp};
use serde::{Deserialize, Serialize};

/// The nodes as one node sees them: the newest process of each name.
pub type Peers<P> = BTreeMap<NodeId, Arc<P>>;

/// A process of a node, as gossip describes it.
pub trait Peer {
    fn generation(&self) -> u64;

    /// Returns whether both are one process, at one address.
    fn is_same_process(&self, other: &Self) -> bool;

    /// Returns whether the failure detector considers the node alive.
    fn is_alive(&self) -> bool;

    fn lifecycle(&self) -> Lifecycle;

    fn label(&self, label: &str) -> Option<&str>;

    /// Returns whether the node reports that it serves a replicated module.
    fn serves(&self, module: &ModuleName) -> bool;
}

/// The stages in the life of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Lifecycle {
    Ready,
    /// The node moves its modules to other nodes.
    Draining,
    /// The node is about to end. Nothing should be sent to it.
    Leaving,
    /// The node has started, and does not serve yet. A stage that only newer versions know is read as this one.
    #[default]
    #[serde(other)] // has to be the last
    Joining,
}

/// An instance of a module, as its node reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceReport {
    pub epoch: Epoch,
    pub state: Stage,
    /// The reason why the instance failed to start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The bytes of state that the instance has received so far.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub bytes: u64,
    /// The calls that keep the instance from being moved, if it is about to be.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inside: Option<CallsInside>,
}

/// The calls inside an instance that is about to be moved.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CallsInside {
    pub calls: u64,
    /// The calls that are in the middle of a response stream.
    pub streams: u64,
    /// The time since which new calls wait at the closed gate; 0 while the gate is open.
    pub closed: Timestamp,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "as serde wants it")]
fn is_zero(bytes: &u64) -> bool {
    *bytes == 0
}

/// The states of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// The instance could serve, and waits for its node to become the owner.
    Ready,
    Serving,
    /// The instance finishes its calls, and admits no new ones.
    Draining,
    /// The module's factory has failed.
    Failed,
    /// The module's factory runs. A state that only newer versions know is read as this one, since nothing is expected of
    /// it.
    #[serde(other)] // has to be the last
    Starting,
}

impl Stage {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Ready => "ready",
            Self::Serving => "serving",
            Self::Draining => "draining",
            Self::Failed => "failed",
        }
    }
}

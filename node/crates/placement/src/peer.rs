//! The parts of a node's gossip state that placement and routing depend on.

use std::{collections::BTreeMap, sync::Arc};

use outpost_proto::id::{Epoch, ModuleName, NodeId, Timestamp};
use serde::{Deserialize, Serialize};

/// A node's view of the cluster, mapping each node name to its most recent process.
pub type Peers<P> = BTreeMap<NodeId, Arc<P>>;

/// A node process, as seen through gossip.
pub trait Peer {
    fn generation(&self) -> u64;

    /// Returns `true` if `self` and `other` refer to the same process at the same address.
    fn is_same_process(&self, other: &Self) -> bool;

    /// Returns `true` if the failure detector considers the node alive.
    fn is_alive(&self) -> bool;

    fn lifecycle(&self) -> Lifecycle;

    fn label(&self, label: &str) -> Option<&str>;

    /// Returns `true` if the node reports that it is serving the given replicated module.
    fn serves(&self, module: &ModuleName) -> bool;
}

/// The lifecycle phase of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Lifecycle {
    Ready,
    /// The node is moving its modules to other nodes.
    Draining,
    /// The node is about to exit and should not be sent any requests.
    Leaving,
    /// The node has started but is not serving yet. Unknown phases from newer versions also deserialize to this
    /// variant.
    #[default]
    #[serde(other)] // must be the last variant
    Joining,
}

/// The status of a module instance, as reported by its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceReport {
    pub epoch: Epoch,
    pub state: InstanceStage,
    /// Error message, if the instance failed to start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Number of state bytes received so far.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub bytes: u64,
    /// In-flight calls that are delaying the instance's move, if it is being moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inside: Option<InFlightCalls>,
}

/// In-flight call counts for an instance that is being moved.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InFlightCalls {
    pub calls: u64,
    /// Number of calls that are streaming a response.
    pub streams: u64,
    /// Time at which the gate closed and new calls started queuing, or 0 if the gate is open.
    pub closed: Timestamp,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "signature required by serde")]
fn is_zero(bytes: &u64) -> bool {
    *bytes == 0
}

/// The lifecycle stage of a module instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum InstanceStage {
    /// The instance is ready to serve and is waiting for its node to become the owner.
    Ready,
    Serving,
    /// The instance is finishing its in-flight calls and is not admitting new ones.
    Draining,
    /// The module's factory failed.
    Failed,
    /// The module's factory is running. Unknown stages from newer versions also deserialize to this variant, since it
    /// does not imply that the instance is ready for anything.
    #[serde(other)] // must be the last variant
    Starting,
}

impl InstanceStage {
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

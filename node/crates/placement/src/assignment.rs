//! Module assignments, which record where each module is placed, and the changes that can be applied to them.

use std::{collections::BTreeSet, fmt};

use outpost_proto::id::{Epoch, Incarnation, NodeId, Timestamp};
use serde::{Deserialize, Serialize};

/// The index of the log entry that last changed an assignment.
///
/// Changes carry the version they were computed from and are applied with compare-and-swap semantics.
pub type AssignmentVersion = u64;

/// The current placement of a module, as recorded in the placement log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// The index of the log entry that last changed this assignment.
    pub version: AssignmentVersion,
    pub epoch: Epoch,
    /// Epoch of the most recent failover.
    ///
    /// Responses from earlier epochs are rejected, because the failed owner's calls were never drained. Responses from
    /// an owner that handed the module over cleanly remain valid no matter how late they arrive.
    pub fence: Epoch,
    pub hosting: Hosting,
    /// Whether an operator placed the module manually, which exempts it from rebalancing.
    pub chosen: bool,
    /// Node that an operator selected for a replicated module. This node becomes the owner once the module is made
    /// exclusive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sole_host: Option<NodeId>,
    /// Most recent state loss, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<LossRecord>,
    /// External address of a module that is moving back into the cluster. Calls are routed to this address until a node
    /// is serving the module.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub returning_from: Option<String>,
    /// Epoch of the most recent move to an external service, or 0 if there was none.
    #[serde(default)]
    pub last_external: Epoch,
    /// Where the last active owner kept the module's state. During a rollout, the next owner may use a different
    /// location.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_location: Option<StateLocation>,
}

/// The location where Outpost holds a module's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StateLocation {
    Memory,
    /// The cluster's durable store.
    Store,
}

/// A record of a module losing some or all of its state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossRecord {
    /// Index of the log entry that reported the loss.
    pub index: u64,
    pub at: Timestamp,
    /// Human-readable description of what was lost.
    pub text: String,
}

/// Describes how and where a module is hosted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hosting {
    /// The module runs on exactly one node at a time.
    Exclusive {
        owner: Incarnation,
        /// The epoch at which the owner's current, uninterrupted ownership began. State from this epoch or later is
        /// safe to reuse.
        since: Epoch,
        /// Whether the owner has reported that it is serving.
        active: bool,
        moving: Option<Move>,
        /// Previous owner during a handover. Cleared once the new owner reports that it is serving.
        from: Option<Box<MoveSource>>,
    },
    /// The module runs on all of these nodes concurrently.
    Replicated { hosts: BTreeSet<NodeId> },
    /// The module runs as a worker pool in which each host accepts a limited number of concurrent calls. Excess calls
    /// are queued on the caller's node, even if the pool has no hosts.
    Pool { hosts: BTreeSet<NodeId> },
    /// The module is served by an external service.
    External {
        /// Address of the service, or `None` if the program does not implement the module and each node reads the
        /// address from its settings.
        address: Option<String>,
        /// Node that an operator selected to host the module when it moves back into the cluster.
        returns_to: Option<NodeId>,
    },
}

impl Hosting {
    /// Returns the name of this hosting kind as it appears in placement documents.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Exclusive { .. } => "exclusive",
            Self::Replicated { .. } => "replicated",
            Self::Pool { .. } => "pool",
            Self::External { .. } => "external",
        }
    }

    /// Creates a [`Hosting::Exclusive`] whose owner has not yet reported that it is serving.
    pub(super) fn assigned(owner: Incarnation, since: Epoch) -> Self {
        Self::Exclusive { owner, since, active: false, moving: None, from: None }
    }
}

/// An in-progress move of a module to another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// Index of the log entry that started the move.
    pub id: u64,
    pub to: Incarnation,
    pub cause: MoveCause,
    /// Time at which the move started.
    pub at: Timestamp,
    /// Name of the operator or node that requested the move.
    pub author: String,
    /// Number of shards to create, if this move is a split. A split always targets the current owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub split: Option<u16>,
}

impl Move {
    /// Returns `true` if an operator requested the move.
    pub fn is_chosen(&self) -> bool {
        self.cause == MoveCause::Operator
    }
}

/// The reason for a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveCause {
    Operator,
    /// The module has to leave its node because of a placement rule, a drain, a shutdown or repeated failures.
    Rules,
    /// The move rebalances load. Such moves are optional, so they never cancel in-flight calls.
    Balance,
}

/// The previous owner of a module that is being handed over.
///
/// The source keeps serving until it releases the module to the new owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveSource {
    pub process: Incarnation,
    /// Epoch at which the source is serving.
    pub epoch: Epoch,
    /// The epoch at which the source's uninterrupted ownership began (see [`Hosting::Exclusive`]).
    pub since: Epoch,
    /// The move that caused the handover.
    pub movement: Move,
    /// Whether an abort was requested. The source honors the request only if it has not released the module yet.
    pub abort_requested: bool,
}

/// A change to a module's assignment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AssignmentChange {
    /// Assigns the first owner, or fails the module over to a new one.
    ///
    /// The proposer must ensure that the previous owner is no longer serving. To restart a module, the owner assigns it
    /// to itself, which starts a new epoch.
    Assign(Incarnation),
    /// Sets the hosts of a replicated module.
    Replicate(BTreeSet<NodeId>),
    /// Sets the hosts of a pool.
    Pool(BTreeSet<NodeId>),
    StartMove {
        to: Incarnation,
        cause: MoveCause,
    },
    AbortMove,
    /// Transfers ownership to the move's target node.
    ///
    /// The target proposes this once it has copied as much state as it can while the source is still serving. It starts
    /// serving after it has received the remaining state and the source has released the module.
    Handover,
    /// Reverts a handover, returning the module to the source.
    ///
    /// The source may propose this only if it has not released the module, and must not release it afterwards. The
    /// target may propose it only if it has not served the module, and must not serve it afterwards.
    TakeBack,
    /// Completes a move. Proposed by the new owner once it is serving.
    Moved {
        /// Size of the transferred state, in bytes.
        bytes: u64,
        /// How long calls were paused, in microseconds.
        waited_us: u64,
    },
    /// Reports that the owner is serving.
    Activated,
    /// Completes a split. Proposed by the owner once it has closed the gate and every new shard has received its state.
    Split,
    /// Routes the module's calls to an external service and stops its instances.
    MoveOut(Option<String>),
    /// Selects the node that will host an external module once the spec allows it to move back into the cluster.
    Recall(NodeId),
    /// Completes an external module's move back into the cluster by routing calls to its hosts again.
    MovedIn,
}

impl AssignmentChange {
    /// Metric label values for each kind of change, indexed by [`AssignmentChange::kind`].
    pub const KINDS: [&str; 10] = [
        "assigned",
        "replicated",
        "move_started",
        "move_aborted",
        "handed_over",
        "move_reverted",
        "moved",
        "activated",
        "split",
        "external",
    ];

    /// Returns the index of this change in [`AssignmentChange::KINDS`].
    pub fn kind(&self) -> usize {
        match self {
            Self::Assign(_) => 0,
            Self::Replicate(_) | Self::Pool(_) => 1,
            Self::StartMove { .. } => 2,
            Self::AbortMove => 3,
            Self::Handover => 4,
            Self::TakeBack => 5,
            Self::Moved { .. } => 6,
            Self::Activated => 7,
            Self::Split => 8,
            Self::MoveOut(_) | Self::Recall(_) | Self::MovedIn => 9,
        }
    }
}

impl Assignment {
    /// Creates the initial assignment of a module that has never been placed.
    pub fn unplaced() -> Self {
        Self {
            version: 0,
            epoch: Epoch::default(),
            fence: Epoch::default(),
            hosting: Hosting::Replicated { hosts: BTreeSet::new() },
            chosen: false,
            lost: None,
            returning_from: None,
            last_external: Epoch::default(),
            sole_host: None,
            state_location: None,
        }
    }

    /// Returns the incarnation that is recorded as serving the module, or `None` if the current owner has not started
    /// serving yet.
    pub(super) fn served(&self) -> Option<&Incarnation> {
        match &self.hosting {
            Hosting::Exclusive { from: Some(from), .. } => Some(&from.process),
            Hosting::Exclusive { owner, active: true, .. } => Some(owner),
            _ => None,
        }
    }

    /// Returns the nodes that are serving the module or are about to.
    ///
    /// During a handover, this returns the source instead of the new owner.
    pub fn hosts(&self) -> Vec<&NodeId> {
        match &self.hosting {
            Hosting::Exclusive { from: Some(from), .. } => vec![&from.process.node],
            Hosting::Exclusive { owner, .. } => vec![&owner.node],
            Hosting::Replicated { hosts } | Hosting::Pool { hosts } => hosts.iter().collect(),
            Hosting::External { .. } => Vec::new(),
        }
    }

    /// Returns the external address that the module's calls are routed to, if one is recorded in the log.
    pub fn address(&self) -> Option<&String> {
        match &self.hosting {
            Hosting::External { address, .. } => address.as_ref(),
            _ => self.returning_from.as_ref(),
        }
    }

    /// Returns the first epoch since which the module has been in the cluster, or `None` if its calls go to an external
    /// service.
    pub fn internal_since(&self) -> Option<Epoch> {
        let is_external = matches!(self.hosting, Hosting::External { .. }) || self.returning_from.is_some();
        if is_external { None } else { Some(self.last_external.next()) }
    }

    /// Returns `true` if an operator selected the module's node or, during a move, the target node.
    pub fn is_chosen(&self) -> bool {
        self.movement().map_or(self.chosen, Move::is_chosen)
    }

    /// Returns `true` if `node` is a host of the module, or the source or target of its current move.
    pub fn names(&self, node: &NodeId) -> bool {
        self.hosts().contains(&node) || self.movement().is_some_and(|moving| moving.to.node == *node)
    }

    /// Returns the source of the move if a handover is in progress.
    pub fn source(&self) -> Option<&MoveSource> {
        match &self.hosting {
            Hosting::Exclusive { from, .. } => from.as_deref(),
            _ => None,
        }
    }

    /// Returns `true` if the owner is serving and no handover is in progress.
    ///
    /// A new move can only start from this state.
    pub fn is_settled(&self) -> bool {
        matches!(self.hosting, Hosting::Exclusive { active: true, from: None, .. })
    }

    /// Returns the current move if it is still being prepared and can be aborted without affecting the module.
    pub fn moving(&self) -> Option<&Move> {
        match &self.hosting {
            Hosting::Exclusive { moving, .. } => moving.as_ref(),
            _ => None,
        }
    }

    /// Returns the current move, whether it is in the preparation or the handover phase.
    pub fn movement(&self) -> Option<&Move> {
        self.moving().or_else(|| self.source().map(|source| &source.movement))
    }
}

impl fmt::Display for AssignmentChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Assign(to) => write!(f, "assign to {to}"),
            Self::Replicate(hosts) => write!(f, "replicate on {hosts:?}"),
            Self::StartMove { to, .. } => write!(f, "start a move to {to}"),
            Self::AbortMove => f.write_str("abort the move"),
            Self::Handover => f.write_str("hand over"),
            Self::TakeBack => f.write_str("take back"),
            Self::Moved { .. } => f.write_str("moved"),
            Self::Activated => f.write_str("activated"),
            Self::Split => f.write_str("split"),
            Self::Pool(hosts) => write!(f, "pool on {hosts:?}"),
            Self::MoveOut(Some(address)) => write!(f, "route calls to {address}"),
            Self::MoveOut(None) => f.write_str("route calls to the configured external address"),
            Self::Recall(node) => write!(f, "return to {node}"),
            Self::MovedIn => f.write_str("route calls to the module's hosts"),
        }
    }
}

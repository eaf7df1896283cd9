//! Defines [`Assignment`]: where the cluster has placed a module, and how that changes.

use std::{collections::BTreeSet, fmt};

use outpost_proto::id::{Epoch, Incarnation, NodeId, Timestamp};
use serde::{Deserialize, Serialize};

/// The index of the log entry that last changed an assignment. A change is compared with it.
pub type Version = u64;

/// The cluster's decision about the place of a module.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// The index of the log entry that last changed this assignment.
    pub version: Version,
    pub epoch: Epoch,
    /// The epoch of the last take-over. Answers of owners from before it no longer count, since nobody waited for their
    /// calls to finish. Answers of owners that handed the module over still count, however late they arrive.
    pub fence: Epoch,
    pub hosting: Hosting,
    /// Whether an operator chose the place. The scheduler then does not move the module for balance.
    pub chosen: bool,
    /// The node that an operator has chosen for a replicated module. It gets the module once that is exclusive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sole_host: Option<NodeId>,
    /// The last loss of the module's state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<Loss>,
    /// The owner whose state a checkpointed module has to find, from a take-over until the new owner serves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken_from: Option<LastOwner>,
    /// The address of an external module that returns to nodes. It gets the calls until a node serves the module.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub returning_from: Option<String>,
    /// The place in which the last owner that served has kept the state. In a rollout, the next one may keep it elsewhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_in: Option<Keeping>,
    /// The last epoch at which an owner began to serve from the store. Checkpoints up to it are out of date for good.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_at: Option<Epoch>,
}

/// A place in which Outpost keeps the state of a module.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Keeping {
    Memory,
    Checkpoints,
    /// The cluster's store.
    Store,
}

/// The owner that had a module's newest state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastOwner {
    pub who: Incarnation,
    /// The epoch since which it had the module. No checkpoint of an earlier owner has this epoch.
    pub since: Epoch,
}

/// A loss of a module's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// The index of the log entry that reports the loss.
    pub index: u64,
    pub at: Timestamp,
    /// The text for people: what was lost, and how old the remaining state is.
    pub text: String,
}

/// The place where a module runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hosting {
    /// A single owner at a time.
    Exclusive {
        owner: Incarnation,
        /// The epoch since which no other node has had the module. The owner may continue with the state that it has had
        /// since then.
        since: Epoch,
        /// Whether the owner has reported that it serves.
        active: bool,
        moving: Option<Move>,
        /// The previous owner, until the new owner has reported that it serves.
        from: Option<Box<Source>>,
    },
    /// All of these nodes at the same time.
    Replicated { hosts: BTreeSet<NodeId> },
    /// These nodes, each for as many calls as it has seats. Other calls wait at their callers, even if there is no host.
    Pool { hosts: BTreeSet<NodeId> },
    /// A service outside the program.
    External {
        /// `None` if the program has no code for the module, and each node has the address in its settings.
        address: Option<String>,
        /// The node that an operator has chosen for the module's return.
        returns_to: Option<NodeId>,
    },
}

impl Hosting {
    /// Returns the name of the kind, as placement documents spell it.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Exclusive { .. } => "exclusive",
            Self::Replicated { .. } => "replicated",
            Self::Pool { .. } => "pool",
            Self::External { .. } => "external",
        }
    }

    /// Returns the hosting by an owner that has yet to report that it serves.
    pub(super) fn assigned(owner: Incarnation, since: Epoch) -> Self {
        Self::Exclusive { owner, since, active: false, moving: None, from: None }
    }
}

/// A move that is under way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The index of the log entry that began the move.
    pub id: u64,
    pub to: Incarnation,
    pub cause: MoveCause,
    /// The time at which the move began. `by` names who asked for it.
    pub at: Timestamp,
    pub by: String,
    /// The number of shards, if this is a split. The target is then the owner itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub split: Option<u16>,
}

impl Move {
    /// Returns whether an operator asked for the move.
    pub fn is_chosen(&self) -> bool {
        self.cause == MoveCause::Operator
    }
}

/// The reason for a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveCause {
    Operator,
    /// The module may not stay: because of a rule, a drain, a stop or its failures.
    Rules,
    /// The move only evens out the load. Nobody has asked for it, so it cuts no call off.
    Balance,
}

/// The previous owner of a module that is being handed over. It serves until it releases the module to the new owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    pub who: Incarnation,
    /// The epoch at which the source serves.
    pub epoch: Epoch,
    /// The epoch since which the source has had the module, as in [`Hosting::Exclusive`].
    pub since: Epoch,
    pub by: Move,
    /// Whether somebody asked to give the move up. The source does so if it has not released the module yet.
    pub unwanted: bool,
}

/// A change of a module's assignment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AssignmentChange {
    /// Assigns a first owner, or takes the module over. The proposer has made sure that the last owner no longer serves.
    /// An owner that restarts the module assigns it to itself, for a new epoch.
    Assign(Incarnation),
    /// Sets the hosts of a replicated module.
    Replicate(BTreeSet<NodeId>),
    /// Sets the hosts of a pool.
    Pool(BTreeSet<NodeId>),
    BeginMove {
        to: Incarnation,
        cause: MoveCause,
    },
    AbortMove,
    /// Makes the target the owner. The target proposes this once its instance has as much of the state as it can get while
    /// the source serves. The target serves as soon as it has the rest of the state, and the source has released the
    /// module.
    Handover,
    /// Gives the module back to the source. The source proposes this if it has not released the module and never will. The
    /// target proposes it if it has never served and never will.
    TakeBack,
    /// Ends a move: the new owner reports that it serves.
    Moved {
        /// The size of the state that moved, in bytes.
        bytes: u64,
        /// The time for which calls had to wait, in microseconds.
        waited_us: u64,
    },
    /// Reports that the owner serves.
    Activated,
    /// Reports that the owner serves from a checkpoint that lacks something. The reason of the change says what.
    ActivatedAfterLoss,
    /// Ends a split: the owner reports that it has closed the gate, and that each new shard has its state.
    Split,
    /// Sends the module's calls to a service outside the program, and ends its instances.
    MoveOut(Option<String>),
    /// Chooses the node that an external module returns to, once the spec lets it return.
    Recall(NodeId),
    /// Ends the return of an external module: its hosts serve, and get its calls again.
    MovedIn,
}

impl AssignmentChange {
    /// The names of the changes in metrics, in the order of [`AssignmentChange::kind`].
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
            Self::BeginMove { .. } => 2,
            Self::AbortMove => 3,
            Self::Handover => 4,
            Self::TakeBack => 5,
            Self::Moved { .. } => 6,
            Self::Activated | Self::ActivatedAfterLoss => 7,
            Self::Split => 8,
            Self::MoveOut(_) | Self::Recall(_) | Self::MovedIn => 9,
        }
    }
}

impl Assignment {
    /// Returns the assignment of a module that nobody has ever hosted.
    pub fn unplaced() -> Self {
        Self {
            version: 0,
            epoch: Epoch::default(),
            fence: Epoch::default(),
            hosting: Hosting::Replicated { hosts: BTreeSet::new() },
            chosen: false,
            lost: None,
            taken_from: None,
            returning_from: None,
            sole_host: None,
            kept_in: None,
            stored_at: None,
        }
    }

    /// Returns the incarnation that served the module last, or `None` if nobody has served since the owner was assigned.
    pub(super) fn served(&self) -> Option<&Incarnation> {
        match &self.hosting {
            Hosting::Exclusive { from: Some(from), .. } => Some(&from.who),
            Hosting::Exclusive { owner, active: true, .. } => Some(owner),
            _ => None,
        }
    }

    /// Returns the owner that has the module's newest state, or had it. `None` if nobody has ever had one.
    pub fn last_owner(&self) -> Option<LastOwner> {
        let Hosting::Exclusive { owner, since, active, from, .. } = &self.hosting else { return None };
        if let Some(from) = from {
            return Some(LastOwner { who: from.who.clone(), since: from.since });
        }
        // After a split, a restart or a move that was given up, the owner has state before it reports that it serves.
        let has_state = *active || *since < self.epoch;
        self.taken_from.clone().or_else(|| has_state.then(|| LastOwner { who: owner.clone(), since: *since }))
    }

    /// Returns the nodes that serve the module, or will. For a module that is being handed over, this is still the source.
    pub fn hosts(&self) -> Vec<&NodeId> {
        match &self.hosting {
            Hosting::Exclusive { from: Some(from), .. } => vec![&from.who.node],
            Hosting::Exclusive { owner, .. } => vec![&owner.node],
            Hosting::Replicated { hosts } | Hosting::Pool { hosts } => hosts.iter().collect(),
            Hosting::External { .. } => Vec::new(),
        }
    }

    /// Returns the address outside the program that the module's calls go to, if the log has one.
    pub fn address(&self) -> Option<&String> {
        match &self.hosting {
            Hosting::External { address, .. } => address.as_ref(),
            _ => self.returning_from.as_ref(),
        }
    }

    /// Returns whether an operator chose the module's place, or the target of its move.
    pub fn is_chosen(&self) -> bool {
        self.movement().map_or(self.chosen, Move::is_chosen)
    }

    /// Returns whether the assignment names a node as a host, or as the source or target of a move.
    pub fn names(&self, node: &NodeId) -> bool {
        self.hosts().contains(&node) || self.movement().is_some_and(|moving| moving.to.node == *node)
    }

    /// Returns the source of a module that is being handed over.
    pub fn source(&self) -> Option<&Source> {
        match &self.hosting {
            Hosting::Exclusive { from, .. } => from.as_deref(),
            _ => None,
        }
    }

    /// Returns whether the owner has reported that it serves, and no other node can serve. Only then may the module move
    /// again.
    pub fn is_settled(&self) -> bool {
        matches!(self.hosting, Hosting::Exclusive { active: true, from: None, .. })
    }

    /// Returns the move that is being prepared. Giving it up changes nothing for the module.
    pub fn moving(&self) -> Option<&Move> {
        match &self.hosting {
            Hosting::Exclusive { moving, .. } => moving.as_ref(),
            _ => None,
        }
    }

    /// Returns the move that is under way, whether it is being prepared or the module is being handed over.
    pub fn movement(&self) -> Option<&Move> {
        self.moving().or_else(|| self.source().map(|source| &source.by))
    }
}

impl fmt::Display for AssignmentChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Assign(to) => write!(f, "assign to {to}"),
            Self::Replicate(hosts) => write!(f, "replicate on {hosts:?}"),
            Self::BeginMove { to, .. } => write!(f, "begin a move to {to}"),
            Self::AbortMove => f.write_str("abort the move"),
            Self::Handover => f.write_str("hand over"),
            Self::TakeBack => f.write_str("take back"),
            Self::Moved { .. } => f.write_str("moved"),
            Self::Activated | Self::ActivatedAfterLoss => f.write_str("activated"),
            Self::Split => f.write_str("split"),
            Self::Pool(hosts) => write!(f, "pool on {hosts:?}"),
            Self::MoveOut(Some(address)) => write!(f, "call {address}"),
            Self::MoveOut(None) => f.write_str("call the address of each node's settings"),
            Self::Recall(node) => write!(f, "return to {node}"),
            Self::MovedIn => f.write_str("call its hosts"),
        }
    }
}

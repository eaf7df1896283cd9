//! Names the types that Raft has here: entries, their results, and members.

use std::fmt;

use openraft::type_config::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, VoteOf};
use outpost_placement::{Outcome, Proposal};
use outpost_proto::id::{NodeId, RaftId};
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(
    /// The types that Raft has here.
    pub(crate) Types:
        D = Request,
        R = ApplyResult,
        NodeId = RaftId,
        Node = Peer,
);

pub(super) type Entry = EntryOf<Types>;
pub(super) type LogId = LogIdOf<Types>;
pub(super) type Snapshot = SnapshotOf<Types, Vec<u8>>;
pub(super) type SnapshotMeta = SnapshotMetaOf<Types>;
pub(super) type Vote = VoteOf<Types>;

/// The content of an entry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Request {
    /// `None` for an entry that only shows that this node can write, and so that all entries before it are decided.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) proposal: Option<Proposal>,
    /// The term that the entry is meant for. In the log of another term, the entry changes nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) term: Option<u64>,
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.proposal {
            Some(proposal) => write!(f, "a proposal by {}", proposal.by),
            None => f.write_str("a proof of the lead"),
        }
    }
}

/// The result of applying an entry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ApplyResult {
    Applied(Outcome),
    /// The entry was meant for another term, whose leader leads no more.
    OtherTerm,
    /// The entry was not a proposal.
    Nothing,
}

/// A member. The log has only its name; gossip has its address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Peer {
    name: String,
}

impl Peer {
    pub(crate) fn new(node: &NodeId) -> Self {
        Self { name: node.as_str().to_owned() }
    }

    pub(crate) fn node(&self) -> Option<NodeId> {
        NodeId::parse(&self.name).ok()
    }
}

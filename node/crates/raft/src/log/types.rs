//! The `openraft` type configuration for the placement log.

use std::fmt;

use openraft::type_config::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, VoteOf};
use outpost_placement::{Proposal, ProposalResult};
use outpost_proto::id::{NodeId, RaftId};
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(
    /// Type configuration for `openraft`.
    pub(crate) RaftTypes:
        D = LogWrite,
        R = ApplyResult,
        NodeId = RaftId,
        Node = RaftMember,
);

pub(super) type RaftLogEntry = EntryOf<RaftTypes>;
pub(super) type LogId = LogIdOf<RaftTypes>;
pub(super) type RaftSnapshot = SnapshotOf<RaftTypes, Vec<u8>>;
pub(super) type SnapshotMeta = SnapshotMetaOf<RaftTypes>;
pub(super) type Vote = VoteOf<RaftTypes>;

/// The application payload of a log entry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LogWrite {
    /// The proposed change, or `None` for a barrier entry. A barrier confirms that the leader can commit and that all
    /// earlier entries have been resolved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proposal: Option<Proposal>,
    /// Term that the entry is bound to, if any. The entry is ignored if it is appended in a different term.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
}

impl fmt::Display for LogWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.proposal {
            Some(proposal) => write!(f, "proposal by {}", proposal.author),
            None => f.write_str("leader barrier"),
        }
    }
}

/// The result of applying an entry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ApplyResult {
    Applied(ProposalResult),
    /// The entry was ignored because it was bound to a different term.
    OtherTerm,
    /// The entry did not contain a proposal.
    Nothing,
}

/// A Raft member. Only the node name is stored in the log, and the address is resolved through gossip.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RaftMember {
    name: String,
}

impl RaftMember {
    pub(crate) fn new(node: &NodeId) -> Self {
        Self { name: node.as_str().to_owned() }
    }

    pub(crate) fn node(&self) -> Option<NodeId> {
        NodeId::parse(&self.name).ok()
    }
}

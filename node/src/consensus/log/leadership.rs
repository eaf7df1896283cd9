//! Describes who leads the log and who votes, as one node knows it.

use std::collections::BTreeMap;

use outpost_proto::{
    cluster::v1 as wire,
    id::{NodeId, RaftId},
};

use super::peers::Peers;
use crate::membership::Members;

/// The role of a node in the consensus.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Role {
    Leader,
    Voter,
    /// The node catches up, to vote soon; or it has just ceased to vote.
    Learner,
    #[default]
    Watcher,
}

/// The leader and the voters, as this node knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Leadership {
    pub(crate) term: u64,
    /// `None` during an election, and when the leader has no majority.
    pub(crate) leader: Option<(RaftId, NodeId)>,
    /// This node leads, a majority has confirmed that lately, and this node has applied all that was decided before its
    /// term.
    pub(crate) is_me: bool,
    pub(crate) role: Role,
    /// The voters, as far as this node knows. While they change, these are the old and the new ones.
    pub(crate) voters: BTreeMap<RaftId, NodeId>,
    /// A change of the voters is under way, and may need this node to end.
    pub(crate) is_in_change: bool,
    /// This node knows this from its own membership, and not from watching another node.
    pub(super) own: bool,
}

impl Leadership {
    /// Returns whether this node leads, and does so in this term.
    pub(super) fn leads_in(&self, term: u64) -> bool {
        self.is_me && self.term == term
    }

    /// Returns the voters that do not run, in the order of their names.
    pub(super) fn missing_voters(&self, members: &Members) -> Vec<&str> {
        let mut missing = Vec::new();
        for (raft_id, node) in &self.voters {
            if !members.get(node).is_some_and(|member| member.alive && member.raft_id == *raft_id) {
                missing.push(node.as_str());
            }
        }
        missing.sort_unstable();
        missing
    }

    /// Names the voters that are missing for a majority, and says what to do. Returns `None` if a majority runs.
    pub(crate) fn missing_majority(&self, members: &Members) -> Option<String> {
        let missing = self.missing_voters(members);
        let all = self.voters.len();
        let lacking = (all / 2 + 1).saturating_sub(all - missing.len());
        (lacking > 0 && all > 0).then(|| {
            format!(
                "the cluster waits for a majority of its voters; missing: {}. Start at least {lacking} of these with its \
                 data directory, or mend the network. To have fewer nodes, stop them while the others run. If their data is \
                 gone for good, see \"A lost majority\" in docs/cluster.md",
                missing.join(", ")
            )
        })
    }

    /// Describes a cluster that has a majority of its voters, and no leader that responds.
    pub(crate) fn pending_election(&self) -> String {
        let state = match &self.leader {
            Some((_, node)) => format!("the last leader, {node}, does not respond"),
            None => "an election is in progress".to_owned(),
        };
        format!("{state}; if this lasts, check for CPU starvation, and the network and disks of the voters")
    }

    pub(crate) fn to_wire(&self, peers: &Peers) -> wire::Leader {
        let voters = self.voters.iter();
        let voters = voters.map(|(raft_id, node)| wire::Voter { node: node.to_string(), raft_id: *raft_id }).collect();
        let (raft_id, node) = match &self.leader {
            Some((raft_id, node)) => (*raft_id, node.to_string()),
            None => (0, String::new()),
        };
        let address = peers.find(raft_id, None).map_or_else(String::new, |(_, member)| member.address.to_string());
        wire::Leader { raft_id, node, address, term: self.term, voters }
    }

    /// Returns the leader and the voters, as another node has reported them.
    pub(crate) fn from_wire(leader: wire::Leader) -> Self {
        let voters =
            leader.voters.iter().filter_map(|voter| Some((voter.raft_id, NodeId::parse(&voter.node).ok()?))).collect();
        let node = NodeId::parse(&leader.node).ok();
        Self { term: leader.term, leader: node.map(|node| (leader.raft_id, node)), voters, ..Self::default() }
    }
}

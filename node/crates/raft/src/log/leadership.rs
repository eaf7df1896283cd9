//! A node's local view of the placement log's leader and voters.

use std::collections::BTreeMap;

use outpost_cluster::Members;
use outpost_proto::{
    cluster::v1 as wire,
    id::{NodeId, RaftId},
};

use super::peers::PeerConnections;

/// The role of a node in the placement log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RaftRole {
    Leader,
    Voter,
    /// The node is catching up before being promoted to voter, or has just been demoted.
    Learner,
    /// The node is not a Raft member and streams the log from another node.
    #[default]
    Watcher,
}

/// This node's view of the current leader and voters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leadership {
    pub term: u64,
    /// The current leader, or `None` if an election is in progress or the leader has lost its quorum.
    pub leader: Option<(RaftId, NodeId)>,
    /// Whether this node is the leader, has recently been confirmed by a quorum, and has applied all entries from
    /// earlier terms.
    pub is_me: bool,
    pub role: RaftRole,
    /// The known voters. During a membership change, this includes both the old and the new voters.
    pub voters: BTreeMap<RaftId, NodeId>,
    /// Whether a membership change is in progress, according to the node that `voters` comes from.
    pub is_changing_voters: bool,
    /// Whether an ongoing membership change may need this node in order to complete.
    pub is_reconfiguring: bool,
    /// Whether this information comes from the local Raft state rather than from a watched node.
    pub(super) own: bool,
}

impl Leadership {
    /// Returns `true` if this node is the leader of `term`.
    pub(super) fn is_leader_in(&self, term: u64) -> bool {
        self.is_me && self.term == term
    }

    /// Returns the names of the voters that are not running, in sorted order.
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

    /// Returns a message that lists the missing voters and explains how to restore quorum, or `None` if a majority of
    /// the voters is running.
    pub fn missing_majority(&self, members: &Members, is_diskless: bool) -> Option<String> {
        let missing = self.missing_voters(members);
        let all = self.voters.len();
        let lacking = (all / 2 + 1).saturating_sub(all - missing.len());
        if lacking == 0 || all == 0 {
            return None;
        }
        let remedy = if is_diskless {
            "unless they return, the nodes that can reach the store will restart and replace the cluster".to_owned()
        } else {
            format!(
                "start at least {lacking} of the missing voters with their original data directories, or restore \
                 network connectivity. If the data is permanently lost, see \"Recovering from quorum loss\" in \
                 docs/cluster.md"
            )
        };
        Some(format!("waiting for a majority of the voters (missing: {}); {remedy}", missing.join(", ")))
    }

    /// Returns a status message for a cluster that has a quorum but no responsive leader.
    pub fn pending_election(&self) -> String {
        let state = match &self.leader {
            Some((_, node)) => format!("the last known leader, {node}, is not responding"),
            None => "an election is in progress".to_owned(),
        };
        format!("{state}; if this persists, check the voters for CPU starvation, network problems and slow disks")
    }

    pub(crate) fn to_wire(&self, peers: &PeerConnections) -> wire::Leader {
        let voters = self.voters.iter();
        let voters = voters.map(|(raft_id, node)| wire::Voter { node: node.to_string(), raft_id: *raft_id }).collect();
        let (raft_id, node) = match &self.leader {
            Some((raft_id, node)) => (*raft_id, node.to_string()),
            None => (0, String::new()),
        };
        let address = peers.find(raft_id, None).map_or_else(String::new, |(_, member)| member.address.to_string());
        wire::Leader { raft_id, node, address, term: self.term, voters, is_changing_voters: self.is_changing_voters }
    }

    /// Converts another node's report into a `Leadership`.
    pub(crate) fn from_wire(leader: wire::Leader) -> Self {
        let voters =
            leader.voters.iter().filter_map(|voter| Some((voter.raft_id, NodeId::parse(&voter.node).ok()?))).collect();
        let node = NodeId::parse(&leader.node).ok();
        Self {
            term: leader.term,
            leader: node.map(|node| (leader.raft_id, node)),
            voters,
            is_changing_voters: leader.is_changing_voters,
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use outpost_security::NodeTls;
    use tokio::sync::watch;

    use super::*;

    #[tokio::test]
    async fn watcher_learns_that_the_reported_voters_are_not_final() {
        let (_, members) = watch::channel(Arc::default());
        let peers = PeerConnections::new(members, Duration::from_secs(1), NodeTls::default());
        let changing = Leadership { is_changing_voters: true, ..Leadership::default() };
        assert_eq!(Leadership::from_wire(changing.to_wire(&peers)), changing);
    }
}

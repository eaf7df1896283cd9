//! Determines when a node that is shutting down can exit without making the placement log unavailable.

use std::{collections::BTreeSet, sync::Arc};

use outpost_cluster::{Lifecycle, Member, Members};
use outpost_placement::State;
use outpost_proto::id::NodeId;
use tokio::sync::watch;

use crate::log::{Log, leadership::Leadership};

/// Tracks whether the remaining voters still depend on this node during its shutdown.
#[derive(Debug)]
pub struct Departure {
    me: NodeId,
    /// Nodes that were eligible to replace this node as a voter at any point since the shutdown started.
    ///
    /// Entries are never removed, because a process pause on either side can make a node appear dead temporarily, and
    /// that must not end the wait early.
    successors: BTreeSet<NodeId>,
}

/// Returns `true` if `member` is eligible to vote now or will be soon.
///
/// This includes nodes that gossip still reports as joining, since those can already be assigned modules.
fn is_potential_successor(member: &Member) -> bool {
    member.persistent && member.is_available()
}

fn can_vote(member: &Member) -> bool {
    is_potential_successor(member) && member.lifecycle == Lifecycle::Ready
}

impl Departure {
    pub fn begin(me: NodeId, members: &Members) -> Self {
        let mut departure = Self { me, successors: BTreeSet::new() };
        departure.record_successors(members);
        departure
    }

    fn record_successors(&mut self, members: &Members) {
        let others = members.iter().filter(|(node, member)| **node != self.me && is_potential_successor(member));
        self.successors.extend(others.map(|(node, _)| node.clone()));
    }

    /// Returns `true` if `node` is a potential successor that is not itself shutting down.
    fn is_staying(&self, node: &NodeId, state: &State, members: &Members) -> bool {
        // Two voters that shut down at the same time may not have learned about each other's shutdown through gossip
        // yet. We also check the log, which puts their `Leave` commands in a definite order.
        self.successors.contains(node)
            && state.incarnation(node).is_some()
            && members.get(node).is_some_and(|member| !member.shutting_down)
    }

    /// Returns `true` if exiting now would leave the remaining nodes without a quorum or without a leader.
    fn is_needed(&self, state: &State, members: &Members, leadership: &Leadership) -> bool {
        let is_voter = leadership.voters.values().any(|voter| *voter == self.me);
        if state.is_diskless() {
            // A diskless voter never returns. Each of the other nodes will either replace it, or needs its vote in order
            // to leave as well.
            let is_running =
                |member: &Arc<Member>| (member.alive || member.is_new) && member.lifecycle != Lifecycle::Leaving;
            let mut others = state.incarnations().filter(|process| process.node != self.me);
            let has_others = others.any(|process| members.get(&process.node).is_some_and(is_running));
            return has_others && (is_voter || leadership.is_reconfiguring);
        }
        // If no node is left that could take over, waiting would only delay the shutdown.
        if !self.successors.iter().any(|successor| self.is_staying(successor, state, members)) {
            return false;
        }
        // Count the voters that will still be able to vote after this node has exited.
        let voters = &leadership.voters;
        let mut remaining = 0;
        for (raft_id, node) in voters {
            // A node whose disk was wiped keeps its name but has a new Raft ID, so it cannot vote as the old member.
            if self.is_staying(node, state, members) && can_vote(&members[node]) && members[node].raft_id == *raft_id {
                remaining += 1;
            }
        }
        let is_leader = leadership.leader.as_ref().is_some_and(|(_, leader)| *leader == self.me);
        leadership.is_reconfiguring || (is_voter && (is_leader || remaining <= voters.len() / 2))
    }

    /// Waits until the other voters form a quorum and this node is no longer the leader.
    ///
    /// Returns immediately if none of the remaining nodes is eligible to vote, or if the log has been lost.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn released(&mut self, log: &Log, mut members: watch::Receiver<Arc<Members>>) {
        let mut states = log.state();
        let mut leadership = log.leadership();
        while log.lost().borrow().is_none() {
            let state = Arc::clone(&states.borrow_and_update());
            let current_members = Arc::clone(&members.borrow_and_update());
            let current = leadership.borrow_and_update().clone();
            self.record_successors(&current_members);
            if !self.is_needed(&state, &current_members, &current) {
                return;
            }
            tokio::select! {
                Ok(()) = states.changed() => {}
                Ok(()) = members.changed() => {}
                Ok(()) = leadership.changed() => {}
                // All senders have been dropped, so there is nothing left to wait for.
                else => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joining_node_is_a_successor_but_draining_node_is_not() {
        let member = |lifecycle| Member {
            alive: true,
            persistent: true,
            lifecycle,
            ..Member::new(1, "127.0.0.1:1".parse().unwrap())
        };
        let members = [Lifecycle::Joining, Lifecycle::Ready, Lifecycle::Draining].map(member);
        assert_eq!(members.each_ref().map(is_potential_successor), [true, true, false]);
        assert_eq!(members.each_ref().map(can_vote), [false, true, false]);
    }
}

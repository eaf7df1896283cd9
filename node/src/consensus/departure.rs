//! Decides whether the log can go on without a node that stops.

use std::{collections::BTreeSet, sync::Arc};

use outpost_placement::State;
use outpost_proto::id::NodeId;
use tokio::sync::watch;

use super::log::{Log, leadership::Leadership};
use crate::membership::{Lifecycle, Member, Members};

/// The stop of this node, as the consensus sees it.
#[derive(Debug)]
pub(crate) struct Departure {
    me: NodeId,
    /// The nodes that could take this node's vote, at any time since the stop began. A pause of either node makes them
    /// seem dead, and must not end the wait.
    heirs: BTreeSet<NodeId>,
}

/// Returns whether a node can vote, or will soon. A node gets modules while gossip still says that it joins.
fn may_inherit(member: &Member) -> bool {
    member.persistent && member.is_available()
}

fn may_vote(member: &Member) -> bool {
    may_inherit(member) && member.lifecycle == Lifecycle::Ready
}

impl Departure {
    pub(crate) fn begin(me: NodeId, members: &Members) -> Self {
        let mut departure = Self { me, heirs: BTreeSet::new() };
        departure.note(members);
        departure
    }

    fn note(&mut self, members: &Members) {
        let others = members.iter().filter(|(node, member)| **node != self.me && may_inherit(member));
        self.heirs.extend(others.map(|(node, _)| node.clone()));
    }

    /// Returns whether a node is an heir that is not stopping too.
    fn stays(&self, node: &NodeId, state: &State, members: &Members) -> bool {
        // Two voters that stop together may not have heard of each other by gossip. The log orders their leaves.
        self.heirs.contains(node)
            && state.incarnation(node).is_some()
            && members.get(node).is_some_and(|member| !member.ends)
    }

    /// Returns whether a node that stays would lose its majority or its leader if this node ended now.
    fn is_needed(&self, state: &State, members: &Members, leadership: &Leadership) -> bool {
        if !self.heirs.iter().any(|heir| self.stays(heir, state, members)) {
            return false;
        }
        let voters = &leadership.voters;
        let mut remaining = 0;
        for (raft_id, node) in voters {
            // A node whose disk was wiped has its old name, but not the vote of its old id.
            if self.stays(node, state, members) && may_vote(&members[node]) && members[node].raft_id == *raft_id {
                remaining += 1;
            }
        }
        let votes = voters.values().any(|voter| *voter == self.me);
        let leads = leadership.leader.as_ref().is_some_and(|(_, leader)| *leader == self.me);
        leadership.is_in_change || (votes && (leads || remaining <= voters.len() / 2))
    }

    /// Waits until the other voters are a majority and this node does not lead. Returns at once if no node stays that could
    /// vote, or if the log is lost.
    ///
    /// # Cancel safety
    /// Dropping the future changes nothing.
    pub(crate) async fn released(&mut self, log: &Log, mut members: watch::Receiver<Arc<Members>>) {
        let mut states = log.state();
        let mut leadership = log.leadership();
        while log.lost().borrow().is_none() {
            let state = Arc::clone(&states.borrow_and_update());
            let there = Arc::clone(&members.borrow_and_update());
            let leads = leadership.borrow_and_update().clone();
            self.note(&there);
            if !self.is_needed(&state, &there, &leads) {
                return;
            }
            tokio::select! {
                Ok(()) = states.changed() => {}
                Ok(()) = members.changed() => {}
                Ok(()) = leadership.changed() => {}
                // All channels end with the node.
                else => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_that_joins_is_an_heir_and_one_that_drains_is_none() {
        let member = |lifecycle| Member {
            alive: true,
            persistent: true,
            lifecycle,
            ..Member::new(1, "127.0.0.1:1".parse().unwrap())
        };
        let members = [Lifecycle::Joining, Lifecycle::Ready, Lifecycle::Draining].map(member);
        assert_eq!(members.each_ref().map(may_inherit), [true, true, false]);
        assert_eq!(members.each_ref().map(may_vote), [false, true, false]);
    }
}

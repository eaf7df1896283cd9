//! Detects permanent loss of the placement log. Once the log is lost, no leader can be elected again and the nodes have
//! to join a different cluster.
//!
//! **A voter only counts as lost if it has come back with a different log.** An unresponsive voter may still return
//! with its data intact. Only the seeds are probed, because those are the nodes that this node would join after a
//! restart.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
};

use futures_util::future::join_all;
use outpost_proto::{
    cluster::v1::HelloResponse,
    id::{NodeId, RaftId},
};
use tokio::time::{Instant, sleep};
use tracing::error;

use super::{
    bootstrap::hello,
    shared::{LogLoss, SharedState},
};

/// Periodically checks whether the log has been lost.
///
/// A loss is only reported after it has been observed for `timing.dead_after`, because this node may simply not have
/// learned about a new leader yet.
pub(crate) async fn run(shared: Arc<SharedState>) {
    let mut since = None;
    loop {
        sleep(shared.timing.probe_interval * 2).await;
        let has_leader = has_leader(&shared);
        let wiped_voters = if has_leader { None } else { probe_voters(&shared).await };
        // Stop advertising a cluster that may be lost, so that no node joins it. Only seeing a leader clears the flag.
        // A missing response does not, because a voter is also unresponsive while it restarts, and would otherwise
        // rediscover the lost cluster.
        if has_leader || wiped_voters.is_some() {
            shared.maybe_lost.store(!has_leader, Ordering::Relaxed);
        }
        since = if wiped_voters.is_some() { Some(since.unwrap_or_else(Instant::now)) } else { None };
        let lost = match (wiped_voters, since) {
            (Some(wiped_voters), Some(since)) if since.elapsed() >= shared.timing.dead_after => {
                Some(describe_loss(&shared, &wiped_voters).await)
            }
            _ => None,
        };
        if *shared.lost.borrow() != lost {
            if let Some(LogLoss { reason, .. }) = &lost {
                error!("{reason}");
            }
            shared.lost.send_replace(lost);
        }
    }
}

fn has_leader(shared: &SharedState) -> bool {
    // Release the leadership lock before reading the members. Holding both could deadlock with a task that acquires
    // them in the opposite order.
    let leadership = shared.leadership.borrow().clone();
    let leader = leadership.leader.as_ref();
    leadership.is_me
        || leader.and_then(|(id, node)| shared.peers.find(*id, Some(node))).is_some_and(|(_, member)| member.alive)
}

async fn probe_voters(shared: &SharedState) -> Option<Vec<NodeId>> {
    let voters = shared.leadership.borrow().voters.clone();
    let requests = shared.seed_addresses().into_iter().map(|seed| hello(shared, seed, None));
    let mut responses: Vec<HelloResponse> = join_all(requests).await.into_iter().filter_map(Result::ok).collect();
    // This node may itself be a voter that has come back with a different log.
    responses.push(HelloResponse { node: shared.node.to_string(), raft_id: shared.me(), ..HelloResponse::default() });
    wiped_voters(&voters, &responses, &shared.cluster.borrow())
}

async fn describe_loss(shared: &SharedState, wiped_voters: &[NodeId]) -> LogLoss {
    let in_log = shared.bound.lock().await.is_some() || shared.raft.is_initialized().await.unwrap_or(true);
    let restart_helps = !(shared.identity.persistent && in_log);
    let process = wiped_voters.iter().map(NodeId::as_str).collect::<Vec<_>>().join(", ");
    let remedy = if restart_helps {
        "restart this node to join the new cluster"
    } else {
        "this node still has part of the old log, so stop it, move its data directory aside, and start it again"
    };
    let reason = format!(
        "the placement log has been lost because a majority of the voters ({process}) restarted without their data; \
             {remedy}"
    );
    LogLoss { reason, restart_helps }
}

/// Returns the voters that have restarted with a different log, but only if their loss makes a quorum impossible.
///
/// Returns `None` if the other voters can still form a majority, or if a response reports a leader that this node has
/// not learned about yet.
fn wiped_voters(voters: &BTreeMap<RaftId, NodeId>, responses: &[HelloResponse], cluster: &str) -> Option<Vec<NodeId>> {
    let responding: BTreeSet<RaftId> = responses.iter().map(|response| response.raft_id).collect();
    // A reported leader is credible if it is a voter that we do not know about, or if it has responded itself.
    for response in responses.iter().filter(|response| response.cluster == cluster) {
        if let Some(leader) = &response.leader
            && leader.raft_id != 0
            && (!voters.contains_key(&leader.raft_id) || responding.contains(&leader.raft_id))
        {
            return None;
        }
    }
    let mut wiped_voters = Vec::new();
    for (raft_id, node) in voters {
        let is_back = responses.iter().any(|response| response.node == node.as_str());
        if is_back && !responding.contains(raft_id) {
            wiped_voters.push(node.clone());
        }
    }
    let lost = !wiped_voters.is_empty() && voters.len() - wiped_voters.len() <= voters.len() / 2;
    lost.then_some(wiped_voters)
}

#[cfg(test)]
mod tests {
    use outpost_proto::cluster::v1::Leader;

    use super::*;

    #[test]
    fn log_is_lost_only_if_most_voters_returned_without_it() {
        let names = ["a", "b", "c"].map(|name| NodeId::parse(name).unwrap());
        let voters = |count: usize| (1..).zip(names.iter().take(count).cloned()).collect::<BTreeMap<_, _>>();
        let response =
            |node: &str, raft_id| HelloResponse { node: node.to_owned(), raft_id, ..HelloResponse::default() };
        let wiped_voters = |count, responses: &[HelloResponse]| {
            super::wiped_voters(&voters(count), responses, "c").map(|wiped_voters| wiped_voters.len())
        };
        assert_eq!(wiped_voters(1, &[]), None, "an unresponsive voter is not lost");
        assert_eq!(wiped_voters(1, &[response("a", 1)]), None, "the voter returned with its log");
        assert_eq!(wiped_voters(1, &[response("x", 9)]), None, "the responding node is not a voter");
        assert_eq!(wiped_voters(1, &[response("a", 9)]), Some(1));
        assert_eq!(wiped_voters(3, &[response("a", 9)]), None, "two of three voters still form a quorum");
        assert_eq!(wiped_voters(3, &[response("a", 9), response("b", 8)]), Some(2));
        let leader = Some(Leader { raft_id: 7, ..Leader::default() });
        let late = HelloResponse { cluster: "c".to_owned(), leader, ..response("d", 4) };
        assert_eq!(wiped_voters(1, &[response("a", 9), late]), None, "the voter set has since changed");
    }
}

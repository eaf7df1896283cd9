//! Finds out whether the cluster's log is gone for good. Then nobody will ever lead again, and the nodes have to join
//! another cluster.
//!
//! **Only a voter that is back with another log counts as gone.** A voter that is silent may come back with everything.
//! Only seeds are asked, since this node would join them if it started anew.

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

/// Checks the log for as long as the node runs. The log counts as lost only after the time that it takes to call a voter
/// dead: until then, this node may only be late to hear of a new leader.
pub(crate) async fn run(shared: Arc<SharedState>) {
    let mut since = None;
    loop {
        sleep(shared.timing.ask * 2).await;
        let is_led = is_led(&shared);
        let gone = if is_led { None } else { look(&shared).await };
        // Nobody should join a cluster that may be gone. Only a leader ends the doubt: a voter is also silent while it starts
        // anew, and would then learn of the lost cluster again.
        if is_led || gone.is_some() {
            shared.doubtful.store(!is_led, Ordering::Relaxed);
        }
        since = if gone.is_some() { Some(since.unwrap_or_else(Instant::now)) } else { None };
        let lost = match (gone, since) {
            (Some(gone), Some(since)) if since.elapsed() >= shared.timing.dead_after => {
                Some(tell(&shared, &gone).await)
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

fn is_led(shared: &SharedState) -> bool {
    // The lock is released before members are read, since two locks at a time could deadlock: see `Operators::watch`.
    let leadership = shared.leadership.borrow().clone();
    let leader = leadership.leader.as_ref();
    leadership.is_me
        || leader.and_then(|(id, node)| shared.peers.find(*id, Some(node))).is_some_and(|(_, member)| member.alive)
}

async fn look(shared: &SharedState) -> Option<Vec<NodeId>> {
    let voters = shared.leadership.borrow().voters.clone();
    let asked = shared.seed_addresses().into_iter().map(|seed| hello(shared, seed, None));
    let mut responses: Vec<HelloResponse> = join_all(asked).await.into_iter().filter_map(Result::ok).collect();
    // This node may itself be a voter that is back with another log.
    responses.push(HelloResponse { node: shared.node.to_string(), raft_id: shared.me(), ..HelloResponse::default() });
    gone(&voters, &responses, &shared.cluster.borrow())
}

async fn tell(shared: &SharedState, gone: &[NodeId]) -> LogLoss {
    let in_log = shared.bound.lock().await.is_some() || shared.raft.is_initialized().await.unwrap_or(true);
    let restart_helps = !(shared.identity.persistent && in_log);
    let who = gone.iter().map(NodeId::as_str).collect::<Vec<_>>().join(", ");
    let remedy = if restart_helps {
        "This node has to start anew, to join the cluster that is there now"
    } else {
        "This node has a part of that log: stop it, move its data directory away, and start it again"
    };
    let reason =
        format!("the placement log of this cluster is lost: most voters are back without it ({who}). {remedy}");
    LogLoss { reason, restart_helps }
}

/// Returns the voters that are back with another log. Returns `None` if the remaining voters can be a majority, or if an
/// answer names a leader that this node has yet to hear of.
fn gone(voters: &BTreeMap<RaftId, NodeId>, responses: &[HelloResponse], cluster: &str) -> Option<Vec<NodeId>> {
    let there: BTreeSet<RaftId> = responses.iter().map(|response| response.raft_id).collect();
    for response in responses.iter().filter(|response| response.cluster == cluster) {
        if let Some(leader) = &response.leader
            && leader.raft_id != 0
            && (!voters.contains_key(&leader.raft_id) || there.contains(&leader.raft_id))
        {
            return None;
        }
    }
    let mut gone = Vec::new();
    for (raft_id, node) in voters {
        let is_back = responses.iter().any(|response| response.node == node.as_str());
        if is_back && !there.contains(raft_id) {
            gone.push(node.clone());
        }
    }
    let lost = !gone.is_empty() && voters.len() - gone.len() <= voters.len() / 2;
    lost.then_some(gone)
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
        let gone =
            |count, responses: &[HelloResponse]| super::gone(&voters(count), responses, "c").map(|gone| gone.len());
        assert_eq!(gone(1, &[]), None, "silence");
        assert_eq!(gone(1, &[response("a", 1)]), None, "it is back with everything");
        assert_eq!(gone(1, &[response("x", 9)]), None, "somebody else");
        assert_eq!(gone(1, &[response("a", 9)]), Some(1));
        assert_eq!(gone(3, &[response("a", 9)]), None, "two of three can go on");
        assert_eq!(gone(3, &[response("a", 9), response("b", 8)]), Some(2));
        let leader = Some(Leader { raft_id: 7, ..Leader::default() });
        let late = HelloResponse { cluster: "c".to_owned(), leader, ..response("d", 4) };
        assert_eq!(gone(1, &[response("a", 9), late]), None, "others vote by now");
    }
}

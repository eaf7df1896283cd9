//! Follows Raft's elections: tells this node's other tasks who leads, and lets a new leader show that it can write.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use openraft::{Instant as _, RaftMetrics, async_runtime::WatchReceiver as _};
use outpost_placement::Command;
use outpost_proto::id::{NodeId, RaftId};
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info};

use super::{
    leadership::{Leadership, Role},
    lease_table::Predecessor,
    shared::SharedState,
    types::{ApplyResult, Peer, Request, Types},
};

/// Publishes the leadership for as long as the log runs.
pub(super) async fn run(shared: Arc<SharedState>) {
    let mut reports = shared.raft.metrics();
    let mut heard = shared.heard.subscribe();
    let mut vote = None;
    let mut voted_at = Instant::now();
    // The term in which this node has shown that it can write.
    let mut proven = None;
    let mut last_leader = None;
    loop {
        let metrics = reports.borrow_and_update().clone();
        if let Err(reason) = &metrics.running_state {
            if !shared.stop.is_cancelled() {
                error!(error = %reason, "the placement log has ended");
                shared.ended.send_replace(Some(reason.to_string()));
            }
            return;
        }
        heard.borrow_and_update();
        if vote.replace(metrics.vote) != Some(metrics.vote) {
            voted_at = Instant::now();
        }
        let seen = observe(&shared, &metrics, voted_at.elapsed(), proven);
        if seen.own {
            shared.own_term.store(seen.term, Ordering::Relaxed);
            shared.heard.send_if_modified(|heard| heard.take().is_some());
        }
        if seen.is_me {
            let predecessor = last_leader.take().map(|node| Predecessor { node, last_contact: shared.contact.last() });
            shared.leases.lock().lead(seen.term, Instant::now(), predecessor);
        } else {
            shared.leases.lock().step_down();
            // The planner may release held nodes now, before their take-overs are decided. So these must be decided
            // before a lease is granted again. The entry that proves the lead anew comes after them.
            if shared.leadership.borrow().is_me {
                proven = None;
            }
        }
        if let Some((_, node)) = seen.leader.as_ref().filter(|(raft_id, _)| *raft_id != shared.me()) {
            last_leader = Some(node.clone());
        }
        let leads = seen.role == Role::Leader && seen.own;
        publish(&shared, seen);
        let term = metrics.current_term;
        if leads && proven != Some(term) {
            if prove(&shared, term).await {
                proven = Some(term);
            } else {
                // Raft refuses entries until a majority has answered. Even a refusal is reported, and would wake this task.
                sleep(shared.timing.heartbeat / 10).await;
            }
            continue;
        }
        tokio::select! {
            changed = reports.changed() => if changed.is_err() && reports.borrow_watched().running_state.is_ok() {
                shared.ended.send_replace(Some("it stopped without a reason".to_owned()));
                return;
            },
            _ = heard.changed() => {}
            () = sleep(shared.timing.heartbeat * 2) => {}
        }
    }
}

fn publish(shared: &SharedState, seen: Leadership) {
    if shared.leadership.borrow().leader != seen.leader {
        let leader = seen.leader.as_ref().map(|(_, node)| node.as_str());
        info!(term = seen.term, leader, role = ?seen.role, "who leads the placement log has changed");
    }
    shared.leadership.send_if_modified(|known| std::mem::replace(known, seen) != *known);
}

/// Returns the leader and the voters, by this node's own membership or by another node's report. `vote_age` is the time
/// since this node's vote has changed.
fn observe(shared: &SharedState, metrics: &RaftMetrics<Types>, vote_age: Duration, proven: Option<u64>) -> Leadership {
    let me = shared.me();
    let term = metrics.current_term;
    let membership = metrics.membership_config.membership();
    let voters: BTreeMap<RaftId, NodeId> =
        membership.voter_ids().filter_map(|raft_id| Some((raft_id, name(shared, metrics, raft_id)?))).collect();
    let votes = membership.voter_ids().any(|raft_id| raft_id == me);
    let leads = metrics.state.is_leader();
    let role = match (leads, votes, membership.get_node(&me).is_some()) {
        (true, true, _) => Role::Leader,
        (_, true, _) => Role::Voter,
        (_, _, true) => Role::Learner,
        (_, _, false) => Role::Watcher,
    };
    let changes = membership.get_joint_config().len() > 1 || metrics.last_applied < *metrics.membership_config.log_id();
    // A leader that gives its own vote away still has to send that entry, and then to transfer the lead.
    let is_in_change = if votes { changes } else { leads };
    // Raft names a leader until another one is elected, however long the silence lasts. But a leader that no majority
    // answers may have been replaced, and a voter that hears nothing may have lost its vote.
    let silence = match metrics.last_quorum_acked {
        Some(at) if leads => at.elapsed(),
        None if leads => vote_age,
        _ => vote_age.min(shared.contact.last().elapsed()),
    };
    let is_backed = (leads && voters.len() == 1) || silence <= shared.timing.election_max * 2;
    if votes
        && is_backed
        && let Some((raft_id, node)) = metrics.current_leader.and_then(|id| Some((id, name(shared, metrics, id)?)))
    {
        let is_me = leads && raft_id == me && proven == Some(term);
        return Leadership { term, leader: Some((raft_id, node)), is_me, role, voters, is_in_change, own: true };
    }
    match &*shared.heard.borrow() {
        Some(heard) => Leadership {
            leader: heard.leader.clone().filter(|(raft_id, _)| *raft_id != me),
            role,
            is_in_change: is_in_change && (leads || heard.voters.contains_key(&me)),
            ..heard.clone()
        },
        None => Leadership { term, leader: None, is_me: false, role, voters, is_in_change, own: false },
    }
}

/// Returns the name of a member, from Raft's membership or else from gossip.
fn name(shared: &SharedState, metrics: &RaftMetrics<Types>, raft_id: RaftId) -> Option<NodeId> {
    let named = metrics.membership_config.membership().get_node(&raft_id).and_then(Peer::node);
    named.or_else(|| shared.peers.find(raft_id, None).map(|(node, _)| node))
}

/// Writes an entry as the leader of a term. Once this entry is applied, so is everything that was proposed before. The
/// first such entry founds the cluster.
async fn prove(shared: &SharedState, term: u64) -> bool {
    let mut request = Request { proposal: None, term: Some(term) };
    if shared.states.borrow().cluster.is_empty() {
        let cluster = shared.cluster.borrow().clone();
        request.proposal = Some(shared.proposal(Command::Found { cluster }));
    }
    let written = timeout(shared.timing.election_max, shared.raft.client_write(request)).await;
    matches!(written, Ok(Ok(written)) if written.data != ApplyResult::OtherTerm)
}

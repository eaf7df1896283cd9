//! Monitors Raft elections, publishes the current leader to the rest of the node, and verifies that a newly elected
//! leader can commit entries.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use openraft::{Instant as _, RaftMetrics, async_runtime::WatchReceiver as _};
use outpost_placement::Command;
use outpost_proto::id::{NodeId, RaftId};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, error, info};

use super::{
    leadership::{Leadership, RaftRole},
    lease_table::PreviousLeader,
    shared::SharedState,
    types::{ApplyResult, LogWrite, RaftMember, RaftTypes},
};

/// Publishes leadership changes until the log stops.
pub(super) async fn run(shared: Arc<SharedState>) {
    let mut reports = shared.raft.metrics();
    let mut reported = shared.reported.subscribe();
    let mut vote = None;
    let mut voted_at = Instant::now();
    // The term in which this node has successfully committed an entry as leader.
    let mut barrier_term = None;
    let mut last_leader = None;
    loop {
        let metrics = reports.borrow_and_update().clone();
        if let Err(reason) = &metrics.running_state {
            // Raft also reports an error after a regular shutdown, which must not be treated as fatal.
            if !shared.stop.is_cancelled() {
                error!(error = %reason, "placement log stopped due to a fatal error");
                shared.ended.send_replace(Some(reason.to_string()));
            }
            return;
        }
        reported.borrow_and_update();
        if vote.replace(metrics.vote) != Some(metrics.vote) {
            voted_at = Instant::now();
        }
        let seen = observe(&shared, &metrics, voted_at.elapsed(), barrier_term);
        if seen.own {
            shared.own_term.store(seen.term, Ordering::Relaxed);
            shared.reported.send_if_modified(|reported| reported.take().is_some());
        }
        if seen.is_me {
            // The table only uses the predecessor on the first call in a term, so it is fine to take the value here.
            let predecessor =
                last_leader.take().map(|node| PreviousLeader { node, last_contact: shared.contact.last() });
            shared.leases.lock().lead(seen.term, Instant::now(), predecessor);
        } else {
            shared.leases.lock().step_down();
            // The planner may now release held nodes even though their failovers are unresolved. If we regain
            // leadership, those failovers must be resolved before we grant any lease. Requiring a new barrier entry
            // guarantees this, because it is ordered after them in the log.
            if shared.leadership.borrow().is_me {
                barrier_term = None;
            }
        }
        if let Some((_, node)) = seen.leader.as_ref().filter(|(raft_id, _)| *raft_id != shared.me()) {
            last_leader = Some(node.clone());
        }
        let is_leader = seen.role == RaftRole::Leader && seen.own;
        publish(&shared, seen);
        let term = metrics.current_term;
        if is_leader && barrier_term != Some(term) {
            if commit_barrier(&shared, term).await {
                barrier_term = Some(term);
            } else {
                // Raft rejects writes until a quorum has responded. Even a rejected write updates the metrics and would
                // wake this task, so sleep to avoid a busy loop.
                sleep(shared.timing.heartbeat / 10).await;
            }
            continue;
        }
        tokio::select! {
            changed = reports.changed() => if changed.is_err() && reports.borrow_watched().running_state.is_ok() {
                shared.ended.send_replace(Some("the Raft task exited unexpectedly".to_owned()));
                return;
            },
            _ = reported.changed() => {}
            // Whether the leader is still considered reachable depends on elapsed time, so re-evaluate periodically.
            () = sleep(shared.timing.heartbeat * 2) => {}
        }
    }
}

fn publish(shared: &SharedState, seen: Leadership) {
    if shared.leadership.borrow().leader != seen.leader {
        let leader = seen.leader.as_ref().map(|(_, node)| node.as_str());
        if seen.leader.as_ref().is_some_and(|(raft_id, _)| *raft_id == shared.me()) {
            info!(term = seen.term, "elected leader");
        } else {
            debug!(term = seen.term, leader, role = ?seen.role, "leader changed");
        }
    }
    shared.leadership.send_if_modified(|known| std::mem::replace(known, seen) != *known);
}

/// Returns the current leader and voters from the local Raft state, falling back to those reported by the node being
/// watched.
///
/// `vote_age` is the time since this node's vote last changed.
fn observe(
    shared: &SharedState,
    metrics: &RaftMetrics<RaftTypes>,
    vote_age: Duration,
    barrier_term: Option<u64>,
) -> Leadership {
    let me = shared.me();
    let term = metrics.current_term;
    let membership = metrics.membership_config.membership();
    let voters: BTreeMap<RaftId, NodeId> =
        membership.voter_ids().filter_map(|raft_id| Some((raft_id, name(shared, metrics, raft_id)?))).collect();
    let is_voter = membership.voter_ids().any(|raft_id| raft_id == me);
    let is_leader = metrics.state.is_leader();
    let role = match (is_leader, is_voter, membership.get_node(&me).is_some()) {
        (true, true, _) => RaftRole::Leader,
        (_, true, _) => RaftRole::Voter,
        (_, _, true) => RaftRole::Learner,
        (_, _, false) => RaftRole::Watcher,
    };
    let is_changing_voters =
        membership.get_joint_config().len() > 1 || metrics.last_applied < *metrics.membership_config.log_id();
    // A leader that demotes itself still has to replicate that entry and then transfer leadership.
    let is_reconfiguring = if is_voter { is_changing_voters } else { is_leader };
    // Raft keeps reporting a leader until a new one is elected, no matter how long it has been out of contact. We apply
    // our own timeout, because a leader that cannot reach a quorum may have been replaced, and a voter that receives no
    // heartbeats may have been demoted.
    let silence = match metrics.last_quorum_acked {
        Some(at) if is_leader => at.elapsed(),
        None if is_leader => vote_age,
        _ => vote_age.min(shared.contact.last().elapsed()),
    };
    let leader_is_live = (is_leader && voters.len() == 1) || silence <= shared.timing.election_max * 2;
    if is_voter
        && leader_is_live
        && let Some((raft_id, node)) = metrics.current_leader.and_then(|id| Some((id, name(shared, metrics, id)?)))
    {
        let is_me = is_leader && raft_id == me && barrier_term == Some(term);
        return Leadership {
            term,
            leader: Some((raft_id, node)),
            is_me,
            role,
            voters,
            is_changing_voters,
            is_reconfiguring,
            own: true,
        };
    }
    match &*shared.reported.borrow() {
        Some(reported) => Leadership {
            // Only the local Raft state can tell us that we are the leader, so ignore a report that names this node.
            leader: reported.leader.clone().filter(|(raft_id, _)| *raft_id != me),
            role,
            is_reconfiguring: is_reconfiguring && (is_leader || reported.voters.contains_key(&me)),
            ..reported.clone()
        },
        None => Leadership {
            term,
            leader: None,
            is_me: false,
            role,
            voters,
            is_changing_voters,
            is_reconfiguring,
            own: false,
        },
    }
}

/// Looks up a member's node name in the Raft membership, falling back to gossip.
fn name(shared: &SharedState, metrics: &RaftMetrics<RaftTypes>, raft_id: RaftId) -> Option<NodeId> {
    let named = metrics.membership_config.membership().get_node(&raft_id).and_then(RaftMember::node);
    named.or_else(|| shared.peers.find(raft_id, None).map(|(node, _)| node))
}

/// Commits a barrier entry as the leader of `term`, and returns `true` on success.
///
/// Once the barrier is applied, all earlier proposals have been resolved. The first barrier in a new log also creates
/// the cluster.
async fn commit_barrier(shared: &SharedState, term: u64) -> bool {
    let mut request = LogWrite { proposal: None, term: Some(term) };
    if shared.states.borrow().cluster.is_empty() {
        let cluster = shared.cluster.borrow().clone();
        request.proposal = Some(shared.proposal(Command::CreateCluster { cluster }));
    }
    let written = timeout(shared.timing.election_max, shared.raft.client_write(request)).await;
    matches!(written, Ok(Ok(written)) if written.data != ApplyResult::OtherTerm)
}

//! Replicates the placement log to a non-voting node by streaming changes from a voter.

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::StreamExt as _;
use outpost_core::{BoxError, util::Backoff};
use outpost_placement::{PackedState, Proposal, State};
use outpost_proto::{
    cluster::v1::{WatchRequest, WatchResponse, watch_response::Change},
    id::NodeId,
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tonic::Status;
use tracing::debug;

use super::{leadership::Leadership, machine, peers::response_within, shared::SharedState};

/// Maximum number of changes applied in one batch. Each batch clones the state once.
const MAX_BATCH: usize = 64;

/// Streams the log from another node whenever this node is not receiving it through Raft.
pub(crate) async fn run(shared: Arc<SharedState>) {
    let mut leadership = shared.leadership.subscribe();
    let mut cluster = shared.cluster.subscribe();
    let mut leader_index = shared.leader_index.subscribe();
    let backoff = Backoff::new(shared.timing.heartbeat / 3, shared.timing.probe_interval * 3 / 2);
    let mut failures = 1_u32;
    let mut behind = false;
    loop {
        // These waits cannot fail because `shared` owns both senders.
        let _ = cluster.wait_for(|cluster| !cluster.is_empty()).await;
        let _ = leadership.wait_for(|leadership| !leadership.own).await;
        if let Some((node, address)) = choose_source(&shared, behind) {
            let watching = watch(&shared, node.as_ref(), address);
            let mut own = leadership.clone();
            tokio::select! {
                progress = watching => if progress { failures = 1 },
                _ = own.wait_for(|leadership| leadership.own) => {
                    debug!("receiving the placement log through Raft; no longer watching");
                    continue;
                }
            }
        }
        behind = tokio::select! {
            () = sleep(backoff.jittered(failures)) => false,
            () = falls_behind(&shared, &mut leader_index) => true,
        };
        failures = if behind { 1 } else { failures.saturating_add(1) };
    }
}

/// Waits until the leader reports an index that this node has not applied yet.
///
/// This is used to cut the reconnect backoff short, because a lease cannot be used until that index has been applied.
async fn falls_behind(shared: &SharedState, leader_index: &mut watch::Receiver<u64>) {
    while leader_index.changed().await.is_ok() {
        if *leader_index.borrow_and_update() > shared.states.borrow().index {
            return;
        }
    }
    std::future::pending().await
}

/// Chooses a node to watch.
///
/// Voters other than the leader are preferred, to keep load off the leader. If this node is `behind`, it watches the
/// leader instead, which has just responded and is known to be up to date.
fn choose_source(shared: &SharedState, behind: bool) -> Option<(Option<NodeId>, SocketAddr)> {
    let Leadership { voters, leader, .. } = shared.leadership.borrow().clone();
    let leader = leader.map(|(raft_id, _)| raft_id);
    let mut known: Vec<(bool, u32, NodeId, SocketAddr)> = voters
        .iter()
        .filter(|(raft_id, _)| **raft_id != shared.me())
        .filter_map(|(raft_id, node)| Some((*raft_id, shared.peers.find(*raft_id, Some(node))?)))
        .filter(|(_, (_, member))| member.alive)
        .map(|(raft_id, (node, member))| (Some(raft_id) == leader, rand::random(), node, member.address))
        .collect();
    if behind && let Some((_, _, node, address)) = known.iter().find(|(is_leader, ..)| *is_leader) {
        return Some((Some(node.clone()), *address));
    }
    // Our list of voters may be stale, so occasionally consider all live nodes.
    if known.is_empty() || rand::random_ratio(1, 4) {
        let members = shared.peers.members();
        let others = members.iter().filter(|(node, member)| member.alive && **node != shared.node);
        known.extend(others.map(|(node, member)| (false, rand::random(), node.clone(), member.address)));
    }
    // The tuples sort non-leaders first, in random order.
    known.sort();
    if let Some((_, _, node, address)) = known.into_iter().next() {
        return Some((Some(node), address));
    }
    // Gossip does not know of any live node yet, so fall back to a random seed.
    let seeds = shared.seed_addresses();
    (!seeds.is_empty()).then(|| (None, seeds[rand::random_range(0..seeds.len())]))
}

/// Streams changes from a single node until the stream ends. Returns `true` if the local state advanced.
async fn watch(shared: &SharedState, node: Option<&NodeId>, address: SocketAddr) -> bool {
    // The server sends a keepalive every `probe_interval`, so this allows for a few missed ones.
    let silence = shared.timing.probe_interval * 3 + Duration::from_millis(500);
    let after = shared.states.borrow().index;
    let request = WatchRequest { cluster: shared.cluster.borrow().clone(), after };
    let mut client = shared.peers.placement(address, node);
    let mut changes = match response_within(silence, client.watch(request)).await {
        Ok(changes) => changes.ready_chunks(MAX_BATCH),
        Err(status) => {
            debug!(peer_node_id = node.map(NodeId::as_str), error = status.message(), "failed to open watch stream");
            return false;
        }
    };
    let mut progress = false;
    loop {
        let ready = match timeout(silence, changes.next()).await {
            Ok(Some(ready)) => ready,
            Ok(None) => return progress,
            Err(_) => {
                debug!(peer_node_id = node.map(NodeId::as_str), "watch stream timed out");
                return progress;
            }
        };
        let mut state = Arc::clone(&shared.states.borrow());
        let known = state.index;
        let applied = apply_changes(shared, &mut state, ready);
        progress |= state.index > known;
        // Publish even after an error, because the changes that preceded it are valid.
        machine::publish(&shared.states, &state);
        if let Err(error) = applied {
            debug!(peer_node_id = node.map(NodeId::as_str), %error, "watch stream failed");
            return progress;
        }
    }
}

/// Applies changes in order, stopping at the first error.
fn apply_changes(
    shared: &SharedState,
    state: &mut Arc<State>,
    responses: Vec<Result<WatchResponse, Status>>,
) -> Result<(), BoxError> {
    for response in responses {
        apply_change(shared, state, response?.change)?;
    }
    Ok(())
}

/// Applies a single change to `state`. If this fails, the caller must reopen the watch stream.
fn apply_change(shared: &SharedState, state: &mut Arc<State>, change: Option<Change>) -> Result<(), BoxError> {
    match change {
        Some(Change::State(packed)) => {
            let packed: PackedState = serde_json::from_slice(&packed)?;
            let whole = packed.unpack().ok_or("received placement state refers to an unknown node")?;
            if whole.index > state.index {
                *state = Arc::new(whole);
            }
        }
        Some(Change::Entry(entry)) if entry.index > state.index + 1 => {
            return Err("watch stream skipped one or more log entries".into());
        }
        Some(Change::Entry(entry)) if entry.index == state.index + 1 => {
            let state = Arc::make_mut(state);
            if !entry.proposal.is_empty() {
                let mut proposal: Proposal = serde_json::from_slice(&entry.proposal)?;
                if !entry.same_program_as.is_empty() {
                    proposal = state
                        .complete(proposal, &entry.same_program_as)
                        .ok_or("received log entry refers to an unknown node")?;
                }
                // The outcome only matters to the proposer. A rejected proposal is rejected identically on every node.
                drop(state.apply(entry.index, &proposal));
            }
            state.index = entry.index;
        }
        Some(Change::Leader(leader)) => record_leadership(shared, Leadership::from_wire(leader)),
        // The entry has already been applied, or this kind of change was added in a newer version.
        Some(Change::Entry(_)) | None => {}
    }
    Ok(())
}

/// Records the leadership reported by a watched node, unless a more recent term is already known.
///
/// Reports that name no leader are ignored. The reporting node may simply be partitioned and incrementing its term with
/// each failed election.
fn record_leadership(shared: &SharedState, reported: Leadership) {
    let known = shared.reported.borrow().as_ref().map_or(0, |known| known.term);
    if reported.leader.is_some() && reported.term >= known.max(shared.own_term.load(Ordering::Relaxed)) {
        shared.reported.send_if_modified(|known| known.replace(reported) != *known);
    }
}

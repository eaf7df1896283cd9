//! Follows the placement log on a node that does not vote: the node watches one that does.

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::StreamExt as _;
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
use tracing::{debug, info};

use super::{leadership::Leadership, machine, peers::response_within, shared::SharedState};
use crate::{BoxError, util::Backoff};

/// The most changes that are applied to one copy of the state.
const AT_ONCE: usize = 64;

/// Watches another node whenever this one can't know the state by itself.
pub(crate) async fn run(shared: Arc<SharedState>) {
    let mut leadership = shared.leadership.subscribe();
    let mut cluster = shared.cluster.subscribe();
    let mut decided = shared.decided.subscribe();
    let backoff = Backoff::new(shared.timing.heartbeat / 3, shared.timing.ask * 3 / 2);
    let mut failures = 1_u32;
    let mut behind = false;
    loop {
        // `shared` keeps both channels open.
        let _ = cluster.wait_for(|cluster| !cluster.is_empty()).await;
        let _ = leadership.wait_for(|leadership| !leadership.own).await;
        if let Some((node, address)) = someone(&shared, behind) {
            let watching = watch(&shared, node.as_ref(), address);
            let mut own = leadership.clone();
            tokio::select! {
                progress = watching => if progress { failures = 1 },
                _ = own.wait_for(|leadership| leadership.own) => {
                    info!("this node is a member of the placement log now");
                    continue;
                }
            }
        }
        behind = tokio::select! {
            () = sleep(backoff.jittered(failures)) => false,
            () = falls_behind(&shared, &mut decided) => true,
        };
        failures = if behind { 1 } else { failures.saturating_add(1) };
    }
}

/// Waits until the leader reports that more was decided than this node knows. A lease counts only once this node knows
/// that, so it can't wait for a pause to end.
async fn falls_behind(shared: &SharedState, decided: &mut watch::Receiver<u64>) {
    while decided.changed().await.is_ok() {
        if *decided.borrow_and_update() > shared.states.borrow().index {
            return;
        }
    }
    std::future::pending().await
}

/// Returns a node to watch: a voter if one is known, and preferably not the leader, which has enough to do. A node that is
/// `behind` watches the leader, which has just answered and knows everything.
fn someone(shared: &SharedState, behind: bool) -> Option<(Option<NodeId>, SocketAddr)> {
    let Leadership { voters, leader, .. } = shared.leadership.borrow().clone();
    let leader = leader.map(|(raft_id, _)| raft_id);
    let mut known: Vec<(bool, u32, NodeId, SocketAddr)> = voters
        .iter()
        .filter(|(raft_id, _)| **raft_id != shared.me())
        .filter_map(|(raft_id, node)| Some((*raft_id, shared.peers.find(*raft_id, Some(node))?)))
        .filter(|(_, (_, member))| member.alive)
        .map(|(raft_id, (node, member))| (Some(raft_id) == leader, rand::random(), node, member.address))
        .collect();
    if behind && let Some((_, _, node, address)) = known.iter().find(|(leads, ..)| *leads) {
        return Some((Some(node.clone()), *address));
    }
    // The known voters may be out of date.
    if known.is_empty() || rand::random_ratio(1, 4) {
        let members = shared.peers.members();
        let others = members.iter().filter(|(node, member)| member.alive && **node != shared.node);
        known.extend(others.map(|(node, member)| (false, rand::random(), node.clone(), member.address)));
    }
    known.sort();
    if let Some((_, _, node, address)) = known.into_iter().next() {
        return Some((Some(node), address));
    }
    let seeds = shared.seed_addresses();
    (!seeds.is_empty()).then(|| (None, seeds[rand::random_range(0..seeds.len())]))
}

/// Watches one node until the stream ends. Returns whether the node sent any change.
async fn watch(shared: &SharedState, node: Option<&NodeId>, address: SocketAddr) -> bool {
    let silence = shared.timing.ask * 3 + Duration::from_millis(500);
    let after = shared.states.borrow().index;
    let request = WatchRequest { cluster: shared.cluster.borrow().clone(), after };
    let mut client = shared.peers.placement(address, node);
    let mut changes = match response_within(silence, client.watch(request)).await {
        Ok(changes) => changes.ready_chunks(AT_ONCE),
        Err(status) => {
            debug!(peer_node_id = node.map(NodeId::as_str), error = status.message(), "can't watch a node");
            return false;
        }
    };
    let mut progress = false;
    loop {
        let ready = match timeout(silence, changes.next()).await {
            Ok(Some(ready)) => ready,
            Ok(None) => return progress,
            Err(_) => {
                debug!(peer_node_id = node.map(NodeId::as_str), "the node watched is silent");
                return progress;
            }
        };
        let mut state = Arc::clone(&shared.states.borrow());
        let known = state.index;
        let learned = learn_all(shared, &mut state, ready);
        progress |= state.index > known;
        machine::publish(&shared.states, &state);
        if let Err(error) = learned {
            debug!(peer_node_id = node.map(NodeId::as_str), %error, "lost the node watched");
            return progress;
        }
    }
}

/// Applies changes in order, up to the first error.
fn learn_all(
    shared: &SharedState,
    state: &mut Arc<State>,
    responses: Vec<Result<WatchResponse, Status>>,
) -> Result<(), BoxError> {
    for response in responses {
        learn(shared, state, response?.change)?;
    }
    Ok(())
}

/// Applies a change to a state. After an error, the node has to ask again.
fn learn(shared: &SharedState, state: &mut Arc<State>, change: Option<Change>) -> Result<(), BoxError> {
    match change {
        Some(Change::State(packed)) => {
            let packed: PackedState = serde_json::from_slice(&packed)?;
            let whole = packed.unpack().ok_or("the state refers to a node that it lacks")?;
            if whole.index > state.index {
                *state = Arc::new(whole);
            }
        }
        Some(Change::Entry(entry)) if entry.index > state.index + 1 => return Err("entries are missing".into()),
        Some(Change::Entry(entry)) if entry.index == state.index + 1 => {
            let state = Arc::make_mut(state);
            if !entry.proposal.is_empty() {
                let mut proposal: Proposal = serde_json::from_slice(&entry.proposal)?;
                if !entry.same_program_as.is_empty() {
                    proposal =
                        state.complete(proposal, &entry.same_program_as).ok_or("the entry names an unknown node")?;
                }
                drop(state.apply(entry.index, &proposal));
            }
            state.index = entry.index;
        }
        Some(Change::Leader(leader)) => hear(shared, Leadership::from_wire(leader)),
        // The entry is known from elsewhere, or the change is of a later version.
        Some(Change::Entry(_)) | None => {}
    }
    Ok(())
}

/// Notes who leads. A report of a node that lags behind does not replace a newer one. A node that knows no leader may only
/// be cut off, and counts terms in which nobody led.
fn hear(shared: &SharedState, heard: Leadership) {
    let known = shared.heard.borrow().as_ref().map_or(0, |known| known.term);
    if heard.leader.is_some() && heard.term >= known.max(shared.own_term.load(Ordering::Relaxed)) {
        shared.heard.send_if_modified(|known| known.replace(heard) != *known);
    }
}

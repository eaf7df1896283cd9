//! Subscribes to broadcasts from every other node in the cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use outpost_call::link::Links;
use outpost_module::{
    broadcast::{
        follower,
        hub::{BroadcastHub, ConnectAttempt},
    },
    supervision::{Problem, Supervisor},
};
use outpost_placement::State;
use outpost_proto::{
    id::{ModuleName, NodeId},
    shard::abbreviate,
};
use outpost_server::ClusterHandle;
use tokio::time::sleep;
use tokio_util::task::JoinMap;

/// Delay before reconnecting to a peer.
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// Amount by which each peer increases the keepalive interval of new streams. Every node follows every other, so at a
/// fixed interval, pings would dominate the CPU time and the traffic of a large cluster.
const KEEPALIVE_INTERVAL_PER_PEER: Duration = Duration::from_millis(200);
const MAX_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between gaps while a peer's broadcasts cannot arrive.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Number of such gaps after which that is a problem. A peer that has crashed is normally evicted before then.
const POLLS_UNTIL_PROBLEM: u32 = 4;

/// Exchanges broadcast messages and gap notifications with other nodes. Never returns.
pub(super) async fn run(hub: Arc<BroadcastHub>, view: ClusterHandle, links: Arc<Links>, modules: Vec<Arc<Supervisor>>) {
    tokio::join!(
        hub.announce_invalidations(),
        hub.repeat_gaps_after_crashes(),
        follow_all(Arc::clone(&hub), view.clone(), links),
        poll_while_cut_off(&hub, &view, &modules)
    );
}

/// Makes subscribers read their state again periodically while a peer that hosts modules is unreachable. Never returns.
async fn poll_while_cut_off(hub: &BroadcastHub, view: &ClusterHandle, modules: &[Arc<Supervisor>]) {
    hub.wanted.cancelled().await;
    let mut polls: BTreeMap<NodeId, u32> = BTreeMap::new();
    loop {
        sleep(POLL_INTERVAL).await;
        let state = Arc::clone(&view.log.state().borrow());
        let mut cut_off = BTreeMap::new();
        for node in state.nodes.keys() {
            if *node != view.me && !hub.is_following(node) && hosts_modules(view, node) {
                cut_off.insert(node.clone(), polls.get(node).map_or(1, |polls| polls + 1));
            }
        }
        polls = cut_off;
        if !polls.is_empty() {
            hub.notify_gap();
        }

        let members = view.members.borrow();
        let is_alive = |node| members.get(node).is_some_and(|member| member.alive);
        let lasting = polls.iter().filter(|(node, polls)| **polls >= POLLS_UNTIL_PROBLEM && is_alive(*node));
        let nodes = abbreviate(lasting.map(|(node, _)| node.as_str()));
        let text = format!(
            "cannot receive broadcasts from {nodes}, so live pages and watchers are up to {POLL_INTERVAL:?} late; check the \
             network between these nodes"
        );
        for module in modules {
            if nodes.is_empty() {
                module.resolve_problem(Problem::Broadcasts, &ModuleName::node());
            } else {
                module.report_problem(Problem::Broadcasts, &ModuleName::node(), &text);
            }
        }
    }
}

/// Runs a task for each peer in the cluster to receive its broadcasts. Never returns.
///
/// Peers are taken from the placement log, because a node is always registered there before its modules can send
/// broadcasts.
async fn follow_all(hub: Arc<BroadcastHub>, view: ClusterHandle, links: Arc<Links>) {
    // Keeps the first subscriber waiting until every follower below has an attempt of its own.
    let mut spawning = Some(hub.begin_attempt());
    // The number of streams grows with the square of the cluster size, so a node without subscribers opens none.
    hub.wanted.cancelled().await;
    let mut states = view.log.state();
    let mut followers = JoinMap::new();
    let mut followed = BTreeSet::new();
    let mut known_loss = last_loss(&states.borrow());
    loop {
        let state = Arc::clone(&states.borrow_and_update());
        let others = state.nodes.iter().filter(|(node, record)| **node != view.me && !record.left);
        let others: BTreeSet<NodeId> = others.map(|(node, _)| node.clone()).collect();
        let keepalive_interval = MAX_KEEPALIVE_INTERVAL.min(KEEPALIVE_INTERVAL_PER_PEER * others.len() as u32);
        for node in others.difference(&followed) {
            let links = links.with_slow_keepalive(keepalive_interval);
            let attempt = hub.begin_attempt();
            followers.spawn(node.clone(), follow(Arc::clone(&hub), view.clone(), links, node.clone(), attempt));
        }
        drop(spawning.take());
        for node in followed.difference(&others) {
            followers.abort(node);
            // The peer's last calls may have broadcast messages after its stream was closed.
            hub.notify_gap();
        }
        followed = others;
        // A module can lose state while its node stays connected, for example when the node's lease expires.
        let loss = last_loss(&state);
        if loss > known_loss {
            known_loss = loss;
            hub.notify_gap();
        }
        tokio::select! {
            Ok(()) = states.changed() => {}
            // Followers never return, so this branch only reaps the tasks that were aborted above.
            Some(_) = followers.join_next() => {}
            else => return,
        }
    }
}

/// Returns the index of the most recent log entry that recorded a state loss, or a failover that may have lost commits.
fn last_loss(state: &State) -> u64 {
    let losses = state.assignments.values().filter_map(|assignment| Some(assignment.lost.as_ref()?.index));
    losses.fold(state.store.changed_at, u64::max)
}

/// Receives broadcasts from a single peer, reconnecting whenever the stream ends. Never returns.
async fn follow(hub: Arc<BroadcastHub>, view: ClusterHandle, links: Links, node: NodeId, attempt: ConnectAttempt) {
    let mut first_attempt = Some(attempt);
    let mut may_send = hosts_modules(&view, &node);
    loop {
        let members = view.log.related(Arc::clone(&view.members.borrow()));
        let address = members.get(&node).map(|member| member.address);
        if let Some(address) = address
            && let Err(status) = follower::follow(&hub, links.to(&node, address), first_attempt.take()).await
        {
            tracing::debug!(peer_node_id = %node, error = status.message(), "failed to subscribe to peer's broadcasts");
        }
        // Don't keep subscribers waiting for a peer whose address is unknown.
        first_attempt = None;
        // An unreachable peer can keep broadcasting until it loses its modules, and it may never reconnect to report
        // what we missed. Report the gap ourselves at that point.
        if std::mem::replace(&mut may_send, hosts_modules(&view, &node)) && !may_send {
            hub.notify_gap();
        }
        sleep(RETRY_AFTER).await;
    }
}

fn hosts_modules(view: &ClusterHandle, node: &NodeId) -> bool {
    view.log.state().borrow().assignments.values().any(|assignment| assignment.hosts().contains(&node))
}

//! Follows the live topics of each other node of the cluster.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use outpost_placement::State;
use outpost_proto::id::NodeId;
use tokio::time::sleep;
use tokio_util::task::JoinMap;

use crate::{
    broadcast::{follower, hub::Hub},
    link::Links,
    server::View,
};

/// The pause before a node is asked again.
const RETRY_AFTER: Duration = Duration::from_millis(250);

/// Exchanges messages and gaps with the other nodes. Never returns.
pub(super) async fn run(hub: Arc<Hub>, view: View, links: Arc<Links>) {
    tokio::join!(hub.announce_invalidations(), follow_all(Arc::clone(&hub), view, links));
}

/// Keeps a follower for each node that has not left. The log names a node before it can host a sender. Never returns.
async fn follow_all(hub: Arc<Hub>, view: View, links: Arc<Links>) {
    hub.used.cancelled().await;
    let mut states = view.log.state();
    let mut followers = JoinMap::new();
    let mut followed = BTreeSet::new();
    let mut known_loss = last_loss(&states.borrow());
    loop {
        let state = Arc::clone(&states.borrow_and_update());
        let others = state.nodes.iter().filter(|(node, record)| **node != view.me && !record.left);
        let others: BTreeSet<NodeId> = others.map(|(node, _)| node.clone()).collect();
        for node in others.difference(&followed) {
            followers.spawn(node.clone(), follow(Arc::clone(&hub), view.clone(), Arc::clone(&links), node.clone()));
        }
        for node in followed.difference(&others) {
            followers.abort(node);
            // Its last calls may have ended after its stream.
            hub.tell_gap();
        }
        followed = others;
        // A module can lose its state while its node stays connected, for example when that node's lease runs out.
        let loss = last_loss(&state);
        if loss > known_loss {
            known_loss = loss;
            hub.tell_gap();
        }
        tokio::select! {
            Ok(()) = states.changed() => {}
            Some(_) = followers.join_next() => {}
            else => return,
        }
    }
}

/// Returns the index of the latest log entry that reports a loss of state.
fn last_loss(state: &State) -> Option<u64> {
    state.assignments.values().filter_map(|assignment| Some(assignment.lost.as_ref()?.index)).max()
}

/// Follows one node, again and again. Never returns.
async fn follow(hub: Arc<Hub>, view: View, links: Arc<Links>, node: NodeId) {
    let mut may_send = hosts_modules(&view, &node);
    loop {
        let address = view.members.borrow().get(&node).map(|member| member.address);
        if let Some(address) = address
            && let Err(status) = follower::follow(&hub, links.to(&node, address)).await
        {
            tracing::debug!(peer_node_id = %node, error = status.message(), "can't follow the node's live topics");
        }
        // A node that can't be reached may send until it has lost its modules, and may never come back to tell so.
        if std::mem::replace(&mut may_send, hosts_modules(&view, &node)) && !may_send {
            hub.tell_gap();
        }
        sleep(RETRY_AFTER).await;
    }
}

fn hosts_modules(view: &View, node: &NodeId) -> bool {
    view.log.state().borrow().assignments.values().any(|assignment| assignment.hosts().contains(&node))
}

//! Pushes the entries that this node appends to the other nodes.
//!
//! This is best effort, since every lease renewal finds the entries that a node has missed. It makes changes spread at
//! once, and keeps the routes of a node that has lost the store up to date.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use outpost_proto::{cluster::v1::PushRequest, id::NodeId};
use tokio::{sync::watch, time::timeout};

use super::Log;
use crate::Members;

/// Maximum size of a request in bytes.
pub(super) const MAX_MESSAGE_SIZE: usize = 16 << 20;
/// Timeout for a request, including the time to connect.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Pushes each new entry to every running node. A slow node has one request in flight, and delays no other.
pub(super) async fn run(log: Log, members: watch::Receiver<Arc<Members>>) {
    let mut appended = log.0.appended.subscribe();
    let mut in_flight = FuturesUnordered::new();
    let mut busy = BTreeSet::new();
    loop {
        tokio::select! {
            Ok(()) = appended.changed() => {}
            Some(node) = in_flight.next() => {
                busy.remove(&node);
                continue;
            }
        }
        let index = *appended.borrow_and_update();
        for (node, member) in members.borrow().iter() {
            if *node != log.0.me.node && (member.alive || member.is_new) && busy.insert(node.clone()) {
                in_flight.push(push_to(&log, node.clone(), member.address, index - 1));
            }
        }
    }
}

/// Sends the entries after index `after` until the node has all that this one has appended, or cannot be helped.
async fn push_to(log: &Log, node: NodeId, address: SocketAddr, mut after: u64) -> NodeId {
    while after < *log.0.appended.borrow() {
        let request = log.push_request(after);
        let Ok(Ok(response)) = timeout(TIMEOUT, log.0.peers.placement(address, &node).push(request)).await else {
            break;
        };
        // A node that lacks earlier entries responds with a lower index, and gets those next.
        let index = response.into_inner().index;
        if std::mem::replace(&mut after, index) == index {
            break;
        }
    }
    node
}

impl Log {
    fn push_request(&self, after: u64) -> PushRequest {
        let local = self.0.local.lock();
        let state = Arc::clone(&local.replica.state);
        let entries: Vec<_> = local.recent.iter().filter(|entry| entry.index > after).cloned().collect();
        drop(local);
        PushRequest {
            cluster: state.cluster.clone(),
            instance: state.store.lineage.instance.clone(),
            entries: entries.iter().map(|entry| entry.encode()).collect(),
        }
    }
}

//! A node's links to all of its peers.

use std::{collections::HashMap, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use outpost_proto::id::NodeId;
use outpost_security::NodeTls;
use parking_lot::Mutex;
use tokio::task::{AbortHandle, JoinSet};

use super::{KEEPALIVE_INTERVAL, Link};

/// This node's links to its peers. All connections are closed when this is dropped.
#[derive(Debug)]
pub struct Links {
    pub(super) trust: NodeTls,
    /// Cluster ID to include in requests, or an empty string to omit it.
    pub(super) cluster: String,
    pub(super) keepalive_interval: Duration,
    open: Mutex<OpenLinks>,
}

#[derive(Debug, Default)]
struct OpenLinks {
    links: HashMap<NodeId, OpenLink>,
    tasks: JoinSet<()>,
}

/// A link and the background task that maintains its connections.
#[derive(Debug)]
struct OpenLink {
    link: Arc<Link>,
    task: AbortHandle,
}

impl Links {
    pub fn new(trust: NodeTls, cluster: String) -> Self {
        Self { trust, cluster, keepalive_interval: KEEPALIVE_INTERVAL, open: Mutex::default() }
    }

    /// Returns a separate set of links that send keepalive pings less often.
    ///
    /// They are not suitable for module calls, which treat a short silence as a sign that the peer is down.
    pub fn with_slow_keepalive(&self, interval: Duration) -> Self {
        Self {
            keepalive_interval: interval.max(KEEPALIVE_INTERVAL),
            ..Self::new(self.trust.clone(), self.cluster.clone())
        }
    }

    /// Returns the link to a node. A new link is created if none exists yet or if the node's address has changed.
    pub fn to(&self, node: &NodeId, address: SocketAddr) -> Arc<Link> {
        let OpenLinks { links, tasks } = &mut *self.open.lock();
        if let Some(OpenLink { link, .. }) = links.get(node)
            && link.address == address
        {
            return Arc::clone(link);
        }
        let link = Link::new(node.clone(), address, self);
        let task = tasks.spawn(Arc::clone(&link).keep_connected().boxed());
        // If the address has changed, this drops the previous link, which closes its connections.
        links.insert(node.clone(), OpenLink { link: Arc::clone(&link), task });
        // Reap finished tasks so that the `JoinSet` doesn't grow without bound.
        while tasks.try_join_next().is_some() {}
        link
    }

    /// Returns all links, sorted by node ID.
    pub fn all(&self) -> Vec<Arc<Link>> {
        let mut links: Vec<_> = self.open.lock().links.values().map(|open| Arc::clone(&open.link)).collect();
        links.sort_by(|a, b| a.node.cmp(&b.node));
        links
    }

    /// Closes the links to all nodes for which the predicate returns `false`.
    pub fn keep(&self, mut is_member: impl FnMut(&NodeId) -> bool) {
        self.open.lock().links.retain(|node, _| is_member(node));
    }
}

impl Drop for OpenLink {
    /// Stops reconnecting and fails any calls that are waiting for a connection.
    fn drop(&mut self) {
        self.task.abort();
        self.link.streams.close();
        self.link.mux.close();
        self.link.bulk.close();
    }
}

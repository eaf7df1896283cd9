//! Checks from outside whether a cluster still has a working leader.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::join_all;
use outpost_proto::{
    cluster::v1::{HelloRequest, HelloResponse},
    id::NodeId,
};
use outpost_security::NodeTls;
use tokio::sync::watch;

use super::peers::{PeerConnections, response_within};

/// Timeout for connecting to a node and receiving its response.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A client that asks nodes whether they are granting leases. It doesn't depend on gossip or on a log.
#[derive(Debug)]
pub struct LeaderProbe {
    peers: PeerConnections,
    request: HelloRequest,
}

impl LeaderProbe {
    pub fn new(trust: NodeTls, cluster_name: &str, me: &NodeId) -> Self {
        Self {
            peers: PeerConnections::new(watch::channel(Arc::default()).1, TIMEOUT, trust),
            request: HelloRequest { cluster_name: cluster_name.to_owned(), node: me.to_string() },
        }
    }

    /// Returns `true` if a node at one of the addresses is granting leases for the cluster with the given ID.
    pub async fn has_leader(&self, cluster: &str, addresses: &[SocketAddr]) -> bool {
        self.greet(addresses).await.any(|hello| hello.cluster == cluster && hello.grants_leases)
    }

    /// Returns the names of the nodes that respond at the addresses.
    pub async fn responders(&self, addresses: &[SocketAddr]) -> Vec<String> {
        self.greet(addresses).await.map(|hello| hello.node).collect()
    }

    async fn greet(&self, addresses: &[SocketAddr]) -> impl Iterator<Item = HelloResponse> {
        let requests = addresses.iter().map(|address| {
            let mut client = self.peers.placement(*address, None);
            async move { response_within(TIMEOUT, client.hello(self.request.clone())).await }
        });
        join_all(requests).await.into_iter().flatten()
    }
}

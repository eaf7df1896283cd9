//! Connections to other nodes, using addresses discovered through gossip.

use std::{collections::HashMap, net::SocketAddr, sync::Arc, time::Duration};

use outpost_cluster::{Member, Members};
use outpost_core::machine::Threads;
use outpost_proto::{
    cluster::v1::{consensus_client::ConsensusClient, placement_client::PlacementClient},
    id::{NodeId, RaftId},
};
use outpost_security::NodeTls;
use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout};
use tonic::{
    Response, Status,
    transport::{Channel, Endpoint},
};

/// Maximum message size in bytes. This must be large enough for the entire state, which is sent as a single message to
/// new members and watchers.
pub(crate) const MAX_MESSAGE_SIZE: usize = 16 << 20;

/// A cache of connections to other nodes. Connections are established lazily and reconnect automatically.
#[derive(Debug)]
pub(crate) struct PeerConnections {
    members: watch::Receiver<Arc<Members>>,
    channels: Mutex<Channels>,
    connect_timeout: Duration,
    trust: NodeTls,
    /// The threads that run the log. Connections are always driven on these threads, regardless of which task uses them
    /// first.
    threads: Threads,
}

/// Cached channels, keyed by address and expected node name.
#[derive(Debug, Default)]
struct Channels {
    all: HashMap<(SocketAddr, Option<NodeId>), Channel>,
    /// Value of the TLS certificate change counter at the time the channels were created.
    cert_generation: u64,
}

impl PeerConnections {
    pub(crate) fn new(members: watch::Receiver<Arc<Members>>, connect_timeout: Duration, trust: NodeTls) -> Self {
        Self { members, channels: Mutex::default(), connect_timeout, trust, threads: Threads::current() }
    }

    pub(crate) fn members(&self) -> Arc<Members> {
        self.members.borrow().clone()
    }

    /// Subscribes to changes in the gossip membership.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<Members>> {
        self.members.clone()
    }

    /// Looks up the node with the given Raft ID. If several nodes claim the ID, live nodes and newer generations are
    /// preferred.
    ///
    /// If `expected_name` is provided, only a node with that name can match.
    pub(crate) fn find(&self, raft_id: RaftId, expected_name: Option<&NodeId>) -> Option<(NodeId, Arc<Member>)> {
        let members = self.members.borrow();
        let found = members.iter().filter(|(_, member)| member.raft_id == raft_id);
        let found = found.filter(|(node, _)| expected_name.is_none_or(|expected_name| expected_name == *node));
        found.max_by_key(|(_, member)| (member.alive, member.generation)).map(|(node, m)| (node.clone(), m.clone()))
    }

    pub(crate) fn consensus(&self, address: SocketAddr, node: &NodeId) -> ConsensusClient<Channel> {
        ConsensusClient::new(self.channel(address, Some(node)))
            .max_decoding_message_size(MAX_MESSAGE_SIZE)
            .max_encoding_message_size(MAX_MESSAGE_SIZE)
    }

    /// Returns a client for the placement service at `address`. If `node` is `None`, any node at that address is
    /// accepted.
    pub(crate) fn placement(&self, address: SocketAddr, node: Option<&NodeId>) -> PlacementClient<Channel> {
        PlacementClient::new(self.channel(address, node))
            .max_decoding_message_size(MAX_MESSAGE_SIZE)
            .max_encoding_message_size(MAX_MESSAGE_SIZE)
    }

    pub(crate) fn channel(&self, address: SocketAddr, node: Option<&NodeId>) -> Channel {
        let mut channels = self.channels.lock();
        let changes = self.trust.changes();
        // Drop all cached channels when the certificates change, so that new connections use the new ones.
        if channels.cert_generation != changes {
            *channels = Channels { cert_generation: changes, ..Channels::default() };
        }
        let channels = &mut channels.all;
        let key = (address, node.cloned());
        if let Some(channel) = channels.get(&key) {
            return channel.clone();
        }
        // Evict channels to addresses that no longer belong to any member.
        let members = self.members.borrow().clone();
        channels.retain(|(known, _), _| members.values().any(|member| member.address == *known));
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .expect("a socket address is always a valid URI authority");
        let endpoint = endpoint
            .connect_timeout(self.connect_timeout)
            .http2_keep_alive_interval(Duration::from_secs(5))
            .keep_alive_timeout(Duration::from_secs(5))
            .keep_alive_while_idle(true);
        let connector = self.trust.connector(address, node.cloned());
        let channel = self.threads.enter(|| endpoint.connect_with_connector_lazy(connector));
        channels.insert(key, channel.clone());
        channel
    }
}

/// Waits up to `limit` for the response to an RPC.
///
/// This is needed in addition to the request's own timeout, which does not cover the time spent connecting.
pub(super) async fn response_within<T>(
    limit: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    let responded =
        timeout(limit, call).await.map_err(|_| Status::deadline_exceeded("timed out waiting for a response"))?;
    responded.map(Response::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn member_lookup_uses_the_name_in_the_log() {
        let [honest, liar] = ["a", "z"].map(|name| NodeId::parse(name).unwrap());
        let member = |generation, port| {
            let address = SocketAddr::from(([127, 0, 0, 1], port));
            Arc::new(Member { raft_id: 7, alive: true, ..Member::new(generation, address) })
        };
        let members = Members::from([(honest.clone(), member(1, 1)), (liar.clone(), member(2, 2))]);
        let (_, members) = watch::channel(Arc::new(members));
        let peers = PeerConnections::new(members, Duration::from_secs(1), NodeTls::default());
        let found = |expected_name: Option<&NodeId>| peers.find(7, expected_name).map(|(node, _)| node);
        assert_eq!(found(Some(&honest)), Some(honest.clone()));
        assert_eq!(found(None), Some(liar));
        assert_eq!(found(Some(&NodeId::parse("b").unwrap())), None, "a node with a different name should not match");
    }
}

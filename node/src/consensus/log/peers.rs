//! Connects to other nodes, at the addresses that gossip has.

use std::{collections::HashMap, net::SocketAddr, sync::Arc, time::Duration};

use outpost_proto::{
    cluster::v1::{consensus_client::ConsensusClient, placement_client::PlacementClient},
    id::{NodeId, RaftId},
};
use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout};
use tonic::{
    Response, Status,
    transport::{Channel, Endpoint},
};

use crate::{
    machine::Threads,
    membership::{Member, Members},
    security::NodeTls,
};

/// The largest message, in bytes. The whole state has to fit: in a snapshot for a member, and in a message for a watcher.
pub(crate) const MAX_SIZE: usize = 16 << 20;

/// The other nodes. Each has one connection, which is made when it is first used, and made again when it breaks.
#[derive(Debug)]
pub(crate) struct Peers {
    members: watch::Receiver<Arc<Members>>,
    channels: Mutex<Channels>,
    connect_within: Duration,
    trust: NodeTls,
    /// The threads of the log. Connections run there, whoever uses them first.
    threads: Threads,
}

/// The connections, by address and by the node that should be there.
#[derive(Debug, Default)]
struct Channels {
    all: HashMap<(SocketAddr, Option<NodeId>), Channel>,
    /// The number of changes of this node's certificates, as it was when the connections were made.
    made_at: u64,
}

impl Peers {
    pub(crate) fn new(members: watch::Receiver<Arc<Members>>, connect_within: Duration, trust: NodeTls) -> Self {
        Self { members, channels: Mutex::default(), connect_within, trust, threads: Threads::current() }
    }

    pub(crate) fn members(&self) -> Arc<Members> {
        self.members.borrow().clone()
    }

    /// Returns the members, as they change.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<Members>> {
        self.members.clone()
    }

    /// Returns the node with this id; the newest if several claim it. If `called` is given, only a node of that name
    /// counts.
    pub(crate) fn find(&self, raft_id: RaftId, called: Option<&NodeId>) -> Option<(NodeId, Arc<Member>)> {
        let members = self.members.borrow();
        let found = members.iter().filter(|(_, member)| member.raft_id == raft_id);
        let found = found.filter(|(node, _)| called.is_none_or(|called| called == *node));
        found.max_by_key(|(_, member)| (member.alive, member.generation)).map(|(node, m)| (node.clone(), m.clone()))
    }

    pub(crate) fn consensus(&self, address: SocketAddr, node: &NodeId) -> ConsensusClient<Channel> {
        ConsensusClient::new(self.channel(address, Some(node)))
            .max_decoding_message_size(MAX_SIZE)
            .max_encoding_message_size(MAX_SIZE)
    }

    /// Returns a client for the placement service. Without a name, any node at the address will do.
    pub(crate) fn placement(&self, address: SocketAddr, node: Option<&NodeId>) -> PlacementClient<Channel> {
        PlacementClient::new(self.channel(address, node))
            .max_decoding_message_size(MAX_SIZE)
            .max_encoding_message_size(MAX_SIZE)
    }

    pub(crate) fn channel(&self, address: SocketAddr, node: Option<&NodeId>) -> Channel {
        let mut channels = self.channels.lock();
        let changes = self.trust.changes();
        if channels.made_at != changes {
            *channels = Channels { made_at: changes, ..Channels::default() };
        }
        let channels = &mut channels.all;
        let key = (address, node.cloned());
        if let Some(channel) = channels.get(&key) {
            return channel.clone();
        }
        // Removes the connections to addresses where no node is any more.
        let members = self.members.borrow().clone();
        channels.retain(|(known, _), _| members.values().any(|member| member.address == *known));
        let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("an address makes a good URI");
        let endpoint = endpoint
            .connect_timeout(self.connect_within)
            .http2_keep_alive_interval(Duration::from_secs(5))
            .keep_alive_timeout(Duration::from_secs(5))
            .keep_alive_while_idle(true);
        let connector = self.trust.connector(address, node.cloned());
        let channel = self.threads.enter(|| endpoint.connect_with_connector_lazy(connector));
        channels.insert(key, channel.clone());
        channel
    }
}

/// Waits for the answer to a call. A request's own time limit does not cover the wait for a connection.
pub(super) async fn response_within<T>(
    limit: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    let responded = timeout(limit, call).await.map_err(|_| Status::deadline_exceeded("no answer came in time"))?;
    responded.map(Response::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_member_is_dialled_by_the_name_in_the_log() {
        let [honest, liar] = ["a", "z"].map(|name| NodeId::parse(name).unwrap());
        let member = |generation, port| {
            let address = SocketAddr::from(([127, 0, 0, 1], port));
            Arc::new(Member { raft_id: 7, alive: true, ..Member::new(generation, address) })
        };
        let members = Members::from([(honest.clone(), member(1, 1)), (liar.clone(), member(2, 2))]);
        let (_, members) = watch::channel(Arc::new(members));
        let peers = Peers::new(members, Duration::from_secs(1), NodeTls::default());
        let found = |called: Option<&NodeId>| peers.find(7, called).map(|(node, _)| node);
        assert_eq!(found(Some(&honest)), Some(honest.clone()));
        assert_eq!(found(None), Some(liar));
        assert_eq!(found(Some(&NodeId::parse("b").unwrap())), None, "nobody else will do");
    }
}

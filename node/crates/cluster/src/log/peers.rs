//! Connections to the control services of other nodes.

use std::{collections::HashMap, net::SocketAddr, time::Duration};

use outpost_core::machine::Threads;
use outpost_proto::{cluster::v1::placement_client::PlacementClient, id::NodeId};
use outpost_security::NodeTls;
use parking_lot::Mutex;
use tonic::transport::{Channel, Endpoint};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between pings while a request is in flight, and the timeout for each of them.
const KEEP_ALIVE: Duration = Duration::from_millis(1500);

/// A cache of connections to other nodes. Connections are established lazily and reconnect automatically.
#[derive(Debug)]
pub(crate) struct PeerConnections {
    channels: Mutex<Channels>,
    trust: NodeTls,
    /// The control threads. Connections are always driven on them, regardless of which task uses them first.
    threads: Threads,
}

/// Cached channels, keyed by address and expected node name.
#[derive(Debug, Default)]
struct Channels {
    all: HashMap<(SocketAddr, NodeId), Channel>,
    /// Value of the TLS certificate change counter at the time the channels were created.
    cert_generation: u64,
}

impl PeerConnections {
    pub(crate) fn new(trust: NodeTls) -> Self {
        Self { channels: Mutex::default(), trust, threads: Threads::current() }
    }

    pub(crate) fn placement(&self, address: SocketAddr, node: &NodeId) -> PlacementClient<Channel> {
        PlacementClient::new(self.channel(address, node))
    }

    /// Closes the connections to all addresses but the given ones.
    pub(crate) fn retain(&self, addresses: &[SocketAddr]) {
        self.channels.lock().all.retain(|(address, _), _| addresses.contains(address));
    }

    pub(crate) fn channel(&self, address: SocketAddr, node: &NodeId) -> Channel {
        let mut channels = self.channels.lock();
        let changes = self.trust.changes();
        // Drop all cached channels when the certificates change, so that new connections use the new ones.
        if channels.cert_generation != changes {
            *channels = Channels { cert_generation: changes, ..Channels::default() };
        }
        let channel = channels.all.entry((address, node.clone())).or_insert_with(|| {
            let endpoint = Endpoint::from_shared(format!("http://{address}"))
                .expect("a socket address is always a valid URI authority")
                .connect_timeout(CONNECT_TIMEOUT)
                .http2_keep_alive_interval(KEEP_ALIVE)
                .keep_alive_timeout(KEEP_ALIVE * 2);
            let connector = self.trust.connector(address, Some(node.clone()));
            self.threads.enter(|| endpoint.connect_with_connector_lazy(connector))
        });
        channel.clone()
    }
}

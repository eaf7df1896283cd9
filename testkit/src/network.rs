//! Proxies the traffic between nodes so that tests can simulate network partitions.
//!
//! ```text
//! node ═▶ relay (one per connection) ═▶ node        gossip across a partition is dropped by the receiver
//! ```
//!
//! As with a real partition, open connections are not reset. They stall, and resume once the partition heals.
//!
//! With relays, a node only needs a hook to look up the address to connect to, and we don't have to wrap its sockets.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{self, Ipv4Addr, SocketAddr},
    pin::pin,
    sync::Arc,
};

use outpost::testing::NetworkSwitch;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    runtime::{Builder, Handle, Runtime},
    sync::watch,
    time::timeout,
};

use crate::wait::WAIT_TIMEOUT;

/// The simulated network of a test cluster. Dropping it shuts down all relays.
pub(crate) struct Network {
    links: watch::Sender<Topology>,
    /// Dedicated runtime for the relays, so that a module blocking the test's thread cannot cause a lease to expire.
    relays: Option<Runtime>,
}

#[derive(Debug, Default)]
struct Topology {
    nodes: BTreeMap<SocketAddr, String>,
    /// Partitioned pairs of nodes. Each pair is stored in both orders.
    partitions: BTreeSet<(String, String)>,
}

impl Topology {
    fn is_partitioned(&self, from: &str, to: &str) -> bool {
        self.partitions.contains(&(from.to_owned(), to.to_owned()))
    }
}

impl Network {
    pub(crate) fn new() -> Self {
        let relays = Builder::new_multi_thread().worker_threads(1).thread_name("relays").enable_all().build();
        Self { links: watch::Sender::default(), relays: Some(relays.expect("failed to start the relay runtime")) }
    }

    /// Registers a node that listens on `address`, and returns the switch that it should connect through.
    pub(crate) fn attach(&self, node: &str, address: SocketAddr) -> Arc<dyn NetworkSwitch> {
        self.links.send_modify(|links| drop(links.nodes.insert(address, node.to_owned())));
        let relays = self.relays.as_ref().expect("the runtime is only taken on drop").handle().clone();
        Arc::new(NodeEndpoint { node: node.to_owned(), links: self.links.subscribe(), relays })
    }

    pub(crate) fn partition(&self, a: &str, b: &str) {
        let both = [(a, b), (b, a)].map(|(from, to)| (from.to_owned(), to.to_owned()));
        self.links.send_modify(|links| links.partitions.extend(both));
    }

    pub(crate) fn heal(&self) {
        self.links.send_modify(|links| links.partitions.clear());
    }

    pub(crate) fn is_partitioned(&self, a: &str, b: &str) -> bool {
        self.links.borrow().is_partitioned(a, b)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Dropping a runtime blocks, which tokio doesn't allow from within the test's own runtime.
        if let Some(relays) = self.relays.take() {
            relays.shutdown_background();
        }
    }
}

/// A single node's connection to the simulated network.
#[derive(Debug, Clone)]
struct NodeEndpoint {
    node: String,
    links: watch::Receiver<Topology>,
    relays: Handle,
}

impl NetworkSwitch for NodeEndpoint {
    fn connect(&self, to: SocketAddr) -> io::Result<SocketAddr> {
        if !self.accepts_gossip_from(to) {
            return Err(io::ErrorKind::HostUnreachable.into());
        }
        // Connect to the destination first, so that the caller gets a connection error if that node is down.
        let upstream = net::TcpStream::connect_timeout(&to, WAIT_TIMEOUT)?;
        let listener = net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        self.relays.spawn(self.clone().relay(listener, upstream, to));
        Ok(address)
    }

    fn accepts_gossip_from(&self, from: SocketAddr) -> bool {
        let links = self.links.borrow();
        !links.nodes.get(&from).is_some_and(|other| links.is_partitioned(&self.node, other))
    }
}

impl NodeEndpoint {
    async fn relay(mut self, listener: net::TcpListener, upstream: net::TcpStream, to: SocketAddr) -> io::Result<()> {
        listener.set_nonblocking(true).and(upstream.set_nonblocking(true))?;
        let (mut downstream, _) = timeout(WAIT_TIMEOUT, TcpListener::from_std(listener)?.accept()).await??;
        let mut upstream = TcpStream::from_std(upstream)?;
        downstream.set_nodelay(true).and(upstream.set_nodelay(true))?;
        let mut copying = pin!(copy_bidirectional(&mut downstream, &mut upstream));
        loop {
            // While partitioned, stop polling the copy instead of dropping it, so that buffered data isn't lost.
            let is_open = self.accepts_gossip_from(to);
            tokio::select! {
                biased;
                changed = self.links.changed() => changed.map_err(io::Error::other)?,
                copied = &mut copying, if is_open => return copied.map(drop),
            }
        }
    }
}

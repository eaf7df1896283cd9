//! Stands between the nodes, so that a test can cut the network.
//!
//! ```text
//! node ═▶ relay, one for each connection ═▶ node        gossip: the receiver drops what comes across a cut
//! ```
//! A cut is silent, as a real one is. An open connection stalls, and continues after the cut has healed.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{self, Ipv4Addr, SocketAddr},
    pin::pin,
    sync::Arc,
};

use outpost::testing::Switch;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    runtime::{Builder, Handle, Runtime},
    sync::watch,
    time::timeout,
};

use crate::wait::LIMIT;

/// The network of a cluster. Dropping this value ends all relays.
pub(crate) struct Network {
    links: watch::Sender<Links>,
    /// The relays have a thread of their own. A module that blocks the test's thread must not cost a lease.
    relays: Option<Runtime>,
}

#[derive(Debug, Default)]
struct Links {
    nodes: BTreeMap<SocketAddr, String>,
    /// Each cut, in both directions.
    cuts: BTreeSet<(String, String)>,
}

impl Links {
    fn is_cut(&self, from: &str, to: &str) -> bool {
        self.cuts.contains(&(from.to_owned(), to.to_owned()))
    }
}

impl Network {
    pub(crate) fn new() -> Self {
        let relays = Builder::new_multi_thread().worker_threads(1).thread_name("relays").enable_all().build();
        Self { links: watch::Sender::default(), relays: Some(relays.expect("a thread for the network")) }
    }

    /// Returns the switch of a node that listens at this address.
    pub(crate) fn plug(&self, node: &str, address: SocketAddr) -> Arc<dyn Switch> {
        self.links.send_modify(|links| drop(links.nodes.insert(address, node.to_owned())));
        let relays = self.relays.as_ref().expect("only a drop takes it").handle().clone();
        Arc::new(Plug { node: node.to_owned(), links: self.links.subscribe(), relays })
    }

    pub(crate) fn cut(&self, a: &str, b: &str) {
        let both = [(a, b), (b, a)].map(|(from, to)| (from.to_owned(), to.to_owned()));
        self.links.send_modify(|links| links.cuts.extend(both));
    }

    pub(crate) fn heal(&self) {
        self.links.send_modify(|links| links.cuts.clear());
    }

    pub(crate) fn is_cut(&self, a: &str, b: &str) -> bool {
        self.links.borrow().is_cut(a, b)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // A plain drop would block, which tokio forbids within a test's runtime.
        if let Some(relays) = self.relays.take() {
            relays.shutdown_background();
        }
    }
}

/// The end of the network at one node.
#[derive(Debug, Clone)]
struct Plug {
    node: String,
    links: watch::Receiver<Links>,
    relays: Handle,
}

impl Switch for Plug {
    fn connect(&self, to: SocketAddr) -> io::Result<SocketAddr> {
        if !self.hears(to) {
            return Err(io::ErrorKind::HostUnreachable.into());
        }
        // The far end comes first, so that a dead node refuses the connection.
        let far = net::TcpStream::connect_timeout(&to, LIMIT)?;
        let listener = net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        self.relays.spawn(self.clone().relay(listener, far, to));
        Ok(address)
    }

    fn hears(&self, from: SocketAddr) -> bool {
        let links = self.links.borrow();
        !links.nodes.get(&from).is_some_and(|other| links.is_cut(&self.node, other))
    }
}

impl Plug {
    async fn relay(mut self, listener: net::TcpListener, far: net::TcpStream, to: SocketAddr) -> io::Result<()> {
        listener.set_nonblocking(true).and(far.set_nonblocking(true))?;
        let (mut near, _) = timeout(LIMIT, TcpListener::from_std(listener)?.accept()).await??;
        let mut far = TcpStream::from_std(far)?;
        near.set_nodelay(true).and(far.set_nodelay(true))?;
        let mut copying = pin!(copy_bidirectional(&mut near, &mut far));
        loop {
            let is_open = self.hears(to);
            tokio::select! {
                biased;
                changed = self.links.changed() => changed.map_err(io::Error::other)?,
                copied = &mut copying, if is_open => return copied.map(drop),
            }
        }
    }
}

//! Lets the test kit stand between the nodes of a cluster.

use std::{fmt::Debug, io, net::SocketAddr, sync::Arc};

use chitchat::{
    ChitchatEnvelope,
    transport::{RecvOutcome, SendOutcome, Socket, Transport},
};

/// The network of one node, as a test controls it.
pub trait Switch: Debug + Send + Sync {
    /// Returns the address at which the node opens a connection that is meant for `to`.
    ///
    /// # Errors
    /// The node can't reach `to`.
    fn connect(&self, to: SocketAddr) -> io::Result<SocketAddr>;

    /// Returns whether the node receives the gossip of `from`.
    fn hears(&self, from: SocketAddr) -> bool;
}

/// A transport of gossip, or one of its sockets, behind a switch.
pub(crate) struct SwitchedTransport<T>(pub(crate) T, pub(crate) Arc<dyn Switch>);

#[async_trait::async_trait]
impl Transport for SwitchedTransport<Box<dyn Transport>> {
    async fn open(&self, address: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(SwitchedTransport(self.0.open(address).await?, Arc::clone(&self.1))))
    }
}

#[async_trait::async_trait]
impl Socket for SwitchedTransport<Box<dyn Socket>> {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        self.0.local_addr()
    }

    async fn send(&mut self, to: SocketAddr, envelope: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
        self.0.send(to, envelope).await
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        loop {
            let received = self.0.recv().await?;
            if self.1.hears(received.from_addr) {
                return Ok(received);
            }
        }
    }
}

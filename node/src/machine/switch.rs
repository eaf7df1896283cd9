//! Hook that lets the test kit intercept traffic between nodes.

use std::{fmt::Debug, io, net::SocketAddr, sync::Arc};

use chitchat::{
    ChitchatEnvelope,
    transport::{RecvOutcome, SendOutcome, Socket, Transport},
};

/// Lets a test control a node's network connectivity, for example to simulate a partition.
pub trait NetworkSwitch: Debug + Send + Sync {
    /// Returns the address that the node should connect to in order to reach `to`.
    ///
    /// # Errors
    /// Returns an error if `to` is unreachable from this node.
    fn connect(&self, to: SocketAddr) -> io::Result<SocketAddr>;

    /// Returns `true` if gossip from `from` should be delivered to this node.
    fn accepts_gossip_from(&self, from: SocketAddr) -> bool;
}

/// A gossip transport or socket whose incoming messages are filtered by a [`NetworkSwitch`].
pub(crate) struct SwitchedTransport<T>(pub(crate) T, pub(crate) Arc<dyn NetworkSwitch>);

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
            if self.1.accepts_gossip_from(received.from_addr) {
                return Ok(received);
            }
        }
    }
}

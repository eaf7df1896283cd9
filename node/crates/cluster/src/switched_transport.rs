//! Lets the test kit drop gossip between nodes.

use std::{net::SocketAddr, sync::Arc};

use chitchat::{
    ChitchatEnvelope,
    transport::{RecvOutcome, SendOutcome, Socket, Transport},
};
use outpost_core::machine::NetworkSwitch;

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

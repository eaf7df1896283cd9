//! Simulated drop-in replacements for the types in `net`.

use std::{
    any::Any,
    fmt,
    future::poll_fn,
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
};

use async_trait::async_trait;
use chitchat::{
    ChitchatEnvelope,
    transport::{ChannelTransport, RecvOutcome, SendOutcome, Socket, Transport},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::{Connected, TcpConnectInfo};

use crate::machine::simulated::{Datagrams, GOSSIP_BYTES, Listener, Stream, machine};

pub struct TcpStream(Box<dyn Stream>);

impl TcpStream {
    pub async fn connect(address: SocketAddr) -> io::Result<Self> {
        let connecting = machine().connect(address);
        connecting.await.map(Self)
    }

    /// This is a no-op, because simulated writes are never delayed.
    #[expect(clippy::unnecessary_wraps, clippy::unused_self, reason = "matches tokio's signature")]
    pub fn set_nodelay(&self, _: bool) -> io::Result<()> {
        Ok(())
    }
}

impl fmt::Debug for TcpStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TcpStream").field(&self.0.local_address()).field(&self.0.peer_address()).finish()
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

impl Connected for TcpStream {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        TcpConnectInfo { local_addr: Some(self.0.local_address()), remote_addr: Some(self.0.peer_address()) }
    }
}

pub struct TcpListener(Box<dyn Listener>);

impl TcpListener {
    #[expect(clippy::unnecessary_wraps, reason = "matches tokio's signature")]
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0.address())
    }

    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let stream = poll_fn(|cx| self.0.poll_accept(cx)).await?;
        let peer = stream.peer_address();
        Ok((TcpStream(stream), peer))
    }
}

impl fmt::Debug for TcpListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TcpListener").field(&self.0.address()).finish()
    }
}

/// A simulated socket that is not listening yet. Binding to port 0 is not supported.
#[derive(Debug)]
pub struct TcpSocket {
    address: std::sync::OnceLock<SocketAddr>,
}

#[expect(clippy::unnecessary_wraps, clippy::unused_self, reason = "matches tokio's signatures")]
impl TcpSocket {
    pub fn new_v4() -> io::Result<Self> {
        Ok(Self { address: std::sync::OnceLock::new() })
    }

    pub fn new_v6() -> io::Result<Self> {
        Self::new_v4()
    }

    pub fn set_reuseaddr(&self, _: bool) -> io::Result<()> {
        Ok(())
    }

    pub fn bind(&self, address: SocketAddr) -> io::Result<()> {
        self.address.set(address).map_err(|_| io::ErrorKind::InvalidInput.into())
    }

    pub fn listen(self, _: u32) -> io::Result<TcpListener> {
        let address = self.address.into_inner().ok_or(io::ErrorKind::InvalidInput)?;
        machine().listen(address).map(TcpListener)
    }
}

pub async fn lookup_host(name: &str) -> io::Result<std::vec::IntoIter<SocketAddr>> {
    machine().look_up(name).map(Vec::into_iter)
}

/// A simulated gossip transport.
pub struct UdpTransport;

struct UdpSocket(Box<dyn Datagrams>);

/// Nominal size reported for every gossip datagram, in bytes.
const SIZE: usize = 1000;

#[async_trait]
impl Transport for UdpTransport {
    async fn open(&self, listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(UdpSocket(machine().datagrams(listen)?)))
    }
}

#[async_trait]
impl Socket for UdpSocket {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        Ok(self.0.address())
    }

    async fn send(&mut self, to: SocketAddr, mut envelope: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
        if GOSSIP_BYTES.get().is_some() {
            // chitchat's codec is private, but its in-memory transport reports the encoded size of a message.
            let mut loopback = ChannelTransport::default().open(to).await?;
            let size = loopback.send(to, envelope).await?.num_bytes_sent;
            envelope = loopback.recv().await?.envelope;
            GOSSIP_BYTES.set(GOSSIP_BYTES.get().map(|total| total + size));
        }
        self.0.send(to, Box::new(envelope));
        Ok(SendOutcome { num_bytes_sent: SIZE })
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        loop {
            let (from_addr, message): (SocketAddr, Box<dyn Any + Send>) = poll_fn(|cx| self.0.poll_receive(cx)).await;
            if let Ok(envelope) = message.downcast::<ChitchatEnvelope>() {
                return Ok(RecvOutcome { from_addr, envelope: *envelope, num_bytes_received: SIZE });
            }
        }
    }
}

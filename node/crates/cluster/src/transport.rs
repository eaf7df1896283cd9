//! A chitchat transport that encrypts datagrams using [`gossip_crypto`](outpost_security::gossip_crypto).
//!
//! ```text
//! chitchat ─▶ send ─▶ inner socket ═loopback═▶ side ─▶ encrypt ─▶ the network
//! chitchat ◀─ recv ◀── queue ◀── inner socket ◀═loopback═ side ◀─ decrypt ◀─ the network
//!                                └────────── receive task ────────────┘
//! ```
//!
//! chitchat does not expose its codec and only serializes messages inside its own UDP socket type. To get at the bytes,
//! this transport opens one such socket for each direction and pairs it with a plain socket on loopback. This costs two
//! extra local datagrams per network datagram, but avoids having to maintain a fork of chitchat.
//!
//! Datagrams from the network are decrypted before they are parsed. However, other local processes can send directly to
//! the inner socket. Those datagrams are parsed by the receive task, which catches parser panics, and are then dropped
//! based on their source address.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    panic::AssertUnwindSafe,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use async_trait::async_trait;
use chitchat::{
    ChitchatEnvelope,
    transport::{RecvOutcome, SendOutcome, Socket, Transport, UdpSocket as Inner},
};
use futures_util::FutureExt as _;
use indexmap::IndexMap;
use outpost_core::machine::{clock, net::UdpSocket};
use outpost_security::{
    GossipKeys,
    gossip_crypto::{DropReason, GossipDecryptor, GossipEncryptor, PlainMessage},
};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, timeout},
};

/// Maximum payload size of a UDP datagram, in bytes.
const MAX_SIZE: usize = 65_507;
/// Address of the inner sockets. A separate loopback IP keeps them from taking ports that nodes on `127.0.0.1` need.
#[cfg(target_os = "linux")]
const INNER: Ipv4Addr = Ipv4Addr::new(127, 77, 0, 1);
#[cfg(not(target_os = "linux"))]
const INNER: Ipv4Addr = Ipv4Addr::LOCALHOST;
/// Maximum number of received messages queued for chitchat.
const QUEUE: usize = 256;
/// Timeout for a loopback datagram.
///
/// Delivery is effectively instant, but chitchat silently discards messages that it cannot parse, so a timeout is the
/// only way to detect them.
const LOOPBACK_TIMEOUT: Duration = Duration::from_millis(50);
/// Minimum interval between warnings about dropped datagrams.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// A chitchat transport that encrypts all datagrams.
pub(crate) struct EncryptedTransport {
    pub(crate) gossip_keys: GossipKeys,
    pub(crate) cluster: String,
    /// The local node's advertised gossip address.
    pub(crate) own: SocketAddr,
}

struct EncryptedSocket {
    gossip_keys: GossipKeys,
    encryptor: GossipEncryptor,
    network: Arc<UdpSocket>,
    inner: Inner,
    side: UdpSocket,
    buffer: Vec<u8>,
    received: mpsc::Receiver<RecvOutcome>,
    _receive_task: JoinSet<()>,
}

async fn side_of(inner: &Inner) -> anyhow::Result<UdpSocket> {
    let side = UdpSocket::bind(SocketAddr::from((INNER, 0))).await?;
    // Once connected, the socket only receives from `inner`. Discard anything that arrived before that.
    side.connect(inner.local_addr()?).await?;
    drain(&side);
    Ok(side)
}

fn drain(socket: &UdpSocket) {
    while socket.try_recv(&mut [0; 1]).is_ok() {}
}

async fn inner() -> anyhow::Result<(Inner, UdpSocket)> {
    let inner = Inner::open(SocketAddr::from((INNER, 0))).await?;
    let side = side_of(&inner).await?;
    Ok((inner, side))
}

#[async_trait]
impl Transport for EncryptedTransport {
    async fn open(&self, listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let network = Arc::new(UdpSocket::bind(listen).await?);
        let (inner, side) = inner().await?;
        let (to, received) = mpsc::channel(QUEUE);
        let (parser, parser_side) = self::inner().await?;
        let receive_task = ReceiveTask {
            gossip_keys: self.gossip_keys.clone(),
            decryptor: GossipDecryptor::new(&self.cluster, self.own),
            network: Arc::clone(&network),
            own: parser_side.local_addr()?,
            side: parser_side,
            parser,
            to,
            dropped: IndexMap::new(),
            last_warning: Instant::now(),
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(receive_task.run().boxed());
        let encryptor = GossipEncryptor::new(&self.cluster, self.own, rand::random());
        let gossip_keys = self.gossip_keys.clone();
        let buffer = vec![0; MAX_SIZE];
        Ok(Box::new(EncryptedSocket {
            gossip_keys,
            encryptor,
            network,
            inner,
            side,
            buffer,
            received,
            _receive_task: tasks,
        }))
    }
}

#[async_trait]
impl Socket for EncryptedSocket {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        Ok(self.network.local_addr()?)
    }

    async fn send(&mut self, to: SocketAddr, envelope: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
        let nothing = SendOutcome { num_bytes_sent: 0 };
        // Discard any datagram left over from an earlier send that timed out.
        drain(&self.side);
        self.inner.send(self.side.local_addr()?, envelope).await?;
        let Ok(size) = timeout(LOOPBACK_TIMEOUT, self.side.recv(&mut self.buffer)).await else {
            tracing::debug!("gossip message was lost on the loopback interface");
            return Ok(nothing);
        };
        let size = size?;
        let message = &self.buffer[..size];
        let datagrams =
            match self.encryptor.seal(&self.gossip_keys.ciphers, message, to, clock::wall().0 / 1000, rand::random) {
                Ok(datagrams) => datagrams,
                Err(error) => {
                    tracing::warn!(%error, "failed to encrypt gossip message");
                    return Ok(nothing);
                }
            };
        let mut num_bytes_sent = 0;
        for datagram in datagrams {
            match self.network.send_to(&datagram, to).await {
                Ok(sent) => {
                    num_bytes_sent += sent;
                    self.gossip_keys.datagrams.sent.fetch_add(1, Ordering::Relaxed);
                }
                // Don't propagate the error, because one unreachable peer must not stop gossip with the others.
                Err(error) => {
                    tracing::debug!(%error, peer = %to, "failed to send gossip datagram");
                    break;
                }
            }
        }
        Ok(SendOutcome { num_bytes_sent })
    }

    /// Receives the next message. This method is cancel safe, as required by chitchat.
    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        self.received.recv().await.ok_or_else(|| anyhow::anyhow!("the gossip receive task has exited"))
    }
}

/// Returns `true` if a receive error is transient.
///
/// This matches chitchat's own socket, which ignores errors caused by a peer refusing an earlier datagram or by a
/// temporary lack of memory.
fn is_transient(error: &io::Error) -> bool {
    use io::ErrorKind as Kind;
    matches!(error.kind(), Kind::ConnectionRefused | Kind::ConnectionReset | Kind::OutOfMemory)
}

/// Background task that decrypts incoming datagrams and forwards them to chitchat.
struct ReceiveTask {
    gossip_keys: GossipKeys,
    decryptor: GossipDecryptor,
    network: Arc<UdpSocket>,
    /// The chitchat socket that parses the bytes sent through `side`.
    parser: Inner,
    side: UdpSocket,
    own: SocketAddr,
    to: mpsc::Sender<RecvOutcome>,
    dropped: IndexMap<&'static str, u64>,
    last_warning: Instant,
}

impl ReceiveTask {
    async fn run(mut self) {
        let mut datagram = vec![0; MAX_SIZE];
        loop {
            let (size, from) = match self.network.recv_from(&mut datagram).await {
                Ok(received) => received,
                Err(error) if is_transient(&error) => continue,
                Err(error) => {
                    tracing::error!(%error, "failed to receive from gossip socket");
                    return;
                }
            };
            self.gossip_keys.datagrams.received.fetch_add(1, Ordering::Relaxed);
            let opened = match self.open(&datagram[..size]) {
                Ok(Some(opened)) => opened,
                Ok(None) => continue,
                Err(dropped) => {
                    self.drop(dropped, from);
                    continue;
                }
            };
            let parsed = self.parse(&opened.message).await;
            if parsed.is_none() && !self.reset_parser().await {
                return;
            }
            match parsed {
                Some(parsed) => {
                    // The parser only saw our loopback socket, so restore the real sender and size.
                    let received = RecvOutcome { from_addr: opened.from, num_bytes_received: size, ..parsed };
                    if self.to.send(received).await.is_err() {
                        return;
                    }
                }
                None => self.drop(DropReason::Malformed, from),
            }
        }
    }

    /// Replaces the parser socket, returning `false` on failure.
    ///
    /// The old socket may still hold an unread message, which would otherwise be mistaken for the next one.
    async fn reset_parser(&mut self) -> bool {
        let made = async {
            let (parser, side) = inner().await?;
            let own = side.local_addr()?;
            anyhow::Ok((parser, side, own))
        };
        match made.await {
            Ok((parser, side, own)) => {
                self.parser = parser;
                self.side = side;
                self.own = own;
                true
            }
            Err(error) => {
                tracing::error!(%error, "failed to reopen gossip loopback socket");
                false
            }
        }
    }

    fn open(&mut self, datagram: &[u8]) -> Result<Option<PlainMessage>, DropReason> {
        self.decryptor.open(&self.gossip_keys.ciphers, datagram, clock::wall().0 / 1000)
    }

    async fn parse(&mut self, message: &[u8]) -> Option<RecvOutcome> {
        self.side.send(message).await.ok()?;
        let own = self.own;
        let parser = &mut self.parser;
        let parsing = async {
            loop {
                match parser.recv().await {
                    Ok(parsed) if parsed.from_addr == own => return Some(parsed),
                    // This datagram came from another local process and has not been authenticated.
                    Ok(_) => {}
                    Err(_) => return None,
                }
            }
        };
        timeout(LOOPBACK_TIMEOUT, AssertUnwindSafe(parsing).catch_unwind()).await.ok()?.ok()?
    }

    /// Records a dropped datagram. Warnings are rate limited so that a stream of garbage cannot flood the log.
    fn drop(&mut self, drop_reason: DropReason, from: SocketAddr) {
        self.gossip_keys.datagrams.count_dropped(drop_reason);
        if let Some(difference) = self.decryptor.clock.take() {
            self.gossip_keys.datagrams.record_clock_skew(difference);
        }
        *self.dropped.entry(drop_reason.description()).or_default() += 1;
        if self.last_warning.elapsed() >= WARN_INTERVAL {
            self.last_warning = Instant::now();
            for (drop_reason, count) in std::mem::take(&mut self.dropped) {
                tracing::warn!(count, reason = drop_reason, last_peer = %from, "dropped invalid gossip datagrams");
            }
            if let Some(difference) = self.gossip_keys.datagrams.clock_difference() {
                tracing::warn!("{difference}");
            }
        }
    }
}

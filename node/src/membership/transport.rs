//! Encrypts chitchat's datagrams by means of [`gossip_crypto`](crate::security::gossip_crypto).
//!
//! ```text
//! chitchat ─▶ send ─▶ inner socket ═loopback═▶ side ─▶ encrypt ─▶ the network
//! chitchat ◀─ recv ◀── queue ◀── inner socket ◀═loopback═ side ◀─ decrypt ◀─ the network
//!                                └─────────── pump: a task ─────────────┘
//! ```
//!
//! Chitchat turns its messages into bytes only inside its own UDP socket. So there is such a socket for each direction, and
//! it talks to a socket of this file on loopback. Each datagram on the network costs two more within the machine. The
//! alternative is a fork of chitchat, which would have to follow it for ever.
//!
//! Datagrams from the network are decrypted before they are parsed. Another process of this machine can also send to the
//! inner socket. Such a datagram is parsed in the pump, which survives a panic of the parser, and is then dropped because
//! of its sender.

use std::{
    collections::BTreeMap,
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
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, timeout},
};

use crate::{
    config::PlaintextGossip,
    machine::{clock, net::UdpSocket},
    security::{
        GossipKeys,
        gossip_crypto::{DropReason, Opener, PlainMessage, Sealer},
    },
};

/// The most bytes of a UDP datagram.
const MAX_SIZE: usize = 65_507;
/// The address of the inner sockets. It is not that of nodes which listen on loopback, so the sockets take none of their
/// ports.
#[cfg(target_os = "linux")]
const INNER: Ipv4Addr = Ipv4Addr::new(127, 77, 0, 1);
#[cfg(not(target_os = "linux"))]
const INNER: Ipv4Addr = Ipv4Addr::LOCALHOST;
/// The most messages that may wait for chitchat.
const QUEUE: usize = 256;
/// The time that a datagram has within the machine. It arrives at once, or never: the parser does not report a message that
/// it can't parse.
const INNER_LIMIT: Duration = Duration::from_millis(50);
/// The shortest time between two warnings of dropped datagrams.
const TELL: Duration = Duration::from_secs(10);
/// The first bytes of chitchat's own messages.
const PLAIN: [u8; 2] = 45_139u16.to_le_bytes();

/// A transport whose sockets encrypt their datagrams.
pub(crate) struct SealedTransport {
    pub(crate) seal: GossipKeys,
    pub(crate) cluster: String,
    /// The address to which other nodes send.
    pub(crate) own: SocketAddr,
}

struct SealingSender {
    seal: GossipKeys,
    sealer: Sealer,
    network: Arc<UdpSocket>,
    inner: Inner,
    side: UdpSocket,
    buffer: Vec<u8>,
    received: mpsc::Receiver<RecvOutcome>,
    _pump: JoinSet<()>,
}

async fn side_of(inner: &Inner) -> anyhow::Result<UdpSocket> {
    let side = UdpSocket::bind(SocketAddr::from((INNER, 0))).await?;
    // From now on, the socket receives from `inner` only. Earlier datagrams are discarded.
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
impl Transport for SealedTransport {
    async fn open(&self, listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let network = Arc::new(UdpSocket::bind(listen).await?);
        let (inner, side) = inner().await?;
        let (to, received) = mpsc::channel(QUEUE);
        let (parser, parser_side) = self::inner().await?;
        let pump = Pump {
            seal: self.seal.clone(),
            opener: Opener::new(&self.cluster, self.own),
            network: Arc::clone(&network),
            own: parser_side.local_addr()?,
            side: parser_side,
            parser,
            to,
            dropped: BTreeMap::new(),
            told: Instant::now(),
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(pump.run().boxed());
        let sealer = Sealer::new(&self.cluster, self.own, rand::random());
        let seal = self.seal.clone();
        let buffer = vec![0; MAX_SIZE];
        Ok(Box::new(SealingSender { seal, sealer, network, inner, side, buffer, received, _pump: tasks }))
    }
}

#[async_trait]
impl Socket for SealingSender {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        Ok(self.network.local_addr()?)
    }

    async fn send(&mut self, to: SocketAddr, envelope: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
        let nothing = SendOutcome { num_bytes_sent: 0 };
        // A datagram of an earlier message may have come too late.
        drain(&self.side);
        self.inner.send(self.side.local_addr()?, envelope).await?;
        let Ok(size) = timeout(INNER_LIMIT, self.side.recv(&mut self.buffer)).await else {
            tracing::warn!("a message of gossip was lost within this machine");
            return Ok(nothing);
        };
        let size = size?;
        let message = &self.buffer[..size];
        let datagrams = if self.seal.plain == PlaintextGossip::Send {
            vec![message.to_vec()]
        } else {
            let ring = self.seal.ring();
            match self.sealer.seal(&ring, message, to, clock::wall().0 / 1000, rand::random) {
                Ok(datagrams) => datagrams,
                Err(error) => {
                    tracing::warn!(%error, "a message of gossip was not sent");
                    return Ok(nothing);
                }
            }
        };
        let mut num_bytes_sent = 0;
        for datagram in datagrams {
            match self.network.send_to(&datagram, to).await {
                Ok(sent) => {
                    num_bytes_sent += sent;
                    self.seal.datagrams.sent.fetch_add(1, Ordering::Relaxed);
                }
                // One peer that can't be reached must not end gossip with all others.
                Err(error) => {
                    tracing::debug!(%error, peer = %to, "a datagram of gossip was not sent");
                    break;
                }
            }
        }
        Ok(SendOutcome { num_bytes_sent })
    }

    /// Receives a message. Cancel-safe, as chitchat needs it.
    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        self.received.recv().await.ok_or_else(|| anyhow::anyhow!("the socket for gossip is of no use any more"))
    }
}

/// Returns whether an error is temporary, by the rule of chitchat's own socket: a peer has refused an earlier datagram, or
/// memory was short for a moment.
fn is_passing(error: &io::Error) -> bool {
    use io::ErrorKind as Kind;
    matches!(error.kind(), Kind::ConnectionRefused | Kind::ConnectionReset | Kind::OutOfMemory)
}

/// The task that passes what arrives on the network to chitchat.
struct Pump {
    seal: GossipKeys,
    opener: Opener,
    network: Arc<UdpSocket>,
    /// The parser of what `side` sends.
    parser: Inner,
    side: UdpSocket,
    own: SocketAddr,
    to: mpsc::Sender<RecvOutcome>,
    dropped: BTreeMap<&'static str, u64>,
    told: Instant,
}

impl Pump {
    async fn run(mut self) {
        let mut datagram = vec![0; MAX_SIZE];
        loop {
            let (size, from) = match self.network.recv_from(&mut datagram).await {
                Ok(received) => received,
                Err(error) if is_passing(&error) => continue,
                Err(error) => {
                    tracing::error!(%error, "can't receive gossip any more");
                    return;
                }
            };
            self.seal.datagrams.received.fetch_add(1, Ordering::Relaxed);
            let opened = match self.open(&datagram[..size], from) {
                Ok(Some(opened)) => opened,
                Ok(None) => continue,
                Err(dropped) => {
                    self.drop(dropped, from);
                    continue;
                }
            };
            let parsed = self.parse(&opened.message).await;
            if parsed.is_none() && !self.begin_anew().await {
                return;
            }
            match parsed {
                Some(parsed) => {
                    let received = RecvOutcome { from_addr: opened.from, num_bytes_received: size, ..parsed };
                    if self.to.send(received).await.is_err() {
                        return;
                    }
                }
                None => self.drop(DropReason::NotGossip, from),
            }
        }
    }

    /// Replaces the parser. The old one may still hold a message, which must not be taken for the next one.
    async fn begin_anew(&mut self) -> bool {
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
                tracing::error!(%error, "can't receive gossip any more");
                false
            }
        }
    }

    fn open(&mut self, datagram: &[u8], from: SocketAddr) -> Result<Option<PlainMessage>, DropReason> {
        if self.seal.plain != PlaintextGossip::Reject && datagram.starts_with(&PLAIN) {
            return Ok(Some(PlainMessage { from, message: datagram.to_vec() }));
        }
        self.opener.open(&self.seal.ring(), datagram, clock::wall().0 / 1000)
    }

    async fn parse(&mut self, message: &[u8]) -> Option<RecvOutcome> {
        self.side.send(message).await.ok()?;
        let own = self.own;
        let parser = &mut self.parser;
        let parsing = async {
            loop {
                match parser.recv().await {
                    Ok(parsed) if parsed.from_addr == own => return Some(parsed),
                    Ok(_) => {}
                    Err(_) => return None,
                }
            }
        };
        timeout(INNER_LIMIT, AssertUnwindSafe(parsing).catch_unwind()).await.ok()?.ok()?
    }

    /// Counts a dropped datagram, and logs now and then, so that a sender of garbage can't fill the log.
    fn drop(&mut self, why: DropReason, from: SocketAddr) {
        self.seal.datagrams.count_dropped(why);
        if let Some(difference) = self.opener.clock.take() {
            self.seal.datagrams.tell_clock(difference);
        }
        *self.dropped.entry(why.why()).or_default() += 1;
        if self.told.elapsed() >= TELL {
            self.told = Instant::now();
            for (why, count) in std::mem::take(&mut self.dropped) {
                tracing::warn!(count, reason = why, last_peer = %from, "dropped datagrams that were sent to the gossip address");
            }
            if let Some(difference) = self.seal.datagrams.clock_difference() {
                tracing::warn!("{difference}");
            }
        }
    }
}

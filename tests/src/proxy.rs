//! A proxy in front of a node that can drop or delay the node's responses.
//!
//! ```text
//! other nodes ══ TCP, UDP ══▶ proxy ═════▶ node
//!             ◀═════════════ (lost) ◀═════
//! ```

use std::{
    collections::HashMap,
    future::pending,
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::join;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream, UdpSocket, tcp},
    sync::watch,
    task::JoinSet,
    time::sleep,
};

/// A running proxy. Dropping it closes all connections.
#[derive(Debug)]
pub struct Proxy {
    /// The address for other nodes.
    pub address: SocketAddr,
    /// Connections opened at or before this value of `cut` have their responses dropped.
    losing: Arc<AtomicU64>,
    /// Connection generation, which starts at 1 and is incremented by [`Proxy::cut`].
    cut: watch::Sender<u64>,
    silence: watch::Sender<()>,
    held: Backlog,
    _tasks: JoinSet<()>,
}

/// Response data that has not been forwarded yet.
#[derive(Debug, Clone, Default)]
struct Backlog {
    pace: watch::Sender<Pace>,
    /// The largest number of bytes buffered on any one connection.
    bytes: watch::Sender<usize>,
}

/// How quickly responses are forwarded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Pace {
    #[default]
    AtOnce,
    /// Forwards one megabyte per second.
    Slowly,
    /// Forwards everything after this delay.
    Delayed(Duration),
    Never,
}

impl Proxy {
    /// Starts a proxy for a node, which does not need to be running yet.
    ///
    /// # Panics
    /// Panics if no port is available.
    pub async fn before(node: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("failed to bind");
        let address = listener.local_addr().expect("listener is bound");
        let datagrams = UdpSocket::bind(address).await.expect("failed to bind UDP socket");
        let losing = Arc::default();
        let cut = watch::Sender::new(1);
        let silence = watch::Sender::default();
        let held = Backlog::default();
        let mut tasks = JoinSet::new();
        tasks.spawn(streams(listener, node, Arc::clone(&losing), cut.clone(), silence.clone(), held.clone()));
        tasks.spawn(gossip(Arc::new(datagrams), node));
        Self { address, losing, cut, silence, held, _tasks: tasks }
    }

    /// Drops all responses on proxied connections until the next call to [`Self::cut`].
    pub fn drop_responses(&self) {
        self.losing.store(*self.cut.borrow(), Ordering::SeqCst);
    }

    /// Forwards nothing more on the connections that are open, and never closes them. New connections work.
    pub fn silence_connections(&self) {
        self.silence.send_replace(());
    }

    /// Stops forwarding responses and waits until a connection has buffered `bytes` bytes.
    pub async fn hold_responses(&self, bytes: usize) {
        self.held.wait(Pace::Never, bytes).await;
    }

    /// Throttles responses to one megabyte per second on each connection, and waits until a connection has buffered
    /// `bytes` bytes.
    pub async fn slow_responses(&self, bytes: usize) {
        self.held.wait(Pace::Slowly, bytes).await;
    }

    /// Delays responses so that each round trip takes at least `delay`.
    pub fn delay_responses(&self, delay: Duration) {
        self.held.pace.send_replace(Pace::Delayed(delay));
    }

    /// Flushes the buffered data and resumes normal forwarding.
    pub fn release_responses(&self) {
        self.held.pace.send_replace(Pace::AtOnce);
    }

    /// Closes all connections. Responses on new connections are no longer dropped.
    pub fn cut(&self) {
        self.cut.send_modify(|cuts| *cuts += 1);
    }
}

impl Backlog {
    async fn wait(&self, pace: Pace, bytes: usize) {
        self.bytes.send_replace(0);
        self.pace.send_replace(pace);
        let _ = self.bytes.subscribe().wait_for(|waiting| *waiting >= bytes).await;
    }
}

async fn streams(
    listener: TcpListener,
    node: SocketAddr,
    losing: Arc<AtomicU64>,
    cut: watch::Sender<u64>,
    silence: watch::Sender<()>,
    held: Backlog,
) {
    let mut open = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        let losing = Arc::clone(&losing);
        let mut cut = cut.subscribe();
        let mut silence = silence.subscribe();
        let held = held.clone();
        open.spawn(async move {
            let Ok(server) = TcpStream::connect(node).await else { return };
            let (from_client, to_client) = client.into_split();
            let (from_server, to_server) = server.into_split();
            let made_at = *cut.borrow_and_update();
            // Wait for both directions, so that responses are still delivered after the node closes the connection.
            let mut both = pin!(join(
                forward(from_client, to_server, Backlog::default(), || false),
                forward(from_server, to_client, held, || losing.load(Ordering::SeqCst) >= made_at),
            ));
            tokio::select! {
                _ = &mut both => {}
                _ = silence.changed() => pending().await,
                _ = cut.changed() => {}
            }
        });
    }
}

async fn forward(mut from: tcp::OwnedReadHalf, mut to: tcp::OwnedWriteHalf, held: Backlog, loses: impl Fn() -> bool) {
    let mut pace = held.pace.subscribe();
    let mut waiting = Vec::new();
    loop {
        waiting.reserve(64 << 10);
        tokio::select! {
            read = from.read_buf(&mut waiting) => if !read.is_ok_and(|count| count > 0) { return },
            _ = pace.changed() => {}
        }
        let now = *pace.borrow_and_update();
        if now != Pace::AtOnce {
            held.bytes.send_modify(|max| *max = waiting.len().max(*max));
        }
        match now {
            Pace::AtOnce => {}
            Pace::Slowly => sleep(Duration::from_micros(waiting.len() as u64)).await,
            Pace::Delayed(delay) => {
                sleep(delay).await;
                // Pick up the rest of the response so that it isn't delayed twice. Any error resurfaces on the next
                // read.
                let _ = from.try_read_buf(&mut waiting);
            }
            Pace::Never => continue,
        }
        if !loses() && to.write_all(&waiting).await.is_err() {
            return;
        }
        waiting.clear();
    }
}

/// Forwards datagrams, using one upstream socket per sender so that replies can be routed back.
async fn gossip(datagrams: Arc<UdpSocket>, node: SocketAddr) {
    let mut senders: HashMap<SocketAddr, Arc<UdpSocket>> = HashMap::new();
    let mut responses = JoinSet::new();
    let mut buffer = vec![0; 64 << 10];
    while let Ok((count, from)) = datagrams.recv_from(&mut buffer).await {
        let socket = match senders.get(&from) {
            Some(socket) => Arc::clone(socket),
            None => {
                let Ok(socket) = UdpSocket::bind("127.0.0.1:0").await else { return };
                let socket = Arc::new(socket);
                let back = Arc::clone(&datagrams);
                responses.spawn(forward_replies(Arc::clone(&socket), back, from));
                senders.insert(from, Arc::clone(&socket));
                socket
            }
        };
        // UDP is unreliable anyway, so send errors are ignored.
        let _ = socket.send_to(&buffer[..count], node).await;
    }
}

async fn forward_replies(responses: Arc<UdpSocket>, back: Arc<UdpSocket>, to: SocketAddr) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(count) = responses.recv(&mut buffer).await {
        let _ = back.send_to(&buffer[..count], to).await;
    }
}

//! A proxy in front of a node. It can lose or delay what the node sends to others.
//!
//! ```text
//! other nodes ══ TCP, UDP ══▶ proxy ═════▶ node
//!             ◀═════════════ (lost) ◀═════
//! ```

use std::{
    collections::HashMap,
    net::SocketAddr,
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

/// A running proxy. Dropping this value ends all connections.
#[derive(Debug)]
pub struct Proxy {
    /// The address for other nodes.
    pub address: SocketAddr,
    /// The value of `cut` up to which connections lose the node's answers.
    losing: Arc<AtomicU64>,
    /// The number of cuts so far, plus 1.
    cut: watch::Sender<u64>,
    held: Backlog,
    _tasks: JoinSet<()>,
}

/// The node's data that others have not received yet.
#[derive(Debug, Clone, Default)]
struct Backlog {
    pace: watch::Sender<Pace>,
    /// The number of waiting bytes of one connection.
    bytes: watch::Sender<usize>,
}

/// The rate at which others receive the node's data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Pace {
    #[default]
    AtOnce,
    /// Forwards one megabyte a second.
    Slowly,
    /// Forwards everything after this delay.
    Delayed(Duration),
    Never,
}

impl Proxy {
    /// Starts a proxy in front of a node, which need not run yet.
    ///
    /// # Panics
    /// Without a free port.
    pub async fn before(node: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let datagrams = UdpSocket::bind(address).await.expect("the same port for datagrams");
        let losing = Arc::default();
        let cut = watch::Sender::new(1);
        let held = Backlog::default();
        let mut tasks = JoinSet::new();
        tasks.spawn(streams(listener, node, Arc::clone(&losing), cut.clone(), held.clone()));
        tasks.spawn(gossip(Arc::new(datagrams), node));
        Self { address, losing, cut, held, _tasks: tasks }
    }

    /// Drops what the node sends on the connections that others have opened, until the next cut.
    pub fn drop_responses(&self) {
        self.losing.store(*self.cut.borrow(), Ordering::SeqCst);
    }

    /// Holds what the node sends. Returns when `bytes` bytes of one connection wait.
    pub async fn hold_responses(&self, bytes: usize) {
        self.held.wait(Pace::Never, bytes).await;
    }

    /// Forwards one megabyte a second of what the node sends on each connection. Returns when `bytes` bytes of one
    /// connection wait.
    pub async fn slow_responses(&self, bytes: usize) {
        self.held.wait(Pace::Slowly, bytes).await;
    }

    /// Delays what the node sends, so that each round trip takes at least `delay`.
    pub fn delay_responses(&self, delay: Duration) {
        self.held.pace.send_replace(Pace::Delayed(delay));
    }

    /// Forwards the waiting data, and all later data at once.
    pub fn release_responses(&self) {
        self.held.pace.send_replace(Pace::AtOnce);
    }

    /// Ends all connections. Later connections lose nothing.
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
    held: Backlog,
) {
    let mut open = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        let losing = Arc::clone(&losing);
        let mut cut = cut.subscribe();
        let held = held.clone();
        open.spawn(async move {
            let Ok(server) = TcpStream::connect(node).await else { return };
            let (from_client, to_client) = client.into_split();
            let (from_server, to_server) = server.into_split();
            let made_at = *cut.borrow_and_update();
            // The node's data arrives even if the node has closed the connection since.
            let both = join(
                pass_on(from_client, to_server, Backlog::default(), || false),
                pass_on(from_server, to_client, held, || losing.load(Ordering::SeqCst) >= made_at),
            );
            tokio::select! {
                _ = both => {}
                _ = cut.changed() => {}
            }
        });
    }
}

async fn pass_on(mut from: tcp::OwnedReadHalf, mut to: tcp::OwnedWriteHalf, held: Backlog, loses: impl Fn() -> bool) {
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
                // The rest of the response has waited too. The next read reports an error again.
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

/// Forwards datagrams. Each sender has a socket of its own towards the node, so that answers reach the right one.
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
                responses.spawn(give_back(Arc::clone(&socket), back, from));
                senders.insert(from, Arc::clone(&socket));
                socket
            }
        };
        // A datagram may be lost.
        let _ = socket.send_to(&buffer[..count], node).await;
    }
}

async fn give_back(responses: Arc<UdpSocket>, back: Arc<UdpSocket>, to: SocketAddr) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(count) = responses.recv(&mut buffer).await {
        let _ = back.send_to(&buffer[..count], to).await;
    }
}

//! WebSocket clients that follow a broadcast while the publishing entities move and crash.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering},
};

use axum::{
    Router,
    extract::{Path, State, WebSocketUpgrade, ws::WebSocket},
    response::Response,
    routing::{any, post},
};
use futures_util::{StreamExt as _, future::join_all};
use outpost::{BoxError, Broadcast, Module, Subscription};
use outpost_testkit::{TestCluster, until, within};
use tokio::net::TcpStream;
use tokio_tungstenite::{
    WebSocketStream, client_async_with_config,
    tungstenite::{Message, protocol::WebSocketConfig},
};
use wallets::v1::{Balance, DepositRequest, WalletHandle};

use crate::cluster::nodes;

/// Read buffer size for both ends of each socket.
pub const BUFFER: usize = 1024;
/// The message that notifies a client of a gap. All other messages are balances.
const GAP: &str = "gap";
/// The shard that contains `OWNER`'s wallet.
const SHARD: &str = "wallets/105";
const OWNER: &str = "ada";

/// The client's end of a socket.
pub type Socket = WebSocketStream<TcpStream>;

/// Returns a web module that streams balances over a WebSocket at `/live/KEY` and broadcasts a balance on
/// `POST /send/KEY/CENTS`.
#[must_use]
pub fn site() -> Module {
    let send = async |State(topic): State<Broadcast<Balance>>, Path((key, free)): Path<(String, u64)>| {
        topic.send(&key, Balance { free, held: 0 }).map_err(outpost::web::Error::from)
    };
    Module::web("site", move |topic: Broadcast<Balance>| async move {
        let router = Router::new().route("/live/{key}", any(open)).route("/send/{key}/{cents}", post(send));
        Ok::<Router, BoxError>(router.with_state(topic))
    })
}

async fn open(State(topic): State<Broadcast<Balance>>, Path(key): Path<String>, upgrade: WebSocketUpgrade) -> Response {
    let balances = topic.subscribe(&key).await;
    upgrade.read_buffer_size(BUFFER).on_upgrade(|socket| relay(balances, socket))
}

async fn relay(mut balances: Subscription<Balance>, mut socket: WebSocket) {
    loop {
        let text = tokio::select! {
            balance = balances.recv() => balance.map_or_else(|_| GAP.to_owned(), |balance| balance.free.to_string()),
            message = socket.recv() => match message {
                Some(Ok(_)) => continue,
                _ => return,
            },
        };
        if socket.send(text.into()).await.is_err() {
            return;
        }
    }
}

/// Opens a socket for the balances of a key.
///
/// # Panics
/// Panics if the connection or the handshake fails.
pub async fn connect(at: SocketAddr, key: &str) -> Socket {
    let stream = TcpStream::connect(at).await.expect("failed to connect");
    let config = WebSocketConfig::default().read_buffer_size(BUFFER);
    client_async_with_config(format!("ws://localhost/live/{key}"), stream, Some(config))
        .await
        .expect("failed to set up socket")
        .0
}

/// An event observed by a WebSocket client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SocketEvent {
    /// A balance, in cents.
    Balance(u64),
    /// Balances may have been missed.
    Gap,
    /// The socket was closed.
    Closed,
}

/// Waits for the next event on the socket.
pub async fn news(socket: &mut Socket) -> SocketEvent {
    match socket.next().await {
        Some(Ok(Message::Text(text))) => text.parse().map_or(SocketEvent::Gap, SocketEvent::Balance),
        _ => SocketEvent::Closed,
    }
}

/// Statistics for one socket following a balance that grows one cent at a time.
#[derive(Debug, Default)]
pub struct SocketStats {
    /// The number of balances received.
    pub balances: u64,
    /// The number of gap notifications received.
    pub told_gaps: u64,
    /// The number of times that balances were skipped without a gap notification.
    pub silent_gaps: u64,
    /// Whether the socket was closed before the final balance arrived.
    pub is_closed: bool,
}

/// Amount of the final deposit, which is larger than any earlier balance.
const LAST: u32 = 1 << 30;

async fn follow(mut socket: Socket) -> SocketStats {
    let mut seen = SocketStats::default();
    let mut last = Some(0);
    loop {
        match news(&mut socket).await {
            SocketEvent::Closed => return SocketStats { is_closed: true, ..seen },
            SocketEvent::Gap => {
                seen.told_gaps += 1;
                last = None;
            }
            SocketEvent::Balance(free) => {
                let step = if free < LAST.into() { 1 } else { LAST.into() };
                seen.balances += 1;
                seen.silent_gaps += u64::from(last.is_some_and(|last| free != last + step));
                last = Some(free);
                if free >= LAST.into() {
                    return seen;
                }
            }
        }
    }
}

/// Makes continuous deposits while the wallet's shard moves and its host crashes. The sockets connect to a third node.
///
/// # Panics
/// Panics if the cluster does not recover.
pub async fn through_faults(sockets: usize, moves: usize, crashes: usize) -> Vec<SocketStats> {
    let setup = nodes(3).initial_nodes(3).set("cluster.lease_duration", "2s");
    let mut cluster = setup.start(|| wallets::app().add(site())).await;
    let wallets: WalletHandle = cluster.handle("n1");
    let mut followers = tokio::task::JoinSet::new();
    let edge = cluster.node("n1").ingress_address();
    for socket in join_all((0..sockets).map(|_| connect(edge, OWNER))).await {
        followers.spawn(follow(socket));
    }
    let deposit = |cents| wallets.deposit(DepositRequest { owner: OWNER.to_owned(), cents });
    let is_over = AtomicBool::new(false);
    let deposits = async {
        let mut pace = tokio::time::interval(std::time::Duration::from_millis(20));
        pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while !is_over.load(Ordering::Relaxed) {
            pace.tick().await;
            // Some deposits are expected to fail during a crash.
            let _ = deposit(1).await;
        }
    };
    let faults = async {
        disturb(&mut cluster, moves, crashes).await;
        is_over.store(true, Ordering::Relaxed);
    };
    tokio::join!(deposits, faults);
    until("the last deposit", async || deposit(LAST).await.map_err(|status| status.to_string())).await;
    within("the last balance at each socket", followers.join_all()).await
}

async fn disturb(cluster: &mut TestCluster, moves: usize, crashes: usize) {
    let mut hosts = ["n2", "n3"].into_iter().cycle();
    for host in hosts.by_ref().take(moves) {
        cluster.move_module(SHARD, host).await;
    }
    for host in hosts.take(crashes) {
        cluster.move_module(SHARD, host).await;
        cluster.kill(host);
        cluster.host_of(SHARD).await;
        cluster.restart(host).await;
    }
    // The last deposit must not fall into a gap.
    cluster.move_module(SHARD, "n1").await;
}

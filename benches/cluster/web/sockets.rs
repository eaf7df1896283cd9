//! Compares WebSocket fan-out with a single axum process that uses a broadcast channel. Requires `ulimit -n 16000`.

use std::net::SocketAddr;

use axum::{
    Router,
    extract::{Path, State, WebSocketUpgrade, ws::WebSocket},
    routing::{any, post},
};
use futures_util::{StreamExt as _, stream};
use outpost_tests::{
    live::{self, BUFFER, SocketEvent, SocketStats},
    measure::{Process, median, quantile, runtime},
};
use tokio::{
    sync::{broadcast, mpsc},
    task::JoinSet,
    time::Instant,
};

use crate::{
    http_client::Client,
    nodes::store_in,
    plan::Plan,
    report::{Cell, Report, hundredths, tenths, whole},
    rounds::{median_of, progress, ratio, rotation},
};

const SOCKETS: usize = 15_000;
/// Number of messages sent sequentially in each round.
const MESSAGES: u64 = 7;
const SERVERS: [(&str, usize); 3] = [("axum", 0), ("Outpost, 1 node", 1), ("Outpost, 3 nodes", 3)];

/// Returns the plain axum equivalent of the routes in [`live::site`].
pub(super) fn router() -> Router {
    let open = async |State(topic): State<broadcast::Sender<u64>>, upgrade: WebSocketUpgrade| {
        let balances = topic.subscribe();
        upgrade.read_buffer_size(BUFFER).on_upgrade(|socket| relay(balances, socket))
    };
    let send = async |State(topic): State<broadcast::Sender<u64>>, Path((_, free)): Path<(String, u64)>| {
        // Sending only fails if no sockets are connected.
        let _ = topic.send(free);
    };
    let router = Router::new().route("/live/{key}", any(open)).route("/send/{key}/{cents}", post(send));
    router.with_state(broadcast::Sender::new(1024))
}

async fn relay(mut balances: broadcast::Receiver<u64>, mut socket: WebSocket) {
    loop {
        let text = tokio::select! {
            balance = balances.recv() => balance.expect("sockets never lag behind").to_string(),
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

struct Round {
    /// Increase in server RSS per socket after all messages were sent, in KiB.
    kib: f64,
    p50_ms: f64,
    p99_ms: f64,
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("sockets", "WebSocket fan-out vs. plain axum with a broadcast channel");
    let mut rounds = [const { Vec::new() }; SERVERS.len()];
    for round in 0..plan.rounds {
        progress("sockets", round, plan.rounds);
        for turn in rotation(SERVERS.len(), round) {
            rounds[turn].push(runtime(1).block_on(measure(SERVERS[turn].1)));
        }
    }
    let row = |((server, _), own): (&(&str, usize), &Vec<Round>)| {
        let p99 = |it: &Round| it.p99_ms;
        let times = [
            whole(median_of(own, |it| it.p50_ms)),
            whole(median_of(own, p99)),
            hundredths(ratio(own, &rounds[0], p99)),
        ];
        [Cell::from(*server), tenths(median_of(own, |it| it.kib))].into_iter().chain(times).collect()
    };
    let columns = ["server", "memory per socket (KiB)", "p50 (ms)", "p99 (ms)", "p99 vs. axum"];
    report.table(
        "Broadcasting one message to 15,000 sockets",
        &columns,
        SERVERS.iter().zip(&rounds).map(row).collect(),
    );

    eprintln!("sockets: moves and crashes ...");
    let seen = runtime(2).block_on(live::through_faults(1_000, 100, 10));
    let parts: [fn(&SocketStats) -> u64; 4] =
        [|it| it.balances, |it| it.told_gaps, |it| it.silent_gaps, |it| it.is_closed.into()];
    let sums = parts.map(|part| whole(seen.iter().map(part).sum::<u64>() as f64));
    let columns = ["messages", "reported gaps", "unreported gaps", "sockets closed"];
    report.table("1,000 sockets following one entity through 100 moves and 10 crashes", &columns, vec![sums.into()]);
}

/// Starts the given number of nodes, or plain axum if `nodes` is zero. Returns each process with its client-facing
/// address.
fn start(nodes: usize, store: &str) -> Vec<(Process, SocketAddr)> {
    let server = if nodes == 0 { "web axum".to_owned() } else { format!("web node {store}") };
    let servers = (0..nodes.max(1)).map(|_| Process::serving(&server, None));
    servers.map(|(process, addresses)| (process, addresses[0])).collect()
}

async fn measure(nodes: usize) -> Round {
    let dir = tempfile::tempdir().expect("failed to create temporary directory");
    let servers = start(nodes, &store_in(dir.path()));
    let send = async |cents: u64| {
        let mut client = Client::connect(servers[0].1, &format!("POST /send/all/{cents}"), "", "").await;
        let started_at = Instant::now();
        client.ask().await.expect("call failed");
        started_at
    };
    // A node may not be following the sender yet. It reports a gap once it is, so keep sending until a message gets
    // through.
    for (_, address) in &servers {
        let mut socket = live::connect(*address, "all").await;
        send(0).await;
        while live::news(&mut socket).await == SocketEvent::Gap {
            send(0).await;
        }
    }
    let resident = || servers.iter().map(|(process, _)| process.resident_kib()).sum::<u64>();
    let before = resident();
    let (arrivals, mut arrived) = mpsc::channel(SOCKETS);
    let mut readers = JoinSet::new();
    let addresses = servers.iter().map(|(_, address)| *address).cycle().take(SOCKETS);
    let mut sockets = stream::iter(addresses).map(|address| live::connect(address, "all")).buffer_unordered(32);
    while let Some(mut socket) = sockets.next().await {
        let arrivals = arrivals.clone();
        readers.spawn(async move {
            loop {
                match live::news(&mut socket).await {
                    SocketEvent::Balance(1..) => {
                        arrivals.try_send(Instant::now()).expect("the channel has capacity for every socket")
                    }
                    SocketEvent::Balance(0) | SocketEvent::Gap => {}
                    SocketEvent::Closed => panic!("socket closed by the server"),
                }
            }
        });
    }
    let mut messages = Vec::new();
    for cents in 1..=MESSAGES {
        let started_at = send(cents).await;
        let mut times = Vec::new();
        while times.len() < SOCKETS {
            times.push((arrived.recv().await.expect("the channel is never closed") - started_at).as_secs_f64() * 1e3);
        }
        messages.push(times);
    }
    let part = |part| median(messages.iter().map(|times| quantile(times.iter().copied(), part)));
    let kib = resident().saturating_sub(before) as f64 / SOCKETS as f64;
    readers.shutdown().await;
    Round { kib, p50_ms: part(0.5), p99_ms: part(0.99) }
}

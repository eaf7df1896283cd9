//! Measures the impact of moving a stateful module on its callers, and the time needed to drain a node.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use outpost::ConfigSources;
use outpost_proto::admin::v1::{
    Cluster, CordonRequest, DrainRequest, Event, EventsRequest, MoveRequest, admin_client::AdminClient,
};
use outpost_tests::{
    measure::{connect, quantile, runtime},
    parts,
    store::v1::{AppendRequest, FillRequest, ListRequest, store_client::StoreClient},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{Instant, sleep},
};
use tonic::transport::Channel;

use crate::{
    nodes::{Nodes, store_in, until},
    plan::Plan,
    report::{Cell, Report, hundredths, tenths, whole},
};

/// Number of clients. Together they make about 5,000 calls per second.
const CLIENTS: usize = 16;
const PAUSE: Duration = Duration::from_millis(3);
/// Delay between moves.
const QUIET: Duration = Duration::from_millis(150);
const MIB: u64 = 1 << 20;

/// Maximum number of moves, limited by how many events the cluster retains.
const MAX_MOVES: usize = 60;

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    let moves = plan.moves.min(MAX_MOVES);
    report.section("state", "moving a stateful module under load");
    runtime(2).block_on(async {
        let mut rows = Vec::new();
        let mut pauses = Vec::new();
        for size in [MIB, 256 * MIB] {
            let measured = measure(size, moves).await;
            pauses.push(measured.median_pause);
            let ratio = measured.median_pause / pauses[0];
            rows.push(vec![
                whole((size / MIB) as f64),
                tenths(measured.median_pause),
                tenths(measured.slow_pause),
                hundredths(ratio),
                tenths(measured.median_slowest),
                tenths(measured.slow_slowest),
                tenths(measured.sealed),
                tenths(measured.quiet),
                Cell::from(measured.calls),
                tenths(measured.copied),
            ]);
        }
        let columns = [
            "state (MiB)",
            "max latency during handover, median (ms)",
            "max latency during handover, p99 (ms)",
            "median vs. 1 MiB",
            "max latency during move, median (ms)",
            "max latency during move, p99 (ms)",
            "pause reported by nodes, median (ms)",
            "max latency without a move, median (ms)",
            "requests and outcomes",
            "copy time, median (ms)",
        ];
        report.table(&format!("{moves} moves, {CLIENTS} clients with {PAUSE:?} between calls"), &columns, rows);
        let TransferTimes { moved, plain, kept } = copies(plan.moves.clamp(1, 9)).await;
        let row = |what: &str, took: f64| vec![Cell::from(what.to_owned()), whole(took), hundredths(plain / took)];
        report.table(
            "Transferring 256 MiB over loopback, no load",
            &["method", "median (ms)", "throughput vs. raw TCP"],
            vec![
                row("raw TCP, data discarded", plain),
                row("raw TCP, data stored in newly allocated memory", kept),
                row("module move, until the target has a copy (including both digests)", moved),
            ],
        );
    });
}

/// Median transfer times, in milliseconds.
struct TransferTimes {
    moved: f64,
    plain: f64,
    kept: f64,
}

/// Measures state transfer time, interleaved with raw TCP transfers of the same size.
async fn copies(rounds: usize) -> TransferTimes {
    let nodes = Nodes::start(3, &["cluster.max_rebalance_moves=0"]).await;
    let first = nodes.node("node-1");
    let mut store = StoreClient::new(connect(first.ingress).await);
    store.fill(FillRequest { bytes: 256 * MIB }).await.expect("failed to fill the store");
    let mut plain = Vec::new();
    let mut kept = Vec::new();
    for number in 0..rounds {
        plain.push(plain_copy(256 * MIB, false).await.as_secs_f64() * 1e3);
        kept.push(plain_copy(256 * MIB, true).await.as_secs_f64() * 1e3);
        move_store(&first.admin, &format!("node-{}", (number + 1) % 3 + 1)).await;
        sleep(QUIET).await;
    }
    let moved = quantile(copied(&events(&first.admin).await), 0.5);
    TransferTimes { moved, plain: quantile(plain, 0.5), kept: quantile(kept, 0.5) }
}

struct MoveResults {
    median_pause: f64,
    slow_pause: f64,
    median_slowest: f64,
    slow_slowest: f64,
    sealed: f64,
    quiet: f64,
    copied: f64,
    calls: String,
}

/// A record of a completed call, including its error if it failed.
struct CallRecord {
    sent: Instant,
    took: Duration,
    id: String,
    failed: Option<String>,
}

async fn client(name: usize, channel: Channel, until: Instant) -> Vec<CallRecord> {
    let mut store = StoreClient::new(channel);
    let mut done = Vec::new();
    for number in 0.. {
        if Instant::now() >= until {
            break;
        }
        let id = format!("{name} {number}");
        let sent = Instant::now();
        let response = store.append(AppendRequest { id: id.clone(), take_ms: 0 }).await;
        done.push(CallRecord {
            sent,
            took: sent.elapsed(),
            id,
            failed: response.err().map(|status| status.to_string()),
        });
        sleep(PAUSE).await;
    }
    done
}

async fn measure(size: u64, moves: usize) -> MoveResults {
    let nodes = Nodes::start(3, &["cluster.max_rebalance_moves=0"]).await;
    let first = nodes.node("node-1");
    let mut store = StoreClient::new(connect(first.ingress).await);
    store.fill(FillRequest { bytes: size }).await.expect("failed to fill the store");
    let resident = || nodes.all().map(|(_, node)| node.process.resident_kib()).max().unwrap_or_default() / 1024;
    let mut clients = JoinSet::new();
    let step = QUIET * 2 + if size > MIB { Duration::from_millis(1500) } else { Duration::from_millis(100) };
    let end = Instant::now()
        + step * u32::try_from(moves).expect("the number of moves fits in a `u32`")
        + Duration::from_secs(2);
    for name in 0..CLIENTS {
        let address = nodes.node(&format!("node-{}", name % 3 + 1)).ingress;
        let channel = connect(address).await;
        clients.spawn(client(name, channel, end));
    }
    sleep(Duration::from_secs(1)).await;
    let before = resident();
    let clock = ClockAnchor::now();
    let mut times = Vec::new();
    for number in 0..moves {
        let quiet = Instant::now();
        sleep(QUIET).await;
        let started_at = Instant::now();
        move_store(&first.admin, &format!("node-{}", (number + 1) % 3 + 1)).await;
        let ended = Instant::now();
        // Attribute stalls shortly after the move to the move as well.
        sleep(QUIET / 3).await;
        times.push((quiet, started_at, ended + QUIET / 3));
    }
    let after = resident();
    let mut done = Vec::new();
    while let Some(client) = clients.join_next().await {
        done.extend(client.expect("client task panicked"));
    }
    let slowest = |from: Instant, to: Instant| {
        let within = done.iter().filter(|call| call.sent + call.took >= from && call.sent <= to);
        within.map(|call| call.took.as_secs_f64() * 1e3).fold(0.0, f64::max)
    };
    let all: Vec<f64> = times.iter().map(|(_, started_at, ended)| slowest(*started_at, *ended)).collect();
    let quiets: Vec<f64> = times.iter().map(|(quiet, started_at, _)| slowest(*quiet, *started_at)).collect();
    let list = store.list(ListRequest {}).await.expect("failed to list entries").into_inner();
    let there: std::collections::HashSet<&String> = list.ids.iter().collect();
    let failed: Vec<&String> = done.iter().filter_map(|call| call.failed.as_ref()).collect();
    let lost = done.iter().filter(|call| call.failed.is_none() && !there.contains(&call.id)).count();
    let events = events(&first.admin).await;
    // The handover lasts from the point at which the source may close its gate until the target reports that it is
    // serving.
    let pauses: Vec<f64> =
        closed(&events).into_iter().map(|(from, to)| slowest(clock.instant(from), clock.instant(to + 1))).collect();
    assert_eq!(pauses.len(), moves, "expected a `moved` event for every move");
    let calls = format!(
        "{} requests: {} failed{}, {lost} lost, {} duplicated; max RSS {before} MiB before, {after} MiB after",
        done.len(),
        failed.len(),
        failed.first().map(|first| format!(" ({first})")).unwrap_or_default(),
        list.repeated.len()
    );
    MoveResults {
        median_pause: quantile(pauses.iter().copied(), 0.5),
        slow_pause: quantile(pauses, 0.99),
        median_slowest: quantile(all.iter().copied(), 0.5),
        slow_slowest: quantile(all, 0.99),
        sealed: quantile(sealed(&events), 0.5),
        quiet: quantile(quiets, 0.5),
        copied: quantile(copied(&events), 0.5),
        calls,
    }
}

async fn move_store(admin: &AdminClient<Channel>, to: &str) {
    let request = MoveRequest { module: "store".into(), node: to.into(), ..MoveRequest::default() };
    // A move is rejected until the previous one has completed, so retry.
    while admin.clone().r#move(request.clone()).await.is_err() {
        sleep(Duration::from_millis(5)).await;
    }
    let there = |view: &Cluster| {
        let module = view.modules.iter().find(|module| module.name == "store");
        module.is_some_and(|module| {
            module.active_move.is_none()
                && module.state == "serving"
                && matches!(&*module.hosts, [host] if host.node == to && host.state == "serving")
        })
    };
    until(admin, "the store to move", there).await;
}

async fn events(admin: &AdminClient<Channel>) -> Vec<Event> {
    let mut stream =
        admin.clone().events(EventsRequest::default()).await.expect("failed to read the event log").into_inner();
    let mut events = Vec::new();
    while let Some(event) = stream.message().await.expect("failed to read the event log") {
        if event.module == "store" {
            events.push(event);
        }
    }
    events
}

/// Returns how long calls were paused during each move according to the event log, in milliseconds.
fn sealed(events: &[Event]) -> Vec<f64> {
    let waited = events.iter().filter_map(|event| {
        let (_, text) = event.text.split_once("calls waited for ")?;
        // Other details may follow the duration.
        let text = text.split([';', ':']).next()?;
        let (number, unit) = text.split_at(text.find(|c: char| c.is_alphabetic() || c == 'µ')?);
        let number: f64 = number.parse().ok()?;
        Some(match unit {
            "s" => number * 1e3,
            "ms" => number,
            _ => number / 1e3,
        })
    });
    waited.collect()
}

/// Returns the intervals during which a move may have delayed calls, as Unix timestamps in milliseconds.
fn closed(events: &[Event]) -> Vec<(u64, u64)> {
    let mut prepared = 0;
    let mut closed = Vec::new();
    for event in events {
        match event.kind.as_str() {
            "move-prepared" => prepared = event.at_ms,
            "moved" => closed.push((prepared, event.at_ms)),
            _ => {}
        }
    }
    closed
}

/// A reference point for converting wall-clock timestamps to `Instant`s.
struct ClockAnchor {
    wall_ms: u64,
    instant: Instant,
}

impl ClockAnchor {
    #[expect(clippy::disallowed_methods, reason = "events are timestamped with the wall clock")]
    fn now() -> Self {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).expect("system time is before the Unix epoch");
        Self {
            wall_ms: u64::try_from(wall.as_millis()).expect("the timestamp fits in a `u64`"),
            instant: Instant::now(),
        }
    }

    fn instant(&self, wall_ms: u64) -> Instant {
        self.instant + Duration::from_millis(wall_ms.saturating_sub(self.wall_ms))
    }
}

/// Returns the time from the start of each move until the target had a copy of the state, in milliseconds.
fn copied(events: &[Event]) -> Vec<f64> {
    let mut started = 0;
    let mut took = Vec::new();
    for event in events {
        match event.kind.as_str() {
            "move-started" => started = event.at_ms,
            "move-prepared" => took.push(event.at_ms.saturating_sub(started) as f64),
            _ => {}
        }
    }
    took
}

/// Measures the time needed to send `bytes` bytes between two tasks over TCP.
async fn plain_copy(bytes: u64, keep: bool) -> Duration {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("failed to bind listener");
    let address: SocketAddr = listener.local_addr().expect("failed to get local address");
    let mut copying = JoinSet::new();
    copying.spawn(async move {
        let mut stream = TcpStream::connect(address).await.expect("failed to connect");
        let chunk = vec![7; 256 << 10];
        for _ in 0..bytes / chunk.len() as u64 {
            stream.write_all(&chunk).await.expect("write failed");
        }
    });
    let (mut stream, _) = listener.accept().await.expect("failed to accept connection");
    let started_at = Instant::now();
    let mut buffer = vec![0; 256 << 10];
    let mut all = Vec::new();
    loop {
        let read = stream.read(&mut buffer).await.expect("read failed");
        if read == 0 {
            return started_at.elapsed();
        }
        if keep {
            all.push(buffer[..read].to_vec());
        }
    }
}

pub(crate) fn drain(plan: &Plan, report: &mut Report) {
    report.section("drain", "draining a node with 100 stateful modules");
    runtime(2).block_on(async {
        let mut took = Vec::new();
        let dir = tempfile::tempdir().expect("failed to create temporary directory");
        let store = store_in(dir.path());
        let first = start("node-1", &store).await;
        let admin = AdminClient::new(connect(first.admin_address().expect("the admin API should be enabled")).await);
        let all_on = |node: &'static str| {
            move |view: &Cluster| {
                let on = |host: &outpost_proto::admin::v1::ModuleHost| host.node == node && host.state == "serving";
                let served =
                    view.modules.iter().filter(|module| module.active_move.is_none() && module.hosts.iter().all(on));
                served.count() == parts::PARTS && view.modules.iter().all(|module| module.state == "serving")
            }
        };
        until(&admin, "all modules to start on node-1", all_on("node-1")).await;
        let second = start("node-2", &store).await;
        for round in 0..plan.rounds {
            let (from, to) = if round % 2 == 0 { ("node-1", "node-2") } else { ("node-2", "node-1") };
            let ready = |view: &Cluster| view.nodes.iter().filter(|node| node.state == "ready").count() == 2;
            until(&admin, "both nodes", ready).await;
            let started_at = Instant::now();
            let request = DrainRequest { node: from.into(), ..DrainRequest::default() };
            admin.clone().drain(request).await.expect("failed to drain node");
            until(&admin, "all modules to move to the other node", all_on(to)).await;
            took.push(started_at.elapsed().as_secs_f64() * 1e3);
            let back = CordonRequest { node: from.into(), cordoned: false, ..CordonRequest::default() };
            admin.clone().cordon(back).await.expect("failed to uncordon node");
        }
        let rows = vec![vec![
            whole(parts::PARTS as f64),
            tenths(quantile(took.iter().copied(), 0.5)),
            tenths(quantile(took.iter().copied(), 1.0)),
        ]];
        report.table("Drain duration", &["modules", "median (ms)", "max (ms)"], rows);
        second.stop().await;
        first.stop().await;
    });
}

/// Starts a node in this process.
async fn start(name: &str, store: &str) -> outpost::Node {
    let sources = ConfigSources::on_free_ports()
        .set("node.name", name)
        .set("cluster.max_rebalance_moves", "0")
        .set("cluster.gossip_interval", "100ms")
        .set("store.url", store);
    parts::app().start(&sources).await.expect("failed to start node")
}

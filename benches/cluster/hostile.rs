//! Shows the memory of a node under hostile clients, and the times of an honest client beside them.
//!
//! Each load has a new node with the default settings. Its module never answers a call that asks for that.

use std::{fs, future::pending, net::SocketAddr, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use outpost_tests::{
    measure::{ask, connect, quantile, runtime},
    stranger::{Exchange, GRPC, Stranger, compressed, envelope},
    v1::{Ask, Deed},
};
use prost::Message as _;
use tokio::{io::AsyncWriteExt as _, net::TcpStream, time::sleep};

use crate::{
    clients::{Clients, Manner},
    nodes::Nodes,
    plan::Plan,
    report::{Cell, Report, tenths, whole},
};

const LINE: &str = "POST /kinds.v1.Relay/Unary";
const LARGE: usize = 4_000_000;
/// The limit of the nodes. It is below the usual limit of open files, so that this program can pass it.
const CONNECTIONS: usize = 400;

#[derive(Debug, Clone, Copy)]
enum Attack {
    Nobody,
    JsonBombs,
    GrpcBombs,
    UnfinishedBodies,
    Heads,
    HalfRequests,
    UnreadResponses,
}

const ATTACKS: [(Attack, &str); 7] = [
    (Attack::Nobody, "none"),
    (Attack::JsonBombs, "250 JSON calls of zstd, 4 MB each"),
    (Attack::GrpcBombs, "250 gRPC calls of zstd, 4 MB each"),
    (Attack::UnfinishedBodies, "128 unfinished bodies of 4 MB"),
    (Attack::Heads, "25,000 heads without a message"),
    (Attack::HalfRequests, "a half-sent request on each connection"),
    (Attack::UnreadResponses, "answers of 4 MB that nobody reads, 10 a second"),
];

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.part("hostile", "hostile clients");
    let rows = ATTACKS.map(|(attack, name)| runtime(2).block_on(measure(attack, name, plan.time * 5)));
    let columns = ["load", "peak memory above idle, MiB", "honest calls", "failed", "p50 ms", "p99 ms"];
    report.table("A bound of 128 MiB for requests, and one for answers", &columns, rows.into());
}

/// Returns the largest resident memory that a process has had.
fn peak_mib(pid: u32) -> f64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("a process");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("the peak");
    line.trim().trim_end_matches(" kB").parse::<f64>().expect("a number") / 1024.0
}

async fn measure(attack: Attack, name: &str, time: Duration) -> Vec<Cell> {
    let nodes = Nodes::start(1, 1, &[&format!("ingress.max_connections={CONNECTIONS}")]).await;
    let node = nodes.node("node-1");
    let idle = peak_mib(node.pid());
    let honest = async {
        // The honest client connects while the attack goes on.
        sleep(Duration::from_millis(1500)).await;
        let manner = Manner { clients: 1, pause: Duration::from_millis(2), deadline: time };
        let clients = Clients::start(&[connect(node.ingress).await], manner);
        sleep(time).await;
        clients.take()
    };
    let calls = tokio::select! {
        calls = honest => calls,
        () = attack.run(node.ingress) => unreachable!("an attack has no end"),
    };
    let times = || calls.iter().map(|call| (call.ended - call.sent).as_secs_f64() * 1e3);
    vec![
        name.into(),
        whole(peak_mib(node.pid()) - idle),
        whole(calls.len() as f64),
        whole(calls.iter().filter(|call| call.response.is_err()).count() as f64),
        tenths(quantile(times(), 0.5)),
        tenths(quantile(times(), 0.99)),
    ]
}

impl Attack {
    /// Makes the load, and keeps it.
    async fn run(self, node: SocketAddr) {
        let hanging = Ask { deed: Deed::Hang.into(), ..ask(LARGE) }.encode_to_vec();
        let grpc_head = [GRPC, ("grpc-encoding", "zstd")];
        match self {
            Self::Nobody => pending().await,
            Self::JsonBombs => {
                let body = compressed(format!(r#"{{"deed":"DEED_HANG","text":"{}"}}"#, "a".repeat(LARGE)).as_bytes());
                let head = [("content-type", "application/json"), ("content-encoding", "zstd")];
                waves(node, 250, async |stranger| stranger.send(LINE, &head, body.clone()).await).await;
            }
            Self::GrpcBombs => {
                let body = envelope(1, &compressed(&hanging));
                waves(node, 250, async |stranger| stranger.send(LINE, &grpc_head, body.clone()).await).await;
            }
            Self::UnfinishedBodies => {
                let body = Bytes::from(envelope(0, &hanging)).slice(..LARGE);
                let begin = async |stranger: &Stranger| {
                    let mut exchange = stranger.begin(LINE, &[GRPC]).await;
                    exchange.write(body.clone());
                    exchange
                };
                waves(node, 128, begin).await;
            }
            Self::Heads => {
                join_all((0..100).map(|_| waves(node, 250, async |stranger| stranger.begin(LINE, &[GRPC]).await)))
                    .await;
            }
            Self::HalfRequests => {
                let _sockets = join_all((0..CONNECTIONS).map(|_| half_request(node))).await;
                pending().await
            }
            Self::UnreadResponses => {
                let body = envelope(1, &compressed(&ask(LARGE).encode_to_vec()));
                let mut held = Vec::new();
                loop {
                    let stranger = Stranger::deaf(node).await;
                    held.push((stranger.send(LINE, &grpc_head, body.clone()).await, stranger));
                    sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }
}

/// Begins this many calls on a new connection, every three seconds. The earlier connections stay.
async fn waves(node: SocketAddr, calls: usize, begin: impl AsyncFn(&Stranger) -> Exchange) {
    let mut held = Vec::new();
    loop {
        let stranger = Stranger::connect(node).await;
        held.push((join_all((0..calls).map(|_| begin(&stranger))).await, stranger));
        sleep(Duration::from_secs(3)).await;
    }
}

async fn half_request(node: SocketAddr) -> TcpStream {
    let mut socket = TcpStream::connect(node).await.expect("an open port");
    let head =
        format!("{LINE} HTTP/1.1\r\nhost: node\r\ncontent-type: application/json\r\ncontent-length: 2\r\n\r\n{{");
    // The node may have closed the socket.
    let _ = socket.write_all(head.as_bytes()).await;
    socket
}

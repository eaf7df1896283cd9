//! Measures a node's memory usage under attack, and the latency that a well-behaved client sees in the meantime.
//!
//! Each attack runs against a fresh node with default settings. Attackers can make the module hang by setting
//! [`Deed::Hang`] in the request.

use std::{fs, future::pending, net::SocketAddr, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use outpost_tests::{
    measure::{ask, connect, quantile, runtime},
    stranger::{Exchange, GRPC, H2Client, compressed, envelope},
    v1::{Ask, Deed},
};
use prost::Message as _;
use tokio::{io::AsyncWriteExt as _, net::TcpStream, time::sleep};

use crate::{
    clients::{ClientConfig, Clients},
    nodes::Nodes,
    plan::Plan,
    report::{Cell, Report, tenths, whole},
};

const LINE: &str = "POST /kinds.v1.Relay/Unary";
const LARGE: usize = 4_000_000;
/// Connection limit of the node. This is below the usual open file limit so that the benchmark can exceed it.
const CONNECTIONS: usize = 400;

#[derive(Debug, Clone, Copy)]
enum Attack {
    None,
    JsonBombs,
    GrpcBombs,
    UnfinishedBodies,
    HeadersOnly,
    HalfRequests,
    UnreadResponses,
}

const ATTACKS: [(Attack, &str); 7] = [
    (Attack::None, "none"),
    (Attack::JsonBombs, "250 zstd bombs over JSON, 4 MB each"),
    (Attack::GrpcBombs, "250 zstd bombs over gRPC, 4 MB each"),
    (Attack::UnfinishedBodies, "128 incomplete 4 MB request bodies"),
    (Attack::HeadersOnly, "25,000 requests with headers but no body"),
    (Attack::HalfRequests, "a partial request on every connection (Slowloris)"),
    (Attack::UnreadResponses, "unread 4 MB responses, 10 per second"),
];

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("hostile", "hostile clients");
    let rows = ATTACKS.map(|(attack, name)| runtime(2).block_on(measure(attack, name, plan.time * 5)));
    let columns = ["attack", "peak RSS above idle (MiB)", "legitimate requests", "errors", "p50 (ms)", "p99 (ms)"];
    report.table("Request and response buffers limited to 128 MiB each", &columns, rows.into());
}

/// Returns the peak RSS of a process, in MiB.
fn peak_mib(pid: u32) -> f64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("failed to read process status");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("missing `VmHWM` in process status");
    line.trim().trim_end_matches(" kB").parse::<f64>().expect("invalid number") / 1024.0
}

async fn measure(attack: Attack, name: &str, time: Duration) -> Vec<Cell> {
    let nodes = Nodes::start(1, &[&format!("ingress.max_connections={CONNECTIONS}")]).await;
    let node = nodes.node("node-1");
    let idle = peak_mib(node.pid());
    let honest = async {
        // Connect only after the attack has started.
        sleep(Duration::from_millis(1500)).await;
        let config = ClientConfig { clients: 1, pause: Duration::from_millis(2), deadline: time };
        let clients = Clients::start(&[connect(node.ingress).await], config);
        sleep(time).await;
        clients.take()
    };
    let calls = tokio::select! {
        calls = honest => calls,
        () = attack.run(node.ingress) => unreachable!("attacks run until they are cancelled"),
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
    /// Runs the attack until the future is dropped.
    async fn run(self, node: SocketAddr) {
        let hanging = Ask { deed: Deed::Hang.into(), ..ask(LARGE) }.encode_to_vec();
        let grpc_head = [GRPC, ("grpc-encoding", "zstd")];
        match self {
            Self::None => pending().await,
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
                let begin = async |stranger: &H2Client| {
                    let mut exchange = stranger.begin(LINE, &[GRPC]).await;
                    exchange.write(body.clone());
                    exchange
                };
                waves(node, 128, begin).await;
            }
            Self::HeadersOnly => {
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
                    let stranger = H2Client::deaf(node).await;
                    held.push((stranger.send(LINE, &grpc_head, body.clone()).await, stranger));
                    sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }
}

/// Every three seconds, opens a new connection and starts `calls` calls on it. Earlier connections are kept open.
async fn waves(node: SocketAddr, calls: usize, begin: impl AsyncFn(&H2Client) -> Exchange) {
    let mut held = Vec::new();
    loop {
        let stranger = H2Client::connect(node).await;
        held.push((join_all((0..calls).map(|_| begin(&stranger))).await, stranger));
        sleep(Duration::from_secs(3)).await;
    }
}

async fn half_request(node: SocketAddr) -> TcpStream {
    let mut socket = TcpStream::connect(node).await.expect("failed to connect");
    let head =
        format!("{LINE} HTTP/1.1\r\nhost: node\r\ncontent-type: application/json\r\ncontent-length: 2\r\n\r\n{{");
    // Ignore errors, because the node may already have closed the socket.
    let _ = socket.write_all(head.as_bytes()).await;
    socket
}

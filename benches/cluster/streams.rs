//! Compares unary and streaming calls between nodes with tonic.
//!
//! ```text
//! this process                             child process
//! handle ─▶ node ═════════ link ═════════▶ node ─▶ module
//! tonic client ───────── one connection ─▶ tonic server (baseline)
//! ```

use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _};
use outpost::{App, BoxError, ConfigSources, Module};
use outpost_tests::{
    Answers,
    measure::{Process, ask, connect, drive, runtime},
    v1::{
        Answer, Ask, KindsHandle,
        kinds_client::KindsClient,
        kinds_server::{Kinds, KindsServer},
    },
};
use tonic::{
    Request, Response, Status, Streaming,
    transport::{Channel, Server},
};

use crate::{
    nodes::store_in,
    plan::Plan,
    report::{Cell, Report, hundredths, tenths, whole},
    rounds::{Sample, median_of, progress, ratio, rotation},
    served,
};

#[derive(Debug, Clone, Copy)]
enum StreamKind {
    Unary,
    Client,
    Server,
    Both,
}

const KINDS: [(StreamKind, &str); 4] = [
    (StreamKind::Unary, "unary"),
    (StreamKind::Client, "client streaming"),
    (StreamKind::Server, "server streaming"),
    (StreamKind::Both, "bidirectional"),
];

/// A workload for streaming and unary calls.
struct StreamWorkload {
    title: &'static str,
    bytes: usize,
    /// Number of messages in each streaming direction.
    messages: u32,
    calls: usize,
    unary_calls: usize,
}

const WORKLOADS: [StreamWorkload; 4] = [
    StreamWorkload {
        title: "100 B, 8 concurrent streams of 1,000 messages (unary: 64 in flight)",
        bytes: 100,
        messages: 1000,
        calls: 8,
        unary_calls: 64,
    },
    StreamWorkload {
        title: "64 KiB, 4 concurrent streams of 50 messages (unary: 16 in flight)",
        bytes: 64 << 10,
        messages: 50,
        calls: 4,
        unary_calls: 16,
    },
    StreamWorkload {
        title: "100 B, 1 stream of 8 messages (unary: 1 in flight)",
        bytes: 100,
        messages: 8,
        calls: 1,
        unary_calls: 1,
    },
    StreamWorkload {
        title: "64 KiB, 1 stream of 8 messages (unary: 1 in flight)",
        bytes: 64 << 10,
        messages: 8,
        calls: 1,
        unary_calls: 1,
    },
];

impl StreamWorkload {
    fn messages(&self, kind: StreamKind) -> u32 {
        if matches!(kind, StreamKind::Unary) { 1 } else { self.messages }
    }

    fn calls(&self, kind: StreamKind) -> usize {
        if matches!(kind, StreamKind::Unary) { self.unary_calls } else { self.calls }
    }
}

/// A service that echoes the payload along with its PID.
#[derive(Debug, Clone, Copy)]
struct StreamEcho;

fn response(payload: Vec<u8>) -> Answer {
    Answer { payload, number: i64::from(std::process::id()), ..Answer::default() }
}

#[tonic::async_trait]
impl Kinds for StreamEcho {
    async fn unary(&self, request: Request<Ask>) -> Result<Response<Answer>, Status> {
        Ok(Response::new(response(request.into_inner().payload)))
    }

    type ServerStreamStream = Answers;

    async fn server_stream(&self, request: Request<Ask>) -> Result<Response<Answers>, Status> {
        let Ask { payload, count, .. } = request.into_inner();
        let responses = (0..count).map(move |_| Ok::<_, Status>(response(payload.clone())));
        let responses: Answers = Box::pin(tokio_stream::iter(responses));
        Ok(Response::new(responses))
    }

    async fn client_stream(&self, request: Request<Streaming<Ask>>) -> Result<Response<Answer>, Status> {
        let mut asks = request.into_inner();
        let mut number = 0;
        while asks.message().await?.is_some() {
            number += 1;
        }
        Ok(Response::new(Answer { number, ..Answer::default() }))
    }

    type BidiStream = Answers;

    async fn bidi(&self, request: Request<Streaming<Ask>>) -> Result<Response<Answers>, Status> {
        let responses: Answers = Box::pin(request.into_inner().map_ok(|ask| response(ask.payload)));
        Ok(Response::new(responses))
    }
}

fn app() -> App {
    let kinds = || async { Ok::<_, BoxError>(KindsServer::new(StreamEcho)) };
    App::new("streams", "1").add(Module::new("kinds", kinds).public().stateless())
}

fn sources(name: &str, store: &str) -> ConfigSources {
    let quiet = ConfigSources::on_free_ports().set("log.filter", "warn").set("cluster.max_rebalance_moves", "0");
    quiet.set("node.name", name).set("store.url", store)
}

/// Runs a server for the comparison. `what` is `node STORE_URL` or `tonic`.
pub(crate) fn serve(what: &str) {
    runtime(2).block_on(async {
        match what.strip_prefix("node ") {
            Some(store) => {
                served::announce(app().start(&sources("host", store)).await.expect("failed to start node")).await
            }
            None => served::listen(Server::builder().add_service(KindsServer::new(StreamEcho))).await,
        }
    });
}

#[derive(Clone)]
enum StreamTransport {
    Link(KindsHandle),
    Tonic(KindsClient<Channel>),
}

/// Makes a call with either client. This is a macro because the clients have the same methods but no common trait.
macro_rules! call {
    ($client:expr, $kind:expr, $bytes:expr, $messages:expr) => {{
        let asks = (0..$messages).map(move |_| ask($bytes));
        let request = Ask { count: $messages, ..ask($bytes) };
        match $kind {
            StreamKind::Unary => {
                $client.unary(request).await.expect("call failed");
                1
            }
            StreamKind::Client => {
                let response = $client.client_stream(tokio_stream::iter(asks)).await.expect("call failed");
                u32::try_from(response.into_inner().number).unwrap_or_default()
            }
            StreamKind::Server => count($client.server_stream(request).await.expect("call failed").into_inner()).await,
            StreamKind::Both => {
                count($client.bidi(tokio_stream::iter(asks)).await.expect("call failed").into_inner()).await
            }
        }
    }};
}

/// Consumes a response stream and returns the number of messages.
async fn count(responses: impl futures_util::Stream<Item = Result<Answer, Status>>) -> u32 {
    let mut responses = std::pin::pin!(responses);
    let mut count = 0;
    while let Some(response) = responses.next().await {
        response.expect("call failed");
        count += 1;
    }
    count
}

impl StreamTransport {
    async fn call(self, kind: StreamKind, bytes: usize, messages: u32) {
        let arrived = match self {
            Self::Link(handle) => call!(handle, kind, bytes, messages),
            Self::Tonic(mut client) => call!(client, kind, bytes, messages),
        };
        assert_eq!(arrived, messages, "some messages were lost");
    }

    async fn server(&self) -> i64 {
        let response = match self {
            Self::Link(handle) => handle.unary(ask(1)).await,
            Self::Tonic(client) => client.clone().unary(ask(1)).await,
        };
        response.expect("call failed").into_inner().number
    }
}

struct StreamResults {
    name: &'static str,
    transport: StreamTransport,
    server: u32,
    /// Samples for each combination of workload and call kind, one per round.
    samples: Vec<Vec<Sample>>,
}

impl StreamResults {
    async fn sample(&self, shape: &StreamWorkload, kind: StreamKind, time: Duration) -> Sample {
        let transport = self.transport.clone();
        let bytes = shape.bytes;
        let messages = shape.messages(kind);
        let call = move |_| transport.clone().call(kind, bytes, messages);
        Sample::of(self.server, drive(shape.calls(kind), time, call)).await
    }
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("streams", "unary and streaming calls between nodes");
    runtime(2).block_on(measure(plan, report));
}

async fn measure(plan: &Plan, report: &mut Report) {
    let dir = tempfile::tempdir().expect("failed to create temporary directory");
    let store = store_in(dir.path());
    let (host, _) = Process::serving(&format!("streams node {store}"), None);
    let caller = app().start(&sources("caller", &store)).await.expect("failed to start node");
    let (stock, stock_at) = Process::serving("streams tonic", None);
    let mut all = [
        ("tonic", StreamTransport::Tonic(KindsClient::new(connect(stock_at[0]).await)), stock.0.id()),
        ("Outpost", StreamTransport::Link(caller.handle().expect("failed to get module handle")), host.0.id()),
    ]
    .map(|(name, transport, server)| StreamResults {
        name,
        transport,
        server,
        samples: vec![Vec::new(); WORKLOADS.len() * KINDS.len()],
    });
    for measured in &all {
        assert_eq!(
            measured.transport.server().await,
            i64::from(measured.server),
            "{}: the response came from an unexpected process",
            measured.name
        );
        for (kind, _) in KINDS {
            measured.sample(&WORKLOADS[0], kind, Duration::from_millis(200)).await;
        }
    }
    for round in 0..plan.rounds {
        progress("streams", round, plan.rounds);
        for (which, (shape, kind)) in combinations().enumerate() {
            for index in rotation(all.len(), round) {
                let sample = all[index].sample(shape, kind, plan.time).await;
                all[index].samples[which].push(sample);
            }
        }
    }
    for (number, shape) in WORKLOADS.iter().enumerate() {
        table(&all, number * KINDS.len(), shape, report);
    }
    caller.stop().await;
}

fn combinations() -> impl Iterator<Item = (&'static StreamWorkload, StreamKind)> {
    WORKLOADS.iter().flat_map(|shape| KINDS.iter().map(move |(kind, _)| (shape, *kind)))
}

/// Reports the table for one workload, whose samples start at index `first`.
fn table(all: &[StreamResults], first: usize, shape: &StreamWorkload, report: &mut Report) {
    let mut rows = Vec::new();
    for (which, (kind, name)) in (first..).zip(KINDS) {
        let messages = f64::from(shape.messages(kind));
        for measured in all {
            let samples = &measured.samples[which];
            let stock = &all[0].samples[which];
            let per_second = median_of(samples, |sample| sample.loaded.rate) * messages;
            rows.push(vec![
                Cell::from(name),
                Cell::from(measured.name),
                whole(per_second),
                tenths(per_second * shape.bytes as f64 / f64::from(1 << 20)),
                hundredths(ratio(samples, stock, |sample| sample.loaded.rate)),
                whole(median_of(samples, |sample| sample.loaded.p50)),
                whole(median_of(samples, |sample| sample.loaded.p99)),
                hundredths(ratio(samples, stock, |sample| sample.loaded.p50)),
                hundredths(median_of(samples, |sample| sample.client / messages)),
                hundredths(median_of(samples, |sample| sample.server / messages)),
                hundredths(ratio(samples, stock, Sample::both)),
            ]);
        }
    }
    let columns = [
        "call type",
        "client",
        "messages/s",
        "MiB/s",
        "throughput vs. tonic",
        "p50 per call (µs)",
        "p99 per call (µs)",
        "p50 vs. tonic",
        "client CPU per message (µs)",
        "server CPU per message (µs)",
        "total CPU vs. tonic",
    ];
    report.table(shape.title, &columns, rows);
}

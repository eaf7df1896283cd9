//! Compares node-to-node calls with tonic, tarpc and raw TCP.
//!
//! ```text
//! this process                             child process
//! handle ─▶ node ═════════ link ═════════▶ node ─▶ module
//! tonic client ───────── one connection ─▶ tonic server (baseline)
//! tarpc client ───────── one connection ─▶ tarpc server
//! raw TCP ───── one connection per call ─▶ echo server
//! ```
//!
//! Each round also measures every transport with TLS.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _, TryStreamExt as _, future::join_all};
use outpost::{ConfigSources, Node};
use outpost_credentials::mutual;
use outpost_tests::{
    authority::{Authority, Files},
    measure::{Echo, LoadStats, Process, ask, drive, echo_app, load, runtime},
    v1::{RelayHandle, relay_server::RelayServer},
};
use serde_bytes::ByteBuf;
use tarpc::{
    client, context, serde_transport,
    server::{BaseChannel, Channel as _},
    tokio_serde::formats::Bincode,
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Mutex,
    task::JoinSet,
};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream, rustls::pki_types::ServerName};
use tokio_util::{
    codec::{Framed, LengthDelimitedCodec},
    either::Either,
};
use tonic::transport::{Channel, Server, ServerTlsConfig};

use crate::{
    nodes::{Nodes, is_served_by, module},
    plan::{Plan, Workload},
    report::{Cell, Report, hundredths, tenths, whole},
    rounds::{Metric, Sample, median_of, progress, ratio, rotation},
    served,
    targets::Target,
};

/// Default workloads, as payload size and number of calls in flight.
pub(crate) const LOADS: [Workload; 7] = [
    Workload::new(100, 1),
    Workload::new(100, 16),
    Workload::new(100, 64),
    Workload::new(100, 256),
    Workload::new(4 << 10, 64),
    Workload::new(64 << 10, 16),
    Workload::new(1 << 20, 4),
];

/// Payload size at or above which the targets for large messages apply, in bytes.
const LARGE: usize = 64 << 10;

/// Maximum message size that the servers accept, in bytes.
const LARGEST: usize = 16 << 20;

/// Index of the baseline transport in the results.
const TONIC: usize = 0;
const LINK: usize = 1;
const TARPC: usize = 2;
const TCP: usize = 3;

/// Workload used to warm up the connections.
const WARM_UP: Workload = Workload::new(100, 16);

#[tarpc::service]
pub(crate) trait EchoRpc {
    async fn echo(payload: ByteBuf) -> ByteBuf;
}

#[derive(Clone)]
struct TarpcEcho;

impl EchoRpc for TarpcEcho {
    async fn echo(self, _: context::Context, payload: ByteBuf) -> ByteBuf {
        payload
    }
}

/// A length-delimited message stream over TCP or TLS.
type Messages = Framed<Either<TcpStream, TlsStream<TcpStream>>, LengthDelimitedCodec>;

fn messages(stream: Either<TcpStream, TlsStream<TcpStream>>) -> Messages {
    LengthDelimitedCodec::builder().max_frame_length(LARGEST).new_framed(stream)
}

async fn accepted(listener: &TcpListener, tls: Option<&TlsAcceptor>) -> Messages {
    let (stream, _) = listener.accept().await.expect("failed to accept connection");
    stream.set_nodelay(true).expect("failed to set `TCP_NODELAY`");
    messages(match tls {
        Some(tls) => Either::Right(tls.accept(stream).await.expect("TLS handshake failed").into()),
        None => Either::Left(stream),
    })
}

async fn connected(address: SocketAddr, authority: Option<&Authority>) -> Messages {
    let stream = TcpStream::connect(address).await.expect("failed to connect");
    stream.set_nodelay(true).expect("failed to set `TCP_NODELAY`");
    let Some(authority) = authority else { return messages(Either::Left(stream)) };
    let connector =
        TlsConnector::from(mutual::without_certificate(authority.pem().as_bytes()).expect("invalid CA certificate"));
    let name = ServerName::try_from("localhost").expect("invalid server name");
    messages(Either::Right(connector.connect(name, stream).await.expect("TLS handshake failed").into()))
}

/// Runs a baseline server and prints its address to stdout. Uses TLS if a certificate is given.
pub(crate) fn serve(kind: &str, files: Option<Files>) {
    runtime(2).block_on(async {
        match kind {
            "tonic" => serve_tonic(files).await,
            "tarpc" => serve_messages(files, serve_tarpc).await,
            _ => serve_messages(files, serve_echo).await,
        }
    });
}

async fn serve_tonic(files: Option<Files>) {
    let mut server = Server::builder();
    if let Some(files) = files {
        let tls = ServerTlsConfig::new().identity(files.identity());
        server = server.tls_config(tls).expect("invalid TLS certificate or key");
    }
    let relay = RelayServer::new(Echo::default()).max_decoding_message_size(LARGEST);
    served::listen(server.add_service(relay)).await;
}

async fn serve_messages<F>(files: Option<Files>, each: fn(Messages) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let tls = files.map(|files| TlsAcceptor::from(files.server()));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("failed to bind listener");
    println!("{}", listener.local_addr().expect("failed to get local address"));
    let mut connections = JoinSet::new();
    loop {
        connections.spawn(each(accepted(&listener, tls.as_ref()).await));
    }
}

async fn serve_tarpc(connection: Messages) {
    let transport = serde_transport::new(connection, Bincode::default());
    let calls = BaseChannel::with_defaults(transport).execute(TarpcEcho.serve());
    // Spawn a task per call, as the tarpc documentation recommends.
    calls.for_each_concurrent(None, |call| async { drop(JoinSet::from_iter([call]).join_next().await) }).await;
}

async fn serve_echo(connection: Messages) {
    let (responses, messages) = connection.split();
    // An error here only means that the client disconnected.
    let _ = messages.map_ok(bytes::BytesMut::freeze).forward(responses).await;
}

/// A client for one of the transports being compared.
#[derive(Clone)]
pub(crate) enum Transport {
    Link(RelayHandle),
    Tonic(Channel),
    Tarpc(EchoRpcClient),
    /// Raw TCP without multiplexing, using one connection per in-flight call.
    Tcp(Arc<[Mutex<Messages>]>),
}

impl Transport {
    /// Keeps `in_flight` calls in flight for the given duration.
    pub(crate) async fn load(&self, Workload { bytes, in_flight }: Workload, time: Duration) -> LoadStats {
        match self.clone() {
            Self::Tonic(channel) => load(&[channel], in_flight, bytes, time).await,
            Self::Link(handle) => {
                let call = move |_| {
                    let handle = handle.clone();
                    async move { drop(handle.unary(ask(bytes)).await.expect("call failed")) }
                };
                drive(in_flight, time, call).await
            }
            Self::Tarpc(client) => {
                let call = move |_| {
                    let client = client.clone();
                    let payload = ByteBuf::from(vec![7; bytes]);
                    async move { drop(client.echo(context::current(), payload).await.expect("call failed")) }
                };
                drive(in_flight, time, call).await
            }
            Self::Tcp(connections) => {
                let call = move |which: usize| {
                    let connections = Arc::clone(&connections);
                    async move {
                        let mut connection = connections[which].lock().await;
                        connection.send(Bytes::from(vec![7; bytes])).await.expect("failed to send message");
                        drop(
                            connection
                                .next()
                                .await
                                .expect("connection closed by the server")
                                .expect("failed to read message"),
                        );
                    }
                };
                drive(in_flight, time, call).await
            }
        }
    }
}

async fn tarpc_client(address: SocketAddr, authority: Option<&Authority>) -> EchoRpcClient {
    let transport = serde_transport::new(connected(address, authority).await, Bincode::default());
    EchoRpcClient::new(client::Config::default(), transport).spawn()
}

/// A server process and a connected client for each transport.
pub(crate) struct Testbed {
    pub(crate) tonic: Channel,
    pub(crate) handle: RelayHandle,
    pub(crate) tarpc: EchoRpcClient,
    tonic_at: SocketAddr,
    tarpc_at: SocketAddr,
    tcp_at: SocketAddr,
    authority: Option<Arc<Authority>>,
    caller: Node,
    pub(crate) nodes: Nodes,
    /// Server processes for tonic, tarpc and raw TCP.
    servers: [Process; 3],
}

impl Testbed {
    /// Starts the servers. If a CA is given, the nodes use mutual TLS and the baselines use TLS without client
    /// certificates.
    pub(crate) async fn start(authority: Option<Arc<Authority>>) -> Self {
        let settings = ["log.filter=info", "cluster.max_rebalance_moves=0"];
        let nodes = Nodes::start_with_ca(authority.clone(), 1, &settings).await;
        let host = nodes.node("node-1");
        let sources = ConfigSources::on_free_ports()
            .set("node.name", "caller")
            .set("cluster.max_rebalance_moves", "0")
            .set("store.url", &nodes.store_url());
        let trust = nodes.trust("caller");
        let sources = trust.iter().fold(sources, |sources, (key, value)| sources.set(key, value));
        let caller = echo_app(Echo::default()).start(&sources).await.expect("failed to start node");
        let on_host = |view: &_| module(view).is_some_and(|module| is_served_by(module, "node-1"));
        host.until("the module to start on node-1", on_host).await;

        let files = authority.as_ref().map(|authority| authority.server_files());
        let start = |kind: &str| Process::serving(&format!("remote {kind}"), files.as_ref());
        let [(tonic, tonic_at), (tarpc, tarpc_at), (tcp, tcp_at)] = ["tonic", "tarpc", "tcp"].map(start);
        let tonic_at = tonic_at[0];
        let tarpc_at = tarpc_at[0];
        let tcp_at = tcp_at[0];
        Self {
            tonic: nodes.connect(tonic_at).await,
            tonic_at,
            handle: caller.handle().expect("failed to get module handle"),
            tarpc: tarpc_client(tarpc_at, authority.as_deref()).await,
            tarpc_at,
            tcp_at,
            authority,
            caller,
            nodes,
            servers: [tonic, tarpc, tcp],
        }
    }

    /// Returns the transports in the order of the index constants above, sized for `in_flight` concurrent calls.
    async fn transports(&self, in_flight: usize, loads: usize) -> [TransportResults; 4] {
        let connections =
            (0..in_flight).map(|_| async { Mutex::new(connected(self.tcp_at, self.authority.as_deref()).await) });
        let connections = join_all(connections).await.into();
        let [tonic, tarpc, tcp] = self.servers.each_ref().map(|server| server.0.id());
        [
            ("tonic, single connection", Transport::Tonic(self.tonic.clone()), tonic),
            ("Outpost", Transport::Link(self.handle.clone()), self.nodes.node("node-1").pid()),
            ("tarpc", Transport::Tarpc(self.tarpc.clone()), tarpc),
            ("raw TCP, no multiplexing", Transport::Tcp(connections), tcp),
        ]
        .map(|(name, transport, server)| TransportResults {
            name,
            transport,
            server,
            samples: vec![Vec::new(); loads],
        })
    }

    /// Opens an additional connection to the tonic server.
    pub(crate) async fn new_tonic_channel(&self) -> Channel {
        self.nodes.connect(self.tonic_at).await
    }

    /// Opens an additional connection to the tarpc server.
    pub(crate) async fn new_tarpc_client(&self) -> EchoRpcClient {
        tarpc_client(self.tarpc_at, self.authority.as_deref()).await
    }

    pub(crate) async fn stop(self) {
        self.caller.stop().await;
    }
}

struct TransportResults {
    name: &'static str,
    transport: Transport,
    server: u32,
    /// Samples for each workload, one per round.
    samples: Vec<Vec<Sample>>,
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("remote", "node-to-node calls");
    runtime(2).block_on(measure(plan, report));
}

async fn measure(plan: &Plan, report: &mut Report) {
    let testbeds = [Testbed::start(None).await, Testbed::start(Some(Arc::new(Authority::new()))).await];
    let max = plan.loads.iter().chain([&WARM_UP]).map(|load| load.in_flight).max().unwrap_or_default();
    let mut all = Vec::new();
    for testbed in &testbeds {
        all.extend(testbed.transports(max, plan.loads.len()).await);
    }
    for measured in &all {
        measured.transport.load(WARM_UP, Duration::from_millis(500)).await;
    }
    for round in 0..plan.rounds {
        progress("remote", round, plan.rounds);
        for (which, &load) in plan.loads.iter().enumerate() {
            for index in rotation(all.len(), round) {
                let sample = Sample::of(all[index].server, all[index].transport.load(load, plan.time)).await;
                all[index].samples[which].push(sample);
            }
        }
    }
    let (plain, with_tls) = all.split_at(all.len() / 2);
    for (which, &load) in plan.loads.iter().enumerate() {
        table(plain, None, which, load, report);
    }
    report.section("remote-tls", "node-to-node calls over TLS");
    for (which, &load) in plan.loads.iter().enumerate() {
        table(with_tls, Some(plain), which, load, report);
    }
    for testbed in testbeds {
        testbed.stop().await;
    }
}

/// Reports the table for one workload. When `all` holds TLS results, `plain` holds the corresponding plaintext results.
fn table(
    all: &[TransportResults],
    plain: Option<&[TransportResults]>,
    which: usize,
    Workload { bytes, in_flight }: Workload,
    report: &mut Report,
) {
    let median_of = |measured: &TransportResults, metric: Metric| median_of(&measured.samples[which], metric);
    let against = |this: &TransportResults, other: &TransportResults, metric: Metric| {
        ratio(&this.samples[which], &other.samples[which], metric)
    };
    let ratio = |measured: &TransportResults, metric: Metric| against(measured, &all[TONIC], metric);
    let rate: Metric = |sample| sample.loaded.rate;
    let p50: Metric = |sample| sample.loaded.p50;
    let rows = all.iter().enumerate().map(|(index, measured)| {
        vec![
            Cell::from(measured.name),
            whole(median_of(measured, rate)),
            hundredths(ratio(measured, rate)),
            whole(median_of(measured, p50)),
            whole(median_of(measured, |sample| sample.loaded.p99)),
            whole(median_of(measured, |sample| sample.loaded.p999)),
            hundredths(ratio(measured, p50)),
            tenths(median_of(measured, |sample| sample.client)),
            tenths(median_of(measured, |sample| sample.server)),
            hundredths(ratio(measured, Sample::both)),
            whole(median_of(measured, |sample| sample.resident)),
            plain.map(|plain| hundredths(against(measured, &plain[index], rate))).into(),
        ]
    });
    // `plots::PLOTTED` refers to the first and third columns by name.
    let columns = [
        "transport",
        "req/s",
        "throughput vs. tonic",
        "p50 (µs)",
        "p99 (µs)",
        "p99.9 (µs)",
        "p50 vs. tonic",
        "client CPU per request (µs)",
        "server CPU per request (µs)",
        "total CPU vs. tonic",
        "server RSS (MiB)",
        "throughput vs. plaintext",
    ];
    report.table(&format!("{bytes} B, {in_flight} in flight"), &columns, rows.collect());
    let workload =
        format!("node-to-node, {bytes} B, {in_flight} in flight{}", if plain.is_some() { ", TLS" } else { "" });
    let vs_tarpc = |metric| against(&all[LINK], &all[TARPC], metric);
    if bytes >= LARGE {
        report.target(Target::at_least(&workload, "throughput vs. tarpc", vs_tarpc(rate), 1.0));
        report.target(Target::at_most(&workload, "CPU per request vs. tarpc", vs_tarpc(Sample::both), 1.0));
    } else if bytes == 100 && in_flight == 64 && plain.is_none() {
        report.target(Target::at_least(&workload, "throughput vs. tarpc", vs_tarpc(rate), 2.0));
    }
    for other in [TARPC, TCP] {
        let [calls, latency, cpu] = [rate, p50, Sample::both].map(|metric| against(&all[LINK], &all[other], metric));
        let this = all[LINK].name;
        let other = all[other].name;
        report.note(&format!(
            "{this} vs. {other}: {calls:.2}x throughput, {latency:.2}x p50 latency, {cpu:.2}x CPU per request."
        ));
    }
}

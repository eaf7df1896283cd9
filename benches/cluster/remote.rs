//! Compares a call from one node to a module on another with stock tonic, tarpc and plain TCP.
//!
//! ```text
//! this process                             a process of its own
//! handle ─▶ node ═════════ link ═════════▶ node ─▶ module
//! stock tonic client ─── one connection ─▶ stock tonic server      1.00
//! tarpc client ───────── one connection ─▶ tarpc server
//! messages of TCP ─ one for each call ───▶ echo server
//! ```
//!
//! Each round measures all ways again with TLS.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _, TryStreamExt as _, future::join_all};
use outpost::{ConfigSources, Node};
use outpost_identity::mutual;
use outpost_tests::{
    authority::{Authority, Files},
    measure::{Echo, Loaded, Process, ask, drive, echo_app, load, runtime},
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
    rounds::{Part, Sample, middle, progress, ratio, turns},
    served,
    targets::Target,
};

/// The payload in bytes and the number of calls in flight, for each load.
pub(crate) const LOADS: [Workload; 7] = [
    Workload::new(100, 1),
    Workload::new(100, 16),
    Workload::new(100, 64),
    Workload::new(100, 256),
    Workload::new(4 << 10, 64),
    Workload::new(64 << 10, 16),
    Workload::new(1 << 20, 4),
];

/// The size from which a message counts as large, in bytes.
const LARGE: usize = 64 << 10;

/// The largest message that a server accepts, in bytes.
const LARGEST: usize = 16 << 20;

/// The index of the way that others are compared with.
const TONIC: usize = 0;
const LINK: usize = 1;
const TARPC: usize = 2;
const TCP: usize = 3;

/// The load before the measurement.
const WARM_UP: Workload = Workload::new(100, 16);

#[tarpc::service]
pub(crate) trait Echoes {
    async fn echo(payload: ByteBuf) -> ByteBuf;
}

#[derive(Clone)]
struct Echoing;

impl Echoes for Echoing {
    async fn echo(self, _: context::Context, payload: ByteBuf) -> ByteBuf {
        payload
    }
}

/// Length-delimited messages on a connection with or without TLS.
type Messages = Framed<Either<TcpStream, TlsStream<TcpStream>>, LengthDelimitedCodec>;

fn messages(stream: Either<TcpStream, TlsStream<TcpStream>>) -> Messages {
    LengthDelimitedCodec::builder().max_frame_length(LARGEST).new_framed(stream)
}

async fn accepted(listener: &TcpListener, tls: Option<&TlsAcceptor>) -> Messages {
    let (stream, _) = listener.accept().await.expect("a connection");
    stream.set_nodelay(true).expect("a connection of TCP");
    messages(match tls {
        Some(tls) => Either::Right(tls.accept(stream).await.expect("a handshake").into()),
        None => Either::Left(stream),
    })
}

async fn connected(address: SocketAddr, authority: Option<&Authority>) -> Messages {
    let stream = TcpStream::connect(address).await.expect("it listens");
    stream.set_nodelay(true).expect("a connection of TCP");
    let Some(authority) = authority else { return messages(Either::Left(stream)) };
    let connector = TlsConnector::from(mutual::without_certificate(authority.pem().as_bytes()).expect("an authority"));
    let name = ServerName::try_from("localhost").expect("a name");
    messages(Either::Right(connector.connect(name, stream).await.expect("a handshake").into()))
}

/// Runs a baseline server, with TLS if there is a certificate. Prints its address on standard output.
pub(crate) fn serve(kind: &str, files: Option<Files>) {
    runtime(2).block_on(async {
        match kind {
            "tonic" => serve_tonic(files).await,
            "tarpc" => serve_messages(files, serve_tarpc).await,
            _ => serve_messages(files, give_back).await,
        }
    });
}

async fn serve_tonic(files: Option<Files>) {
    let mut server = Server::builder();
    if let Some(files) = files {
        let tls = ServerTlsConfig::new().identity(files.identity());
        server = server.tls_config(tls).expect("a certificate and its key");
    }
    let relay = RelayServer::new(Echo::default()).max_decoding_message_size(LARGEST);
    served::listen(server.add_service(relay)).await;
}

async fn serve_messages<F>(files: Option<Files>, each: fn(Messages) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let tls = files.map(|files| TlsAcceptor::from(files.server()));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
    println!("{}", listener.local_addr().expect("it is bound"));
    let mut connections = JoinSet::new();
    loop {
        connections.spawn(each(accepted(&listener, tls.as_ref()).await));
    }
}

async fn serve_tarpc(connection: Messages) {
    let transport = serde_transport::new(connection, Bincode::default());
    let calls = BaseChannel::with_defaults(transport).execute(Echoing.serve());
    // Each call runs in a task of its own, as tarpc's documentation recommends.
    calls.for_each_concurrent(None, |call| async { drop(JoinSet::from_iter([call]).join_next().await) }).await;
}

async fn give_back(connection: Messages) {
    let (responses, messages) = connection.split();
    // The connection ends with the client.
    let _ = messages.map_ok(bytes::BytesMut::freeze).forward(responses).await;
}

/// The client of a way.
#[derive(Clone)]
pub(crate) enum Way {
    Link(RelayHandle),
    Tonic(Channel),
    Tarpc(EchoesClient),
    /// A connection for each call in flight. Calls do not share connections.
    Tcp(Arc<[Mutex<Messages>]>),
}

impl Way {
    /// Makes calls for `time` with `in_flight` concurrent calls.
    pub(crate) async fn load(&self, Workload { bytes, in_flight }: Workload, time: Duration) -> Loaded {
        match self.clone() {
            Self::Tonic(channel) => load(&[channel], in_flight, bytes, time).await,
            Self::Link(handle) => {
                let call = move |_| {
                    let handle = handle.clone();
                    async move { drop(handle.unary(ask(bytes)).await.expect("an answer")) }
                };
                drive(in_flight, time, call).await
            }
            Self::Tarpc(client) => {
                let call = move |_| {
                    let client = client.clone();
                    let payload = ByteBuf::from(vec![7; bytes]);
                    async move { drop(client.echo(context::current(), payload).await.expect("an answer")) }
                };
                drive(in_flight, time, call).await
            }
            Self::Tcp(connections) => {
                let call = move |which: usize| {
                    let connections = Arc::clone(&connections);
                    async move {
                        let mut connection = connections[which].lock().await;
                        connection.send(Bytes::from(vec![7; bytes])).await.expect("it listens");
                        drop(connection.next().await.expect("an answer").expect("a message"));
                    }
                };
                drive(in_flight, time, call).await
            }
        }
    }
}

async fn tarpc_client(address: SocketAddr, authority: Option<&Authority>) -> EchoesClient {
    let transport = serde_transport::new(connected(address, authority).await, Bincode::default());
    EchoesClient::new(client::Config::default(), transport).spawn()
}

/// The servers of all ways, and their clients in this process.
pub(crate) struct Sides {
    pub(crate) tonic: Channel,
    pub(crate) handle: RelayHandle,
    pub(crate) tarpc: EchoesClient,
    tonic_at: SocketAddr,
    tarpc_at: SocketAddr,
    tcp_at: SocketAddr,
    authority: Option<Arc<Authority>>,
    caller: Node,
    pub(crate) nodes: Nodes,
    /// The servers of tonic, tarpc and TCP.
    servers: [Process; 3],
}

impl Sides {
    /// Starts the servers. If there is an authority, all connections use TLS: both nodes present certificates, clients
    /// of the baselines present none.
    pub(crate) async fn start(authority: Option<Arc<Authority>>) -> Self {
        let settings = ["log.filter=info", "cluster.max_rebalance_moves=0"];
        let nodes = Nodes::trusting(authority.clone(), 1, 0, &settings).await;
        let host = nodes.node("node-1");
        let sources = ConfigSources::on_free_ports()
            .set("node.name", "caller")
            .set("cluster.max_rebalance_moves", "0")
            .set("cluster.seeds", &format!("[\"{}\"]", host.cluster));
        let trust = nodes.trust("caller");
        let sources = trust.iter().fold(sources, |sources, (key, value)| sources.set(key, value));
        let caller = echo_app(Echo::default()).start(&sources).await.expect("the node starts");
        let on_host = |view: &_| module(view).is_some_and(|module| is_served_by(module, "node-1"));
        host.until("the module on its host", on_host).await;

        let files = authority.as_ref().map(|authority| authority.server_files());
        let start = |kind: &str| Process::serving(&format!("remote {kind}"), files.as_ref());
        let [(tonic, tonic_at), (tarpc, tarpc_at), (tcp, tcp_at)] = ["tonic", "tarpc", "tcp"].map(start);
        let tonic_at = tonic_at[0];
        let tarpc_at = tarpc_at[0];
        let tcp_at = tcp_at[0];
        Self {
            tonic: nodes.connect(tonic_at).await,
            tonic_at,
            handle: caller.handle().expect("the program has it"),
            tarpc: tarpc_client(tarpc_at, authority.as_deref()).await,
            tarpc_at,
            tcp_at,
            authority,
            caller,
            nodes,
            servers: [tonic, tarpc, tcp],
        }
    }

    /// Returns the ways in the order of the constants above, for `in_flight` concurrent calls.
    async fn ways(&self, in_flight: usize, loads: usize) -> [Measured; 4] {
        let connections =
            (0..in_flight).map(|_| async { Mutex::new(connected(self.tcp_at, self.authority.as_deref()).await) });
        let connections = join_all(connections).await.into();
        let [tonic, tarpc, tcp] = self.servers.each_ref().map(|server| server.0.id());
        [
            ("stock tonic, one connection", Way::Tonic(self.tonic.clone()), tonic),
            ("a handle, over a link", Way::Link(self.handle.clone()), self.nodes.node("node-1").pid()),
            ("tarpc", Way::Tarpc(self.tarpc.clone()), tarpc),
            ("TCP, a connection for each call in flight", Way::Tcp(connections), tcp),
        ]
        .map(|(name, way, server)| Measured { name, way, server, samples: vec![Vec::new(); loads] })
    }

    /// Opens another connection to the stock tonic server.
    pub(crate) async fn tonic_again(&self) -> Channel {
        self.nodes.connect(self.tonic_at).await
    }

    /// Opens another connection to the tarpc server.
    pub(crate) async fn tarpc_again(&self) -> EchoesClient {
        tarpc_client(self.tarpc_at, self.authority.as_deref()).await
    }

    pub(crate) async fn stop(self) {
        self.caller.stop().await;
    }
}

struct Measured {
    name: &'static str,
    way: Way,
    server: u32,
    /// The samples of each round, by load.
    samples: Vec<Vec<Sample>>,
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.part("remote", "a call from one node to a module on another");
    runtime(2).block_on(measure(plan, report));
}

async fn measure(plan: &Plan, report: &mut Report) {
    let sides = [Sides::start(None).await, Sides::start(Some(Arc::new(Authority::new()))).await];
    let max = plan.loads.iter().chain([&WARM_UP]).map(|load| load.in_flight).max().unwrap_or_default();
    let mut all = Vec::new();
    for side in &sides {
        all.extend(side.ways(max, plan.loads.len()).await);
    }
    for measured in &all {
        measured.way.load(WARM_UP, Duration::from_millis(500)).await;
    }
    for round in 0..plan.rounds {
        progress("remote", round, plan.rounds);
        for (which, &load) in plan.loads.iter().enumerate() {
            for index in turns(all.len(), round) {
                let sample = Sample::of(all[index].server, all[index].way.load(load, plan.time)).await;
                all[index].samples[which].push(sample);
            }
        }
    }
    let (plain, by_tls) = all.split_at(all.len() / 2);
    for (which, &load) in plan.loads.iter().enumerate() {
        table(plain, None, which, load, report);
    }
    report.part("remote-tls", "the same by TLS");
    for (which, &load) in plan.loads.iter().enumerate() {
        table(by_tls, Some(plain), which, load, report);
    }
    for side in sides {
        side.stop().await;
    }
}

/// Reports the table of one load. `plain` has the results without TLS, if `all` has those with TLS.
fn table(
    all: &[Measured],
    plain: Option<&[Measured]>,
    which: usize,
    Workload { bytes, in_flight }: Workload,
    report: &mut Report,
) {
    let middle = |measured: &Measured, part: Part| middle(&measured.samples[which], part);
    let against =
        |this: &Measured, other: &Measured, part: Part| ratio(&this.samples[which], &other.samples[which], part);
    let ratio = |measured: &Measured, part: Part| against(measured, &all[TONIC], part);
    let rate: Part = |sample| sample.loaded.rate;
    let p50: Part = |sample| sample.loaded.p50;
    let rows = all.iter().enumerate().map(|(index, measured)| {
        vec![
            Cell::from(measured.name),
            whole(middle(measured, rate)),
            hundredths(ratio(measured, rate)),
            whole(middle(measured, p50)),
            whole(middle(measured, |sample| sample.loaded.p99)),
            whole(middle(measured, |sample| sample.loaded.p999)),
            hundredths(ratio(measured, p50)),
            tenths(middle(measured, |sample| sample.client)),
            tenths(middle(measured, |sample| sample.server)),
            hundredths(ratio(measured, Sample::both)),
            whole(middle(measured, |sample| sample.resident)),
            plain.map(|plain| hundredths(against(measured, &plain[index], rate))).into(),
        ]
    });
    let columns = [
        "way",
        "calls/s",
        "ratio",
        "p50 us",
        "p99 us",
        "p99.9 us",
        "p50 ratio",
        "client CPU us/call",
        "server CPU us/call",
        "CPU ratio",
        "server MiB",
        "of the rate without TLS",
    ];
    report.table(&format!("{bytes} bytes, {in_flight} in flight"), &columns, rows.collect());
    let work = format!("between nodes, {bytes} bytes x {in_flight}{}", if plain.is_some() { ", TLS" } else { "" });
    let beside_tarpc = |part| against(&all[LINK], &all[TARPC], part);
    if bytes >= LARGE {
        report.target(Target::at_least(&work, "rate, beside tarpc", beside_tarpc(rate), 1.0));
        report.target(Target::at_most(&work, "CPU, beside tarpc", beside_tarpc(Sample::both), 1.0));
    } else if bytes == 100 && in_flight == 64 && plain.is_none() {
        report.target(Target::at_least(&work, "rate, beside tarpc", beside_tarpc(rate), 2.0));
    }
    for other in [TARPC, TCP] {
        let [calls, latency, cpu] = [rate, p50, Sample::both].map(|part| against(&all[LINK], &all[other], part));
        let this = all[LINK].name;
        let other = all[other].name;
        report.say(&format!(
            "{this}: {calls:.2} times the calls a second, {latency:.2} times the p50 and {cpu:.2} times the CPU of {other}."
        ));
    }
}

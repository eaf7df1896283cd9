//! Compares the cost of calls, as ratios of medians from interleaved rounds of one run: absolute times depend on the
//! machine.
//!
//! ```text
//! cargo build --release -p shop && cargo bench -p outpost-benches --bench calls
//! ```
//!
//! Prints Markdown. `-- --rounds N` sets the number of rounds (default 9), `-- --only local|idle` picks a part.

#![expect(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "a benchmark reads the real clock, and what it prints is its product"
)]

use std::{
    env,
    hint::black_box,
    io::{BufRead as _, BufReader},
    path::PathBuf,
    process::{Command, Stdio},
    sync::Arc,
    time::Instant,
};

use cpu_time::ProcessTime;
use outpost::{
    ConfigSources, Node,
    measure::{LeasedGate, PolicyFixture},
};
use outpost_tests::{
    measure::{Echo, Process, ask, connect, echo_app, median, runtime},
    v1::{
        Answer, Ask, RelayHandle,
        relay_client::RelayClient,
        relay_server::{Relay, RelayServer},
    },
};
use tokio::{net::TcpListener, task::JoinSet};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, transport::Server};

/// The payload of every call, in bytes.
const BYTES: usize = 100;

fn main() {
    let arguments: Vec<String> = env::args().skip(1).filter(|argument| argument != "--bench").collect();
    let value = |flag: &str| {
        let at = arguments.iter().position(|argument| argument == flag)?;
        arguments.get(at + 1).cloned()
    };
    let rounds = value("--rounds").map_or(9, |rounds| rounds.parse().expect("--rounds takes a number"));
    let only = value("--only");
    let wanted = |part: &str| only.as_deref().is_none_or(|only| only == part);
    println!(
        "Medians of {rounds} interleaved rounds, on {} cores.",
        std::thread::available_parallelism().map_or(0, usize::from)
    );
    if wanted("local") {
        local(rounds);
    }
    if wanted("idle") {
        idle(rounds);
    }
}

async fn echo_node() -> Node {
    echo_app(Echo::default()).start(&ConfigSources::on_free_ports()).await.expect("a node")
}

/// Returns the process's CPU time of one call, in nanoseconds. Each call sends the payload of the previous answer, so
/// the making of messages is not measured.
async fn cpu_of<F>(calls: u32, call: impl Fn(Ask) -> F) -> f64
where
    F: Future<Output = Result<Response<Answer>, Status>>,
{
    let mut ask = ask(BYTES);
    let started = ProcessTime::now();
    for _ in 0..calls {
        ask.payload = black_box(call(std::mem::take(&mut ask)).await).expect("an answer").into_inner().payload;
    }
    started.elapsed().as_nanos() as f64 / f64::from(calls)
}

/// Compares a handle's call of a local module with the plain call and with tonic on loopback.
fn local(rounds: usize) {
    let rows = [
        "plain call of the trait",
        "handle, local module",
        "stock client, in-process channel",
        "stock client and server, loopback",
    ];
    let mut cpu: [Vec<f64>; 4] = Default::default();
    runtime(1).block_on(async {
        let node = echo_node().await;
        let handle: RelayHandle = node.handle().expect("the module");
        let plain: Arc<dyn Relay> = Arc::new(Echo::default());
        let channel = RelayClient::new(node.channel());
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let server = Server::builder()
            .add_service(RelayServer::new(Echo::default()))
            .serve_with_incoming(TcpListenerStream::new(listener));
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { server.await.expect("the server runs") });
        let socket = RelayClient::new(connect(address).await);
        for round in 0..=rounds {
            let measured = [
                cpu_of(1_000_000, |ask| plain.unary(Request::new(ask))).await,
                cpu_of(1_000_000, |ask| handle.unary(ask)).await,
                cpu_of(50_000, |ask| {
                    let mut channel = channel.clone();
                    async move { channel.unary(ask).await }
                })
                .await,
                cpu_of(3_000, |ask| {
                    let mut socket = socket.clone();
                    async move { socket.unary(ask).await }
                })
                .await,
            ];
            // The first round warms up.
            if round > 0 {
                for (all, one) in cpu.iter_mut().zip(measured) {
                    all.push(one);
                }
            }
        }
    });
    let more = median(cpu[1].iter().zip(&cpu[0]).map(|(handle, plain)| handle - plain));
    let cheaper = median(cpu[3].iter().zip(&cpu[1]).map(|(socket, handle)| socket / handle));
    println!(
        "\n### A local call (unary, 100 bytes, one task)\n\n| way | CPU ns a call | ratio to the plain call |\n|---|---|---|"
    );
    let medians = cpu.map(median);
    for (row, value) in rows.iter().zip(medians) {
        println!("| {row} | {value:.0} | {:.2} |", value / medians[0]);
    }
    println!(
        "\nA handle costs {more:.0} ns more than the plain call, and is {cheaper:.0} times cheaper than loopback."
    );
    let gate = LeasedGate::open();
    let passing = median((0..rounds).map(|_| {
        const TIMES: u32 = 10_000_000;
        let before = ProcessTime::now();
        for _ in 0..TIMES {
            assert!(black_box(&gate).pass(), "the gate is open");
        }
        before.elapsed().as_nanos() as f64 / f64::from(TIMES)
    }));
    println!("Of that, {passing:.1} ns are the gate: to let a call in, to look at the lease twice, to count it out.");
    let dir = tempfile::tempdir().expect("a folder for a policy");
    let policed = PolicyFixture::by_a_file_in(dir.path()).expect("a good policy");
    let asking = median((0..rounds).map(|_| {
        const TIMES: u32 = 10_000_000;
        let before = ProcessTime::now();
        for _ in 0..TIMES {
            assert!(black_box(&policed).admits(), "it may");
        }
        before.elapsed().as_nanos() as f64 / f64::from(TIMES)
    }));
    println!("Where `auth.policy` is set, to ask it takes {asking:.1} ns more.");
    runtime(2).block_on(two_threads(rounds));
}

/// Compares the call rate of two threads with that of one. The ratio is less than two where threads write to the same
/// memory.
async fn two_threads(rounds: usize) {
    let node = echo_node().await;
    let handle: &'static RelayHandle = Box::leak(Box::new(node.handle().expect("the module")));
    let plain: &'static dyn Relay = Box::leak(Box::new(Echo::default()));
    let mut handles = Vec::new();
    let mut plains = Vec::new();
    for round in 0..=rounds {
        let by_handle = [rate(1, |ask| handle.unary(ask)).await, rate(2, |ask| handle.unary(ask)).await];
        let plainly = |ask| plain.unary(Request::new(ask));
        let by_trait = [rate(1, plainly).await, rate(2, plainly).await];
        // The first round warms up.
        if round > 0 {
            handles.push(by_handle[1] / by_handle[0]);
            plains.push(by_trait[1] / by_trait[0]);
        }
    }
    let handles = median(handles);
    let plains = median(plains);
    println!("Two threads make {handles:.2} times the calls of one, and {plains:.2} times of the plain call.");
}

/// Returns the calls a second of `tasks` concurrent tasks.
async fn rate<F>(tasks: usize, call: impl Fn(Ask) -> F + Copy + Send + 'static) -> f64
where
    F: Future<Output = Result<Response<Answer>, Status>> + Send + 'static,
{
    const CALLS: u32 = 1_000_000;
    let started = Instant::now();
    let calling: JoinSet<f64> = (0..tasks).map(|_| cpu_of(CALLS, call)).collect();
    calling.join_all().await;
    f64::from(CALLS) * tasks as f64 / started.elapsed().as_secs_f64()
}

/// Measures how long the shop takes to start, and how much memory it uses while nobody calls.
fn idle(rounds: usize) {
    let shop = shop_binary();
    let mut starts = Vec::new();
    let mut sizes = Vec::new();
    for _ in 0..rounds {
        let started = Instant::now();
        let mut command = Command::new(&shop);
        let listen = ["--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0", "--cluster-listen", "127.0.0.1:0"];
        command.args(listen).stderr(Stdio::piped());
        let mut process = Process::start(&mut command);
        let log = BufReader::new(process.0.stderr.take().expect("it is piped"));
        // The line is written once the ingress accepts connections.
        let serving = log.lines().map_while(Result::ok).any(|line| line.contains("serving"));
        assert!(serving, "the shop ended without serving");
        starts.push(started.elapsed().as_secs_f64() * 1e3);
        sizes.push(process.resident_kib() as f64 / 1024.0);
    }
    println!("\n### The shop, idle\n\n| start to serving, ms | resident, MiB |\n|---|---|");
    println!("| {:.0} | {:.1} |", median(starts), median(sizes));
}

fn shop_binary() -> PathBuf {
    let here = env::current_exe().expect("this program");
    let path = here.ancestors().nth(2).expect("target/release").join("shop");
    assert!(path.is_file(), "{} is not there: run `cargo build --release -p shop` first", path.display());
    path
}

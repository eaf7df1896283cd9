//! Microbenchmarks for local calls. Absolute times depend on the machine, so results are reported as ratios of medians
//! over interleaved rounds of a single run.
//!
//! ```text
//! cargo build --release -p shop && cargo bench -p outpost-benches --bench calls
//! ```
//!
//! The output is Markdown. Pass `-- --rounds N` to set the number of rounds (default 9), or `-- --only local|idle` to
//! run a single benchmark.

#![expect(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "benchmarks read the real clock and print their results to stdout"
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

/// Payload size of every call, in bytes.
const BYTES: usize = 100;

fn main() {
    let arguments: Vec<String> = env::args().skip(1).filter(|argument| argument != "--bench").collect();
    let value = |flag: &str| {
        let at = arguments.iter().position(|argument| argument == flag)?;
        arguments.get(at + 1).cloned()
    };
    let rounds = value("--rounds").map_or(9, |rounds| rounds.parse().expect("`--rounds` requires a number"));
    let only = value("--only");
    let wanted = |part: &str| only.as_deref().is_none_or(|only| only == part);
    println!(
        "Medians of {rounds} interleaved rounds on {} cores.",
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
    echo_app(Echo::default()).start(&ConfigSources::on_free_ports()).await.expect("failed to start node")
}

/// Returns the process CPU time per call, in nanoseconds. Each request reuses the payload of the previous response, so
/// that building messages is not part of the measurement.
async fn cpu_of<F>(calls: u32, call: impl Fn(Ask) -> F) -> f64
where
    F: Future<Output = Result<Response<Answer>, Status>>,
{
    let mut ask = ask(BYTES);
    let started = ProcessTime::now();
    for _ in 0..calls {
        ask.payload = black_box(call(std::mem::take(&mut ask)).await).expect("call failed").into_inner().payload;
    }
    started.elapsed().as_nanos() as f64 / f64::from(calls)
}

/// Compares calling a local module through a handle with a direct trait call and with tonic over loopback.
fn local(rounds: usize) {
    let rows = [
        "direct trait call",
        "handle to a local module",
        "tonic client, in-process channel",
        "tonic client and server, loopback",
    ];
    let mut cpu: [Vec<f64>; 4] = Default::default();
    runtime(1).block_on(async {
        let node = echo_node().await;
        let handle: RelayHandle = node.handle().expect("failed to get module handle");
        let plain: Arc<dyn Relay> = Arc::new(Echo::default());
        let channel = RelayClient::new(node.channel());
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("failed to bind listener");
        let address = listener.local_addr().expect("failed to get local address");
        let server = Server::builder()
            .add_service(RelayServer::new(Echo::default()))
            .serve_with_incoming(TcpListenerStream::new(listener));
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { server.await.expect("server exited with an error") });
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
            // Discard the warm-up round.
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
        "\n### Local call (unary, 100 B, one task)\n\n| call path | CPU per call (ns) | vs. trait call |\n|---|---|---|"
    );
    let medians = cpu.map(median);
    for (row, value) in rows.iter().zip(medians) {
        println!("| {row} | {value:.0} | {:.2} |", value / medians[0]);
    }
    println!(
        "\nA handle adds {more:.0} ns to a direct trait call and uses {cheaper:.0}x less CPU than tonic over loopback."
    );
    let gate = LeasedGate::open();
    let gate_ns = median((0..rounds).map(|_| {
        const TIMES: u32 = 10_000_000;
        let before = ProcessTime::now();
        for _ in 0..TIMES {
            assert!(black_box(&gate).pass(), "the gate should be open");
        }
        before.elapsed().as_nanos() as f64 / f64::from(TIMES)
    }));
    println!("The admission gate accounts for {gate_ns:.1} ns of that (entry, two lease checks and exit).");
    let dir = tempfile::tempdir().expect("failed to create temporary directory");
    let policy = PolicyFixture::in_dir(dir.path()).expect("failed to load policy");
    let policy_ns = median((0..rounds).map(|_| {
        const TIMES: u32 = 10_000_000;
        let before = ProcessTime::now();
        for _ in 0..TIMES {
            assert!(black_box(&policy).admits(), "the policy should allow the call");
        }
        before.elapsed().as_nanos() as f64 / f64::from(TIMES)
    }));
    println!("If `auth.policy` is set, the authorization check adds {policy_ns:.1} ns.");
    runtime(2).block_on(two_threads(rounds));
}

/// Measures how throughput scales from one thread to two. A ratio below two indicates contention on shared memory.
async fn two_threads(rounds: usize) {
    let node = echo_node().await;
    let handle: &'static RelayHandle = Box::leak(Box::new(node.handle().expect("failed to get module handle")));
    let plain: &'static dyn Relay = Box::leak(Box::new(Echo::default()));
    let mut handles = Vec::new();
    let mut plains = Vec::new();
    for round in 0..=rounds {
        let by_handle = [rate(1, |ask| handle.unary(ask)).await, rate(2, |ask| handle.unary(ask)).await];
        let plainly = |ask| plain.unary(Request::new(ask));
        let by_trait = [rate(1, plainly).await, rate(2, plainly).await];
        // Discard the warm-up round.
        if round > 0 {
            handles.push(by_handle[1] / by_handle[0]);
            plains.push(by_trait[1] / by_trait[0]);
        }
    }
    let handles = median(handles);
    let plains = median(plains);
    println!(
        "Going from one thread to two scales throughput by {handles:.2}x for a handle and {plains:.2}x for a direct \
         trait call."
    );
}

/// Returns the combined throughput of `tasks` concurrent tasks, in calls per second.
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

/// Measures the startup time and idle memory usage of the `shop` example.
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
        let log = BufReader::new(process.0.stderr.take().expect("stderr is piped"));
        // This line is logged once the ingress is accepting connections.
        let serving = log.lines().map_while(Result::ok).any(|line| line.contains("serving"));
        assert!(serving, "the shop exited before it started serving");
        starts.push(started.elapsed().as_secs_f64() * 1e3);
        sizes.push(process.resident_kib() as f64 / 1024.0);
    }
    println!("\n### Idle `shop` example\n\n| startup time (ms) | RSS (MiB) |\n|---|---|");
    println!("| {:.0} | {:.1} |", median(starts), median(sizes));
}

fn shop_binary() -> PathBuf {
    let here = env::current_exe().expect("failed to locate the current executable");
    let path = here.ancestors().nth(2).expect("the executable should be in `target/release/deps`").join("shop");
    assert!(path.is_file(), "`{}` not found; run `cargo build --release -p shop` first", path.display());
    path
}

//! Compares a service that is defined in Rust with the same service in protobuf, and with axum.
//!
//! ```text
//! cargo run --release -p outpost-bench-services
//! ```
//!
//! The output is Markdown. Each ratio is the median over rounds in which the two candidates take turns.

#![expect(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "benchmarks read the real clock and print their results to stdout"
)]

#[path = "../cluster/http_client.rs"]
mod http_client;
mod pricing;

use std::{
    env,
    future::pending,
    hint::black_box,
    net::SocketAddr,
    process::Stdio,
    time::{Duration, Instant},
};

use axum::{Json, Router, routing::post};
use cpu_time::ProcessTime;
use outpost::{BoxError, ConfigSources};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    net::TcpListener,
    process::{Child, Command},
    runtime::{Builder, Runtime},
    task::JoinSet,
};

use http_client::Client;
use pricing::{Basket, Draft, PricingCall, PricingHandle, proto::BasketsHandle};

const ROUNDS: usize = 21;
const ROUND_TIME: Duration = Duration::from_millis(300);
const LOCAL_CALLS: u32 = 300_000;
const CALLS_IN_FLIGHT: usize = 64;
const CONNECTIONS: usize = 32;

fn main() -> Result<(), BoxError> {
    // The HTTP servers run in child processes, so that they don't share a thread with their clients.
    if let Some(server) = env::args().nth(1) {
        return runtime(1)?.block_on(serve(&server));
    }
    println!("| Work | Measured | Baseline | Ratio (quartiles) | Target |\n|---|---|---|---|---|");
    runtime(1)?.block_on(local_calls())?;
    runtime(1)?.block_on(checked_encoding());
    runtime(2)?.block_on(remote_calls());
    runtime(1)?.block_on(json_requests())
}

fn runtime(threads: usize) -> std::io::Result<Runtime> {
    match threads {
        1 => Builder::new_current_thread().enable_all().build(),
        _ => Builder::new_multi_thread().worker_threads(threads).enable_all().build(),
    }
}

/// Measures two candidates in turn, and prints a row of the table.
async fn compare(work: &str, target: &str, measured: impl AsyncFn() -> f64, baseline: impl AsyncFn() -> f64) {
    let mut columns: [Vec<f64>; 3] = Default::default();
    // The first round is a warm-up.
    for round in 0..=ROUNDS {
        let own = measured().await;
        let other = baseline().await;
        if round > 0 {
            for (column, value) in columns.iter_mut().zip([own, other, own / other]) {
                column.push(value);
            }
        }
    }
    let [own, other, ratios] = columns.map(|mut column| {
        column.sort_by(f64::total_cmp);
        [ROUNDS / 4, ROUNDS / 2, ROUNDS * 3 / 4].map(|index| column[index])
    });
    let [low, median, high] = ratios;
    println!("| {work} | {:.0} | {:.0} | {median:.2} ({low:.2} to {high:.2}) | {target} |", own[1], other[1]);
}

/// Returns the CPU time per call, in nanoseconds. Each response is the next request, so no message is built.
async fn cpu_per_call<T>(mut message: T, call: impl AsyncFn(T) -> T) -> f64 {
    let started = ProcessTime::now();
    for _ in 0..LOCAL_CALLS {
        message = black_box(call(message).await);
    }
    started.elapsed().as_nanos() as f64 / f64::from(LOCAL_CALLS)
}

async fn local_calls() -> Result<(), BoxError> {
    let node = pricing::app().start(&ConfigSources::on_free_ports()).await?;
    let rust: PricingHandle = node.handle()?;
    let protobuf: BasketsHandle = node.handle()?;
    let by_rust = async |basket| rust.price(basket).await.expect("call failed");
    let by_protobuf = async |basket| protobuf.price(basket).await.expect("call failed").into_inner();
    compare(
        "Local call, Rust vs. protobuf (CPU ns)",
        "at most 1.1",
        async || cpu_per_call(Basket::of(1), &by_rust).await,
        async || cpu_per_call(Basket::of(1).into_proto(), &by_protobuf).await,
    )
    .await;
    Ok(())
}

/// Returns the CPU time that `encode` takes for a basket, in nanoseconds per line.
fn cpu_per_line<T>(lines: u32, encode: impl Fn(Basket) -> T) -> f64 {
    const TOTAL_LINES: u32 = 20_000;
    let baskets = vec![Basket::of(lines); (TOTAL_LINES / lines) as usize];
    let started = ProcessTime::now();
    for basket in baskets {
        black_box(encode(basket));
    }
    started.elapsed().as_nanos() as f64 / f64::from(TOTAL_LINES)
}

/// The cost of checking that a value which is stored or sent will be read back unchanged.
async fn checked_encoding() {
    for lines in [1, 1000] {
        let unchecked = async || cpu_per_line(lines, |basket| serde_json::to_vec(&basket));
        let work = |kind| format!("Encoding {lines} lines {kind}, vs. serde_json (CPU ns per line)");
        compare(&work("with PartialEq"), "", async || cpu_per_line(lines, PricingCall::price), unchecked).await;
        let by_debug = async || cpu_per_line(lines, |basket| PricingCall::price_draft(Draft(basket)));
        compare(&work("without PartialEq"), "", by_debug, unchecked).await;
    }
}

/// Runs callers that each return how many calls they made before the given time, and returns the calls per second.
async fn throughput<F>(callers: usize, caller: impl Fn(Instant) -> F) -> f64
where
    F: Future<Output = u32> + Send + 'static,
{
    let started = Instant::now();
    let tasks: JoinSet<u32> = (0..callers).map(|_| caller(started + ROUND_TIME)).collect();
    f64::from(tasks.join_all().await.iter().sum::<u32>()) / started.elapsed().as_secs_f64()
}

async fn remote_calls() {
    let cluster = outpost_testkit::nodes(2).without_relays().start(pricing::app).await;
    for module in ["rust", "protobuf"] {
        cluster.move_module(module, "n2").await;
    }
    let by_rust = |end| {
        let handle: PricingHandle = cluster.handle("n1");
        async move {
            let mut calls = 0;
            let mut basket = Basket::of(1);
            while Instant::now() < end {
                basket = handle.price(basket).await.expect("call failed");
                calls += 1;
            }
            calls
        }
    };
    let by_protobuf = |end| {
        let handle: BasketsHandle = cluster.handle("n1");
        async move {
            let mut calls = 0;
            let mut basket = Basket::of(1).into_proto();
            while Instant::now() < end {
                basket = handle.price(basket).await.expect("call failed").into_inner();
                calls += 1;
            }
            calls
        }
    };
    compare(
        "64 calls in flight between nodes, Rust vs. protobuf (calls/s)",
        "at least 0.8",
        async || throughput(CALLS_IN_FLIGHT, by_rust).await,
        async || throughput(CALLS_IN_FLIGHT, by_protobuf).await,
    )
    .await;
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Arguments {
    basket: Basket,
}

/// Prints the server's address, and runs it until the process is killed.
async fn serve(server: &str) -> Result<(), BoxError> {
    match server {
        "outpost" => {
            let node = pricing::app().start(&ConfigSources::on_free_ports()).await?;
            println!("{}", node.ingress_address());
            pending().await
        }
        "axum" => {
            let price = async |Json(arguments): Json<Arguments>| Json(arguments.basket.priced());
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            println!("{}", listener.local_addr()?);
            Ok(axum::serve(listener, Router::new().route("/Pricing/price", post(price))).await?)
        }
        _ => Err(format!("unexpected argument `{server}`; this benchmark has no options").into()),
    }
}

async fn start_server(name: &str) -> Result<(Child, SocketAddr), BoxError> {
    let mut child = Command::new(env::current_exe()?).arg(name).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut address = String::new();
    BufReader::new(child.stdout.take().ok_or("no stdout")?).read_line(&mut address).await?;
    Ok((child, address.trim().parse()?))
}

async fn post_until(end: Instant, server: SocketAddr, path: &str, body: String) -> u32 {
    let mut client =
        Client::connect(server, &format!("POST {path}"), "content-type: application/json\r\n", &body).await;
    let response = client.ask().await.expect("request failed");
    assert_eq!(serde_json::from_slice::<Basket>(response).expect("invalid JSON"), Basket::of(2).priced());
    let mut requests = 1;
    while Instant::now() < end {
        client.ask().await.expect("request failed");
        requests += 1;
    }
    requests
}

async fn json_requests() -> Result<(), BoxError> {
    let (_axum, axum) = start_server("axum").await?;
    let (_outpost, outpost) = start_server("outpost").await?;
    let arguments = serde_json::to_string(&Arguments { basket: Basket::of(2) })?;
    let message = serde_json::to_string(&Basket::of(2))?;
    let rate = async |server, path, body: &String| {
        throughput(CONNECTIONS, |end| post_until(end, server, path, body.clone())).await
    };
    let by_axum = async || rate(axum, "/Pricing/price", &arguments).await;
    let by_rust = async || rate(outpost, "/Pricing/price", &arguments).await;
    let by_protobuf = async || rate(outpost, "/basket.Baskets/Price", &message).await;
    compare("Small JSON request, Rust vs. axum (requests/s)", "at least 0.9", by_rust, &by_axum).await;
    compare("Small JSON request, protobuf vs. axum (requests/s)", "-", by_protobuf, &by_axum).await;
    Ok(())
}

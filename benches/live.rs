//! Benchmarks live pages against `web::sse` with a shared render.
//!
//! ```text
//! cargo bench -p outpost-benches --bench live
//! ```
//!
//! The node runs in a child process. Results are printed as Markdown. For the latency up to a browser's DOM, see
//! `tests/e2e/live_pages.py`.

#![expect(clippy::print_stdout, reason = "benchmarks print their results to stdout")]

#[expect(dead_code, reason = "this benchmark has no options")]
#[path = "shared/cli.rs"]
mod cli;
#[expect(dead_code, reason = "some targets are only used by other benchmarks")]
#[path = "shared/ratio.rs"]
mod ratio;

use std::{
    env,
    net::SocketAddr,
    process::ExitCode,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use axum::{
    Router,
    extract::State,
    response::{Html, Response},
    routing::get,
};
use outpost::prelude::*;
use outpost_tests::{
    measure::{resident_kib_of, runtime},
    processes::Fleet,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    task::JoinSet,
    time::{Instant, sleep},
};

use ratio::{Series, Target};

/// Environment variable that makes this executable run a node. If its value is `busy`, the page changes every millisecond.
const SERVER_VARIABLE: &str = "BENCH_SERVER";
const VIEWERS: usize = 1000;
const IDLE_VIEWERS: usize = 5000;
const ROUNDS: usize = 5;
const ROUND_TIME: Duration = Duration::from_secs(3);
/// The headers that Chromium sends, with a session cookie.
const HEADERS: &str = "host: scores.example\r\nconnection: keep-alive\r\npragma: no-cache\r\ncache-control: no-cache\r\n\
    sec-ch-ua-platform: \"Linux\"\r\nsec-ch-ua: \"Chromium\";v=\"156\", \"Not_A Brand\";v=\"24\"\r\nsec-ch-ua-mobile: ?0\r\n\
    user-agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/156.0.0.0 Safari/537.36\r\n\
    accept: */*\r\nsec-fetch-site: same-origin\r\nsec-fetch-mode: cors\r\nsec-fetch-dest: empty\r\n\
    referer: https://scores.example/own\r\naccept-encoding: gzip, deflate, br, zstd\r\naccept-language: en-US,en;q=0.9\r\n\
    cookie: session=3f0a6c52-6f7e-4b0e-9d55-0c1f4a8e2b77\r\n";

static SCORE: AtomicU64 = AtomicU64::new(0);
static RECEIVED: AtomicU64 = AtomicU64::new(0);

fn main() -> ExitCode {
    if let Ok(mode) = env::var(SERVER_VARIABLE) {
        return serve(mode == "busy");
    }
    let title = format!("Live pages, median of {ROUNDS} rounds of {ROUND_TIME:?}");
    let columns = ["scenario", "work", "measured", "baseline", "ratio (range of rounds)", "target", "result"];
    cli::print_header(&title, &columns);
    runtime(1).block_on(async {
        updates().await;
        memory().await;
    });
    ExitCode::SUCCESS
}

fn serve(is_busy: bool) -> ExitCode {
    let site = move |ctx: Context, pages: Broadcast<String>| async move {
        if is_busy {
            let pages = pages.clone();
            ctx.every("score", Duration::from_millis(1), move || {
                SCORE.fetch_add(1, Relaxed);
                pages.send("score", render()).expect("the page is small");
                async {}
            });
        }
        let router = Router::new().route("/own", get(own)).route("/shared", get(shared)).route("/sse", get(sse));
        Ok::<Router, BoxError>(router.with_state(pages))
    };
    App::new("scores", "1.0.0").add(Module::web("site", site)).main()
}

fn render() -> String {
    let rows = "<tr><td>Team</td><td>12</td></tr>".repeat(10);
    format!(
        "<!doctype html><script src=/outpost-live.js></script><h1>{}</h1><table>{rows}</table>",
        SCORE.load(Relaxed)
    )
}

async fn own(live: Live, pages: State<Broadcast<String>>) -> Html<String> {
    live.depends_on(&pages, "score");
    Html(render())
}

async fn shared(live: Live, pages: State<Broadcast<String>>) -> Html<String> {
    live.share();
    own(live, pages).await
}

async fn sse(pages: State<Broadcast<String>>) -> Response {
    let pages = pages.watch("score", async || Ok(tonic::Response::new(render())));
    web::sse(futures_util::TryStreamExt::map_ok(pages, |page| String::clone(&page)))
}

async fn start_node(mode: &str) -> Fleet {
    let executable = env::current_exe().expect("failed to locate current executable").display().to_string();
    let mut fleet = Fleet::of(&executable, 1, &[]);
    fleet.node_mut(0).wrapper = vec!["env".to_owned(), format!("{SERVER_VARIABLE}={mode}")];
    fleet.start_all().await;
    fleet
}

/// Opens viewers, each of which has received its first event, and counts their later ones.
async fn open_viewers(server: SocketAddr, target: &str, count: usize) -> JoinSet<()> {
    let mut viewers = JoinSet::new();
    for _ in 0..count {
        let mut socket = BufReader::new(TcpStream::connect(server).await.expect("failed to connect"));
        socket.write_all(format!("GET {target} HTTP/1.1\r\n{HEADERS}\r\n").as_bytes()).await.expect("failed to send");
        let mut line = Vec::new();
        read_event(&mut socket, &mut line).await;
        viewers.spawn(async move {
            loop {
                read_event(&mut socket, &mut line).await;
                RECEIVED.fetch_add(1, Relaxed);
            }
        });
    }
    viewers
}

async fn read_event(socket: &mut BufReader<TcpStream>, line: &mut Vec<u8>) {
    loop {
        line.clear();
        assert_ne!(socket.read_until(b'\n', line).await.expect("failed to read"), 0, "the stream has ended");
        if line.starts_with(b"data: ") {
            return;
        }
    }
}

/// The page changes faster than it can be delivered.
async fn updates() {
    let node = start_node("busy").await;
    let mut entries = [
        ("/sse", Series::new("web::sse", "updates/s")),
        ("/shared?outpost-live=open", Series::new("live page", "updates/s")),
        ("/own?outpost-live=open", Series::new("live page", "updates/s")),
    ];
    for _ in 0..ROUNDS {
        for (target, series) in &mut entries {
            let mut viewers = open_viewers(node.node(0).ingress, target, VIEWERS).await;
            sleep(Duration::from_millis(500)).await;
            let started_at = Instant::now();
            RECEIVED.store(0, Relaxed);
            sleep(ROUND_TIME).await;
            series.push(RECEIVED.load(Relaxed) as f64 / started_at.elapsed().as_secs_f64());
            assert!(viewers.try_join_next().is_none(), "a viewer has failed");
            viewers.shutdown().await;
        }
    }
    let [(_, sse), (_, shared), (_, own)] = entries;
    ratio::print_ratio("updates", &format!("{VIEWERS} viewers, shared render"), &shared, &sse, Target::AtLeast(0.8));
    ratio::print_value("updates", &format!("{VIEWERS} viewers, a render for each"), &own.describe(), "-", "-");
}

async fn memory() {
    for (work, target) in
        [("a render for each", "/own?outpost-live=open"), ("shared render", "/shared?outpost-live=open")]
    {
        let node = start_node("idle").await;
        let _warm_up = open_viewers(node.node(0).ingress, target, 100).await;
        let before = resident_kib_of(node.node(0).pid());
        let _viewers = open_viewers(node.node(0).ingress, target, IDLE_VIEWERS).await;
        sleep(Duration::from_secs(1)).await;
        let kib = (resident_kib_of(node.node(0).pid()) - before) as f64 / IDLE_VIEWERS as f64;
        let work = format!("{IDLE_VIEWERS} idle viewers, {work}");
        ratio::print_value(
            "memory",
            &work,
            &format!("{kib:.1} KiB each"),
            "at most 12 KiB",
            ratio::verdict(kib <= 12.0),
        );
    }
}

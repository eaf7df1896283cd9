//! Benchmarks the `wallets` example against a PostgreSQL server with default durability settings.
//!
//! ```text
//! load generator ─ HTTP/1.1 ─▶ node process ─▶ delay proxy ─▶ PostgreSQL
//!
//! cargo build --release -p wallets
//! cargo bench -p outpost-benches --bench postgres             # run the default benchmarks
//! cargo bench -p outpost-benches --bench postgres -- --help   # list benchmarks and options
//! ```
//!
//! Nodes are only accessed through their public interfaces, so that two versions can be compared in a single run.
//! Results are printed as Markdown, and any failed call aborts the run.

#![expect(clippy::print_stdout, reason = "benchmarks print their results to stdout")]

#[path = "../shared/axum_server.rs"]
mod axum_server;
#[path = "../shared/cli.rs"]
mod cli;
#[path = "../shared/client.rs"]
mod client;
mod database;
mod deployment;
mod failover;
mod latency;
mod load;
mod moves;
mod peer;
mod proxy;
mod throughput;
mod transfers;

use std::{
    env,
    path::{Path, PathBuf},
    process,
    time::Duration,
};

use outpost_tests::measure::runtime;

use crate::cli::{usage_error, value};

const HELP: &str = "\
Usage: cargo bench -p outpost-benches --bench postgres -- [OPTIONS] [BENCHMARK]...

Benchmarks (all except `snapshot` run by default):
  latency     Write latency with one caller, at a round-trip time of 2 and 10 ms
  throughput  Write throughput with 256 callers vs. axum, at a round-trip time of 0, 2 and 10 ms
  failover    Failover of 256 shards with outbox backlogs, at a round-trip time of 10 ms
  move        The slowest write during each of 100 moves of a shard, at a round-trip time of 2 ms
  backlog     Transfers with and without a large outbox backlog
  snapshot    Transfers with and without a long-running snapshot

Options:
  --binary PATH    The `wallets` binary to measure [default: target/release/wallets]
  --baseline PATH  A second `wallets` binary to compare with
  --rounds N       Number of interleaved rounds in `latency` and `throughput` [default: 3]
  --seconds N      Duration of each measurement [default: 2]
  --entries N      Number of outbox entries in `backlog` [default: 1000000]
  --minutes N      How long `snapshot` holds the snapshot [default: 10]
  --help           Print help

Cargo runs benchmarks in `benches/`, so relative paths are resolved from that directory.";

const DEFAULT_BENCHMARKS: [&str; 5] = ["latency", "throughput", "failover", "move", "backlog"];

/// A `wallets` binary to measure.
struct Build {
    name: &'static str,
    path: String,
}

impl Build {
    fn new(name: &'static str, path: &Path) -> Self {
        // Nodes run in a temporary directory, so the path must be absolute.
        match path.canonicalize() {
            Ok(path) => Self { name, path: path.display().to_string() },
            Err(error) => usage_error(&format!(
                "failed to open `{}`: {error}; build it with `cargo build --release -p wallets`",
                path.display()
            )),
        }
    }
}

/// Command-line options.
struct Options {
    benchmarks: Vec<String>,
    /// The binary under test, followed by the baseline if there is one.
    builds: Vec<Build>,
    rounds: usize,
    /// Duration of each measurement.
    time: Duration,
    backlog_entries: usize,
    snapshot_time: Duration,
}

impl Options {
    fn parse(mut args: impl Iterator<Item = String>) -> Self {
        let mut options = Self {
            benchmarks: Vec::new(),
            builds: Vec::new(),
            rounds: 3,
            time: Duration::from_secs(2),
            backlog_entries: 1_000_000,
            snapshot_time: Duration::from_secs(600),
        };
        // Cargo places this executable in `target/release/deps`.
        let executable = env::current_exe().expect("failed to locate current executable");
        let mut binary = executable.with_file_name("../wallets");
        let mut baseline: Option<PathBuf> = None;
        while let Some(arg) = args.next() {
            match arg.as_str() {
                "--bench" => {}
                "--binary" => binary = value(&arg, args.next()),
                "--baseline" => baseline = Some(value(&arg, args.next())),
                "--rounds" => options.rounds = value(&arg, args.next()),
                "--seconds" => options.time = Duration::from_secs_f64(value(&arg, args.next())),
                "--entries" => options.backlog_entries = value(&arg, args.next()),
                "--minutes" => options.snapshot_time = Duration::from_secs(60).mul_f64(value(&arg, args.next())),
                "--help" => {
                    println!("{HELP}");
                    process::exit(0);
                }
                name if name == "snapshot" || DEFAULT_BENCHMARKS.contains(&name) => options.benchmarks.push(arg),
                _ => usage_error(&format!("unexpected argument `{arg}`")),
            }
        }
        if options.benchmarks.is_empty() {
            options.benchmarks.extend(DEFAULT_BENCHMARKS.map(str::to_owned));
        }
        options.builds.push(Build::new("Outpost", &binary));
        if let Some(baseline) = baseline {
            options.builds.push(Build::new("baseline", &baseline));
        }
        options
    }
}

fn main() {
    // Internal flag, used by `Process::serving` to run the axum server in a child process.
    if env::args().nth(1).as_deref() == Some("--serve") {
        return runtime(2).block_on(peer::serve(value("--serve", env::args().nth(2))));
    }
    let options = Options::parse(env::args().skip(1));
    // The load generator uses a single thread, to leave as much CPU time as possible for the servers.
    runtime(1).block_on(async {
        for benchmark in &options.benchmarks {
            match benchmark.as_str() {
                "latency" => latency::run(&options).await,
                "throughput" => throughput::run(&options).await,
                "failover" => failover::run(&options).await,
                "move" => moves::run(&options).await,
                "backlog" => transfers::backlog(&options).await,
                "snapshot" => transfers::snapshot(&options).await,
                _ => unreachable!("benchmark names are validated during parsing"),
            }
        }
    });
}

/// Formats `value` relative to the baseline's value, if there is a baseline.
fn ratio(value: f64, baseline: Option<f64>) -> String {
    match baseline {
        Some(baseline) => format!("{:.2}", value / baseline),
        None => "-".to_owned(),
    }
}

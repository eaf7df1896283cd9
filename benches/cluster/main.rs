//! Cluster benchmarks, covering both call overhead and the duration of cluster operations. Most run each node as a
//! separate process on loopback.
//!
//! ```text
//! cargo bench -p outpost-benches --bench cluster                # run all benchmarks
//! cargo bench -p outpost-benches --bench cluster -- hop crash   # run selected benchmarks
//! cargo bench -p outpost-benches --bench cluster -- --help      # list benchmarks and options
//! ```
//!
//! Results are printed as Markdown.

#![expect(clippy::print_stdout, reason = "benchmarks print their results to stdout")]

mod balancing;
mod broadcast;
mod budget;
mod clients;
mod crash;
mod entities;
mod events;
mod external;
mod hop;
mod hostile;
mod http_client;
mod idle;
mod ingress;
mod isolation;
mod join;
mod json;
mod mixed;
mod moves;
mod nodes;
mod plan;
mod plots;
mod proxies;
mod remote;
mod report;
mod rollout;
mod rounds;
mod scale;
mod served;
mod shop;
mod state;
mod store;
mod streams;
mod targets;
mod traces;
mod web;

use std::{env, fs, path::PathBuf, str::FromStr, time::Duration};

use outpost_tests::authority::Files;
use plan::Plan;
use report::Report;

/// Name and description of each benchmark, in execution order.
const BENCHMARKS: [(&str, &str); 28] = [
    ("ingress", "gRPC ingress to a local module vs. tonic (requires h2load)"),
    ("remote", "Node-to-node calls, with and without TLS"),
    ("budget", "Node-to-node calls to a module with and without a budget"),
    ("mixed", "Small calls competing with large calls between the same two nodes"),
    ("streams", "Unary and streaming calls between nodes"),
    ("hop", "Forwarding through another node vs. nginx and haproxy"),
    ("balancing", "Load balancing across replicas, with and without a slow replica"),
    ("shop", "The shop example as one process, three nodes and microservices"),
    ("isolation", "Latency next to a CPU-bound module, and goodput at 2x overload"),
    ("entities", "Memory usage and local call overhead of entities vs. actor libraries"),
    ("shards", "Remote entity calls, shard moves, rebalancing and draining"),
    ("store", "Durable entities on SQLite and PostgreSQL vs. one transaction per write"),
    ("events", "Event delivery, wallet transfers and a backlog of 1M events on SQLite and PostgreSQL"),
    ("traces", "Tracing overhead at different sampling rates"),
    ("json", "JSON over HTTP to a local module vs. axum with serde"),
    ("pages", "A small HTML page served by a web module vs. plain axum"),
    ("sockets", "15,000 WebSockets: memory usage, fan-out latency and behavior under faults"),
    ("broadcast", "Pub/sub throughput vs. tokio's broadcast channel and NATS"),
    ("hostile", "Memory usage and latency under attack by hostile clients"),
    ("external", "Calls to an external module vs. a tonic client"),
    ("move", "Moving a stateless module under load"),
    ("state", "Moving a stateful module under load"),
    ("drain", "Draining a node that hosts stateful modules"),
    ("join", "Time until a new node receives traffic"),
    ("rollout", "Rolling restart and scale-out under load"),
    ("crash", "Killing or freezing a replica under load"),
    ("idle", "Resource usage of idle nodes"),
    ("scale", "100 nodes in one process; add a number to also run another size (`scale 300`)"),
];

const OPTIONS: &str = "  \
  --targets              Run only the benchmarks that have performance targets
  --rounds N             Number of interleaved rounds [default: 5]
  --seconds N            Duration of each round; on a noisy machine, use many rounds of 0.25 [default: 1]
  --connections N        Client connections in `hop` and `balancing` [default: 4]
  --load BYTESxCALLS     Workload for `remote`, such as 100x64 for 100 B with 64 calls in flight (repeatable)
  --moves N              Number of times to move a stateful module [default: 50]
  --secret               Encrypt gossip and use mutual TLS in `scale`
  --modules N            Number of modules in `scale` [default: 1]
  --start-concurrency N  Number of nodes that `scale` starts concurrently [default: all]
  --set KEY=VALUE        Override a node setting in `scale` (repeatable)
  --hold N               Keep the `scale` cluster running for N seconds, for use with the dashboard [default: 0]
  --json FILE            Write the results to FILE as JSON
  --plots DIR            Write SVG plots to DIR
  --help                 Print help";

fn main() {
    let mut selected = Vec::new();
    let mut sizes = vec![100];
    let mut json = None;
    let mut plots = None;
    let mut plan = Plan {
        rounds: 5,
        time: Duration::from_secs(1),
        connections: 4,
        moves: 50,
        loads: Vec::new(),
        secret: false,
        modules: 1,
        hold: Duration::ZERO,
        start_concurrency: usize::MAX,
        settings: Vec::new(),
    };
    let mut words = env::args().skip(1);
    while let Some(word) = words.next() {
        match word.as_str() {
            "--bench" => {}
            "--plots" => {
                plots =
                    Some(PathBuf::from(words.next().unwrap_or_else(|| usage_error("`--plots` requires a directory"))))
            }
            "--json" => {
                json = Some(PathBuf::from(words.next().unwrap_or_else(|| usage_error("`--json` requires a file name"))))
            }
            "--rounds" => plan.rounds = number(words.next()),
            "--seconds" => {
                let time = Duration::try_from_secs_f64(number(words.next()));
                plan.time = time.unwrap_or_else(|_| usage_error("`--seconds` requires a duration such as 1 or 0.25"));
            }
            "--connections" => plan.connections = number(words.next()),
            // Internal flag, used by `Process::serving` to run a server in a child process.
            "--serve" => return serve(words),
            "--help" => return help(),
            benchmark if BENCHMARKS.iter().any(|(known, _)| *known == benchmark) => selected.push(word),
            "--targets" => selected.extend(targets::BENCHMARKS.map(str::to_owned)),
            "--secret" => plan.secret = true,
            "--modules" => plan.modules = number(words.next()),
            "--start-concurrency" => plan.start_concurrency = number::<usize>(words.next()).max(1),
            "--set" => {
                let setting = words.next().unwrap_or_default();
                let (key, value) = setting.split_once('=').unwrap_or_else(|| usage_error("`--set` requires KEY=VALUE"));
                plan.settings.push((key.to_owned(), value.to_owned()));
            }
            "--hold" => plan.hold = Duration::from_secs(number(words.next())),
            "--moves" => plan.moves = number(words.next()),
            "--load" => {
                let load = words.next().unwrap_or_default();
                let (bytes, in_flight) = load
                    .split_once('x')
                    .unwrap_or_else(|| usage_error("`--load` requires BYTESxCALLS, such as 100x64"));
                plan.loads
                    .push(plan::Workload::new(number(Some(bytes.to_owned())), number(Some(in_flight.to_owned()))));
            }
            size if size.parse::<usize>().is_ok() => sizes.push(number(Some(word))),
            _ => usage_error(&format!("unexpected argument `{word}`")),
        }
    }
    if plan.loads.is_empty() {
        plan.loads.extend(remote::LOADS);
    }
    if let Some(dir) = &plots {
        // Create the directory up front so that a bad path fails now rather than after minutes of benchmarking.
        fs::create_dir_all(dir).unwrap_or_else(|error| panic!("failed to create `{}`: {error}", dir.display()));
    }
    let wanted = |benchmark: &str| selected.is_empty() || selected.iter().any(|wanted| wanted == benchmark);
    let machine_info = machine();
    for (key, detail) in &machine_info {
        println!("- {key}: {detail}");
    }
    let mut report = Report::default();
    for (benchmark, _) in BENCHMARKS.iter().filter(|(benchmark, _)| wanted(benchmark)) {
        run(benchmark, &sizes, &plan, &mut report);
    }
    if !report.targets().is_empty() {
        report.section("targets", "performance targets");
        report.table(
            "Results relative to the baseline",
            &targets::COLUMNS,
            report.targets().iter().map(targets::Target::row).collect(),
        );
    }
    if let Some(path) = json {
        report.write(&path, &machine_info);
    }
    if let Some(dir) = plots {
        plots::draw(&report, &dir)
            .unwrap_or_else(|error| panic!("failed to write plots to `{}`: {error}", dir.display()));
    }
}

/// Runs the server named by the first of `words` in this process.
fn serve(mut words: impl Iterator<Item = String>) {
    let what = words.next().expect("`--serve` requires an argument");
    match what.split_once(' ') {
        Some(("remote", side)) => remote::serve(side, Files::from_words(words)),
        Some(("isolation", setup)) => isolation::serve(setup),
        Some(("idle", what)) => entities::idle(what),
        Some(("shards", setup)) => entities::serve(setup),
        Some(("store", url)) => store::serve(url),
        Some(("events", url)) => events::serve(url),
        Some(("traces", setup)) => traces::serve(setup),
        Some(("json", server)) => json::serve(server),
        Some(("web", setup)) => web::serve(setup),
        Some(("external", _)) => external::serve(),
        Some(("streams", side)) => streams::serve(side),
        _ => shop::serve(&what),
    }
}

fn run(benchmark: &str, sizes: &[usize], plan: &Plan, report: &mut Report) {
    match benchmark {
        "ingress" => ingress::run(plan, report),
        "remote" => remote::run(plan, report),
        "budget" => budget::run(plan, report),
        "mixed" => mixed::run(plan, report),
        "streams" => streams::run(plan, report),
        "hop" => hop::run(plan, report),
        "balancing" => balancing::run(plan, report),
        "shop" => shop::run(plan, report),
        "isolation" => isolation::run(plan, report),
        "entities" => entities::run(plan, report),
        "shards" => entities::run_shards(plan, report),
        "store" => store::run(plan, report),
        "events" => events::run(plan, report),
        "traces" => traces::run(plan, report),
        "json" => json::run(plan, report),
        "pages" => web::pages(plan, report),
        "sockets" => web::sockets::run(plan, report),
        "broadcast" => broadcast::run(plan, report),
        "hostile" => hostile::run(plan, report),
        "external" => external::run(plan, report),
        "move" => moves::run(report),
        "state" => state::run(plan, report),
        "drain" => state::drain(plan, report),
        "join" => join::run(plan, report),
        "rollout" => rollout::run(plan, report),
        "crash" => crash::run(plan, report),
        "idle" => idle::run(report),
        "scale" => scale::run(sizes, plan, report),
        _ => unreachable!("benchmark `{benchmark}` is listed but not implemented"),
    }
}

fn help() {
    println!(
        "Usage: cargo bench -p outpost-benches --bench cluster [-- [OPTIONS] [BENCHMARK...]]\n\nBenchmarks (default: \
         all):"
    );
    for (benchmark, what) in BENCHMARKS.iter() {
        println!("  {benchmark:<11}{what}");
    }
    println!("\nOptions:\n{OPTIONS}");
}

fn number<T: FromStr>(word: Option<String>) -> T {
    let word = word.unwrap_or_default();
    word.parse().unwrap_or_else(|_| usage_error(&format!("invalid number `{word}`")))
}

/// Prints a usage error and exits.
fn usage_error(problem: &str) -> ! {
    eprintln!("error: {problem}; run with `--help` for usage");
    std::process::exit(2)
}

/// Returns a description of the machine to print alongside the results.
fn machine() -> Vec<(String, String)> {
    let file = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let line = |path: &str, name: &str| {
        let text = file(path);
        let line = text.lines().find(|line| line.starts_with(name)).unwrap_or_default();
        line.split_once(':').map(|(_, value)| value.trim().to_owned()).unwrap_or_default()
    };
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    [
        ("cores", cores.to_string()),
        ("CPU", line("/proc/cpuinfo", "model name")),
        ("kernel", file("/proc/sys/kernel/osrelease").trim().to_owned()),
        ("memory", line("/proc/meminfo", "MemTotal")),
        ("load average at start", file("/proc/loadavg").trim().to_owned()),
    ]
    .map(|(key, detail)| (key.to_owned(), detail))
    .to_vec()
}

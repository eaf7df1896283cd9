//! Measures what a cluster costs and how long its changes take. Each node is a process of its own on loopback.
//!
//! ```text
//! cargo bench -p outpost-benches --bench cluster                # all of it
//! cargo bench -p outpost-benches --bench cluster -- hop crash   # parts
//! cargo bench -p outpost-benches --bench cluster -- --help      # the list of parts, and options
//! ```
//!
//! Prints Markdown.

#![expect(clippy::print_stdout, reason = "what a benchmark prints is its product")]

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
mod json;
mod live;
mod many;
mod mixed;
mod moves;
mod new;
mod nodes;
mod plan;
mod plots;
mod proxies;
mod remote;
mod report;
mod rollout;
mod rounds;
mod served;
mod shop;
mod spread;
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

/// The parts of the benchmark, in the order in which they run.
const PARTS: [(&str, &str); 28] = [
    ("ingress", "gRPC of a client to a module on its node, beside stock tonic; needs h2load"),
    ("remote", "a call from a handle on one node to a module on another, without TLS and by it"),
    ("budget", "the same call, of a module with a budget and of one without"),
    ("mixed", "small calls while large ones are under way between the same two nodes"),
    ("streams", "the four kinds of calls, from one node to a module on another"),
    ("hop", "a call by way of a node that does not host its module, and of proxies"),
    ("spread", "how evenly replicas are called, and how little one that is slow"),
    ("shop", "the shop in one process, on three nodes, and as microservices"),
    ("isolation", "calls beside a module that computes, and a node under twice the load that it can bear"),
    ("entities", "the memory and the local calls of entities, beside actor libraries"),
    ("shards", "shards are called on another node, move, spread, and lose their node"),
    ("store", "durable entities on SQLite and on PostgreSQL, beside a transaction for each write"),
    ("events", "writes with events, transfers between wallets, and a backlog of a million, on both engines"),
    ("traces", "calls without traces, and with some or all of them sampled"),
    ("json", "JSON over HTTP to a local module, beside axum with serde"),
    ("pages", "a small page of a web module, beside bare axum"),
    ("sockets", "15,000 WebSockets: their memory, one message to all, and faults of their entities"),
    ("live", "the deliveries of a live topic, beside tokio's broadcast channel and NATS"),
    ("hostile", "the memory of a node under hostile clients, and the times of an honest one"),
    ("external", "a call of an external module, beside a stock tonic client"),
    ("move", "a module moves while it is called"),
    ("state", "a module with state moves"),
    ("drain", "a node with state is drained"),
    ("new", "a node joins"),
    ("rollout", "all nodes are restarted one after the other"),
    ("crash", "a host ends, or stands still"),
    ("idle", "nodes that have nothing to do"),
    ("many", "100 nodes in one process, or as many as are asked for: `many 300`"),
];

const OPTIONS: &str = "\
  --targets           the parts that compare single calls with a peer, and have aims
  --rounds N          interleaved rounds (5)
  --seconds N         how long a round calls (1); on a noisy machine, take many rounds of 0.25
  --connections N     of the clients of `hop` and `spread` (4)
  --load BYTESxCALLS  of `remote`: 100x64 is 64 calls of 100 bytes in flight; can be repeated
  --moves N           how often a module with state moves (50)
  --sealed            gossip of `many` has a key
  --modules N         of the program of `many` (1)
  --at-once N         nodes of `many` that start at the same time (all)
  --set KEY=VALUE     a setting of the nodes of `many`; can be repeated
  --hold N            seconds for which `many` keeps its cluster at the end, for a dashboard (0)
  --json FILE         keeps what is found for machines
  --plots FOLDER      draws ratios
  --help              this";

fn main() {
    let mut parts = Vec::new();
    let mut sizes = vec![100];
    let mut json = None;
    let mut plots = None;
    let mut plan = Plan {
        rounds: 5,
        time: Duration::from_secs(1),
        connections: 4,
        moves: 50,
        loads: Vec::new(),
        sealed: false,
        modules: 1,
        hold: Duration::ZERO,
        at_once: usize::MAX,
        settings: Vec::new(),
    };
    let mut words = env::args().skip(1);
    while let Some(word) = words.next() {
        match word.as_str() {
            "--bench" => {}
            "--plots" => plots = Some(PathBuf::from(words.next().unwrap_or_else(|| misuse("--plots takes a folder")))),
            "--json" => json = Some(PathBuf::from(words.next().unwrap_or_else(|| misuse("--json takes a file")))),
            "--rounds" => plan.rounds = number(words.next()),
            "--seconds" => {
                let time = Duration::try_from_secs_f64(number(words.next()));
                plan.time = time.unwrap_or_else(|_| misuse("--seconds takes a time such as 1 or 0.25"));
            }
            "--connections" => plan.connections = number(words.next()),
            "--serve" => {
                let what = words.next().expect("--serve takes what to serve");
                return match what.split_once(' ') {
                    Some(("remote", side)) => remote::serve(side, Files::from_words(words)),
                    Some(("isolation", setup)) => isolation::serve(setup),
                    Some(("idle", what)) => entities::idle(what),
                    Some(("shards", setup)) => entities::serve(setup),
                    Some(("store", setup)) => store::serve(setup),
                    Some(("events", url)) => events::serve(url),
                    Some(("traces", setup)) => traces::serve(setup),
                    Some(("json", server)) => json::serve(server),
                    Some(("web", setup)) => web::serve(setup),
                    Some(("external", _)) => external::serve(),
                    Some(("streams", side)) => streams::serve(side),
                    _ => shop::serve(&what),
                };
            }
            "--help" => return help(),
            part if PARTS.iter().any(|(known, _)| *known == part) => parts.push(word),
            "--targets" => parts.extend(targets::PARTS.map(str::to_owned)),
            "--sealed" => plan.sealed = true,
            "--modules" => plan.modules = number(words.next()),
            "--at-once" => plan.at_once = number::<usize>(words.next()).max(1),
            "--set" => {
                let setting = words.next().unwrap_or_default();
                let (key, value) = setting.split_once('=').unwrap_or_else(|| misuse("--set takes KEY=VALUE"));
                plan.settings.push((key.to_owned(), value.to_owned()));
            }
            "--hold" => plan.hold = Duration::from_secs(number(words.next())),
            "--moves" => plan.moves = number(words.next()),
            "--load" => {
                let load = words.next().unwrap_or_default();
                let (bytes, in_flight) =
                    load.split_once('x').unwrap_or_else(|| misuse("--load takes BYTESxCALLS: 100x64"));
                plan.loads
                    .push(plan::Workload::new(number(Some(bytes.to_owned())), number(Some(in_flight.to_owned()))));
            }
            size if size.parse::<usize>().is_ok() => sizes.push(number(Some(word))),
            _ => misuse(&format!("`{word}` is unknown")),
        }
    }
    if plan.loads.is_empty() {
        plan.loads.extend(remote::LOADS);
    }
    if let Some(dir) = &plots {
        // An unusable folder must fail now, and not after minutes of measuring.
        fs::create_dir_all(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    }
    let wanted = |part: &str| parts.is_empty() || parts.iter().any(|wanted| wanted == part);
    let facts = machine();
    for (key, fact) in &facts {
        println!("- {key}: {fact}");
    }
    let mut report = Report::default();
    for (part, _) in PARTS.iter().filter(|(part, _)| wanted(part)) {
        run(part, &sizes, &plan, &mut report);
    }
    if !report.targets().is_empty() {
        report.part("targets", "all comparisons that have an aim");
        report.table("Ratios", &targets::COLUMNS, report.targets().iter().map(targets::Target::row).collect());
    }
    if let Some(path) = json {
        report.write(&path, &facts);
    }
    if let Some(dir) = plots {
        plots::draw(&report, &dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    }
}

fn run(part: &str, sizes: &[usize], plan: &Plan, report: &mut Report) {
    match part {
        "ingress" => ingress::run(plan, report),
        "remote" => remote::run(plan, report),
        "budget" => budget::run(plan, report),
        "mixed" => mixed::run(plan, report),
        "streams" => streams::run(plan, report),
        "hop" => hop::run(plan, report),
        "spread" => spread::run(plan, report),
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
        "live" => live::run(plan, report),
        "hostile" => hostile::run(plan, report),
        "external" => external::run(plan, report),
        "move" => moves::run(report),
        "state" => state::run(plan, report),
        "drain" => state::drain(plan, report),
        "new" => new::run(plan, report),
        "rollout" => rollout::run(plan, report),
        "crash" => crash::run(plan, report),
        "idle" => idle::run(report),
        "many" => many::run(sizes, plan, report),
        _ => unreachable!("the part `{part}` has no function"),
    }
}

fn help() {
    println!(
        "cargo bench -p outpost-benches --bench cluster [-- [OPTIONS] [PART...]]\n\nParts, all of them where none is named:"
    );
    for (part, what) in PARTS.iter() {
        println!("  {part:<10}{what}");
    }
    println!("\nOptions:\n{OPTIONS}");
}

fn number<T: FromStr>(word: Option<String>) -> T {
    let word = word.unwrap_or_default();
    word.parse().unwrap_or_else(|_| misuse(&format!("`{word}` is not a number that fits here")))
}

/// Ends the program because of a wrong command line.
fn misuse(problem: &str) -> ! {
    eprintln!("error: {problem}; --help lists the parts and options");
    std::process::exit(2)
}

/// Describes the machine that the numbers depend on.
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
        ("processor", line("/proc/cpuinfo", "model name")),
        ("kernel", file("/proc/sys/kernel/osrelease").trim().to_owned()),
        ("memory", line("/proc/meminfo", "MemTotal")),
        ("load before", file("/proc/loadavg").trim().to_owned()),
    ]
    .map(|(key, fact)| (key.to_owned(), fact))
    .to_vec()
}

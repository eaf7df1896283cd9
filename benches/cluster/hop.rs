//! Compares a call through a node that does not host the module with a call through a proxy.
//!
//! ```text
//! client ─┬──────────────────────────▶ host            the module's node: 1.00
//!         ├─▶ another node ──────────▶ host
//!         └─▶ nginx or haproxy ──────▶ host
//! ```
//!
//! Each round measures all paths again with TLS on each connection.

use std::{sync::Arc, time::Duration};

use outpost_tests::{
    authority::Authority,
    measure::{Loaded, ask, cpu_of, load, runtime},
    v1::relay_client::RelayClient,
};
use tonic::transport::Channel;

use crate::{
    nodes::{Nodes, is_served_by, module},
    plan::{Plan, Workload},
    proxies::{self, Proxy, Tls},
    report::{Cell, Report, hundredths, tenths, whole},
    rounds::{middle, progress, ratio, turns},
};

/// The payload in bytes and the number of calls in flight, for each load.
const LOADS: [Workload; 4] =
    [Workload::new(100, 64), Workload::new(100, 1), Workload::new(4096, 64), Workload::new(4096, 1)];

/// A path from the clients to the host.
struct Way {
    name: String,
    /// The processes between the client and the host.
    hop: Vec<u32>,
    channels: Vec<Channel>,
    /// The samples of each round, by load.
    measured: Vec<Vec<Sample>>,
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    loaded: Loaded,
    /// The CPU time of the processes between client and host, per call in microseconds.
    hop: f64,
    host: f64,
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.part("hop", "a call by way of a node that does not host its module");
    runtime(1).block_on(measure(plan, report));
}

/// A cluster, proxies beside it, and the paths through them to its module.
struct Place {
    ways: Vec<Way>,
    host: u32,
    _nodes: Nodes,
    _proxies: Vec<Proxy>,
}

impl Place {
    /// Starts the processes. All connections use TLS if there is an authority.
    async fn new(authority: Option<Arc<Authority>>, plan: &Plan) -> Self {
        let settings = ["log.filter=info", "cluster.max_rebalance_moves=0"];
        let mut nodes = Nodes::trusting(authority.clone(), 1, 0, &settings).await;
        for count in [2, 1] {
            nodes.add(&format!("hop-{count}"), &[format!("node.worker_threads={count}")]).await;
        }
        let on_host = |view: &_| module(view).is_some_and(|module| is_served_by(module, "node-1"));
        for (_, node) in nodes.all() {
            node.until("the module on its host", on_host).await;
        }
        let host = nodes.node("node-1");
        let mut addresses = vec![("direct to the host".to_owned(), Vec::new(), host.ingress)];
        for (count, threads) in [(1, "thread"), (2, "threads")] {
            let hop = nodes.node(&format!("hop-{count}"));
            addresses.push((format!("another node, {count} {threads}"), vec![hop.pid()], hop.ingress));
        }
        let tls = authority.as_deref().map(Tls::of);
        let mut proxies = Vec::new();
        for (kind, threads) in [(proxies::NGINX, "worker"), (proxies::HAPROXY, "thread")] {
            let Some(program) = proxies::program(kind.name) else { continue };
            for count in [1, 2] {
                let proxy = Proxy::start(kind, &program, nodes.dir(), count, host.ingress, tls.as_ref()).await;
                let name = format!("{}, {count} {threads}{}", kind.name, if count == 1 { "" } else { "s" });
                addresses.push((name, proxy.pids(), proxy.address));
                proxies.push(proxy);
            }
        }
        let mut ways = Vec::new();
        for (name, hop, address) in addresses {
            let mut channels = Vec::new();
            for _ in 0..plan.connections {
                channels.push(nodes.connect(address).await);
            }
            let response = RelayClient::new(channels[0].clone()).unary(ask(1)).await.expect("an answer").into_inner();
            assert_eq!(response.number, host.number(), "{name}: another node answered than the host");
            load(&channels, 64, 100, Duration::from_millis(500)).await;
            ways.push(Way { name, hop, channels, measured: vec![Vec::new(); LOADS.len()] });
        }
        Self { ways, host: host.pid(), _nodes: nodes, _proxies: proxies }
    }
}

async fn measure(plan: &Plan, report: &mut Report) {
    for proxy in [proxies::NGINX, proxies::HAPROXY].iter().filter(|kind| proxies::program(kind.name).is_none()) {
        let name = proxy.name;
        let package = proxy.package;
        report.say(&format!("**{name} is not installed, so its rows are missing: `apt-get install {package}`.**"));
    }
    let mut places = [Place::new(None, plan).await, Place::new(Some(Arc::new(Authority::new())), plan).await];
    for round in 0..plan.rounds {
        progress("hop", round, plan.rounds);
        for (which, Workload { bytes, in_flight }) in LOADS.into_iter().enumerate() {
            for Place { ways, host, .. } in &mut places {
                for index in turns(ways.len(), round) {
                    let sample = sample(&ways[index], *host, bytes, in_flight, plan.time).await;
                    ways[index].measured[which].push(sample);
                }
            }
        }
    }
    let [plain, by_tls] = &places;
    for (which, load) in LOADS.into_iter().enumerate() {
        table(&plain.ways, which, load, plan, report);
    }
    report.part("hop-tls", "the same by TLS on each connection");
    for (which, load) in LOADS.into_iter().enumerate() {
        table(&by_tls.ways, which, load, plan, report);
    }
}

async fn sample(way: &Way, host: u32, bytes: usize, in_flight: usize, time: Duration) -> Sample {
    let cpu = || (way.hop.iter().map(|pid| cpu_of(*pid)).sum::<Duration>(), cpu_of(host));
    // One call at a time needs one connection.
    let channels = &way.channels[..way.channels.len().min(in_flight)];
    // Proxies close idle connections to the host while other paths are measured. The warm-up opens them again.
    load(channels, in_flight, bytes, time / 5).await;
    let before = cpu();
    let loaded = load(channels, in_flight, bytes, time).await;
    let after = cpu();
    let a_call = |time: Duration| time.as_secs_f64() * 1e6 / f64::from(loaded.calls);
    Sample { loaded, hop: a_call(after.0 - before.0), host: a_call(after.1 - before.1) }
}

/// Selects one number of a sample.
type Part = fn(&Sample) -> f64;

fn table(ways: &[Way], which: usize, Workload { bytes, in_flight }: Workload, plan: &Plan, report: &mut Report) {
    let middle = |way: &Way, part: Part| middle(&way.measured[which], part);
    let ratio = |way: &Way, to: &Way, part: Part| ratio(&way.measured[which], &to.measured[which], part);
    let rate: Part = |sample| sample.loaded.rate;
    let p50: Part = |sample| sample.loaded.p50;
    let p99: Part = |sample| sample.loaded.p99;
    let rows = ways.iter().map(|way| {
        vec![
            Cell::from(way.name.as_str()),
            whole(middle(way, rate)),
            hundredths(ratio(way, &ways[0], rate)),
            whole(middle(way, p50)),
            whole(middle(way, p99)),
            whole(middle(way, |sample| sample.loaded.p999)),
            hundredths(ratio(way, &ways[0], p50)),
            (!way.hop.is_empty()).then(|| tenths(middle(way, |sample| sample.hop))).into(),
            tenths(middle(way, |sample| sample.host)),
        ]
    });
    let columns =
        ["way", "calls/s", "ratio", "p50 us", "p99 us", "p99.9 us", "p50 ratio", "hop CPU us/call", "host CPU us/call"];
    let connections = plan.connections.min(in_flight);
    let title = format!(
        "{bytes} bytes, {in_flight} in flight on {connections} connection{}",
        if connections == 1 { "" } else { "s" }
    );
    report.table(&title, &columns, rows.collect());

    let better = |way: &Way, other: &Way| {
        let [latency, cpu] = [p50, |sample: &Sample| sample.hop].map(|part| ratio(way, other, part));
        format!("{latency:.2} times the p50 latency and {cpu:.2} times the CPU of {}", other.name)
    };
    for way in ways.iter().filter(|way| way.name.starts_with("another node")) {
        let alike = ways.iter().filter(|other| other.name.starts_with("nginx") || other.name.starts_with("haproxy"));
        let against: Vec<String> = alike.map(|other| better(way, other)).collect();
        if !against.is_empty() {
            report.say(&format!("{}: {}.", way.name, against.join("; ")));
        }
    }
}

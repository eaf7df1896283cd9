//! Compares forwarding a call through another node with forwarding it through a reverse proxy.
//!
//! ```text
//! client ─┬──────────────────────────▶ host            baseline
//!         ├─▶ another node ──────────▶ host
//!         └─▶ nginx or haproxy ──────▶ host
//! ```
//!
//! Each round also measures every path with TLS on all connections.

use std::{sync::Arc, time::Duration};

use outpost_tests::{
    authority::Authority,
    measure::{LoadStats, ask, cpu_of, load, runtime},
    v1::relay_client::RelayClient,
};
use tonic::transport::Channel;

use crate::{
    nodes::{Nodes, is_served_by, module},
    plan::{Plan, Workload},
    proxies::{self, Proxy, Tls},
    report::{Cell, Report, hundredths, tenths, whole},
    rounds::{median_of, progress, ratio, rotation},
};

/// Workloads to measure, as payload size and number of calls in flight.
const LOADS: [Workload; 4] =
    [Workload::new(100, 64), Workload::new(100, 1), Workload::new(4096, 64), Workload::new(4096, 1)];

/// A network path from the clients to the host.
struct HopPath {
    name: String,
    /// PIDs of the processes between the client and the host.
    hop: Vec<u32>,
    channels: Vec<Channel>,
    /// Samples for each workload, one per round.
    measured: Vec<Vec<HopSample>>,
}

#[derive(Debug, Clone, Copy)]
struct HopSample {
    loaded: LoadStats,
    /// CPU time per call of the forwarding processes, in microseconds.
    hop: f64,
    host: f64,
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("hop", "forwarding through another node vs. reverse proxies");
    runtime(1).block_on(measure(plan, report));
}

/// A cluster, the proxies in front of it, and the resulting paths to the module.
struct HopSetup {
    paths: Vec<HopPath>,
    host: u32,
    _nodes: Nodes,
    _proxies: Vec<Proxy>,
}

impl HopSetup {
    /// Starts the nodes and proxies. If a CA is given, all connections use TLS.
    async fn new(authority: Option<Arc<Authority>>, plan: &Plan) -> Self {
        let settings = ["log.filter=info", "cluster.max_rebalance_moves=0"];
        let mut nodes = Nodes::start_with_ca(authority.clone(), 1, &settings).await;
        for count in [2, 1] {
            nodes.add(&format!("hop-{count}"), &[format!("node.worker_threads={count}")]).await;
        }
        let on_host = |view: &_| module(view).is_some_and(|module| is_served_by(module, "node-1"));
        for (_, node) in nodes.all() {
            node.until("the module to start on node-1", on_host).await;
        }
        let host = nodes.node("node-1");
        let mut addresses = vec![("direct".to_owned(), Vec::new(), host.ingress)];
        for (count, threads) in [(1, "thread"), (2, "threads")] {
            let hop = nodes.node(&format!("hop-{count}"));
            addresses.push((format!("Outpost, {count} {threads}"), vec![hop.pid()], hop.ingress));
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
        let mut paths = Vec::new();
        for (name, hop, address) in addresses {
            let mut channels = Vec::new();
            for _ in 0..plan.connections {
                channels.push(nodes.connect(address).await);
            }
            let response = RelayClient::new(channels[0].clone()).unary(ask(1)).await.expect("call failed").into_inner();
            assert_eq!(response.number, host.number(), "{name}: the response did not come from the host");
            load(&channels, 64, 100, Duration::from_millis(500)).await;
            paths.push(HopPath { name, hop, channels, measured: vec![Vec::new(); LOADS.len()] });
        }
        Self { paths, host: host.pid(), _nodes: nodes, _proxies: proxies }
    }
}

async fn measure(plan: &Plan, report: &mut Report) {
    for proxy in [proxies::NGINX, proxies::HAPROXY].iter().filter(|kind| proxies::program(kind.name).is_none()) {
        let name = proxy.name;
        let package = proxy.package;
        report.note(&format!("**Skipping {name}, which is not installed (`apt-get install {package}`).**"));
    }
    let mut setups = [HopSetup::new(None, plan).await, HopSetup::new(Some(Arc::new(Authority::new())), plan).await];
    for round in 0..plan.rounds {
        progress("hop", round, plan.rounds);
        for (which, Workload { bytes, in_flight }) in LOADS.into_iter().enumerate() {
            for HopSetup { paths, host, .. } in &mut setups {
                for index in rotation(paths.len(), round) {
                    let sample = sample(&paths[index], *host, bytes, in_flight, plan.time).await;
                    paths[index].measured[which].push(sample);
                }
            }
        }
    }
    let [plain, with_tls] = &setups;
    for (which, load) in LOADS.into_iter().enumerate() {
        table(&plain.paths, which, load, plan, report);
    }
    report.section("hop-tls", "forwarding with TLS on all connections");
    for (which, load) in LOADS.into_iter().enumerate() {
        table(&with_tls.paths, which, load, plan, report);
    }
}

async fn sample(path: &HopPath, host: u32, bytes: usize, in_flight: usize, time: Duration) -> HopSample {
    let cpu = || (path.hop.iter().map(|pid| cpu_of(*pid)).sum::<Duration>(), cpu_of(host));
    // Don't use more connections than there are calls in flight.
    let channels = &path.channels[..path.channels.len().min(in_flight)];
    // Proxies close idle upstream connections while other paths are being measured, so warm up to reopen them.
    load(channels, in_flight, bytes, time / 5).await;
    let before = cpu();
    let loaded = load(channels, in_flight, bytes, time).await;
    let after = cpu();
    let per_call = |time: Duration| time.as_secs_f64() * 1e6 / f64::from(loaded.calls);
    HopSample { loaded, hop: per_call(after.0 - before.0), host: per_call(after.1 - before.1) }
}

/// Extracts a metric from a sample.
type HopMetric = fn(&HopSample) -> f64;

fn table(paths: &[HopPath], which: usize, Workload { bytes, in_flight }: Workload, plan: &Plan, report: &mut Report) {
    let median_of = |path: &HopPath, metric: HopMetric| median_of(&path.measured[which], metric);
    let ratio =
        |path: &HopPath, to: &HopPath, metric: HopMetric| ratio(&path.measured[which], &to.measured[which], metric);
    let rate: HopMetric = |sample| sample.loaded.rate;
    let p50: HopMetric = |sample| sample.loaded.p50;
    let p99: HopMetric = |sample| sample.loaded.p99;
    let rows = paths.iter().map(|path| {
        vec![
            Cell::from(path.name.as_str()),
            whole(median_of(path, rate)),
            hundredths(ratio(path, &paths[0], rate)),
            whole(median_of(path, p50)),
            whole(median_of(path, p99)),
            whole(median_of(path, |sample| sample.loaded.p999)),
            hundredths(ratio(path, &paths[0], p50)),
            (!path.hop.is_empty()).then(|| tenths(median_of(path, |sample| sample.hop))).into(),
            tenths(median_of(path, |sample| sample.host)),
        ]
    });
    // `plots::PLOTTED` refers to the first and third columns by name.
    let columns = [
        "path",
        "req/s",
        "throughput vs. direct",
        "p50 (µs)",
        "p99 (µs)",
        "p99.9 (µs)",
        "p50 vs. direct",
        "proxy CPU per request (µs)",
        "host CPU per request (µs)",
    ];
    let connections = plan.connections.min(in_flight);
    let title = format!(
        "{bytes} B, {in_flight} in flight, {connections} connection{}",
        if connections == 1 { "" } else { "s" }
    );
    report.table(&title, &columns, rows.collect());

    let better = |path: &HopPath, other: &HopPath| {
        let [latency, cpu] = [p50, |sample: &HopSample| sample.hop].map(|metric| ratio(path, other, metric));
        format!("{latency:.2}x p50 latency and {cpu:.2}x CPU vs. {}", other.name)
    };
    for path in paths.iter().filter(|path| path.name.starts_with("Outpost")) {
        let alike = paths.iter().filter(|other| other.name.starts_with("nginx") || other.name.starts_with("haproxy"));
        let against: Vec<String> = alike.map(|other| better(path, other)).collect();
        if !against.is_empty() {
            report.note(&format!("{}: {}.", path.name, against.join("; ")));
        }
    }
}

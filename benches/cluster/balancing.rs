//! Measures how evenly calls are balanced across the replicas of a module, and how well a slow replica is avoided.
//!
//! ```text
//! tonic clients ─▶ ingress of one node ─┬▶ host-1
//!                                       ├▶ host-2 (slow)
//!                                       └▶ ...
//! ```

use std::time::Duration;

use outpost_tests::measure::{connect, quantile, runtime};
use tokio::time::sleep;
use tonic::transport::Channel;

use crate::{
    clients::{Call, ClientConfig, Clients, failures, format_failures, responses},
    nodes::{Nodes, ready},
    plan::Plan,
    report::{Cell, Report, hundredths, tenths, whole},
    rounds::{median_of, progress},
};

const HOSTS: [usize; 4] = [1, 2, 4, 8];
const CLIENTS: usize = 16;
/// Response delay of the slow host.
const DELAY: Duration = Duration::from_millis(20);
/// Warm-up time for opening connections and detecting the slow host.
const SETTLING: Duration = Duration::from_secs(1);

/// Measurements from one round of calls.
struct BalanceSample {
    calls: f64,
    per_second: f64,
    /// Fraction of calls served by each host, ordered by host name.
    shares: Vec<f64>,
    p50: f64,
    p99: f64,
}

impl BalanceSample {
    fn of(calls: &[Call], hosts: &[i64], time: Duration) -> Self {
        let responded = responses(calls);
        let count = calls.len() as f64;
        let shares = hosts.iter().map(|host| responded.get(host).map_or(0.0, |calls| *calls as f64 / count)).collect();
        let at = |part| quantile(calls.iter().map(|call| (call.ended - call.sent).as_secs_f64() * 1e3), part);
        Self { calls: count, per_second: count / time.as_secs_f64(), shares, p50: at(0.5), p99: at(0.99) }
    }

    fn least(&self) -> f64 {
        self.shares.iter().copied().fold(f64::INFINITY, f64::min)
    }

    fn peak(&self) -> f64 {
        self.shares.iter().copied().fold(0.0, f64::max)
    }

    /// Returns the coefficient of variation of the per-host shares.
    fn variation(&self) -> f64 {
        let hosts = self.shares.len() as f64;
        let mean = self.shares.iter().sum::<f64>() / hosts;
        let variance = self.shares.iter().map(|share| (share - mean).powi(2)).sum::<f64>() / hosts;
        variance.sqrt() / mean
    }

    /// Returns the coefficient of variation that picking hosts uniformly at random would produce.
    fn random_variation(&self) -> f64 {
        ((self.shares.len() as f64 - 1.0) / self.calls).sqrt()
    }
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("balancing", "load balancing across replicas from a single ingress node");
    runtime(1).block_on(async {
        let mut alike = Vec::new();
        let mut slowed = Vec::new();
        for hosts in HOSTS {
            let cluster = Cluster::start(hosts, None).await;
            let ingress = cluster.rounds(INGRESS_NODE, plan).await;
            alike.push(even(hosts, "separate node", &ingress));
            if hosts > 1 {
                let host = cluster.rounds("host-1", plan).await;
                alike.push(even(hosts, "first replica", &host));
                drop(cluster);
                let cluster = Cluster::start(hosts, Some(DELAY)).await;
                slowed.push(slow(hosts, &cluster.rounds(INGRESS_NODE, plan).await, &ingress));
            }
        }
        let columns = [
            "replicas",
            "ingress",
            "req/s",
            "ideal share (%)",
            "min share (%)",
            "max share (%)",
            "coefficient of variation",
            "expected if random",
            "share of first replica (%)",
        ];
        report.table(&format!("Identical replicas, {CLIENTS} clients"), &columns, alike);
        let columns = [
            "replicas",
            "round-robin share (%)",
            "slow replica's share (%)",
            "vs. round-robin",
            "p50 (ms)",
            "p99 (ms)",
            "baseline p50 (ms)",
            "baseline p99 (ms)",
            "req/s",
            "baseline req/s",
        ];
        let delay = DELAY.as_millis();
        report.table(&format!("One replica delayed by {delay} ms, {CLIENTS} clients"), &columns, slowed);
        report.note(&format!(
            "The baseline has no slow replica. With round-robin, the slow replica would receive an equal share and \
             p99 latency would be at least {delay} ms in every row."
        ));
    });
}

/// Name of the node that only forwards calls and doesn't host the module.
const INGRESS_NODE: &str = "node-1";

/// A cluster of replicas plus one ingress-only node.
struct Cluster {
    nodes: Nodes,
    /// ID that each host includes in its responses.
    hosts: Vec<i64>,
}

impl Cluster {
    /// Starts the cluster. If `delay` is set, the last host delays its responses by that amount.
    async fn start(hosts: usize, delay: Option<Duration>) -> Self {
        let mut nodes = Nodes::start(1, &["cluster.max_rebalance_moves=0", "cluster.prefer_local=false"]).await;
        let mut numbers = Vec::new();
        for number in 1..=hosts {
            let mut settings = vec!["node.labels.role=host".to_owned()];
            if number == hosts
                && let Some(delay) = delay
            {
                settings.push(format!("modules.echo.delay_ms={}", delay.as_millis()));
            }
            let name = format!("host-{number}");
            nodes.add(&name, &settings).await;
            numbers.push(nodes.node(&name).number());
        }
        nodes.node(INGRESS_NODE).until("all nodes", |view| ready(view) == hosts + 1).await;
        nodes.host_where("require = { role = \"host\" }", hosts).await;
        Self { nodes, hosts: numbers }
    }

    async fn rounds(&self, at: &str, plan: &Plan) -> Vec<BalanceSample> {
        let mut channels: Vec<Channel> = Vec::new();
        for _ in 0..plan.connections {
            channels.push(connect(self.nodes.node(at).ingress).await);
        }
        let config = ClientConfig { clients: CLIENTS, pause: Duration::ZERO, deadline: Duration::from_secs(10) };
        let clients = Clients::start(&channels, config);
        sleep(SETTLING).await;
        clients.take();
        let mut samples = Vec::new();
        for round in 0..plan.rounds {
            progress(&format!("balancing, {} replicas, via {at}", self.hosts.len()), round, plan.rounds);
            sleep(plan.time).await;
            let calls = clients.take();
            assert!(failures(&calls).is_empty(), "calls failed: {}", format_failures(&failures(&calls)));
            samples.push(BalanceSample::of(&calls, &self.hosts, plan.time));
        }
        samples
    }
}

fn percent(part: f64) -> Cell {
    tenths(100.0 * part)
}

fn even(hosts: usize, at: &str, rounds: &[BalanceSample]) -> Vec<Cell> {
    vec![
        whole(hosts as f64),
        Cell::from(at),
        whole(median_of(rounds, |round| round.per_second)),
        percent(1.0 / hosts as f64),
        percent(median_of(rounds, BalanceSample::least)),
        percent(median_of(rounds, BalanceSample::peak)),
        Cell::Number(median_of(rounds, BalanceSample::variation), 3),
        Cell::Number(median_of(rounds, BalanceSample::random_variation), 3),
        percent(median_of(rounds, |round| round.shares[0])),
    ]
}

fn slow(hosts: usize, rounds: &[BalanceSample], alike: &[BalanceSample]) -> Vec<Cell> {
    let share = |round: &BalanceSample| round.shares.last().copied().unwrap_or_default();
    vec![
        whole(hosts as f64),
        percent(1.0 / hosts as f64),
        hundredths(100.0 * median_of(rounds, share)),
        hundredths(median_of(rounds, share) * hosts as f64),
        hundredths(median_of(rounds, |round| round.p50)),
        hundredths(median_of(rounds, |round| round.p99)),
        hundredths(median_of(alike, |round| round.p50)),
        hundredths(median_of(alike, |round| round.p99)),
        whole(median_of(rounds, |round| round.per_second)),
        whole(median_of(alike, |round| round.per_second)),
    ]
}

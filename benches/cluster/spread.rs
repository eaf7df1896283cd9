//! Measures how evenly the hosts of a replicated module are called, and how few calls a slow host gets.
//!
//! ```text
//! stock clients ─▶ ingress of one node ─┬▶ host-1
//!                                       ├▶ host-2 (slow)
//!                                       └▶ ...
//! ```

use std::time::Duration;

use outpost_tests::measure::{connect, quantile, runtime};
use tokio::time::sleep;
use tonic::transport::Channel;

use crate::{
    clients::{Call, Clients, Manner, failures, responses, shown},
    nodes::{Nodes, ready},
    plan::Plan,
    report::{Cell, Report, hundredths, tenths, whole},
    rounds::{middle, progress},
};

const HOSTS: [usize; 4] = [1, 2, 4, 8];
const CLIENTS: usize = 16;
/// The response time of the slow host.
const DELAY: Duration = Duration::from_millis(20);
/// The time before the measurement, in which connections open and the slow host is detected.
const SETTLING: Duration = Duration::from_secs(1);

/// The measurements of one round of calls.
struct Sample {
    calls: f64,
    a_second: f64,
    /// The share of all answers that each host gave, in the order of host names.
    shares: Vec<f64>,
    p50: f64,
    p99: f64,
}

impl Sample {
    fn of(calls: &[Call], hosts: &[i64], time: Duration) -> Self {
        let responded = responses(calls);
        let count = calls.len() as f64;
        let shares = hosts.iter().map(|host| responded.get(host).map_or(0.0, |calls| *calls as f64 / count)).collect();
        let at = |part| quantile(calls.iter().map(|call| (call.ended - call.sent).as_secs_f64() * 1e3), part);
        Self { calls: count, a_second: count / time.as_secs_f64(), shares, p50: at(0.5), p99: at(0.99) }
    }

    fn least(&self) -> f64 {
        self.shares.iter().copied().fold(f64::INFINITY, f64::min)
    }

    fn peak(&self) -> f64 {
        self.shares.iter().copied().fold(0.0, f64::max)
    }

    /// Returns the standard deviation of the shares, relative to their mean.
    fn variation(&self) -> f64 {
        let hosts = self.shares.len() as f64;
        let mean = self.shares.iter().sum::<f64>() / hosts;
        let variance = self.shares.iter().map(|share| (share - mean).powi(2)).sum::<f64>() / hosts;
        variance.sqrt() / mean
    }

    /// Returns the variation that random choice would cause.
    fn by_chance(&self) -> f64 {
        ((self.shares.len() as f64 - 1.0) / self.calls).sqrt()
    }
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.part("spread", "calls of a replicated module, from clients at one node");
    runtime(1).block_on(async {
        let mut alike = Vec::new();
        let mut slowed = Vec::new();
        for hosts in HOSTS {
            let cluster = Cluster::start(hosts, None).await;
            let ingress = cluster.rounds(INGRESS_NODE, plan).await;
            alike.push(even(hosts, "a node beside them", &ingress));
            if hosts > 1 {
                let host = cluster.rounds("host-1", plan).await;
                alike.push(even(hosts, "one of them", &host));
                drop(cluster);
                let cluster = Cluster::start(hosts, Some(DELAY)).await;
                slowed.push(slow(hosts, &cluster.rounds(INGRESS_NODE, plan).await, &ingress));
            }
        }
        let columns = [
            "hosts",
            "calls come in at",
            "calls/s",
            "equal share, %",
            "least, %",
            "most, %",
            "coefficient of variation",
            "by chance",
            "share of the first, %",
        ];
        report.table(&format!("hosts alike, {CLIENTS} clients"), &columns, alike);
        let columns = [
            "hosts",
            "round robin's share, %",
            "the slow one's share, %",
            "part of that",
            "p50 ms",
            "p99 ms",
            "p50 ms, none slow",
            "p99 ms, none slow",
            "calls/s",
            "calls/s, none slow",
        ];
        let delay = DELAY.as_millis();
        report.table(&format!("one host answers after {delay} ms, {CLIENTS} clients"), &columns, slowed);
        report.say(&format!(
            "By round robin, its share would be that of the others, and the p99 with any of these numbers of hosts {delay} ms at \
             the least."
        ));
    });
}

/// The node that hosts nothing and forwards all calls.
const INGRESS_NODE: &str = "node-1";

/// A cluster of hosts, and one node without the module.
struct Cluster {
    nodes: Nodes,
    /// The number that each host puts into its answers.
    hosts: Vec<i64>,
}

impl Cluster {
    /// Starts the cluster. The last host delays its answers by `delay`.
    async fn start(hosts: usize, delay: Option<Duration>) -> Self {
        let mut nodes = Nodes::start(1, 0, &["cluster.max_rebalance_moves=0", "cluster.prefer_local=false"]).await;
        let mut numbers = Vec::new();
        for number in 1..=hosts {
            let mut settings = vec!["node.labels.role=host".to_owned()];
            let delay = delay.filter(|_| number == hosts);
            settings.extend(delay.map(|delay| format!("modules.echo.delay_ms={}", delay.as_millis())));
            let name = format!("host-{number}");
            nodes.add(&name, &settings).await;
            numbers.push(nodes.node(&name).number());
        }
        nodes.node(INGRESS_NODE).until("all nodes", |view| ready(view) == hosts + 1).await;
        nodes.host_where("require = { role = \"host\" }", hosts).await;
        Self { nodes, hosts: numbers }
    }

    async fn rounds(&self, at: &str, plan: &Plan) -> Vec<Sample> {
        let mut channels: Vec<Channel> = Vec::new();
        for _ in 0..plan.connections {
            channels.push(connect(self.nodes.node(at).ingress).await);
        }
        let manner = Manner { clients: CLIENTS, pause: Duration::ZERO, deadline: Duration::from_secs(10) };
        let clients = Clients::start(&channels, manner);
        sleep(SETTLING).await;
        clients.take();
        let mut samples = Vec::new();
        for round in 0..plan.rounds {
            progress(&format!("spread, {} hosts, by {at}", self.hosts.len()), round, plan.rounds);
            sleep(plan.time).await;
            let calls = clients.take();
            assert!(failures(&calls).is_empty(), "calls failed: {}", shown(&failures(&calls)));
            samples.push(Sample::of(&calls, &self.hosts, plan.time));
        }
        samples
    }
}

fn percent(part: f64) -> Cell {
    tenths(100.0 * part)
}

fn even(hosts: usize, at: &str, rounds: &[Sample]) -> Vec<Cell> {
    vec![
        whole(hosts as f64),
        Cell::from(at),
        whole(middle(rounds, |round| round.a_second)),
        percent(1.0 / hosts as f64),
        percent(middle(rounds, Sample::least)),
        percent(middle(rounds, Sample::peak)),
        Cell::Number(middle(rounds, Sample::variation), 3),
        Cell::Number(middle(rounds, Sample::by_chance), 3),
        percent(middle(rounds, |round| round.shares[0])),
    ]
}

fn slow(hosts: usize, rounds: &[Sample], alike: &[Sample]) -> Vec<Cell> {
    let share = |round: &Sample| round.shares.last().copied().unwrap_or_default();
    vec![
        whole(hosts as f64),
        percent(1.0 / hosts as f64),
        hundredths(100.0 * middle(rounds, share)),
        hundredths(middle(rounds, share) * hosts as f64),
        hundredths(middle(rounds, |round| round.p50)),
        hundredths(middle(rounds, |round| round.p99)),
        hundredths(middle(alike, |round| round.p50)),
        hundredths(middle(alike, |round| round.p99)),
        whole(middle(rounds, |round| round.a_second)),
        whole(middle(alike, |round| round.a_second)),
    ]
}

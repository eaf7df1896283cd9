//! Measures the impact of a rolling restart on clients, and how quickly new nodes receive traffic after a scale-out.
//!
//! Clients connect through a simulated Kubernetes Service, which routes each new connection to a ready node and skips
//! nodes that are shutting down. They are plain tonic clients that send requests at a fixed rate. To avoid coordinated
//! omission, latency is measured from the time at which a request was scheduled.

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use hyper_util::rt::TokioIo;
use outpost_tests::{
    measure::{ask, quantile, runtime},
    v1::relay_client::RelayClient,
};
use rustix::process::Signal;
use tokio::{
    net::TcpStream,
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval_at, sleep},
};
use tonic::{
    Request,
    transport::{Channel, Endpoint, Uri},
};

use crate::{
    clients::{Call, failures, format_failures, kind, median_ms},
    nodes::{Node, Nodes, ready},
    plan::Plan,
    report::{Cell, Report, hundredths, tenths, whole},
};

/// Number of nodes in the rolling restart.
const NODES: usize = 5;
/// Combined request rate of all clients.
const CALLS_PER_SECOND: u32 = 2000;
const CLIENTS: u32 = 16;
/// Length of the baseline periods before and after the restart.
const STEADY: Duration = Duration::from_secs(10);
const DEADLINE: Duration = Duration::from_secs(10);
const LIMIT: Duration = Duration::from_secs(30);

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("rollout", "rolling restart and scale-out under load");
    runtime(2).block_on(async {
        for everywhere in [false, true] {
            restart(everywhere, report).await;
        }
        scale(plan, report).await;
    });
}

/// A round-robin load balancer over the ingress addresses of the ready nodes.
#[derive(Debug, Clone, Default)]
struct Service {
    ready: Arc<Mutex<Vec<SocketAddr>>>,
    turn: Arc<AtomicUsize>,
}

impl Service {
    fn add(&self, node: &Node) {
        self.lock().push(node.ingress);
    }

    fn remove(&self, node: &Node) {
        self.lock().retain(|address| *address != node.ingress);
    }

    /// Picks the address for the next connection.
    fn next(&self) -> Option<SocketAddr> {
        let ready = self.lock();
        ready.get(self.turn.fetch_add(1, Ordering::Relaxed) % ready.len().max(1)).copied()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<SocketAddr>> {
        self.ready.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn channel(&self) -> Channel {
        let service = self.clone();
        let connector = tower::service_fn(move |_: Uri| {
            let address = service.next();
            async move {
                let address = address.ok_or_else(|| std::io::Error::other("no node is ready"))?;
                let stream = TcpStream::connect(address).await?;
                stream.set_nodelay(true)?;
                Ok::<_, std::io::Error>(TokioIo::new(stream))
            }
        });
        Endpoint::from_static("http://service").connect_with_connector_lazy(connector)
    }
}

/// An open-loop load generator, which sends requests at a fixed rate regardless of their outcome.
struct LoadGenerator {
    calls: Arc<Mutex<Vec<Call>>>,
    _tasks: JoinSet<()>,
}

impl LoadGenerator {
    fn start(service: &Service) -> Self {
        let calls: Arc<Mutex<Vec<Call>>> = Arc::default();
        let mut tasks = JoinSet::new();
        let period = Duration::from_secs(1) * CLIENTS / CALLS_PER_SECOND;
        let started_at = Instant::now();
        for client in 0..CLIENTS {
            let service = service.clone();
            let calls = Arc::clone(&calls);
            tasks.spawn(async move {
                let relay = RelayClient::new(service.channel());
                let mut ticks = interval_at(started_at + period * client / CLIENTS, period);
                ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
                let mut calling = JoinSet::new();
                loop {
                    let sent = ticks.tick().await;
                    let mut relay = relay.clone();
                    let calls = Arc::clone(&calls);
                    calling.spawn(async move {
                        let mut request = Request::new(ask(100));
                        request.set_timeout(DEADLINE);
                        let response = relay.unary(request).await.map(|response| response.into_inner().number);
                        let ended = Instant::now();
                        let response = response.map_err(|status| kind(&status));
                        let call = Call { client: client as usize, sent, ended, response };
                        calls.lock().unwrap_or_else(PoisonError::into_inner).push(call);
                    });
                    while calling.try_join_next().is_some() {}
                }
            });
        }
        Self { calls, _tasks: tasks }
    }

    fn take(&self) -> Vec<Call> {
        std::mem::take(&mut *self.calls.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Runs for [`STEADY`] and returns the calls that completed during that time.
    async fn steady(&self) -> Vec<Call> {
        self.take();
        sleep(STEADY).await;
        self.take()
    }
}

/// Returns the given latency quantile, in milliseconds.
fn at(calls: &[Call], quantile_of: f64) -> f64 {
    quantile(calls.iter().map(|call| (call.ended - call.sent).as_secs_f64() * 1e3), quantile_of)
}

async fn restart(everywhere: bool, report: &mut Report) {
    let mut nodes = Nodes::start(NODES, &[]).await;
    if everywhere {
        nodes.host_everywhere().await;
    }
    let service = Service::default();
    for (_, node) in nodes.all() {
        service.add(node);
    }
    let load = LoadGenerator::start(&service);
    let before = load.steady().await;
    let started_at = Instant::now();
    let mut served = Vec::new();
    // Restart one node at a time, and wait for all nodes to be ready before continuing.
    for number in (1..=NODES).rev() {
        let name = format!("node-{number}");
        let node = nodes.take_node(&name);
        service.remove(&node);
        node.signal(Signal::TERM);
        let status = node.ended().await;
        assert!(status.success(), "{name} did not exit cleanly: {status}");
        nodes.add(&name, &[]).await;
        let node = nodes.node(&name);
        served.push(node.took);
        service.add(node);
        let whole = |view: &_| ready(view) == NODES;
        node.until("all nodes", whole).await;
        if everywhere {
            nodes.wait_for_all_replicas().await;
        }
    }
    let took = started_at.elapsed();
    let during = load.take();
    let after = load.steady().await;
    let rows = [("before", &before), ("during", &during), ("after", &after)].map(|(when, calls)| {
        vec![
            Cell::from(when),
            whole(calls.len() as f64),
            tenths(at(calls, 0.5)),
            tenths(at(calls, 0.99)),
            tenths(at(calls, 0.999)),
            hundredths(at(calls, 0.99) / at(&before, 0.99)),
            Cell::from(format_failures(&failures(calls))),
        ]
    });
    let module = if everywhere { "on every node" } else { "on one node" };
    report.table(
        &format!(
            "Rolling restart of {NODES} nodes in {:.1} s at {CALLS_PER_SECOND} req/s, module {module}",
            took.as_secs_f64()
        ),
        &["period", "requests", "p50 (ms)", "p99 (ms)", "p99.9 (ms)", "p99 vs. before", "errors"],
        rows.to_vec(),
    );
    report.note(&format!(
        "Time from process start to serving: median {:.0} ms, max {:.0} ms.",
        median_ms(&served),
        served.iter().map(Duration::as_secs_f64).fold(0.0, f64::max) * 1e3
    ));
}

/// Measures scaling out from three nodes to six.
async fn scale(plan: &Plan, report: &mut Report) {
    let mut called = Vec::new();
    let mut failed = Vec::new();
    for _ in 0..plan.rounds {
        let nodes = Nodes::start(3, &[]).await;
        nodes.host_everywhere().await;
        let service = Service::default();
        for (_, node) in nodes.all() {
            service.add(node);
        }
        let load = LoadGenerator::start(&service);
        load.steady().await;
        let started_at = Instant::now();
        let spawn_node = async |name: &str| {
            let node = nodes.spawn_node(name, &[]).await;
            service.add(&node);
            node
        };
        let (four, five, six) = tokio::join!(spawn_node("node-4"), spawn_node("node-5"), spawn_node("node-6"));
        // Existing clients keep their connections, so only new clients reach the new nodes.
        let more = LoadGenerator::start(&service);
        let mut calls = Vec::new();
        for node in [&four, &five, &six] {
            while !calls.iter().any(|call: &Call| call.response == Ok(node.number())) {
                assert!(started_at.elapsed() < LIMIT, "timed out waiting for a new node to receive a call");
                sleep(Duration::from_millis(5)).await;
                calls.append(&mut more.take());
                calls.append(&mut load.take());
            }
        }
        called.push(started_at.elapsed());
        failed.extend(calls.into_iter().filter(|call| call.response.is_err()));
    }
    report.note(&format!(
        "Scaling from three nodes to six ({} rounds): all new nodes had served a request after {:.0} ms (median). \
         Errors: {}.",
        plan.rounds,
        median_ms(&called),
        format_failures(&failures(&failed))
    ));
}

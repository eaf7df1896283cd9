//! Benchmarks a large cluster. All nodes run in one process because separate processes would need too much memory.

use std::{path::Path, sync::Arc, time::Duration};

use futures_util::stream::{self, StreamExt as _};
use outpost::{ConfigSources, Context, Module, Node, measure::renamed};
use outpost_proto::admin::v1::{Cluster, MoveRequest, TrafficRequest, WatchRequest, admin_client::AdminClient};
use outpost_tests::{
    authority,
    measure::{Echo, ask, cpu_of, echo_app, median, resident_kib_of, runtime},
    v1::{relay_client::RelayClient, relay_server::RelayServer},
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::time::{Instant, interval, sleep, timeout};
use tonic::{
    body::Body,
    service::LayerExt as _,
    transport::{Channel, Endpoint},
};
use tower::{ServiceExt as _, util::MapRequestLayer};
use tracing_subscriber::EnvFilter;

use crate::{
    nodes::{is_served_by, module, ready, store_in},
    plan::{MODULE, Plan},
    report::{Cell, Report, hundredths, tenths, whole},
};

const MOVES: usize = 5;
/// Timeout when waiting for a condition.
const LIMIT: Duration = Duration::from_secs(120);
/// Number of nodes to poll concurrently.
const POLL_CONCURRENCY: usize = 16;
/// Name of the service provided by [`MODULE`].
const RELAY: &str = "kinds.v1.Relay";
/// Interval at which each additional module calls its parent.
const CALL_EVERY: Duration = Duration::from_secs(5);

pub(crate) fn run(sizes: &[usize], plan: &Plan, report: &mut Report) {
    report.section("scale", "a large cluster in one process");
    if let Ok(filter) = EnvFilter::try_from_default_env() {
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    }
    // Each node needs four sockets plus its peer connections, so raise the open file limit as far as possible.
    let files = getrlimit(Resource::Nofile);
    let max = Rlimit { current: files.maximum, ..files };
    if let Err(error) = setrlimit(Resource::Nofile, max) {
        report.note(&format!("Failed to raise the open file limit from {:?}: {error}.", files.current));
    }
    let mut rows = Vec::new();
    for size in sizes {
        let runtime = runtime(2);
        rows.push(runtime.block_on(measure(*size, plan, report)));
        runtime.shutdown_timeout(Duration::from_secs(10));
    }
    let columns = [
        "nodes",
        "nodes started",
        "all serving (s)",
        "modules balanced (s)",
        "membership converged (s)",
        "move visible on one node, median (ms)",
        "move visible on all nodes, median (ms)",
        "move visible on all nodes, max (ms)",
        "idle CPU per node (% of a core)",
        "CPU per node with dashboard open",
        "RSS per node (KiB)",
    ];
    report.table("All nodes share one SQLite file", &columns, rows);
}

async fn measure(count: usize, plan: &Plan, report: &mut Report) -> Vec<Cell> {
    let dir = tempfile::Builder::new().prefix("many-").tempdir().expect("failed to create temporary directory");
    let own = std::process::id();
    let memory = resident_kib_of(own) as f64;
    let started_at = Instant::now();
    let (nodes, errors) = start(count, plan, dir.path()).await;
    let started = started_at.elapsed();
    eprintln!(
        "{started:.0?}: nodes started; inspect them with `outpost status --node {}`",
        nodes[0].admin_address().expect("the admin API should be enabled")
    );
    if !errors.is_empty() {
        report.note(&format!("**{} of {count} nodes failed to start; first error: {}**", errors.len(), errors[0]));
    }
    let admins: Vec<Admin> = nodes.iter().filter_map(|node| Some(admin(node.admin_address()?, plan))).collect();
    let spread = timeout(LIMIT * 5, until_even(&admins[0])).await.map(|()| started_at.elapsed());
    eprintln!("{:.0?}: modules balanced", started_at.elapsed());
    let missing = until_all(&admins, |view| ready(view) == nodes.len()).await;
    let seen = started_at.elapsed();
    if missing > 0 {
        report.note(&format!(
            "**{missing} of {} nodes did not see all peers become ready within {} s.**",
            admins.len(),
            LIMIT.as_secs()
        ));
    }
    sleep(Duration::from_secs(2)).await;
    let cpu = cpu_percent(async || ()).await / nodes.len() as f64;
    let memory = (resident_kib_of(own) as f64 - memory) / nodes.len() as f64;

    // Simulate the dashboard's cluster page, which makes these two requests every second.
    let look = async || {
        view(&admins[0]).await.expect("failed to fetch the cluster view");
        admins[0].clone().traffic(TrafficRequest {}).await.expect("failed to fetch traffic stats");
    };
    look().await;
    let watched = cpu_percent(look).await / nodes.len() as f64;

    let mut one = Vec::new();
    let mut all = Vec::new();
    for number in 0..MOVES {
        // Spread the destinations across the cluster.
        let target = format!("node-{}", 1 + (number + 1) * (count / (MOVES + 1)).max(1));
        let asked = Instant::now();
        let request = MoveRequest { module: MODULE.to_owned(), node: target.clone(), ..MoveRequest::default() };
        if let Err(status) = admins[0].clone().r#move(request).await {
            report.note(&format!("**The move to {target} was rejected: {status}**"));
            continue;
        }
        let there = |view: &Cluster| module(view).is_some_and(|module| is_served_by(module, &target));
        let missing = until_all(&admins[..1], there).await;
        one.push(asked.elapsed().as_secs_f64() * 1e3);
        let missing = missing.max(until_all(&admins, there).await);
        if missing > 0 {
            let views = admins.len();
            report.note(&format!(
                "**{missing} of {views} nodes did not observe the move within {} s.**",
                LIMIT.as_secs()
            ));
        }
        all.push(asked.elapsed().as_secs_f64() * 1e3);
    }
    let row = vec![
        whole(count as f64),
        whole(nodes.len() as f64),
        tenths(started.as_secs_f64()),
        spread.map_or(Cell::from("timed out".to_owned()), |spread| tenths(spread.as_secs_f64())),
        if missing == 0 { tenths(seen.as_secs_f64()) } else { Cell::from(format!("{missing} timed out")) },
        whole(median(one.iter().copied())),
        whole(median(all.iter().copied())),
        whole(all.iter().copied().fold(f64::NAN, f64::max)),
        hundredths(cpu),
        hundredths(watched),
        whole(memory),
    ];
    if !plan.hold.is_zero() {
        // Use a node that hasn't collected stats from its peers yet. `dashboard.sh` reads the address from the end of
        // the line printed here.
        let address = nodes.last().and_then(Node::admin_address).expect("the admin API should be enabled");
        eprintln!("keeping the cluster running for {:?}: outpost dashboard --node {address}", plan.hold);
        sleep(plan.hold).await;
    }
    drop(nodes);
    row
}

/// Runs `work` once per second and returns the CPU usage of this process over that time, as a percentage of one core.
async fn cpu_percent(work: impl AsyncFn()) -> f64 {
    let mut seconds = interval(Duration::from_secs(1));
    let started_at = seconds.tick().await;
    let cpu = cpu_of(std::process::id());
    for _ in 0..10 {
        work().await;
        seconds.tick().await;
    }
    (cpu_of(std::process::id()) - cpu).div_duration_f64(started_at.elapsed()) * 100.0
}

type Admin = AdminClient<Channel>;

fn admin(address: std::net::SocketAddr, plan: &Plan) -> Admin {
    if plan.secret {
        return AdminClient::new(authority::connection(address, &authority::secret_operator()));
    }
    AdminClient::new(Endpoint::try_from(format!("http://{address}")).expect("invalid URI").connect_lazy())
}

/// Starts one node, followed by the remaining ones. Returns the running nodes and any startup errors.
async fn start(count: usize, plan: &Plan, dir: &Path) -> (Vec<Node>, Vec<String>) {
    let additional = (1..plan.modules).map(|index| &*format!("many.v1.Service{index}").leak());
    let services: Vec<&'static str> = [RELAY].into_iter().chain(additional).collect();
    let start = |number: usize| {
        let sources = ConfigSources::on_free_ports().set("store.url", &store_in(dir));
        let app = echo_app(Echo { number: number as i64, ..Echo::default() });
        let app = (1..plan.modules).fold(app, |app, index| app.add(branch(&services, index)));
        let sources = plan.settings.iter().fold(sources, |sources, (key, value)| sources.set(key, value));
        let sources = if plan.secret { sources.set("cluster.secret", authority::SECRET) } else { sources };
        async move { app.start(&sources.set("node.name", &format!("node-{number}"))).await }
    };
    let mut nodes = vec![start(1).await.expect("failed to start the first node")];
    let mut errors = Vec::new();
    let others = (2..=count).map(|number| timeout(LIMIT, start(number)));
    let mut starting = stream::iter(others).buffer_unordered(plan.start_concurrency);
    while let Some(started) = starting.next().await {
        match started {
            Ok(Ok(node)) => nodes.push(node),
            Ok(Err(error)) => errors.push(error.to_string()),
            Err(_) => errors.push(format!("timed out after {} s", LIMIT.as_secs())),
        }
    }
    (nodes, errors)
}

/// Creates an additional module. The modules form a tree rooted at [`MODULE`], in which each module calls its parent.
fn branch(services: &[&'static str], index: usize) -> Module {
    let to = |service: &str| {
        let path: http::Uri = format!("/{service}/Unary").parse().expect("invalid path");
        move |mut request: http::Request<Body>| {
            request.uri_mut().clone_from(&path);
            request
        }
    };
    let to_parent = to(services[index / 4]);
    let to_relay = MapRequestLayer::new(to(RELAY));
    let module = renamed(&format!("m{index}"), services[index], move |context: Context| {
        let parent = RelayClient::new(context.channel().map_request(to_parent.clone()));
        context.every("call", CALL_EVERY, move || {
            let mut parent = parent.clone();
            // Errors are ignored here because they show up on the dashboard.
            async move { drop(parent.unary(ask(100)).await) }
        });
        to_relay.named_layer(RelayServer::new(Echo::default()))
    });
    module.stateless().depends_on(&if index < 4 { MODULE.to_owned() } else { format!("m{}", index / 4) })
}

/// Waits until every module is serving and the number of modules per node differs by at most one.
async fn until_even(admin: &Admin) {
    let is_even = |view: Cluster| {
        let loads = || view.nodes.iter().map(|node| node.modules.len());
        view.modules.iter().all(|module| module.state == "serving") && loads().max() <= loads().min().map(|it| it + 1)
    };
    while !view(admin).await.is_some_and(is_even) {
        sleep(Duration::from_secs(2)).await;
    }
}

/// Polls each node until its view of the cluster matches the predicate. Returns the number of nodes that timed out.
///
/// This polls instead of keeping watch streams open, because sending every change to a hundred watchers would dominate
/// the measurement.
async fn until_all(admins: &[Admin], predicate: impl Fn(&Cluster) -> bool + Send + Sync) -> usize {
    let started_at = Instant::now();
    let predicate = Arc::new(predicate);
    let mut left: Vec<&Admin> = admins.iter().collect();
    while !left.is_empty() && started_at.elapsed() < LIMIT {
        let asked = stream::iter(left).map(|admin| {
            let predicate = Arc::clone(&predicate);
            async move {
                let view = timeout(Duration::from_secs(10), view(admin)).await.ok().flatten();
                (!view.is_some_and(|view| predicate(&view))).then_some(admin)
            }
        });
        left = asked.buffer_unordered(POLL_CONCURRENCY).filter_map(std::future::ready).collect().await;
        if !left.is_empty() {
            sleep(Duration::from_millis(20)).await;
        }
    }
    left.len()
}

async fn view(admin: &Admin) -> Option<Cluster> {
    admin.clone().watch(WatchRequest {}).await.ok()?.into_inner().message().await.ok()?
}

//! Measures a cluster of very many nodes. They share one process, since separate processes would need too much memory.

use std::{fs, path::Path, sync::Arc, time::Duration};

use futures_util::stream::{self, StreamExt as _};
use outpost::{ConfigSources, Context, Module, Node, measure::renamed};
use outpost_proto::admin::v1::{Cluster, MoveRequest, TrafficRequest, WatchRequest, admin_client::AdminClient};
use outpost_tests::{
    authority::gossip_keys,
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
    nodes::{is_served_by, module, ready},
    plan::{MODULE, Plan},
    report::{Cell, Report, hundredths, tenths, whole},
};

/// The number of nodes that keep the log on disk.
const VOTERS: usize = 3;
const MOVES: usize = 5;
/// The longest wait for a fact.
const LIMIT: Duration = Duration::from_secs(120);
/// The number of nodes that are asked at the same time.
const ASKED: usize = 16;
/// The service of [`MODULE`].
const RELAY: &str = "kinds.v1.Relay";
/// The pause between two calls of each further module.
const CALL_EVERY: Duration = Duration::from_secs(5);

pub(crate) fn run(sizes: &[usize], plan: &Plan, report: &mut Report) {
    report.part("many", "many nodes in one process");
    if let Ok(filter) = EnvFilter::try_from_default_env() {
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    }
    // Each node has four sockets, and connections to others.
    let files = getrlimit(Resource::Nofile);
    let max = Rlimit { current: files.maximum, ..files };
    if let Err(error) = setrlimit(Resource::Nofile, max) {
        report.say(&format!("The limit of open files stays at {:?}: {error}.", files.current));
    }
    let mut rows = Vec::new();
    for size in sizes {
        let runtime = runtime(2);
        rows.push(runtime.block_on(measure(*size, plan, report)));
        runtime.shutdown_timeout(Duration::from_secs(10));
    }
    let columns = [
        "nodes",
        "started",
        "start of the first to all serving, s",
        "to an even spread, s",
        "to all seeing all, s",
        "a move: request to the leader's view, median ms",
        "to every view, median ms",
        "to every view, most ms",
        "CPU at rest, % of a core a node",
        "with a dashboard",
        "resident KiB a node",
    ];
    report.table("Three nodes with their log on disk, the others in memory", &columns, rows);
}

async fn measure(count: usize, plan: &Plan, report: &mut Report) -> Vec<Cell> {
    let dir = tempfile::Builder::new().prefix("many-").tempdir().expect("a folder");
    let own = std::process::id();
    let memory = resident_kib_of(own) as f64;
    let began = Instant::now();
    let keys = plan.sealed.then(|| dir.path().join("gossip.keys"));
    if let Some(keys) = &keys {
        fs::write(keys, gossip_keys(&[7])).expect("a place for the keys");
    }
    let (nodes, refused) = start(count, plan, dir.path(), keys.as_deref()).await;
    let started = began.elapsed();
    eprintln!("{started:.0?}: started; outpost status --node {}", nodes[0].admin_address().expect("it is on"));
    if !refused.is_empty() {
        report.say(&format!("**{} of {count} nodes did not start; the first: {}**", refused.len(), refused[0]));
    }
    let admins: Vec<Admin> = nodes.iter().filter_map(|node| Some(admin(node.admin_address()?))).collect();
    let spread = timeout(LIMIT * 5, until_even(&admins[0])).await.map(|()| began.elapsed());
    eprintln!("{:.0?}: the modules are spread", began.elapsed());
    let missing = until_all(&admins, |view| ready(view) == nodes.len()).await;
    let seen = began.elapsed();
    if missing > 0 {
        let max = "did not see all others as ready";
        report.say(&format!("**{missing} of {} nodes {max} within {} s.**", admins.len(), LIMIT.as_secs()));
    }
    sleep(Duration::from_secs(2)).await;
    let cpu = cpu_percent(async || ()).await / nodes.len() as f64;
    let memory = (resident_kib_of(own) as f64 - memory) / nodes.len() as f64;

    // The page of the cluster asks these two questions each second.
    let look = async || {
        view(&admins[0]).await.expect("a view");
        admins[0].clone().traffic(TrafficRequest {}).await.expect("figures");
    };
    look().await;
    let watched = cpu_percent(look).await / nodes.len() as f64;

    let mut one = Vec::new();
    let mut all = Vec::new();
    for number in 0..MOVES {
        // The targets are spread over all nodes, voters and others.
        let target = format!("node-{}", 1 + (number + 1) * (count / (MOVES + 1)).max(1));
        let asked = Instant::now();
        let request = MoveRequest { module: MODULE.to_owned(), node: target.clone(), ..MoveRequest::default() };
        if let Err(status) = admins[0].clone().r#move(request).await {
            report.say(&format!("**A move to {target} was refused: {status}**"));
            continue;
        }
        let there = |view: &Cluster| module(view).is_some_and(|module| is_served_by(module, &target));
        let missing = until_all(&admins[..1], there).await;
        one.push(asked.elapsed().as_secs_f64() * 1e3);
        let missing = missing.max(until_all(&admins, there).await);
        if missing > 0 {
            let views = admins.len();
            report.say(&format!("**{missing} of {views} nodes did not see a move within {} s.**", LIMIT.as_secs()));
        }
        all.push(asked.elapsed().as_secs_f64() * 1e3);
    }
    let row = vec![
        whole(count as f64),
        whole(nodes.len() as f64),
        tenths(started.as_secs_f64()),
        spread.map_or(Cell::from("never".to_owned()), |spread| tenths(spread.as_secs_f64())),
        if missing == 0 { tenths(seen.as_secs_f64()) } else { Cell::from(format!("{missing} never did")) },
        whole(median(one.iter().copied())),
        whole(median(all.iter().copied())),
        whole(all.iter().copied().fold(f64::NAN, f64::max)),
        hundredths(cpu),
        hundredths(watched),
        whole(memory),
    ];
    if !plan.hold.is_zero() {
        // This node has not asked the others for their figures yet.
        let address = nodes.last().and_then(Node::admin_address).expect("it is on");
        eprintln!("for {:?}: outpost dashboard --node {address}", plan.hold);
        sleep(plan.hold).await;
    }
    drop(nodes);
    row
}

/// Does something each second, and returns the percentage of a core that this process uses meanwhile.
async fn cpu_percent(work: impl AsyncFn()) -> f64 {
    let mut seconds = interval(Duration::from_secs(1));
    let began = seconds.tick().await;
    let cpu = cpu_of(std::process::id());
    for _ in 0..10 {
        work().await;
        seconds.tick().await;
    }
    (cpu_of(std::process::id()) - cpu).div_duration_f64(began.elapsed()) * 100.0
}

type Admin = AdminClient<Channel>;

fn admin(address: std::net::SocketAddr) -> Admin {
    AdminClient::new(Endpoint::try_from(format!("http://{address}")).expect("a URI").connect_lazy())
}

/// Starts the first node, and then the others. Returns the nodes, and the errors of those that did not start.
async fn start(count: usize, plan: &Plan, dir: &Path, keys: Option<&Path>) -> (Vec<Node>, Vec<String>) {
    let further = (1..plan.modules).map(|index| &*format!("many.v1.Service{index}").leak());
    let services: Vec<&'static str> = [RELAY].into_iter().chain(further).collect();
    let start = |number: usize, sources: ConfigSources| {
        let app = echo_app(Echo { number: number as i64, ..Echo::default() });
        let app = (1..plan.modules).fold(app, |app, index| app.add(branch(&services, index)));
        let sources = plan.settings.iter().fold(sources, |sources, (key, value)| sources.set(key, value));
        let sources = match number <= VOTERS {
            true => sources.set("node.data_dir", &dir.join(number.to_string()).display().to_string()),
            false => sources,
        };
        let sources = match keys {
            Some(keys) => sources.set("trust.gossip_keys", &keys.display().to_string()),
            None => sources,
        };
        async move { app.start(&sources.set("node.name", &format!("node-{number}"))).await }
    };
    let mut nodes = Vec::new();
    let mut refused = Vec::new();
    let first = start(1, ConfigSources::on_free_ports()).await.expect("a first node");
    let seed = format!("[\"{}\"]", first.cluster_address());
    nodes.push(first);
    let others = (2..=count).map(|number| {
        let starting = start(number, ConfigSources::on_free_ports().set("cluster.seeds", &seed));
        timeout(LIMIT, starting)
    });
    let mut starting = stream::iter(others).buffer_unordered(plan.at_once);
    while let Some(started) = starting.next().await {
        match started {
            Ok(Ok(node)) => nodes.push(node),
            Ok(Err(error)) => refused.push(error.to_string()),
            Err(_) => refused.push(format!("not within {} s", LIMIT.as_secs())),
        }
    }
    (nodes, refused)
}

/// Returns a further module. The modules form a tree with [`MODULE`] as its root, and each calls its parent.
fn branch(services: &[&'static str], index: usize) -> Module {
    let to = |service: &str| {
        let path: http::Uri = format!("/{service}/Unary").parse().expect("a path");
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
            // The dashboard shows the calls that fail.
            async move { drop(parent.unary(ask(100)).await) }
        });
        to_relay.named_layer(RelayServer::new(Echo::default()))
    });
    module.stateless().depends_on(&if index < 4 { MODULE.to_owned() } else { format!("m{}", index / 4) })
}

/// Waits until each module serves, and no node has two modules more than another one.
async fn until_even(admin: &Admin) {
    let is_even = |view: Cluster| {
        let loads = || view.nodes.iter().map(|node| node.modules.len());
        view.modules.iter().all(|module| module.state == "serving") && loads().max() <= loads().min().map(|it| it + 1)
    };
    while !view(admin).await.is_some_and(is_even) {
        sleep(Duration::from_secs(2)).await;
    }
}

/// Polls the view of each node until the view shows a fact. Returns the number of nodes that never showed it.
///
/// The function does not keep streams open: sending each change to a hundred watchers at once would be most of the
/// work.
async fn until_all(admins: &[Admin], fact: impl Fn(&Cluster) -> bool + Send + Sync) -> usize {
    let began = Instant::now();
    let fact = Arc::new(fact);
    let mut left: Vec<&Admin> = admins.iter().collect();
    while !left.is_empty() && began.elapsed() < LIMIT {
        let asked = stream::iter(left).map(|admin| {
            let fact = Arc::clone(&fact);
            async move {
                let view = timeout(Duration::from_secs(10), view(admin)).await.ok().flatten();
                (!view.is_some_and(|view| fact(&view))).then_some(admin)
            }
        });
        left = asked.buffer_unordered(ASKED).filter_map(std::future::ready).collect().await;
        if !left.is_empty() {
            sleep(Duration::from_millis(20)).await;
        }
    }
    left.len()
}

async fn view(admin: &Admin) -> Option<Cluster> {
    admin.clone().watch(WatchRequest {}).await.ok()?.into_inner().message().await.ok()?
}

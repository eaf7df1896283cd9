//! Upgrades a loaded cluster from the last release to the current code, and rolls it back.
//!
//! Run by `.ci/slow compatibility/upgrade`.
//!
//! The applications are those of the `node` binary, which each release has. `TEST_RELEASE` is the directory with that
//! of the last one.

use std::{
    env,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
};

use futures_util::future::join_all;
use outpost_proto::admin::v1::{Cluster, JobsRequest};
use outpost_testkit::until;
use outpost_tests::{
    json::{self, JSON},
    postgres::Postgres,
    processes::{self, Fleet, START},
};
use serde_json::json;
use tokio::sync::RwLock;
use uuid::Uuid;

const NODES: usize = 3;
const CLIENTS: usize = 4;
/// Number of requests that the cluster serves after each step.
const REQUESTS_PER_STEP: usize = 40;

/// Transactions that send jobs, ordered events, and calls to entities, which send calls to SQL handlers in turn.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn transactions_on_postgres_take_effect_once() {
    const BATCH: usize = 3;
    let database = Postgres::database().await;
    let fleet = start_release("orders", &database).await;
    let place = async |node: SocketAddr, client: usize, number: usize| {
        let first = (number * CLIENTS + client) * BATCH;
        post(node, "/Senders/place", &json!({"first": first, "count": BATCH}).to_string()).await;
        // Placing an order is less work than delivering its messages, so the backlog would grow without a limit.
        if number.is_multiple_of(10) {
            let keeps_up = "SELECT 3 * (SELECT count(*) FROM orders) - count(*) < 600 FROM effects";
            until("the backlog to shrink", async || match &database.sql(keeps_up).await[..] {
                [is_small] if is_small == "t" => Ok(()),
                _ => Err("it has 600 messages or more".to_owned()),
            })
            .await;
        }
    };
    let (_fleet, requests) = upgrade_and_roll_back(fleet, "relay", place).await;
    wait_idle(&database).await;

    let orders = requests * BATCH;
    let effects = "SELECT kind, count(*), count(DISTINCT id) FROM effects GROUP BY kind ORDER BY kind";
    let once_each = ["job", "placed", "relayed"].map(|kind| format!("{kind}|{orders}|{orders}"));
    assert_eq!(database.sql(effects).await, once_each);
    assert_eq!(database.sql("SELECT sum((state -> 'calls')::bigint) FROM entities_relay").await, [orders.to_string()]);
    let overtaken = format!(
        "SELECT id FROM ( \
             SELECT id, lag(id) OVER (PARTITION BY id / {BATCH} ORDER BY number) FROM effects WHERE kind = 'placed' \
         ) AS events WHERE lag > id"
    );
    assert_eq!(database.sql(&overtaken).await, [""; 0]);
}

/// Calls to entities that publish events to other entities, and HTTP requests that enqueue jobs in a limited queue.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn entities_and_jobs_on_postgres_take_effect_once() {
    let database = Postgres::database().await;
    let fleet = start_release("desk", &database).await;
    // Each client is the only author of its own ticket.
    let post_and_share = async |node: SocketAddr, client: usize, number: usize| {
        let message = json!({"author": Uuid::from_u128(client as u128), "body": "Empty"});
        let count = post(node, &format!("/Tickets/post/{client}"), &message.to_string()).await;
        assert_eq!(count, (number + 1).to_string(), "a message of ticket {client} was lost or repeated");
        post(node, &format!("/tickets/{client}/share"), &format!("{client}@example.com")).await;
    };
    let (fleet, requests) = upgrade_and_roll_back(fleet, "tickets", post_and_share).await;
    wait_idle(&database).await;

    let mut events = 0;
    for received in database.sql("SELECT state FROM entities_authors").await {
        let numbers: Vec<usize> = serde_json::from_str(&received).unwrap();
        assert!(numbers.iter().copied().eq(1..=numbers.len()), "events were lost, repeated or reordered: {numbers:?}");
        events += numbers.len();
    }
    assert_eq!(events, requests);

    let ids = database.sql("SELECT id FROM outpost_jobs WHERE queue = '/Mail/send'").await;
    assert_eq!(ids.len(), requests);
    let mut admin = fleet.admin(0);
    for id in ids {
        let job = admin.jobs(JobsRequest { id, ..JobsRequest::default() }).await.unwrap().into_inner().jobs.remove(0);
        assert_eq!((job.state.as_str(), job.attempts.len()), ("succeeded", 1), "{job:#?}");
    }
}

fn released_node() -> PathBuf {
    let dir = env::var_os("TEST_RELEASE")
        .expect("TEST_RELEASE is not set; run this test with `.ci/slow compatibility/upgrade`");
    let node = Path::new(&dir).join("node");
    node.canonicalize().unwrap_or_else(|error| panic!("{}: {error}; check TEST_RELEASE", node.display()))
}

async fn start_release(app: &str, database: &Postgres) -> Fleet {
    let url = format!("store.url={}", database.url());
    // A busy machine must not fail a call.
    let settings = [&*url, "supervision.load_shedding=false"];
    let mut fleet = Fleet::of(released_node().to_str().unwrap(), NODES, &settings);
    for index in 0..NODES {
        fleet.node_mut(index).wrapper = vec!["env".to_owned(), format!("TEST_APP={app}")];
    }
    fleet.start_all().await;
    fleet
}

/// Sends a request once, and returns the body of its response.
async fn post(node: SocketAddr, path: &str, body: &str) -> String {
    let response = json::send(node, &format!("POST {path}"), &[JSON, ("host", "localhost")], body).await;
    assert_eq!(response.status(), 200, "POST {path} failed on {node}: {}", response.body());
    response.into_body()
}

/// Spreads the requests of some clients over the nodes. Unlike a real load balancer, it never retries.
struct LoadBalancer {
    /// The address of each node. Its write lock takes the node out of rotation, once its requests have finished.
    nodes: Vec<RwLock<SocketAddr>>,
    served: AtomicUsize,
    is_stopped: AtomicBool,
}

impl LoadBalancer {
    async fn run_client(&self, client: usize, request: &impl AsyncFn(SocketAddr, usize, usize)) {
        let mut number = 0;
        for node in self.nodes.iter().cycle().skip(client) {
            if self.is_stopped.load(SeqCst) {
                break;
            }
            if let Ok(address) = node.try_read() {
                request(*address, client, number).await;
                number += 1;
                self.served.fetch_add(1, SeqCst);
            }
        }
    }

    async fn wait_for_requests(&self) {
        let target = self.served.load(SeqCst) + REQUESTS_PER_STEP;
        until("the cluster to serve requests", async || match self.served.load(SeqCst) {
            served if served >= target => Ok(()),
            served => Err(format!("{served} of {target} requests")),
        })
        .await;
    }
}

/// Replaces each node twice, while clients call `request` with a node, their own index and a counter.
///
/// Returns the fleet, which runs the release again, and the number of requests.
async fn upgrade_and_roll_back(
    mut fleet: Fleet,
    entities: &str,
    request: impl AsyncFn(SocketAddr, usize, usize),
) -> (Fleet, usize) {
    let balancer = LoadBalancer {
        nodes: fleet.nodes().iter().map(|node| RwLock::new(node.ingress)).collect(),
        served: AtomicUsize::new(0),
        is_stopped: AtomicBool::new(false),
    };
    let rollouts = async {
        balancer.wait_for_requests().await;
        for program in [PathBuf::from(env!("CARGO_BIN_EXE_node")), released_node()] {
            for index in 0..NODES {
                let out_of_rotation = balancer.nodes[index].write().await;
                replace(&mut fleet, index, &program).await;
                drop(out_of_rotation);
                balancer.wait_for_requests().await;
                // Each version thus takes over shards from the other, and serves the other's calls.
                move_entities(&fleet, entities, index).await;
                balancer.wait_for_requests().await;
            }
        }
        balancer.is_stopped.store(true, SeqCst);
    };
    tokio::join!(rollouts, join_all((0..CLIENTS).map(|client| balancer.run_client(client, &request))));
    (fleet, balancer.served.into_inner())
}

async fn replace(fleet: &mut Fleet, index: usize, program: &Path) {
    eprintln!("restarting {} as {}", fleet.node(index).name, program.display());
    fleet.terminate(index);
    let status = fleet.ended(index, START).await;
    assert!(status.success(), "{} exited with {status}", fleet.node(index).name);
    fleet.node_mut(index).program = Some(program.to_owned());
    fleet.start(index);
    for observer in 0..NODES {
        fleet.settled(observer, NODES, START).await;
    }
}

async fn move_entities(fleet: &Fleet, module: &str, to: usize) {
    // The move is refused while a shard is being rebalanced.
    let start = async || fleet.start_move(to, module, to).await.map_err(|status| status.to_string());
    until("the move to start", start).await;
    let target = &fleet.node(to).name;
    let has_moved = |view: &Cluster| {
        let hosts = &processes::module(view, module).unwrap().hosts;
        processes::all_served(view) && hosts.iter().all(|host| &host.node == target)
    };
    fleet.until(to, &format!("`{module}` to move"), START, has_moved).await;
}

/// Waits until no job or outbox entry is left, for as long as their number keeps changing.
async fn wait_idle(database: &Postgres) {
    const PENDING: &str = "SELECT (SELECT count(*) FROM outpost_jobs WHERE expires_ms = 0), \
                           (SELECT count(*) FROM outpost_outbox)";
    let mut last = Vec::new();
    while last != ["0|0"] {
        last = until("deliveries to make progress", async || match database.sql(PENDING).await {
            pending if pending == last => Err(format!("jobs and outbox entries: {pending:?}")),
            pending => Ok(pending),
        })
        .await;
    }
}

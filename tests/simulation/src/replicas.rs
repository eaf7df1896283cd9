//! Modules that run on several hosts at once, along with their clients and checks.
//!
//! - `mirror` is replicated on two nodes.
//! - `page` is replicated on every node.
//! - `crew` is a pool that scales with demand.
//!
//! Their calls are checked like any other: each runs at most once, and must have run if it was acknowledged.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use outpost::{BoxError, Module, simulation::Placement};
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};
use tonic::{Request, Response, Status};

use crate::{
    app::CALL,
    book,
    clients::{self, ClientControl},
    machine::{MachineEnv, turn},
    v1::{
        Appended, Entry,
        crew_client::CrewClient,
        crew_server::{Crew, CrewServer},
        mirror_client::MirrorClient,
        mirror_server::{Mirror, MirrorServer},
        page_client::PageClient,
        page_server::{Page, PageServer},
    },
};

const MIRROR: &str = "mirror";
pub(crate) const PAGE: &str = "page";
const CREW: &str = "crew";
/// Names and services of the replicated modules.
pub(crate) const REPLICATED: [(&str, &str); 2] = [(MIRROR, "register.v1.Mirror"), (PAGE, "register.v1.Page")];
/// Maximum number of concurrent calls on each pool host.
const CONCURRENCY: usize = 1;
/// Number of clients. This exceeds the capacity of a single host, so that calls queue up and the pool grows.
pub const CLIENTS: usize = 3;

/// Returns the modules.
#[must_use]
pub fn modules() -> [Module; 3] {
    let mirror = async || Ok::<_, BoxError>(MirrorServer::new(Replica));
    let page = async || Ok::<_, BoxError>(PageServer::new(Replica));
    let crew = async || Ok::<_, BoxError>(CrewServer::new(Worker { permits: Semaphore::new(CONCURRENCY) }));
    [
        Module::new(MIRROR, mirror).public().replicated(2),
        Module::new(PAGE, page).public().on_every_node(),
        Module::new(CREW, crew).public().replicated(1),
    ]
}

/// Returns the placement document that makes `crew` a pool.
#[must_use]
pub fn document() -> String {
    format!("[module.{CREW}]\nkind = 'pool'\nmin = 1\nmax = 3\nidle_timeout = '2s'\nconcurrency = {CONCURRENCY}")
}

/// Describes why the modules are not healthy yet, or returns `None` if they are. `live` contains the running nodes.
#[must_use]
pub fn missing(placement: &Placement, live: &BTreeMap<String, u64>) -> Option<String> {
    let all = live.len();
    [(MIRROR, "replicated", 2..=2), (PAGE, "replicated", all..=all), (CREW, "pool", 1..=3)].into_iter().find_map(
        |(module, kind, count)| {
            let record = placement.records.get(module);
            let is_healthy = record.is_some_and(|record| {
                record.kind == kind
                    && count.contains(&record.hosts.len())
                    && record.hosts.iter().all(|host| live.contains_key(host))
            });
            (!is_healthy).then(|| format!("`{module}` is not {kind} on {count:?} nodes: {record:?}"))
        },
    )
}

struct Replica;

#[tonic::async_trait]
impl Mirror for Replica {
    async fn append(&self, request: Request<Entry>) -> Result<Response<Appended>, Status> {
        Ok(work(request.into_inner()).await)
    }
}

#[tonic::async_trait]
impl Page for Replica {
    async fn append(&self, request: Request<Entry>) -> Result<Response<Appended>, Status> {
        Ok(work(request.into_inner()).await)
    }
}

struct Worker {
    permits: Semaphore,
}

#[tonic::async_trait]
impl Crew for Worker {
    async fn append(&self, request: Request<Entry>) -> Result<Response<Appended>, Status> {
        let entry = request.into_inner();
        let permit = self.permits.try_acquire();
        if permit.is_err() {
            book::violation(
                "pool concurrency limit",
                format!("{} ran on a host that was already at its limit of {CONCURRENCY}", entry.id),
            );
        }
        Ok(work(entry).await)
    }
}

async fn work(Entry { id, work_ms }: Entry) -> Response<Appended> {
    let node = turn().map(|board| board.name().to_owned()).unwrap_or_default();
    sleep(Duration::from_millis(work_ms.into())).await;
    book::executed(&id, &node);
    Response::new(Appended { id, node, ..Appended::default() })
}

/// Runs a client that calls the modules sequentially on random nodes.
pub async fn call(name: String, board: Arc<MachineEnv>, orders: Rc<RefCell<ClientControl>>) {
    let mut channels = BTreeMap::new();
    for number in (0_u64..).take_while(|_| !orders.borrow().stop) {
        let nodes = orders.borrow().nodes.clone();
        let calm = orders.borrow().calm;
        let node = nodes[rand::random_range(0..nodes.len())];
        let module = [MIRROR, PAGE, CREW, CREW][rand::random_range(0..4)];
        // Reconnect after recovery, because a connection may have been lost unnoticed during the faults.
        let channel = channels.entry((node, calm)).or_insert_with(|| clients::channel(&board, node)).clone();
        let id = format!("{module}-{name}-{number}");
        let work_ms = if rand::random_ratio(1, 3) { rand::random_range(0..300) } else { 0 };
        let mut request = Request::new(Entry { id: id.clone(), work_ms });
        request.metadata_mut().insert(CALL, id.parse().expect("an id is ASCII"));
        let limit = Duration::from_millis(if calm { 5000 } else { rand::random_range(100..2000) });
        request.set_timeout(limit);
        book::sent(&id, node.ip());
        orders.borrow_mut().in_flight += 1;
        let calling = timeout(limit, async {
            match module {
                MIRROR => MirrorClient::new(channel).append(request).await,
                PAGE => PageClient::new(channel).append(request).await,
                _ => CrewClient::new(channel).append(request).await,
            }
        });
        let response = calling.await.unwrap_or_else(|_| Err(Status::deadline_exceeded("client timed out")));
        orders.borrow_mut().in_flight -= 1;
        match &response {
            Ok(response) if response.get_ref().id != id => {
                book::violation("INV-5", format!("{id} received the response to {}", response.get_ref().id));
            }
            Err(status) if calm => {
                book::violation("INV-6", format!("{id} failed on {node} after the cluster had recovered: {status}"));
            }
            _ => {}
        }
        book::ended(&id, clients::end_of(&response.map(drop)));
        sleep(Duration::from_millis(rand::random_range(0..120))).await;
    }
}

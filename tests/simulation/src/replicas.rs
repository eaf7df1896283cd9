//! Runs two modules that have several hosts at a time, calls them, and checks their calls.
//!
//! - `mirror` is replicated on two nodes.
//! - `crew` is a pool, whose hosts come and go with its demand.
//!
//! Their calls are in the book like all others: each runs once at most, and has run if it was answered.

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
    clients::{self, Orders},
    machine::{Board, turn},
    v1::{
        Appended, Entry,
        crew_client::CrewClient,
        crew_server::{Crew, CrewServer},
        mirror_client::MirrorClient,
        mirror_server::{Mirror, MirrorServer},
    },
};

const MIRROR: &str = "mirror";
const CREW: &str = "crew";
/// The number of calls that a host of the pool may run at a time.
const SEATS: usize = 1;
/// The number of clients. They are more than one host has seats for, so calls wait, and the pool grows.
pub const CLIENTS: usize = 3;

/// Returns the two modules.
#[must_use]
pub fn modules() -> [Module; 2] {
    let mirror = async || Ok::<_, BoxError>(MirrorServer::new(Replica));
    let crew = async || Ok::<_, BoxError>(CrewServer::new(Worker { seats: Semaphore::new(SEATS) }));
    [Module::new(MIRROR, mirror).public().replicated(2), Module::new(CREW, crew).public().replicated(1)]
}

/// Returns the placement document that makes `crew` a pool.
#[must_use]
pub fn document() -> String {
    format!("[module.{CREW}]\nkind = 'pool'\nmin = 1\nmax = 3\nidle_timeout = '2s'\nconcurrency = {SEATS}")
}

/// Returns what the two modules lack to be well. `live` has the nodes that run.
#[must_use]
pub fn missing(placement: &Placement, live: &BTreeMap<String, u64>) -> Option<String> {
    [(MIRROR, "replicated", 2..=2), (CREW, "pool", 1..=3)].into_iter().find_map(|(module, kind, count)| {
        let record = placement.records.get(module);
        let is_well = record.is_some_and(|record| {
            record.kind == kind
                && count.contains(&record.hosts.len())
                && record.hosts.iter().all(|host| live.contains_key(host))
        });
        (!is_well).then(|| format!("`{module}` is not {kind} on {count:?} nodes: {record:?}"))
    })
}

struct Replica;

#[tonic::async_trait]
impl Mirror for Replica {
    async fn append(&self, request: Request<Entry>) -> Result<Response<Appended>, Status> {
        Ok(work(request.into_inner()).await)
    }
}

struct Worker {
    seats: Semaphore,
}

#[tonic::async_trait]
impl Crew for Worker {
    async fn append(&self, request: Request<Entry>) -> Result<Response<Appended>, Status> {
        let entry = request.into_inner();
        let seat = self.seats.try_acquire();
        if seat.is_err() {
            book::violation(
                "a host has its seats",
                format!("{} runs on a host whose {SEATS} seats are taken", entry.id),
            );
        }
        Ok(work(entry).await)
    }
}

async fn work(Entry { id, work_ms }: Entry) -> Response<Appended> {
    let node = turn().map(|board| board.name().to_owned()).unwrap_or_default();
    sleep(Duration::from_millis(work_ms.into())).await;
    book::executed(&id, &node, 0);
    Response::new(Appended { id, node, ..Appended::default() })
}

/// Calls the two modules at random nodes, one call after the other.
pub async fn call(name: String, board: Arc<Board>, orders: Rc<RefCell<Orders>>) {
    let mut channels = BTreeMap::new();
    for number in (0_u64..).take_while(|_| !orders.borrow().stop) {
        let nodes = orders.borrow().nodes.clone();
        let calm = orders.borrow().calm;
        let node = nodes[rand::random_range(0..nodes.len())];
        let module = if rand::random() { MIRROR } else { CREW };
        // A connection may have been lost unnoticed during the faults.
        let channel = channels.entry((node, calm)).or_insert_with(|| clients::channel(&board, node)).clone();
        let id = format!("{module}-{name}-{number}");
        let work_ms = if rand::random_ratio(1, 3) { rand::random_range(0..300) } else { 0 };
        let mut request = Request::new(Entry { id: id.clone(), work_ms });
        request.metadata_mut().insert(CALL, id.parse().expect("an id is ASCII"));
        let limit = Duration::from_millis(if calm { 5000 } else { rand::random_range(100..2000) });
        request.set_timeout(limit);
        book::sent(&id, node.ip());
        orders.borrow_mut().under_way += 1;
        let calling = timeout(limit, async {
            match module {
                MIRROR => MirrorClient::new(channel).append(request).await,
                _ => CrewClient::new(channel).append(request).await,
            }
        });
        let response = calling.await.unwrap_or_else(|_| Err(Status::deadline_exceeded("gave up")));
        orders.borrow_mut().under_way -= 1;
        match &response {
            Ok(response) if response.get_ref().id != id => {
                book::violation("INV-5", format!("{id} got the answer of {}", response.get_ref().id));
            }
            Err(status) if calm => {
                book::violation("I11", format!("{id} at {node} failed although no fault is left: {status}"));
            }
            _ => {}
        }
        book::ended(&id, clients::end_of(&response.map(drop)));
        sleep(Duration::from_millis(rand::random_range(0..120))).await;
    }
}

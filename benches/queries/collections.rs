//! Measures appends to a collection from a single caller.

use std::io;

use outpost_tests::measure::median;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{
    app::ROOM_IDLE_TIMEOUT,
    client::{self, Caller, Connection},
    database::Engine,
    deployment::Deployment,
    options::Options,
    peer::Peer,
    report::{self, Series, Target},
};

pub(crate) const APPEND: &str = "/helpdesk.Rooms/Append";
const FILL: &str = "/helpdesk.Rooms/Fill";
pub(crate) const LARGE_ROOM: &str = "large";
pub(crate) const LIST_ROOM: &str = "list";
pub(crate) const ITEM: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
/// Number of items in a JSON array of 1 MB, in which each item also takes two quotes and a comma.
pub(crate) const LIST_ITEMS: usize = 1_000_000 / (ITEM.len() + 3);
/// Number of items per call when filling the list, which is below the limit for one transaction.
const FILL_BATCH: usize = 5000;
/// Number of first calls to each room in a round.
const FIRST_CALLS: usize = 8;

#[derive(Serialize, Deserialize)]
pub(crate) struct Appended {
    /// Position of the new row.
    pub(crate) value: u32,
    /// Whether the call had to load the room.
    #[serde(default, skip_serializing)]
    pub(crate) first: bool,
}

pub(crate) async fn append(connection: &mut Connection, room: &str) -> io::Result<Appended> {
    let response = connection.post(APPEND, "", &format!(r#"{{"id":"{room}","item":"{ITEM}"}}"#)).await?;
    Ok(serde_json::from_str(response)?)
}

/// Appends to one room, which already has at least `position` rows.
#[derive(Clone)]
struct Appends {
    room: String,
    position: u32,
}

impl Caller for Appends {
    async fn call(&mut self, connection: &mut Connection) -> io::Result<bool> {
        let position = append(connection, &self.room).await?.value;
        assert!(position > self.position, "expected a position after {}, got {position}", self.position);
        self.position = position;
        Ok(true)
    }
}

/// Compares a room that has many rows with one that starts out empty.
pub(crate) async fn large_collection(deployment: &Deployment, options: &Options) {
    let server = deployment.address();
    let mut large = Series::latency("p50, large");
    let mut empty = Series::latency("p50, empty");
    let mut large_first = Series::latency("p50, large");
    let mut empty_first = Series::latency("p50, empty");
    for round in 0..options.rounds {
        let appends = Appends { room: LARGE_ROOM.to_owned(), position: options.entities };
        large.push(client::run(server, appends, 1, options.time).await.p50_ms);
        let appends = Appends { room: format!("empty-{round}"), position: 0 };
        empty.push(client::run(server, appends, 1, options.time).await.p50_ms);

        let [large_ms, empty_ms] = first_calls(deployment, [LARGE_ROOM, &format!("evicted-{round}")]).await;
        large_first.push(large_ms);
        empty_first.push(empty_ms);
    }
    let target = Target::AtMost(1.2);
    report::print_ratio(deployment.engine, "append to a large collection", &large, &empty, target);
    report::print_ratio(deployment.engine, "first call with a large collection", &large_first, &empty_first, target);
}

/// Returns the median latency of appending to each room after it has been evicted, in milliseconds.
async fn first_calls(deployment: &Deployment, rooms: [&str; 2]) -> [f64; 2] {
    let mut connection = Connection::open(deployment.address()).await;
    // Both rooms must exist, so that both first calls load a row.
    for room in rooms {
        append(&mut connection, room).await.expect("call failed");
    }
    let mut latencies = [Vec::new(), Vec::new()];
    for sample in 0..FIRST_CALLS {
        sleep(ROOM_IDLE_TIMEOUT * 5 / 2).await;
        // The first call after a pause is slower regardless of the room, so spend it on a third one.
        append(&mut connection, "warm-up").await.expect("call failed");
        for index in [sample % 2, 1 - sample % 2] {
            let started_at = Instant::now();
            if append(&mut connection, rooms[index]).await.expect("call failed").first {
                latencies[index].push(started_at.elapsed().as_secs_f64() * 1000.0);
            }
        }
    }
    assert!(latencies.iter().all(|samples| !samples.is_empty()), "expected idle rooms to be evicted");
    latencies.map(median)
}

/// Compares appending to a list of 1 MB with a conventional axum server.
pub(crate) async fn list(deployment: &Deployment, peer: &Peer, options: &Options) {
    let mut connection = Connection::open(deployment.address()).await;
    for items in vec![ITEM; LIST_ITEMS].chunks(FILL_BATCH) {
        let request = json!({ "id": LIST_ROOM, "items": items }).to_string();
        connection.post(FILL, "", &request).await.expect("failed to fill list");
    }
    let appends = Appends { room: LIST_ROOM.to_owned(), position: LIST_ITEMS as u32 };
    let mut outpost = Series::throughput("Outpost");
    let mut axum = Series::throughput("axum on PostgreSQL");
    for _ in 0..options.rounds {
        outpost.run(deployment.address(), appends.clone(), 1, options).await;
        axum.run(peer.address, appends.clone(), 1, options).await;
    }
    let target = if deployment.engine == Engine::Postgres { Target::AtLeast(0.8) } else { Target::None };
    report::print_ratio(deployment.engine, "append to a list of 1 MB, 1 caller", &outpost, &axum, target);
}

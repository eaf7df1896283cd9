//! The initial tickets, and the calls that read and change them.

use std::{
    collections::BTreeSet,
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
};

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{
    app::TicketState,
    client::{self, Caller, Connection, TIMEOUT},
    deployment::Deployment,
};

pub(crate) const UPDATE: &str = "/helpdesk.Tickets/Update";
pub(crate) const LIST: &str = "/helpdesk.Tickets/List";
pub(crate) const PAGE_LEN: usize = 50;
/// Minimum number of tickets in a queue.
pub(crate) const QUEUE_LEN: u32 = 1000;
pub(crate) const WRITERS: usize = 256;
/// Maximum number of tickets that the writers keep in memory and change.
const ACTIVE_TICKETS: u32 = 20_000;
/// Number of queues that are read completely to check an index.
const CHECKED_QUEUES: usize = 3;

/// The JSON form of a ticket.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Ticket {
    pub(crate) id: String,
    pub(crate) title: String,
    pub(crate) queue: u32,
    pub(crate) priority: u32,
    pub(crate) revision: u32,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TicketPage {
    pub(crate) tickets: Vec<Ticket>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) token: String,
}

/// Returns the number of queues, which are numbered from 1.
pub(crate) fn queues(count: u32) -> u32 {
    count / QUEUE_LEN
}

/// Returns the state that a ticket starts with, if there are `count` tickets in total.
pub(crate) fn initial_state(id: u32, count: u32) -> TicketState {
    TicketState {
        title: format!("Cannot sign in since the update (case {id:07})"),
        queue: id % queues(count) + 1,
        // Multiplying by an odd number shuffles the tickets without creating ties.
        priority: (id + 1).wrapping_mul(2_654_435_761),
        revision: 1,
    }
}

/// Updates to random tickets among the first `tickets`.
#[derive(Clone, Copy)]
pub(crate) struct Updates {
    pub(crate) tickets: u32,
    /// Whether each update sets a new priority, which is part of the indexed value.
    pub(crate) changes_priority: bool,
}

impl Caller for Updates {
    async fn call(&mut self, connection: &mut Connection) -> io::Result<bool> {
        let id = rand::random_range(0..self.tickets);
        let priority = if self.changes_priority { rand::random_range(1..u32::MAX) } else { 0 };
        connection.post(UPDATE, "", &format!(r#"{{"id":"{id}","priority":{priority}}}"#)).await?;
        Ok(true)
    }
}

/// One update to each of the first `tickets`.
#[derive(Clone)]
struct FirstUpdates {
    next_id: Arc<AtomicU32>,
    tickets: u32,
}

impl Caller for FirstUpdates {
    async fn call(&mut self, connection: &mut Connection) -> io::Result<bool> {
        let id = self.next_id.fetch_add(1, Relaxed);
        if id >= self.tickets {
            return Ok(false);
        }
        connection.post(UPDATE, "", &format!(r#"{{"id":"{id}"}}"#)).await?;
        Ok(true)
    }
}

/// Loads some of the `count` tickets into memory, and returns updates to them that don't change an indexed value.
pub(crate) async fn activate(server: SocketAddr, count: u32) -> Updates {
    let tickets = count.min(ACTIVE_TICKETS);
    let stats = client::run(server, FirstUpdates { next_id: Arc::default(), tickets }, WRITERS, TIMEOUT).await;
    assert_eq!(stats.calls, tickets as usize, "expected every active ticket to be loaded");
    Updates { tickets, changes_priority: false }
}

/// Reads all pages of a queue, and checks that they are full, in order, and contain each of its tickets exactly once.
pub(crate) async fn read_queue(server: SocketAddr, queue: u32, count: u32) -> Vec<Ticket> {
    let mut connection = Connection::open(server).await;
    let expected: BTreeSet<u32> = (queue - 1..count).step_by(queues(count) as usize).collect();
    let mut tickets = Vec::new();
    let mut token = String::new();
    while tickets.len() <= expected.len() {
        let request = json!({ "queue": queue, "token": token }).to_string();
        let response = connection.post(LIST, "", &request).await.expect("failed to list tickets");
        let page: TicketPage = serde_json::from_str(response).expect("invalid page");
        assert!(page.tickets.len() == PAGE_LEN || page.token.is_empty(), "expected a full page in queue {queue}");
        tickets.extend(page.tickets);
        token = page.token;
        if token.is_empty() {
            break;
        }
    }
    let ids: BTreeSet<u32> = tickets.iter().map(|ticket| ticket.id.parse().expect("invalid ticket ID")).collect();
    assert!(ids == expected && tickets.len() == ids.len(), "expected each ticket of queue {queue} exactly once");
    assert!(tickets.is_sorted_by(|one, next| one.priority >= next.priority), "expected queue {queue} to be in order");
    tickets
}

/// Returns a few random queues.
pub(crate) fn sample_queues(count: u32) -> [u32; CHECKED_QUEUES] {
    std::array::from_fn(|_| rand::random_range(1..=queues(count)))
}

/// Checks that the index has one entry for each ticket, and that some of its queues are correct.
pub(crate) async fn check_index(deployment: &Deployment, count: u32) {
    const ENTRIES: &str = "SELECT count(*) FROM outpost_index_entries WHERE module = 'tickets' AND name = 'queue'";
    assert_eq!(deployment.database.number(ENTRIES, &[]).await, i64::from(count), "expected one entry per ticket");
    for queue in sample_queues(count) {
        read_queue(deployment.address(), queue, count).await;
    }
}

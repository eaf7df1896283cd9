//! Conventional implementations of `Tickets.List` and `Rooms.Append`, with one prepared statement per request.

use std::net::SocketAddr;

use axum::{Json, Router, extract::State, routing::post};
use deadpool_postgres::Pool;
use outpost_tests::measure::Process;
use rusqlite::types::Value;
use serde::Deserialize;
use tokio_postgres::{Row, types::ToSql};

use crate::{
    app::TicketState,
    axum_server,
    collections::{APPEND, Appended, ITEM, LIST_ITEMS, LIST_ROOM},
    database::{Database, Table},
    options::{Options, Scenario},
    tickets::{self, LIST, PAGE_LEN, Ticket, TicketPage},
};

const SCHEMA: &str = "
    CREATE TABLE tickets (
        id bigint PRIMARY KEY, title text NOT NULL, queue bigint NOT NULL, priority bigint NOT NULL,
        revision bigint NOT NULL
    );
    CREATE TABLE items (room text, id bigserial, item text NOT NULL, PRIMARY KEY (room, id))";
const TICKETS: Table = Table { name: "tickets", columns: "id, title, queue, priority, revision" };

/// An axum server process with its own database.
pub(crate) struct Peer {
    _process: Process,
    pub(crate) address: SocketAddr,
    _database: Database,
}

impl Peer {
    pub(crate) async fn start(options: &Options) -> Self {
        let database = Database::postgres().await;
        database.execute(SCHEMA).await;
        if options.selects(Scenario::Page) {
            database.insert(TICKETS, (0..options.entities).map(|id| ticket_row(id, options.entities))).await;
        }
        let statements = format!(
            "CREATE INDEX ON tickets (queue, priority, id);
             INSERT INTO items (room, item) SELECT '{LIST_ROOM}', '{ITEM}' FROM generate_series(1, {LIST_ITEMS})"
        );
        database.execute(&statements).await;
        database.checkpoint().await;
        let (process, addresses) = Process::serving(&database.url(), None);
        Self { _process: process, address: addresses[0], _database: database }
    }
}

fn ticket_row(id: u32, count: u32) -> Vec<Value> {
    let TicketState { title, queue, priority, revision } = tickets::initial_state(id, count);
    vec![id.into(), title.into(), queue.into(), priority.into(), revision.into()]
}

/// Prints the listen address and runs the server until the process is killed.
pub(crate) async fn serve(config: tokio_postgres::Config) {
    axum_server::serve(config, Router::new().route(LIST, post(list)).route(APPEND, post(append))).await;
}

#[derive(Deserialize)]
struct ListRequest {
    queue: i64,
    /// The priority and ID of the last ticket on the previous page.
    #[serde(default)]
    token: String,
}

async fn list(State(pool): State<Pool>, Json(request): Json<ListRequest>) -> Json<TicketPage> {
    // The extra row reveals whether another page follows. A constant limit lets PostgreSQL reuse its plan.
    const SELECT: &str = "
        SELECT id, title, queue, priority, revision FROM tickets WHERE queue = $1 AND (priority, id) < ($2, $3)
        ORDER BY priority DESC, id DESC LIMIT 51";
    let mut after = [i64::MAX; 2];
    if let Some((priority, id)) = request.token.split_once('.') {
        after = [priority, id].map(|number| number.parse().expect("invalid token"));
    }
    let rows = query(&pool, SELECT, &[&request.queue, &after[0], &after[1]]).await;
    let mut page = TicketPage { tickets: rows.iter().take(PAGE_LEN).map(read_ticket).collect(), token: String::new() };
    if rows.len() > PAGE_LEN {
        let last = &page.tickets[PAGE_LEN - 1];
        page.token = format!("{}.{}", last.priority, last.id);
    }
    Json(page)
}

fn read_ticket(row: &Row) -> Ticket {
    Ticket {
        id: row.get::<_, i64>(0).to_string(),
        title: row.get(1),
        queue: row.get::<_, i64>(2) as u32,
        priority: row.get::<_, i64>(3) as u32,
        revision: row.get::<_, i64>(4) as u32,
    }
}

#[derive(Deserialize)]
struct AppendRequest {
    id: String,
    item: String,
}

async fn append(State(pool): State<Pool>, Json(request): Json<AppendRequest>) -> Json<Appended> {
    const INSERT: &str = "INSERT INTO items (room, item) VALUES ($1, $2) RETURNING id";
    let rows = query(&pool, INSERT, &[&request.id, &request.item]).await;
    Json(Appended { value: rows[0].get::<_, i64>(0) as u32, first: false })
}

async fn query(pool: &Pool, sql: &str, parameters: &[&(dyn ToSql + Sync)]) -> Vec<Row> {
    let client = pool.get().await.expect("failed to acquire connection");
    let statement = client.prepare_cached(sql).await.expect("failed to prepare statement");
    client.query(&statement, parameters).await.expect("query failed")
}

//! Fills a store with SQL, which is much faster than making a million calls.
//!
//! This duplicates the node's storage format. To detect a mismatch, one ticket and one room are created through the API
//! first, and their rows are compared with the ones that this module would have written.

use std::{collections::BTreeMap, net::SocketAddr};

use outpost::AsKey as _;
use prost::Message;
use rusqlite::types::Value;
use serde_json::json;

use crate::{
    app::TicketState,
    client::Connection,
    collections::{ITEM, LARGE_ROOM, append},
    database::{Database, Table},
    tickets::{self, UPDATE},
};

const ENTITIES: Table = Table {
    name: "outpost_entities",
    columns: "module, hash, key, version, state, reminders, reminder_count, changed_ms",
};
const ENTRIES: Table = Table { name: "outpost_index_entries", columns: "module, name, entry, hash, key" };
const OWNERS: Table = Table { name: "outpost_collections", columns: "id, module, key" };
const ROWS: Table = Table { name: "outpost_collection_rows", columns: "id, name, entry, version, value" };
/// The schema version of a type that declares no `Versions`.
const VERSION: i64 = 1;
const SAMPLE_ROOM: &str = "sample";

/// The metadata in an entity's `reminders` column.
#[derive(Message)]
struct Metadata {
    #[prost(bool, tag = "2")]
    is_listed: bool,
    #[prost(message, repeated, tag = "3")]
    values: Vec<IndexedValue>,
    #[prost(bytes = "vec", optional, tag = "4")]
    collections_id: Option<Vec<u8>>,
    #[prost(btree_map = "string, bytes", tag = "5")]
    last_positions: BTreeMap<String, Vec<u8>>,
}

#[derive(Message)]
struct IndexedValue {
    #[prost(string, tag = "1")]
    index: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// Creates ticket 0 and a room with one message.
pub(crate) async fn create_samples(server: SocketAddr) {
    let mut connection = Connection::open(server).await;
    let TicketState { title, queue, priority, .. } = tickets::initial_state(0, tickets::QUEUE_LEN);
    let request = json!({ "id": "0", "title": title, "queue": queue, "priority": priority });
    connection.post(UPDATE, "", &request.to_string()).await.expect("failed to create ticket");
    append(&mut connection, SAMPLE_ROOM).await.expect("failed to create room");
}

/// Inserts the tickets that follow ticket 0, along with their index entries.
pub(crate) async fn tickets(database: &Database, is_indexed: bool, count: u32) {
    let changed_ms = changed_ms(database, "tickets").await;
    check_sample(database, ENTITIES, &ticket_row(0, count, is_indexed, changed_ms)).await;
    for entry in ticket_entries(0, count, is_indexed) {
        check_sample(database, ENTRIES, &entry).await;
    }
    database.insert(ENTITIES, (1..count).map(|id| ticket_row(id, count, is_indexed, changed_ms))).await;
    database.insert(ENTRIES, (1..count).flat_map(|id| ticket_entries(id, count, is_indexed))).await;
}

/// Inserts a room with `count` messages.
pub(crate) async fn large_room(database: &Database, count: u32) {
    let changed_ms = changed_ms(database, "rooms").await;
    let sample_id = database.bytes("SELECT id FROM outpost_collections").await;
    for (table, row) in room_rows(SAMPLE_ROOM, &sample_id, 1, changed_ms) {
        check_sample(database, table, &row).await;
    }
    check_sample(database, ROWS, &message_row(&sample_id, 1)).await;

    let id = rand::random::<[u8; 16]>();
    for (table, row) in room_rows(LARGE_ROOM, &id, count, changed_ms) {
        database.insert_one(table, &row).await;
    }
    database.insert(ROWS, (1..=count).map(|position| message_row(&id, position))).await;
}

async fn changed_ms(database: &Database, module: &str) -> i64 {
    database.number("SELECT changed_ms FROM outpost_entities WHERE module = $1", &[text(module)]).await
}

async fn check_sample(database: &Database, table: Table, row: &[Value]) {
    let is_stored = database.contains(table, row).await;
    assert!(is_stored, "the storage format has changed: expected the node to have written {row:?} to `{}`", table.name);
}

fn ticket_row(id: u32, count: u32, is_indexed: bool, changed_ms: i64) -> Vec<Value> {
    let state = tickets::initial_state(id, count);
    let mut metadata = Metadata { is_listed: true, ..Metadata::default() };
    if is_indexed {
        metadata.values.push(IndexedValue { index: "queue".to_owned(), value: queue_value(&state) });
    }
    let state = serde_json::to_string(&state).expect("a ticket is valid JSON");
    entity_row("tickets", &id.to_string(), &state, &metadata, changed_ms)
}

fn ticket_entries(id: u32, count: u32, is_indexed: bool) -> Vec<Vec<Value>> {
    let key = id.to_string();
    let mut entries = vec![entry_row("tickets", "", key.as_bytes(), &key)];
    if is_indexed {
        let value = queue_value(&tickets::initial_state(id, count));
        entries.push(entry_row("tickets", "queue", &[&value[..], &[0], key.as_bytes()].concat(), &key));
    }
    entries
}

/// Returns all rows of a room except for its messages.
fn room_rows(key: &str, id: &[u8], messages: u32, changed_ms: i64) -> [(Table, Vec<Value>); 3] {
    let metadata = Metadata {
        is_listed: true,
        values: Vec::new(),
        collections_id: Some(id.to_vec()),
        last_positions: BTreeMap::from([("messages".to_owned(), encode_integer(messages))]),
    };
    [
        (ENTITIES, entity_row("rooms", key, r#"{"counter":0}"#, &metadata, changed_ms)),
        (ENTRIES, entry_row("rooms", "", key.as_bytes(), key)),
        (OWNERS, vec![blob(id), text("rooms"), blob(key)]),
    ]
}

fn message_row(id: &[u8], position: u32) -> Vec<Value> {
    vec![blob(id), text("messages"), blob(encode_integer(position)), VERSION.into(), format!("\"{ITEM}\"").into()]
}

fn entity_row(module: &str, key: &str, state: &str, metadata: &Metadata, changed_ms: i64) -> Vec<Value> {
    let metadata = blob(metadata.encode_to_vec());
    vec![text(module), hash(key), blob(key), VERSION.into(), text(state), metadata, 0.into(), changed_ms.into()]
}

fn entry_row(module: &str, index: &str, entry: &[u8], key: &str) -> Vec<Value> {
    vec![text(module), text(index), blob(entry), hash(key), blob(key)]
}

fn queue_value(ticket: &TicketState) -> Vec<u8> {
    [encode_integer(ticket.queue), encode_integer(ticket.priority)].concat()
}

/// Encodes a component of an index value: the type tag for non-negative integers, followed by eight bytes.
fn encode_integer(number: u32) -> Vec<u8> {
    [&[0x11], &u64::from(number).to_be_bytes()[..]].concat()
}

fn hash(key: &str) -> Value {
    Value::Integer(key.key_hash().into())
}

fn text(text: &str) -> Value {
    Value::Text(text.to_owned())
}

fn blob(bytes: impl Into<Vec<u8>>) -> Value {
    Value::Blob(bytes.into())
}

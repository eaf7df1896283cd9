//! A simulated store for Outpost's own tests.
//!
//! All nodes in a simulation share one in-memory SQLite database, accessed over a network that can delay and drop
//! messages.

use std::{
    cell::{Cell, RefCell},
    sync::Arc,
};

use outpost_proto::shard::Key;
use tokio::time::sleep;

use super::{
    batch::{CommitResult, WriteBatch},
    dialect::Dialect,
    engine::{Columns, EntityLookup, LoadResult, StoreEngine, StoreError, StoreValue},
    entry::DEAD_LETTER,
    sqlite::SqliteEngine,
};
use crate::machine::simulated::machine;

/// The `store.url` that selects the shared simulated store.
pub const STORE: &str = "simulated:";

thread_local! {
    static DATABASE: Arc<SqliteEngine> = Arc::new(SqliteEngine::new(None));
    static IS_DISTURBED: Cell<bool> = const { Cell::new(false) };
    static IS_DOWN: Cell<bool> = const { Cell::new(false) };
    /// Batches that are still in transit even though their senders have stopped waiting for a response.
    static LATE: RefCell<Vec<Arc<WriteBatch>>> = RefCell::default();
}

/// Enables or disables fault injection, which drops requests and responses and delivers batches late.
pub fn disturb_store(is_disturbed: bool) {
    IS_DISTURBED.set(is_disturbed);
}

/// Sets whether the store is unreachable from all nodes.
pub fn take_store_down(is_down: bool) {
    IS_DOWN.set(is_down);
}

/// Returns an entity's JSON state and encoded reminders. Must not be called while any node is running.
#[must_use]
pub fn stored_entity(module: &str, key: &Key) -> Option<(Vec<u8>, Vec<u8>)> {
    const READ: &str = "SELECT state, reminders FROM outpost_entities WHERE module = ?1 AND key = ?2";
    peek_row(READ, module, key, |row| Ok((row.get::<_, String>(0)?.into_bytes(), row.get(1)?)))
}

/// The status of an entity's oldest outbox entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FirstEntry {
    /// The entry is waiting to be delivered.
    Due,
    /// The entry is a dead letter that requires operator action.
    DeadLetter,
}

/// Returns the status of an entity's oldest outbox entry. Must not be called while any node is running.
#[must_use]
pub fn first_entry(module: &str, key: &Key) -> Option<FirstEntry> {
    const READ: &str = "SELECT due_ms FROM outpost_outbox WHERE module = ?1 AND key = ?2 ORDER BY number LIMIT 1";
    let due: i64 = peek_row(READ, module, key, |row| row.get(0))?;
    Some(if due == DEAD_LETTER { FirstEntry::DeadLetter } else { FirstEntry::Due })
}

/// Executes a query that selects a single row for an entity.
fn peek_row<T>(
    statement: &str,
    module: &str,
    key: &Key,
    read: impl FnOnce(&rusqlite::Row<'_>) -> rusqlite::Result<T>,
) -> Option<T> {
    DATABASE.with(|database| database.peek(|sql| sql.query_one(statement, (module, key.as_bytes()), read).ok()))?
}

pub(super) fn engine() -> Arc<dyn StoreEngine> {
    Arc::new(FaultyEngine(DATABASE.with(Arc::clone)))
}

#[derive(Debug)]
struct FaultyEngine(Arc<SqliteEngine>);

fn should_inject_fault() -> bool {
    IS_DISTURBED.get() && rand::random_ratio(1, 12)
}

fn connection_error() -> StoreError {
    StoreError::Unavailable("simulated connection failure".to_owned())
}

impl FaultyEngine {
    async fn send<T>(&self, request: impl Future<Output = Result<T, StoreError>>) -> Result<T, StoreError> {
        sleep(machine().disk()).await;
        if IS_DOWN.get() {
            return Err(connection_error());
        }
        let arrived: Vec<Arc<WriteBatch>> =
            LATE.with_borrow_mut(|late| late.extract_if(.., |_| rand::random_ratio(1, 4)).collect());
        for batch in arrived {
            // The sender is no longer waiting for the result.
            let _ = self.0.commit(batch).await;
        }
        if should_inject_fault() {
            return Err(connection_error());
        }
        let response = request.await;
        if should_inject_fault() { Err(connection_error()) } else { response }
    }
}

#[async_trait::async_trait]
impl StoreEngine for FaultyEngine {
    fn dialect(&self) -> Dialect {
        self.0.dialect()
    }

    async fn script(&self, statements: String) -> Result<(), StoreError> {
        self.send(self.0.script(statements)).await
    }

    async fn query(&self, statement: &'static str, values: Vec<StoreValue>) -> Result<Vec<Columns>, StoreError> {
        self.send(self.0.query(statement, values)).await
    }

    async fn update(&self, statement: &'static str, values: Vec<StoreValue>) -> Result<u64, StoreError> {
        self.send(self.0.update(statement, values)).await
    }

    async fn commit(&self, batch: Arc<WriteBatch>) -> Result<Option<CommitResult>, StoreError> {
        if !should_inject_fault() {
            return self.send(self.0.commit(batch)).await;
        }
        LATE.with_borrow_mut(|late| late.push(batch));
        // Either drop the connection, or hang until the node times out.
        if rand::random() { Err(connection_error()) } else { std::future::pending().await }
    }

    async fn load(&self, writer: String, lookups: Vec<EntityLookup>) -> Result<LoadResult, StoreError> {
        self.send(self.0.load(writer, lookups)).await
    }
}

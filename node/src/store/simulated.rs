//! Gives all nodes of a simulation one store: SQLite in memory, behind a network that delays and loses. For this project's
//! own tests only.

use std::{
    cell::{Cell, RefCell},
    sync::Arc,
};

use outpost_proto::shard::Key;
use tokio::time::sleep;

use super::{
    batch::{Batch, Committed},
    dialect::Dialect,
    engine::{Columns, Engine, Loaded, Lookup, StoreError, Value},
    entry::DEAD_LETTER,
    sqlite::Sqlite,
};
use crate::machine::simulated::machine;

/// The URL of the store that all nodes of a simulation share.
pub const STORE: &str = "simulated:";

thread_local! {
    static DATABASE: Arc<Sqlite> = Arc::new(Sqlite::new(None));
    static IS_DISTURBED: Cell<bool> = const { Cell::new(false) };
    static IS_DOWN: Cell<bool> = const { Cell::new(false) };
    /// The batches that are still on their way, although their nodes have given them up.
    static LATE: RefCell<Vec<Arc<Batch>>> = RefCell::default();
}

/// Lets the store lose requests and answers, and take batches late, or ends that.
pub fn disturb_store(is_disturbed: bool) {
    IS_DISTURBED.set(is_disturbed);
}

/// Makes the store unreachable for all nodes, or reachable again.
pub fn take_store_down(is_down: bool) {
    IS_DOWN.set(is_down);
}

/// Returns the state in JSON and the encoded reminders of an entity. No node may run meanwhile.
#[must_use]
pub fn stored_entity(module: &str, key: &Key) -> Option<(Vec<u8>, Vec<u8>)> {
    const READ: &str = "SELECT state, reminders FROM outpost_entities WHERE module = ?1 AND key = ?2";
    peek_row(READ, module, key, |row| Ok((row.get::<_, String>(0)?.into_bytes(), row.get(1)?)))
}

/// The state of the oldest call that an entity has sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FirstEntry {
    /// It will be made.
    Due,
    /// It waits for an operator.
    DeadLetter,
}

/// Returns the state of an entity's first entry in the outbox. No node may run meanwhile.
#[must_use]
pub fn first_entry(module: &str, key: &Key) -> Option<FirstEntry> {
    const READ: &str = "SELECT due_ms FROM outpost_outbox WHERE module = ?1 AND key = ?2 ORDER BY number LIMIT 1";
    let due: i64 = peek_row(READ, module, key, |row| row.get(0))?;
    Some(if due == DEAD_LETTER { FirstEntry::DeadLetter } else { FirstEntry::Due })
}

/// Reads the one row that a statement selects for an entity.
fn peek_row<T>(
    statement: &str,
    module: &str,
    key: &Key,
    read: impl FnOnce(&rusqlite::Row<'_>) -> rusqlite::Result<T>,
) -> Option<T> {
    DATABASE.with(|database| database.peek(|sql| sql.query_one(statement, (module, key.as_bytes()), read).ok()))?
}

pub(super) fn engine() -> Arc<dyn Engine> {
    Arc::new(Distant(DATABASE.with(Arc::clone)))
}

#[derive(Debug)]
struct Distant(Arc<Sqlite>);

fn strikes() -> bool {
    IS_DISTURBED.get() && rand::random_ratio(1, 12)
}

fn broken() -> StoreError {
    StoreError::Away("the connection broke".to_owned())
}

impl Distant {
    async fn send<T>(&self, request: impl Future<Output = Result<T, StoreError>>) -> Result<T, StoreError> {
        sleep(machine().disk()).await;
        if IS_DOWN.get() {
            return Err(broken());
        }
        let arrived: Vec<Arc<Batch>> =
            LATE.with_borrow_mut(|late| late.extract_if(.., |_| rand::random_ratio(1, 4)).collect());
        for batch in arrived {
            // Nobody waits for the answer.
            let _ = self.0.commit(batch).await;
        }
        if strikes() {
            return Err(broken());
        }
        let response = request.await;
        if strikes() { Err(broken()) } else { response }
    }
}

#[async_trait::async_trait]
impl Engine for Distant {
    fn dialect(&self) -> Dialect {
        self.0.dialect()
    }

    async fn script(&self, statements: String) -> Result<(), StoreError> {
        self.send(self.0.script(statements)).await
    }

    async fn query(&self, statement: &'static str, values: Vec<Value>) -> Result<Vec<Columns>, StoreError> {
        self.send(self.0.query(statement, values)).await
    }

    async fn update(&self, statement: &'static str, values: Vec<Value>) -> Result<u64, StoreError> {
        self.send(self.0.update(statement, values)).await
    }

    async fn commit(&self, batch: Arc<Batch>) -> Result<Option<Committed>, StoreError> {
        if !strikes() {
            return self.send(self.0.commit(batch)).await;
        }
        LATE.with_borrow_mut(|late| late.push(batch));
        // The connection breaks, or stays silent until the node gives it up.
        if rand::random() { Err(broken()) } else { std::future::pending().await }
    }

    async fn load(&self, writer: String, lookups: Vec<Lookup>) -> Result<Loaded, StoreError> {
        self.send(self.0.load(writer, lookups)).await
    }
}

//! A simulated store for Outpost's own tests.
//!
//! All nodes in a simulation share one in-memory SQLite database, accessed over a network that can delay and drop
//! messages. The database can also fail over to a new instance, and be rolled back to an earlier snapshot.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use outpost_core::machine::simulated::machine;
use outpost_proto::shard::Key;
use outpost_store::{
    batch::{BatchPosition, CommitMarker, CommitResult, WriteBatch},
    condition::StoreIdentity,
    database::StoreDatabase,
    dialect::Dialect,
    engine::{Columns, EntityLookup, LookupResult, SqlTransaction, Statement, StatementKind, StoreEngine, StoreError},
    entry::DEAD_LETTER,
    placement_log::LogScript,
    range_read::{RangePage, RangeRead},
};
use rusqlite::{Connection, params_from_iter, types::Value};
use tokio::time::sleep;

use crate::SqliteEngine;

/// The `store.url` that selects the shared simulated store.
pub const STORE: &str = "simulated:";
const COORDINATION_TABLES: [&str; 3] = ["outpost_cluster", "outpost_log", "outpost_leases"];

thread_local! {
    static DATABASE: Arc<SqliteEngine> = Arc::new(SqliteEngine::new(None));
    static IS_DISTURBED: Cell<bool> = const { Cell::new(false) };
    static IS_DOWN: Cell<bool> = const { Cell::new(false) };
    static LATE: RefCell<Vec<LateWrite>> = RefCell::default();
    /// Number of failovers and restores so far. Each of them closes all connections.
    static RESTARTS: Cell<u64> = const { Cell::new(0) };
    /// Position of each writer's last confirmed batch that changed an entity, since the last restore.
    static LAST_CHANGES: RefCell<BTreeMap<String, BatchPosition>> = RefCell::default();
}

/// A request that is still in transit even though its sender has stopped waiting for a response.
enum LateWrite {
    Batch(Arc<WriteBatch>),
    Coordination(LogScript),
}

/// Enables or disables fault injection, which drops requests and responses and delivers writes late.
pub fn disturb_store(is_disturbed: bool) {
    IS_DISTURBED.set(is_disturbed);
}

/// Sets whether the store is unreachable from all nodes.
pub fn take_store_down(is_down: bool) {
    IS_DOWN.set(is_down);
}

/// Switches to a new instance of the store that has the same contents. Requests in flight fail.
pub fn fail_over_store() {
    RESTARTS.set(RESTARTS.get() + 1);
    DATABASE.with(|database| database.set_instance(format!("simulated-{}", RESTARTS.get())));
}

/// A copy of the rows in each of the store's tables.
#[derive(Debug)]
pub struct StoreSnapshot(BTreeMap<String, Vec<Vec<Value>>>);

impl StoreSnapshot {
    /// Copies the store. Must not be called while any node is running.
    #[must_use]
    pub fn take() -> Self {
        with_connection(Self::read)
    }

    /// Replaces the store with a new instance that contains this snapshot. Requests in flight fail.
    ///
    /// Returns the node name and generation of every process that had a confirmed change to an entity discarded. Must
    /// not be called while any node is running.
    #[must_use]
    pub fn restore_in_new_instance(self) -> Vec<(String, u64)> {
        fail_over_store();
        self.restore()
    }

    /// Like [`Self::restore_in_new_instance`], but keeps the instance, the placement log and the leases.
    #[must_use]
    pub fn restore_data(mut self) -> Vec<(String, u64)> {
        self.0.retain(|table, _| !COORDINATION_TABLES.contains(&table.as_str()));
        self.restore()
    }

    fn restore(self) -> Vec<(String, u64)> {
        RESTARTS.set(RESTARTS.get() + 1);
        // No request to a real database remains in transit for as long as a restore takes.
        LATE.with_borrow_mut(Vec::clear);
        with_connection(|sql| self.write(sql));
        let mut processes = Vec::new();
        for (writer, last_change) in LAST_CHANGES.take() {
            if DATABASE.with(|database| database.peek_position(&writer)) < Some(last_change) {
                let node = writer.rsplit('/').next().unwrap_or_default();
                processes.push((node.to_owned(), last_change.generation.cast_unsigned()));
            }
        }
        processes
    }

    fn read(sql: &Connection) -> rusqlite::Result<Self> {
        let mut list = sql.prepare("SELECT name FROM sqlite_schema WHERE type = 'table' AND name LIKE 'outpost%'")?;
        let names = list.query_map((), |row| row.get::<_, String>(0))?.collect::<rusqlite::Result<Vec<String>>>()?;
        let mut tables = BTreeMap::new();
        for name in names {
            let mut select = sql.prepare(&format!("SELECT * FROM {name}"))?;
            let rows = select.query_map((), read_row)?.collect::<rusqlite::Result<Vec<Vec<Value>>>>()?;
            tables.insert(name, rows);
        }
        Ok(Self(tables))
    }

    fn write(self, sql: &Connection) -> rusqlite::Result<()> {
        for (name, rows) in self.0 {
            sql.execute(&format!("DELETE FROM {name}"), ())?;
            for row in rows {
                let placeholders = vec!["?"; row.len()].join(", ");
                sql.execute(&format!("INSERT INTO {name} VALUES ({placeholders})"), params_from_iter(row))?;
            }
        }
        Ok(())
    }
}

pub fn read_row(row: &rusqlite::Row<'_>) -> rusqlite::Result<Vec<Value>> {
    (0..row.as_ref().column_count()).map(|index| row.get::<usize, Value>(index)).collect()
}

/// Runs statements that are expected to succeed, bypassing the simulated network.
pub fn with_connection<T>(work: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> T {
    let result = DATABASE.with(|database| database.peek(work));
    result.expect("the database is open and idle between turns").expect("the statements match the schema")
}

/// Returns the number of entries in the outbox. Must not be called while any node is running.
#[must_use]
pub fn outbox_len() -> i64 {
    with_connection(|sql| sql.query_one("SELECT count(*) FROM outpost_outbox", (), |row| row.get::<_, i64>(0)))
}

/// Returns the index of the last entry in the placement log. Must not be called while any node is running.
#[must_use]
pub fn last_log_index() -> u64 {
    with_connection(|sql| sql.query_one("SELECT position FROM outpost_cluster", (), |row| row.get::<_, i64>(0)))
        .cast_unsigned()
}

/// Returns `true` if the node that owns `store` has noticed every failover and restore that affects it.
pub fn is_in_sync(store: &StoreDatabase) -> bool {
    let Some(expected) = store.expected() else { return false };
    DATABASE.with(|database| {
        database.peek_instance().is_some_and(|instance| instance == expected.store.instance)
            && database.peek_position(&expected.writer) >= Some(expected.position)
    })
}

/// Returns an entity's JSON state and encoded reminders. Must not be called while any node is running.
#[must_use]
pub fn stored_entity(module: &str, key: &Key) -> Option<(Vec<u8>, Vec<u8>)> {
    const READ: &str = "SELECT state, reminders FROM outpost_entities WHERE module = ?1 AND key = ?2";
    peek_row(READ, module, key, |row| Ok((row.get::<_, String>(0)?.into_bytes(), row.get(1)?)))
}

/// Returns the number of row changes that the store has made, or 0 if it has not been opened yet. Must not be called
/// while any node is running.
#[must_use]
pub fn store_changes() -> i64 {
    peek_rows("SELECT total_changes()", (), |row| row.get::<_, i64>(0)).pop().unwrap_or(0)
}

/// Returns each entry of an index along with its entity's key. Must not be called while any node is running.
#[must_use]
pub fn stored_index_entries(module: &str, name: &str) -> BTreeSet<(Vec<u8>, Vec<u8>)> {
    const READ: &str = "SELECT entry, key FROM outpost_index_entries WHERE module = ?1 AND name = ?2";
    let entries = peek_rows(READ, (module, name), |row| Ok((row.get::<_, Vec<u8>>(0)?, row.get::<_, Vec<u8>>(1)?)));
    entries.into_iter().collect()
}

/// Returns `true` if an index can be queried. Must not be called while any node is running.
#[must_use]
pub fn is_index_ready(module: &str, name: &str) -> bool {
    const READ: &str = "SELECT 1 FROM outpost_indexes WHERE module = ?1 AND name = ?2";
    !peek_rows(READ, (module, name), |row| row.get::<_, i64>(0)).is_empty()
}

/// Returns the JSON values in an entity's collection, in order. Must not be called while any node is running.
#[must_use]
pub fn stored_rows(module: &str, key: &Key, name: &str) -> Vec<String> {
    const READ: &str = "SELECT value FROM outpost_collection_rows WHERE name = ?3 \
                        AND id = (SELECT id FROM outpost_collections WHERE module = ?1 AND key = ?2) ORDER BY entry";
    peek_rows(READ, (module, key.as_bytes(), name), |row| row.get::<_, String>(0))
}

/// Executes a query. Returns no rows if the database or its tables have not been created yet.
pub fn peek_rows<T>(
    statement: &str,
    values: impl rusqlite::Params,
    read: impl FnMut(&rusqlite::Row<'_>) -> rusqlite::Result<T>,
) -> Vec<T> {
    let rows = DATABASE.with(|database| {
        database.peek(|sql| -> rusqlite::Result<Vec<T>> {
            let mut select = sql.prepare_cached(statement)?;
            let rows = select.query_map(values, read)?;
            rows.collect()
        })
    });
    rows.and_then(Result::ok).unwrap_or_default()
}

/// The status of an outbox entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryStatus {
    /// The entry is waiting to be delivered.
    Due,
    /// The entry is a dead letter that requires operator action.
    DeadLetter,
}

impl EntryStatus {
    fn of(due_ms: i64) -> Self {
        if due_ms == DEAD_LETTER { Self::DeadLetter } else { Self::Due }
    }
}

/// Returns the status of an entity's oldest outbox entry. Must not be called while any node is running.
#[must_use]
pub fn first_entry(module: &str, key: &Key) -> Option<EntryStatus> {
    const READ: &str = "SELECT due_ms FROM outpost_outbox WHERE module = ?1 AND key = ?2 ORDER BY number LIMIT 1";
    let due: i64 = peek_row(READ, module, key, |row| row.get(0))?;
    Some(EntryStatus::of(due))
}

/// Returns the status of each of a module's outbox entries, by the key of its sender. Must not be called while any node
/// is running.
#[must_use]
pub fn stored_outbox(module: &str) -> BTreeMap<Vec<u8>, Vec<EntryStatus>> {
    const READ: &str = "SELECT key, due_ms FROM outpost_outbox WHERE module = ?1";
    let mut outbox: BTreeMap<Vec<u8>, Vec<EntryStatus>> = BTreeMap::new();
    for (key, due) in peek_rows(READ, (module,), |row| Ok((row.get::<_, Vec<u8>>(0)?, row.get::<_, i64>(1)?))) {
        outbox.entry(key).or_default().push(EntryStatus::of(due));
    }
    outbox
}

/// Returns the number of jobs in each state, without cron jobs. Must not be called while any node is running.
#[must_use]
pub fn stored_jobs() -> BTreeMap<String, usize> {
    const READ: &str = "SELECT state, count(*) FROM outpost_jobs WHERE id NOT LIKE 'cron:%' GROUP BY state";
    peek_rows(READ, (), |row| Ok((row.get::<_, String>(0)?, row.get::<_, u32>(1)? as usize))).into_iter().collect()
}

/// Returns the JSON state of each of a module's entities, by key. Must not be called while any node is running.
#[must_use]
pub fn stored_states(module: &str) -> BTreeMap<Vec<u8>, String> {
    const READ: &str = "SELECT key, state FROM outpost_entities WHERE module = ?1";
    peek_rows(READ, (module,), |row| Ok((row.get::<_, Vec<u8>>(0)?, row.get::<_, String>(1)?))).into_iter().collect()
}

/// Executes a query that selects a single row for an entity.
pub fn peek_row<T>(
    statement: &str,
    module: &str,
    key: &Key,
    read: impl FnOnce(&rusqlite::Row<'_>) -> rusqlite::Result<T>,
) -> Option<T> {
    DATABASE.with(|database| database.peek(|sql| sql.query_one(statement, (module, key.as_bytes()), read).ok()))?
}

pub fn engine() -> Arc<dyn StoreEngine> {
    Arc::new(FaultyEngine(DATABASE.with(Arc::clone)))
}

#[derive(Debug)]
pub struct FaultyEngine(Arc<SqliteEngine>);

pub fn should_inject_fault() -> bool {
    IS_DISTURBED.get() && rand::random_ratio(1, 12)
}

pub fn connection_error() -> StoreError {
    StoreError::Unavailable("simulated connection failure".to_owned())
}

/// Returns `true` if the current machine can use a connection that it opened after the given number of restarts.
pub fn is_connected(restarts: u64) -> bool {
    !IS_DOWN.get() && machine().reaches_store() && RESTARTS.get() == restarts
}

/// Returns `true` if at least one of the batch's changes was applied.
pub fn has_applied_change(batch: &WriteBatch, committed: &CommitResult) -> bool {
    let mut changes = batch.changes.iter().enumerate();
    changes.any(|(index, (token_index, _))| committed.held[*token_index] && !committed.skipped.contains_key(&index))
}

/// Holds a write back, and then either drops the connection or hangs until the node times out.
async fn delay(write: LateWrite) -> StoreError {
    LATE.with_borrow_mut(|late| late.push(write));
    if rand::random_bool(0.5) {
        std::future::pending::<()>().await;
    }
    connection_error()
}

impl FaultyEngine {
    async fn send<T>(&self, request: impl Future<Output = Result<T, StoreError>>) -> Result<T, StoreError> {
        let restarts = RESTARTS.get();
        sleep(machine().disk()).await;
        // This also happens during an outage, so a write can land just before a failover.
        self.deliver_late_writes().await;
        // A partition either rejects a request or drops it silently.
        if !machine().reaches_store() && rand::random_bool(0.5) {
            std::future::pending::<()>().await;
        }
        if !is_connected(restarts) || should_inject_fault() {
            return Err(connection_error());
        }
        let response = request.await;
        if !is_connected(restarts) || should_inject_fault() { Err(connection_error()) } else { response }
    }

    async fn deliver_late_writes(&self) {
        let restarts = RESTARTS.get();
        let arrived: Vec<LateWrite> =
            LATE.with_borrow_mut(|late| late.extract_if(.., |_| rand::random_ratio(1, 4)).collect());
        for write in arrived {
            if RESTARTS.get() != restarts {
                return;
            }
            // The sender has stopped waiting for the result.
            match write {
                LateWrite::Batch(batch) => drop(self.0.commit(batch).await),
                LateWrite::Coordination(script) => drop(self.0.coordinate(script).await),
            }
        }
    }
}

#[async_trait::async_trait]
impl StoreEngine for FaultyEngine {
    fn dialect(&self) -> Dialect {
        self.0.dialect()
    }

    async fn schema_version(&self) -> Result<i64, StoreError> {
        self.send(self.0.schema_version()).await
    }

    async fn migrate(&self, script: String) -> Result<(), StoreError> {
        self.send(self.0.migrate(script)).await
    }

    async fn identity(&self) -> Result<StoreIdentity, StoreError> {
        self.send(self.0.identity()).await
    }

    async fn register(&self, writer: String) -> Result<(StoreIdentity, BatchPosition), StoreError> {
        self.send(self.0.register(writer)).await
    }

    async fn raise(&self, after: Arc<CommitMarker>, statements: String) -> Result<i64, StoreError> {
        self.send(self.0.raise(after, statements)).await
    }

    async fn execute(
        &self,
        after: Arc<CommitMarker>,
        statements: String,
        kind: StatementKind,
    ) -> Result<(), StoreError> {
        self.send(self.0.execute(after, statements, kind)).await
    }

    async fn read(&self, after: Arc<CommitMarker>, reads: Vec<RangeRead>) -> Result<Vec<RangePage>, StoreError> {
        self.send(self.0.read(after, reads)).await
    }

    async fn query(&self, statement: Statement) -> Result<Vec<Columns>, StoreError> {
        self.send(self.0.query(statement)).await
    }

    async fn update(&self, statement: Statement) -> Result<u64, StoreError> {
        self.send(self.0.update(statement)).await
    }

    async fn transact(
        &self,
        after: Arc<CommitMarker>,
        transaction: SqlTransaction,
    ) -> Result<Vec<Vec<Columns>>, StoreError> {
        self.send(self.0.transact(after, transaction)).await
    }

    async fn load(
        &self,
        after: Arc<CommitMarker>,
        lookups: Vec<EntityLookup>,
    ) -> Result<Vec<LookupResult>, StoreError> {
        self.send(self.0.load(after, lookups)).await
    }

    async fn coordinate(&self, script: LogScript) -> Result<Vec<String>, StoreError> {
        if !script.writes.is_empty() && is_connected(RESTARTS.get()) && should_inject_fault() {
            return Err(delay(LateWrite::Coordination(script)).await);
        }
        self.send(self.0.coordinate(script)).await
    }

    async fn commit(&self, batch: Arc<WriteBatch>) -> Result<CommitResult, StoreError> {
        if is_connected(RESTARTS.get()) && should_inject_fault() {
            return Err(delay(LateWrite::Batch(batch)).await);
        }
        let committed = self.send(self.0.commit(Arc::clone(&batch))).await?;
        if has_applied_change(&batch, &committed) {
            LAST_CHANGES.with_borrow_mut(|last_changes| {
                let last_change = last_changes.entry(batch.after.writer.clone()).or_default();
                *last_change = batch.position.max(*last_change);
            });
        }
        Ok(committed)
    }
}

//! Runs the store on SQLite, with a write-ahead log that is synced at each commit.
//!
//! One connection makes all writes of the node, so that they wait for each other in turn. Loads and scans have one each.

use std::{
    fs::{DirBuilder, OpenOptions},
    io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use outpost_proto::{id::Timestamp, shard::AsKey as _};
use rusqlite::{
    Connection, ErrorCode, OptionalExtension as _, Params, Transaction, TransactionBehavior, params, params_from_iter,
    types::{Value as SqlValue, ValueRef},
};
use tokio::sync::Mutex;

use super::{
    batch::{Batch, Change, Committed, Position, Row, StoredResponse},
    dialect::Dialect,
    engine::{Columns, Engine, Found, Loaded, Lookup, StoreError, Value, sql_time},
    entry::{Entry, EntryId, Report},
};
use crate::machine::disk;

/// The pause between two tries for the file's lock. SQLite's own pauses grow, so a busy process would starve the others.
const BUSY_PAUSE: Duration = Duration::from_micros(100);
/// The most tries for the lock. They take about two seconds.
const BUSY_TRIES: i32 = 12_000;

/// A connection that is opened when it is needed, and that one thread uses at a time.
type FileLane = Arc<Mutex<Option<OpenFile>>>;

#[derive(Debug)]
pub(super) struct Sqlite {
    /// `None` is a database in memory.
    file: Option<PathBuf>,
    writes: FileLane,
    loads: FileLane,
    scans: FileLane,
}

#[derive(Debug)]
struct OpenFile {
    connection: Connection,
    /// The inode that the path had when the connection was opened.
    inode: Option<u64>,
    /// The path of the write-ahead log, and its inode at that time.
    log: Option<(PathBuf, u64)>,
}

impl Sqlite {
    pub(super) fn new(file: Option<PathBuf>) -> Self {
        let writes = FileLane::default();
        if file.is_none() {
            // Each connection would have a memory of its own.
            return Self { file, loads: Arc::clone(&writes), scans: Arc::clone(&writes), writes };
        }
        Self { file, writes, loads: FileLane::default(), scans: FileLane::default() }
    }

    /// Lets the simulation look at the tables.
    #[cfg(outpost_simulation)]
    pub(super) fn peek<T>(&self, look: impl FnOnce(&Connection) -> T) -> Option<T> {
        Some(look(&self.writes.try_lock().ok()?.as_ref()?.connection))
    }

    /// Runs work in a transaction, on a thread that may block. The first error ends the transaction.
    async fn transact<T: Send + 'static>(
        &self,
        lane: &FileLane,
        behavior: TransactionBehavior,
        work: impl FnOnce(&Transaction<'_>) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let mut lane = Arc::clone(lane).lock_owned().await;
        let file = self.file.clone();
        let done = disk::blocking(move || transact_blocking(&mut lane, file.as_deref(), behavior, work)).await;
        done.map_err(|error| StoreError::Away(error.to_string()))?
    }
}

/// Runs work in a transaction on a lane's connection, and opens that connection first if it is closed.
fn transact_blocking<T>(
    lane: &mut Option<OpenFile>,
    file: Option<&Path>,
    behavior: TransactionBehavior,
    work: impl FnOnce(&Transaction<'_>) -> rusqlite::Result<T>,
) -> Result<T, StoreError> {
    let open = match &mut *lane {
        Some(open) => open,
        closed => closed.insert(OpenFile::open(file)?),
    };
    let done = open.transact(behavior, work);
    // SQLite goes on with a file that was deleted or replaced, and nobody would ever read its commits.
    if open.inode != file.and_then(inode) {
        *lane = None;
        return Err(StoreError::Away("its file was deleted or replaced".to_owned()));
    }
    done
}

impl OpenFile {
    fn open(file: Option<&Path>) -> Result<Self, StoreError> {
        let Some(file) = file else {
            return Ok(Self { connection: Connection::open_in_memory().map_err(error)?, inode: None, log: None });
        };
        create(file).map_err(|error| StoreError::Away(format!("can't create its file: {error}")))?;
        let inode = inode(file);
        let mut connection = Connection::open(file).map_err(error)?;
        connection.busy_handler(Some(wait_for_lock)).map_err(error)?;
        // This change does not wait for the lock by itself.
        let mut tries = 0;
        while let Err(failed) = connection.execute_batch("PRAGMA journal_mode = WAL") {
            if !is_busy(&failed) || tries == BUSY_TRIES {
                return Err(error(failed));
            }
            std::thread::sleep(BUSY_PAUSE);
            tries += 1;
        }
        let settings = "PRAGMA synchronous = FULL; PRAGMA fullfsync = ON; PRAGMA journal_size_limit = 67108864; \
                        PRAGMA wal_autocheckpoint = 4000";
        connection.execute_batch(settings).map_err(error)?;
        // The first read creates the log. It stays while any connection is open.
        connection.query_one("PRAGMA schema_version", (), |_| Ok(())).map_err(error)?;
        // SQLite has followed the links in the path.
        let log = connection.path().map(|path| PathBuf::from(format!("{path}-wal")));
        let log = log.and_then(|log| self::inode(&log).map(|inode| (log, inode)));
        Ok(Self { connection, inode, log })
    }

    fn transact<T>(
        &mut self,
        behavior: TransactionBehavior,
        work: impl FnOnce(&Transaction<'_>) -> rusqlite::Result<T>,
    ) -> Result<T, StoreError> {
        self.check_log()?;
        let transaction = self.connection.transaction_with_behavior(behavior).map_err(error)?;
        let done = work(&transaction).map_err(error)?;
        transaction.commit().map_err(error)?;
        self.check_log()?;
        Ok(done)
    }

    /// Notices a log that was deleted, whose commits a crash would lose. The connection has the only way to those commits.
    /// So it stays open, and moves them into the file.
    fn check_log(&self) -> Result<(), StoreError> {
        let Some((log, known)) = &self.log else { return Ok(()) };
        let present = inode(log);
        if present == Some(*known) {
            return Ok(());
        }
        // Once there is another log, the index that the connections share is of that one.
        if present.is_none() {
            // If another connection is in the way, the next request tries again.
            let _ = self.connection.execute_batch("PRAGMA wal_checkpoint(TRUNCATE)");
        }
        Err(StoreError::Away(format!(
            "its log {} was deleted or replaced; stop all nodes, then start them again",
            log.display()
        )))
    }
}

/// Creates a file that only the node's user can read, unless it exists.
fn create(file: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(file.parent().unwrap_or(file))?;
    // An existing file must not be opened here: closing it would release the locks that SQLite holds on it.
    match OpenOptions::new().write(true).create_new(true).mode(0o600).open(file) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

fn inode(file: &Path) -> Option<u64> {
    file.metadata().ok().map(|metadata| metadata.ino())
}

fn wait_for_lock(tries: i32) -> bool {
    std::thread::sleep(BUSY_PAUSE);
    tries < BUSY_TRIES
}

fn is_busy(error: &rusqlite::Error) -> bool {
    error.sqlite_error_code() == Some(ErrorCode::DatabaseBusy)
}

fn error(error: rusqlite::Error) -> StoreError {
    // A damaged page fails only the requests that need it.
    const REFUSALS: [ErrorCode; 5] = [
        ErrorCode::Unknown,
        ErrorCode::DiskFull,
        ErrorCode::ConstraintViolation,
        ErrorCode::TooBig,
        ErrorCode::DatabaseCorrupt,
    ];
    match error.sqlite_error_code() {
        Some(ErrorCode::DatabaseBusy) => StoreError::Away(format!(
            "{error}: another process holds SQLite's lock; if that process is frozen, kill it"
        )),
        Some(code) if !REFUSALS.contains(&code) => StoreError::Away(error.to_string()),
        _ => StoreError::Refused(error.to_string()),
    }
}

/// Gives a statement SQLite's names for its parameters. SQLite would number `$2` and `$1` in the order of their places.
fn numbered(statement: &str) -> String {
    statement.replace('$', "?")
}

/// Converts parameters. We implement no `ToSql`, since that trait differs between the versions of rusqlite that we allow.
fn parameters(values: Vec<Value>) -> impl Params {
    params_from_iter(values.into_iter().map(|value| match value {
        Value::Null => SqlValue::Null,
        Value::Number(number) => SqlValue::Integer(number),
        Value::Text(text) => SqlValue::Text(text),
        Value::Bytes(bytes) => SqlValue::Blob(bytes),
    }))
}

fn columns(row: &rusqlite::Row<'_>) -> rusqlite::Result<Columns> {
    let count = row.as_ref().column_count();
    let mut values = Vec::with_capacity(count);
    for index in 0..count {
        values.push(match row.get_ref(index)? {
            ValueRef::Integer(number) => Value::Number(number),
            ValueRef::Text(bytes) | ValueRef::Blob(bytes) => bytes.into(),
            ValueRef::Null | ValueRef::Real(_) => Value::Null,
        });
    }
    Ok(Columns::new(values))
}

#[async_trait::async_trait]
impl Engine for Sqlite {
    fn dialect(&self) -> Dialect {
        Dialect::Sqlite
    }

    async fn script(&self, statements: String) -> Result<(), StoreError> {
        self.transact(&self.writes, TransactionBehavior::Immediate, move |sql| sql.execute_batch(&statements)).await
    }

    async fn query(&self, statement: &'static str, values: Vec<Value>) -> Result<Vec<Columns>, StoreError> {
        self.transact(&self.scans, TransactionBehavior::Deferred, move |sql| query(sql, statement, values)).await
    }

    async fn update(&self, statement: &'static str, values: Vec<Value>) -> Result<u64, StoreError> {
        self.transact(&self.writes, TransactionBehavior::Immediate, move |sql| update(sql, statement, values)).await
    }

    async fn commit(&self, batch: Arc<Batch>) -> Result<Option<Committed>, StoreError> {
        self.transact(&self.writes, TransactionBehavior::Immediate, move |sql| commit(sql, &batch)).await
    }

    async fn load(&self, writer: String, lookups: Vec<Lookup>) -> Result<Loaded, StoreError> {
        self.transact(&self.loads, TransactionBehavior::Deferred, move |sql| load(sql, &writer, &lookups)).await
    }
}

fn query(sql: &Connection, statement: &str, values: Vec<Value>) -> rusqlite::Result<Vec<Columns>> {
    sql.prepare_cached(&numbered(statement))?.query_map(parameters(values), columns)?.collect()
}

fn update(sql: &Connection, statement: &str, values: Vec<Value>) -> rusqlite::Result<u64> {
    let changed = sql.prepare_cached(&numbered(statement))?.execute(parameters(values))?;
    Ok(changed as u64)
}

fn load(sql: &Connection, writer: &str, lookups: &[Lookup]) -> rusqlite::Result<Loaded> {
    let mut own = sql.prepare_cached("SELECT generation, batch FROM outpost_writers WHERE writer = ?1")?;
    let position = own.query_one([writer], |row| Ok(Position { generation: row.get(0)?, batch: row.get(1)? }));
    let found = lookups.iter().map(|lookup| look_up(sql, lookup)).collect::<Result<_, _>>()?;
    Ok(Loaded { position: position.optional()?.unwrap_or_default(), found })
}

fn commit(sql: &Connection, batch: &Batch) -> rusqlite::Result<Option<Committed>> {
    const COUNT: &str = "UPDATE outpost_writers SET generation = ?4, batch = ?5 \
                         WHERE writer = ?1 AND (generation, batch) >= (?2, ?3) AND (generation, batch) < (?4, ?5)";
    const FENCE: &str = "SELECT 1 FROM outpost_fence WHERE shard = ?1 AND owner || ' ' || epoch || ' ' || holder = ?2";
    let Batch { writer, least, position, now, fencing_tokens, changes, reports } = batch;
    let positions = params![writer, least.generation, least.batch, position.generation, position.batch];
    if sql.prepare_cached(COUNT)?.execute(positions)? == 0 {
        return Ok(None);
    }
    let mut fence = sql.prepare_cached(FENCE)?;
    let held =
        fencing_tokens.iter().map(|fencing_token| fence.exists([fencing_token.shard.as_str(), &fencing_token.token]));
    let held: Vec<bool> = held.collect::<Result<_, _>>()?;
    let mut repeats = Vec::new();
    for (index, (place, change)) in changes.iter().enumerate().filter(|(_, (place, _))| held[*place]) {
        match &change.taken {
            Some(id) if !delete_entry(sql, id)? => repeats.push(index),
            _ => write(sql, fencing_tokens[*place].shard.module(), change, *now)?,
        }
    }
    for report in reports.iter().filter(|(place, _)| held[*place]).flat_map(|(_, reports)| &**reports) {
        apply_report(sql, report)?;
    }
    Ok(Some(Committed { held, repeats }))
}

/// Returns whether the entry was there.
fn delete_entry(sql: &Connection, id: &EntryId) -> rusqlite::Result<bool> {
    const DELETE: &str = "DELETE FROM outpost_outbox \
                          WHERE module = ?1 AND hash = ?2 AND receiver = ?3 AND stream = ?4 AND number = ?5 AND nonce = ?6";
    let values = params![id.module, id.hash(), id.receiver, id.stream, id.number, id.nonce];
    Ok(sql.prepare_cached(DELETE)?.execute(values)? > 0)
}

fn apply_report(sql: &Connection, report: &Report) -> rusqlite::Result<()> {
    const UPDATE: &str = "UPDATE outpost_outbox SET attempts = ?7, due_ms = ?8 \
                          WHERE module = ?1 AND hash = ?2 AND receiver = ?3 AND stream = ?4 AND number = ?5 AND nonce = ?6";
    let id = &report.id;
    let Some(attempts) = report.attempts_column() else { return delete_entry(sql, id).map(drop) };
    let values =
        params![id.module, id.hash(), id.receiver, id.stream, id.number, id.nonce, attempts, report.due_column()];
    sql.prepare_cached(UPDATE)?.execute(values).map(drop)
}

fn write(sql: &Connection, module: &str, change: &Change, now: Timestamp) -> rusqlite::Result<()> {
    const WRITE: &str = "INSERT INTO outpost_entities VALUES (?1, ?2, ?3, ?4, CAST(?5 AS TEXT), ?6, ?7, ?8, ?9) \
                         ON CONFLICT DO UPDATE SET version = ?4, state = excluded.state, changed_ms = ?6, reminders = ?7, \
                         reminder_count = ?8, due_ms = ?9";
    const DELETE: &str = "DELETE FROM outpost_entities WHERE module = ?1 AND hash = ?2 AND key = ?3";
    const RESPONSE: &str = "INSERT INTO outpost_answers VALUES (?1, ?2, ?3, ?4, ?5) ON CONFLICT DO NOTHING";
    const SEND: &str = "INSERT INTO outpost_outbox VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, x'', 0, ?10, ?11) ON CONFLICT DO NOTHING";
    let Change { key, row, reminder_count, due, response: stored, sent, .. } = change;
    let now = sql_time(now);
    let hash = key.key_hash();
    let key = key.as_bytes();
    match row {
        Some(Row { version, state, reminders }) => {
            let values = params![module, hash, key, version, state, now, reminders, reminder_count, due.map(sql_time)];
            sql.prepare_cached(WRITE)?.execute(values)?
        }
        None => sql.prepare_cached(DELETE)?.execute(params![module, hash, key])?,
    };
    if let Some(StoredResponse { call, response }) = stored {
        sql.prepare_cached(RESPONSE)?.execute(params![module, key, call, now, response])?;
    }
    for Entry { id, sent_at, request, trace, .. } in sent.iter().map(Arc::as_ref) {
        let values = params![
            module,
            hash,
            id.receiver,
            id.stream,
            id.number,
            id.nonce,
            sql_time(*sent_at),
            &request[..],
            trace,
            id.method,
            key
        ];
        sql.prepare_cached(SEND)?.execute(values)?;
    }
    Ok(())
}

fn look_up(sql: &Connection, Lookup { fencing_token, key, call }: &Lookup) -> rusqlite::Result<Found> {
    const ENTITY: &str =
        "SELECT version, state, reminders FROM outpost_entities WHERE module = ?1 AND hash = ?2 AND key = ?3";
    const RESPONSE: &str = "SELECT response FROM outpost_answers WHERE module = ?1 AND key = ?2 AND call = ?3";
    let module = fencing_token.shard.module();
    let Some(call) = *call else {
        let row = sql.prepare_cached(ENTITY)?.query_one(params![module, key.key_hash(), key.as_bytes()], columns);
        let row =
            row.optional()?.map(|mut row| Row { version: row.number(), state: row.bytes(), reminders: row.bytes() });
        return Ok(Found { row, response: None });
    };
    let response = sql.prepare_cached(RESPONSE)?.query_one(params![module, key.as_bytes(), call], |row| row.get(0));
    Ok(Found { row: None, response: response.optional()?.map(|response| StoredResponse { call, response }) })
}

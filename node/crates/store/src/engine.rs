//! The [`StoreEngine`] trait, which is the minimal interface that the store requires from a database.

use std::{fmt, sync::Arc, time::Duration};

use outpost_core::config::SchemaName;
use outpost_proto::{id::Timestamp, shard::Key};

use crate::{
    batch::{BatchPosition, CallDigest, CommitMarker, CommitResult, FencingToken, Row, StoredResponse, WriteBatch},
    condition::StoreIdentity,
    dialect::Dialect,
    placement_log::LogScript,
    range_read::{RangePage, RangeRead},
};

/// Error returned by a store request. The messages are intended for operators rather than clients.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The request had no effect, and retrying it would fail in the same way.
    #[error("{0}")]
    Rejected(String),
    /// The request had no effect because another session holds a lock on one of its rows. It can be retried.
    #[error("{0}")]
    Locked(String),
    /// The outcome is unknown: the request may have been applied, or may still be applied later. It can be retried.
    #[error("{0}")]
    Unavailable(String),
    /// The request had no effect because it reached a database that doesn't have this node's last commit, or one that
    /// has taken the place of the database that does. It can be retried.
    #[error(
        "this node's last commit is not visible, because the database was restored, has failed over, or sends reads \
         to a standby"
    )]
    Stale,
    /// The shard's fence belongs to a different owner.
    #[error("write rejected because the shard has been fenced by another owner")]
    Fenced,
}

impl StoreError {
    /// Converts the error into one that a queue attributes to the store, rather than to the requests that it sent.
    pub(crate) fn into_outage(self) -> Self {
        Self::Unavailable(self.to_string())
    }

    pub fn timed_out(limit: Duration) -> Self {
        Self::Unavailable(format!("store request timed out after {limit:?} (`store.timeout`)"))
    }
}

/// A statement parameter or result column. In results, text is returned as `Bytes`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreValue {
    Null,
    Number(i64),
    Text(String),
    Bytes(Vec<u8>),
    /// A parameter with one value of the same type for each row of a batch.
    ///
    /// Arrays must not be empty, and must precede the other parameters.
    Array(Vec<StoreValue>),
}

impl StoreValue {
    /// Returns one column of a batch.
    pub fn array<R, V: Into<Self>>(rows: impl IntoIterator<Item = R>, value: impl Fn(R) -> V) -> Self {
        Self::Array(rows.into_iter().map(|row| value(row).into()).collect())
    }
}

impl From<i64> for StoreValue {
    fn from(number: i64) -> Self {
        Self::Number(number)
    }
}

impl From<Timestamp> for StoreValue {
    fn from(time: Timestamp) -> Self {
        Self::Number(sql_time(time))
    }
}

impl From<&str> for StoreValue {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<&[u8]> for StoreValue {
    fn from(bytes: &[u8]) -> Self {
        Self::Bytes(bytes.to_vec())
    }
}

/// Converts a timestamp to its stored form: signed milliseconds since the Unix epoch.
pub fn sql_time(time: Timestamp) -> i64 {
    i64::try_from(time.0).unwrap_or(i64::MAX)
}

/// A result row whose columns are consumed from left to right.
///
/// Reading a column fails if it is missing, is `NULL` or has another type. A statement must use `coalesce` for a value
/// that can be absent.
#[derive(Debug)]
pub struct Columns {
    values: std::vec::IntoIter<StoreValue>,
    /// Number of columns that have been read.
    position: usize,
}

impl Columns {
    pub fn new(values: Vec<StoreValue>) -> Self {
        Self { values: values.into_iter(), position: 0 }
    }

    pub fn number(&mut self) -> Result<i64, StoreError> {
        match self.next() {
            Some(StoreValue::Number(number)) => Ok(number),
            other => Err(self.mismatch("an integer", other)),
        }
    }

    pub fn time(&mut self) -> Result<Timestamp, StoreError> {
        Ok(Timestamp(self.number()?.cast_unsigned()))
    }

    pub fn bytes(&mut self) -> Result<Vec<u8>, StoreError> {
        match self.next() {
            Some(StoreValue::Bytes(bytes)) => Ok(bytes),
            other => Err(self.mismatch("text or bytes", other)),
        }
    }

    pub fn text(&mut self) -> Result<String, StoreError> {
        Ok(String::from_utf8_lossy(&self.bytes()?).into_owned())
    }

    fn next(&mut self) -> Option<StoreValue> {
        self.position += 1;
        self.values.next()
    }

    #[cold]
    fn mismatch(&self, expected: &str, found: Option<StoreValue>) -> StoreError {
        let found = match found {
            None => "is missing",
            Some(StoreValue::Null) => "is NULL or has an unsupported type",
            Some(StoreValue::Number(_)) => "is an integer",
            Some(StoreValue::Text(_) | StoreValue::Bytes(_) | StoreValue::Array(_)) => "is text or bytes",
        };
        StoreError::Rejected(format!(
            "column {} of a row in the store {found}, but should be {expected}; undo any manual changes to Outpost's tables",
            self.position
        ))
    }
}

/// A request to load an entity or, if `call` is set, the cached response to that call.
#[derive(Debug, Clone)]
pub struct EntityLookup {
    pub fencing_token: Arc<FencingToken>,
    pub key: Key,
    pub call: Option<CallDigest>,
}

/// The result of an [`EntityLookup`].
#[derive(Debug, Default)]
pub struct LookupResult {
    pub row: Option<Row>,
    pub response: Option<StoredResponse>,
}

/// A statement and its parameters, which it refers to as `$1`, `$2` and so on.
#[derive(Debug)]
pub struct Statement {
    pub sql: &'static str,
    pub values: Vec<StoreValue>,
    /// The node's last commit, or `None` if it hasn't verified the store.
    pub after: Option<Arc<CommitMarker>>,
    pub kind: StatementKind,
}

/// Statements that run in one transaction, each of which sees what others have committed before it starts.
///
/// They are written for PostgreSQL, and [adapted](crate::dialect::to_sqlite) for SQLite.
#[derive(Debug, Clone, Default)]
pub struct SqlTransaction {
    pub statements: Vec<(&'static str, Vec<StoreValue>)>,
    pub writes: bool,
}

impl SqlTransaction {
    #[must_use]
    pub fn read(mut self, sql: &'static str, values: Vec<StoreValue>) -> Self {
        self.statements.push((sql, values));
        self
    }

    #[must_use]
    pub fn write(self, sql: &'static str, values: Vec<StoreValue>) -> Self {
        Self { writes: true, ..self.read(sql, values) }
    }
}

/// The purpose of a statement, which determines the connection that it uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatementKind {
    /// The statement may have to wait behind scans.
    Background,
    /// Shard activations depend on the statement.
    Activation,
}

/// A connection of its own, on which a transaction can span several requests.
///
/// Names are not qualified. Dropping the session rolls back its transaction.
#[async_trait::async_trait]
pub trait StoreSession: Send {
    /// Executes statements that have no parameters.
    async fn execute(&mut self, script: &str) -> Result<(), StoreError>;

    /// Executes one statement and returns its rows. SQLite runs it once for each element of its arrays.
    ///
    /// SQLite also provides `outpost_instance()` and `outpost_timeline()`.
    async fn query(&mut self, sql: &str, values: Vec<StoreValue>) -> Result<Vec<Columns>, StoreError>;

    /// Replaces `store.timeout` as the time for which each request waits for a database server.
    fn set_timeout(&mut self, _limit: Duration) {}
}

/// A database backend for the store.
///
/// Each method runs as a single transaction and never holds a lock across a network round trip. Dropping a future does
/// not cancel a request that has already been sent.
///
/// A request that includes a [`CommitMarker`] fails with [`StoreError::Stale`] unless it runs in the marker's instance
/// of the store and sees the marker's batch.
#[async_trait::async_trait]
pub trait StoreEngine: fmt::Debug + Send + Sync {
    fn dialect(&self) -> Dialect;

    /// Returns the schema with which the engine qualifies all statements, or `None` if the database has no schemas.
    fn schema(&self) -> Option<&SchemaName> {
        None
    }

    /// Returns `true` if the engine enforces `store.timeout` itself, separately for each step of a request.
    fn has_own_timeouts(&self) -> bool {
        false
    }

    /// Returns `true` if the engine is reading from a server that refuses writes, because it has never found another.
    fn is_read_only(&self) -> bool {
        false
    }

    /// Asks the engine to check, in the background, whether another server has taken over from its current one.
    fn search_for_primary(&self) {}

    /// Tells the engine how many nodes use its database, so that they can share the work of watching for a failover.
    fn set_cluster_size(&self, _nodes: u32) {}

    /// Checkpoints as much of SQLite's write-ahead log as is possible without waiting for other connections.
    ///
    /// Returns the size of the log in bytes if part of it remains, or 0 otherwise.
    async fn checkpoint_log(&self) -> Result<u64, StoreError> {
        Ok(0)
    }

    /// Opens a session, or returns `None` if no other connection can reach the database.
    async fn session(&self) -> Result<Option<Box<dyn StoreSession>>, StoreError> {
        Ok(None)
    }

    /// Returns the number of migrations that have been applied, which is 0 for an empty database.
    async fn schema_version(&self) -> Result<i64, StoreError>;

    /// Executes a migration script, whose names must already be qualified.
    async fn migrate(&self, script: String) -> Result<(), StoreError>;

    /// Returns the identity of the store, without writing to it.
    async fn identity(&self) -> Result<StoreIdentity, StoreError>;

    /// Returns the identity of the store and the position of the writer's last batch, adding the writer if it is new.
    ///
    /// This only succeeds on a database that is able to commit.
    async fn register(&self, writer: String) -> Result<(StoreIdentity, BatchPosition), StoreError>;

    /// Executes statements that raise fences, and returns the index of a new block of outbox sequence numbers.
    async fn raise(&self, after: Arc<CommitMarker>, statements: String) -> Result<i64, StoreError>;

    /// Executes write statements on the connection for `kind`.
    async fn execute(
        &self,
        after: Arc<CommitMarker>,
        statements: String,
        kind: StatementKind,
    ) -> Result<(), StoreError>;

    /// Executes a read-only statement and returns its rows.
    async fn query(&self, statement: Statement) -> Result<Vec<Columns>, StoreError>;

    /// Executes a write statement and returns the number of affected rows.
    async fn update(&self, statement: Statement) -> Result<u64, StoreError>;

    /// Runs a transaction and returns the rows of each statement.
    async fn transact(
        &self,
        after: Arc<CommitMarker>,
        transaction: SqlTransaction,
    ) -> Result<Vec<Vec<Columns>>, StoreError>;

    /// Runs a script on the coordination tables and returns its rows. Leases depend on it, so it waits for no other request.
    async fn coordinate(&self, script: LogScript) -> Result<Vec<String>, StoreError>;

    /// Commits a batch. Fails with [`StoreError::Stale`] if a later batch has been committed already.
    async fn commit(&self, batch: Arc<WriteBatch>) -> Result<CommitResult, StoreError>;

    /// Performs a group of lookups in the same snapshot.
    async fn load(&self, after: Arc<CommitMarker>, lookups: Vec<EntityLookup>)
    -> Result<Vec<LookupResult>, StoreError>;

    /// Performs a group of range reads. Each read may use its own snapshot.
    async fn read(&self, after: Arc<CommitMarker>, reads: Vec<RangeRead>) -> Result<Vec<RangePage>, StoreError>;
}

/// Statement that allocates a block of outbox sequence numbers.
pub const ALLOCATE_BLOCK: &str = "UPDATE outpost_activations SET last_block = last_block + 1 RETURNING last_block";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_or_mistyped_column_is_an_error() {
        let mut row = Columns::new(vec![7.into(), b"7"[..].into(), StoreValue::Null, 7.into(), StoreValue::Null]);
        assert_eq!(row.number(), Ok(7));
        let errors = [row.number().err(), row.time().err(), row.bytes().err(), row.text().err(), row.number().err()];
        let expected = ["is text or bytes", "is NULL", "is an integer", "is NULL", "is missing"];
        for (number, (error, found)) in (2..).zip(errors.into_iter().zip(expected)) {
            let text = error.unwrap().to_string();
            assert!(text.starts_with(&format!("column {number} of a row in the store {found}")), "{text}");
        }
    }
}

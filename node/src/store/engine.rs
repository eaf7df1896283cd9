//! The [`StoreEngine`] trait, which is the minimal interface that the store requires from a database.

use std::{fmt, sync::Arc, time::Duration};

use outpost_proto::{id::Timestamp, shard::Key};

use super::{
    batch::{BatchPosition, CallDigest, CommitResult, FencingToken, Row, StoredResponse, WriteBatch},
    dialect::Dialect,
};

/// Error returned by a store request. The messages are intended for operators rather than clients.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StoreError {
    /// The request had no effect, and retrying it would fail in the same way.
    #[error("{0}")]
    Rejected(String),
    /// The request had no effect because another session holds a lock on one of its rows. It can be retried.
    #[error("{0}")]
    Locked(String),
    /// The outcome is unknown: the request may have been applied, or may still be applied later. It can be retried.
    #[error("{0}")]
    Unavailable(String),
    /// The shard's fence belongs to a different owner.
    #[error("write rejected because the shard has been fenced by another owner")]
    Fenced,
}

impl StoreError {
    pub(super) fn timed_out(limit: Duration) -> Self {
        Self::Unavailable(format!("store request timed out after {limit:?} (`store.timeout`)"))
    }
}

/// A statement parameter or result column. In results, text is returned as `Bytes`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StoreValue {
    Null,
    Number(i64),
    Text(String),
    Bytes(Vec<u8>),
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
pub(super) fn sql_time(time: Timestamp) -> i64 {
    i64::try_from(time.0).unwrap_or(i64::MAX)
}

/// A result row whose columns are consumed from left to right. Column types are fixed by the schema.
#[derive(Debug)]
pub(crate) struct Columns(std::vec::IntoIter<StoreValue>);

impl Columns {
    pub(crate) fn new(values: Vec<StoreValue>) -> Self {
        Self(values.into_iter())
    }

    /// Returns the next column as an integer, or 0 if it is `NULL`.
    pub(crate) fn number(&mut self) -> i64 {
        if let Some(StoreValue::Number(number)) = self.0.next() { number } else { 0 }
    }

    pub(crate) fn time(&mut self) -> Timestamp {
        Timestamp(self.number().cast_unsigned())
    }

    pub(crate) fn bytes(&mut self) -> Vec<u8> {
        if let Some(StoreValue::Bytes(bytes)) = self.0.next() { bytes } else { Vec::new() }
    }

    pub(crate) fn text(&mut self) -> String {
        String::from_utf8_lossy(&self.bytes()).into_owned()
    }
}

/// A request to load an entity or, if `call` is set, the cached response to that call.
#[derive(Debug, Clone)]
pub(crate) struct EntityLookup {
    pub(crate) fencing_token: Arc<FencingToken>,
    pub(crate) key: Key,
    pub(crate) call: Option<CallDigest>,
}

/// The result of an [`EntityLookup`].
#[derive(Debug, Default)]
pub(crate) struct LookupResult {
    pub(crate) row: Option<Row>,
    pub(crate) response: Option<StoredResponse>,
}

/// The results of a group of lookups, all read from the same snapshot.
#[derive(Debug)]
pub(crate) struct LoadResult {
    /// Position of the node's last batch as of that snapshot.
    pub(crate) position: BatchPosition,
    pub(crate) found: Vec<LookupResult>,
}

/// A database backend for the store.
///
/// Each method runs as a single transaction and never holds a lock across a network round trip. Statements refer to
/// their parameters as `$1`, `$2` and so on. Dropping a future does not cancel a request that has already been sent.
#[async_trait::async_trait]
pub(crate) trait StoreEngine: fmt::Debug + Send + Sync {
    fn dialect(&self) -> Dialect;

    /// Returns `true` if the engine enforces `store.timeout` itself, separately for each step of a request.
    fn has_own_timeouts(&self) -> bool {
        false
    }

    /// Executes one or more statements without parameters.
    async fn script(&self, statements: String) -> Result<(), StoreError>;

    /// Executes a read-only statement and returns its rows.
    async fn query(&self, statement: &'static str, values: Vec<StoreValue>) -> Result<Vec<Columns>, StoreError>;

    /// Executes a write statement and returns the number of affected rows.
    async fn update(&self, statement: &'static str, values: Vec<StoreValue>) -> Result<u64, StoreError>;

    /// Commits a batch. Returns `None` if the batch was rejected as out of order.
    async fn commit(&self, batch: Arc<WriteBatch>) -> Result<Option<CommitResult>, StoreError>;

    /// Performs a group of lookups. `lookups` must not be empty.
    async fn load(&self, writer: String, lookups: Vec<EntityLookup>) -> Result<LoadResult, StoreError>;
}

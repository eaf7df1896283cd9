//! Defines [`Engine`]: the little that the store needs of a database.

use std::{fmt, sync::Arc, time::Duration};

use outpost_proto::{id::Timestamp, shard::Key};

use super::{
    batch::{Batch, CallDigest, Committed, FencingToken, Position, Row, StoredResponse},
    dialect::Dialect,
};

/// The reason why a request to the store has failed. The texts are for operators.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StoreError {
    /// The request has changed nothing, and would fail again.
    #[error("{0}")]
    Refused(String),
    /// The request has changed nothing, since another session has locked one of its rows. A later attempt may work.
    #[error("{0}")]
    Locked(String),
    /// The request may have had its effect, or may still have it. Another attempt may work.
    #[error("{0}")]
    Away(String),
    /// The shard's fence does not name this owner.
    #[error("another owner has raised the fence")]
    Fenced,
}

impl StoreError {
    pub(super) fn timed_out(limit: Duration) -> Self {
        Self::Away(format!("no answer within {limit:?} (`store.timeout`)"))
    }
}

/// A parameter of a statement, or a column of its result. A result has texts as bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Value {
    Null,
    Number(i64),
    Text(String),
    Bytes(Vec<u8>),
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::Number(number)
    }
}

impl From<Timestamp> for Value {
    fn from(time: Timestamp) -> Self {
        Self::Number(sql_time(time))
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Self {
        Self::Bytes(bytes.to_vec())
    }
}

/// Returns a time as the tables store it: in signed milliseconds since 1970.
pub(super) fn sql_time(time: Timestamp) -> i64 {
    i64::try_from(time.0).unwrap_or(i64::MAX)
}

/// A row of a result, read from left to right. The schema fixes the type of each column.
#[derive(Debug)]
pub(crate) struct Columns(std::vec::IntoIter<Value>);

impl Columns {
    pub(crate) fn new(values: Vec<Value>) -> Self {
        Self(values.into_iter())
    }

    /// Returns the next column as a number. NULL counts as 0.
    pub(crate) fn number(&mut self) -> i64 {
        if let Some(Value::Number(number)) = self.0.next() { number } else { 0 }
    }

    pub(crate) fn time(&mut self) -> Timestamp {
        Timestamp(self.number().cast_unsigned())
    }

    pub(crate) fn bytes(&mut self) -> Vec<u8> {
        if let Some(Value::Bytes(bytes)) = self.0.next() { bytes } else { Vec::new() }
    }

    pub(crate) fn text(&mut self) -> String {
        String::from_utf8_lossy(&self.bytes()).into_owned()
    }
}

/// A question for an entity, or for the answer of one of its calls.
#[derive(Debug, Clone)]
pub(crate) struct Lookup {
    pub(crate) fencing_token: Arc<FencingToken>,
    pub(crate) key: Key,
    pub(crate) call: Option<CallDigest>,
}

/// The result of a [`Lookup`].
#[derive(Debug, Default)]
pub(crate) struct Found {
    pub(crate) row: Option<Row>,
    pub(crate) response: Option<StoredResponse>,
}

/// The results of some lookups, all of one moment.
#[derive(Debug)]
pub(crate) struct Loaded {
    /// The position of the node's last batch at that moment.
    pub(crate) position: Position,
    pub(crate) found: Vec<Found>,
}

/// A database. Each method is one transaction, and holds no lock across a round trip.
///
/// Statements name their parameters `$1`, `$2` and so on. Dropping a future does not take its request back.
#[async_trait::async_trait]
pub(crate) trait Engine: fmt::Debug + Send + Sync {
    fn dialect(&self) -> Dialect;

    /// Returns whether the engine applies `store.timeout` itself, to each step of a request.
    fn has_own_timeouts(&self) -> bool {
        false
    }

    /// Runs statements without parameters.
    async fn script(&self, statements: String) -> Result<(), StoreError>;

    /// Runs a statement that only reads.
    async fn query(&self, statement: &'static str, values: Vec<Value>) -> Result<Vec<Columns>, StoreError>;

    /// Runs a statement that writes, and returns the number of changed rows.
    async fn update(&self, statement: &'static str, values: Vec<Value>) -> Result<u64, StoreError>;

    /// Commits a batch. Returns `None` if the batch is out of its order.
    async fn commit(&self, batch: Arc<Batch>) -> Result<Option<Committed>, StoreError>;

    /// Answers at least one lookup.
    async fn load(&self, writer: String, lookups: Vec<Lookup>) -> Result<Loaded, StoreError>;
}

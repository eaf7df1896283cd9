//! SQL dialects and the definition of the fence table.

/// Creates the fence table, which has one row for every module or shard that has ever been active.
macro_rules! create_table {
    () => {
        "CREATE TABLE IF NOT EXISTS outpost_fence (shard TEXT PRIMARY KEY, module TEXT NOT NULL, owner TEXT NOT NULL, \
         epoch BIGINT NOT NULL, holder TEXT NOT NULL)"
    };
}

/// Acquires Outpost's advisory lock. The lock key is the ASCII encoding of `outpost`.
macro_rules! lock {
    () => {
        "SELECT pg_advisory_xact_lock(31372865377891188)"
    };
}

pub(super) const CREATE_FENCE_TABLE: &str = create_table!();

/// Statement that serializes fence updates on PostgreSQL.
pub(crate) const POSTGRES_LOCK: &str = lock!();

/// The SQL dialects supported by [`Fence`](crate::fence::Fence).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Dialect {
    /// SQLite. Write transactions, including those that raise the fence, must start with `BEGIN IMMEDIATE`.
    Sqlite,
    /// PostgreSQL.
    Postgres,
}

impl Dialect {
    /// Returns SQL that creates the fence table if it does not exist.
    ///
    /// Execute the statements as a single batch, outside of any transaction. It is safe for multiple nodes to do so
    /// concurrently.
    #[must_use]
    pub fn table(self) -> &'static str {
        match self {
            Self::Sqlite => CREATE_FENCE_TABLE,
            // Without the lock, concurrent `CREATE TABLE IF NOT EXISTS` statements can fail.
            Self::Postgres => concat!(lock!(), "; ", create_table!()),
        }
    }
}

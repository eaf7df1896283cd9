//! Defines [`Dialect`], and the table of the fences.

/// The table has a row for each module and shard that has ever served.
macro_rules! create_table {
    () => {
        "CREATE TABLE IF NOT EXISTS outpost_fence (shard TEXT PRIMARY KEY, module TEXT NOT NULL, owner TEXT NOT NULL, \
         epoch BIGINT NOT NULL, holder TEXT NOT NULL)"
    };
}

/// The number is `outpost` in ASCII.
macro_rules! lock {
    () => {
        "SELECT pg_advisory_xact_lock(31372865377891188)"
    };
}

/// Lets PostgreSQL run one raise, or one change of the schema, at a time.
pub(crate) const POSTGRES_LOCK: &str = lock!();

/// The databases that a [`Fence`](crate::fence::Fence) has statements for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Dialect {
    /// SQLite. Begin each transaction that writes, and each raise, with `BEGIN IMMEDIATE`.
    Sqlite,
    /// PostgreSQL.
    Postgres,
}

impl Dialect {
    /// Returns the statements that create the fence's table, unless it exists. Several nodes may run them at once.
    ///
    /// Send them as one batch, outside of a transaction.
    #[must_use]
    pub fn table(self) -> &'static str {
        match self {
            Self::Sqlite => create_table!(),
            // Without the lock, one of two sessions fails.
            Self::Postgres => concat!(lock!(), "; ", create_table!()),
        }
    }
}

//! Accesses the database. Each write first checks that the module still owns it.

use std::{
    path::Path,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use outpost::fence::{Dialect, Fence, FenceError};
use rusqlite::{Connection, OptionalExtension as _, Transaction, TransactionBehavior};

/// The schema. An entry stores the balance after it, so a repeated request gets the answer of the first one.
const ENTRIES: &str = "CREATE TABLE IF NOT EXISTS entries (
    number INTEGER PRIMARY KEY,
    id TEXT NOT NULL UNIQUE,
    account TEXT NOT NULL,
    amount BIGINT NOT NULL,
    balance BIGINT NOT NULL
)";
const BY_ACCOUNT: &str = "CREATE INDEX IF NOT EXISTS entries_by_account ON entries (account, number)";

/// The time that a transaction waits for others.
const PATIENCE: Duration = Duration::from_secs(5);

/// An entry to book.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) id: String,
    pub(crate) account: String,
    pub(crate) amount: i64,
}

/// The reason why nothing was booked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error(transparent)]
    Fenced(#[from] FenceError),
    #[error("the id was used for another account or amount")]
    Taken,
    #[error("the account can't hold so much")]
    TooMuch,
    #[error("the database failed: {0}")]
    Database(#[from] rusqlite::Error),
}

/// The database connection of one module instance.
#[derive(Debug)]
pub(crate) struct Store {
    connection: Mutex<Connection>,
}

impl Store {
    pub(crate) fn open(path: &Path) -> Result<Self, StoreError> {
        let connection = Connection::open(path)?;
        connection.busy_timeout(PATIENCE)?;
        for statement in [Dialect::Sqlite.table(), ENTRIES, BY_ACCOUNT] {
            connection.execute(statement, ())?;
        }
        Ok(Self { connection: Mutex::new(connection) })
    }

    /// Takes the database over from owners with lower epochs. Their entries stay, but they can write no more.
    pub(crate) fn raise(&self, fence: &Fence) -> Result<(), StoreError> {
        let mut connection = self.lock();
        let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
        transaction.execute_batch(&fence.raise(Dialect::Sqlite))?;
        check(&transaction, fence)?;
        Ok(transaction.commit()?)
    }

    /// Books an entry unless it is already booked. Returns the balance after it.
    pub(crate) fn post(&self, fence: &Fence, entry: &Entry) -> Result<i64, StoreError> {
        let mut connection = self.lock();
        let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
        check(&transaction, fence)?;
        let balance = book(&transaction, entry)?;
        transaction.commit()?;
        Ok(balance)
    }

    pub(crate) fn balance(&self, account: &str) -> Result<i64, StoreError> {
        Ok(balance(&self.lock(), account)?)
    }

    pub(crate) fn ids(&self, account: &str) -> Result<Vec<String>, StoreError> {
        let connection = self.lock();
        let mut ids = connection.prepare_cached("SELECT id FROM entries WHERE account = ?1 ORDER BY number")?;
        Ok(ids.query_map([account], |row| row.get(0))?.collect::<Result<_, _>>()?)
    }

    fn lock(&self) -> MutexGuard<'_, Connection> {
        // A transaction that a panic left open was rolled back when it was dropped.
        self.connection.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Checks, within a transaction, that the owner of a fence may write.
fn check(transaction: &Transaction<'_>, fence: &Fence) -> Result<(), StoreError> {
    let stored: Option<String> =
        transaction.query_row(&fence.read(Dialect::Sqlite), (), |row| row.get(0)).optional()?;
    Ok(fence.check(stored.as_deref())?)
}

fn book(transaction: &Transaction<'_>, entry: &Entry) -> Result<i64, StoreError> {
    let Entry { id, account, amount } = entry;
    let known = transaction
        .prepare_cached("SELECT account, amount, balance FROM entries WHERE id = ?1")?
        .query_row([id], |row| Ok((row.get::<_, String>(0)?, row.get::<_, i64>(1)?, row.get::<_, i64>(2)?)))
        .optional()?;
    if let Some((of, booked, balance)) = known {
        return if (of, booked) == (account.clone(), *amount) { Ok(balance) } else { Err(StoreError::Taken) };
    }
    let balance = balance(transaction, account)?.checked_add(*amount).ok_or(StoreError::TooMuch)?;
    transaction
        .prepare_cached("INSERT INTO entries (id, account, amount, balance) VALUES (?1, ?2, ?3, ?4)")?
        .execute((id, account, amount, balance))?;
    Ok(balance)
}

fn balance(connection: &Connection, account: &str) -> rusqlite::Result<i64> {
    let last = connection
        .prepare_cached("SELECT balance FROM entries WHERE account = ?1 ORDER BY number DESC LIMIT 1")?
        .query_row([account], |row| row.get(0))
        .optional()?;
    Ok(last.unwrap_or_default())
}

#[cfg(test)]
mod tests;

//! Database access for the ledger. Every write first checks the fence to confirm that this node still owns the module.

use deadpool_postgres::{
    GenericClient, Pool, PoolError, Runtime,
    tokio_postgres::{self, NoTls},
};
use outpost::{
    BoxError, Topic,
    fence::{Dialect, Fence, FenceError},
};
use tonic::Status;

use crate::v1::{PostRequest, Posted};

/// The table definition. Each entry stores the resulting balance, so that a retry can return the original response.
const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS entries (
        number BIGSERIAL PRIMARY KEY,
        id TEXT NOT NULL UNIQUE,
        account TEXT NOT NULL,
        amount BIGINT NOT NULL,
        balance BIGINT NOT NULL
    );
    CREATE INDEX IF NOT EXISTS entries_by_account ON entries (account, number)";

/// Error returned by the methods of [`LedgerStore`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The fence check failed, typically because another node has taken over the ledger.
    #[error(transparent)]
    Fenced(#[from] FenceError),
    /// The entry ID was already used with a different account or amount.
    #[error("the entry ID was already used with a different account or amount")]
    DuplicateId,
    /// The balance would overflow.
    #[error("the balance would overflow")]
    Overflow,
    /// The event could not be published.
    #[error("{}", .0.message())]
    Event(#[from] Status),
    /// A connection could not be acquired from the pool.
    #[error("failed to connect to the database: {0}")]
    Connect(#[from] PoolError),
    /// A SQL statement failed.
    #[error("database error: {0}")]
    Database(#[from] tokio_postgres::Error),
}

/// A handle to the ledger's PostgreSQL table. Clones share the same connection pool.
#[derive(Debug, Clone)]
pub struct LedgerStore {
    pool: Pool,
    posted: Topic<Posted>,
}

impl LedgerStore {
    /// Creates a store with a connection pool that connects lazily.
    ///
    /// # Errors
    /// Returns an error if the URL is invalid.
    pub fn new(url: &str, posted: Topic<Posted>) -> Result<Self, BoxError> {
        let config = deadpool_postgres::Config { url: Some(url.to_owned()), ..Default::default() };
        Ok(Self { pool: config.create_pool(Some(Runtime::Tokio1), NoTls)?, posted })
    }

    /// Raises the fence to take over the ledger, and creates the tables if they do not exist.
    ///
    /// Entries written by previous owners are retained, but any further writes from those owners are rejected.
    ///
    /// # Errors
    /// Returns an error if an owner with a higher epoch has already raised the fence, or if a query fails.
    pub async fn raise(&self, fence: &Fence) -> Result<(), StoreError> {
        let mut client = self.pool.get().await?;
        client.batch_execute(Dialect::Postgres.table()).await?;
        client.batch_execute(&fence.raise(Dialect::Postgres)).await?;
        let transaction = client.transaction().await?;
        check_fence(&transaction, fence).await?;
        transaction.batch_execute(SCHEMA).await?;
        Ok(transaction.commit().await?)
    }

    /// Posts an entry, publishes its event and returns the resulting balance.
    ///
    /// If the entry has already been posted, this returns the original balance and changes nothing.
    ///
    /// # Errors
    /// Returns an error if the fence check fails, the ID conflicts with another entry, the balance would overflow or a
    /// query fails. The entry has not been posted, unless the commit itself failed, in which case the outcome is
    /// unknown.
    pub async fn post(&self, fence: &Fence, entry: &PostRequest) -> Result<i64, StoreError> {
        let PostRequest { id, account, amount } = entry;
        let mut client = self.pool.get().await?;
        let transaction = client.transaction().await?;
        // The fence row stays locked until we commit, which serializes the ledger's transactions.
        check_fence(&transaction, fence).await?;

        let select_existing = "SELECT account = $2 AND amount = $3, balance FROM entries WHERE id = $1";
        if let Some(row) = transaction.query_opt(select_existing, &[id, account, amount]).await? {
            return if row.get(0) { Ok(row.get(1)) } else { Err(StoreError::DuplicateId) };
        }
        let balance = balance(&transaction, account).await?.checked_add(*amount).ok_or(StoreError::Overflow)?;
        let insert = "INSERT INTO entries (id, account, amount, balance) VALUES ($1, $2, $3, $4)";
        transaction.execute(insert, &[id, account, amount, &balance]).await?;

        // Insert the event into the outbox in the same transaction, so it is published if and only if the entry
        // commits.
        let publication = self.posted.statement(account, &Posted { account: account.clone(), amount: *amount })?;
        transaction.batch_execute(publication.sql()).await?;
        transaction.commit().await?;
        Ok(balance)
    }

    /// Returns the balance of an account.
    ///
    /// # Errors
    /// Returns an error if the query fails.
    pub async fn balance(&self, account: &str) -> Result<i64, StoreError> {
        balance(&self.pool.get().await?, account).await
    }

    /// Returns the IDs of an account's entries, oldest first.
    ///
    /// # Errors
    /// Returns an error if the query fails.
    pub async fn ids(&self, account: &str) -> Result<Vec<String>, StoreError> {
        let client = self.pool.get().await?;
        let rows = client.query("SELECT id FROM entries WHERE account = $1 ORDER BY number", &[&account]).await?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }
}

/// Verifies that the fence still holds this owner's token. Must be called inside the transaction that writes.
async fn check_fence(transaction: &impl GenericClient, fence: &Fence) -> Result<(), StoreError> {
    let row = transaction.query_opt(&fence.read(Dialect::Postgres), &[]).await?;
    Ok(fence.check(row.as_ref().map(|row| row.get("token")))?)
}

async fn balance(client: &impl GenericClient, account: &str) -> Result<i64, StoreError> {
    let last = "SELECT balance FROM entries WHERE account = $1 ORDER BY number DESC LIMIT 1";
    Ok(client.query_opt(last, &[&account]).await?.map_or(0, |row| row.get(0)))
}

//! Accesses the ledger's table. Each write first checks that the module still owns it.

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

/// An entry stores the balance after it, so a retry gets the same response as the first request.
const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS entries (
        number BIGSERIAL PRIMARY KEY,
        id TEXT NOT NULL UNIQUE,
        account TEXT NOT NULL,
        amount BIGINT NOT NULL,
        balance BIGINT NOT NULL
    );
    CREATE INDEX IF NOT EXISTS entries_by_account ON entries (account, number)";

/// The reason why a request has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// Another node owns the ledger.
    #[error(transparent)]
    Fenced(#[from] FenceError),
    /// The id belongs to another entry.
    #[error("the id was used for another account or amount")]
    Taken,
    /// The balance would overflow.
    #[error("the balance would overflow")]
    Overflow,
    /// The event can't be published.
    #[error("{}", .0.message())]
    Event(#[from] Status),
    /// The pool has no connection.
    #[error("can't connect to the database: {0}")]
    Connect(#[from] PoolError),
    /// A statement has failed.
    #[error("the database failed: {0}")]
    Database(#[from] tokio_postgres::Error),
}

/// The ledger's table in PostgreSQL. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Store {
    pool: Pool,
    posted: Topic<Posted>,
}

impl Store {
    /// Creates a connection pool. It connects at its first use.
    ///
    /// # Errors
    /// The URL is not valid.
    pub fn new(url: &str, posted: Topic<Posted>) -> Result<Self, BoxError> {
        let config = deadpool_postgres::Config { url: Some(url.to_owned()), ..Default::default() };
        Ok(Self { pool: config.create_pool(Some(Runtime::Tokio1), NoTls)?, posted })
    }

    /// Takes the table over from owners with lower epochs. Their entries stay, but they can no longer write.
    ///
    /// # Errors
    /// A later owner has the table, or the database fails.
    pub async fn raise(&self, fence: &Fence) -> Result<(), StoreError> {
        let mut client = self.pool.get().await?;
        client.batch_execute(&fence.raise(Dialect::Postgres)).await?;
        let transaction = client.transaction().await?;
        check(&transaction, fence).await?;
        transaction.batch_execute(SCHEMA).await?;
        Ok(transaction.commit().await?)
    }

    /// Books an entry and publishes its event, unless it is already booked. Returns the balance after it.
    ///
    /// # Errors
    /// Nothing was booked, unless the commit itself has failed.
    pub async fn post(&self, fence: &Fence, entry: &PostRequest) -> Result<i64, StoreError> {
        let PostRequest { id, account, amount } = entry;
        let mut client = self.pool.get().await?;
        let transaction = client.transaction().await?;
        // This locks the fence until the commit, so the transactions of the ledger run one at a time.
        check(&transaction, fence).await?;

        let known = "SELECT account = $2 AND amount = $3, balance FROM entries WHERE id = $1";
        if let Some(row) = transaction.query_opt(known, &[id, account, amount]).await? {
            return if row.get(0) { Ok(row.get(1)) } else { Err(StoreError::Taken) };
        }
        let balance = balance(&transaction, account).await?.checked_add(*amount).ok_or(StoreError::Overflow)?;
        let insert = "INSERT INTO entries (id, account, amount, balance) VALUES ($1, $2, $3, $4)";
        transaction.execute(insert, &[id, account, amount, &balance]).await?;

        let publication = self.posted.statement(account, &Posted { account: account.clone(), amount: *amount })?;
        transaction.batch_execute(publication.sql()).await?;
        transaction.commit().await?;
        Ok(balance)
    }

    /// Returns the balance of an account.
    ///
    /// # Errors
    /// The database fails.
    pub async fn balance(&self, account: &str) -> Result<i64, StoreError> {
        balance(&self.pool.get().await?, account).await
    }

    /// Returns the ids of an account's entries, oldest first.
    ///
    /// # Errors
    /// The database fails.
    pub async fn ids(&self, account: &str) -> Result<Vec<String>, StoreError> {
        let client = self.pool.get().await?;
        let rows = client.query("SELECT id FROM entries WHERE account = $1 ORDER BY number", &[&account]).await?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }
}

/// Checks, within a transaction, that the owner of a fence may write.
async fn check(transaction: &impl GenericClient, fence: &Fence) -> Result<(), StoreError> {
    let row = transaction.query_opt(&fence.read(Dialect::Postgres), &[]).await?;
    Ok(fence.check(row.as_ref().map(|row| row.get("token")))?)
}

async fn balance(client: &impl GenericClient, account: &str) -> Result<i64, StoreError> {
    let last = "SELECT balance FROM entries WHERE account = $1 ORDER BY number DESC LIMIT 1";
    Ok(client.query_opt(last, &[&account]).await?.map_or(0, |row| row.get(0)))
}

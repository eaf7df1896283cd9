//! The `ledger` module, which posts entries to accounts.

use outpost::prelude::*;
use serde::{Deserialize, Serialize};

/// Maximum length of an account's name, in bytes.
const MAX_NAME_BYTES: usize = 128;

/// An entry has been posted.
#[derive(Debug, Serialize, Deserialize, outpost::Event)]
pub struct Posted {
    /// The name of the account.
    pub account: String,
    /// The change to its balance.
    pub amount: i32,
}

/// The reason why an entry was not posted.
#[derive(Debug, thiserror::Error, Serialize, Deserialize, Refusal)]
pub enum PostError {
    /// The account's name is empty or too long.
    #[error("the name of an account must be 1 to {MAX_NAME_BYTES} bytes long")]
    #[refusal(status = 400)]
    InvalidName,
    /// The balance would become negative.
    #[error("the account's balance is too low")]
    Overdrawn,
}

/// The service that keeps the accounts.
#[derive(Debug, Dependencies)]
pub struct Ledger {
    db: Db,
    posted: Topic<Posted>,
}

#[outpost::service]
impl Ledger {
    /// Posts an entry, and returns the new balance. Send an `Idempotency-Key` to make retries safe.
    ///
    /// # Errors
    /// Refuses an invalid name or an overdraft, and then changes nothing.
    pub async fn post(&self, tx: &mut Tx, account: String, amount: i32) -> outpost::Result<i64, PostError> {
        if !(1..=MAX_NAME_BYTES).contains(&account.len()) {
            return Err(PostError::InvalidName.into());
        }
        let balance: i64 = sqlx::query_scalar(
            "INSERT INTO accounts (name, balance) VALUES ($1, $2)
             ON CONFLICT (name) DO UPDATE SET balance = accounts.balance + $2
             RETURNING balance",
        )
        .bind(&account)
        .bind(amount)
        .fetch_one(&mut **tx)
        .await?;
        if balance < 0 {
            return Err(PostError::Overdrawn.into());
        }
        sqlx::query("INSERT INTO entries (account, amount) VALUES ($1, $2)")
            .bind(&account)
            .bind(amount)
            .execute(&mut **tx)
            .await?;
        self.posted.publish(tx, &Posted { account, amount })?;
        Ok(balance)
    }

    /// Returns the balance of an account.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[idempotent]
    pub async fn balance(&self, account: String) -> outpost::Result<i64> {
        let query = sqlx::query_scalar("SELECT balance FROM accounts WHERE name = $1").bind(account);
        Ok(query.fetch_optional(&self.db).await?.unwrap_or(0))
    }
}

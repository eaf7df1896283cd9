//! Queries on the outbox entries that a former owner of their shard is still running.
//!
//! Such a process has been fenced off, so its claim takes the place of the fence: it can only change an entry whose
//! history is still the one that it wrote.

use outpost_proto::{delivery::Attempts, id::Timestamp, shard::HashRange};
use prost::Message as _;

use crate::{
    database::StoreDatabase,
    delivery::{DeliveryId, DeliveryReport},
    dialect::Dialect,
    engine::{StoreError, StoreValue},
    entry::{CLAIMED, OutboxEntry, REPLY_LANE},
    outbox::{columns, read_entry},
};

/// Restricts a statement to one entry, provided that it has the given history.
macro_rules! on_claimed_entry {
    ($($action:literal),+) => {
        concat!(
            $($action),+,
            " WHERE module = $1 AND hash = $2 AND receiver = $3 AND stream = $4 AND number = $5 AND nonce = $6 \
             AND attempts = $7"
        )
    };
}

/// Returns the parameters of [`on_claimed_entry`].
fn claimed_entry(id: &DeliveryId, claimed: &Attempts) -> Vec<StoreValue> {
    vec![
        id.module.as_str().into(),
        i64::from(id.hash()).into(),
        id.receiver.as_str().into(),
        id.stream[..].into(),
        id.number.into(),
        id.nonce.into(),
        claimed.encode_to_vec()[..].into(),
    ]
}

/// Turns a claimed call into its reply, given the expression that appends the outcome to the request.
macro_rules! reply {
    ($request:literal) => {
        on_claimed_entry!(
            "UPDATE outpost_outbox SET receiver = $8, nonce = ~nonce, method = $9, request = ",
            $request,
            ", at_ms = $11, attempts = substr(attempts, 1, 0), due_ms = 0"
        )
    };
}

impl StoreDatabase {
    /// Returns the entries in the hash range whose history has a claim. Their requests are not included.
    pub async fn claimed_entries(&self, module: &str, range: HashRange) -> Result<Vec<OutboxEntry>, StoreError> {
        // The first condition and the casts make both engines use the index of failed entries.
        const READ: &str = concat!(
            "SELECT ",
            columns!(),
            " FROM outpost_outbox WHERE due_ms <> 0 AND CAST(module AS TEXT) = $1 \
             AND CAST(hash AS BIGINT) BETWEEN $2 AND $3 AND due_ms = $4"
        );
        let values =
            vec![module.into(), i64::from(range.first()).into(), i64::from(range.last()).into(), CLAIMED.into()];
        self.query(READ, values).await?.into_iter().map(|row| read_entry(module, row)).collect()
    }

    /// Returns `true` if the history of an entry has not changed since `claimed` was stored.
    pub async fn is_claimed(&self, id: &DeliveryId, claimed: &Attempts) -> Result<bool, StoreError> {
        const READ: &str = on_claimed_entry!("SELECT hash FROM outpost_outbox");
        Ok(!self.query(READ, claimed_entry(id, claimed)).await?.is_empty())
    }

    /// Applies a report, unless the history of its entry has changed since `claimed` was stored.
    pub async fn report_claimed(
        &self,
        report: &DeliveryReport,
        claimed: &Attempts,
        now: Timestamp,
    ) -> Result<(), StoreError> {
        let id = &report.id;
        let mut values = claimed_entry(id, claimed);
        let statement = if let Some(attempts) = report.attempts_column() {
            values.extend([attempts[..].into(), report.due_column().into()]);
            on_claimed_entry!("UPDATE outpost_outbox SET attempts = $8, due_ms = $9")
        } else if let Some(reply) = report.reply_suffix() {
            values.extend([REPLY_LANE.into(), id.reply_to.as_str().into(), reply[..].into(), now.into()]);
            match self.dialect() {
                Dialect::Sqlite => reply!("CAST(request || $10 AS BLOB)"),
                Dialect::Postgres => reply!("request || $10"),
            }
        } else {
            on_claimed_entry!("DELETE FROM outpost_outbox")
        };
        self.update(statement, values).await.map(drop)
    }
}

//! The statements with which a [`Tx`](crate::Tx) ends.
//!
//! ```text
//! stage the data in settings ─▶ our role; send the messages; the last statement; its role; COMMIT
//! ```
//!
//! The second step is a single message, so a node that freezes can never hold a lock on one of Outpost's rows. Such a
//! message cannot have parameters, and its text ends up in logs. That is why any data is sent ahead of it.

use outpost_core::config::SchemaName;
use outpost_jobs::messages::Messages;
use outpost_migrate::text::run;
use outpost_postgres::COMMIT_PREFIX;
use sqlx::{AssertSqlSafe, PgConnection, Row as _};

use crate::batches::{self, Batches};

/// An expression for [`LastStatement::data`].
pub(crate) const STAGED_DATA: &str = "decode(current_setting('outpost.data'), 'hex')";
/// A condition that holds unless the application has made the transaction read-only, and it has nothing to commit.
const MAY_WRITE: &str = "(current_setting('transaction_read_only') = current_setting('default_transaction_read_only') \
    OR current_setting('transaction_read_only') = 'off' OR pg_current_xact_id_if_assigned() IS NOT NULL)";

/// A statement that must succeed for the transaction to commit.
pub(crate) struct LastStatement {
    /// A `SELECT` without a `WHERE` clause.
    pub(crate) sql: String,
    /// The value of [`STAGED_DATA`], if the statement uses it.
    pub(crate) data: Option<Vec<u8>>,
}

pub(crate) struct Commit<'a> {
    pub(crate) connection: &'a mut PgConnection,
    pub(crate) schema: &'a SchemaName,
    pub(crate) messages: &'a mut Messages,
    pub(crate) batches: Batches,
    pub(crate) last: Option<LastStatement>,
}

impl Commit<'_> {
    /// Commits, and leaves the connection in a new transaction, since sqlx still counts one as open.
    pub(crate) async fn run(mut self) -> Result<(), sqlx::Error> {
        self.messages.find_cancelled_jobs().await.map_err(std::io::Error::other)?;
        if !self.attempt().await? {
            run(self.connection, "SET TRANSACTION READ WRITE").await?;
            self.attempt().await?;
        }
        Ok(())
    }

    /// Returns `false` if only the application's part has been committed, because it was read-only.
    async fn attempt(&mut self) -> Result<bool, sqlx::Error> {
        let schema = self.schema;
        let mut statements = String::new();
        if self.stage().await? {
            statements += &format!(
                "SELECT \"{schema}\".outpost_send(current_setting('outpost.messages')::jsonb) WHERE {MAY_WRITE};"
            );
        }
        if let Some(last) = &self.last {
            statements += &format!("{} WHERE {MAY_WRITE};", last.sql);
        }
        self.messages.submit();
        if statements.is_empty() {
            // In a transaction that has failed, `COMMIT` would roll back and report success.
            return commit_with(self.connection, "SELECT true; COMMIT AND CHAIN").await;
        }
        // Deferred triggers run at the commit, and expect the role that the application has set.
        let script = format!(
            "SELECT {MAY_WRITE}, set_config('outpost.role', current_setting('role'), true), CASE \
                 WHEN NOT has_schema_privilege('{schema}', 'USAGE') THEN set_config('role', NULL, true) \
                 WHEN NOT has_table_privilege('\"{schema}\".outpost_jobs'::text, 'INSERT') THEN set_config('role', NULL, true) \
             END; {statements} \
             SELECT set_config('role', current_setting('outpost.role'), true); COMMIT AND CHAIN"
        );
        commit_with(self.connection, &script).await
    }

    /// Sends the data, without the messages that have been rolled back. Returns `true` if there are some to store.
    async fn stage(&mut self) -> Result<bool, sqlx::Error> {
        let data = self.last.as_ref().and_then(|last| last.data.as_deref());
        loop {
            let document = self.messages.document();
            let has_document = document.is_some();
            if !has_document && data.is_none() && self.batches.is_empty() {
                return Ok(false);
            }
            let stage = format!(
                "SELECT {}, set_config('outpost.messages', $1, true) IS NULL, \
                 set_config('outpost.data', encode($2, 'hex'), true) IS NULL",
                batches::READ
            );
            let stage = sqlx::query_scalar(AssertSqlSafe(stage)).bind(document).bind(data);
            let setting: String = stage.fetch_one(&mut *self.connection).await?;
            let rolled_back = self.batches.take_rolled_back(&setting)?;
            if rolled_back.is_empty() {
                return Ok(has_document);
            }
            for positions in rolled_back {
                self.messages.discard(positions);
            }
        }
    }
}

/// Runs a script that commits, and returns the boolean in its first row. That also shows that the response is its own.
async fn commit_with(connection: &mut PgConnection, script: &str) -> Result<bool, sqlx::Error> {
    match run(connection, &format!("{COMMIT_PREFIX} {script}")).await?.first() {
        Some(row) => row.try_get(0),
        None => Err(sqlx::Error::Protocol("the outcome of the commit is unknown, because a `COPY` was dropped".into())),
    }
}

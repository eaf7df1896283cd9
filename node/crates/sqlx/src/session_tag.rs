//! Cancels the statement of a session or ends its transaction, for which sqlx has no method.
//!
//! We find the session by an `application_name` that no other has. That also works behind a pooler. The session of a
//! direct connection can be found by its process ID instead.

use std::{sync::Arc, time::Duration};

use outpost_migrate::text::{literal, run};
use sqlx::{ConnectOptions as _, Connection as _, PgConnection, Row as _, postgres::PgConnectOptions};
use tokio::time::timeout;

/// A signal would make a commit visible although the synchronous standby that it is waiting for lacks it.
const MAY_SIGNAL: &str = "wait_event IS DISTINCT FROM 'SyncRep'";
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);

/// A way to stop a session, which has no effect if that is in another state.
#[derive(Clone, Copy)]
pub(crate) enum Signal {
    CancelStatement,
    /// Ends a session that is waiting for us in a transaction. If its connection is broken, the server may not notice that
    /// for hours.
    EndTransaction,
}

/// Identifies the session of one transaction or query.
pub(crate) struct SessionTag {
    options: Arc<PgConnectOptions>,
    id: u64,
}

impl SessionTag {
    pub(crate) fn new(options: Arc<PgConnectOptions>) -> Self {
        Self { options, id: rand::random() }
    }

    /// Returns the `application_name` as an SQL literal. The server escapes what isn't ASCII, and keeps 63 bytes.
    pub(crate) fn literal(&self) -> String {
        let name = self.options.get_application_name().unwrap_or("outpost");
        let name: String = name.chars().filter(|it| matches!(it, ' '..='~')).take(40).collect();
        literal(&format!("{name} {:016x}", self.id))
    }

    /// Sends signals to the session, and logs it if that fails.
    pub(crate) async fn interrupt(&self, signals: &[Signal]) {
        let mut script = String::new();
        for signal in signals {
            let (function, state) = match signal {
                Signal::CancelStatement => ("pg_cancel_backend", "NOT LIKE 'idle%'"),
                Signal::EndTransaction => ("pg_terminate_backend", "LIKE 'idle in %'"),
            };
            script += &format!(
                "SELECT {function}(pid) FROM pg_stat_activity \
                 WHERE state {state} AND {MAY_SIGNAL} AND application_name LIKE '% {:016x}';",
                self.id
            );
        }
        send(&self.options, &script).await;
    }
}

/// The server's process for a direct connection.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Backend {
    pub(crate) pid: i32,
    /// A Unix time of the server at which the process existed, since a later one can get the same ID.
    pub(crate) seen_at: f64,
}

impl Backend {
    pub(crate) async fn of(connection: &mut PgConnection) -> sqlx::Result<Self> {
        let rows = run(connection, "SELECT pg_backend_pid(), date_part('epoch', now())").await?;
        let row = rows.first().ok_or(sqlx::Error::RowNotFound)?;
        Ok(Self { pid: row.try_get(0)?, seen_at: row.try_get(1)? })
    }

    /// Ends the session, and logs it if that fails.
    pub(crate) async fn terminate(self, options: &PgConnectOptions) {
        let Self { pid, seen_at } = self;
        let script = format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
             WHERE pid = {pid} AND backend_start <= to_timestamp({seen_at}) AND {MAY_SIGNAL};"
        );
        send(options, &script).await;
    }
}

async fn send(options: &PgConnectOptions, script: &str) {
    let send = async {
        // The pool may have no connection to spare.
        let mut connection = options.connect().await?;
        run(&mut connection, &format!("BEGIN; SET LOCAL ROLE NONE; {script} COMMIT")).await?;
        connection.close().await
    };
    match timeout(CANCEL_TIMEOUT, send).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(%error, "failed to cancel an abandoned query"),
        Err(_) => tracing::warn!("failed to cancel an abandoned query, because the server does not respond"),
    }
}

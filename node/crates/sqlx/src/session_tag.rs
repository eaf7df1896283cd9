//! Cancels the statement of a session, for which sqlx has no method.
//!
//! We find the session by an `application_name` that no other has. That also works behind a pooler.

use std::{sync::Arc, time::Duration};

use outpost_migrate::text::{literal, run};
use sqlx::{ConnectOptions as _, Connection as _, postgres::PgConnectOptions};
use tokio::time::timeout;

const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);

/// Identifies the session of one transaction or query.
pub(crate) struct SessionTag {
    options: Arc<PgConnectOptions>,
    id: u64,
}

impl SessionTag {
    pub(crate) fn new(options: Arc<PgConnectOptions>) -> Self {
        Self { options, id: rand::random() }
    }

    /// Returns the `application_name` as an SQL literal. The server truncates a name to 63 bytes.
    pub(crate) fn literal(&self) -> String {
        let name = self.options.get_application_name().unwrap_or("outpost");
        let name = &name[..name.floor_char_boundary(40)];
        literal(&format!("{name} {:016x}", self.id))
    }

    /// Stops the work of a session that doesn't respond, and releases its locks.
    pub(crate) async fn interrupt(&self) {
        match timeout(CANCEL_TIMEOUT, self.signal()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "failed to cancel an abandoned query"),
            Err(_) => tracing::warn!("failed to cancel an abandoned query, because the server does not respond"),
        }
    }

    async fn signal(&self) -> Result<(), sqlx::Error> {
        // The pool may have no connection to spare.
        let mut connection = self.options.connect().await?;
        // If the session is waiting for us, its connection is broken, and the server may not notice for hours.
        let signal = format!(
            "BEGIN; SET LOCAL ROLE NONE; \
             SELECT CASE WHEN state LIKE 'idle in %' THEN pg_terminate_backend(pid) ELSE pg_cancel_backend(pid) END \
             FROM pg_stat_activity WHERE application_name LIKE '% {:016x}'; COMMIT",
            self.id
        );
        run(&mut connection, &signal).await?;
        connection.close().await
    }
}

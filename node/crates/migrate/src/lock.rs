//! The lock that lets one process migrate a database at a time.
//!
//! It belongs to a transaction on a connection of its own, so it works behind a pooler. Waiters poll, because a statement
//! that waits for a lock has a snapshot, which `CREATE INDEX CONCURRENTLY` would wait for in turn.

use std::time::Duration;

use sqlx::{Connection as _, PgConnection, Row as _};
use tokio::time::{sleep, timeout};

use crate::{MigrationEvent, text::run};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// How long the holder or the server can be silent before the other gives up.
const SILENCE_LIMIT: Duration = Duration::from_secs(20);

pub(super) struct MigrationLock(PgConnection);

impl MigrationLock {
    /// Waits for the lock without a timeout, because another process may be building an index.
    pub(super) async fn acquire(
        mut connection: PgConnection,
        report: &(dyn Fn(MigrationEvent) + Sync),
    ) -> Result<Self, sqlx::Error> {
        // The first key is the ASCII encoding of `outm`. `transaction_timeout` is new in PostgreSQL 17, and is meant for
        // each migration rather than for all of them together.
        let attempt = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = {}; \
             SELECT pg_try_advisory_xact_lock(1869968493, 0); \
             SELECT set_config(name, '0', true) FROM pg_settings WHERE name = 'transaction_timeout'",
            SILENCE_LIMIT.as_millis()
        );
        let mut has_logged = false;
        while !run(&mut connection, &attempt).await?[0].try_get::<bool, _>(0)? {
            run(&mut connection, "ROLLBACK").await?;
            if !std::mem::replace(&mut has_logged, true) {
                report(MigrationEvent::WaitingForPeer);
            }
            sleep(POLL_INTERVAL).await;
        }
        run(&mut connection, "SAVEPOINT locked").await?;
        Ok(Self(connection))
    }

    pub(super) fn connection(&mut self) -> &mut PgConnection {
        &mut self.0
    }

    /// Releases the tables that have been read on [`Self::connection`], since a migration may need to lock them.
    pub(super) async fn release_tables(&mut self) -> Result<(), sqlx::Error> {
        run(&mut self.0, "ROLLBACK TO locked").await.map(drop)
    }

    /// Keeps the lock, and completes if it may have been lost.
    pub(super) async fn keep(&mut self) -> sqlx::Error {
        loop {
            sleep(HEARTBEAT_INTERVAL).await;
            match timeout(SILENCE_LIMIT, run(&mut self.0, "SELECT 1")).await {
                Ok(Ok(_)) => {}
                Ok(Err(error)) => return error,
                Err(elapsed) => return sqlx::Error::Io(elapsed.into()),
            }
        }
    }

    pub(super) async fn release(mut self) {
        // If this fails, the connection is gone, and so is the lock.
        let _ = timeout(SILENCE_LIMIT, run(&mut self.0, "ROLLBACK")).await;
        let _ = self.0.close().await;
    }
}

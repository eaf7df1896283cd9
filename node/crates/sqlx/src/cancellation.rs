//! Cancels a query on the pool whose future has been dropped, so that a job which has timed out doesn't commit it later.
//!
//! Our own pool closes the connection, which passes through the store's tunnel. That then sends a cancel request.
//!
//! sqlx has no way to add a hook to the application's own pool. There, `Db` tags the session before each query of a call
//! that has a deadline, which costs a round trip.

use std::time::Duration;

use outpost_migrate::text::{literal, run, server_error};
use outpost_postgres::COPY_CHECK;
use sqlx::{
    ConnectOptions as _, Connection as _, PgConnection, PgPool, Postgres, Row as _, pool::PoolConnection,
    postgres::PgConnectOptions,
};
use tokio::{runtime::Handle, time::timeout};

use crate::session_tag::{SessionTag, Signal};

/// How long a query can continue after its future has been dropped. It may commit in that time.
const ABANDONED_QUERY_TIMEOUT: Duration = Duration::from_millis(50);
/// How long the pool waits for a round trip, such as the rollback of a dropped transaction.
const ROUND_TRIP_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a connection has to get its name back.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(2);

/// Makes the server cancel a query by itself if this process is killed.
const WATCH_CLIENT: &str = "SELECT set_config('client_connection_check_interval', '50ms', false) \
    WHERE current_setting('client_connection_check_interval', true)::interval NOT BETWEEN '1ms' AND '50ms'";

/// Prepares a new connection of our own pool.
pub(crate) async fn watch_client(connection: &mut PgConnection) -> sqlx::Result<()> {
    match run(connection, WATCH_CLIENT).await {
        // A server on Windows refuses the setting.
        Err(error) if server_error(&error).is_none() => Err(error),
        _ => Ok(()),
    }
}

/// Returns `false` if a connection has dropped a `COPY`, which sqlx 0.9 doesn't count as pending.
///
/// If that is still running, the tunnel cancels it and closes the connection. If it has ended, sqlx takes its response for
/// that of our query, and would be one response behind from then on.
pub(crate) async fn check_copy(connection: &mut PgConnection) -> bool {
    let Ok(Ok(rows)) = timeout(ROUND_TRIP_TIMEOUT, run(connection, COPY_CHECK)).await else { return false };
    rows.first().is_some_and(|row| row.try_get("outpost_copy_check").unwrap_or(false))
}

/// Drops a connection without sending its remaining bytes, and gives the pool one to the tunnel's dead end to close instead.
pub(crate) async fn abort(connection: &mut PgConnection, dead_end: &PgConnectOptions) -> sqlx::Result<()> {
    *connection = dead_end.connect().await?;
    Ok(())
}

/// Waits for the query of a connection that has been released. Returns `false` if that has to be cancelled.
pub(crate) async fn finish_query(connection: &mut PgConnection) -> sqlx::Result<bool> {
    // sqlx queues a rollback without sending it.
    let limit = if connection.should_flush() { ROUND_TRIP_TIMEOUT } else { ABANDONED_QUERY_TIMEOUT };
    // Unlike a ping, this costs no round trip if nothing is pending.
    Ok(timeout(limit, connection.flush()).await.ok().transpose()?.is_some())
}

/// A connection that cancels its query when it is dropped.
pub(crate) struct TaggedConnection(Option<TaggedSession>);

struct TaggedSession {
    connection: PoolConnection<Postgres>,
    tag: SessionTag,
    /// The `application_name` to restore, once it is known.
    own_name: Option<String>,
    runtime: Handle,
}

impl TaggedConnection {
    /// Acquires a connection, which is cleaned up on `runtime`.
    pub(crate) async fn acquire(pool: &PgPool, runtime: Handle) -> sqlx::Result<Self> {
        let connection = pool.acquire().await?;
        let tag = SessionTag::new(pool.connect_options());
        let rename = format!("SHOW application_name; SET application_name = {}", tag.literal());
        let mut tagged = Self(None);
        let session = tagged.0.insert(TaggedSession { connection, tag, own_name: None, runtime });
        session.own_name = Some(run(&mut session.connection, &rename).await?[0].try_get(0)?);
        Ok(tagged)
    }

    pub(crate) fn get_mut(&mut self) -> &mut PgConnection {
        &mut self.0.as_mut().expect("the session is only taken at the end").connection
    }
}

impl Drop for TaggedConnection {
    fn drop(&mut self) {
        if let Some(session) = self.0.take() {
            session.runtime.clone().spawn(session.release());
        }
    }
}

impl TaggedSession {
    async fn release(mut self) {
        if matches!(finish_query(&mut self.connection).await, Ok(false)) {
            // The signal could otherwise hit the connection's next query. A full pooler also needs the connection.
            drop(self.connection.detach());
            return self.tag.interrupt(&[Signal::CancelStatement]).await;
        }
        if let Some(name) = &self.own_name {
            let restore = format!("SET application_name = {}", literal(name));
            if let Ok(Ok(_)) = timeout(RESTORE_TIMEOUT, run(&mut self.connection, &restore)).await {
                return;
            }
        }
        self.connection.close_on_drop();
    }
}

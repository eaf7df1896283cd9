//! The two ways in which requests share connections: by pipelining and by pooling.

use std::{sync::Arc, time::Duration};

use deadpool::managed::{Manager, Metrics, Pool, PoolError, QueueMode, RecycleError, RecycleResult, Timeouts};
use outpost_store::engine::StoreError;
use tokio::{sync::Mutex, time::Instant};
use tokio_postgres::{Client, Error};

use crate::{primary::Primary, session::PgSession};

/// Maximum number of requests that can wait for a pooled connection.
const MAX_WAITING: usize = 4096;

/// Time after which an unused connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(45);

/// A connection on which requests are sent without waiting for earlier ones. The server executes them in order.
#[derive(Debug)]
pub(crate) struct PipelinedConnection {
    primary: Arc<Primary>,
    /// The connection, and the time at which it was last used.
    session: Mutex<Option<(Arc<PgSession>, Instant)>>,
}

impl PipelinedConnection {
    pub(crate) fn new(primary: &Arc<Primary>) -> Self {
        Self { primary: Arc::clone(primary), session: Mutex::default() }
    }

    /// Executes a statement that is expected to be fast, so that a delay or failure suggests a failover.
    pub(crate) async fn run<T>(
        &self,
        statement: impl AsyncFnOnce(&Client) -> Result<T, Error>,
    ) -> Result<T, StoreError> {
        let request = async {
            let session = self.session().await?;
            let result = session.run(self.primary.timeout, statement).await;
            match &result {
                Err(StoreError::Unavailable(_) | StoreError::Stale) => self.primary.reconnect_all(&session),
                // The lock may be held by a commit that is waiting for a standby which has been promoted.
                Err(StoreError::Locked(_)) => self.primary.search(),
                _ => {}
            }
            result
        };
        self.primary.watch(request).await
    }

    async fn session(&self) -> Result<Arc<PgSession>, StoreError> {
        let mut slot = self.session.lock().await;
        let session = match slot.take() {
            Some((session, _)) if self.primary.is_current(&session) => session,
            _ => Arc::new(self.primary.connect().await?),
        };
        *slot = Some((Arc::clone(&session), Instant::now()));
        Ok(session)
    }

    pub(crate) fn close_if_idle(&self) {
        if let Ok(mut slot) = self.session.try_lock() {
            slot.take_if(|(_, used_at)| used_at.elapsed() >= IDLE_TIMEOUT);
        }
    }
}

/// A pool of connections, each of which executes one statement at a time.
#[derive(Debug)]
pub(crate) struct ConnectionPool(Pool<SessionManager>);

#[derive(Debug)]
struct SessionManager(Arc<Primary>);

impl Manager for SessionManager {
    type Type = PgSession;
    type Error = StoreError;

    async fn create(&self) -> Result<PgSession, StoreError> {
        self.0.connect().await
    }

    async fn recycle(&self, session: &mut PgSession, _: &Metrics) -> RecycleResult<StoreError> {
        if self.0.is_current(session) { Ok(()) } else { Err(RecycleError::message("connection is outdated")) }
    }
}

impl ConnectionPool {
    pub(crate) fn new(primary: &Arc<Primary>, size: usize) -> Self {
        let timeouts = Timeouts { wait: Some(primary.connect_timeout()), ..Timeouts::new() };
        let pool = Pool::builder(SessionManager(Arc::clone(primary))).max_size(size).timeouts(timeouts);
        // Reusing the most recent connection lets the others become idle.
        Self(
            pool.queue_mode(QueueMode::Lifo)
                .runtime(deadpool::Runtime::Tokio1)
                .build()
                .expect("the pool has a runtime"),
        )
    }

    pub(crate) fn close_idle(&self) {
        self.0.retain(|_, metrics| metrics.last_used() < IDLE_TIMEOUT);
    }

    /// Waits for a connection and executes a statement. Waiting, connecting and executing have separate timeouts.
    pub(crate) async fn run<T>(
        &self,
        statement: impl AsyncFnOnce(&Client) -> Result<T, Error>,
    ) -> Result<T, StoreError> {
        let primary = &self.0.manager().0;
        if self.0.status().waiting >= MAX_WAITING {
            return Err(StoreError::Unavailable(format!("{MAX_WAITING} queries are waiting for a connection")));
        }
        let session = self.0.get().await.map_err(|error| match error {
            PoolError::Backend(error) => error,
            _ => StoreError::Unavailable(format!(
                "timed out after {:?} waiting for a database connection",
                primary.connect_timeout()
            )),
        })?;
        let result = session.run(primary.timeout, statement).await;
        // A query can time out just because it is expensive, which is no reason to disturb the other connections.
        if matches!(result, Err(StoreError::Stale)) {
            primary.reconnect_all(&session);
        }
        result
    }
}

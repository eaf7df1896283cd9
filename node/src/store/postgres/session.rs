//! Manages a single PostgreSQL connection and classifies statement errors.
//!
//! Waiting for the connection, performing the handshake and executing the statement each have a separate timeout. With
//! one overall timeout, a request to a slow server might never succeed, because every timeout closes the connection and
//! forces the next request to start with a new handshake.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use outpost_proto::text::with_causes;
use tokio::{
    runtime::Handle,
    sync::{Mutex, MutexGuard},
    time::{Instant, timeout, timeout_at},
};
use tokio_postgres::{
    AsyncMessage, Client,
    error::{DbError, Severity, SqlState},
};
use tokio_util::task::AbortOnDropHandle;

use super::server::PgServer;
use crate::store::engine::StoreError;

/// Handshake timeout, as a multiple of `store.timeout`. A handshake with TLS and a password takes seven round trips.
const HANDSHAKE_TIMEOUTS: u32 = 3;
/// Maximum time to wait for a connection that is busy but making progress, as a multiple of `store.timeout`.
const QUEUE_TIMEOUTS: u32 = 12;

/// A lazily opened connection that executes one statement at a time.
#[derive(Debug)]
pub(super) struct LazyConnection {
    server: PgServer,
    timeout: Duration,
    connection: Mutex<SessionState>,
    /// Time at which a handshake or statement last completed.
    last_progress: parking_lot::Mutex<Instant>,
}

#[derive(Debug, Default)]
enum SessionState {
    #[default]
    Closed,
    /// A handshake is in progress. It keeps running if its request times out, so that the next request can use it.
    Opening(AbortOnDropHandle<Result<PgSession, StoreError>>),
    Open(PgSession),
}

#[derive(Debug)]
struct PgSession {
    client: Client,
    /// Whether the server gave up waiting for a synchronous standby. When that happens, PostgreSQL emits a warning but
    /// still reports success.
    is_unreplicated: Arc<AtomicBool>,
    _connection: AbortOnDropHandle<()>,
}

/// Exclusive access to a connection for one request.
///
/// Dropping the guard closes the connection, because the server would otherwise keep executing the abandoned statement.
pub(super) struct SessionGuard<'a> {
    owner: &'a LazyConnection,
    connection: MutexGuard<'a, SessionState>,
    session: PgSession,
    is_new: bool,
}

impl LazyConnection {
    pub(super) fn new(server: PgServer, timeout: Duration) -> Self {
        Self { server, timeout, connection: Mutex::default(), last_progress: Instant::now().into() }
    }

    /// Waits for exclusive access to the connection, opening it if necessary.
    ///
    /// Times out if the connection makes no progress for `store.timeout`.
    pub(super) async fn acquire(&self) -> Result<SessionGuard<'_>, StoreError> {
        let limit = Instant::now() + self.timeout * QUEUE_TIMEOUTS;
        let mut deadline = Instant::now() + self.timeout;
        let mut guard = pin!(self.connected());
        loop {
            if let Ok(guard) = timeout_at(deadline, &mut guard).await {
                return guard;
            }
            // Extend the deadline as long as the requests ahead of us are completing, up to the overall limit.
            let extended = limit.min(*self.last_progress.lock() + self.timeout);
            if extended <= deadline {
                return Err(StoreError::timed_out(self.timeout));
            }
            deadline = extended;
        }
    }

    async fn connected(&self) -> Result<SessionGuard<'_>, StoreError> {
        let mut connection = self.connection.lock().await;
        // If the handshake finished while no request was waiting for it, its result may be stale.
        let mut is_stale = matches!(&*connection, SessionState::Opening(handshake) if handshake.is_finished());
        loop {
            if let SessionState::Opening(handshake) = &mut *connection {
                let opened = handshake.await.unwrap_or_else(|error| Err(StoreError::Unavailable(error.to_string())));
                // The guard takes ownership of the session, so the state stays `Closed` unless the request completes
                // and puts it back.
                *connection = SessionState::Closed;
                if !is_stale || opened.as_ref().is_ok_and(|session| !session.client.is_closed()) {
                    let session = opened?;
                    *self.last_progress.lock() = Instant::now();
                    return Ok(SessionGuard { owner: self, connection, session, is_new: true });
                }
            }
            if let SessionState::Open(session) = std::mem::take(&mut *connection)
                && !session.client.is_closed()
            {
                return Ok(SessionGuard { owner: self, connection, session, is_new: false });
            }
            *connection = SessionState::Opening(self.begin_handshake());
            is_stale = false;
        }
    }

    fn begin_handshake(&self) -> AbortOnDropHandle<Result<PgSession, StoreError>> {
        let server = self.server.clone();
        let limit = self.timeout;
        AbortOnDropHandle::new(Handle::current().spawn(async move {
            let opened = timeout(limit * HANDSHAKE_TIMEOUTS, PgSession::open(&server)).await;
            opened.unwrap_or_else(|_| Err(StoreError::timed_out(limit)))
        }))
    }
}

impl PgSession {
    async fn open(server: &PgServer) -> Result<Self, StoreError> {
        let (client, mut connection) =
            server.connect().await.map_err(|error| StoreError::Unavailable(error.to_string()))?;
        let is_unreplicated = Arc::new(AtomicBool::new(false));
        let warned = Arc::clone(&is_unreplicated);
        // The connection yields a notice before the result that follows it, so the flag is always set in time.
        let drive = async move {
            while let Some(Ok(message)) = poll_fn(|cx| connection.poll_message(cx)).await {
                // Match on the source file, because the message is localized and the code is a generic warning.
                if matches!(message, AsyncMessage::Notice(notice) if notice.file() == Some("syncrep.c")) {
                    warned.store(true, SeqCst);
                }
            }
        };
        Ok(Self { client, is_unreplicated, _connection: AbortOnDropHandle::new(Handle::current().spawn(drive)) })
    }
}

impl SessionGuard<'_> {
    /// Returns `true` if the connection was newly opened for this request.
    pub(super) fn is_new(&self) -> bool {
        self.is_new
    }

    /// Executes a statement, waiting up to `store.timeout`, and then releases the connection.
    pub(super) async fn run<T>(
        self,
        statement: impl AsyncFnOnce(&Client) -> Result<T, tokio_postgres::Error>,
    ) -> Result<T, StoreError> {
        let limit = self.owner.timeout;
        let result = timeout(limit, statement(&self.session.client)).await.map_err(|_| StoreError::timed_out(limit))?;
        self.end(result)
    }

    /// Classifies the result of a statement. The connection is only reused if the outcome is known.
    fn end<T>(mut self, result: Result<T, tokio_postgres::Error>) -> Result<T, StoreError> {
        if self.session.is_unreplicated.load(SeqCst) {
            return Err(StoreError::Unavailable(
                "commit may not be replicated: the server stopped waiting for its synchronous standby".to_owned(),
            ));
        }
        let result = result.map_err(|error| match error.as_db_error() {
            Some(lock) if *lock.code() == SqlState::LOCK_NOT_AVAILABLE => {
                StoreError::Locked(format!("blocked by a lock held by another database session: {}", describe(lock)))
            }
            Some(rejection) if is_rejection(rejection) => StoreError::Rejected(describe(rejection)),
            Some(other) => StoreError::Unavailable(describe(other)),
            None => StoreError::Unavailable(with_causes(&error)),
        });
        if !matches!(result, Err(StoreError::Unavailable(_))) {
            *self.owner.last_progress.lock() = Instant::now();
            *self.connection = SessionState::Open(self.session);
        }
        result
    }
}

/// Formats a database error. The `DETAIL` field is omitted because it can contain user data.
fn describe(error: &DbError) -> String {
    format!("{} ({})", error.message(), error.code().code())
}

/// Returns `true` if the server rolled back the statement and a retry would fail for the same reason.
fn is_rejection(error: &DbError) -> bool {
    // SQLSTATE classes for data exceptions, constraint violations, syntax and access errors, limits and PL/pgSQL
    // errors.
    const CLASSES: [&str; 5] = ["22", "23", "42", "54", "P0"];
    const CODES: [SqlState; 4] =
        [SqlState::DISK_FULL, SqlState::CARDINALITY_VIOLATION, SqlState::DATA_CORRUPTED, SqlState::INDEX_CORRUPTED];
    let code = error.code();
    error.parsed_severity() == Some(Severity::Error)
        && (CODES.contains(code) || CLASSES.iter().any(|class| code.code().starts_with(class)))
}

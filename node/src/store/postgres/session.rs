//! Keeps one connection to PostgreSQL, and judges the results of its statements.
//!
//! The wait for a turn, the handshake and the statement each have their own time limit. With one limit for all three, a slow
//! server would never be reached: each timeout closes the connection, and the next request begins with a handshake again.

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

use super::server::Server;
use crate::store::engine::StoreError;

/// The time limit of a handshake, in multiples of `store.timeout`. With TLS and a password, it takes seven round trips.
const HANDSHAKE_TIMEOUTS: u32 = 3;
/// The longest wait for a turn on a lane that makes progress, in multiples of `store.timeout`.
const QUEUE_TIMEOUTS: u32 = 12;

/// A connection that is opened when it is needed, and that has one statement at a time.
#[derive(Debug)]
pub(super) struct Lane {
    server: Server,
    timeout: Duration,
    connection: Mutex<Connection>,
    /// The last time at which a handshake or a statement got its response.
    last_progress: parking_lot::Mutex<Instant>,
}

#[derive(Debug, Default)]
enum Connection {
    #[default]
    Closed,
    /// The handshake outlives the request that began it, so that the next request can use the connection.
    Opening(AbortOnDropHandle<Result<Session, StoreError>>),
    Open(Session),
}

#[derive(Debug)]
struct Session {
    client: Client,
    /// Whether the server has stopped waiting for a synchronous standby. It then reports a success, with a warning.
    is_unreplicated: Arc<AtomicBool>,
    _connection: AbortOnDropHandle<()>,
}

/// The use of a lane. Dropping it closes the connection, since a statement goes on without its future.
pub(super) struct Turn<'a> {
    lane: &'a Lane,
    connection: MutexGuard<'a, Connection>,
    session: Session,
    is_new: bool,
}

impl Lane {
    pub(super) fn new(server: Server, timeout: Duration) -> Self {
        Self { server, timeout, connection: Mutex::default(), last_progress: Instant::now().into() }
    }

    /// Waits for the earlier requests and for a connection, until the lane has made no progress for `store.timeout`.
    pub(super) async fn turn(&self) -> Result<Turn<'_>, StoreError> {
        let limit = Instant::now() + self.timeout * QUEUE_TIMEOUTS;
        let mut deadline = Instant::now() + self.timeout;
        let mut turn = pin!(self.connected());
        loop {
            if let Ok(turn) = timeout_at(deadline, &mut turn).await {
                return turn;
            }
            let extended = limit.min(*self.last_progress.lock() + self.timeout);
            if extended <= deadline {
                return Err(StoreError::timed_out(self.timeout));
            }
            deadline = extended;
        }
    }

    async fn connected(&self) -> Result<Turn<'_>, StoreError> {
        let mut connection = self.connection.lock().await;
        // The result of a handshake that nobody waited for may be out of date.
        let mut is_stale = matches!(&*connection, Connection::Opening(handshake) if handshake.is_finished());
        loop {
            if let Connection::Opening(handshake) = &mut *connection {
                let opened = handshake.await.unwrap_or_else(|error| Err(StoreError::Away(error.to_string())));
                *connection = Connection::Closed;
                if !is_stale || opened.as_ref().is_ok_and(|session| !session.client.is_closed()) {
                    let session = opened?;
                    *self.last_progress.lock() = Instant::now();
                    return Ok(Turn { lane: self, connection, session, is_new: true });
                }
            }
            if let Connection::Open(session) = std::mem::take(&mut *connection)
                && !session.client.is_closed()
            {
                return Ok(Turn { lane: self, connection, session, is_new: false });
            }
            *connection = Connection::Opening(self.begin_handshake());
            is_stale = false;
        }
    }

    fn begin_handshake(&self) -> AbortOnDropHandle<Result<Session, StoreError>> {
        let server = self.server.clone();
        let limit = self.timeout;
        AbortOnDropHandle::new(Handle::current().spawn(async move {
            let opened = timeout(limit * HANDSHAKE_TIMEOUTS, Session::open(&server)).await;
            opened.unwrap_or_else(|_| Err(StoreError::timed_out(limit)))
        }))
    }
}

impl Session {
    async fn open(server: &Server) -> Result<Self, StoreError> {
        let (client, mut connection) = server.connect().await.map_err(|error| StoreError::Away(error.to_string()))?;
        let is_unreplicated = Arc::new(AtomicBool::new(false));
        let warned = Arc::clone(&is_unreplicated);
        // The connection passes a warning on before it passes the result that follows.
        let drive = async move {
            while let Some(Ok(message)) = poll_fn(|cx| connection.poll_message(cx)).await {
                // The text depends on the server's language, and the code is that of any warning.
                if matches!(message, AsyncMessage::Notice(notice) if notice.file() == Some("syncrep.c")) {
                    warned.store(true, SeqCst);
                }
            }
        };
        Ok(Self { client, is_unreplicated, _connection: AbortOnDropHandle::new(Handle::current().spawn(drive)) })
    }
}

impl Turn<'_> {
    /// Returns whether the connection was opened for this turn.
    pub(super) fn is_new(&self) -> bool {
        self.is_new
    }

    /// Runs a statement for up to `store.timeout`, and ends the turn.
    pub(super) async fn run<T>(
        self,
        statement: impl AsyncFnOnce(&Client) -> Result<T, tokio_postgres::Error>,
    ) -> Result<T, StoreError> {
        let limit = self.lane.timeout;
        let result = timeout(limit, statement(&self.session.client)).await.map_err(|_| StoreError::timed_out(limit))?;
        self.end(result)
    }

    /// Judges the result of the turn. The connection stays only if the server has given a clear answer.
    fn end<T>(mut self, result: Result<T, tokio_postgres::Error>) -> Result<T, StoreError> {
        if self.session.is_unreplicated.load(SeqCst) {
            return Err(StoreError::Away("the server has stopped waiting for its synchronous standby".to_owned()));
        }
        let result = result.map_err(|error| match error.as_db_error() {
            Some(lock) if *lock.code() == SqlState::LOCK_NOT_AVAILABLE => {
                StoreError::Locked(format!("another session holds a lock: {}", describe(lock)))
            }
            Some(refusal) if is_refusal(refusal) => StoreError::Refused(describe(refusal)),
            Some(other) => StoreError::Away(describe(other)),
            None => StoreError::Away(with_causes(&error)),
        });
        if !matches!(result, Err(StoreError::Away(_))) {
            *self.lane.last_progress.lock() = Instant::now();
            *self.connection = Connection::Open(self.session);
        }
        result
    }
}

/// Leaves out the detail, which quotes the data.
fn describe(error: &DbError) -> String {
    format!("{} ({})", error.message(), error.code().code())
}

/// Returns whether the server has rolled a statement back, for a reason that another attempt would meet too.
fn is_refusal(error: &DbError) -> bool {
    // These are the classes of data, constraints, rights and names, limits, and triggers.
    const CLASSES: [&str; 5] = ["22", "23", "42", "54", "P0"];
    const CODES: [SqlState; 4] =
        [SqlState::DISK_FULL, SqlState::CARDINALITY_VIOLATION, SqlState::DATA_CORRUPTED, SqlState::INDEX_CORRUPTED];
    let code = error.code();
    error.parsed_severity() == Some(Severity::Error)
        && (CODES.contains(code) || CLASSES.iter().any(|class| code.code().starts_with(class)))
}

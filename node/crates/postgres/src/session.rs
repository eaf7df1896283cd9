//! Runs statements on a single PostgreSQL connection, and classifies their errors.

use std::{
    error::Error as _,
    future::poll_fn,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use outpost_core::machine::disk;
use outpost_proto::text::with_causes;
use outpost_store::engine::StoreError;
use tokio::{runtime::Handle, time::timeout};
use tokio_postgres::{
    AsyncMessage, Client,
    error::{DbError, Severity, SqlState},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::server::{PgAddress, PgConnectError, PgConnection, PgServer};

/// The SQLSTATE that our functions raise for [`StoreError::Stale`].
const STALE: &str = "OP001";

/// An open connection to a server.
#[derive(Debug)]
pub(crate) struct PgSession {
    client: Client,
    pub(crate) address: PgAddress,
    /// The server's timeline, or `None` if the server doesn't reveal it.
    pub(crate) timeline: Option<Timeline>,
    pub(crate) is_read_only: bool,
    /// See [`Primary::is_current`](crate::primary::Primary::is_current).
    pub(crate) generation: u64,
    /// Whether the server gave up waiting for a synchronous standby. When that happens, PostgreSQL emits a warning but
    /// still reports success.
    is_unreplicated: Arc<AtomicBool>,
    /// Whether the network has ended the connection, as opposed to the server or a proxy.
    is_dropped: Arc<AtomicBool>,
    /// Closes the socket when cancelled. Dropping the client would wait for the outstanding responses first.
    closed: CancellationToken,
}

/// A server's place in the history of its database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Timeline {
    /// The system identifier, which a primary shares with its standbys.
    origin: i64,
    pub(crate) number: u32,
}

impl Timeline {
    /// Returns `true` if a server on this timeline was promoted after `other` had begun.
    pub(crate) fn supersedes(self, other: Self) -> bool {
        self.origin == other.origin && self.number > other.number
    }
}

impl From<PgConnectError> for StoreError {
    fn from(error: PgConnectError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl PgSession {
    pub(crate) async fn open(server: &PgServer, address: &PgAddress) -> Result<Self, StoreError> {
        let (client, mut connection) = connect_off_workers(server, address).await?;
        let is_unreplicated = Arc::new(AtomicBool::new(false));
        let warned = Arc::clone(&is_unreplicated);
        // The connection yields a notice before the result that follows it, so the flag is always set in time.
        let is_dropped = Arc::new(AtomicBool::new(false));
        let dropped = Arc::clone(&is_dropped);
        let drive = async move {
            while let Some(message) = poll_fn(|cx| connection.poll_message(cx)).await {
                match message {
                    // Match on the source file, because the message is localized and the code is a generic warning.
                    Ok(AsyncMessage::Notice(notice)) if notice.file() == Some("syncrep.c") => {
                        warned.store(true, SeqCst)
                    }
                    Ok(_) => {}
                    Err(error) => return dropped.store(is_network_failure(&error), SeqCst),
                }
            }
        };
        // The task ends once the session has been dropped and the server has been told, or when the token is cancelled.
        let closed = CancellationToken::new();
        Handle::current().spawn(closed.clone().run_until_cancelled_owned(drive));
        let address = address.clone();
        let mut session = Self {
            client,
            address,
            timeline: None,
            is_read_only: false,
            generation: 0,
            is_unreplicated,
            is_dropped,
            closed,
        };
        session.inspect().await?;
        Ok(session)
    }

    /// Finds out whether the server accepts writes, and its timeline.
    async fn inspect(&mut self) -> Result<(), StoreError> {
        const READ_ONLY: &str = "SELECT current_setting('transaction_read_only')";
        // A WAL file name starts with the timeline. Calling these functions on a standby would log an error.
        const TIMELINE: &str = "SELECT system_identifier, left(pg_walfile_name(pg_current_wal_lsn()), 8) \
                                FROM pg_control_system() WHERE NOT pg_is_in_recovery()";
        let guard = self.close_on_drop();
        let (read_only, timeline) =
            tokio::join!(self.client.query_typed_one(READ_ONLY, &[]), self.client.query_typed_one(TIMELINE, &[]));
        let read_only: String = read_only.and_then(|row| row.try_get(0)).map_err(|error| classify(&error))?;
        guard.disarm();
        self.is_read_only = read_only != "off";
        // Some managed services don't offer these functions. They stop a former primary themselves.
        if let Ok(row) = timeline {
            let number = row.try_get(1).ok().and_then(|hex| u32::from_str_radix(hex, 16).ok());
            self.timeline = row.try_get(0).ok().zip(number).map(|(origin, number)| Timeline { origin, number });
        }
        Ok(())
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.is_cancelled() || self.client.is_closed()
    }

    pub(crate) fn is_dropped(&self) -> bool {
        self.is_dropped.load(SeqCst)
    }

    /// Makes a round trip, however long that takes. This method is cancel safe.
    pub(crate) async fn ping(&self) -> Result<(), StoreError> {
        self.client.batch_execute("").await.map_err(|error| classify(&error))
    }

    fn close_on_drop(&self) -> DropGuard {
        self.closed.clone().drop_guard()
    }

    /// Executes a statement, waiting up to `limit`.
    ///
    /// The connection is closed if the outcome is unknown or the future is dropped, because later statements would
    /// otherwise queue up behind the abandoned one.
    pub(crate) async fn run<T>(
        &self,
        limit: Duration,
        statement: impl AsyncFnOnce(&Client) -> Result<T, tokio_postgres::Error>,
    ) -> Result<T, StoreError> {
        let guard = self.close_on_drop();
        let result = timeout(limit, statement(&self.client)).await.map_err(|_| StoreError::timed_out(limit))?;
        if self.is_unreplicated.load(SeqCst) {
            return Err(StoreError::Unavailable(
                "commit may not be replicated: the server stopped waiting for its synchronous standby".to_owned(),
            ));
        }
        let result = result.map_err(|error| classify(&error));
        if !matches!(result, Err(StoreError::Unavailable(_))) {
            guard.disarm();
        }
        result
    }
}

/// Connects on a blocking thread, because SCRAM derives a key from the password. That takes milliseconds by design, and
/// long enough in a debug build to stall the node.
async fn connect_off_workers(server: &PgServer, address: &PgAddress) -> Result<PgConnection, PgConnectError> {
    let server = server.clone();
    let address = address.clone();
    let runtime = Handle::current();
    let abandoned = CancellationToken::new();
    let _guard = abandoned.clone().drop_guard();
    let connected = disk::blocking(move || runtime.block_on(abandoned.run_until_cancelled(server.connect(&address))));
    connected.await?.expect("the attempt is only abandoned when this future is dropped")
}

/// Returns `true` if the keepalive probes of a connection have gone unanswered, or have been met with a reset.
fn is_network_failure(error: &tokio_postgres::Error) -> bool {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
    cause.is_some_and(|cause| cause.kind() != io::ErrorKind::UnexpectedEof)
}

fn classify(error: &tokio_postgres::Error) -> StoreError {
    match error.as_db_error() {
        Some(stale) if stale.code().code() == STALE => StoreError::Stale,
        Some(lock) if *lock.code() == SqlState::LOCK_NOT_AVAILABLE => {
            StoreError::Locked(format!("blocked by a lock held by another database session: {}", describe(lock)))
        }
        Some(rejection) if is_rejection(rejection) => StoreError::Rejected(describe(rejection)),
        Some(other) => StoreError::Unavailable(describe(other)),
        None => StoreError::Unavailable(with_causes(error)),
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
    const CODES: [SqlState; 5] = [
        SqlState::DISK_FULL,
        SqlState::CARDINALITY_VIOLATION,
        SqlState::DATA_CORRUPTED,
        SqlState::INDEX_CORRUPTED,
        SqlState::INVALID_SCHEMA_NAME,
    ];
    let code = error.code();
    error.parsed_severity() == Some(Severity::Error)
        && (CODES.contains(code) || CLASSES.iter().any(|class| code.code().starts_with(class)))
}

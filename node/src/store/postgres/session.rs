//! Keeps one connection to PostgreSQL, and judges the results of its statements.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use outpost_proto::text::with_causes;
use tokio::{
    runtime::Handle,
    sync::{Mutex, MutexGuard},
};
use tokio_postgres::{
    AsyncMessage, Client,
    error::{DbError, Severity, SqlState},
};
use tokio_util::task::AbortOnDropHandle;

use super::server::Server;
use crate::store::engine::StoreError;

/// A connection that is opened when it is needed, and that has one statement at a time.
#[derive(Debug, Default)]
pub(super) struct Lane(Mutex<Option<Session>>);

#[derive(Debug)]
struct Session {
    client: Client,
    /// Whether the server has stopped waiting for a synchronous standby. It then reports a success, with a warning.
    is_unreplicated: Arc<AtomicBool>,
    _connection: AbortOnDropHandle<()>,
}

/// The use of a lane. Dropping it closes the connection, since a statement goes on without its future.
pub(super) struct Turn<'a> {
    lane: MutexGuard<'a, Option<Session>>,
    session: Session,
    is_new: bool,
}

impl Lane {
    pub(super) async fn turn(&self, server: &Server) -> Result<Turn<'_>, StoreError> {
        let mut lane = self.0.lock().await;
        match lane.take().filter(|session| !session.client.is_closed()) {
            Some(session) => Ok(Turn { lane, session, is_new: false }),
            None => Ok(Turn { lane, session: Session::open(server).await?, is_new: true }),
        }
    }
}

impl Session {
    async fn open(server: &Server) -> Result<Self, StoreError> {
        let (client, mut connection) = server.connect().await.map_err(StoreError::Away)?;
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
    pub(super) fn client(&self) -> &Client {
        &self.session.client
    }

    /// Returns whether the connection was opened for this turn.
    pub(super) fn is_new(&self) -> bool {
        self.is_new
    }

    /// Judges the result of the turn. The connection stays only if the server has given a clear answer.
    pub(super) fn end<T>(mut self, result: Result<T, tokio_postgres::Error>) -> Result<T, StoreError> {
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
            *self.lane = Some(self.session);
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

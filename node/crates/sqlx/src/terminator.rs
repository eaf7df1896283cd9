//! Ends the sessions of direct connections by their process ID, many at a time over one connection.
//!
//! This runs on the control threads. sqlx doesn't yield while it discards rows that arrive faster than it reads them, so
//! a few dropped queries can block all the workers until their sessions end.

use std::{future::poll_fn, pin::pin, sync::Arc, task::Poll, time::Duration};

use outpost_migrate::text::{literal, run};
use outpost_postgres::COPY_CHECK;
use parking_lot::Mutex;
use sqlx::{PgConnection, Row as _, postgres::PgConnectOptions};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
    time::{Instant, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use crate::session_tag::{MAY_SIGNAL, close, send_signals};

/// Interval at which blocked threads are looked for, and time after which a thread counts as one.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of requests that wait, and that one statement serves.
const MAX_REQUESTS: usize = 256;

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

    /// Returns a condition on `pg_stat_activity`.
    fn select(self, when: When) -> String {
        let Self { pid, seen_at } = self;
        let session = format!("pid = {pid} AND backend_start <= to_timestamp({seen_at})");
        match when {
            When::Always => session,
            When::Busy => {
                format!("{session} AND state = 'active' AND query NOT IN ('ROLLBACK', {})", literal(COPY_CHECK))
            }
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum When {
    Always,
    /// Only if the session is running a statement of the application.
    Busy,
}

#[derive(Debug)]
pub(crate) struct Terminator {
    shared: Arc<Sessions>,
    requests: mpsc::Sender<Request>,
    _task: AbortOnDropHandle<()>,
}

/// Dropping the sender says that the request has been served.
type Request = (Backend, When, oneshot::Sender<()>);

#[derive(Debug, Default)]
struct Sessions {
    /// The options of new connections, unless those pass through the tunnel.
    options: Mutex<Option<Arc<PgConnectOptions>>>,
    /// The connections that a thread is reading from, and since when.
    polled: Mutex<Vec<(Backend, Instant)>>,
}

impl Terminator {
    pub(crate) fn start(control: &Handle) -> Self {
        let shared = Arc::new(Sessions::default());
        let (requests, receiver) = mpsc::channel(MAX_REQUESTS);
        let task = control.spawn(Arc::clone(&shared).serve(receiver));
        Self { shared, requests, _task: AbortOnDropHandle::new(task) }
    }

    /// Sets the options of direct connections, or `None` if the pool uses the tunnel.
    pub(crate) fn set_options(&self, options: Option<PgConnectOptions>) {
        *self.shared.options.lock() = options.map(Arc::new);
    }

    pub(crate) fn is_direct(&self) -> bool {
        self.shared.options.lock().is_some()
    }

    /// Waits until the server has signalled the session, or that has failed. Returns `false` if the node has stopped.
    pub(crate) async fn end(&self, backend: Backend, when: When) -> bool {
        let (done, response) = oneshot::channel();
        let is_running = self.requests.send((backend, when, done)).await.is_ok();
        let _ = response.await;
        is_running
    }

    /// Runs `work` on the connection of `backend`. If that blocks the thread, this ends the session and returns `None`.
    pub(crate) async fn watch<T>(&self, backend: Backend, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        poll_fn(|cx| {
            self.shared.polled.lock().push((backend, Instant::now()));
            let poll = work.as_mut().poll(cx);
            let mut polled = self.shared.polled.lock();
            // The signal may still be on its way, so nobody else must get the connection.
            let Some(index) = polled.iter().position(|(other, _)| *other == backend) else { return Poll::Ready(None) };
            polled.swap_remove(index);
            poll.map(Some)
        })
        .await
    }
}

impl Sessions {
    async fn serve(self: Arc<Self>, mut receiver: mpsc::Receiver<Request>) {
        let mut connection = None;
        loop {
            let mut requests = Vec::new();
            if timeout(WATCH_INTERVAL, receiver.recv_many(&mut requests, MAX_REQUESTS)).await == Ok(0) {
                return;
            }
            let mut sessions = Vec::from_iter(requests.iter().map(|&(backend, when, _)| backend.select(when)));
            for (backend, _) in self.polled.lock().extract_if(.., |(_, since)| since.elapsed() >= WATCH_INTERVAL) {
                sessions.push(backend.select(When::Always));
            }
            if sessions.is_empty() {
                close(connection.take()).await;
                continue;
            }
            let Some(options) = self.options.lock().clone() else {
                // The pool has switched to the tunnel, so these sessions belong to a former primary.
                continue;
            };
            let sessions = sessions.join(" OR ");
            let script =
                format!("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {MAY_SIGNAL} AND ({sessions});");
            connection = send_signals(connection, &options, &script).await;
        }
    }
}

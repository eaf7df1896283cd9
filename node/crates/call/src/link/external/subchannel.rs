//! Connection pool for a single external server.
//!
//! Servers limit the number of concurrent streams per connection, often to 100. Calls over the limit would be queued,
//! possibly forever if the existing streams are long-lived. To avoid this, we open additional connections, as described
//! in gRPC proposal A105.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use http_body::Frame;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use tonic::{Status, body::Body};
use tower::{service_fn, util::BoxCloneService};

use super::{
    connection::{Connection, Dialer},
    details,
    error::ExternalServerError,
};
use crate::{
    context::message::{Request, Response},
    link::SendError,
};

/// Maximum number of connections per server. Once all of them are saturated, further calls are queued.
const MAX_CONNECTIONS: usize = 32;

/// A pool of connections to one server.
///
/// If any connection closes, the entire subchannel is replaced, because the server may have restarted with a different
/// version.
#[derive(Debug)]
pub struct Subchannel {
    pub server: SocketAddr,
    dialer: Dialer,
    /// Open connections. This is never empty, and each in-flight call holds a reference to the connection it uses.
    connections: Mutex<Vec<Arc<Connection>>>,
    /// Concurrent stream limit that the server advertised on the first connection.
    max_streams: Arc<AtomicUsize>,
    /// Ensures that only one call at a time opens a new connection.
    dialing: tokio::sync::Mutex<()>,
    /// Whether an attempt to open an additional connection has failed since the last health check.
    dial_failed: AtomicBool,
}

fn calls(connection: &Arc<Connection>) -> usize {
    // The pool holds one reference, and every other one belongs to a call.
    Arc::strong_count(connection) - 1
}

/// Wraps a response body to sanitize the status details in its trailers and to keep the call counted against its
/// connection.
fn response_body(body: Body, connection: Arc<Connection>) -> Body {
    Body::new(body.map_frame(move |mut frame: Frame<Bytes>| {
        let _held = &connection;
        if let Some(trailers) = frame.trailers_mut() {
            details::rewrite(trailers);
        }
        frame
    }))
}

impl Subchannel {
    /// Creates a subchannel by opening its first connection.
    pub(super) async fn open(dialer: Dialer) -> Result<Arc<Self>, ExternalServerError> {
        let max_streams = Arc::new(AtomicUsize::new(usize::MAX));
        let first = dialer.connect(Arc::clone(&max_streams)).await?;
        Ok(Arc::new(Self {
            server: dialer.server,
            dialer,
            connections: Mutex::new(vec![Arc::new(first)]),
            max_streams,
            dialing: tokio::sync::Mutex::default(),
            dial_failed: AtomicBool::new(false),
        }))
    }

    /// Sends a request and returns once the response headers are received. Dropping the future cancels the call on the
    /// server.
    pub async fn send(&self, request: Request) -> Result<Response, SendError> {
        let connection = match self.available() {
            Some(connection) => connection,
            None => Box::pin(self.open_additional()).await,
        };
        let mut response = connection.send(request, &self.dialer).await?;
        details::rewrite(response.headers_mut());
        Ok(response.map(|body| response_body(body, connection)))
    }

    /// Returns the first connection with spare capacity. Closed connections take precedence, so that the health check
    /// notices them.
    fn available(&self) -> Option<Arc<Connection>> {
        let connections = self.connections.lock();
        if let Some(closed) = connections.iter().find(|connection| connection.is_closed()) {
            return Some(Arc::clone(closed));
        }
        connections.iter().find(|connection| calls(connection) < self.max_streams.load(Ordering::Relaxed)).cloned()
    }

    /// Opens an additional connection if possible, and returns the least loaded connection.
    async fn open_additional(&self) -> Arc<Connection> {
        let _dialing = self.dialing.lock().await;
        // Another call may have opened a connection while we were waiting for the lock.
        if let Some(connection) = self.available() {
            return connection;
        }
        if self.connections.lock().len() < MAX_CONNECTIONS && !self.dial_failed.load(Ordering::Relaxed) {
            match self.dialer.connect(Arc::default()).await {
                Ok(connection) => self.connections.lock().push(Arc::new(connection)),
                Err(error) => {
                    let error = error.to_string();
                    tracing::warn!(server = %self.server, error, "failed to open additional connection to external server");
                    self.dial_failed.store(true, Ordering::Relaxed);
                }
            }
        }
        self.connections
            .lock()
            .iter()
            .min_by_key(|it| calls(it))
            .cloned()
            .expect("the first connection is never removed")
    }

    /// Closes the newest connection if it is idle and the others are at most half full.
    pub(super) fn trim(&self) {
        // This runs after every health check, which limits how often a failed dial is retried.
        self.dial_failed.store(false, Ordering::Relaxed);
        let mut connections = self.connections.lock();
        let Some((last, others @ [_, ..])) = connections.split_last() else { return };
        let capacity = self.max_streams.load(Ordering::Relaxed).saturating_mul(others.len());
        if calls(last) == 0 && others.iter().map(calls).sum::<usize>() <= capacity / 2 {
            connections.pop();
        }
    }

    /// Checks that the server still accepts connections, and aborts all in-flight calls if it doesn't.
    pub(super) async fn probe(&self) -> Result<(), ExternalServerError> {
        if let Err(error) = self.dialer.connect(Arc::default()).await {
            self.dialer.abort.cancel();
            return Err(error);
        }
        Ok(())
    }

    /// Waits for a signal that a connection may have been closed.
    pub(super) async fn recheck_requested(&self) {
        self.dialer.recheck.notified().await;
    }

    /// Returns a transport for use with tonic clients. Transport errors are mapped to `UNAVAILABLE`.
    pub(super) fn transport(self: &Arc<Self>) -> BoxCloneService<Request, Response, Status> {
        let subchannel = Arc::clone(self);
        BoxCloneService::new(service_fn(move |request| {
            let subchannel = Arc::clone(&subchannel);
            async move { subchannel.send(request).await.map_err(Status::from) }
        }))
    }
}

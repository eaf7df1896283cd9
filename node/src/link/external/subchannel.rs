//! The connections to one server of an external module.
//!
//! A server limits the calls on a connection, often to 100. Further calls would wait for one of those to end, which a
//! stream may never do. So they get another connection, as in gRPC's proposal A105.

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
    error::ServerError,
};
use crate::{
    context::message::{Request, Response},
    link::SendError,
};

/// The most connections to one server. Beyond them, calls wait.
const MAX_CONNECTIONS: usize = 32;

/// The connections to a server. If one ends, the subchannel is replaced: the server may be another program by then.
#[derive(Debug)]
pub(crate) struct Subchannel {
    pub(crate) server: SocketAddr,
    dialer: Dialer,
    /// The connections, of which there is at least one. Each call holds its connection.
    connections: Mutex<Vec<Arc<Connection>>>,
    /// The most calls on a connection, as the server has said on the first one.
    max_streams: Arc<AtomicUsize>,
    /// Held by the call that makes a connection.
    dialing: tokio::sync::Mutex<()>,
    /// Whether the server has refused a further connection since its last health check.
    is_refused: AtomicBool,
}

fn calls(connection: &Arc<Connection>) -> usize {
    Arc::strong_count(connection) - 1
}

/// Returns a body that holds its connection, and rewrites the status details in its trailers.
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
    /// Makes the first connection.
    pub(super) async fn open(dialer: Dialer) -> Result<Arc<Self>, ServerError> {
        let max_streams = Arc::new(AtomicUsize::new(usize::MAX));
        let first = dialer.connect(Arc::clone(&max_streams)).await?;
        Ok(Arc::new(Self {
            server: dialer.server,
            dialer,
            connections: Mutex::new(vec![Arc::new(first)]),
            max_streams,
            dialing: tokio::sync::Mutex::default(),
            is_refused: AtomicBool::new(false),
        }))
    }

    /// Sends a request, and returns the head of the answer. Dropping the future ends the call at the server.
    pub(crate) async fn send(&self, request: Request) -> Result<Response, SendError> {
        let connection = match self.free() {
            Some(connection) => connection,
            None => Box::pin(self.another()).await,
        };
        let mut response = connection.send(request, &self.dialer).await?;
        details::rewrite(response.headers_mut());
        Ok(response.map(|body| response_body(body, connection)))
    }

    /// Returns the first connection with room for a call. A closed one comes first, so that the health check meets it.
    fn free(&self) -> Option<Arc<Connection>> {
        let connections = self.connections.lock();
        if let Some(closed) = connections.iter().find(|connection| connection.is_closed()) {
            return Some(Arc::clone(closed));
        }
        connections.iter().find(|connection| calls(connection) < self.max_streams.load(Ordering::Relaxed)).cloned()
    }

    /// Returns a new connection, or else the one with the fewest calls.
    async fn another(&self) -> Arc<Connection> {
        let _dialing = self.dialing.lock().await;
        if let Some(connection) = self.free() {
            return connection;
        }
        if self.connections.lock().len() < MAX_CONNECTIONS && !self.is_refused.load(Ordering::Relaxed) {
            match self.dialer.connect(Arc::default()).await {
                Ok(connection) => self.connections.lock().push(Arc::new(connection)),
                Err(error) => {
                    let error = error.to_string();
                    tracing::warn!(server = %self.server, error, "an external server takes no further connection");
                    self.is_refused.store(true, Ordering::Relaxed);
                }
            }
        }
        self.connections.lock().iter().min_by_key(|it| calls(it)).cloned().expect("the first connection stays")
    }

    /// Closes the last connection, if the others are at most half full.
    pub(super) fn trim(&self) {
        self.is_refused.store(false, Ordering::Relaxed);
        let mut connections = self.connections.lock();
        let Some((last, others @ [_, ..])) = connections.split_last() else { return };
        let room = self.max_streams.load(Ordering::Relaxed).saturating_mul(others.len());
        if calls(last) == 0 && others.iter().map(calls).sum::<usize>() <= room / 2 {
            connections.pop();
        }
    }

    /// Checks that the server still takes connections, and ends all calls if it does not.
    pub(super) async fn probe(&self) -> Result<(), ServerError> {
        if let Err(error) = self.dialer.connect(Arc::default()).await {
            self.dialer.abort.cancel();
            return Err(error);
        }
        Ok(())
    }

    /// Waits until a connection may have ended.
    pub(super) async fn doubted(&self) {
        self.dialer.recheck.notified().await;
    }

    /// Returns a transport for tonic's clients. A call without an answer is UNAVAILABLE.
    pub(super) fn transport(self: &Arc<Self>) -> BoxCloneService<Request, Response, Status> {
        let subchannel = Arc::clone(self);
        BoxCloneService::new(service_fn(move |request| {
            let subchannel = Arc::clone(&subchannel);
            async move { subchannel.send(request).await.map_err(Status::from) }
        }))
    }
}

//! HTTP/2 connections to external servers.
//!
//! Keepalive pings are disabled, because by default gRPC servers close connections that ping more than once every five
//! minutes.

use std::{
    future::poll_fn,
    net::SocketAddr,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use http::{
    Method, Uri, Version, header,
    uri::{Authority, Scheme},
};
use hyper::client::conn::http2;
use hyper_util::rt::TokioIo;
use outpost_core::BoxError;
use outpost_proto::external::Address;
use outpost_security::ExternalTrust;
use tokio::{
    sync::{Notify, oneshot},
    time::timeout,
};
use tokio_util::{io::InspectReader, sync::CancellationToken};
use tonic::body::Body;

use super::{ExternalModules, UpstreamMonitor, error::ExternalServerError};
use crate::{
    context::message::{Request, Response, prepared},
    executor::{CoalescedWrites, ConnectionTask, PollLoop, StreamExecutor, YieldOnce},
    link::{CONNECTION_WINDOW, MAX_RESET_STREAMS, STREAM_WINDOW, SendError, received_body::ReceivedBody},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum size of response headers, in bytes. This has to accommodate error details.
const MAX_HEADERS: u32 = 256 << 10;

/// A connection to an external server. After it is dropped, the socket stays open until all in-flight calls have
/// completed.
#[derive(Debug)]
pub(super) struct Connection {
    sender: http2::SendRequest<Body>,
    origin: (Scheme, Authority),
}

/// Opens connections to a single server and holds the state they share.
#[derive(Debug)]
pub(super) struct Dialer {
    address: Address,
    pub(super) server: SocketAddr,
    trust: ExternalTrust,
    externals: Weak<ExternalModules>,
    /// Notified when a connection may have been closed, to trigger an early health check.
    pub(super) recheck: Arc<Notify>,
    /// Cancelling this token closes all connections and aborts their calls.
    pub(super) abort: CancellationToken,
}

impl Dialer {
    pub(super) fn new(monitor: &UpstreamMonitor, address: &Address, server: SocketAddr) -> Self {
        Self {
            address: address.clone(),
            server,
            trust: monitor.contract.trust.clone(),
            externals: Weak::clone(&monitor.externals),
            recheck: Arc::default(),
            abort: CancellationToken::new(),
        }
    }

    /// Connects to the server and waits for its first HTTP/2 frame, which a server sends even when all of its handlers
    /// are busy.
    ///
    /// While the connection is open, `max_streams` is kept up to date with the server's concurrent stream limit.
    pub(super) async fn connect(&self, max_streams: Arc<AtomicUsize>) -> Result<Connection, ExternalServerError> {
        let Self { address, trust, .. } = self;
        let server = self.server;
        let abort = self.abort.child_token();
        // Stop the connection task if we fail or time out after spawning it.
        let unfinished = abort.clone().drop_guard();
        let connecting = async {
            let name = trust.server_name(address);
            let port = server.port();
            // IPv6 addresses must be enclosed in brackets in a URI authority.
            let host = if name.contains(':') { format!("[{name}]") } else { name };
            let (scheme, default_port) = if address.tls { (Scheme::HTTPS, 443) } else { (Scheme::HTTP, 80) };
            let origin = (scheme, if port == default_port { host } else { format!("{host}:{port}") }.parse()?);
            let (first_read_tx, first_read_rx) = oneshot::channel();
            let mut first_read_tx = Some(first_read_tx);
            let stream = InspectReader::new(trust.connect(address, server).await?, move |_| {
                if let Some(first_read_tx) = first_read_tx.take() {
                    let _ = first_read_tx.send(());
                }
            });
            let streams = StreamExecutor::attached();
            let turn = YieldOnce::default();
            let (sender, mut connection) = http2::Builder::new(streams.clone())
                .initial_stream_window_size(STREAM_WINDOW)
                .initial_connection_window_size(CONNECTION_WINDOW)
                .max_header_list_size(MAX_HEADERS)
                .max_concurrent_reset_streams(MAX_RESET_STREAMS)
                .max_local_error_reset_streams(None)
                .handshake(TokioIo::new(CoalescedWrites::new(stream, Some(turn.clone()))))
                .await?;
            // The server can change its stream limit at any time with a `SETTINGS` frame, so refresh it on every poll.
            let connection = poll_fn(move |cx| {
                max_streams.store(connection.current_max_send_streams(), Ordering::Relaxed);
                connection.poll_unpin(cx)
            });
            let ended = Arc::clone(&self.recheck);
            let running =
                PollLoop::with(turn).around(ConnectionTask::new(connection.map(move |_| ended.notify_one()), streams));
            self.externals
                .upgrade()
                .ok_or("this node is shutting down")?
                .spawn(abort.clone().run_until_cancelled_owned(running).map(drop).boxed());
            first_read_rx
                .await
                .map_err(|_| "server closed the connection; check whether it requires TLS or a client certificate")?;
            unfinished.disarm();
            Ok::<_, BoxError>(Connection { sender, origin })
        };
        let connected = timeout(CONNECT_TIMEOUT, connecting).await;
        connected
            .map_err(|_| ExternalServerError::ConnectTimeout(CONNECT_TIMEOUT))?
            .map_err(ExternalServerError::Connect)
    }
}

impl Connection {
    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Sends a request and returns once the response headers are received. Dropping the future cancels the call on the
    /// server.
    pub(super) async fn send(&self, request: Request, dialer: &Dialer) -> Result<Response, SendError> {
        let mut request = prepared(request);
        let mut uri = std::mem::take(request.uri_mut()).into_parts();
        uri.scheme = Some(self.origin.0.clone());
        uri.authority = Some(self.origin.1.clone());
        *request.uri_mut() = Uri::from_parts(uri).unwrap_or_default();
        *request.method_mut() = Method::POST;
        *request.version_mut() = Version::HTTP_2;
        if let Some(token) = dialer.trust.token() {
            request.headers_mut().insert(header::AUTHORIZATION, token);
        }
        match self.sender.clone().try_send_request(request).await {
            Ok(response) => Ok(response.map(ReceivedBody::of_stream)),
            Err(error) => {
                // The connection may be broken, so check the server now rather than at the next interval.
                dialer.recheck.notify_one();
                match error.into() {
                    SendError::Broken(_) if dialer.abort.is_cancelled() => {
                        Err(SendError::Broken("server stopped responding".to_owned()))
                    }
                    other => Err(other),
                }
            }
        }
    }
}

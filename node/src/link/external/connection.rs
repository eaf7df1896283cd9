//! An HTTP/2 connection to one server of an external module.
//!
//! It sends no pings: gRPC servers close a connection that pings more often than every five minutes.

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
use outpost_proto::external::Address;
use tokio::{
    sync::{Notify, oneshot},
    time::timeout,
};
use tokio_util::{io::InspectReader, sync::CancellationToken};
use tonic::body::Body;

use super::{Externals, Watcher, error::ServerError};
use crate::{
    BoxError,
    context::message::{Request, Response, prepared},
    executor::{CoalescedWrites, ConnectionTask, PollLoop, StreamExecutor, YieldOnce},
    link::{CONNECTION_WINDOW, MAX_FORGOTTEN, STREAM_WINDOW, SendError, received_body::ReceivedBody},
    security::ExternalTrust,
};

const CONNECT_LIMIT: Duration = Duration::from_secs(3);
/// The most bytes of an answer's headers, which have the details of an error.
const MAX_HEADERS: u32 = 256 << 10;

/// A connection. It ends once this value is dropped and its last call has ended.
#[derive(Debug)]
pub(super) struct Connection {
    sender: http2::SendRequest<Body>,
    origin: (Scheme, Authority),
}

/// The maker of connections to one server, and the things that they share.
#[derive(Debug)]
pub(super) struct Dialer {
    address: Address,
    pub(super) server: SocketAddr,
    trust: ExternalTrust,
    externals: Weak<Externals>,
    /// Notified when a connection may have ended.
    pub(super) recheck: Arc<Notify>,
    /// Ends the connections with all their calls.
    pub(super) abort: CancellationToken,
}

impl Dialer {
    pub(super) fn new(watcher: &Watcher, address: &Address, server: SocketAddr) -> Self {
        Self {
            address: address.clone(),
            server,
            trust: watcher.contract.trust.clone(),
            externals: Weak::clone(&watcher.externals),
            recheck: Arc::default(),
            abort: CancellationToken::new(),
        }
    }

    /// Connects, and waits for the server's first frame. A server sends that even if all its handlers are busy. The
    /// connection keeps `max_streams` at the number of calls that the server allows on it.
    pub(super) async fn connect(&self, max_streams: Arc<AtomicUsize>) -> Result<Connection, ServerError> {
        let Self { address, trust, .. } = self;
        let server = self.server;
        let abort = self.abort.child_token();
        let unfinished = abort.clone().drop_guard();
        let connecting = async {
            let name = trust.server_name(address);
            let port = server.port();
            let host = if name.contains(':') { format!("[{name}]") } else { name };
            let (scheme, usual) = if address.tls { (Scheme::HTTPS, 443) } else { (Scheme::HTTP, 80) };
            let origin = (scheme, if port == usual { host } else { format!("{host}:{port}") }.parse()?);
            let (speaks, spoke) = oneshot::channel();
            let mut speaks = Some(speaks);
            let stream = InspectReader::new(trust.connect(address, server).await?, move |_| {
                if let Some(speaks) = speaks.take() {
                    let _ = speaks.send(());
                }
            });
            let streams = StreamExecutor::staying();
            let turn = YieldOnce::default();
            let (sender, mut connection) = http2::Builder::new(streams.clone())
                .initial_stream_window_size(STREAM_WINDOW)
                .initial_connection_window_size(CONNECTION_WINDOW)
                .max_header_list_size(MAX_HEADERS)
                .max_concurrent_reset_streams(MAX_FORGOTTEN)
                .max_local_error_reset_streams(None)
                .handshake(TokioIo::new(CoalescedWrites::new(stream, Some(turn.clone()))))
                .await?;
            let connection = poll_fn(move |cx| {
                max_streams.store(connection.current_max_send_streams(), Ordering::Relaxed);
                connection.poll_unpin(cx)
            });
            let ended = Arc::clone(&self.recheck);
            let running =
                PollLoop::with(turn).around(ConnectionTask::new(connection.map(move |_| ended.notify_one()), streams));
            self.externals
                .upgrade()
                .ok_or("the node stops")?
                .spawn(abort.clone().run_until_cancelled_owned(running).map(drop).boxed());
            spoke.await.map_err(|_| "the server closed the connection; does it want TLS, or a client certificate?")?;
            unfinished.disarm();
            Ok::<_, BoxError>(Connection { sender, origin })
        };
        let connected = timeout(CONNECT_LIMIT, connecting).await;
        connected.map_err(|_| ServerError::ConnectTimeout(CONNECT_LIMIT))?.map_err(ServerError::Connect)
    }
}

impl Connection {
    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Sends a request, and returns the head of the answer. Dropping the future ends the call at the server.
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
                dialer.recheck.notify_one();
                match error.into() {
                    SendError::Broken(_) if dialer.abort.is_cancelled() => {
                        Err(SendError::Broken("the server no longer answers".to_owned()))
                    }
                    other => Err(other),
                }
            }
        }
    }
}

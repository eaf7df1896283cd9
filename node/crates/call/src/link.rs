//! Connections to other nodes. Each link has one connection per [`Lane`] for multiplexed unary calls, plus one for
//! calls that use a dedicated HTTP/2 stream.
//!
//! ```text
//! (unused) ─ first call ─▶ connecting ─▶ up ─▶ (lost) ─▶ connecting ...
//!                              └─ failed ─▶ down: calls fail fast; reconnects indefinitely with backoff
//! ```
//!
//! A connection is replaced when its certificates are about to expire, or when the peer stops accepting calls on it.
//! New calls use the replacement, and the old connection is closed once its in-flight calls have completed.
//!
//! Request and response bodies are forwarded as opaque bytes and are never decoded here.

pub mod cluster_check;
mod connection;
mod error;
pub mod external;
pub mod frame;
pub mod lane;
pub(crate) mod mux_client;
pub(crate) mod outgoing_stream;
pub mod received_body;
mod registry;
pub mod send_queue;

use std::{
    future::poll_fn,
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use http::{
    HeaderValue, Method, StatusCode, Version, header,
    uri::{self, Authority, PathAndQuery},
};
use http_body_util::Full;
use hyper::{
    body::Incoming,
    client::conn::{TrySendError, http2},
};
use hyper_util::rt::{TokioIo, TokioTimer};
use outpost_core::{
    machine::probes::{self, SafetyRule},
    util::{Backoff, Opaque},
};
use outpost_proto::{
    cluster::v1::{MultiplexResponse, MuxCall, MuxReply},
    id::{ModuleName, NodeId},
};
use outpost_security::NodeTls;
use tokio::time::{Instant, timeout};
use tokio_util::io::InspectReader;
use tonic::{Code, Status, Streaming, body::Body};
use tonic_prost::ProstDecoder;

use crate::{
    context::{
        arrival::{self, ForwardedContext},
        error::cause,
        message,
    },
    executor::{CoalescedWrites, ConnectionTask, PollLoop, StreamExecutor, YieldOnce},
};
use connection::{ConnectionFuture, ManagedConnection, NewConnection};
use error::LinkError;
use frame::EncodedCall;
use lane::Lane;
use mux_client::{MuxClient, MuxOutcome};
use received_body::ReceivedBody;
pub use {connection::ConnectionStats, registry::Links};

/// Timeout for establishing a connection. The same timeout applies to opening the mux stream.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Idle time after which an HTTP/2 keepalive ping is sent.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// How long to wait for a keepalive ping to be acknowledged. This must be short enough to detect a dead node, but long
/// enough to tolerate a busy one, because closing the connection fails every call on it.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest expected gap between reads from a healthy peer, in milliseconds. A peer that answers keepalive pings should
/// never be silent for longer.
const MAX_SILENCE_MS: u64 = 750;
/// Backoff for retrying a call or health check after a peer failure.
pub(crate) const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// HTTP/2 stream flow control window, which limits the amount of unread data per call.
pub const STREAM_WINDOW: u32 = 1 << 20;
/// HTTP/2 connection flow control window. This is the maximum that the protocol allows, because a smaller window would
/// let a few stalled streams block all the others.
pub const CONNECTION_WINDOW: u32 = (1 << 31) - 1;

/// Maximum size of request or response headers, in bytes.
///
/// Exceeding the limit by a wide margin closes the connection, which would fail unrelated calls. It is therefore set to
/// the highest allowed `ingress.max_header_list_size`, plus headroom for the headers that nodes add.
pub const MAX_HEADERS: u32 = 17 << 20;

/// Number of reset streams to track per connection, so that late frames for them can be ignored.
pub const MAX_RESET_STREAMS: usize = 10_000;

/// Maximum HTTP/2 frame size. Larger frames mean fewer system calls on both sides, but delay other calls on the same
/// connection.
pub const MAX_FRAME_SIZE: u32 = 128 << 10;

/// Path prefix for fetching responses that were too large for the mux stream (see `link.proto`).
pub const LARGE_RESPONSES_PATH: &str = "/outpost.cluster.v1.LargeResponses/";
/// Path of the gRPC method that opens a mux stream.
pub const MUX_PATH: &str = "/outpost.cluster.v1.Link/Multiplex";

type Sender = http2::SendRequest<Body>;

/// The set of connections to a single peer node.
///
/// Unary calls are multiplexed over one gRPC stream per lane. All other calls use a dedicated HTTP/2 stream.
#[derive(Debug)]
pub struct Link {
    pub node: NodeId,
    pub address: SocketAddr,
    streams: Opaque<ManagedConnection<Sender>>,
    /// Mux connection for small calls.
    mux: ManagedConnection<MuxClient>,
    /// Mux connection for larger calls.
    bulk: ManagedConnection<MuxClient>,
    in_flight: AtomicUsize,
    /// Moving average of the peer's response time, in microseconds.
    latency: AtomicU32,
    /// Time of the last response, in milliseconds since the link was created.
    last_response: AtomicU64,
    /// Time at which data was last received from the peer, including ping acknowledgements, in milliseconds since the
    /// link was created.
    last_read: Arc<AtomicU64>,
    /// Held while a ping is in flight.
    pinging: tokio::sync::Mutex<()>,
    created_at: Instant,
    keepalive_interval: Duration,
    trust: Opaque<NodeTls>,
    /// The `:authority` sent with each request, which identifies the target node and its cluster.
    authority: Authority,
}

/// The response to a multiplexed call.
#[derive(Debug)]
pub enum MuxResponse {
    Reply(MuxReply),
    /// The response was too large for the mux stream and was fetched separately.
    Fetched(message::Response),
}

/// Error returned when a request did not produce a response. The variant determines whether it is safe to retry.
#[derive(Debug)]
pub enum SendError {
    /// The request never left this process, and is handed back so that it can be sent elsewhere.
    NotSent(Box<message::Request>, String),
    /// The request is known not to have been processed by the peer.
    NotRun(String),
    /// The connection failed, and the peer may or may not have processed the request.
    Broken(String),
}

impl SendError {
    pub fn reason(self) -> String {
        let (Self::NotSent(_, reason) | Self::NotRun(reason) | Self::Broken(reason)) = self;
        reason
    }
}

impl From<SendError> for tonic::Status {
    fn from(send_error: SendError) -> Self {
        Self::unavailable(send_error.reason())
    }
}

impl From<TrySendError<message::Request>> for SendError {
    fn from(mut error: TrySendError<message::Request>) -> Self {
        let unsent = error.take_message();
        let error = error.into_error();
        let text = outpost_proto::text::with_causes(&error);
        match unsent {
            Some(request) => Self::NotSent(Box::new(request), text),
            None if was_not_run(&error) || probes::is_broken(SafetyRule::NoSecondAttempt) => Self::NotRun(text),
            None => Self::Broken(text),
        }
    }
}

impl Link {
    fn new(node: NodeId, address: SocketAddr, links: &Links) -> Arc<Self> {
        Arc::new(Self {
            authority: cluster_check::authority(&node, &links.cluster),
            node,
            address,
            streams: Opaque::new(ManagedConnection::new()),
            mux: ManagedConnection::new(),
            bulk: ManagedConnection::new(),
            in_flight: AtomicUsize::new(0),
            latency: AtomicU32::new(0),
            last_response: AtomicU64::new(0),
            last_read: Arc::default(),
            pinging: tokio::sync::Mutex::default(),
            created_at: Instant::now(),
            keepalive_interval: links.keepalive_interval,
            trust: Opaque::new(links.trust.clone()),
        })
    }

    /// Returns `true` if the link is down, in which case calls fail immediately.
    pub(crate) fn is_down(&self) -> bool {
        self.streams.is_down() || self.mux.is_down()
    }

    /// Returns the number of calls in flight.
    pub fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::Relaxed)
    }

    /// Returns the name and statistics of each connection.
    pub fn connections(&self) -> [(&'static str, ConnectionStats); 3] {
        [("mux", self.mux.stats()), ("bulk", self.bulk.stats()), ("streams", self.streams.stats())]
    }

    /// Returns the load balancing cost of sending one more call to this node.
    ///
    /// The cost is the latency multiplied by the load, as in Finagle's "peak EWMA" load balancer. The latency of an
    /// idle node is halved every second, so that a node that was slow once is eventually tried again.
    pub(crate) fn cost(&self) -> u64 {
        self.latency() * (self.in_flight.load(Ordering::Relaxed) as u64 + 1)
    }

    /// Returns the estimated response time of the node in microseconds. The result is at least 1.
    ///
    /// If the node has calls in flight but has gone silent, the estimate grows with the length of the silence. Without
    /// this, a dead node would soon appear to be the fastest and attract all traffic.
    pub(crate) fn latency(&self) -> u64 {
        let last_response = self.last_response.load(Ordering::Relaxed);
        let last_read = self.last_read.load(Ordering::Relaxed);
        let age = self.age();
        let took = u64::from(self.latency.load(Ordering::Relaxed));
        let silent = age.saturating_sub(last_response.max(last_read));
        let estimate = match self.in_flight() {
            // Halve the estimate for every idle second. The shift is capped because shifting by 64 or more overflows.
            0 => took >> (age.saturating_sub(last_response) / 1000).min(63),
            // The node is acknowledging pings, so it is alive and merely running slow calls. We don't expect any more
            // data until the next ping.
            _ if last_read > last_response && silent < MAX_SILENCE_MS => took,
            _ => took.max(silent * 1000),
        };
        estimate.max(1)
    }

    /// Returns `true` if the node missed a keepalive ping while the caller was waiting. `waited` is the duration of
    /// that wait. This distinguishes an unresponsive node from a slow method.
    pub(crate) fn was_silent_for(&self, waited: Duration) -> bool {
        self.silence().min(waited) >= Duration::from_millis(MAX_SILENCE_MS)
    }

    /// Returns the time since anything was last received from the node.
    pub(crate) fn silence(&self) -> Duration {
        let last_activity = self.last_response.load(Ordering::Relaxed).max(self.last_read.load(Ordering::Relaxed));
        Duration::from_millis(self.age().saturating_sub(last_activity))
    }

    /// Waits for a sign of life from the node, unless there has been one within `max_silence`.
    ///
    /// Concurrent callers share a ping. This method is cancel safe.
    pub(crate) async fn ping(&self, max_silence: Duration) -> Result<(), SendError> {
        let _pinging = self.pinging.lock().await;
        if self.silence() <= max_silence {
            return Ok(());
        }
        let mux = self.mux.get(MuxClient::accepts_calls).await.map_err(|error| SendError::NotRun(error.to_string()))?;
        let ping = EncodedCall::new(&MuxCall::default());
        self.send_muxed(&mux, &ModuleName::node(), ping).await.transpose().map(drop)
    }

    /// Sends a request to the peer and returns its response.
    ///
    /// For large or streaming responses, this returns as soon as the headers have been received. `arrival` is the
    /// routing metadata to pass to the peer, and `unary` indicates that both the request and the response consist of a
    /// single message.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call on the peer.
    pub async fn send(
        &self,
        module: &ModuleName,
        request: message::Request,
        arrival: ForwardedContext,
        unary: bool,
    ) -> Result<message::Response, SendError> {
        let _counted = CountGuard::new(&self.in_flight);
        match unary {
            true => self.send_unary(module, request, arrival).await,
            false => outgoing_stream::send(request, |request| self.stream(request, arrival)).await,
        }
    }

    /// Sends a unary request over the mux stream, falling back to a dedicated stream if it is too large.
    async fn send_unary(
        &self,
        module: &ModuleName,
        request: message::Request,
        arrival: ForwardedContext,
    ) -> Result<message::Response, SendError> {
        // Get the connection before consuming the body, so that the request can be handed back intact if the link is
        // down.
        let mux = match self.mux.get(MuxClient::accepts_calls).await {
            Ok(mux) if frame::fits(request.headers()) => mux,
            Ok(_) => return self.stream(request, arrival).await,
            Err(error) => return Err(SendError::NotSent(Box::new(request), error.to_string())),
        };
        let (parts, body) = request.into_parts();
        let body = match frame::request_body(body, Lane::Small).await {
            Ok(frame::RequestBody::Whole(body)) => body,
            Ok(frame::RequestBody::Larger(body)) => {
                return self.stream(message::Request::from_parts(parts, body), arrival).await;
            }
            Err(status) => return Err(SendError::NotRun(status.message().to_owned())),
        };
        let result = match parts.uri.path_and_query() {
            Some(path) => {
                let call = EncodedCall::new(&frame::call(path, &parts.headers, body.clone(), arrival));
                self.send_muxed(&mux, module, call).await
            }
            None => None,
        };
        match result {
            Some(Ok(MuxResponse::Reply(mux_reply))) => {
                frame::response(mux_reply).map_err(|malformed| SendError::Broken(malformed.to_string()))
            }
            Some(Ok(MuxResponse::Fetched(response))) => Ok(response),
            Some(Err(send_error)) => Err(send_error),
            // The mux stream is full or no longer accepts calls.
            None => self.stream(message::Request::from_parts(parts, Body::new(Full::new(body))), arrival).await,
        }
    }

    /// Sends a call over the mux stream for its lane. Returns `None` if that stream cannot accept the call immediately.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call on the peer.
    pub async fn call(&self, module: &ModuleName, call: EncodedCall) -> Option<Result<MuxResponse, SendError>> {
        let connection = match call.lane {
            Lane::Small => &self.mux,
            Lane::Bulk => &self.bulk,
        };
        let Some(mux) = connection.now(MuxClient::accepts_calls) else {
            // Let the caller fall back to the general path, but start connecting now so that later calls can use this
            // lane.
            connection.demand.notify_one();
            return None;
        };
        let _counted = CountGuard::new(&self.in_flight);
        self.send_muxed(&mux, module, call).await
    }

    /// Sends a call over the given mux stream. Returns `None` if the stream is full or no longer accepts calls.
    async fn send_muxed(
        &self,
        mux: &MuxClient,
        module: &ModuleName,
        call: EncodedCall,
    ) -> Option<Result<MuxResponse, SendError>> {
        let started = Instant::now();
        Some(match mux.call(module, call).await? {
            MuxOutcome::Responded(response) => {
                self.observe(started.elapsed());
                Ok(MuxResponse::Reply(response))
            }
            MuxOutcome::LargeResponse { token, unfetched } => {
                self.observe(started.elapsed());
                // Box this rare path so that it doesn't increase the size of the future for every call.
                let response = Box::pin(self.fetch(token)).await;
                if response.is_ok() {
                    unfetched.fetched();
                }
                response.map(MuxResponse::Fetched)
            }
            MuxOutcome::NotRun(reason) => Err(SendError::NotRun(reason)),
            MuxOutcome::Broken(reason) if probes::is_broken(SafetyRule::NoSecondAttempt) => {
                Err(SendError::NotRun(reason))
            }
            MuxOutcome::Broken(reason) => Err(SendError::Broken(reason)),
        })
    }

    /// Fetches a response that was too large for the mux stream.
    async fn fetch(&self, token: u64) -> Result<message::Response, SendError> {
        let mut request = message::Request::new(Body::empty());
        *request.uri_mut() =
            format!("{LARGE_RESPONSES_PATH}{token}").parse().expect("a number is a valid path segment");
        request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        match self.stream(request, ForwardedContext::default()).await {
            Ok(response) if response.status() == StatusCode::GONE => {
                Err(SendError::Broken("large response expired before it could be fetched".to_owned()))
            }
            Ok(response) => Ok(response),
            // The call has already run, so a failed fetch must never be reported as safe to retry.
            Err(send_error) => Err(SendError::Broken(send_error.reason())),
        }
    }

    /// Sends a request on a dedicated stream and records its latency.
    async fn stream(
        &self,
        request: message::Request,
        arrival: ForwardedContext,
    ) -> Result<message::Response, SendError> {
        let started = Instant::now();
        let response = self.exchange(request, arrival).await?;
        self.observe(started.elapsed());
        Ok(response)
    }

    /// Sends a request on a dedicated stream without updating the latency estimate.
    pub(crate) async fn exchange(
        &self,
        mut request: message::Request,
        arrival: ForwardedContext,
    ) -> Result<message::Response, SendError> {
        let path = request.uri().path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
        address(&mut request, &self.authority, path);
        arrival::write_forwarded_context(request.headers_mut(), arrival);
        let mut sender = match self.streams.get(is_open).await {
            Ok(sender) => sender,
            Err(error) => return Err(SendError::NotSent(Box::new(request), error.to_string())),
        };
        Ok(sender.try_send_request(request).await?.map(ReceivedBody::of_stream))
    }

    /// Records a latency sample.
    ///
    /// A slower sample raises the estimate to that value immediately, while a faster sample only lowers it by an eighth
    /// of the difference. This lets the load balancer avoid a slow node before many callers are affected.
    fn observe(&self, took: Duration) {
        let took = u32::try_from(took.as_micros()).unwrap_or(u32::MAX);
        // Concurrent updates can overwrite each other, which is acceptable for an estimate.
        let before = self.latency.load(Ordering::Relaxed);
        let now = if took > before { took } else { before - (before - took) / 8 };
        self.latency.store(now, Ordering::Relaxed);
        self.last_response.store(self.age(), Ordering::Relaxed);
    }

    fn age(&self) -> u64 {
        millis_since(self.created_at)
    }

    async fn keep_connected(self: Arc<Self>) {
        // Retiring the streams connection is just `drop`, because hyper closes it once the last sender is gone.
        let streams =
            self.streams.keep(&self, |link| connect(link, StreamExecutor::default(), None).boxed(), is_open, drop);
        let [small, bulk] = [&self.mux, &self.bulk]
            .map(|lane| lane.keep(&self, |link| open_mux(link).boxed(), MuxClient::accepts_calls, |it| it.retire()));
        tokio::join!(streams, small, bulk);
    }
}

fn is_open(sender: &Sender) -> bool {
    !sender.is_closed()
}

/// Connects to the peer and opens a mux stream.
async fn open_mux(link: &Link) -> Result<NewConnection<MuxClient>, LinkError> {
    // Yield before each write. Callers that have just received a response are likely to send another call, which can
    // then share the write.
    let turn = YieldOnce::default();
    let opened = connect(link, StreamExecutor::attached(), Some(turn.clone())).await?;
    let NewConnection { up: mut sender, mut connection, lifetime } = opened;
    let poll_loop = PollLoop::with(turn);
    let mux = MuxClient::default();
    let mut request = message::Request::new(Body::new(mux.requests()));
    address(&mut request, &link.authority, PathAndQuery::from_static(MUX_PATH));
    request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    request.headers_mut().insert(header::TE, HeaderValue::from_static("trailers"));
    let opening = timeout(CONNECT_TIMEOUT, sender.send_request(request));
    // Nothing else is driving the connection yet, so we have to poll it while waiting for the response headers.
    let responses = tokio::select! {
        opened = opening => responses(opened.map_err(|_| LinkError::ResponseTimeout(CONNECT_TIMEOUT))??)?,
        error = poll_fn(|cx| poll_loop.poll(cx, |cx| connection.poll_unpin(cx))) => {
            return Err(error.unwrap_or(LinkError::Closed));
        }
    };
    let mut connection = hold_sender(sender, connection).boxed();
    // Fail all pending calls if this future is dropped, for example when the node shuts down.
    let closing = MuxGuard(mux.clone());
    let running = async move {
        let MuxGuard(mux) = &closing;
        let mut receiving = pin!(mux.take(responses));
        let reason = tokio::select! {
            biased;
            reason = &mut receiving => reason,
            error = &mut connection => match error {
                // Deliver any responses that arrived before the connection failed.
                Some(error) => receiving.now_or_never().unwrap_or(error),
                // This is a graceful shutdown. The peer will close the mux stream after responding to the last call.
                None => receiving.await,
            }
        };
        mux.close(None, &reason.to_string());
        Some(reason)
    };
    Ok(NewConnection { up: mux, connection: poll_loop.around(running).boxed(), lifetime })
}

/// Keeps the sender alive until the connection closes. hyper shuts down a connection as soon as it has no senders.
async fn hold_sender(sender: Sender, connection: ConnectionFuture) -> Option<LinkError> {
    let ended = connection.await;
    drop(sender);
    ended
}

/// Decodes the response to [`MUX_PATH`] as a message stream, or returns the error from a trailers-only response.
fn responses(response: http::Response<Incoming>) -> Result<Streaming<MultiplexResponse>, Status> {
    match Status::from_header_map(response.headers()) {
        Some(status) if status.code() != Code::Ok => Err(status),
        _ => {
            let status = response.status();
            Ok(Streaming::new_response(ProstDecoder::default(), response.into_body(), status, None, None))
        }
    }
}

/// Sets the URI, method and version for an HTTP/2 request to another node.
fn address(request: &mut message::Request, authority: &Authority, path: PathAndQuery) {
    let uri = uri::Builder::new().scheme("http").authority(authority.clone()).path_and_query(path).build();
    *request.uri_mut() = uri.expect("scheme, authority and path are all set");
    *request.method_mut() = Method::POST;
    *request.version_mut() = Version::HTTP_2;
}

/// Closes the mux client when dropped.
struct MuxGuard(MuxClient);

impl Drop for MuxGuard {
    fn drop(&mut self) {
        self.0.close(None, "the connection was closed");
    }
}

async fn connect(
    link: &Link,
    streams: StreamExecutor,
    turn: Option<YieldOnce>,
) -> Result<NewConnection<Sender>, LinkError> {
    let connecting = async {
        let (stream, lifetime) = link.trust.connect(link.address, Some(&link.node)).await?;
        let last_read = Arc::clone(&link.last_read);
        // Record every read, so that ping acknowledgements also count as a sign of life.
        let created_at = link.created_at;
        let stream = InspectReader::new(stream, move |_| last_read.store(millis_since(created_at), Ordering::Relaxed));
        let (up, connection) = http2::Builder::new(streams.clone())
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(MAX_FRAME_SIZE)
            .max_header_list_size(MAX_HEADERS)
            .max_concurrent_reset_streams(MAX_RESET_STREAMS)
            // By default, h2 closes the connection after 1,024 frames for streams that it no longer tracks.
            .max_local_error_reset_streams(None)
            .keep_alive_interval(link.keepalive_interval)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .handshake(TokioIo::new(CoalescedWrites::new(stream, turn)))
            .await?;
        let connection = ConnectionTask::new(connection, streams).map(|ended| ended.err().map(LinkError::Http)).boxed();
        Ok(NewConnection { up, connection, lifetime })
    };
    timeout(CONNECT_TIMEOUT, connecting).await.map_err(|_| LinkError::ConnectTimeout(CONNECT_TIMEOUT))?
}

fn millis_since(moment: Instant) -> u64 {
    u64::try_from(moment.elapsed().as_millis()).unwrap_or(u64::MAX)
}

/// Returns `true` if the peer is guaranteed not to have processed the request. In HTTP/2, this is the case for streams
/// reset with `REFUSED_STREAM` and for streams above the last stream ID in a `GOAWAY` frame.
fn was_not_run(error: &hyper::Error) -> bool {
    cause::<h2::Error>(error).is_some_and(|error| {
        error.reason() == Some(h2::Reason::REFUSED_STREAM) || (error.is_go_away() && error.is_remote())
    })
}

/// Increments a counter on creation and decrements it on drop.
pub(crate) struct CountGuard<'a>(&'a AtomicUsize);

impl<'a> CountGuard<'a> {
    pub(crate) fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for CountGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn latency_estimate_decays_when_idle_and_grows_when_silent() {
        let links = Links::new(NodeTls::default(), String::new());
        let link = links.to(&NodeId::parse("b").unwrap(), "127.0.0.1:9".parse().unwrap());
        link.observe(Duration::from_millis(8));
        assert_eq!(link.latency(), 8000);
        advance(Duration::from_secs(3)).await;
        assert_eq!(link.latency(), 1000);
        let called = CountGuard::new(&link.in_flight);
        assert_eq!(link.latency(), 3_000_000);
        link.observe(Duration::from_millis(8));
        assert_eq!(link.latency(), 8000);
        // The node is running a slow call but still acknowledges a ping.
        advance(Duration::from_millis(600)).await;
        assert_eq!(link.latency(), 600_000);
        link.last_read.store(link.age(), Ordering::Relaxed);
        advance(Duration::from_millis(600)).await;
        assert_eq!(link.latency(), 8000);
        advance(Duration::from_millis(600)).await;
        assert_eq!(link.latency(), 1_200_000, "estimate should grow once pings go unacknowledged");
        drop(called);
    }
}

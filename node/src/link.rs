//! The connections to another node: one for each [`Lane`] of unary calls, and one for streams of a single call each.
//!
//! ```text
//! (not used) ─ first call ─▶ connecting ─▶ up ─▶ (lost) ─▶ connecting ...
//!                                └─ failed ─▶ down: calls are refused at once; tried again for ever, with a pause
//! ```
//! A connection is replaced when its certificates are about to expire, or when the peer takes no more calls on it. New
//! calls use the new connection; the old one ends with its last call.
//!
//! Bodies of requests and answers are forwarded as they arrived, and never decoded here.

pub(crate) mod cluster_check;
mod error;
pub(crate) mod external;
pub(crate) mod frame;
pub(crate) mod lane;
pub(crate) mod mux_client;
pub(crate) mod outgoing_stream;
pub(crate) mod received_body;
pub(crate) mod send_queue;

use std::{
    collections::HashMap,
    future::poll_fn,
    net::SocketAddr,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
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
use outpost_proto::{
    cluster::v1::{CarryResponse, MuxReply},
    id::{ModuleName, NodeId},
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep, timeout},
};
use tokio_util::io::InspectReader;
use tonic::{Code, Status, Streaming, body::Body};
use tonic_prost::ProstDecoder;

use crate::{
    context::{
        arrival::{self, Arrival},
        error::cause,
        message,
    },
    executor::{CoalescedWrites, ConnectionTask, PollLoop, StreamExecutor, YieldOnce},
    machine::probes::{self, Rule},
    security::{ConnectionLifetime, LifetimeEvent, NodeTls},
    util::{Backoff, Opaque},
};
use error::LinkError;
use frame::EncodedCall;
use lane::Lane;
use mux_client::{MuxClient, MuxOutcome};
use received_body::ReceivedBody;

/// The longest time for making a connection, and for opening the shared stream on it.
const CONNECT_LIMIT: Duration = Duration::from_secs(2);
/// The silence after which a peer is probed with an HTTP/2 ping.
const PROBE_AFTER: Duration = Duration::from_millis(500);
/// The time that a peer has to answer a probe. It is short enough to notice a dead node, and long enough for a busy one:
/// closing the connection ends all calls on it.
const PROBE_LIMIT: Duration = Duration::from_secs(5);
/// The longest silence, in milliseconds, of a peer that answers probes.
const ASKED_AGAIN: u64 = 750;
const RECONNECT: Backoff = Backoff::new(Duration::from_millis(15), Duration::from_millis(750));
/// A connection that lasts this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(1);
/// The backoff of a call or a health check whose peer has failed.
pub(crate) const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// The HTTP/2 window of a stream: the most bytes of one call that may be in flight unread.
pub(crate) const STREAM_WINDOW: u32 = 1 << 20;
/// The HTTP/2 window of a connection, the largest that the protocol allows. With a smaller one, calls that nobody reads
/// would block the others.
pub(crate) const CONNECTION_WINDOW: u32 = (1 << 31) - 1;

/// The most bytes of header fields in a request or an answer. Far more than that ends a connection, and with it the calls
/// of others. So the limit is the most that a client may send (`ingress.max_header_list_size`), plus what nodes add.
pub(crate) const MAX_HEADERS: u32 = 17 << 20;

/// The number of reset streams that a connection remembers, since frames may still arrive for them.
pub(crate) const MAX_FORGOTTEN: usize = 10_000;

/// The most bytes of a call in one HTTP/2 frame. Each frame is a system call or two at both ends, and other calls wait
/// behind it.
pub(crate) const MAX_IN_A_FRAME: u32 = 128 << 10;

/// The path of answers that were too large for the shared stream: see `link.proto`.
pub(crate) const PARCELS: &str = "/outpost.cluster.v1.Parcels/";
/// The method that opens the shared stream.
pub(crate) const CARRY: &str = "/outpost.cluster.v1.Link/Carry";

type Sender = http2::SendRequest<Body>;

/// The connections to one node. The unary calls of a lane share one stream. Other calls have a stream each.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) node: NodeId,
    pub(crate) address: SocketAddr,
    streams: Opaque<KeptConnection<Sender>>,
    /// The clients of the shared streams, for small calls and for larger ones.
    mux: KeptConnection<MuxClient>,
    bulk: KeptConnection<MuxClient>,
    in_flight: AtomicUsize,
    /// A moving average of the node's response time, in microseconds.
    latency: AtomicU32,
    /// The time of the last answer, in milliseconds since the link was made.
    responded: AtomicU64,
    /// The time of the last bytes from the node, in milliseconds since the link was made. Answers to probes count, too.
    heard: Arc<AtomicU64>,
    made: Instant,
    trust: Opaque<NodeTls>,
    /// The node and its cluster, as requests name them.
    authority: Authority,
}

/// A connection, made when it is first needed and made again when it breaks.
#[derive(Debug)]
struct KeptConnection<T> {
    state: watch::Sender<State<T>>,
    made: AtomicU64,
    failed: AtomicU64,
    /// Notified when a call needs a connection.
    wanted: Notify,
}

#[derive(Debug, Clone)]
enum State<T> {
    Connecting,
    Up(T),
    Down(Arc<LinkError>),
}

/// The answer to a call on the shared stream.
#[derive(Debug)]
pub(crate) enum MuxResponse {
    Reply(MuxReply),
    /// The answer was too large for the shared stream, and was fetched on a stream of its own.
    Fetched(message::Response),
}

/// The reasons why a request has no answer.
#[derive(Debug)]
pub(crate) enum SendError {
    /// Nothing of the request left this process. The request is returned here.
    NotSent(Box<message::Request>, String),
    /// The peer said that it did not process the request.
    NotRun(String),
    /// The request may have run.
    Broken(String),
}

impl SendError {
    pub(crate) fn reason(self) -> String {
        let (Self::NotSent(_, why) | Self::NotRun(why) | Self::Broken(why)) = self;
        why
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
            None if was_not_run(&error) || probes::is_broken(Rule::NoSecondAttempt) => Self::NotRun(text),
            None => Self::Broken(text),
        }
    }
}

impl Link {
    fn new(node: NodeId, address: SocketAddr, trust: NodeTls, cluster: &str) -> Arc<Self> {
        Arc::new(Self {
            authority: cluster_check::authority(&node, cluster),
            node,
            address,
            streams: Opaque::new(KeptConnection::new()),
            mux: KeptConnection::new(),
            bulk: KeptConnection::new(),
            in_flight: AtomicUsize::new(0),
            latency: AtomicU32::new(0),
            responded: AtomicU64::new(0),
            heard: Arc::default(),
            made: Instant::now(),
            trust: Opaque::new(trust),
        })
    }

    /// Returns whether a call would be refused at once.
    pub(crate) fn is_down(&self) -> bool {
        self.streams.is_down() || self.mux.is_down()
    }

    /// Returns the number of calls in flight.
    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::Relaxed)
    }

    /// Returns the name and the state of each connection.
    pub(crate) fn connections(&self) -> [(&'static str, Connections); 3] {
        [("mux", self.mux.look()), ("bulk", self.bulk.look()), ("streams", self.streams.look())]
    }

    /// Returns the time that one more call is expected to wait: the node's latency times its load (after Finagle's "peak
    /// EWMA" balancer). An idle node's latency is halved each second; otherwise a node that was slow once would never be
    /// called again.
    pub(crate) fn cost(&self) -> u64 {
        self.latency() * (self.in_flight.load(Ordering::Relaxed) as u64 + 1)
    }

    /// Returns the node's response time in microseconds, at least 1. A node that has calls and is silent counts as slow as
    /// its silence is long. Otherwise a dead node would soon seem the fastest, and get all calls.
    pub(crate) fn latency(&self) -> u64 {
        let responded = self.responded.load(Ordering::Relaxed);
        let heard = self.heard.load(Ordering::Relaxed);
        let age = self.age();
        let took = u64::from(self.latency.load(Ordering::Relaxed));
        let silent = age.saturating_sub(responded.max(heard));
        let takes = match self.in_flight() {
            0 => took >> (age.saturating_sub(responded) / 1000).min(63),
            // The node is alive, and its calls take long. It sends nothing more until the next probe.
            _ if heard > responded && silent < ASKED_AGAIN => took,
            _ => took.max(silent * 1000),
        };
        takes.max(1)
    }

    /// Returns whether the node has left a probe unanswered while a call waited for `waited`. A slow method does not cause that.
    pub(crate) fn was_silent_for(&self, waited: Duration) -> bool {
        let last_sign = self.responded.load(Ordering::Relaxed).max(self.heard.load(Ordering::Relaxed));
        let silent = self.age().saturating_sub(last_sign);
        silent.min(waited.as_millis() as u64) >= ASKED_AGAIN
    }

    /// Sends a request and returns the answer; of a large answer or a stream, the head. `way` tells the peer how the
    /// request came here. `unary` says that each side sends a single message.
    ///
    /// # Cancel safety
    /// Dropping the future ends the call at the peer.
    pub(crate) async fn send(
        &self,
        module: &ModuleName,
        request: message::Request,
        way: Arrival,
        unary: bool,
    ) -> Result<message::Response, SendError> {
        let _counted = CountGuard::new(&self.in_flight);
        match unary {
            true => self.carry(module, request, way).await,
            false => outgoing_stream::send(request, |request| self.stream(request, way)).await,
        }
    }

    /// Sends a request on the shared stream if it is small, and on a stream of its own otherwise.
    async fn carry(
        &self,
        module: &ModuleName,
        request: message::Request,
        way: Arrival,
    ) -> Result<message::Response, SendError> {
        let mux = match self.mux.get(MuxClient::takes_calls).await {
            Ok(mux) if frame::fits(request.headers()) => mux,
            Ok(_) => return self.stream(request, way).await,
            Err(error) => return Err(SendError::NotSent(Box::new(request), error.to_string())),
        };
        let (parts, body) = request.into_parts();
        let body = match frame::request_body(body, Lane::Small).await {
            Ok(frame::RequestBody::Whole(body)) => body,
            Ok(frame::RequestBody::Larger(body)) => {
                return self.stream(message::Request::from_parts(parts, body), way).await;
            }
            Err(status) => return Err(SendError::NotRun(status.message().to_owned())),
        };
        let carried = match parts.uri.path_and_query() {
            Some(path) => {
                let call = EncodedCall::new(&frame::call(path, &parts.headers, body.clone(), way));
                self.carried(&mux, module, call).await
            }
            None => None,
        };
        match carried {
            Some(Ok(MuxResponse::Reply(mux_reply))) => {
                frame::response(mux_reply).map_err(|malformed| SendError::Broken(malformed.to_string()))
            }
            Some(Ok(MuxResponse::Fetched(response))) => Ok(response),
            Some(Err(send_error)) => Err(send_error),
            // The shared stream takes no more calls.
            None => self.stream(message::Request::from_parts(parts, Body::new(Full::new(body))), way).await,
        }
    }

    /// Sends a call on the shared stream of its lane. Returns `None` if that stream cannot take the call at once.
    ///
    /// # Cancel safety
    /// Dropping the future ends the call at the peer.
    pub(crate) async fn call(&self, module: &ModuleName, call: EncodedCall) -> Option<Result<MuxResponse, SendError>> {
        let connection = match call.lane {
            Lane::Small => &self.mux,
            Lane::Bulk => &self.bulk,
        };
        let Some(mux) = connection.now(MuxClient::takes_calls) else {
            // This call goes another way, and the next one finds the connection.
            connection.wanted.notify_one();
            return None;
        };
        let _counted = CountGuard::new(&self.in_flight);
        self.carried(&mux, module, call).await
    }

    /// Sends a call on the shared stream. Returns `None` if that stream takes no more calls.
    async fn carried(
        &self,
        mux: &MuxClient,
        module: &ModuleName,
        call: EncodedCall,
    ) -> Option<Result<MuxResponse, SendError>> {
        let began = Instant::now();
        Some(match mux.call(module, call).await? {
            MuxOutcome::Responded(response) => {
                self.observe(began.elapsed());
                Ok(MuxResponse::Reply(response))
            }
            MuxOutcome::Parcel { token, unfetched } => {
                self.observe(began.elapsed());
                // Boxed, so that other calls do not pay for the size of this future.
                let response = Box::pin(self.fetch(token)).await;
                if response.is_ok() {
                    unfetched.fetched();
                }
                response.map(MuxResponse::Fetched)
            }
            MuxOutcome::NotRun(why) => Err(SendError::NotRun(why)),
            MuxOutcome::Broken(why) if probes::is_broken(Rule::NoSecondAttempt) => Err(SendError::NotRun(why)),
            MuxOutcome::Broken(why) => Err(SendError::Broken(why)),
        })
    }

    /// Fetches an answer that was too large for the shared stream.
    async fn fetch(&self, token: u64) -> Result<message::Response, SendError> {
        let mut request = message::Request::new(Body::empty());
        *request.uri_mut() = format!("{PARCELS}{token}").parse().expect("a number makes a path");
        request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        match self.stream(request, Arrival::default()).await {
            Ok(response) if response.status() == StatusCode::GONE => {
                Err(SendError::Broken("the answer was not fetched in time".to_owned()))
            }
            Ok(response) => Ok(response),
            // The call itself has run, so a failed fetch must not report it as not run.
            Err(send_error) => Err(SendError::Broken(send_error.reason())),
        }
    }

    /// Sends a request on a stream of its own.
    async fn stream(&self, request: message::Request, way: Arrival) -> Result<message::Response, SendError> {
        let began = Instant::now();
        let response = self.exchange(request, way).await?;
        self.observe(began.elapsed());
        Ok(response)
    }

    /// Sends a request whose duration says nothing about the node, on a stream of its own.
    pub(crate) async fn exchange(
        &self,
        mut request: message::Request,
        way: Arrival,
    ) -> Result<message::Response, SendError> {
        let path = request.uri().path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
        address(&mut request, &self.authority, path);
        arrival::write_arrival(request.headers_mut(), way);
        let mut sender = match self.streams.get(is_open).await {
            Ok(sender) => sender,
            Err(error) => return Err(SendError::NotSent(Box::new(request), error.to_string())),
        };
        Ok(sender.try_send_request(request).await?.map(ReceivedBody::of_stream))
    }

    /// Updates the latency. A slow answer counts at once, a fast one only by an eighth: otherwise many callers, one after
    /// the other, would find out that a node has become slow.
    fn observe(&self, took: Duration) {
        let took = u32::try_from(took.as_micros()).unwrap_or(u32::MAX);
        let before = self.latency.load(Ordering::Relaxed);
        let now = if took > before { took } else { before - (before - took) / 8 };
        self.latency.store(now, Ordering::Relaxed);
        self.responded.store(self.age(), Ordering::Relaxed);
    }

    fn age(&self) -> u64 {
        millis_since(self.made)
    }

    async fn keep_connected(self: Arc<Self>) {
        // A connection ends when its last sender is dropped.
        let streams =
            self.streams.keep(&self, |link| connect(link, StreamExecutor::default(), None).boxed(), is_open, drop);
        let [small, bulk] = [&self.mux, &self.bulk]
            .map(|lane| lane.keep(&self, |link| open_mux(link).boxed(), MuxClient::takes_calls, |it| it.retire()));
        tokio::join!(streams, small, bulk);
    }
}

impl<T: Clone> KeptConnection<T> {
    fn new() -> Self {
        Self {
            state: watch::Sender::new(State::Connecting),
            made: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            wanted: Notify::new(),
        }
    }

    fn is_down(&self) -> bool {
        matches!(&*self.state.borrow(), State::Down(_))
    }

    /// Returns the connection if it is up and good.
    fn now(&self, is_good: impl Fn(&T) -> bool) -> Option<T> {
        match &*self.state.borrow() {
            State::Up(up) if is_good(up) => Some(up.clone()),
            _ => None,
        }
    }

    /// Waits while the connection is being made. Fails at once if the last attempt failed.
    async fn get(&self, is_good: impl Fn(&T) -> bool) -> Result<T, Arc<LinkError>> {
        // The common case needs no subscription.
        if let Some(up) = self.now(&is_good) {
            return Ok(up);
        }
        let mut watched = self.state.subscribe();
        loop {
            match &*watched.borrow_and_update() {
                State::Up(up) if is_good(up) => return Ok(up.clone()),
                State::Down(why) => return Err(Arc::clone(why)),
                State::Up(_) | State::Connecting => self.wanted.notify_one(),
            }
            if watched.changed().await.is_err() {
                return Err(Arc::new(LinkError::Stopping));
            }
        }
    }

    /// Keeps a connection open, from the first call on. `connect` makes one. A connection that is no longer good, or is
    /// about to expire, is replaced, and `retire` ends its use.
    async fn keep(
        &self,
        link: &Link,
        connect: for<'a> fn(&'a Link) -> ConnectFuture<'a, T>,
        is_good: fn(&T) -> bool,
        retire: fn(T),
    ) {
        // However this future ends, nobody may wait for a connection any more.
        let _ending = KeeperGuard(self);
        self.wanted.notified().await;
        let mut failures = 0_u32;
        // `leaving` holds connections with calls in flight. `last` is still used, until its replacement is up.
        let mut leaving = FuturesUnordered::new();
        let mut last: Option<T> = None;
        loop {
            match beside(&mut leaving, connect(link)).await {
                Ok(NewConnection { up, mut connection, mut until }) => {
                    tracing::debug!(peer_node_id = %link.node, address = %link.address, "connected");
                    self.made.fetch_add(1, Ordering::Relaxed);
                    let since = Instant::now();
                    self.state.send_replace(State::Up(up.clone()));
                    if let Some(last) = last.take() {
                        retire(last);
                    }
                    let ended = loop {
                        tokio::select! {
                            // The connection comes last, since it may always have something to do.
                            biased;
                            passes = until.passes() => break match passes {
                                LifetimeEvent::Renew => Retirement::Renew,
                                LifetimeEvent::NoMore | LifetimeEvent::Over => Retirement::NoMore,
                            },
                            Some(()) = leaving.next() => {}
                            // The peer takes no more calls, and still answers earlier ones.
                            () = self.wanted.notified() => if !is_good(&up) {
                                break Retirement::NoMore;
                            },
                            // After a panic, all that is known is that the connection is gone.
                            error = AssertUnwindSafe(&mut connection).catch_unwind() => {
                                break Retirement::Ended(error.unwrap_or(None));
                            }
                        }
                    };
                    let lasted = since.elapsed() >= STABLE_AFTER;
                    if !matches!(ended, Retirement::Ended(_)) {
                        tracing::debug!(peer_node_id = %link.node, "the connection is to be replaced");
                        leaving.push(run_out(connection));
                    }
                    let error = match ended {
                        Retirement::Renew if lasted => {
                            last = Some(up);
                            continue;
                        }
                        Retirement::Renew | Retirement::NoMore => {
                            retire(up);
                            None
                        }
                        Retirement::Ended(error) => error,
                    };
                    let text = error.as_ref().map(ToString::to_string);
                    tracing::debug!(peer_node_id = %link.node, error = text, "the connection ended");
                    if lasted {
                        failures = 0;
                        self.state.send_replace(State::Connecting);
                        continue;
                    }
                    // The peer may be about to end: calls should go elsewhere instead of waiting for it.
                    let why = error.unwrap_or(LinkError::ShortLived);
                    self.state.send_replace(State::Down(why.into()));
                }
                Err(error) => {
                    let text = error.to_string();
                    tracing::debug!(peer_node_id = %link.node, address = %link.address, error = text, "can't connect");
                    self.failed.fetch_add(1, Ordering::Relaxed);
                    // The previous connection was to be replaced before it expired, so it still serves for a while.
                    if !last.as_ref().is_some_and(is_good) {
                        if let Some(last) = last.take() {
                            retire(last);
                        }
                        self.state.send_replace(State::Down(error.into()));
                    }
                }
            }
            // Nodes that lost the same peer should not all reconnect at once.
            failures = failures.saturating_add(1);
            beside(&mut leaving, sleep(RECONNECT.jittered(failures))).await;
        }
    }

    fn look(&self) -> Connections {
        Connections {
            up: matches!(&*self.state.borrow(), State::Up(_)),
            made: self.made.load(Ordering::Relaxed),
            failed: self.failed.load(Ordering::Relaxed),
        }
    }

    fn close(&self) {
        self.state.send_replace(State::Down(Arc::new(LinkError::PeerGone)));
    }
}

/// The state and the counters of one of a link's connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Connections {
    pub(crate) up: bool,
    /// How often the connection was made.
    pub(crate) made: u64,
    /// How often the connection could not be made.
    pub(crate) failed: u64,
}

struct KeeperGuard<'a, T: Clone>(&'a KeptConnection<T>);

impl<T: Clone> Drop for KeeperGuard<'_, T> {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// The reasons why new calls stop using a connection.
enum Retirement {
    /// The connection is about to expire, and serves until its replacement is up.
    Renew,
    /// The connection takes no more calls.
    NoMore,
    /// The connection ended, with this error if there was one.
    Ended(Option<LinkError>),
}

/// Waits for a future, and drives connections with calls in flight meanwhile.
async fn beside<T>(leaving: &mut FuturesUnordered<BoxFuture<'static, ()>>, waited: impl Future<Output = T>) -> T {
    let mut waited = pin!(waited);
    loop {
        tokio::select! {
            waited = &mut waited => return waited,
            Some(()) = leaving.next() => {}
        }
    }
}

/// Drives a connection until its last call has ended, or its certificates have expired.
fn run_out(connection: ConnectionFuture) -> BoxFuture<'static, ()> {
    AssertUnwindSafe(connection).catch_unwind().map(drop).boxed()
}

fn is_open(sender: &Sender) -> bool {
    !sender.is_closed()
}

/// The future that drives a connection. It returns why the connection ended.
type ConnectionFuture = BoxFuture<'static, Option<LinkError>>;

/// A new connection: what callers use, the future that drives it, and how long it may last.
struct NewConnection<T> {
    up: T,
    connection: ConnectionFuture,
    until: ConnectionLifetime,
}

type ConnectFuture<'a, T> = BoxFuture<'a, Result<NewConnection<T>, LinkError>>;

/// Makes a connection with a shared stream.
async fn open_mux(link: &Link) -> Result<NewConnection<MuxClient>, LinkError> {
    // Writes wait for a turn of other tasks, since callers that just got their answers have more calls to send.
    let turn = YieldOnce::default();
    let opened = connect(link, StreamExecutor::staying(), Some(turn.clone())).await?;
    let NewConnection { up: mut sender, mut connection, until } = opened;
    let inward = PollLoop::with(turn);
    let mux = MuxClient::default();
    let mut request = message::Request::new(Body::new(mux.requests()));
    address(&mut request, &link.authority, PathAndQuery::from_static(CARRY));
    request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    request.headers_mut().insert(header::TE, HeaderValue::from_static("trailers"));
    let opening = timeout(CONNECT_LIMIT, sender.send_request(request));
    let responses = tokio::select! {
        opened = opening => responses(opened.map_err(|_| LinkError::ResponseTimeout(CONNECT_LIMIT))??)?,
        error = poll_fn(|cx| inward.poll(cx, |cx| connection.poll_unpin(cx))) => {
            return Err(error.unwrap_or(LinkError::Closed));
        }
    };
    let mut connection = holding(sender, connection).boxed();
    // However this future ends, even with the node itself, no call keeps waiting.
    let closing = MuxGuard(mux.clone());
    let running = async move {
        let MuxGuard(mux) = &closing;
        let mut taking = pin!(mux.take(responses));
        let why = tokio::select! {
            biased;
            why = &mut taking => why,
            error = &mut connection => match error {
                // Answers that arrived before the end count.
                Some(error) => taking.now_or_never().unwrap_or(error),
                // The peer takes no more streams on this connection, and ends the shared stream after its last call.
                None => taking.await,
            }
        };
        mux.close(None, &why.to_string());
        Some(why)
    };
    Ok(NewConnection { up: mux, connection: inward.around(running).boxed(), until })
}

/// Holds the sender until the connection ends, since a connection without a sender ends at once.
async fn holding(sender: Sender, connection: ConnectionFuture) -> Option<LinkError> {
    let ended = connection.await;
    drop(sender);
    ended
}

/// Returns the answers to [`CARRY`], or the status if the peer sent only that.
fn responses(response: http::Response<Incoming>) -> Result<Streaming<CarryResponse>, Status> {
    match Status::from_header_map(response.headers()) {
        Some(status) if status.code() != Code::Ok => Err(status),
        _ => {
            let status = response.status();
            Ok(Streaming::new_response(ProstDecoder::default(), response.into_body(), status, None, None))
        }
    }
}

/// Makes `request` an HTTP/2 request to a node.
fn address(request: &mut message::Request, authority: &Authority, path: PathAndQuery) {
    let uri = uri::Builder::new().scheme("http").authority(authority.clone()).path_and_query(path).build();
    *request.uri_mut() = uri.expect("all parts are there");
    *request.method_mut() = Method::POST;
    *request.version_mut() = Version::HTTP_2;
}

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
        let (stream, until) = link.trust.connect(link.address, Some(&link.node)).await?;
        let heard = Arc::clone(&link.heard);
        let made = link.made;
        let stream = InspectReader::new(stream, move |_| heard.store(millis_since(made), Ordering::Relaxed));
        let (up, connection) = http2::Builder::new(streams.clone())
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(MAX_IN_A_FRAME)
            .max_header_list_size(MAX_HEADERS)
            .max_concurrent_reset_streams(MAX_FORGOTTEN)
            // By default, 1,024 frames for streams that are no longer remembered end the connection.
            .max_local_error_reset_streams(None)
            .keep_alive_interval(PROBE_AFTER)
            .keep_alive_timeout(PROBE_LIMIT)
            .keep_alive_while_idle(true)
            .handshake(TokioIo::new(CoalescedWrites::new(stream, turn)))
            .await?;
        let connection = ConnectionTask::new(connection, streams).map(|ended| ended.err().map(LinkError::Http)).boxed();
        Ok(NewConnection { up, connection, until })
    };
    timeout(CONNECT_LIMIT, connecting).await.map_err(|_| LinkError::ConnectTimeout(CONNECT_LIMIT))?
}

fn millis_since(moment: Instant) -> u64 {
    u64::try_from(moment.elapsed().as_millis()).unwrap_or(u64::MAX)
}

/// Returns whether no part of the request was processed. HTTP/2 guarantees that for a stream that was refused, and for one
/// that came after the last stream that the peer looked at.
fn was_not_run(error: &hyper::Error) -> bool {
    cause::<h2::Error>(error).is_some_and(|error| {
        error.reason() == Some(h2::Reason::REFUSED_STREAM) || (error.is_go_away() && error.is_remote())
    })
}

/// A guard that counts one call until it is dropped.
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

/// The links of this node. Dropping them closes all connections.
#[derive(Debug)]
pub(crate) struct Links {
    trust: NodeTls,
    /// The id of the nodes' cluster; empty if requests should not name it.
    cluster: String,
    open: Mutex<OpenLinks>,
}

#[derive(Debug, Default)]
struct OpenLinks {
    links: HashMap<NodeId, OpenLink>,
    tasks: JoinSet<()>,
}

/// A link, and the task that keeps it connected.
#[derive(Debug)]
struct OpenLink {
    link: Arc<Link>,
    task: AbortHandle,
}

impl Links {
    pub(crate) fn new(trust: NodeTls, cluster: String) -> Self {
        Self { trust, cluster, open: Mutex::default() }
    }

    /// Returns the link to a node; a new link if the node's address has changed.
    pub(crate) fn to(&self, node: &NodeId, address: SocketAddr) -> Arc<Link> {
        let OpenLinks { links, tasks } = &mut *self.open.lock();
        if let Some(OpenLink { link, .. }) = links.get(node)
            && link.address == address
        {
            return Arc::clone(link);
        }
        let link = Link::new(node.clone(), address, self.trust.clone(), &self.cluster);
        let task = tasks.spawn(Arc::clone(&link).keep_connected().boxed());
        links.insert(node.clone(), OpenLink { link: Arc::clone(&link), task });
        // Removes the tasks that have ended.
        while tasks.try_join_next().is_some() {}
        link
    }

    /// Returns all links, ordered by node.
    pub(crate) fn all(&self) -> Vec<Arc<Link>> {
        let mut links: Vec<_> = self.open.lock().links.values().map(|open| Arc::clone(&open.link)).collect();
        links.sort_by(|a, b| a.node.cmp(&b.node));
        links
    }

    /// Closes the links to nodes that are gone.
    pub(crate) fn keep(&self, mut there: impl FnMut(&NodeId) -> bool) {
        self.open.lock().links.retain(|node, _| there(node));
    }
}

impl Drop for OpenLink {
    /// Ends all waits for a connection.
    fn drop(&mut self) {
        self.task.abort();
        self.link.streams.close();
        self.link.mux.close();
        self.link.bulk.close();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn latency_estimate_forgives_slow_but_not_silent_node() {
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
        // The node has one call that takes long, and answers a probe.
        advance(Duration::from_millis(600)).await;
        assert_eq!(link.latency(), 600_000);
        link.heard.store(link.age(), Ordering::Relaxed);
        advance(Duration::from_millis(600)).await;
        assert_eq!(link.latency(), 8000);
        advance(Duration::from_millis(600)).await;
        assert_eq!(link.latency(), 1_200_000, "it has ceased to");
        drop(called);
    }
}

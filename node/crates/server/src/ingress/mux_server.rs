//! Server side of the mux stream, over which a peer node multiplexes many calls. The client side is `link::mux_client`.
//!
//! Each call is served as if it had arrived on a dedicated stream. A response that is too large for the mux stream is
//! stored under a token, which the peer uses to fetch it on a separate stream.

use std::{
    collections::HashMap,
    future::{poll_fn, ready},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use http::{HeaderValue, StatusCode, header};
use http_body::Frame;
use outpost_call::{
    context::error::CallError,
    executor::{MuxCalls, PollLoop, StreamExecutor},
    host::local::GrpcService,
    link::{LARGE_RESPONSES_PATH, MUX_PATH, frame, lane::Lane, send_queue::SendQueue},
    routing::slot::Slot,
};
use outpost_core::{BoxError, util::requeue};
use outpost_proto::cluster::v1::{
    MultiplexRequest, MuxCall, MuxLargeResponse, MuxReply, link_server, multiplex_request, multiplex_response,
};
use parking_lot::Mutex;
use tokio::{sync::oneshot, time::timeout};
use tonic::{Status, Streaming, body::Body};
use tonic_prost::ProstDecoder;

use super::frontend::{DrainSignal, Frontend};

/// Maximum number of concurrent calls per mux stream. Reading pauses while this limit is reached.
const MAX_RUNNING: usize = 4096;
/// Maximum number of response bytes to queue for the connection before reading pauses.
const MAX_UNSENT: usize = 1 << 20;
/// Number of frames to read before yielding so that responses can be flushed. This lets the peer process responses
/// while we continue reading.
const FRAMES_PER_YIELD: usize = 16;
/// How long a large response is kept for the peer to fetch.
const LARGE_RESPONSE_TTL: Duration = Duration::from_secs(10);

/// Responses that are too large for the mux stream and are waiting to be fetched. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct LargeResponses(Arc<Mutex<HashMap<u64, LargeResponse>>>);

/// A stored response, paired with a channel for signaling that it has been fetched.
type LargeResponse = (http::Response<Body>, oneshot::Sender<()>);

impl LargeResponses {
    /// Takes the stored response that `path` refers to, or returns `410 Gone` if it has expired.
    ///
    /// Returns `None` if `path` is not a large response path.
    pub(crate) fn fetch(&self, path: &str) -> Option<http::Response<Body>> {
        let token = path.strip_prefix(LARGE_RESPONSES_PATH)?;
        let entry = token.parse().ok().and_then(|token| self.0.lock().remove(&token));
        Some(match entry {
            Some((response, fetched)) => {
                // This can fail if the storing task has just timed out, which is harmless.
                let _ = fetched.send(());
                response
            }
            None => {
                let mut gone = http::Response::new(Body::empty());
                *gone.status_mut() = StatusCode::GONE;
                gone
            }
        })
    }

    /// Stores a response until it is fetched or [`LARGE_RESPONSE_TTL`] elapses. `on_stored` is called with the token
    /// needed to fetch it.
    async fn keep(&self, response: http::Response<Body>, on_stored: impl FnOnce(u64)) {
        let (sender, fetched) = oneshot::channel();
        let entry = LargeResponseGuard { large_responses: self, token: rand::random() };
        self.0.lock().insert(entry.token, (response, sender));
        // Only hand out the token after the response has been stored, since the peer can fetch it immediately.
        on_stored(entry.token);
        let _ = timeout(LARGE_RESPONSE_TTL, fetched).await;
    }
}

/// Removes a stored response when dropped.
struct LargeResponseGuard<'a> {
    large_responses: &'a LargeResponses,
    token: u64,
}

impl Drop for LargeResponseGuard<'_> {
    fn drop(&mut self) {
        // Bind the entry so that the response is dropped after the lock has been released.
        let entry = self.large_responses.0.lock().remove(&self.token);
        drop(entry);
    }
}

/// The gRPC service that serves the mux stream.
#[derive(Debug)]
struct MuxServer {
    frontend: Arc<Frontend>,
}

/// Returns the service slot that peers call to open a mux stream. Calls on the stream are served by `frontend`.
pub(super) fn slot(frontend: Frontend) -> Arc<Slot> {
    Arc::new(Slot::built_in(link_server::SERVICE_NAME, Box::new(MuxServer { frontend: Arc::new(frontend) })))
}

impl GrpcService for MuxServer {
    fn call(&self, request: http::Request<Body>) -> BoxFuture<'static, Result<http::Response<Body>, BoxError>> {
        if request.uri().path() != MUX_PATH {
            let status = Status::unimplemented(format!("method `{}` not found", request.uri().path()));
            return ready(Ok(status.into_http())).boxed();
        }
        let outgoing = ResponseQueue::default();
        let ending = request.extensions().get::<DrainSignal>().cloned().unwrap_or_default();
        let Some(streams) = request.extensions().get::<StreamExecutor>().cloned() else {
            return ready(Ok(Status::internal("mux stream is not associated with a connection").into_http())).boxed();
        };
        let calls = Streaming::new_request(ProstDecoder::default(), request.into_body(), None, None);
        let serving =
            serve(calls, MuxCalls::new(streams), Arc::clone(&self.frontend), ending, outgoing.clone()).boxed();
        let mut response = http::Response::new(Body::new(MuxResponseBody::new(outgoing, serving)));
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        ready(Ok(response)).boxed()
    }
}

/// A queue of encoded responses waiting to be written to the connection. Cheap to clone.
///
/// We don't use a tokio channel here because every response would consume some of the module's cooperative scheduling
/// budget.
#[derive(Debug, Clone, Default)]
struct ResponseQueue(Arc<Mutex<ResponseQueueState>>);

#[derive(Debug, Default)]
struct ResponseQueueState {
    responses: SendQueue,
    /// Waker for the response body, set while it is waiting for a response.
    stream: Option<Waker>,
    /// Waker for the task that reads calls, set while the queue is full.
    reader: Option<Waker>,
}

impl ResponseQueue {
    /// Queues a response.
    ///
    /// This never blocks, but the queue is still bounded: each call produces one response, and no new calls are read
    /// while the queue is full.
    fn put(&self, response: multiplex_response::Frame) {
        let stream = {
            let mut queue = self.0.lock();
            queue.responses.put(|to| frame::put_response(response, to));
            queue.stream.take()
        };
        // Wake after releasing the lock, because the response body needs it.
        if let Some(stream) = stream {
            stream.wake();
        }
    }

    /// Waits until the queue has drained below [`MAX_UNSENT`].
    async fn wait_for_capacity(&self) {
        poll_fn(|cx| {
            let mut queue = self.0.lock();
            if queue.responses.size() < MAX_UNSENT {
                return Poll::Ready(());
            }
            queue.reader = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Takes the next batch of encoded responses, if any.
    fn take(&self) -> Option<Bytes> {
        let (responses, reader) = {
            let mut queue = self.0.lock();
            let responses = queue.responses.take()?;
            (responses, if queue.responses.size() < MAX_UNSENT { queue.reader.take() } else { None })
        };
        if let Some(reader) = reader {
            reader.wake();
        }
        Some(responses)
    }

    /// Registers the task to be woken when a response is available, or wakes it immediately if one already is.
    fn listen(&self, cx: &Context<'_>) {
        let mut queue = self.0.lock();
        // Check again under the lock, since a response may have been queued since the last call to `take`.
        if queue.responses.size() == 0 {
            queue.stream = Some(cx.waker().clone());
        } else {
            drop(queue);
            cx.waker().wake_by_ref();
        }
    }
}

/// Response body of the mux stream, which yields responses followed by an OK status. Dropping it cancels all running
/// calls.
struct MuxResponseBody {
    responses: ResponseQueue,
    /// Future that reads and starts incoming calls.
    serving: Option<BoxFuture<'static, ()>>,
    /// Whether the connection should flush before more calls are read. Returning `Pending` triggers the flush.
    needs_flush: bool,
    /// Whether the OK trailers have been sent.
    ended: bool,
    /// Poll loop that drives `serving`.
    poll_loop: PollLoop,
}

impl MuxResponseBody {
    fn new(responses: ResponseQueue, serving: BoxFuture<'static, ()>) -> Self {
        Self { responses, serving: Some(serving), needs_flush: false, ended: false, poll_loop: PollLoop::new() }
    }
}

impl http_body::Body for MuxResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        this.poll_loop.listen(cx);
        loop {
            if let Some(responses) = this.responses.take() {
                this.needs_flush = true;
                return Poll::Ready(Some(Ok(Frame::data(responses))));
            }
            // Dropping `serving` cancelled any remaining calls, so no more responses can arrive.
            let Some(serving) = &mut this.serving else {
                let ended = std::mem::replace(&mut this.ended, true);
                return Poll::Ready((!ended).then(|| Ok(Frame::trailers(frame::ok()))));
            };
            if std::mem::replace(&mut this.needs_flush, true) {
                this.needs_flush = false;
                // A wakeup for `serving` may have been consumed while the connection was full and this body was not
                // being polled. Wake the task again so that it is not lost.
                if this.poll_loop.is_notified() {
                    cx.waker().wake_by_ref();
                }
                this.responses.listen(cx);
                return Poll::Pending;
            }
            if this.poll_loop.poll_once(cx, |cx| serving.as_mut().poll(cx)).is_ready() {
                this.serving = None;
            }
        }
    }
}

/// Serves a mux stream until the peer closes it.
///
/// Also returns if the node or the connection has stopped accepting calls and all running calls have completed.
async fn serve(
    mut calls: Streaming<MultiplexRequest>,
    running: MuxCalls,
    frontend: Arc<Frontend>,
    ending: DrainSignal,
    to: ResponseQueue,
) {
    let mut frames = 0;
    let mut last = 0;
    let mut open = true;
    let mut notified = false;
    loop {
        to.wait_for_capacity().await;
        let count = match running.count() {
            Ok(count) => count,
            // Ending the stream signals to the caller that the outcome of the call is unknown.
            Err(call) => return tracing::error!(call, "multiplexed call from peer panicked; closing stream"),
        };
        if !notified && ending.is_set() {
            open = false;
            notified = true;
            // Notify the peer right away so that it can send new calls elsewhere without waiting for the running ones.
            to.put(multiplex_response::Frame::Last(last));
        }
        open = open && !frontend.refuses();
        if !open && count == 0 {
            return to.put(multiplex_response::Frame::Last(last));
        }
        tokio::select! {
            // Prefer reading calls. The other branches can't be starved because their conditions are checked above.
            biased;
            frame = calls.message(), if count < MAX_RUNNING => match frame {
                // The peer already knows from the `Last` frame that this call was not accepted.
                Ok(Some(MultiplexRequest { frame: Some(multiplex_request::Frame::Call(_)) })) if notified => {}
                Ok(Some(MultiplexRequest { frame: Some(multiplex_request::Frame::Call(call)) })) => {
                    let id = call.id;
                    last = last.max(id);
                    // Large messages are slow to process in any method, so leave them to other threads instead of
                    // running them inline.
                    let inline_tracker = match Lane::of(call.body.len()) {
                        Lane::Small => frontend.inline_tracker(&call.path).cloned(),
                        Lane::Bulk => None,
                    };
                    running.begin(id, inline_tracker, run(call, Arc::clone(&frontend), to.clone()));
                }
                Ok(Some(MultiplexRequest { frame: Some(multiplex_request::Frame::Cancelled(id)) })) => running.cancel(id),
                // Ignore unknown frame types, which can come from a newer version.
                Ok(Some(MultiplexRequest { frame: None })) => {}
                // The peer has gone away, so there is no point in finishing the running calls.
                Ok(None) | Err(_) => return,
            },
            // Waiting for call completions has overhead, so only do it when we need to react to them.
            () = running.fewer_than(count), if !open || count >= MAX_RUNNING => {}
            () = frontend.refusing(), if open => {}
            () = ending.fired(), if !notified => {}
        }
        frames += 1;
        if frames == FRAMES_PER_YIELD {
            frames = 0;
            // Yield so that responses can be flushed. The connection's poll loop decides when to yield to other tasks.
            requeue().await;
        }
    }
}

/// Runs a multiplexed call, using the fast path if possible.
fn run(call: MuxCall, frontend: Arc<Frontend>, to: ResponseQueue) -> BoxFuture<'static, ()> {
    let id = call.id;
    let is_ping = call.path.is_empty();
    if is_ping {
        return Box::pin(
            async move { to.put(multiplex_response::Frame::Reply(MuxReply { id, ..MuxReply::default() })) },
        );
    }
    let lane = Lane::of(call.body.len());
    let call = if lane == Lane::Bulk { frame::detached(call) } else { call };
    match frontend.enter(call) {
        // Keep the call counted as in flight until its response has been queued.
        Ok((mut execution, in_flight)) => Box::pin(async move {
            let _in_flight = in_flight;
            let Some(response) = execution.run().await else {
                return run_general(execution.into_call(), frontend, to).await;
            };
            if frame::fits_lane(&response, lane) {
                to.put(multiplex_response::Frame::Reply(response));
            } else {
                keep(id, execution.large(response), &frontend, &to).await;
            }
        }),
        Err(call) => run_general(call, frontend, to),
    }
}

/// Runs a multiplexed call on the general path.
fn run_general(call: MuxCall, frontend: Arc<Frontend>, to: ResponseQueue) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let id = call.id;
        let lane = Lane::of(call.body.len());
        let response = match frame::request(call) {
            Ok(request) => frontend.respond(request).await,
            // This can happen if the peer is running a newer version.
            Err(malformed) => Status::from(CallError::MalformedCall(malformed.to_string())).into_http(),
        };
        // Keep the call counted as in flight until its response has been queued, not just until the body has been read.
        let _in_flight = frontend.calls().token();
        match frame::whole(response, lane).await {
            Ok(reply) => to.put(multiplex_response::Frame::Reply(frame::to_mux_reply(id, reply))),
            Err(large) => keep(id, large, &frontend, &to).await,
        }
    })
}

/// Stores a response that is too large for the mux stream and sends the peer a token for fetching it.
fn keep<'a>(
    id: u64,
    response: Box<http::Response<Body>>,
    frontend: &'a Frontend,
    to: &'a ResponseQueue,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        frontend
            .large_responses()
            .keep(*response, |token| to.put(multiplex_response::Frame::LargeResponse(MuxLargeResponse { id, token })))
            .await;
    })
}

#[cfg(test)]
mod tests {
    use std::{
        future::pending,
        net::{Ipv4Addr, SocketAddr},
        sync::atomic::Ordering,
    };

    use bytes::Bytes;
    use http::HeaderValue;
    use http_body::Body as _;
    use http_body_util::{BodyExt as _, Full};
    use tokio::{sync::watch, time::Instant};

    use outpost_call::{
        context::arrival::ForwardedContext,
        host::local::GrpcService,
        link::{Link, Links, SendError},
        routing::{slot::Slot, table::ServiceTable},
    };
    use outpost_core::{BoxError, config::Settings, machine::TcpListener};
    use outpost_proto::id::{ModuleName, NodeId};
    use outpost_security::{
        Acceptor, NodeTls,
        test_ca::{self, TestCa},
    };

    use super::*;
    use crate::ingress::IngressServer;

    const SMALL: usize = Lane::Small.max_size();

    #[derive(Default)]
    struct WakeCount(std::sync::atomic::AtomicUsize);

    impl std::task::Wake for WakeCount {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn counting_waker() -> (Arc<WakeCount>, Waker) {
        let woken = Arc::new(WakeCount::default());
        (Arc::clone(&woken), Waker::from(woken))
    }

    /// A test service whose behavior is selected by the method name.
    struct Service {
        /// Number of `Hold` calls in progress.
        held: watch::Sender<usize>,
    }

    struct Held(watch::Sender<usize>);

    impl Drop for Held {
        fn drop(&mut self) {
            self.0.send_modify(|held| *held -= 1);
        }
    }

    impl GrpcService for Service {
        fn call(&self, request: http::Request<Body>) -> BoxFuture<'static, Result<http::Response<Body>, BoxError>> {
            let held = self.held.clone();
            Box::pin(async move {
                let method = request.uri().path().rsplit('/').next().unwrap_or_default().to_owned();
                let mut response = http::Response::new(Body::empty());
                let body = request.into_body().collect().await?.to_bytes();
                let content = match method.as_str() {
                    "Large" => Bytes::from(vec![7; 3 * SMALL]),
                    "Fields" => {
                        response.headers_mut().insert("x-large", HeaderValue::from_str(&"y".repeat(9 << 10))?);
                        body
                    }
                    "Hold" => {
                        held.send_modify(|held| *held += 1);
                        let _held = Held(held);
                        pending().await
                    }
                    _ => body,
                };
                let trailers = http::HeaderMap::from_iter([(
                    http::HeaderName::from_static("grpc-status"),
                    HeaderValue::from_static("0"),
                )]);
                let content = Full::new(content).with_trailers(std::future::ready(Some(Ok(trailers))));
                *response.body_mut() = Body::new(content);
                Ok(response)
            })
        }
    }

    struct TestPeer {
        server: IngressServer,
        frontend: Frontend,
        held: watch::Receiver<usize>,
        /// Owns the link, which is closed when this is dropped.
        links: Links,
        link: Arc<Link>,
    }

    /// Starts a peer node without TLS.
    async fn peer() -> TestPeer {
        peer_with(&NodeTls::default(), NodeTls::default()).await
    }

    /// Starts a peer node with the given TLS configuration for each side.
    async fn peer_with(theirs: &NodeTls, ours: NodeTls) -> TestPeer {
        let (sender, held) = watch::channel(0);
        let service = Arc::new(Slot::built_in("test.Service", Box::new(Service { held: sender })));
        let frontend = Frontend::for_nodes(Arc::new(ServiceTable::new([service]))).with_mux();
        let listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await.unwrap();
        let acceptor = Acceptor::for_nodes(theirs);
        let server =
            IngressServer::start(listener, acceptor, frontend.clone(), &Settings::default().private_listener(), None);
        let links = Links::new(ours, String::new());
        let link = links.to(&NodeId::parse("peer").unwrap(), server.address);
        TestPeer { server, frontend, held, links, link }
    }

    async fn call(link: &Link, method: &str, body: Bytes) -> Result<(http::HeaderMap, Bytes, bool), SendError> {
        send(link, method, body, true).await
    }

    /// Sends a call over `link`. Only unary calls use the mux stream.
    async fn send(
        link: &Link,
        method: &str,
        body: Bytes,
        is_unary: bool,
    ) -> Result<(http::HeaderMap, Bytes, bool), SendError> {
        let uri = format!("http://peer/test.Service/{method}");
        let request = http::Request::post(uri).version(http::Version::HTTP_2);
        let request = request.header("content-type", "application/grpc").body(Body::new(Full::new(body))).unwrap();
        let module = ModuleName::parse("test").unwrap();
        let arrival = ForwardedContext { hops: 1, ..ForwardedContext::default() };
        let (parts, body) = link.send(&module, request, arrival, is_unary).await?.into_parts();
        let body = body.collect().await.unwrap();
        let ok = body.trailers().is_some_and(|trailers| trailers["grpc-status"] == "0");
        Ok((parts.headers, body.to_bytes(), ok))
    }

    #[tokio::test]
    async fn messages_of_all_sizes_arrive_with_and_without_mux() {
        for is_unary in [true, false] {
            let peer = peer().await;
            for size in [0, 1, SMALL, SMALL + 1, 10 * SMALL] {
                let body = Bytes::from(vec![1; size]);
                let (_, response, ok) = send(&peer.link, "Echo", body.clone(), is_unary).await.unwrap();
                assert!(response == body && ok, "{size} bytes, {is_unary}");
            }
            let (_, response, ok) = send(&peer.link, "Large", Bytes::new(), is_unary).await.unwrap();
            assert!(response.len() == 3 * SMALL && ok, "{is_unary}");
            let (fields, response, ok) = send(&peer.link, "Fields", Bytes::from_static(b"x"), is_unary).await.unwrap();
            assert_eq!((fields["x-large"].len(), &*response, ok), (9 << 10, &b"x"[..], true), "{is_unary}");
            assert_eq!(peer.frontend.large_responses().0.lock().len(), 0, "fetched responses should be removed");
        }
    }

    /// Timeout for any condition that a test waits for.
    const TEST_TIMEOUT: Duration = Duration::from_secs(30);

    /// Sends calls until the peer's open connection count satisfies `connections`. Panics if a call fails with an
    /// unknown outcome.
    async fn call_until(peer: &TestPeer, connections: impl Fn(usize) -> bool) {
        let end = Instant::now() + TEST_TIMEOUT;
        while !connections(peer.server.connections.load(Ordering::Relaxed)) {
            assert!(Instant::now() < end, "{:?} connections", peer.server.connections);
            match call(&peer.link, "Echo", Bytes::from_static(b"x")).await {
                Ok((_, response, ok)) => assert!(response == b"x"[..] && ok),
                Err(SendError::NotRun(_) | SendError::NotSent(..)) => {}
                Err(error) => panic!("{error:?}"),
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    const A_DAY: Duration = Duration::from_secs(86_400);

    #[tokio::test]
    #[ignore = "slow"]
    async fn certificate_renewal_reconnects_without_losing_calls() {
        for renewed in ["here", "there"] {
            let ca = TestCa::new();
            let ours = ca.trust("here");
            let theirs = ca.trust("peer");
            let mut peer = peer_with(&theirs, ours.clone()).await;
            let link = Arc::clone(&peer.link);
            let mut calling = Box::pin(call(&link, "Hold", Bytes::new()));
            tokio::select! {
                response = &mut calling => panic!("{response:?}"),
                held = peer.held.wait_for(|held| *held == 1) => drop(held.unwrap()),
            }
            call_until(&peer, |connections| connections == 1).await;
            let (node, trust) = if renewed == "here" { ("here", &ours) } else { ("peer", &theirs) };
            ca.issue(node, A_DAY);
            test_ca::reload(trust);
            // The in-flight call keeps the old connection open.
            tokio::select! {
                response = &mut calling => panic!("{renewed}: {response:?}"),
                () = call_until(&peer, |connections| connections == 2) => {}
            }
            assert_eq!(*peer.held.borrow(), 1);
            drop(calling);
            peer.held.wait_for(|held| *held == 0).await.unwrap();
            call_until(&peer, |connections| connections == 1).await;
        }
    }

    #[tokio::test]
    async fn certificate_renewal_keeps_calls_without_mux() {
        let ca = TestCa::new();
        let ours = ca.trust("here");
        let theirs = ca.trust("peer");
        let mut peer = peer_with(&theirs, ours).await;
        let link = Arc::clone(&peer.link);
        let mut calling = Box::pin(send(&link, "Hold", Bytes::new(), false));
        tokio::select! {
            response = &mut calling => panic!("{response:?}"),
            held = peer.held.wait_for(|held| *held == 1) => drop(held.unwrap()),
        }
        // Open the mux connection first, so that any additional connection must be caused by the renewal.
        call(&link, "Echo", Bytes::new()).await.unwrap();
        let before = peer.server.connections.load(Ordering::Relaxed);
        ca.issue("peer", A_DAY);
        test_ca::reload(&theirs);
        tokio::select! {
            response = &mut calling => panic!("{response:?}"),
            () = call_until(&peer, |connections| connections > before) => {}
        }
        assert_eq!(*peer.held.borrow(), 1);
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn connection_ends_when_either_certificate_expires() {
        for expires in ["here", "peer"] {
            let ca = TestCa::new();
            let soon = |node| if node == expires { Duration::from_secs(8) } else { A_DAY };
            let [ours, theirs] = ["here", "peer"].map(|node| ca.trust_for(node, soon(node)));
            let peer = peer_with(&theirs, ours).await;
            call(&peer.link, "Echo", Bytes::new()).await.unwrap();
            let end = Instant::now() + TEST_TIMEOUT;
            // The connection can remain usable until the peer notices that the certificate has expired.
            while !matches!(call(&peer.link, "Echo", Bytes::new()).await, Err(SendError::NotSent(..))) {
                assert!(Instant::now() < end, "{expires}: calls should fail after expiry");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            while peer.server.connections.load(Ordering::Relaxed) > 0 {
                assert!(Instant::now() < end, "{expires}: connection should be closed after expiry");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    }

    #[tokio::test]
    async fn connection_ends_when_either_side_stops_trusting_the_ca() {
        for node in ["here", "peer"] {
            let ca = TestCa::new();
            let next = TestCa::new();
            let ours = ca.trust("here");
            let theirs = ca.trust("peer");
            let changed = if node == "here" { ours.clone() } else { theirs.clone() };
            let peer = peer_with(&theirs, ours).await;
            call(&peer.link, "Echo", Bytes::new()).await.unwrap();
            let reload = |authorities: &str| {
                ca.write("ca.pem", authorities);
                test_ca::reload(&changed);
            };
            reload(&format!("{}{}", ca.pem, next.pem));
            let [certificate, key] =
                next.issue(node, A_DAY).map(|path| std::fs::read_to_string(path.unwrap()).unwrap());
            ca.write(&format!("{node}.pem"), &certificate);
            ca.write(&format!("{node}.key"), &key);
            test_ca::reload(&changed);
            reload(&next.pem);
            let end = Instant::now() + TEST_TIMEOUT;
            while !matches!(call(&peer.link, "Echo", Bytes::new()).await, Err(SendError::NotSent(..))) {
                assert!(Instant::now() < end, "{node}: calls should fail once the old CA is untrusted");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    }

    #[tokio::test]
    async fn dropping_call_cancels_it_on_peer() {
        let mut peer = peer().await;
        {
            let mut calling = std::pin::pin!(call(&peer.link, "Hold", Bytes::new()));
            tokio::select! {
                response = &mut calling => panic!("{response:?}"),
                held = peer.held.wait_for(|held| *held == 1) => drop(held.unwrap()),
            }
        }
        peer.held.wait_for(|held| *held == 0).await.unwrap();
    }

    #[tokio::test]
    async fn closing_link_cancels_calls_on_peer() {
        let mut peer = peer().await;
        let mut calling = std::pin::pin!(call(&peer.link, "Hold", Bytes::new()));
        tokio::select! {
            response = &mut calling => panic!("{response:?}"),
            held = peer.held.wait_for(|held| *held == 1) => drop(held.unwrap()),
        }
        drop(peer.links);
        let ended = calling.await;
        assert!(matches!(ended, Err(SendError::Broken(_))), "{ended:?}");
        peer.held.wait_for(|held| *held == 0).await.unwrap();
    }

    #[tokio::test]
    async fn in_flight_call_has_unknown_outcome_when_peer_dies() {
        let mut peer = peer().await;
        let mut calling = std::pin::pin!(call(&peer.link, "Hold", Bytes::new()));
        tokio::select! {
            response = &mut calling => panic!("{response:?}"),
            held = peer.held.wait_for(|held| *held == 1) => drop(held.unwrap()),
        }
        drop(peer.server);
        let ended = calling.await;
        assert!(matches!(ended, Err(SendError::Broken(_))), "{ended:?}");
    }

    #[tokio::test]
    async fn node_rejecting_calls_closes_streams_and_stops_promptly() {
        let peer = peer().await;
        call(&peer.link, "Echo", Bytes::new()).await.unwrap();
        peer.frontend.refuse();
        let started_at = Instant::now();
        assert_eq!(peer.server.stop(started_at + Duration::from_secs(30)).await, 0);
        assert!(
            started_at.elapsed() < Duration::from_secs(10),
            "shutdown should not wait for the link: {:?}",
            started_at.elapsed()
        );
        let ended = call(&peer.link, "Echo", Bytes::new()).await;
        assert!(matches!(ended, Err(SendError::NotSent(..) | SendError::NotRun(_))), "{ended:?}");
    }

    #[tokio::test]
    async fn reading_pauses_while_response_queue_is_full() {
        let responses = ResponseQueue::default();
        let cx = &mut Context::from_waker(Waker::noop());
        while responses.wait_for_capacity().now_or_never().is_some() {
            responses.put(multiplex_response::Frame::Last(1));
        }
        let mut wait_for_capacity = std::pin::pin!(responses.wait_for_capacity());
        let (woken, waker) = counting_waker();
        assert!(wait_for_capacity.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        let taken = responses.take().unwrap().len();
        assert_eq!(woken.0.load(Ordering::Relaxed), 1);
        assert!(wait_for_capacity.as_mut().poll(cx).is_ready());
        let left: usize = std::iter::from_fn(|| responses.take()).map(|responses| responses.len()).sum();
        assert!((MAX_UNSENT..2 * MAX_UNSENT).contains(&(taken + left)), "{taken} + {left}");
        responses.listen(&Context::from_waker(&waker));
        responses.put(multiplex_response::Frame::Last(0));
        assert_eq!(woken.0.load(Ordering::Relaxed), 2, "a new response should wake the stream");
    }

    #[test]
    fn responses_are_flushed_before_more_calls_start() {
        let outgoing = ResponseQueue::default();
        let to = outgoing.clone();
        let started = Arc::new(std::sync::atomic::AtomicU64::new(0));
        let begins = Arc::clone(&started);
        let serving = async move {
            for id in 1..=3 {
                begins.store(id, Ordering::Relaxed);
                to.put(multiplex_response::Frame::Last(id));
                requeue().await;
            }
        };
        let mut responses = MuxResponseBody::new(outgoing, serving.boxed());
        let (woken, waker) = counting_waker();
        let cx = &mut Context::from_waker(&waker);
        for slice in 1..=3 {
            // Poll the body until it is pending, as hyper does.
            let mut sent = 0;
            while let Poll::Ready(Some(frame)) = Pin::new(&mut responses).poll_frame(cx) {
                sent += usize::from(frame.unwrap().is_data());
            }
            assert_eq!((sent, started.load(Ordering::Relaxed)), (1, slice));
            assert!(woken.0.swap(0, Ordering::Relaxed) > 0, "task should be woken to poll again");
        }
    }

    #[tokio::test]
    async fn reading_resumes_once_connection_has_capacity() {
        let responses = ResponseQueue::default();
        let to = responses.clone();
        let arrived = Arc::new(tokio::sync::Notify::new());
        let arrives = Arc::clone(&arrived);
        let serving = async move {
            to.put(multiplex_response::Frame::Last(1));
            arrives.notified().await;
            to.put(multiplex_response::Frame::Last(2));
            pending().await
        };
        let mut responses = MuxResponseBody::new(responses, serving.boxed());
        let (woken, waker) = counting_waker();
        let cx = &mut Context::from_waker(&waker);
        assert!(Pin::new(&mut responses).poll_frame(cx).is_ready());
        // Simulate a full connection: the task is woken but does not poll the body.
        woken.0.store(0, Ordering::Relaxed);
        arrived.notify_one();
        assert_eq!(woken.0.swap(0, Ordering::Relaxed), 1);
        // Once the connection has capacity again, it flushes before reading.
        assert!(Pin::new(&mut responses).poll_frame(cx).is_pending());
        assert_eq!(woken.0.swap(0, Ordering::Relaxed), 1, "the wakeup for the pending call should not be lost");
        assert!(Pin::new(&mut responses).poll_frame(cx).is_ready());
    }
}

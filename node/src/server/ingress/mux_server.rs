//! Serves the shared stream, in which another node sends many calls. `link::mux_client` is the calling end.
//!
//! Each call is served as if it had come on a stream of its own. An answer that is too large waits as a parcel, which
//! the other node fetches on a separate stream.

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
use outpost_proto::cluster::v1::{CarryRequest, MuxCall, MuxParcel, carry_request, carry_response, link_server};
use parking_lot::Mutex;
use tokio::{sync::oneshot, time::timeout};
use tonic::{Status, Streaming, body::Body};
use tonic_prost::ProstDecoder;

use super::front::{Ending, Front};
use crate::{
    BoxError,
    call::slot::Slot,
    context::error::CallError,
    executor::{MuxCalls, PollLoop, StreamExecutor},
    host::local::GrpcService,
    link::{CARRY, PARCELS, frame, lane::Lane, send_queue::Outbox},
    util::requeue,
};

/// Maximum number of calls of one stream that run at a time. Further calls are not read.
const MAX_RUNNING: usize = 4096;
/// While this many bytes of answers wait for the connection, no call is read.
const MAX_UNSENT: usize = 1 << 20;
/// Once this many frames were read, their calls run and their answers go out. So the other node has something to do while
/// this one goes on.
const AT_ONCE: usize = 16;
/// How long an answer waits to be fetched.
const PARCEL_TTL: Duration = Duration::from_secs(10);

/// Answers that wait to be fetched. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct LargeResponses(Arc<Mutex<HashMap<u64, LargeResponse>>>);

/// An answer, and the signal to its keeper that the answer was fetched.
type LargeResponse = (http::Response<Body>, oneshot::Sender<()>);

impl LargeResponses {
    /// Returns the answer to a request for this path, if the path is that of a parcel.
    pub(crate) fn fetch(&self, path: &str) -> Option<http::Response<Body>> {
        let token = path.strip_prefix(PARCELS)?;
        let parcel = token.parse().ok().and_then(|token| self.0.lock().remove(&token));
        Some(match parcel {
            Some((response, fetched)) => {
                // The keeper may have given the parcel up in this moment.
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

    /// Keeps an answer until it is fetched, or for [`PARCEL_TTL`]. `tell` gets the parcel's token.
    async fn keep(&self, response: http::Response<Body>, tell: impl FnOnce(u64)) {
        let (sender, fetched) = oneshot::channel();
        let parcel = LargeResponseGuard { parcels: self, token: rand::random() };
        self.0.lock().insert(parcel.token, (response, sender));
        tell(parcel.token);
        let _ = timeout(PARCEL_TTL, fetched).await;
    }
}

/// A guard that removes its parcel when it is dropped.
struct LargeResponseGuard<'a> {
    parcels: &'a LargeResponses,
    token: u64,
}

impl Drop for LargeResponseGuard<'_> {
    fn drop(&mut self) {
        let parcel = self.parcels.0.lock().remove(&self.token);
        drop(parcel);
    }
}

/// The gRPC service of the shared stream.
#[derive(Debug)]
struct MuxServer {
    front: Arc<Front>,
}

/// Returns the slot by which other nodes open the shared stream. `front` serves the calls in it.
pub(super) fn slot(front: Front) -> Arc<Slot> {
    Arc::new(Slot::built_in(link_server::SERVICE_NAME, Box::new(MuxServer { front: Arc::new(front) })))
}

impl GrpcService for MuxServer {
    fn call(&self, request: http::Request<Body>) -> BoxFuture<'static, Result<http::Response<Body>, BoxError>> {
        if request.uri().path() != CARRY {
            let status = Status::unimplemented(format!("there is no method `{}` here", request.uri().path()));
            return ready(Ok(status.into_http())).boxed();
        }
        let outgoing = ResponseQueue::default();
        let ending = request.extensions().get::<Ending>().cloned().unwrap_or_default();
        let Some(streams) = request.extensions().get::<StreamExecutor>().cloned() else {
            return ready(Ok(Status::internal("this call has not come by a connection").into_http())).boxed();
        };
        let calls = Streaming::new_request(ProstDecoder::default(), request.into_body(), None, None);
        let serving = serve(calls, MuxCalls::new(streams), Arc::clone(&self.front), ending, outgoing.clone()).boxed();
        let mut response = http::Response::new(Body::new(MuxResponseBody::new(outgoing, serving)));
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        ready(Ok(response)).boxed()
    }
}

/// Answers that wait for the connection, in their encoded form. Cheap to clone.
///
/// This is not a channel of tokio: each answer would then use up some of the module's cooperative budget.
#[derive(Debug, Clone, Default)]
struct ResponseQueue(Arc<Mutex<Queue>>);

#[derive(Debug, Default)]
struct Queue {
    responses: Outbox,
    /// The waker of the stream, while it waits for an answer.
    stream: Option<Waker>,
    /// The waker of the task that reads calls, while too many answers wait.
    reader: Option<Waker>,
}

impl ResponseQueue {
    /// Queues an answer. The queue is bounded: each call has one answer, and no call is read while too many answers
    /// wait.
    fn put(&self, response: carry_response::Frame) {
        let stream = {
            let mut queue = self.0.lock();
            queue.responses.put(|to| frame::put_response(response, to));
            queue.stream.take()
        };
        if let Some(stream) = stream {
            stream.wake();
        }
    }

    /// Waits until the connection has taken enough of the answers.
    async fn room(&self) {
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

    /// Takes the next answers, if there are any.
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

    /// Wakes the stream when there is an answer, which may be now.
    fn listen(&self, cx: &Context<'_>) {
        let mut queue = self.0.lock();
        if queue.responses.size() == 0 {
            queue.stream = Some(cx.waker().clone());
        } else {
            drop(queue);
            cx.waker().wake_by_ref();
        }
    }
}

/// The body of the response: answers, and finally the status OK. Dropping it ends the calls.
struct MuxResponseBody {
    responses: ResponseQueue,
    /// Reads calls, and begins them.
    serving: Option<BoxFuture<'static, ()>>,
    /// Whether the connection is to send its data before more is read. It sends when nothing is ready.
    sends: bool,
    /// Whether the status OK was sent.
    ended: bool,
    /// The loop that polls `serving`.
    inward: PollLoop,
}

impl MuxResponseBody {
    fn new(responses: ResponseQueue, serving: BoxFuture<'static, ()>) -> Self {
        Self { responses, serving: Some(serving), sends: false, ended: false, inward: PollLoop::new() }
    }
}

impl http_body::Body for MuxResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        this.inward.listen(cx);
        loop {
            if let Some(responses) = this.responses.take() {
                this.sends = true;
                return Poll::Ready(Some(Ok(Frame::data(responses))));
            }
            // The calls that still ran have ended with `serving`.
            let Some(serving) = &mut this.serving else {
                let ended = std::mem::replace(&mut this.ended, true);
                return Poll::Ready((!ended).then(|| Ok(Frame::trailers(frame::ok()))));
            };
            if std::mem::replace(&mut this.sends, true) {
                this.sends = false;
                // The task may have been woken for `serving` while the connection had no room, and then did not get
                // here.
                if this.inward.is_rung() {
                    cx.waker().wake_by_ref();
                }
                this.responses.listen(cx);
                return Poll::Pending;
            }
            if this.inward.poll_once(cx, |cx| serving.as_mut().poll(cx)).is_ready() {
                this.serving = None;
            }
        }
    }
}

/// Serves a stream until the other node ends it. It also ends when this node takes no more calls, or no more on this
/// connection, and the running calls are over.
async fn serve(
    mut calls: Streaming<CarryRequest>,
    running: MuxCalls,
    front: Arc<Front>,
    ending: Ending,
    to: ResponseQueue,
) {
    let mut frames = 0;
    let mut last = 0;
    let mut open = true;
    let mut told = false;
    loop {
        to.room().await;
        let count = match running.count() {
            Ok(count) => count,
            // The stream ends, so the caller learns that the outcome of the call is unknown.
            Err(call) => return tracing::error!(call, "a call that another node carried here panicked"),
        };
        if !told && ending.is_given() {
            open = false;
            told = true;
            // The other node then makes later calls elsewhere at once, however long the running ones take.
            to.put(carry_response::Frame::Last(last));
        }
        open = open && !front.refuses();
        if !open && count == 0 {
            return to.put(carry_response::Frame::Last(last));
        }
        tokio::select! {
            // While calls arrive, nothing else is awaited: the rest was checked above.
            biased;
            frame = calls.message(), if count < MAX_RUNNING => match frame {
                // The other node knows that this call was not taken.
                Ok(Some(CarryRequest { frame: Some(carry_request::Frame::Call(_)) })) if told => {}
                Ok(Some(CarryRequest { frame: Some(carry_request::Frame::Call(call)) })) => {
                    let id = call.id;
                    last = last.max(id);
                    // A larger message takes long in any method, and other threads can share that work.
                    let inline_tracker = match Lane::of(call.body.len()) {
                        Lane::Small => front.inline_tracker(&call.path).cloned(),
                        Lane::Bulk => None,
                    };
                    running.begin(id, inline_tracker, run(call, Arc::clone(&front), to.clone()));
                }
                Ok(Some(CarryRequest { frame: Some(carry_request::Frame::Cancelled(id)) })) => running.cancel(id),
                // The frame is of a later version.
                Ok(Some(CarryRequest { frame: None })) => {}
                // Nobody is there for the answers.
                Ok(None) | Err(_) => return,
            },
            // Waiting for the end of a call has a cost, so it is done only if something depends on it.
            () = running.fewer_than(count), if !open || count >= MAX_RUNNING => {}
            () = front.refusing(), if open => {}
            () = ending.given(), if !told => {}
        }
        frames += 1;
        if frames == AT_ONCE {
            frames = 0;
            // Lets answers go out. The loop that polls the connection decides when other tasks have their turn.
            requeue().await;
        }
    }
}

/// Runs a call.
fn run(call: MuxCall, front: Arc<Front>, to: ResponseQueue) -> BoxFuture<'static, ()> {
    let id = call.id;
    let lane = Lane::of(call.body.len());
    let call = if lane == Lane::Bulk { frame::detached(call) } else { call };
    match front.enter(call) {
        // The call counts as in flight until its answer is on its way.
        Ok((mut execution, in_flight)) => Box::pin(async move {
            let _in_flight = in_flight;
            let Some(response) = execution.run().await else { return run_long(execution.into_call(), front, to).await };
            if frame::small_enough(&response, lane) {
                to.put(carry_response::Frame::Reply(response));
            } else {
                keep(id, execution.large(response), &front, &to).await;
            }
        }),
        Err(call) => run_long(call, front, to),
    }
}

/// Runs a call that can't take the fast path.
fn run_long(call: MuxCall, front: Arc<Front>, to: ResponseQueue) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let id = call.id;
        let lane = Lane::of(call.body.len());
        let response = match frame::request(call) {
            Ok(request) => front.respond(request).await,
            // The call may be of a later version.
            Err(malformed) => Status::from(CallError::MalformedCall(malformed.to_string())).into_http(),
        };
        // The call counts as in flight until its answer is on its way, not only until the answer is read.
        let _in_flight = front.calls().token();
        match frame::whole(response, lane).await {
            Ok(reply) => to.put(carry_response::Frame::Reply(frame::to_mux_reply(id, reply))),
            Err(large) => keep(id, large, &front, &to).await,
        }
    })
}

/// Keeps an answer that is too large for the shared stream, and sends the parcel's token.
fn keep<'a>(
    id: u64,
    response: Box<http::Response<Body>>,
    front: &'a Front,
    to: &'a ResponseQueue,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        front.parcels().keep(*response, |token| to.put(carry_response::Frame::Parcel(MuxParcel { id, token }))).await;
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

    use super::*;
    use crate::{
        BoxError,
        call::{slot::Slot, table::Table},
        config::Settings,
        context::arrival::Arrival,
        executor::connection_task::tests,
        host::local::GrpcService,
        link::{Link, Links, SendError},
        machine::TcpListener,
        security::{
            Acceptor, NodeTls,
            test_ca::{self, TestCa},
        },
        server::ingress::Server,
    };
    use outpost_proto::id::{ModuleName, NodeId};

    const SMALL: usize = Lane::Small.max_size();

    /// A service that answers as the method's name says.
    struct Service {
        /// How many calls of `Hold` are under way.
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

    struct Peer {
        server: Server,
        front: Front,
        held: watch::Receiver<usize>,
        /// The owner of the link. Dropping it closes the link.
        links: Links,
        link: Arc<Link>,
    }

    /// Makes another node.
    async fn peer() -> Peer {
        peer_with(&NodeTls::default(), NodeTls::default()).await
    }

    /// Makes another node, with the certificates of both sides.
    async fn peer_with(theirs: &NodeTls, ours: NodeTls) -> Peer {
        let (sender, held) = watch::channel(0);
        let service = Arc::new(Slot::built_in("test.Service", Box::new(Service { held: sender })));
        let front = Front::for_nodes(Arc::new(Table::new([service]))).with_shared_stream();
        let listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await.unwrap();
        let acceptor = Acceptor::for_nodes(theirs);
        let server = Server::start(listener, acceptor, front.clone(), &Settings::default().private_listener(), None);
        let links = Links::new(ours, String::new());
        let link = links.to(&NodeId::parse("peer").unwrap(), server.address);
        Peer { server, front, held, links, link }
    }

    async fn call(link: &Link, method: &str, body: Bytes) -> Result<(http::HeaderMap, Bytes, bool), SendError> {
        send(link, method, body, true).await
    }

    /// Makes a call. Only a unary call may take the shared stream.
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
        let way = Arrival { hops: 1, ..Arrival::default() };
        let (parts, body) = link.send(&module, request, way, is_unary).await?.into_parts();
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
            assert_eq!(peer.front.parcels().0.lock().len(), 0, "what was fetched is gone");
        }
    }

    /// Time limit for everything that a test waits to see.
    const TEST_TIMEOUT: Duration = Duration::from_secs(30);

    /// Calls until the number of open connections at the other node satisfies `connections`. A call may fail because it
    /// was not run, but none is lost.
    async fn call_until(peer: &Peer, connections: impl Fn(usize) -> bool) {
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
            let realm = TestCa::new();
            let ours = realm.trust("here");
            let theirs = realm.trust("peer");
            let mut peer = peer_with(&theirs, ours.clone()).await;
            let link = Arc::clone(&peer.link);
            let mut calling = Box::pin(call(&link, "Hold", Bytes::new()));
            tokio::select! {
                response = &mut calling => panic!("{response:?}"),
                held = peer.held.wait_for(|held| *held == 1) => drop(held.unwrap()),
            }
            call_until(&peer, |connections| connections == 1).await;
            let (node, trust) = if renewed == "here" { ("here", &ours) } else { ("peer", &theirs) };
            realm.issue(node, A_DAY);
            test_ca::follow(trust);
            // The call in flight keeps the old connection.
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
        let realm = TestCa::new();
        let ours = realm.trust("here");
        let theirs = realm.trust("peer");
        let mut peer = peer_with(&theirs, ours).await;
        let link = Arc::clone(&peer.link);
        let mut calling = Box::pin(send(&link, "Hold", Bytes::new(), false));
        tokio::select! {
            response = &mut calling => panic!("{response:?}"),
            held = peer.held.wait_for(|held| *held == 1) => drop(held.unwrap()),
        }
        // The shared stream gets its connection first, so that only the renewal can add one.
        call(&link, "Echo", Bytes::new()).await.unwrap();
        let before = peer.server.connections.load(Ordering::Relaxed);
        realm.issue("peer", A_DAY);
        test_ca::follow(&theirs);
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
            let realm = TestCa::new();
            let soon = |node| if node == expires { Duration::from_secs(8) } else { A_DAY };
            let [ours, theirs] = ["here", "peer"].map(|node| realm.trust_for(node, soon(node)));
            let peer = peer_with(&theirs, ours).await;
            call(&peer.link, "Echo", Bytes::new()).await.unwrap();
            let end = Instant::now() + TEST_TIMEOUT;
            // A connection with an expired certificate may look usable until the other node has checked it.
            while !matches!(call(&peer.link, "Echo", Bytes::new()).await, Err(SendError::NotSent(..))) {
                assert!(Instant::now() < end, "{expires}: its calls are answered still");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            while peer.server.connections.load(Ordering::Relaxed) > 0 {
                assert!(Instant::now() < end, "{expires}: it is open still");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    }

    #[tokio::test]
    async fn connection_ends_when_peer_drops_our_authority() {
        let realm = TestCa::new();
        let next = TestCa::new();
        let ours = realm.trust("here");
        let theirs = realm.trust("peer");
        let peer = peer_with(&theirs, ours).await;
        call(&peer.link, "Echo", Bytes::new()).await.unwrap();
        let both = format!("{}{}", realm.pem, next.pem);
        let follow = |authorities: &str| {
            realm.write("ca.pem", authorities);
            test_ca::follow(&theirs);
        };
        follow(&both);
        let [certificate, key] = next.issue("peer", A_DAY).map(|path| std::fs::read_to_string(path.unwrap()).unwrap());
        realm.write("peer.pem", &certificate);
        realm.write("peer.key", &key);
        test_ca::follow(&theirs);
        follow(&next.pem);
        let end = Instant::now() + TEST_TIMEOUT;
        while !matches!(call(&peer.link, "Echo", Bytes::new()).await, Err(SendError::NotSent(..))) {
            assert!(Instant::now() < end, "its calls are answered still");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test]
    async fn connection_ends_when_either_certificate_is_revoked() {
        for revoked in ["here", "peer"] {
            let realm = TestCa::new();
            realm.revoke(&[], A_DAY);
            let ours = realm.trust("here");
            let theirs = realm.trust("peer");
            let other = if revoked == "here" { theirs.clone() } else { ours.clone() };
            let peer = peer_with(&theirs, ours).await;
            call(&peer.link, "Echo", Bytes::new()).await.unwrap();
            realm.revoke(&[revoked], A_DAY);
            test_ca::follow(&other);
            let end = Instant::now() + TEST_TIMEOUT;
            while !matches!(call(&peer.link, "Echo", Bytes::new()).await, Err(SendError::NotSent(..))) {
                assert!(Instant::now() < end, "{revoked}: its calls are answered still");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    }

    #[tokio::test]
    async fn abandoned_call_ends_at_the_other_node() {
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
    async fn closed_link_ends_its_calls_at_the_other_node() {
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
    async fn calls_in_flight_may_have_run_when_the_other_node_dies() {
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
    async fn node_refusing_calls_ends_its_streams_and_stops_at_once() {
        let peer = peer().await;
        call(&peer.link, "Echo", Bytes::new()).await.unwrap();
        peer.front.refuse();
        let began = Instant::now();
        assert_eq!(peer.server.stop(began + Duration::from_secs(30)).await, 0);
        assert!(began.elapsed() < Duration::from_secs(10), "it waited for the link: {:?}", began.elapsed());
        let ended = call(&peer.link, "Echo", Bytes::new()).await;
        assert!(matches!(ended, Err(SendError::NotSent(..) | SendError::NotRun(_))), "{ended:?}");
    }

    #[tokio::test]
    async fn reading_of_calls_pauses_while_too_many_answers_wait() {
        let responses = ResponseQueue::default();
        let cx = &mut Context::from_waker(Waker::noop());
        while responses.room().now_or_never().is_some() {
            responses.put(carry_response::Frame::Last(1));
        }
        let mut room = std::pin::pin!(responses.room());
        let (woken, waker) = tests::task();
        assert!(room.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        let taken = responses.take().unwrap().len();
        assert_eq!(woken.0.load(Ordering::Relaxed), 1);
        assert!(room.as_mut().poll(cx).is_ready());
        let left: usize = std::iter::from_fn(|| responses.take()).map(|responses| responses.len()).sum();
        assert!((MAX_UNSENT..2 * MAX_UNSENT).contains(&(taken + left)), "{taken} + {left}");
        responses.listen(&Context::from_waker(&waker));
        responses.put(carry_response::Frame::Last(0));
        assert_eq!(woken.0.load(Ordering::Relaxed), 2, "the stream hears of the next one");
    }

    #[test]
    fn answers_are_sent_before_further_calls_begin() {
        let outgoing = ResponseQueue::default();
        let to = outgoing.clone();
        let started = Arc::new(std::sync::atomic::AtomicU64::new(0));
        let begins = Arc::clone(&started);
        let serving = async move {
            for id in 1..=3 {
                begins.store(id, Ordering::Relaxed);
                to.put(carry_response::Frame::Last(id));
                requeue().await;
            }
        };
        let mut responses = MuxResponseBody::new(outgoing, serving.boxed());
        let (woken, waker) = tests::task();
        let cx = &mut Context::from_waker(&waker);
        for slice in 1..=3 {
            // Reads the body as hyper does, until nothing is ready.
            let mut sent = 0;
            while let Poll::Ready(Some(frame)) = Pin::new(&mut responses).poll_frame(cx) {
                sent += usize::from(frame.unwrap().is_data());
            }
            assert_eq!((sent, started.load(Ordering::Relaxed)), (1, slice));
            assert!(woken.0.swap(0, Ordering::Relaxed) > 0, "it is asked again");
        }
    }

    #[tokio::test]
    async fn calls_on_full_connection_are_read_once_it_has_room() {
        let responses = ResponseQueue::default();
        let to = responses.clone();
        let arrived = Arc::new(tokio::sync::Notify::new());
        let arrives = Arc::clone(&arrived);
        let serving = async move {
            to.put(carry_response::Frame::Last(1));
            arrives.notified().await;
            to.put(carry_response::Frame::Last(2));
            pending().await
        };
        let mut responses = MuxResponseBody::new(responses, serving.boxed());
        let (woken, waker) = tests::task();
        let cx = &mut Context::from_waker(&waker);
        assert!(Pin::new(&mut responses).poll_frame(cx).is_ready());
        // The connection has no room: its task wakes up, and does not ask for answers.
        woken.0.store(0, Ordering::Relaxed);
        arrived.notify_one();
        assert_eq!(woken.0.swap(0, Ordering::Relaxed), 1);
        // The connection has room again, and sends its data first.
        assert!(Pin::new(&mut responses).poll_frame(cx).is_pending());
        assert_eq!(woken.0.swap(0, Ordering::Relaxed), 1, "nobody would ever read the call");
        assert!(Pin::new(&mut responses).poll_frame(cx).is_ready());
    }
}

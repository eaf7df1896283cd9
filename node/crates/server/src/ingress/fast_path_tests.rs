//! Tests that eligible calls stay on the fast path.
//!
//! A fallback is detectable on both sides: only the general path sends a `content-type` header from the caller, and
//! only the general path uses the gRPC server on the host.

use std::{
    future::{pending, ready},
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use http_body_util::{BodyExt as _, Full};
use hyper::rt::Executor as _;
use outpost_call::{
    context::{
        error::CallError,
        message::{self, code_in, prefixed},
    },
    executor::{CallTask, ConnectionTask, Standby, StreamExecutor, StreamPlacement},
    host::{
        bulkhead::{executor::Executor, limiter::Limiter},
        encoded::{EncodedFuture, EncodedService, call_encoded},
        fair_queue::QueueClaim,
        local::{Direct, GrpcService, Local},
        queue_limits::QueueLimits,
    },
    link::Links,
    routing::{
        balance::HostSet, fast_path::initial_placement, incoming::IncomingCall, module::ModuleInfo, route::Route,
        slot::Slot, table::ServiceTable, target::SlotTarget, upload::Upload,
    },
};
use outpost_core::{
    BoxError,
    config::Settings,
    machine::{TcpListener, Threads},
};
use outpost_proto::{
    id::{Epoch, ModuleName, NodeId},
    options::MethodDelivery,
};
use outpost_security::{Acceptor, NodeTls};
use tokio::{sync::oneshot, task::yield_now, time::timeout};
use tonic::{Code, Request, Response, Status, body::Body};

use crate::{Frontend, IngressServer};

const IDEMPOTENT: bool = true;
const ONCE: bool = false;

const PATH: &str = "/test.Echo/Echo";
/// Timeout for every wait in these tests.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Status code returned by the module's gRPC server, which indicates that the host fell back to the general path.
const FELL_BACK: Code = Code::DataLoss;

/// Request text that makes the module yield once before responding.
const WAITS: &str = "wait";

/// A module that echoes the request along with the name of the current thread.
#[derive(Default)]
struct Echo {
    runs: AtomicUsize,
    /// Number of calls for which the caller fell back to the general path.
    fallbacks: AtomicUsize,
    /// Number of upcoming calls to fail as if they were cancelled by a move.
    cancellations: AtomicUsize,
}

impl EncodedService for Echo {
    fn call_encoded<'a>(&'a self, _: &str, request: Request<Bytes>) -> EncodedFuture<'a> {
        call_encoded(request, |request: Request<String>| {
            Box::pin(async move {
                self.runs.fetch_add(1, Ordering::SeqCst);
                self.fallbacks.fetch_add(request.metadata().contains_key("content-type").into(), Ordering::SeqCst);
                if request.get_ref() == WAITS {
                    yield_now().await;
                }
                if self
                    .cancellations
                    .update(Ordering::SeqCst, Ordering::SeqCst, |cancellations| cancellations.saturating_sub(1))
                    > 0
                {
                    return Err(CallError::CancelledByMove { module: module(), epoch: Epoch(1) }.into_sourced_status());
                }
                let thread = std::thread::current();
                Ok(Response::new(format!("{} from {}", request.get_ref(), thread.name().unwrap_or_default())))
            })
        })
    }
}

struct GeneralPath;

impl GrpcService for GeneralPath {
    fn call(&self, _: message::Request) -> BoxFuture<'static, Result<message::Response, BoxError>> {
        ready(Ok(Status::new(FELL_BACK, "the host fell back to the general path").into_http())).boxed()
    }
}

fn module() -> ModuleName {
    ModuleName::parse("echo").unwrap()
}

fn slot(idempotent: bool, target: SlotTarget) -> Arc<Slot> {
    let mut info = ModuleInfo::plain(module());
    Arc::get_mut(&mut info).unwrap().inline_threshold = TIMEOUT;
    let slot = Slot::starting("test.Echo".to_owned(), info, Arc::default());
    slot.service
        .deliveries
        .declare(PATH, MethodDelivery { idempotent, unary: true, single_request: true, internal: false });
    slot.set(target);
    Arc::new(slot)
}

fn limiter(queue: usize) -> Arc<Limiter> {
    Limiter::new(1, QueueLimits { wait: TIMEOUT, max: queue, max_bytes: 1 << 20 })
}

/// A calling node and a hosting node, connected by a link.
struct Nodes {
    caller: Arc<Slot>,
    host: Arc<Slot>,
    echo: Arc<Echo>,
    _server: IngressServer,
    _links: Links,
}

impl Nodes {
    async fn start(idempotent: bool, limiter: Option<Arc<Limiter>>, executor: Option<Executor>) -> Self {
        let echo = Arc::new(Echo::default());
        let direct = Direct::new(Arc::new(())).with_encoded(Arc::<Echo>::clone(&echo), Default::default());
        let local = Local::new(Some(direct), Box::new(GeneralPath)).within(limiter, executor);
        let host = slot(idempotent, SlotTarget::Local(local));
        let front = Frontend::for_nodes(Arc::new(ServiceTable::new([Arc::clone(&host)]))).with_mux();
        let listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await.unwrap();
        let acceptor = Acceptor::for_nodes(&NodeTls::default());
        let server = IngressServer::start(listener, acceptor, front, &Settings::default().private_listener(), None);
        let links = Links::new(NodeTls::default(), String::new());
        let link = links.to(&NodeId::parse("host").unwrap(), server.address);
        let caller =
            slot(idempotent, SlotTarget::HostSet(Arc::new(HostSet::new(Epoch(1), false, vec![link], 1, None, 0))));
        let nodes = Self { caller, host, echo, _server: server, _links: links };
        // The first call takes the general path, because the fast path doesn't wait for the link to connect.
        nodes.call().await.expect("the host should serve the call on the fast path");
        assert_eq!(nodes.echo.fallbacks.swap(0, Ordering::SeqCst), 1);
        nodes.echo.runs.store(0, Ordering::SeqCst);
        nodes
    }

    /// Makes a call the way a generated handle would.
    async fn call(&self) -> Result<String, Status> {
        self.call_with("hello").await
    }

    async fn call_with(&self, text: &str) -> Result<String, Status> {
        let route = Route::new(Arc::clone(&self.caller));
        let mut request = Request::new(text.to_owned());
        let call = route.begin::<(), _>(PATH, &mut request)?;
        let response = call.encoded(request);
        timeout(TIMEOUT, response).await.unwrap().map(Response::into_inner)
    }

    /// Makes a call the way the ingress would, and returns the response body.
    async fn forward(&self) -> Bytes {
        let request = http::Request::post(PATH).body(Body::new(Full::new(prefixed(&"hello".to_owned())))).unwrap();
        let response = timeout(TIMEOUT, IncomingCall::new(Arc::clone(&self.caller), request).serve()).await.unwrap();
        response.into_body().collect().await.unwrap().to_bytes()
    }

    fn fallbacks(&self) -> usize {
        self.echo.fallbacks.load(Ordering::SeqCst)
    }

    fn runs(&self) -> usize {
        self.echo.runs.load(Ordering::SeqCst)
    }
}

async fn wait_until_queued(limiter: &Limiter) {
    let waits = async {
        while limiter.waiting() == 0 {
            yield_now().await;
        }
    };
    timeout(TIMEOUT, waits).await.expect("a call should be queued for a permit");
}

#[tokio::test]
async fn call_waits_for_its_permit_on_the_fast_path() {
    let limiter = limiter(1);
    let nodes = Nodes::start(ONCE, Some(Arc::clone(&limiter)), None).await;
    let permit = limiter.try_acquire(QueueClaim::default()).unwrap();
    let (response, ()) = tokio::join!(nodes.call(), async {
        wait_until_queued(&limiter).await;
        assert_eq!(nodes.runs(), 0, "the module ran without a permit");
        drop(permit);
    });
    assert!(response.unwrap().starts_with("hello"));
    assert_eq!(nodes.fallbacks(), 0);
}

#[tokio::test]
async fn full_queue_rejects_fast_path_call() {
    let limiter = limiter(0);
    let nodes = Nodes::start(ONCE, Some(Arc::clone(&limiter)), None).await;
    let _permit = limiter.try_acquire(QueueClaim::default()).unwrap();
    assert_eq!(nodes.call().await.unwrap_err().code(), Code::ResourceExhausted);
    assert_eq!(nodes.runs(), 0);
    assert_eq!(nodes.host.module_info().observer.metrics.over_budget.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn queued_call_falls_back_when_target_changes() {
    let limiter = limiter(1);
    let nodes = Nodes::start(ONCE, Some(Arc::clone(&limiter)), None).await;
    let _permit = limiter.try_acquire(QueueClaim::default()).unwrap();
    let (response, ()) = tokio::join!(nodes.call(), async {
        wait_until_queued(&limiter).await;
        nodes.host.set(SlotTarget::Local(Local::new(None, Box::new(GeneralPath))));
    });
    assert_eq!(response.unwrap_err().code(), FELL_BACK);
    assert_eq!(nodes.runs(), 0);
}

#[tokio::test]
async fn fast_path_call_runs_on_dedicated_module_threads() {
    let executor = Executor::new(Threads::for_module("own", 1).unwrap(), Threads::current());
    let nodes = Nodes::start(ONCE, None, Some(executor)).await;
    let response = nodes.call().await.unwrap();
    assert!(response.contains("own"), "{response}");
    assert_eq!(nodes.fallbacks(), 0);
}

#[tokio::test]
async fn large_call_uses_bulk_lane_once_connected() {
    let nodes = Nodes::start(ONCE, None, None).await;
    let text = "large".repeat(20_000);
    // Until the bulk lane is connected, the call uses a dedicated stream. This host doesn't buffer those messages, so
    // the call falls back and fails.
    let opened = async { while nodes.call_with(&text).await.is_err() {} };
    timeout(TIMEOUT, opened).await.expect("the bulk lane should connect");
    assert!(nodes.call_with(&text).await.unwrap().starts_with(&text));
    assert_eq!(nodes.fallbacks(), 0);
    assert_eq!(
        nodes.call_with(&text.repeat(3)).await.unwrap_err().code(),
        FELL_BACK,
        "a call too large for any lane should fall back"
    );
}

#[tokio::test]
async fn idempotent_method_takes_the_fast_path() {
    let nodes = Nodes::start(IDEMPOTENT, None, None).await;
    nodes.call().await.unwrap();
    assert_eq!(nodes.fallbacks(), 0);
    assert_eq!(
        initial_placement(&nodes.caller, PATH, nodes.caller.service.deliveries.of(PATH)),
        StreamPlacement::WithConnection
    );
}

#[tokio::test]
async fn lost_fast_path_response_is_retried_only_if_idempotent() {
    for (idempotent, runs) in [(IDEMPOTENT, 2), (ONCE, 1)] {
        let nodes = Nodes::start(idempotent, None, None).await;
        nodes.echo.cancellations.store(1, Ordering::SeqCst);
        assert_eq!(nodes.call().await.is_ok(), runs == 2, "idempotent: {idempotent}");
        assert_eq!(nodes.runs(), runs, "idempotent: {idempotent}");
        nodes.echo.cancellations.store(1, Ordering::SeqCst);
        assert_eq!(
            nodes.forward().await.windows(5).any(|text| text == b"hello"),
            runs == 2,
            "idempotent: {idempotent}"
        );
        assert_eq!(nodes.runs(), 2 * runs, "idempotent: {idempotent}");
    }
}

#[tokio::test]
async fn fast_path_attempt_counts_toward_attempt_limit() {
    let nodes = Nodes::start(IDEMPOTENT, None, None).await;
    nodes.echo.cancellations.store(usize::MAX, Ordering::SeqCst);
    assert_eq!(nodes.call().await.unwrap_err().code(), Code::Unavailable);
    assert_eq!(nodes.runs(), 5);
}

/// A local module that is called the way the ingress would call it.
struct LocalModule {
    slot: Arc<Slot>,
    echo: Arc<Echo>,
}

impl LocalModule {
    fn new(idempotent: bool) -> Self {
        let echo = Arc::new(Echo::default());
        let direct = Direct::new(Arc::new(())).with_encoded(Arc::<Echo>::clone(&echo), Default::default());
        Self { slot: slot(idempotent, SlotTarget::Local(Local::new(Some(direct), Box::new(GeneralPath)))), echo }
    }

    /// Starts a call in a connection's task. Returns whether it completed inline, and the status code if it failed.
    async fn call(&self, place: StreamPlacement, text: &str) -> (bool, Option<Code>) {
        let message = prefixed(&text.to_owned());
        let request = http::Request::post(PATH).body(Body::new(Full::new(message.clone()))).unwrap();
        let streams = StreamExecutor::default();
        let call = IncomingCall {
            upload: Upload::Whole(message),
            task: CallTask::of_stream(&streams, place),
            ..IncomingCall::new(Arc::clone(&self.slot), request)
        };
        let (response_tx, responded) = oneshot::channel();
        streams.execute(call.serve().map(|response| drop(response_tx.send(response))));
        // The connection is polled only once, so a call that neither completes inline nor moves to its own task will
        // time out.
        let connection = ConnectionTask::new(pending::<()>(), streams.clone()).boxed();
        let mut connection = Arc::new(Standby::default()).run(connection, streams).boxed();
        assert!((&mut connection).now_or_never().is_none());
        let is_inline = !responded.is_empty();
        (is_inline, code_in(timeout(TIMEOUT, responded).await.unwrap().unwrap().headers()))
    }
}

#[tokio::test]
async fn call_runs_inline_only_if_small_ready_and_known_to_be_fast() {
    // Calls to a sharded module start in the connection's task, because the shard's location isn't known yet.
    for place in [StreamPlacement::Inline, StreamPlacement::WithConnection] {
        let here = LocalModule::new(ONCE);
        let runs_inline =
            || initial_placement(&here.slot, PATH, here.slot.service.deliveries.of(PATH)) == StreamPlacement::Inline;
        assert!(!runs_inline());
        while !runs_inline() {
            assert_eq!(here.call(place, "hello").await, (false, None));
        }
        assert_eq!(here.call(place, "hello").await, (true, None));
        assert_eq!(here.call(place, WAITS).await, (false, None));
        assert_eq!(here.call(place, &"large".repeat(20_000)).await, (false, None));
    }
}

#[tokio::test]
async fn cancelled_local_call_is_retried_only_if_idempotent() {
    // Retries always take the general path.
    for (idempotent, code) in [(ONCE, Code::Unavailable), (IDEMPOTENT, FELL_BACK)] {
        let here = LocalModule::new(idempotent);
        here.echo.cancellations.store(1, Ordering::SeqCst);
        assert_eq!(here.call(StreamPlacement::Inline, "hello").await.1, Some(code));
        assert_eq!(here.echo.runs.load(Ordering::SeqCst), 1);
    }
}

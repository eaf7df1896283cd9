//! Calls that must stay on the fast path. Only the general path sends a content type at the caller, and uses the gRPC server
//! at the host. So a test sees each fall back.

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
use outpost_proto::{
    id::{Epoch, ModuleName, NodeId},
    options::MethodDelivery,
    v1::Delivery,
};
use tokio::{sync::oneshot, task::yield_now, time::timeout};
use tonic::{Code, Request, Response, Status, body::Body};
use tonic_prost::ProstCodec;

use super::first_place;
use crate::{
    BoxError,
    call::{
        balance::Hosts, incoming::IncomingCall, module::ModuleFacts, route::Route, slot::Slot, table::Table,
        target::Target, upload::Upload,
    },
    config::Settings,
    context::{
        error::CallError,
        message::{self, code_in, prefixed},
    },
    executor::{CallTask, ConnectionTask, Standby, StreamExecutor, StreamPlace},
    host::{
        bulkhead::{executor::Executor, limiter::Limiter},
        encoded::{EncodedFuture, EncodedService, carry},
        fair_queue::Claim,
        local::{Direct, GrpcService, Local},
        queue::QueueLimits,
    },
    link::Links,
    machine::{TcpListener, Threads},
    security::{Acceptor, NodeTls},
    server::{Front, Server},
};

const PATH: &str = "/test.Echo/Echo";
/// The time limit for everything that a test waits to see.
const LIMIT: Duration = Duration::from_secs(30);
/// The code with which the gRPC server of the module answers.
const FELL_BACK: Code = Code::DataLoss;

/// The request at which the module waits once.
const WAITS: &str = "wait";

/// A module that answers with the name of its thread.
#[derive(Default)]
struct Echo {
    runs: AtomicUsize,
    /// The number of runs for which the caller has fallen back.
    fallbacks: AtomicUsize,
    /// The number of the next calls that are cut off.
    cuts: AtomicUsize,
}

impl EncodedService for Echo {
    fn carry<'a>(&'a self, _: &str, request: Request<Bytes>) -> EncodedFuture<'a> {
        carry(request, |request: Request<String>| {
            Box::pin(async move {
                self.runs.fetch_add(1, Ordering::SeqCst);
                self.fallbacks.fetch_add(request.metadata().contains_key("content-type").into(), Ordering::SeqCst);
                if request.get_ref() == WAITS {
                    yield_now().await;
                }
                if self.cuts.update(Ordering::SeqCst, Ordering::SeqCst, |cuts| cuts.saturating_sub(1)) > 0 {
                    return Err(CallError::CancelledByMove { module: module(), epoch: Epoch(1) }.into_inside_status());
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
        ready(Ok(Status::new(FELL_BACK, "the host fell back").into_http())).boxed()
    }
}

fn module() -> ModuleName {
    ModuleName::parse("echo").unwrap()
}

fn slot(delivery: Delivery, target: Target) -> Arc<Slot> {
    let mut facts = ModuleFacts::plain(module());
    Arc::get_mut(&mut facts).unwrap().inline_threshold = LIMIT;
    let slot = Slot::starting("test.Echo".to_owned(), facts, Arc::default());
    slot.service
        .deliveries
        .declare(PATH, MethodDelivery { delivery, unary: true, single_request: true, internal: false });
    slot.set(target);
    Arc::new(slot)
}

fn limiter(queue: usize) -> Arc<Limiter> {
    Limiter::new(1, QueueLimits { wait: LIMIT, max: queue, max_bytes: 1 << 20 })
}

/// A caller and a host, with a link between them.
struct Nodes {
    caller: Arc<Slot>,
    host: Arc<Slot>,
    echo: Arc<Echo>,
    _server: Server,
    _links: Links,
}

impl Nodes {
    async fn start(delivery: Delivery, limiter: Option<Arc<Limiter>>, executor: Option<Executor>) -> Self {
        let echo = Arc::new(Echo::default());
        let direct = Direct::new(Arc::new(())).carrying(Arc::<Echo>::clone(&echo), None, false);
        let local = Local::new(Some(direct), Box::new(GeneralPath)).within(limiter, executor);
        let host = slot(delivery, Target::Local(local));
        let front = Front::for_nodes(Arc::new(Table::new([Arc::clone(&host)]))).with_shared_stream();
        let listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await.unwrap();
        let acceptor = Acceptor::for_nodes(&NodeTls::default());
        let server = Server::start(listener, acceptor, front, &Settings::default().private_listener(), None);
        let links = Links::new(NodeTls::default(), String::new());
        let link = links.to(&NodeId::parse("host").unwrap(), server.address);
        let caller = slot(delivery, Target::Hosts(Arc::new(Hosts::new(Epoch(1), false, vec![link], 1, None, 0))));
        let nodes = Self { caller, host, echo, _server: server, _links: links };
        // Only the general path waits for a connection, so the first call takes it.
        nodes.call().await.expect("the host serves the call on the fast path");
        assert_eq!(nodes.echo.fallbacks.swap(0, Ordering::SeqCst), 1);
        nodes.echo.runs.store(0, Ordering::SeqCst);
        nodes
    }

    /// Makes a call as a generated handle does.
    async fn call(&self) -> Result<String, Status> {
        self.call_with("hello").await
    }

    async fn call_with(&self, text: &str) -> Result<String, Status> {
        let route = Route::new(Arc::clone(&self.caller));
        let mut request = Request::new(text.to_owned());
        let call = route.begin::<(), _>(PATH, &mut request)?;
        let codec = ProstCodec::default();
        let response = call.message::<(), _, _, _>(request, codec, |(), _| unreachable!("the module is elsewhere"));
        timeout(LIMIT, response).await.unwrap().map(Response::into_inner)
    }

    /// Makes a call as the ingress does, and returns the body of its answer.
    async fn forward(&self) -> Bytes {
        let request = http::Request::post(PATH).body(Body::new(Full::new(prefixed(&"hello".to_owned())))).unwrap();
        let response = timeout(LIMIT, IncomingCall::new(Arc::clone(&self.caller), request).serve()).await.unwrap();
        response.into_body().collect().await.unwrap().to_bytes()
    }

    fn fallbacks(&self) -> usize {
        self.echo.fallbacks.load(Ordering::SeqCst)
    }

    fn runs(&self) -> usize {
        self.echo.runs.load(Ordering::SeqCst)
    }
}

async fn until_one_waits(limiter: &Limiter) {
    let waits = async {
        while limiter.waiting() == 0 {
            yield_now().await;
        }
    };
    timeout(LIMIT, waits).await.expect("a call waits for its permit");
}

#[tokio::test]
async fn call_waits_for_its_permit_on_the_fast_path() {
    let limiter = limiter(1);
    let nodes = Nodes::start(Delivery::Once, Some(Arc::clone(&limiter)), None).await;
    let permit = limiter.try_acquire(Claim::default()).unwrap();
    let (response, ()) = tokio::join!(nodes.call(), async {
        until_one_waits(&limiter).await;
        assert_eq!(nodes.runs(), 0, "the module ran without a permit");
        drop(permit);
    });
    assert!(response.unwrap().starts_with("hello"));
    assert_eq!(nodes.fallbacks(), 0);
}

#[tokio::test]
async fn full_queue_refuses_a_call_of_the_fast_path() {
    let limiter = limiter(0);
    let nodes = Nodes::start(Delivery::Once, Some(Arc::clone(&limiter)), None).await;
    let _permit = limiter.try_acquire(Claim::default()).unwrap();
    assert_eq!(nodes.call().await.unwrap_err().code(), Code::ResourceExhausted);
    assert_eq!(nodes.runs(), 0);
    assert_eq!(nodes.host.facts().observer.metrics.over_budget.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn queued_call_follows_its_slot_to_the_general_path() {
    let limiter = limiter(1);
    let nodes = Nodes::start(Delivery::Once, Some(Arc::clone(&limiter)), None).await;
    let _permit = limiter.try_acquire(Claim::default()).unwrap();
    let (response, ()) = tokio::join!(nodes.call(), async {
        until_one_waits(&limiter).await;
        nodes.host.set(Target::Local(Local::new(None, Box::new(GeneralPath))));
    });
    assert_eq!(response.unwrap_err().code(), FELL_BACK);
    assert_eq!(nodes.runs(), 0);
}

#[tokio::test]
async fn fast_path_crosses_to_the_threads_of_a_module() {
    let executor = Executor::new(Threads::for_module("own", 1).unwrap(), Threads::current());
    let nodes = Nodes::start(Delivery::Once, None, Some(executor)).await;
    let response = nodes.call().await.unwrap();
    assert!(response.contains("own"), "{response}");
    assert_eq!(nodes.fallbacks(), 0);
}

#[tokio::test]
async fn larger_call_takes_the_bulk_lane_once_that_is_open() {
    let nodes = Nodes::start(Delivery::Once, None, None).await;
    let text = "large".repeat(20_000);
    // A stream of its own has no whole message at this host, so the module is not called.
    let opened = async { while nodes.call_with(&text).await.is_err() {} };
    timeout(LIMIT, opened).await.expect("the lane opens");
    assert!(nodes.call_with(&text).await.unwrap().starts_with(&text));
    assert_eq!(nodes.fallbacks(), 0);
    assert_eq!(nodes.call_with(&text.repeat(3)).await.unwrap_err().code(), FELL_BACK, "it fits no lane");
}

#[tokio::test]
async fn idempotent_method_takes_the_fast_path() {
    let nodes = Nodes::start(Delivery::Idempotent, None, None).await;
    nodes.call().await.unwrap();
    assert_eq!(nodes.fallbacks(), 0);
    assert_eq!(first_place(&nodes.caller, PATH, nodes.caller.service.deliveries.of(PATH)), StreamPlace::WithConnection);
}

#[tokio::test]
async fn lost_answer_of_the_fast_path_is_repeated_only_if_the_method_allows() {
    for (delivery, runs) in [(Delivery::Idempotent, 2), (Delivery::Once, 1)] {
        let nodes = Nodes::start(delivery, None, None).await;
        nodes.echo.cuts.store(1, Ordering::SeqCst);
        assert_eq!(nodes.call().await.is_ok(), runs == 2, "{delivery:?}");
        assert_eq!(nodes.runs(), runs, "{delivery:?}");
        nodes.echo.cuts.store(1, Ordering::SeqCst);
        assert_eq!(nodes.forward().await.windows(5).any(|text| text == b"hello"), runs == 2, "{delivery:?}");
        assert_eq!(nodes.runs(), 2 * runs, "{delivery:?}");
    }
}

#[tokio::test]
async fn attempt_on_the_fast_path_counts_as_one_of_five_tries() {
    let nodes = Nodes::start(Delivery::Idempotent, None, None).await;
    nodes.echo.cuts.store(usize::MAX, Ordering::SeqCst);
    assert_eq!(nodes.call().await.unwrap_err().code(), Code::Unavailable);
    assert_eq!(nodes.runs(), 5);
}

/// A module on this node, which is called as the ingress does it.
struct Here {
    slot: Arc<Slot>,
    echo: Arc<Echo>,
}

impl Here {
    fn new(delivery: Delivery) -> Self {
        let echo = Arc::new(Echo::default());
        let direct = Direct::new(Arc::new(())).carrying(Arc::<Echo>::clone(&echo), None, false);
        Self { slot: slot(delivery, Target::Local(Local::new(Some(direct), Box::new(GeneralPath)))), echo }
    }

    /// Begins a call in the task of a connection. Returns whether it was answered there, and the code of an error.
    async fn call(&self, place: StreamPlace, text: &str) -> (bool, Option<Code>) {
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
        // The connection is polled only once. So a call that neither ends there nor leaves is never answered.
        let connection = ConnectionTask::new(pending::<()>(), streams.clone()).boxed();
        let mut connection = Arc::new(Standby::default()).run(connection, streams).boxed();
        assert!((&mut connection).now_or_never().is_none());
        let is_inline = !responded.is_empty();
        (is_inline, code_in(timeout(LIMIT, responded).await.unwrap().unwrap().headers()))
    }
}

#[tokio::test]
async fn call_stays_in_the_task_of_its_connection_only_if_it_is_small_and_ready_and_its_method_has_proved_quick() {
    // The call of a shard begins with its connection, since nobody knows yet where the shard is.
    for place in [StreamPlace::Aside, StreamPlace::WithConnection] {
        let here = Here::new(Delivery::Once);
        let runs_inline = || first_place(&here.slot, PATH, here.slot.service.deliveries.of(PATH)) == StreamPlace::Aside;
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
async fn call_that_is_cut_off_here_is_repeated_only_if_the_method_allows() {
    // Only the general path repeats a call.
    for (delivery, code) in [(Delivery::Once, Code::Unavailable), (Delivery::Idempotent, FELL_BACK)] {
        let here = Here::new(delivery);
        here.echo.cuts.store(1, Ordering::SeqCst);
        assert_eq!(here.call(StreamPlace::Aside, "hello").await.1, Some(code));
        assert_eq!(here.echo.runs.load(Ordering::SeqCst), 1);
    }
}

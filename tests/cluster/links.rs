//! Tests for calls that share a connection between two nodes.

use outpost::{App, BoxError, Module};
use outpost_testkit::within;
use outpost_tests::{
    ScriptedService, app,
    cluster::{behind_proxy, nodes},
    v1::{
        Answer, Ask, KindsHandle, RelayHandle,
        kinds_server::KindsServer,
        relay_server::{Relay, RelayServer},
    },
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status};

use crate::placement::ask;

/// A service that fails with an error message of `count` bytes.
struct LongError;

#[tonic::async_trait]
impl Relay for LongError {
    async fn unary(&self, request: Request<Ask>) -> Result<Response<Answer>, Status> {
        Err(Status::aborted("x".repeat(request.get_ref().count as usize)))
    }
}

/// An open bidirectional stream, used to check that the shared connection stays healthy.
struct OpenStream {
    asks: mpsc::Sender<Ask>,
    responses: outpost::Streaming<Answer>,
}

impl OpenStream {
    async fn of(kinds: &KindsHandle) -> Self {
        let (asks, open) = mpsc::channel(1);
        let responses = kinds.bidi(ReceiverStream::new(open)).await.unwrap().into_inner();
        Self { asks, responses }
    }

    async fn assert_open(&mut self) {
        self.asks.send(ask("still there")).await.unwrap();
        let response = within("a response on the connection", self.responses.message()).await;
        assert_eq!(response.unwrap().unwrap().text, "still there");
    }
}

#[tokio::test]
async fn very_long_error_message_arrives_and_ends_no_other_call() {
    let long_error = || async { Ok::<_, BoxError>(RelayServer::new(LongError)) };
    let kinds = || async { Ok::<_, BoxError>(KindsServer::new(ScriptedService::default())) };
    let app = move |_: &str| {
        App::new("many", "1.0.0")
            .add(Module::new("relay", long_error).public().stateless())
            .add(Module::new("kinds", kinds).public().stateless())
    };
    let cluster = nodes(2).start_each(app).await;
    cluster.move_module("relay", "n2").await;
    cluster.move_module("kinds", "n2").await;
    let mut beside = OpenStream::of(&cluster.handle("n1")).await;
    for length in [10_000, 100_000, 1_000_000] {
        let failed = cluster.handle::<RelayHandle>("n1").unary(Ask { count: length, ..ask("") }).await.unwrap_err();
        assert_eq!((failed.code(), failed.message().len()), (Code::Aborted, length as usize));
        beside.assert_open().await;
    }
}

#[tokio::test]
async fn cancelled_streams_with_data_in_flight_end_no_other() {
    let (setup, proxy) = behind_proxy(nodes(2), "n1").await;
    let cluster = setup.start(|| app(ScriptedService::default())).await;
    assert_eq!(cluster.host_of("kinds").await, "n1");
    let kinds = cluster.handle("n2");
    let mut beside = OpenStream::of(&kinds).await;
    // Open far more streams than HTTP/2 tracks after a reset, so that data arrives for streams it has forgotten.
    let mut cancelled = Vec::new();
    for _ in 0..1_200 {
        cancelled.push(OpenStream::of(&kinds).await);
    }
    let response = "x".repeat(1_000);
    let asked = async {
        for stream in &cancelled {
            stream.asks.send(ask(&response)).await.unwrap();
        }
    };
    let on_their_way = proxy.hold_responses(cancelled.len() * response.len());
    within("responses to be in flight", async { tokio::join!(on_their_way, asked) }).await;
    drop(cancelled);
    proxy.release_responses();
    beside.assert_open().await;
}

/// The call no longer counts as in flight once the method returns, even though most of the response is still unsent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_node_finishes_sending_responses() {
    let (setup, proxy) = behind_proxy(nodes(2), "n2").await;
    let mut cluster = setup.start(|| app(ScriptedService::default())).await;
    cluster.move_module("kinds", "n2").await;
    let kinds: KindsHandle = cluster.handle("n1");
    let call = kinds.unary(Ask { payload: vec![1; 3 << 20], ..ask("") });
    let stop = async {
        proxy.slow_responses(32 << 10).await;
        cluster.stop("n2").await
    };
    let (response, stopped) = within("the response and the shutdown", async { tokio::join!(call, stop) }).await;
    assert_eq!(response.map(|response| response.into_inner().payload.len()).unwrap(), 3 << 20);
    assert_eq!(stopped.calls_cancelled, 0);
}

#[tokio::test]
async fn client_stream_limit_does_not_apply_between_nodes() {
    let cluster = nodes(2).set("ingress.max_concurrent_streams", "10").start(|| app(ScriptedService::default())).await;
    cluster.host_of("kinds").await;
    let kinds = cluster.handle(&cluster.node_without("kinds").await);
    let mut open = Vec::new();
    for _ in 0..100 {
        open.push(within("a stream", OpenStream::of(&kinds)).await);
    }
    for stream in &mut open {
        stream.assert_open().await;
    }
}

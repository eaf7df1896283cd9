//! Tests for call edge cases: recursion, panicking destructors, and calls before startup or after shutdown.

use std::{
    pin::Pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use outpost::{App, BoxError, ConfigSources, Module, Node, StartError};
use outpost_tests::v1::{
    Answer, Ask, KindsHandle, RelayHandle,
    kinds_client::KindsClient,
    kinds_server::{Kinds, KindsServer},
    relay_client::RelayClient,
    relay_server::{Relay, RelayServer},
};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::{Stream, StreamExt as _, wrappers::ReceiverStream};
use tonic::{Code, Request, Response, Status, Streaming};

async fn start(app: App) -> Node {
    app.start(&ConfigSources::on_free_ports()).await.unwrap()
}

/// A service that calls itself recursively without a base case.
struct Cycle(RelayHandle);

#[tonic::async_trait]
impl Relay for Cycle {
    async fn unary(&self, request: Request<Ask>) -> Result<Response<Answer>, Status> {
        self.0.unary(request.into_inner()).await
    }
}

#[tokio::test]
async fn circular_call_ends_at_the_depth_limit() {
    let factory = |relay: RelayHandle| async move { Ok::<_, BoxError>(RelayServer::new(Cycle(relay))) };
    let node = start(App::new("cycle", "1").add(Module::new("cycle", factory))).await;
    let direct = node.handle::<RelayHandle>().unwrap().unary(Ask::default()).await.unwrap_err();
    let wire = RelayClient::new(node.channel()).unary(Ask::default()).await.unwrap_err();
    for status in [direct, wire] {
        assert_eq!(status.code(), Code::ResourceExhausted, "{status:?}");
        assert!(status.message().contains("64"), "{status:?}");
    }
    // The call context must not leak into the thread.
    assert_eq!(outpost::remaining(), None);
}

/// A service that panics outside of `poll`, either while creating its future or while dropping it.
struct PanicsOutsidePoll {
    when: &'static str,
    entered: Mutex<Option<oneshot::Sender<()>>>,
}

struct PanicsWhenDropped;

impl Drop for PanicsWhenDropped {
    fn drop(&mut self) {
        panic!("in a destructor");
    }
}

// This is the expansion of `async_trait`, except that it runs code before returning the future.
impl Relay for PanicsOutsidePoll {
    fn unary<'life0, 'async_trait>(
        &'life0 self,
        _: Request<Ask>,
    ) -> Pin<Box<dyn Future<Output = Result<Response<Answer>, Status>> + Send + 'async_trait>>
    where
        'life0: 'async_trait,
        Self: 'async_trait,
    {
        assert_ne!(self.when, "made", "panic before the future is created");
        let entered = self.entered.lock().unwrap().take();
        Box::pin(async move {
            let _bomb = PanicsWhenDropped;
            entered.map(|entered| entered.send(()));
            std::future::pending().await
        })
    }
}

async fn start_panicking(when: &'static str) -> (Node, RelayHandle, oneshot::Receiver<()>) {
    let (entered, has_entered) = oneshot::channel();
    let entered = Arc::new(Mutex::new(Some(entered)));
    let factory = move || {
        let entered = Mutex::new(entered.lock().unwrap().take());
        async move { Ok::<_, BoxError>(RelayServer::new(PanicsOutsidePoll { when, entered })) }
    };
    let node = start(App::new("careless", "1").add(Module::new("careless", factory))).await;
    let handle = node.handle().unwrap();
    (node, handle, has_entered)
}

#[tokio::test]
async fn panic_before_future_is_created_fails_one_call() {
    let (node, handle, _) = start_panicking("made").await;
    assert_eq!(handle.unary(Ask::default()).await.unwrap_err().code(), Code::Internal);
    assert_eq!(RelayClient::new(node.channel()).unary(Ask::default()).await.unwrap_err().code(), Code::Internal);
    assert_eq!(node.describe().modules[0].panics, 2);
}

#[tokio::test]
async fn destructor_panic_does_not_reach_a_cancelling_caller() {
    let (node, handle, has_entered) = start_panicking("dropped").await;
    tokio::select! {
        ended = handle.unary(Ask::default()) => panic!("the call should hang, but returned: {ended:?}"),
        entered = has_entered => entered.unwrap(),
    }
    assert_eq!(node.describe().modules[0].panics, 1);
    let mut request = Request::new(Ask::default());
    request.set_timeout(Duration::from_millis(10));
    assert_eq!(handle.unary(request).await.unwrap_err().code(), Code::DeadlineExceeded);
    assert_eq!(node.describe().modules[0].panics, 2);
}

/// A service that moves the request stream into a detached task, which reports when the stream ends.
struct LeaksRequests(mpsc::Sender<()>);

type Answers = Pin<Box<dyn Stream<Item = Result<Answer, Status>> + Send>>;

#[tonic::async_trait]
impl Kinds for LeaksRequests {
    async fn unary(&self, _: Request<Ask>) -> Result<Response<Answer>, Status> {
        Err(Status::unimplemented("not needed"))
    }

    type ServerStreamStream = Answers;

    async fn server_stream(&self, _: Request<Ask>) -> Result<Response<Answers>, Status> {
        Err(Status::unimplemented("not needed"))
    }

    async fn client_stream(&self, _: Request<Streaming<Ask>>) -> Result<Response<Answer>, Status> {
        Err(Status::unimplemented("not needed"))
    }

    type BidiStream = Answers;

    async fn bidi(&self, request: Request<Streaming<Ask>>) -> Result<Response<Answers>, Status> {
        let mut asks = request.into_inner();
        let ended = self.0.clone();
        #[expect(clippy::disallowed_methods, reason = "reproduces a common mistake in modules")]
        tokio::spawn(async move {
            while let Ok(Some(_)) = asks.message().await {}
            let _ = ended.send(()).await;
        });
        Ok(Response::new(Box::pin(tokio_stream::pending())))
    }
}

#[tokio::test]
async fn request_stream_ends_with_call_even_if_module_keeps_it() {
    let (ended, mut has_ended) = mpsc::channel(4);
    let factory = move || {
        let ended = ended.clone();
        async move { Ok::<_, BoxError>(KindsServer::new(LeaksRequests(ended))) }
    };
    let node = start(App::new("forgetful", "1").add(Module::new("forgetful", factory).public())).await;
    let open = || {
        let (asks, requests) = mpsc::channel(1);
        (asks, ReceiverStream::new(requests))
    };
    let ended = async |has_ended: &mut mpsc::Receiver<()>, way: &str| {
        let ended = tokio::time::timeout(Duration::from_secs(10), has_ended.recv()).await;
        assert!(ended.is_ok(), "{way}: the request stream should end with the call");
    };

    let (_asks, requests) = open();
    drop(node.handle::<KindsHandle>().unwrap().bidi(requests).await.unwrap());
    ended(&mut has_ended, "a handle").await;

    let (_asks, requests) = open();
    drop(KindsClient::new(node.channel()).bidi(requests).await.unwrap());
    ended(&mut has_ended, "a client on the channel").await;

    // Let the server end this call, so that the result does not depend on the client's behavior.
    let mut client = KindsClient::connect(format!("http://{}", node.ingress_address())).await.unwrap();
    let mut limit = Duration::from_millis(50);
    let (_asks, mut responses) = loop {
        let (asks, requests) = open();
        let mut request = Request::new(requests);
        request.set_timeout(limit);
        match client.bidi(request).await {
            Ok(responses) => break (asks, responses.into_inner()),
            // On a busy machine, the deadline can pass before the headers arrive, or the node can shed the call.
            Err(late) if matches!(late.code(), Code::DeadlineExceeded | Code::Cancelled | Code::ResourceExhausted) => {}
            Err(status) => panic!("{status:?}"),
        }
        assert!(limit < Duration::from_secs(4), "expected the headers within {limit:?}");
        limit *= 2;
    };
    assert_eq!(responses.next().await.unwrap().unwrap_err().code(), Code::DeadlineExceeded);
    ended(&mut has_ended, "a client on a socket").await;
}

#[tokio::test]
async fn deadline_applies_while_module_starts() {
    let waits = |relay: RelayHandle| async move {
        let mut request = Request::new(Ask::default());
        request.set_timeout(Duration::from_millis(20));
        let status = relay.unary(request).await.unwrap_err();
        Err::<KindsServer<LeaksRequests>, BoxError>(format!("the call ended with {:?}", status.code()).into())
    };
    let hangs = || std::future::pending::<Result<RelayServer<Cycle>, BoxError>>();
    let app = App::new("waits", "1").add(Module::new("waits", waits)).add(Module::new("hangs", hangs));
    let error = app.start(&ConfigSources::on_free_ports()).await.unwrap_err();
    assert!(matches!(&error, StartError::Factory { .. }), "{error}");
    assert!(error.to_string().contains("DeadlineExceeded"), "{error}");
}

#[tokio::test]
async fn dropped_node_drops_its_services() {
    struct Holder(Arc<()>, RelayHandle);

    #[tonic::async_trait]
    impl Relay for Holder {
        async fn unary(&self, _: Request<Ask>) -> Result<Response<Answer>, Status> {
            let _ = (&self.0, &self.1);
            Ok(Response::new(Answer::default()))
        }
    }

    let resource = Arc::new(());
    let held = Arc::clone(&resource);
    let factory = move |relay: RelayHandle| {
        let held = Arc::clone(&held);
        async move { Ok::<_, BoxError>(RelayServer::new(Holder(held, relay))) }
    };
    let node = start(App::new("held", "1").add(Module::new("held", factory).public())).await;
    let handle: RelayHandle = node.handle().unwrap();
    handle.unary(Ask::default()).await.unwrap();
    assert_eq!(Arc::strong_count(&resource), 3, "expected references in the test, factory and service");
    drop(node);
    outpost_testkit::until("the self-referencing service to be dropped", async || match Arc::strong_count(&resource) {
        1 => Ok(()),
        count => Err(format!("{count} references remain")),
    })
    .await;
    assert_eq!(handle.unary(Ask::default()).await.unwrap_err().code(), Code::Unavailable);
}

#[tokio::test]
async fn an_axum_handler_calls_modules_over_the_channel() {
    use axum::{Router, extract::State, routing::get};
    use tower::ServiceExt as _;

    async fn greeting(State(channel): State<outpost::Channel>) -> String {
        let ask = Ask { text: "from a page".to_owned(), ..Ask::default() };
        KindsClient::new(channel).unary(ask).await.unwrap().into_inner().text
    }

    let node = start(outpost_tests::app(outpost_tests::ScriptedService::default())).await;
    let pages = Router::new().route("/", get(greeting)).with_state(node.channel());
    let page = pages.oneshot(http::Request::new(axum::body::Body::empty())).await.unwrap();
    let body = axum::body::to_bytes(page.into_body(), 100).await.unwrap();
    assert_eq!(body, "from a page");
}

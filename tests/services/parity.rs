//! Runs the same scenarios over every call path to check that they all behave identically (INV-5).
//!
//! Intentional differences are tested at the end of this file and documented on `Handle`.

use std::{pin::Pin, sync::atomic::Ordering, time::Duration};

use futures_util::{FutureExt as _, StreamExt as _};
use outpost::{App, BoxError, Budget, ConfigSources, Handle as _, Module, Node};
use outpost_tests::{
    CallCounters, Marker, ScriptedService, app,
    cluster::{Setup, TestCluster, nodes},
    failure, relay, scrape,
    v1::{
        Answer, Ask, Deed, KindsHandle, RelayHandle, kinds_client::KindsClient, kinds_server::KindsServer,
        relay_client::RelayClient,
    },
};
use tokio_stream::{Stream, wrappers::ReceiverStream};
use tonic::{Code, IntoRequest as _, Request, Response, Status, metadata::MetadataValue, transport};

pub(crate) type Answers = Pin<Box<dyn Stream<Item = Result<Answer, Status>> + Send>>;
pub(crate) type Asks = Pin<Box<dyn Stream<Item = Ask> + Send>>;

/// The path that a call takes to reach the service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    /// A handle to a local module, which calls the trait method directly.
    Direct,
    /// A handle to a local module whose server has an interceptor, which rules out a direct call.
    Intercepted,
    /// A handle over the node's in-process channel.
    HandleOverChannel,
    /// A tonic client over the node's in-process channel.
    ClientOverChannel,
    /// A handle over a socket to the ingress.
    HandleOverSocket,
    /// A tonic client over a socket to the ingress.
    ClientOverSocket,
    /// A handle on a node that does not host the module. The relay module runs on the calling node.
    HandleToOtherNode,
    /// A tonic client over the in-process channel of a node that does not host the module.
    ChannelToOtherNode,
    /// A tonic client connected to the ingress of a node that does not host the module.
    ClientToOtherNode,
    /// A handle to a local module with dedicated threads and a concurrency limit.
    HandleToOwnThreads,
    /// A tonic client over a socket, calling a unary method that runs inline in the connection's task.
    ClientOfInlineMethod,
    /// Like `HandleToOtherNode`, but with unary requests that are large enough to use the bulk lane.
    HandleOverBulkLane,
    /// A handle to an external module that is served by another cluster's ingress.
    HandleToExternal,
}

impl Layout {
    pub(crate) const ALL: [Self; 13] = [
        Self::Direct,
        Self::Intercepted,
        Self::HandleOverChannel,
        Self::ClientOverChannel,
        Self::HandleOverSocket,
        Self::ClientOverSocket,
        Self::HandleToOtherNode,
        Self::ChannelToOtherNode,
        Self::ClientToOtherNode,
        Self::HandleToOwnThreads,
        Self::ClientOfInlineMethod,
        Self::HandleOverBulkLane,
        Self::HandleToExternal,
    ];

    /// Returns `true` if the caller uses a tonic channel, which also enforces the deadline.
    fn has_tonic_channel(self) -> bool {
        matches!(self, Self::ClientOverSocket | Self::ClientToOtherNode | Self::ClientOfInlineMethod)
    }

    /// Returns `true` if the module and the caller are on different nodes.
    pub(crate) fn is_apart(self) -> bool {
        matches!(
            self,
            Self::HandleToOtherNode | Self::ChannelToOtherNode | Self::ClientToOtherNode | Self::HandleOverBulkLane
        )
    }

    /// Returns `true` if unary calls run in their connection's task.
    fn runs_inline(self) -> bool {
        matches!(self, Self::ClientOfInlineMethod | Self::HandleToOtherNode)
    }
}

/// Number of bytes added to a request to force it onto the bulk lane.
const PADDING: usize = 64 << 10;

#[derive(Clone)]
pub(crate) enum Kinds {
    Handle(KindsHandle),
    /// A handle that adds [`PADDING`] to unary requests.
    Padded(KindsHandle),
    OverChannel(KindsClient<outpost::Channel>),
    OverSocket(KindsClient<transport::Channel>),
}

#[derive(Clone)]
pub(crate) enum Relay {
    Handle(RelayHandle),
    OverChannel(RelayClient<outpost::Channel>),
    OverSocket(RelayClient<transport::Channel>),
}

fn boxed(stream: impl Stream<Item = Result<Answer, Status>> + Send + 'static) -> Answers {
    Box::pin(stream)
}

impl Kinds {
    pub(crate) async fn unary(&self, mut request: Request<Ask>) -> Result<Response<Answer>, Status> {
        match self.clone() {
            Self::Handle(handle) => handle.unary(request).await,
            Self::Padded(handle) => {
                let size = request.get_ref().payload.len();
                request.get_mut().payload.resize(size + PADDING, 9);
                let mut response = handle.unary(request).await?;
                assert!(response.get_mut().payload.split_off(size) == vec![9; PADDING]);
                Ok(response)
            }
            Self::OverChannel(mut client) => client.unary(request).await,
            Self::OverSocket(mut client) => client.unary(request).await,
        }
    }

    pub(crate) async fn server_stream(&self, request: Request<Ask>) -> Result<Response<Answers>, Status> {
        Ok(match self.clone() {
            Self::Handle(handle) | Self::Padded(handle) => handle.server_stream(request).await?.map(boxed),
            Self::OverChannel(mut client) => client.server_stream(request).await?.map(boxed),
            Self::OverSocket(mut client) => client.server_stream(request).await?.map(boxed),
        })
    }

    pub(crate) async fn client_stream(&self, request: Request<Asks>) -> Result<Response<Answer>, Status> {
        match self.clone() {
            Self::Handle(handle) | Self::Padded(handle) => handle.client_stream(request).await,
            Self::OverChannel(mut client) => client.client_stream(request).await,
            Self::OverSocket(mut client) => client.client_stream(request).await,
        }
    }

    pub(crate) async fn bidi(&self, request: Request<Asks>) -> Result<Response<Answers>, Status> {
        Ok(match self.clone() {
            Self::Handle(handle) | Self::Padded(handle) => handle.bidi(request).await?.map(boxed),
            Self::OverChannel(mut client) => client.bidi(request).await?.map(boxed),
            Self::OverSocket(mut client) => client.bidi(request).await?.map(boxed),
        })
    }
}

impl Relay {
    pub(crate) async fn unary(&self, request: Request<Ask>) -> Result<Response<Answer>, Status> {
        match self.clone() {
            Self::Handle(handle) => handle.unary(request).await,
            Self::OverChannel(mut client) => client.unary(request).await,
            Self::OverSocket(mut client) => client.unary(request).await,
        }
    }
}

pub(crate) struct Fixture {
    pub(crate) layout: Layout,
    pub(crate) cluster: TestCluster,
    /// The calling cluster, if the module is external.
    pub(crate) _calling_cluster: Option<TestCluster>,
    pub(crate) kinds: Kinds,
    pub(crate) relay: Relay,
    pub(crate) obedient: ScriptedService,
    /// Number of warm-up calls made while setting up the path.
    pub(crate) trials: usize,
}

impl Fixture {
    pub(crate) async fn new(layout: Layout) -> Self {
        Self::with(layout, nodes, |app| app).await
    }

    pub(crate) async fn with(
        layout: Layout,
        nodes: impl Fn(usize) -> Setup,
        change: impl Fn(App) -> App + Send + Sync + 'static,
    ) -> Self {
        let obedient = ScriptedService::default();
        let kinds = obedient.clone();
        let program = move || match layout {
            Layout::Intercepted => intercepted(kinds.clone()),
            Layout::HandleToOwnThreads => on_own_threads(kinds.clone()),
            _ => app(kinds.clone()),
        };
        // Use extreme thresholds so that the path does not depend on the speed of the machine.
        let inline_threshold = if layout.runs_inline() { "1h" } else { "0s" };
        let setup = nodes(if layout.is_apart() { 2 } else { 1 }).set("supervision.inline_threshold", inline_threshold);
        let setup =
            if layout == Layout::HandleOverBulkLane { setup.set("metrics.listen", "127.0.0.1:0") } else { setup };
        let cluster = setup.start(move || change(program())).await;
        let stranger =
            if layout == Layout::HandleToExternal { Some(calling_cluster_for(&cluster).await) } else { None };
        let node = stranger.as_ref().unwrap_or(&cluster).node(if layout.is_apart() { "n2" } else { "n1" });
        if matches!(layout, Layout::HandleToOtherNode | Layout::HandleOverBulkLane) {
            cluster.move_module("relay", "n2").await;
            cluster.host_of("relay").await;
        }
        assert_eq!(cluster.host_of("kinds").await, "n1");
        let socket = || {
            let address = format!("http://{}", node.ingress_address());
            transport::Endpoint::try_from(address).unwrap().connect_lazy()
        };
        let (kinds, relay) = match layout {
            Layout::Direct
            | Layout::Intercepted
            | Layout::HandleToOtherNode
            | Layout::HandleToOwnThreads
            | Layout::HandleToExternal => {
                (Kinds::Handle(node.handle().unwrap()), Relay::Handle(node.handle().unwrap()))
            }
            Layout::HandleOverBulkLane => {
                (Kinds::Padded(node.handle().unwrap()), Relay::Handle(node.handle().unwrap()))
            }
            Layout::HandleOverChannel => {
                (Kinds::Handle(KindsHandle::over(node.channel())), Relay::Handle(RelayHandle::over(node.channel())))
            }
            Layout::ClientOverChannel | Layout::ChannelToOtherNode => (
                Kinds::OverChannel(KindsClient::new(node.channel())),
                Relay::OverChannel(RelayClient::new(node.channel())),
            ),
            Layout::HandleOverSocket => {
                (Kinds::Handle(KindsHandle::over(socket())), Relay::Handle(RelayHandle::over(socket())))
            }
            Layout::ClientOverSocket | Layout::ClientToOtherNode | Layout::ClientOfInlineMethod => {
                (Kinds::OverSocket(KindsClient::new(socket())), Relay::OverSocket(RelayClient::new(socket())))
            }
        };
        let trials = match layout {
            Layout::HandleOverBulkLane => open_bulk_lane(&kinds, node).await,
            _ if layout.runs_inline() => warm_up_inline(&kinds, &obedient.seen).await,
            _ => 0,
        };
        Self { layout, cluster, _calling_cluster: stranger, kinds, relay, obedient, trials }
    }

    pub(crate) fn seen(&self) -> &CallCounters {
        &self.obedient.seen
    }
}

/// Makes calls until two consecutive ones run in the same task, and returns the number of calls made.
async fn warm_up_inline(kinds: &Kinds, seen: &CallCounters) -> usize {
    for calls in 1..100 {
        let before = seen.last_task();
        kinds.unary(ask(Deed::Unspecified).into_request()).await.unwrap();
        if seen.last_task() == before {
            return calls;
        }
    }
    panic!("no call ran inline");
}

/// Makes a call that triggers the bulk connection and waits for it to open. Returns the number of calls made.
async fn open_bulk_lane(kinds: &Kinds, node: &Node) -> usize {
    kinds.unary(ask(Deed::Unspecified).into_request()).await.unwrap();
    scrape::until(node, "outpost_link_up", &[("connection", "bulk")], |up| up == 1.0).await;
    1
}

/// Starts a cluster that uses `cluster` as the external server for `kinds`.
async fn calling_cluster_for(cluster: &TestCluster) -> TestCluster {
    let address = format!("http://{}", cluster.node("n1").ingress_address());
    crate::external::calling(&address).start(crate::external::without_code).await
}

fn intercepted(kinds: ScriptedService) -> App {
    let kinds = move || {
        let kinds = kinds.clone();
        async move { Ok::<_, BoxError>(KindsServer::with_interceptor(kinds, Ok)) }
    };
    App::new("kinds", "1.0.0")
        .add(Module::new("kinds", kinds).public().stateless())
        .add(Module::new("relay", relay).public().stateless())
}

fn on_own_threads(kinds: ScriptedService) -> App {
    let kinds = move || std::future::ready(Ok::<_, BoxError>(KindsServer::new(kinds.clone())));
    let modules = [Module::new("kinds", kinds).public(), Module::new("relay", relay).public()];
    modules.into_iter().fold(App::new("kinds", "1.0.0"), |app, it| {
        app.add(it.stateless().budget(Budget::new().threads(1).concurrency(64)))
    })
}

pub(crate) fn ask(deed: Deed) -> Ask {
    Ask { text: "hello".to_owned(), deed: deed.into(), count: 2, payload: vec![7; 1000] }
}

pub(crate) fn asks(asks: impl IntoIterator<Item = Ask, IntoIter: Send + 'static>) -> Asks {
    Box::pin(tokio_stream::iter(asks))
}

/// Runs a scenario once for each layout.
async fn everywhere(part: impl AsyncFn(&Fixture)) {
    for layout in Layout::ALL {
        let fixture = Fixture::new(layout).await;
        let done = std::panic::AssertUnwindSafe(part(&fixture)).catch_unwind();
        match tokio::time::timeout(Duration::from_secs(40), done).await {
            Ok(Ok(())) => {}
            Ok(Err(panic)) => {
                eprintln!("failed with layout {layout:?}");
                std::panic::resume_unwind(panic)
            }
            Err(_) => panic!("scenario timed out with layout {layout:?}"),
        }
    }
}

#[tokio::test]
async fn messages_arrive_whole() {
    everywhere(async |fixture| {
        let kinds = &fixture.kinds;
        let sent = Ask { payload: vec![42; 3 << 20], ..ask(Deed::Unspecified) };
        let response = kinds.unary(sent.clone().into_request()).await.unwrap().into_inner();
        assert_eq!(response, Answer { text: "hello".into(), number: 2, payload: sent.payload });

        let responses = kinds.server_stream(ask(Deed::Unspecified).into_request()).await.unwrap().into_inner();
        let responses: Vec<_> = responses.map(Result::unwrap).collect().await;
        assert_eq!(responses.len(), 2);
        assert_eq!(responses[1].payload, vec![7; 1000]);

        let response = kinds.client_stream(Request::new(asks((0..50).map(|_| ask(Deed::Unspecified))))).await.unwrap();
        assert_eq!((response.get_ref().number, response.get_ref().text.len()), (50, 250));
    })
    .await;
}

#[tokio::test]
async fn bidi_stream_alternates_messages() {
    everywhere(async |fixture| {
        let (tx, rx) = tokio::sync::mpsc::channel(1);
        let asks: Asks = Box::pin(ReceiverStream::new(rx));
        let mut responses = fixture.kinds.bidi(Request::new(asks)).await.unwrap().into_inner();
        for turn in 0..10 {
            tx.send(Ask { text: turn.to_string(), ..ask(Deed::Unspecified) }).await.unwrap();
            assert_eq!(responses.next().await.unwrap().unwrap().text, turn.to_string());
        }
        drop(tx);
        assert!(responses.next().await.is_none());
    })
    .await;
}

#[tokio::test]
async fn metadata_is_transmitted_and_extensions_are_not() {
    everywhere(async |fixture| {
        let mut request = ask(Deed::Unspecified).into_request();
        request.extensions_mut().insert(Marker);
        request.metadata_mut().insert("echo-once", MetadataValue::from_static("1"));
        request.metadata_mut().append("echo-twice", MetadataValue::from_static("a"));
        request.metadata_mut().append("echo-twice", MetadataValue::from_static("b"));
        request.metadata_mut().insert_bin("echo-bin", MetadataValue::from_bytes(&[0, 255, 10]));
        let response = fixture.kinds.unary(request).await.unwrap();
        assert_eq!(response.get_ref().text, "hello", "request extensions should be dropped");
        assert!(response.extensions().get::<Marker>().is_none(), "response extensions should be dropped");
        let metadata = response.metadata();
        assert_eq!(metadata.get("echo-once").unwrap(), "1");
        assert_eq!(metadata.get_all("echo-twice").iter().collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(metadata.get_bin("echo-bin").unwrap().to_bytes().unwrap().as_ref(), [0, 255, 10]);

        let mut request = ask(Deed::Unspecified).into_request();
        request.metadata_mut().insert("echo-stream", MetadataValue::from_static("yes"));
        let response = fixture.kinds.server_stream(request).await.unwrap();
        assert_eq!(response.metadata().get("echo-stream").unwrap(), "yes");
    })
    .await;
}

fn assert_failure(status: &Status) {
    let wanted = failure();
    assert_eq!(status.code(), wanted.code());
    assert_eq!(status.message(), wanted.message());
    assert_eq!(status.details(), wanted.details());
    assert_eq!(status.metadata().get("why").unwrap(), "because");
    assert_eq!(status.metadata().get_bin("proof-bin"), wanted.metadata().get_bin("proof-bin"));
    assert!(std::error::Error::source(status).is_none(), "the error source should not reach the caller");
}

#[tokio::test]
async fn a_status_arrives_with_its_details_and_metadata() {
    everywhere(async |fixture| {
        let kinds = &fixture.kinds;
        assert_failure(&kinds.unary(ask(Deed::Fail).into_request()).await.unwrap_err());
        assert_failure(&kinds.client_stream(Request::new(asks([ask(Deed::Fail)]))).await.unwrap_err());

        let mut responses = kinds.server_stream(ask(Deed::Fail).into_request()).await.unwrap().into_inner();
        assert!(responses.next().await.unwrap().is_ok());
        assert!(responses.next().await.unwrap().is_ok());
        assert_failure(&responses.next().await.unwrap().unwrap_err());
        assert!(responses.next().await.is_none(), "the stream should end after an error");

        let both = asks([ask(Deed::Fail), ask(Deed::Unspecified)]);
        let mut responses = kinds.bidi(Request::new(both)).await.unwrap().into_inner();
        assert_failure(&responses.next().await.unwrap().unwrap_err());
        assert!(responses.next().await.is_none(), "the stream should end after an error");
    })
    .await;
}

#[tokio::test]
async fn a_long_error_arrives_whole() {
    everywhere(async |fixture| {
        let text = "long ".repeat(1800);
        let refuse = || Ask { text: text.clone(), ..ask(Deed::Refuse) };
        let assert_whole = |status: &Status| {
            assert_eq!((status.code(), status.message().len()), (Code::InvalidArgument, text.len()));
        };
        assert_whole(&fixture.kinds.unary(refuse().into_request()).await.unwrap_err());
        assert_whole(&fixture.kinds.client_stream(Request::new(asks([refuse()]))).await.unwrap_err());
        assert_whole(&fixture.relay.unary(refuse().into_request()).await.unwrap_err());
    })
    .await;
}

/// The message is not actually compressed, so a node that ignored the header could forward it successfully.
#[tokio::test]
async fn unknown_encoding_is_refused_wherever_the_module_is() {
    for layout in [Layout::ClientOverSocket, Layout::ClientToOtherNode] {
        let fixture = Fixture::new(layout).await;
        let mut request = ask(Deed::Unspecified).into_request();
        request.metadata_mut().insert("grpc-encoding", MetadataValue::from_static("snappy"));
        let status = fixture.kinds.unary(request).await.unwrap_err();
        assert_eq!(status.code(), Code::Unimplemented, "{layout:?}: {status:?}");
    }
}

/// A plain tonic server reports a cancelled request stream as a normal end of stream.
#[tokio::test]
async fn cancelled_upload_does_not_look_complete() {
    everywhere(async |fixture| {
        for round in 1..=10 {
            let (tx, rx) = tokio::sync::mpsc::channel(1);
            let asks: Asks = Box::pin(ReceiverStream::new(rx));
            let sending = async {
                for _ in 0..3 {
                    tx.send(ask(Deed::Unspecified)).await.unwrap();
                }
                fixture.seen().requests(3 * round).await;
            };
            // The call is dropped, which cancels it.
            tokio::select! {
                response = fixture.kinds.client_stream(Request::new(asks)) => panic!("{response:?}"),
                () = sending => {}
            }
            fixture.seen().running(0).await;
            assert_eq!(fixture.seen().uploads(), 0, "round {round}");
            drop(tx);
        }
    })
    .await;
}

#[tokio::test]
async fn an_error_of_code_ok_is_an_internal_error() {
    everywhere(async |fixture| {
        let status = fixture.kinds.unary(ask(Deed::FailWithOk).into_request()).await.unwrap_err();
        assert_eq!(status.code(), Code::Internal, "{status:?}");
    })
    .await;
}

#[tokio::test]
async fn panic_ends_one_call_and_hides_its_text() {
    everywhere(async |fixture| {
        let kinds = &fixture.kinds;
        let assert_hidden = |status: &Status| {
            assert_eq!(status.code(), Code::Internal);
            assert!(!format!("{status:?}").contains("secret"), "{status:?}");
        };
        assert_hidden(&kinds.unary(ask(Deed::Panic).into_request()).await.unwrap_err());
        assert_hidden(&kinds.client_stream(Request::new(asks([ask(Deed::Panic)]))).await.unwrap_err());
        let responses = kinds.server_stream(ask(Deed::Panic).into_request()).await.unwrap().into_inner();
        let responses: Vec<_> = responses.collect().await;
        let (last, before) = responses.split_last().unwrap();
        assert_hidden(last.as_ref().unwrap_err());
        // On the wire, responses that were buffered for the same frame are lost when the stream panics.
        assert!(before.iter().all(Result::is_ok) && before.len() <= 2, "{before:?}");
        // An in-process caller survives a panic in the module that it calls.
        assert_hidden(&fixture.relay.unary(ask(Deed::Panic).into_request()).await.unwrap_err());

        assert!(kinds.unary(ask(Deed::Unspecified).into_request()).await.is_ok(), "the module should keep serving");
        fixture.seen().running(0).await;
        let modules: Vec<_> =
            fixture.cluster.node_names().iter().flat_map(|n| fixture.cluster.node(n).describe().modules).collect();
        let panics =
            |name| modules.iter().filter(|module| module.name == name).map(|module| module.panics).sum::<u64>();
        assert_eq!((panics("kinds"), panics("relay")), (4, 0), "each panic should be counted once, for `kinds`");
    })
    .await;
}

fn within<T>(message: T, limit: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(limit);
    request
}

/// Opens a stream with a deadline, reads exactly `count` responses, and returns the error that ends the stream.
///
/// On a busy machine, the deadline can pass before the responses arrive. The call is then repeated with a later one.
async fn error_after(
    count: usize,
    mut limit: Duration,
    open: impl AsyncFn(Duration) -> Result<Response<Answers>, Status>,
) -> Status {
    loop {
        let status = match open(limit).await {
            Ok(responses) => {
                let mut responses: Vec<_> = responses.into_inner().collect().await;
                let status = responses.pop().expect("an error").unwrap_err();
                assert!(responses.iter().all(Result::is_ok), "the stream continued after an error");
                assert!(responses.len() <= count, "expected {count} responses, got {}", responses.len());
                if responses.len() == count {
                    return status;
                }
                status
            }
            Err(status) => status,
        };
        assert!(matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled), "{status:?}");
        assert!(limit < Duration::from_secs(4), "expected {count} responses within {limit:?}");
        limit *= 2;
    }
}

#[tokio::test]
async fn deadline_ends_the_call_for_caller_and_module() {
    everywhere(async |fixture| {
        let kinds = &fixture.kinds;
        let short = Duration::from_millis(50);
        // A tonic channel also enforces the deadline, and returns `CANCELLED` if its timer fires first.
        let assert_late = |status: &Status| match status.code() {
            Code::DeadlineExceeded => {}
            Code::Cancelled if fixture.layout.has_tonic_channel() => {}
            _ => panic!("{status:?}"),
        };
        assert_late(&kinds.unary(within(ask(Deed::Hang), short)).await.unwrap_err());
        fixture.seen().running(0).await;
        assert_late(&kinds.client_stream(within(asks([ask(Deed::Hang)]), short)).await.unwrap_err());
        fixture.seen().running(0).await;

        let open = async |limit| kinds.server_stream(within(ask(Deed::Hang), limit)).await;
        assert_late(&error_after(2, short, open).await);
        fixture.seen().running(0).await;

        let open = async |limit| kinds.bidi(within(asks([ask(Deed::Hang)]), limit)).await;
        assert_late(&error_after(0, short, open).await);
        fixture.seen().running(0).await;
    })
    .await;
}

#[tokio::test]
async fn a_stream_that_never_pauses_ends_at_its_deadline() {
    everywhere(async |fixture| {
        let endless = Ask { count: u32::MAX, payload: Vec::new(), ..ask(Deed::Unspecified) };
        let mut limit = Duration::from_millis(500);
        let mut responses = loop {
            match fixture.kinds.server_stream(within(endless.clone(), limit)).await {
                Ok(responses) => break responses.into_inner(),
                // All nodes share this thread and the stream keeps it busy, so the deadline can pass before the headers
                // arrive.
                Err(late) if matches!(late.code(), Code::DeadlineExceeded | Code::Cancelled) => limit *= 2,
                Err(status) => panic!("{status:?}"),
            }
            assert!(limit <= Duration::from_secs(4), "the stream is starving its own headers");
        };
        let status = loop {
            if let Err(status) = responses.next().await.unwrap() {
                break status;
            }
        };
        assert_eq!(status.code(), Code::DeadlineExceeded);
        drop(responses);
        fixture.seen().running(0).await;
    })
    .await;
}

#[tokio::test]
async fn deadline_is_forwarded_to_inner_calls() {
    everywhere(async |fixture| {
        let tell = || ask(Deed::TellDeadline);
        for direct in [true, false] {
            let told = async |request| match direct {
                true => fixture.kinds.unary(request).await.unwrap().into_inner().number,
                false => fixture.relay.unary(request).await.unwrap().into_inner().number,
            };
            assert_eq!(told(Request::new(tell())).await, -1, "there should be no default deadline");
            let left = told(within(tell(), Duration::from_secs(60))).await;
            assert!((1..=60_000).contains(&left), "{left} ms left of 60 s");
            let mut nonsense = Request::new(tell());
            nonsense.metadata_mut().insert("grpc-timeout", MetadataValue::from_static("soon"));
            assert_eq!(told(nonsense).await, -1, "an invalid timeout should be ignored");
        }
        let request = within(ask(Deed::Hang), Duration::from_millis(50));
        fixture.relay.unary(request).await.unwrap_err();
        fixture.seen().running(0).await;
    })
    .await;
}

#[tokio::test]
async fn dropping_a_call_ends_it_in_the_module() {
    everywhere(async |fixture| {
        let kinds = &fixture.kinds;
        let seen = fixture.seen();
        let hang = || ask(Deed::Hang);
        let unary = kinds.unary(hang().into_request());
        dropped_while_running(unary, seen).await;
        let relayed = fixture.relay.unary(hang().into_request());
        dropped_while_running(relayed, seen).await;
        let client_stream = kinds.client_stream(Request::new(asks([hang()])));
        dropped_while_running(client_stream, seen).await;

        let mut responses = kinds.server_stream(hang().into_request()).await.unwrap().into_inner();
        assert!(responses.next().await.unwrap().is_ok());
        seen.running(1).await;
        drop(responses);
        seen.running(0).await;

        // A hyper client keeps the call alive while its request stream is open, even if the response was dropped.
        if !fixture.layout.has_tonic_channel() {
            let open = || -> Asks { Box::pin(tokio_stream::pending()) };
            let responses = kinds.bidi(Request::new(open())).await.unwrap().into_inner();
            seen.running(1).await;
            drop(responses);
            seen.running(0).await;
            dropped_while_running(kinds.client_stream(Request::new(open())), seen).await;
        }
    })
    .await;
}

async fn dropped_while_running(call: impl Future<Output = Result<Response<Answer>, Status>>, seen: &CallCounters) {
    tokio::select! {
        ended = call => panic!("the call should hang, but returned: {ended:?}"),
        () = seen.running(1) => {}
    }
    seen.running(0).await;
}

/// This difference is intentional. The size limit applies when decoding, and direct calls are never decoded.
#[tokio::test]
async fn difference_message_size_limit_spares_direct_calls() {
    everywhere(async |fixture| {
        let sent = Ask { payload: vec![42; 5 << 20], ..ask(Deed::Unspecified) };
        let response = fixture.kinds.unary(sent.into_request()).await;
        match fixture.layout {
            Layout::Direct | Layout::HandleToOwnThreads => {
                assert_eq!(response.unwrap().into_inner().payload.len(), 5 << 20)
            }
            _ => assert_eq!(response.unwrap_err().code(), Code::ResourceExhausted),
        }
    })
    .await;
}

/// A handle only makes direct calls if the service has no interceptors or layers.
#[tokio::test]
async fn an_interceptor_sees_every_call() {
    use std::sync::{Arc, atomic::AtomicUsize};

    let calls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&calls);
    let factory = move || {
        let counted = Arc::clone(&counted);
        async move {
            let count = move |request| {
                counted.fetch_add(1, Ordering::SeqCst);
                Ok::<Request<()>, Status>(request)
            };
            Ok::<_, BoxError>(KindsServer::with_interceptor(ScriptedService::default(), count))
        }
    };
    let node = App::new("kinds", "1")
        .add(Module::new("kinds", factory).public())
        .start(&ConfigSources::on_free_ports())
        .await
        .unwrap();
    let handle: KindsHandle = node.handle().unwrap();
    handle.unary(ask(Deed::Unspecified)).await.unwrap();
    KindsClient::new(node.channel()).unary(ask(Deed::Unspecified)).await.unwrap();
    assert_eq!(calls.load(Ordering::SeqCst), 2);
}

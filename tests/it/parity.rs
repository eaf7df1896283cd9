//! INV-5, "same meaning everywhere": one scenario, run over every way that a call can take.
//!
//! What differs by design is tested at the end, and told in `docs/calls.md`.

mod observed;
mod web;

use std::{pin::Pin, sync::atomic::Ordering, time::Duration};

use futures_util::{FutureExt as _, StreamExt as _};
use outpost::{App, BoxError, Budget, ConfigSources, Handle as _, Module, Node};
use outpost_tests::{
    CallCounters, Marker, Obedient, app,
    cluster::{Setup, TestCluster, nodes},
    failure, relay, scrape,
    v1::{
        Answer, Ask, Deed, KindsHandle, RelayHandle, kinds_client::KindsClient, kinds_server::KindsServer,
        relay_client::RelayClient,
    },
};
use tokio_stream::{Stream, wrappers::ReceiverStream};
use tonic::{Code, IntoRequest as _, Request, Response, Status, metadata::MetadataValue, transport};

type Answers = Pin<Box<dyn Stream<Item = Result<Answer, Status>> + Send>>;
type Asks = Pin<Box<dyn Stream<Item = Ask> + Send>>;

/// A way to the service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Layout {
    /// A handle on a module in this process: the trait's method is called.
    Direct,
    /// The same, but the module's server has an interceptor, so that a handle may not go around it.
    Intercepted,
    /// A handle over the node's in-process channel.
    HandleOverChannel,
    /// A stock tonic client over the node's in-process channel.
    ClientOverChannel,
    /// A handle over a socket to the ingress.
    HandleOverSocket,
    /// A stock tonic client over a socket to the ingress.
    ClientOverSocket,
    /// A handle on a node that does not host the module. The module that calls it in turn is on that node too.
    HandleToOtherNode,
    /// A stock tonic client over the in-process channel of a node that does not host the module.
    ChannelToOtherNode,
    /// A stock tonic client over a socket to the ingress of a node that does not host the module.
    ClientToOtherNode,
    /// A handle on a module in this process that has threads of its own and a limit of calls.
    HandleToOwnThreads,
    /// A stock tonic client over a socket, whose unary method has proved quick. It runs in the task of the connection.
    ClientOfInlineMethod,
    /// As `HandleToOtherNode`, but each unary request is too large for the lane of small calls.
    HandleOverBulkLane,
    /// A handle on an external module. Its server is the ingress of another cluster.
    HandleToExternal,
}

impl Layout {
    const ALL: [Self; 13] = [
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

    /// Whether a tonic channel of the caller's own enforces the deadline too.
    fn has_tonic_channel(self) -> bool {
        matches!(self, Self::ClientOverSocket | Self::ClientToOtherNode | Self::ClientOfInlineMethod)
    }

    /// Whether the module is on another node than the caller.
    fn is_apart(self) -> bool {
        matches!(
            self,
            Self::HandleToOtherNode | Self::ChannelToOtherNode | Self::ClientToOtherNode | Self::HandleOverBulkLane
        )
    }

    /// Whether unary calls run in the task of their connection.
    fn runs_inline(self) -> bool {
        matches!(self, Self::ClientOfInlineMethod | Self::HandleToOtherNode)
    }
}

/// The bytes that make a call too large for the lane of small calls.
const PADDING: usize = 64 << 10;

#[derive(Clone)]
enum Kinds {
    Handle(KindsHandle),
    /// A handle whose unary requests get [`PADDING`].
    Padded(KindsHandle),
    OverChannel(KindsClient<outpost::Channel>),
    OverSocket(KindsClient<transport::Channel>),
}

#[derive(Clone)]
enum Relay {
    Handle(RelayHandle),
    OverChannel(RelayClient<outpost::Channel>),
    OverSocket(RelayClient<transport::Channel>),
}

fn boxed(stream: impl Stream<Item = Result<Answer, Status>> + Send + 'static) -> Answers {
    Box::pin(stream)
}

impl Kinds {
    async fn unary(&self, mut request: Request<Ask>) -> Result<Response<Answer>, Status> {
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

    async fn server_stream(&self, request: Request<Ask>) -> Result<Response<Answers>, Status> {
        Ok(match self.clone() {
            Self::Handle(handle) | Self::Padded(handle) => handle.server_stream(request).await?.map(boxed),
            Self::OverChannel(mut client) => client.server_stream(request).await?.map(boxed),
            Self::OverSocket(mut client) => client.server_stream(request).await?.map(boxed),
        })
    }

    async fn client_stream(&self, request: Request<Asks>) -> Result<Response<Answer>, Status> {
        match self.clone() {
            Self::Handle(handle) | Self::Padded(handle) => handle.client_stream(request).await,
            Self::OverChannel(mut client) => client.client_stream(request).await,
            Self::OverSocket(mut client) => client.client_stream(request).await,
        }
    }

    async fn bidi(&self, request: Request<Asks>) -> Result<Response<Answers>, Status> {
        Ok(match self.clone() {
            Self::Handle(handle) | Self::Padded(handle) => handle.bidi(request).await?.map(boxed),
            Self::OverChannel(mut client) => client.bidi(request).await?.map(boxed),
            Self::OverSocket(mut client) => client.bidi(request).await?.map(boxed),
        })
    }
}

impl Relay {
    async fn unary(&self, request: Request<Ask>) -> Result<Response<Answer>, Status> {
        match self.clone() {
            Self::Handle(handle) => handle.unary(request).await,
            Self::OverChannel(mut client) => client.unary(request).await,
            Self::OverSocket(mut client) => client.unary(request).await,
        }
    }
}

struct Fixture {
    layout: Layout,
    cluster: TestCluster,
    /// The cluster to which the module is external.
    _stranger: Option<TestCluster>,
    kinds: Kinds,
    relay: Relay,
    obedient: Obedient,
    /// The calls that have opened the path.
    trials: usize,
}

impl Fixture {
    async fn new(layout: Layout) -> Self {
        Self::with(layout, nodes, |app| app).await
    }

    async fn with(
        layout: Layout,
        nodes: impl Fn(usize) -> Setup,
        change: impl Fn(App) -> App + Send + Sync + 'static,
    ) -> Self {
        let obedient = Obedient::default();
        let kinds = obedient.clone();
        let program = move || match layout {
            Layout::Intercepted => intercepted(kinds.clone()),
            Layout::HandleToOwnThreads => on_own_threads(kinds.clone()),
            _ => app(kinds.clone()),
        };
        // The speed of the machine must not choose the path.
        let inline_threshold = if layout.runs_inline() { "1h" } else { "0s" };
        let setup = nodes(if layout.is_apart() { 2 } else { 1 }).set("supervision.inline_threshold", inline_threshold);
        let setup =
            if layout == Layout::HandleOverBulkLane { setup.set("metrics.listen", "127.0.0.1:0") } else { setup };
        let cluster = setup.start(move || change(program())).await;
        let stranger = if layout == Layout::HandleToExternal { Some(stranger_of(&cluster).await) } else { None };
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
        Self { layout, cluster, _stranger: stranger, kinds, relay, obedient, trials }
    }

    fn seen(&self) -> &CallCounters {
        &self.obedient.seen
    }
}

/// Calls until two calls in a row have run in the same task, and returns the number of calls.
async fn warm_up_inline(kinds: &Kinds, seen: &CallCounters) -> usize {
    for calls in 1..100 {
        let before = seen.last_task();
        kinds.unary(ask(Deed::Unspecified).into_request()).await.unwrap();
        if seen.last_task() == before {
            return calls;
        }
    }
    panic!("each call has had a task of its own");
}

/// Makes the call that asks for the bulk lane, and waits for the lane. Returns the number of calls.
async fn open_bulk_lane(kinds: &Kinds, node: &Node) -> usize {
    kinds.unary(ask(Deed::Unspecified).into_request()).await.unwrap();
    scrape::until(node, "outpost_link_up", &[("connection", "bulk")], |up| up == 1.0).await;
    1
}

/// Starts a cluster whose module `kinds` is that of another one.
async fn stranger_of(cluster: &TestCluster) -> TestCluster {
    let address = format!("http://{}", cluster.node("n1").ingress_address());
    crate::external::calling(&address).start(crate::external::without_code).await
}

fn intercepted(kinds: Obedient) -> App {
    let kinds = move || {
        let kinds = kinds.clone();
        async move { Ok::<_, BoxError>(KindsServer::with_interceptor(kinds, Ok)) }
    };
    App::new("kinds", "1.0.0")
        .add(Module::new("kinds", kinds).public().stateless())
        .add(Module::new("relay", relay).public().stateless())
}

fn on_own_threads(kinds: Obedient) -> App {
    let kinds = move || std::future::ready(Ok::<_, BoxError>(KindsServer::new(kinds.clone())));
    let modules = [Module::new("kinds", kinds).public(), Module::new("relay", relay).public()];
    modules.into_iter().fold(App::new("kinds", "1.0.0"), |app, it| {
        app.add(it.stateless().budget(Budget::new().threads(1).concurrency(64)))
    })
}

fn ask(deed: Deed) -> Ask {
    Ask { text: "hello".to_owned(), deed: deed.into(), count: 2, payload: vec![7; 1000] }
}

fn asks(asks: impl IntoIterator<Item = Ask, IntoIter: Send + 'static>) -> Asks {
    Box::pin(tokio_stream::iter(asks))
}

/// Runs a part of the scenario over every layout.
async fn everywhere(part: impl AsyncFn(&Fixture)) {
    for layout in Layout::ALL {
        let fixture = Fixture::new(layout).await;
        let done = std::panic::AssertUnwindSafe(part(&fixture)).catch_unwind();
        match tokio::time::timeout(Duration::from_secs(40), done).await {
            Ok(Ok(())) => {}
            Ok(Err(panic)) => {
                eprintln!("... over {layout:?}");
                std::panic::resume_unwind(panic)
            }
            Err(_) => panic!("over {layout:?}: the scenario hangs"),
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
async fn both_sides_of_a_stream_talk_in_turn() {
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
        assert_eq!(response.get_ref().text, "hello", "no extension of the caller's arrives");
        assert!(response.extensions().get::<Marker>().is_none(), "no extension of the module's arrives");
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
    assert!(std::error::Error::source(status).is_none(), "an error's cause stays with the module");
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
        assert!(responses.next().await.is_none(), "an error is the end");

        let both = asks([ask(Deed::Fail), ask(Deed::Unspecified)]);
        let mut responses = kinds.bidi(Request::new(both)).await.unwrap().into_inner();
        assert_failure(&responses.next().await.unwrap().unwrap_err());
        assert!(responses.next().await.is_none(), "an error is the end");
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

/// The message itself is not compressed, so that a node could pass it on as it is.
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

/// tonic's server tells a module that a cancelled stream of requests has come to its end.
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
        // On a wire, answers that wait for more to share a frame with are lost in the panic.
        assert!(before.iter().all(Result::is_ok) && before.len() <= 2, "{before:?}");
        // A caller in this process survives the panic of a module that it calls.
        assert_hidden(&fixture.relay.unary(ask(Deed::Panic).into_request()).await.unwrap_err());

        assert!(kinds.unary(ask(Deed::Unspecified).into_request()).await.is_ok(), "the module serves on");
        fixture.seen().running(0).await;
        let modules: Vec<_> =
            fixture.cluster.node_names().iter().flat_map(|n| fixture.cluster.node(n).describe().modules).collect();
        let panics =
            |name| modules.iter().filter(|module| module.name == name).map(|module| module.panics).sum::<u64>();
        assert_eq!((panics("kinds"), panics("relay")), (4, 0), "each is counted once, where it happened");
    })
    .await;
}

fn within<T>(message: T, limit: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(limit);
    request
}

#[tokio::test]
async fn deadline_ends_the_call_for_caller_and_module() {
    everywhere(async |fixture| {
        let kinds = &fixture.kinds;
        let short = Duration::from_millis(50);
        // A tonic channel enforces the deadline itself as well, and who is first is chance. It says CANCELLED.
        let assert_late = |status: &Status| match status.code() {
            Code::DeadlineExceeded => {}
            Code::Cancelled if fixture.layout.has_tonic_channel() => {}
            _ => panic!("{status:?}"),
        };
        assert_late(&kinds.unary(within(ask(Deed::Hang), short)).await.unwrap_err());
        fixture.seen().running(0).await;
        assert_late(&kinds.client_stream(within(asks([ask(Deed::Hang)]), short)).await.unwrap_err());
        fixture.seen().running(0).await;

        let mut responses = kinds.server_stream(within(ask(Deed::Hang), short)).await.unwrap().into_inner();
        assert!(responses.next().await.unwrap().is_ok());
        assert!(responses.next().await.unwrap().is_ok());
        assert_late(&responses.next().await.unwrap().unwrap_err());
        assert!(responses.next().await.is_none());
        fixture.seen().running(0).await;

        let mut responses = kinds.bidi(within(asks([ask(Deed::Hang)]), short)).await.unwrap().into_inner();
        assert_late(&responses.next().await.unwrap().unwrap_err());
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
                // All nodes share this thread, and the stream keeps it busy. So the deadline may pass before the headers arrive.
                Err(late) if matches!(late.code(), Code::DeadlineExceeded | Code::Cancelled) => limit *= 2,
                Err(status) => panic!("{status:?}"),
            }
            assert!(limit <= Duration::from_secs(4), "the stream holds its own headers back");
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
            assert_eq!(told(Request::new(tell())).await, -1, "no deadline, none is made up");
            let left = told(within(tell(), Duration::from_secs(60))).await;
            assert!((1..=60_000).contains(&left), "{left} ms left of 60 s");
            let mut nonsense = Request::new(tell());
            nonsense.metadata_mut().insert("grpc-timeout", MetadataValue::from_static("soon"));
            assert_eq!(told(nonsense).await, -1, "what does not parse is no deadline");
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

        // A stock client of hyper's sends on while its stream of requests is open, whoever still listens.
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
        ended = call => panic!("a call that hangs has ended: {ended:?}"),
        () = seen.running(1) => {}
    }
    seen.running(0).await;
}

/// By design: the limit on a message's size is a limit of decoding, and a direct call decodes nothing.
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

/// By design: a handle calls directly only what has nothing around it.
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
            Ok::<_, BoxError>(KindsServer::with_interceptor(Obedient::default(), count))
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

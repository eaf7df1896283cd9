//! Runs the scenarios that apply to a Rust service over every call path that it has.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, StreamExt as _};
use outpost::{App, Budget, CallMetadata, Handle as _, Module, Refusal, ServiceError, Streaming};
use outpost_tests::{
    CallCounters,
    cluster::{TestCluster, nodes},
};
use serde::{Deserialize, Serialize};
use tonic::{Code, Status};

use crate::parity::{Fixture, Layout};

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Action {
    Echo,
    Refuse,
    Fail,
    Panic,
    Hang,
}

#[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize, Refusal)]
#[error("refused")]
struct Refused(String);

#[derive(Clone)]
struct Script(Arc<CallCounters>);

#[outpost::service]
impl Script {
    pub async fn run(&self, action: Action, text: String) -> outpost::Result<String, Refused> {
        let _running = self.0.enter();
        match action {
            Action::Echo => Ok(text),
            Action::Refuse => Err(Refused(text).into()),
            Action::Fail => Err(std::io::Error::other("secret").into()),
            Action::Panic => panic!("secret"),
            Action::Hang => std::future::pending().await,
        }
    }

    /// Streams `text`, and then the outcome of the action.
    pub async fn stream(&self, action: Action, text: String) -> Streaming<String> {
        let script = self.clone();
        let first = tokio_stream::once(Ok(text.clone()));
        let last = async move { script.run(action, text).await.map_err(Status::from) };
        Streaming::new(first.chain(last.into_stream()))
    }

    pub async fn describe(&self, metadata: &CallMetadata) -> (Option<String>, bool) {
        (metadata.idempotency_key(), outpost::remaining().is_some())
    }
}

struct Forwarder(ScriptHandle);

#[outpost::service]
impl Forwarder {
    pub async fn run(&self, action: Action, text: String) -> outpost::Result<String, Refused> {
        Ok(self.0.run(action, text).await?)
    }

    pub async fn has_deadline(&self) -> outpost::Result<bool> {
        Ok(self.0.describe().await?.1)
    }
}

struct RustFixture {
    layout: Layout,
    script: ScriptHandle,
    forwarder: ForwarderHandle,
    seen: Arc<CallCounters>,
    _clusters: (Fixture, Option<TestCluster>),
}

/// A Rust service has no interceptors, and its handle stands in for a tonic client. Large requests take the bulk lane.
const LAYOUTS: [Layout; 9] = [
    Layout::Direct,
    Layout::HandleOverChannel,
    Layout::HandleOverSocket,
    Layout::HandleToOtherNode,
    Layout::ChannelToOtherNode,
    Layout::ClientToOtherNode,
    Layout::HandleToOwnThreads,
    Layout::ClientOfInlineMethod,
    Layout::HandleToExternal,
];

fn with_forwarder(app: App) -> App {
    app.add(Module::service("forwarder", Forwarder).public())
}

impl RustFixture {
    async fn new(layout: Layout) -> Self {
        let seen = Arc::<CallCounters>::default();
        let service = Script(Arc::clone(&seen));
        let fixture = Fixture::with(layout, nodes, move |app| {
            let service = service.clone();
            let module = Module::service("script", move || service.clone()).on_one_node().public();
            let is_isolated = layout == Layout::HandleToOwnThreads;
            with_forwarder(app.add(if is_isolated { module.budget(Budget::new().threads(1)) } else { module }))
        })
        .await;
        fixture.cluster.move_module("script", "n1").await;

        let mut stranger = None;
        if layout == Layout::HandleToExternal {
            let address = format!("http://{}", fixture.cluster.node("n1").ingress_address());
            let app = || with_forwarder(App::new("caller", "1").add(Module::external::<ScriptHandle>("script")));
            stranger = Some(nodes(1).set("external.script.address", &address).start(app).await);
        }
        let cluster = stranger.as_ref().unwrap_or(&fixture.cluster);
        let node = if layout.is_apart() { "n2" } else { "n1" };
        let script = handle(layout, cluster, node);
        let forwarder = handle(layout, cluster, node);
        Self { layout, script, forwarder, seen, _clusters: (fixture, stranger) }
    }
}

fn handle<H: outpost::Handle>(layout: Layout, cluster: &TestCluster, node: &str) -> H {
    match layout {
        Layout::HandleOverChannel | Layout::ChannelToOtherNode => H::over(cluster.node(node).channel()),
        Layout::HandleOverSocket | Layout::ClientToOtherNode | Layout::ClientOfInlineMethod => {
            H::over(cluster.client(node))
        }
        _ => cluster.handle(node),
    }
}

async fn everywhere(part: impl AsyncFn(&RustFixture)) {
    for layout in LAYOUTS {
        eprintln!("running with layout {layout:?}");
        outpost_testkit::within("the scenario", part(&RustFixture::new(layout).await)).await;
    }
}

fn failure_of<T: std::fmt::Debug, E: std::fmt::Debug>(result: Result<T, ServiceError<E>>) -> Status {
    match result {
        Err(ServiceError::Failed(status)) => status,
        other => panic!("expected a failure: {other:.200?}"),
    }
}

#[tokio::test]
async fn values_and_refusals_arrive_whole() {
    everywhere(async |RustFixture { layout, script, forwarder, .. }| {
        let large = "é\"\n".repeat(1 << 15);
        assert!(forwarder.run(Action::Echo, large.clone()).await.unwrap() == large);
        let items: Vec<_> = script.stream(Action::Echo, "a".into()).await.unwrap().map(Result::unwrap).collect().await;
        assert_eq!(items, ["a", "a"]);

        let reason = "long é ".repeat(1000);
        for error in
            [script.run(Action::Refuse, reason.clone()).await, forwarder.run(Action::Refuse, reason.clone()).await]
        {
            assert_eq!(error.unwrap_err().refusal(), Some(&Refused(reason.clone())));
        }
        let mut items = script.stream(Action::Refuse, "a".into()).await.unwrap();
        assert_eq!(items.message().await.unwrap().unwrap(), "a");
        assert_eq!(Refused::from_status(&items.message().await.unwrap_err()), Some(Refused("a".into())));
        assert_eq!(failure_of(script.run(Action::Refuse, large).await).code(), Code::FailedPrecondition, "{layout:?}");
    })
    .await;
}

#[tokio::test]
async fn failures_and_panics_hide_their_text() {
    everywhere(async |RustFixture { script, forwarder, seen, .. }| {
        for action in [Action::Fail, Action::Panic] {
            let mut items: Vec<_> = script.stream(action, String::new()).await.unwrap().collect().await;
            let direct = failure_of(script.run(action, String::new()).await);
            let forwarded = failure_of(forwarder.run(action, String::new()).await);
            for status in [direct, forwarded, items.pop().unwrap().unwrap_err()] {
                assert!(status.code() == Code::Internal && !format!("{status:?}").contains("secret"), "{status:?}");
            }
        }
        script.run(Action::Echo, String::new()).await.unwrap();
        seen.running(0).await;
    })
    .await;
}

#[tokio::test]
async fn deadlines_and_cancellation_reach_the_method() {
    everywhere(async |RustFixture { script, forwarder, seen, .. }| {
        let minute = Duration::from_secs(60);
        assert_eq!(script.describe().await.unwrap(), (None, false));
        let described = script.with_timeout(minute).with_idempotency_key("once").describe().await.unwrap();
        assert_eq!(described, (Some("once".to_owned()), true));
        assert!(forwarder.with_timeout(minute).has_deadline().await.unwrap());
        forwarder.with_timeout(Duration::MAX).has_deadline().await.unwrap();

        let late = failure_of(script.with_timeout(Duration::from_millis(50)).run(Action::Hang, String::new()).await);
        assert!(matches!(late.code(), Code::DeadlineExceeded | Code::Cancelled), "{late:?}");
        seen.running(0).await;

        let streamed = async { script.stream(Action::Hang, String::new()).await.unwrap().count().await };
        tokio::select! {
            ended = forwarder.run(Action::Hang, String::new()) => panic!("the call returned {ended:?}"),
            count = streamed => panic!("the stream ended after {count} items"),
            () = seen.running(2) => {}
        }
        seen.running(0).await;
    })
    .await;
}

/// The node enforces the size limit when it decodes a message, as it does for protobuf services.
#[tokio::test]
async fn difference_message_size_limit_spares_direct_calls() {
    everywhere(async |RustFixture { layout, script, .. }| {
        let response = script.run(Action::Echo, "x".repeat(4 << 20)).await;
        match layout {
            Layout::Direct | Layout::HandleToOwnThreads => assert_eq!(response.unwrap().len(), 4 << 20),
            _ => assert_eq!(failure_of(response).code(), Code::ResourceExhausted),
        }
    })
    .await;
}

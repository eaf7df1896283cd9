//! Tests that layers, interceptors, spans and traffic stats see each call exactly once, on every call path.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::StreamExt as _;
use outpost::{CallInfo, Handle as _, Interceptor, Trace};
use outpost_proto::admin::v1::TrafficRequest;
use outpost_testkit::until;
use outpost_tests::{
    Marker,
    collector::Collector,
    traces::{PARENT, TRACE, exporting, stop, traced},
    v1::Deed,
};
use tonic::{Code, IntoRequest as _, Request, Status, transport::Server};

use crate::parity::{Fixture, Kinds, Layout, ask, asks};

/// An interceptor that tags requests with its name and records their outcomes. It rejects the request or panics if
/// there is a metadata key with that name.
#[derive(Clone)]
struct Witness(&'static str, Arc<Mutex<Vec<String>>>);

impl Interceptor for Witness {
    fn before(&self, _: &CallInfo<'_>, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(order) = request.metadata().get(self.0) {
            assert_ne!(order, "panic");
            return Err(Status::permission_denied(self.0));
        }
        request.extensions_mut().insert(Marker);
        let metadata = request.metadata_mut();
        metadata.append("echo-seen", self.0.parse().unwrap());
        metadata.insert("echo-trace", Trace::current().map(|trace| trace.id()).unwrap_or_default().parse().unwrap());
        Ok(request)
    }

    fn after(&self, call: &CallInfo<'_>, code: Code, _: Duration) {
        self.1.lock().unwrap().push(format!("{} {code:?}", call.method.trim_start_matches("/kinds.v1.Kinds/")));
    }
}

/// The expected outcomes of [`call_in_each_way`], in sorted order.
const OUTCOMES: [&str; 9] = [
    "Bidi Ok",
    "ClientStream Ok",
    "ServerStream Aborted",
    "ServerStream Cancelled",
    "Unary Aborted",
    "Unary Cancelled",
    "Unary Internal",
    "Unary Ok",
    "Unary PermissionDenied",
];

async fn call_in_each_way(fixture @ Fixture { kinds, layout, .. }: &Fixture, witnesses: &[Witness]) {
    let response = kinds.unary(ask(Deed::Unspecified).into_request()).await.unwrap();
    assert!(
        response.metadata().get_all("echo-seen").iter().eq(witnesses.iter().map(|it| it.0)),
        "{layout:?}: {response:?}"
    );
    assert!(
        response.get_ref().text.ends_with("extension"),
        "{layout:?}: extensions added by a layer should reach the module"
    );
    for (order, code) in [("refuse", Code::PermissionDenied), ("panic", Code::Internal)] {
        let mut request = ask(Deed::Hang).into_request();
        request.metadata_mut().insert("layer", order.parse().unwrap());
        assert_eq!(kinds.unary(request).await.unwrap_err().code(), code, "{layout:?}");
    }
    kinds.unary(ask(Deed::Fail).into_request()).await.unwrap_err();
    tokio::select! {
        _ = kinds.unary(ask(Deed::Hang).into_request()) => unreachable!(),
        () = fixture.seen().running(1) => {}
    }
    kinds.client_stream(Request::new(asks([ask(Deed::Unspecified)]))).await.unwrap();
    kinds.bidi(Request::new(asks([ask(Deed::Unspecified)]))).await.unwrap().into_inner().count().await;
    kinds.server_stream(ask(Deed::Fail).into_request()).await.unwrap().into_inner().count().await;
    kinds.server_stream(ask(Deed::Hang).into_request()).await.unwrap().into_inner().next().await;
}

#[tokio::test]
async fn interceptors_spans_and_stats_see_each_call_once() {
    // An external module's layers and stats belong to the other cluster.
    for layout in Layout::ALL.into_iter().filter(|layout| *layout != Layout::HandleToExternal) {
        let collector = Collector::start(Server::builder()).await;
        let layer = Witness("layer", Arc::default());
        let mut witnesses = vec![layer.clone()];
        let setup = |nodes| exporting(nodes, &collector, "parentbased_always_off");
        let mut fixture = Fixture::with(layout, setup, move |app| app.interceptor(layer.clone())).await;
        let trials = async || {
            let mut seen = witnesses[0].1.lock().unwrap();
            (seen.len() == fixture.trials).then(|| seen.clear()).ok_or(format!("{seen:?}"))
        };
        until("the warm-up calls to be recorded", trials).await;
        if let Kinds::Handle(handle) | Kinds::Padded(handle) = &mut fixture.kinds {
            witnesses.insert(0, Witness("handle", Arc::default()));
            *handle = handle.with_interceptor(witnesses[0].clone());
        }
        call_in_each_way(&fixture, &witnesses).await;
        for Witness(name, outcomes) in &witnesses {
            let sorted = async || {
                let mut seen = outcomes.lock().unwrap().clone();
                seen.sort();
                (seen == OUTCOMES).then_some(()).ok_or(format!("{seen:?}"))
            };
            until(&format!("the outcomes at the {name} over {layout:?}"), sorted).await;
        }
        let nodes = fixture.cluster.any_admin().traffic(TrafficRequest {}).await.unwrap().into_inner().nodes;
        let count =
            |code: Code| nodes.iter().flat_map(|node| &node.calls).map(|it| it.codes[code as usize]).sum::<u64>();
        assert_eq!(
            [Code::Ok, Code::Aborted, Code::Cancelled, Code::PermissionDenied].map(count),
            [3 + fixture.trials as u64, 2, 2, 1],
            "{layout:?}"
        );

        for flags in ["00", "03"] {
            let response = fixture.relay.unary(traced(ask(Deed::Unspecified), flags)).await.unwrap();
            assert_eq!(response.metadata().get("echo-trace").unwrap(), TRACE, "{layout:?}");
        }
        let Fixture { cluster, .. } = { fixture };
        stop(cluster).await;
        let expected = match layout {
            Layout::Direct | Layout::HandleToOwnThreads => "relay direct\n  kinds direct\n",
            Layout::Intercepted => "relay direct\n  kinds local\n",
            Layout::HandleToOtherNode | Layout::HandleOverBulkLane => "relay direct\n  kinds remote\n    kinds local\n",
            Layout::ChannelToOtherNode | Layout::ClientToOtherNode => "relay remote\n  relay local\n    kinds direct\n",
            _ => "relay local\n  kinds direct\n",
        };
        assert_eq!(collector.tree(PARENT, &["outpost.module", "outpost.route"]), expected, "{layout:?}");
        assert_eq!(
            collector.spans().len(),
            expected.lines().count(),
            "{layout:?}: only the sampled call should have spans"
        );
    }
}

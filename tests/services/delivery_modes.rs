//! Tests how each delivery mode handles a lost response, and that the modes otherwise behave the same.

use std::{sync::Arc, time::Duration};

use outpost::{App, BoxError, Handle as _, Module};
use outpost_proto::keys::metadata as keys;
use outpost_testkit::within;
use outpost_tests::{
    cluster::{Setup, TestCluster, nodes},
    deliveries::{
        self, Ledger,
        v1::{Deed, DeliveriesHandle, Done, TailRequest, WatchRequest, Work, deliveries_client::DeliveriesClient},
    },
    failure,
    proxy::Proxy,
};
use tokio_stream::StreamExt as _;
use tonic::{Code, IntoRequest as _, Request, Response, Status, transport};

/// Starts a cluster in which the module is sealed before it moves.
async fn cluster(setup: Setup) -> (TestCluster, Arc<Ledger>) {
    let ledger = Arc::new(Ledger::default());
    let written = Arc::clone(&ledger);
    (setup.start_each(move |node| deliveries::app(node, &written)).await, ledger)
}

fn work(text: &str, deed: Deed) -> Work {
    Work { text: text.to_owned(), deed: deed.into(), payload: vec![7; 1000] }
}

fn with_id(work: Work, call_id: &str) -> Request<Work> {
    let mut request = work.into_request();
    request.metadata_mut().insert(keys::CALL_ID, call_id.parse().unwrap());
    request
}

fn header<'a>(status: &'a Status, key: &str) -> Option<&'a str> {
    status.metadata().get(key).map(|value| value.to_str().unwrap())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Method {
    Once,
    Idempotent,
}

const METHODS: [Method; 2] = [Method::Once, Method::Idempotent];

/// A client for the module.
#[derive(Clone)]
enum TestClient {
    Handle(DeliveriesHandle),
    Channel(DeliveriesClient<outpost::Channel>),
    Socket(DeliveriesClient<transport::Channel>),
}

impl TestClient {
    async fn call(&self, method: Method, request: Request<Work>) -> Result<Response<Done>, Status> {
        match (self.clone(), method) {
            (Self::Handle(handle), Method::Once) => handle.once(request).await,
            (Self::Handle(handle), Method::Idempotent) => handle.idempotent(request).await,
            (Self::Channel(mut client), Method::Once) => client.once(request).await,
            (Self::Channel(mut client), Method::Idempotent) => client.idempotent(request).await,
            (Self::Socket(mut client), Method::Once) => client.once(request).await,
            (Self::Socket(mut client), Method::Idempotent) => client.idempotent(request).await,
        }
    }
}

/// Returns every kind of client on every node, each with a descriptive label.
fn clients(cluster: &TestCluster) -> Vec<(String, TestClient)> {
    let mut clients = Vec::new();
    for node in cluster.node_names() {
        let channel = cluster.node(&node).channel();
        let over_socket = DeliveriesHandle::over(cluster.client(&node));
        for (name, client_kind) in [
            ("handle", TestClient::Handle(cluster.handle(&node))),
            ("handle over the channel", TestClient::Handle(DeliveriesHandle::over(channel.clone()))),
            ("channel", TestClient::Channel(DeliveriesClient::new(channel))),
            ("handle over a socket", TestClient::Handle(over_socket)),
            ("socket", TestClient::Socket(DeliveriesClient::new(cluster.client(&node)))),
        ] {
            clients.push((format!("{node}, {name}"), client_kind));
        }
    }
    clients
}

// ---- Consistent behavior ----

#[tokio::test]
async fn every_method_behaves_the_same_however_it_is_called() {
    let (cluster, ledger) = cluster(nodes(2)).await;
    let home = cluster.host_of("deliveries").await;
    for (name, client_kind) in clients(&cluster) {
        for method in METHODS {
            let text = format!("{name}, {method:?}");
            let response = client_kind.call(method, work(&text, Deed::Unspecified).into_request()).await.unwrap();
            assert_eq!(response.metadata().get("said").unwrap(), "yes", "{text}");
            let at_its_ingress = name == format!("{home}, socket") || name == format!("{home}, handle over a socket");
            assert_eq!(response.metadata().contains_key("from-a-socket"), at_its_ingress, "{text}");
            let keys = response.metadata().keys().map(|key| format!("{key:?}"));
            assert!(!keys.collect::<String>().contains(keys::PREFIX), "{text}: {response:?}");
            let done = response.into_inner();
            assert_eq!((done.text.as_str(), done.run, done.payload.len()), (text.as_str(), 1, 1000));
            assert_eq!(done.call_id, "", "{text}");

            let id = format!("{text}!").replace([' ', ','], "-");
            let done =
                client_kind.call(method, with_id(work(&text, Deed::Unspecified), &id)).await.unwrap().into_inner();
            assert_eq!((done.call_id, done.run), (id, 2), "{text}");

            let status = client_kind.call(method, work(&text, Deed::Fail).into_request()).await.unwrap_err();
            let expected = failure();
            assert_eq!((status.code(), status.message()), (expected.code(), expected.message()), "{text}");
            assert_eq!((status.details(), header(&status, "why")), (expected.details(), Some("because")), "{text}");
            assert_eq!(header(&status, keys::OUTCOME), None, "{text}");

            let status = client_kind.call(method, work(&text, Deed::Panic).into_request()).await.unwrap_err();
            assert_eq!((status.code(), header(&status, keys::REASON)), (Code::Internal, Some("panicked")), "{text}");
            assert_eq!(header(&status, keys::OUTCOME), Some("unknown"), "{text}");
            assert_eq!(ledger.runs(&text).len(), 4, "{text}: no call should be retried");

            let mut late = work(&text, Deed::Hold).into_request();
            late.set_timeout(Duration::from_millis(50));
            let status = client_kind.call(method, late).await.unwrap_err();
            // tonic's channel enforces the deadline too, and reports `Cancelled` if it fires first.
            let expected = [Code::DeadlineExceeded, Code::Cancelled];
            assert!(expected.contains(&status.code()), "{text}: {status:?}");
            // The deadline can pass before the last call reaches the module.
            assert!(ledger.runs(&text).len() <= 5, "{text}: the late call should not be retried");
        }
    }
    ledger.let_go();
}

#[tokio::test]
async fn invalid_call_id_is_refused_however_it_is_sent() {
    let (cluster, ledger) = cluster(nodes(2)).await;
    cluster.host_of("deliveries").await;
    for (name, client_kind) in clients(&cluster) {
        for method in METHODS {
            let mut twice = with_id(work("never", Deed::Unspecified), "one");
            twice.metadata_mut().append(keys::CALL_ID, "two".parse().unwrap());
            for request in [with_id(work("never", Deed::Unspecified), "two words"), twice] {
                let status = client_kind.call(method, request).await.unwrap_err();
                assert_eq!(status.code(), Code::InvalidArgument, "{name}, {method:?}");
                assert_eq!(header(&status, keys::REASON), Some("invalid-call-id"), "{name}, {method:?}");
                assert_eq!(header(&status, keys::OUTCOME), Some("not-executed"), "{name}, {method:?}");
            }
        }
    }
    assert!(ledger.runs("never").is_empty());
}

#[tokio::test]
async fn resume_fields_may_be_optional_and_rust_keywords() {
    let (cluster, _) = cluster(nodes(1)).await;
    let handle: DeliveriesHandle = cluster.handle("n1");
    let mut lines = handle.tail(TailRequest { self_: Some("a".to_owned()) }).await.unwrap().into_inner();
    assert_eq!(lines.message().await.unwrap().unwrap().r#type.as_deref(), Some("a"));
    assert!(lines.message().await.unwrap().is_none());
}

#[tokio::test]
async fn a_request_that_is_too_large_is_not_run() {
    let (cluster, ledger) = cluster(nodes(2)).await;
    cluster.host_of("deliveries").await;
    for (name, client_kind) in clients(&cluster).into_iter().filter(|(name, _)| name.ends_with("socket")) {
        let request = Work { payload: vec![0; 5 << 20], ..work("large", Deed::Unspecified) };
        let status = client_kind.call(Method::Once, request.into_request()).await.unwrap_err();
        assert_eq!(status.code(), Code::ResourceExhausted, "{name}");
        assert_eq!(header(&status, keys::OUTCOME), Some("not-executed"), "{name}");
    }
    assert!(ledger.runs("large").is_empty());
}

// ---- Lost responses ----

/// Starts two nodes, with the module on `n1` and traffic from `n1` to `n2` routed through a proxy.
async fn apart() -> (TestCluster, Arc<Ledger>, Proxy) {
    let (setup, proxy) = outpost_tests::cluster::behind_proxy(nodes(2), "n1").await;
    let (cluster, ledger) = cluster(setup).await;
    assert_eq!(cluster.host_of("deliveries").await, "n1");
    // Creating a handle registers the methods' delivery modes on n2, so the test does not have to wait for reflection.
    let _ = cluster.handle::<DeliveriesHandle>("n2");
    (cluster, ledger, proxy)
}

/// Returns the clients on `n2`, whose calls that node can retry.
fn clients_on_n2(cluster: &TestCluster) -> Vec<(String, TestClient)> {
    clients(cluster).into_iter().filter(|(name, _)| name.starts_with("n2")).collect()
}

#[tokio::test]
async fn only_idempotent_call_is_retried_after_lost_response() {
    let (cluster, ledger, proxy) = apart().await;
    for (name, client_kind) in clients_on_n2(&cluster) {
        for method in METHODS {
            let text = format!("{name}, {method:?}");
            client_kind.call(method, work("before", Deed::Unspecified).into_request()).await.unwrap();
            let call = client_kind.call(method, work(&text, Deed::Unspecified).into_request());
            proxy.drop_responses();
            let cut = async {
                ledger.started(&text, 1).await;
                proxy.cut();
            };
            let (response, ()) = within("the response", async { tokio::join!(call, cut) }).await;
            match method {
                Method::Once => {
                    let status = response.unwrap_err();
                    let word = |key| header(&status, key);
                    assert_eq!(status.code(), Code::Unavailable, "{text}: {status:?}");
                    assert_eq!(
                        (word(keys::OUTCOME), word(keys::REASON)),
                        (Some("unknown"), Some("connection-lost")),
                        "{text}"
                    );
                    assert!(word(keys::EPOCH).is_some_and(|epoch| epoch.parse::<u64>().is_ok()), "{text}: {status:?}");
                    assert_eq!(ledger.runs(&text).len(), 1, "{text}");
                }
                _ => assert_eq!((response.unwrap().into_inner().run, ledger.runs(&text).len()), (2, 2), "{text}"),
            }
        }
    }
}

/// A request that does not fit in the replay buffer cannot be retried.
#[tokio::test]
async fn request_too_large_to_buffer_is_not_retried() {
    let (cluster, ledger, proxy) = apart().await;
    let handle: DeliveriesHandle = cluster.handle("n2");
    let call = handle.idempotent(Work { payload: vec![0; 300 << 10], ..work("large", Deed::Hold) });
    let cut = async {
        ledger.started("large", 1).await;
        proxy.cut();
    };
    let (response, ()) = within("the call to fail", async { tokio::join!(call, cut) }).await;
    let status = response.unwrap_err();
    assert_eq!(
        (header(&status, keys::OUTCOME), header(&status, keys::REASON)),
        (Some("unknown"), Some("connection-lost"))
    );
    assert_eq!(ledger.runs("large").len(), 1);
}

// ---- Moves ----

/// Moves the module while a call to `method` is blocked on every client, and returns the results of those calls.
async fn cancel_by_move(method: Method) -> (Vec<(String, Result<Done, Status>)>, Arc<Ledger>) {
    let (cluster, ledger) = cluster(nodes(2).set("cluster.seal_timeout", "300ms")).await;
    let home = cluster.host_of("deliveries").await;
    let target = cluster.node_without("deliveries").await;
    let mut calls = tokio::task::JoinSet::new();
    for (name, client_kind) in clients(&cluster) {
        let request = work(&name, Deed::Hold).into_request();
        // A direct call moves the request into the method, so it cannot be retried.
        let direct = name == format!("{home}, handle");
        let name = if direct { "direct".to_owned() } else { name };
        calls.spawn(async move { (name, client_kind.call(method, request).await.map(Response::into_inner)) });
    }
    for (name, _) in clients(&cluster) {
        ledger.started(&name, 1).await;
    }
    cluster.move_module("deliveries", &target).await;
    if method == Method::Idempotent {
        for (name, _) in clients(&cluster).iter().filter(|(name, _)| *name != format!("{home}, handle")) {
            ledger.started(name, 2).await;
        }
        ledger.let_go();
    }
    let mut ended = Vec::new();
    while let Some(call) = within("a call to complete", calls.join_next()).await {
        ended.push(call.unwrap());
    }
    assert_eq!(ended.len(), 10);
    (ended, ledger)
}

fn assert_cancelled(name: &str, ended: &Result<Done, Status>) {
    let status = ended.as_ref().unwrap_err();
    let word = |key| header(status, key);
    assert_eq!((word(keys::OUTCOME), word(keys::REASON)), (Some("unknown"), Some("moved")), "{name}: {status:?}");
    assert!(word(keys::EPOCH).is_some_and(|epoch| epoch.parse::<u64>().is_ok()), "{name}: {status:?}");
}

#[tokio::test]
async fn call_cancelled_by_move_reports_reason() {
    let (ended, ledger) = cancel_by_move(Method::Once).await;
    for (name, ended) in &ended {
        assert_cancelled(name, ended);
        assert!(ledger.runs(name).len() <= 1, "{name}");
    }
}

#[tokio::test]
async fn idempotent_call_cancelled_by_move_is_retried() {
    let (ended, _) = cancel_by_move(Method::Idempotent).await;
    for (name, ended) in &ended {
        match name.as_str() {
            "direct" => assert_cancelled(name, ended),
            _ => assert_eq!(ended.as_ref().unwrap().run, 2, "{name}"),
        }
    }
}

#[tokio::test]
async fn retry_does_not_wait_for_permit_of_earlier_attempt() {
    let (cluster, ledger) = cluster(nodes(2).set("cluster.seal_timeout", "100ms")).await;
    cluster.try_apply("[module.deliveries]\nconcurrency = 1\nqueue_timeout = \"1h\"").await.unwrap();
    let target = cluster.node_without("deliveries").await;
    let mut client = DeliveriesClient::new(cluster.client(&target));
    let moved = async {
        ledger.started("cut", 1).await;
        cluster.move_module("deliveries", &target).await;
        ledger.started("cut", 2).await;
        ledger.let_go();
    };
    let call = within("the call to complete", client.idempotent(work("cut", Deed::Hold)));
    let (ended, ()) = tokio::join!(call, moved);
    assert_eq!(ended.unwrap().into_inner().run, 2);
}

#[tokio::test]
async fn stream_resumes_over_moves_without_gap_or_duplicate() {
    let (cluster, ledger) = cluster(nodes(2).set("cluster.stream_grace_period", "100ms")).await;
    let mut readers = tokio::task::JoinSet::new();
    for node in cluster.node_names() {
        for handle in [cluster.handle::<DeliveriesHandle>(&node), DeliveriesHandle::over(cluster.client(&node))] {
            readers.spawn(async move {
                let mut events = handle.watch(WatchRequest { after: 0, last: 300 }).await.unwrap().into_inner();
                let mut seen = Vec::new();
                while let Some(event) = events.message().await.unwrap() {
                    seen.push(event.sequence);
                }
                seen
            });
        }
    }
    ledger.started("watch", 4).await;
    for _ in 0..2 {
        let target = cluster.node_without("deliveries").await;
        cluster.move_module("deliveries", &target).await;
    }
    while let Some(seen) = within("a stream to finish", readers.join_next()).await {
        assert_eq!(seen.unwrap(), (1..=300).collect::<Vec<_>>());
    }
    assert!(ledger.runs("watch").len() > 4, "at least one stream should have been resumed");
}

// ---- Node failures ----

/// Starts a cluster that can survive losing the module's host. Returns that host's name and a handle on another node.
async fn with_victim() -> (TestCluster, Arc<Ledger>, String, DeliveriesHandle) {
    let setup = nodes(3).initial_nodes(3).set("cluster.lease_duration", "2s").set("cluster.max_call_wait", "20s");
    let (cluster, ledger) = cluster(setup).await;
    let leader = cluster.view_at("n1").await.leader;
    let mut others = cluster.node_names();
    others.retain(|name| *name != leader);
    let victim = others.remove(0);
    if cluster.host_of("deliveries").await != victim {
        cluster.move_module("deliveries", &victim).await;
        cluster.host_of("deliveries").await;
    }
    let handle = cluster.handle(&others[0]);
    (cluster, ledger, victim, handle)
}

#[tokio::test]
async fn idempotent_call_survives_the_crash_of_its_node() {
    let (mut cluster, ledger, victim, handle) = with_victim().await;
    let idempotent = handle.idempotent(work("idempotent", Deed::Hold));
    let once = handle.once(work("once", Deed::Hold));
    let crash = async {
        ledger.started("idempotent", 1).await;
        ledger.started("once", 1).await;
        cluster.kill(&victim);
        ledger.started("idempotent", 2).await;
        ledger.let_go();
    };
    let (idempotent, once, ()) = within("the calls", async { tokio::join!(idempotent, once, crash) }).await;
    let done = idempotent.unwrap().into_inner();
    assert_ne!(done.node, victim);
    assert_eq!((ledger.runs("idempotent").len(), ledger.runs("once").len()), (2, 1));
    assert_eq!(header(&once.unwrap_err(), keys::OUTCOME), Some("unknown"));
}

#[tokio::test]
async fn failed_retry_never_claims_the_call_was_not_executed() {
    let setup = nodes(2).set("cluster.lease_duration", "60s").set("cluster.max_call_wait", "1s");
    let (mut cluster, ledger) = cluster(setup).await;
    cluster.move_module("deliveries", "n2").await;
    cluster.host_of("deliveries").await;
    let handle: DeliveriesHandle = cluster.handle("n1");
    let call = handle.idempotent(work("lost", Deed::Hold));
    let crash = async {
        ledger.started("lost", 1).await;
        cluster.kill("n2");
    };
    // The lease delays failover for a minute, so the retry is never executed.
    let (response, ()) = within("the call to fail", async { tokio::join!(call, crash) }).await;
    let status = response.unwrap_err();
    assert_eq!(
        (header(&status, keys::OUTCOME), header(&status, keys::REASON)),
        (Some("unknown"), Some("connection-lost"))
    );
    // This message can reach any client, so it must not include the node name or the transport error.
    assert_eq!(status.message(), "lost connection to the node serving module `deliveries` before the call completed");
}

#[tokio::test]
async fn stream_resumes_after_crash_without_gap_or_duplicate() {
    let (mut cluster, ledger, victim, handle) = with_victim().await;
    let events = handle.watch(WatchRequest { after: 3, last: 60 }).await.unwrap().into_inner();
    let mut events = std::pin::pin!(events);
    let mut seen = Vec::new();
    let mut hosts = Vec::new();
    while let Some(event) = within("an event", events.next()).await {
        let event = event.unwrap();
        seen.push(event.sequence);
        hosts.push(event.node);
        if event.sequence == 20 {
            cluster.kill(&victim);
        }
    }
    assert_eq!(seen, (4..=60).collect::<Vec<_>>());
    assert_eq!((&hosts[0], ledger.runs("watch").len()), (&victim, 2));
    assert_ne!(hosts.last(), Some(&victim));
}

#[tokio::test]
async fn stream_is_not_resumed_past_its_deadline() {
    let (mut cluster, _, victim, handle) = with_victim().await;
    let mut request = WatchRequest { after: 0, last: u64::MAX }.into_request();
    request.set_timeout(Duration::from_millis(700));
    let mut events = handle.watch(request).await.unwrap().into_inner();
    assert_eq!(events.message().await.unwrap().unwrap().sequence, 1);
    cluster.kill(&victim);
    let status = loop {
        match within("the stream to fail", events.message()).await {
            Ok(event) => drop(event.unwrap()),
            Err(status) => break status,
        }
    };
    // The stream fails either at the deadline, or earlier if there is not enough time left to retry.
    assert!([Code::DeadlineExceeded, Code::Unavailable].contains(&status.code()), "{status:?}");
    assert_eq!(header(&status, keys::OUTCOME), Some("unknown"), "{status:?}");
    assert!(events.message().await.unwrap().is_none());
}

/// `UNAVAILABLE` returned by a module is an ordinary response.
#[tokio::test]
async fn status_returned_by_a_module_is_never_retried() {
    use outpost_tests::v1::{
        Answer, Ask, RelayHandle,
        relay_server::{Relay, RelayServer},
    };

    /// A service that returns a status with internal metadata, as if propagating the error from an inner call.
    struct PropagatesStatus(DeliveriesHandle);

    #[tonic::async_trait]
    impl Relay for PropagatesStatus {
        async fn unary(&self, _: Request<Ask>) -> Result<Response<Answer>, Status> {
            let mut status = Status::unavailable("not today");
            status.metadata_mut().insert(keys::OUTCOME, "unknown".parse().unwrap());
            status.metadata_mut().insert(keys::REASON, "moved".parse().unwrap());
            status.metadata_mut().insert(keys::CALL_ID, "1".parse().unwrap());
            let _ = &self.0;
            Err(status)
        }
    }

    let ledger = Arc::new(Ledger::default());
    let relay =
        |deliveries: DeliveriesHandle| async move { Ok::<_, BoxError>(RelayServer::new(PropagatesStatus(deliveries))) };
    let program = move |node: &str| {
        App::new("relays", "1")
            .add(deliveries::module(node, &ledger).stateless())
            .add(Module::new("relay", relay).public().stateless())
    };
    let cluster = nodes(2).start_each(program).await;
    cluster.host_of("relay").await;
    for node in cluster.node_names() {
        let status = cluster.handle::<RelayHandle>(&node).unary(Ask::default()).await.unwrap_err();
        assert_eq!((status.code(), status.message()), (Code::Unavailable, "not today"));
        assert_eq!([keys::OUTCOME, keys::REASON, keys::CALL_ID].map(|key| header(&status, key)), [None; 3]);
    }
}

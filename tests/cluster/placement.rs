//! Tests for placement, moves and failover, as observed by clients and operators.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use outpost::{App, BoxError, Context, Module, NodeFailure, StateClass};
use outpost_proto::{
    admin::{
        v1 as admin,
        v1::{DrainRequest, ExplainRequest, HistoryRequest, MoveRequest, RemoveNodeRequest, ScaleRequest},
    },
    keys::metadata as keys,
};
use outpost_testkit::{until, within};
use outpost_tests::{
    ScriptedService, app,
    cluster::{TestCluster, behind_proxy, connection, exclusive_host, module, nodes, serving_hosts},
    failure,
    load::{Load, Report},
    postgres::Postgres,
    relay,
    v1::{
        Answer, Ask, Deed, KindsHandle, RelayHandle,
        everywhere_client::EverywhereClient,
        everywhere_server::EverywhereServer,
        kinds_client::KindsClient,
        kinds_server::KindsServer,
        relay_client::RelayClient,
        relay_server::{Relay, RelayServer},
    },
    witness::{self, Book, SERVED_BY},
};
use tokio::{sync::mpsc, task::JoinSet, time::Instant};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, IntoRequest as _, Request, Response, Status};

/// Starts a cluster that records every call.
pub(crate) async fn witnessed(setup: outpost_tests::cluster::Setup) -> (TestCluster, Arc<Book>) {
    let book = Arc::new(Book::default());
    let written = Arc::clone(&book);
    (setup.start_each(move |node| witness::app(node, &written)).await, book)
}

pub(crate) fn ask(text: &str) -> Ask {
    Ask { text: text.to_owned(), ..Ask::default() }
}

fn asked_to(deed: Deed) -> Ask {
    Ask { deed: deed.into(), ..Ask::default() }
}

/// Calls `kinds` through the ingress of `client_of` and returns the name of the node that served the call.
async fn served_by(cluster: &TestCluster, client_of: &str) -> Result<String, Status> {
    let response = KindsClient::new(cluster.client(client_of)).unary(ask("")).await?;
    Ok(response.metadata().get(SERVED_BY).unwrap().to_str().unwrap().to_owned())
}

fn outcome(status: &Status) -> Option<&str> {
    status.metadata().get(keys::OUTCOME).map(|value| value.to_str().unwrap())
}

pub(crate) fn assert_once(report: &Report, book: &Book) {
    report.assert_all_responded();
    assert_eq!(book.executed_twice(), Vec::<String>::new());
    let lost: Vec<_> = report.responded.iter().filter(|call| book.executed(call) != 1).collect();
    assert!(lost.is_empty(), "calls succeeded without being executed exactly once: {lost:?}");
}

// ---- Calls ----

#[tokio::test]
async fn module_is_reachable_from_every_node() {
    let (cluster, book) = witnessed(nodes(3)).await;
    cluster.move_module("kinds", "n2").await;
    cluster.move_module("relay", "n3").await;
    cluster.host_of("kinds").await;
    for node in cluster.node_names() {
        assert_eq!(served_by(&cluster, &node).await.unwrap(), "n2");
        RelayClient::new(cluster.client(&node)).unary(ask(&node)).await.unwrap();
        cluster.handle::<KindsHandle>(&node).unary(ask("")).await.unwrap();
        cluster.handle::<RelayHandle>(&node).unary(ask("")).await.unwrap();
        assert_eq!(book.executed(&node), 1);
    }
    assert_eq!((book.admitted_by("n1"), book.admitted_by("n3")), (0, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn no_call_fails_or_runs_twice_during_a_hundred_moves() {
    let (cluster, book) = witnessed(nodes(3)).await;
    let names = cluster.node_names();
    let load = Load::start(&cluster, &names);
    let mut owners = vec![cluster.host_of("kinds").await];
    for round in 1..=100 {
        let target = &names[round % names.len()];
        let before = book.admitted_by(target);
        cluster.move_module("kinds", target).await;
        owners.push(target.clone());
        if round % 10 == 0 {
            cluster.move_module("relay", &names[round / 10 % names.len()]).await;
        }
        // Wait for each owner to admit a call, so that all of them appear in the record.
        outpost_testkit::until("a call at the new owner", async || match book.admitted_by(target) {
            after if after > before => Ok(()),
            after => Err(format!("{target} has admitted {after} calls")),
        })
        .await;
    }
    assert_once(&load.stop().await, &book);
    book.one_owner_at_a_time(&owners).unwrap();
}

#[tokio::test]
async fn open_stream_finishes_at_old_node_after_a_move() {
    let (cluster, _) = witnessed(nodes(2)).await;
    let home = cluster.host_of("kinds").await;
    let (asks, open) = mpsc::channel(1);
    let asked = ReceiverStream::new(open);
    let mut client = KindsClient::new(cluster.client("n2"));
    let mut responses = client.bidi(asked).await.unwrap().into_inner();
    asks.send(ask("before")).await.unwrap();
    assert_eq!(responses.message().await.unwrap().unwrap().text, "before");
    cluster.move_module("kinds", &cluster.node_without("kinds").await).await;
    asks.send(ask("after")).await.unwrap();
    assert_eq!(responses.message().await.unwrap().unwrap().text, "after", "{home} should keep serving the stream");
    drop(asks);
    assert!(responses.message().await.unwrap().is_none());
}

/// Sends calls directly to a node that does not host the module.
#[tokio::test]
async fn call_by_stale_route_is_forwarded_within_hop_limit() {
    let (cluster, _) = witnessed(nodes(3)).await;
    cluster.move_module("kinds", "n2").await;
    cluster.host_of("kinds").await;
    let mut node = KindsClient::new(connection(cluster.node("n3").cluster_address()));
    let mut by_route = async |hops: &str, epoch: &str| {
        let mut request = ask("").into_request();
        request.metadata_mut().insert(keys::HOPS, hops.parse().unwrap());
        request.metadata_mut().insert(keys::EPOCH, epoch.parse().unwrap());
        node.unary(request).await
    };
    let response = by_route("1", "1").await.unwrap();
    assert_eq!(response.metadata().get(SERVED_BY).unwrap(), "n2");
    assert!(
        response.metadata().get(keys::MOVED).unwrap().to_str().unwrap().ends_with(" n2"),
        "the response should include the new route"
    );
    for (hops, epoch) in [("3", "1"), ("1", "1000000")] {
        let status = by_route(hops, epoch).await.unwrap_err();
        assert_eq!((status.code(), outcome(&status)), (Code::Unavailable, Some("not-executed")), "{status:?}");
    }
}

#[tokio::test]
async fn call_to_lost_module_waits_then_fails_as_not_executed() {
    let setup = nodes(2).set("cluster.max_call_wait", "1s").set("cluster.max_waiting_calls", "4");
    let (mut cluster, book) = witnessed(setup).await;
    cluster.move_module("kinds", "n2").await;
    cluster.host_of("kinds").await;
    cluster.kill("n2");
    let mut calls = JoinSet::new();
    for _ in 0..20 {
        let mut client = KindsClient::new(cluster.client("n1"));
        calls.spawn(async move { (Instant::now(), client.unary(ask("lost")).await.unwrap_err()) });
    }
    let mut unavailable = 0;
    let mut refused = 0;
    while let Some(ended) = within("the calls to end", calls.join_next()).await {
        let (began, status) = ended.unwrap();
        assert_eq!(outcome(&status), Some("not-executed"), "{status:?}");
        match status.code() {
            Code::Unavailable => {
                unavailable += 1;
                assert!(began.elapsed() >= Duration::from_secs(1), "the call should wait for `max_call_wait`");
            }
            Code::ResourceExhausted => refused += 1,
            _ => panic!("{status:?}"),
        }
    }
    assert_eq!((unavailable, refused), (4, 16));
    assert_eq!(book.executed("lost"), 0);
}

/// The requests exceed the connection's flow control window, so the node has to buffer them while they wait.
#[tokio::test]
async fn waiting_calls_are_limited_in_bytes_and_block_no_others() {
    const EACH: usize = 60 << 10;
    let setup = nodes(2).set("cluster.max_call_wait", "2s").set("cluster.max_waiting_bytes", "1500KiB");
    let mut cluster = setup.start(outpost_tests::fleet).await;
    cluster.move_module("kinds", "n2").await;
    cluster.kill("n2");
    let channel = cluster.client("n1");
    let mut calls = JoinSet::new();
    for _ in 0..30 {
        let mut client = KindsClient::new(channel.clone());
        calls.spawn(async move { client.unary(Ask { payload: vec![1; EACH], ..ask("lost") }).await.unwrap_err() });
    }
    for _ in 24..30 {
        let status = within("a call to be rejected", calls.join_next()).await.unwrap().unwrap();
        assert_eq!((status.code(), outcome(&status)), (Code::ResourceExhausted, Some("not-executed")), "{status:?}");
        assert!(status.message().contains("cluster.max_waiting_bytes"), "{status:?}");
    }
    EverywhereClient::new(channel).unary(Ask { payload: vec![1; EACH], ..ask("") }).await.unwrap();
    assert!(calls.try_join_next().is_none(), "the remaining calls should still be waiting");
    while let Some(status) = within("the calls to end", calls.join_next()).await {
        assert_eq!(status.unwrap().code(), Code::Unavailable);
    }
}

#[tokio::test]
async fn waiting_call_completes_when_module_returns() {
    let (mut cluster, book) = witnessed(nodes(2).set("cluster.max_call_wait", "20s")).await;
    cluster.move_module("kinds", "n2").await;
    // Without the pin, the module could fail over to n1 while n2 is still starting.
    cluster.apply("[module.kinds]\npin = { node = \"n2\", reason = \"a test\" }").await;
    cluster.host_of("kinds").await;
    cluster.kill("n2");
    let handle: KindsHandle = cluster.handle("n1");
    let (response, ()) = tokio::join!(handle.unary(ask("patient")), cluster.restart("n2"));
    assert_eq!(response.unwrap().metadata().get(SERVED_BY).unwrap(), "n2");
    assert_eq!(book.executed("patient"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_skips_node_whose_factory_fails() {
    let armed = Arc::new(AtomicBool::new(false));
    let failed = Arc::new(OnceLock::new());
    let arm = Arc::clone(&armed);
    let failing = Arc::clone(&failed);
    let app = move |node: &str| {
        let armed = Arc::clone(&armed);
        let failing = Arc::clone(&failing);
        let node = node.to_owned();
        // The factory fails permanently on the first node that attempts the failover.
        let factory = move || {
            let fails = armed.load(Ordering::SeqCst) && *failing.get_or_init(|| node.clone()) == node;
            std::future::ready(match fails {
                true => Err(BoxError::from("no database")),
                false => Ok(EverywhereServer::new(ScriptedService::default())),
            })
        };
        App::new("frail", "1.0.0").add(Module::new("frail", factory).public().stateless())
    };
    let mut cluster = nodes(3).initial_nodes(3).set("cluster.lease_duration", "2s").start_each(app).await;
    let home = cluster.host_of("frail").await;
    arm.store(true, Ordering::SeqCst);
    cluster.kill(&home);
    let taken_over = |view: &admin::Cluster| match exclusive_host(view, "frail")? {
        (host, _) if host != home => Ok(host),
        other => Err(format!("{other:?}")),
    };
    let host = cluster.wait_until("the module to fail over", taken_over).await;
    let failed = failed.get().expect("the factory should have failed on one node");
    assert!(host != *failed, "{host}");
    let explained = cluster.any_admin().explain(ExplainRequest { module: "frail".into() }).await.unwrap().into_inner();
    let why = format!("{failed}: module recently failed to start on the node (no database)");
    assert!(explained.events.iter().any(|event| event.text.contains(&why)), "{why}: {:#?}", explained.events);
    let tree = cluster.admin(failed).tree(admin::TreeRequest {}).await.unwrap().into_inner();
    let there = tree.nodes.iter().find(|node| node.name == *failed).unwrap();
    assert!(there.modules[0].failed_starts > 0 && there.modules[0].state != "serving", "{there:#?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn hundreds_of_modules_on_one_node_overflow_neither_gossip_nor_the_log() {
    let program = || {
        let filler =
            |number| Module::new(&format!("m{number:060}"), async || Ok::<_, BoxError>(outpost::testing::NoServices));
        (0..400).map(filler).fold(app(ScriptedService::default()), App::add)
    };
    // The fillers declare no state, so they stay on the first node.
    let cluster = nodes(2).initial_nodes(1).start(program).await;
    // Replica status is only reported through gossip, so this checks that gossip still works.
    cluster.apply("module.relay = { kind = \"replicated\", replicas = 2 }").await;
    cluster.hosts_of("relay", 2).await;
    let lists_all = |view: &admin::Cluster| {
        let listed = view.nodes[0].modules.iter().filter(|module| module.starts_with("m0")).count();
        (listed == 400).then_some(()).ok_or(format!("{listed} modules"))
    };
    cluster.wait_until_at("n2", "n2 to list all modules of n1", lists_all).await;
    // Each module needs two entries. If proposals flooded the log, they would time out and be retried, adding more.
    let index = cluster.view_at("n1").await.index;
    assert!(index < 900, "{index} entries");
}

/// A service that reports whether the call arrived as an HTTP request.
struct TransportReporter;

#[tonic::async_trait]
impl Relay for TransportReporter {
    async fn unary(&self, request: Request<Ask>) -> Result<Response<Answer>, Status> {
        if request.get_ref().deed() == Deed::Fail {
            return Err(failure());
        }
        let text = if request.metadata().contains_key("content-type") { "http" } else { "short" };
        let mine = request.metadata().get("mine").cloned();
        let mut response =
            Response::new(Answer { text: text.into(), payload: request.into_inner().payload, ..Answer::default() });
        mine.map(|mine| response.metadata_mut().insert("mine", mine));
        Ok(response)
    }
}

#[tokio::test]
async fn small_remote_call_by_handle_bypasses_http() {
    let reporter = || async { Ok::<_, BoxError>(RelayServer::new(TransportReporter)) };
    let cluster = nodes(2)
        .start(move || App::new("teller", "1.0.0").add(Module::new("relay", reporter).public().stateless()))
        .await;
    cluster.move_module("relay", "n2").await;
    let handle = cluster.handle::<RelayHandle>("n1");
    // Calls use HTTP until the multiplexed connection is established.
    within("the multiplexed connection", async {
        while handle.unary(ask("")).await.unwrap().get_ref().text != "short" {}
    })
    .await;
    let mut request = Request::new(Ask { payload: vec![1; 30_000], ..ask("") });
    request.metadata_mut().insert("mine", "kept".parse().unwrap());
    request.set_timeout(Duration::from_secs(60));
    let response = handle.unary(request).await.unwrap();
    assert_eq!((&*response.get_ref().text, response.get_ref().payload.len()), ("short", 30_000));
    assert_eq!(response.metadata().get("mine").unwrap(), "kept");
    let large = handle.unary(Ask { payload: vec![1; 40_000], ..ask("") }).await.unwrap();
    assert_eq!((&*large.get_ref().text, large.get_ref().payload.len()), ("http", 40_000));
    let failed = handle.unary(asked_to(Deed::Fail)).await.unwrap_err();
    assert_eq!((failed.code(), failed.details()), (Code::Aborted, &[1, 2, 3][..]));
    assert_eq!(failed.metadata().get("why").unwrap(), "because");
    // A client call arrives over HTTP and is forwarded to the host as is.
    let passed_on = RelayClient::new(cluster.client("n1")).unary(ask("")).await.unwrap();
    assert_eq!(passed_on.get_ref().text, "http");
}

// ---- Internal metadata ----

/// Returns a program whose `kinds` module rejects any call that carries internal metadata.
fn strict(_: &str) -> App {
    let none = |request: Request<()>| {
        let keys = request.metadata().keys().map(|key| format!("{key:?}"));
        let ours: Vec<String> = keys.filter(|key| key.contains(keys::PREFIX)).collect();
        if ours.is_empty() {
            Ok(request)
        } else {
            Err(Status::internal(format!("internal metadata reached the module: {ours:?}")))
        }
    };
    let kinds =
        move || async move { Ok::<_, BoxError>(KindsServer::with_interceptor(ScriptedService::default(), none)) };
    App::new("kinds", "1.0.0")
        .add(Module::new("kinds", kinds).public().stateless())
        .add(Module::new("relay", relay).public().stateless())
}

#[tokio::test]
async fn client_cannot_forge_internal_metadata() {
    let cluster = nodes(2).start_each(strict).await;
    cluster.host_of("kinds").await;
    for node in cluster.node_names() {
        let mut request = ask("").into_request();
        for (key, value) in [
            (keys::HOPS, "3"),
            (keys::EPOCH, "1000000"),
            (keys::DEPTH, "255"),
            (keys::OUTCOME, "not-executed"),
            ("outpost-other", "1"),
        ] {
            request.metadata_mut().insert(key, value.parse().unwrap());
        }
        let response = KindsClient::new(cluster.client(&node)).unary(request).await.unwrap();
        let reported: Vec<_> = response.metadata().keys().map(|key| format!("{key:?}")).collect();
        assert!(
            !reported.iter().any(|key| key.contains(keys::PREFIX)),
            "internal metadata reached the client: {reported:?}"
        );
    }
}

/// When a module propagates the error from an inner call, the outcome metadata must be removed, because it does not
/// describe the outer call.
#[tokio::test]
async fn outcome_of_inner_call_is_not_reported_for_outer_call() {
    let cluster = nodes(2).start(|| outpost_tests::app(ScriptedService::default())).await;
    cluster.host_of("relay").await;
    for node in cluster.node_names() {
        let kinds = KindsClient::new(cluster.client(&node)).unary(asked_to(Deed::Panic)).await.unwrap_err();
        assert_eq!(outcome(&kinds), Some("unknown"), "{kinds:?}");
        let client = RelayClient::new(cluster.client(&node)).unary(asked_to(Deed::Panic)).await.unwrap_err();
        let handle = cluster.handle::<RelayHandle>(&node).unary(asked_to(Deed::Panic)).await.unwrap_err();
        assert_eq!((outcome(&client), outcome(&handle)), (None, None), "at {node}");
    }
}

#[tokio::test]
async fn stateful_module_moves_only_with_discard_state() {
    let book = Arc::new(Book::default());
    let cluster = nodes(2)
        .start_each(move |node| {
            let kinds = witness::kinds_without_class(node, &book, &ScriptedService::default()).state(StateClass::Fixed);
            App::new("kinds", "1.0.0").add(kinds).add(Module::new("relay", relay).public().stateless())
        })
        .await;
    assert_eq!(cluster.host_of("kinds").await, "n1");
    let status = cluster.start_move("kinds", "n2").await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition);
    assert!(status.message().contains("--discard-state"), "{status:?}");
    let status = cluster.try_apply("[module.kinds]\nkind = \"replicated\"").await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
    let scale = ScaleRequest { module: "kinds".into(), replicas: 2, ..ScaleRequest::default() };
    assert_eq!(cluster.any_admin().scale(scale).await.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(cluster.host_of("kinds").await, "n1", "the module should not have moved");

    let request =
        MoveRequest { module: "kinds".into(), node: "n2".into(), discard_state: true, ..MoveRequest::default() };
    cluster.any_admin().r#move(request).await.unwrap();
    let there = |view: &admin::Cluster| match exclusive_host(view, "kinds")? {
        (host, _) if host == "n2" => Ok(()),
        other => Err(format!("{other:?}")),
    };
    cluster.wait_until("kinds to be on n2", there).await;
}

/// A module that declares no state class may still hold state in memory, so it is treated as stateful.
#[tokio::test]
async fn undeclared_state_is_lost_only_at_node_stop_and_reported() {
    let kinds = || async { Ok::<_, BoxError>(KindsServer::new(ScriptedService::default())) };
    let mut cluster =
        nodes(2).start(move || App::new("plain", "1.0.0").add(Module::new("kinds", kinds).public())).await;
    assert_eq!(cluster.host_of("kinds").await, "n1");
    let drain = DrainRequest { node: "n1".into(), ..DrainRequest::default() };
    let refusals =
        [cluster.start_move("kinds", "n2").await.unwrap_err(), cluster.any_admin().drain(drain).await.unwrap_err()];
    for status in refusals {
        assert_eq!(status.code(), Code::FailedPrecondition, "{status:?}");
        assert!(
            status.message().contains("--discard-state") && status.message().contains("`.stateless()`"),
            "{status:?}"
        );
    }
    assert_eq!(cluster.host_of("kinds").await, "n1", "the module should not have moved");

    let mut client = KindsClient::new(cluster.client("n2"));
    let going = cluster.take_node("n1");
    let mut stopping = JoinSet::new();
    stopping.spawn(going.stop());
    while stopping.try_join_next().is_none() {
        client.unary(ask("")).await.expect("calls should wait for the module to restart elsewhere");
    }
    let reported = |view: &admin::Cluster| match exclusive_host(view, "kinds")? {
        (host, _) if host == "n2" => Ok(view.modules[0].state_loss.clone()),
        other => Err(format!("{other:?}")),
    };
    let lost = cluster.wait_until_at("n2", "kinds to be on n2", reported).await.expect("the loss should be reported");
    assert_eq!(lost.text, "in-memory state on n1 was lost");
}

#[tokio::test]
async fn periodic_task_runs_only_where_its_module_serves() {
    let worked = Arc::new(Mutex::new(Vec::new()));
    let written = Arc::clone(&worked);
    let app = move |node: &str| {
        let node = node.to_owned();
        let worked = Arc::clone(&written);
        let new = move |context: Context| {
            let node = node.clone();
            let worked = Arc::clone(&worked);
            context.every("work", Duration::from_millis(1), move || {
                worked.lock().unwrap().push(node.clone());
                std::future::ready(())
            });
            std::future::ready(Ok::<_, BoxError>(KindsServer::new(ScriptedService::default())))
        };
        App::new("busy", "1.0.0").add(Module::new("kinds", new).public().stateless())
    };
    let cluster = nodes(2).start_each(app).await;
    for home in ["n2", "n1"] {
        cluster.move_module("kinds", home).await;
        assert_eq!(cluster.host_of("kinds").await, home);
        worked.lock().unwrap().clear();
        let much = async || match worked.lock().unwrap().len() {
            20.. => Ok(()),
            times => Err(format!("{times} times")),
        };
        until("the module to work", much).await;
        assert!(
            worked.lock().unwrap().iter().all(|node| node == home),
            "the task should only run on {home}: {worked:?}"
        );
    }
}

// ---- Nodes leaving and joining ----

#[tokio::test]
async fn stopping_node_does_not_wait_for_a_module_that_no_other_node_may_host() {
    let setup = nodes(2).set("node.stop_timeout", "1h").set_on("n2", "node.labels.dedicated", "kinds");
    let (mut cluster, _) = witnessed(setup).await;
    cluster.apply("[module.kinds]\nrequire = { dedicated = 'kinds' }").await;
    let is_on_worker = async || match cluster.host_of("kinds").await.as_str() {
        "n2" => Ok(()),
        other => Err(other.to_owned()),
    };
    until("the module to reach the worker", is_on_worker).await;
    within("the worker to stop", cluster.stop("n2")).await;
}

#[tokio::test]
async fn stopping_node_hands_over_modules_and_no_call_fails() {
    let (mut cluster, book) = witnessed(nodes(3)).await;
    cluster.move_module("kinds", "n2").await;
    cluster.move_module("relay", "n2").await;
    cluster.host_of("kinds").await;
    let stay = ["n1".to_owned(), "n3".to_owned()];
    let load = Load::start(&cluster, &stay);
    load.more(100).await;
    let going = cluster.take_node("n2");
    let began = Instant::now();
    let state = |states: &'static [&'static str]| {
        move |view: &admin::Cluster| {
            let node = view.nodes.iter().find(|node| node.name == "n2").ok_or("node not found")?;
            states.contains(&node.state.as_str()).then(Instant::now).ok_or_else(|| node.state.clone())
        }
    };
    let seen = cluster.wait_until_at("n3", "peers to see the shutdown", state(&["draining", "leaving", "left"]));
    let (stopped, seen) = tokio::join!(going.stop(), seen);
    assert!(seen - began < Duration::from_secs(1), "peers noticed after {:?}", seen - began);
    assert_eq!((stopped.calls_cancelled, stopped.tasks_aborted), (0, 0));
    let ended = Instant::now();
    let left = cluster.wait_until_at("n3", "peers to see that n2 has left", state(&["left"])).await;
    assert!(left - ended < Duration::from_secs(1), "peers noticed after {:?}", left - ended);
    load.more(100).await;
    assert_once(&load.stop().await, &book);
    assert!(stay.contains(&cluster.host_of("kinds").await));
}

#[tokio::test]
async fn a_replicated_module_survives_the_crash_of_a_node() {
    let setup = nodes(3).initial_nodes(3).set("cluster.prefer_local", "false");
    let (mut cluster, book) = witnessed(setup).await;
    cluster.try_apply("[default]\nkind = \"replicated\"\nreplicas = \"every\"").await.unwrap();
    for name in ["kinds", "relay"] {
        for node in cluster.node_names() {
            cluster.wait_until_at(&node, "every node to serve", |view| serving_hosts(view, name, 3)).await;
        }
    }
    let leader = cluster.view_at("n1").await.leader;
    let stay: Vec<String> = cluster.node_names().into_iter().filter(|name| *name != leader).collect();
    let load = Load::start(&cluster, &stay);
    load.more(300).await;
    let shares: Vec<_> = cluster.node_names().iter().map(|node| (node.clone(), book.admitted_by(node))).collect();
    assert!(book.admitted_by(&leader) > 0, "{leader} received no calls: {shares:?}");
    cluster.kill(&leader);
    let safe = Instant::now() + Duration::from_secs(1);
    while Instant::now() < safe {
        load.more(20).await;
    }
    load.more(300).await;
    let report = load.stop().await;
    let late: Vec<_> = report.failed.iter().filter(|failed| failed.at > safe).collect();
    assert!(late.is_empty(), "calls failed more than a second after the crash: {late:#?}");
    let wrong: Vec<_> = report.failed.iter().filter(|failed| failed.status.code() != Code::Unavailable).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
    let lied: Vec<_> = report
        .failed
        .iter()
        .filter(|failed| outcome(&failed.status) == Some("not-executed") && book.executed(&failed.call) > 0)
        .collect();
    assert!(lied.is_empty(), "executed calls were reported as not executed: {lied:#?}");
}

#[tokio::test]
async fn calls_prefer_a_reachable_replica_in_their_zone() {
    let label = |zone: &str, hosts: &str| format!("{{ zone = \"{zone}\", hosts = \"{hosts}\" }}");
    let setup = nodes(4).set_on("n1", "node.labels", &label("a", "no")).set_on("n2", "node.labels", &label("a", "yes"));
    let setup = setup.set_on("n3", "node.labels", &label("b", "yes")).set_on("n4", "node.labels", &label("b", "yes"));
    let (mut cluster, _) = witnessed(setup).await;
    let placement = "[module.kinds]\nkind = \"replicated\"\nreplicas = \"every\"\nrequire = { hosts = \"yes\" }";
    cluster.try_apply(placement).await.unwrap();
    cluster.wait_until_at("n1", "three nodes to serve", |view| serving_hosts(view, "kinds", 3)).await;
    for _ in 0..100 {
        assert_eq!(served_by(&cluster, "n1").await.unwrap(), "n2");
    }
    // If the replica in the local zone is unreachable, calls go to another zone without waiting.
    cluster.kill("n2");
    let mut seen = BTreeSet::new();
    while seen.len() < 2 {
        match within("a response", served_by(&cluster, "n1")).await {
            Ok(node) => drop(seen.insert(node)),
            Err(status) => assert_eq!(outcome(&status), Some("unknown"), "{status:?}"),
        }
    }
    assert_eq!(seen, BTreeSet::from(["n3", "n4"].map(str::to_owned)));
}

/// Gossip remembers a removed node for longer than the placement log does.
#[tokio::test]
async fn removed_node_is_no_longer_shown() {
    let (mut cluster, _) = witnessed(nodes(3)).await;
    cluster.stop("n3").await;
    let request = RemoveNodeRequest { node: "n3".to_owned(), author: "test".to_owned() };
    cluster.admin("n1").remove_node(request).await.unwrap();
    for name in cluster.node_names() {
        let gone = |view: &admin::Cluster| {
            let names: Vec<_> = view.nodes.iter().map(|node| node.name.as_str()).collect();
            if names == ["n1", "n2"] { Ok(()) } else { Err(format!("{names:?}")) }
        };
        cluster.wait_until_at(&name, "n3 to be removed", gone).await;
    }
}

/// Calls the module until it responds, and returns the name of the serving node.
///
/// A call that was in flight during the crash fails with an unknown outcome and is retried.
async fn first_response(handle: &KindsHandle) -> String {
    loop {
        match within("a new owner to respond", handle.unary(ask("after"))).await {
            Ok(response) => return response.metadata().get(SERVED_BY).unwrap().to_str().unwrap().to_owned(),
            Err(status) => assert_eq!(outcome(&status), Some("unknown"), "{status:?}"),
        }
    }
}

#[tokio::test]
async fn failover_waits_for_lease_expiry() {
    let setup = nodes(3).initial_nodes(3).set("cluster.lease_duration", "2s").set("cluster.max_call_wait", "20s");
    let (mut cluster, book) = witnessed(setup).await;
    let leader = cluster.view_at("n1").await.leader;
    // The crash of the leader is tested separately.
    let mut victims = cluster.node_names();
    victims.retain(|name| *name != leader);
    let victim = victims.remove(0);
    if cluster.host_of("kinds").await != victim {
        cluster.move_module("kinds", &victim).await;
        cluster.host_of("kinds").await;
    }
    let handle: KindsHandle = cluster.handle(&victims[0]);
    handle.unary(ask("before")).await.unwrap();
    let admitted = book.admitted_by(&victim);
    cluster.kill(&victim);
    let crashed = Instant::now();
    let response = first_response(&handle).await;
    assert!(crashed.elapsed() >= Duration::from_secs(1), "failed over before the lease could have expired");
    assert_ne!(response, victim);
    assert_eq!((book.admitted_by(&victim), book.executed("after")), (admitted, 1));
}

#[tokio::test]
async fn modules_survive_the_crash_of_the_leader() {
    let setup = nodes(3).initial_nodes(3).set("cluster.lease_duration", "2s").set("cluster.max_call_wait", "20s");
    let (mut cluster, book) = witnessed(setup).await;
    let leader = cluster.view_at("n1").await.leader;
    if cluster.host_of("kinds").await != leader {
        cluster.move_module("kinds", &leader).await;
        cluster.host_of("kinds").await;
    }
    let other = cluster.node_names().into_iter().find(|name| *name != leader).unwrap();
    let handle: KindsHandle = cluster.handle(&other);
    cluster.kill(&leader);
    assert_ne!(first_response(&handle).await, leader);
    assert_eq!(book.executed("after"), 1);
    let led = |view: &admin::Cluster| {
        (!view.leader.is_empty() && view.leader != leader).then_some(()).ok_or_else(String::new)
    };
    cluster.wait_until_at(&other, "another leader", led).await;
}

#[tokio::test]
async fn restarted_node_regains_modules_before_its_lease_ends() {
    let (mut cluster, book) =
        witnessed(nodes(2).set("cluster.lease_duration", "60s").set("cluster.max_call_wait", "20s")).await;
    cluster.try_apply("[module.kinds]\npin = { node = \"n2\", reason = \"a test\" }").await.unwrap();
    let there = |view: &admin::Cluster| match exclusive_host(view, "kinds")? {
        (host, epoch) if host == "n2" => Ok(epoch),
        other => Err(format!("{other:?}")),
    };
    let epoch = cluster.wait_until("kinds to be on n2", there).await;
    let generation = |view: &admin::Cluster| {
        view.nodes.iter().find(|node| node.name == "n2").map(|node| node.generation).ok_or_else(String::new)
    };
    let first = cluster.wait_until("n2", generation).await;
    cluster.kill("n2");
    cluster.restart("n2").await;
    assert_eq!(served_by(&cluster, "n1").await.unwrap(), "n2");
    assert!(cluster.wait_until_at("n1", "kinds to be on n2", there).await > epoch, "the epoch should increase");
    assert!(cluster.wait_until("n2", generation).await > first);
    let view = cluster.view_at("n2").await;
    assert_eq!((view.placement, module(&view, "kinds").unwrap().pin.clone().unwrap().reason.as_str()), (1, "a test"));
    assert!(book.admitted_by("n2") > 0);
}

#[tokio::test]
async fn single_node_cluster_keeps_placement_after_restart() {
    let (mut cluster, _) = witnessed(nodes(1).set("cluster.lease_duration", "60s")).await;
    cluster.try_apply("[module.kinds]\npin = { node = \"n1\", reason = \"a test\" }").await.unwrap();
    let before = cluster.view_at("n1").await;
    cluster.kill("n1");
    cluster.restart("n1").await;
    assert_eq!(served_by(&cluster, "n1").await.unwrap(), "n1");
    let after = cluster.view_at("n1").await;
    assert_eq!((&after.id, after.placement), (&before.id, before.placement));
    assert_eq!(module(&after, "kinds").unwrap().pin.as_ref().unwrap().reason, "a test");
}

/// The older process is alive and holds a lease, but the newer one cannot reach it.
#[tokio::test]
#[ignore = "slow"]
async fn older_node_of_same_name_yields_before_newer_serves_on_postgres() {
    let database = Postgres::database().await;
    let setup = nodes(2).set("store.url", &database.url()).set("cluster.lease_duration", "3s");
    let (setup, proxy) = behind_proxy(setup.set("cluster.max_call_wait", "20s"), "n2").await;
    let (cluster, book) = witnessed(setup).await;
    cluster.apply("[module.kinds]\npin = { node = \"n2\", reason = \"a test\" }").await;
    assert_eq!(cluster.host_of("kinds").await, "n2");
    let handle = cluster.handle::<KindsHandle>("n2");
    let mut older = JoinSet::new();
    older.spawn(async move {
        loop {
            // Once the old node has been replaced, it cannot route the call anywhere, so errors are expected.
            let _ = tokio::time::timeout(Duration::from_millis(100), handle.unary(ask("older"))).await;
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
    proxy.cut();
    proxy.hold_responses(0).await;
    let address = outpost_tests::ports::reserve().to_string();
    let sources = cluster.sources("n2").set("cluster.listen", &address).set("cluster.advertise", &address);
    let newer = within("the newer node to start", witness::app("new n2", &book).start(&sources)).await.unwrap();
    let failure = within("the older node to notice", cluster.node("n2").failed()).await;
    assert!(matches!(&failure, NodeFailure::Superseded { node, .. } if node.as_str() == "n2"), "{failure}");
    let response =
        within("the new node to serve", newer.handle::<KindsHandle>().unwrap().unary(ask(""))).await.unwrap();
    assert_eq!(response.metadata().get(SERVED_BY).unwrap(), "new n2");
    older.shutdown().await;
    book.one_owner_at_a_time(&["n2", "new n2"].map(str::to_owned)).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn resizing_a_cluster_to_five_and_three_loses_nothing() {
    let (mut cluster, book) = witnessed(nodes(1)).await;
    let load = Load::start(&cluster, &["n1".to_owned()]);
    let mut version = 0;
    let mut change = async |cluster: &TestCluster| {
        version += 1;
        let text = format!("[module.kinds]\npin = {{ node = \"n1\", reason = \"change {version}\" }}");
        assert_eq!(cluster.try_apply(&text).await.unwrap().placement, version, "no change should be lost");
    };
    change(&cluster).await;
    for name in ["n2", "n3", "n4", "n5"] {
        cluster.add(name).await;
        change(&cluster).await;
    }
    for name in ["n3", "n2"] {
        cluster.stop(name).await;
        change(&cluster).await;
    }
    load.more(100).await;
    assert_once(&load.stop().await, &book);
    let is_current = |view: &admin::Cluster| (view.placement == version).then_some(()).ok_or_else(String::new);
    cluster.wait_until_at("n5", "the last change", is_current).await;
    let history = cluster.any_admin().history(HistoryRequest {}).await.unwrap().into_inner().versions;
    assert_eq!(history.len() as u64, version);
}

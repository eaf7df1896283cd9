//! Tests that acknowledged writes are applied exactly once across moves, drains and crashes.

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use outpost::{App, BoxError, Module, StateClass};
use outpost_proto::admin::{
    v1 as admin,
    v1::{AbortMoveRequest, CordonRequest, DrainRequest, EventsRequest},
};
use outpost_testkit::{until, within};
use outpost_tests::{
    clients::was_not_read,
    cluster::{TestCluster, connection, exclusive_host, module, nodes},
    service::Service,
    store::{
        self, PreCopied, Whole,
        v1::{
            AppendRequest, FillRequest, FollowRequest, ListRequest, ListResponse, StoreHandle,
            store_client::StoreClient,
        },
    },
    v1::{
        Answer, Ask, EverywhereHandle, RelayHandle,
        everywhere_server::{Everywhere, EverywhereServer},
        relay_server::{Relay, RelayServer},
    },
};
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{Instant, sleep},
};
use tonic::{Code, Request, Response, Status, transport::Channel};

/// Background callers that continuously append unique entries.
#[derive(Debug)]
struct Writers {
    tasks: JoinSet<()>,
    stop: Arc<Mutex<bool>>,
    written: Arc<Mutex<WriteLog>>,
}

/// The outcomes of the writes.
#[derive(Debug, Default)]
struct WriteLog {
    acknowledged: Vec<String>,
    failed: Vec<(String, Status)>,
}

impl Writers {
    /// Starts two writers on each node, one using a tonic client and one using a handle.
    fn start(cluster: &TestCluster, nodes: &[String]) -> Self {
        Self::start_as("", cluster, nodes)
    }

    /// Like [`start`](Self::start), but prefixes entry IDs with `name` to keep them unique.
    fn start_as(name: &str, cluster: &TestCluster, nodes: &[String]) -> Self {
        let mut writers = Self { tasks: JoinSet::new(), stop: Arc::default(), written: Arc::default() };
        for node in nodes {
            writers.client(format!("{name} {node} client"), StoreClient::new(cluster.client(node)));
            let handle: StoreHandle = cluster.handle(node);
            writers.writer(format!("{name} {node} handle"), move |request| {
                let handle = handle.clone();
                async move { handle.append(request).await.map(drop) }
            });
        }
        writers
    }

    fn client(&mut self, name: String, client: StoreClient<Channel>) {
        self.writer(name, move |request| {
            let mut client = client.clone();
            async move {
                match client.append(request.clone()).await {
                    // The call raced with GOAWAY. gRPC clients in other languages retry this automatically, but tonic
                    // does not.
                    Err(status) if was_not_read(&status) => client.append(request).await.map(drop),
                    response => response.map(drop),
                }
            }
        });
    }

    fn writer<F>(&mut self, name: String, append: impl Fn(AppendRequest) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<(), Status>> + Send,
    {
        let stop = Arc::clone(&self.stop);
        let written = Arc::clone(&self.written);
        self.tasks.spawn(async move {
            for number in 0.. {
                if *stop.lock().unwrap_or_else(PoisonError::into_inner) {
                    return;
                }
                // Local calls may complete without yielding, so sleep to let other tasks run.
                sleep(Duration::from_millis(1)).await;
                let id = format!("{name} {number}");
                let outcome = append(AppendRequest { id: id.clone(), take_ms: 0 }).await;
                let mut written = written.lock().unwrap_or_else(PoisonError::into_inner);
                match outcome {
                    Ok(()) => written.acknowledged.push(id),
                    Err(status) => written.failed.push((id, status)),
                }
            }
        });
    }

    fn acknowledged(&self) -> usize {
        self.written.lock().unwrap_or_else(PoisonError::into_inner).acknowledged.len()
    }

    async fn more(&self, calls: usize) {
        let wanted = self.acknowledged() + calls;
        until("more entries to be acknowledged", async || match self.acknowledged() {
            done if done >= wanted => Ok(()),
            done => Err(format!("{done} of {wanted}")),
        })
        .await;
    }

    async fn stop(mut self) -> WriteLog {
        *self.stop.lock().unwrap_or_else(PoisonError::into_inner) = true;
        while let Some(ended) = within("all writers to finish", self.tasks.join_next()).await {
            ended.expect("writers should not panic");
        }
        std::mem::take(&mut *self.written.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl WriteLog {
    /// Asserts that every acknowledged entry is present and that no entry is duplicated (INV-3).
    async fn assert_kept(&self, cluster: &TestCluster, node: &str) {
        let handle: StoreHandle = cluster.handle(node);
        let list = handle.list(ListRequest {}).await.expect("listing entries should succeed").into_inner();
        let repeated = list.repeated.len();
        assert_eq!(repeated, 0, "appended more than once: {:?}", list.repeated.iter().take(5).collect::<Vec<_>>());
        let there: std::collections::HashSet<&String> = list.ids.iter().collect();
        let lost: Vec<&String> = self.acknowledged.iter().filter(|id| !there.contains(id)).collect();
        assert!(lost.is_empty(), "{} of {} were lost: {:?}", lost.len(), self.acknowledged.len(), lost.first());
        // Calls that were reported as not executed must have had no effect.
        for (id, status) in &self.failed {
            let outcome = status.metadata().get("outpost-outcome").map(|outcome| outcome.as_bytes().to_vec());
            let ran = outcome.as_deref() != Some(b"not-executed");
            assert!(ran || !there.contains(id), "{id} was executed but reported as not executed: {status:?}");
        }
    }

    fn assert_none_failed(&self) {
        let failed: Vec<_> = self.failed.iter().take(3).collect();
        assert!(failed.is_empty(), "{} of {} failed: {failed:#?}", self.failed.len(), self.acknowledged.len());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn moves_lose_no_acknowledged_write_and_fail_no_call() {
    let cluster = nodes(3).start_each(store::app::<Whole>).await;
    cluster.host_of("store").await;
    let writers = Writers::start(&cluster, &cluster.node_names());
    for round in 0..9 {
        writers.more(50).await;
        cluster.move_module("store", ["n2", "n3", "n1"][round % 3]).await;
    }
    writers.more(50).await;
    let written = writers.stop().await;
    written.assert_none_failed();
    written.assert_kept(&cluster, "n2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pre_copied_state_moves_without_loss() {
    let cluster = nodes(2).start_each(store::app::<PreCopied>).await;
    let home = cluster.host_of("store").await;
    let handle: StoreHandle = cluster.handle(&home);
    handle.fill(FillRequest { bytes: 16 << 20 }).await.unwrap();
    let writers = Writers::start(&cluster, &cluster.node_names());
    for round in 0..6 {
        writers.more(50).await;
        cluster.move_module("store", ["n2", "n1"][round % 2]).await;
    }
    let written = writers.stop().await;
    written.assert_none_failed();
    written.assert_kept(&cluster, "n2").await;
    let moved = cluster.events("store").await.into_iter().filter(|(kind, _)| kind == "moved");
    assert!(moved.clone().count() == 6 && moved.into_iter().all(|(_, text)| text.contains("16.0 MiB of state")));
}

#[tokio::test(flavor = "multi_thread")]
async fn state_is_kept_while_no_node_can_serve_it() {
    let there = Arc::new(AtomicBool::new(true));
    let needs = Arc::clone(&there);
    let app = move |node: &str| {
        let needs = Arc::clone(&needs);
        App::new("store", "1.0.0").add(store::needy::<Whole>(node, move || needs.load(Ordering::SeqCst)))
    };
    let cluster = nodes(2).start_each(app).await;
    let home = cluster.host_of("store").await;
    let other = if home == "n1" { "n2" } else { "n1" };
    let handle: StoreHandle = cluster.handle(&home);
    handle.append(AppendRequest { id: "one".to_owned(), take_ms: 0 }).await.unwrap();

    there.store(false, Ordering::SeqCst);
    cluster.start_move("store", other).await.unwrap();
    let rests = |view: &admin::Cluster| match &module(view, "store")?.hosts[..] {
        [host] if host.node == home && host.error.contains("its database is down") => Ok(()),
        hosts => Err(format!("{hosts:?}")),
    };
    cluster.wait_until("the state to return to the source, which fails to activate", rests).await;
    there.store(true, Ordering::SeqCst);
    assert_eq!(cluster.host_of("store").await, home);
    assert_eq!(handle.list(ListRequest {}).await.unwrap().into_inner().ids, ["one"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_moves_module_elsewhere_when_a_target_refuses() {
    // The first node that is chosen as the target fails to activate the module.
    let refuses: Arc<OnceLock<String>> = Arc::default();
    let drained = Arc::new(AtomicBool::new(false));
    let first = Arc::clone(&refuses);
    let drains = Arc::clone(&drained);
    let app = move |node: &str| {
        let drains = Arc::clone(&drains);
        let first = Arc::clone(&first);
        let me = node.to_owned();
        let there = move || !drains.load(Ordering::SeqCst) || *first.get_or_init(|| me.clone()) != me;
        App::new("store", "1.0.0").add(store::needy::<Whole>(node, there))
    };
    let cluster = nodes(3).start_each(app).await;
    let home = cluster.host_of("store").await;
    let handle: StoreHandle = cluster.handle(&home);
    handle.append(AppendRequest { id: "one".to_owned(), take_ms: 0 }).await.unwrap();

    drained.store(true, Ordering::SeqCst);
    let drain = DrainRequest { node: home.clone(), ..DrainRequest::default() };
    cluster.any_admin().drain(drain).await.unwrap();
    let elsewhere = |view: &admin::Cluster| match exclusive_host(view, "store")? {
        (host, _) if host != home => Ok(host),
        other => Err(format!("{other:?}")),
    };
    let host = cluster.wait_until("the module to leave", elsewhere).await;
    let refuses = refuses.get().unwrap();
    assert!(*refuses != home && *refuses != host, "failed on {refuses}, now on {host}");
    assert_eq!(handle.list(ListRequest {}).await.unwrap().into_inner().ids, ["one"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_ends_at_a_move_and_resumes_at_the_new_node() {
    let cluster = nodes(2).set("cluster.stream_grace_period", "100ms").start_each(store::app::<Whole>).await;
    cluster.host_of("store").await;
    let mut client = StoreClient::new(cluster.client("n2"));
    let append = |id: &str| AppendRequest { id: id.to_owned(), take_ms: 0 };
    client.append(append("one")).await.unwrap();
    // Open a stream on every call path. They should all end with the same status.
    let mut ends = JoinSet::new();
    for node in cluster.node_names() {
        let mut client = StoreClient::new(cluster.client(&node));
        let mut stream = client.follow(FollowRequest { after: 0 }).await.unwrap().into_inner();
        assert_eq!(stream.message().await.unwrap().unwrap().id, "one");
        ends.spawn(async move { stream.message().await.unwrap_err() });
        let handle: StoreHandle = cluster.handle(&node);
        let mut stream = handle.follow(FollowRequest { after: 0 }).await.unwrap().into_inner();
        assert_eq!(stream.message().await.unwrap().unwrap().id, "one");
        ends.spawn(async move { stream.message().await.unwrap_err() });
    }

    let began = Instant::now();
    let epoch = cluster.move_module("store", "n2").await;
    while let Some(status) = within("the streams to end", ends.join_next()).await {
        let status = status.unwrap();
        assert_eq!(status.code(), Code::Unavailable, "{status:?}");
        assert_eq!(status.metadata().get("outpost-outcome").unwrap(), "unknown");
        assert_eq!(status.metadata().get("outpost-epoch").unwrap(), epoch.to_string().as_str(), "{status:?}");
    }
    assert!(began.elapsed() < Duration::from_secs(2), "open streams should not delay the move");

    client.append(append("two")).await.unwrap();
    let mut stream = client.follow(FollowRequest { after: 1 }).await.unwrap().into_inner();
    assert_eq!(stream.message().await.unwrap().unwrap().id, "two");
}

#[tokio::test(flavor = "multi_thread")]
async fn move_cancels_endless_call_with_unknown_outcome() {
    let cluster = nodes(2).set("cluster.seal_timeout", "200ms").start_each(store::app::<Whole>).await;
    cluster.host_of("store").await;
    let handles: Vec<StoreHandle> = vec![cluster.handle("n1"), cluster.handle("n2")];
    let mut calls = JoinSet::new();
    for (number, handle) in handles.into_iter().enumerate() {
        let request = AppendRequest { id: format!("slow {number}"), take_ms: 60_000 };
        calls.spawn(async move { handle.append(request).await });
    }
    let handle: StoreHandle = cluster.handle("n1");
    until("both calls to run", async || match handle.list(ListRequest {}).await.unwrap().into_inner().ids.len() {
        2 => Ok(()),
        calls => Err(format!("{calls} running")),
    })
    .await;
    cluster.move_module("store", "n2").await;
    while let Some(ended) = within("the calls to end", calls.join_next()).await {
        let status = ended.unwrap().unwrap_err();
        assert_eq!(status.code(), Code::Unavailable, "{status:?}");
        assert_eq!(status.metadata().get("outpost-outcome").unwrap(), "unknown");
    }
    let events = cluster.events("store").await;
    let moved = events.iter().find(|(kind, _)| kind == "moved").unwrap();
    assert!(moved.1.ends_with(": 2 calls were cancelled"), "{events:?}");
    // Both calls had already appended their entries when the state was transferred.
    let list = cluster.handle::<StoreHandle>("n2").list(ListRequest {}).await.unwrap().into_inner();
    assert_eq!(list.ids.len(), 2);
}

/// A service that waits for `go` and then calls `inner`, which calls back into this service.
struct Outer {
    inner: EverywhereHandle,
    inside: Arc<Notify>,
    go: Arc<Notify>,
}

#[tonic::async_trait]
impl Relay for Outer {
    async fn unary(&self, request: Request<Ask>) -> Result<Response<Answer>, Status> {
        let ask = request.into_inner();
        if ask.text == "nested" {
            return Ok(Response::new(Answer { text: ask.text, ..Answer::default() }));
        }
        self.inside.notify_one();
        self.go.notified().await;
        self.inner.unary(ask).await
    }
}

struct Inner(RelayHandle);

#[tonic::async_trait]
impl Everywhere for Inner {
    async fn unary(&self, _: Request<Ask>) -> Result<Response<Answer>, Status> {
        self.0.unary(Ask { text: "nested".into(), ..Ask::default() }).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn moving_module_admits_calls_its_running_call_awaits() {
    let inside = Arc::new(Notify::new());
    let go = Arc::new(Notify::new());
    let entered = Arc::clone(&inside);
    let may_go = Arc::clone(&go);
    let app = move |_: &str| {
        let inside = Arc::clone(&inside);
        let go = Arc::clone(&go);
        let outer = move |inner: EverywhereHandle| {
            let outer = Outer { inner, inside: Arc::clone(&inside), go: Arc::clone(&go) };
            std::future::ready(Ok::<_, BoxError>(RelayServer::new(outer)))
        };
        let inner = |outer: RelayHandle| std::future::ready(Ok::<_, BoxError>(EverywhereServer::new(Inner(outer))));
        App::new("nested", "1.0.0")
            .add(Module::new("outer", outer).state(StateClass::Ephemeral))
            .add(Module::new("inner", inner).stateless())
    };
    let patient = nodes(2).set("cluster.seal_timeout", "15s").set("cluster.handover_timeout", "20s");
    let cluster = patient.start_each(app).await;
    cluster.move_module("inner", "n2").await;
    let request = EventsRequest { after: 0, follow: true };
    let mut events = cluster.any_admin().events(request).await.unwrap().into_inner();
    let mut call = JoinSet::new();
    let handle: RelayHandle = cluster.handle("n2");
    call.spawn(async move { handle.unary(Ask::default()).await });
    within("the call to start", entered.notified()).await;
    cluster.start_move("outer", "n2").await.unwrap();
    let stuck = |view: &admin::Cluster| match module(view, "outer")?.active_move.as_ref() {
        // Each node gossips its own progress, so the target can still appear to be starting after the gate has closed.
        Some(movement) if movement.closed_ms > 0 && movement.calls > 0 && movement.phase != "activating" => {
            Ok(movement.waits_for.clone())
        }
        movement => Err(format!("{movement:?}")),
    };
    assert_eq!(cluster.wait_until("the gate to be closed", stuck).await, "1 call to finish on n1");
    may_go.notify_one();
    let response = within("the response", call.join_next()).await.unwrap().unwrap().unwrap();
    assert_eq!(response.into_inner().text, "nested");
    let mut reported = Vec::new();
    while reported.last().is_none_or(|event: &admin::Event| event.kind != "moved" || event.module != "outer") {
        reported.push(within("an event", events.message()).await.unwrap().expect("the event stream should stay open"));
    }
    assert!(!reported.last().unwrap().text.contains("cancelled"), "{reported:#?}");
    let waits = |event: &admin::Event| {
        event.kind == "move-sealed" && event.text.ends_with("waiting for 1 call to finish on n1")
    };
    assert!(reported.iter().any(waits), "{reported:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn drained_node_gives_up_all_modules_and_no_call_fails() {
    let cluster = nodes(3).initial_nodes(3).start_each(store::app::<Whole>).await;
    let home = cluster.host_of("store").await;
    let writers = Writers::start(&cluster, &cluster.node_names());
    writers.more(50).await;
    let request =
        DrainRequest { node: home.clone(), author: "tester".into(), reason: "a new disk".into(), discard_state: false };
    cluster.any_admin().drain(request.clone()).await.unwrap();
    let emptied = |view: &admin::Cluster| {
        let node = view.nodes.iter().find(|node| node.name == home).ok_or("node not found")?;
        let (host, _) = exclusive_host(view, "store")?;
        match node.drained && node.state == "draining" && node.modules.is_empty() && host != home {
            true => Ok(()),
            false => Err(format!("{node:?}")),
        }
    };
    cluster.wait_until("the node to be empty", emptied).await;
    writers.more(50).await;
    let again = cluster.any_admin().drain(request).await.unwrap().into_inner();
    assert!(!again.changed);

    let back = CordonRequest { node: home.clone(), cordoned: false, author: "tester".into() };
    cluster.any_admin().cordon(back).await.unwrap();
    let ready = |view: &admin::Cluster| match view.nodes.iter().find(|node| node.name == home) {
        Some(node) if node.state == "ready" && !node.drained && !node.cordoned => Ok(()),
        node => Err(format!("{node:?}")),
    };
    cluster.wait_until("the node to be back", ready).await;
    cluster.move_module("store", &home).await;
    let written = writers.stop().await;
    written.assert_none_failed();
    written.assert_kept(&cluster, &home).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart_fails_no_call() {
    let mut cluster = nodes(3).initial_nodes(3).start_each(store::app::<PreCopied>).await;
    cluster.host_of("store").await;
    let ready = |cluster: &TestCluster, but: &str| -> Vec<SocketAddr> {
        let names = cluster.node_names().into_iter().filter(|name| name != but);
        names.map(|name| cluster.node(&name).ingress_address()).collect()
    };
    // These clients connect through a load balancer and stay on one node until it closes the connection.
    let service = Service::before(ready(&cluster, "")).await;
    let mut outside = Writers::start_as("outside", &cluster, &[]);
    for number in 0..6 {
        let client = StoreClient::new(connection(service.address));
        outside.client(format!("outside {number}"), client);
    }
    let mut written = Vec::new();
    for going in ["n1", "n2", "n3"] {
        let stay: Vec<String> = cluster.node_names().into_iter().filter(|name| name != going).collect();
        service.leads_to(ready(&cluster, going));
        let writers = Writers::start_as(going, &cluster, &stay);
        writers.more(50).await;
        let stopped = cluster.stop(going).await;
        assert_eq!((stopped.calls_cancelled, stopped.tasks_aborted), (0, 0), "{going}");
        writers.more(50).await;
        cluster.restart(going).await;
        cluster.host_of("store").await;
        service.leads_to(ready(&cluster, ""));
        written.push(writers.stop().await);
    }
    written.push(outside.stop().await);
    for written in written {
        written.assert_none_failed();
        written.assert_kept(&cluster, "n1").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn source_keeps_serving_when_move_target_dies() {
    let mut cluster = nodes(3).initial_nodes(3).start_each(store::app::<Whole>).await;
    let home = cluster.host_of("store").await;
    let handle: StoreHandle = cluster.handle(&home);
    handle.fill(FillRequest { bytes: 256 << 20 }).await.unwrap();
    let others: Vec<String> = cluster.node_names().into_iter().filter(|name| *name != home).collect();
    let writers = Writers::start(&cluster, &[home.clone(), others[1].clone()]);
    writers.more(50).await;
    cluster.start_move("store", &others[0]).await.unwrap();
    let sealed = |view: &admin::Cluster| match module(view, "store")?.active_move.as_ref() {
        Some(movement) if movement.phase == "sealed" => Ok(()),
        movement => Err(format!("{movement:?}")),
    };
    cluster.wait_until_at(&home, "the gate to be closed", sealed).await;
    cluster.kill(&others[0]);
    let back = |view: &admin::Cluster| match exclusive_host(view, "store")? {
        (host, _) if host == home && module(view, "store")?.active_move.is_none() => Ok(()),
        other => Err(format!("{other:?}")),
    };
    cluster.wait_until_at(&home, "the source to resume", back).await;
    writers.more(50).await;
    let written = writers.stop().await;
    written.assert_kept(&cluster, &home).await;
    // Calls were held until the target was declared dead, so some of them may have timed out.
    for (id, status) in &written.failed {
        assert_eq!(status.metadata().get("outpost-outcome").unwrap(), "not-executed", "{id}: {status:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_can_abort_a_move() {
    let cluster = nodes(2)
        .set("cluster.seal_timeout", "20s")
        .set("cluster.handover_timeout", "25s")
        .start_each(store::app::<Whole>)
        .await;
    cluster.host_of("store").await;
    let abort = AbortMoveRequest { module: "store".into(), ..AbortMoveRequest::default() };
    let status = cluster.any_admin().abort_move(abort.clone()).await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition, "{status:?}");
    let handle: StoreHandle = cluster.handle("n1");
    let slow: StoreHandle = cluster.handle("n1");
    // A running call keeps the move from completing.
    let mut inside = JoinSet::new();
    inside.spawn(async move { slow.append(AppendRequest { id: "slow".into(), take_ms: 60_000 }).await });
    until("the call to run", async || match handle.list(ListRequest {}).await.unwrap().into_inner().ids.len() {
        1 => Ok(()),
        calls => Err(format!("{calls} running")),
    })
    .await;
    let started = cluster.start_move("store", "n2").await.unwrap();
    let again = cluster.start_move("store", "n2").await.unwrap();
    assert_eq!((again.index, again.changed), (started.index, false), "a repeated request should return the same move");
    let other = AbortMoveRequest { move_id: started.index + 1, ..abort.clone() };
    let status = cluster.any_admin().abort_move(other).await.unwrap_err();
    assert!(status.message().contains("a different move is in progress"), "{status:?}");
    drop(inside);
    // The abort races with the move's completion, and exactly one of them wins.
    let aborted = cluster.any_admin().abort_move(AbortMoveRequest { move_id: started.index, ..abort }).await.is_ok();
    let ended = |view: &admin::Cluster| match module(view, "store")?.active_move.as_ref() {
        None => exclusive_host(view, "store"),
        movement => Err(format!("{movement:?}")),
    };
    let (host, _) = cluster.wait_until("the move to end", ended).await;
    assert!(host == "n1" || !aborted, "the move was aborted, but the module is on {host}");
    within("a call", handle.list(ListRequest {})).await.unwrap();
}

/// Returns a three-node setup with a short lease for fast failover.
fn quick() -> outpost_tests::cluster::Setup {
    nodes(3).initial_nodes(3).set("cluster.lease_duration", "2s").set("cluster.max_call_wait", "20s")
}

/// Waits until a node other than `from` serves the list, and returns it. Errors are retried, because calls that were in
/// flight during the crash can fail.
async fn taken_over(handle: &StoreHandle, from: &str) -> ListResponse {
    let asked = async || match handle.list(ListRequest {}).await.map(tonic::Response::into_inner) {
        Ok(list) if list.node != from => Ok(list),
        Ok(list) => Err(format!("{from} is still responding: {list:?}")),
        Err(status) => Err(status.to_string()),
    };
    until("the failover", asked).await
}

#[tokio::test(flavor = "multi_thread")]
async fn ephemeral_module_restarts_empty_after_a_crash() {
    let mut cluster = quick().start_each(store::app::<Whole>).await;
    let home = cluster.host_of("store").await;
    let other = cluster.node_without("store").await;
    let handle: StoreHandle = cluster.handle(&other);
    handle.append(AppendRequest { id: "one".into(), take_ms: 0 }).await.unwrap();
    cluster.kill(&home);
    let list = taken_over(&handle, &home).await;
    assert_eq!(list.ids, Vec::<String>::new());
    assert!(list.epoch > 1, "{list:?}");
}

//! Tests that Prometheus metrics are accurate and match their documentation.

use std::{collections::BTreeMap, fs, path::Path, sync::Arc, time::Duration};

use outpost::{App, BoxError, ConfigSources, Module, Node, StartError, StateClass};
use outpost_proto::{admin::v1::PauseMethodRequest, keys::metadata::CALL_ID};
use outpost_tests::{
    ScriptedService, app,
    authority::{Authority, Kind, wall},
    cluster::{self, TestCluster, nodes},
    keyed::{
        self,
        v1::{CounterHandle, Step},
    },
    ports, post, relay,
    scrape::{Scrape, get, scrape, until},
    store::{self, Whole, v1::FillRequest},
    v1::{
        Ask, Deed, KindsHandle, RelayHandle, kinds_client::KindsClient, kinds_server::KindsServer,
        relay_client::RelayClient,
    },
};
use tonic::{Code, Request};

fn ask(deed: Deed) -> Ask {
    Ask { deed: deed.into(), ..Ask::default() }
}

/// Returns settings that enable the metrics listener.
fn sources() -> ConfigSources {
    ConfigSources::on_free_ports().set("metrics.listen", "127.0.0.1:0")
}

async fn alone() -> Node {
    app(ScriptedService::default()).start(&sources()).await.unwrap()
}

/// Moves `module` to `node`, unless it is already there.
async fn put(cluster: &TestCluster, module: &str, node: &str) {
    if cluster.host_of(module).await != node {
        cluster.move_module(module, node).await;
        cluster.host_of(module).await;
    }
}

/// Starts a cluster with `kinds` on `n1` and `relay` on `n2`.
async fn apart() -> TestCluster {
    let cluster = nodes(2).set("metrics.listen", "127.0.0.1:0").start(|| app(ScriptedService::default())).await;
    put(&cluster, "kinds", "n1").await;
    put(&cluster, "relay", "n2").await;
    cluster
}

// ---- Format and documentation ----

/// Returns the name and type of each metric listed in `docs/metrics.md`.
fn documented() -> BTreeMap<String, String> {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/metrics.md")).unwrap();
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `outpost_")?.split_once("` | "));
    rows.map(|(name, rest)| (format!("outpost_{name}"), rest.split(' ').next().unwrap().to_owned())).collect()
}

/// Exercises every feature that has metrics, so that all metric families appear in the scrape output.
#[tokio::test(flavor = "multi_thread")]
async fn exposed_metrics_match_their_documentation() {
    let authority = Arc::new(Authority::new());
    let files = authority.server_files();
    let program = |node: &str| {
        let stalls = |ctx: outpost::Context| {
            ctx.spawn("stalls", async { std::thread::sleep(Duration::from_millis(500)) });
            kinds()
        };
        let site = async || {
            let page = axum::routing::get(async |_: outpost::web::Live| axum::response::Html("live"));
            Ok::<axum::Router, outpost::BoxError>(axum::Router::new().route("/", page))
        };
        App::new("store", "1.0.0")
            .add(store::store::<Whole>(node))
            .add(keyed::counter(&Arc::default(), |it| it).state(StateClass::Durable))
            .add(Module::new("kinds", stalls).public().stateless())
            .add(Module::new("relay", relay).public().stateless())
            .add(Module::external::<outpost_tests::v1::EverywhereHandle>("outside").public())
            .add(Module::web("site", site))
            .add(post::lone_source())
            .add(post::journal(&Arc::default()))
    };
    let cluster = cluster::secured_nodes(2, &authority)
        .set("external.outside.address", "http://127.0.0.1:1")
        .set("metrics.listen", "127.0.0.1:0")
        .set("supervision.stall_threshold", "50ms")
        .set_on("n1", "ingress.tls.certificate", files.certificate.to_str().unwrap())
        .set_on("n1", "ingress.tls.key", files.key.to_str().unwrap())
        .start_each(program)
        .await;
    cluster.open_page("n2", http::Request::get("/").body(()).unwrap()).await;
    let home = cluster.host_of("store").await;
    cluster.handle::<store::v1::StoreHandle>(&home).fill(FillRequest { bytes: 1 << 20 }).await.unwrap();
    cluster.move_module("store", &cluster.node_without("store").await).await;
    put(&cluster, "kinds", "n1").await;
    let mut client = KindsClient::new(cluster.client("n2"));
    client.unary(ask(Deed::Unspecified)).await.unwrap();
    client.unary(ask(Deed::Fail)).await.unwrap_err();
    cluster.handle::<KindsHandle>("n1").unary(ask(Deed::Fail)).await.unwrap_err();

    put(&cluster, "counter", "n1").await;
    cluster.handle::<CounterHandle>("n1").add(Step { key: "ada".to_owned(), ..Step::default() }).await.unwrap();
    until(cluster.node("n1"), "outpost_module_store_wait_seconds_total", &[], |_| true).await;
    cluster.move_module("source", "n1").await;
    let note = post::v1::Batch { key: "ada".to_owned(), notes: 1, ..Default::default() };
    cluster.handle::<post::v1::SourceHandle>("n1").publish(note).await.unwrap();
    until(cluster.node("n1"), "outpost_deliveries_lag_seconds", &[], |_| true).await;
    let pause = PauseMethodRequest { method: "Journal/OnNote".to_owned(), paused: true, ..Default::default() };
    cluster.any_admin().pause_method(pause).await.unwrap();
    let method = ("method", "post.v1.Journal/OnNote");
    until(cluster.node("n1"), "outpost_deliveries_paused", &[method], |paused| paused == 1.0).await;
    let note = post::v1::Batch { key: "ada".to_owned(), notes: 2, ..Default::default() };
    cluster.handle::<post::v1::SourceHandle>("n1").publish(note).await.unwrap();
    until(cluster.node("n1"), "outpost_deliveries_calls", &[method, ("state", "waiting")], |calls| calls >= 2.0).await;
    cluster.apply("[module.relay]\nkind = 'pool'").await;
    until(cluster.node("n1"), "outpost_pool_demand", &[], |_| true).await;
    let target = cluster.host_of("store").await;
    until(cluster.node(&target), "outpost_module_state_received_bytes", &[("module", "store")], |bytes| {
        bytes >= f64::from(1 << 20)
    })
    .await;
    until(cluster.node("n1"), "outpost_module_stalls_total", &[("module", "kinds")], |stalls| stalls > 0.0).await;
    let _topic = cluster.node("n1").broadcast::<Step>();
    until(cluster.node("n1"), "outpost_broadcast_subscribers", &[], |_| true).await;
    let n1 = scrape(cluster.node("n1")).await;
    let n2 = scrape(cluster.node("n2")).await;
    let mut exposed: BTreeMap<String, String> = BTreeMap::new();
    exposed.extend(
        [&n1, &n2].iter().flat_map(|page| &page.families).map(|(name, kind)| (name.clone(), (*kind).to_owned())),
    );
    assert_eq!(exposed, documented(), "exposed metrics (left) should match docs/metrics.md (right)");

    // Label values must be bounded and must not come from callers.
    for page in [&n1, &n2] {
        assert_eq!(
            page.labels("module"),
            ["counter", "journal", "kinds", "outside", "relay", "site", "source", "store"].into()
        );
        assert!(page.labels("peer").is_subset(&["n1", "n2"].into()));
    }
    let soon = |page: &Scrape, whose: &str| {
        let left = page.get("outpost_certificate_expiry_timestamp_seconds", &[("certificate", whose)]);
        left.map(|at| at - wall().as_secs_f64())
    };
    let a_day = |left: Option<f64>| left.is_some_and(|left| (80_000.0..86_400.0).contains(&left));
    assert!(a_day(soon(&n1, "node")) && a_day(soon(&n2, "node")));
    assert!(soon(&n1, "ingress").is_some_and(|left| left > 86_400.0) && soon(&n2, "ingress").is_none());
    assert_eq!(n1.sum("outpost_gossip_key_info", &[("use", "encrypt")]), 1.0);
    assert_eq!(n1.sum("outpost_trust_invalid_files", &[]), 0.0);
    assert!(n1.sum("outpost_gossip_sent_datagrams_total", &[]) > 0.0);
    assert!(n1.sum("outpost_gossip_received_datagrams_total", &[]) > 0.0);
}

async fn kinds() -> Result<KindsServer<ScriptedService>, BoxError> {
    Ok(KindsServer::new(ScriptedService::default()))
}

#[tokio::test]
async fn scrape_without_openmetrics_gets_prometheus_text_format() {
    let node = alone().await;
    let at = node.metrics_address().unwrap();
    let (head, page) = get(at, "/metrics", "*/*").await.unwrap();
    assert!(head.contains("content-type: text/plain; version=0.0.4"), "{head}");
    assert!(page.contains("# TYPE outpost_module_calls_total counter\n") && !page.contains("# EOF"), "{page}");
    // Also validate the output with promtool, if it is installed.
    if let Ok(mut promtool) = std::process::Command::new("promtool")
        .args(["check", "metrics"])
        .stdin(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped())
        .spawn()
    {
        std::io::Write::write_all(&mut promtool.stdin.take().unwrap(), page.as_bytes()).unwrap();
        let said = promtool.wait_with_output().unwrap();
        assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
    }
    for (path, status) in [("/", "404"), ("/livez", "404")] {
        assert!(get(at, path, "*/*").await.unwrap().0.contains(status));
    }
}

#[tokio::test]
async fn metrics_port_is_opt_in_and_loopback_unless_allowed() {
    let node = app(ScriptedService::default()).start(&ConfigSources::on_free_ports()).await.unwrap();
    assert_eq!(node.metrics_address(), None);
    let open = ConfigSources::on_free_ports().set("metrics.listen", "0.0.0.0:0");
    let error = app(ScriptedService::default()).start(&open).await.unwrap_err();
    assert!(matches!(error, StartError::Config(_)), "{error:?}");
    assert!(error.to_string().contains("metrics.allow_plaintext = true"), "{error}");
    let named = open.set("metrics.allow_plaintext", "true");
    let node = app(ScriptedService::default()).start(&named).await.unwrap();
    assert!(node.metrics_address().is_some());
}

#[tokio::test]
async fn metrics_are_served_before_the_node_has_joined() {
    let at = ports::reserve();
    let waiting = ConfigSources::on_free_ports().set("metrics.listen", &at.to_string());
    // Nothing listens at the store's address, so the node cannot join.
    let waiting = waiting.set("store.url", &format!("postgres://shop@{}/shop", ports::reserve()));
    tokio::select! {
        started = app(ScriptedService::default()).start(&waiting) => panic!("startup should block without the store: {started:?}"),
        () = outpost_testkit::until("a response", async || match get(at, "/metrics", "*/*").await {
            Ok((_, page)) if page.contains("outpost_build_info{application=\"kinds\",version=\"1.0.0\"") => {
                assert!(page.contains("\noutpost_joined 0\n"), "{page}");
                Ok(())
            }
            other => Err(format!("{other:?}")),
        }) => {}
    }
}

// ---- Calls ----

#[tokio::test]
async fn calls_are_counted_by_origin_and_errors_by_code() {
    let node = alone().await;
    let mut client = KindsClient::new(cluster::connection(node.ingress_address()));
    let handle: KindsHandle = node.handle().unwrap();
    for _ in 0..3 {
        client.unary(ask(Deed::Unspecified)).await.unwrap();
        handle.unary(ask(Deed::Unspecified)).await.unwrap();
    }
    handle.unary(ask(Deed::Fail)).await.unwrap_err();
    client.unary(ask(Deed::Fail)).await.unwrap_err();
    client.unary(ask(Deed::Panic)).await.unwrap_err();
    handle.unary(ask(Deed::Panic)).await.unwrap_err();
    // A call through another module.
    RelayClient::new(cluster::connection(node.ingress_address())).unary(ask(Deed::Fail)).await.unwrap_err();
    // A call over the channel, which goes through the codec.
    KindsClient::new(node.channel()).unary(ask(Deed::Fail)).await.unwrap_err();
    // A call that exceeds its deadline.
    let mut late = Request::new(ask(Deed::Hang));
    late.set_timeout(Duration::from_millis(50));
    assert_eq!(handle.unary(late).await.unwrap_err().code(), Code::DeadlineExceeded);
    // Two calls that are cancelled while running.
    let kinds = [("module", "kinds")];
    let inside = || until(&node, "outpost_module_calls_in_flight", &kinds, |inside| inside == 1.0);
    let outside = || until(&node, "outpost_module_calls_in_flight", &kinds, |inside| inside == 0.0);
    tokio::select! {
        response = client.unary(ask(Deed::Hang)) => panic!("the call should hang: {response:?}"),
        () = inside() => {}
    }
    outside().await;
    tokio::select! {
        response = handle.unary(ask(Deed::Hang)) => panic!("the call should hang: {response:?}"),
        () = inside() => {}
    }
    outside().await;

    let cancelled = [("module", "kinds"), ("code", "CANCELLED")];
    until(&node, "outpost_module_call_errors_total", &cancelled, |calls| calls == 2.0).await;
    until(&node, "outpost_ingress_calls_total", &cancelled, |calls| calls == 1.0).await;
    let page = scrape(&node).await;
    let calls = |module, from| page.sum("outpost_module_calls_total", &[("module", module), ("from", from)]);
    assert_eq!((calls("kinds", "client"), calls("kinds", "module"), calls("kinds", "node")), (6.0, 9.0, 0.0));
    assert_eq!((calls("relay", "client"), calls("relay", "module")), (1.0, 0.0));
    let errors = |module, code| page.sum("outpost_module_call_errors_total", &[("module", module), ("code", code)]);
    assert_eq!((errors("kinds", "ABORTED"), errors("relay", "ABORTED")), (4.0, 1.0));
    assert_eq!((errors("kinds", "INTERNAL"), page.sum("outpost_module_panics_total", &kinds)), (2.0, 2.0));
    assert_eq!((errors("kinds", "DEADLINE_EXCEEDED"), errors("kinds", "CANCELLED")), (1.0, 2.0));
    let uncounted = |code| page.get("outpost_module_call_errors_total", &[("module", "kinds"), ("code", code)]);
    assert_eq!((uncounted("DATA_LOSS"), uncounted("NOT_FOUND"), uncounted("OK")), (Some(0.0), None, None));
    let ingress = |module, code| page.sum("outpost_ingress_calls_total", &[("module", module), ("code", code)]);
    assert_eq!((ingress("kinds", "OK"), ingress("kinds", "ABORTED"), ingress("kinds", "INTERNAL")), (3.0, 1.0, 1.0));
    assert_eq!(ingress("relay", "ABORTED"), 1.0);
    assert_eq!(ingress("kinds", "CANCELLED"), 1.0);
    assert_eq!(page.sum("outpost_ingress_call_duration_seconds_count", &kinds), 6.0);
    assert_eq!(page.get("outpost_remote_calls_total", &[]), None, "all calls should be local");
    assert_eq!((page.sum("outpost_module_calls_in_flight", &[]), page.sum("outpost_joined", &[])), (0.0, 1.0));
}

/// A handle cannot call an intercepted service directly, but only discovers this after passing the admission gate.
#[tokio::test]
async fn intercepted_calls_are_counted_once() {
    let kinds = || async { Ok::<_, BoxError>(KindsServer::with_interceptor(ScriptedService::default(), Ok)) };
    let node = App::new("kinds", "1").add(Module::new("kinds", kinds).public()).start(&sources()).await.unwrap();
    let handle: KindsHandle = node.handle().unwrap();
    handle.unary(ask(Deed::Unspecified)).await.unwrap();
    handle.unary(ask(Deed::Fail)).await.unwrap_err();
    let mut stream = handle.server_stream(Ask { count: 2, ..Ask::default() }).await.unwrap().into_inner();
    while stream.message().await.unwrap().is_some() {}
    // A call that is rejected before it reaches the module.
    let mut client = KindsClient::new(cluster::connection(node.ingress_address()));
    let mut malformed = Request::new(ask(Deed::Unspecified));
    malformed.metadata_mut().insert(CALL_ID, "two words".parse().unwrap());
    assert_eq!(client.unary(malformed).await.unwrap_err().code(), Code::InvalidArgument);

    drop(stream);
    until(&node, "outpost_module_calls_in_flight", &[("module", "kinds")], |inside| inside == 0.0).await;
    let page = scrape(&node).await;
    assert_eq!(page.sum("outpost_module_calls_total", &[("module", "kinds"), ("from", "module")]), 3.0);
    assert_eq!(page.sum("outpost_module_calls_total", &[]), 3.0);
    let errors = |code| page.sum("outpost_module_call_errors_total", &[("module", "kinds"), ("code", code)]);
    assert_eq!((errors("ABORTED"), errors("INVALID_ARGUMENT")), (1.0, 0.0));
    assert_eq!(page.sum("outpost_ingress_calls_total", &[("module", "kinds"), ("code", "INVALID_ARGUMENT")]), 1.0);
    assert_eq!(page.get("outpost_remote_calls_total", &[]), None, "all calls should be local");
}

#[tokio::test]
async fn stream_is_counted_once_with_its_final_status() {
    let node = alone().await;
    let mut client = KindsClient::new(cluster::connection(node.ingress_address()));
    let handle: KindsHandle = node.handle().unwrap();
    let failing = Ask { count: 2, ..ask(Deed::Fail) };
    let mut stream = client.server_stream(failing.clone()).await.unwrap().into_inner();
    while stream.message().await.is_ok_and(|message| message.is_some()) {}
    let mut stream = handle.server_stream(failing.clone()).await.unwrap().into_inner();
    while stream.message().await.is_ok_and(|message| message.is_some()) {}
    let mut stream = handle.server_stream(Ask { count: 2, ..Ask::default() }).await.unwrap().into_inner();
    while stream.message().await.unwrap().is_some() {}
    let given_up = handle.server_stream(failing).await.unwrap();
    until(&node, "outpost_module_calls_in_flight", &[("module", "kinds")], |inside| inside >= 1.0).await;
    drop((given_up, stream));
    let cancelled = [("module", "kinds"), ("code", "CANCELLED")];
    until(&node, "outpost_module_call_errors_total", &cancelled, |calls| calls == 1.0).await;
    until(&node, "outpost_module_calls_total", &[("module", "kinds")], |calls| calls == 4.0).await;
    let page = scrape(&node).await;
    let errors = |code| page.sum("outpost_module_call_errors_total", &[("module", "kinds"), ("code", code)]);
    assert_eq!((errors("ABORTED"), errors("CANCELLED")), (2.0, 1.0));
    assert_eq!(page.sum("outpost_ingress_calls_total", &[("code", "ABORTED")]), 1.0);
    assert_eq!(page.get("outpost_ingress_call_duration_seconds_count", &[]), None, "only unary calls should be timed");
}

#[tokio::test]
async fn remote_call_is_counted_at_both_nodes() {
    let cluster = apart().await;
    let mut client = KindsClient::new(cluster.client("n2"));
    let handle: KindsHandle = cluster.handle("n2");
    let elsewhere: RelayHandle = cluster.handle("n1");
    for _ in 0..4 {
        client.unary(ask(Deed::Unspecified)).await.unwrap();
        handle.unary(ask(Deed::Unspecified)).await.unwrap();
    }
    handle.unary(ask(Deed::Fail)).await.unwrap_err();
    client.unary(ask(Deed::Fail)).await.unwrap_err();
    // This call goes from n1 to `relay` on n2, and then back to `kinds` on n1.
    elsewhere.unary(ask(Deed::Unspecified)).await.unwrap();

    let kinds = [("module", "kinds")];
    until(cluster.node("n1"), "outpost_module_calls_total", &kinds, |calls| calls == 11.0).await;
    until(cluster.node("n2"), "outpost_ingress_calls_total", &kinds, |calls| calls == 5.0).await;
    let n1 = scrape(cluster.node("n1")).await;
    let n2 = scrape(cluster.node("n2")).await;
    let served = |page: &Scrape, from| page.sum("outpost_module_calls_total", &[("module", "kinds"), ("from", from)]);
    assert_eq!((served(&n1, "node"), served(&n1, "module"), served(&n1, "client")), (11.0, 0.0, 0.0));
    assert_eq!(served(&n2, "module") + served(&n2, "client") + served(&n2, "node"), 0.0);
    let aborted = |page: &Scrape, name| page.sum(name, &[("module", "kinds"), ("code", "ABORTED")]);
    assert_eq!(aborted(&n1, "outpost_module_call_errors_total"), 2.0);
    assert_eq!(aborted(&n2, "outpost_module_call_errors_total"), 0.0);
    assert_eq!(aborted(&n2, "outpost_remote_calls_total"), 2.0);
    assert_eq!(n2.sum("outpost_remote_calls_total", &[("module", "kinds"), ("code", "OK")]), 9.0);
    assert_eq!(n2.sum("outpost_remote_call_duration_seconds_count", &kinds), 11.0);
    assert_eq!(n1.sum("outpost_remote_calls_total", &[("module", "relay"), ("code", "OK")]), 1.0);
    assert!(n2.sum("outpost_link_up", &[("peer", "n1"), ("connection", "mux")]) == 1.0);
    assert!(n2.sum("outpost_link_connects_total", &[("peer", "n1"), ("connection", "mux")]) >= 1.0);
}

#[tokio::test]
async fn policy_refusals_are_counted_also_in_audit_mode() {
    let dir = tempfile::tempdir().unwrap();
    let policy = dir.path().join("policy.toml");
    fs::write(&policy, "[relay]\nclients = [\"anyone\"]\nmodules = []\n[kinds]\nclients = []\nmodules = []\n").unwrap();
    for (mode, refused, audited) in [("enforce", 1.0, 0.0), ("audit", 0.0, 1.0)] {
        let sources = sources().set("auth.policy", policy.to_str().unwrap()).set("auth.mode", mode);
        let node = app(ScriptedService::default()).start(&sources).await.unwrap();
        let channel = cluster::connection(node.ingress_address());
        let responses = [
            KindsClient::new(channel.clone()).unary(ask(Deed::Unspecified)).await.map(drop),
            RelayClient::new(channel).unary(ask(Deed::Unspecified)).await.map(drop),
        ];
        assert_eq!(responses.iter().all(Result::is_err), mode == "enforce", "{responses:?}");
        let page = scrape(&node).await;
        for reason in ["client", "module"] {
            let of = |name| page.sum(name, &[("reason", reason)]);
            assert_eq!(of("outpost_policy_rejected_calls_total"), refused, "{mode}: {reason}");
            assert_eq!(of("outpost_policy_audited_calls_total"), audited, "{mode}: {reason}");
        }
        let denied = page.sum("outpost_ingress_calls_total", &[("module", "kinds"), ("code", "PERMISSION_DENIED")]);
        assert_eq!(denied, refused);
    }
}

// ---- The cluster ----

#[tokio::test]
async fn metrics_show_leader_and_live_nodes() {
    let mut cluster =
        nodes(3).initial_nodes(3).set("metrics.listen", "127.0.0.1:0").start(|| app(ScriptedService::default())).await;
    // The leader can still change just after the start, so each try reads the view again.
    let gone = outpost_testkit::until("the metrics to show the leader", async || {
        let leader = cluster.view_at("n1").await.leader;
        let mut shown = Vec::new();
        for name in cluster.node_names() {
            if scrape(cluster.node(&name)).await.sum("outpost_placement_leader", &[]) == 1.0 {
                shown.push(name);
            }
        }
        if shown == [leader.as_str()] { Ok(leader) } else { Err(format!("{shown:?} instead of {leader}")) }
    })
    .await;
    for name in cluster.node_names() {
        let node = cluster.node(&name);
        let leads = f64::from(u8::from(name == gone));
        until(node, "outpost_placement_leader", &[], |leader| leader == leads).await;
        until(node, "outpost_lease_held", &[], |held| held == 1.0).await;
        until(node, "outpost_cluster_nodes", &[("state", "ready")], |ready| ready == 3.0).await;
        until(node, "outpost_cluster_modules", &[("state", "serving")], |serving| serving == 2.0).await;
        let page = scrape(node).await;
        assert_eq!(page.sum("outpost_placement_has_leader", &[]), 1.0);
        assert!(page.sum("outpost_placement_applied_index", &[]) > 0.0);
    }
    cluster.kill(&gone);
    let left = cluster.node_names();
    for name in &left {
        let node = cluster.node(name);
        until(node, "outpost_cluster_nodes", &[("state", "dead")], |dead| dead == 1.0).await;
    }
    outpost_testkit::until("one leader", async || {
        let mut leaders = 0.0;
        for name in &left {
            leaders += scrape(cluster.node(name)).await.sum("outpost_placement_leader", &[]);
        }
        if leaders == 1.0 { Ok(()) } else { Err(format!("{leaders} leaders")) }
    })
    .await;
}

#[tokio::test]
async fn move_is_counted_once_and_instance_metric_follows() {
    let cluster = nodes(2).set("metrics.listen", "127.0.0.1:0").start_each(store::app::<Whole>).await;
    let from = cluster.host_of("store").await;
    let to = cluster.node_without("store").await;
    let changes = async |change: &str| {
        let mut changes = 0.0;
        for name in cluster.node_names() {
            let page = scrape(cluster.node(&name)).await;
            changes += page.sum("outpost_placement_changes_total", &[("change", change)]);
        }
        changes
    };
    let before = changes("handed_over").await;
    let epoch = cluster.move_module("store", &to).await;
    let serving = [("module", "store"), ("state", "serving")];
    until(cluster.node(&to), "outpost_module_instance", &serving, |serving| serving == 1.0).await;
    until(cluster.node(&to), "outpost_module_epoch", &[("module", "store")], |now| now == epoch as f64).await;
    until(cluster.node(&from), "outpost_move_pause_duration_seconds_count", &[], |pauses| pauses == 1.0).await;
    // Scrape output is cached for up to a second.
    outpost_testkit::until("the instance to be gone", async || {
        let there = scrape(cluster.node(&from)).await.get("outpost_module_instance", &serving);
        there.map_or(Ok(()), |there| Err(format!("{there}")))
    })
    .await;
    assert_eq!(scrape(cluster.node(&to)).await.sum("outpost_move_pause_duration_seconds_count", &[]), 0.0);
    for (change, expected) in [("move_started", 1.0), ("handed_over", before + 1.0), ("moved", before + 1.0)] {
        outpost_testkit::until(change, async || match changes(change).await {
            count if count == expected => Ok(()),
            count => Err(format!("{count}, not {expected}")),
        })
        .await;
    }
    assert_eq!(changes("move_aborted").await, 0.0);
    // Calls are now counted on the new host.
    cluster.handle::<store::v1::StoreHandle>(&from).get(store::v1::GetRequest::default()).await.unwrap();
    until(cluster.node(&to), "outpost_module_calls_total", &[("module", "store"), ("from", "node")], |calls| {
        calls == 1.0
    })
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn expiry_metric_follows_a_replaced_certificate() {
    let authority = Arc::new(Authority::new());
    let cluster = cluster::secured_nodes(1, &authority)
        .set("metrics.listen", "127.0.0.1:0")
        .start(|| app(ScriptedService::default()))
        .await;
    let node = cluster.node("n1");
    let expiry = "outpost_certificate_expiry_timestamp_seconds";
    let before = scrape(node).await.get(expiry, &[]).unwrap();
    let (certificate, key) = authority.issue(&outpost_tests::authority::node("n1"), Kind::Lasting);
    let dir = cluster::trust_of(&cluster, "n1");
    outpost_tests::authority::replace(&dir.join("n1.pem"), &certificate);
    outpost_tests::authority::replace(&dir.join("n1.key"), &key);
    until(node, expiry, &[], |now| now > before + 8.0 * 86400.0).await;
    // An invalid certificate file is reported too.
    outpost_tests::authority::replace(&dir.join("n1.pem"), "not a certificate");
    until(node, "outpost_trust_invalid_files", &[], |unusable| unusable == 1.0).await;
}

/// A program without modules exposes no per-module series.
#[tokio::test]
async fn a_node_without_modules_has_metrics_too() {
    let node = App::new("empty", "1").start(&sources()).await.unwrap();
    let page = scrape(&node).await;
    assert!(page.labels("module").is_empty());
    assert_eq!(page.sum("outpost_build_info", &[("application", "empty"), ("version", "1")]), 1.0);
}

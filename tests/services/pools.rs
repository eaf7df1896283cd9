//! Tests for pools: dispatching to free hosts, queueing, rejection and autoscaling.

use std::sync::Arc;

use futures_util::future::join_all;
use outpost_testkit::{Setup, TestCluster, until};
use outpost_tests::{
    ScriptedService, app,
    cluster::nodes,
    deliveries::{
        self, Ledger,
        v1::{Deed, DeliveriesHandle, Work},
    },
    load::Load,
    scrape,
    v1::{self, Ask, KindsHandle},
    verdict,
};
use tonic::Code;

use crate::external::explains;

/// Starts `Deliveries` as a pool with the given rules. Every node except `n1` is labeled as having a GPU.
async fn pool(setup: Setup, rules: &str) -> (TestCluster, DeliveriesHandle, Arc<Ledger>) {
    let ledger = Arc::new(Ledger::default());
    let shared = Arc::clone(&ledger);
    let setup = setup.set("node.labels.gpu", "\"true\"").set_on("n1", "node.labels.gpu", "\"false\"");
    let cluster = setup.start_each(move |node| deliveries::stateless_app(node, &shared)).await;
    cluster.apply(&format!("[module.deliveries]\nkind = 'pool'\nrequire = {{ gpu = 'true' }}\n{rules}")).await;
    let handle = cluster.handle("n1");
    (cluster, handle, ledger)
}

fn held(text: &str) -> Work {
    Work { text: text.into(), deed: Deed::Hold.into(), ..Work::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_pool_queues_then_rejects_calls() {
    let setup = nodes(3).set("metrics.listen", "127.0.0.1:0");
    let (cluster, handle, ledger) = pool(setup, "min = 2\nconcurrency = 2\nqueue = 1").await;
    cluster.hosts_of("deliveries", 2).await;
    let calls = join_all((0..5).map(|_| handle.once(held("job"))));
    let watch = async {
        ledger.started("job", 4).await;
        scrape::until(cluster.node("n1"), "outpost_pool_demand", &[], |calls| calls >= 5.0).await;
        let mut hosts = ledger.runs("job");
        hosts.sort();
        assert_eq!(hosts, ["n2", "n2", "n3", "n3"], "the fifth call should be queued");
        let status = handle.once(held("one too many")).await.unwrap_err();
        assert_eq!(verdict(&status), (Code::ResourceExhausted, "pool-full", "not-executed"), "{status}");
        ledger.let_go();
    };
    assert!(tokio::join!(calls, watch).0.iter().all(Result::is_ok));
    assert_eq!(ledger.runs("job").len(), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn pool_without_eligible_node_reports_requirement() {
    let (cluster, handle, _) = pool(nodes(1), "queue_timeout = '1s'").await;
    cluster.hosts_of("deliveries", 0).await;
    let (response, ()) = tokio::join!(handle.once(Work::default()), explains(&cluster, "deliveries", "gpu"));
    let status = response.unwrap_err();
    assert!(verdict(&status).1 == "pool-full" && status.message().contains("hosts: 0"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn pool_scales_from_zero_and_runs_hook() {
    let setup = nodes(1).set("pools.deliveries.command", r#"["sh", "-c", "echo {hosts} >> {dir}/wanted"]"#);
    let (mut cluster, handle, ledger) = pool(setup, "max = 2\nidle_timeout = '300ms'").await;
    cluster.hosts_of("deliveries", 0).await;
    let file = cluster.dir().join("wanted");
    let hook_hears = async |hosts: &str| {
        let heard = || std::fs::read_to_string(&file).unwrap_or_default();
        until("the hook", async || Some(heard()).filter(|it| it.lines().last() != Some(hosts)).map_or(Ok(()), Err))
            .await;
    };
    let calls = join_all((0..3).map(|_| handle.once(held("job"))));
    let provide = async {
        hook_hears("2").await;
        for node in ["n2", "n3"] {
            cluster.add(node).await;
        }
        ledger.started("job", 2).await;
        ledger.let_go();
    };
    assert!(tokio::join!(calls, provide).0.iter().all(Result::is_ok));
    hook_hears("0").await;
    cluster.hosts_of("deliveries", 0).await;

    cluster.apply("[module.deliveries]\nkind = 'pool'\nmin = 1").await;
    hook_hears("1").await;
    cluster.apply("[default]").await;
    hook_hears("0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_hook_is_reported() {
    let (cluster, ..) = pool(nodes(1).set("pools.deliveries.command", r#"["false"]"#), "").await;
    explains(&cluster, "deliveries", "scaling hook `[pools.deliveries]` failed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_idempotent_call_is_retried_after_host_loss() {
    let (mut cluster, handle, ledger) =
        pool(nodes(2).set("cluster.lease_duration", "3s"), "min = 1\nconcurrency = 2").await;
    assert_eq!(cluster.host_of("deliveries").await, "n2");
    let crash = async {
        ledger.started("once", 1).await;
        ledger.started("again", 1).await;
        cluster.add("n3").await;
        cluster.kill("n2");
        ledger.started("again", 2).await;
        ledger.let_go();
    };
    let (once, again, ()) = tokio::join!(handle.once(held("once")), handle.idempotent(held("again")), crash);
    assert_eq!((verdict(&once.unwrap_err()).2, ledger.runs("once").len()), ("unknown", 1));
    assert_eq!(again.unwrap().get_ref().node, "n3");
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_caller_cancels_call_and_frees_slot() {
    let kinds = ScriptedService::default();
    let shared = kinds.clone();
    let mut cluster = nodes(3).set_on("n1", "node.labels.big", "yes").start(move || app(shared.clone())).await;
    cluster.apply("[module.kinds]\nkind = 'pool'\nmin = 1\nmax = 1\nrequire = { big = 'yes' }").await;
    explains(&cluster, "kinds", "kind = pool").await;
    cluster.host_of("kinds").await;
    let hang = || Ask { deed: v1::Deed::Hang.into(), ..Ask::default() };
    let [second, third] = ["n2", "n3"].map(|node| cluster.handle::<KindsHandle>(node));
    tokio::select! {
        response = second.unary(hang()) => panic!("{response:?}"),
        () = kinds.seen.running(1) => {}
    }
    kinds.seen.running(0).await;

    let mut client = v1::kinds_client::KindsClient::new(cluster.client("n2"));
    let crash = async {
        kinds.seen.running(1).await;
        cluster.kill("n2");
    };
    tokio::join!(client.unary(hang()), crash).0.unwrap_err();
    third.unary(Ask::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn module_becomes_a_pool_and_back_without_a_failed_call() {
    let mut cluster = nodes(3).start(|| app(ScriptedService::default())).await;
    let load = Load::start(&cluster, &["n1".into(), "n2".into()]);
    load.more(50).await;
    cluster.apply("[module.kinds]\nkind = 'pool'\nmin = 3").await;
    cluster.hosts_of("kinds", 3).await;
    load.more(100).await;
    cluster.stop("n3").await;
    load.more(50).await;
    cluster.apply("[default]").await;
    cluster.host_of("kinds").await;
    load.more(50).await;
    load.stop().await.assert_all_responded();
}

#[tokio::test]
async fn nodes_label_their_hardware_and_wrong_rules_are_refused() {
    let cluster = nodes(1).start_each(|node| deliveries::app(node, &Arc::default())).await;
    let labels = cluster.view_at("n1").await.nodes.remove(0).labels;
    assert_eq!(labels["arch"], std::env::consts::ARCH);
    assert_eq!(labels["cpus"], std::thread::available_parallelism().unwrap().to_string());
    for (rules, remedy) in [
        ("kind = 'pool'", "register the module with `.stateless()`"),
        ("kind = 'pool'\nmin = 3\nmax = 2", "cannot be less than `min`"),
        ("require = { cpus = '>1' }", "unsupported comparison; expected `>=NUMBER`"),
        ("kind = 'external'\npin = { node = 'n1', reason = 'x' }", "cannot be pinned"),
        ("idle_timeout = '1s'", "are only valid with `kind = "),
        ("kind = 'external'\ndiscard_state = true", "requires an `address`"),
    ] {
        let status = cluster.try_apply(&format!("[module.deliveries]\n{rules}")).await.unwrap_err();
        assert!(status.message().contains(remedy), "{status}");
    }
}

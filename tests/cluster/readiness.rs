//! Tests that a starting node is not ready until it can serve everything that the other nodes serve (INV-17).

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use outpost::{App, BoxError, Module, testing::NoServices};
use outpost_testkit::{nodes, until};
use outpost_tests::{
    cluster::{Setup, TestCluster, exclusive_host},
    scrape::probe,
};

use crate::status::{UNREACHABLE_STORE, durable, idle, no_problem, only_problem};

fn probed(count: usize) -> Setup {
    nodes(count).set("health.listen", "127.0.0.1:0")
}

/// Waits until the node's `/readyz` response starts with `expected`.
async fn responds(cluster: &TestCluster, node: &str, expected: &str) {
    let address = cluster.node(node).health_address().unwrap();
    until(expected, async || {
        let (status, text) = probe(address, "/readyz").await.unwrap();
        assert_eq!(status == 200, text == "ok\n");
        if text.starts_with(expected) { Ok(()) } else { Err(text) }
    })
    .await;
}

/// Returns a program whose module fails to start while `is_broken` is set.
fn ledger(is_broken: Arc<AtomicBool>) -> App {
    let factory = move || {
        let is_broken = is_broken.load(SeqCst);
        async move { if is_broken { Err(BoxError::from("wrong password")) } else { Ok(NoServices) } }
    };
    idle().add(Module::new("ledger", factory).stateless())
}

#[tokio::test]
async fn node_with_a_wrong_store_is_not_ready() {
    let setup = probed(1).set_on("wrong", "store.url", UNREACHABLE_STORE);
    let mut cluster = setup.set_on("other", "store.url", "sqlite:{dir}/other.db").start(durable).await;
    no_problem(&cluster).await;
    for (node, problem) in [("wrong", "failed to connect to the store"), ("other", "durable modules cannot run")] {
        cluster.add(node).await;
        let is_unready = |view: &outpost_proto::admin::v1::Cluster| match view.nodes.iter().find(|it| it.name == node) {
            Some(seen) if seen.state == "unready" => Ok(()),
            seen => Err(format!("{seen:?}")),
        };
        cluster.wait_until_at("n1", "an unready node", is_unready).await;
        responds(&cluster, node, "this node cannot use the cluster's store").await;
        only_problem(&cluster, "n1", &format!("on {node}, {problem}")).await;
        cluster.stop(node).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn store_outage_holds_back_only_a_starting_node() {
    let mut cluster = probed(2).set("store.timeout", "300ms").start(durable).await;
    responds(&cluster, "n2", "ok").await;
    cluster.store().fail();
    only_problem(&cluster, "n1", "is unreachable").await;
    cluster.add("n3").await;
    responds(&cluster, "n3", "this node cannot use the cluster's store").await;
    for node in ["n1", "n2"] {
        responds(&cluster, node, "ok").await;
    }
    cluster.store().heal();
    responds(&cluster, "n3", "ok").await;
}

#[tokio::test]
async fn node_is_not_ready_until_it_can_start_a_module_that_it_does_not_host() {
    let is_broken = Arc::new(AtomicBool::new(true));
    let shared = Arc::clone(&is_broken);
    let program = move |node: &str| ledger(if node == "n1" { Arc::default() } else { Arc::clone(&shared) });
    let mut cluster = probed(1).start_each(program).await;
    cluster.add("n2").await;
    let problem = only_problem(&cluster, "n1", "ledger: on n2, the node is not ready").await;
    assert!(problem.contains("wrong password"), "{problem}");
    responds(&cluster, "n2", "module `ledger` has not started on this node").await;
    is_broken.store(false, SeqCst);
    responds(&cluster, "n2", "ok").await;
    no_problem(&cluster).await;
    assert_eq!(cluster.host_of("ledger").await, "n1");
}

#[tokio::test]
#[ignore = "slow"]
async fn nodes_get_ready_if_none_reaches_the_store_or_starts_the_module() {
    let is_broken = Arc::new(AtomicBool::new(true));
    let (storeless, broken) = tokio::join!(
        probed(3).set("store.url", UNREACHABLE_STORE).start(durable),
        // A single node fails to start if a factory fails, so leave the module out on the first node.
        probed(3).voters(1).start_each(move |node| if node == "n1" { idle() } else { ledger(Arc::clone(&is_broken)) }),
    );
    for node in ["n1", "n2", "n3"] {
        responds(&storeless, node, "ok").await;
        responds(&broken, node, "ok").await;
    }
}

#[tokio::test]
async fn nodes_without_a_shared_store_get_ready() {
    let cluster = probed(2).unset("store.url").start(durable).await;
    responds(&cluster, "n2", "ok").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn failover_of_a_module_does_not_excuse_a_node_that_cannot_start_it() {
    let program = |node: &str| ledger(Arc::new(AtomicBool::new(node == "n3")));
    let mut cluster = probed(2).voters(1).set("cluster.lease_duration", "8s").start_each(program).await;
    cluster.move_module("ledger", "n2").await;
    cluster.add("n3").await;
    only_problem(&cluster, "n1", "ledger: on n3, the node is not ready").await;
    cluster.kill("n2");
    cluster
        .wait_until_at("n1", "the failover", |view| match exclusive_host(view, "ledger")? {
            (host, _) if host == "n1" => Ok(()),
            (host, _) => Err(host),
        })
        .await;
    responds(&cluster, "n3", "module `ledger` has not started on this node").await;
}

#[tokio::test]
async fn node_is_not_ready_while_a_factory_hangs() {
    let program = |node: &str| {
        let hangs = node == "n2";
        let factory = move || async move {
            if hangs {
                std::future::pending::<()>().await;
            }
            Ok::<_, BoxError>(NoServices)
        };
        idle().add(Module::new("ledger", factory).stateless())
    };
    let mut cluster = probed(1).start_each(program).await;
    cluster.add("n2").await;
    let problem = only_problem(&cluster, "n1", "ledger: on n2, the node is not ready").await;
    assert!(problem.contains("factory did not return within 3s"), "{problem}");
    responds(&cluster, "n2", "module `ledger` has not started on this node").await;
}

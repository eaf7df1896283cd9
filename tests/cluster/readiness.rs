//! Tests that a starting node is not ready until it can serve all of its modules (INV-17).

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use outpost::{App, BoxError, Module, testing::NoServices};
use outpost_proto::admin::v1::Cluster;
use outpost_testkit::{nodes, until};
use outpost_tests::{
    cluster::{Setup, TestCluster},
    scrape::probe,
};

use crate::status::{durable, idle, no_problem, only_problem};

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
#[ignore = "slow"]
async fn store_outage_holds_back_only_a_starting_node() {
    let mut cluster = probed(2).set("store.timeout", "300ms").start(durable).await;
    responds(&cluster, "n2", "ok").await;
    cluster.store().fail();
    only_problem(&cluster, "n1", "is unreachable").await;
    cluster.set("node.start_timeout", "3s");
    cluster.try_add("n3").await.expect_err("the node should not start without its store");
    for node in ["n1", "n2"] {
        assert_eq!(probe(cluster.node(node).health_address().unwrap(), "/readyz").await.unwrap().0, 200);
    }
    cluster.store().heal();
    cluster.restart("n3").await;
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
async fn node_is_not_ready_even_if_no_other_can_start_the_module() {
    let is_broken = Arc::new(AtomicBool::new(true));
    let shared = Arc::clone(&is_broken);
    // A single node fails to start if a factory fails, so leave the module out on the first node.
    let program = move |node: &str| if node == "n1" { idle() } else { ledger(Arc::clone(&shared)) };
    let mut cluster = probed(1).start_each(program).await;
    for node in ["n2", "n3"] {
        cluster.add(node).await;
        let is_unready = |view: &Cluster| view.nodes.iter().any(|it| it.name == node && it.state == "unready");
        cluster.wait_until("an unready node", |view| is_unready(view).then_some(()).ok_or_else(String::new)).await;
        responds(&cluster, node, "module `ledger` has not started on this node").await;
    }
    is_broken.store(false, SeqCst);
    for node in ["n1", "n2", "n3"] {
        responds(&cluster, node, "ok").await;
    }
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

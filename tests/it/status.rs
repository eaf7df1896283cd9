//! INV-17: `outpost status` names the cause of failing calls, in one line.

use std::sync::Arc;

use outpost::{App, BoxError, Durable, Module, Shards, testing::Nothing};
use outpost_proto::admin::v1::Cluster;
use outpost_tests::{
    cluster::{TestCluster, nodes},
    keyed::{Rig, Tune, counter},
};

fn counters(rig: &Arc<Rig>) -> Module {
    counter(rig, Tune::Plain(|it| it)).sharded(Shards::new(6))
}

/// Returns a program with two durable modules.
fn durable() -> App {
    let limits = Module::new("limits", |_: Durable<u64>| async { Ok::<_, BoxError>(Nothing) });
    App::new("shop", "1").add(counters(&Arc::default()).durable()).add(limits)
}

/// Waits until a node lists exactly one problem, which contains `part`. Returns the problem.
async fn only_problem(cluster: &TestCluster, node: &str, part: &str) -> String {
    let look = |view: &Cluster| match view.problems.as_slice() {
        [problem] if problem.contains(part) => Ok(problem.clone()),
        problems => Err(format!("{problems:#?}")),
    };
    cluster.wait_until_at(node, part, look).await
}

async fn no_problem(cluster: &TestCluster) {
    let look = |view: &Cluster| {
        let all_serve = view.modules.iter().all(|module| module.state == "serving");
        if all_serve && view.problems.is_empty() { Ok(()) } else { Err(format!("{:#?}", view.problems)) }
    };
    cluster.wait_until("no problem", look).await;
}

#[tokio::test]
async fn wrong_store_is_one_line() {
    let cluster = nodes(3).set("store.url", "postgres://shop@127.0.0.1:1/shop?sslmode=disable").start(durable).await;
    let problem = only_problem(&cluster, "n1", "counter, limits: on n1, n2, n3, durable modules can't run").await;
    assert!(problem.ends_with("check `store.url` and the database"), "{problem}");
}

#[tokio::test]
async fn store_outage_is_one_line() {
    let cluster = nodes(3).set("store.timeout", "300ms").start(durable).await;
    no_problem(&cluster).await;
    cluster.store().fail();
    // The line names the nodes that host these modules, and the shards may not have spread to all nodes yet.
    let problem = only_problem(&cluster, "n1", "counter, limits: on ").await;
    assert!(problem.contains("store.db is unreachable"), "{problem}");
    cluster.store().heal();
    no_problem(&cluster).await;
}

#[tokio::test]
async fn factory_that_fails_everywhere_is_one_line() {
    let rig = Arc::new(Rig::default());
    rig.refuses_to_start.store(true, std::sync::atomic::Ordering::SeqCst);
    let cluster = nodes(3).start(move || App::new("shop", "1").add(counters(&rig))).await;
    only_problem(&cluster, "n1", "no licence (also on n2, n3)").await;
}

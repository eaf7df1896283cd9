//! Tests that a factory that hangs on one node does not keep a shard or module unavailable for long.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use outpost::{BoxError, Module, Shards, StateClass, testing::NoServices};
use outpost_tests::{
    admin::wait_serving,
    cluster::{Setup, TestCluster, nodes},
    counters::{PLAIN, add, app, value},
    keyed::{IdleCounter, counter, v1::CounterHandle},
};
use tokio::sync::watch;

/// Starts a cluster in which the `counter` factory hangs on `n3`.
async fn start(setup: Setup) -> TestCluster {
    let program = |node: &str| {
        let module = if node == "n3" {
            Module::entities("counter", std::future::pending::<IdleCounter<i64>>).state(StateClass::Ephemeral)
        } else {
            counter(&Arc::default(), PLAIN)
        };
        app(module.sharded(Shards::new(6)))
    };
    setup.start_each(program).await
}

#[tokio::test]
async fn shards_of_a_crashed_node_leave_the_node_where_their_start_hangs() {
    let mut cluster = start(nodes(3).set("cluster.lease_duration", "2s")).await;
    cluster.move_module("counter", "n2").await;
    cluster.kill("n2");
    wait_serving(&cluster, "counter", |it| it.shards_on("n1").count() == 6).await;
}

#[tokio::test]
async fn stopping_node_hands_its_shards_to_the_node_that_starts_them() {
    let mut cluster = start(nodes(3)).await;
    cluster.move_module("counter", "n2").await;
    let counters: CounterHandle = cluster.handle("n1");
    for key in 0..20 {
        counters.add(add(&key.to_string(), 1)).await.unwrap();
    }
    cluster.stop("n2").await;
    let counter = wait_serving(&cluster, "counter", |it| it.shards_on("n1").count() == 6).await;
    assert_eq!(counter.state_loss, None);
    for key in 0..20 {
        assert_eq!(value(&counters, &key.to_string()).await, 1);
    }
}

/// Crashes the owner of an unsharded module and waits for the failover. `delay` returns the duration of the nth factory
/// run after the crash. Returns the number of those runs.
async fn fail_over(delay: fn(usize) -> Duration) -> usize {
    let runs = Arc::new(AtomicUsize::new(0));
    let shared = Arc::clone(&runs);
    let (crashed, has_crashed) = watch::channel(false);
    let factory = move || {
        let delay = if *has_crashed.borrow() { delay(shared.fetch_add(1, SeqCst)) } else { Duration::ZERO };
        async move {
            tokio::time::sleep(delay).await;
            Ok::<_, BoxError>(NoServices)
        }
    };
    let setup = nodes(5).set("cluster.lease_duration", "2s");
    let mut cluster = setup.start(move || app(Module::new("model", factory.clone()).stateless())).await;
    cluster.move_module("model", "n2").await;
    crashed.send_replace(true);
    cluster.kill("n2");
    wait_serving(&cluster, "model", |it| it.state == "serving" && it.hosts[0].node != "n2").await;
    runs.load(SeqCst)
}

#[tokio::test]
async fn unsharded_module_leaves_the_node_where_its_start_hangs() {
    assert_eq!(fail_over(|run| Duration::from_secs(if run == 0 { 3600 } else { 0 })).await, 2);
}

#[tokio::test]
#[ignore = "slow"]
async fn slow_factory_is_interrupted_on_two_nodes_at_most() {
    assert_eq!(fail_over(|_| Duration::from_secs(5)).await, 3);
}

//! Tests that a node with a skewed clock takes no time-based actions.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::SeqCst},
    },
};

use outpost::{Shards, testing::set_clock_error};
use outpost_proto::admin::v1::{Cluster, PinRequest};
use outpost_testkit::until;
use outpost_tests::{
    admin::wait_serving,
    cluster::{Setup, TestCluster, nodes},
    counters::{PLAIN, add, app, value},
    keyed::{
        CounterControls, counter,
        v1::{CounterHandle, Later, Step},
    },
};

const HOUR_MS: i64 = 3_600_000;
const NAMES: [&str; 3] = ["n1", "n2", "n3"];

/// The clock skew of each node, in milliseconds.
type Errors = BTreeMap<&'static str, Arc<AtomicI64>>;

async fn start_with_clocks(setup: Setup) -> (TestCluster, Errors) {
    let rig = Arc::new(CounterControls::default());
    let errors: Errors = NAMES.into_iter().map(|name| (name, Arc::default())).collect();
    let shared = errors.clone();
    let program = move |name: &str| {
        let mut app = app(counter(&rig, PLAIN).sharded(Shards::new(2)));
        set_clock_error(&mut app, Arc::clone(&shared[name]));
        app
    };
    let cluster = setup.start_each(program).await;
    wait_serving(&cluster, "counter", |_| true).await;
    (cluster, errors)
}

/// Schedules a reminder that adds `amount` to a counter.
async fn add_later(counters: &CounterHandle, key: &str, amount: i64, after_ms: u64) {
    let later = Later { step: Some(Box::new(add(key, amount))), after_ms, every_ms: 0 };
    counters.add(Step { later: Some(Box::new(later)), ..add(key, 0) }).await.unwrap();
}

async fn has_fired(counters: &CounterHandle, key: &str) {
    until("a reminder", async || (value(counters, key).await == 1).then_some(()).ok_or_else(String::new)).await;
}

/// Waits until the cluster status reports clock skew on exactly these nodes.
async fn wait_for_skew(cluster: &TestCluster, nodes: &[&str]) {
    let look = |view: &Cluster| {
        let names =
            |node: &&str| view.problems.iter().any(|it| it.starts_with(&format!("on {node}, the system clock is 1h ")));
        let named: Vec<&str> = NAMES.into_iter().filter(names).collect();
        (named == nodes).then_some(()).ok_or_else(|| format!("{:?}", view.problems))
    };
    cluster.wait_until("clock skew to be reported", look).await;
}

async fn pin(cluster: &TestCluster, node: &str) {
    let request = PinRequest {
        module: "counter".to_owned(),
        node: node.to_owned(),
        reason: "a test".to_owned(),
        ttl_seconds: 600,
        ..PinRequest::default()
    };
    cluster.admin("n1").pin(request).await.unwrap();
    wait_serving(cluster, "counter", |it| it.shards_on(node).count() == 2).await;
}

#[tokio::test]
async fn node_that_joins_with_a_wrong_clock_fires_nothing_until_the_clock_is_set() {
    let (mut cluster, errors) = start_with_clocks(nodes(1)).await;
    let counters: CounterHandle = cluster.handle("n1");
    add_later(&counters, "hold", 1, 600_000).await;
    errors["n2"].store(HOUR_MS, SeqCst);
    cluster.add("n2").await;
    wait_for_skew(&cluster, &["n2"]).await;
    add_later(&counters, "before", 1, 0).await;
    has_fired(&counters, "before").await;

    pin(&cluster, "n2").await;
    add_later(&counters, "due", 1, 0).await;
    errors["n2"].store(0, SeqCst);
    has_fired(&counters, "due").await;
    assert_eq!(value(&counters, "hold").await, 0, "the reminder fired early");
    wait_for_skew(&cluster, &[]).await;
}

#[tokio::test]
async fn leader_clock_jump_keeps_pins_and_moves_reminders() {
    let (cluster, errors) = start_with_clocks(nodes(3)).await;
    let counters: CounterHandle = cluster.handle("n2");
    pin(&cluster, "n1").await;
    add_later(&counters, "hold", 1, 600_000).await;
    errors["n1"].store(HOUR_MS, SeqCst);
    add_later(&counters, "due", 1, 0).await;
    wait_for_skew(&cluster, &["n1"]).await;
    let seen = cluster.view_at("n1").await.modules.remove(0);
    assert!(seen.pin.is_some() && seen.state == "serving" && seen.shards_on("n1").count() == 2, "{seen:?}");
    assert_eq!(value(&counters, "due").await, 0);

    cluster.try_apply("# no rules").await.unwrap();
    has_fired(&counters, "due").await;
    wait_serving(&cluster, "counter", |it| it.shards_on("n1").count() == 0).await;
    assert_eq!(value(&counters, "hold").await, 0, "the reminder fired early");
}

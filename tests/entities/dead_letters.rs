//! Tests that a reminder is retried until it succeeds, and is dead-lettered if it keeps failing or crashes its node.

use std::sync::atomic::Ordering::SeqCst;

use futures_util::future::join_all;
use outpost_proto::admin::v1::{Delivery, DeliveryFilter, change_deliveries_request::Action};
use outpost_tests::{
    admin::{change_deliveries, wait_for_deliveries, wait_serving},
    cluster::{TestCluster, module, nodes},
    counters::{PLAIN, Register, STORED, add, healthy, start, stored, value, wait_for_problem, waiting, with_id},
    keyed::v1::{Later, Step},
    scrape,
};

/// Wraps a step in a reminder that is due immediately.
fn reminded(step: Step) -> Step {
    let key = step.key.clone();
    Step { later: Some(Box::new(Later { step: Some(Box::new(step)), ..Later::default() })), ..add(&key, 0) }
}

/// Waits until all `count` reminders are dead letters.
async fn dead(cluster: &TestCluster, count: u64) -> Vec<Delivery> {
    wait_for_deliveries(cluster, "counter", |list| {
        list.total == count && list.deliveries.iter().all(|it| it.is_dead_letter)
    })
    .await
    .deliveries
}

#[tokio::test]
async fn failing_reminder_is_retried_then_dead_lettered() {
    let setup = nodes(2).set("delivery.max_attempts", "2").set("metrics.listen", "127.0.0.1:0");
    let (mut cluster, counters, rig) = start(setup, PLAIN, STORED).await;
    rig.refusals.store(1, SeqCst);
    counters.add(reminded(add("eve", 1))).await.unwrap();
    wait_for_deliveries(&cluster, "counter", |list| list.total == 0).await;
    assert_eq!(stored(&cluster, "eve"), Some(1));

    rig.refusals.store(4, SeqCst);
    join_all(["ada", "bob"].map(|key| counters.add(reminded(add(key, 1))))).await;
    dead(&cluster, 2).await;
    cluster.kill("n1");
    cluster.restart("n1").await;
    dead(&cluster, 2).await;
    cluster.host_of("counter").await;
    cluster.move_module("counter", "n2").await;
    let reminder = &dead(&cluster, 2).await[0];
    assert_eq!((reminder.attempts, &*reminder.error), (2, "Unavailable: the provider is down"));
    wait_for_problem(&cluster, "reminders were dead-lettered").await;
    let labels = [("module", "counter"), ("kind", "reminder")];
    scrape::until(cluster.node("n2"), "outpost_deliveries_dead_letters", &labels, |it| it == 2.0).await;

    let bob = DeliveryFilter { key: "bob".to_owned(), ..DeliveryFilter::default() };
    assert_eq!(change_deliveries(&cluster, "counter", Action::Discard, bob).await, 1);
    assert_eq!(change_deliveries(&cluster, "counter", Action::Retry, DeliveryFilter::default()).await, 1);
    wait_for_deliveries(&cluster, "counter", |list| list.total == 0).await;
    assert_eq!([stored(&cluster, "ada"), stored(&cluster, "bob")], [Some(1), Some(0)]);
    healthy(&cluster).await;
}

#[tokio::test]
async fn dead_letters_can_be_managed_while_a_crashed_node_is_down() {
    let setup = nodes(3).set("delivery.max_attempts", "1");
    let (mut cluster, counters, rig) = start(setup, PLAIN, STORED).await;
    cluster.move_module("counter", "n1").await;
    rig.refusals.store(1, SeqCst);
    counters.add(reminded(add("ada", 1))).await.unwrap();
    dead(&cluster, 1).await;
    cluster.kill("n3");
    dead(&cluster, 1).await;
    assert_eq!(change_deliveries(&cluster, "counter", Action::Retry, DeliveryFilter::default()).await, 1);
}

#[tokio::test]
async fn panicking_reminder_rolls_back_without_restart() {
    let cases: [Register; 2] = [STORED, |it| it];
    for register in cases {
        let (cluster, counters, _) = start(nodes(1).set("delivery.max_attempts", "3"), PLAIN, register).await;
        let epoch = wait_serving(&cluster, "counter", |_| true).await.epoch;
        let panics = |key| Step { panics: true, ..add(key, 1) };
        join_all(["ada", "bob"].map(|key| counters.add(reminded(panics(key))))).await;
        join_all((0..20).map(|_| counters.add(panics("eve")))).await;
        assert_eq!(dead(&cluster, 2).await[0].attempts, 3);
        wait_for_problem(&cluster, "reminders were dead-lettered").await;
        assert_eq!(value(&counters, "ada").await, 0);
        assert_eq!(module(&cluster.view_at("n1").await, "counter").unwrap().epoch, epoch);
    }
}

#[tokio::test]
async fn reminder_interrupted_by_three_crashes_is_dead_lettered() {
    let (mut cluster, counters, rig) = start(nodes(1), PLAIN, STORED).await;
    rig.calls.shut(true);
    // The reminders are refused until the restart, after which both are due at once.
    rig.refusals.store(usize::MAX, SeqCst);
    join_all(["ada", "bob"].map(|key| counters.add(reminded(waiting(add(key, 1)))))).await;
    cluster.stop("n1").await;
    rig.refusals.store(0, SeqCst);
    cluster.restart("n1").await;
    // Both reminders are in flight during the first two crashes. After that, they run one at a time.
    for arrivals in [2, 4, 5] {
        rig.calls.reached(arrivals).await;
        cluster.kill("n1");
        rig.calls.wait_until_empty().await;
        rig.calls.shut(arrivals < 5);
        cluster.restart("n1").await;
    }
    let reminder = &dead(&cluster, 1).await[0];
    assert!(reminder.error.contains("three crashes"), "{reminder:?}");
    assert_eq!(value(&cluster.handle("n1"), &reminder.key).await, 0);
    assert_eq!(rig.firings.load(SeqCst), 1);
}

#[tokio::test]
async fn client_cannot_forge_reminder_firing() {
    let (cluster, counters, rig) = start(nodes(1), PLAIN, |it| it).await;
    rig.refusals.store(usize::MAX, SeqCst);
    counters.add(reminded(add("ada", 1))).await.unwrap();
    wait_for_deliveries(&cluster, "counter", |list| list.deliveries.iter().any(|it| !it.error.is_empty())).await;
    let firing = rig.last_firing.lock().unwrap().clone();
    let mut forged = with_id(add("ada", 0), &firing);
    forged.metadata_mut().insert("idempotency-key", firing.parse().unwrap());
    counters.add(forged).await.unwrap();
    assert_eq!(wait_for_deliveries(&cluster, "counter", |_| true).await.total, 1);
}

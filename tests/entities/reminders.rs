//! Tests that reminders survive moves, splits, evictions and crashes.

use std::{sync::atomic::Ordering::SeqCst, time::Duration};

use outpost::{Shards, StateClass};
use outpost_testkit::until;
use outpost_tests::{
    admin::{split, wait_for_deliveries, wait_serving},
    cluster::nodes,
    counters::{PLAIN, Register, accept_saves, add, refuse_saves, start, stored, value},
    errors::refused,
    keyed::{
        Tune,
        v1::{Later, Step},
    },
    scrape,
};
use tokio::time::Instant;
use tonic::Code;

/// Returns a step that schedules a reminder to increment the counter.
fn later(key: &str, after_ms: u64, every_ms: u64) -> Step {
    Step { later: Some(Box::new(Later { step: Some(Box::new(add(key, 1))), after_ms, every_ms })), ..add(key, 0) }
}

#[tokio::test]
async fn reminders_follow_moves_and_splits_and_take_effect_once() {
    // With this memory limit, most durable entities are evicted before their reminder is due.
    tokio::join!(
        follow_moves_and_splits(|it| it.memory_limit(8000), |it| it.sharded(Shards::new(1)).state(StateClass::Durable)),
        follow_moves_and_splits(PLAIN, |it| it.sharded(Shards::new(1))),
    );
}

async fn follow_moves_and_splits(tune: Tune, register: Register) {
    let (cluster, counters, _) = start(nodes(2), tune, register).await;
    counters.add(later("ada", 3_600_000, 0)).await.unwrap();
    for key in 0..60 {
        counters.add(later(&key.to_string(), key * 10, 0)).await.unwrap();
    }
    cluster.move_module("counter", "n2").await;
    split(&cluster, "counter", 3).await.unwrap();
    wait_serving(&cluster, "counter", |it| it.shards.len() == 3).await;
    cluster.move_module("counter", "n1").await;
    // The list is not a snapshot, so while short reminders are firing, its rows and its total can disagree.
    let list = wait_for_deliveries(&cluster, "counter", |list| {
        list.total == 1 && list.deliveries.iter().map(|delivery| &delivery.key).eq(["ada"])
    });
    let left = &list.await.deliveries[0];
    assert_eq!([&left.key, &left.name, &left.method], ["ada", "later", "/keyed.v1.Counter/Add"]);
    for key in 0..60 {
        assert_eq!(value(&counters, &key.to_string()).await, 1);
    }
}

#[tokio::test]
async fn periodic_reminder_repeats_until_it_is_cancelled() {
    let (cluster, counters, rig) = start(nodes(1).set("metrics.listen", "127.0.0.1:0"), PLAIN, |it| it).await;
    refused(counters.add(Step { key: "bob".into(), ..later("ada", 0, 0) }).await, Code::Internal, "the entity's key");
    counters.add(later("ada", 0, 1)).await.unwrap();
    until("three firings", async || (rig.firings.load(SeqCst) >= 3).then_some(()).ok_or_else(String::new)).await;
    // Make a firing queue up behind the call that cancels the reminder.
    rig.calls.shut(true);
    let cancel = counters.add(Step { later: Some(Box::default()), waits: true, ..add("ada", 0) });
    let (last, ()) = tokio::join!(cancel, async {
        scrape::until(cluster.node("n1"), "outpost_module_calls_in_flight", &[("module", "counter")], |calls| {
            calls > 1.0
        })
        .await;
        rig.calls.shut(false);
    });
    wait_for_deliveries(&cluster, "counter", |list| list.total == 0).await;
    assert_eq!(value(&counters, "ada").await, last.unwrap().get_ref().value);
}

#[tokio::test]
async fn durable_reminders_outlive_failures_and_a_crash_and_catch_up_at_their_rate() {
    let (mut cluster, counters, rig) =
        start(nodes(1), |it| it.reminder_rate(50), |it| it.sharded(Shards::new(4)).state(StateClass::Durable)).await;
    let keys: Vec<String> = (0..25).map(|key| key.to_string()).collect();
    rig.calls.shut(true);
    for key in &keys {
        let step = Some(Box::new(Step { waits: true, ..add(key, 1) }));
        counters.add(Step { later: Some(Box::new(Later { step, ..Later::default() })), ..add(key, 0) }).await.unwrap();
    }
    rig.calls.reached(25).await;
    refuse_saves(&cluster, "NEW.state = '1'");
    rig.calls.shut(false);
    wait_for_deliveries(&cluster, "counter", |list| {
        list.total == 25 && list.deliveries[0].error.contains("could not confirm")
    })
    .await;
    cluster.kill("n1");
    accept_saves(&cluster);
    let began = Instant::now();
    cluster.restart("n1").await;
    until("all firings", async || {
        keys.iter().all(|key| stored(&cluster, key) == Some(1)).then_some(()).ok_or_else(String::new)
    })
    .await;
    assert!(began.elapsed() >= Duration::from_millis(400), "25 firings at 50 a second took {:?}", began.elapsed());
    wait_for_deliveries(&cluster, "counter", |list| list.total == 0).await;
}

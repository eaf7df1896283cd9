//! Reminders fire, whatever happens to their entity meanwhile.

use outpost::{Shards, StateClass};
use outpost_proto::admin::v1::{RemindersRequest, RemindersResponse};
use outpost_tests::scrape;

use super::*;

/// Asks a counter to add 1 later.
fn later(key: &str, after_ms: u64, every_ms: u64) -> Step {
    Step { later: Some(Box::new(Later { step: Some(Box::new(add(key, 1))), after_ms, every_ms })), ..add(key, 0) }
}

pub(super) async fn listed(cluster: &TestCluster, fact: impl Fn(&RemindersResponse) -> bool) -> RemindersResponse {
    until("a list of reminders", async || {
        let request = RemindersRequest { module: "counter".to_owned(), limit: 3, ..RemindersRequest::default() };
        let list = cluster.any_admin().reminders(request).await.unwrap().into_inner();
        if fact(&list) { Ok(list) } else { Err(format!("{list:?}")) }
    })
    .await
}

#[tokio::test]
async fn reminders_follow_moves_and_splits_and_take_effect_once() {
    let setup = nodes(2).voters(1);
    let (cluster, counters, _) =
        start(setup, Tune::Own(|it, rows| it.with(rows).memory(8000)), |it| it.sharded(Shards::new(1))).await;
    counters.add(later("ada", 3_600_000, 0)).await.unwrap();
    for key in 0..60 {
        counters.add(later(&key.to_string(), key * 10, 0)).await.unwrap();
    }
    cluster.move_module("counter", "n2").await;
    split(&cluster, "counter", 3).await.unwrap();
    at_rest(&cluster, "counter", |it| it.shards.len() == 3).await;
    cluster.move_module("counter", "n1").await;
    let left = &listed(&cluster, |list| list.total == 1).await.reminders[0];
    assert_eq!([&left.key, &left.name, &left.method], ["ada", "later", "/keyed.v1.Counter/AddOnce"]);
    for key in 0..60 {
        assert_eq!(value(&counters, &key.to_string()).await, 1);
    }
}

#[tokio::test]
async fn periodic_reminder_repeats_until_it_is_cancelled() {
    let (cluster, counters, rig) = start(nodes(1).set("metrics.listen", "127.0.0.1:0"), IN_MEMORY, |it| it).await;
    refused(counters.add(Step { key: "bob".into(), ..later("ada", 0, 0) }).await, Code::Internal, "the entity's key");
    counters.add(later("ada", 0, 1)).await.unwrap();
    until("three firings", async || (rig.firings.load(SeqCst) >= 3).then_some(()).ok_or_else(String::new)).await;
    // A firing queues up behind the call that cancels it.
    rig.calls.shut(true);
    let cancel = counters.add(Step { later: Some(Box::default()), waits: true, ..add("ada", 0) });
    let (last, ()) = tokio::join!(cancel, async {
        scrape::until(cluster.node("n1"), "outpost_module_calls_in_flight", &[("module", "counter")], |calls| {
            calls > 1.0
        })
        .await;
        rig.calls.shut(false);
    });
    listed(&cluster, |list| list.total == 0).await;
    assert_eq!(value(&counters, "ada").await, last.unwrap().get_ref().value);
}

#[tokio::test]
async fn durable_reminders_outlive_failures_and_a_crash_and_catch_up_at_their_rate() {
    let (mut cluster, counters, rig) = start(nodes(1), Tune::Own(|it, rows| it.with(rows).reminder_rate(50)), |it| {
        it.sharded(Shards::new(4)).state(StateClass::Durable)
    })
    .await;
    let keys: Vec<String> = (0..25).map(|key| key.to_string()).collect();
    rig.calls.shut(true);
    for key in &keys {
        let step = Some(Box::new(Step { waits: true, ..add(key, 1) }));
        counters.add(Step { later: Some(Box::new(Later { step, ..Later::default() })), ..add(key, 0) }).await.unwrap();
    }
    rig.calls.reached(25).await;
    rig.is_broken.store(true, SeqCst);
    rig.calls.shut(false);
    listed(&cluster, |list| list.total == 25 && list.reminders[0].error.contains("failed to save")).await;
    cluster.kill("n1");
    rig.is_broken.store(false, SeqCst);
    let began = Instant::now();
    cluster.restart("n1").await;
    until("all firings", async || {
        keys.iter().all(|key| rig.stored(key) == Some(1)).then_some(()).ok_or_else(String::new)
    })
    .await;
    assert!(began.elapsed() >= Duration::from_millis(400), "25 firings at 50 a second took {:?}", began.elapsed());
    listed(&cluster, |list| list.total == 0).await;
}

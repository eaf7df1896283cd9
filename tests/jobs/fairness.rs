//! Tests that a slow key or entity doesn't starve the others.

use outpost::{Queue, Rate};
use outpost_tests::{
    cluster::nodes,
    durations::{HOUR, SECOND},
};
use tokio::time::Instant;

use crate::fixture::{
    LedgerCall, MAIL, Office, Program, ProviderCall, ProviderMailArgs, ProviderNotifyArgs, hanging, task, task_in,
};

#[tokio::test]
async fn hanging_key_does_not_stop_other_keys() {
    let program = Program::with_provider(|it| {
        let limited = Queue::of::<ProviderNotifyArgs>().key(|args| args.task.group.clone()).concurrency_per_key(3);
        let unlimited = Queue::of::<ProviderMailArgs>().key(|args| {
            assert!(args.task.group != "panic", "panic injected by test");
            args.task.group.clone()
        });
        it.queue(limited).queue(unlimited)
    });
    let office = Office::start(nodes(1), program).await;
    office
        .send_many(1000, |number| ProviderCall::mail(hanging(task_in("slow", &number.to_string()))).unordered())
        .await;
    office
        .send_many(1000, |number| ProviderCall::notify(hanging(task_in("slow", &number.to_string()))).unordered())
        .await;
    office.rig.latch.reached(64).await;
    office.send_many(40, |number| ProviderCall::mail(task(&format!("fast-mail-{number}")))).await;
    office.send_many(40, |number| ProviderCall::notify(task_in("fast", &format!("fast-notify-{number}")))).await;
    office.send("ada", [ProviderCall::mail(task_in("panic", "fast-panic"))]).await;
    office.rig.attempted("fast", 81).await;

    office.rig.latch.shut(false);
    office.cluster.wait_idle().await;
    assert_eq!(office.rig.count(""), 2081);
}

#[tokio::test]
#[ignore = "slow"]
async fn hanging_entity_does_not_stop_other_entities() {
    const CALLS: usize = 320;
    let office = Office::start(nodes(1), Program::PLAIN).await;
    office
        .send_many(CALLS, |number| {
            LedgerCall::apply("slow", hanging(task_in("slow", &format!("slow-{number}")))).unordered()
        })
        .await;
    office.rig.latch.reached(1).await;
    let sent_at = Instant::now();
    office.send_many(40, |number| LedgerCall::apply(number.to_string(), task(&format!("fast-{number}")))).await;
    office.rig.attempted("fast", 40).await;
    assert!(sent_at.elapsed() < 10 * SECOND, "the other entities waited for {:?}", sent_at.elapsed());

    office.rig.latch.shut(false);
    // The entity handles one call at a time, so the whole backlog can take longer than a single wait allows.
    for count in (40..=CALLS).step_by(40) {
        office.rig.attempted("slow-", count).await;
    }
    office.cluster.wait_idle().await;
    assert_eq!(office.applied("slow").await.len(), CALLS);
}

#[tokio::test]
async fn many_throttled_keys_do_not_stop_other_keys() {
    // This is more than the number of attempts that one shard can have in flight.
    const KEYS: usize = 300;
    let program = Program::with_provider(|it| {
        it.queue(Queue::of::<ProviderMailArgs>().key(|args| args.task.group.clone()).rate_per_key(Rate::per_hour(1)))
    });
    let office = Office::start(nodes(1), program).await;
    office.send("ada", (0..2 * KEYS).map(|number| ProviderCall::mail(task(&(number / 2).to_string())))).await;
    office.cluster.wait_idle().await;
    office.send("ada", [ProviderCall::mail(task("new")).untyped(), ProviderCall::charge(task("new")).untyped()]).await;
    office.cluster.wait_idle().await;
    assert_eq!(office.rig.count(""), KEYS + 2);
    office.wait_for_method(MAIL, |it| it.throttled == KEYS as u64).await;
    office.cluster.advance(HOUR).await;
    assert_eq!(office.rig.count(""), 2 * KEYS + 2);
}

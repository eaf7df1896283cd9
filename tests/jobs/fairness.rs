//! Tests that a slow key or entity doesn't starve the others.

use outpost::{Queue, Rate};
use outpost_tests::{
    cluster::nodes,
    durations::{HOUR, SECOND},
    steps::{LedgerCall, MAIL, Program, ProviderCall, Steps, hanging, task, task_in},
};
use tokio::time::Instant;

#[tokio::test]
async fn hanging_key_does_not_stop_other_keys() {
    let program = Program::with_provider(|it| {
        let limited = Queue::new(ProviderCall::notify).key(|task| task.group.clone()).concurrency_per_key(3);
        let unlimited = Queue::new(ProviderCall::mail).key(|task| {
            assert!(task.group != "panic", "panic injected by test");
            task.group.clone()
        });
        it.queue(limited).queue(unlimited)
    });
    let steps = Steps::start(nodes(1), program).await;
    steps
        .send_many(1000, |number| ProviderCall::mail(&hanging(task_in("slow", &number.to_string()))).unordered())
        .await;
    steps
        .send_many(1000, |number| ProviderCall::notify(&hanging(task_in("slow", &number.to_string()))).unordered())
        .await;
    steps.rig.latch.reached(64).await;
    steps.send_many(40, |number| ProviderCall::mail(&task(&format!("fast-mail-{number}")))).await;
    steps.send_many(40, |number| ProviderCall::notify(&task_in("fast", &format!("fast-notify-{number}")))).await;
    steps.send("ada", [ProviderCall::mail(&task_in("panic", "fast-panic"))]).await;
    steps.rig.attempted("fast", 81).await;

    steps.rig.latch.shut(false);
    steps.cluster.wait_idle().await;
    assert_eq!(steps.rig.count(""), 2081);
}

#[tokio::test]
#[ignore = "slow"]
async fn hanging_entity_does_not_stop_other_entities() {
    const CALLS: usize = 320;
    let steps = Steps::start(nodes(1), Program::PLAIN).await;
    steps
        .send_many(CALLS, |number| LedgerCall::apply(&hanging(task_in("slow", &format!("slow-{number}")))).unordered())
        .await;
    steps.rig.latch.reached(1).await;
    let sent_at = Instant::now();
    steps.send_many(40, |number| LedgerCall::apply(&task(&format!("fast-{number}")))).await;
    steps.rig.attempted("fast", 40).await;
    assert!(sent_at.elapsed() < 10 * SECOND, "the other entities waited for {:?}", sent_at.elapsed());

    steps.rig.latch.shut(false);
    // The entity handles one call at a time, so the whole backlog can take longer than a single wait allows.
    for count in (40..=CALLS).step_by(40) {
        steps.rig.attempted("slow-", count).await;
    }
    steps.cluster.wait_idle().await;
    assert_eq!(steps.applied("slow").await.len(), CALLS);
}

#[tokio::test]
async fn many_throttled_keys_do_not_stop_other_keys() {
    // This is more than the number of attempts that one shard can have in flight.
    const KEYS: usize = 300;
    let program = Program::with_provider(|it| {
        it.queue(Queue::new(ProviderCall::mail).key(|task| task.group.clone()).rate_per_key(Rate::per_hour(1)))
    });
    let steps = Steps::start(nodes(1), program).await;
    steps.send("ada", (0..2 * KEYS).map(|number| ProviderCall::mail(&task(&(number / 2).to_string())))).await;
    steps.cluster.wait_idle().await;
    steps.send("ada", [ProviderCall::mail(&task("new")), ProviderCall::charge(&task("new"))]).await;
    steps.cluster.wait_idle().await;
    assert_eq!(steps.rig.count(""), KEYS + 2);
    steps.wait_for_method(MAIL, |it| it.throttled == KEYS as u64).await;
    steps.cluster.advance(HOUR).await;
    assert_eq!(steps.rig.count(""), 2 * KEYS + 2);
}

//! Tests delayed, unordered and paused calls.

use std::time::Duration;

use outpost::Queue;
use outpost_tests::{
    cluster::nodes,
    durations::{DAY, HOUR, MINUTE},
    engine::Engine,
    errors::outage,
    on_both_engines,
    steps::{CHARGE, FINISHED, LedgerCall, MAIL, Program, ProviderCall, Steps, hanging, replied, task, task_in},
};

on_both_engines!(delay_survives_a_move_and_is_not_lag);

async fn delay_survives_a_move_and_is_not_lag(engine: Engine) {
    let steps = Steps::start(engine.nodes(2), Program::PLAIN).await;
    let now = steps.cluster.now();
    let calls = [
        LedgerCall::apply(&task_in("account", "tomorrow")).at(now + DAY),
        LedgerCall::apply(&task_in("account", "later")).after(HOUR),
        LedgerCall::apply(&task_in("account", "never")).after(Duration::MAX),
        LedgerCall::apply(&task_in("account", "now")),
    ];
    steps.send("ada", calls).await;
    steps.cluster.advance(50 * MINUTE).await;
    for node in ["n2", "n1"] {
        assert_eq!(steps.applied("account").await, ["now"]);
        let backlog = steps.backlog("ledger").await;
        assert_eq!(backlog.lag_ms, None, "{backlog:?}");
        assert_eq!(backlog.methods[0].pending, 3, "{backlog:?}");
        steps.cluster.move_module("sender", node).await;
        steps.cluster.wait_idle().await;
    }
    steps.send("ada", [LedgerCall::apply(&task_in("account", "overdue")).at(now - DAY).within(HOUR)]).await;
    steps.cluster.advance(10 * MINUTE).await;
    assert_eq!(steps.applied("account").await, ["now", "overdue", "later"]);
    steps.cluster.advance(23 * HOUR).await;
    assert_eq!(steps.applied("account").await, ["now", "overdue", "later", "tomorrow"]);
}

#[tokio::test]
async fn unordered_call_neither_waits_nor_blocks() {
    let program = Program::with_provider(|it| it.queue(Queue::new(ProviderCall::mail).unordered()));
    let steps = Steps::start(nodes(1).set("delivery.max_attempts", "1"), program).await;
    steps.rig.fail("dead", 1, outage());
    let mut calls = vec![
        ProviderCall::charge(&task("dead")).unordered(),
        ProviderCall::charge(&hanging(task("ordered-first"))),
        ProviderCall::charge(&task("ordered-second")),
    ];
    for number in 0..5 {
        calls.push(ProviderCall::charge(&hanging(task(&format!("call-{number}")))).unordered());
        calls.push(ProviderCall::mail(&hanging(task(&format!("queue-{number}")))));
    }
    steps.send("ada", calls).await;
    steps.rig.latch.reached(11).await;
    assert_eq!(["call", "queue", "ordered"].map(|id| steps.rig.count(id)), [5, 5, 1]);
    steps.rig.latch.shut(false);
    steps.cluster.wait_idle().await;
    assert_eq!(["call", "queue", "ordered"].map(|id| steps.rig.count(id)), [5, 5, 2]);
    assert_eq!(steps.backlog("provider").await.dead_letters, 1);
}

#[tokio::test]
async fn paused_calls_and_replies_wait_until_they_are_resumed() {
    let program = Program::with_provider(|it| it.queue(Queue::new(ProviderCall::mail).concurrency(2)));
    let steps = Steps::start(nodes(2).set("delivery.max_attempts", "1"), program).await;
    steps.spread_senders().await;
    for method in ["Provider/Charge", MAIL, FINISHED] {
        steps.cluster.pause(method).await;
    }
    steps.send_many(40, |number| ProviderCall::charge(&task(&format!("charge-{number}")))).await;
    steps.send_many(40, |number| ProviderCall::mail(&task(&format!("mail-{number}")))).await;
    steps.send("ada", [replied(ProviderCall::notify(&task("notify")))]).await;
    steps.cluster.advance(DAY).await;
    assert_eq!(["charge", "mail", "notify", "reply"].map(|id| steps.rig.count(id)), [0, 0, 1, 0]);

    for method in [CHARGE, MAIL, FINISHED] {
        steps.cluster.resume(method).await;
    }
    steps.cluster.wait_idle().await;
    assert_eq!(["charge", "mail", "notify", "reply"].map(|id| steps.rig.count(id)), [40, 40, 1, 1]);
}

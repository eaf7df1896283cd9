//! Tests delayed, unordered and paused calls.

use std::time::Duration;

use outpost::Queue;
use outpost_tests::{
    cluster::nodes,
    durations::{DAY, HOUR, MINUTE},
    engine::Engine,
    errors::outage,
    on_both_engines,
};

use crate::fixture::{
    CHARGED, LedgerCall, MAIL, NOTIFY, Office, Program, ProviderCall, ProviderMailArgs, SenderCall, hanging, task,
    task_in,
};

on_both_engines!(delay_survives_a_move_and_is_not_lag);

async fn delay_survives_a_move_and_is_not_lag(engine: Engine) {
    let office = Office::start(engine.nodes(2), Program::PLAIN).await;
    let now = office.cluster.now();
    let calls = [
        LedgerCall::apply("account", task_in("account", "tomorrow")).at(now + DAY),
        LedgerCall::apply("account", task_in("account", "later")).after(HOUR),
        LedgerCall::apply("account", task_in("account", "never")).after(Duration::MAX),
        LedgerCall::apply("account", task_in("account", "now")),
    ];
    office.send("ada", calls).await;
    office.cluster.advance(50 * MINUTE).await;
    for node in ["n2", "n1"] {
        assert_eq!(office.applied("account").await, ["now"]);
        let backlog = office.backlog("ledger").await;
        assert_eq!(backlog.lag_ms, None, "{backlog:?}");
        assert_eq!(backlog.methods[0].pending, 3, "{backlog:?}");
        office.cluster.move_module("sender", node).await;
        office.cluster.wait_idle().await;
    }
    office.send("ada", [LedgerCall::apply("account", task_in("account", "overdue")).at(now - DAY).within(HOUR)]).await;
    office.cluster.advance(10 * MINUTE).await;
    assert_eq!(office.applied("account").await, ["now", "overdue", "later"]);
    office.cluster.advance(23 * HOUR).await;
    assert_eq!(office.applied("account").await, ["now", "overdue", "later", "tomorrow"]);
}

#[tokio::test]
async fn unordered_call_neither_waits_nor_blocks() {
    let program = Program::with_provider(|it| it.queue(Queue::of::<ProviderMailArgs>().unordered()));
    let office = Office::start(nodes(1).set("delivery.max_attempts", "1"), program).await;
    office.rig.fail("dead", 1, outage());
    let mut calls = vec![
        ProviderCall::charge(task("dead")).unordered().untyped(),
        ProviderCall::charge(hanging(task("ordered-first"))).untyped(),
        ProviderCall::charge(task("ordered-second")).untyped(),
    ];
    for number in 0..5 {
        calls.push(ProviderCall::charge(hanging(task(&format!("call-{number}")))).unordered().untyped());
        calls.push(ProviderCall::mail(hanging(task(&format!("queue-{number}")))).untyped());
    }
    office.send("ada", calls).await;
    office.rig.latch.reached(11).await;
    assert_eq!(["call", "queue", "ordered"].map(|id| office.rig.count(id)), [5, 5, 1]);
    office.rig.latch.shut(false);
    office.cluster.wait_idle().await;
    assert_eq!(["call", "queue", "ordered"].map(|id| office.rig.count(id)), [5, 5, 2]);
    assert_eq!(office.backlog("provider").await.dead_letters, 1);
}

#[tokio::test]
async fn paused_calls_and_replies_wait_until_they_are_resumed() {
    let program = Program::with_provider(|it| it.queue(Queue::of::<ProviderMailArgs>().concurrency(2)));
    let office = Office::start(nodes(2).set("delivery.max_attempts", "1"), program).await;
    office.spread_senders().await;
    for method in ["Provider/notify", MAIL, CHARGED] {
        office.cluster.pause(method).await;
    }
    office.send_many(40, |number| ProviderCall::notify(task(&format!("notify-{number}")))).await;
    office.send_many(40, |number| ProviderCall::mail(task(&format!("mail-{number}")))).await;
    office.send("ada", [ProviderCall::charge(task("charge")).reply_to(SenderCall::charged)]).await;
    office.cluster.advance(DAY).await;
    assert_eq!(["notify", "mail", "charge", "reply"].map(|id| office.rig.count(id)), [0, 0, 1, 0]);

    for method in [NOTIFY, MAIL, CHARGED] {
        office.cluster.resume(method).await;
    }
    office.cluster.wait_idle().await;
    assert_eq!(["notify", "mail", "charge", "reply"].map(|id| office.rig.count(id)), [40, 40, 1, 1]);
}

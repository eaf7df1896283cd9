//! INV-26: a call that has failed never takes effect later, even if its deadline races an attempt.

use std::time::Duration;

use futures_util::future::join_all;
use outpost::{Queue, Rate, StateClass};
use outpost_tests::{
    counters::Register,
    durations::{DAY, HOUR, MILLISECOND, MINUTE, SECOND},
    engine::Engine,
    errors::{outage, refusal, too_many_requests},
    on_both_engines,
    steps::{
        APPLY, CHARGE, CacheCall, LedgerCall, Program, ProviderCall, Steps, external_ledger, hanging, replied, task,
        v1::Task,
    },
};
use tokio::time::Instant;

on_both_engines!(outcome_matches_the_change_when_deadlines_race_attempts);

async fn outcome_matches_the_change_when_deadlines_race_attempts(engine: Engine) {
    const CALLS: u64 = 60;
    let steps = Steps::start(engine.nodes(2), Program::PLAIN).await;
    steps.spread_senders().await;
    steps.place("ledger/0", "n2").await;
    // A slow store keeps commits in flight when the deadline passes.
    steps.cluster.store().slow(40 * MILLISECOND);
    let mut sends = Vec::new();
    for number in 0..CALLS {
        let id = number.to_string();
        let call = LedgerCall::apply(&Task { work_ms: number * 20, ..task(&id) }).within(SECOND);
        let steps = &steps;
        sends.push(async move { steps.send(&id, [replied(call)]).await });
    }
    join_all(sends).await;
    for number in 0..CALLS {
        steps.wait_for_outcomes(&number.to_string(), 1).await;
    }
    steps.cluster.store().heal();
    steps.cluster.wait_idle().await;
    for number in 0..CALLS {
        let id = number.to_string();
        // Reading an account waits for any attempt that is still running.
        let changes = steps.applied(&id).await.len();
        let outcome = if changes == 0 { "failed: DeadlineExceeded" } else { "done" };
        assert_eq!(steps.outcomes(&id).await, [format!("{id} {outcome}")]);
        assert!(changes <= 1, "task `{id}` was applied {changes} times");
    }
    assert_eq!(steps.applied(&(CALLS - 1).to_string()).await, [""; 0], "the slowest call should miss its deadline");
    assert_eq!(engine.sql("SELECT count(*) FROM outpost_outbox").await, ["0"]);
}

#[tokio::test]
async fn attempt_that_outlives_its_call_changes_nothing() {
    const ONE_ATTEMPT: Register = |it| it.queue(Queue::new(LedgerCall::apply).timeout(2 * SECOND).max_attempts(1));
    let engine = Engine::sqlite();
    let steps = Steps::start(engine.nodes(1), Program { ledger: ONE_ATTEMPT, ..Program::PLAIN }).await;
    let calls = [
        replied(LedgerCall::apply(&hanging(task("deadline"))).within(SECOND)),
        replied(LedgerCall::apply(&hanging(task("timeout")))),
        replied(CacheCall::apply(&hanging(task("in-memory"))).within(SECOND)),
        replied(ProviderCall::charge(&hanging(task("plain"))).within(SECOND)),
        replied(ProviderCall::charge(&task("never-started")).within(Duration::ZERO)),
        ProviderCall::mail(&hanging(task("one-way"))).within(SECOND),
    ];
    steps.send("ada", calls).await;
    let expected = [
        "deadline failed: DeadlineExceeded",
        "in-memory unknown: DeadlineExceeded",
        "never-started failed: DeadlineExceeded",
        "plain unknown: DeadlineExceeded",
        "timeout failed: DeadlineExceeded",
    ];
    assert_eq!(steps.wait_for_outcomes("ada", 5).await, expected);
    steps.rig.latch.shut(false);
    steps.cluster.wait_idle().await;
    assert_eq!([steps.applied("deadline").await, steps.applied("timeout").await], [[""; 0]; 2]);
    assert_eq!(steps.outcomes("ada").await, expected);
    assert_eq!([steps.rig.count("one-way"), steps.rig.count("never-started")], [1, 0]);
    assert_eq!(engine.sql("SELECT count(*) FROM outpost_outbox").await, ["0"], "an expired call is not a dead letter");
}

#[tokio::test]
async fn deadline_expires_behind_a_backlog() {
    let program = Program::with_provider(|it| {
        it.queue(Queue::new(ProviderCall::mail).rate(Rate::per_hour(1)).unordered())
            .queue(Queue::new(ProviderCall::notify).concurrency(1).unordered())
    });
    let engine = Engine::sqlite();
    let steps = Steps::start(engine.nodes(1), program).await;
    steps.cluster.pause(CHARGE).await;
    steps.send_many(300, |number| ProviderCall::charge(&task(&format!("backlog-{number}")))).await;
    steps.send_many(300, |number| ProviderCall::mail(&task(&format!("backlog-{number}")))).await;
    steps.send_many(300, |number| ProviderCall::notify(&hanging(task(&format!("backlog-{number}"))))).await;
    steps.rig.attempted("backlog", 2).await;

    // The first sender has a backlog of its own, and the second doesn't.
    for sender in ["sender-0", "ada"] {
        let calls = [
            ProviderCall::charge(&task("paused")),
            ProviderCall::mail(&task("rate")),
            ProviderCall::notify(&task("slot")),
        ];
        steps.send(sender, calls.map(|call| replied(call.within(500 * MILLISECOND)))).await;
    }
    let sent_at = Instant::now();
    for sender in ["sender-0", "ada"] {
        let expected = ["paused", "rate", "slot"].map(|id| format!("{id} failed: DeadlineExceeded"));
        assert_eq!(steps.wait_for_outcomes(sender, 3).await, expected);
    }
    assert!(sent_at.elapsed() < 10 * SECOND, "the deadlines took {:?}", sent_at.elapsed());
    assert_eq!(steps.rig.count("backlog"), 2);
}

#[tokio::test]
async fn advancing_the_clock_expires_deadlines() {
    let program = Program::with_provider(|it| {
        it.queue(Queue::new(ProviderCall::mail).rate(Rate::new(1, 7 * DAY)))
            .queue(Queue::new(ProviderCall::notify).backoff(DAY, DAY))
    });
    let engine = Engine::sqlite();
    let steps = Steps::start(engine.nodes(1), program).await;
    steps.cluster.pause(APPLY).await;
    steps.send("bob", [ProviderCall::mail(&task("first"))]).await;
    steps.cluster.wait_idle().await;
    steps.rig.fail("backoff", 1, outage());
    steps.rig.fail("deferred", 1, too_many_requests(DAY));
    steps.rig.fail("delayed", 1, too_many_requests(DAY));
    let calls = [
        LedgerCall::apply(&task("paused")),
        ProviderCall::mail(&task("throttled")),
        ProviderCall::notify(&task("backoff")),
        ProviderCall::charge(&task("deferred")),
        ProviderCall::charge(&task("delayed")).after(50 * MINUTE),
    ];
    steps.send("ada", calls.map(|call| replied(call.within(HOUR)))).await;
    steps.cluster.advance(55 * MINUTE).await;
    assert_eq!(steps.outcomes("ada").await, [""; 0]);
    steps.cluster.advance(10 * MINUTE).await;
    let expected = [
        "backoff unknown: DeadlineExceeded",
        "deferred unknown: DeadlineExceeded",
        "paused failed: DeadlineExceeded",
        "throttled failed: DeadlineExceeded",
    ];
    assert_eq!(steps.outcomes("ada").await, expected);
    // A deadline is counted from the end of the delay.
    steps.cluster.advance(50 * MINUTE).await;
    assert_eq!(steps.outcomes("ada").await[2], "delayed unknown: DeadlineExceeded");
}

/// The new owner of a sender cannot know whether its predecessor made an attempt.
#[tokio::test]
async fn call_that_was_running_during_a_crash_is_not_reported_as_failed() {
    let engine = Engine::sqlite();
    let mut steps = Steps::start(engine.mortal_nodes(1), Program::PLAIN).await;
    let calls = [LedgerCall::apply(&hanging(task("durable"))), ProviderCall::charge(&hanging(task("plain")))];
    steps.send("ada", calls.map(replied)).await;
    steps.rig.latch.reached(2).await;
    steps.cluster.kill("n1");
    steps.rig.latch.wait_until_empty().await;
    steps.rig.fail("durable", 1, refusal());
    steps.rig.fail("plain", 1, refusal());
    steps.rig.latch.shut(false);
    steps.cluster.restart("n1").await;
    let expected = ["durable failed: FailedPrecondition", "plain unknown: FailedPrecondition"];
    assert_eq!(steps.wait_for_outcomes("ada", 2).await, expected);
}

/// An external service doesn't commit with the outbox entry, so its failed attempts may have had an effect.
#[tokio::test]
async fn call_that_an_external_service_attempted_is_not_reported_as_failed() {
    const UNSHARDED: Register = |it| {
        let ledger = outpost::testing::clear_entity_defaults(it).state(StateClass::Durable);
        ledger.queue(Queue::new(LedgerCall::apply).backoff(DAY, DAY))
    };
    let engine = Engine::sqlite();
    let steps = Steps::start(engine.nodes(1), Program { ledger: UNSHARDED, ..Program::PLAIN }).await;
    let (_server, address) = external_ledger(&steps.rig);
    let send = async |id: &str, time: Duration| {
        steps.rig.fail(id, 1, outage());
        steps.send("ada", [replied(LedgerCall::apply(&task(id)).within(time))]).await;
    };

    steps.cluster.pause(APPLY).await;
    send("before-move", HOUR).await;
    send("outlives-move", 3 * HOUR).await;
    let placement = format!("[module.ledger]\nkind = 'external'\naddress = '{address}'\ndiscard_state = true");
    steps.cluster.apply(&placement).await;
    steps.cluster.resume(APPLY).await;
    send("while-external", 3 * HOUR).await;
    steps.rig.attempted("", 3).await;
    steps.cluster.advance(2 * HOUR).await;
    assert_eq!(steps.wait_for_outcomes("ada", 1).await, ["before-move unknown: DeadlineExceeded"]);

    steps.cluster.move_module("ledger", "n1").await;
    send("after-return", HOUR).await;
    steps.rig.attempted("after-return", 1).await;
    steps.cluster.advance(2 * HOUR).await;
    let expected = [
        "after-return failed: DeadlineExceeded",
        "before-move unknown: DeadlineExceeded",
        "outlives-move unknown: DeadlineExceeded",
        "while-external unknown: DeadlineExceeded",
    ];
    assert_eq!(steps.wait_for_outcomes("ada", 4).await, expected);
}

//! The results of the calls that an attempt has made with an idempotency key last for as long as it can be repeated.

use outpost::{Handle as _, Module, Queue};
use outpost_testkit::until;
use outpost_tests::{
    durations::{DAY, MINUTE, SECOND},
    engine::Engine,
    errors::outage,
    on_both_engines,
};

use crate::fixture::{Office, Program, ProviderCall, ProviderMailArgs, SenderHandle, task};

on_both_engines!(
    results_outlast_a_dead_job,
    results_outlast_a_dead_one_way_call,
    results_outlast_a_long_backoff,
    results_outlast_a_dead_reminder
);

async fn results_outlast_a_dead_job(engine: Engine) {
    check(engine, |it| it.queue(Queue::of::<ProviderMailArgs>().concurrency(1).unordered().max_attempts(1))).await;
}

async fn results_outlast_a_dead_one_way_call(engine: Engine) {
    check(engine, |it| it.queue(Queue::of::<ProviderMailArgs>().unordered().max_attempts(1))).await;
}

async fn results_outlast_a_long_backoff(engine: Engine) {
    check(engine, |it| it.queue(Queue::of::<ProviderMailArgs>().concurrency(1).unordered().backoff(7 * DAY, 7 * DAY)))
        .await;
}

async fn results_outlast_a_dead_reminder(engine: Engine) {
    let office = Office::start(engine.nodes(1).set("delivery.max_attempts", "1"), Program::PLAIN).await;
    office.rig.fail("failing", 1, outage());
    office.cluster.handle::<SenderHandle>("n1").remind("ada", task("failing")).await.unwrap();
    office.cluster.advance(MINUTE).await;
    office.cluster.wait_idle().await;
    check_after_failure(office, engine).await;
}

/// Restarts the node, because a running one distrusts a jump of its clock, and waits for `condition` to match no result.
async fn expire(office: &mut Office, engine: &Engine, condition: &str) {
    office.cluster.stop("n1").await;
    office.cluster.restart("n1").await;
    until("the expiry", async || {
        office.cluster.advance(10 * SECOND).await;
        let left = engine.sql(&format!("SELECT at_ms FROM outpost_answers WHERE {condition}")).await;
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    })
    .await;
}

async fn check(engine: Engine, provider: fn(Module) -> Module) {
    let office = Office::start(engine.nodes(1), Program::with_provider(provider)).await;
    office.rig.fail("failing", 1, outage());
    office.send("ada", [ProviderCall::mail(task("failing"))]).await;
    check_after_failure(office, engine).await;
}

async fn check_after_failure(mut office: Office, engine: Engine) {
    let calls = office.rig.prepare([ProviderCall::charge(task("effect"))]);
    let call_with_key = async |office: &Office| {
        let senders = office.cluster.handle::<SenderHandle>("n1").with_idempotency_key("order-1");
        assert_eq!(senders.send("bob", calls).await.unwrap(), None);
        office.cluster.wait_idle().await;
    };
    call_with_key(&office).await;

    // Two results that have nothing to do with the attempt, from three hours before and after it.
    let unrelated = "INSERT INTO outpost_answers SELECT '', key, call, at_ms + 10800000, NULL FROM outpost_answers; \
                     INSERT INTO outpost_answers SELECT '', call, key, at_ms - 10800000, NULL FROM outpost_answers \
                     WHERE module <> ''";
    engine.sql(unrelated).await;
    office.cluster.advance(2 * DAY).await;
    expire(&mut office, &engine, "module = ''").await;
    call_with_key(&office).await;
    assert_eq!(office.rig.count("effect"), 1);

    engine.sql("DELETE FROM outpost_jobs; DELETE FROM outpost_outbox; DELETE FROM outpost_entities").await;
    expire(&mut office, &engine, "module <> ''").await;
}

//! Tests the timeout and retry policy of a [`Queue`], [`retry_after`], and the validation of queues.

use std::{sync::Arc, time::Duration};

use outpost::{ConfigSources, Queue, Rate, retry_after};
use outpost_proto::admin::v1::{DeliveryFilter, change_deliveries_request::Action};
use outpost_tests::{
    admin::change_deliveries,
    cluster::nodes,
    counters::Register,
    durations::{DAY, HOUR, MILLISECOND, MINUTE, SECOND},
    engine::Engine,
    errors::{outage, refusal, too_many_requests},
    on_both_engines,
    steps::{Behavior, LedgerCall, MAIL, NOTIFY, Program, ProviderCall, Steps, hanging, replied, task, v1::Task},
};

on_both_engines!(operator_can_skip_the_wait_for_a_retry);

#[tokio::test]
async fn provider_is_down_for_a_day_then_throttles_then_succeeds() {
    let program = Program::with_provider(|it| it.queue(Queue::new(ProviderCall::charge).backoff(MINUTE, HOUR)));
    let steps = Steps::start(nodes(1), program).await;
    steps.rig.fail("charge", 100, outage());
    steps.send("order", [replied(ProviderCall::charge(&task("charge")))]).await;
    steps.cluster.advance(DAY).await;

    steps.rig.fail("charge", 1, too_many_requests(HOUR));
    steps.cluster.advance(HOUR).await;
    steps.cluster.advance(50 * MINUTE).await;
    assert_eq!(steps.outcomes("order").await, [""; 0]);

    steps.cluster.advance(10 * MINUTE).await;
    assert_eq!(steps.outcomes("order").await, ["charge done"]);
}

#[tokio::test]
async fn each_method_has_its_own_timeout_and_retry_policy() {
    let program = Program::with_provider(|it| {
        it.queue(Queue::new(ProviderCall::mail).max_attempts(5).backoff(HOUR, 3 * HOUR))
            .queue(Queue::new(ProviderCall::notify).max_attempts(2).timeout(200 * MILLISECOND))
    });
    let steps = Steps::start(nodes(1).set("delivery.max_attempts", "3"), program).await;
    steps.rig.fail("charge", 100, outage());
    steps.rig.fail("mail", 100, outage());
    steps.send("ada", [ProviderCall::charge(&task("charge"))]).await;
    steps.send("bob", [ProviderCall::mail(&task("mail"))]).await;
    steps.send("eve", [ProviderCall::notify(&hanging(task("notify")))]).await;
    steps.cluster.wait_idle().await;
    assert_eq!(["charge", "mail", "notify"].map(|id| steps.rig.count(id)), [3, 1, 2]);
    let timed_out = steps.wait_for_method(NOTIFY, |it| it.dead_letters == 1).await;
    // The sender and the receiver both enforce the timeout, and either can notice it first.
    let error = timed_out.error;
    assert!(error.contains("Queue::timeout") || error.starts_with("DeadlineExceeded"), "{error}");
    assert_eq!(steps.rig.concurrency(NOTIFY).current, 0, "an attempt should be cancelled when it times out");

    for (earlier, hours) in [(1, 1), (2, 2), (3, 3), (4, 3)] {
        steps.cluster.advance(hours * HOUR - 5 * MINUTE).await;
        assert_eq!(steps.rig.count("mail"), earlier);
        steps.cluster.advance(5 * MINUTE).await;
        assert_eq!(steps.rig.count("mail"), earlier + 1);
    }
    let dead = steps.wait_for_method(MAIL, |it| it.dead_letters == 1).await;
    assert_eq!((dead.pending, &*dead.error), (1, "Unavailable: the provider is down"));
}

#[tokio::test]
async fn queue_timeout_can_exceed_the_default() {
    let program = Program::with_provider(|it| it.queue(Queue::new(ProviderCall::mail).timeout(MINUTE)));
    let steps = Steps::start(nodes(1).set("delivery.timeout", "100ms"), program).await;
    steps.send("ada", [ProviderCall::mail(&Task { work_ms: 400, ..task("slow") })]).await;
    steps.cluster.wait_idle().await;
    assert_eq!([steps.rig.count("slow") as u64, steps.backlog("provider").await.delivered], [1, 1]);
}

#[tokio::test]
async fn retry_after_costs_no_attempt_for_a_day() {
    let mut steps = Steps::start(nodes(1).set("delivery.max_attempts", "2"), Program::PLAIN).await;
    steps.rig.fail("brief", 10, too_many_requests(MILLISECOND));
    steps.rig.script("forwarded", vec![Behavior::Forward(task("inner")); 4]);
    steps.rig.fail("inner", 3, retry_after(refusal(), MILLISECOND));
    let calls = [ProviderCall::charge(&task("brief")), LedgerCall::apply(&task("forwarded"))];
    steps.send("ada", calls.map(replied)).await;
    assert_eq!(steps.wait_for_outcomes("ada", 2).await, ["brief done", "forwarded done"]);
    assert_eq!(steps.applied("forwarded").await, ["forwarded"]);

    steps.rig.fail("endless", 100, too_many_requests(5 * HOUR));
    steps.send("bob", [ProviderCall::mail(&task("endless"))]).await;
    steps.cluster.wait_idle().await;
    // Both the delay and the start of the day survive a restart.
    steps.cluster.kill("n1");
    steps.cluster.restart("n1").await;
    for attempts in 1..=5 {
        steps.cluster.advance(4 * HOUR).await;
        assert_eq!(steps.rig.count("endless"), attempts);
        assert_eq!(steps.backlog("provider").await.dead_letters, 0);
        steps.cluster.advance(HOUR).await;
    }
    // The attempt after 25 hours was the first that counted.
    steps.cluster.advance(5 * HOUR).await;
    assert_eq!([steps.rig.count("endless") as u64, steps.backlog("provider").await.dead_letters], [7, 1]);
}

async fn operator_can_skip_the_wait_for_a_retry(engine: Engine) {
    let program = Program::with_provider(|it| {
        it.queue(Queue::new(ProviderCall::charge).backoff(DAY, DAY))
            .queue(Queue::new(ProviderCall::mail).max_attempts(1))
    });
    let steps = Steps::start(engine.nodes(1), program).await;
    steps.rig.script("backoff", [Behavior::Fail(outage()), Behavior::Fail(refusal())]);
    steps.rig.fail("deferred", 2, too_many_requests(DAY));
    steps.rig.fail("dead", 1, outage());
    let calls = [
        replied(ProviderCall::charge(&task("backoff"))).unordered(),
        ProviderCall::charge(&task("deferred")).unordered(),
        ProviderCall::mail(&task("dead")).unordered(),
        ProviderCall::charge(&task("delayed")).after(DAY),
    ];
    steps.send("ada", calls).await;
    steps.cluster.wait_idle().await;
    assert_eq!(change_deliveries(&steps.cluster, "sender", Action::RetryPending, DeliveryFilter::default()).await, 3);
    steps.cluster.wait_idle().await;
    // Only one wait is skipped, so the call that is deferred again waits for another day.
    assert_eq!(["backoff", "deferred", "dead", "delayed"].map(|id| steps.rig.count(id)), [2, 2, 2, 0]);
    assert_eq!(steps.outcomes("ada").await, ["backoff unknown: FailedPrecondition"], "the first attempt may have run");
}

#[tokio::test]
async fn invalid_queue_fails_startup() {
    let cases: [(Register, &str); 12] = [
        (|it| it.queue(Queue::new(ProviderCall::mail).concurrency(0)), "a concurrency limit must be at least 1"),
        (|it| it.queue(Queue::new(ProviderCall::mail).rate(Rate::per_second(0))), "must be greater than zero"),
        (|it| it.queue(Queue::new(ProviderCall::mail).rate(Rate::new(1, Duration::ZERO))), "must be greater than zero"),
        (|it| it.queue(Queue::new(ProviderCall::mail).rate(Rate::per_hour(1).burst(0))), "must be greater than zero"),
        (|it| it.queue(Queue::new(ProviderCall::mail).concurrency_per_key(1)), "add `.key("),
        (|it| it.queue(Queue::new(ProviderCall::mail).timeout(Duration::ZERO)), "the timeout must be"),
        (|it| it.queue(Queue::new(ProviderCall::mail).max_attempts(0)), "`max_attempts` must be at least 1"),
        (|it| it.queue(Queue::new(ProviderCall::mail).backoff(HOUR, SECOND)), "must not exceed the maximum"),
        (|it| it.queue(Queue::new(ProviderCall::mail)).queue(Queue::new(ProviderCall::mail)), "has two queues"),
        (|it| it.queue(Queue::new(LedgerCall::apply)), "belongs to another module"),
        (|it| it.queue(Queue::new(ProviderCall::mail).share_limits_with(ProviderCall::notify)), "add that queue first"),
        (
            |it| {
                let mail = Queue::new(ProviderCall::mail).share_limits_with(ProviderCall::notify);
                it.queue(Queue::new(ProviderCall::notify).concurrency(1)).queue(mail.concurrency(2))
            },
            "cannot have its own",
        ),
    ];
    for (provider, part) in cases {
        let app = Program::with_provider(provider).app(&Arc::default(), "n1");
        let error = app.start(&ConfigSources::on_free_ports()).await.unwrap_err().to_string();
        assert!(error.contains(part) && error.contains("`provider`") && error.contains("/steps.v1."), "{error}");
    }
}

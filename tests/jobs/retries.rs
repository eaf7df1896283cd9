//! Tests the timeout and retry policy of a [`Queue`], [`retry_after`], and the validation of queues.

use std::{sync::Arc, time::Duration};

use outpost::{ConfigSources, Queue, Rate, retry_after};
use outpost_proto::admin::v1::{DeliveryFilter, change_deliveries_request::Action};
use outpost_tests::{
    admin::change_deliveries,
    attempts::Behavior,
    cluster::nodes,
    counters::Register,
    durations::{DAY, HOUR, MILLISECOND, MINUTE, SECOND},
    engine::Engine,
    errors::{outage, refusal, too_many_requests},
    on_both_engines,
};

use crate::fixture::{
    LedgerApplyArgs, LedgerCall, MAIL, NOTIFY, Office, Program, ProviderCall, ProviderChargeArgs, ProviderMailArgs,
    ProviderNotifyArgs, SenderCall, Task, hanging, task,
};

on_both_engines!(operator_can_skip_the_wait_for_a_retry);

#[tokio::test]
async fn provider_is_down_for_a_day_then_throttles_then_succeeds() {
    let program = Program::with_provider(|it| it.queue(Queue::of::<ProviderChargeArgs>().backoff(MINUTE, HOUR)));
    let office = Office::start(nodes(1), program).await;
    office.rig.fail("charge", 100, outage());
    office.send("order", [ProviderCall::charge(task("charge")).reply_to(SenderCall::charged)]).await;
    office.cluster.advance(DAY).await;

    office.rig.fail("charge", 1, too_many_requests(HOUR));
    office.cluster.advance(HOUR).await;
    office.cluster.advance(50 * MINUTE).await;
    assert_eq!(office.outcomes("order").await, [""; 0]);

    office.cluster.advance(10 * MINUTE).await;
    assert_eq!(office.outcomes("order").await, ["charge done"]);
}

#[tokio::test]
async fn each_method_has_its_own_timeout_and_retry_policy() {
    let program = Program::with_provider(|it| {
        it.queue(Queue::of::<ProviderMailArgs>().max_attempts(5).backoff(HOUR, 3 * HOUR))
            .queue(Queue::of::<ProviderNotifyArgs>().max_attempts(2).timeout(200 * MILLISECOND))
    });
    let office = Office::start(nodes(1).set("delivery.max_attempts", "3"), program).await;
    office.rig.fail("charge", 100, outage());
    office.rig.fail("mail", 100, outage());
    office.send("ada", [ProviderCall::charge(task("charge"))]).await;
    office.send("bob", [ProviderCall::mail(task("mail"))]).await;
    office.send("eve", [ProviderCall::notify(hanging(task("notify")))]).await;
    office.cluster.wait_idle().await;
    assert_eq!(["charge", "mail", "notify"].map(|id| office.rig.count(id)), [3, 1, 2]);
    let timed_out = office.wait_for_method(NOTIFY, |it| it.dead_letters == 1).await;
    // The sender and the receiver both enforce the timeout, and either can notice it first.
    let error = timed_out.error;
    assert!(error.contains("Queue::timeout") || error.starts_with("DeadlineExceeded"), "{error}");
    assert_eq!(office.rig.concurrency(NOTIFY).current, 0, "an attempt should be cancelled when it times out");

    for (earlier, hours) in [(1, 1), (2, 2), (3, 3), (4, 3)] {
        office.cluster.advance(hours * HOUR - 5 * MINUTE).await;
        assert_eq!(office.rig.count("mail"), earlier);
        office.cluster.advance(5 * MINUTE).await;
        assert_eq!(office.rig.count("mail"), earlier + 1);
    }
    let dead = office.wait_for_method(MAIL, |it| it.dead_letters == 1).await;
    assert_eq!((dead.pending, &*dead.error), (1, "Unavailable: the provider is down"));
}

#[tokio::test]
async fn queue_timeout_can_exceed_the_default() {
    let program = Program::with_provider(|it| it.queue(Queue::of::<ProviderMailArgs>().timeout(MINUTE)));
    let office = Office::start(nodes(1).set("delivery.timeout", "100ms"), program).await;
    office.send("ada", [ProviderCall::mail(Task { work_ms: 400, ..task("slow") })]).await;
    office.cluster.wait_idle().await;
    assert_eq!([office.rig.count("slow") as u64, office.backlog("provider").await.delivered], [1, 1]);
}

#[tokio::test]
async fn retry_after_costs_no_attempt_for_a_day() {
    let mut office = Office::start(nodes(1).set("delivery.max_attempts", "2"), Program::PLAIN).await;
    office.rig.fail("brief", 10, too_many_requests(MILLISECOND));
    office.rig.script("forwarded", vec![Behavior::Forward("inner"); 4]);
    office.rig.fail("inner", 3, retry_after(refusal(), MILLISECOND));
    let calls = [
        ProviderCall::charge(task("brief")).reply_to(SenderCall::charged).untyped(),
        LedgerCall::apply("forwarded", task("forwarded")).reply_to(SenderCall::applied).untyped(),
    ];
    office.send("ada", calls).await;
    assert_eq!(office.wait_for_outcomes("ada", 2).await, ["brief done", "forwarded done"]);
    assert_eq!(office.applied("forwarded").await, ["forwarded"]);

    office.rig.fail("endless", 100, too_many_requests(5 * HOUR));
    office.send("bob", [ProviderCall::mail(task("endless"))]).await;
    office.cluster.wait_idle().await;
    // Both the delay and the start of the day survive a restart.
    office.cluster.kill("n1");
    office.cluster.restart("n1").await;
    for attempts in 1..=5 {
        office.cluster.advance(4 * HOUR).await;
        assert_eq!(office.rig.count("endless"), attempts);
        assert_eq!(office.backlog("provider").await.dead_letters, 0);
        office.cluster.advance(HOUR).await;
    }
    // The attempt after 25 hours was the first that counted.
    office.cluster.advance(5 * HOUR).await;
    assert_eq!([office.rig.count("endless") as u64, office.backlog("provider").await.dead_letters], [7, 1]);
}

async fn operator_can_skip_the_wait_for_a_retry(engine: Engine) {
    let program = Program::with_provider(|it| {
        it.queue(Queue::of::<ProviderChargeArgs>().backoff(DAY, DAY))
            .queue(Queue::of::<ProviderMailArgs>().max_attempts(1))
    });
    let office = Office::start(engine.nodes(1), program).await;
    office.rig.script("backoff", [Behavior::Fail(outage()), Behavior::Fail(refusal())]);
    office.rig.fail("deferred", 2, too_many_requests(DAY));
    office.rig.fail("dead", 1, outage());
    let calls = [
        ProviderCall::charge(task("backoff")).reply_to(SenderCall::charged).unordered().untyped(),
        ProviderCall::charge(task("deferred")).unordered().untyped(),
        ProviderCall::mail(task("dead")).unordered().untyped(),
        ProviderCall::charge(task("delayed")).after(DAY).untyped(),
    ];
    office.send("ada", calls).await;
    office.cluster.wait_idle().await;
    assert_eq!(change_deliveries(&office.cluster, "sender", Action::RetryPending, DeliveryFilter::default()).await, 3);
    office.cluster.wait_idle().await;
    // Only one wait is skipped, so the call that is deferred again waits for another day.
    assert_eq!(["backoff", "deferred", "dead", "delayed"].map(|id| office.rig.count(id)), [2, 2, 2, 0]);
    assert_eq!(office.outcomes("ada").await, ["backoff unknown: FailedPrecondition"], "the first attempt may have run");
}

#[tokio::test]
async fn invalid_queue_fails_startup() {
    let cases: [(Register, &str); 12] = [
        (|it| it.queue(Queue::of::<ProviderMailArgs>().concurrency(0)), "a concurrency limit must be at least 1"),
        (|it| it.queue(Queue::of::<ProviderMailArgs>().rate(Rate::per_second(0))), "must be greater than zero"),
        (
            |it| it.queue(Queue::of::<ProviderMailArgs>().rate(Rate::new(1, Duration::ZERO))),
            "must be greater than zero",
        ),
        (|it| it.queue(Queue::of::<ProviderMailArgs>().rate(Rate::per_hour(1).burst(0))), "must be greater than zero"),
        (|it| it.queue(Queue::of::<ProviderMailArgs>().concurrency_per_key(1)), "add `.key("),
        (|it| it.queue(Queue::of::<ProviderMailArgs>().timeout(Duration::ZERO)), "the timeout must be"),
        (|it| it.queue(Queue::of::<ProviderMailArgs>().max_attempts(0)), "`max_attempts` must be at least 1"),
        (|it| it.queue(Queue::of::<ProviderMailArgs>().backoff(HOUR, SECOND)), "must not exceed the maximum"),
        (|it| it.queue(Queue::of::<ProviderMailArgs>()).queue(Queue::of::<ProviderMailArgs>()), "has two queues"),
        (|it| it.queue(Queue::of::<LedgerApplyArgs>()), "belongs to another module"),
        (
            |it| it.queue(Queue::of::<ProviderMailArgs>().share_limits_of::<ProviderNotifyArgs>()),
            "add that queue first",
        ),
        (
            |it| {
                let mail = Queue::of::<ProviderMailArgs>().share_limits_of::<ProviderNotifyArgs>();
                it.queue(Queue::of::<ProviderNotifyArgs>().concurrency(1)).queue(mail.concurrency(2))
            },
            "cannot have its own",
        ),
    ];
    for (provider, part) in cases {
        let app = Program::with_provider(provider).app(&Arc::default(), "n1");
        let error = app.start(&ConfigSources::on_free_ports()).await.unwrap_err().to_string();
        let names_the_method = error.contains("/Provider/") || error.contains("/Ledger/");
        assert!(error.contains(part) && error.contains("`provider`") && names_the_method, "{error}");
    }
}

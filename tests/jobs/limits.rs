//! INV-27: concurrency and rate limits hold for the whole cluster.

use std::{collections::BTreeSet, time::Duration};

use outpost::{Call, Queue, Rate};
use outpost_testkit::until;
use outpost_tests::{
    admin::shown_for,
    cluster::nodes,
    durations::{DAY, HOUR, MINUTE},
    errors::outage,
    steps::{
        Attempt, MAIL, NOTIFY, Program, ProviderCall, Steps, hanging, task, task_in,
        v1::{Receipt, Task},
    },
};
use tokio::time::Instant;

/// Returns a queue in which only its limits keep a sender's calls from running at the same time.
fn unordered(method: fn(&Task) -> Call<Task, Receipt>) -> Queue<Task> {
    Queue::new(method).unordered()
}

/// Returns the `number`th task of a test, in one of `groups` groups.
fn numbered(prefix: &str, number: usize, groups: usize) -> Task {
    task_in(&format!("{prefix}-{}", number % groups), &format!("{prefix}-{}/{number}", number % groups))
}

/// Checks that the attempts that started after `began` have kept to a rate.
///
/// A busy machine can delay an attempt after it was permitted, but cannot make it start early. The count since `began`
/// is therefore checked exactly, while other intervals are allowed an extra half second.
#[track_caller]
fn assert_rate(attempts: &[Attempt], began: Instant, per_second: f64, burst: f64) {
    // The pacer lets an attempt start half an interval early.
    let burst = burst + 0.5;
    for (last, attempt) in attempts.iter().enumerate() {
        let seconds = (attempt.started_at - began).as_secs_f64();
        assert!((last + 1) as f64 <= seconds * per_second + burst, "{} attempts in the first {seconds} s", last + 1);
        for (first, earlier) in attempts[..last].iter().enumerate() {
            let seconds = (attempt.started_at - earlier.started_at).as_secs_f64();
            let count = last - first + 1;
            assert!(count as f64 <= (seconds + 0.5) * per_second + burst, "{count} attempts in {seconds} s");
        }
    }
}

/// Waits until `count` different tasks have been attempted.
async fn wait_for_tasks(steps: &Steps, prefix: &str, count: usize) {
    until(&format!("{count} tasks"), async || {
        let ids: BTreeSet<String> = steps.rig.attempts(prefix).into_iter().map(|attempt| attempt.id).collect();
        if ids.len() == count { Ok(()) } else { Err(format!("{} tasks", ids.len())) }
    })
    .await;
}

#[tokio::test]
async fn concurrency_is_limited_overall_and_per_key() {
    let program = Program::with_provider(|it| {
        let keyed = unordered(ProviderCall::notify).key(|task| task.group.clone());
        it.queue(unordered(ProviderCall::mail).concurrency(5)).queue(keyed.concurrency_per_key(2).concurrency(7))
    });
    let steps = Steps::start(nodes(2), program).await;
    steps.spread_senders().await;
    steps
        .send_many(40, |number| ProviderCall::mail(&hanging(Task { work_ms: 5, ..numbered("mail", number, 1) })))
        .await;
    steps.send_many(40, |number| ProviderCall::notify(&hanging(numbered("few", number, 2)))).await;
    steps.rig.latch.reached(5 + 4).await;
    let mail = steps.wait_for_method(MAIL, |it| it.running == 5 && it.throttled == 35).await;
    assert_eq!([mail.pending, mail.dead_letters, mail.delivered], [40, 0, 0]);
    steps.wait_for_method(NOTIFY, |it| it.running == 4 && it.throttled == 36).await;

    // A full limit doesn't hold up the module's other methods.
    steps.send("sender-0", [ProviderCall::charge(&task("charge"))]).await;
    steps.rig.attempted("charge", 1).await;
    steps.send_many(40, |number| ProviderCall::notify(&hanging(numbered("many", number, 10)))).await;
    steps.rig.latch.reached(5 + 7).await;
    steps.rig.latch.shut(false);
    steps.cluster.wait_idle().await;
    assert_eq!(["mail", "few", "many"].map(|id| steps.rig.count(id)), [40; 3]);
    assert_eq!([MAIL, NOTIFY, "few-0", "few-1"].map(|name| steps.rig.concurrency(name).peak), [5, 7, 2, 2]);
    let mail = steps.wait_for_method(MAIL, |it| it.delivered == 40).await;
    assert_eq!([mail.pending, mail.running, mail.throttled], [0; 3]);
    steps.wait_for_method(NOTIFY, |it| it.delivered == 80 && it.pending == 0).await;
}

#[tokio::test]
async fn rate_is_limited_overall_and_per_key() {
    let program = Program::with_provider(|it| {
        let keyed = unordered(ProviderCall::notify).key(|task| task.group.clone());
        it.queue(unordered(ProviderCall::mail).rate(Rate::per_second(40)))
            .queue(keyed.rate_per_key(Rate::per_second(10).burst(2)))
    });
    let steps = Steps::start(nodes(2), program).await;
    steps.spread_senders().await;
    // Retries count toward the rate.
    for number in 0..20 {
        steps.rig.fail(&numbered("mail", number, 1).id, 1, outage());
    }
    let began = Instant::now();
    steps.send_many(60, |number| ProviderCall::mail(&numbered("mail", number, 1))).await;
    steps.send_many(60, |number| ProviderCall::notify(&numbered("key", number, 3))).await;
    steps.cluster.wait_idle().await;
    assert_eq!([steps.rig.count("mail"), steps.rig.count("key")], [80, 60]);
    assert_rate(&steps.rig.attempts("mail"), began, 40.0, 4.0);
    for key in ["key-0", "key-1", "key-2"] {
        assert_rate(&steps.rig.attempts(key), began, 10.0, 2.0);
    }
    let first_half: BTreeSet<String> = steps.rig.attempts("key").into_iter().take(30).map(|it| it.group).collect();
    assert_eq!(first_half.len(), 3, "the keys should take turns");
}

#[tokio::test]
async fn methods_can_share_limits() {
    let program = Program::with_provider(|it| {
        it.queue(unordered(ProviderCall::mail).rate(Rate::per_hour(1)))
            .queue(unordered(ProviderCall::notify).share_limits_with(ProviderCall::mail))
    });
    let steps = Steps::start(nodes(1), program).await;
    steps.send_many(2, |number| ProviderCall::mail(&numbered("mail", number, 1))).await;
    steps.send_many(2, |number| ProviderCall::notify(&numbered("notify", number, 1))).await;
    for (time, total) in [(Duration::ZERO, 1), (HOUR, 2), (HOUR, 3), (HOUR, 4)] {
        steps.cluster.advance(time).await;
        assert_eq!(steps.rig.count("mail") + steps.rig.count("notify"), total);
    }
}

#[tokio::test]
async fn status_blames_a_backlog_on_its_limit_rather_than_on_another_method() {
    let program = Program::with_provider(|it| it.queue(unordered(ProviderCall::mail).rate(Rate::per_hour(1))));
    let steps = Steps::start(nodes(1), program).await;
    steps.send("ada", [0, 1, 2].map(|number| ProviderCall::mail(&numbered("mail", number, 1)))).await;
    steps.rig.fail("charge", 1, outage());
    steps.send("ada", [ProviderCall::charge(&task("charge"))]).await;
    steps.rig.attempted("charge", 2).await;
    steps.cluster.advance(2 * MINUTE).await;
    shown_for(&steps.cluster, "provider", "Mail` has reached its concurrency or rate limit").await;
}

#[tokio::test]
async fn advancing_the_clock_releases_a_slow_rate() {
    let program = Program::with_provider(|it| {
        let keyed = unordered(ProviderCall::notify).key(|task| task.group.clone());
        it.queue(unordered(ProviderCall::mail).rate(Rate::per_hour(1).burst(2)))
            .queue(keyed.rate_per_key(Rate::per_hour(1)))
    });
    let steps = Steps::start(nodes(2), program).await;
    steps.spread_senders().await;
    steps.send_many(100, |number| ProviderCall::mail(&numbered("mail", number, 1))).await;
    steps.send_many(100, |number| ProviderCall::notify(&numbered("key", number, 3))).await;
    // Time that has passed is not saved up beyond one burst.
    for (time, mails, notifications) in [(Duration::ZERO, 2, 3), (20 * MINUTE, 2, 3), (41 * MINUTE, 3, 6), (DAY, 5, 9)]
    {
        steps.cluster.advance(time).await;
        assert_eq!([steps.rig.count("mail"), steps.rig.count("key")], [mails, notifications], "after {time:?}");
    }
    steps.wait_for_method(MAIL, |it| it.pending == 95 && it.throttled == 95 && it.running == 0).await;

    // The state of the limits is in the store, so a new host doesn't start afresh.
    steps.cluster.move_module("provider", &steps.cluster.node_without("provider").await).await;
    steps.cluster.wait_idle().await;
    assert_eq!([steps.rig.count("mail"), steps.rig.count("key")], [5, 9]);
}

/// Sends two seconds' worth of mail, starting with the task `first`.
async fn send_mail(steps: &Steps, first: usize) {
    steps.send_many(80, |number| ProviderCall::mail(&numbered("mail", first + number, 1))).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn limits_hold_through_moves_and_a_crash() {
    let program = Program::with_provider(|it| {
        it.queue(unordered(ProviderCall::mail).rate(Rate::per_second(40)).max_attempts(1))
            .queue(unordered(ProviderCall::notify).concurrency(4).max_attempts(1))
    });
    let mut steps = Steps::start(nodes(3).set("cluster.lease_duration", "6s"), program).await;
    steps.spread_senders().await;
    steps.place("provider", "n3").await;
    let began = Instant::now();
    steps.send_many(40, |number| ProviderCall::notify(&hanging(numbered("notify", number, 1)))).await;
    steps.rig.latch.reached(4).await;
    send_mail(&steps, 0).await;
    steps.cluster.move_module("provider", "n2").await;
    send_mail(&steps, 80).await;
    steps.cluster.move_module("sender/1", "n1").await;
    send_mail(&steps, 160).await;
    assert_eq!(steps.rig.latch.arrivals(), 4, "a move should not interrupt an attempt");
    steps.cluster.kill("n3");
    steps.rig.latch.reached(8).await;
    steps.rig.latch.shut(false);
    wait_for_tasks(&steps, "mail", 240).await;
    wait_for_tasks(&steps, "notify", 40).await;
    steps.cluster.wait_idle().await;
    assert_eq!(steps.rig.concurrency(NOTIFY).peak, 4);
    assert_rate(&steps.rig.attempts("mail"), began, 40.0, 4.0);
    assert_eq!(steps.backlog("provider").await.dead_letters, 0, "an interrupted attempt should not count");
}

//! INV-27: concurrency and rate limits hold for the whole cluster.
//!
//! The queues are unordered, so that only their limits keep a sender's calls from running at the same time.

use std::{collections::BTreeSet, time::Duration};

use outpost::{Queue, Rate};
use outpost_testkit::until;
use outpost_tests::{
    admin::shown_for,
    attempts::Attempt,
    cluster::nodes,
    durations::{DAY, HOUR, MINUTE},
    errors::outage,
};
use tokio::time::Instant;

use crate::fixture::{
    MAIL, NOTIFY, Office, Program, ProviderCall, ProviderMailArgs, ProviderNotifyArgs, Task, hanging, task, task_in,
};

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
async fn wait_for_tasks(office: &Office, prefix: &str, count: usize) {
    until(&format!("{count} tasks"), async || {
        let ids: BTreeSet<String> = office.rig.attempts(prefix).into_iter().map(|attempt| attempt.id).collect();
        if ids.len() == count { Ok(()) } else { Err(format!("{} tasks", ids.len())) }
    })
    .await;
}

#[tokio::test]
async fn concurrency_is_limited_overall_and_per_key() {
    let program = Program::with_provider(|it| {
        let keyed = Queue::of::<ProviderNotifyArgs>().unordered().key(|args| args.task.group.clone());
        it.queue(Queue::of::<ProviderMailArgs>().unordered().concurrency(5))
            .queue(keyed.concurrency_per_key(2).concurrency(7))
    });
    let office = Office::start(nodes(2), program).await;
    office.spread_senders().await;
    office
        .send_many(40, |number| ProviderCall::mail(hanging(Task { work_ms: 5, ..numbered("mail", number, 1) })))
        .await;
    office.send_many(40, |number| ProviderCall::notify(hanging(numbered("few", number, 2)))).await;
    office.rig.latch.reached(5 + 4).await;
    let mail = office.wait_for_method(MAIL, |it| it.running == 5 && it.throttled == 35).await;
    assert_eq!([mail.pending, mail.dead_letters, mail.delivered], [40, 0, 0]);
    office.wait_for_method(NOTIFY, |it| it.running == 4 && it.throttled == 36).await;

    // A full limit doesn't hold up the module's other methods.
    office.send("sender-0", [ProviderCall::charge(task("charge"))]).await;
    office.rig.attempted("charge", 1).await;
    office.send_many(40, |number| ProviderCall::notify(hanging(numbered("many", number, 10)))).await;
    office.rig.latch.reached(5 + 7).await;
    office.rig.latch.shut(false);
    office.cluster.wait_idle().await;
    assert_eq!(["mail", "few", "many"].map(|id| office.rig.count(id)), [40; 3]);
    assert_eq!([MAIL, NOTIFY, "few-0", "few-1"].map(|name| office.rig.concurrency(name).peak), [5, 7, 2, 2]);
    let mail = office.wait_for_method(MAIL, |it| it.delivered == 40).await;
    assert_eq!([mail.pending, mail.running, mail.throttled], [0; 3]);
    office.wait_for_method(NOTIFY, |it| it.delivered == 80 && it.pending == 0).await;
}

#[tokio::test]
async fn rate_is_limited_overall_and_per_key() {
    let program = Program::with_provider(|it| {
        let keyed = Queue::of::<ProviderNotifyArgs>().unordered().key(|args| args.task.group.clone());
        it.queue(Queue::of::<ProviderMailArgs>().unordered().rate(Rate::per_second(40)))
            .queue(keyed.rate_per_key(Rate::per_second(10).burst(2)))
    });
    let office = Office::start(nodes(2), program).await;
    office.spread_senders().await;
    // Retries count toward the rate.
    for number in 0..20 {
        office.rig.fail(&numbered("mail", number, 1).id, 1, outage());
    }
    let began = Instant::now();
    office.send_many(60, |number| ProviderCall::mail(numbered("mail", number, 1))).await;
    office.send_many(60, |number| ProviderCall::notify(numbered("key", number, 3))).await;
    office.cluster.wait_idle().await;
    assert_eq!([office.rig.count("mail"), office.rig.count("key")], [80, 60]);
    assert_rate(&office.rig.attempts("mail"), began, 40.0, 4.0);
    for key in ["key-0", "key-1", "key-2"] {
        assert_rate(&office.rig.attempts(key), began, 10.0, 2.0);
    }
    let first_half: BTreeSet<String> = office.rig.attempts("key").into_iter().take(30).map(|it| it.group).collect();
    assert_eq!(first_half.len(), 3, "the keys should take turns");
}

#[tokio::test]
async fn methods_can_share_limits() {
    let program = Program::with_provider(|it| {
        it.queue(Queue::of::<ProviderMailArgs>().unordered().rate(Rate::per_hour(1)))
            .queue(Queue::of::<ProviderNotifyArgs>().unordered().share_limits_of::<ProviderMailArgs>())
    });
    let office = Office::start(nodes(1), program).await;
    office.send_many(2, |number| ProviderCall::mail(numbered("mail", number, 1))).await;
    office.send_many(2, |number| ProviderCall::notify(numbered("notify", number, 1))).await;
    for (time, total) in [(Duration::ZERO, 1), (HOUR, 2), (HOUR, 3), (HOUR, 4)] {
        office.cluster.advance(time).await;
        assert_eq!(office.rig.count("mail") + office.rig.count("notify"), total);
    }
}

#[tokio::test]
async fn status_blames_a_backlog_on_its_limit_rather_than_on_another_method() {
    let program =
        Program::with_provider(|it| it.queue(Queue::of::<ProviderMailArgs>().unordered().rate(Rate::per_hour(1))));
    let office = Office::start(nodes(1), program).await;
    office.send("ada", [0, 1, 2].map(|number| ProviderCall::mail(numbered("mail", number, 1)))).await;
    office.rig.fail("charge", 1, outage());
    office.send("ada", [ProviderCall::charge(task("charge"))]).await;
    office.rig.attempted("charge", 2).await;
    office.cluster.advance(2 * MINUTE).await;
    shown_for(&office.cluster, "provider", "mail` has reached its concurrency or rate limit").await;
}

#[tokio::test]
async fn advancing_the_clock_releases_a_slow_rate() {
    let program = Program::with_provider(|it| {
        let keyed = Queue::of::<ProviderNotifyArgs>().unordered().key(|args| args.task.group.clone());
        it.queue(Queue::of::<ProviderMailArgs>().unordered().rate(Rate::per_hour(1).burst(2)))
            .queue(keyed.rate_per_key(Rate::per_hour(1)))
    });
    let office = Office::start(nodes(2), program).await;
    office.spread_senders().await;
    office.send_many(100, |number| ProviderCall::mail(numbered("mail", number, 1))).await;
    office.send_many(100, |number| ProviderCall::notify(numbered("key", number, 3))).await;
    // Time that has passed is not saved up beyond one burst.
    for (time, mails, notifications) in [(Duration::ZERO, 2, 3), (20 * MINUTE, 2, 3), (41 * MINUTE, 3, 6), (DAY, 5, 9)]
    {
        office.cluster.advance(time).await;
        assert_eq!([office.rig.count("mail"), office.rig.count("key")], [mails, notifications], "after {time:?}");
    }
    office.wait_for_method(MAIL, |it| it.pending == 95 && it.throttled == 95 && it.running == 0).await;

    // The state of the limits is in the store, so a new host doesn't start afresh.
    office.cluster.move_module("provider", &office.cluster.node_without("provider").await).await;
    office.cluster.wait_idle().await;
    assert_eq!([office.rig.count("mail"), office.rig.count("key")], [5, 9]);
}

/// Sends two seconds' worth of mail, starting with the task `first`.
async fn send_mail(office: &Office, first: usize) {
    office.send_many(80, |number| ProviderCall::mail(numbered("mail", first + number, 1))).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn limits_hold_through_moves_and_a_crash() {
    let program = Program::with_provider(|it| {
        it.queue(Queue::of::<ProviderMailArgs>().unordered().rate(Rate::per_second(40)).max_attempts(1))
            .queue(Queue::of::<ProviderNotifyArgs>().unordered().concurrency(4).max_attempts(1))
    });
    let mut office = Office::start(nodes(3).set("cluster.lease_duration", "6s"), program).await;
    office.spread_senders().await;
    office.place("provider", "n3").await;
    let began = Instant::now();
    office.send_many(40, |number| ProviderCall::notify(hanging(numbered("notify", number, 1)))).await;
    office.rig.latch.reached(4).await;
    send_mail(&office, 0).await;
    office.cluster.move_module("provider", "n2").await;
    send_mail(&office, 80).await;
    office.cluster.move_module("sender/1", "n1").await;
    send_mail(&office, 160).await;
    assert_eq!(office.rig.latch.arrivals(), 4, "a move should not interrupt an attempt");
    office.cluster.kill("n3");
    office.rig.latch.reached(8).await;
    office.rig.latch.shut(false);
    wait_for_tasks(&office, "mail", 240).await;
    wait_for_tasks(&office, "notify", 40).await;
    office.cluster.wait_idle().await;
    assert_eq!(office.rig.concurrency(NOTIFY).peak, 4);
    assert_rate(&office.rig.attempts("mail"), began, 40.0, 4.0);
    assert_eq!(office.backlog("provider").await.dead_letters, 0, "an interrupted attempt should not count");
}

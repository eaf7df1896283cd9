//! Only a success ends a reminder. One that keeps failing, or takes its node down, is parked.

use outpost::StateClass;
use outpost_proto::admin::v1::{Reminder, UnparkRequest};
use outpost_tests::scrape;

use super::{reminders::listed, *};

/// Asks a counter to take a step at once, by a reminder.
fn reminded(step: Step) -> Step {
    let key = step.key.clone();
    Step { later: Some(Box::new(Later { step: Some(Box::new(step)), ..Later::default() })), ..add(&key, 0) }
}

/// Waits until all `count` reminders are parked.
async fn parked(cluster: &TestCluster, count: u64) -> Vec<Reminder> {
    listed(cluster, |list| list.total == count && list.reminders.iter().all(|it| it.parked)).await.reminders
}

async fn unpark(cluster: &TestCluster, key: &str, cancel: bool) -> u64 {
    let request =
        UnparkRequest { module: "counter".to_owned(), key: key.to_owned(), cancel, ..UnparkRequest::default() };
    let answer = cluster.any_admin().unpark(request).await.unwrap().into_inner();
    assert_eq!(answer.problems, [""; 0]);
    answer.count
}

#[tokio::test]
async fn reminder_outlives_any_error_and_waits_for_an_operator_after_its_last_attempt() {
    let tune = Tune::Own(|it, rows| it.with(rows).reminder_attempts(2));
    let (mut cluster, counters, rig) =
        start(nodes(2).set("metrics.listen", "127.0.0.1:0"), tune, |it| it.state(StateClass::Durable)).await;
    rig.refusals.store(1, SeqCst);
    counters.add(reminded(add("eve", 1))).await.unwrap();
    listed(&cluster, |list| list.total == 0).await;
    assert_eq!(rig.stored("eve"), Some(1));

    rig.refusals.store(4, SeqCst);
    join_all(["ada", "bob"].map(|key| counters.add(reminded(add(key, 1))))).await;
    parked(&cluster, 2).await;
    cluster.kill("n1");
    cluster.restart("n1").await;
    parked(&cluster, 2).await;
    cluster.host_of("counter").await;
    cluster.move_module("counter", "n2").await;
    let reminder = &parked(&cluster, 2).await[0];
    assert_eq!((reminder.attempts, &*reminder.error), (2, "Unimplemented: a callee has no such method"));
    shown(&cluster, "2 reminders are parked").await;
    scrape::until(cluster.node("n2"), "outpost_module_parked_reminders", &[("module", "counter")], |it| it == 2.0)
        .await;

    assert_eq!(unpark(&cluster, "bob", true).await, 1);
    assert_eq!(unpark(&cluster, "", false).await, 1);
    listed(&cluster, |list| list.total == 0).await;
    assert_eq!([rig.stored("ada"), rig.stored("bob")], [Some(1), Some(0)]);
    healthy(&cluster).await;
}

#[tokio::test]
async fn reminders_that_panic_restart_nothing_and_fire_on_no_half_change() {
    let tune = Tune::Own(|it, rows| it.with(rows).reminder_attempts(3));
    let cases: [(Register, u32, i64); 2] = [(|it| it.state(StateClass::Durable), 3, 0), (|it| it, 1, 1)];
    for (register, attempts, left) in cases {
        let (cluster, counters, _) = start(nodes(1), tune, register).await;
        let epoch = at_rest(&cluster, "counter", |_| true).await.epoch;
        let panics = |key| Step { panics: true, ..add(key, 1) };
        join_all(["ada", "bob"].map(|key| counters.add(reminded(panics(key))))).await;
        join_all((0..20).map(|_| counters.add(panics("eve")))).await;
        assert_eq!(parked(&cluster, 2).await[0].attempts, attempts);
        shown(&cluster, "2 reminders are parked").await;
        assert_eq!(value(&counters, "ada").await, left);
        assert_eq!(module(&cluster.view_at("n1").await, "counter").unwrap().epoch, epoch);
    }
}

#[tokio::test]
async fn reminder_that_was_under_way_at_two_crashes_is_parked_and_takes_no_other_with_it() {
    let cases: [(Tune, Register); 3] = [
        (STORED, |it| it.state(StateClass::Durable)),
        (STORED, |it| it),
        (IN_MEMORY, |it| it.state(StateClass::Checkpointed { every: Duration::from_secs(3600) })),
    ];
    join_all(cases.map(async |(tune, register)| {
        let (mut cluster, counters, rig) = start(nodes(1), tune, register).await;
        rig.calls.shut(true);
        // The stop writes a checkpoint with the reminders, and they fire after the start.
        rig.refusals.store(usize::MAX, SeqCst);
        join_all(["ada", "bob"].map(|key| counters.add(reminded(waiting(add(key, 1)))))).await;
        cluster.stop("n1").await;
        rig.refusals.store(0, SeqCst);
        cluster.restart("n1").await;
        // Both are under way at the first crash. After it, they run one at a time.
        for arrivals in [2, 3] {
            rig.calls.reached(arrivals).await;
            cluster.kill("n1");
            rig.calls.deserted().await;
            rig.calls.shut(arrivals == 2);
            cluster.restart("n1").await;
        }
        let reminder = &parked(&cluster, 1).await[0];
        assert!(reminder.error.contains("two crashes"), "{reminder:?}");
        assert_eq!(value(&cluster.handle("n1"), &reminder.key).await, 0);
        assert_eq!(rig.firings.load(SeqCst), 1);
    }))
    .await;
}

#[tokio::test]
async fn client_that_knows_the_id_of_a_firing_cannot_end_it() {
    let (cluster, counters, rig) = start(nodes(1), IN_MEMORY, |it| it).await;
    rig.refusals.store(usize::MAX, SeqCst);
    counters.add(reminded(add("ada", 1))).await.unwrap();
    listed(&cluster, |list| list.reminders.iter().any(|it| !it.error.is_empty())).await;
    let firing = rig.last_firing.lock().unwrap().clone();
    let forged = counters.add(with_id(add("ada", 0), &format!("{firing}~1"))).await;
    assert_eq!(told(&forged.unwrap_err()), "not-executed no-firing");
    counters.add(with_id(add("ada", 0), &firing)).await.unwrap();
    assert_eq!(listed(&cluster, |_| true).await.total, 1);
}

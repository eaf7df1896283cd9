//! Tests retries and ordering of events, one-way calls and reminders.

use std::{
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use outpost_proto::admin::v1::{DeliveryFilter, change_deliveries_request::Action};
use outpost_testkit::until;
use outpost_tests::{
    admin::{change_deliveries, shown_for, wait_for_deliveries, wait_serving},
    cluster::{Setup, TestCluster, nodes},
    counters::app,
    script::{
        self, ActorControls, append, send,
        v1::{ActorHandle, Ending, Script, Via},
    },
};

const HOUR: Duration = Duration::from_secs(3600);

async fn start(setup: Setup) -> (TestCluster, ActorHandle, Arc<ActorControls>) {
    let stage = Arc::new(ActorControls::default());
    let shared = Arc::clone(&stage);
    let cluster = setup.start(move || app(script::durable(&shared))).await;
    cluster.wait_idle().await;
    let actors = cluster.handle("n1");
    (cluster, actors, stage)
}

/// Returns the labels that an actor has committed.
pub(crate) async fn log_of(cluster: &TestCluster, key: &str) -> Vec<String> {
    cluster.handle::<ActorHandle>("n1").get(send(key, Vec::new())).await.unwrap().into_inner().labels
}

fn ending(ending: Ending, script: Script) -> Script {
    Script { ending: ending.into(), ..script }
}

async fn has_run(stage: &ActorControls, script: &Script, count: usize) {
    until("the runs of a script", async || match stage.runs(script) {
        runs if runs >= count => Ok(()),
        runs => Err(format!("{runs} of {count} runs of {script:?}")),
    })
    .await;
}

/// An old node returns UNIMPLEMENTED during a canary release.
#[tokio::test]
async fn missing_method_costs_no_attempt() {
    let (cluster, actors, stage) = start(nodes(1).set("delivery.max_attempts", "1")).await;
    let event = ending(Ending::Missing, append("bob", "event", Via::Event));
    let reminder = ending(Ending::Missing, append("ada", "reminder", Via::Reminder));
    actors.run(send("ada", vec![event.clone(), reminder.clone()])).await.unwrap();
    has_run(&stage, &event, 2).await;
    has_run(&stage, &reminder, 2).await;
    stage.is_healed.store(true, SeqCst);
    cluster.advance(HOUR).await;
    assert_eq!([log_of(&cluster, "bob").await, log_of(&cluster, "ada").await], [["event"], ["reminder"]]);
}

/// Sends an event and a reminder with the given ending, and checks that both are dead-lettered after two attempts.
async fn uses_up_its_attempts(end: Ending) {
    let (cluster, actors, stage) =
        start(nodes(1).set("delivery.max_attempts", "2").set("delivery.timeout", "500ms")).await;
    stage.latch.shut(true);
    let event = ending(end, append("bob", "event", Via::Event));
    let reminder = ending(end, append("ada", "reminder", Via::Reminder));
    actors.run(send("ada", vec![event.clone(), reminder.clone()])).await.unwrap();
    wait_for_deliveries(&cluster, "actor", |list| list.deliveries.iter().filter(|it| it.is_dead_letter).count() == 2)
        .await;
    assert_eq!([stage.runs(&event), stage.runs(&reminder)], [2, 2]);

    // A method that was still running would now commit before these reads.
    stage.latch.shut(false);
    assert_eq!([log_of(&cluster, "bob").await.len(), log_of(&cluster, "ada").await.len()], [0, 0]);
}

#[tokio::test]
async fn method_that_returns_unimplemented_uses_up_its_attempts() {
    uses_up_its_attempts(Ending::Unimplemented).await;
}

#[tokio::test]
async fn method_that_hangs_is_cancelled_at_the_timeout() {
    uses_up_its_attempts(Ending::Wait).await;
}

#[tokio::test]
async fn moves_during_a_slow_reminder_count_as_neither_attempts_nor_crashes() {
    let (cluster, actors, stage) =
        start(nodes(2).set("delivery.max_attempts", "1").set("cluster.seal_timeout", "2s")).await;
    cluster.move_module("actor", "n1").await;
    stage.latch.shut(true);
    let slow = ending(Ending::Wait, append("ada", "slow", Via::Reminder));
    actors.run(send("ada", vec![slow.clone()])).await.unwrap();
    for (runs, node) in [(1, "n2"), (2, "n1")] {
        has_run(&stage, &slow, runs).await;
        cluster.move_module("actor", node).await;
    }
    stage.latch.shut(false);
    cluster.wait_idle().await;
    assert_eq!(log_of(&cluster, "ada").await, ["slow"]);
}

#[tokio::test]
async fn discarded_calls_behind_a_running_one_never_start() {
    let (cluster, actors, stage) = start(nodes(1)).await;
    stage.latch.shut(true);
    let second = append("bob", "second", Via::Call);
    let sends = vec![ending(Ending::Wait, append("bob", "first", Via::Call)), second.clone()];
    actors.run(send("ada", sends)).await.unwrap();
    stage.latch.reached(1).await;
    let filter = DeliveryFilter { name: "/script.v1.Actor/Run".to_owned(), ..DeliveryFilter::default() };
    assert_eq!(change_deliveries(&cluster, "actor", Action::DiscardPending, filter).await, 2);
    stage.latch.shut(false);
    cluster.wait_idle().await;
    assert_eq!(stage.runs(&second), 0);
    assert_eq!(log_of(&cluster, "bob").await, [""; 0]);
}

#[tokio::test]
async fn discard_skips_one_firing_of_a_periodic_reminder() {
    let (cluster, actors, stage) = start(nodes(1)).await;
    let hourly = Script { every_ms: 3_600_000, ..ending(Ending::Error, append("ada", "tick", Via::Reminder)) };
    actors.run(send("ada", vec![hourly])).await.unwrap();
    cluster.advance(HOUR).await;
    let filter = DeliveryFilter { name: "tick".to_owned(), ..DeliveryFilter::default() };
    assert_eq!(change_deliveries(&cluster, "actor", Action::DiscardPending, filter).await, 1);
    stage.is_healed.store(true, SeqCst);
    cluster.advance(HOUR).await;
    assert_eq!(log_of(&cluster, "ada").await, ["tick"]);
}

#[tokio::test]
async fn retry_by_an_operator_runs_the_receiver_again() {
    let (cluster, actors, stage) = start(nodes(1).set("delivery.max_attempts", "2")).await;
    let call = ending(Ending::Error, append("bob", "call", Via::Call));
    actors.run(send("ada", vec![call.clone()])).await.unwrap();
    wait_for_deliveries(&cluster, "actor", |list| list.deliveries.iter().any(|it| it.is_dead_letter)).await;
    assert_eq!(stage.runs(&call), 2);
    stage.is_healed.store(true, SeqCst);
    assert_eq!(change_deliveries(&cluster, "actor", Action::Retry, DeliveryFilter::default()).await, 1);
    cluster.wait_idle().await;
    assert_eq!(log_of(&cluster, "bob").await, ["call"]);
}

#[tokio::test]
async fn order_between_two_keys_holds_across_methods() {
    const LABELS: [&str; 6] = ["1", "2", "3", "4", "5", "6"];
    let (cluster, actors, _) = start(nodes(1)).await;
    let keys: Vec<String> = (0..30).map(|key| key.to_string()).collect();
    for key in &keys {
        let ways = [Via::Event, Via::Call, Via::OtherCall].into_iter().cycle();
        let sends = LABELS.into_iter().zip(ways).map(|(label, via)| append(key, label, via)).collect();
        actors.run(send(&format!("sender-{key}"), sends)).await.unwrap();
    }
    cluster.wait_idle().await;
    for key in &keys {
        assert_eq!(log_of(&cluster, key).await, LABELS, "key {key}");
    }
}

#[tokio::test]
async fn receiver_that_refuses_or_hangs_blocks_only_its_own_calls() {
    let (cluster, actors, stage) = start(nodes(1)).await;
    stage.latch.shut(true);
    let blocked = [append("refuses", "second", Via::Event), append("hangs", "second", Via::Event)];
    let healthy: Vec<Script> = (0..50).map(|key| append(&key.to_string(), "only", Via::Call)).collect();
    let mut sends = vec![
        ending(Ending::Error, append("refuses", "first", Via::Call)),
        ending(Ending::Wait, append("hangs", "first", Via::Call)),
    ];
    sends.extend(blocked.iter().chain(&healthy).cloned());
    actors.run(send("ada", sends)).await.unwrap();
    for script in &healthy {
        has_run(&stage, script, 1).await;
    }
    assert_eq!([stage.runs(&blocked[0]), stage.runs(&blocked[1])], [0, 0]);

    stage.is_healed.store(true, SeqCst);
    stage.latch.shut(false);
    cluster.advance(HOUR).await;
    assert_eq!([log_of(&cluster, "refuses").await, log_of(&cluster, "hangs").await], [["first", "second"]; 2]);
}

#[tokio::test]
async fn calls_from_one_entity_to_many_run_concurrently() {
    let (_cluster, actors, stage) = start(nodes(1)).await;
    stage.latch.shut(true);
    let sends = (0..16).map(|key| ending(Ending::Wait, append(&key.to_string(), "only", Via::Call))).collect();
    actors.run(send("ada", sends)).await.unwrap();
    stage.latch.reached(16).await;
}

#[tokio::test]
async fn periodic_reminder_continues_with_its_next_period_after_its_last_attempt() {
    let (cluster, actors, stage) = start(nodes(1).set("delivery.max_attempts", "2")).await;
    let hourly = Script { every_ms: 3_600_000, ..ending(Ending::Error, append("ada", "tick", Via::Reminder)) };
    actors.run(send("ada", vec![hourly.clone()])).await.unwrap();
    for runs in [2, 4] {
        cluster.advance(HOUR).await;
        assert_eq!(stage.runs(&hourly), runs);
    }
    shown_for(&cluster, "actor", "are delayed").await;
    shown_for(&cluster, "actor", "the provider is down").await;

    stage.is_healed.store(true, SeqCst);
    cluster.advance(HOUR).await;
    assert_eq!(log_of(&cluster, "ada").await, ["tick"]);
    wait_serving(&cluster, "actor", |it| it.runtime_problems.is_empty()).await;
}

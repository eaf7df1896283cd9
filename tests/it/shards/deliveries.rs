//! The attempts and the order of events, one-way calls and reminders.

use outpost::{Sources, StateClass};
use outpost_tests::script::{
    self, Stage, append, send,
    v1::{ActorHandle, Ending, Script, Via},
};

use super::*;

const HOUR: Duration = Duration::from_secs(3600);

async fn start(setup: Setup) -> (TestCluster, ActorHandle, Arc<Stage>) {
    let stage = Arc::new(Stage::default());
    let shared = Arc::clone(&stage);
    let cluster = setup.start(move || app(script::durable(&shared))).await;
    cluster.idle().await;
    let actors = cluster.handle("n1");
    (cluster, actors, stage)
}

/// Returns the labels that an actor has committed.
pub(super) async fn log_of(cluster: &TestCluster, key: &str) -> Vec<String> {
    cluster.handle::<ActorHandle>("n1").get(send(key, Vec::new())).await.unwrap().into_inner().labels
}

fn ending(ending: Ending, script: Script) -> Script {
    Script { ending: ending.into(), ..script }
}

async fn has_run(stage: &Stage, script: &Script, count: usize) {
    until("the runs of a script", async || match stage.runs(script) {
        runs if runs >= count => Ok(()),
        runs => Err(format!("{runs} of {count} runs of {script:?}")),
    })
    .await;
}

/// An old node returns this code during a canary release.
#[tokio::test]
async fn unimplemented_costs_no_attempt() {
    let (cluster, actors, stage) = start(nodes(1).set("delivery.attempts", "1")).await;
    let event = ending(Ending::Unimplemented, append("bob", "event", Via::Event));
    let reminder = ending(Ending::Unimplemented, append("ada", "reminder", Via::Reminder));
    actors.run(send("ada", vec![event.clone(), reminder.clone()])).await.unwrap();
    has_run(&stage, &event, 2).await;
    has_run(&stage, &reminder, 2).await;
    stage.is_healed.store(true, SeqCst);
    cluster.advance(HOUR).await;
    assert_eq!([log_of(&cluster, "bob").await, log_of(&cluster, "ada").await], [["event"], ["reminder"]]);
}

#[tokio::test]
async fn retry_by_an_operator_runs_a_dedupe_receiver_again() {
    let (cluster, actors, stage) = start(nodes(1).set("delivery.attempts", "2")).await;
    let call = ending(Ending::Error, append("bob", "call", Via::DedupeCall));
    actors.run(send("ada", vec![call.clone()])).await.unwrap();
    listed(&cluster, "actor", |list| list.deliveries.iter().any(|it| it.is_dead_letter)).await;
    assert_eq!(stage.runs(&call), 2);
    stage.is_healed.store(true, SeqCst);
    assert_eq!(change_deliveries(&cluster, "actor", Action::Retry, DeliveryFilter::default()).await, 1);
    cluster.idle().await;
    assert_eq!(log_of(&cluster, "bob").await, ["call"]);
}

#[tokio::test]
async fn order_between_two_keys_holds_across_methods() {
    const LABELS: [&str; 6] = ["1", "2", "3", "4", "5", "6"];
    let (cluster, actors, _) = start(nodes(1)).await;
    let keys: Vec<String> = (0..30).map(|key| key.to_string()).collect();
    for key in &keys {
        let ways = [Via::Event, Via::Call, Via::DedupeCall].into_iter().cycle();
        let sends = LABELS.into_iter().zip(ways).map(|(label, via)| append(key, label, via)).collect();
        actors.run(send(&format!("sender-{key}"), sends)).await.unwrap();
    }
    cluster.idle().await;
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
    let (cluster, actors, stage) = start(nodes(1).set("delivery.attempts", "2")).await;
    let hourly = Script { every_ms: 3_600_000, ..ending(Ending::Error, append("ada", "tick", Via::Reminder)) };
    actors.run(send("ada", vec![hourly.clone()])).await.unwrap();
    for runs in [2, 4] {
        cluster.advance(HOUR).await;
        assert_eq!(stage.runs(&hourly), runs);
    }
    shown_for(&cluster, "actor", "are late").await;
    shown_for(&cluster, "actor", "the provider is down").await;

    stage.is_healed.store(true, SeqCst);
    cluster.advance(HOUR).await;
    assert_eq!(log_of(&cluster, "ada").await, ["tick"]);
    at_rest(&cluster, "actor", |it| it.troubles.is_empty()).await;
}

#[tokio::test]
async fn checkpointed_module_cannot_subscribe() {
    let actor = script::in_memory(&Arc::default()).state(StateClass::Checkpointed { every: HOUR });
    let error = app(actor).start(&Sources::on_free_ports()).await.unwrap_err().to_string();
    assert!(error.contains("checkpointed") && error.contains("subscri"), "{error}");
}

//! Tests how errors and panics reach the sender of a delivery, and what clients see of them.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use outpost::Shards;
use outpost_testkit::until;
use outpost_tests::{
    admin::{wait_for_deliveries, wait_serving},
    cluster::{TestCluster, nodes},
    counters::app,
    errand::{
        self, PANIC_MESSAGE,
        v1::{Ending, Errand, OwnerHandle, WorkerHandle, owner_client::OwnerClient, worker_client::WorkerClient},
    },
    errors::outcome_and_reason,
    script::{self, ActorControls, v1::Via},
};
use tonic::{Code, metadata::MetadataValue};

/// Starts two nodes, with the `owner` module on `n1` and the `worker` module on `worker_node`.
async fn start(worker_node: &str) -> (TestCluster, Arc<AtomicUsize>) {
    let runs = Arc::new(AtomicUsize::new(0));
    let shared = Arc::clone(&runs);
    let cluster = nodes(2).set("delivery.max_attempts", "2").start(move || errand::app(&shared)).await;
    cluster.move_module("owner", "n1").await;
    cluster.move_module("worker", worker_node).await;
    (cluster, runs)
}

fn errand(owner: i64, ending: Ending) -> Errand {
    Errand { owner, ending: ending.into(), depth: 0 }
}

/// Sends an errand from an entity that has not been used yet, and returns the outcome that the entity received.
async fn outcome_of(cluster: &TestCluster, errand: Errand) -> String {
    let owners: OwnerHandle = cluster.handle("n1");
    owners.start(errand).await.unwrap();
    until("a reply", async || {
        let outcomes = owners.get(errand).await.unwrap().into_inner().outcomes;
        outcomes.first().cloned().ok_or_else(|| format!("no reply to {errand:?}"))
    })
    .await
}

#[tokio::test]
async fn reply_reaches_an_entity_with_an_integer_key() {
    let (cluster, _) = start("n2").await;
    for owner in [i64::MIN, -1, 0, 1, 2, 300, i64::MAX] {
        assert_eq!(outcome_of(&cluster, errand(owner, Ending::Ok)).await, format!("done: {owner}"));
    }
}

#[tokio::test]
async fn propagated_outpost_error_is_retried_but_a_refusal_is_final() {
    let (cluster, runs) = start("n2").await;
    let outcome = outcome_of(&cluster, Errand { depth: 2, ..errand(1, Ending::Refusal) }).await;
    assert_eq!(outcome, "failed: InvalidArgument: no such address");
    assert_eq!(runs.swap(0, SeqCst), 1);

    let outcome = outcome_of(&cluster, Errand { depth: 2, ..errand(2, Ending::OutpostError) }).await;
    assert!(outcome.starts_with("unknown: ") && outcome.contains("outpost-call-id"), "{outcome}");
    assert_eq!(runs.load(SeqCst), 2);
}

#[tokio::test]
async fn propagation_marker_survives_local_and_remote_calls() {
    let (cluster, _) = start("n1").await;
    for worker_node in ["n1", "n2"] {
        cluster.move_module("worker", worker_node).await;
        for (ending, is_marked) in [(Ending::OutpostError, true), (Ending::Refusal, false)] {
            let errand = Errand { depth: 2, ..errand(1, ending) };
            for node in ["n1", "n2"] {
                let by_handle = cluster.handle::<OwnerHandle>(node).relay(errand).await.unwrap_err();
                let by_client = OwnerClient::new(cluster.client(node)).relay(errand).await.unwrap_err();
                for status in [by_handle, by_client] {
                    assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
                    assert_eq!(status.metadata().contains_key("outpost-propagated"), is_marked, "{status:?}");
                    assert_eq!(outcome_and_reason(&status), "- -");
                }
            }
        }
    }
}

#[tokio::test]
async fn reply_includes_the_panic_message() {
    let (cluster, _) = start("n1").await;
    for (owner, worker_node) in [(1, "n1"), (2, "n2")] {
        cluster.move_module("worker", worker_node).await;
        let outcome = outcome_of(&cluster, errand(owner, Ending::Panic)).await;
        assert!(outcome.ends_with(&format!("Internal: method panicked: {PANIC_MESSAGE}")), "{outcome}");
    }
}

#[tokio::test]
async fn dead_letters_include_the_panic_message() {
    let controls = Arc::new(ActorControls::default());
    let setup = nodes(2).set("delivery.max_attempts", "1");
    let cluster = setup.start(move || app(script::durable(&controls).sharded(Shards::new(2)))).await;
    cluster.move_module("actor/0", "n1").await;
    cluster.move_module("actor/1", "n2").await;
    let module = wait_serving(&cluster, "actor", |_| true).await;

    // The sender is on `n1`. Each kind of delivery goes to its own key on each node, so that none blocks another.
    let mut keys = (0..).map(|key: u32| key.to_string());
    let sender = keys.find(|key| module.shard_of(key).name == "actor/0").unwrap();
    let mut sends = vec![script::append(&sender, "reminder", Via::Reminder)];
    for shard in ["actor/0", "actor/1"] {
        for via in [Via::Call, Via::OtherCall, Via::Event] {
            let key = keys.find(|key| module.shard_of(key).name == shard).unwrap();
            sends.push(script::append(&key, "", via));
        }
    }
    for send in &mut sends {
        send.set_ending(script::v1::Ending::Panic);
    }
    cluster.handle::<script::v1::ActorHandle>("n1").run(script::send(&sender, sends)).await.unwrap();

    let list = wait_for_deliveries(&cluster, "actor", |list| {
        list.deliveries.iter().filter(|delivery| delivery.is_dead_letter).count() == 7
    })
    .await;
    for delivery in list.deliveries {
        assert_eq!(delivery.error, "Internal: method panicked: the script has asked for this", "{delivery:?}");
    }
}

/// INV-16.
#[tokio::test]
async fn other_callers_never_see_the_panic_message() {
    let (cluster, _) = start("n2").await;
    for node in ["n1", "n2"] {
        let mut forged = tonic::Request::new(errand(1, Ending::Panic));
        for (name, value) in [
            ("outpost-requester", "1"),
            ("outpost-hops", "1"),
            ("outpost-call-id", "outpost-1~2"),
            ("idempotency-key", "outpost-1"),
        ] {
            forged.metadata_mut().insert(name, MetadataValue::from_static(value));
        }
        let by_client = WorkerClient::new(cluster.client(node)).run(forged).await.unwrap_err();
        let by_handle = cluster.handle::<WorkerHandle>(node).run(errand(1, Ending::Panic)).await.unwrap_err();
        for status in [by_client, by_handle] {
            assert_eq!(outcome_and_reason(&status), "unknown panicked");
            assert!(!format!("{status:?}").contains(PANIC_MESSAGE), "{status:?}");
        }
    }
}

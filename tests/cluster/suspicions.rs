//! Tests that durable shards fail over on suspicion, and that a wrong suspicion does no harm (INV-1).
//!
//! The leases in these tests are so long that none of them expires.

use std::{future::ready, time::Duration};

use futures_util::StreamExt as _;
use outpost_proto::admin::v1::{Cluster, EventsRequest};
use outpost_testkit::until;
use outpost_tests::{
    cluster::{nodes, serving_hosts},
    counters::{PLAIN, STORED, add, start, value, waiting},
    engine::Engine,
    keyed::v1::{CounterHandle, Step, counter_client::CounterClient},
    on_both_engines,
    postgres::Postgres,
    processes::{Fleet, START, seen},
};
use tonic::Code;

on_both_engines!(crashed_leader_fails_over_and_callers_ride_it_out, broken_link_moves_nothing);

pub(crate) fn with_key(step: Step, key: &str) -> tonic::Request<Step> {
    let mut request = tonic::Request::new(step);
    request.metadata_mut().insert("idempotency-key", key.parse().unwrap());
    request
}

async fn crashed_leader_fails_over_and_callers_ride_it_out(engine: Engine) {
    let (mut cluster, _, rig) = start(engine.nodes(3), PLAIN, STORED).await;
    let leader = cluster.view_at("n1").await.leader;
    let survivor = cluster.node_names().into_iter().find(|node| *node != leader).unwrap();
    cluster.move_module("counter", &leader).await;
    let counters = cluster.handle::<CounterHandle>(&survivor);
    let mut client = CounterClient::new(cluster.client(&survivor));

    rig.calls.shut(true);
    let (by_handle, by_client, without_key, ()) = tokio::join!(
        counters.add(with_key(waiting(add("ada", 1)), "first")),
        client.add(with_key(waiting(add("bob", 1)), "second")),
        counters.add(waiting(add("eve", 1))),
        async {
            rig.calls.reached(3).await;
            cluster.kill(&leader);
            rig.calls.reached(5).await;
            rig.calls.shut(false);
        }
    );
    assert_eq!((by_handle.unwrap().get_ref().value, by_client.unwrap().get_ref().value), (0, 0));
    assert_eq!(without_key.unwrap_err().code(), Code::Unavailable, "a call without a key should not be retried");
    assert_eq!(
        [value(&counters, "ada").await, value(&counters, "bob").await, value(&counters, "eve").await],
        [1, 1, 0]
    );

    let expected = format!("counter failed over from {leader} in ");
    let find_note =
        |view: &Cluster| view.notes.iter().find(|it| it.starts_with(&expected)).cloned().ok_or(String::new());
    let note = cluster.wait_until_at(&survivor, "the failover in the status", find_note).await;
    assert!(note.contains("because its connection was closed"), "{note}");
}

async fn broken_link_moves_nothing(engine: Engine) {
    let setup = outpost_testkit::nodes(2).initial_nodes(1).set("store.url", &engine.url());
    let (cluster, _, _) = start(setup.unset("cluster.lease_duration"), PLAIN, STORED).await;
    cluster.move_module("counter", "n2").await;
    let counters = cluster.handle::<CounterHandle>("n2");
    counters.add(add("ada", 1)).await.unwrap();
    let before = cluster.events("counter").await;

    cluster.partition("n1", "n2");
    until("both nodes to refute a suspicion", async || {
        let events = cluster.admin("n1").events(EventsRequest::default()).await.unwrap();
        let refutations =
            events.into_inner().filter(|event| ready(event.as_ref().unwrap().kind == "suspicion-refuted"));
        if refutations.count().await == 2 { Ok(()) } else { Err(String::new()) }
    })
    .await;
    assert_eq!(value(&counters, "ada").await, 1);
    assert_eq!(cluster.events("counter").await, before);
}

#[tokio::test]
async fn node_that_restarts_at_once_on_postgres_does_not_wait_for_its_old_lease() {
    let server = Postgres::database().await;
    let (mut cluster, counters, _) =
        start(nodes(1).set("store.url", &server.url()).set("cluster.lease_duration", "60s"), PLAIN, STORED).await;
    counters.add(add("ada", 1)).await.unwrap();
    cluster.kill("n1");
    cluster.add("n1").await;
    assert_eq!(value(&cluster.handle("n1"), "ada").await, 1);
    let find_note = |view: &Cluster| {
        view.notes.iter().any(|it| it.contains("because it was restarted")).then_some(()).ok_or(String::new())
    };
    cluster.wait_until("the failover in the status", find_note).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_node_fails_over_on_postgres_and_then_serves_nothing_stale() {
    let server = Postgres::database().await;
    let settings = [&format!("store.url={}", server.url()), "cluster.lease_duration=60s"];
    let mut fleet = Fleet::of(env!("CARGO_BIN_EXE_node"), 2, &settings);
    for index in 0..2 {
        fleet.node_mut(index).wrapper = ["env", "TEST_APP=counter"].map(str::to_owned).into();
    }
    fleet.start_all().await;
    fleet.start_move(0, "counter", 1).await.unwrap();
    let has_moved = |view: &Cluster| serving_hosts(view, "counter", 1).is_ok_and(|hosts| hosts == ["node-2"]);
    seen(fleet.node(0).admin, START, has_moved).await.unwrap();
    let [survivor, paused] = [0, 1].map(|index| CounterClient::new(fleet.node(index).channel()));
    for client in [&survivor, &paused] {
        client.clone().add(add("ada", 1)).await.unwrap();
    }

    fleet.freeze(1);
    let with_key = async { survivor.clone().add(with_key(add("ada", 10), "key")).await };
    let without_key = async {
        // By now the survivor has not heard from the owner for long enough to ask before it sends.
        tokio::time::sleep(Duration::from_millis(150)).await;
        survivor.clone().add(add("ada", 100)).await
    };
    let (with_key, without_key) = tokio::join!(with_key, without_key);
    with_key.unwrap();
    without_key.unwrap();

    // The request is in the node's socket before it resumes, with its old value still in memory.
    let (read, ()) = tokio::join!(async { paused.clone().get(add("ada", 0)).await }, async {
        tokio::task::yield_now().await;
        fleet.thaw(1);
    });
    assert_eq!(read.unwrap().get_ref().value, 112);
    let view = fleet.settled(0, 2, START).await;
    assert!(view.notes.iter().any(|note| note.contains("because it stopped responding")), "{:?}", view.notes);
}

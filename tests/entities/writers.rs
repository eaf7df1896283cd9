//! Tests that mutating entity methods run to completion, and that entity errors report whether the method ran.

use std::time::Duration;

use futures_util::{FutureExt as _, future::join_all};
use outpost::Shards;
use outpost_testkit::until;
use outpost_tests::{
    admin::{shares, wait_serving},
    cluster::nodes,
    counters::{PLAIN, STORED, add, balanced, database, refuse_saves, start, stored, value, wait_for_problem, waiting},
    errors::outcome_and_reason,
    keyed::{
        Tune,
        v1::{CounterHandle, Step, counter_client::CounterClient},
    },
};

use crate::shards::evicted_to;

/// Returns a step that subtracts 30, waits, and then adds 30 back.
fn in_halves(key: &str) -> Step {
    Step { first: -30, ..waiting(add(key, 30)) }
}

#[tokio::test]
async fn caller_disconnect_leaves_no_partial_update() {
    let (cluster, _, rig) = start(nodes(2), PLAIN, |it| it).await;
    for budget in ["", "[module.counter]\nthreads = 1"] {
        cluster.try_apply(budget).await.unwrap();
        for node in ["n1", "n2"] {
            let counters: CounterHandle = cluster.handle(node);
            let mut client = CounterClient::new(cluster.client(node));
            for call in [counters.add(in_halves("ada")).boxed(), client.add(in_halves("ada")).boxed()] {
                rig.calls.shut(true);
                tokio::select! {
                    biased;
                    () = rig.calls.reached(rig.calls.arrivals() + 1) => {}
                    response = call => unreachable!("{response:?}"),
                }
                // These calls take the same path, so the host has seen the cancellation by the time they return.
                counters.add(add("bob", 0)).await.unwrap();
                CounterClient::new(cluster.client(node)).add(add("bob", 0)).await.unwrap();
                rig.calls.shut(false);
                assert_eq!(value(&counters, "ada").await, 0, "at {node} with {budget:?}");
            }
        }
    }
}

#[tokio::test]
async fn deadline_does_not_cancel_nested_calls() {
    let (cluster, counters, rig) = start(nodes(1), PLAIN, STORED).await;
    // Load the entity first, so that the method starts before the deadline.
    counters.add(add("ada", 0)).await.unwrap();
    rig.calls.shut(true);
    let mut request = tonic::Request::new(Step { then: Some(Box::new(add("bob", 1))), ..in_halves("ada") });
    request.set_timeout(Duration::from_millis(50));
    assert_eq!(outcome_and_reason(&counters.add(request).await.unwrap_err()), "unknown deadline-exceeded");
    // A call that is still queued is cancelled when its caller goes away.
    assert!(counters.add(add("ada", 1000)).now_or_never().is_none());
    rig.calls.shut(false);
    assert_eq!(value(&counters, "ada").await, 0);
    assert_eq!([stored(&cluster, "ada"), stored(&cluster, "bob")], [Some(0), Some(1)]);
}

#[tokio::test]
async fn slow_call_aborts_rebalancing_move() {
    let setup = balanced(2).set("cluster.seal_timeout", "50ms");
    let (cluster, counters, rig) = start(setup, PLAIN, |it| it.sharded(Shards::new(2))).await;
    cluster.apply("[module.counter]\npin = { node = \"n1\", reason = \"a test\" }").await;
    let shards = wait_serving(&cluster, "counter", |it| shares(it) == [2]).await;
    let key_of =
        |index: usize| (0..).map(|key| key.to_string()).find(|key| *shards.shard_of(key) == shards.shards[index]);
    let keys = [key_of(0).unwrap(), key_of(1).unwrap()];
    rig.calls.shut(true);
    let (responses, ()) = tokio::join!(join_all(keys.iter().map(|key| counters.add(in_halves(key)))), async {
        rig.calls.reached(2).await;
        cluster.try_apply("").await.unwrap();
        until("the move to be aborted", async || {
            let events =
                [cluster.events("counter").await, cluster.events("counter/0").await, cluster.events("counter/1").await];
            let is_given_up = events.iter().flatten().any(|(_, text)| text.contains("never cancel calls"));
            is_given_up.then_some(()).ok_or_else(|| format!("{events:?}"))
        })
        .await;
        rig.calls.shut(false);
    });
    for response in responses {
        response.unwrap();
    }
    wait_serving(&cluster, "counter", |it| shares(it) == [1, 1]).await;
    assert_eq!(join_all(keys.iter().map(|key| value(&counters, key))).await, [0, 0]);
}

/// INV-2 and INV-5.
#[tokio::test]
async fn entity_errors_report_outcome_on_every_path() {
    let tune: Tune = |it| it.max_wait(Duration::from_millis(20)).idle_timeout(Duration::from_millis(20));
    let (cluster, counters, rig) = start(nodes(2), tune, STORED).await;
    counters.add(add("damaged", 1)).await.unwrap();
    evicted_to(&cluster, 0).await;
    database(&cluster).execute_batch("UPDATE outpost_entities SET state = '[]'").unwrap();
    refuse_saves(&cluster, "NEW.key = CAST('huge' AS BLOB)");
    rig.calls.shut(true);
    tokio::select! { _ = counters.add(waiting(add("busy", 0))) => unreachable!(), () = rig.calls.reached(1) => {} }
    let cases = [
        (add("busy", 1), "not-executed entity-busy"),
        (add("damaged", 1), "not-executed load-failed"),
        (add("huge", 1), "unknown commit-unconfirmed"),
        (add("", 1), "not-executed invalid-key"),
        // This method did run, and merely propagates the error from a nested call.
        (Step { then: Some(Box::new(add("busy", 1))), ..add("ada", 1) }, "- -"),
    ];
    for (step, expected) in cases {
        for node in ["n1", "n2"] {
            let by_handle = cluster.handle::<CounterHandle>(node).add(step.clone()).await;
            let by_client = CounterClient::new(cluster.client(node)).add(step.clone()).await;
            assert_eq!(
                [outcome_and_reason(&by_handle.unwrap_err()), outcome_and_reason(&by_client.unwrap_err())],
                [expected; 2],
                "{step:?} at {node}"
            );
        }
    }
    wait_for_problem(&cluster, r#""busy" is busy with a call to Add:"#).await;
}

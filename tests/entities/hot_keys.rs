//! Tests the output gate, which lets the methods of an entity run ahead of its commits (INV-12 and INV-15).

use std::{sync::atomic::Ordering::SeqCst, time::Duration};

use futures_util::future::join_all;
use outpost_testkit::until;
use outpost_tests::{
    admin::wait_for_deliveries,
    cluster::nodes,
    counters::{DURABLE, PLAIN, add, eventually, start, value, waiting},
    engine::Engine,
    errors::outcome_and_reason,
    keyed::v1::{Later, Step},
    on_both_engines,
    scrape::scrape,
};
use tonic::Code;

on_both_engines!(
    concurrent_changes_share_commits_and_a_failing_method_only_undoes_its_own,
    failed_commit_fails_every_call_that_has_seen_it,
);

const UNCONFIRMED: &str = "unknown commit-unconfirmed";

async fn concurrent_changes_share_commits_and_a_failing_method_only_undoes_its_own(engine: Engine) {
    let (mut cluster, counters, _) = start(engine.mortal_nodes(1), PLAIN, DURABLE).await;
    cluster.store().slow(Duration::from_millis(100));
    // The nested call has no key, so these methods fail after they have changed the counter.
    let failing = Step { first: 1000, then: Some(Box::default()), ..add("ada", 1) };
    let steps = (0..250).map(|number| if number % 5 == 2 { failing.clone() } else { add("ada", 1) });
    let results = join_all(steps.map(|step| counters.add(step))).await;
    let mut previous = Vec::new();
    for result in results {
        match result {
            Ok(count) => previous.push(count.get_ref().value),
            Err(status) => assert_eq!(status.code(), Code::InvalidArgument, "{status}"),
        }
    }
    previous.sort_unstable();
    assert_eq!(previous, Vec::from_iter(0..200));
    let rows_written = scrape(cluster.node("n1")).await.get("outpost_store_batch_size_sum", &[]).unwrap();
    assert!(rows_written <= 50.0, "{rows_written}");

    cluster.kill("n1");
    assert_eq!(engine.sql("SELECT state FROM outpost_entities").await, ["200"]);
}

async fn failed_commit_fails_every_call_that_has_seen_it(engine: Engine) {
    let (cluster, counters, rig) = start(engine.nodes(1), PLAIN, DURABLE).await;
    engine.reject_13().await;
    let nested_call = Step { then: Some(Box::new(add("bob", 1))), ..add("ada", 1) };
    let side_effect = Step { waits_until_durable: true, waits: true, ..add("ada", 1) };
    // Each of these holds the lock until the commit has failed, so it needs a round of its own.
    for last in [nested_call, side_effect] {
        assert_eq!(value(&counters, "ada").await, 0);
        cluster.store().slow(Duration::from_millis(500));
        let error = Step { then: Some(Box::default()), ..add("ada", 1) };
        let writes = [add("ada", 13), add("ada", 1), add("ada", 1), error, last].map(|step| counters.add(step));
        let (results, read) = tokio::join!(biased; join_all(writes), value(&counters, "ada"));
        let reasons: Vec<String> = results.iter().map(|it| outcome_and_reason(it.as_ref().unwrap_err())).collect();
        assert_eq!((reasons, read), (vec![UNCONFIRMED.to_owned(); 5], 0));
        cluster.store().heal();
    }
    assert_eq!(rig.calls.arrivals(), 0);
    assert_eq!(engine.sql("SELECT state FROM outpost_entities").await, [""; 0]);
    assert_eq!(eventually(&counters, add("ada", 1)).await, 0);
}

#[tokio::test]
async fn nested_call_only_starts_once_the_earlier_changes_are_in_the_store() {
    let engine = Engine::sqlite();
    let (cluster, counters, rig) = start(engine.nodes(1), PLAIN, DURABLE).await;
    // Load both entities, so that nothing else delays the nested call.
    assert_eq!([value(&counters, "ada").await, value(&counters, "bob").await], [0, 0]);
    cluster.store().slow(Duration::from_millis(200));
    let nested = Step { then: Some(Box::new(waiting(add("bob", 0)))), ..add("ada", 0) };
    let check = async {
        rig.calls.reached(1).await;
        assert_eq!(engine.sql("SELECT state FROM outpost_entities").await, ["3"]);
    };
    let calls = join_all([add("ada", 1), add("ada", 2), nested].map(|step| counters.add(step)));
    let (results, ()) = tokio::join!(calls, check);
    assert!(results.iter().all(Result::is_ok), "{results:?}");
}

#[tokio::test]
async fn retry_waits_for_the_commit_of_its_first_attempt() {
    let (cluster, counters, _) = start(nodes(1), PLAIN, DURABLE).await;
    cluster.store().slow(Duration::from_millis(100));
    let attempt = || {
        let mut request = tonic::Request::new(add("ada", 10));
        request.metadata_mut().insert("idempotency-key", "first".parse().unwrap());
        counters.add(request)
    };
    let (first, plain, retry) = tokio::join!(biased; attempt(), counters.add(add("ada", 1)), attempt());
    assert_eq!(first.unwrap().get_ref().value, retry.unwrap().get_ref().value);
    plain.unwrap();
    assert_eq!(value(&counters, "ada").await, 11);
}

#[tokio::test]
async fn only_the_last_reminder_of_a_group_fires() {
    let (cluster, counters, rig) = start(nodes(1), PLAIN, DURABLE).await;
    cluster.store().slow(Duration::from_millis(100));
    let remind = |amount, after_ms| {
        let later = Later { step: Some(Box::new(add("ada", amount))), after_ms, every_ms: 0 };
        counters.add(Step { later: Some(Box::new(later)), ..add("ada", 0) })
    };
    let results = join_all([remind(1, 3_600_000), remind(10, 3_600_000), remind(100, 0)]).await;
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    wait_for_deliveries(&cluster, "counter", |list| list.total == 0).await;
    until("the reminder", async || (value(&counters, "ada").await == 100).then_some(()).ok_or_else(String::new)).await;
    assert_eq!(rig.firings.load(SeqCst), 1);
}

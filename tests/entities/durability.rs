//! Tests durable modules on both SQLite and PostgreSQL.

use std::{
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use futures_util::future::join_all;
use outpost::{ConfigSources, Module, StateClass, Versions};
use outpost_proto::admin::v1::{EntitiesRequest, PutEntitiesRequest, StoredEntity};
use outpost_testkit::until;
use outpost_tests::{
    admin::{split, status_line, wait_for_deliveries},
    cluster::{TestCluster, nodes},
    counters::{
        DURABLE, PLAIN, STORED, add, app, eventually, healthy, start, value, wait_for_loss, wait_for_problem,
        wait_for_value, waiting, with_id,
    },
    engine::Engine,
    errors::outcome_and_reason,
    keyed::{
        IdleCounter, counter,
        v1::{CounterHandle, Later, Step},
    },
    on_both_engines,
    scrape::scrape,
};
use tonic::Code;

on_both_engines!(
    crash_loses_no_change_and_no_response,
    rejected_write_does_not_fail_its_batch,
    restore_of_the_entity_tables_is_detected,
    sleeping_reminders_wait_in_the_store_and_fire_once,
    older_program_refuses_a_newer_state_and_a_newer_one_upgrades_an_older,
    export_of_another_cluster_is_imported,
);

async fn page(cluster: &TestCluster) -> Vec<StoredEntity> {
    let request = EntitiesRequest { module: "counter".to_owned(), limit: 1000, ..EntitiesRequest::default() };
    cluster.any_admin().entities(request).await.unwrap().into_inner().entities
}

/// INV-12.
async fn crash_loses_no_change_and_no_response(engine: Engine) {
    let (mut cluster, counters, _) = start(engine.mortal_nodes(2), PLAIN, DURABLE).await;
    cluster.move_module("counter", "n2").await;
    let once = async |step, id: &str| counters.add(with_id(step, id)).await.unwrap().get_ref().value;
    for number in 0..100 {
        assert_eq!(once(add("ada", 1), &format!("call-{number}")).await, number);
    }
    once(add("bob", 5), "first").await;
    once(Step { deletes: true, ..add("bob", 0) }, "deletion").await;
    cluster.kill("n2");
    cluster.host_of("counter").await;
    assert_eq!(once(add("ada", 1), "call-3").await, 3, "expected the cached response");
    once(add("bob", 5), "first").await;
    assert_eq!([value(&counters, "ada").await, value(&counters, "bob").await], [100, 0]);
    split(&cluster, "counter/0", 2).await.unwrap();
    assert_eq!(page(&cluster).await.len(), 1);
}

async fn rejected_write_does_not_fail_its_batch(engine: Engine) {
    let (cluster, counters, _) = start(engine.nodes(1), PLAIN, DURABLE).await;
    engine.reject_13().await;
    let added = join_all((0..64).map(|amount| counters.add(add(&format!("key-{amount}"), amount)))).await;
    let failed: Vec<_> =
        (0..).zip(&added).filter_map(|(amount, it)| Some((amount, outcome_and_reason(it.as_ref().err()?)))).collect();
    assert_eq!(failed, [(13, "unknown commit-unconfirmed".to_owned())]);
    wait_for_problem(&cluster, "unlucky").await;
    assert_eq!([value(&counters, "key-13").await, value(&counters, "key-14").await], [0, 14]);
    let metrics = scrape(cluster.node("n1")).await;
    assert_eq!(metrics.get("outpost_store_batch_size_sum", &[]), Some(63.0));
    assert!(metrics.get("outpost_store_batch_size_count", &[]) < Some(32.0));
}

/// INV-11.
async fn restore_of_the_entity_tables_is_detected(engine: Engine) {
    let (cluster, counters, _) = start(engine.nodes(1), PLAIN, DURABLE).await;
    counters.add(add("ada", 1)).await.unwrap();
    engine.back_up().await;
    counters.add(add("ada", 10)).await.unwrap();
    engine.restore().await;
    wait_for_loss(&cluster, "lost acknowledged commits").await;
    wait_for_value(&counters, "ada", 1).await;
    assert_eq!(eventually(&counters, add("ada", 100)).await, 1);
}

async fn sleeping_reminders_wait_in_the_store_and_fire_once(engine: Engine) {
    // Enough overdue reminders to fill several pages.
    const SOON: usize = 200;
    let (mut cluster, counters, rig) = start(engine.mortal_nodes(1), PLAIN, STORED).await;
    let remind = |key: String, after_ms| {
        let later = Later { step: Some(Box::new(add(&key, 1))), after_ms, every_ms: 0 };
        counters.add(Step { later: Some(Box::new(later)), ..add(&key, 0) })
    };
    let reminders =
        (0..SOON).map(|number| remind(format!("soon-{number}"), 3_600_000)).chain([remind("late".into(), 1 << 30)]);
    assert!(join_all(reminders).await.iter().all(Result::is_ok));
    cluster.kill("n1");
    cluster.restart("n1").await;
    wait_for_deliveries(&cluster, "counter", |list| list.total == SOON as u64 + 1).await;

    cluster.kill("n1");
    let shared = Arc::clone(&rig);
    let an_hour_later = move || {
        let mut app = app(counter(&shared, PLAIN).state(StateClass::Durable));
        outpost::testing::set_clock_error(&mut app, Arc::new(3_600_000.into()));
        app
    };
    let _node = until("the node's lock file", async || {
        an_hour_later().start(&cluster.sources("n1")).await.map_err(|it| it.to_string())
    })
    .await;
    let fired = "SELECT count(*), sum(reminder_count) FROM outpost_entities WHERE state = '1'";
    let all_fired =
        async || Some(engine.sql(fired).await).filter(|it| it[0] == format!("{SOON}|0")).ok_or_else(String::new);
    until("each reminder to fire", all_fired).await;
    assert_eq!(rig.firings.load(SeqCst), SOON);
}

async fn older_program_refuses_a_newer_state_and_a_newer_one_upgrades_an_older(engine: Engine) {
    let is_new = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let version = Arc::clone(&is_new);
    let program = move || {
        let counter = counter(&Arc::default(), PLAIN).state(StateClass::Durable);
        app(if version.load(SeqCst) {
            counter.versions(Versions::since(1).then(|euros: i64| euros * 100))
        } else {
            counter
        })
    };
    let mut cluster = engine.mortal_nodes(1).start(program).await;
    let mut restart = async |new| {
        is_new.store(new, SeqCst);
        cluster.stop("n1").await;
        cluster.restart("n1").await;
        cluster.handle::<CounterHandle>("n1")
    };
    let old = restart(false).await;
    join_all(["ada", "bob"].map(|key| old.add(add(key, 5)))).await;
    assert_eq!(restart(true).await.add(add("ada", 1)).await.unwrap().get_ref().value, 500);
    let old = restart(false).await;
    assert_eq!(outcome_and_reason(&old.add(add("ada", 1)).await.unwrap_err()), "not-executed load-failed");
    assert_eq!(value(&old, "bob").await, 5);
    wait_for_problem(&cluster, "state version 2 is newer than the latest supported version (1)").await;
    assert_eq!(engine.sql("SELECT version, state FROM outpost_entities ORDER BY version").await, ["1|5", "2|501"]);
}

async fn export_of_another_cluster_is_imported(engine: Engine) {
    let (source, counters, _) = start(nodes(1), PLAIN, DURABLE).await;
    let later = Later { step: Some(Box::new(add("ada", 1))), after_ms: 3_600_000, every_ms: 0 };
    counters.add(Step { later: Some(Box::new(later)), ..add("ada", 7) }).await.unwrap();
    let exported = page(&source).await;

    let (cluster, counters, _) = start(engine.nodes(1), PLAIN, DURABLE).await;
    assert_eq!(value(&counters, "ada").await, 0);
    let import = PutEntitiesRequest { module: "counter".to_owned(), entities: exported.clone(), ..Default::default() };
    let unreadable = vec![StoredEntity { version: 9, ..exported[0].clone() }];
    let check = PutEntitiesRequest { entities: unreadable, check_only: true, ..import.clone() };
    assert_eq!(cluster.any_admin().put_entities(check).await.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(cluster.any_admin().put_entities(import).await.unwrap().get_ref().written, 1);
    assert_eq!(value(&counters, "ada").await, 7);
    assert_eq!(page(&cluster).await[0].reminders, exported[0].reminders);
}

#[tokio::test]
async fn store_outage_fails_calls_and_recovers() {
    let (cluster, counters, rig) = start(nodes(1).set("store.timeout", "500ms"), PLAIN, DURABLE).await;
    counters.add(add("ada", 1)).await.unwrap();
    counters.add(add("bob", 1)).await.unwrap();
    rig.calls.shut(true);
    let (in_flight, ()) = tokio::join!(counters.add(waiting(add("ada", 10))), async {
        rig.calls.reached(1).await;
        cluster.store().fail();
        rig.calls.shut(false);
    });
    assert_eq!(outcome_and_reason(&in_flight.unwrap_err()), "unknown commit-unconfirmed");
    assert_eq!(outcome_and_reason(&counters.add(add("bob", 10)).await.unwrap_err()), "not-executed load-failed");
    assert_eq!(outcome_and_reason(&counters.get(add("new", 0)).await.unwrap_err()), "not-executed load-failed");
    let cached = counters.get(add("bob", 0)).await.expect_err("another node might have taken over by now");
    assert_eq!(outcome_and_reason(&cached), "not-executed load-failed");
    wait_for_problem(&cluster, "is unreachable: outage injected by test").await;
    cluster.store().heal();
    healthy(&cluster).await;
    assert_eq!(eventually(&counters, add("ada", 0)).await, 1);
    assert_eq!(value(&counters, "bob").await, 1);
}

/// INV-12.
#[tokio::test]
async fn no_read_shows_a_change_before_its_commit() {
    let engine = Engine::sqlite();
    let (cluster, counters, rig) = start(engine.nodes(1), PLAIN, DURABLE).await;
    counters.add(add("ada", 1)).await.unwrap();
    cluster.store().slow(Duration::from_millis(200));
    let read = async {
        rig.calls.reached(1).await;
        let seen = value(&counters, "ada").await;
        assert_eq!(engine.sql("SELECT state FROM outpost_entities").await, [seen.to_string()]);
    };
    let (added, ()) = tokio::join!(counters.add(waiting(add("ada", 1))), read);
    added.unwrap();
}

#[tokio::test]
async fn deleted_file_is_not_treated_as_empty_store() {
    let engine = Engine::sqlite();
    let (cluster, counters, _) = start(engine.nodes(1).set("cluster.max_call_wait", "200ms"), PLAIN, DURABLE).await;
    counters.add(add("ada", 1)).await.unwrap();
    let Engine::Sqlite(dir) = &engine else { return };
    std::fs::remove_dir_all(dir).unwrap();
    counters.add(add("ada", 1)).await.unwrap_err();
    counters.get(add("ada", 0)).await.unwrap_err();
    status_line(&cluster, "restore the database from a backup").await;
}

/// INV-12.
#[tokio::test]
async fn nothing_is_acknowledged_into_a_deleted_log_and_its_commits_are_rescued() {
    let engine = Engine::sqlite();
    let (mut cluster, counters, _) = start(engine.mortal_nodes(1).set("store.timeout", "300ms"), PLAIN, DURABLE).await;
    counters.add(add("ada", 1)).await.unwrap();
    let Engine::Sqlite(dir) = &engine else { return };
    std::fs::remove_file(dir.path().join("store.db-wal")).unwrap();
    counters.add(add("ada", 10)).await.unwrap_err();
    wait_for_problem(&cluster, "store.db-wal was deleted or replaced; stop all nodes").await;
    cluster.kill("n1");
    cluster.restart("n1").await;
    assert_eq!(eventually(&cluster.handle("n1"), add("ada", 0)).await, 1);
}

#[tokio::test]
async fn registration_that_does_not_fit_its_state_fails_the_start() {
    let entities = || Module::entities("counter", IdleCounter::<i64>::default);
    for (module, part) in [
        (entities(), "is durable, but `store.url` is not set"),
        (entities().versions(Versions::<u8>::since(1)), "the latest version is `u8`"),
    ] {
        let error = app(module).start(&ConfigSources::on_free_ports()).await.unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
    }
}

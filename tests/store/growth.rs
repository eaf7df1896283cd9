//! Tests that `outpost status` reports the causes of unlimited store growth, and stops once they are fixed.

use std::{sync::Arc, time::Duration};

use outpost_proto::admin::v1::{DeliveryFilter, change_deliveries_request::Action};
use outpost_testkit::until;
use outpost_tests::{
    admin::change_deliveries,
    cluster::{TestCluster, module, nodes},
    counters::{DURABLE, PLAIN, add, database, start, with_id},
    engine::Engine,
    keyed::counter,
    on_both_engines,
    post::{
        self, Desk,
        v1::{Batch, SourceHandle},
    },
    postgres::Postgres,
    scrape::scrape,
};
use tokio::task::JoinSet;

on_both_engines!(failing_expiry_is_reported, entries_without_a_sender_are_reported);

/// The time that passes between two checks. It exceeds the grace period, and makes expiry start over.
const STEP: Duration = Duration::from_secs(3600);

const CREATE_DEAD_ROWS: &str = "
    INSERT INTO outpost_answers SELECT 'other', '', int8send(n), 1 << 30, NULL FROM generate_series(1, 12000) AS n;
    DELETE FROM outpost_answers";

/// Advances the clock until the only problem in the status contains `part`, and returns that problem.
async fn reported(cluster: &TestCluster, part: &str) -> String {
    until(part, async || {
        cluster.advance(STEP).await;
        match &cluster.view_at("n1").await.problems[..] {
            [problem] if problem.contains(part) => Ok(problem.clone()),
            problems => Err(format!("{problems:?}")),
        }
    })
    .await
}

/// Advances the clock until the status contains no problems.
async fn resolved(cluster: &TestCluster) {
    until("the problem to be resolved", async || {
        cluster.advance(STEP).await;
        let problems = cluster.view_at("n1").await.problems;
        if problems.is_empty() { Ok(()) } else { Err(format!("{problems:?}")) }
    })
    .await;
}

/// A PostgreSQL session that holds a snapshot until it is dropped.
pub(crate) struct HeldSnapshot {
    pid: i32,
    _client: tokio_postgres::Client,
    _connection: JoinSet<Result<(), tokio_postgres::Error>>,
}

impl HeldSnapshot {
    pub(crate) async fn take(server: &Postgres, role: &str) -> Self {
        let url = format!("postgres://{role}@127.0.0.1:{}/shop?application_name=report", server.port);
        let (client, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await.unwrap();
        let mut task = JoinSet::new();
        task.spawn(connection);
        client.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ").await.unwrap();
        let pid = client.query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0);
        Self { pid, _client: client, _connection: task }
    }
}

/// Vacuums until the dead rows are gone, which requires their holder to have ended.
async fn vacuum(server: &Postgres) {
    until("the dead rows to be removed", async || {
        server.sql("VACUUM outpost_answers").await;
        let dead = server.sql("SELECT pg_stat_get_dead_tuples('outpost_answers'::regclass)").await;
        if dead == ["0"] { Ok(()) } else { Err(format!("{dead:?} dead rows")) }
    })
    .await;
}

#[tokio::test]
async fn held_snapshot_is_one_line_for_the_cluster_and_impairs_no_module_on_postgres() {
    let server = Postgres::start().await;
    let setup = nodes(2).set("store.url", &server.url()).set("metrics.listen", "127.0.0.1:0");
    let (cluster, _, _) = start(setup, PLAIN, DURABLE).await;
    cluster.move_module("counter/0", "n1").await;
    cluster.move_module("counter/1", "n2").await;

    // The node's role cannot see when a transaction of another role started.
    let snapshot = HeldSnapshot::take(&server, "admin").await;
    server.sql(CREATE_DEAD_ROWS).await;
    let pid = snapshot.pid;
    assert_eq!(
        reported(&cluster, "on n1, n2, ").await,
        format!(
            "counter: on n1, n2, dead rows are accumulating in the store because vacuum is blocked by a long-running \
             transaction in process {pid} (user `admin`, application `report`); end the transaction, or run `SELECT \
             pg_terminate_backend({pid})`"
        )
    );
    assert_eq!(module(&cluster.view_at("n1").await, "counter").unwrap().state, "serving");
    assert!(scrape(cluster.node("n1")).await.sum("outpost_module_problems", &[("kind", "store-growth")]) > 0.0);

    let _next = HeldSnapshot::take(&server, "shop").await;
    server.sql("SELECT pg_current_xact_id()").await;
    drop(snapshot);
    reported(&cluster, "(user `shop`, application `report`, started 2").await;
}

#[tokio::test]
async fn other_obstacles_to_vacuum_are_reported_on_postgres() {
    let settings = "fsync = off\nautovacuum = off\nmax_prepared_transactions = 1";
    let server = Postgres::with(settings).await;
    let (cluster, _, _) = start(nodes(1).set("store.url", &server.url()), PLAIN, DURABLE).await;
    server.sql("BEGIN; PREPARE TRANSACTION 'forgotten'").await;
    server.sql(CREATE_DEAD_ROWS).await;
    reported(&cluster, "blocked by prepared transaction `forgotten` (database `shop`)").await;
    server.sql("ROLLBACK PREPARED 'forgotten'").await;
    reported(&cluster, "set `autovacuum = on`").await;
    vacuum(&server).await;
    resolved(&cluster).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn standby_feedback_is_reported_on_postgres() {
    let settings = "fsync = off\nautovacuum = off\nhot_standby_feedback = on\nwal_receiver_status_interval = 1";
    let server = Postgres::with(settings).await;
    let mut standby = server.standby().await;
    let (cluster, _, _) = start(nodes(1).set("store.url", &server.url()), PLAIN, DURABLE).await;
    let snapshot = HeldSnapshot::take(&standby, "shop").await;
    server.sql(CREATE_DEAD_ROWS).await;
    reported(&cluster, "blocked by standby `standby`").await;
    drop(snapshot);

    // A slot remembers the feedback even after its standby is gone.
    server.sql("SELECT pg_create_physical_replication_slot('replica')").await;
    standby.crash();
    standby.configure("primary_slot_name = 'replica'");
    standby.resume().await;
    let feedback = "SELECT 1 FROM pg_replication_slots WHERE xmin IS NOT NULL";
    until("feedback", async || server.sql(feedback).await.pop().ok_or_else(String::new)).await;
    standby.crash();
    server.sql(CREATE_DEAD_ROWS).await;
    reported(&cluster, "blocked by replication slot `replica`").await;
}

#[tokio::test]
async fn retained_wal_is_reported_and_restricted_views_are_skipped_on_postgres() {
    let settings =
        "fsync = off\nmin_wal_size = 32MB\nmax_wal_size = 32MB\narchive_mode = on\narchive_command = 'false'";
    let server = Postgres::with(settings).await;
    server.sql("REVOKE SELECT ON pg_stat_archiver FROM PUBLIC").await;
    let setup = nodes(1).set("store.url", &server.url()).set("metrics.listen", "127.0.0.1:0");
    let (cluster, _, _) = start(setup, PLAIN, DURABLE).await;
    server.sql("SELECT pg_create_physical_replication_slot('forgotten', true)").await;
    for _ in 0..3 {
        server.sql("SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal()").await;
    }
    reported(&cluster, "replication slot `forgotten` is inactive").await;
    server.sql("SELECT pg_drop_replication_slot('forgotten')").await;
    resolved(&cluster).await;
    assert!(scrape(cluster.node("n1")).await.sum("outpost_store_errors_total", &[]) < 1.0);

    server.sql("GRANT SELECT ON pg_stat_archiver TO PUBLIC").await;
    reported(&cluster, "archiving is failing").await;
}

#[tokio::test]
async fn sqlite_log_behind_a_long_reader_is_reported() {
    let (cluster, _, _) = start(nodes(1), PLAIN, DURABLE).await;
    let reader = database(&cluster);
    reader.execute_batch("BEGIN; SELECT count(*) FROM outpost_entities").unwrap();
    let fill = "PRAGMA synchronous = OFF; CREATE TABLE filler AS SELECT zeroblob(65 << 20)";
    database(&cluster).execute_batch(fill).unwrap();
    reported(&cluster, "a long-running read transaction is blocking").await;
    // The problem must clear although nothing writes to the store, so the file keeps its size.
    drop(reader);
    resolved(&cluster).await;
}

async fn failing_expiry_is_reported(engine: Engine) {
    let (cluster, counters, _) = start(engine.nodes(1), PLAIN, DURABLE).await;
    counters.add(with_id(add("ada", 1), "first")).await.unwrap();
    let [break_expiry, fix_expiry] = match engine {
        Engine::Sqlite(_) => [
            "CREATE TRIGGER keep BEFORE DELETE ON outpost_answers BEGIN SELECT RAISE(ABORT, 'permission denied'); END",
            "DROP TRIGGER keep",
        ],
        Engine::Postgres(_) => {
            ["REVOKE DELETE ON outpost_answers FROM shop", "GRANT DELETE ON outpost_answers TO shop"]
        }
    };
    engine.sql(break_expiry).await;
    // The expired response comes after more than a page of another cluster's, which all have the same age.
    let backdate = "
        UPDATE outpost_answers SET at_ms = 2;
        WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < 1500)
        INSERT INTO outpost_answers SELECT 'other-' || n, key, call, 1, NULL FROM numbers, outpost_answers";
    engine.sql(backdate).await;
    reported(&cluster, "deleting the expired ones is failing: permission denied").await;
    engine.sql(fix_expiry).await;
    resolved(&cluster).await;
    assert_eq!(engine.sql("SELECT count(*), max(at_ms) FROM outpost_answers").await, ["1500|1"]);
}

async fn entries_without_a_sender_are_reported(engine: Engine) {
    let desk = Arc::new(Desk::default());
    desk.refused().insert(("ada".to_owned(), 1));
    let program = move || post::app(&desk).add(DURABLE(counter(&Arc::default(), PLAIN)));
    let cluster = engine.nodes(1).set("delivery.max_attempts", "1").start(program).await;
    let batch = Batch { key: "ada".to_owned(), notes: 1, ..Batch::default() };
    cluster.handle::<SourceHandle>("n1").publish(batch).await.unwrap();
    cluster.wait_idle().await;
    // Copy the dead letters to a module that has no outbox, and to one that has been removed.
    let copy = "
        INSERT INTO outpost_fence SELECT 'removed', 'removed', owner, 1, holder FROM outpost_fence LIMIT 1;
        INSERT INTO outpost_outbox
        SELECT name, hash, receiver, stream, number, nonce, at_ms, request, trace, attempts, due_ms, method, key
        FROM outpost_outbox, (SELECT 'counter' AS name UNION ALL SELECT 'removed') AS senders";
    engine.sql(copy).await;
    for (sender, suffix) in [("counter", " (and 1 more; see the node's log)"), ("removed", "")] {
        let schema = if matches!(engine, Engine::Postgres(_)) { "\"outpost\"." } else { "" };
        let remedy = format!("DELETE FROM {schema}outpost_outbox WHERE module = '{sender}'");
        until(&remedy, async || {
            cluster.advance(STEP).await;
            let problems = cluster.view_at("n1").await.problems;
            let is_reported = problems.iter().any(|problem| problem.ends_with(&format!("`{remedy}`{suffix}")));
            if is_reported { Ok(()) } else { Err(format!("{problems:?}")) }
        })
        .await;
        engine.sql(&remedy).await;
    }
    change_deliveries(&cluster, "source", Action::Discard, DeliveryFilter::default()).await;
    resolved(&cluster).await;
}

//! Tests that a migration gets its locks without holding up queries for longer than it has to.

use std::time::Duration;

use futures_util::future::join_all;
use outpost_testkit::within;
use outpost_tests::postgres::Postgres;
use tokio::time::timeout;

use crate::{
    fixture::{session, wait_for_blocked, wait_for_rows},
    migrations::{CREATE, first_release, roll_out},
};

#[tokio::test]
async fn migration_that_waits_for_a_lock_lets_queries_pass() {
    let database = Postgres::database().await;
    let mut cluster = first_release(&database).await;
    let scripts = [CREATE, "ALTER TABLE posts ADD body text"];
    let report = session(&database, "BEGIN; SELECT FROM posts").await;
    let query_during_wait = async {
        wait_for_blocked(&database, 1).await;
        timeout(Duration::from_secs(10), database.sql("SELECT FROM posts")).await.expect("the query was held up");
        drop(report);
    };
    tokio::join!(roll_out(&cluster, &scripts), query_during_wait).0.unwrap();

    let _report = session(&database, "BEGIN; SELECT FROM posts").await;
    cluster.set("node.start_timeout", "1s");
    let error = roll_out(&cluster, &[scripts[0], scripts[1], "ALTER TABLE posts ADD more text"]).await.unwrap_err();
    let error = error.to_string();
    assert!(error.contains("`3_change_posts.sql` could not lock its tables") && error.contains("of shop"), "{error}");
}

#[tokio::test]
async fn migration_releases_its_locks_when_its_node_goes_away() {
    let database = Postgres::database().await;
    let cluster = first_release(&database).await;
    let _backfill = session(&database, "SELECT pg_advisory_lock(1)").await;
    let script = "ALTER TABLE posts ADD body text; SET LOCAL lock_timeout = 0; SELECT pg_advisory_xact_lock(1)";
    let scripts = [CREATE, script];
    tokio::select! {
        result = roll_out(&cluster, &scripts) => panic!("the migration has ended: {:?}", result.err()),
        () = wait_for_blocked(&database, 1) => {}
    }
    within("the table to be unlocked", database.sql("SELECT FROM posts")).await;
}

#[tokio::test]
async fn migration_wins_against_steady_transactions() {
    let database = Postgres::database().await;
    let mut cluster = first_release(&database).await;
    cluster.set("node.start_timeout", "20s");
    // The transactions overlap, so that one of them always has most of its time left.
    let work = join_all((0..6).map(async |worker| {
        database.sql(&format!("SELECT pg_sleep({worker} * 0.25)")).await;
        loop {
            database.sql("BEGIN; SELECT FROM posts; SELECT pg_sleep(1.5); COMMIT").await;
        }
    }));
    let deploy = async {
        let busy = "SELECT count(*) > 4 FROM pg_locks WHERE relation = 'posts'::regclass \
                    AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
        wait_for_rows(&database, busy, &["t"]).await;
        roll_out(&cluster, &[CREATE, "ALTER TABLE posts ADD body text"]).await
    };
    tokio::select! {
        result = deploy => drop(result.unwrap()),
        _ = work => unreachable!(),
    }
}

#[tokio::test]
async fn migration_stays_out_of_the_queue_while_one_long_transaction_is_in_its_way() {
    let database = Postgres::database().await;
    let mut cluster = first_release(&database).await;
    cluster.set("node.start_timeout", "5s");
    let mut report = session(&database, "BEGIN; SELECT FROM posts").await;
    let pid: i32 = sqlx::query_scalar("SELECT pg_backend_pid()").fetch_one(&mut report).await.unwrap();
    let _unrelated = session(&database, "BEGIN; SELECT FROM _sqlx_migrations").await;

    // A sequence counts the attempts, since a rollback doesn't undo it.
    database.sql("CREATE SEQUENCE attempts; GRANT ALL ON attempts TO shop").await;
    let script = "SELECT nextval('attempts'); ALTER TABLE posts ADD body text";
    let error = roll_out(&cluster, &[CREATE, script]).await.unwrap_err().to_string();
    assert!(error.contains(&format!("(in the way: pid {pid} of shop)")), "{error}");
    assert_eq!(database.sql("SELECT last_value <= 3 FROM attempts").await, ["t"]);
}

#[tokio::test]
async fn migration_can_lock_the_history_table() {
    let database = Postgres::database().await;
    let mut cluster = first_release(&database).await;
    cluster.set("node.start_timeout", "2s");
    roll_out(&cluster, &[CREATE, "ALTER TABLE _sqlx_migrations ENABLE ROW LEVEL SECURITY"]).await.unwrap();
}

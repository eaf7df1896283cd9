//! Tests that a connection through the tunnel behaves like a direct one.

use std::time::Duration;

use outpost::{App, Db};
use outpost_testkit::TestCluster;
use outpost_tests::{cluster::nodes, postgres::Postgres};
use sqlx::{ConnectOptions as _, Connection as _, PgConnection, postgres::PgPoolOptions, query_scalar, raw_sql};
use tokio::time::timeout;

use crate::fixture::{INATTENTIVE, probe, session, taken, wait_for_blocked, wait_for_rows};

#[derive(Debug, Clone, outpost::Dependencies)]
struct Site {
    db: Db,
}

async fn start(database: &Postgres) -> (TestCluster, Db) {
    let (site, probed) = probe::<Site>("site");
    let app = move || App::new("shop", "1.0.0").add(site());
    let cluster = nodes(1).set("store.url", &database.url()).start(app).await;
    (cluster, taken(probed).await.db)
}

/// Sends a parameter of the given size to an unnamed statement, which any simple query in between would destroy.
async fn send(connection: &mut PgConnection, size: i32) {
    let query = query_scalar("SELECT length($1)").bind("x".repeat(size as usize)).persistent(false);
    let length: i32 = timeout(Duration::from_secs(20), query.fetch_one(connection)).await.unwrap().unwrap();
    assert_eq!(length, size);
}

#[tokio::test]
async fn large_parameter_reaches_an_unnamed_statement() {
    let database = Postgres::with(INATTENTIVE).await;
    let (_cluster, db) = start(&database).await;
    for size in [3_000, 10, 5_000_000] {
        send(&mut db.acquire().await.unwrap(), size).await;
    }
}

#[tokio::test]
async fn large_parameter_does_not_wait_for_unread_notifications() {
    let database = Postgres::with(INATTENTIVE).await;
    let (_cluster, db) = start(&database).await;
    let mut connection = db.acquire().await.unwrap();
    let query = || query_scalar::<_, i32>("SELECT length($1)").bind("x".repeat(1_000_000));
    query().fetch_one(&mut *connection).await.unwrap();
    raw_sql("LISTEN news").execute(&mut *connection).await.unwrap();
    let mut sender = session(&database, "SET synchronous_commit = off").await;
    for _ in 0..2000 {
        raw_sql("NOTIFY news").execute(&mut sender).await.unwrap();
    }
    assert_eq!(
        timeout(Duration::from_secs(20), query().fetch_one(&mut *connection)).await.unwrap().unwrap(),
        1_000_000
    );
}

#[tokio::test]
async fn error_that_ends_an_idle_session_reaches_its_next_query() {
    let database = Postgres::with(INATTENTIVE).await;
    let (_cluster, db) = start(&database).await;
    let mut connection = db.acquire().await.unwrap();
    raw_sql("BEGIN; SET LOCAL idle_in_transaction_session_timeout = 1").execute(&mut *connection).await.unwrap();
    wait_for_rows(&database, "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'BEGIN; SET LOCAL idle%'", &["0"])
        .await;
    let error = raw_sql("SELECT").execute(&mut *connection).await.unwrap_err();
    assert!(error.to_string().contains("idle-in-transaction timeout"), "{error}");
}

#[tokio::test]
async fn ping_waits_for_a_dropped_query_that_starts_with_a_comment() {
    let database = Postgres::with(INATTENTIVE).await;
    let (_cluster, db) = start(&database).await;
    let mut connection = db.connect_options().connect().await.unwrap();
    let lock = session(&database, "SELECT pg_advisory_lock(1)").await;
    tokio::select! {
        _ = raw_sql("-- Waits.\nSELECT pg_advisory_xact_lock(1)").execute(&mut connection) => panic!("it should wait"),
        () = wait_for_blocked(&database, 1) => {}
    }
    let (pinged, closed) = tokio::join!(connection.ping(), lock.close());
    pinged.and(closed).unwrap();
}

#[tokio::test]
async fn query_in_the_tunnel_waits_for_a_server_that_is_restarting() {
    let mut database = Postgres::with(INATTENTIVE).await;
    let (_cluster, db) = start(&database).await;
    let pool = PgPoolOptions::new().connect_lazy_with((*db.connect_options()).clone());
    database.crash();
    let refused = PgConnection::connect_with(&pool.connect_options()).await.unwrap_err();
    assert!(refused.to_string().contains("refused"), "{refused}");
    let (result, ()) = tokio::join!(raw_sql("SELECT").execute(&pool), database.resume());
    result.unwrap();
}

#[tokio::test]
async fn url_of_the_tunnel_does_not_lead_to_the_server_without_tls() {
    let database = Postgres::with(INATTENTIVE).await;
    let (_cluster, db) = start(&database).await;
    let url = db.connect_options().to_url_lossy();
    assert!(!url.as_str().contains("127.0.0.1"), "{url}");
}

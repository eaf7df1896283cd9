//! Tests that the end of an attempt cancels its queries, whichever way it got a connection.

use std::{fs, process::Command, time::Duration};

use futures_util::{FutureExt as _, StreamExt as _};
use outpost::{App, BoxError, Call, Db, JobQueue, Module, Tx};
use outpost_proto::admin::v1::ChangeJobRequest;
use outpost_testkit::{Setup, TestCluster, until};
use outpost_tests::{authority::Authority, cluster::nodes, postgres::Postgres, proxy::Proxy};
use sqlx::{
    AssertSqlSafe, ConnectOptions as _, Connection as _, Row as _,
    postgres::{PgConnectOptions, PgPoolCopyExt as _, PgPoolOptions},
    raw_sql,
};
use tokio::{
    runtime::Runtime,
    task::spawn_blocking,
    time::{sleep, timeout},
};

use crate::fixture::{INATTENTIVE, probe, session, taken, wait_for_blocked, wait_for_rows};

const LOCK: &str = "SELECT pg_advisory_lock(1)";
const BLOCKED_QUERY: &str = "SELECT pg_advisory_xact_lock(1)";
/// A table whose rows wait for [`LOCK`].
const SLOW_TABLE: &str =
    "SET ROLE shop; CREATE TABLE effects (id int CHECK (pg_advisory_xact_lock(1)::text IS NOT NULL))";

/// Runs a test on a direct connection, and on one through the tunnel.
macro_rules! on_both_routes {
    ($test:ident) => {
        on_both_routes!($test, "");
    };
    ($test:ident, $settings:literal) => {
        mod $test {
            #[tokio::test]
            async fn direct() {
                super::$test(super::Postgres::with($settings).await).await;
            }

            #[tokio::test]
            async fn tunnel() {
                super::$test(super::Postgres::with(&[super::INATTENTIVE, $settings].join("\n")).await).await;
            }
        }
    };
}

/// Runs the SQL that it is given.
#[derive(Debug, Clone, outpost::Dependencies)]
struct Queries {
    db: Db,
}

#[outpost::service]
impl Queries {
    pub async fn on_db(&self, sql: String) -> outpost::Result<()> {
        raw_sql(AssertSqlSafe(sql)).execute(&self.db).await?;
        Ok(())
    }

    pub async fn on_pool(&self, sql: String) -> outpost::Result<()> {
        sqlx::query(AssertSqlSafe(sql)).execute(self.db.pool()).await?;
        Ok(())
    }

    pub async fn on_connection(&self, sql: String) -> outpost::Result<()> {
        let mut connection = self.db.acquire().await?;
        sqlx::query(AssertSqlSafe(sql)).execute(&mut *connection).await?;
        Ok(())
    }

    pub async fn in_transaction(&self, sql: String) -> outpost::Result<()> {
        let mut transaction = self.db.pool().begin().await?;
        sqlx::query(AssertSqlSafe(sql)).execute(&mut *transaction).await?;
        Ok(transaction.commit().await?)
    }

    /// Drops a `COPY` as soon as it has been sent.
    pub async fn give_up(&self) -> outpost::Result<()> {
        let mut connection = self.db.acquire().await?;
        let export = connection.copy_out_raw("COPY (INSERT INTO effects VALUES (1) RETURNING id) TO STDOUT");
        assert!(export.now_or_never().is_none());
        Ok(())
    }

    pub async fn import_in_tx(&self, tx: &mut Tx) -> outpost::Result<()> {
        let mut copy = tx.copy_in_raw("COPY effects FROM STDIN").await?;
        copy.send(&b"1\n"[..]).await?;
        Ok(copy.finish().await.map(drop)?)
    }

    pub async fn import(&self, rows: usize) -> outpost::Result<()> {
        Ok(import(&self.db, rows).await?)
    }
}

/// Copies rows of two bytes into a table that [`SLOW_TABLE`] has created.
async fn import(db: &Db, rows: usize) -> sqlx::Result<()> {
    let mut copy = db.copy_in_raw("COPY effects FROM STDIN").await?;
    for chunk in b"1\n".repeat(rows).chunks(1 << 16) {
        copy.send(chunk).await?;
    }
    copy.finish().await.map(drop)
}

#[derive(Debug, Clone, outpost::Dependencies)]
struct Author {
    db: Db,
    jobs: JobQueue<QueriesHandle>,
}

fn shop() -> App {
    App::new("shop", "1.0.0")
}

async fn start(setup: Setup, url: &str, app: impl Fn() -> App + Send + Sync + 'static) -> (TestCluster, Author) {
    let (author, probed) = probe("author");
    let app = move || app().add(Module::service("queries", |queries: Queries| queries)).add(author());
    let cluster = setup.set("store.url", url).start(app).await;
    (cluster, taken(probed).await)
}

/// Starts a job that waits for a lock, and waits until cancelling the job has ended its query.
async fn cancel(database: &Postgres, author: &Author, call: Call) {
    let id = author.jobs.enqueue(call).await.unwrap();
    wait_for_blocked(database, 1).await;
    author.jobs.cancel(&id).await.unwrap();
    wait_for_blocked(database, 0).await;
}

async fn cancel_each_way(database: &Postgres, author: &Author) {
    database.sql(SLOW_TABLE).await;
    let _lock = session(database, LOCK).await;
    let sql = || BLOCKED_QUERY.to_owned();
    cancel(database, author, QueriesCall::on_db(sql()).untyped()).await;
    cancel(database, author, QueriesCall::on_pool(sql()).untyped()).await;
    cancel(database, author, QueriesCall::on_connection(sql()).untyped()).await;
    cancel(database, author, QueriesCall::in_transaction(sql()).untyped()).await;
    // The data reaches the server, waits in the sockets, or doesn't even fit into those.
    for rows in [1, 500_000, 20_000_000] {
        cancel(database, author, QueriesCall::import(rows).untyped()).await;
    }
}

#[tokio::test]
async fn end_of_an_attempt_cancels_its_query() {
    let database = Postgres::database().await;
    let (_cluster, author) = start(nodes(1), &database.url(), shop).await;
    cancel_each_way(&database, &author).await;
}

#[tokio::test]
async fn end_of_an_attempt_cancels_its_query_whatever_the_server_checks_by_itself() {
    let database = Postgres::with(INATTENTIVE).await;
    let (_cluster, author) = start(nodes(1), &database.url(), shop).await;
    cancel_each_way(&database, &author).await;
}

#[tokio::test]
async fn end_of_an_attempt_cancels_its_query_behind_a_pooler() {
    // Otherwise, the setting of our session would work in session mode. sqlx cannot use the other modes of older poolers.
    let database = Postgres::with(INATTENTIVE).await;
    let (_bouncer, port) = database.bouncer_with("pool_mode = session\ndefault_pool_size = 30").await;
    let (_cluster, author) = start(nodes(1), &database.url_at(port), shop).await;
    cancel_each_way(&database, &author).await;
}

#[tokio::test]
async fn job_that_times_out_behind_a_pooler_takes_no_effect() {
    let database = Postgres::with(INATTENTIVE).await;
    database.sql("SET ROLE shop; CREATE TABLE effects (id int)").await;
    let (_bouncer, port) = database.bouncer_with("pool_mode = session\ndefault_pool_size = 30").await;
    let setup = nodes(1).set("delivery.timeout", "500ms").set("delivery.max_attempts", "1");
    let (_cluster, author) = start(setup, &database.url_at(port), shop).await;
    let lock = session(&database, LOCK).await;
    let insert = "INSERT INTO effects SELECT 1 FROM pg_advisory_xact_lock(1)".to_owned();
    author.jobs.enqueue(QueriesCall::on_pool(insert)).await.unwrap();
    wait_for_blocked(&database, 1).await;
    wait_for_blocked(&database, 0).await;
    lock.close().await.unwrap();
    assert_eq!(database.sql("SELECT count(*) FROM effects, pg_advisory_xact_lock(1)").await, ["0"]);
}

#[tokio::test]
async fn end_of_an_attempt_cancels_its_query_behind_a_pooler_that_sets_our_parameters() {
    let database = Postgres::start().await;
    let entry = format!("dated = host=127.0.0.1 port={} user=shop dbname=shop datestyle=ISO", database.port);
    let (_bouncer, port) = database.bouncer_with(&format!("default_pool_size = 30\n[databases]\n{entry}")).await;
    let setup = nodes(1).set("sql.max_connections", "2");
    let (_cluster, author) = start(setup, &format!("postgres://shop@127.0.0.1:{port}/dated"), shop).await;
    // In transaction mode, a query may get a session that lacks our setting.
    for mut connection in [author.db.acquire().await.unwrap(), author.db.acquire().await.unwrap()] {
        raw_sql("RESET client_connection_check_interval").execute(&mut *connection).await.unwrap();
    }
    let _lock = session(&database, LOCK).await;
    cancel(&database, &author, QueriesCall::on_pool(BLOCKED_QUERY.to_owned()).untyped()).await;
}

on_both_routes!(copy_that_the_application_drops_is_cancelled);
async fn copy_that_the_application_drops_is_cancelled(database: Postgres) {
    database.sql(SLOW_TABLE).await;
    let (_cluster, author) = start(nodes(1), &database.url(), shop).await;
    let _lock = session(&database, LOCK).await;
    drop_when_blocked(&database, import(&author.db, 1)).await;
    wait_for_blocked(&database, 0).await;

    // The server doesn't announce this one before it has output.
    let export = "/* export */ copy (INSERT INTO effects VALUES (1) RETURNING id) TO STDOUT";
    drop_when_blocked(&database, author.db.copy_out_raw(export)).await;
    wait_for_blocked(&database, 0).await;
}

on_both_routes!(copy_that_a_job_drops_at_once_is_cancelled);
async fn copy_that_a_job_drops_at_once_is_cancelled(database: Postgres) {
    database.sql(SLOW_TABLE).await;
    let (cluster, author) = start(nodes(1), &database.url(), shop).await;
    let _lock = session(&database, LOCK).await;
    author.jobs.enqueue(QueriesCall::give_up()).await.unwrap();
    cluster.wait_idle().await;
    until_released(&author.db).await;
    wait_for_blocked(&database, 0).await;
}

async fn until_released(db: &Db) {
    let is_released = async || (db.size() as usize == db.num_idle()).then_some(()).ok_or_else(String::new);
    until("the pool to release its connections", is_released).await;
}

async fn drop_when_blocked(database: &Postgres, statement: impl Future) {
    tokio::select! {
        _ = statement => panic!("the statement should wait for the lock"),
        () = wait_for_blocked(database, 1) => {}
    }
}

#[tokio::test]
async fn tunnel_cancels_a_stalled_copy_although_the_server_accepts_no_more_sessions() {
    let database = Postgres::with(INATTENTIVE).await;
    database.sql(SLOW_TABLE).await;
    let (_cluster, author) = start(nodes(1), &database.url(), shop).await;
    let _lock = session(&database, LOCK).await;
    let mut copy = author.db.copy_in_raw("COPY effects FROM STDIN").await.unwrap();
    let chunk = b"1\n".repeat(1 << 15);
    while timeout(Duration::from_secs(1), copy.send(&*chunk)).await.is_ok_and(|sent| sent.is_ok()) {}
    wait_for_blocked(&database, 1).await;
    let name = database.sql("SELECT current_database()").await.remove(0);
    database.sql(&format!("ALTER DATABASE {name} CONNECTION LIMIT 0")).await;
    drop(copy);
    wait_for_blocked(&database, 0).await;
}

on_both_routes!(next_query_does_not_get_the_response_of_a_dropped_copy);
async fn next_query_does_not_get_the_response_of_a_dropped_copy(database: Postgres) {
    database.sql(SLOW_TABLE).await;
    let (_cluster, author) = start(nodes(1).set("sql.max_connections", "2"), &database.url(), shop).await;
    let _other = author.db.acquire().await.unwrap();
    let mut connection = author.db.acquire().await.unwrap();
    let lock = session(&database, LOCK).await;
    let mut copy = connection.copy_in_raw("COPY effects FROM STDIN").await.unwrap();
    copy.send(&b"1\n"[..]).await.unwrap();
    drop_when_blocked(&database, copy.finish()).await;
    lock.close().await.unwrap();
    wait_for_rows(&database, "SELECT id FROM effects", &["1"]).await;
    drop(connection);
    assert_eq!(raw_sql("SELECT id FROM effects").fetch_all(&author.db).await.unwrap().len(), 1);
}

on_both_routes!(next_query_does_not_get_the_response_of_a_partly_read_export);
async fn next_query_does_not_get_the_response_of_a_partly_read_export(database: Postgres) {
    let (_cluster, author) = start(nodes(1).set("sql.max_connections", "2"), &database.url(), shop).await;
    let _other = author.db.acquire().await.unwrap();
    for in_transaction in [false, true].repeat(5) {
        assert_eq!(raw_sql("SELECT; SELECT").fetch_all(&author.db).await.unwrap().len(), 2);
        let export = "COPY (VALUES (1), (2)) TO STDOUT";
        if in_transaction {
            let mut tx = author.db.begin().await.unwrap();
            tx.copy_out_raw(export).await.unwrap().next().await.unwrap().unwrap();
            assert!(tx.commit().await.is_err(), "the commit cannot know its outcome");
        } else {
            author.db.copy_out_raw(export).await.unwrap().next().await.unwrap().unwrap();
        }
    }
}

on_both_routes!(ping_does_not_hide_a_dropped_copy);
async fn ping_does_not_hide_a_dropped_copy(database: Postgres) {
    let (_cluster, author) = start(nodes(1).set("sql.max_connections", "2"), &database.url(), shop).await;
    let _other = author.db.acquire().await.unwrap();
    let mut connection = author.db.acquire().await.unwrap();
    let export = "COPY (VALUES (1), (2)) TO STDOUT";
    connection.copy_out_raw(export).await.unwrap().next().await.unwrap().unwrap();
    // The tunnel fails this if the `COPY` is still running.
    let _ = connection.ping().await;
    drop(connection);
    assert_eq!(raw_sql("SELECT; SELECT").fetch_all(&author.db).await.unwrap().len(), 2);
}

#[tokio::test]
async fn commit_does_not_take_the_rows_of_an_earlier_query_for_its_own() {
    let database = Postgres::database().await;
    let (_cluster, author) = start(nodes(1), &database.url(), shop).await;
    let mut tx = author.db.begin().await.unwrap();
    drop(tx.copy_out_raw("COPY (SELECT WHERE false) TO STDOUT").await.unwrap());
    // This gets the end of the `COPY`, and leaves its own response for the commit.
    sqlx::raw_sql("SELECT true").execute(&mut *tx).await.unwrap_err();
    let error = tx.commit().await.unwrap_err().to_string();
    assert!(error.contains("the outcome of the commit is unknown"), "{error}");
}

#[tokio::test]
async fn query_that_a_stalled_server_has_not_begun_is_not_run_later() {
    let database = Postgres::database().await;
    database.sql(SLOW_TABLE).await;
    let (_cluster, author) = start(nodes(1), &database.url(), shop).await;
    let mut connection = author.db.acquire().await.unwrap();
    let pid: i32 = sqlx::query_scalar("SELECT pg_backend_pid()").fetch_one(&mut *connection).await.unwrap();
    signal("-STOP", pid);
    let insert = raw_sql("INSERT INTO effects VALUES (1)").execute(&mut *connection);
    timeout(Duration::from_millis(100), insert).await.unwrap_err();
    drop(connection);
    until_released(&author.db).await;
    signal("-CONT", pid);
    wait_for_rows(&database, &format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {pid}"), &["0"]).await;
    assert_eq!(database.sql("SELECT count(*) FROM effects").await, ["0"]);
}

#[tokio::test]
async fn dropping_a_transaction_whose_connection_is_silent_releases_its_locks() {
    let database = Postgres::database().await;
    let proxy = Proxy::before(([127, 0, 0, 1], database.port).into()).await;
    let (_cluster, author) = start(nodes(1), &database.url_at(proxy.address.port()), shop).await;
    let mut tx = author.db.begin().await.unwrap();
    raw_sql(BLOCKED_QUERY).execute(&mut *tx).await.unwrap();
    proxy.silence_connections();
    drop(tx);
    wait_for_rows(&database, "SELECT pg_try_advisory_xact_lock(1)", &["t"]).await;
}

on_both_routes!(
    abandoned_commit_stays_invisible_until_a_standby_has_it,
    "synchronous_standby_names = 'absent'\nsynchronous_commit = local"
);
async fn abandoned_commit_stays_invisible_until_a_standby_has_it(database: Postgres) {
    database.sql(SLOW_TABLE).await;
    let (mut cluster, author) = start(nodes(1), &database.url(), shop).await;
    let mut transaction = author.db.pool().begin().await.unwrap();
    let insert = "SET LOCAL synchronous_commit = on; INSERT INTO effects VALUES (1)";
    raw_sql(insert).execute(&mut *transaction).await.unwrap();
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    tokio::select! {
        _ = transaction.commit() => panic!("the commit should wait for the standby"),
        () = wait_for_rows(&database, waiting, &["1"]) => {}
    }
    until_released(&author.db).await;
    // Stopping waits for the cancel requests that are under way.
    cluster.stop("n1").await;
    assert_eq!(database.sql(&format!("SELECT ({waiting}), count(*) FROM effects")).await, ["1|0"]);
}

#[tokio::test]
async fn connection_is_kept_if_its_server_is_merely_slow() {
    let database = Postgres::database().await;
    let (_cluster, author) = start(nodes(1), &database.url(), shop).await;
    let mut transaction = author.db.pool().begin().await.unwrap();
    let pid: i32 = sqlx::query_scalar("SELECT pg_backend_pid()").fetch_one(&mut *transaction).await.unwrap();
    signal("-STOP", pid);
    drop(transaction);
    // This is how long the server stalls.
    sleep(Duration::from_secs(2)).await;
    signal("-CONT", pid);
    until_released(&author.db).await;
    let state = database.sql(&format!("SELECT state, query FROM pg_stat_activity WHERE pid = {pid}")).await;
    assert_eq!(state, ["idle|SELECT true AS outpost_copy_check"]);
}

#[tokio::test]
async fn dropped_query_is_cancelled_although_its_rows_keep_coming() {
    let database = Postgres::database().await;
    let (_cluster, author) = start(nodes(1), &database.url(), shop).await;
    let mut rows = sqlx::query("SELECT generate_series(1, 10000000000)").fetch(&author.db);
    rows.next().await.unwrap().unwrap();
    drop(rows);
    let running = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'SELECT generate_series(1, 1000%'";
    wait_for_rows(&database, running, &["0"]).await;
}

#[tokio::test]
async fn copy_of_an_interrupted_job_does_not_damage_the_pool_of_the_application() {
    let database = Postgres::database().await;
    database.sql(SLOW_TABLE).await;
    let pool = PgPoolOptions::new().max_connections(1).connect_lazy(&database.url()).unwrap();
    let (_cluster, author) = start(nodes(1), &database.url(), move || shop().pool(pool.clone())).await;
    let _lock = session(&database, LOCK).await;
    cancel(&database, &author, QueriesCall::import_in_tx().untyped()).await;
    for _ in 0..3 {
        assert_eq!(raw_sql("SELECT; SELECT").fetch_all(author.db.pool()).await.unwrap().len(), 2);
    }
}

fn signal(name: &str, pid: i32) {
    assert!(Command::new("kill").args([name, &pid.to_string()]).status().unwrap().success());
}

/// This is what cancels the query of a node that is killed.
#[tokio::test]
async fn server_keeps_watching_a_session_that_resets_its_settings() {
    let database = Postgres::database().await;
    let (_cluster, author) = start(nodes(1), &database.url(), shop).await;
    let row = raw_sql("RESET ALL; SHOW client_connection_check_interval").fetch_one(&author.db).await.unwrap();
    assert_eq!(row.get::<&str, _>(0), "50ms");
}

on_both_routes!(connection_is_kept_after_a_complete_copy);
async fn connection_is_kept_after_a_complete_copy(database: Postgres) {
    database.sql(SLOW_TABLE).await;
    let (_cluster, author) = start(nodes(1).set("sql.max_connections", "2"), &database.url(), shop).await;
    let _other = author.db.acquire().await.unwrap();
    let pid = async || sqlx::query_scalar::<_, i32>("SELECT pg_backend_pid()").fetch_one(&author.db).await.unwrap();
    let before = pid().await;
    import(&author.db, 10_000).await.unwrap();
    assert_eq!(pid().await, before);
}

/// PgBouncer ignores the cancel request of a client that is waiting for a server.
#[tokio::test]
async fn statement_that_waits_in_a_full_pooler_is_not_run_later() {
    let database = Postgres::start().await;
    database.sql("SET ROLE shop; CREATE TABLE effects (size int)").await;
    let authority = Authority::new();
    let files = authority.server_files();
    database.write("bouncer.crt", &fs::read(files.certificate).unwrap());
    database.write("bouncer.key", &fs::read(files.key).unwrap());
    let settings = format!(
        "default_pool_size = 30\nclient_tls_sslmode = allow\nclient_tls_cert_file = data/bouncer.crt\n\
         client_tls_key_file = data/bouncer.key\n[databases]\n\
         small = host=127.0.0.1 port={} user=shop dbname=shop pool_size=1 pool_mode=transaction",
        database.port
    );
    let (_bouncer, port) = database.bouncer_with(&settings).await;
    let (_cluster, author) = start(nodes(1), &format!("{}?sslmode=require", database.url_at(port)), shop).await;
    let options = PgConnectOptions::clone(&author.db.connect_options()).database("small");
    let insert = |size| raw_sql(AssertSqlSafe(format!("INSERT INTO effects VALUES ({size}){}", " ".repeat(size))));
    let mut other = options.connect().await.unwrap();
    insert(50_000).execute(&mut other).await.unwrap();

    for size in [0, 2_000, 4_050, 5_000, 100_000] {
        let mut waiting = options.connect().await.unwrap();
        let transaction = other.begin().await.unwrap();
        timeout(Duration::from_millis(200), insert(size).execute(&mut waiting)).await.unwrap_err();
        waiting.close().await.unwrap();
        // The pool gives a query this long to commit.
        sleep(Duration::from_millis(100)).await;
        transaction.commit().await.unwrap();
    }
    let pool = author.db.options().clone().connect_lazy_with(options);
    let mut waiting = pool.acquire().await.unwrap();
    let transaction = other.begin().await.unwrap();
    let export = format!("COPY (INSERT INTO effects VALUES (1) RETURNING size) TO STDOUT{}", " ".repeat(5_000));
    assert!(timeout(Duration::from_millis(200), waiting.copy_out_raw(&export)).await.is_err());
    drop(waiting);
    until("the pool to close the connection", async || (pool.size() == 0).then_some(()).ok_or_else(String::new)).await;
    transaction.commit().await.unwrap();

    // The pooler serves its clients in order, and the lock waits for their sessions.
    let effects = raw_sql("BEGIN; LOCK effects; SELECT size FROM effects; COMMIT").fetch_all(&mut other).await.unwrap();
    assert_eq!(Vec::from_iter(effects.iter().map(|row| row.get::<i32, _>(0))), [50_000]);
}

/// The server also ignores a request that arrives between two statements.
#[tokio::test]
async fn cancel_request_is_repeated_if_the_query_continues() {
    let database = Postgres::with(INATTENTIVE).await;
    let (_cluster, author) = start(nodes(1), &database.url(), shop).await;
    let _lock = session(&database, LOCK).await;
    let stubborn = "DO $$ BEGIN PERFORM pg_advisory_xact_lock(1); \
        EXCEPTION WHEN query_canceled THEN PERFORM pg_advisory_xact_lock(1); END $$";
    cancel(&database, &author, QueriesCall::on_pool(stubborn.to_owned()).untyped()).await;
    let running = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'DO $$ BEGIN PERFORM%'";
    wait_for_rows(&database, running, &["0"]).await;
}

on_both_routes!(node_cancels_the_statements_of_interrupted_jobs_before_it_exits);
async fn node_cancels_the_statements_of_interrupted_jobs_before_it_exits(database: Postgres) {
    database.sql(SLOW_TABLE).await;
    let _lock = session(&database, LOCK).await;
    let run_node = move || {
        Runtime::new().unwrap().block_on(async {
            let (mut cluster, author) = start(nodes(1).set("node.stop_timeout", "1s"), &database.url(), shop).await;
            author.jobs.enqueue(QueriesCall::on_pool(BLOCKED_QUERY.to_owned())).await.unwrap();
            author.jobs.enqueue(QueriesCall::import(500_000)).await.unwrap();
            wait_for_blocked(&database, 2).await;
            assert_eq!(cluster.stop("n1").await.deliveries_interrupted, 2);
        });
        database
    };
    let database = spawn_blocking(run_node).await.unwrap();
    wait_for_blocked(&database, 0).await;
}

#[tokio::test]
async fn end_of_an_attempt_cancels_its_query_on_the_pool_of_the_application() {
    let database = Postgres::database().await;
    database.sql("SET ROLE shop; CREATE TABLE effects (id int)").await;
    let url = format!("{}?application_name=mine", database.url());
    let pool = PgPoolOptions::new().max_connections(1).connect_lazy(&url).unwrap();
    let (_cluster, author) = start(nodes(1), &database.url(), move || shop().pool(pool.clone())).await;
    let _lock = session(&database, LOCK).await;
    cancel(&database, &author, QueriesCall::on_db(BLOCKED_QUERY.to_owned()).untyped()).await;

    // This statement cannot run in a transaction.
    author.jobs.enqueue(QueriesCall::on_db("VACUUM effects".to_owned())).await.unwrap();
    wait_for_rows(&database, "SELECT vacuum_count FROM pg_stat_user_tables WHERE relname = 'effects'", &["1"]).await;
    let name: String = sqlx::query_scalar("SHOW application_name").fetch_one(&author.db).await.unwrap();
    assert_eq!(name, "mine");
}

#[tokio::test]
async fn end_of_a_cron_run_cancels_its_query_on_the_pool_of_the_application() {
    async fn report(context: outpost::Context, db: Db) -> Result<(), BoxError> {
        let work = move || {
            let db = db.clone();
            async move { Ok(raw_sql(BLOCKED_QUERY).execute(&db).await.map(drop)?) }
        };
        context.cron("report", outpost::Cron::new("@yearly", "UTC")?, work).timeout(Duration::from_secs(2));
        Ok(())
    }
    let database = Postgres::database().await;
    let _lock = session(&database, LOCK).await;
    let pool = PgPoolOptions::new().connect_lazy(&database.url()).unwrap();
    let app = move || shop().pool(pool.clone()).add(Module::worker("reports", report));
    let cluster = nodes(1).set("store.url", &database.url()).set("delivery.max_attempts", "1").start(app).await;
    run_cron_job(&database, &cluster, "cron:reports:report").await;
    wait_for_blocked(&database, 1).await;
    wait_for_blocked(&database, 0).await;
}

#[tokio::test]
async fn end_of_a_cron_run_cancels_its_copy() {
    async fn imports(context: outpost::Context, db: Db) -> Result<(), BoxError> {
        let work = move || {
            let db = db.clone();
            async move { Ok(import(&db, 1).await?) }
        };
        context.cron("import", outpost::Cron::new("@yearly", "UTC")?, work).timeout(Duration::from_secs(2));
        Ok(())
    }
    let database = Postgres::database().await;
    database.sql(SLOW_TABLE).await;
    let _lock = session(&database, LOCK).await;
    let app = || shop().add(Module::worker("imports", imports));
    let cluster = nodes(1).set("store.url", &database.url()).set("delivery.max_attempts", "1").start(app).await;
    run_cron_job(&database, &cluster, "cron:imports:import").await;
    wait_for_blocked(&database, 1).await;
    wait_for_blocked(&database, 0).await;
}

async fn run_cron_job(database: &Postgres, cluster: &TestCluster, id: &str) {
    wait_for_rows(database, "SELECT count(*) FROM outpost_jobs", &["1"]).await;
    let retry = ChangeJobRequest { id: id.to_owned(), ..ChangeJobRequest::default() };
    cluster.any_admin().change_job(retry).await.unwrap();
}

//! Tests that migrations run once, don't hold up queries, and don't break the running release (INV-18).

use outpost::{App, BoxError, Module, Node, StartError, sql::Migrations};
use outpost_testkit::TestCluster;
use outpost_tests::{cluster::nodes, postgres::Postgres};
use sqlx::{
    SqlSafeStr as _,
    migrate::{Migration, MigrationType, Migrator},
};

use crate::fixture::session;

pub(crate) const CREATE: &str =
    "CREATE TABLE posts (id serial PRIMARY KEY, title varchar(10) NOT NULL, views int, draft bool)";
const UNIQUE_TITLES: &str = "-- no-transaction\nCREATE UNIQUE INDEX CONCURRENTLY IF NOT EXISTS titles ON posts (title)";

/// The files that `cargo sqlx prepare` would write for the first release, without the parts that Outpost doesn't read.
pub(crate) const QUERY_FILES: &[&str] = &[
    r#"{"db_name": "PostgreSQL", "query": "SELECT title, views\nFROM posts WHERE id = $1"}"#,
    r#"{"db_name": "PostgreSQL", "query": "INSERT INTO posts (title) VALUES ($1) RETURNING id"}"#,
    r#"{"db_name": "PostgreSQL", "query": "INSERT INTO posts (id, title) VALUES ($1, '') ON CONFLICT (id) DO NOTHING;"}"#,
    r#"{"db_name": "PostgreSQL", "query": "SELECT broken_before FROM posts"}"#,
];

pub(crate) fn migrator(scripts: &[&'static str]) -> Migrator {
    let migrations = (1..).zip(scripts).map(|(version, script)| {
        let is_bare = script.starts_with("-- no-transaction");
        Migration::new(version, "change posts".into(), MigrationType::Simple, script.into_sql_str(), is_bare)
    });
    Migrator::with_migrations(migrations.collect())
}

pub(crate) fn release(scripts: &[&'static str]) -> App {
    let idle = Module::worker("blog", async || Ok::<_, BoxError>(())).on_every_node();
    let version = format!("{}.0.0", scripts.len());
    App::new("blog", &version).migrations(Migrations::new(migrator(scripts), QUERY_FILES)).add(idle)
}

pub(crate) async fn first_release(database: &Postgres) -> TestCluster {
    nodes(1).set("store.url", &database.url()).set("cluster.lease_duration", "2s").start(|| release(&[CREATE])).await
}

pub(crate) async fn roll_out(cluster: &TestCluster, scripts: &[&'static str]) -> Result<Node, StartError> {
    release(scripts).start(&cluster.sources(&format!("new-{}", rand::random::<u32>()))).await
}

/// Returns a release whose module `billing` has a schema with these migrations.
pub(crate) fn with_billing(app: App, migrator: Migrator) -> App {
    app.add(Module::worker("billing", async || Ok::<_, BoxError>(())).schema("billing", migrator))
}

pub(crate) async fn history(database: &Postgres) -> Vec<String> {
    database.sql("SELECT version FROM _sqlx_migrations ORDER BY version").await
}

#[tokio::test]
async fn five_nodes_behind_pgbouncer_apply_each_migration_once() {
    let database = Postgres::start().await;
    let (_bouncer, port) = database.bouncer().await;
    // Like a dump, this empties the path of its session, which the next client of that connection must not inherit.
    let insert = "SET search_path = ''; SELECT pg_sleep(0.3); INSERT INTO public.posts (title) VALUES ('once')";
    let scripts = [CREATE, insert, UNIQUE_TITLES];
    let setup = nodes(5).initial_nodes(5).set("store.url", &database.url_at(port));
    let _cluster = setup.start(move || release(&scripts)).await;
    assert_eq!(history(&database).await, ["1", "2", "3"]);
    assert_eq!(database.sql("SELECT title FROM posts").await, ["once"]);
    assert_eq!(database.sql("SELECT indisvalid FROM pg_index WHERE indexrelid = 'titles'::regclass").await, ["t"]);
    assert_eq!(database.sql("SELECT 1 FROM pg_locks WHERE locktype = 'advisory'").await, [""; 0]);
}

#[tokio::test]
async fn migration_can_change_its_role() {
    let database = Postgres::database().await;
    let cluster = first_release(&database).await;
    roll_out(&cluster, &[CREATE, "SET ROLE pg_database_owner", "-- no-transaction\nSET ROLE pg_database_owner"])
        .await
        .unwrap();
    assert_eq!(history(&database).await, ["1", "2", "3"]);
}

#[tokio::test]
async fn failed_migration_names_its_file_and_leaves_nothing_behind() {
    let database = Postgres::database().await;
    let cluster = first_release(&database).await;
    let error = roll_out(&cluster, &[CREATE, "CREATE TABLE tags ();\nSELECT oops FROM posts"]).await.unwrap_err();
    assert_eq!(error.to_string(), "migration `2_change_posts.sql` failed: line 2: column \"oops\" does not exist");
    assert_eq!(database.sql("SELECT to_regclass('tags')").await, [""]);

    database.sql("INSERT INTO posts (title) VALUES ('twice'), ('twice')").await;
    for _ in 0..2 {
        let error = roll_out(&cluster, &[CREATE, UNIQUE_TITLES]).await.unwrap_err().to_string();
        assert!(error.contains("Key (title)=(twice) is duplicated"), "{error}");
        assert_eq!(database.sql("SELECT to_regclass('titles')").await, [""]);
    }
    assert_eq!(history(&database).await, ["1"]);

    let built = "-- no-transaction\nCREATE INDEX CONCURRENTLY posts_pkey ON posts (id)";
    let error = roll_out(&cluster, &[CREATE, built]).await.unwrap_err().to_string();
    assert!(error.ends_with("add `IF NOT EXISTS`"), "{error}");

    // A build that was interrupted has left an invalid index, which `IF NOT EXISTS` alone would accept.
    sqlx::raw_sql(UNIQUE_TITLES).execute(&mut session(&database, "").await).await.unwrap_err();
    database.sql("DELETE FROM posts").await;
    roll_out(&cluster, &[CREATE, UNIQUE_TITLES, "BEGIN; CREATE TABLE tags (); COMMIT"]).await.unwrap();
    assert_eq!(database.sql("SELECT indisvalid FROM pg_index WHERE indexrelid = 'titles'::regclass").await, ["t"]);
}

#[tokio::test]
async fn script_of_a_module_stays_in_its_schema_whatever_it_does_with_transactions() {
    let database = Postgres::database().await;
    let scripts = [
        "BEGIN ISOLATION LEVEL SERIALIZABLE; CREATE TABLE wrapped (title text); COMMIT;",
        "CREATE TYPE state AS ENUM ('open'); COMMIT; ALTER TYPE state ADD VALUE 'paid'; END; \
         CREATE TABLE later (state state DEFAULT 'paid')",
        "CREATE TABLE undone (); ROLLBACK; CREATE TABLE posts (title text)",
        "-- no-transaction\nCREATE TABLE bare ()",
        UNIQUE_TITLES,
    ];
    let app = move || with_billing(release(&[CREATE]), migrator(&scripts));
    let _cluster = nodes(1).set("store.url", &database.url()).start(app).await;
    let relations = "SELECT relnamespace::regnamespace || '.' || relname FROM pg_class \
                     WHERE relname IN ('wrapped', 'later', 'undone', 'posts', 'bare', 'titles') ORDER BY 1";
    assert_eq!(
        database.sql(relations).await,
        ["billing.bare", "billing.later", "billing.posts", "billing.titles", "billing.wrapped", "public.posts"]
    );
    assert_eq!(database.sql("SELECT count(*) FROM billing._sqlx_migrations").await, ["5"]);
}

#[tokio::test]
async fn migration_can_set_its_isolation_level() {
    let database = Postgres::database().await;
    let cluster = first_release(&database).await;
    let script = "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; \
                  CREATE TABLE seen AS SELECT current_setting('transaction_isolation')";
    roll_out(&cluster, &[CREATE, script]).await.unwrap();
    assert_eq!(database.sql("TABLE seen").await, ["serializable"]);
}

#[tokio::test]
async fn dump_that_contains_the_store_is_refused_with_a_remedy() {
    let original = Postgres::database().await;
    let _cluster = first_release(&original).await;
    let dump: &str = original.dump().leak();

    let database = Postgres::database().await;
    let cluster = nodes(1).set("store.url", &database.url()).start(|| release(&[])).await;
    let error = roll_out(&cluster, &[dump]).await.unwrap_err().to_string();
    assert!(error.starts_with("migration `1_change_posts.sql`"), "{error}");
    assert!(error.contains("--exclude-schema=outpost --exclude-table='*._sqlx_migrations'"), "{error}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL 17; run by `.ci/slow postgres/migrations`"]
async fn transaction_timeout_applies_to_each_migration_as_with_sqlx() {
    let database = Postgres::with("transaction_timeout = 2s").await;
    let cluster = first_release(&database).await;
    let slow = "SELECT pg_sleep(0.9)";
    roll_out(&cluster, &[CREATE, slow, slow, slow, slow]).await.unwrap();

    let error = roll_out(&cluster, &[CREATE, slow, slow, slow, slow, "SELECT pg_sleep(3)"]).await.unwrap_err();
    let error = error.to_string();
    assert!(error.starts_with("migration `6_change_posts.sql` failed") && error.contains("timeout"), "{error}");
}

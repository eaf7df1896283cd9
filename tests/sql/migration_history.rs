//! Tests that the history keeps a migration from running twice, and lets an older release start.

use outpost::{App, Node, sql::Migrations};
use outpost_testkit::TestCluster;
use outpost_tests::{cluster::nodes, postgres::Postgres};
use sqlx::{
    SqlSafeStr as _,
    migrate::{Migration, MigrationType, Migrator},
};

use crate::{
    fixture::session,
    migrations::{CREATE, first_release, history, migrator, release, roll_out, with_billing},
};

const TO_CENTS: &str = "UPDATE posts SET views = views * 100";

fn numbered(files: &[(i64, &'static str)]) -> Migrator {
    let mut migrations = Vec::new();
    for &(version, script) in files {
        migrations.push(Migration::new(version, "file".into(), MigrationType::Simple, script.into_sql_str(), false));
    }
    Migrator::with_migrations(migrations)
}

async fn start(cluster: &TestCluster, app: App) -> Result<Node, String> {
    app.start(&cluster.sources(&format!("new-{}", rand::random::<u32>()))).await.map_err(|error| error.to_string())
}

#[tokio::test]
async fn history_is_shared_with_sqlx_and_an_older_release_still_starts() {
    let database = Postgres::database().await;
    let mut connection = session(&database, "").await;
    let scripts = [CREATE, "ALTER TABLE posts ADD a int; SET search_path = ''", "ALTER TABLE posts\nADD b int"];
    migrator(&scripts[..1]).run(&mut connection).await.unwrap();
    let cluster = first_release(&database).await;
    let _new = roll_out(&cluster, &scripts).await.unwrap();
    migrator(&scripts).run(&mut connection).await.unwrap();
    let _old = roll_out(&cluster, &[CREATE]).await.unwrap();
    let _from_windows = roll_out(&cluster, &[CREATE, scripts[1], "ALTER TABLE posts\r\nADD b int"]).await.unwrap();

    let error = roll_out(&cluster, &[CREATE, "ALTER TABLE posts ADD c int"]).await.unwrap_err().to_string();
    assert!(error.starts_with("migration `2_change_posts.sql` was edited"), "{error}");
}

#[tokio::test]
async fn files_with_the_same_version_are_refused_before_either_is_applied() {
    let database = Postgres::database().await;
    let cluster = first_release(&database).await;
    let mut migrations = migrator(&[CREATE, "CREATE TABLE tags ()"]).migrations.into_owned();
    migrations.push(Migration::new(2, "other".into(), MigrationType::Simple, "SELECT".into_sql_str(), false));
    let release = release(&[CREATE]).migrations(Migrator::with_migrations(migrations));
    let error = release.start(&cluster.sources("new")).await.unwrap_err().to_string();
    assert!(error.starts_with("migrations `2_change_posts.sql` and `2_other.sql` have the same version"), "{error}");
    assert_eq!(history(&database).await, ["1"]);
}

#[tokio::test]
async fn applied_migration_never_runs_again_under_another_name() {
    let database = Postgres::database().await;
    let cluster = first_release(&database).await;
    database.sql("INSERT INTO posts (title, views) VALUES ('tea', 12)").await;
    roll_out(&cluster, &[CREATE, TO_CENTS]).await.unwrap();
    let with = |files: &[(i64, &'static str)]| release(&[CREATE]).migrations(numbered(files));

    let error = start(&cluster, with(&[(1, CREATE), (3, TO_CENTS)])).await.unwrap_err();
    assert!(error.starts_with("migration `3_file.sql` was already applied as `2_change_posts`"), "{error}");

    let moved = with_billing(with(&[(1, CREATE)]), numbered(&[(1, TO_CENTS)]));
    let error = start(&cluster, moved).await.unwrap_err();
    assert!(error.starts_with("migration `billing/1_file.sql` was already applied as `2_change_posts`"), "{error}");

    let edited = "-- Rebased\nUPDATE posts SET views = views * 100";
    let error = start(&cluster, with(&[(1, CREATE), (3, edited)])).await.unwrap_err();
    assert!(error.starts_with("migration `2_change_posts` has been applied, but this release lacks it"), "{error}");
    assert_eq!(database.sql("SELECT views FROM posts").await, ["1200"]);

    // A rollback has nothing to apply, and the same statement may appear twice on purpose.
    start(&cluster, with(&[(1, CREATE)])).await.unwrap();
    roll_out(&cluster, &[CREATE, TO_CENTS, TO_CENTS]).await.unwrap();
    assert_eq!(database.sql("SELECT views FROM posts").await, ["120000"]);

    let squashed = Migrations::from(numbered(&[(4, "CREATE TABLE tags ()")])).ignore_missing();
    start(&cluster, release(&[CREATE]).migrations(squashed)).await.unwrap();
    assert_eq!(history(&database).await, ["1", "2", "3", "4"]);
}

#[tokio::test]
async fn module_keeps_the_history_table_that_sqlx_has_used_in_its_schema() {
    let database = Postgres::database().await;
    let billing = || {
        let mut migrator =
            migrator(&["CREATE TABLE IF NOT EXISTS billing.runs AS SELECT; INSERT INTO billing.runs SELECT"]);
        migrator.create_schema("billing");
        migrator.dangerous_set_table_name("billing.history");
        migrator
    };
    billing().run(&mut session(&database, "").await).await.unwrap();
    let _cluster =
        nodes(1).set("store.url", &database.url()).start(move || with_billing(release(&[]), billing())).await;
    assert_eq!(database.sql("SELECT count(*) FROM billing.runs").await, ["2"]);
}

//! Tests that a migration is refused if and only if it breaks a checked query of the running release.

use std::time::Duration;

use futures_util::future::join_all;
use outpost::sql::Migrations;
use outpost_migrate::{MigrationEvent, MigrationRun, MigrationSet, find_broken, releases::CheckedQuery};
use outpost_testkit::TestCluster;
use outpost_tests::{cluster::nodes, postgres::Postgres};
use serde_json::json;

use crate::{
    fixture::session,
    migrations::{CREATE, QUERY_FILES, first_release, history, migrator, release, roll_out},
};

#[tokio::test]
async fn migration_that_breaks_the_running_release_is_refused() {
    let database = Postgres::database().await;
    let mut cluster = first_release(&database).await;
    let cases = [
        (
            "ALTER TABLE posts DROP views",
            "`SELECT title, views FROM posts WHERE id = $1`\n    column \"views\" does not",
        ),
        ("ALTER TABLE posts RENAME title TO name", "column \"title\" of relation \"posts\" does not exist"),
        ("ALTER TABLE posts RENAME TO articles", "relation \"posts\" does not exist"),
        ("ALTER TABLE posts DROP CONSTRAINT posts_pkey", "constraint matching the ON CONFLICT specification"),
        ("DROP TABLE posts", "remove that in the next release"),
        ("ALTER TABLE posts ALTER views TYPE bigint", "the type of column \"views\" changes from int4 to int8"),
        ("BEGIN; ALTER TABLE posts DROP views; COMMIT;", "column \"views\" does not exist"),
        ("-- no-transaction\nALTER TABLE posts DROP views", "column \"views\" does not exist"),
        ("ALTER TABLE posts ALTER id TYPE text", "operator does not exist: text = integer"),
        ("ALTER TABLE posts ADD author text NOT NULL", "no value for column \"author\" of \"posts\""),
        ("ALTER TABLE posts ALTER draft SET NOT NULL", "give the column a default"),
    ];
    let errors =
        join_all(cases.map(async |(script, _)| roll_out(&cluster, &[CREATE, script]).await.unwrap_err())).await;
    for (error, (_, expected)) in errors.iter().zip(cases) {
        let error = error.to_string();
        assert!(error.contains("version 1.0.0 runs") && error.contains(expected), "{error}");
        assert!(error.ends_with("set `sql.allow_breaking_migration = \"2\"`"), "{error}");
    }
    assert_eq!(history(&database).await, ["1"]);

    let harmless =
        "ALTER TABLE posts ADD author text NOT NULL DEFAULT '', DROP draft; CREATE TABLE tags (a int NOT NULL)";
    let scripts = [CREATE, harmless, "ALTER TABLE posts ALTER views TYPE bigint", "ALTER TABLE posts DROP title"];
    cluster.set("sql.allow_breaking_migration", "3");
    let error = roll_out(&cluster, &scripts).await.unwrap_err().to_string();
    assert!(error.starts_with("migration `4_change_posts.sql` was not applied"), "{error}");
    assert_eq!(history(&database).await, ["1", "2", "3"]);

    // A release that has crashed is not running, although it is still registered.
    cluster.kill("n1");
    roll_out(&cluster, &scripts).await.unwrap();
}

/// A change to a schema of its own, and a query that uses that schema. `@` stands for the schema's name.
struct Case {
    query: &'static str,
    /// What sqlx has recorded for each result column.
    nullable: &'static [bool],
    change: &'static str,
}

const fn case(query: &'static str, nullable: &'static [bool], change: &'static str) -> Case {
    Case { query, nullable, change }
}

const TICKETS: &str = "CREATE SCHEMA @;
    CREATE TYPE @.state AS ENUM ('open', 'closed');
    CREATE TYPE @.price AS (cents int, currency text);
    CREATE TABLE @.teams (id int PRIMARY KEY, name text NOT NULL);
    CREATE TABLE @.tickets (
        id int, title varchar(10) NOT NULL, state @.state, past @.state[], price @.price, due timestamp, data json
    );";
const INSERT: &str = "INSERT INTO @.tickets (title) VALUES ($1)";

fn in_schema(sql: &str, case: usize) -> &'static str {
    sql.replace('@', &format!("case_{case}")).leak()
}

/// Starts a release that has the queries of all cases, and returns it with its only migration.
async fn running(database: &Postgres, cases: &[&Case]) -> (TestCluster, &'static str) {
    let mut create = String::new();
    let mut files: Vec<&str> = Vec::new();
    for (index, Case { query, nullable, .. }) in cases.iter().enumerate() {
        create += in_schema(TICKETS, index);
        let file =
            json!({"db_name": "PostgreSQL", "query": in_schema(query, index), "describe": {"nullable": nullable}});
        files.push(file.to_string().leak());
    }
    let create: &str = create.leak();
    let files: &[&str] = files.leak();
    let app = move || release(&[create]).migrations(Migrations::new(migrator(&[create]), files));
    (nodes(1).set("store.url", &database.url()).set("cluster.lease_duration", "2s").start(app).await, create)
}

#[tokio::test]
async fn change_that_the_running_release_cannot_decode_or_encode_is_refused() {
    let rename_value = "ALTER TYPE @.state RENAME VALUE 'open' TO 'active'";
    let allow_null = "ALTER TABLE @.tickets ALTER title DROP NOT NULL";
    let cases = [
        (case("SELECT id, state FROM @.tickets", &[true, true], rename_value), "loses the value 'open'"),
        (case("SELECT past FROM @.tickets", &[true], rename_value), "loses the value 'open'"),
        (case("UPDATE @.tickets SET state = $1", &[], rename_value), "loses the value 'open'"),
        (case("UPDATE @.tickets SET state = $1", &[], "ALTER TYPE @.state RENAME TO status"), "parameter $1"),
        (case("SELECT id, price FROM @.tickets", &[true, true], "ALTER TYPE @.price DROP ATTRIBUTE cents"), "fields"),
        (case("UPDATE @.tickets SET price = $1", &[], "ALTER TYPE @.price ADD ATTRIBUTE tax int"), "fields"),
        (case("SELECT title FROM @.tickets", &[false], allow_null), "column \"title\" can now be NULL"),
        (case("SELECT title AS \"title!\" FROM @.teams LEFT JOIN @.tickets USING (id)", &[true], allow_null), "NULL"),
        (case("SELECT due FROM @.tickets", &[true], "ALTER TABLE @.tickets ALTER due TYPE timestamptz"), "timestamptz"),
        (
            case("INSERT INTO @.teams VALUES ($1, $2)", &[], "ALTER TABLE @.teams DROP name, ADD bio text"),
            "into \"bio\"",
        ),
        (case("SELECT * FROM @.teams", &[false, false], "ALTER TABLE @.teams DROP name"), "its result changes"),
        (
            case("SELECT * FROM @.teams", &[false, false], "ALTER TABLE @.teams DROP name, ADD notes text NOT NULL"),
            "its result changes",
        ),
        (
            case("SELECT a.*, b.title FROM @.teams a, @.tickets b", &[false; 3], "ALTER TABLE @.teams ADD title text"),
            "its result changes",
        ),
        (
            case(
                INSERT,
                &[],
                "ALTER TABLE @.tickets ADD slug text NOT NULL;
                 CREATE FUNCTION @.f() RETURNS trigger LANGUAGE plpgsql AS $$
                     BEGIN IF NEW.slug = '' THEN NEW.due = now(); END IF; RETURN NEW; END $$;
                 CREATE TRIGGER f BEFORE INSERT ON @.tickets FOR EACH ROW EXECUTE FUNCTION @.f()",
            ),
            "no value for column \"slug\"",
        ),
    ];
    let database = Postgres::database().await;
    let (cluster, create) = running(&database, &cases.each_ref().map(|(case, _)| case)).await;
    let mut wrong = Vec::new();
    for (index, (case, expected)) in cases.iter().enumerate() {
        match roll_out(&cluster, &[create, in_schema(case.change, index)]).await {
            Err(error) if error.to_string().contains(expected) => {}
            Err(error) => wrong.push(format!("case {index}: {error}")),
            Ok(_) => {
                wrong.push(format!("case {index} was applied"));
                database.sql("DELETE FROM _sqlx_migrations WHERE version = 2").await;
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn change_that_the_running_release_survives_is_applied() {
    let allow_null = "ALTER TABLE @.tickets ALTER title DROP NOT NULL";
    let cases = [
        case("SELECT title FROM @.tickets WHERE title = $1", &[false], "ALTER TABLE @.tickets ALTER title TYPE text"),
        case("SELECT title FROM @.tickets", &[false], "ALTER TABLE @.tickets ALTER title TYPE varchar(20)"),
        case("SELECT * FROM @.teams", &[false, false], "ALTER TABLE @.teams ADD notes text"),
        case("SELECT * FROM @.teams", &[false, false], "ALTER TABLE @.teams RENAME name TO title"),
        case("SELECT id, due FROM @.tickets", &[true, true], "ALTER TABLE @.tickets ALTER due TYPE timestamptz"),
        case("SELECT data FROM @.tickets", &[true], "ALTER TABLE @.tickets ALTER data TYPE jsonb"),
        case("SELECT state FROM @.tickets WHERE state = $1", &[true], "ALTER TYPE @.state ADD VALUE 'spam'"),
        case("SELECT id, price FROM @.tickets", &[true, true], "ALTER TYPE @.price ADD ATTRIBUTE tax int"),
        case("SELECT title AS \"title?\" FROM @.tickets", &[false], allow_null),
        case("SELECT title FROM @.teams LEFT JOIN @.tickets USING (id)", &[true], allow_null),
        case(
            "SELECT name FROM @.teams",
            &[false],
            "ALTER TABLE @.teams RENAME TO groups; CREATE VIEW @.teams AS TABLE @.groups",
        ),
        case(
            INSERT,
            &[],
            "ALTER TABLE @.tickets ADD slug text NOT NULL;
             CREATE FUNCTION @.f() RETURNS trigger LANGUAGE plpgsql AS $$
                 BEGIN NEW.slug := coalesce(NEW.slug, lower(NEW.title)); RETURN NEW; END $$;
             CREATE TRIGGER f BEFORE INSERT ON @.tickets FOR EACH ROW EXECUTE FUNCTION @.f()",
        ),
    ];
    let database = Postgres::database().await;
    let (cluster, create) = running(&database, &cases.each_ref()).await;
    let mut scripts = vec![create];
    for (index, case) in cases.iter().enumerate() {
        scripts.push(in_schema(case.change, index));
    }
    // The running release doesn't read the column that an earlier migration has added under `SELECT *`.
    scripts.push("ALTER TABLE case_2.teams ALTER notes TYPE int USING 0");
    roll_out(&cluster, &scripts).await.unwrap();
    assert_eq!(history(&database).await.len(), scripts.len());
}

/// Applies migrations as a starting node does, and returns its warnings.
async fn warnings_of(database: &Postgres, scripts: &[&'static str]) -> Vec<String> {
    let (sender, events) = std::sync::mpsc::sync_channel(100);
    let migrations = MigrationRun {
        options: &database.url().parse().unwrap(),
        sets: &[MigrationSet { migrator: &migrator(scripts), schema: None }],
        store: Some("outpost"),
        allowed_to_break: "",
        lock_wait: Duration::from_secs(10),
        report: &|event| sender.send(event).unwrap(),
    };
    migrations.run().await.unwrap();
    let warnings = events.try_iter().filter(|event| matches!(event, MigrationEvent::Warning { .. }));
    warnings.map(|warning| warning.to_string()).collect()
}

#[tokio::test]
async fn node_says_what_it_could_not_check() {
    let database = Postgres::database().await;
    let cluster = first_release(&database).await;
    let scripts = [
        CREATE,
        "CREATE TABLE tags ()",
        "ALTER TABLE posts ALTER title TYPE text",
        "CREATE TABLE a (); COMMIT; CREATE TABLE b ()",
        "CREATE TABLE c ()",
    ];
    assert_eq!(warnings_of(&database, &scripts[..2]).await, [""; 0]);
    let warnings = warnings_of(&database, &scripts[..4]).await;
    assert!(warnings.len() == 2 && warnings[0].contains("can fail once for every open connection"), "{warnings:?}");
    assert!(warnings[1].contains("`4_change_posts.sql` does not run in one transaction"), "{warnings:?}");

    let without_queries = release(&[CREATE]).migrations(migrator(&[CREATE]));
    let _node = without_queries.start(&cluster.sources("plain")).await.unwrap();
    let warnings = warnings_of(&database, &scripts).await;
    assert!(warnings.len() == 1 && warnings[0].contains("not checked against the release on plain"), "{warnings:?}");
}

#[tokio::test]
async fn release_that_has_stopped_protects_no_queries() {
    let database = Postgres::database().await;
    let mut cluster = first_release(&database).await;
    let without_queries = release(&[CREATE]).migrations(migrator(&[CREATE]));
    let _successor = without_queries.start(&cluster.sources("next")).await.unwrap();
    cluster.stop("n1").await;
    warnings_of(&database, &[CREATE, "ALTER TABLE posts DROP views"]).await;

    // A rollback to that release finds out that it has gone too far.
    let queries = QUERY_FILES[..2].iter().filter_map(|file| CheckedQuery::from_file(file).unwrap()).collect();
    let broken = find_broken(&mut session(&database, "").await, &queries).await.unwrap();
    assert_eq!(broken, ["`SELECT title, views FROM posts WHERE id = $1`: column \"views\" does not exist"]);
}

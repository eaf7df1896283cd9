//! Tests the stores that a node must leave alone.

use std::{fs, sync::Arc, time::Duration};

use outpost::{App, ConfigSources, Module, Shards, StateClass};
use outpost_tests::{
    engine::Engine,
    keyed::{
        counter,
        v1::{CounterHandle, Step},
    },
    on_both_engines,
    postgres::Postgres,
};
use sqlx::Connection as _;
use tokio::{task::JoinSet, time::interval};

use crate::conversion::{SECRET, lot, paused_methods, refusal, remedy, restore, restore_dump, sources};

on_both_engines!(older_format_is_refused, store_in_use_is_refused, store_that_two_applications_share_is_refused);

/// Returns an application that has the durable module of `diskless.tar.gz`.
fn counters(name: &str) -> App {
    let module = counter(&Arc::default(), |it| it);
    App::new(name, "1.0.0").add(module.state(StateClass::Durable).sharded(Shards::new(4)))
}

async fn older_format_is_refused(engine: Engine) {
    restore(&engine, "format-1-").await;
    let error = refusal(&engine, auctions::app(), sources(&engine.url())).await;
    assert!(error.contains("it has format 1") && error.contains("once with Outpost 0.2.0"), "{error}");
}

/// Does what an idle node of Outpost 0.2 does, until the result is dropped.
async fn idle_old_node(engine: &Engine) -> JoinSet<()> {
    let mut node = JoinSet::new();
    let server = match engine {
        Engine::Postgres(server) => server,
        Engine::Sqlite(dir) => {
            let connection = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
            connection.query_one("SELECT format FROM outpost_store", (), |_| Ok(())).unwrap();
            node.spawn(async move {
                let _open = connection;
                std::future::pending().await
            });
            return node;
        }
    };
    let (client, connection) = tokio_postgres::connect(&server.url(), tokio_postgres::NoTls).await.unwrap();
    node.spawn(async { connection.await.unwrap() });
    node.spawn(async move {
        let mut probes = interval(Duration::from_secs(1));
        loop {
            probes.tick().await;
            let probe =
                "SELECT outpost_check_3(outpost_instance_3(), writer, generation, batch) FROM outpost_positions";
            client.batch_execute(probe).await.unwrap();
        }
    });
    node
}

async fn store_in_use_is_refused(engine: Engine) {
    restore(&engine, "").await;
    let mut old_node = idle_old_node(&engine).await;
    let error = refusal(&engine, auctions::app(), sources(&engine.url())).await;
    assert!(error.contains("is still using it; stop all nodes"), "{error}");
    assert!(old_node.try_join_next().is_none(), "the old node should keep working");

    old_node.shutdown().await;
    let cluster = engine.nodes(1).start(auctions::app).await;
    assert_eq!(lot(&cluster, "mug").await.1, 500);
}

#[tokio::test]
async fn backup_does_not_make_the_old_nodes_wait_on_postgres() {
    let engine = Engine::Postgres(Postgres::database().await);
    restore(&engine, "").await;
    let mut backup = sqlx::PgConnection::connect(&engine.url()).await.unwrap();
    sqlx::raw_sql("BEGIN; LOCK outpost_positions IN ACCESS SHARE MODE").execute(&mut backup).await.unwrap();
    let old_node = async {
        let waiting = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation'";
        outpost_testkit::until("the new node to wait for its lock", async || {
            if engine.sql(waiting).await.is_empty() { Err("it doesn't".to_owned()) } else { Ok(()) }
        })
        .await;
        engine.sql("SET lock_timeout = '1s'; SELECT FROM outpost_positions").await;
        drop(backup);
    };
    let (cluster, ()) = tokio::join!(engine.nodes(1).start(auctions::app), old_node);
    assert_eq!(lot(&cluster, "mug").await.1, 500);
}

async fn store_that_two_applications_share_is_refused(engine: Engine) {
    restore(&engine, "").await;
    engine
        .sql(
            "UPDATE outpost_entities SET module = 'carts' WHERE module = 'billing'; \
             INSERT INTO outpost_fence VALUES ('carts', 'carts', 'other', 1, 'n1@1')",
        )
        .await;
    let error = refusal(&engine, auctions::app(), sources(&engine.url())).await;
    assert!(error.contains("modules that this program doesn't declare ('carts')"), "{error}");

    engine.sql(&remedy(&error, "DELETE")).await;
    let cluster = engine.nodes(1).start(auctions::app).await;
    assert_eq!(lot(&cluster, "mug").await.1, 500);
}

#[tokio::test]
async fn objects_that_depend_on_the_old_tables_are_named_on_postgres() {
    let engine = Engine::Postgres(Postgres::database().await);
    restore(&engine, "").await;
    engine
        .sql(
            "CREATE VIEW states AS SELECT state FROM outpost_entities; \
             CREATE TABLE notes (id bytea CONSTRAINT about REFERENCES outpost_collections); \
             GRANT SELECT ON notes, states TO PUBLIC; \
             ALTER TABLE outpost_entities ADD CHECK (version > 0)",
        )
        .await;
    let error = refusal(&engine, auctions::app(), sources(&engine.url())).await;
    assert!(error.contains("(constraint about on table notes, view states); drop them"), "{error}");

    engine.sql("DROP VIEW states; DROP TABLE notes").await;
    let cluster = engine.nodes(1).start(auctions::app).await;
    assert_eq!(lot(&cluster, "mug").await.1, 500);
}

#[tokio::test]
async fn unreadable_file_in_a_former_default_directory_is_named() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join(".outpost-data");
    fs::create_dir_all(data.join("auctions-n1")).unwrap();
    fs::write(data.join("auctions-n1/store.db"), "not a database, but long enough to have a header".repeat(20))
        .unwrap();
    let url = format!("sqlite:{}/auctions/store.db", data.display());
    let error = auctions::app().start(&sources(&url)).await.unwrap_err().to_string();
    assert!(error.contains("auctions-n1/store.db") && error.contains("move its directory"), "{error}");
}

#[tokio::test]
async fn former_data_directory_setting_names_its_replacement() {
    let sources = ConfigSources::on_free_ports().set("node.data_dir", "/var/lib/auctions");
    let error = auctions::app().start(&sources).await.unwrap_err().to_string();
    assert!(error.contains("set `store.url = \"sqlite:DIR/store.db\"` instead"), "{error}");
}

#[tokio::test]
async fn store_of_another_application_is_left_alone_on_postgres() {
    let engine = Engine::Postgres(Postgres::database().await);
    restore(&engine, "").await;
    let cluster = engine.nodes(1).start(|| counters("counters")).await;
    assert!(paused_methods(&cluster).await.is_empty());
    let counts = "SELECT format, (SELECT count(*) FROM public.outpost_entities), \
                  (SELECT count(*) FROM outpost.outpost_entities) FROM public.outpost_store";
    assert_eq!(engine.sql(counts).await, ["9|3|0"]);
}

#[tokio::test]
async fn diskless_cluster_is_only_converted_by_its_owner_on_postgres() {
    let server = Postgres::database().await;
    restore_dump("diskless", &server).await;
    let engine = Engine::Postgres(server);
    let with_secret = |secret| sources(&engine.url()).set("cluster.secret", secret);

    let error = refusal(&engine, counters("store"), with_secret("c81e4b07d9a3f6520b7e8d14a6c9f350")).await;
    assert!(error.contains("a different `cluster.secret`"), "{error}");
    let error = refusal(&engine, counters("renamed"), with_secret(SECRET)).await;
    assert!(error.contains("set `cluster.name = \"store\"`"), "{error}");
    let checkpointed = || counters("store").add(Module::worker("store", async || Ok::<_, outpost::BoxError>(())));
    let error = refusal(&engine, checkpointed(), with_secret(SECRET)).await;
    assert!(error.contains("module `store` has checkpoints"), "{error}");

    engine.sql(&remedy(&error, "DELETE")).await;
    let node = checkpointed().start(&with_secret(SECRET)).await.unwrap();
    let step = Step { key: "ada".to_owned(), ..Step::default() };
    assert_eq!(node.handle::<CounterHandle>().unwrap().get(step).await.unwrap().get_ref().value, 7);
    node.stop().await;
}

//! Tests that a store with every kind of row that 0.3.0 has can be opened, and that its pending work is finished.
//!
//! ```text
//! a release ──── write ─▶ crash ─▶ tests/releases/VERSION ─┬─▶ restore ─▶ current code ─ finish
//! current code ─ write ─▶ crash ─▶ a temporary directory ──┘
//! ```

use std::{env, path::Path};

use outpost_testkit::{TestCluster, within};
use outpost_tests::cluster::nodes;

use crate::{
    release_0_3_bank::{self, CENTURY, Office, World},
    release_0_3_finish::finish,
    release_0_3_write::write,
    release_store::{Engine, Store},
};

// Pauses keep work that is due in the store.
pub(crate) const SNAPSHOT_PAUSED: &str = "Accounts/sent";
pub(crate) const PAUSED: [&str; 4] = ["Accounts/note", "Mail/send", "Mail/print", "Mail/on_deposited"];
pub(crate) const PAUSED_IN_BOOKS: [&str; 2] = ["Books/book", "Books/on_audited"];

#[tokio::test]
async fn sqlite_store_of_0_3_0_opens_after_a_crash() {
    open_released("0.3.0", Engine::Sqlite).await;
}

#[tokio::test]
async fn postgres_store_of_0_3_0_opens_after_a_crash() {
    open_released("0.3.0", Engine::Postgres).await;
}

#[tokio::test]
async fn sqlite_store_of_the_current_code_opens_after_a_crash() {
    write_and_open(Engine::Sqlite).await;
}

#[tokio::test]
async fn postgres_store_of_the_current_code_opens_after_a_crash() {
    write_and_open(Engine::Postgres).await;
}

async fn open_released(version: &str, engine: Engine) {
    let store = Store::restore(engine, &Path::new(env!("CARGO_MANIFEST_DIR")).join("releases").join(version)).await;
    assert_complete(&store).await;
    finish(&store).await;
}

/// Keeps the store in the directory `TEST_RECORD`, if `tests/releases/record.sh` has set that.
async fn write_and_open(engine: Engine) {
    let written = Store::empty(engine).await;
    write(&written).await;
    let dir = tempfile::tempdir().unwrap();
    let record = env::var_os("TEST_RECORD");
    let dir = record.as_ref().map_or(dir.path(), Path::new);
    written.save(dir);

    let store = Store::restore(engine, dir).await;
    if record.is_some() {
        assert_complete(&store).await;
    }
    finish(&store).await;
}

/// Asserts that a store has rows in every table, and jobs in every state that has work left to do.
async fn assert_complete(store: &Store) {
    assert_eq!(store.empty_tables().await, [""; 0], "`write` must add rows to these tables");
    let mut expected = vec!["scheduled", "ready", "running", "dead-letter"];
    if store.engine() == Engine::Postgres {
        expected.push("blocked");
    }
    let states = store.query("SELECT DISTINCT state FROM outpost_jobs").await;
    expected.retain(|state| !states.iter().any(|it| it == state));
    assert_eq!(expected, [""; 0], "`write` must leave jobs in these states");
}

/// Starts a node of the application. The SQL migrations only apply to PostgreSQL.
pub(crate) async fn start(
    store: &Store,
    version: &'static str,
    world: &World,
    sql: &'static [&str],
) -> (TestCluster, Office) {
    let setup = nodes(1)
        .set("store.url", &store.url())
        .set("store.dedupe_ttl", &format!("{}s", CENTURY.as_secs()))
        .set("cluster.lease_duration", "3s");
    let engine = store.engine();
    let mut office = world.office.subscribe();
    let world = world.clone();
    let app = move || match engine {
        Engine::Sqlite => release_0_3_bank::app(version, &world),
        Engine::Postgres => release_0_3_bank::with_books(release_0_3_bank::app(version, &world), sql),
    };
    let cluster = setup.start(app).await;
    let office = within("the office to start", office.wait_for(Option::is_some)).await.unwrap().clone().unwrap();
    (cluster, office)
}

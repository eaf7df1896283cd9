//! Tests that a node converts a store of Outpost 0.2, and finishes the work in it.

use std::{
    fs,
    path::Path,
    process::Command,
    sync::{Arc, Mutex},
    time::Duration,
};

use auctions::{
    mail::{Email, Mailer},
    v1::{AuctionHandle, BillingHandle, Buyer, LotId},
};
use outpost::{App, ConfigSources, StartError};
use outpost_proto::admin::v1::{ChangeDeliveriesRequest, HistoryRequest};
use outpost_tests::{cluster::TestCluster, engine::Engine, on_both_engines, postgres::Postgres};

/// The delay of the reminders and delayed calls in the archives.
pub(crate) const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);
/// The secret of the cluster in `diskless.tar.gz`.
pub(crate) const SECRET: &str = "5f0c9a7e41d2b8366e1a90c4f7d35b28";

on_both_engines!(entities_collections_reminders_and_dead_letters_are_kept);

pub(crate) fn unpack(archive: &str, dir: &Path) {
    fs::create_dir_all(dir).unwrap();
    let archive = format!("{}/releases/0.2.0/{archive}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let mut tar = Command::new("tar");
    assert!(tar.arg("-xzf").arg(archive).arg("-C").arg(dir).status().unwrap().success(), "{tar:?}");
}

pub(crate) async fn restore_dump(archive: &str, server: &Postgres) {
    let dir = tempfile::tempdir().unwrap();
    unpack(archive, dir.path());
    server.sql(&fs::read_to_string(dir.path().join("store.sql")).unwrap()).await;
}

/// Restores the archive `PREFIXsqlite` or `PREFIXpostgres`. Only SQLite's has its data directory where a node finds it.
pub(crate) async fn restore(engine: &Engine, prefix: &str) {
    match engine {
        Engine::Sqlite(dir) => unpack(&format!("{prefix}sqlite"), dir.path()),
        Engine::Postgres(server) => restore_dump(&format!("{prefix}postgres"), server).await,
    }
}

/// Returns a literal for a byte string.
pub(crate) fn blob(engine: &Engine, bytes: &[u8]) -> String {
    let hex = data_encoding::HEXLOWER.encode(bytes);
    match engine {
        Engine::Sqlite(_) => format!("x'{hex}'"),
        Engine::Postgres(_) => format!("'\\x{hex}'"),
    }
}

/// Returns the schema and the rows of a database.
async fn contents(engine: &Engine) -> Vec<String> {
    if let Engine::Postgres(server) = engine {
        return vec![server.dump()];
    }
    let mut contents = engine.sql("SELECT sql FROM sqlite_schema").await;
    for table in engine.sql("SELECT name FROM sqlite_schema WHERE type = 'table'").await {
        contents.extend(engine.sql(&format!("SELECT * FROM {table}")).await);
    }
    contents
}

pub(crate) fn sources(url: &str) -> ConfigSources {
    ConfigSources::on_free_ports().set("store.url", url)
}

/// Returns the error of a node that has to refuse its store, and checks that it changes nothing.
pub(crate) async fn refusal(engine: &Engine, app: App, sources: ConfigSources) -> String {
    let before = contents(engine).await;
    let error = app.start(&sources).await.expect_err("the node should not start");
    assert!(matches!(error, StartError::Store(_)), "{error}");
    assert!(contents(engine).await == before, "the store has changed: {error}");
    error.to_string()
}

/// Returns the statement in an error that starts with `verb`.
pub(crate) fn remedy(error: &str, verb: &str) -> String {
    error
        .split('`')
        .find(|quoted| quoted.starts_with(verb))
        .unwrap_or_else(|| panic!("no `{verb}` in: {error}"))
        .to_owned()
}

/// Returns the idempotency key with which Outpost 0.2 has attempted a module's only call to a method.
pub(crate) async fn idempotency_key(engine: &Engine, module: &str, method: &str) -> String {
    let query = format!("SELECT nonce, number FROM outpost_outbox WHERE module = '{module}' AND method = '{method}'");
    let row = engine.sql(&query).await.remove(0);
    let (nonce, number) = row.split_once('|').unwrap();
    format!("outpost-{:016x}-{:x}", nonce.parse::<i64>().unwrap(), number.parse::<i64>().unwrap())
}

pub(crate) async fn paused_methods(cluster: &TestCluster) -> Vec<String> {
    cluster.view_at("n1").await.paused_methods.into_iter().map(|paused| paused.method).collect()
}

/// Returns the bidder and the price of an auction.
pub(crate) async fn lot(cluster: &TestCluster, id: &str) -> (String, u64) {
    let auctions: AuctionHandle = cluster.handle("n1");
    let lot = auctions.get(LotId { id: id.into() }).await.unwrap().into_inner();
    (lot.bidder, lot.cents)
}

/// Returns the amount that Ada owes for an auction.
pub(crate) async fn invoice(cluster: &TestCluster, id: &str) -> Option<u64> {
    let billing: BillingHandle = cluster.handle("n1");
    let account = billing.get(Buyer { buyer: "ada".into(), ..Buyer::default() }).await.unwrap();
    account.get_ref().invoices.get(id).copied()
}

async fn entities_collections_reminders_and_dead_letters_are_kept(engine: Engine) {
    restore(&engine, "").await;
    let indexes = "SELECT module, name, definition, build FROM outpost_indexes ORDER BY module, name";
    let built = engine.sql(indexes).await;
    let key = idempotency_key(&engine, "auctions", "/auctions.v1.Mail/OnSold").await;

    let mails = Arc::new(Mutex::new(Vec::new()));
    let sent = Arc::clone(&mails);
    let mailer = Mailer(Box::new(move |Email { id, to, text }| {
        if to == "ada" {
            sent.lock().unwrap().push((id, text));
        }
        Ok(())
    }));
    let mut cluster = engine.nodes(1).provide(mailer).start(auctions::app).await;
    assert_eq!(lot(&cluster, "mug").await, ("ada".to_owned(), 500));
    assert_eq!(invoice(&cluster, "mug").await, Some(500));
    assert_eq!(engine.sql(indexes).await, built, "the indexes should not be built again");

    if let Engine::Sqlite(_) = engine {
        let history = cluster.any_admin().history(HistoryRequest {}).await.unwrap().into_inner();
        assert!(history.versions.iter().any(|version| version.document.contains("replicated")), "{history:?}");
        cluster.wait_idle().await;
        let lots = engine.sql("SELECT count(*) FROM outpost_entities WHERE module = 'auctions'").await;
        assert_eq!(lots, ["3"], "the cron job should open one auction to catch up");
    } else {
        assert_eq!(paused_methods(&cluster).await, ["*"]);
        cluster.resume("*").await;
    }

    cluster.stop("n1").await;
    cluster.restart("n1").await;
    cluster.wait_idle().await;
    assert_eq!(*mails.lock().unwrap(), [], "the dead letter should wait for an operator");
    let retry = ChangeDeliveriesRequest { module: "auctions".into(), ..ChangeDeliveriesRequest::default() };
    cluster.any_admin().change_deliveries(retry).await.unwrap();
    cluster.wait_idle().await;
    assert_eq!(*mails.lock().unwrap(), [(key, "A mug is yours for 500 cents".to_owned())]);

    assert_eq!(invoice(&cluster, "vase").await, None);
    cluster.advance(CENTURY).await;
    assert_eq!(invoice(&cluster, "vase").await, Some(700), "the reminder should fire");
    // The mug was closed early, and still had its reminder too.
    let mut texts: Vec<String> = mails.lock().unwrap()[1..].iter().map(|(_, text)| text.clone()).collect();
    texts.sort();
    assert_eq!(texts, ["A mug is yours for 500 cents", "A vase is yours for 700 cents"]);
}

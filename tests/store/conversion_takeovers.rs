//! Tests where a store is found, and how it passes from the old nodes to the new ones.

use std::fs;

use auctions::v1::{AuctionHandle, OpenRequest};
use outpost_tests::{
    cluster::{TestCluster, nodes},
    engine::Engine,
    keyed::v1::{Step, counter_client::CounterClient},
    on_both_engines,
    postgres::Postgres,
    processes::{Fleet, START, all_served},
};

use crate::conversion::{blob, invoice, lot, refusal, remedy, restore, restore_dump, sources, unpack};

on_both_engines!(nodes_that_start_together_convert_once, splits_and_adoptions_are_kept, crash_changes_nothing);

async fn nodes_that_start_together_convert_once(engine: Engine) {
    restore(&engine, "").await;
    let cluster = engine.nodes(3).initial_nodes(3).start(auctions::app).await;
    assert_eq!(lot(&cluster, "mug").await.1, 500);
    assert_eq!(engine.sql("SELECT count(*) FROM outpost_outbox").await, ["1"]);
}

async fn splits_and_adoptions_are_kept(engine: Engine) {
    restore(&engine, "").await;
    engine
        .sql(
            "DELETE FROM outpost_fence WHERE module = 'billing' AND shard NOT IN ('billing/0', 'billing/1'); \
             INSERT INTO outpost_fence SELECT shard || '.' || part, module, owner, 2, holder \
             FROM outpost_fence, (SELECT '0' AS part UNION SELECT '1' UNION SELECT '2') AS parts WHERE shard = 'billing/1'; \
             UPDATE outpost_fence SET owner = owner || '.17', epoch = 3000000005 WHERE module = 'billing'",
        )
        .await;
    let cluster = engine.nodes(1).start(auctions::app).await;
    for shard in ["billing/0", "billing/1.0", "billing/1.1", "billing/1.2"] {
        assert_eq!(cluster.host_of(shard).await, "n1");
    }
    assert_eq!(invoice(&cluster, "mug").await, Some(500));
    assert_eq!(engine.sql("SELECT count(*) FROM outpost_index_ranges WHERE module = 'billing'").await, ["4"]);
}

/// Returns a fleet of one node whose program has the module `counter`, and an old store in which Ada's counter is 7.
async fn counter_fleet(engine: &Engine) -> Fleet {
    if let Engine::Postgres(server) = engine {
        restore_dump("diskless", server).await;
        engine.sql("UPDATE outpost_cluster SET secret_id = ''").await;
    } else {
        restore(engine, "").await;
        let rename =
            "UPDATE outpost_entities SET module = 'counter', state = '7', reminders = x'' WHERE module = 'billing'";
        engine.sql(&format!("DELETE FROM outpost_fence; {rename}")).await;
    }
    let mut fleet = Fleet::of(env!("CARGO_BIN_EXE_node"), 1, &[&format!("store.url={}", engine.url())]);
    fleet.node_mut(0).wrapper.extend(["env", "TEST_APP=counter"].map(str::to_owned));
    fleet
}

async fn crash_changes_nothing(engine: Engine) {
    // The conversion has to be running still when the test has seen it start.
    let rows = if let Engine::Sqlite(_) = engine { 250_000 } else { 50_000 };
    let mut fleet = counter_fleet(&engine).await;
    let empty = blob(&engine, &[]);
    engine
        .sql(&format!(
            "WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {rows}) \
             INSERT INTO outpost_entities SELECT 'removed-' || (n / 30000), n % 30000, {empty}, 1, CAST(n AS TEXT), 0, \
             {empty}, 0, NULL FROM numbers"
        ))
        .await;
    let totals = "SELECT count(*), sum(CAST(state AS BIGINT)), count(due_ms) FROM outpost_entities WHERE module LIKE 'removed-%'";
    let expected = engine.sql(totals).await;

    fleet.start(0);
    fleet.logs(0, "converting the store of Outpost 0.2", START).await;
    fleet.kill(0).await;
    assert_eq!(engine.sql("SELECT format FROM outpost_store").await, ["9"]);

    fleet.start(0);
    fleet.until(0, "the converted store", START, all_served).await;
    let step = Step { key: "ada".to_owned(), ..Step::default() };
    assert_eq!(CounterClient::new(fleet.node(0).channel()).get(step).await.unwrap().get_ref().value, 7);
    assert_eq!(engine.sql(totals).await, expected);
}

#[tokio::test]
async fn data_directory_in_the_default_place_is_read_on_postgres() {
    let server = Postgres::database().await;
    restore_dump("sagas-postgres", &server).await;
    // The test node has none of the archive's modules.
    let rename = "UPDATE outpost_fence SET module = 'counter', shard = 'counter/' || right(shard, 1)";
    server.sql(&format!("DELETE FROM outpost_fence WHERE module <> 'numbered'; {rename}")).await;
    let mut fleet = Fleet::of(env!("CARGO_BIN_EXE_node"), 1, &[&format!("store.url={}", server.url())]);
    fleet.node_mut(0).wrapper.extend(["env", "TEST_APP=counter"].map(str::to_owned));
    unpack("postgres", &fleet.dir().join(".outpost-data/another-cluster"));
    unpack("sagas-postgres", &fleet.dir().join(".outpost-data/store-n1"));
    fleet.start(0);
    // The archive's jobs are overdue, so the status is only clean until the node has counted them.
    let view = fleet
        .until(0, "the jobs of the paused method", START, |view| {
            let is_reported =
                view.problems.iter().any(|problem| problem.contains("`steps.v1.Provider/Notify` is paused"));
            let mut hosts = view.modules.iter().flat_map(|module| &module.hosts);
            is_reported && hosts.any(|host| host.state == "serving")
        })
        .await;
    let paused = Vec::from_iter(view.paused_methods.iter().map(|paused| &paused.method));
    assert_eq!(paused, ["/steps.v1.Provider/Notify", "/steps.v1.Sender/Finished"]);
}

#[tokio::test]
async fn old_node_can_neither_write_nor_start_empty_on_postgres() {
    for schema in ["outpost", "public"] {
        let server = Postgres::database().await;
        restore_dump("postgres", &server).await;
        let cluster = nodes(1).set("store.url", &server.url()).set("store.schema", schema).start(auctions::app).await;
        assert_eq!(lot(&cluster, "mug").await.1, 500);

        let (client, connection) = tokio_postgres::connect(&server.url(), tokio_postgres::NoTls).await.unwrap();
        let old_node = async move {
            // It only creates a store if the table is missing.
            for (statement, code) in
                [("SELECT format FROM outpost_store", "42703"), ("SELECT outpost_register_3('n1')", "42883")]
            {
                assert_eq!(client.batch_execute(statement).await.unwrap_err().code().unwrap().code(), code);
            }
        };
        tokio::join!(old_node, connection).1.unwrap();
    }
}

/// An old store of the auctions, next to which a release that knew nothing about it has created a new one.
struct TwoStores {
    old: Engine,
    new_url: String,
    _root: Option<tempfile::TempDir>,
}

impl TwoStores {
    /// Uses the default directories of both releases.
    fn sqlite() -> Self {
        let root = tempfile::tempdir().unwrap();
        let data = root.path().join(".outpost-data");
        fs::create_dir(&data).unwrap();
        let old = tempfile::Builder::new().prefix("auctions-").tempdir_in(&data).unwrap();
        let new_url = format!("sqlite:{}/auctions/store.db", data.display());
        Self { old: Engine::Sqlite(old), new_url, _root: Some(root) }
    }

    async fn postgres() -> Self {
        let server = Postgres::database().await;
        Self { new_url: server.url(), old: Engine::Postgres(server), _root: None }
    }

    async fn start(&self) -> TestCluster {
        nodes(1).set("store.url", &self.new_url).start(auctions::app).await
    }

    async fn check_empty_one_is_replaced(self) {
        let mut cluster = self.start().await;
        restore(&self.old, "").await;
        let error = auctions::app().start(&sources(&self.new_url)).await.unwrap_err().to_string();
        assert!(error.contains("is still using it"), "{error}");

        cluster.stop("n1").await;
        for _ in 0..2 {
            cluster.restart("n1").await;
            assert_eq!(lot(&cluster, "mug").await.1, 500);
            cluster.stop("n1").await;
        }
    }

    async fn check_one_with_data_is_kept(self) {
        let mut cluster = self.start().await;
        let open = OpenRequest { id: "lamp".into(), title: "A lamp".into(), seconds: 3600 };
        cluster.handle::<AuctionHandle>("n1").open(open).await.unwrap();
        cluster.stop("n1").await;
        restore(&self.old, "").await;
        let error = refusal(&self.old, auctions::app(), sources(&self.new_url)).await;
        assert!(error.contains("already has data"), "{error}");

        self.old.sql(&remedy(&error, "ALTER TABLE")).await;
        cluster.restart("n1").await;
        assert_eq!(lot(&cluster, "lamp").await, (String::new(), 0));
    }
}

#[tokio::test]
async fn former_default_directory_is_converted() {
    let stores = TwoStores::sqlite();
    restore(&stores.old, "").await;
    let Engine::Sqlite(old) = &stores.old else { unreachable!() };
    // Another application's name can start with ours.
    unpack("sagas-sqlite", &old.path().with_file_name("auctions-admin-n1"));
    let second = old.path().with_file_name("auctions-n2");
    unpack("sqlite", &second);
    let error = refusal(&stores.old, auctions::app(), sources(&stores.new_url)).await;
    assert!(error.contains("there is another one at"), "{error}");

    fs::remove_dir_all(second).unwrap();
    let cluster = stores.start().await;
    assert_eq!(lot(&cluster, "mug").await.1, 500);
    assert_eq!(stores.old.sql("SELECT name FROM pragma_table_info('outpost_store')").await, ["converted_by"]);
}

#[tokio::test]
async fn empty_new_store_is_replaced() {
    TwoStores::sqlite().check_empty_one_is_replaced().await;
}

#[tokio::test]
async fn empty_new_store_is_replaced_on_postgres() {
    TwoStores::postgres().await.check_empty_one_is_replaced().await;
}

#[tokio::test]
async fn new_store_with_data_is_kept() {
    TwoStores::sqlite().check_one_with_data_is_kept().await;
}

#[tokio::test]
async fn new_store_with_data_is_kept_on_postgres() {
    TwoStores::postgres().await.check_one_with_data_is_kept().await;
}

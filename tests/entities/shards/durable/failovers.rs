//! Tests how nodes react when they lose the store, or when it is restarted, rolled back or copied.
//!
//! `tests/e2e/failovers.py` tests real failovers through proxies and poolers.

use outpost_proto::admin::v1::Cluster;
use outpost_tests::proxy::Proxy;

use super::*;

on_both_engines!(lost_change_is_not_confirmed_from_the_response_cache, node_on_a_copy_of_the_store_hosts_nothing);

impl Engine {
    /// Copies the database while it is in use.
    async fn copy(&self) -> Self {
        match self {
            Self::Sqlite(dir) => {
                let copy = tempfile::tempdir().unwrap();
                let sql = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
                sql.execute("VACUUM INTO ?1", [copy.path().join("store.db").to_str()]).unwrap();
                Self::Sqlite(copy)
            }
            Self::Postgres(server) => {
                let copy = Postgres::start().await;
                copy.sql(&server.dump()).await;
                Self::Postgres(copy)
            }
        }
    }
}

/// Waits until `outpost status` shows a line that contains `part`, and returns that line.
async fn status_line(cluster: &TestCluster, part: &str) -> String {
    let find = |view: &Cluster| {
        view.problems.iter().find(|line| line.contains(part)).cloned().ok_or_else(|| view.problems.join("\n"))
    };
    cluster.wait_until(part, find).await
}

/// INV-11.
async fn lost_change_is_not_confirmed_from_the_response_cache(engine: Engine) {
    let (cluster, counters, _) = start(engine.nodes(1), PLAIN, DURABLE).await;
    counters.add(add("ada", 100)).await.unwrap();
    engine.back_up().await;
    let mut reported_at = 0;
    // The second round checks that a loss is reported even if it comes right after another.
    for _ in 0..2 {
        counters.add(with_id(add("ada", 10), "deposit")).await.unwrap();
        assert_eq!(value(&counters, "ada").await, 110);
        engine.sql("DELETE FROM outpost_answers").await;
        engine.restore().await;
        let newer_loss = |view: &_| {
            let loss = module(view, "counter")?.state_loss.clone();
            loss.filter(|loss| loss.at_ms > reported_at).ok_or_else(String::new)
        };
        reported_at = cluster.wait_until("the loss", newer_loss).await.at_ms;
        let follows = async || if value(&counters, "ada").await == 100 { Ok(()) } else { Err(String::new()) };
        until("memory to follow the store", follows).await;
        healthy(&cluster).await;
    }
}

/// INV-20.
async fn node_on_a_copy_of_the_store_hosts_nothing(engine: Engine) {
    let (mut cluster, counters, _) = start(engine.mortal_nodes(1), PLAIN, DURABLE).await;
    counters.add(add("ada", 1)).await.unwrap();
    // Nothing is written between the copy and the start of the node, so the two databases have the same contents.
    let copy = engine.copy().await;
    cluster.set("store.url", &copy.url());
    cluster.add("n2").await;
    let line = status_line(&cluster, "connected to a copy of the store").await;
    counters.add(add("ada", 10)).await.unwrap();
    wait_serving(&cluster, "counter", |it| it.shards_on("n1").count() == 4).await;

    // Completing the rollout must not switch to the copy either, because that would lose the last change.
    cluster.kill("n1");
    cluster.restart("n1").await;
    status_line(&cluster, "on n1, n2, durable modules cannot run: the node is connected to a copy").await;
    let instance = line.split("adopt-store ").nth(1).and_then(|rest| rest.split(' ').next()).unwrap();
    let request = AdoptStoreRequest { id: instance.to_owned(), author: String::new() };
    cluster.any_admin().adopt_store(request).await.unwrap();
    assert_eq!(eventually(&cluster.handle("n1"), add("ada", 0)).await, 1);
}

/// INV-20.
#[tokio::test]
async fn crashed_node_does_not_keep_the_cluster_from_following_a_database_restart_on_postgres() {
    let mut server = Postgres::start().await;
    let setup = nodes(2).voters(1).set("store.url", &server.url()).set("cluster.lease_duration", "2s");
    let (mut cluster, counters, _) = start(setup, PLAIN, DURABLE).await;
    counters.add(add("ada", 1)).await.unwrap();
    cluster.kill("n2");
    server.crash();
    server.resume().await;
    wait_serving(&cluster, "counter", |it| it.shards_on("n1").count() == 4).await;
    assert_eq!(eventually(&counters, add("ada", 0)).await, 1);
}

#[tokio::test]
#[ignore = "slow"]
async fn shards_leave_a_node_that_is_cut_off_but_stay_if_all_nodes_are_on_postgres() {
    let mut server = Postgres::start().await;
    let proxy = Proxy::before(([127, 0, 0, 1], server.port).into()).await;
    let setup = nodes(2).set("store.url", &server.url());
    let setup = setup.set_on("n2", "store.url", &server.url_at(proxy.address.port()));
    let (cluster, counters, _) = start(setup, PLAIN, DURABLE).await;
    cluster.move_module("counter", "n2").await;
    let before = wait_serving(&cluster, "counter", |it| it.shards_on("n2").count() == 4).await;

    server.crash();
    status_line(&cluster, "Connection refused").await;
    // Writes wait for `store.timeout`, which is longer than the cluster would wait before moving a shard.
    counters.add(add("ada", 0)).await.unwrap_err();
    server.resume().await;
    healthy(&cluster).await;
    assert_eq!(wait_serving(&cluster, "counter", |_| true).await.epoch, before.epoch, "no shard should have moved");

    proxy.hold_responses(0).await;
    // Several calls per key, so that some of them wait for the entity rather than for the store.
    let keys: Vec<String> = (0..60).map(|call| (call % 20).to_string()).collect();
    let added = join_all(keys.iter().map(|key| counters.add(add(key, 1)))).await;
    for status in added.iter().filter_map(|result| result.as_ref().err()) {
        assert!(!outcome_and_reason(status).contains("entity-"), "{status}");
    }
    status_line(&cluster, "on n2, the store at").await;
    wait_serving(&cluster, "counter", |it| it.shards_on("n1").count() == 4).await;
    assert!(join_all(keys.iter().map(|key| counters.add(add(key, 1)))).await.iter().all(Result::is_ok));
}

/// INV-17.
#[tokio::test]
async fn node_that_cannot_commit_is_not_ready_and_shows_the_latest_cause_on_postgres() {
    let server = Postgres::start().await;
    let url = server.url().replace("shop@", "reader@");
    let setup = nodes(1).set("store.url", &server.url()).set("health.listen", "127.0.0.1:0");
    let setup = setup.set_on("n2", "store.url", &url);
    let (mut cluster, ..) = start(setup, PLAIN, DURABLE).await;
    let grants = "CREATE ROLE reader LOGIN; GRANT USAGE ON SCHEMA outpost TO reader; \
                  GRANT ALL ON ALL TABLES IN SCHEMA outpost TO reader; \
                  REVOKE EXECUTE ON FUNCTION outpost_commit FROM PUBLIC";
    server.sql(grants).await;
    cluster.add("n2").await;
    status_line(&cluster, "permission denied for function outpost_commit").await;
    let is_unready = |view: &Cluster| {
        view.nodes.iter().any(|node| node.name == "n2" && node.state == "unready").then_some(()).ok_or_else(String::new)
    };
    cluster.wait_until("an unready node", is_unready).await;
    server.sql("ALTER ROLE reader NOLOGIN").await;
    server.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'reader'").await;
    status_line(&cluster, "is not permitted to log in").await;
}

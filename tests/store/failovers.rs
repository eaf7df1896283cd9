//! Tests how nodes react when they lose the store, or when it is restarted, rolled back or copied.
//!
//! `tests/e2e/failovers.py` tests real failovers through proxies and poolers.

use futures_util::future::join_all;
use outpost_proto::admin::v1::{AdoptStoreRequest, Cluster, ClusterModule};
use outpost_testkit::until;
use outpost_tests::{
    admin::{status_line, status_line_at, wait_serving},
    cluster::{TestCluster, module, nodes},
    counters::{DURABLE, PLAIN, add, eventually, healthy, start, value, wait_for_loss, wait_for_value, with_id},
    engine::Engine,
    errors::outcome_and_reason,
    keyed::v1::CounterHandle,
    on_both_engines,
    postgres::Postgres,
    proxy::Proxy,
    scrape::get,
};

on_both_engines!(
    lost_change_is_not_confirmed_from_the_response_cache,
    restore_under_running_nodes_reports_the_exact_loss,
    restore_after_a_crash_reports_a_possible_loss,
    restore_that_forgets_a_stopped_node_reports_a_possible_loss,
    store_can_be_moved_while_the_cluster_is_stopped,
    node_on_a_clone_serves_no_entities_until_the_clone_is_adopted,
);

/// The tables that make up the cluster, and those that the counters use.
const ALL_TABLES: [&str; 6] =
    ["outpost_cluster", "outpost_log", "outpost_leases", "outpost_positions", "outpost_fence", "outpost_entities"];
const LOG_TABLES: [&str; 3] = ["outpost_cluster", "outpost_log", "outpost_leases"];

/// Waits until the node's readiness probe reports `expected`.
async fn wait_for_readiness(cluster: &TestCluster, node: &str, expected: bool) {
    let is_expected = async || (is_ready(cluster, node).await == expected).then_some(()).ok_or_else(String::new);
    until(&format!("the readiness of {node} to be {expected}"), is_expected).await;
}

async fn is_ready(cluster: &TestCluster, node: &str) -> bool {
    let (status, _) = get(cluster.node(node).health_address().unwrap(), "/readyz", "*/*").await.unwrap();
    status.contains("200")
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
        wait_for_value(&counters, "ada", 100).await;
        healthy(&cluster).await;
    }
}

/// INV-11 and INV-12. The placement log goes back in time along with the entities.
async fn restore_under_running_nodes_reports_the_exact_loss(engine: Engine) {
    let (cluster, counters, _) = start(engine.mortal_nodes(2), PLAIN, DURABLE).await;
    counters.add(add("ada", 1)).await.unwrap();
    engine.back_up_tables(&ALL_TABLES).await;
    let lost_epoch = cluster.move_module("counter", "n2").await;
    counters.add(add("ada", 10)).await.unwrap();
    engine.restore_tables(&ALL_TABLES).await;

    wait_for_loss(&cluster, "lost acknowledged commits").await;
    let has_new_epochs = |it: &ClusterModule| it.shards.iter().all(|shard| shard.epoch > lost_epoch);
    wait_serving(&cluster, "counter", has_new_epochs).await;
    for (node, expected) in [("n1", 1), ("n2", 2)] {
        let counters = cluster.handle(node);
        wait_for_value(&counters, "ada", expected).await;
        assert_eq!(eventually(&counters, add("ada", 1)).await, expected);
    }
}

/// INV-11.
async fn restore_after_a_crash_reports_a_possible_loss(engine: Engine) {
    let (mut cluster, counters, _) = start(engine.mortal_nodes(1), PLAIN, DURABLE).await;
    counters.add(add("ada", 1)).await.unwrap();
    let backup = engine.copy().await;
    counters.add(add("ada", 10)).await.unwrap();
    cluster.kill("n1");

    cluster.set("store.url", &backup.url());
    cluster.restart("n1").await;
    wait_for_loss(&cluster, "the last commits of n1 may have been lost").await;
    assert_eq!(eventually(&cluster.handle("n1"), add("ada", 0)).await, 1);
}

/// INV-11. The only node that survives has made no changes, so it has no loss of its own to report.
async fn restore_that_forgets_a_stopped_node_reports_a_possible_loss(engine: Engine) {
    let (mut cluster, ..) = start(engine.mortal_nodes(1), PLAIN, DURABLE).await;
    engine.back_up_tables(&LOG_TABLES).await;
    cluster.add("n2").await;
    // A node can only miss what it has seen.
    let has_both = |view: &Cluster| if view.nodes.len() == 2 { Ok(()) } else { Err("one node".to_owned()) };
    cluster.wait_until_at("n1", "`n2` to join", has_both).await;
    cluster.stop("n2").await;
    engine.restore_tables(&LOG_TABLES).await;
    wait_for_loss(&cluster, "the commits of n2 may have been lost").await;
}

async fn store_can_be_moved_while_the_cluster_is_stopped(engine: Engine) {
    let (mut cluster, counters, _) = start(engine.nodes(1), PLAIN, DURABLE).await;
    counters.add(add("ada", 1)).await.unwrap();
    cluster.stop("n1").await;

    let copy = engine.copy().await;
    cluster.set("store.url", &copy.url());
    cluster.restart("n1").await;
    // A dump of PostgreSQL could just as well be an old backup.
    let state_loss = wait_serving(&cluster, "counter", |_| true).await.state_loss;
    assert_eq!(state_loss.is_some(), matches!(engine, Engine::Postgres(_)), "{state_loss:?}");
    assert_eq!(value(&cluster.handle("n1"), "ada").await, 1);
}

/// INV-20.
async fn node_on_a_clone_serves_no_entities_until_the_clone_is_adopted(engine: Engine) {
    let setup = engine.mortal_nodes(1).set("health.listen", "127.0.0.1:0").set_on("n2", "cluster.max_call_wait", "4s");
    let (mut cluster, counters, _) = start(setup, PLAIN, DURABLE).await;
    counters.add(add("ada", 1)).await.unwrap();
    let clone = engine.copy().await;
    cluster.set("store.url", &clone.url());
    cluster.add("n2").await;
    status_line_at(&cluster, "n2", "outpost cluster adopt-store").await;
    assert_eq!(counters.add(add("ada", 10)).await.unwrap().get_ref().value, 1);
    assert!(is_ready(&cluster, "n1").await && !is_ready(&cluster, "n2").await);

    // Completing the rollout must not switch to the clone either, because that would lose the last change. The call waits
    // for two leases, which is longer than a failover takes.
    cluster.stop("n1").await;
    cluster.stop("n2").await;
    cluster.restart("n2").await;
    status_line(&cluster, "outpost cluster adopt-store").await;
    let counters: CounterHandle = cluster.handle("n2");
    let refusal = counters.add(add("ada", 100)).await.unwrap_err();
    assert!(outcome_and_reason(&refusal).starts_with("not-executed"), "{refusal}");
    assert!(!is_ready(&cluster, "n2").await);
    assert_eq!(clone.sql("SELECT state FROM outpost_entities").await, ["1"]);

    cluster.admin("n2").adopt_store(AdoptStoreRequest::default()).await.unwrap();
    wait_for_readiness(&cluster, "n2", true).await;
    assert_eq!(cluster.view_at("n2").await.paused_methods[0].method, "*");
    assert_eq!(eventually(&counters, add("ada", 100)).await, 1);
    assert_eq!(engine.sql("SELECT state FROM outpost_entities").await, ["11"]);
}

/// INV-11 and INV-20.
#[tokio::test]
async fn crashed_node_does_not_keep_the_cluster_from_following_a_database_restart_on_postgres() {
    let mut server = Postgres::start().await;
    let setup = nodes(2).set("store.url", &server.url()).set("cluster.lease_duration", "2s");
    let (mut cluster, counters, _) = start(setup, PLAIN, DURABLE).await;
    counters.add(add("ada", 1)).await.unwrap();
    cluster.move_module("counter", "n2").await;
    cluster.kill("n2");
    server.crash();
    server.resume().await;
    wait_for_loss(&cluster, "the last commits of n2 may have been lost").await;
    wait_serving(&cluster, "counter", |it| it.shards_on("n1").count() == 4).await;
    assert_eq!(eventually(&counters, add("ada", 0)).await, 1);
}

#[tokio::test]
#[ignore = "slow"]
async fn shards_leave_a_node_that_only_has_a_connection_for_its_lease() {
    let server = Postgres::start().await;
    server.sql("CREATE ROLE limited LOGIN IN ROLE shop").await;
    let limited_url = server.url().replace("shop@", "limited@");
    let setup = nodes(1).set("store.url", &server.url()).set_on("n2", "store.url", &limited_url);
    let (mut cluster, counters, _) = start(setup, PLAIN, DURABLE).await;
    counters.add(add("ada", 1)).await.unwrap();
    cluster.add("n2").await;
    cluster.move_module("counter", "n2").await;

    server.sql("ALTER ROLE limited CONNECTION LIMIT 1").await;
    let terminate = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
                     WHERE usename = 'limited' AND query !~ 'outpost_(leases|cluster)'";
    server.sql(terminate).await;
    wait_serving(&cluster, "counter", |counter| counter.shards_on("n1").count() == 4).await;
    assert_eq!(value(&counters, "ada").await, 1);
    status_line(&cluster, "too many connections").await;

    server.sql("ALTER ROLE limited CONNECTION LIMIT -1").await;
    healthy(&cluster).await;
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

    server.crash();
    status_line(&cluster, "Connection refused").await;
    // The call waits for longer than a failover would take.
    counters.add(add("ada", 0)).await.unwrap_err();
    server.resume().await;
    eventually(&counters, add("ada", 0)).await;
    healthy(&cluster).await;
    let after = wait_serving(&cluster, "counter", |_| true).await;
    assert_eq!(after.shards_on("n2").count(), 4, "no shard should have moved");
    assert_eq!(after.state_loss, None);

    proxy.hold_responses(0).await;
    // Several calls per key, so that some of them wait for the entity rather than for the store.
    let keys: Vec<String> = (0..60).map(|call| (call % 20).to_string()).collect();
    let added = join_all(keys.iter().map(|key| counters.add(add(key, 1)))).await;
    for status in added.iter().filter_map(|result| result.as_ref().err()) {
        assert!(!outcome_and_reason(status).contains("entity-"), "{status}");
    }
    let has_failed_over = |view: &_| match module(view, "counter")? {
        counter if counter.state == "serving" && counter.shards_on("n1").count() == 4 => Ok(()),
        counter => Err(counter.state.clone()),
    };
    cluster.wait_until("the failover", has_failed_over).await;
    for node in ["n1", "n2"] {
        let counters: CounterHandle = cluster.handle(node);
        for added in join_all(keys.iter().map(|key| counters.add(add(key, 1)))).await {
            added.unwrap_or_else(|status| panic!("a call through {node} failed: {status}"));
        }
    }
    status_line_at(&cluster, "n2", "on n2, the store at").await;
    let names_the_cause = |view: &Cluster| {
        let is_shown = view.problems.iter().any(|line| line.contains("on n2, ") && line.contains("is unreachable"));
        if is_shown { Ok(()) } else { Err(view.problems.join("\n")) }
    };
    cluster.wait_until("the cause in the status of the other node", names_the_cause).await;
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

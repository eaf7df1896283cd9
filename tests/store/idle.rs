//! Tests the load that a starting or idle node puts on the application's database.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use outpost::{Shards, StateClass};
use outpost_tests::{
    admin::wait_serving,
    cluster::nodes,
    counters::{DURABLE, PLAIN, add, app},
    keyed::{counter, v1::CounterHandle},
    post,
    postgres::Postgres,
};
use tokio::time::{Instant, sleep};

use crate::fixture::server_log;

/// Time for the work that follows a start, such as the faster lease renewals, to end.
const WARM_UP: Duration = Duration::from_secs(5);
/// Long enough to include every periodic check, and for unused connections to be closed.
const WINDOW: Duration = Duration::from_secs(60);

/// The server logs each statement with its virtual transaction ID. Unlike the statistics views, the log has no delay.
const LOG_TRANSACTIONS: &str = "fsync = off\nlog_statement = all\nlog_line_prefix = '%u %v '";

fn count_transactions(log: &str) -> usize {
    let lines = log.lines().filter_map(|line| line.strip_prefix("shop "));
    let transactions: BTreeSet<&str> = lines.filter_map(|line| line.split(' ').next()).collect();
    transactions.len()
}

#[tokio::test]
#[ignore = "slow"]
async fn start_needs_fewer_transactions_than_there_are_shards_on_postgres() {
    let server = Postgres::with(LOG_TRANSACTIONS).await;
    let program = || app(counter(&Arc::default(), PLAIN).state(StateClass::Durable).sharded(Shards::new(256)));
    let cluster = nodes(1).set("store.url", &server.url()).start(program).await;
    wait_serving(&cluster, "counter", |it| it.shards.len() == 256).await;
    sleep(WARM_UP).await;

    let transactions = count_transactions(&server_log(&server).await);
    assert!((1..256).contains(&transactions), "{transactions} transactions");
}

#[tokio::test]
#[ignore = "slow"]
async fn idle_node_needs_at_most_three_connections_and_three_transactions_a_second_on_postgres() {
    let server = Postgres::with(LOG_TRANSACTIONS).await;
    let program = || post::app(&Arc::default()).add(DURABLE(counter(&Arc::default(), PLAIN)));
    let cluster = nodes(1).set("store.url", &server.url()).start(program).await;
    cluster.handle::<CounterHandle>("n1").add(add("ada", 1)).await.unwrap();
    cluster.wait_idle().await;
    sleep(WARM_UP).await;

    let before = server_log(&server).await.len();
    let started = Instant::now();
    sleep(WINDOW).await;
    let log = server_log(&server).await.split_off(before);
    let seconds = started.elapsed().as_secs_f64();

    let rate = count_transactions(&log) as f64 / seconds;
    // The node renews its lease every second, so a lower rate means that transactions were not counted.
    assert!((0.5..=3.0).contains(&rate), "{rate:.1} transactions a second:\n{log}");
    let connections = server.sql("SELECT query FROM pg_stat_activity WHERE usename = 'shop'").await;
    assert!(connections.len() <= 3, "{connections:#?}");
}

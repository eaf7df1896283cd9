//! Starts clusters that run the `counter` module, calls it, and inspects its SQLite store.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    clippy::unwrap_used,
    reason = "the tests explain the fixture"
)]

use std::sync::Arc;

use outpost::{App, Module, Shards, StateClass};
use outpost_testkit::until;
use rusqlite::OptionalExtension as _;

use crate::{
    admin::{shown_for, wait_serving},
    cluster::{Setup, TestCluster, module, nodes},
    keyed::{
        CounterControls, Tune, counter,
        v1::{CounterHandle, Step},
    },
};

/// A function that customizes a module's registration.
pub type Register = fn(Module) -> Module;

/// Makes a module durable without sharding it.
pub const STORED: Register = |it| it.state(StateClass::Durable);

/// Leaves the entity settings at their defaults.
pub const PLAIN: Tune = |it| it;

pub fn app(module: Module) -> App {
    App::new("keyed", "1.0.0").add(module)
}

/// Returns a cluster setup with shard rebalancing enabled.
pub fn balanced(count: usize) -> Setup {
    nodes(count).set("cluster.max_rebalance_moves", "2")
}

/// Opens the SQLite store of a cluster.
pub fn database(cluster: &TestCluster) -> rusqlite::Connection {
    rusqlite::Connection::open(cluster.dir().join("store.db")).unwrap()
}

/// Returns a counter's value in the store.
pub fn stored(cluster: &TestCluster, key: &str) -> Option<i64> {
    let query = "SELECT CAST(state AS INTEGER) FROM outpost_entities WHERE key = ?1";
    database(cluster).query_row(query, [key.as_bytes()], |row| row.get(0)).optional().unwrap()
}

/// Makes the store reject any entity whose `NEW` row matches an SQL condition.
pub fn refuse_saves(cluster: &TestCluster, condition: &str) {
    let trigger = format!(
        "CREATE TRIGGER refusal BEFORE INSERT ON outpost_entities WHEN {condition}
         BEGIN SELECT RAISE(ABORT, 'the disk is full'); END"
    );
    database(cluster).execute_batch(&trigger).unwrap();
}

pub fn accept_saves(cluster: &TestCluster) {
    database(cluster).execute_batch("DROP TRIGGER refusal").unwrap();
}

/// Starts a cluster with the `counter` module, and returns a handle on the first node.
pub async fn start(setup: Setup, tune: Tune, register: Register) -> (TestCluster, CounterHandle, Arc<CounterControls>) {
    let rig = Arc::new(CounterControls::default());
    let shared = Arc::clone(&rig);
    let cluster = setup.start(move || app(register(counter(&shared, tune)))).await;
    wait_serving(&cluster, "counter", |_| true).await;
    let handle = cluster.handle("n1");
    (cluster, handle, rig)
}

pub fn add(key: &str, amount: i64) -> Step {
    Step { key: key.to_owned(), amount, ..Step::default() }
}

pub fn waiting(step: Step) -> Step {
    Step { waits: true, ..step }
}

pub fn with_id(step: Step, id: &str) -> tonic::Request<Step> {
    let mut request = tonic::Request::new(step);
    request.metadata_mut().insert("outpost-call-id", id.parse().unwrap());
    request
}

/// Waits until the cluster status reports a `counter` problem containing `part`.
pub async fn wait_for_problem(cluster: &TestCluster, part: &str) {
    shown_for(cluster, "counter", part).await;
}

/// Waits until the cluster status reports no problems for `counter`.
pub async fn healthy(cluster: &TestCluster) {
    wait_serving(cluster, "counter", |it| it.runtime_problems.is_empty()).await;
}

pub async fn value(counters: &CounterHandle, key: &str) -> i64 {
    counters.get(add(key, 0)).await.unwrap().into_inner().value
}

pub const DURABLE: Register = |it| it.state(StateClass::Durable).sharded(Shards::new(4));

pub async fn eventually(counters: &CounterHandle, step: Step) -> i64 {
    until("a response", async || counters.add(step.clone()).await.map_err(|it| it.to_string())).await.get_ref().value
}

/// Waits until reads of a counter succeed and return `expected`.
pub async fn wait_for_value(counters: &CounterHandle, key: &str, expected: i64) {
    until(&format!("`{key}` to be {expected}"), async || match counters.get(add(key, 0)).await {
        Ok(count) if count.get_ref().value == expected => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
}

/// Waits until the cluster status reports a state loss of `counter` that contains `part`.
pub async fn wait_for_loss(cluster: &TestCluster, part: &str) {
    let is_reported = |view: &_| match &module(view, "counter")?.state_loss {
        Some(loss) if loss.text.contains(part) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    cluster.wait_until(part, is_reported).await;
}

//! Tests the cluster record against a real engine.

use std::{sync::Arc, time::Duration};

use outpost_placement::State;
use outpost_proto::id::{NodeId, Timestamp};
use outpost_store::{
    cluster_record::*,
    database::{StoreDatabase, StoreLocation},
};

use crate::SqliteEngine;

async fn table() -> ClusterTable {
    let location = StoreLocation { engine: Arc::new(SqliteEngine::new(None)), display_url: String::new() };
    let table = ClusterTable(Arc::new(StoreDatabase::new(location, Duration::from_secs(30), Arc::default())));
    table.create().await.unwrap();
    table
}

fn heartbeat() -> Heartbeat {
    let addresses = vec!["10.0.0.1:7002".parse().unwrap(), "[::1]:7002".parse().unwrap()];
    Heartbeat { name: "shop".to_owned(), secret_id: "id".to_owned(), lease: Duration::from_secs(8), addresses }
}

fn successor(state: &State, cluster: &str) -> Arc<State> {
    Arc::new(state.successor(cluster, &NodeId::parse("n1").unwrap(), Timestamp::MIN))
}

async fn record(table: &ClusterTable) -> ClusterRecord {
    table.read().await.unwrap().unwrap()
}

/// Returns a table whose record belongs to the cluster `a`, along with that cluster's state.
async fn founded() -> (ClusterTable, Arc<State>) {
    let table = table().await;
    let first = successor(&State::default(), "a");
    assert_eq!(table.swap(&RecordVersion::default(), &heartbeat(), Arc::clone(&first)).await, Ok(true));
    (table, first)
}

#[tokio::test]
async fn swap_and_release_fail_after_any_other_write() {
    let (table, first) = founded().await;
    let rival = successor(&State::default(), "b");
    assert_eq!(table.swap(&RecordVersion::default(), &heartbeat(), rival).await, Ok(false));

    let seen = record(&table).await;
    assert_eq!(seen.addresses, heartbeat().addresses);
    assert_eq!(table.beat(&heartbeat(), "a", 0).await, Ok(true));
    assert_eq!(table.read_state(&seen.version).await, Ok(None));
    assert_eq!(table.swap(&seen.version, &heartbeat(), successor(&first, "b")).await, Ok(false));
    assert_eq!(table.release(&seen.version).await, Ok(false));
}

#[tokio::test]
async fn released_or_replaced_cluster_cannot_write() {
    let (table, first) = founded().await;
    assert_eq!(table.release(&record(&table).await.version).await, Ok(true));
    assert_eq!(table.beat(&heartbeat(), "a", 0).await, Ok(false));
    assert_eq!(table.copy(&heartbeat(), Arc::clone(&first)).await, Ok(false));

    assert_eq!(table.swap(&record(&table).await.version, &heartbeat(), successor(&first, "b")).await, Ok(true));
    assert_eq!(table.beat(&heartbeat(), "a", 0).await, Ok(false));
    assert_eq!(table.copy(&heartbeat(), first).await, Ok(false));
}

#[tokio::test]
async fn takeover_request_expires_and_is_not_inherited() {
    let (table, first) = founded().await;
    assert_eq!(table.request_takeover("a").await, Ok(true));
    assert_eq!(table.copy(&heartbeat(), Arc::clone(&first)).await, Ok(true));
    assert!(record(&table).await.is_takeover_requested);
    for _ in 0..16 {
        assert_eq!(table.beat(&heartbeat(), "a", 0).await, Ok(true));
    }
    assert!(!record(&table).await.is_takeover_requested);

    assert_eq!(table.request_takeover("a").await, Ok(true));
    assert_eq!(table.swap(&record(&table).await.version, &heartbeat(), successor(&first, "b")).await, Ok(true));
    assert!(!record(&table).await.is_takeover_requested);
}

#[tokio::test]
async fn copy_never_goes_back() {
    let (table, first) = founded().await;
    let later = State { index: 9, ..State::clone(&first) };
    assert_eq!(table.copy(&heartbeat(), Arc::new(later.clone())).await, Ok(true));
    assert_eq!(table.copy(&heartbeat(), first).await, Ok(true));
    assert_eq!(table.read_state(&record(&table).await.version).await, Ok(Some(later)));
}

#[tokio::test]
async fn rolled_back_record_is_only_repaired_by_its_own_lineage() {
    let (table, first) = founded().await;
    assert_eq!(table.beat(&heartbeat(), "a", 9).await, Ok(false), "the store has lost a copy");
    let stranger = successor(&successor(&State::default(), "x"), "y");
    assert_eq!(table.copy(&heartbeat(), stranger).await, Ok(false));
    assert_eq!(table.copy(&heartbeat(), successor(&first, "b")).await, Ok(true));
    assert_eq!(record(&table).await.version.cluster, "b");
}

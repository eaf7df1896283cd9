//! Tests the conditions under which the coordination tables accept a write.

use std::{sync::Arc, time::Duration};

use outpost_proto::id::{Incarnation, NodeId};
use outpost_store::{
    database::{StoreDatabase, StoreLocation},
    placement_log::{Append, LeaseRow, LogPosition, LogTables, StoreOwner},
};

use crate::SqliteEngine;

fn position(index: u64) -> LogPosition {
    LogPosition { index, id: index as i64 * 100 }
}

fn lease(sequence: i64, is_leased: bool) -> LeaseRow {
    let process = Incarnation { node: NodeId::parse("a").unwrap(), generation: 7 };
    LeaseRow { sequence, is_leased, address: "[::1]:7002".parse().ok(), ..LeaseRow::missing(process) }
}

/// Returns a log that ends at index 1, and the instance of its store.
async fn tables() -> (LogTables, String) {
    let location = StoreLocation { engine: Arc::new(SqliteEngine::new(None)), display_url: String::new() };
    let tables = LogTables(Arc::new(StoreDatabase::new(location, Duration::from_secs(5), Arc::default())));
    assert_eq!(tables.owner().await, Ok(None));
    let instance = tables.0.identify().await.unwrap().instance;
    let owner = StoreOwner { name: "ada's shop".to_owned(), secret_id: String::new() };
    tables.create(&owner, position(1), b"first").await.unwrap();
    tables.create(&StoreOwner::default(), position(9), b"second").await.unwrap();
    assert_eq!(tables.owner().await, Ok(Some(owner)));
    (tables, instance)
}

/// Tries to append the entry at `index`, and returns `true` if it is then the last one.
async fn append(tables: &LogTables, instance: &str, index: u64, evicted: &[LeaseRow]) -> bool {
    let append =
        Append { instance, after: position(index - 1), position: position(index), entry: &[index as u8], evicted };
    tables.append(append).await.unwrap().last == position(index)
}

#[tokio::test]
async fn entry_is_only_appended_at_the_end_of_its_instance() {
    let (tables, instance) = tables().await;
    assert!(!append(&tables, &instance, 3, &[]).await);
    assert!(!append(&tables, "another", 2, &[]).await);
    assert!(append(&tables, &instance, 2, &[]).await);
    assert!(append(&tables, &instance, 2, &[]).await, "a retry should be harmless");
    assert_eq!(tables.read(0).await.unwrap().entries, [[2]]);
}

#[tokio::test]
async fn eviction_fails_if_the_lease_has_been_renewed() {
    let (tables, instance) = tables().await;
    tables.renew(&lease(2, true)).await.unwrap();
    assert!(!append(&tables, &instance, 2, &[LeaseRow::missing(lease(0, false).process)]).await);
    assert!(!append(&tables, &instance, 2, &[lease(1, true)]).await);
    assert!(append(&tables, &instance, 2, &[lease(2, true)]).await);
    assert_eq!(tables.renew(&lease(3, false)).await.unwrap().head.last, position(2));
    assert!(append(&tables, &instance, 3, &[lease(2, true)]).await, "the lease has been given up");
}

#[tokio::test]
async fn late_write_does_not_release_a_newer_lease() {
    let (tables, _) = tables().await;
    tables.renew(&lease(5, true)).await.unwrap();
    assert_eq!(tables.renew(&lease(4, false)).await.unwrap().leases, [lease(5, true)]);
    tables.forget(&lease(4, false)).await.unwrap();
    assert_eq!(tables.leases().await.unwrap().leases, [lease(5, true)]);
}

#[tokio::test]
async fn snapshot_deletes_the_entries_that_the_previous_one_included() {
    let (tables, instance) = tables().await;
    for index in 2..=4 {
        append(&tables, &instance, index, &[]).await;
    }
    tables.save_snapshot(1, LogPosition { index: 3, id: 1 }, b"another history").await.unwrap();
    assert_eq!(tables.snapshot().await.unwrap(), b"first");
    tables.save_snapshot(1, position(3), b"third").await.unwrap();
    assert_eq!(tables.read(0).await.unwrap().entries.len(), 3);
    tables.save_snapshot(3, position(4), b"fourth").await.unwrap();
    assert_eq!(tables.read(0).await.unwrap().entries, [[4]]);
    assert_eq!(tables.snapshot().await.unwrap(), b"fourth");
}

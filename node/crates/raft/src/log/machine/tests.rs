use futures_util::stream;
use openraft::{
    RaftLogReader as _, StorageError,
    storage::{RaftLogStorage as _, RaftLogStorageExt as _},
    testing::log::{StoreBuilder, Suite},
};
use tempfile::TempDir;

use super::*;
use crate::log::{
    store::tests::{entry, owner},
    types::Vote,
};

fn machine(store: &RaftLogStore) -> PlacementStateMachine {
    PlacementStateMachine::load(store.clone(), watch::Sender::default(), Arc::default()).unwrap()
}

struct DiskStoreBuilder;

impl StoreBuilder<RaftTypes, RaftLogStore, PlacementStateMachine, TempDir> for DiskStoreBuilder {
    async fn build(&self) -> Result<(TempDir, RaftLogStore, PlacementStateMachine), StorageError<RaftTypes>> {
        let dir = tempfile::tempdir().unwrap();
        let store = RaftLogStore::open(Some(dir.path()), &owner()).unwrap();
        let machine = machine(&store);
        Ok((dir, store, machine))
    }
}

struct MemoryStoreBuilder;

impl StoreBuilder<RaftTypes, RaftLogStore, PlacementStateMachine, ()> for MemoryStoreBuilder {
    async fn build(&self) -> Result<((), RaftLogStore, PlacementStateMachine), StorageError<RaftTypes>> {
        let store = RaftLogStore::open(None, &owner()).unwrap();
        let machine = machine(&store);
        Ok(((), store, machine))
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn disk_store_passes_openraft_suite() {
    Suite::test_all(DiskStoreBuilder).await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn memory_store_passes_openraft_suite() {
    Suite::test_all(MemoryStoreBuilder).await.unwrap();
}

#[tokio::test]
async fn log_vote_and_snapshot_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    {
        let mut store = RaftLogStore::open(Some(dir.path()), &owner()).unwrap();
        store.bind("cluster").await.unwrap();
        store.save_vote(&Vote::new(3, 7)).await.unwrap();
        store.blocking_append([entry(1, None), entry(2, None)]).await.unwrap();
        let mut machine = machine(&store);
        machine.apply(stream::iter([Ok((entry(1, None), None))])).await.unwrap();
        machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
    }
    let mut store = RaftLogStore::open(Some(dir.path()), &owner()).unwrap();
    assert_eq!(store.cluster().unwrap().as_deref(), Some("cluster"));
    assert_eq!(store.read_vote().await.unwrap(), Some(Vote::new(3, 7)));
    assert_eq!(store.try_get_log_entries(..).await.unwrap().len(), 2);
    let mut machine = machine(&store);
    assert_eq!(machine.applied_state().await.unwrap().0, Some(entry(1, None).log_id));
    assert_eq!(machine.states.borrow().cluster, "c");
}

#[tokio::test]
async fn proposal_bound_to_another_term_is_ignored() {
    let store = RaftLogStore::open(None, &owner()).unwrap();
    let mut machine = machine(&store);
    let responses = [entry(1, Some(2)), entry(2, Some(3))].map(|entry| machine.apply_entry(&entry).unwrap());
    assert_eq!(responses, [ApplyResult::OtherTerm, ApplyResult::Applied(Ok(2))]);
    let recent = machine.recent.after(0).unwrap();
    assert!(recent[0].proposal.is_empty(), "the ignored proposal should not be sent to watchers");
    assert!(!recent[1].proposal.is_empty());
}

#[test]
fn snapshot_with_wrong_checksum_is_rejected() {
    let mut snapshot = SnapshotContents::default().encode().unwrap();
    assert!(SnapshotContents::decode(&snapshot).is_ok());
    *snapshot.last_mut().unwrap() = b' ';
    assert_eq!(SnapshotContents::decode(&snapshot).unwrap_err().to_string(), "snapshot checksum mismatch");
}

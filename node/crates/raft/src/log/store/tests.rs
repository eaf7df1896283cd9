use openraft::{EntryPayload, storage::RaftLogStorageExt as _, testing::log_id};
use outpost_placement::{Command, Proposal};
use outpost_proto::id::Timestamp;

use super::*;
use crate::log::types::LogWrite;

pub(in crate::log) fn owner() -> LogOwner {
    LogOwner { raft_id: 7, marker: "seven".to_owned() }
}

pub(in crate::log) fn entry(index: u64, term: Option<u64>) -> RaftLogEntry {
    let command = Command::CreateCluster { cluster: "c".to_owned() };
    let request = LogWrite { proposal: Some(Proposal::new(Timestamp(1), "test".to_owned(), command)), term };
    RaftLogEntry { log_id: log_id::<RaftTypes>(3, 7, index), payload: EntryPayload::Normal(request) }
}

#[tokio::test]
async fn bootstrap_promise_is_made_only_once() {
    let store = RaftLogStore::open(None, &owner()).unwrap();
    let promise = |set: &str| BootstrapPromise { set: set.to_owned(), cluster: "c".to_owned() };
    assert_eq!(store.elect(promise("a")).await.unwrap(), promise("a"));
    assert_eq!(store.elect(promise("b")).await.unwrap(), promise("a"));
    assert_eq!(store.elected().await.unwrap(), Some(promise("a")));
}

#[test]
fn log_owned_by_another_node_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    drop(RaftLogStore::open(Some(dir.path()), &owner()).unwrap());
    let other = LogOwner { raft_id: 8, ..owner() };
    assert!(matches!(RaftLogStore::open(Some(dir.path()), &other), Err(LogStoreError::WrongOwner { .. })));
}

#[test]
fn log_in_use_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let _first = RaftLogStore::open(Some(dir.path()), &owner()).unwrap();
    assert!(matches!(RaftLogStore::open(Some(dir.path()), &owner()), Err(LogStoreError::InUse { .. })));
}

#[tokio::test]
async fn corrupt_log_file_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    {
        let mut store = RaftLogStore::open(Some(dir.path()), &owner()).unwrap();
        store.blocking_append((0..200).map(|index| entry(index, None))).await.unwrap();
    }
    let path = dir.path().join(FILE);
    let good = std::fs::read(&path).unwrap();
    let mut damages: Vec<(&str, Vec<u8>)> =
        vec![("not a database", b"nothing like it".to_vec()), ("truncated", good[..good.len() / 2].to_vec())];
    let mut flipped = good.clone();
    let text = b"\"proposal\"";
    let at = good.windows(text.len()).position(|window| window == text).unwrap();
    flipped[at + 1] ^= 0x20;
    damages.push(("flipped", flipped));
    for (what, bytes) in damages {
        std::fs::write(&path, bytes).unwrap();
        let error = RaftLogStore::open(Some(dir.path()), &owner()).map(|_| ()).unwrap_err();
        assert!(matches!(error, LogStoreError::Corrupt { .. }), "{what}: {error}");
    }
}

use openraft::{EntryPayload, storage::RaftLogStorageExt as _, testing::log_id};
use outpost_placement::{Command, Proposal};
use outpost_proto::id::Timestamp;

use super::*;
use crate::consensus::log::types::Request;

pub(in crate::consensus::log) fn owner() -> Owner {
    Owner { raft_id: 7, marker: "seven".to_owned() }
}

pub(in crate::consensus::log) fn entry(index: u64, term: Option<u64>) -> Entry {
    let command = Command::Found { cluster: "c".to_owned() };
    let request = Request { proposal: Some(Proposal::new(Timestamp(1), "test".to_owned(), command)), term };
    Entry { log_id: log_id::<Types>(3, 7, index), payload: EntryPayload::Normal(request) }
}

#[tokio::test]
async fn founding_promise_is_given_only_once() {
    let store = Store::open(None, &owner()).unwrap();
    let word = |set: &str| Promise { set: set.to_owned(), cluster: "c".to_owned() };
    assert_eq!(store.elect(word("a")).await.unwrap(), word("a"));
    assert_eq!(store.elect(word("b")).await.unwrap(), word("a"));
    assert_eq!(store.elected().await.unwrap(), Some(word("a")));
}

#[test]
fn another_nodes_directory_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    drop(Store::open(Some(dir.path()), &owner()).unwrap());
    let other = Owner { raft_id: 8, ..owner() };
    assert!(matches!(Store::open(Some(dir.path()), &other), Err(StoreError::Foreign { .. })));
}

#[test]
fn a_log_in_use_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let _first = Store::open(Some(dir.path()), &owner()).unwrap();
    assert!(matches!(Store::open(Some(dir.path()), &owner()), Err(StoreError::InUse { .. })));
}

#[tokio::test]
async fn damaged_log_file_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    {
        let mut store = Store::open(Some(dir.path()), &owner()).unwrap();
        store.blocking_append((0..200).map(|index| entry(index, None))).await.unwrap();
    }
    let path = dir.path().join(FILE);
    let good = std::fs::read(&path).unwrap();
    let mut damages: Vec<(&str, Vec<u8>)> =
        vec![("not a database", b"nothing like it".to_vec()), ("cut", good[..good.len() / 2].to_vec())];
    let mut flipped = good.clone();
    let text = b"\"proposal\"";
    let at = good.windows(text.len()).position(|window| window == text).unwrap();
    flipped[at + 1] ^= 0x20;
    damages.push(("flipped", flipped));
    for (what, bytes) in damages {
        std::fs::write(&path, bytes).unwrap();
        let error = Store::open(Some(dir.path()), &owner()).map(|_| ()).unwrap_err();
        assert!(matches!(error, StoreError::Damaged { .. }), "{what}: {error}");
    }
}

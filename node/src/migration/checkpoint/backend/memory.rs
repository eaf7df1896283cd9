//! Keeps checkpoints in memory, for nodes that have neither a store nor a data directory.

use std::{collections::BTreeMap, fmt};

use async_trait::async_trait;
use bytes::Bytes;
use outpost_proto::id::Timestamp;
use parking_lot::Mutex;

use super::CheckpointStore;
use crate::{BoxError, machine::clock};

/// The contents and write time of each file, keyed by directory and name.
#[derive(Default)]
pub(super) struct MemoryFiles(Mutex<BTreeMap<(String, String), (Bytes, Timestamp)>>);

#[async_trait]
impl CheckpointStore for MemoryFiles {
    async fn list(&self, dir: Option<&str>, limit: usize) -> Result<Vec<(String, String)>, BoxError> {
        let files = self.0.lock();
        let listed = files.keys().filter(|(parent, _)| dir.is_none_or(|dir| dir == parent));
        Ok(listed.take(limit).cloned().collect())
    }

    async fn read(&self, dir: &str, name: &str) -> Result<(Bytes, Timestamp), BoxError> {
        let file = self.0.lock().get(&(dir.to_owned(), name.to_owned())).cloned();
        Ok(file.ok_or("file not found")?)
    }

    async fn write(&self, dir: &str, name: &str, chunks: Vec<Bytes>) -> Result<(), BoxError> {
        let file = (chunks.concat().into(), clock::wall());
        self.0.lock().insert((dir.to_owned(), name.to_owned()), file);
        Ok(())
    }

    async fn delete(&self, dir: &str, name: &str) -> Result<(), BoxError> {
        self.0.lock().remove(&(dir.to_owned(), name.to_owned()));
        Ok(())
    }

    fn describe(&self, dir: &str, name: &str) -> String {
        format!("{dir}/{name}")
    }
}

impl fmt::Debug for MemoryFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryFiles").finish_non_exhaustive()
    }
}

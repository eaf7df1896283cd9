//! Storage backends for checkpoints.

mod memory;
#[cfg(feature = "object-store")]
pub(super) mod objects;

use std::{fmt, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use outpost_proto::id::Timestamp;

use crate::{
    BoxError,
    machine::clock,
    module::StartError,
    store::{checkpoints::CheckpointTable, database::StoreDatabase},
};

/// Storage for checkpoint files, which are grouped into `CLUSTER/MODULE` directories.
#[async_trait]
pub(crate) trait CheckpointStore: fmt::Debug + Send + Sync {
    /// Lists up to `limit` files as `(directory, name)` pairs. If `dir` is `None`, all directories are listed.
    async fn list(&self, dir: Option<&str>, limit: usize) -> Result<Vec<(String, String)>, BoxError>;

    /// Returns the contents of a file, and the time at which it was written according to the writer's clock.
    async fn read(&self, dir: &str, name: &str) -> Result<(Bytes, Timestamp), BoxError>;

    async fn write(&self, dir: &str, name: &str, chunks: Vec<Bytes>) -> Result<(), BoxError>;

    /// Deletes a file. Depending on the backend, files that sort before it may be deleted as well.
    async fn delete(&self, dir: &str, name: &str) -> Result<(), BoxError>;

    /// Returns the location of a file in a form that lets an operator find it.
    fn describe(&self, dir: &str, name: &str) -> String;
}

impl dyn CheckpointStore {
    pub(crate) fn in_store(database: Arc<StoreDatabase>) -> Arc<Self> {
        Arc::new(CheckpointTable::new(database))
    }

    /// Creates an in-memory store whose contents are lost when the process exits.
    pub(crate) fn in_memory() -> Arc<Self> {
        Arc::new(memory::MemoryFiles::default())
    }

    /// Opens the object store at `url`, such as `file:///var/lib/shop` or `s3://bucket/prefix`.
    ///
    /// # Errors
    /// Returns an error if the URL is not supported or the directory cannot be created.
    #[cfg(feature = "object-store")]
    pub(crate) fn at(url: &str) -> Result<Arc<Self>, StartError> {
        Ok(Arc::new(objects::ObjectFiles::open(url)?))
    }

    #[cfg(not(feature = "object-store"))]
    pub(crate) fn at(_: &str) -> Result<Arc<Self>, StartError> {
        let error = "this requires the `object-store` feature of `outpost-rs`".to_owned();
        Err(StartError::Checkpoints { url: String::new(), error })
    }
}

#[async_trait]
impl CheckpointStore for CheckpointTable {
    async fn list(&self, dir: Option<&str>, limit: usize) -> Result<Vec<(String, String)>, BoxError> {
        Ok(CheckpointTable::list(self, dir, limit).await?)
    }

    async fn read(&self, dir: &str, name: &str) -> Result<(Bytes, Timestamp), BoxError> {
        Ok(CheckpointTable::read(self, dir, name).await?)
    }

    async fn write(&self, dir: &str, name: &str, chunks: Vec<Bytes>) -> Result<(), BoxError> {
        Ok(CheckpointTable::write(self, dir, name, chunks, clock::wall()).await?)
    }

    async fn delete(&self, dir: &str, name: &str) -> Result<(), BoxError> {
        Ok(CheckpointTable::delete(self, dir, name).await?)
    }

    fn describe(&self, dir: &str, name: &str) -> String {
        format!("outpost_checkpoints: {dir}/{name}")
    }
}

//! Defines [`CheckpointStore`]: the place of the checkpoints, which is the node's store or an object store.

use std::{fs::DirBuilder, os::unix::fs::DirBuilderExt as _, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::{
    ObjectStore, ObjectStoreExt as _, PutPayload, local::LocalFileSystem, memory::InMemory, path::Path,
};
use outpost_proto::{id::Timestamp, text::with_causes};
use url::Url;

use crate::{
    BoxError,
    machine::clock,
    module::StartError,
    store::{checkpoints::CheckpointTable, database::Database},
};

/// The files of checkpoints, each in a folder `CLUSTER/MODULE`. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) enum CheckpointStore {
    Table(Arc<CheckpointTable>),
    Objects { store: Arc<dyn ObjectStore>, root: Path },
}

impl CheckpointStore {
    pub(crate) fn in_store(database: Arc<Database>) -> Self {
        Self::Table(Arc::new(CheckpointTable::new(database)))
    }

    /// Returns a shelf that ends with the process.
    pub(crate) fn in_memory() -> Self {
        Self::Objects { store: Arc::new(InMemory::new()), root: Path::default() }
    }

    /// Opens `file:///var/lib/shop`, or `s3://bucket/prefix` with the credentials in the environment. Creates the folder if it
    /// does not exist.
    ///
    /// # Errors
    /// Fails if no store understands the URL, or if the folder can't be created.
    pub(crate) fn at(url: &str) -> Result<Self, StartError> {
        #[cfg(outpost_simulation)]
        if url == crate::machine::simulated::CHECKPOINTS {
            return Ok(Self::Objects { store: crate::machine::simulated::objects(), root: Path::default() });
        }
        connect(url)
    }

    /// Returns the folder and the name of some files in one folder, or in all.
    pub(super) async fn list(&self, dir: Option<&str>, limit: usize) -> Result<Vec<(String, String)>, BoxError> {
        match self {
            Self::Table(table) => Ok(table.list(dir, limit).await?),
            Self::Objects { store, root } => {
                let listing = store.list(Some(&below(root, dir.unwrap_or_default())));
                let objects: Vec<_> = listing.take(limit).try_collect().await?;
                let files = objects.iter().filter_map(|object| {
                    let parts: Vec<_> = object.location.prefix_match(root)?.collect();
                    let [cluster, module, name] = parts.as_slice() else { return None };
                    Some((format!("{}/{}", cluster.as_ref(), module.as_ref()), name.as_ref().to_owned()))
                });
                Ok(files.collect())
            }
        }
    }

    /// Returns a file and its age, by the clocks of its writer and of this node.
    pub(super) async fn read(&self, dir: &str, name: &str) -> Result<(Bytes, Duration), BoxError> {
        let (content, written_at) = match self {
            Self::Table(table) => table.read(dir, name).await?,
            Self::Objects { store, root } => {
                let found = store.get(&below(root, dir).join(name)).await?;
                let written_ms = u64::try_from(found.meta.last_modified.timestamp_millis()).unwrap_or_default();
                // A simulated object has the time of the real machine, so its age counts as zero.
                (found.bytes().await?, if cfg!(outpost_simulation) { Timestamp::MAX } else { Timestamp(written_ms) })
            }
        };
        Ok((content, clock::wall().saturating_duration_since(written_at)))
    }

    pub(super) async fn write(&self, dir: &str, name: &str, chunks: Vec<Bytes>) -> Result<(), BoxError> {
        match self {
            Self::Table(table) => Ok(table.write(dir, name, chunks, clock::wall()).await?),
            Self::Objects { store, root } => {
                Ok(store.put(&below(root, dir).join(name), PutPayload::from_iter(chunks)).await.map(drop)?)
            }
        }
    }

    /// Deletes a file. Files with earlier names may go with it.
    pub(super) async fn delete(&self, dir: &str, name: &str) -> Result<(), BoxError> {
        match self {
            Self::Table(table) => Ok(table.delete(dir, name).await?),
            Self::Objects { store, root } => Ok(store.delete(&below(root, dir).join(name)).await?),
        }
    }

    /// Names a file for an operator who may have to delete it.
    pub(super) fn describe(&self, dir: &str, name: &str) -> String {
        match self {
            Self::Table(_) => format!("outpost_checkpoints: {dir}/{name}"),
            Self::Objects { root, .. } => below(root, dir).join(name).to_string(),
        }
    }
}

fn below(root: &Path, dir: &str) -> Path {
    dir.split_terminator('/').fold(root.clone(), Path::join)
}

/// Opens the object store that a URL names.
fn connect(url: &str) -> Result<CheckpointStore, StartError> {
    let url =
        &Url::parse(url).map_err(|error| StartError::Checkpoints { url: String::new(), error: error.to_string() })?;
    // The variables have the names that the stores' own tools use, in capitals.
    let options = std::env::vars().map(|(name, value)| (name.to_ascii_lowercase(), value));
    let (store, root) = object_store::parse_url_opts(url, options).map_err(|error| open_error(url, &error))?;
    let dir = match url.to_file_path() {
        Ok(dir) if url.scheme() == "file" => dir,
        _ => return Ok(CheckpointStore::Objects { store: store.into(), root }),
    };
    // A state is only for the user that the node runs as.
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(|error| open_error(url, &error))?;
    // The store of the URL syncs nothing. A loss of power could take the new checkpoint, after the old ones were deleted.
    Ok(CheckpointStore::Objects { store: Arc::new(LocalFileSystem::new().with_fsync(true)), root })
}

/// Returns the error for a store that can't be opened. The error does not show the URL's credentials.
fn open_error(url: &Url, error: &(dyn std::error::Error + 'static)) -> StartError {
    let shown = without_credentials(url);
    StartError::Checkpoints { error: with_causes(error).replace(url.as_str(), &shown), url: shown }
}

/// Returns a URL without its credentials, as it may be shown.
fn without_credentials(url: &Url) -> String {
    let mut url = url.clone();
    // A URL that can't have credentials has none.
    let _ = url.set_username("");
    let _ = url.set_password(None);
    url.set_query(None);
    url.to_string()
}

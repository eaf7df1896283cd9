//! Storage backends for checkpoints.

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
    store::{checkpoints::CheckpointTable, database::StoreDatabase},
};

/// Storage for checkpoint files, backed by either a table in the node's store or an object store.
///
/// Files are grouped into `CLUSTER/MODULE` directories. This type is cheap to clone.
#[derive(Debug, Clone)]
pub(crate) enum CheckpointStore {
    Table(Arc<CheckpointTable>),
    Objects { store: Arc<dyn ObjectStore>, root: Path },
}

impl CheckpointStore {
    pub(crate) fn in_store(database: Arc<StoreDatabase>) -> Self {
        Self::Table(Arc::new(CheckpointTable::new(database)))
    }

    /// Creates an in-memory store whose contents are lost when the process exits.
    pub(crate) fn in_memory() -> Self {
        Self::Objects { store: Arc::new(InMemory::new()), root: Path::default() }
    }

    /// Opens the object store at `url`, such as `file:///var/lib/shop` or `s3://bucket/prefix`.
    ///
    /// Credentials are read from the environment. For a `file` URL, the directory is created if it does not exist.
    ///
    /// # Errors
    /// Returns an error if the URL is not supported or the directory cannot be created.
    pub(crate) fn at(url: &str) -> Result<Self, StartError> {
        #[cfg(outpost_simulation)]
        if url == crate::machine::simulated::CHECKPOINTS {
            return Ok(Self::Objects { store: crate::machine::simulated::objects(), root: Path::default() });
        }
        connect(url)
    }

    /// Lists up to `limit` files as `(directory, name)` pairs. If `dir` is `None`, all directories are listed.
    pub(super) async fn list(&self, dir: Option<&str>, limit: usize) -> Result<Vec<(String, String)>, BoxError> {
        match self {
            Self::Table(table) => Ok(table.list(dir, limit).await?),
            Self::Objects { store, root } => {
                let listing = store.list(Some(&join_dir(root, dir.unwrap_or_default())));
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

    /// Reads a file and returns its contents and age. The age is subject to clock skew between the writer and this
    /// node.
    pub(super) async fn read(&self, dir: &str, name: &str) -> Result<(Bytes, Duration), BoxError> {
        let (content, written_at) = match self {
            Self::Table(table) => table.read(dir, name).await?,
            Self::Objects { store, root } => {
                let found = store.get(&join_dir(root, dir).join(name)).await?;
                let written_ms = u64::try_from(found.meta.last_modified.timestamp_millis()).unwrap_or_default();
                // Objects in the simulation are stamped with real time rather than simulated time, so report an age of
                // zero.
                (found.bytes().await?, if cfg!(outpost_simulation) { Timestamp::MAX } else { Timestamp(written_ms) })
            }
        };
        Ok((content, clock::wall().saturating_duration_since(written_at)))
    }

    pub(super) async fn write(&self, dir: &str, name: &str, chunks: Vec<Bytes>) -> Result<(), BoxError> {
        match self {
            Self::Table(table) => Ok(table.write(dir, name, chunks, clock::wall()).await?),
            Self::Objects { store, root } => {
                Ok(store.put(&join_dir(root, dir).join(name), PutPayload::from_iter(chunks)).await.map(drop)?)
            }
        }
    }

    /// Deletes a file. Depending on the backend, files that sort before it may be deleted as well.
    pub(super) async fn delete(&self, dir: &str, name: &str) -> Result<(), BoxError> {
        match self {
            Self::Table(table) => Ok(table.delete(dir, name).await?),
            Self::Objects { store, root } => Ok(store.delete(&join_dir(root, dir).join(name)).await?),
        }
    }

    /// Returns the location of a file in a form that lets an operator find it.
    pub(super) fn describe(&self, dir: &str, name: &str) -> String {
        match self {
            Self::Table(_) => format!("outpost_checkpoints: {dir}/{name}"),
            Self::Objects { root, .. } => join_dir(root, dir).join(name).to_string(),
        }
    }
}

fn join_dir(root: &Path, dir: &str) -> Path {
    dir.split_terminator('/').fold(root.clone(), Path::join)
}

/// Opens the object store identified by `url`.
fn connect(url: &str) -> Result<CheckpointStore, StartError> {
    // The URL is left out of the error because credentials cannot be stripped from a URL that does not parse.
    let url =
        &Url::parse(url).map_err(|error| StartError::Checkpoints { url: String::new(), error: error.to_string() })?;
    // `object_store` expects the lowercase form of the standard environment variables, such as `aws_region`.
    let options = std::env::vars().map(|(name, value)| (name.to_ascii_lowercase(), value));
    let (store, root) = object_store::parse_url_opts(url, options).map_err(|error| open_error(url, &error))?;
    let dir = match url.to_file_path() {
        Ok(dir) if url.scheme() == "file" => dir,
        _ => return Ok(CheckpointStore::Objects { store: store.into(), root }),
    };
    // Checkpoints contain application data, so restrict the directory to the current user.
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(|error| open_error(url, &error))?;
    // The default file store does not fsync, so a power failure could lose a new checkpoint after the old ones had
    // already been deleted.
    Ok(CheckpointStore::Objects { store: Arc::new(LocalFileSystem::new().with_fsync(true)), root })
}

/// Builds the error for a store that failed to open, with any credentials removed from the URL.
fn open_error(url: &Url, error: &(dyn std::error::Error + 'static)) -> StartError {
    let shown = without_credentials(url);
    StartError::Checkpoints { error: with_causes(error).replace(url.as_str(), &shown), url: shown }
}

/// Returns `url` without its username, password, and query string, so that it is safe to log.
fn without_credentials(url: &Url) -> String {
    let mut url = url.clone();
    // These only fail for URLs that cannot contain credentials in the first place.
    let _ = url.set_username("");
    let _ = url.set_password(None);
    url.set_query(None);
    url.to_string()
}

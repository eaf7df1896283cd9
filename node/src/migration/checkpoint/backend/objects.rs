//! Keeps checkpoints in a shared directory or an object store such as S3.

use std::{fs::DirBuilder, os::unix::fs::DirBuilderExt as _, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::{ObjectStore, ObjectStoreExt as _, PutPayload, local::LocalFileSystem, path::Path};
use outpost_proto::{id::Timestamp, text::with_causes};
use url::Url;

use super::CheckpointStore;
use crate::{BoxError, module::StartError};

#[derive(Debug)]
pub(crate) struct ObjectFiles {
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) root: Path,
}

impl ObjectFiles {
    /// Opens the object store at `url`, with credentials from the environment. A missing directory is created.
    pub(super) fn open(url: &str) -> Result<Self, StartError> {
        #[cfg(outpost_simulation)]
        if url == crate::machine::simulated::CHECKPOINTS {
            return Ok(Self { store: crate::machine::simulated::objects(), root: Path::default() });
        }
        // The URL is left out of the error because credentials cannot be stripped from a URL that does not parse.
        let url = &Url::parse(url)
            .map_err(|error| StartError::Checkpoints { url: String::new(), error: error.to_string() })?;
        // `object_store` expects the lowercase form of the standard environment variables, such as `aws_region`.
        let options = std::env::vars().map(|(name, value)| (name.to_ascii_lowercase(), value));
        let (store, root) = object_store::parse_url_opts(url, options).map_err(|error| open_error(url, &error))?;
        let dir = match url.to_file_path() {
            Ok(dir) if url.scheme() == "file" => dir,
            _ => return Ok(Self { store: store.into(), root }),
        };
        // Checkpoints contain application data, so restrict the directory to the current user.
        DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(|error| open_error(url, &error))?;
        // The default file store does not fsync, so a power failure could lose a new checkpoint after the old ones had
        // already been deleted.
        Ok(Self { store: Arc::new(LocalFileSystem::new().with_fsync(true)), root })
    }

    fn dir(&self, dir: &str) -> Path {
        dir.split_terminator('/').fold(self.root.clone(), Path::join)
    }
}

#[async_trait]
impl CheckpointStore for ObjectFiles {
    async fn list(&self, dir: Option<&str>, limit: usize) -> Result<Vec<(String, String)>, BoxError> {
        let listing = self.store.list(Some(&self.dir(dir.unwrap_or_default())));
        let objects: Vec<_> = listing.take(limit).try_collect().await?;
        let files = objects.iter().filter_map(|object| {
            let parts: Vec<_> = object.location.prefix_match(&self.root)?.collect();
            let [cluster, module, name] = parts.as_slice() else { return None };
            Some((format!("{}/{}", cluster.as_ref(), module.as_ref()), name.as_ref().to_owned()))
        });
        Ok(files.collect())
    }

    async fn read(&self, dir: &str, name: &str) -> Result<(Bytes, Timestamp), BoxError> {
        let found = self.store.get(&self.dir(dir).join(name)).await?;
        let written_ms = u64::try_from(found.meta.last_modified.timestamp_millis()).unwrap_or_default();
        // Objects in the simulation are stamped with real time rather than simulated time, so give them an age of zero.
        Ok((found.bytes().await?, if cfg!(outpost_simulation) { Timestamp::MAX } else { Timestamp(written_ms) }))
    }

    async fn write(&self, dir: &str, name: &str, chunks: Vec<Bytes>) -> Result<(), BoxError> {
        self.store.put(&self.dir(dir).join(name), PutPayload::from_iter(chunks)).await?;
        Ok(())
    }

    async fn delete(&self, dir: &str, name: &str) -> Result<(), BoxError> {
        Ok(self.store.delete(&self.dir(dir).join(name)).await?)
    }

    fn describe(&self, dir: &str, name: &str) -> String {
        self.dir(dir).join(name).to_string()
    }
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

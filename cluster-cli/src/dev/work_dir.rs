//! The working directory of a local cluster, which is locked so that only one `outpost dev` can use it at a time.

use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
};

use outpost_identity::secret::ClusterSecret;

use crate::{error::dev::DevError, files};

/// Name prefix of the temporary directories that hold copies of the binary.
pub(super) const BUILD: &str = ".outpost-build-";
/// Name of the file in which a node persists its peers' addresses.
const ADDRESSES: &str = "members.json";

#[derive(Debug)]
pub(super) struct WorkDir {
    pub(super) path: String,
    /// Names of the nodes that have data from a previous run.
    pub(super) known_nodes: Vec<String>,
    lock: File,
}

/// The secret of a local cluster, and the file from which other `outpost` commands read it.
pub(super) struct SecretFile {
    pub(super) path: PathBuf,
    pub(super) value: String,
}

impl WorkDir {
    /// Locks the directory and cleans up stale files from previous runs.
    pub(super) fn open(dir: &Path) -> Result<Self, DevError> {
        let path = absolute(dir)?;
        let failed = |error| DevError::Dir { path: dir.to_owned(), error };
        let lock = File::options().read(true).append(true).create(true).open(dir.join("lock")).map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(DevError::DirInUse { path }),
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }
        for build in names(dir, BUILD) {
            // Failure is harmless, since a leftover copy only wastes disk space.
            fs::remove_dir_all(dir.join(build)).ok();
        }
        let known_nodes = names(dir, "node-");
        for node in &known_nodes {
            forget_addresses(&dir.join(node)).map_err(failed)?;
        }
        Ok(Self { path, known_nodes, lock })
    }

    /// Generates the cluster secret for this run. The nodes' data doesn't depend on it.
    pub(super) fn secret(&self) -> Result<SecretFile, DevError> {
        let path = Path::new(&self.path).join("cluster.secret");
        let value = ClusterSecret::render(rand::random());
        files::replace(&path, value.as_bytes())
            .map_err(|error| DevError::Dir { path: self.path.clone().into(), error })?;
        Ok(SecretFile { path, value })
    }

    /// Duplicates the lock file handle. The lock is released once all handles are closed.
    pub(super) fn lock(&self) -> Result<File, DevError> {
        self.lock.try_clone().map_err(|error| DevError::Dir { path: self.path.clone().into(), error })
    }
}

/// Creates `dir` if necessary and returns its canonical path.
pub(super) fn absolute(dir: &Path) -> Result<String, DevError> {
    let failed = |error| DevError::Dir { path: dir.to_owned(), error };
    fs::create_dir_all(dir).map_err(failed)?;
    let path = fs::canonicalize(dir).map_err(failed)?;
    path.into_os_string().into_string().map_err(|path| DevError::Path { path: path.into() })
}

/// Deletes a node's saved peer addresses, so that it only contacts its seeds.
///
/// If the project directory was copied, the saved addresses point to the original cluster, whose nodes would mistake
/// the copies for their own replacements.
fn forget_addresses(data_dir: &Path) -> io::Result<()> {
    match fs::remove_file(data_dir.join(ADDRESSES)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Returns the sorted names of the subdirectories that start with `prefix`.
fn names(dir: &Path, prefix: &str) -> Vec<String> {
    let dirs = fs::read_dir(dir).into_iter().flatten().flatten().filter(|entry| entry.path().is_dir());
    let names = dirs.filter_map(|entry| entry.file_name().into_string().ok());
    let mut names: Vec<String> = names.filter(|name| name.starts_with(prefix)).collect();
    names.sort();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_locks_directory_and_removes_stale_files() {
        let dir = tempfile::tempdir().unwrap();
        let files = ["node-1/members.json", "node-1/log", ".outpost-build-AbC123/shop", "build-tools/notes"];
        let files = files.map(|file| dir.path().join(file));
        for file in &files {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }
        let first = WorkDir::open(dir.path()).unwrap();
        assert_eq!(first.known_nodes, ["node-1"]);
        assert_eq!(files.map(|file| file.exists()), [false, true, false, true]);
        assert!(matches!(WorkDir::open(dir.path()), Err(DevError::DirInUse { .. })));
    }
}

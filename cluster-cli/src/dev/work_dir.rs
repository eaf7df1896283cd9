//! The working directory of a local cluster, which is locked so that only one `outpost dev` can use it at a time.

use std::{
    fs::{self, File, TryLockError},
    path::{Path, PathBuf},
};

use outpost_credentials::secret::ClusterSecret;

use crate::{error::dev::DevError, files};

/// Name prefix of the temporary directories that hold copies of the binary.
pub(super) const BUILD: &str = ".outpost-build-";
/// Name of the SQLite file that the nodes share.
pub(super) const STORE: &str = "store.db";

#[derive(Debug)]
pub(super) struct WorkDir {
    pub(super) path: String,
    /// Whether the directory had no store when it was opened.
    pub(super) is_new: bool,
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
        for build in builds(dir) {
            // Failure is harmless, since a leftover copy only wastes disk space.
            fs::remove_dir_all(build).ok();
        }
        Ok(Self { path, is_new: !dir.join(STORE).exists() && !dir.join("postgres").exists(), lock })
    }

    /// Returns the cluster secret, generating it on first use.
    ///
    /// The secret outlives the run, because a store only admits nodes that have the same one as before. A copy of the
    /// directory gets a new secret, so that its nodes cannot talk to those of the original. If the copy has a SQLite
    /// store, the secret is rotated rather than replaced, so that the nodes can still open that.
    pub(super) fn secret(&self) -> Result<SecretFile, DevError> {
        let path = Path::new(&self.path).join("cluster.secret");
        let origin = Path::new(&self.path).join("cluster.secret.origin");
        if fs::read_to_string(&origin).is_ok_and(|origin| origin == self.path)
            && let Ok(value) = fs::read_to_string(&path)
        {
            return Ok(SecretFile { path, value });
        }
        let failed = |error| DevError::Dir { path: self.path.clone().into(), error };
        let mut value = ClusterSecret::render(rand::random());
        if Path::new(&self.path).join(STORE).exists()
            && let Ok(previous) = fs::read_to_string(&path)
        {
            // The store has the first secret, or the second if no node has run since the previous copy.
            for secret in previous.split(',').take(2) {
                value = format!("{value},{secret}");
            }
        }
        files::replace(&path, value.as_bytes()).map_err(failed)?;
        files::replace(&origin, self.path.as_bytes()).map_err(failed)?;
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

/// Returns the subdirectories that hold copies of the binary.
fn builds(dir: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(BUILD)).map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_locks_directory_and_removes_stale_files() {
        let dir = tempfile::tempdir().unwrap();
        let files = [STORE, ".outpost-build-AbC123/shop", "build-tools/notes"];
        let files = files.map(|file| dir.path().join(file));
        for file in &files {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }
        let first = WorkDir::open(dir.path()).unwrap();
        assert!(!first.is_new);
        assert_eq!(files.map(|file| file.exists()), [true, false, true]);
        assert!(matches!(WorkDir::open(dir.path()), Err(DevError::DirInUse { .. })));
    }

    #[test]
    fn secret_is_reused_by_later_runs_but_not_by_a_copy() {
        let secret = |dir: &Path| WorkDir::open(dir).unwrap().secret().unwrap().value;
        let [dir, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        assert_eq!(secret(dir.path()), secret(dir.path()));
        for file in fs::read_dir(&dir).unwrap().flatten() {
            fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
        }
        assert_ne!(secret(dir.path()), secret(copy.path()));
    }

    #[test]
    fn moved_directory_can_still_open_its_sqlite_store() {
        let secret = |dir: &Path| ClusterSecret::parse(&WorkDir::open(dir).unwrap().secret().unwrap().value).unwrap();
        let parent = tempfile::tempdir().unwrap();
        let [before, after] = ["before", "after"].map(|name| parent.path().join(name));
        let original = secret(&before);
        fs::write(before.join(STORE), "").unwrap();
        fs::rename(&before, &after).unwrap();
        let moved = secret(&after);
        assert!(moved.accepts(original.id()) && !original.accepts(moved.id()));
    }
}

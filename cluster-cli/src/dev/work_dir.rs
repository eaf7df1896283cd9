//! The folder with the data of a local cluster. One `dev` at a time uses it.

use std::{
    fs::{self, File, TryLockError},
    io,
    path::Path,
};

use crate::error::dev::BadDev;

/// The start of the name of each folder with the copy of a build.
pub(super) const BUILD: &str = ".outpost-build-";
/// The file in which a node remembers the addresses of the others.
const ADDRESSES: &str = "members.json";

#[derive(Debug)]
pub(super) struct WorkDir {
    pub(super) path: String,
    /// The nodes that have data from an earlier run.
    pub(super) known_nodes: Vec<String>,
    lock: File,
}

impl WorkDir {
    /// Takes the folder until the value is dropped, and removes what only an earlier run could use.
    pub(super) fn open(dir: &Path) -> Result<Self, BadDev> {
        let path = absolute(dir)?;
        let failed = |error| BadDev::Dir { path: dir.to_owned(), error };
        let lock = File::options().read(true).append(true).create(true).open(dir.join("lock")).map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(BadDev::DirInUse { path }),
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }
        for build in names(dir, BUILD) {
            // This ignores a failure, since an old copy only takes room.
            fs::remove_dir_all(dir.join(build)).ok();
        }
        let known_nodes = names(dir, "node-");
        for node in &known_nodes {
            forget_addresses(&dir.join(node)).map_err(failed)?;
        }
        Ok(Self { path, known_nodes, lock })
    }

    /// Returns another handle to the lock. The folder is free when all of them are closed.
    pub(super) fn lock(&self) -> Result<File, BadDev> {
        self.lock.try_clone().map_err(|error| BadDev::Dir { path: self.path.clone().into(), error })
    }
}

/// Makes a folder, and returns its absolute path.
pub(super) fn absolute(dir: &Path) -> Result<String, BadDev> {
    let failed = |error| BadDev::Dir { path: dir.to_owned(), error };
    fs::create_dir_all(dir).map_err(failed)?;
    let path = fs::canonicalize(dir).map_err(failed)?;
    path.into_os_string().into_string().map_err(|path| BadDev::Path { path: path.into() })
}

/// Leaves a node only its seeds. In a copy of a project, the remembered addresses lead to the original's nodes, and those would
/// take the copies for their successors.
fn forget_addresses(data_dir: &Path) -> io::Result<()> {
    match fs::remove_file(data_dir.join(ADDRESSES)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Returns the sorted names of the folders that begin with `prefix`.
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
    fn folder_has_one_user_who_inherits_only_the_data() {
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
        assert!(matches!(WorkDir::open(dir.path()), Err(BadDev::DirInUse { .. })));
    }
}

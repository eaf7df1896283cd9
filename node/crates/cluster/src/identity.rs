//! Persists a node's identity across restarts.
//!
//! ```text
//! DATA_DIR/lock             held while the process runs, so that only one process uses the directory
//!          identity.json    directory marker and Raft ID, written once
//!          generation       latest generation, written at startup before it is announced
//!          starts           random start IDs: the last one registered with the cluster, and all later ones
//! ```
//!
//! A copied data directory has the same marker as the original, so the placement log uses start IDs to tell them apart.
//! Each process registers with its own start ID and those of its predecessors. If that list does not include the last
//! registered ID, the directory's history has diverged.
//!
//! **Invariant:** the generation number strictly increases each time a node starts from the same data directory,
//! regardless of the system clock.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, TryLockError},
    io::{self, ErrorKind, Write},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use outpost_proto::id::{RaftId, Timestamp};
use serde::{Deserialize, Serialize};

const LOCK: &str = "lock";
const IDENTITY: &str = "identity.json";
const GENERATION: &str = "generation";
const STARTS: &str = "starts";
/// Maximum number of start IDs to keep if the node restarts repeatedly without registering with the cluster.
const MAX_STARTS: usize = 1000;

/// The identity of a running node.
///
/// Dropping this value releases the lock on the data directory.
#[derive(Debug)]
pub struct NodeIdentity {
    pub generation: u64,
    /// Random 128-bit ID of the data directory, hex encoded.
    pub marker: String,
    /// The node's Raft ID, a nonzero random 63-bit number generated when the data directory is created.
    pub raft_id: RaftId,
    /// Whether the identity is persisted in a data directory.
    pub persistent: bool,
    /// Random, hex-encoded 128-bit IDs that identify each recent start of the node. The last ID belongs to the current
    /// process. Empty if there is no data directory.
    pub starts: Vec<String>,
    _lock: Option<File>,
}

/// Error returned when the data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("failed to {what} `{}`: {error}; check `node.data_dir` and its permissions", path.display())]
    Io { what: &'static str, path: PathBuf, error: io::Error },
    #[error("data directory `{}` is in use by another process; stop that process or set a different `node.data_dir`", path.display())]
    InUse { path: PathBuf },
    #[error(
        "`{}` is corrupt: {problem}; restore it from a backup, or remove the whole data directory to start as a new \
         node",
        path.display()
    )]
    Corrupt { path: PathBuf, problem: String },
    #[error(
        "invalid generation file `{}`: {problem}; replace its contents with a number above any previous generation, \
         such as {wall}",
        path.display()
    )]
    Generation { path: PathBuf, problem: String, wall: u64 },
}

/// The contents of `identity.json`. Unknown keys are ignored for compatibility with newer versions.
#[derive(Serialize, Deserialize)]
struct IdentityFile {
    marker: String,
    raft_id: RaftId,
}

impl IdentityFile {
    fn new() -> Self {
        Self { marker: format!("{:032x}", rand::random::<u128>()), raft_id: (rand::random::<u64>() >> 1).max(1) }
    }

    fn validation_error(&self) -> Option<String> {
        if self.marker.len() != 32 || !self.marker.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
            return Some(format!("invalid `marker` {:?}: expected 32 hexadecimal digits", self.marker));
        }
        let good = (1..=u64::MAX >> 1).contains(&self.raft_id);
        (!good).then(|| format!("invalid `raft_id` {}: expected a number from 1 to 2^63 - 1", self.raft_id))
    }
}

#[cfg(any(test, feature = "testing"))]
impl NodeIdentity {
    /// Creates an identity for tests, without a data directory or lock.
    pub fn for_test(generation: u64, raft_id: RaftId, persistent: bool) -> Self {
        Self { generation, marker: format!("{raft_id:x}"), raft_id, persistent, starts: Vec::new(), _lock: None }
    }
}

impl NodeIdentity {
    /// Loads the node's identity, creating one if necessary. `wall` is the current wall-clock time.
    ///
    /// This function performs blocking I/O. The new generation has been synced to disk by the time it returns, so it is
    /// safe to announce to other nodes.
    ///
    /// # Errors
    /// Returns an error if the directory is not writable, is in use by another process, or contains corrupt files.
    pub fn load(data_dir: Option<&Path>, wall: Timestamp) -> Result<Self, IdentityError> {
        let Some(dir) = data_dir else {
            let IdentityFile { marker, raft_id } = IdentityFile::new();
            let starts = Vec::new();
            return Ok(Self { generation: wall.0, marker, raft_id, persistent: false, starts, _lock: None });
        };
        // Take the lock before reading anything, so that two processes can never claim the same generation.
        let lock = lock(dir)?;
        let (IdentityFile { marker, raft_id }, last) = match read_identity(&dir.join(IDENTITY))? {
            Some(written) => (written, read_generation(&dir.join(GENERATION), wall)?),
            None => (IdentityFile::new(), 0),
        };
        // Using the wall clock keeps generations increasing even if the data directory is wiped. The stored value
        // covers the case where the clock has moved backwards.
        let generation = wall.0.max(last.saturating_add(1));
        // Write the generation first, so that a crash cannot leave an identity file without a generation file.
        write(dir, GENERATION, format!("{generation}\n").as_bytes())?;
        if !dir.join(IDENTITY).exists() {
            let written = serde_json::json!({ "marker": marker, "raft_id": raft_id });
            write(dir, IDENTITY, format!("{written:#}\n").as_bytes())?;
        }
        // The file does not exist on the first start.
        let mut starts: Vec<String> =
            fs::read_to_string(dir.join(STARTS)).unwrap_or_default().lines().map(str::to_owned).collect();
        if starts.len() > MAX_STARTS {
            // Keep the first entry, since it is the one that is registered with the cluster.
            starts.drain(1..=starts.len() - MAX_STARTS);
        }
        starts.push(format!("{:032x}", rand::random::<u128>()));
        write(dir, STARTS, starts.join("\n").as_bytes())?;
        Ok(Self { generation, marker, raft_id, persistent: true, starts, _lock: Some(lock) })
    }
}

/// Checks that the data directory can be created and is not in use. Performs blocking I/O.
///
/// # Errors
/// Returns an error if the directory cannot be created or locked.
pub fn check_unused(dir: &Path) -> Result<(), IdentityError> {
    lock(dir).map(drop)
}

/// Records that `start` has been registered with the cluster and discards earlier start IDs. Performs blocking I/O.
///
/// # Errors
/// Returns an error if the write fails. This is harmless, because the earlier start IDs are simply retained.
pub fn record_registered_start(data_dir: &Path, start: &str) -> Result<(), IdentityError> {
    write(data_dir, STARTS, start.as_bytes())
}

fn io_error(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> IdentityError {
    move |error| IdentityError::Io { what, path: path.to_owned(), error }
}

/// Creates a directory that only the current user can access, since it also holds keys and the Raft log.
fn create(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

fn open_private(path: &Path, truncate: bool) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(truncate).mode(0o600).open(path)
}

/// Locks the data directory, creating it if necessary.
fn lock(dir: &Path) -> Result<File, IdentityError> {
    create(dir).map_err(io_error("create", dir))?;
    let path = dir.join(LOCK);
    let file = open_private(&path, false).map_err(io_error("open", &path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(IdentityError::InUse { path: dir.to_owned() }),
        Err(TryLockError::Error(error)) => Err(io_error("lock", &path)(error)),
    }
}

fn read_identity(path: &Path) -> Result<Option<IdentityFile>, IdentityError> {
    let text = match fs::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io_error("read", path)(error)),
    };
    let problem = match serde_json::from_slice::<IdentityFile>(&text) {
        Ok(written) => match written.validation_error() {
            Some(problem) => problem,
            None => return Ok(Some(written)),
        },
        Err(error) => error.to_string(),
    };
    Err(IdentityError::Corrupt { path: path.to_owned(), problem })
}

fn read_generation(path: &Path, wall: Timestamp) -> Result<u64, IdentityError> {
    let problem = match fs::read(path) {
        Ok(text) => {
            let text = String::from_utf8_lossy(&text);
            // Reject `u64::MAX`, because the next generation has to be higher.
            if let Ok(generation) = text.trim().parse::<u64>()
                && generation < u64::MAX
            {
                return Ok(generation);
            }
            let start: String = text.trim().chars().take(40).collect();
            format!("{start:?} is not a valid generation number")
        }
        Err(error) if error.kind() == ErrorKind::NotFound => format!("file is missing although `{IDENTITY}` exists"),
        Err(error) => return Err(io_error("read", path)(error)),
    };
    Err(IdentityError::Generation { path: path.to_owned(), problem, wall: wall.0 })
}

/// Atomically and durably replaces a file.
///
/// A crash leaves either the old or the new contents in place, and the new contents are on disk once this returns.
pub fn write(dir: &Path, name: &str, content: &[u8]) -> Result<(), IdentityError> {
    replace(dir, name, content).map_err(io_error("write", &dir.join(name)))
}

fn replace(dir: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    let temporary = dir.join(format!("{name}.tmp"));
    let mut file = open_private(&temporary, true)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&temporary, dir.join(name))?;
    // The rename is not durable until the directory has been synced as well.
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tempfile::TempDir;

    use super::*;

    fn load(dir: &TempDir, wall: u64) -> Result<NodeIdentity, IdentityError> {
        NodeIdentity::load(Some(&dir.path().join("data")), Timestamp(wall))
    }

    fn path(dir: &TempDir, name: &str) -> PathBuf {
        dir.path().join("data").join(name)
    }

    #[test]
    fn restart_keeps_marker_and_raft_id_and_raises_generation() {
        let dir = TempDir::new().unwrap();
        let first = load(&dir, 1000).unwrap();
        assert!(first.persistent);
        assert_eq!((first.generation, first.marker.len()), (1000, 32));
        assert_ne!(first.raft_id, 0);
        let marker = first.marker.clone();
        let raft_id = first.raft_id;
        drop(first);
        for (wall, generation) in [(2000, 2000), (2000, 2001), (5, 2002), (0, 2003), (3000, 3000)] {
            let again = load(&dir, wall).unwrap();
            assert_eq!((&again.marker, again.raft_id), (&marker, raft_id));
            assert_eq!(again.generation, generation);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]
        #[test]
        fn generation_never_decreases(walls in proptest::collection::vec(0_u64..1_000_000, 1..8)) {
            let dir = TempDir::new().unwrap();
            let mut last = None;
            for wall in walls {
                let generation = load(&dir, wall).unwrap().generation;
                prop_assert!(generation >= wall && last.is_none_or(|last| generation > last));
                last = Some(generation);
            }
        }
    }

    #[test]
    fn starts_are_remembered_until_one_is_registered() {
        let dir = TempDir::new().unwrap();
        let [first, second] = [1, 2].map(|wall| load(&dir, wall).unwrap().starts);
        assert_eq!((first.len(), second.len()), (1, 2));
        assert_eq!(first[0], second[0]);
        record_registered_start(&dir.path().join("data"), &second[1]).unwrap();
        let third = load(&dir, 3).unwrap().starts;
        assert_eq!((third.len(), &third[0]), (2, &second[1]));
    }

    #[test]
    fn process_without_data_directory_gets_new_identity() {
        let [one, two] = [7, 7].map(|wall| NodeIdentity::load(None, Timestamp(wall)).unwrap());
        assert!(!one.persistent && one.generation == 7);
        assert_ne!((one.marker, one.raft_id), (two.marker, two.raft_id));
    }

    #[test]
    fn second_process_on_one_data_directory_is_rejected() {
        let dir = TempDir::new().unwrap();
        let first = load(&dir, 1).unwrap();
        let text = load(&dir, 1).unwrap_err().to_string();
        assert!(text.contains("in use by another process") && text.contains("node.data_dir"), "{text}");
        drop(first);
        load(&dir, 1).unwrap();
    }

    #[test]
    fn corrupt_identity_error_includes_file_problem_and_remedy() {
        let marker = "0123456789abcdef0123456789abcdef";
        let identity = |marker: &str, raft_id: &str| format!(r#"{{"marker":"{marker}","raft_id":{raft_id}}}"#);
        let good = identity(marker, "5");
        for (file, content, problem) in [
            (IDENTITY, String::new(), "EOF"),
            (IDENTITY, "{".to_owned(), "EOF"),
            (IDENTITY, "[1]".to_owned(), "invalid"),
            (IDENTITY, identity("xyz", "5"), "32 hexadecimal digits"),
            (IDENTITY, identity(marker, "0"), "from 1 to 2^63"),
            (IDENTITY, identity(marker, "9223372036854775808"), "from 1 to 2^63"),
            (IDENTITY, identity(marker, "-1"), "invalid value"),
            (GENERATION, String::new(), "not a valid generation"),
            (GENERATION, "12x".to_owned(), "not a valid generation"),
            (GENERATION, u64::MAX.to_string(), "not a valid generation"),
        ] {
            let dir = TempDir::new().unwrap();
            drop(load(&dir, 1).unwrap());
            fs::write(path(&dir, IDENTITY), &good).unwrap();
            drop(load(&dir, 1).expect("a valid file should load"));
            fs::write(path(&dir, file), &content).unwrap();
            let text = load(&dir, 99).unwrap_err().to_string();
            let remedy = if file == IDENTITY { "remove the whole data directory" } else { "such as 99" };
            for part in [file, problem, remedy] {
                assert!(text.contains(part), "{file} = {content:?}: expected `{part}` in: {text}");
            }
        }
    }

    #[test]
    fn missing_generation_file_is_an_error() {
        let dir = TempDir::new().unwrap();
        drop(load(&dir, 1).unwrap());
        fs::remove_file(path(&dir, GENERATION)).unwrap();
        assert!(load(&dir, 1).unwrap_err().to_string().contains("file is missing"));
    }

    #[test]
    fn node_starts_after_crash_during_first_start() {
        let dir = TempDir::new().unwrap();
        fs::create_dir_all(dir.path().join("data")).unwrap();
        fs::write(path(&dir, "generation"), "12\n").unwrap();
        fs::write(path(&dir, "identity.json.tmp"), "{\"mar").unwrap();
        assert!(load(&dir, 20).unwrap().persistent);
    }

    #[test]
    #[cfg(unix)]
    fn data_directory_is_readable_only_by_its_owner() {
        use std::os::unix::fs::PermissionsExt;
        let dir = TempDir::new().unwrap();
        let _identity = load(&dir, 1).unwrap();
        let mode = |path: PathBuf| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(dir.path().join("data")), 0o700);
        assert_eq!(mode(path(&dir, IDENTITY)), 0o600);
    }

    #[test]
    fn data_directory_that_is_a_file_is_reported() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = NodeIdentity::load(Some(file.path()), Timestamp(1)).unwrap_err().to_string();
        assert!(text.contains("failed to create") && text.contains("node.data_dir"), "{text}");
    }
}

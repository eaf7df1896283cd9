//! Keeps the identity of a node over its restarts.
//!
//! ```text
//! DATA_DIR/lock             held for as long as the process runs: one process, one directory
//!          identity.json    marker and Raft id, written once
//!          generation       the last generation, written at each start before other nodes see it
//!          starts           random numbers: of the last start that the cluster knows, and of each start since then
//! ```
//!
//! A copy of a directory has the same marker. The log tells the two apart: each start registers with its own number, and
//! with those of the starts before it. A start that does not know the last registered number has another history.
//!
//! **Invariant:** under one data directory, no generation is used twice, and no generation is lower than the one before it,
//! whatever the clock does.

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
/// The most starts that are remembered while the cluster has not heard of them.
const MAX_STARTS: usize = 1000;

/// The identity of a node, for as long as its process runs. Dropping it releases the lock on the data directory.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) generation: u64,
    /// The marker of the data directory: 128 random bits in hexadecimal.
    pub(crate) marker: String,
    /// The node's number in the consensus group: 63 random bits, made with the data directory; never 0.
    pub(crate) raft_id: RaftId,
    /// Whether the identity is kept in a data directory.
    pub(crate) persistent: bool,
    /// The numbers of the starts, this one last: 128 random bits each, in hexadecimal. Empty without a data directory.
    pub(crate) starts: Vec<String>,
    _lock: Option<File>,
}

/// A data directory that can't be used, and what to do about that.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IdentityError {
    #[error("can't {what} {}: {error}; check `node.data_dir` and who may write there", path.display())]
    Io { what: &'static str, path: PathBuf, error: io::Error },
    #[error("the data directory {} is in use by another process; stop that one, or set another `node.data_dir`", path.display())]
    InUse { path: PathBuf },
    #[error(
        "{} is damaged: {problem}; restore it from a backup, or remove the whole data directory to start as a new node",
        path.display()
    )]
    Damaged { path: PathBuf, problem: String },
    #[error(
        "{} is damaged: {problem}; write a number into it that is higher than all earlier generations of this node, \
         such as {wall} if this machine's clock was never ahead",
        path.display()
    )]
    Generation { path: PathBuf, problem: String, wall: u64 },
}

/// The content of `identity.json`. Keys that only newer versions know are ignored.
#[derive(Serialize, Deserialize)]
struct IdentityFile {
    marker: String,
    raft_id: RaftId,
}

impl IdentityFile {
    fn new() -> Self {
        Self { marker: format!("{:032x}", rand::random::<u128>()), raft_id: (rand::random::<u64>() >> 1).max(1) }
    }

    fn fault(&self) -> Option<String> {
        if self.marker.len() != 32 || !self.marker.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
            return Some(format!("`marker` is {:?}, not 32 hexadecimal digits", self.marker));
        }
        let good = (1..=u64::MAX >> 1).contains(&self.raft_id);
        (!good).then(|| format!("`raft_id` is {}, not a number from 1 to 2^63 - 1", self.raft_id))
    }
}

#[cfg(test)]
impl Identity {
    /// Creates an identity without a data directory, and so without a lock.
    pub(crate) fn made_up(generation: u64, raft_id: RaftId, persistent: bool) -> Self {
        Self { generation, marker: format!("{raft_id:x}"), raft_id, persistent, starts: Vec::new(), _lock: None }
    }
}

impl Identity {
    /// Reads the identity of the node, or creates one. `wall` is the time now. Blocks on the disk.
    ///
    /// The generation is on disk when this function returns. So it is safe to report it to other nodes.
    ///
    /// # Errors
    /// A directory that can't be written, that another process uses, or whose files are damaged.
    pub(crate) fn load(data_dir: Option<&Path>, wall: Timestamp) -> Result<Self, IdentityError> {
        let Some(dir) = data_dir else {
            let IdentityFile { marker, raft_id } = IdentityFile::new();
            let starts = Vec::new();
            return Ok(Self { generation: wall.0, marker, raft_id, persistent: false, starts, _lock: None });
        };
        let lock = lock(dir)?;
        let (IdentityFile { marker, raft_id }, last) = match read_identity(&dir.join(IDENTITY))? {
            Some(written) => (written, read_generation(&dir.join(GENERATION), wall)?),
            None => (IdentityFile::new(), 0),
        };
        let generation = wall.0.max(last.saturating_add(1));
        // The generation is written first, so no crash can leave an identity without a generation.
        write(dir, GENERATION, format!("{generation}\n").as_bytes())?;
        if !dir.join(IDENTITY).exists() {
            let written = serde_json::json!({ "marker": marker, "raft_id": raft_id });
            write(dir, IDENTITY, format!("{written:#}\n").as_bytes())?;
        }
        // The first start finds no such file.
        let mut starts: Vec<String> =
            fs::read_to_string(dir.join(STARTS)).unwrap_or_default().lines().map(str::to_owned).collect();
        if starts.len() > MAX_STARTS {
            // The first start is the one that the cluster knows.
            starts.drain(1..=starts.len() - MAX_STARTS);
        }
        starts.push(format!("{:032x}", rand::random::<u128>()));
        write(dir, STARTS, starts.join("\n").as_bytes())?;
        Ok(Self { generation, marker, raft_id, persistent: true, starts, _lock: Some(lock) })
    }
}

/// Checks that a data directory can be made, and that no process uses it. Blocks on the disk.
///
/// # Errors
/// The errors of [`Identity::load`] for such a directory.
pub(crate) fn check_free(dir: &Path) -> Result<(), IdentityError> {
    lock(dir).map(drop)
}

/// Records that the cluster knows of a start, and forgets the starts before it. Blocks on the disk.
///
/// # Errors
/// An error of the disk. It does no harm: the earlier starts are kept.
pub(crate) fn registered(data_dir: &Path, start: &str) -> Result<(), IdentityError> {
    write(data_dir, STARTS, start.as_bytes())
}

fn io_error(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> IdentityError {
    move |error| IdentityError::Io { what, path: path.to_owned(), error }
}

/// Creates a directory for the node's user alone, since it also holds keys and the log.
fn create(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

fn open_own(path: &Path, truncate: bool) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(truncate).mode(0o600).open(path)
}

/// Locks a data directory, which is created if needed.
fn lock(dir: &Path) -> Result<File, IdentityError> {
    create(dir).map_err(io_error("create", dir))?;
    let path = dir.join(LOCK);
    let file = open_own(&path, false).map_err(io_error("open", &path))?;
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
        Ok(written) => match written.fault() {
            Some(problem) => problem,
            None => return Ok(Some(written)),
        },
        Err(error) => error.to_string(),
    };
    Err(IdentityError::Damaged { path: path.to_owned(), problem })
}

fn read_generation(path: &Path, wall: Timestamp) -> Result<u64, IdentityError> {
    let problem = match fs::read(path) {
        Ok(text) => {
            let text = String::from_utf8_lossy(&text);
            // No clock wrote the highest number, since no generation could follow it.
            if let Ok(generation) = text.trim().parse::<u64>()
                && generation < u64::MAX
            {
                return Ok(generation);
            }
            let start: String = text.trim().chars().take(40).collect();
            format!("{start:?} is not the number of a generation")
        }
        Err(error) if error.kind() == ErrorKind::NotFound => format!("it is missing, and {IDENTITY} is there"),
        Err(error) => return Err(io_error("read", path)(error)),
    };
    Err(IdentityError::Generation { path: path.to_owned(), problem, wall: wall.0 })
}

/// Replaces a file. A crash leaves the old file or the new one. Once this function has returned, the new one stays.
pub(crate) fn write(dir: &Path, name: &str, content: &[u8]) -> Result<(), IdentityError> {
    replace(dir, name, content).map_err(io_error("write", &dir.join(name)))
}

fn replace(dir: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    let temporary = dir.join(format!("{name}.tmp"));
    let mut file = open_own(&temporary, true)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&temporary, dir.join(name))?;
    // The rename changes the directory, which has to reach the disk, too.
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tempfile::TempDir;

    use super::*;

    fn load(dir: &TempDir, wall: u64) -> Result<Identity, IdentityError> {
        Identity::load(Some(&dir.path().join("data")), Timestamp(wall))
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
        fn a_generation_never_goes_back(walls in proptest::collection::vec(0_u64..1_000_000, 1..8)) {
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
        registered(&dir.path().join("data"), &second[1]).unwrap();
        let third = load(&dir, 3).unwrap().starts;
        assert_eq!((third.len(), &third[0]), (2, &second[1]));
    }

    #[test]
    fn process_without_data_directory_gets_new_identity() {
        let [one, two] = [7, 7].map(|wall| Identity::load(None, Timestamp(wall)).unwrap());
        assert!(!one.persistent && one.generation == 7);
        assert_ne!((one.marker, one.raft_id), (two.marker, two.raft_id));
    }

    #[test]
    fn second_process_on_one_data_directory_is_refused() {
        let dir = TempDir::new().unwrap();
        let first = load(&dir, 1).unwrap();
        let text = load(&dir, 1).unwrap_err().to_string();
        assert!(text.contains("in use by another process") && text.contains("node.data_dir"), "{text}");
        drop(first);
        load(&dir, 1).unwrap();
    }

    #[test]
    fn damaged_identity_error_names_file_problem_and_remedy() {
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
            (GENERATION, String::new(), "not the number"),
            (GENERATION, "12x".to_owned(), "not the number"),
            (GENERATION, u64::MAX.to_string(), "not the number"),
        ] {
            let dir = TempDir::new().unwrap();
            drop(load(&dir, 1).unwrap());
            fs::write(path(&dir, IDENTITY), &good).unwrap();
            drop(load(&dir, 1).expect("a good file is read"));
            fs::write(path(&dir, file), &content).unwrap();
            let text = load(&dir, 99).unwrap_err().to_string();
            let remedy = if file == IDENTITY { "remove the whole data directory" } else { "such as 99" };
            for part in [file, problem, remedy] {
                assert!(text.contains(part), "{file} = {content:?}: no `{part}` in: {text}");
            }
        }
    }

    #[test]
    fn missing_generation_file_is_an_error() {
        let dir = TempDir::new().unwrap();
        drop(load(&dir, 1).unwrap());
        fs::remove_file(path(&dir, GENERATION)).unwrap();
        assert!(load(&dir, 1).unwrap_err().to_string().contains("it is missing"));
    }

    #[test]
    fn node_starts_after_a_crash_in_its_first_start() {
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
        let text = Identity::load(Some(file.path()), Timestamp(1)).unwrap_err().to_string();
        assert!(text.contains("can't create") && text.contains("node.data_dir"), "{text}");
    }
}

//! Loads values from files, and loads them again when the files change.
//!
//! Automated authorities issue certificates for a day, so a process outlives its certificates. Files are polled, not
//! watched: this also notices an orchestrator that swaps a symbolic link.
//!
//! **Invariant:** an unusable file never replaces a usable value. The last usable value stays in force, and the problem is
//! reported.

use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval},
};

use super::TrustError;
use crate::machine::{clock, disk};

/// The time between two looks at the files.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The most bytes of a file. A bundle of many authorities has a few hundred KiB.
const MAX_SIZE: u64 = 4 << 20;

/// A file, and the key of the setting that names it.
#[derive(Debug, Clone)]
pub(crate) struct File {
    pub(crate) key: &'static str,
    pub(crate) path: PathBuf,
}

impl File {
    pub(crate) fn new(key: &'static str, path: &Path) -> Self {
        Self { key, path: path.to_owned() }
    }

    /// Returns the error that the file's content can't be used.
    pub(crate) fn unusable(&self, problem: impl fmt::Display) -> TrustError {
        TrustError::Invalid { key: self.key, path: self.path.clone(), problem: problem.to_string() }
    }

    fn read(&self) -> Result<Vec<u8>, TrustError> {
        read_limited(&self.path).map_err(|error| TrustError::Unreadable {
            key: self.key,
            path: self.path.clone(),
            error,
        })
    }
}

/// Reads a file of at most [`MAX_SIZE`] bytes.
fn read_limited(path: &Path) -> io::Result<Vec<u8>> {
    if fs::metadata(path)?.len() > MAX_SIZE {
        return Err(io::Error::other("it is larger than 4 MiB"));
    }
    let content = fs::read(path)?;
    // Some editors on Windows write a byte order mark.
    Ok(content.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&content).to_vec())
}

type Build<T> = Box<dyn Fn(&[File], &[Vec<u8>]) -> Result<T, TrustError> + Send + Sync>;

/// A value that is built from files, and built again when they change.
pub(crate) struct FileValue<T> {
    files: Vec<File>,
    build: Build<T>,
    current: ArcSwap<T>,
    read: Mutex<Digests>,
    /// The version of the current value. It grows by one with each change.
    version: AtomicU64,
    changes: watch::Sender<()>,
    due: Option<Renewal<T>>,
}

/// The index of a file, and a function for the time (since 1970) at which the file's content should be replaced.
type Renewal<T> = (usize, fn(&T) -> Option<Duration>);

/// `Debug` shows only the paths: the files may hold secrets.
impl<T> fmt::Debug for FileValue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.files.iter().map(|file| &file.path)).finish()
    }
}

struct Digests {
    /// The digests of the files in force. The content itself is secret, and is not kept.
    digests: Vec<blake3::Hash>,
    /// The digests at the last look, if they are not in force. A change is used only when it was seen twice: a file that is
    /// written in place is incomplete for a moment, and may look complete.
    seen: Option<Vec<blake3::Hash>>,
    /// The reason why the files' current content is not in force.
    fault: Option<String>,
    /// Whether a warning was logged that the value should have been replaced.
    overdue: bool,
}

impl<T> FileValue<T> {
    pub(crate) fn load(
        files: Vec<File>,
        build: impl Fn(&[File], &[Vec<u8>]) -> Result<T, TrustError> + Send + Sync + 'static,
    ) -> Result<Self, TrustError> {
        let contents = files.iter().map(File::read).collect::<Result<Vec<_>, _>>()?;
        Ok(Self {
            current: ArcSwap::from_pointee(build(&files, &contents)?),
            read: Mutex::new(Digests { digests: digests(&contents), seen: None, fault: None, overdue: false }),
            files,
            build: Box::new(build),
            version: AtomicU64::new(1),
            changes: watch::Sender::new(()),
            due: None,
        })
    }

    /// Sets when the value should be replaced by a newer one. An old value stays in force, and a warning is logged.
    pub(crate) fn due(self, file: usize, due: fn(&T) -> Option<Duration>) -> Self {
        Self { due: Some((file, due)), ..self }
    }

    /// Returns the current value for a short use. This costs no reference count.
    pub(crate) fn now(&self) -> arc_swap::Guard<Arc<T>> {
        self.current.load()
    }

    pub(crate) fn current(&self) -> Arc<T> {
        self.current.load_full()
    }

    /// Returns the version of the current value, which is never 0. A value that is read afterwards has this version or a
    /// later one.
    #[inline]
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Reports changes from now on. Read the current value after this call, or a change may be missed.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Reads the files again.
    fn look(&self) {
        let read = &mut *self.read.lock();
        let contents = self.files.iter().map(File::read).collect::<Result<Vec<_>, _>>();
        let built = match contents {
            Ok(contents) if digests(&contents) == read.digests => {
                read.seen = None;
                read.fault = None;
                return;
            }
            Ok(contents) if read.seen.as_ref() != Some(&digests(&contents)) => {
                read.seen = Some(digests(&contents));
                return;
            }
            Ok(contents) => (self.build)(&self.files, &contents).map(|built| (digests(&contents), built)),
            Err(error) => Err(error),
        };
        match built {
            Ok((digests, built)) => {
                read.digests = digests;
                read.seen = None;
                read.fault = None;
                self.current.store(Arc::new(built));
                self.version.fetch_add(1, Ordering::Release);
                self.changes.send_replace(());
                let files: Vec<_> = self.files.iter().map(|file| file.path.display().to_string()).collect();
                tracing::info!(files = files.join(", "), "put changed files in force");
            }
            Err(error) => {
                let fault = error.to_string();
                if read.fault.as_ref() != Some(&fault) {
                    tracing::error!(error = fault, "can't use changed files; what was in force before stays");
                    read.fault = Some(fault);
                }
            }
        }
    }
}

fn digests(contents: &[Vec<u8>]) -> Vec<blake3::Hash> {
    contents.iter().map(|content| blake3::hash(content)).collect()
}

/// A value that follows its files.
pub(crate) trait FileFollower: fmt::Debug + Send + Sync {
    /// Reads the files again, which blocks. A change is in force from the second look on.
    fn follow(&self);

    /// Returns the reason why changed files are not in force, if there is one.
    fn fault(&self) -> Option<String>;

    /// Returns a warning if the value in force should have been replaced by now.
    fn overdue(&self) -> Option<String>;
}

impl<T: Send + Sync> FileFollower for FileValue<T> {
    fn follow(&self) {
        self.look();
        let overdue = self.overdue();
        let told = &mut self.read.lock().overdue;
        if let Some(overdue) = &overdue
            && !*told
        {
            tracing::warn!("{overdue}");
        }
        *told = overdue.is_some();
    }

    fn fault(&self) -> Option<String> {
        self.read.lock().fault.clone()
    }

    fn overdue(&self) -> Option<String> {
        let (file, due) = self.due?;
        let file = self.files.get(file)?;
        let due = due(&self.now())?;
        if due > Duration::from_millis(clock::wall().0) {
            return None;
        }
        let path = file.path.display();
        Some(format!("{path} (`{}`) should have been replaced by something newer by now; it stays in force", file.key))
    }
}

/// Reads files again and again.
pub(crate) async fn follow(followed: Vec<Arc<dyn FileFollower>>) {
    if followed.is_empty() {
        return;
    }
    let mut look = interval(POLL_INTERVAL);
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        look.tick().await;
        let followed = followed.clone();
        let looked = disk::blocking(move || {
            for files in &followed {
                files.follow();
            }
        })
        .await;
        if let Err(error) = looked {
            tracing::error!(%error, "can't look at files any more");
            return;
        }
    }
}

pub(crate) fn warn_if_open(key: &File) {
    if is_open_to_all(&key.path) {
        tracing::warn!(
            file = %key.path.display(),
            "every user of this machine can read the private key; take that right away (chmod o-r)"
        );
    }
}

/// Returns whether every user of the machine can read a file.
pub(crate) fn is_open_to_all(path: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt as _;
    path.metadata().is_ok_and(|metadata| metadata.permissions().mode() & 0o004 != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads the files as often as a change needs to come into force.
    fn follow(followed: &dyn FileFollower) {
        followed.follow();
        followed.follow();
    }

    fn number(files: &[File], contents: &[Vec<u8>]) -> Result<u32, TrustError> {
        let text = String::from_utf8_lossy(&contents[0]);
        text.trim().parse().map_err(|error: std::num::ParseIntError| files[0].unusable(error.to_string()))
    }

    /// Creates a file with a 1 in it.
    fn one() -> (tempfile::TempDir, PathBuf, FileValue<u32>) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("number");
        fs::write(&path, "1").unwrap();
        let followed = FileValue::load(vec![File::new("a.b", &path)], number).unwrap();
        (dir, path, followed)
    }

    #[test]
    fn unusable_file_is_reported_and_old_value_stays() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("number");
        let load = || FileValue::load(vec![File::new("a.b", &path)], number);
        let missing = load().err().unwrap().to_string();
        assert!(missing.contains("a.b") && missing.contains("number"), "{missing}");

        fs::write(&path, "1").unwrap();
        let followed = load().unwrap();
        fs::write(&path, "x").unwrap();
        follow(&followed);
        assert_eq!(*followed.current(), 1);
        assert!(followed.fault().unwrap().contains("invalid digit"));
        fs::remove_file(&path).unwrap();
        follow(&followed);
        assert_eq!(*followed.current(), 1);
        fs::write(&path, "2").unwrap();
        follow(&followed);
        assert_eq!(*followed.current(), 2);
        assert_eq!(followed.fault(), None);
    }

    #[test]
    fn byte_order_mark_is_ignored() {
        let (_dir, path, followed) = one();
        fs::write(&path, "\u{feff}2").unwrap();
        follow(&followed);
        assert_eq!(*followed.current(), 2);
    }

    #[test]
    fn overdue_file_stays_in_force_and_is_reported() {
        let (_dir, path, followed) = one();
        assert_eq!(followed.overdue(), None);
        let followed = followed.due(0, |number| Some(Duration::from_secs(u64::from(*number))));
        follow(&followed);
        let told = followed.overdue().unwrap();
        assert!(told.contains("`a.b`") && told.contains("stays in force"), "{told}");
        assert_eq!((*followed.current(), followed.fault()), (1, None));
        fs::write(&path, "4000000000").unwrap();
        follow(&followed);
        assert_eq!(followed.overdue(), None);
    }

    #[test]
    fn file_still_being_written_is_not_put_in_force() {
        let (_dir, path, followed) = one();
        // Only the first digit is written yet.
        fs::write(&path, "2").unwrap();
        followed.follow();
        fs::write(&path, "23").unwrap();
        followed.follow();
        assert_eq!(*followed.current(), 1);
        followed.follow();
        assert_eq!(*followed.current(), 23);
    }

    #[test]
    fn fault_clears_when_the_file_is_restored() {
        let (_dir, path, followed) = one();
        fs::write(&path, "x").unwrap();
        follow(&followed);
        fs::write(&path, "1").unwrap();
        follow(&followed);
        assert_eq!(followed.fault(), None);
    }
}

//! Stores the placement log and its snapshot in one redb file, or in memory.
//!
//! ```text
//! Raft ─ vote, entries ─▶ Store ─▶ redb (one transaction, one fsync each) ─▶ only then the answer
//!      ◀──────── entries ── (its end is in memory, too: `tail`)
//!      └ committed entries ─▶ Machine: State in memory, rebuilt from the last snapshot and the entries after it
//! ```
//!
//! **Invariant:** votes, entries and snapshots are on disk before anybody hears of them, and in the order in which they
//! were given: each write is awaited before the next one begins. The last committed entry is written down only with the
//! next entry; after a start, the leader reports it again.
//!
//! **Invariant:** an error of the disk is never retried. It ends the log, and with it the process.

use std::{
    fmt::Debug,
    io,
    ops::RangeBounds,
    path::{Path, PathBuf},
    sync::Arc,
};

use openraft::{
    LogIdOptionExt as _, LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use outpost_proto::id::RaftId;
use parking_lot::{Mutex, RwLock};
use redb::{Builder, Database, DatabaseError, ReadableDatabase, ReadableTable, TableDefinition};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    tail::Tail,
    types::{Entry, LogId, Types, Vote},
};
use crate::machine::disk;

/// The name of the file in the data directory.
const FILE: &str = "placement.redb";
/// The version of the layout of the file and of snapshots.
pub(super) const FORMAT: u32 = 1;
/// The most entries that are kept in memory.
const TAIL_ENTRIES: usize = 512;
/// The most bytes of entries that are kept in memory, and that are read for one message.
const READ_AT_ONCE: usize = 4 << 20;
/// The table of entries by index, as JSON.
const ENTRIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("entries");
/// The table of everything else by name, as JSON.
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");

/// The reasons why the log can't be opened, read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error(
        "the placement log in {place} is damaged: {problem}; restore it, or delete the directory so that \
         the node joins as a new one"
    )]
    Damaged { place: String, problem: String },
    #[error("the placement log in {place} is used by another process")]
    InUse { place: String },
    #[error("the placement log in {place} was written by another version of this program: {problem}")]
    Version { place: String, problem: String },
    #[error(
        "the placement log in {place} belongs to another node's identity; restore the files that belong together, or \
         delete the directory so that the node joins as a new one"
    )]
    Foreign { place: String },
    #[error("can't read or write the placement log in {place}: {problem}")]
    Io { place: String, problem: String },
}

/// The node that a log belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    pub(crate) raft_id: RaftId,
    pub(crate) marker: String,
}

/// The promise that a node gives once, for the members that a new cluster begins with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Promise {
    /// A digest of the names and ids of the members.
    pub(crate) set: String,
    /// The id of the cluster.
    pub(crate) cluster: String,
}

/// The votes and entries. Cheap to clone; clones are the same log.
#[derive(Clone)]
pub(crate) struct Store {
    file: Arc<File>,
    /// The end of the log. New entries are read again at once, to be sent and to be applied, and no one has to wait for the
    /// disk then.
    ///
    /// **Invariant:** each entry here is on disk as well. It is added after it was written, and removed before it is removed
    /// there.
    tail: Arc<Mutex<Tail<Entry>>>,
    /// The last entry that this process knows to be committed.
    committed: Arc<Mutex<Option<LogId>>>,
}

struct File {
    /// `None` once the log was closed.
    database: RwLock<Option<Database>>,
    /// The path of the file, for messages.
    place: String,
}

debug_fields!(Store {});

type Transaction<'a> = &'a redb::WriteTransaction;

impl Store {
    /// Opens the log in a data directory, which is created if needed; in memory without one. A new log belongs to `owner`.
    ///
    /// Blocks on the disk.
    ///
    /// # Errors
    /// Returns a [`StoreError`] if the log is damaged, in use or another node's, or if the disk fails.
    pub(crate) fn open(data_dir: Option<&Path>, owner: &Owner) -> Result<Self, StoreError> {
        let file = match data_dir {
            None => File::in_memory()?,
            Some(dir) => File::open(dir)?,
        };
        let place = file.place.clone();
        let tail = Arc::new(Mutex::new(Tail::new(TAIL_ENTRIES, READ_AT_ONCE)));
        let store = Self { file: Arc::new(file), tail, committed: Arc::default() };
        let format: Option<u32> = store.file.get("format")?;
        match format {
            None => store.file.write(|transaction| {
                transaction.open_table(ENTRIES)?;
                put(transaction, "format", &FORMAT)?;
                put(transaction, "owner", owner)
            })?,
            Some(FORMAT) => {
                let known: Option<Owner> = store.file.get("owner")?;
                if known.as_ref() != Some(owner) {
                    return Err(StoreError::Foreign { place });
                }
            }
            Some(other) => {
                return Err(StoreError::Version { place, problem: format!("format {other}, not {FORMAT}") });
            }
        }
        if let Some(dir) = data_dir {
            store.file.settle(dir)?;
        }
        Ok(store)
    }

    /// Returns the cluster whose members may add to this log; `None` before it is known.
    ///
    /// Blocks on the disk.
    ///
    /// # Errors
    /// Returns a [`StoreError`] if the disk fails or the log is damaged.
    pub(crate) fn cluster(&self) -> Result<Option<String>, StoreError> {
        self.file.get("cluster")
    }

    /// Binds this log to a cluster, for good. Returns once that is on disk.
    pub(crate) async fn bind(&self, cluster: &str) -> Result<(), StoreError> {
        let cluster = cluster.to_owned();
        self.run(move |file| file.write(|transaction| put(transaction, "cluster", &cluster))).await
    }

    /// Returns the promise that this node gave for the members of a new cluster, if it gave one.
    pub(crate) async fn elected(&self) -> Result<Option<Promise>, StoreError> {
        self.run(|file| file.get("elected")).await
    }

    /// Gives a promise, unless one was given already. Returns the promise that holds, once it is on disk.
    ///
    /// # Cancel safety
    /// The promise may be given although nobody waits for it any more.
    pub(crate) async fn elect(&self, word: Promise) -> Result<Promise, StoreError> {
        self.run(move |file| {
            let mut holds = word.clone();
            file.write(|transaction| {
                if let Some(given) = transaction.open_table(META)?.get("elected")? {
                    holds = serde_json::from_slice(given.value())?;
                    return Ok(());
                }
                put(transaction, "elected", &word)?;
                put(transaction, "cluster", &word.cluster)
            })?;
            Ok(holds)
        })
        .await
    }

    /// Returns the last snapshot, if there is one. Blocks on the disk.
    pub(super) fn snapshot(&self) -> Result<Option<Vec<u8>>, StoreError> {
        self.file.with(|database| {
            let table = database.begin_read()?.open_table(META)?;
            Ok(table.get("snapshot")?.map(|snapshot| snapshot.value().to_vec()))
        })
    }

    /// Replaces the snapshot. Blocks until that is on disk.
    pub(super) fn save_snapshot(&self, snapshot: &[u8]) -> Result<(), StoreError> {
        self.file.write(|transaction| {
            transaction.open_table(META)?.insert("snapshot", snapshot)?;
            Ok(())
        })
    }

    /// Returns the error for content of this log that makes no sense.
    pub(super) fn damaged(&self, problem: String) -> StoreError {
        StoreError::Damaged { place: self.file.place.clone(), problem }
    }

    /// Closes the file, once current reads and writes are done. After that, nothing can be read or written.
    pub(crate) async fn close(&self) {
        let file = self.file.clone();
        let closing = disk::blocking(move || *file.database.write() = None);
        // An error means that the runtime is ending, and the file with it.
        let _ = closing.await;
    }

    /// Returns the entries of a range: from memory if they are there, or else from disk. From disk come at most `limit`
    /// bytes, but always the first entry.
    async fn entries(&self, range: impl RangeBounds<u64> + Send + 'static, limit: usize) -> io::Result<Vec<Entry>> {
        if let Some(entries) = self.tail.lock().read(&range) {
            return Ok(entries);
        }
        self.run(move |file| file.entries(range, limit)).await.map_err(io::Error::from)
    }

    /// Runs work on the disk where it does not hold up other tasks.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&File) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let file = self.file.clone();
        disk::blocking(move || work(&file))
            .await
            .unwrap_or_else(|error| Err(StoreError::Io { place: self.file.place.clone(), problem: error.to_string() }))
    }
}

/// An error inside a transaction.
struct Problem {
    damaged: bool,
    text: String,
}

macro_rules! problem_from {
    ($($error:ident),*) => {$(
        impl From<redb::$error> for Problem {
            fn from(error: redb::$error) -> Self {
                let error = redb::Error::from(error);
                Self { damaged: matches!(error, redb::Error::Corrupted(_)), text: error.to_string() }
            }
        }
    )*};
}

problem_from!(CommitError, SetDurabilityError, StorageError, TableError, TransactionError);

impl From<serde_json::Error> for Problem {
    fn from(error: serde_json::Error) -> Self {
        Self { damaged: true, text: error.to_string() }
    }
}

fn put(transaction: Transaction<'_>, name: &str, value: &impl Serialize) -> Result<(), Problem> {
    let value = serde_json::to_vec(value)?;
    transaction.open_table(META)?.insert(name, value.as_slice())?;
    Ok(())
}

impl File {
    fn in_memory() -> Result<Self, StoreError> {
        let place = "memory".to_owned();
        let backend = redb::backends::InMemoryBackend::new();
        match Builder::new().set_cache_size(4 << 20).create_with_backend(backend) {
            Ok(database) => Ok(Self { database: RwLock::new(Some(database)), place }),
            Err(error) => Err(StoreError::Io { place, problem: error.to_string() }),
        }
    }

    fn open(dir: &Path) -> Result<Self, StoreError> {
        let path: PathBuf = dir.join(FILE);
        let place = path.display().to_string();
        std::fs::create_dir_all(dir)
            .map_err(|error| StoreError::Io { place: place.clone(), problem: error.to_string() })?;
        let opened = Builder::new().set_cache_size(16 << 20).set_check_integrity_on_open(true).create(&path);
        match opened {
            Ok(database) => Ok(Self { database: RwLock::new(Some(database)), place }),
            Err(DatabaseError::DatabaseAlreadyOpen | DatabaseError::LockProtocolMismatch) => {
                Err(StoreError::InUse { place })
            }
            Err(error @ DatabaseError::UpgradeRequired(_)) => {
                Err(StoreError::Version { place, problem: error.to_string() })
            }
            Err(DatabaseError::Storage(redb::StorageError::Io(error)))
                if !matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) =>
            {
                Err(StoreError::Io { place, problem: error.to_string() })
            }
            Err(error) => Err(StoreError::Damaged { place, problem: error.to_string() }),
        }
    }

    /// Makes sure that the file's name is on disk, too.
    fn settle(&self, dir: &Path) -> Result<(), StoreError> {
        let synced = std::fs::File::open(dir).and_then(|dir| dir.sync_all());
        synced.map_err(|error| self.problem(Problem { damaged: false, text: error.to_string() }))
    }

    fn problem(&self, Problem { damaged, text: problem }: Problem) -> StoreError {
        let place = self.place.clone();
        if damaged { StoreError::Damaged { place, problem } } else { StoreError::Io { place, problem } }
    }

    fn with<T>(&self, work: impl FnOnce(&Database) -> Result<T, Problem>) -> Result<T, StoreError> {
        let database = self.database.read();
        let worked = match &*database {
            Some(database) => work(database),
            None => Err(Problem { damaged: false, text: "it was closed".to_owned() }),
        };
        worked.map_err(|problem| self.problem(problem))
    }

    /// Runs one transaction, which is on disk when this returns.
    fn write(&self, work: impl FnOnce(Transaction<'_>) -> Result<(), Problem>) -> Result<(), StoreError> {
        self.with(|database| {
            let transaction = database.begin_write()?;
            work(&transaction)?;
            transaction.commit()?;
            Ok(())
        })
    }

    fn get<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, StoreError> {
        self.with(|database| {
            let table = match database.begin_read()?.open_table(META) {
                Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
                table => table?,
            };
            let Some(value) = table.get(name)? else { return Ok(None) };
            Ok(Some(serde_json::from_slice(value.value())?))
        })
    }

    fn entries(&self, range: impl RangeBounds<u64>, limit: usize) -> Result<Vec<Entry>, StoreError> {
        self.with(|database| {
            let table = database.begin_read()?.open_table(ENTRIES)?;
            let mut entries = Vec::new();
            let mut bytes = 0;
            for entry in table.range(range)? {
                let (_, value) = entry?;
                bytes += value.value().len();
                if bytes > limit && !entries.is_empty() {
                    break;
                }
                entries.push(serde_json::from_slice(value.value())?);
            }
            Ok(entries)
        })
    }

    fn log_state(&self) -> Result<LogState<Types>, StoreError> {
        let last = self.with(|database| {
            let table = database.begin_read()?.open_table(ENTRIES)?;
            let Some((_, value)) = table.last()? else { return Ok(None) };
            Ok(Some(serde_json::from_slice::<Entry>(value.value())?.log_id))
        })?;
        let last_purged_log_id = self.get("purged")?;
        Ok(LogState { last_purged_log_id, last_log_id: last.or(last_purged_log_id) })
    }
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        Self::other(error)
    }
}

impl RaftLogReader<Types> for Store {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let range = (range.start_bound().cloned(), range.end_bound().cloned());
        self.entries(range, usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.run(|file| file.get("vote")).await?)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.entries(start..end, READ_AT_ONCE).await
    }
}

impl RaftLogStorage<Types> for Store {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        self.run(File::log_state).await.map_err(io::Error::from)
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = *vote;
        Ok(self.run(move |file| file.write(|transaction| put(transaction, "vote", &vote))).await?)
    }

    // The last committed entry is written down with the next entry, at no extra cost. After a start, the state is only as
    // new as that, until a leader is heard.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        *self.committed.lock() = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let known = *self.committed.lock();
        match known {
            Some(committed) => Ok(Some(committed)),
            None => self.run(|file| file.get("committed")).await.map_err(io::Error::from),
        }
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let committed = *self.committed.lock();
        let appended = self
            .run(move |file| {
                let mut written = Vec::with_capacity(entries.len());
                file.write(|transaction| {
                    let mut table = transaction.open_table(ENTRIES)?;
                    for entry in entries {
                        let encoded = serde_json::to_vec(&entry)?;
                        table.insert(entry.log_id.index, encoded.as_slice())?;
                        written.push((entry, encoded.len()));
                    }
                    drop(table);
                    committed.map_or(Ok(()), |committed| put(transaction, "committed", &committed))
                })?;
                Ok(written)
            })
            .await;
        // An error ends Raft, which then waits for no callback.
        let written = appended?;
        let mut tail = self.tail.lock();
        for (entry, size) in written {
            tail.push(entry.log_id.index, entry, size);
        }
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.next_index();
        self.tail.lock().truncate(from);
        self.run(move |file| {
            file.write(|transaction| Ok(transaction.open_table(ENTRIES)?.retain_in(from.., |_, _| false)?))
        })
        .await
        .map_err(io::Error::from)
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.tail.lock().purge(log_id.index);
        self.run(move |file| {
            file.write(|transaction| {
                put(transaction, "purged", &log_id)?;
                Ok(transaction.open_table(ENTRIES)?.retain_in(..=log_id.index, |_, _| false)?)
            })
        })
        .await
        .map_err(io::Error::from)
    }
}

#[cfg(test)]
pub(super) mod tests;

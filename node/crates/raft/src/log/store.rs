//! Storage for the placement log and its snapshot, backed by a single redb file or by memory.
//!
//! ```text
//! Raft ─ vote, entries ─▶ log store ─▶ redb (one transaction and one fsync per write) ─▶ acknowledgment
//!      ◀──────── entries ── (recent entries are also cached in memory, see `tail`)
//!      └ committed entries ─▶ state machine: in-memory State, rebuilt from the latest snapshot and later entries
//! ```
//!
//! **Invariant:** votes, entries and snapshots are durable before they are acknowledged, and are written in the order
//! in which they were submitted, because each write completes before the next one starts. The commit index is only
//! persisted along with the next append. After a restart, the leader reports it again.
//!
//! **Invariant:** disk errors are never retried. They stop the log, which in turn terminates the process.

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
use outpost_core::{debug_fields, machine::disk};
use outpost_proto::id::RaftId;
use parking_lot::{Mutex, RwLock};
use redb::{Builder, Database, DatabaseError, ReadableDatabase, ReadableTable, TableDefinition};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    tail::Tail,
    types::{LogId, RaftLogEntry, RaftTypes, Vote},
};

/// Name of the log file within the data directory.
const FILE: &str = "placement.redb";
/// Format version of the log file and of snapshots.
pub(super) const FORMAT: u32 = 1;
/// Maximum number of entries cached in memory.
const TAIL_ENTRIES: usize = 512;
/// Maximum size in bytes of the in-memory entry cache, and of the entries read from disk for a single message.
const MAX_READ_BYTES: usize = 4 << 20;
/// Table of JSON-encoded log entries, keyed by index.
const ENTRIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("entries");
/// Table of JSON-encoded metadata, such as the vote and the snapshot, keyed by name.
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");

/// Error returned when the log cannot be opened, read or written.
#[derive(Debug, thiserror::Error)]
pub enum LogStoreError {
    #[error(
        "the placement log in {location} is corrupt: {problem}; restore it from a backup, or delete the data \
         directory to rejoin the cluster as a new node"
    )]
    Corrupt { location: String, problem: String },
    #[error("the placement log in {location} is in use by another process")]
    InUse { location: String },
    #[error("the placement log in {location} was written by an incompatible version of this program: {problem}")]
    Version { location: String, problem: String },
    #[error(
        "the placement log in {location} belongs to a different node identity; restore the matching log and identity \
         files, or delete the data directory to rejoin the cluster as a new node"
    )]
    WrongOwner { location: String },
    #[error("failed to access the placement log in {location}: {problem}")]
    Io { location: String, problem: String },
}

/// Identity of the node that owns a log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogOwner {
    pub(crate) raft_id: RaftId,
    pub(crate) marker: String,
}

/// A node's one-time promise to create a cluster with a specific set of initial voters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BootstrapPromise {
    /// Digest of the names and Raft IDs of the initial voters.
    pub(crate) set: String,
    /// ID of the cluster to be created.
    pub(crate) cluster: String,
}

/// Persistent storage for Raft votes, entries and snapshots.
///
/// The store is cheap to clone, and all clones refer to the same log.
#[derive(Clone)]
pub(crate) struct RaftLogStore {
    file: Arc<RaftLogFile>,
    /// Cache of the most recent entries. New entries are read back immediately to be replicated and applied, and the
    /// cache serves those reads without disk I/O.
    ///
    /// **Invariant:** every cached entry is also on disk. Entries are cached after they are written, and evicted before
    /// they are deleted from disk.
    tail: Arc<Mutex<Tail<RaftLogEntry>>>,
    /// ID of the last entry known to be committed.
    committed: Arc<Mutex<Option<LogId>>>,
}

struct RaftLogFile {
    /// The open database, or `None` after the log has been closed.
    database: RwLock<Option<Database>>,
    /// Location of the log, for use in error messages.
    location: String,
}

debug_fields!(RaftLogStore {});

type WriteTxn<'a> = &'a redb::WriteTransaction;

impl RaftLogStore {
    /// Opens the log in `data_dir`, creating the directory if necessary, or creates an in-memory log if `data_dir` is
    /// `None`.
    ///
    /// A newly created log is assigned to `owner`. This function performs blocking I/O.
    ///
    /// # Errors
    /// Returns a [`LogStoreError`] if the log is corrupt, already in use or owned by another node, or if an I/O error
    /// occurs.
    pub(crate) fn open(data_dir: Option<&Path>, owner: &LogOwner) -> Result<Self, LogStoreError> {
        let file = match data_dir {
            None => RaftLogFile::in_memory()?,
            Some(dir) => RaftLogFile::open(dir)?,
        };
        let location = file.location.clone();
        let tail = Arc::new(Mutex::new(Tail::new(TAIL_ENTRIES, MAX_READ_BYTES)));
        let store = Self { file: Arc::new(file), tail, committed: Arc::default() };
        let format: Option<u32> = store.file.get("format")?;
        match format {
            None => store.file.write(|transaction| {
                transaction.open_table(ENTRIES)?;
                put(transaction, "format", &FORMAT)?;
                put(transaction, "owner", owner)
            })?,
            Some(FORMAT) => {
                let known: Option<LogOwner> = store.file.get("owner")?;
                if known.as_ref() != Some(owner) {
                    return Err(LogStoreError::WrongOwner { location });
                }
            }
            Some(other) => {
                return Err(LogStoreError::Version {
                    location,
                    problem: format!("found format {other}, expected {FORMAT}"),
                });
            }
        }
        if let Some(dir) = data_dir {
            store.file.sync_dir(dir)?;
        }
        Ok(store)
    }

    /// Returns the ID of the cluster that this log is bound to, if any.
    ///
    /// This method performs blocking I/O.
    ///
    /// # Errors
    /// Returns a [`LogStoreError`] if an I/O error occurs or the log is corrupt.
    pub(crate) fn cluster(&self) -> Result<Option<String>, LogStoreError> {
        self.file.get("cluster")
    }

    /// Permanently binds this log to `cluster`. The binding is durable when this returns.
    pub(crate) async fn bind(&self, cluster: &str) -> Result<(), LogStoreError> {
        let cluster = cluster.to_owned();
        self.run(move |file| file.write(|transaction| put(transaction, "cluster", &cluster))).await
    }

    /// Returns the bootstrap promise that this node has made, if any.
    pub(crate) async fn elected(&self) -> Result<Option<BootstrapPromise>, LogStoreError> {
        self.run(|file| file.get("elected")).await
    }

    /// Durably records a bootstrap promise unless one already exists, and returns the promise that is in effect.
    ///
    /// # Cancel safety
    /// The promise may still be recorded after the future is dropped.
    pub(crate) async fn elect(&self, promise: BootstrapPromise) -> Result<BootstrapPromise, LogStoreError> {
        self.run(move |file| {
            let mut in_effect = promise.clone();
            file.write(|transaction| {
                if let Some(given) = transaction.open_table(META)?.get("elected")? {
                    in_effect = serde_json::from_slice(given.value())?;
                    return Ok(());
                }
                put(transaction, "elected", &promise)?;
                put(transaction, "cluster", &promise.cluster)
            })?;
            Ok(in_effect)
        })
        .await
    }

    /// Returns the latest snapshot, if any. This method performs blocking I/O.
    pub(super) fn snapshot(&self) -> Result<Option<Vec<u8>>, LogStoreError> {
        self.file.with(|database| {
            let table = database.begin_read()?.open_table(META)?;
            Ok(table.get("snapshot")?.map(|snapshot| snapshot.value().to_vec()))
        })
    }

    /// Replaces the stored snapshot, blocking until the write is durable.
    pub(super) fn save_snapshot(&self, snapshot: &[u8]) -> Result<(), LogStoreError> {
        self.file.write(|transaction| {
            transaction.open_table(META)?.insert("snapshot", snapshot)?;
            Ok(())
        })
    }

    /// Creates an error indicating that this log is corrupt.
    pub(super) fn corrupt(&self, problem: String) -> LogStoreError {
        LogStoreError::Corrupt { location: self.file.location.clone(), problem }
    }

    /// Closes the log file after in-flight operations have completed. All subsequent reads and writes fail.
    pub(crate) async fn close(&self) {
        let file = self.file.clone();
        let closing = disk::blocking(move || *file.database.write() = None);
        // This only fails if the runtime is shutting down, in which case the file is closed anyway.
        let _ = closing.await;
    }

    /// Returns the entries in `range`, from the cache if possible and from disk otherwise.
    ///
    /// Reads from disk are limited to `limit` bytes, but always include the first entry.
    async fn entries(
        &self,
        range: impl RangeBounds<u64> + Send + 'static,
        limit: usize,
    ) -> io::Result<Vec<RaftLogEntry>> {
        if let Some(entries) = self.tail.lock().read(&range) {
            return Ok(entries);
        }
        self.run(move |file| file.entries(range, limit)).await.map_err(io::Error::from)
    }

    /// Runs a blocking file operation without stalling the async runtime.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&RaftLogFile) -> Result<T, LogStoreError> + Send + 'static,
    ) -> Result<T, LogStoreError> {
        let file = self.file.clone();
        disk::blocking(move || work(&file)).await.unwrap_or_else(|error| {
            Err(LogStoreError::Io { location: self.file.location.clone(), problem: error.to_string() })
        })
    }
}

/// An error that occurred within a database transaction.
struct TransactionFailure {
    corrupt: bool,
    text: String,
}

macro_rules! problem_from {
    ($($error:ident),*) => {$(
        impl From<redb::$error> for TransactionFailure {
            fn from(error: redb::$error) -> Self {
                let error = redb::Error::from(error);
                Self { corrupt: matches!(error, redb::Error::Corrupted(_)), text: error.to_string() }
            }
        }
    )*};
}

problem_from!(CommitError, SetDurabilityError, StorageError, TableError, TransactionError);

impl From<serde_json::Error> for TransactionFailure {
    fn from(error: serde_json::Error) -> Self {
        Self { corrupt: true, text: error.to_string() }
    }
}

fn put(transaction: WriteTxn<'_>, name: &str, value: &impl Serialize) -> Result<(), TransactionFailure> {
    let value = serde_json::to_vec(value)?;
    transaction.open_table(META)?.insert(name, value.as_slice())?;
    Ok(())
}

impl RaftLogFile {
    fn in_memory() -> Result<Self, LogStoreError> {
        let location = "memory".to_owned();
        let backend = redb::backends::InMemoryBackend::new();
        match Builder::new().set_cache_size(4 << 20).create_with_backend(backend) {
            Ok(database) => Ok(Self { database: RwLock::new(Some(database)), location }),
            Err(error) => Err(LogStoreError::Io { location, problem: error.to_string() }),
        }
    }

    fn open(dir: &Path) -> Result<Self, LogStoreError> {
        let path: PathBuf = dir.join(FILE);
        let location = path.display().to_string();
        std::fs::create_dir_all(dir)
            .map_err(|error| LogStoreError::Io { location: location.clone(), problem: error.to_string() })?;
        let opened = Builder::new().set_cache_size(16 << 20).set_check_integrity_on_open(true).create(&path);
        match opened {
            Ok(database) => Ok(Self { database: RwLock::new(Some(database)), location }),
            Err(DatabaseError::DatabaseAlreadyOpen | DatabaseError::LockProtocolMismatch) => {
                Err(LogStoreError::InUse { location })
            }
            Err(error @ DatabaseError::UpgradeRequired(_)) => {
                Err(LogStoreError::Version { location, problem: error.to_string() })
            }
            // These two error kinds indicate an invalid or truncated file, so they are reported as corruption below.
            Err(DatabaseError::Storage(redb::StorageError::Io(error)))
                if !matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) =>
            {
                Err(LogStoreError::Io { location, problem: error.to_string() })
            }
            Err(error) => Err(LogStoreError::Corrupt { location, problem: error.to_string() }),
        }
    }

    /// Syncs the parent directory, so that the directory entry of a newly created log file is durable.
    fn sync_dir(&self, dir: &Path) -> Result<(), LogStoreError> {
        let synced = std::fs::File::open(dir).and_then(|dir| dir.sync_all());
        synced.map_err(|error| self.problem(TransactionFailure { corrupt: false, text: error.to_string() }))
    }

    fn problem(&self, TransactionFailure { corrupt, text: problem }: TransactionFailure) -> LogStoreError {
        let location = self.location.clone();
        if corrupt { LogStoreError::Corrupt { location, problem } } else { LogStoreError::Io { location, problem } }
    }

    fn with<T>(&self, work: impl FnOnce(&Database) -> Result<T, TransactionFailure>) -> Result<T, LogStoreError> {
        let database = self.database.read();
        let worked = match &*database {
            Some(database) => work(database),
            None => Err(TransactionFailure { corrupt: false, text: "the log has been closed".to_owned() }),
        };
        worked.map_err(|problem| self.problem(problem))
    }

    /// Runs a write transaction, which is durable when this returns.
    fn write(&self, work: impl FnOnce(WriteTxn<'_>) -> Result<(), TransactionFailure>) -> Result<(), LogStoreError> {
        self.with(|database| {
            let transaction = database.begin_write()?;
            work(&transaction)?;
            transaction.commit()?;
            Ok(())
        })
    }

    fn get<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, LogStoreError> {
        self.with(|database| {
            let table = match database.begin_read()?.open_table(META) {
                // The table does not exist until the first write to a new log.
                Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
                table => table?,
            };
            let Some(value) = table.get(name)? else { return Ok(None) };
            Ok(Some(serde_json::from_slice(value.value())?))
        })
    }

    fn entries(&self, range: impl RangeBounds<u64>, limit: usize) -> Result<Vec<RaftLogEntry>, LogStoreError> {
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

    fn log_state(&self) -> Result<LogState<RaftTypes>, LogStoreError> {
        let last = self.with(|database| {
            let table = database.begin_read()?.open_table(ENTRIES)?;
            let Some((_, value)) = table.last()? else { return Ok(None) };
            Ok(Some(serde_json::from_slice::<RaftLogEntry>(value.value())?.log_id))
        })?;
        let last_purged_log_id = self.get("purged")?;
        Ok(LogState { last_purged_log_id, last_log_id: last.or(last_purged_log_id) })
    }
}

impl From<LogStoreError> for io::Error {
    fn from(error: LogStoreError) -> Self {
        Self::other(error)
    }
}

impl RaftLogReader<RaftTypes> for RaftLogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<RaftLogEntry>> {
        let range = (range.start_bound().cloned(), range.end_bound().cloned());
        self.entries(range, usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.run(|file| file.get("vote")).await?)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<RaftLogEntry>> {
        self.entries(start..end, MAX_READ_BYTES).await
    }
}

impl RaftLogStorage<RaftTypes> for RaftLogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<RaftTypes>> {
        self.run(RaftLogFile::log_state).await.map_err(io::Error::from)
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = *vote;
        Ok(self.run(move |file| file.write(|transaction| put(transaction, "vote", &vote))).await?)
    }

    // The commit index is persisted along with the next append, which avoids an extra fsync. As a result, the state may
    // be slightly out of date after a restart, until a leader makes contact.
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

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<RaftTypes>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftLogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<RaftLogEntry> = entries.into_iter().collect();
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
        // Returning an error stops Raft, so the callback does not need to be invoked in that case.
        let written = appended?;
        // Cache the entries only after the transaction has committed (see the invariant on `tail`).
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

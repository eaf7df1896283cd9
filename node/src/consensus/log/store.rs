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

mod tail;

use std::{
    fmt::{self, Debug},
    io::{self, Cursor},
    ops::RangeBounds,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock},
};

#[cfg(not(feature = "simulation"))]
use openraft::TokioRuntime as Runtime;
use openraft::{
    AnyError, Entry, EntryPayload, LogId, LogState, OptionalSend, RaftLogReader, RaftSnapshotBuilder, Snapshot,
    SnapshotMeta, StorageError, StorageIOError, StoredMembership, Vote,
    storage::{LogFlushed, RaftLogStorage, RaftStateMachine},
};
use outpost_proto::id::{NodeId, RaftId};
use redb::{Builder, Database, DatabaseError, ReadableDatabase, ReadableTable, TableDefinition};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sha2::{Digest, Sha256};
use tokio::sync::watch;

use super::recent::{Kept, Recent};
#[cfg(feature = "simulation")]
use super::runtime::Runtime;
use crate::{
    machine::disk,
    placement::{Outcome, Proposal, State},
};
use tail::Tail;

/// The name of the file in the data directory.
const FILE: &str = "placement.redb";
/// The version of the layout of the file and of snapshots.
const FORMAT: u32 = 2;
/// The table of entries by index, as JSON.
const ENTRIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("entries");
/// The table of everything else by name, as JSON.
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
/// The most bytes of entries that are read for one message.
const READ_AT_ONCE: usize = 4 << 20;

openraft::declare_raft_types!(
    /// The types that Raft has here.
    pub(crate) Types:
        D = Request,
        R = Answer,
        NodeId = RaftId,
        Node = Peer,
        SnapshotData = Cursor<Vec<u8>>,
        AsyncRuntime = Runtime,
);

/// The content of an entry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Request {
    /// `None` for an entry that only shows that this node can write, and so that all entries before it are decided.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) proposal: Option<Proposal>,
    /// The term that the entry is meant for. In the log of another term, the entry changes nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) term: Option<u64>,
}

/// The result of applying an entry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Answer {
    Applied(Outcome),
    /// The entry was meant for another term, whose leader leads no more.
    OtherTerm,
    /// The entry was not a proposal.
    Nothing,
}

/// A member. The log has only its name; gossip has its address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Peer {
    name: String,
}

impl Peer {
    pub(crate) fn new(node: &NodeId) -> Self {
        Self { name: node.as_str().to_owned() }
    }

    pub(crate) fn node(&self) -> Option<NodeId> {
        NodeId::parse(&self.name).ok()
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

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
pub(crate) struct Elected {
    /// A digest of the names and ids of the members.
    pub(crate) set: String,
    /// The id of the cluster.
    pub(crate) cluster: String,
}

/// The votes and entries. Cheap to clone; clones are the same log.
#[derive(Clone)]
pub(crate) struct Store {
    file: Arc<File>,
    tail: Arc<Mutex<Tail>>,
    /// The last entry that this process knows to be committed.
    committed: Arc<Mutex<Option<LogId<RaftId>>>>,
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
        let store = Self { file: Arc::new(file), tail: Arc::default(), committed: Arc::default() };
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
    pub(crate) async fn elected(&self) -> Result<Option<Elected>, StoreError> {
        self.run(|file| file.get("elected")).await
    }

    /// Gives a promise, unless one was given already. Returns the promise that holds, once it is on disk.
    ///
    /// # Cancel safety
    /// The promise may be given although nobody waits for it any more.
    pub(crate) async fn elect(&self, word: Elected) -> Result<Elected, StoreError> {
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

    /// Closes the file, once current reads and writes are done. After that, nothing can be read or written.
    pub(crate) async fn close(&self) {
        let file = self.file.clone();
        let closing = disk::blocking(move || {
            let database = file.database.write().unwrap_or_else(PoisonError::into_inner).take();
            drop(database);
        });
        // An error means that the runtime is ending, and the file with it.
        let _ = closing.await;
    }

    fn tail(&self) -> MutexGuard<'_, Tail> {
        self.tail.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the entries of a range: from memory if they are there, or else from disk. From disk come at most `limit`
    /// bytes, but always the first entry.
    async fn entries(&self, range: impl RangeBounds<u64> + Send + 'static, limit: usize) -> Stored<Vec<Entry<Types>>> {
        if let Some(entries) = self.tail().read(&range) {
            return Ok(entries);
        }
        self.run(move |file| file.entries(range, limit)).await.map_err(reading)
    }

    /// Runs work on the disk where it does not hold up other tasks.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&File) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let file = self.file.clone();
        let place = self.file.place.clone();
        disk::blocking(move || work(&file))
            .await
            .unwrap_or_else(|error| Err(StoreError::Io { place, problem: error.to_string() }))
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
        let database = self.database.read().unwrap_or_else(PoisonError::into_inner);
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

    fn entries(&self, range: impl RangeBounds<u64>, limit: usize) -> Result<Vec<Entry<Types>>, StoreError> {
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
            Ok(Some(serde_json::from_slice::<Entry<Types>>(value.value())?.log_id))
        })?;
        let last_purged_log_id = self.get("purged")?;
        Ok(LogState { last_purged_log_id, last_log_id: last.or(last_purged_log_id) })
    }
}

type Stored<T> = Result<T, StorageError<RaftId>>;

fn reading(error: StoreError) -> StorageError<RaftId> {
    StorageIOError::read_logs(AnyError::new(&error)).into()
}

fn writing(error: StoreError) -> StorageError<RaftId> {
    StorageIOError::write_logs(AnyError::new(&error)).into()
}

impl RaftLogReader<Types> for Store {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Stored<Vec<Entry<Types>>> {
        let range = (range.start_bound().cloned(), range.end_bound().cloned());
        self.entries(range, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Stored<Vec<Entry<Types>>> {
        self.entries(start..end, READ_AT_ONCE).await
    }
}

impl RaftLogStorage<Types> for Store {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Stored<LogState<Types>> {
        self.run(File::log_state).await.map_err(reading)
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<RaftId>) -> Stored<()> {
        let vote = *vote;
        self.run(move |file| file.write(|transaction| put(transaction, "vote", &vote)))
            .await
            .map_err(|error| StorageIOError::write_vote(AnyError::new(&error)).into())
    }

    async fn read_vote(&mut self) -> Stored<Option<Vote<RaftId>>> {
        self.run(|file| file.get("vote")).await.map_err(|error| StorageIOError::read_vote(AnyError::new(&error)).into())
    }

    // The last committed entry is written down with the next entry, at no extra cost. After a start, the state is only as
    // new as that, until a leader is heard.
    async fn save_committed(&mut self, committed: Option<LogId<RaftId>>) -> Stored<()> {
        *self.committed.lock().unwrap_or_else(PoisonError::into_inner) = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Stored<Option<LogId<RaftId>>> {
        let known = *self.committed.lock().unwrap_or_else(PoisonError::into_inner);
        match known {
            Some(committed) => Ok(Some(committed)),
            None => self.run(|file| file.get("committed")).await.map_err(reading),
        }
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<Types>) -> Stored<()>
    where
        I: IntoIterator<Item = Entry<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry<Types>> = entries.into_iter().collect();
        let committed = *self.committed.lock().unwrap_or_else(PoisonError::into_inner);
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
        match appended {
            Ok(written) => {
                let mut tail = self.tail();
                written.into_iter().for_each(|(entry, size)| tail.push(entry, size));
                drop(tail);
                callback.log_io_completed(Ok(()));
                Ok(())
            }
            Err(error) => {
                callback.log_io_completed(Err(io::Error::other(error.to_string())));
                Err(writing(error))
            }
        }
    }

    async fn truncate(&mut self, log_id: LogId<RaftId>) -> Stored<()> {
        self.tail().truncate(log_id.index);
        self.run(move |file| {
            file.write(|transaction| Ok(transaction.open_table(ENTRIES)?.retain_in(log_id.index.., |_, _| false)?))
        })
        .await
        .map_err(writing)
    }

    async fn purge(&mut self, log_id: LogId<RaftId>) -> Stored<()> {
        self.tail().purge(log_id.index);
        self.run(move |file| {
            file.write(|transaction| {
                put(transaction, "purged", &log_id)?;
                Ok(transaction.open_table(ENTRIES)?.retain_in(..=log_id.index, |_, _| false)?)
            })
        })
        .await
        .map_err(writing)
    }
}

/// Publishes a state, unless a newer one is known.
pub(crate) fn publish(states: &watch::Sender<Arc<State>>, state: &Arc<State>) {
    states.send_if_modified(|known| {
        let newer = state.index > known.index;
        if newer {
            *known = state.clone();
        }
        newer
    });
}

/// The state machine: [`State`], and the last entry that it has applied.
#[derive(Debug)]
pub(crate) struct Machine {
    store: Store,
    applied: Applied,
    states: watch::Sender<Arc<State>>,
    recent: Arc<Recent>,
}

/// The content of a snapshot.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Applied {
    last: Option<LogId<RaftId>>,
    membership: StoredMembership<RaftId, Peer>,
    state: Arc<State>,
}

/// The first line of a snapshot.
#[derive(Serialize, Deserialize)]
struct Header {
    format: u32,
    /// The digest of the rest, in hexadecimal.
    sha256: String,
}

impl Applied {
    fn encode(&self) -> serde_json::Result<Vec<u8>> {
        let body = serde_json::to_vec(self)?;
        let mut snapshot = serde_json::to_vec(&Header { format: FORMAT, sha256: hex(&Sha256::digest(&body)) })?;
        snapshot.push(b'\n');
        snapshot.extend(body);
        Ok(snapshot)
    }

    fn decode(snapshot: &[u8]) -> Result<Self, String> {
        let end = snapshot.iter().position(|byte| *byte == b'\n').ok_or("the snapshot has no header")?;
        let (header, body) = (&snapshot[..end], &snapshot[end + 1..]);
        let header: Header = serde_json::from_slice(header).map_err(|error| format!("snapshot header: {error}"))?;
        if header.format != FORMAT {
            return Err(format!("the snapshot has format {}, not {FORMAT}", header.format));
        }
        if header.sha256 != hex(&Sha256::digest(body)) {
            return Err("the snapshot's digest does not match".to_owned());
        }
        let mut applied: Self = serde_json::from_slice(body).map_err(|error| format!("snapshot: {error}"))?;
        Arc::make_mut(&mut applied.state).share_programs();
        Ok(applied)
    }

    fn meta(&self) -> SnapshotMeta<RaftId, Peer> {
        let index = self.last.map_or(0, |last| last.index);
        let term = self.last.map_or(0, |last| last.leader_id.term);
        SnapshotMeta {
            last_log_id: self.last,
            last_membership: self.membership.clone(),
            snapshot_id: format!("{term}-{index}"),
        }
    }
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    use fmt::Write as _;
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

impl Machine {
    /// Loads the state machine as of the last snapshot. Raft applies the entries after it again.
    ///
    /// Blocks on the disk.
    ///
    /// # Errors
    /// Returns a [`StoreError`] if the snapshot is damaged or can't be read.
    pub(crate) fn load(
        store: Store,
        states: watch::Sender<Arc<State>>,
        recent: Arc<Recent>,
    ) -> Result<Self, StoreError> {
        let applied = match read_snapshot(&store.file)? {
            None => Applied::default(),
            Some(snapshot) => {
                Applied::decode(&snapshot).map_err(|text| store.file.problem(Problem { damaged: true, text }))?
            }
        };
        publish(&states, &applied.state);
        Ok(Self { store, applied, states, recent })
    }

    async fn save(&self, snapshot: Vec<u8>) -> Stored<()> {
        self.store
            .run(move |file| write_snapshot(file, &snapshot))
            .await
            .map_err(|error| StorageIOError::write_snapshot(None, AnyError::new(&error)).into())
    }
}

fn read_snapshot(file: &File) -> Result<Option<Vec<u8>>, StoreError> {
    file.with(|database| {
        let table = database.begin_read()?.open_table(META)?;
        Ok(table.get("snapshot")?.map(|snapshot| snapshot.value().to_vec()))
    })
}

fn write_snapshot(file: &File, snapshot: &[u8]) -> Result<(), StoreError> {
    file.write(|transaction| {
        transaction.open_table(META)?.insert("snapshot", snapshot)?;
        Ok(())
    })
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotBuilder = Builds;

    async fn applied_state(&mut self) -> Stored<(Option<LogId<RaftId>>, StoredMembership<RaftId, Peer>)> {
        Ok((self.applied.last, self.applied.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Stored<Vec<Answer>>
    where
        I: IntoIterator<Item = Entry<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut answers = Vec::new();
        // One copy serves the whole batch, since watchers still hold the last state.
        let state = Arc::make_mut(&mut self.applied.state);
        for entry in entries {
            let index = entry.log_id.index;
            let mut for_watchers = Kept::empty(index);
            let answer = match &entry.payload {
                EntryPayload::Normal(Request { term: Some(term), .. }) if *term != entry.log_id.leader_id.term => {
                    Answer::OtherTerm
                }
                EntryPayload::Normal(Request { proposal: None, .. }) | EntryPayload::Blank => Answer::Nothing,
                EntryPayload::Normal(Request { proposal: Some(proposal), .. }) => {
                    for_watchers = Kept::new(index, proposal, state)
                        .map_err(|error| StorageIOError::apply(entry.log_id, AnyError::new(&error)))?;
                    Answer::Applied(state.apply(index, proposal))
                }
                EntryPayload::Membership(membership) => {
                    self.applied.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                    Answer::Nothing
                }
            };
            state.index = index;
            self.applied.last = Some(entry.log_id);
            self.recent.push(for_watchers);
            answers.push(answer);
        }
        publish(&self.states, &self.applied.state);
        Ok(answers)
    }

    async fn get_snapshot_builder(&mut self) -> Builds {
        Builds { store: self.store.clone(), applied: self.applied.clone() }
    }

    async fn begin_receiving_snapshot(&mut self) -> Stored<Box<Cursor<Vec<u8>>>> {
        Ok(Box::new(Cursor::new(Vec::new())))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<RaftId, Peer>,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Stored<()> {
        let snapshot = snapshot.into_inner();
        let refused = |text: String| StorageIOError::read_snapshot(Some(meta.signature()), AnyError::error(text));
        let applied = Applied::decode(&snapshot).map_err(refused)?;
        if applied.last != meta.last_log_id {
            return Err(refused("the snapshot is not what its sender says it is".to_owned()).into());
        }
        self.save(snapshot).await?;
        self.applied = applied;
        self.recent.clear();
        publish(&self.states, &self.applied.state);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Stored<Option<Snapshot<Types>>> {
        let failed = |error: AnyError| StorageIOError::read_snapshot(None, error);
        let read = self.store.run(read_snapshot).await.map_err(|error| failed(AnyError::new(&error)))?;
        let Some(snapshot) = read else { return Ok(None) };
        let meta = Applied::decode(&snapshot).map_err(|error| failed(AnyError::error(error)))?.meta();
        Ok(Some(Snapshot { meta, snapshot: Box::new(Cursor::new(snapshot)) }))
    }
}

/// The builder of a snapshot. The snapshot has the state as it was when the builder was made.
#[derive(Debug)]
pub(crate) struct Builds {
    store: Store,
    applied: Applied,
}

impl RaftSnapshotBuilder<Types> for Builds {
    async fn build_snapshot(&mut self) -> Stored<Snapshot<Types>> {
        let meta = self.applied.meta();
        let signature = meta.signature();
        let failed = |error: AnyError| StorageIOError::write_snapshot(Some(signature.clone()), error);
        let applied = self.applied.clone();
        let snapshot = self
            .store
            .run(move |file| {
                let encoded = applied.encode().map_err(|error| file.problem(error.into()))?;
                write_snapshot(file, &encoded)?;
                Ok(encoded)
            })
            .await
            .map_err(|error| failed(AnyError::new(&error)))?;
        Ok(Snapshot { meta, snapshot: Box::new(Cursor::new(snapshot)) })
    }
}

#[cfg(test)]
mod tests;

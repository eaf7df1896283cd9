//! The in-memory table of a shard's entities.
//!
//! **Invariant:** each key has at most one cell, and therefore one lock (INV-8). Cells are only handed out while the
//! table is locked, and only removed when there are no other references to them.

use std::{
    borrow::Borrow,
    collections::{HashSet, VecDeque},
    fmt,
    hash::{Hash, Hasher},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU16, AtomicU32, AtomicU64, Ordering::Relaxed},
    },
};

use foldhash::fast::FixedState;
use outpost_call::host::{
    entity_admin::{EntityAdmin, Import},
    inbox::CommandQueue,
};
use outpost_module::EntityLimits;
use outpost_proto::shard::Key;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, RwLock, RwLockWriteGuard};

use crate::delivery::reminders::schedule::Schedule;
use crate::{
    erased::{BoxedEntity, StateCodec},
    memory::{NodeMemory, ShardMemory},
    transaction::output_gate::OutputGate,
    versions::Versions,
};

pub(crate) struct EntityTable {
    cells: Mutex<EntityCells>,
    pub(crate) schedule: Arc<Schedule>,
    pub(crate) imports: CommandQueue<Import>,
    pub(crate) codec: Arc<dyn StateCodec>,
    pub(crate) limits: EntityLimits,
    /// Whether the table is only a cache in front of the store. If so, snapshots omit its entities.
    is_cache: AtomicBool,
}

pub(crate) struct EntityCells {
    all: HashSet<CellByKey, FixedState>,
    /// Counter incremented on every access, which provides LRU ordering without reading the clock.
    pub(crate) uses: u64,
    pub(crate) memory: ShardMemory,
    /// Fixed size per entity in bytes, covering its box, its cell, the cell's reference counts and its slot in the set.
    overhead: usize,
    /// Keys whose size may have changed since it was last measured.
    pub(crate) unmeasured: VecDeque<Key>,
    /// Notified when `unmeasured` stops being empty.
    pub(crate) on_unmeasured: Arc<Notify>,
    /// Keys evicted since the pre-copy started, or `None` if changes are not being tracked.
    pub(crate) removed: Option<Vec<Key>>,
}

/// A table slot that holds one entity, its lock and its bookkeeping data.
#[derive(Debug)]
pub(crate) struct EntityCell {
    pub(crate) key: Key,
    /// The entity, or `None` if it is not loaded. The lock is fair, so readers cannot starve a writer.
    pub(crate) entity: RwLock<Option<BoxedEntity>>,
    /// The changes in `entity` that have not been committed yet.
    pub(crate) output_gate: OutputGate,
    /// Value of [`EntityCells::uses`] when the entity was last accessed.
    pub(crate) used: AtomicU64,
    bytes: AtomicU32,
    /// Whether the entity has changed since the pre-copy started.
    pub(crate) is_changed: AtomicBool,
    /// Whether the entity was restored from a snapshot and is not in the store yet, as happens when a module is made
    /// durable.
    pub(crate) is_unsaved: AtomicBool,
    /// Whether the key is queued in [`EntityCells::unmeasured`].
    needs_measuring: AtomicBool,
    /// Index of the method that most recently acquired the lock. Together with `baggage`, this identifies the holder in
    /// error messages.
    pub(crate) method: AtomicU16,
    pub(crate) baggage: AtomicU64,
}

impl EntityCell {
    /// Returns the entity's most recently measured size, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed).into()
    }

    /// Acquires the write lock, and waits until the entity contains no uncommitted changes. This method is cancel safe.
    pub(crate) async fn lock_durable(&self) -> RwLockWriteGuard<'_, Option<BoxedEntity>> {
        let mut entity = self.entity.write().await;
        self.wait_for_commits(&mut entity).await;
        entity
    }

    /// Waits until all of the entity's commits have ended, and unloads it if one of them has failed.
    ///
    /// This method is cancel safe.
    pub(crate) async fn wait_for_commits(&self, entity: &mut Option<BoxedEntity>) {
        let mut has_failed = false;
        for commit in self.output_gate.commits() {
            has_failed |= commit.wait().await.is_err();
        }
        if has_failed {
            *entity = None;
            self.output_gate.reset();
        }
    }
}

struct CellByKey(Arc<EntityCell>);

impl Borrow<[u8]> for CellByKey {
    #[inline]
    fn borrow(&self) -> &[u8] {
        self.0.key.as_bytes()
    }
}

impl Hash for CellByKey {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.key.as_bytes().hash(hasher);
    }
}

impl PartialEq for CellByKey {
    fn eq(&self, other: &Self) -> bool {
        self.0.key == other.0.key
    }
}

impl Eq for CellByKey {}

/// Only needed to satisfy the bounds of `Snapshot`. A module's table is created by its `StateFactory`.
impl Default for EntityTable {
    fn default() -> Self {
        Self::new(Arc::new(Versions::<()>::default()), EntityLimits::default())
    }
}

impl EntityTable {
    pub(crate) fn new(codec: Arc<dyn StateCodec>, limits: EntityLimits) -> Self {
        // Keys are chosen by callers, so use a random seed to resist HashDoS attacks.
        #[expect(clippy::mutable_key_type, reason = "only the key is hashed, and it never changes")]
        let all = HashSet::with_hasher(FixedState::with_seed(rand::random()));
        let cells = Mutex::new(EntityCells {
            all,
            uses: 0,
            memory: ShardMemory::default(),
            overhead: codec.entity_size() + size_of::<EntityCell>() + 40,
            unmeasured: VecDeque::new(),
            on_unmeasured: Arc::default(),
            removed: None,
        });
        Self {
            cells,
            schedule: Arc::default(),
            imports: CommandQueue::default(),
            codec,
            limits,
            is_cache: AtomicBool::new(false),
        }
    }

    pub(crate) fn become_cache(&self) {
        self.is_cache.store(true, Relaxed);
    }

    pub(crate) fn is_cache(&self) -> bool {
        self.is_cache.load(Relaxed)
    }

    #[inline]
    pub(crate) fn cells(&self) -> MutexGuard<'_, EntityCells> {
        self.cells.lock()
    }

    /// Returns the cell for `key`, creating it if necessary, and marks it as recently used.
    ///
    /// Returns `None` if the key is new and the memory limit has been reached.
    #[inline]
    pub(crate) fn open(&self, key: &[u8], node: &Arc<NodeMemory>, has_store: bool) -> Option<Arc<EntityCell>> {
        let mut cells = self.cells();
        cells.uses += 1;
        if let Some(CellByKey(cell)) = cells.all.get(key) {
            cell.used.store(cells.uses, Relaxed);
            return Some(Arc::clone(cell));
        }
        if !cells.memory.has_capacity(node, has_store) {
            return None;
        }
        let key = Key::new(key);
        let entity = if has_store { None } else { Some(self.codec.empty(key.clone())) };
        let cell = cells.insert(key, entity, 0);
        // Queue the new cell for measuring, so that it is evicted again if the call leaves it empty.
        cells.queue_for_measuring(&cell);
        Some(cell)
    }

    /// Marks an entity as modified. The caller must hold the entity's lock.
    #[inline]
    pub(crate) fn changed(&self, cell: &EntityCell) {
        cell.is_changed.store(true, Relaxed);
        if !cell.needs_measuring.load(Relaxed) {
            self.cells().queue_for_measuring(cell);
        }
    }
}

impl EntityCells {
    pub(crate) fn get(&self, key: &Key) -> Option<Arc<EntityCell>> {
        self.all.get(key.as_bytes()).map(|CellByKey(cell)| Arc::clone(cell))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &EntityCell> {
        self.all.iter().map(|CellByKey(cell)| &**cell)
    }

    /// Inserts a cell for `key`, which must not already have one. `size` is the entity's encoded length.
    pub(crate) fn insert(&mut self, key: Key, entity: Option<BoxedEntity>, size: usize) -> Arc<EntityCell> {
        self.uses += 1;
        let cell = Arc::new(EntityCell {
            key,
            entity: RwLock::new(entity),
            output_gate: OutputGate::default(),
            used: AtomicU64::new(self.uses),
            bytes: AtomicU32::new(0),
            is_changed: AtomicBool::new(false),
            is_unsaved: AtomicBool::new(false),
            needs_measuring: AtomicBool::new(false),
            method: AtomicU16::new(0),
            baggage: AtomicU64::new(0),
        });
        self.set_size(&cell, size);
        self.all.insert(CellByKey(Arc::clone(&cell)));
        cell
    }

    /// Queues an entity to have its size measured.
    pub(crate) fn queue_for_measuring(&mut self, cell: &EntityCell) {
        cell.needs_measuring.store(true, Relaxed);
        if self.unmeasured.is_empty() {
            self.on_unmeasured.notify_one();
        }
        self.unmeasured.push_back(cell.key.clone());
    }

    /// Records an entity's encoded length. The caller must hold the entity's lock.
    pub(crate) fn set_size(&mut self, cell: &EntityCell, size: usize) {
        let bytes = u32::try_from(self.overhead + cell.key.as_bytes().len() + size).unwrap_or(u32::MAX);
        let before = cell.bytes.swap(bytes, Relaxed);
        self.memory.set_bytes((self.memory.bytes() + u64::from(bytes)).saturating_sub(before.into()));
        cell.needs_measuring.store(false, Relaxed);
    }

    /// Removes a cell if no other task is using it. The caller must hold the entity's lock.
    pub(crate) fn evict(&mut self, cell: &Arc<EntityCell>) -> bool {
        // One reference belongs to the table and the other to the caller.
        let is_unused = Arc::strong_count(cell) == 2;
        if is_unused {
            if let Some(removed) = &mut self.removed {
                removed.push(cell.key.clone());
            }
            self.remove(&cell.key);
        }
        is_unused
    }

    /// Removes a cell unconditionally. No call may be using it.
    pub(crate) fn remove(&mut self, key: &Key) {
        let bytes = self.all.take(key.as_bytes()).map_or(0, |CellByKey(cell)| cell.bytes.load(Relaxed));
        self.memory.set_bytes(self.memory.bytes().saturating_sub(bytes.into()));
    }

    /// Retains only the cells for which `keep` returns `true`. No calls may be in progress.
    pub(crate) fn retain(&mut self, keep: impl Fn(&EntityCell) -> bool) {
        self.all.retain(|CellByKey(cell)| keep(cell));
        self.all.shrink_to_fit();
        self.memory.set_bytes(self.iter().map(EntityCell::bytes).sum());
    }

    /// Returns the use counter and key of each cell that has not been used since `until`, in LRU order (oldest first).
    pub(crate) fn lru_keys(cells: MutexGuard<'_, Self>, until: u64) -> Vec<(u64, Key)> {
        let old = cells.iter().filter(|cell| cell.used.load(Relaxed) <= until);
        let mut old: Vec<_> = old.map(|it| (it.used.load(Relaxed), it.key.clone())).collect();
        // Release the table lock before sorting, since every call needs it.
        drop(cells);
        old.sort_unstable_by_key(|(used, _)| *used);
        old
    }
}

impl EntityAdmin for EntityTable {
    fn entities(&self) -> u64 {
        self.cells().all.len() as u64
    }

    fn imports(&self) -> &CommandQueue<Import> {
        &self.imports
    }
}

impl fmt::Debug for EntityTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EntityTable").finish_non_exhaustive()
    }
}

//! Keeps the entities of one shard in memory, and counts their bytes.
//!
//! **Invariant:** a key has at most one cell, and so one lock (INV-8). A cell is handed out only under the table's lock,
//! and removed only while nobody else holds it.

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
use outpost_proto::shard::Key;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::RwLock;

use super::{
    memory::{NodeMemory, ShardMemory},
    value::{Entity, EntityState},
    versions::Versions,
};
use crate::{
    delivery::reminders::schedule::Schedule,
    host::{
        census::{Census, Import},
        inbox::Inbox,
    },
    module::StateParameter,
};

pub(super) struct Table<T> {
    cells: Mutex<Cells<T>>,
    pub(super) schedule: Arc<Schedule>,
    pub(super) imports: Inbox<Import>,
    pub(super) versions: Versions<T>,
    parameter: StateParameter,
    /// Whether the node's store has the entities. A snapshot then leaves them out.
    is_cache: AtomicBool,
}

pub(super) struct Cells<T> {
    all: HashSet<CellByKey<T>, FixedState>,
    /// The number of uses so far. It orders the cells without a look at the clock.
    pub(super) uses: u64,
    pub(super) memory: ShardMemory,
    /// The keys whose size may have changed.
    pub(super) unmeasured: VecDeque<Key>,
    /// The keys that were removed during a pre-copy.
    pub(super) removed: Option<Vec<Key>>,
}

/// The place of one entity.
#[derive(Debug)]
pub(super) struct Cell<T> {
    pub(super) key: Key,
    /// `None` while only the store has the entity. The lock is fair, so readers can't starve a writer.
    pub(super) entity: RwLock<Option<Entity<T>>>,
    /// The value of [`Cells::uses`] at the last call.
    pub(super) used: AtomicU64,
    bytes: AtomicU32,
    /// Whether the entity has changed since a pre-copy began.
    pub(super) is_changed: AtomicBool,
    /// Whether the entity came in a snapshot, and no store has it yet. That happens when a module becomes durable.
    pub(super) is_unsaved: AtomicBool,
    /// Whether the key is in [`Cells::unmeasured`].
    is_listed: AtomicBool,
    /// The method and the baggage of the call that has taken the lock last.
    pub(super) method: AtomicU16,
    pub(super) baggage: AtomicU64,
}

impl<T> Cell<T> {
    /// Returns the bytes that the entity was last measured at.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed).into()
    }
}

struct CellByKey<T>(Arc<Cell<T>>);

impl<T> Borrow<[u8]> for CellByKey<T> {
    #[inline]
    fn borrow(&self) -> &[u8] {
        self.0.key.as_bytes()
    }
}

impl<T> Hash for CellByKey<T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.key.as_bytes().hash(hasher);
    }
}

impl<T> PartialEq for CellByKey<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0.key == other.0.key
    }
}

impl<T> Eq for CellByKey<T> {}

impl<T: EntityState> Default for Table<T> {
    fn default() -> Self {
        Self::new(Versions::default(), StateParameter::Entities)
    }
}

impl<T: EntityState> Table<T> {
    pub(super) fn new(versions: Versions<T>, parameter: StateParameter) -> Self {
        // Callers choose the keys, and must not know which ones collide.
        #[expect(clippy::mutable_key_type, reason = "only the key is hashed, and it never changes")]
        let all = HashSet::with_hasher(FixedState::with_seed(rand::random()));
        let cells = Mutex::new(Cells {
            all,
            uses: 0,
            memory: ShardMemory::default(),
            unmeasured: VecDeque::new(),
            removed: None,
        });
        Self {
            cells,
            schedule: Arc::default(),
            imports: Inbox::default(),
            versions,
            parameter,
            is_cache: AtomicBool::new(false),
        }
    }

    pub(super) fn become_cache(&self) {
        self.is_cache.store(true, Relaxed);
    }

    pub(super) fn is_cache(&self) -> bool {
        self.is_cache.load(Relaxed)
    }

    /// Returns whether the entities are those of a service. Only they have reminders and answers.
    pub(super) fn has_methods(&self) -> bool {
        !self.parameter.needs_store()
    }

    #[inline]
    pub(super) fn cells(&self) -> MutexGuard<'_, Cells<T>> {
        self.cells.lock()
    }

    /// Returns the cell of a key for a call. Returns `None` if the key is new, and the node has no room for it.
    #[inline]
    pub(super) fn open(&self, key: &[u8], node: &Arc<NodeMemory>, has_store: bool) -> Option<Arc<Cell<T>>> {
        let mut cells = self.cells();
        cells.uses += 1;
        if let Some(CellByKey(cell)) = cells.all.get(key) {
            cell.used.store(cells.uses, Relaxed);
            return Some(Arc::clone(cell));
        }
        if !cells.memory.has_room(node, has_store) {
            return None;
        }
        let key = Key::new(key);
        let entity = if has_store { None } else { Some(Entity::empty(key.clone())) };
        let cell = cells.insert(key, entity, 0);
        cells.list(&cell);
        Some(cell)
    }

    /// Notes a change of an entity. The caller must hold the entity's lock.
    #[inline]
    pub(super) fn changed(&self, cell: &Cell<T>) {
        cell.is_changed.store(true, Relaxed);
        if !cell.is_listed.load(Relaxed) {
            self.cells().list(cell);
        }
    }
}

impl<T> Cells<T> {
    /// The bytes of an entity without its key and its encoding: the cell, its counts, and its share of the set.
    const FIXED: usize = size_of::<Cell<T>>() + 40;

    pub(super) fn get(&self, key: &Key) -> Option<Arc<Cell<T>>> {
        self.all.get(key.as_bytes()).map(|CellByKey(cell)| Arc::clone(cell))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Cell<T>> {
        self.all.iter().map(|CellByKey(cell)| &**cell)
    }

    /// Adds an entity whose key has no cell. `size` is the length of its encoding.
    pub(super) fn insert(&mut self, key: Key, entity: Option<Entity<T>>, size: usize) -> Arc<Cell<T>> {
        self.uses += 1;
        let cell = Arc::new(Cell {
            key,
            entity: RwLock::new(entity),
            used: AtomicU64::new(self.uses),
            bytes: AtomicU32::new(0),
            is_changed: AtomicBool::new(false),
            is_unsaved: AtomicBool::new(false),
            is_listed: AtomicBool::new(false),
            method: AtomicU16::new(0),
            baggage: AtomicU64::new(0),
        });
        self.measured(&cell, size);
        self.all.insert(CellByKey(Arc::clone(&cell)));
        cell
    }

    /// Asks for an entity to be measured.
    pub(super) fn list(&mut self, cell: &Cell<T>) {
        cell.is_listed.store(true, Relaxed);
        self.unmeasured.push_back(cell.key.clone());
    }

    /// Sets the length of an entity's encoding. The caller must hold the entity's lock.
    pub(super) fn measured(&mut self, cell: &Cell<T>, size: usize) {
        let bytes = u32::try_from(Self::FIXED + cell.key.as_bytes().len() + size).unwrap_or(u32::MAX);
        let before = cell.bytes.swap(bytes, Relaxed);
        self.memory.set_bytes((self.memory.bytes() + u64::from(bytes)).saturating_sub(before.into()));
        cell.is_listed.store(false, Relaxed);
    }

    /// Removes a cell, unless somebody else holds it. The caller must hold the entity's lock.
    pub(super) fn evict(&mut self, cell: &Arc<Cell<T>>) -> bool {
        let is_unused = Arc::strong_count(cell) == 2;
        if is_unused {
            if let Some(removed) = &mut self.removed {
                removed.push(cell.key.clone());
            }
            self.remove(&cell.key);
        }
        is_unused
    }

    /// Removes a cell while no call runs.
    pub(super) fn remove(&mut self, key: &Key) {
        let bytes = self.all.take(key.as_bytes()).map_or(0, |CellByKey(cell)| cell.bytes.load(Relaxed));
        self.memory.set_bytes(self.memory.bytes().saturating_sub(bytes.into()));
    }

    /// Removes cells while no call runs.
    pub(super) fn retain(&mut self, keep: impl Fn(&Cell<T>) -> bool) {
        self.all.retain(|CellByKey(cell)| keep(cell));
        self.all.shrink_to_fit();
        self.memory.set_bytes(self.iter().map(Cell::bytes).sum());
    }

    /// Returns the last use and the key of each cell that was last used at `until` or before, the oldest first.
    pub(super) fn by_use(cells: MutexGuard<'_, Self>, until: u64) -> Vec<(u64, Key)> {
        let old = cells.iter().filter(|cell| cell.used.load(Relaxed) <= until);
        let mut old: Vec<_> = old.map(|it| (it.used.load(Relaxed), it.key.clone())).collect();
        drop(cells);
        old.sort_unstable_by_key(|(used, _)| *used);
        old
    }
}

impl<T: EntityState> Census for Table<T> {
    fn entities(&self) -> u64 {
        self.cells().all.len() as u64
    }

    fn caches_responses(&self) -> bool {
        self.has_methods()
    }

    fn imports(&self) -> &Inbox<Import> {
        &self.imports
    }
}

impl<T> fmt::Debug for Table<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Table").finish_non_exhaustive()
    }
}

//! Evicts entities from memory.
//!
//! Empty and idle entities are evicted periodically. When the memory limit is reached, the least recently used entities
//! are evicted as well.
//!
//! **Invariant:** an entity is never evicted while a call is using it. Without a store, state is only discarded if
//! `Module::idle_timeout` is set (INV-11).

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use outpost_call::context::error::CallError;
use outpost_core::machine::probes::{self, SafetyRule};
use outpost_module::state::format::StateFormat;
use outpost_proto::shard::Key;
use tokio::{
    task::coop::consume_budget,
    time::{Instant, sleep, timeout},
};

use crate::{
    instance::EntityRuntime,
    table::{EntityCell, EntityCells},
};

/// Maximum interval between eviction sweeps while a shard's entities are changing.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum extra delay before a sweep if no entity has changed since the last one.
const QUIET_DELAY: Duration = Duration::from_secs(10);

impl EntityRuntime {
    /// Runs the eviction loop. Never returns.
    pub(crate) async fn eviction_loop(&self) {
        let idle = self.idle.unwrap_or(Duration::MAX);
        // Cells record a use counter instead of a timestamp, so that calls don't have to read the clock. We sample the
        // counter periodically. A cell whose last use is no later than a sample has been idle since that sample was
        // taken.
        let mut samples: VecDeque<(Instant, u64)> = VecDeque::new();
        let on_unmeasured = Arc::clone(&self.table.cells().on_unmeasured);
        loop {
            if samples.back().is_none_or(|(at, _)| at.elapsed() >= idle / 8) {
                samples.push_back((Instant::now(), self.table.cells().uses));
            }
            // A node can have hundreds of shards, so those that have nothing to do should rarely wake up.
            if self.table.cells().unmeasured.is_empty() && !self.memory.is_full() {
                let _ = timeout(QUIET_DELAY.min(idle / 32), on_unmeasured.notified()).await;
            }
            sleep(SWEEP_INTERVAL.min(idle / 32).max(SWEEP_INTERVAL / 100)).await;
            self.free_memory().await;
            if let Some((_, until)) = samples.pop_front_if(|(at, _)| at.elapsed() >= idle) {
                let unused = EntityCells::lru_keys(self.table.cells(), until);
                for (used, key) in unused {
                    consume_budget().await;
                    self.evict_unused(used, &key);
                }
            }
        }
    }

    /// Returns the cell for `key`, or `None` if the key is new and the memory limit has been reached.
    #[inline]
    pub(crate) fn try_open_cell(&self, key: &[u8]) -> Option<Arc<EntityCell>> {
        self.table.open(key, &self.memory, self.storage.is_some())
    }

    /// Returns the cell for `key`, evicting other entities if necessary to stay within the memory limit.
    pub(crate) async fn open_cell(&self, key: Key) -> Result<Arc<EntityCell>, CallError> {
        let open = async {
            let mut has_capacity = true;
            loop {
                match self.try_open_cell(key.as_bytes()) {
                    // Retry in a loop, since concurrent calls can use up the memory that we free.
                    None if has_capacity => has_capacity = self.free_memory().await,
                    cell => return cell,
                }
            }
        };
        timeout(self.max_wait, open).await.ok().flatten().ok_or_else(|| {
            let reason = if self.storage.is_some() {
                "all entities are in use"
            } else {
                "entities cannot be evicted without a store"
            };
            CallError::EntityLimit(format!(
                "`{}` cannot allocate another entity: the memory limit of {} bytes has been reached \
                 (`Module::memory_limit`) and {reason}",
                self.context.module(),
                self.memory.limit
            ))
        })
    }

    /// Evicts this shard's share of the excess memory, if the limit has been reached.
    ///
    /// Returns `true` if memory was already available or some was freed.
    async fn free_memory(&self) -> bool {
        let _guard = self.evicting.lock().await;
        self.measure().await;
        let has_capacity = self.table.cells().memory.has_capacity(&self.memory, self.storage.is_some());
        // Without a store, evicting an entity would discard its state (INV-11).
        if has_capacity || self.storage.is_none() {
            return has_capacity;
        }
        let excess = self.table.cells().memory.excess(&self.memory);
        let oldest = EntityCells::lru_keys(self.table.cells(), u64::MAX);
        let mut freed = 0;
        for (used, key) in oldest {
            if freed >= excess {
                break;
            }
            consume_budget().await;
            freed += self.evict_unused(used, &key);
        }
        freed > 0
    }

    /// Updates the recorded size of modified entities and evicts empty ones.
    ///
    /// This method is cancel safe.
    async fn measure(&self) {
        // Busy cells are pushed back onto the queue, so only process the entries that are there now.
        let count = self.table.cells().unmeasured.len();
        for _ in 0..count {
            consume_budget().await;
            let key = self.table.cells().unmeasured.pop_front();
            let Some(cell) = key.and_then(|key| self.table.cells().get(&key)) else { continue };
            match cell.entity.try_read().as_deref() {
                Ok(Some(entity)) if entity.exists => {
                    let mut size = entity.row_size as usize;
                    if self.storage.is_none() {
                        // Serialization errors are ignored here. They will be reported by the next move.
                        size = entity.state.encode_as(StateFormat::MessagePack).map_or(0, |encoded| encoded.len());
                    }
                    self.table.cells().set_size(&cell, size + entity.extras_size());
                }
                Ok(_empty) if self.table.cells().evict(&cell) => {}
                // The cell is in use, so try again on the next sweep.
                _ => self.table.cells().queue_for_measuring(&cell),
            }
        }
        self.table.cells().unmeasured.shrink_to_fit();
    }

    /// Evicts the entity for `key`, unless it has been accessed since its use counter was read as `used`. Returns the
    /// number of bytes freed.
    fn evict_unused(&self, used: u64, key: &Key) -> u64 {
        let Some(cell) = self.table.cells().get(key) else { return 0 };
        if cell.used.load(Relaxed) == used && self.evict(&cell) {
            return cell.bytes();
        }
        if probes::is_broken(SafetyRule::EntityStaysWhileUsed) {
            self.table.cells().remove(key);
        }
        0
    }

    /// Tries to evict an entity from memory.
    ///
    /// Returns `false` if the cell is in use, or if the entity has reminders and there is no store to hold them.
    pub(crate) fn evict(&self, cell: &Arc<EntityCell>) -> bool {
        let Ok(entity) = cell.entity.try_write() else { return false };
        // After a failed commit, the store may have other reminders than the entity, so leave the schedule alone.
        let reminders = match &*entity {
            Some(entity) if self.is_committed(cell) => entity.reminders(),
            _ => &[],
        };
        if self.storage.is_none() && !reminders.is_empty() {
            return false;
        }
        // Hold the table lock until the schedule is updated. Otherwise, a new call could reload the entity and schedule
        // its reminders just before we remove them.
        let mut cells = self.table.cells();
        let is_evicted = cells.evict(cell);
        if is_evicted {
            self.table.schedule.defer_to_store(&cell.key, reminders);
        }
        is_evicted
    }
}

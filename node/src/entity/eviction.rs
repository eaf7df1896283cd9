//! Takes entities out of memory: empty ones, idle ones, and the least recently used ones of a full node.
//!
//! **Invariant:** an entity leaves only while no call uses it. Without a store, state is dropped only where
//! [`Entities::idle_timeout`](super::Entities::idle_timeout) asks for that (INV-11).

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use outpost_proto::shard::Key;
use tokio::{
    task::coop::consume_budget,
    time::{Instant, sleep, timeout},
};

use super::{
    live::LiveEntities,
    table::{Cell, Cells},
    value::{Entity, EntityState},
};
use crate::{
    context::error::CallError,
    machine::probes::{self, Rule},
    state::format::write_message_pack,
};

/// The longest time between two sweeps.
const INTERVAL: Duration = Duration::from_secs(1);

impl<T: EntityState> LiveEntities<T> {
    /// Evicts entities. Never returns.
    pub(super) async fn keep_evicting(&self) {
        let idle = self.idle.unwrap_or(Duration::MAX);
        // The number of uses at some past times. A cell without a later use has been idle since.
        let mut marks: VecDeque<(Instant, u64)> = VecDeque::new();
        loop {
            if marks.back().is_none_or(|(at, _)| at.elapsed() >= idle / 4) {
                marks.push_back((Instant::now(), self.table.cells().uses));
            }
            sleep(INTERVAL.min(idle / 4).max(INTERVAL / 100)).await;
            self.make_room().await;
            if let Some((_, until)) = marks.pop_front_if(|(at, _)| at.elapsed() >= idle) {
                let unused = Cells::by_use(self.table.cells(), until);
                for (used, key) in unused {
                    consume_budget().await;
                    self.evict_unused(used, &key);
                }
            }
        }
    }

    /// Returns the cell of a key, unless the key is new and the node is full.
    #[inline]
    pub(super) fn try_open_cell(&self, key: &[u8]) -> Option<Arc<Cell<T>>> {
        self.table.open(key, &self.memory, self.storage.is_some())
    }

    /// Returns the cell of a key. Makes room for it, if the key is new and the node is full.
    pub(super) async fn open_cell(&self, key: Key) -> Result<Arc<Cell<T>>, CallError> {
        let open = async {
            let mut has_room = true;
            loop {
                match self.try_open_cell(key.as_bytes()) {
                    // Other calls may take the room again.
                    None if has_room => has_room = self.make_room().await,
                    cell => return cell,
                }
            }
        };
        timeout(self.max_wait, open).await.ok().flatten().ok_or_else(|| {
            let why = if self.storage.is_some() { "are in use" } else { "have no store to go to" };
            CallError::EntityLimit(format!(
                "`{}` has no room for another entity: the module's entities on this node take {} bytes (`Entities::memory_limit`), and {why}",
                self.context.module(),
                self.memory.limit
            ))
        })
    }

    /// Evicts this shard's part of what a full node has too much. Returns whether there was room, or some was made.
    async fn make_room(&self) -> bool {
        let _alone = self.evicting.lock().await;
        self.measure().await;
        let has_room = self.table.cells().memory.has_room(&self.memory, self.storage.is_some());
        if has_room || self.storage.is_none() {
            return has_room;
        }
        let excess = self.table.cells().memory.excess(&self.memory);
        let oldest = Cells::by_use(self.table.cells(), u64::MAX);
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

    /// Measures the entities that have changed, and removes those that hold nothing. Cancel safe.
    async fn measure(&self) {
        let mut encoded = Vec::new();
        let count = self.table.cells().unmeasured.len();
        for _ in 0..count {
            consume_budget().await;
            let key = self.table.cells().unmeasured.pop_front();
            let Some(cell) = key.and_then(|key| self.table.cells().get(&key)) else { continue };
            match cell.entity.try_read().as_deref() {
                Ok(Some(entity)) if entity.exists => {
                    let mut size = entity.row_size as usize;
                    if self.storage.is_none() {
                        encoded.clear();
                        // The next move or checkpoint reports a state that can't be written.
                        let _ = write_message_pack(&entity.state, &mut encoded);
                        size = encoded.len();
                    }
                    self.table.cells().measured(&cell, size + entity.rare_size());
                }
                Ok(_empty) if self.table.cells().evict(&cell) => {}
                _ => self.table.cells().list(&cell),
            }
        }
        self.table.cells().unmeasured.shrink_to_fit();
    }

    /// Evicts an entity that has had no call since it was last `used`. Returns the bytes that are free now.
    fn evict_unused(&self, used: u64, key: &Key) -> u64 {
        let Some(cell) = self.table.cells().get(key) else { return 0 };
        if cell.used.load(Relaxed) == used && self.evict(&cell) {
            return cell.bytes();
        }
        if probes::is_broken(Rule::EntityStaysWhileUsed) {
            self.table.cells().remove(key);
        }
        0
    }

    /// Removes an entity from memory, unless somebody else holds its cell, or its reminders have no store to go to.
    pub(super) fn evict(&self, cell: &Arc<Cell<T>>) -> bool {
        let Ok(entity) = cell.entity.try_write() else { return false };
        let reminders = entity.as_ref().map_or(&[][..], Entity::reminders);
        if self.storage.is_none() && !reminders.is_empty() {
            return false;
        }
        // The next call of the key may load the entity as soon as its cell is gone, and then sets its reminders.
        let mut cells = self.table.cells();
        let is_evicted = cells.evict(cell);
        if is_evicted {
            self.table.schedule.leave_to_store(&cell.key, reminders);
        }
        is_evicted
    }
}

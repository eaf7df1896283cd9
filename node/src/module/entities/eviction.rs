//! Takes entities out of memory: empty ones, idle ones, and the least recently used ones of a full node.
//!
//! **Invariant:** an entity leaves only while no call uses it, and only after its store has its changes. Without a store,
//! state is dropped only where [`Entities::idle`] asks for that (INV-11).

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use outpost_proto::shard::Key;
use tokio::{
    task::coop::consume_budget,
    time::{Instant, sleep, timeout},
};

use super::{
    Entities, Entity, EntityState,
    table::{Cell, Cells},
};
use crate::{
    BoxError,
    context::error::CallError,
    machine::probes::{self, Rule},
    module::format::write_message_pack,
};

/// The longest time between two sweeps.
const INTERVAL: Duration = Duration::from_secs(1);
/// The most saves of one shard at a time that no call has asked for.
pub(super) const AT_ONCE: usize = 8;

impl<T: EntityState> Entities<T> {
    /// Evicts entities, and watches over a store that has failed, until the future is dropped.
    pub(super) async fn sweep(self: Arc<Self>) -> Result<(), BoxError> {
        tokio::join!(
            self.evict_for_ever(),
            self.probe_for_ever(),
            self.end_doubts(),
            self.follow_store(),
            self.sizes.expire_refusals()
        );
        Ok(())
    }

    async fn evict_for_ever(self: &Arc<Self>) {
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
                let idle = Cells::by_use(self.table.cells(), until);
                self.evict(idle).await;
            }
        }
    }

    /// Returns the cell of a key, unless the key is new and the node is full.
    #[inline]
    pub(super) fn try_open_cell(&self, key: &[u8]) -> Option<Arc<Cell<T>>> {
        self.table.open(key, || &self.throttles().memory, self.store.is_some())
    }

    /// Returns the cell of a key. Makes room for it, if the key is new and the node is full.
    pub(super) async fn open_cell(self: &Arc<Self>, key: Key) -> Result<Arc<Cell<T>>, CallError> {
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
            let why = if self.store.is_some() { "are in use, or can't be saved" } else { "have no store to go to" };
            CallError::EntitiesFull(format!(
                "`{}` has no room for another entity: the module's entities on this node take {} bytes (`Entities::memory`), and {why}",
                self.context.module(),
                self.throttles().memory.limit
            ))
        })
    }

    /// Evicts this shard's part of what a full node has too much. Returns whether there was room, or some was made.
    async fn make_room(self: &Arc<Self>) -> bool {
        let _alone = self.evicting.lock().await;
        self.measure().await;
        let node = &self.throttles().memory;
        let has_room = self.table.cells().memory.has_room(node, self.store.is_some());
        if has_room || self.store.is_none() {
            return has_room;
        }
        let mut excess = self.table.cells().memory.excess(node);
        let mut oldest = Cells::by_use(self.table.cells(), u64::MAX);
        oldest.retain(|(_, key, bytes)| {
            let goes = excess > 0 && self.table.cells().get(key).is_some_and(|cell| Arc::strong_count(&cell) == 2);
            excess = excess.saturating_sub(if goes { (*bytes).into() } else { 0 });
            goes
        });
        !oldest.is_empty() && self.evict(oldest).await
    }

    /// Measures the entities that have changed, and removes those that hold nothing. Cancel safe.
    async fn measure(&self) {
        let mut encoded = Vec::new();
        let count = self.table.cells().unmeasured.len();
        for _ in 0..count {
            consume_budget().await;
            let key = self.table.cells().unmeasured.pop_front();
            let Some(cell) = key.and_then(|key| self.table.cells().get(&key)) else { continue };
            match cell.entity.try_read() {
                Ok(entity) if entity.exists || (entity.is_unsaved && self.store.is_some()) => {
                    encoded.clear();
                    // The next move or checkpoint reports a state that can't be written.
                    let _ = write_message_pack(&entity.state, &mut encoded);
                    self.table.cells().measured(&cell, encoded.len() + entity.rare_size());
                }
                Ok(_empty) if self.table.cells().evict(&cell) => {}
                _ => self.table.cells().list(&cell),
            }
        }
        self.table.cells().unmeasured.shrink_to_fit();
    }

    /// Evicts entities that have had no call since they were chosen. Stops at the first error of the store, and returns
    /// whether there was none.
    async fn evict(self: &Arc<Self>, chosen: Vec<(u64, Key, u32)>) -> bool {
        let evict = |(used, key, _)| Arc::clone(self).evict_one(used, key).boxed();
        stream::iter(chosen).map(Ok).try_for_each_concurrent(AT_ONCE, evict).boxed().await.is_ok()
    }

    /// Removes an entity that its store has, unless somebody else holds its cell.
    pub(super) fn put_to_sleep(&self, cell: &Arc<Cell<T>>, entity: &Entity<T>) -> bool {
        // The next call of the key may load the entity as soon as its cell is gone, and then sets its reminders.
        let mut cells = self.table.cells();
        let has_left = cells.evict(cell);
        if has_left && self.node_rows().is_some() {
            self.table.schedule.leave_to_store(&cell.key, entity.reminders());
        }
        has_left
    }

    async fn evict_one(self: Arc<Self>, used: u64, key: Key) -> Result<(), ()> {
        consume_budget().await;
        let Some(cell) = self.table.cells().get(&key) else {
            return Ok(());
        };
        {
            // A whole call may pass until the lock is taken.
            let Some(entity) = cell.entity.try_write().ok().filter(|_| cell.used.load(Relaxed) == used) else {
                if probes::is_broken(Rule::EntityStaysWhileUsed) {
                    self.table.cells().remove(&key);
                }
                return Ok(());
            };
            if self.store.is_none() && entity.reminders().is_empty() {
                self.table.cells().evict(&cell);
            }
            if self.store.is_none() || (!entity.is_unsaved && self.put_to_sleep(&cell, &entity)) {
                return Ok(());
            }
        }
        let this = Arc::clone(&self);
        let save = async move {
            let mut entity = cell.entity.write().await;
            if entity.is_unsaved {
                // An entity that the store refuses must not stay ahead of the others.
                this.save(&mut entity).await.map_err(|_| cell.used.store(this.table.cells().uses, Relaxed))?;
            }
            this.table.cells().evict(&cell);
            Ok(())
        };
        self.finish("a save", save.boxed()).await.unwrap_or(Err(()))
    }
}

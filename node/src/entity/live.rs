//! Holds the entities of an instance while it runs: their table, their storage, and the tasks that look after them.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use outpost_proto::shard::Key;
use tokio::{
    sync::{Mutex, RwLockWriteGuard},
    time::timeout,
};

use super::{
    memory::NodeMemory,
    storage::Storage,
    store_health::Access,
    table::{Cell, Table},
    transaction::{Receipts, Transaction},
    value::{Entity, EntityState},
};
use crate::{
    BoxError,
    context::error::CallError,
    delivery::reminders::{Edit, ReminderOwner},
    module::Context,
    state::snapshot::State,
};

/// The maximum number of entities that an activation writes to the store at a time.
const MAX_ADOPTIONS: usize = 8;

/// The write lock of an entity. The entity is `None` while only the store has it.
pub(super) type Locked<'a, T> = RwLockWriteGuard<'a, Option<Entity<T>>>;

pub(super) struct LiveEntities<T> {
    pub(super) table: State<Table<T>>,
    pub(super) context: Context,
    /// `None` if the entities are only in memory.
    pub(super) storage: Option<Storage>,
    /// The memory of all shards of the module on this node.
    pub(super) memory: Arc<NodeMemory>,
    pub(super) idle: Option<Duration>,
    pub(super) max_wait: Duration,
    /// Held while entities are evicted.
    pub(super) evicting: Mutex<()>,
}

impl<T> std::fmt::Debug for LiveEntities<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LiveEntities").field("shard", self.context.module()).finish_non_exhaustive()
    }
}

impl<T: EntityState> LiveEntities<T> {
    /// Waits for the write lock of an entity, for [`Entities::max_wait`](super::Entities::max_wait) at most. Cancel safe.
    pub(super) async fn lock<'a>(&self, cell: &'a Cell<T>) -> Result<Locked<'a, T>, CallError> {
        let locked = timeout(self.max_wait, cell.entity.write()).await;
        locked.map_err(|_| CallError::EntityBusy(format!("key {:?} has been busy for {:?}", cell.key, self.max_wait)))
    }

    /// Loads an entity, unless it is in memory. Cancel safe.
    pub(super) async fn load(&self, cell: &Cell<T>, entity: &mut Option<Entity<T>>) -> Result<(), CallError> {
        if entity.is_some() {
            return Ok(());
        }
        let storage = self.storage.as_ref().expect("an entity without a store is always in memory");
        let loaded = entity.insert(storage.load(&cell.key, &self.table.versions, self.max_wait).boxed().await?);
        self.table.schedule.set(&cell.key, loaded.reminders());
        self.table.changed(cell);
        Ok(())
    }

    /// Locks and loads an entity, and starts a transaction. Cancel safe.
    pub(super) async fn begin<'a>(&'a self, cell: &'a Cell<T>) -> Result<Transaction<'a, T>, CallError> {
        let mut locked = self.lock(cell).await?;
        self.load(cell, &mut locked).await?;
        Ok(Transaction::begin(self, cell, locked))
    }

    /// Refuses to start a change that the store would most likely not take.
    #[inline]
    pub(super) fn check_store(&self) -> Result<(), CallError> {
        match &self.storage {
            Some(storage) if storage.rows.node.is_given_up() => {
                Err(CallError::StoreUnreachable { module: self.context.module().clone() })
            }
            _ => Ok(()),
        }
    }

    /// Prepares a durable shard to serve. Loads no entity.
    pub(super) async fn activate(self: Arc<Self>) -> Result<(), BoxError> {
        let storage =
            self.storage.as_ref().ok_or("the module is durable, and this node has no store; set `store.url`")?;
        storage.activate().await?;
        // Another owner may have written since the cached entities were read.
        self.table.cells().retain(|cell| cell.is_unsaved.load(Relaxed));
        self.table.schedule.retain(|_| false);
        let unsaved: Vec<Key> = self.table.cells().iter().map(|cell| cell.key.clone()).collect();
        let adoptions = stream::iter(unsaved).map(move |key| Arc::clone(&self).adopt(key).boxed()).boxed();
        adoptions.buffer_unordered(MAX_ADOPTIONS).try_collect().await
    }

    /// Writes an entity to the store that a version of the module has kept in memory.
    async fn adopt(self: Arc<Self>, key: Key) -> Result<(), BoxError> {
        let Some(storage) = &self.storage else { return Ok(()) };
        let Some(cell) = self.table.cells().get(&key) else { return Ok(()) };
        let mut locked = self.lock(&cell).await?;
        // This is the only copy, so it stays in the cell whatever becomes of the save.
        let Some(entity) = &mut *locked else { return Ok(()) };
        let change = storage.change(entity, &self.table.versions)?;
        storage.save(change, Vec::new()).await?;
        self.table.schedule.set(&key, entity.reminders());
        cell.is_unsaved.store(false, Relaxed);
        Ok(())
    }

    /// Evicts entities, and watches over the store. Never returns.
    pub(super) async fn maintain(self: Arc<Self>) {
        let Some(storage) = &self.storage else { return self.keep_evicting().await };
        let probes = storage.health.keep_probing(|key| {
            self.context
                .tasks
                .finish_inside("a probe", Arc::clone(&self).probe(key).boxed())
                .map(|it| it.flatten().is_some())
        });
        tokio::join!(self.keep_evicting(), probes, storage.watch(), storage.sizes.expire_refusals());
    }

    /// Loads an entity, and saves it unchanged if its last save has failed. Returns `None` if that does not work.
    async fn probe(self: Arc<Self>, key: Key) -> Option<()> {
        let health = &self.storage.as_ref()?.health;
        let cell = self.open_cell(key.clone()).await.ok()?;
        let mut locked = cell.entity.try_write().ok()?;
        self.load(&cell, &mut locked).await.ok()?;
        // The entity may have been in memory, and only the lookup of a call id has failed.
        health.worked(&key, Access::Load);
        if health.is_failing(&key) {
            self.context.tasks.gate().may_respond().ok()?;
            let mut transaction = Transaction::begin(&self, &cell, locked);
            transaction.entity.is_changed = true;
            transaction.commit(Receipts::default(), Vec::new()).await.ok()?;
        }
        Some(())
    }
}

#[async_trait::async_trait]
impl<T: EntityState> ReminderOwner for LiveEntities<T> {
    async fn edit(&self, key: &Key, edit: Edit<'_>) -> Result<u64, CallError> {
        let cell = self.open_cell(key.clone()).await?;
        let mut transaction = self.begin(&cell).await?;
        let gate = self.context.tasks.gate();
        gate.may_respond().map_err(|refusal| refusal.of(self.context.module(), gate.epoch()))?;
        // The schedule may have a reminder that the entity lacks.
        self.table.schedule.set(key, transaction.entity.reminders());
        let found = edit(transaction.entity.reminders_mut());
        transaction.entity.is_changed = found > 0;
        transaction.commit(Receipts::default(), Vec::new()).await?;
        Ok(found)
    }

    fn report_damage(&self, key: &Key, error: &prost::DecodeError) {
        if let Some(storage) = &self.storage {
            storage.health.failed(key, Access::Decode, error);
        }
    }
}

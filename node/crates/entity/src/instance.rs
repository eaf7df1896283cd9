//! Runtime state for the entities of a module instance: the table, its backing storage and the maintenance tasks.

use std::{
    any::Any,
    sync::{Arc, OnceLock, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use outpost_call::context::{error::CallError, pending_commit::PendingCommit};
use outpost_core::BoxError;
use outpost_module::{Context, broadcast::topic::BroadcastTopic, state::snapshot::State};
use outpost_proto::shard::Key;
use tokio::{
    sync::{Mutex, RwLockWriteGuard},
    time::timeout,
};

use crate::{
    delivery::reminders::{ReminderEdit, ReminderOwner, reminder::SavedReminder},
    erased::BoxedEntity,
    memory::NodeMemory,
    table::{EntityCell, EntityTable},
    transaction::{DedupeRecords, EntityTransaction, storage::EntityStorage, store_health::StoreOperation},
};

/// Maximum number of in-memory entities written to the store concurrently during activation.
const MAX_ADOPTIONS: usize = 8;

/// A write guard for an entity. The value is `None` if the entity is not loaded.
pub(crate) type EntityWriteGuard<'a> = RwLockWriteGuard<'a, Option<BoxedEntity>>;

pub(crate) struct EntityRuntime {
    pub(crate) table: State<EntityTable>,
    pub(crate) context: Context,
    /// Backing storage, or `None` if the module is not durable.
    pub(crate) storage: Option<EntityStorage>,
    /// The topic on which a module that is not durable announces its changes.
    pub(crate) notices: Arc<BroadcastTopic>,
    /// Memory accounting shared by all of the module's shards on this node.
    pub(crate) memory: Arc<NodeMemory>,
    pub(crate) idle: Option<Duration>,
    pub(crate) max_wait: Duration,
    /// The `KeyedParts` that own this runtime, if the entities have methods.
    pub(crate) service: OnceLock<Weak<dyn Any + Send + Sync>>,
    /// Lock that prevents concurrent eviction passes.
    pub(crate) evicting: Mutex<()>,
}

impl std::fmt::Debug for EntityRuntime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EntityRuntime").field("shard", self.context.module()).finish_non_exhaustive()
    }
}

impl EntityRuntime {
    /// Acquires an entity's write lock and waits for its commits, for at most `max_wait`.
    ///
    /// This method is cancel safe.
    pub(crate) async fn lock<'a>(&self, cell: &'a EntityCell) -> Result<EntityWriteGuard<'a>, CallError> {
        let locked = timeout(self.max_wait, cell.lock_durable()).await;
        locked.map_err(|_| {
            self.outage_error().unwrap_or_else(|| {
                CallError::EntityBusy(format!(
                    "entity {:?} is busy: timed out after {:?} waiting for its lock",
                    cell.key, self.max_wait
                ))
            })
        })
    }

    /// Returns an error if the store is unreachable. An entity is then locked by a call that is waiting for the store.
    pub(crate) fn outage_error(&self) -> Option<CallError> {
        self.storage.as_ref()?.outage_error()
    }

    /// Returns `true` if a locked entity contains no uncommitted changes.
    #[inline]
    pub(crate) fn is_committed(&self, cell: &EntityCell) -> bool {
        self.storage.is_none() || cell.output_gate.is_open()
    }

    /// Returns the commit that makes a locked entity durable, or `None` if it contains no uncommitted changes.
    #[inline]
    pub(crate) fn last_commit(&self, cell: &EntityCell) -> Option<PendingCommit> {
        self.storage.as_ref()?;
        cell.output_gate.last_commit()
    }

    /// Loads an entity from the store if it is not already in memory.
    ///
    /// This method is cancel safe.
    pub(crate) async fn load(&self, cell: &EntityCell, entity: &mut Option<BoxedEntity>) -> Result<(), CallError> {
        if entity.is_some() {
            return Ok(());
        }
        let storage = self.storage.as_ref().expect("entities without a store are always loaded");
        let loaded = entity.insert(storage.load(&cell.key, &*self.table.codec, self.max_wait).boxed().await?);
        self.table.schedule.set(&cell.key, loaded.reminders());
        self.table.changed(cell);
        Ok(())
    }

    /// Locks and loads an entity, then starts a transaction on it.
    ///
    /// This method is cancel safe.
    pub(crate) async fn begin<'a>(&'a self, cell: &'a EntityCell) -> Result<EntityTransaction<'a>, CallError> {
        let mut locked = self.lock(cell).await?;
        self.load(cell, &mut locked).await?;
        Ok(EntityTransaction::begin(self, cell, locked))
    }

    /// Starts a transaction on behalf of the reminder schedule, rather than of a call.
    async fn begin_for_reminder<'a>(&'a self, cell: &'a EntityCell) -> Result<EntityTransaction<'a>, CallError> {
        let transaction = self.begin(cell).await?;
        let gate = self.context.tasks.gate();
        gate.may_respond().map_err(|rejection| rejection.of(self.context.module(), gate.epoch()))?;
        // Resync the schedule, which may contain reminders that the entity no longer has.
        self.table.schedule.set(&cell.key, transaction.entity.reminders());
        Ok(transaction)
    }

    /// Returns an error if the store is known to be unreachable, so that writes fail fast.
    #[inline]
    pub(crate) fn check_store(&self) -> Result<(), CallError> {
        match &self.storage {
            Some(storage) if storage.rows.node.should_fail_fast() => {
                Err(CallError::StoreUnreachable { module: self.context.module().clone() })
            }
            _ => Ok(()),
        }
    }

    /// Prepares a durable shard for serving calls. Entities are not loaded until they are used.
    pub(crate) async fn activate(self: Arc<Self>) -> Result<(), BoxError> {
        let storage = self
            .storage
            .as_ref()
            .ok_or("durable modules require a store, but none is configured on this node; set `store.url`")?;
        let has_unsaved = self.table.cells().iter().any(|cell| cell.is_unsaved.load(Relaxed));
        storage.activate(has_unsaved).await?;
        // Drop the cache, since another owner may have modified these entities in the meantime.
        self.table.cells().retain(|cell| cell.is_unsaved.load(Relaxed));
        self.table.schedule.retain(&|_| false);
        let unsaved: Vec<Key> = self.table.cells().iter().map(|cell| cell.key.clone()).collect();
        let adoptions = stream::iter(unsaved).map(move |key| Arc::clone(&self).adopt(key).boxed()).boxed();
        adoptions.buffer_unordered(MAX_ADOPTIONS).try_collect().await
    }

    /// Persists an entity inherited from a non-durable version of the module.
    async fn adopt(self: Arc<Self>, key: Key) -> Result<(), BoxError> {
        let Some(storage) = &self.storage else { return Ok(()) };
        let Some(cell) = self.table.cells().get(&key) else { return Ok(()) };
        let mut locked = self.lock(&cell).await?;
        // This is the only copy of the entity, so leave it in the cell in case the save fails.
        let Some(entity) = &mut *locked else { return Ok(()) };
        // The store may still have a row from an earlier time when the module was durable.
        entity.metadata = storage.load_metadata(&key, self.max_wait).await?;
        entity.attach(&storage.model);
        // Treat the entity as unchanged, so that a duplicate unique value stops the index build instead of the module.
        let previous = entity.working_copy();
        let prepared = storage.prepare(entity, Some(&previous), &*self.table.codec)?;
        storage.save(prepared, Vec::new()).await?;
        self.table.schedule.set(&key, entity.reminders());
        cell.is_unsaved.store(false, Relaxed);
        Ok(())
    }

    /// Runs eviction, index builds and deletions, and monitors the health of the store. Never returns.
    pub(crate) async fn maintain(self: Arc<Self>) {
        let Some(storage) = &self.storage else { return self.eviction_loop().await };
        let probes = storage.health.probe_loop(|key| {
            self.context
                .tasks
                .finish_inside("store probe", Arc::clone(&self).probe(key).boxed())
                .map(|it| it.flatten().is_some())
        });
        tokio::join!(
            self.eviction_loop(),
            probes,
            storage.watch(),
            storage.sizes.expire_rejections(),
            storage.announce_resyncs(),
            self.sweep(storage).boxed(),
            self.monitor_indexes(storage).boxed(),
            self.purge_loop(storage).boxed(),
        );
    }

    /// Checks whether a failing key has recovered, returning `None` if it hasn't.
    ///
    /// This loads the entity and, if its last save failed, writes it back unchanged.
    async fn probe(self: Arc<Self>, key: Key) -> Option<()> {
        let health = &self.storage.as_ref()?.health;
        let cell = self.open_cell(key.clone()).await.ok()?;
        // Don't queue behind a call. If the entity is busy, a later round will probe it again.
        let mut locked = cell.entity.try_write().ok()?;
        cell.wait_for_commits(&mut locked).await;
        self.load(&cell, &mut locked).await.ok()?;
        // `load` doesn't record a success if the entity was already in memory, which happens when only the lookup of
        // an idempotency key failed.
        health.succeeded(&key, StoreOperation::Load);
        if health.is_failing(&key) {
            self.context.tasks.gate().may_respond().ok()?;
            let mut transaction = EntityTransaction::begin(&self, &cell, locked);
            transaction.entity.is_changed = true;
            transaction.commit(DedupeRecords::default(), Vec::new()).await.ok()?;
        }
        Some(())
    }
}

#[async_trait::async_trait]
impl ReminderOwner for EntityRuntime {
    async fn edit(&self, key: &Key, edit: ReminderEdit<'_>) -> Result<u64, CallError> {
        let cell = self.open_cell(key.clone()).await?;
        let mut transaction = self.begin_for_reminder(&cell).await?;
        let found = edit(transaction.entity.reminders_mut());
        transaction.entity.is_changed = found > 0;
        transaction.commit(DedupeRecords::default(), Vec::new()).await?;
        Ok(found)
    }

    async fn expire(&self, key: &Key, expiry: &SavedReminder) -> Result<(), CallError> {
        let cell = self.open_cell(key.clone()).await?;
        let mut transaction = self.begin_for_reminder(&cell).await?;
        // A call may have postponed the expiry while we were waiting for the lock.
        if transaction.entity.reminders().iter().any(|reminder| reminder.is_same_firing(expiry)) {
            transaction.entity.delete();
        }
        transaction.commit(DedupeRecords::default(), Vec::new()).await
    }

    fn report_corruption(&self, key: &Key, error: &prost::DecodeError) {
        if let Some(storage) = &self.storage {
            storage.health.failed(key, StoreOperation::Decode, error);
        }
    }
}

//! Defines [`Store`], and loads and saves entities.
//!
//! **Invariant:** the loads and saves of one key never overlap, and a move waits for them. A save that may still reach the
//! database counts as under way, until a new epoch fences it off: see `doubt`.

use std::{
    panic::AssertUnwindSafe,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream};
use outpost_placement::StateClass;
use outpost_proto::{
    shard::{HashRange, Key},
    text::with_causes,
};
use prost::Message as _;
use tokio::time::timeout;

use super::{
    Entities, Entity, EntityState, answers::Answers, eviction::AT_ONCE, reminder::SavedReminders, store_health::Access,
    table::Cell,
};
use crate::{
    BoxError,
    context::{error::CallError, panics::panic_text},
};

/// An entity as a store keeps it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredEntity<T> {
    /// The state.
    pub state: T,
    /// The entity's reminders, encoded. Empty if it has none.
    pub reminders: Vec<u8>,
    /// The entity's last answers of `DEDUPE` methods, encoded. Empty if it has none.
    pub answers: Vec<u8>,
}

/// The database behind the entities of a shard.
///
/// An error or a panic fails one call with UNAVAILABLE, and `outpost status` shows it until the key works again. A replaced
/// owner may still save, so a store should [fence](crate::fence) its writes.
pub trait Store<T>: Send + Sync + 'static {
    /// Returns an entity, or `None` for a new key. The future is dropped if the call ends first.
    fn load(&self, key: &Key) -> impl Future<Output = Result<Option<StoredEntity<T>>, BoxError>> + Send;

    /// Writes all parts of an entity in one transaction, or deletes the entity if it is `None`.
    ///
    /// After an error, the write may have happened or not. The future runs to its end even if the call does not, for
    /// [`Entities::store_timeout`] at most.
    fn save(&self, key: &Key, entity: Option<StoredEntity<&T>>) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Returns whether a write may still happen after [`Store::save`] has returned this error, as after a broken connection.
    /// The key then fails until its shard has restarted, at an epoch that fences the write off.
    ///
    /// The default says so of each error. Return `false` for an answer of the database itself, to save that restart.
    fn may_arrive_late(&self, _error: &BoxError) -> bool {
        true
    }

    /// Returns the key and the [`StoredEntity::reminders`] of each entity in `range` that has some. A shard asks before it
    /// serves after a crash. Keys outside the range are ignored, but a column with
    /// [`key_hash`](crate::AsKey::key_hash) saves reading them.
    fn reminders(&self, range: HashRange) -> impl Future<Output = Result<Vec<(Key, Vec<u8>)>, BoxError>> + Send;
}

type StoreFuture<'a, T> = BoxFuture<'a, Result<T, BoxError>>;

/// A [`Store`] without its type.
pub(super) trait ErasedStore<T>: Send + Sync {
    fn load<'a>(&'a self, key: &'a Key) -> StoreFuture<'a, Option<StoredEntity<T>>>;
    fn save<'a>(&'a self, entity: &'a Entity<T>) -> StoreFuture<'a, ()>;
    fn may_arrive_late(&self, error: &BoxError) -> bool;
    fn reminders(&self, range: HashRange) -> StoreFuture<'_, Vec<(Key, Vec<u8>)>>;
}

impl<T: EntityState, S: Store<T>> ErasedStore<T> for S {
    fn load<'a>(&'a self, key: &'a Key) -> StoreFuture<'a, Option<StoredEntity<T>>> {
        caught(async move { Store::load(self, key).await })
    }

    fn save<'a>(&'a self, entity: &'a Entity<T>) -> StoreFuture<'a, ()> {
        let reminders = SavedReminders { reminders: entity.reminders().to_vec() }.encode_to_vec();
        let answers = entity.answers().map(Answers::encode_to_vec).unwrap_or_default();
        let stored = entity.exists.then_some(StoredEntity { state: &entity.state, reminders, answers });
        caught(async move { Store::save(self, entity.key(), stored).await })
    }

    fn may_arrive_late(&self, error: &BoxError) -> bool {
        Store::may_arrive_late(self, error)
    }

    fn reminders(&self, range: HashRange) -> StoreFuture<'_, Vec<(Key, Vec<u8>)>> {
        Store::reminders(self, range).boxed()
    }
}

/// Turns a panic of the store into its error.
fn caught<'a, T>(access: impl Future<Output = Result<T, BoxError>> + Send + 'a) -> StoreFuture<'a, T> {
    let error = |panic: Box<dyn std::any::Any + Send>| Err(format!("it panicked: {}", panic_text(&*panic)).into());
    AssertUnwindSafe(access).catch_unwind().map(move |ended| ended.unwrap_or_else(error)).boxed()
}

impl<T: EntityState> Entities<T> {
    /// Prepares the shard to serve at an epoch. Loads no entity.
    pub(super) async fn activate(self: Arc<Self>, epoch: u64) -> Result<(), BoxError> {
        let store = self
            .store
            .as_ref()
            .ok_or("the module is durable, and its entities have no store: call `Entities::store`")?;
        self.doubts.end();
        // After a gap in the epochs, another owner may have written to the store. So may the writer of a checkpoint.
        let last = self.table.epoch.load(Relaxed);
        if last == 0 || last + 1 != epoch || self.class == StateClass::Checkpointed {
            self.table.cells().retain(may_be_unsaved);
            let _turn = self.throttles().loads.acquire().await?;
            let range = self.context.range();
            for (key, encoded) in store.reminders(range).await? {
                if !range.contains(&key) || self.table.cells().get(&key).is_some() {
                    continue;
                }
                match SavedReminders::decode(&*encoded) {
                    Ok(list) => self.table.schedule.set(&key, &list.reminders),
                    Err(error) => self.health.failed(&key, Access::Decode, &error.to_string()),
                }
            }
        }
        if self.is_durable() {
            // The previous owner may have run a version that was not durable.
            Arc::clone(&self).save_all().await?;
        }
        self.table.epoch.store(epoch, Relaxed);
        Ok(())
    }

    /// Saves each entity whose changes the store lacks. No call may be able to begin.
    ///
    /// # Errors
    /// Some entities are not saved. All others are.
    pub(super) async fn save_all(self: Arc<Self>) -> Result<(), BoxError> {
        let unsaved: Vec<Key> =
            self.table.cells().iter().filter(|cell| may_be_unsaved(cell)).map(|cell| cell.key.clone()).collect();
        let flush = |key: Key| Arc::clone(&self).flush(key).boxed();
        let saves = stream::iter(unsaved).map(flush).buffer_unordered(AT_ONCE).boxed();
        let errors: Vec<String> = saves.filter_map(|saved| std::future::ready(saved.err())).collect().await;
        match errors.as_slice() {
            [] => Ok(()),
            [only] => Err(only.clone().into()),
            [first, ..] => Err(format!("{} entities are not saved; {first}", errors.len()).into()),
        }
    }

    async fn flush(self: Arc<Self>, key: Key) -> Result<(), String> {
        let Some(cell) = self.table.cells().get(&key) else { return Ok(()) };
        match cell.entity.try_write() {
            Ok(mut entity) if entity.is_unsaved => self.write(&mut entity).await,
            // A durable entity has all that was answered in its store.
            Err(_) if !self.is_durable() => Err(format!("entity {key:?} is still busy")),
            _ => Ok(()),
        }
    }

    /// Loads an entity, unless it is in memory. Cancel safe.
    pub(super) async fn load(&self, cell: &Cell<T>, entity: &mut Entity<T>) -> Result<(), CallError> {
        let Some(store) = self.store.as_ref().filter(|_| !entity.is_loaded) else { return Ok(()) };
        let key = &cell.key;
        let not_loaded = || CallError::NotLoaded { module: self.context.module().clone() };
        let failed = |access, error: String| {
            self.health.failed(key, access, &error);
            not_loaded()
        };
        let _turn = timeout(self.max_wait, self.throttles().loads.acquire()).await.map_err(|_| {
            CallError::EntitiesFull(format!(
                "entity {key:?} has waited {:?} for its store; {} loads may run at once (`Entities::max_loads`)",
                self.max_wait, self.max_loads
            ))
        })?;
        if self.doubts.has(key) {
            return Err(not_loaded());
        }
        let stored = self.bounded(store.load(key)).await;
        if let Some(stored) = stored.map_err(|error| failed(Access::Load, error))? {
            let damaged = |error: prost::DecodeError| failed(Access::Decode, error.to_string());
            let reminders = SavedReminders::decode(&*stored.reminders).map_err(damaged)?.reminders;
            let answers = Answers::decode(&*stored.answers).map_err(damaged)?;
            entity.set_rare(reminders, answers);
            entity.state = stored.state;
            entity.exists = true;
        }
        entity.is_loaded = true;
        self.health.worked(key, Access::Load);
        self.table.schedule.set(key, entity.reminders());
        self.table.changed(cell);
        Ok(())
    }

    /// Returns whether the store answers for a key. Drops the answer, which may be out of date.
    pub(super) async fn is_loadable(&self, key: &Key) -> bool {
        let Some(store) = &self.store else { return true };
        let _turn = self.throttles().loads.acquire().await;
        self.bounded(store.load(key)).await.is_ok()
    }

    /// Saves the change of a durable entity. If the save fails or the future is dropped, the next call loads the entity
    /// again.
    pub(super) async fn write_through(&self, cell: &Cell<T>, entity: &mut Entity<T>) -> Result<(), CallError> {
        // Until the store has answered, it may have the old reminders or the new ones.
        self.table.schedule.add(&cell.key, entity.reminders());
        self.table.changed(cell);
        let mut changed = entity.unload();
        self.save(&mut changed).await?;
        changed.shrink();
        *entity = changed;
        self.table.schedule.set(&cell.key, entity.reminders());
        Ok(())
    }

    /// Saves an entity while the shard serves. Not cancel safe: if the future is dropped, the key is in doubt.
    pub(super) async fn save(&self, entity: &mut Entity<T>) -> Result<(), CallError> {
        let is_saved = !self.doubts.has(entity.key()) && self.write(entity).await.is_ok();
        is_saved.then_some(()).ok_or_else(|| CallError::NotSaved { module: self.context.module().clone() })
    }

    /// Writes an entity to the store. The error is a text for operators.
    async fn write(&self, entity: &mut Entity<T>) -> Result<(), String> {
        let Some(store) = &self.store else { return Ok(()) };
        let under_way = self.doubts.save_begins(entity.key());
        let save = store.save(entity).inspect(|saved| {
            if !saved.as_ref().is_err_and(|error| store.may_arrive_late(error)) {
                under_way.end();
            }
        });
        if let Err(error) = self.bounded(save.boxed()).await {
            // The fence may have refused the save. The table's other entities are then out of date too.
            self.table.epoch.store(0, Relaxed);
            self.health.failed(entity.key(), Access::Save, &error);
            return Err(Access::Save.describe(entity.key(), &error));
        }
        entity.is_unsaved = false;
        self.health.worked(entity.key(), Access::Save);
        Ok(())
    }

    /// Waits for the store's answer. The error is a text for operators.
    async fn bounded<R>(&self, access: StoreFuture<'_, R>) -> Result<R, String> {
        let limit = self.store_timeout;
        let answer = timeout(limit, access).await;
        let answer = answer.map_err(|_| format!("it has not answered within {limit:?} (`Entities::store_timeout`)"))?;
        answer.map_err(|error| with_causes(&*error))
    }
}

/// Returns whether the store may lack a change of a cell's entity.
fn may_be_unsaved<T>(cell: &Cell<T>) -> bool {
    cell.entity.try_read().map_or(true, |entity| entity.is_unsaved)
}

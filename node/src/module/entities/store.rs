//! Loads and saves entities, in the node's store or in one of the module's own.
//!
//! **Invariant:** the loads and saves of one key never overlap, and a move waits for them. A save that may still reach the
//! database counts as under way. The node's store settles it by a later batch. Any other store needs a new epoch: see `doubt`.

use std::{
    collections::BTreeSet,
    panic::AssertUnwindSafe,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use futures_util::{FutureExt as _, StreamExt as _, TryFutureExt as _, future::BoxFuture, stream};
use outpost_placement::StateClass;
use outpost_proto::{shard::Key, text::with_causes};
use prost::Message as _;
use tokio::time::{Instant, timeout};
use tracing::{Instrument as _, Span, info_span};

use super::{
    Entities, Entity, EntityState,
    answers::Answers,
    eviction::AT_ONCE,
    node_rows::NodeRows,
    own_store::{ErasedStore, StoredEntity},
    reminder::SavedReminders,
    store_health::Access,
    table::Cell,
};
use crate::{
    BoxError,
    context::{CallContext, error::CallError, panics::panic_text},
    module::unknown_fields::Decoded,
    store::batch::Change,
};

/// The store behind the entities of a shard.
pub(super) enum Backing<T> {
    Node(NodeRows),
    Own(Box<dyn ErasedStore<T>>),
}

pub(super) type StoreFuture<'a, T> = BoxFuture<'a, Result<T, BoxError>>;

/// The reason why an entity was not saved. The texts are for people.
#[derive(Debug, thiserror::Error)]
enum Unsaved {
    /// The state would not be read back. The store was not asked.
    #[error("{0}")]
    State(String),
    #[error("{0}")]
    Store(String),
}

/// Turns a panic of the store into its error.
pub(super) fn caught<'a, T>(access: impl Future<Output = Result<T, BoxError>> + Send + 'a) -> StoreFuture<'a, T> {
    let error = |panic: Box<dyn std::any::Any + Send>| Err(format!("it panicked: {}", panic_text(&*panic)).into());
    AssertUnwindSafe(access).catch_unwind().map(move |ended| ended.unwrap_or_else(error)).boxed()
}

impl<T: EntityState> Entities<T> {
    /// Prepares the shard to serve at an epoch. Loads no entity.
    pub(super) async fn activate(self: Arc<Self>, epoch: u64) -> Result<(), BoxError> {
        match &self.store {
            None => return Err("the module is durable, and this node has no store; set `store.url`".into()),
            Some(Backing::Node(rows)) => self.activate_in_node_store(rows).await?,
            Some(Backing::Own(store)) => self.activate_in_own_store(&**store, epoch).await?,
        }
        if self.is_durable() {
            // The previous owner may have run a version that was not durable.
            Arc::clone(&self).save_all().await?;
        }
        self.table.epoch.store(epoch, Relaxed);
        Ok(())
    }

    async fn activate_in_node_store(&self, rows: &NodeRows) -> Result<(), BoxError> {
        rows.raise(&self.context).await?;
        if let Some(courier) = &self.courier {
            courier.activate().await?;
        }
        self.table.cells().retain(may_be_unsaved);
        let awake: BTreeSet<Key> = self.table.cells().iter().map(|cell| cell.key.clone()).collect();
        self.table.schedule.retain(|key| awake.contains(key));
        Ok(())
    }

    async fn activate_in_own_store(&self, store: &dyn ErasedStore<T>, epoch: u64) -> Result<(), BoxError> {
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
        Ok(())
    }

    /// Returns the shard's rows, if they are in the node's store.
    pub(super) fn node_rows(&self) -> Option<&NodeRows> {
        if let Some(Backing::Node(rows)) = &self.store { Some(rows) } else { None }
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
            Ok(mut entity) if entity.is_unsaved => self.write(&mut entity).await.map_err(|error| error.to_string()),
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
        let stored = self.read(store, key).await;
        if let Some(stored) = stored.map_err(|error| failed(Access::Load, error))? {
            let damaged = |error: prost::DecodeError| failed(Access::Decode, error.to_string());
            let reminders = SavedReminders::decode(&*stored.reminders).map_err(damaged)?.reminders;
            let answers = Answers::decode(&*stored.answers).map_err(damaged)?;
            entity.restore(stored.state, reminders, answers);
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
        self.read(store, key).await.is_ok()
    }

    async fn read(&self, store: &Backing<T>, key: &Key) -> Result<Option<StoredEntity<Decoded<T>>>, String> {
        let load = match store {
            Backing::Node(rows) => caught(rows.load(key, &self.table.versions, &self.sizes)),
            Backing::Own(store) => store.load(key),
        };
        self.bounded(|| info_span!("store.load"), load).await
    }

    /// Saves the change of a durable entity. If the save fails or the future is dropped, the next call loads the entity
    /// again. So it does if the store has left the change out, since its call was a repeat.
    pub(super) async fn write_through(&self, cell: &Cell<T>, entity: &mut Entity<T>) -> Result<(), CallError> {
        // Until the store has answered, it may have the old reminders or the new ones.
        self.table.schedule.add(&cell.key, entity.reminders());
        self.table.changed(cell);
        let mut changed = entity.unload();
        self.save(&mut changed).await?;
        if changed.is_loaded {
            changed.shrink();
            *entity = changed;
            self.table.schedule.set(&cell.key, entity.reminders());
        }
        Ok(())
    }

    /// Saves an entity while the shard serves. Not cancel safe: if the future is dropped, the key is in doubt.
    pub(super) async fn save(&self, entity: &mut Entity<T>) -> Result<(), CallError> {
        let module = || self.context.module().clone();
        if self.doubts.has(entity.key()) {
            return Err(CallError::NotSaved { module: module() });
        }
        self.write(entity).await.map_err(|unsaved| match unsaved {
            Unsaved::State(problem) => {
                tracing::warn!(module = %module(), key = ?entity.key(), "a change was undone: {problem}");
                CallError::Unsavable { module: module(), problem }
            }
            Unsaved::Store(_) => CallError::NotSaved { module: module() },
        })
    }

    /// Writes an entity to the store.
    async fn write(&self, entity: &mut Entity<T>) -> Result<(), Unsaved> {
        let save = match &self.store {
            None => return Ok(()),
            Some(Backing::Node(rows)) => {
                let change = NodeRows::change(entity, &self.table.versions).map_err(Unsaved::State)?;
                self.sizes.admit(&change).map_err(Unsaved::State)?;
                let calls = entity.take_sent();
                let courier = self.courier.as_ref().filter(|_| !calls.is_empty());
                let staged = courier.map(|courier| courier.stage(entity.key(), calls));
                let sent = staged.as_ref().map(|staged| staged.entries.clone()).unwrap_or_default();
                let confirm = |is_saved: &bool| staged.map_or((), |staged| staged.end(*is_saved));
                rows.save(Change { sent, ..change }, &self.context).inspect_ok(confirm).boxed()
            }
            Some(Backing::Own(store)) => {
                let under_way = self.doubts.save_begins(entity.key());
                let save = store.save(entity).inspect(|saved| {
                    if !saved.as_ref().is_err_and(|error| store.may_arrive_late(error)) {
                        under_way.end();
                    }
                });
                save.map_ok(|()| true).boxed()
            }
        };
        let is_applied = self.bounded(|| info_span!("store.save"), save).await.map_err(|error| {
            // The fence may have refused the save. The table's other entities are then out of date too.
            self.table.epoch.store(0, Relaxed);
            self.health.failed(entity.key(), Access::Save, &error);
            Unsaved::Store(Access::Save.describe(entity.key(), &error))
        })?;
        entity.is_loaded &= is_applied;
        entity.is_unsaved = false;
        self.health.worked(entity.key(), Access::Save);
        Ok(())
    }

    /// Waits for the store's answer, and counts the time. The error is a text for operators.
    pub(super) async fn bounded<R>(&self, span: fn() -> Span, access: StoreFuture<'_, R>) -> Result<R, String> {
        let limit = self.store_timeout;
        let span = if CallContext::is_recorded() { span() } else { Span::none() };
        let began = Instant::now();
        let answer = timeout(limit, access).instrument(span).await;
        let metrics = &self.context.tasks.supervisor().facts.observer.metrics;
        metrics.store_us.fetch_add(began.elapsed().as_micros() as u64, Relaxed);
        let answer = answer.map_err(|_| format!("it has not answered within {limit:?} (`Entities::store_timeout`)"))?;
        answer.map_err(|error| with_causes(&*error))
    }
}

/// Returns whether the store may lack a change of a cell's entity.
pub(super) fn may_be_unsaved<T>(cell: &Cell<T>) -> bool {
    cell.entity.try_read().map_or(true, |entity| entity.is_unsaved)
}

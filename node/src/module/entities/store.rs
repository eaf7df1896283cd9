//! Defines [`Store`], and loads and saves entities.
//!
//! **Invariant:** the loads and saves of one key never overlap, and a move waits for them. A save runs as a task: if it
//! ended with its caller, the store might still apply it after a later one.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, future::BoxFuture, stream};
use outpost_proto::{
    shard::{HashRange, Key},
    text::with_causes,
};
use prost::Message as _;
use tokio::{sync::oneshot, time::timeout};
use tonic::Status;

use super::{Entities, Entity, EntityState, eviction::AT_ONCE, reminder::KeptList, table::Cell};
use crate::{BoxError, placement::StateClass};

/// An entity as a store keeps it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stored<T> {
    /// The state.
    pub state: T,
    /// The entity's reminders, encoded. Empty if it has none. Save them in the same transaction as the state.
    pub reminders: Vec<u8>,
}

/// The database behind the entities of a shard.
///
/// An error is logged, and its call fails with UNAVAILABLE. A replaced owner may still save, so a store should
/// [fence](crate::fence) its writes.
pub trait Store<T>: Send + Sync + 'static {
    /// Returns an entity, or `None` for a new key. The future is dropped if the call ends first.
    fn load(&self, key: &Key) -> impl Future<Output = Result<Option<Stored<T>>, BoxError>> + Send;

    /// Writes an entity, or deletes it if it is `None`. The future runs to its end even if the call does not.
    fn save(&self, key: &Key, entity: Option<Stored<&T>>) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Returns the key and the [`Stored::reminders`] of each entity in `range` that has some. A shard asks before it
    /// serves after a crash. Keys outside the range are ignored, but a column with
    /// [`key_hash`](crate::AsKey::key_hash) saves reading them.
    fn reminders(&self, range: HashRange) -> impl Future<Output = Result<Vec<(Key, Vec<u8>)>, BoxError>> + Send;
}

type Answer<'a, T> = BoxFuture<'a, Result<T, BoxError>>;

/// A [`Store`] without its type.
pub(super) trait ErasedStore<T>: Send + Sync {
    fn load<'a>(&'a self, key: &'a Key) -> Answer<'a, Option<Stored<T>>>;
    fn save<'a>(&'a self, entity: &'a Entity<T>) -> Answer<'a, ()>;
    fn reminders(&self, range: HashRange) -> Answer<'_, Vec<(Key, Vec<u8>)>>;
}

impl<T: EntityState, S: Store<T>> ErasedStore<T> for S {
    fn load<'a>(&'a self, key: &'a Key) -> Answer<'a, Option<Stored<T>>> {
        Store::load(self, key).boxed()
    }

    fn save<'a>(&'a self, entity: &'a Entity<T>) -> Answer<'a, ()> {
        let reminders = KeptList { reminders: entity.reminders().to_vec() }.encode_to_vec();
        Store::save(self, entity.key(), entity.exists.then_some(Stored { state: &entity.state, reminders })).boxed()
    }

    fn reminders(&self, range: HashRange) -> Answer<'_, Vec<(Key, Vec<u8>)>> {
        Store::reminders(self, range).boxed()
    }
}

impl<T: EntityState> Entities<T> {
    /// Prepares the shard to serve at an epoch. Loads no entity.
    pub(super) async fn activate(self: Arc<Self>, epoch: u64) -> Result<(), BoxError> {
        let store = self
            .store
            .as_ref()
            .ok_or("the module is durable, and its entities have no store: call `Entities::store`")?;
        let is_unsaved = |cell: &Cell<T>| cell.entity.try_read().map_or(true, |entity| entity.is_unsaved);
        // After a gap in the epochs, another owner may have written to the store. So may the writer of a checkpoint.
        let last = self.table.epoch.load(Relaxed);
        if last == 0 || last + 1 != epoch || self.class == StateClass::Checkpointed {
            self.table.cells().retain(is_unsaved);
            let (_turn, range) = (self.throttles().loads.acquire().await?, self.context.range());
            for (key, encoded) in store.reminders(range).await? {
                if range.contains(&key) && self.table.cells().get(&key).is_none() {
                    self.table.schedule.set(&key, &KeptList::decode(&*encoded)?.reminders);
                }
            }
        }
        if self.is_durable() {
            // The previous owner may have run a version that was not durable.
            let unsaved: Vec<Key> =
                self.table.cells().iter().filter(|cell| is_unsaved(cell)).map(|cell| cell.key.clone()).collect();
            stream::iter(unsaved).map(Ok).try_for_each_concurrent(AT_ONCE, |key| self.flush(key).boxed()).await?;
        }
        self.table.epoch.store(epoch, Relaxed);
        Ok(())
    }

    async fn flush(&self, key: Key) -> Result<(), Status> {
        let Some(cell) = self.table.cells().get(&key) else { return Ok(()) };
        match cell.entity.try_write() {
            Ok(mut entity) if entity.is_unsaved => self.save(&mut entity).await,
            _ => Ok(()),
        }
    }

    /// Loads an entity, unless it is in memory. Cancel safe.
    pub(super) async fn load(&self, cell: &Cell<T>, entity: &mut Entity<T>) -> Result<(), Status> {
        let Some(store) = self.store.as_ref().filter(|_| !entity.is_loaded) else { return Ok(()) };
        let turn = async {
            if let Some(saving) = entity.rare.as_mut().and_then(|rare| rare.saving.as_mut()) {
                // The save drops the sender when it ends.
                let _ = saving.await;
            }
            entity.rare = None;
            self.throttles().loads.acquire().await
        };
        let _turn = timeout(self.max_wait, turn).await.map_err(|_| {
            let (key, wait, loads) = (&cell.key, self.max_wait, self.max_loads);
            Status::resource_exhausted(format!("entity {key:?} has waited {wait:?} for its store; {loads} loads may run at once (`Entities::max_loads`)"))
        })?;
        if let Some(Stored { state, reminders }) =
            store.load(&cell.key).await.map_err(|error| self.failed("load", &error))?
        {
            entity.set_reminders(
                KeptList::decode(&*reminders).map_err(|error| self.failed("load", &error.into()))?.reminders,
            );
            (entity.state, entity.exists) = (state, true);
        }
        entity.is_loaded = true;
        self.table.schedule.set(&cell.key, entity.reminders());
        self.table.changed(cell);
        Ok(())
    }

    /// Saves the change of a call. If the save fails or the future is dropped, the next call loads the entity again.
    pub(super) async fn write_through(
        self: &Arc<Self>,
        cell: &Arc<Cell<T>>,
        entity: &mut Entity<T>,
    ) -> Result<(), Status> {
        // Until the store has answered, it may have the old reminders or the new ones.
        let schedule = &self.table.schedule;
        schedule.set(&cell.key, &[&schedule.of(&cell.key), entity.reminders()].concat());
        let (mut taken, (ended, saving)) = (entity.unload(), oneshot::channel());
        (entity.rare.get_or_insert_default().saving, entity.is_touched) = (Some(saving), true);
        let (this, in_use) = (Arc::clone(self), Arc::clone(cell));
        let saved = self.finish(async move {
            let _until_the_end = (ended, in_use);
            this.save(&mut taken).await.map(|()| taken)
        });
        *entity =
            saved.await.ok_or_else(|| Status::unavailable("the entity may not be saved: its store panicked"))??;
        Ok(())
    }

    pub(super) async fn save(&self, entity: &mut Entity<T>) -> Result<(), Status> {
        if let Some(store) = &self.store {
            store.save(entity).await.map_err(|error| self.failed("save", &error))?;
        }
        entity.is_unsaved = false;
        Ok(())
    }

    /// Runs work inside the gate, to its end even if the future is dropped. Returns `None` if the work panics.
    pub(super) async fn finish<R: Send + 'static>(&self, work: impl Future<Output = R> + Send + 'static) -> Option<R> {
        let (inside, (done, result)) = (self.context.tasks.gate().part(), oneshot::channel());
        self.context.spawn("save", async move {
            let _inside = inside;
            // The caller may have gone.
            let _ = done.send(work.await);
        });
        result.await.ok()
    }

    /// Logs an error of the store. Callers do not get its text, which may tell of the database.
    fn failed(&self, verb: &str, error: &BoxError) -> Status {
        tracing::error!(module = %self.context.module(), error = with_causes(&**error), "the store can't {verb} an entity");
        Status::unavailable(format!("the store of `{}` has failed to {verb} the entity", self.context.module()))
    }
}

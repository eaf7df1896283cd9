//! Carries out the orders of operators in a shard's own task. The admin API may not run a module's code itself.

use std::sync::Arc;

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, future::BoxFuture, stream};
use outpost_proto::{admin::v1::StoredEntity, shard::Key};
use prost::Message as _;
use tokio::time::timeout;

use super::{Entities, Entity, EntityState, answers::Answers, node_rows::NodeRows, reminder::SavedReminders};
use crate::{
    host::census::{Action, Order, OrderError},
    module::format::Format,
};

/// The most entities of one order that are written at a time.
const PUT_AT_ONCE: usize = 64;
/// The reason why a part of an order has not come to its end.
const CUT: &str = "the shard moves or restarts, or the module has panicked";

impl<T: EntityState> Entities<T> {
    /// Carries out one order after the other. Never returns.
    pub(super) async fn obey_orders(self: &Arc<Self>) {
        loop {
            let Order { action, done } = self.table.orders.next().await;
            let result = match action {
                Action::Unpark(selection, action) => self.unpark(&selection, action).await.map_err(OrderError::Failed),
                Action::Check(entities) => self.check_all(entities).await.map(|()| 0),
                Action::Put { entities, overwrite } => {
                    self.put_all(entities, overwrite).await.map_err(OrderError::Failed)
                }
            };
            // The operator may have gone.
            let _ = done.send(result);
        }
    }

    /// Runs a part of an order to its end, inside the gate.
    pub(super) fn finish_order(
        &self,
        part: BoxFuture<'static, Result<u64, String>>,
    ) -> BoxFuture<'_, Result<u64, String>> {
        self.finish("an order", part).map(|ended| ended.unwrap_or_else(|| Err(CUT.to_owned()))).boxed()
    }

    async fn check_all(self: &Arc<Self>, entities: Vec<StoredEntity>) -> Result<(), OrderError> {
        let this = Arc::clone(self);
        let check = async move { entities.into_iter().try_for_each(|it| this.entity_of(it).map(drop)) };
        let checked = self.finish("an order", check.boxed()).await;
        checked.ok_or_else(|| OrderError::Failed(CUT.to_owned()))?.map_err(OrderError::Unreadable)
    }

    async fn put_all(self: &Arc<Self>, entities: Vec<StoredEntity>, overwrite: bool) -> Result<u64, String> {
        let put = |stored| self.finish_order(Arc::clone(self).put(stored, overwrite).boxed());
        let counts = stream::iter(entities).map(put).buffer_unordered(PUT_AT_ONCE).boxed();
        Ok(counts.try_collect::<Vec<u64>>().await?.into_iter().sum())
    }

    /// Writes or deletes one entity, between two of its calls. Returns 1, or 0 if the entity stays as it is.
    async fn put(self: Arc<Self>, stored: StoredEntity, overwrite: bool) -> Result<u64, String> {
        let new = self.entity_of(stored)?;
        let key = new.key().clone();
        let failed = |error: &dyn ToString| format!("entity {key:?}: {}", error.to_string());
        let cell = self.open_cell(key.clone()).await.map_err(|error| failed(&error))?;
        let mut entity = timeout(self.max_wait, cell.entity.write()).await.map_err(|_| failed(&"it is busy"))?;
        // A row that can't be loaded can still be replaced.
        if !overwrite {
            self.load(&cell, &mut entity).await.map_err(|error| failed(&error))?;
        }
        let is_written = overwrite || !entity.exists;
        if is_written {
            *entity = new;
            let written = self.write_through(&cell, &mut entity).await;
            // No method has run, so nobody has notified the watchers. A write that failed may still have been committed.
            self.topics.invalidate();
            written.map_err(|error| failed(&error))?;
        }
        // An import must not fill the memory.
        self.put_to_sleep(&cell, &entity);
        Ok(is_written.into())
    }

    /// Reads an entity of an operator, and checks that it could be saved.
    fn entity_of(&self, stored: StoredEntity) -> Result<Entity<T>, String> {
        let key = Key::new(&stored.key);
        let failed = |error: String| format!("entity {key:?}: {error}");
        let mut entity = Entity::<T>::empty(key.clone(), true);
        if let Some(state) = stored.state {
            let decoded = self.table.versions.read(stored.version, Format::Json, state.as_bytes()).map_err(failed)?;
            let reminders = SavedReminders::decode(&*stored.reminders).map_err(|error| failed(error.to_string()))?;
            entity.restore(decoded, reminders.reminders, Answers::default());
            let change = NodeRows::change(&mut entity, &self.table.versions).map_err(failed)?;
            super::sizes::check(&change).map_err(failed)?;
        }
        Ok(entity)
    }
}

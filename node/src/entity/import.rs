//! Writes and deletes entities for operators, in a task of their shard.

use std::{fmt::Display, sync::Arc};

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use outpost_proto::{admin::v1::StoredEntity, shard::Key};
use prost::Message as _;

use super::{
    error::EntityError,
    live::LiveEntities,
    sizes, storage,
    transaction::{Receipts, Transaction},
    value::{Entity, EntityState},
    versions::Versions,
};
use crate::{
    broadcast::hub::Hub,
    context::error::CallError,
    delivery::reminders::reminder::SavedReminders,
    host::{
        census::Import,
        inbox::{OrderError, OrderResult},
    },
    state::format::Format,
};

/// The maximum number of entities of one import that are written at a time.
const MAX_WRITES: usize = 64;

/// Carries out an import. Returns the number of entities that it has written.
pub(super) async fn run<T: EntityState>(
    entities: Arc<LiveEntities<T>>,
    topics: Arc<Hub>,
    import: Import,
) -> OrderResult {
    let tasks = entities.context.tasks.clone();
    match import {
        Import::Check(stored) => {
            let check = async move {
                for stored in stored {
                    decode(&stored, &entities.table.versions)
                        .map_err(|error| OrderError::Unreadable(describe(&stored, &error)))?;
                }
                Ok(0)
            };
            tasks.finish_order(check.boxed()).await
        }
        Import::Put { entities: stored, overwrite } => {
            let writes = stream::iter(stored).map(move |stored| {
                tasks.finish_order(put(Arc::clone(&entities), Arc::clone(&topics), stored, overwrite).boxed())
            });
            Ok(writes.boxed().buffer_unordered(MAX_WRITES).try_collect::<Vec<u64>>().await?.into_iter().sum())
        }
    }
}

/// Writes or deletes one entity, between two of its calls. Returns 1, or 0 if the entity stays as it is.
async fn put<T: EntityState>(
    entities: Arc<LiveEntities<T>>,
    topics: Arc<Hub>,
    stored: StoredEntity,
    overwrite: bool,
) -> OrderResult {
    let entity =
        decode(&stored, &entities.table.versions).map_err(|error| OrderError::Failed(describe(&stored, &error)))?;
    let written = write(&entities, &topics, entity, overwrite).await;
    written.map(u64::from).map_err(|error| OrderError::Failed(describe(&stored, &error)))
}

async fn write<T: EntityState>(
    entities: &LiveEntities<T>,
    topics: &Hub,
    entity: Entity<T>,
    overwrite: bool,
) -> Result<bool, CallError> {
    let cell = entities.open_cell(entity.key().clone()).await?;
    let mut locked = entities.lock(&cell).await?;
    // A row that can't be loaded can still be replaced.
    if !overwrite {
        entities.load(&cell, &mut locked).await?;
    }
    let is_written = overwrite || locked.as_ref().is_none_or(|old| !old.exists);
    if is_written {
        let written =
            Transaction::replace(entities, &cell, locked, entity).commit(Receipts::default(), Vec::new()).await;
        // No method has run, so nobody has notified the watchers. A write that failed may still have been committed.
        topics.invalidate();
        written?;
    } else {
        drop(locked);
    }
    // An import must not fill the memory.
    entities.evict(&cell);
    Ok(is_written)
}

/// Reads an entity of an operator, and checks that it could be saved.
fn decode<T: EntityState>(stored: &StoredEntity, versions: &Versions<T>) -> Result<Entity<T>, EntityError> {
    let key = Key::new(&stored.key);
    let Some(state) = &stored.state else { return Ok(Entity::empty(key)) };
    let decoded = versions.read(stored.version, Format::Json, state.as_bytes())?;
    let reminders = SavedReminders::decode(&*stored.reminders)?.reminders;
    let entity = Entity::restored(key, decoded, reminders);
    sizes::check(&storage::encode(&entity, versions)?)?;
    Ok(entity)
}

fn describe(stored: &StoredEntity, error: &dyn Display) -> String {
    format!("entity {:?}: {error}", Key::new(&stored.key))
}

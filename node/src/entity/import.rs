//! Applies operator requests to import or delete entities. These run in a task that belongs to the shard.

use std::{fmt::Display, sync::Arc};

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use outpost_proto::{admin::v1::StoredEntity, shard::Key};
use prost::Message as _;

use super::{
    error::EntityError,
    live::EntityRuntime,
    sizes, storage,
    transaction::{DedupeRecords, EntityTransaction},
    value::{Entity, EntityState},
    versions::Versions,
};
use crate::{
    broadcast::hub::BroadcastHub,
    context::error::CallError,
    delivery::reminders::reminder::SavedReminders,
    host::{
        entity_admin::Import,
        inbox::{CommandError, CommandResult},
    },
    state::format::StateFormat,
};

/// Maximum number of entities written concurrently by one import.
const MAX_WRITES: usize = 64;

/// Runs an import and returns the number of entities written.
pub(super) async fn run<T: EntityState>(
    entities: Arc<EntityRuntime<T>>,
    topics: Arc<BroadcastHub>,
    import: Import,
) -> CommandResult {
    let tasks = entities.context.tasks.clone();
    match import {
        Import::Check(stored) => {
            let check = async move {
                for stored in stored {
                    decode(&stored, &entities.table.versions)
                        .map_err(|error| CommandError::Unreadable(describe(&stored, &error)))?;
                }
                Ok(0)
            };
            tasks.finish_command(check.boxed()).await
        }
        Import::Put { entities: stored, overwrite } => {
            let writes = stream::iter(stored).map(move |stored| {
                tasks.finish_command(put(Arc::clone(&entities), Arc::clone(&topics), stored, overwrite).boxed())
            });
            Ok(writes.boxed().buffer_unordered(MAX_WRITES).try_collect::<Vec<u64>>().await?.into_iter().sum())
        }
    }
}

/// Writes or deletes a single entity while holding its lock.
///
/// Returns 1 if the entity was written, or 0 if it was skipped because it already exists.
async fn put<T: EntityState>(
    entities: Arc<EntityRuntime<T>>,
    topics: Arc<BroadcastHub>,
    stored: StoredEntity,
    overwrite: bool,
) -> CommandResult {
    let entity =
        decode(&stored, &entities.table.versions).map_err(|error| CommandError::Failed(describe(&stored, &error)))?;
    let written = write(&entities, &topics, entity, overwrite).await;
    written.map(u64::from).map_err(|error| CommandError::Failed(describe(&stored, &error)))
}

async fn write<T: EntityState>(
    entities: &EntityRuntime<T>,
    topics: &BroadcastHub,
    entity: Entity<T>,
    overwrite: bool,
) -> Result<bool, CallError> {
    let cell = entities.open_cell(entity.key().clone()).await?;
    let mut locked = entities.lock(&cell).await?;
    // Skip the load when overwriting, so that an unreadable row can still be replaced.
    if !overwrite {
        entities.load(&cell, &mut locked).await?;
    }
    let is_written = overwrite || locked.as_ref().is_none_or(|old| !old.exists);
    if is_written {
        let written = EntityTransaction::replace(entities, &cell, locked, entity)
            .commit(DedupeRecords::default(), Vec::new())
            .await;
        // No method ran, so watchers haven't been notified. Do this even on error, since the write may still have been
        // committed.
        topics.invalidate();
        written?;
    } else {
        drop(locked);
    }
    // Evict the entity right away so that a large import doesn't fill up memory.
    entities.evict(&cell);
    Ok(is_written)
}

/// Decodes an imported entity and verifies that it can be saved.
fn decode<T: EntityState>(stored: &StoredEntity, versions: &Versions<T>) -> Result<Entity<T>, EntityError> {
    let key = Key::new(&stored.key);
    let Some(state) = &stored.state else { return Ok(Entity::empty(key)) };
    let decoded = versions.read(stored.version, StateFormat::Json, state.as_bytes())?;
    let reminders = SavedReminders::decode(&*stored.reminders)?.reminders;
    let entity = Entity::restored(key, decoded, reminders);
    sizes::check(&storage::encode(&entity, versions)?)?;
    Ok(entity)
}

fn describe(stored: &StoredEntity, error: &dyn Display) -> String {
    format!("entity {:?}: {error}", Key::new(&stored.key))
}

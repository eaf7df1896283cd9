//! Applies operator requests to import or delete entities. These run in a task that belongs to the shard.
//!
//! An entity's rows may span many requests, each of which is one commit. Until the last one, the entity's metadata
//! holds the ID of the import. That is how later requests know that the entity was not skipped, even after a move, and
//! how a rerun finds an entity whose rows are incomplete.
//!
//! The store preserves unknown fields, but in a file, one may be a misspelling of a field that then gets its default.
//! Only the operator can tell the two apart, so an import has to name the unknown fields that it allows.

use std::{
    collections::BTreeMap,
    fmt::Display,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use outpost_call::{
    context::{error::CallError, panics::panic_text},
    host::{
        entity_admin::Import,
        inbox::{CommandError, CommandResult},
    },
};
use outpost_core::BoxError;
use outpost_module::{broadcast::hub::BroadcastHub, data::CollectionDefinition, state::format::StateFormat};
use outpost_proto::{
    admin::v1::{StoredEntity, StoredRow},
    shard::Key,
};
use outpost_store::batch::RowValue;
use prost::Message as _;

use crate::{
    delivery::reminders::reminder::SavedReminders,
    erased::BoxedEntity,
    error::{EntityError, IndexError, QueryError},
    instance::EntityRuntime,
    metadata::PendingRows,
    model::EntityModel,
    query::{ordered::MAX_VALUE_LEN, value_text},
    transaction::{DedupeRecords, EntityTransaction, sizes, storage},
    value::Entity,
};

/// Maximum number of entities written concurrently by one import.
const MAX_WRITES: usize = 64;

/// The reason why a module does not accept an imported entity.
#[derive(Debug, thiserror::Error)]
enum ImportError {
    #[error(transparent)]
    Entity(#[from] EntityError),
    #[error(transparent)]
    Index(#[from] IndexError),
    #[error(transparent)]
    Limit(#[from] QueryError),
    #[error(
        "collection `{0}` is not declared; register it with `Module::collection`, or remove its rows and its entry in \
         `last_positions` from the file"
    )]
    UndeclaredCollection(String),
    #[error("row {position} of collection `{name}`: {problem}")]
    Row { name: &'static str, position: String, line: u64, problem: BoxError },
    #[error("unknown {fields}; correct the file, or pass `{flags}` to accept what another release has written")]
    UnknownFields { fields: String, flags: String },
    #[error("last position of collection `{name}`: {problem}")]
    LastPosition { name: &'static str, problem: value_text::ParseValueError },
}

/// An entity from an import, which has been validated.
struct ImportedEntity {
    /// The new version of the entity, or `None` if only rows are added.
    entity: Option<BoxedEntity>,
    rows: PendingRows,
}

/// Runs an import and returns the number of entities written.
pub(crate) async fn run(entities: Arc<EntityRuntime>, topics: Arc<BroadcastHub>, import: Import) -> CommandResult {
    let tasks = entities.context.tasks.clone();
    match import {
        Import::Check { entities: stored, allowed_fields } => {
            tasks.finish_command(check(entities, stored, allowed_fields).boxed()).await
        }
        Import::Put { entities: stored, allowed_fields, overwrite, id } => {
            let writes = stream::iter(stored).map(move |stored| {
                let allowed = allowed_fields.clone();
                let write = put(Arc::clone(&entities), Arc::clone(&topics), stored, allowed, overwrite, id.clone());
                tasks.finish_command(write.boxed())
            });
            Ok(writes.boxed().buffer_unordered(MAX_WRITES).try_collect::<Vec<u64>>().await?.into_iter().sum())
        }
    }
}

/// Validates entities without writing them. Conflicts in a unique index are only detected by the write.
async fn check(entities: Arc<EntityRuntime>, stored: Vec<StoredEntity>, allowed: Vec<String>) -> CommandResult {
    for stored in stored {
        decode(&entities, &stored, &allowed).map_err(|error| refusal(&stored, &error))?;
        if let Some(storage) = &entities.storage
            && stored.state.is_some()
        {
            storage.check_not_deleted(&Key::new(&stored.key)).await.map_err(|error| write_error(&stored, &error))?;
        }
    }
    Ok(0)
}

/// Writes or deletes a single entity while holding its lock.
///
/// Returns 1 if the entity was written, or 0 if it already exists or if `stored` only continues its rows.
async fn put(
    entities: Arc<EntityRuntime>,
    topics: Arc<BroadcastHub>,
    stored: StoredEntity,
    allowed: Vec<String>,
    overwrite: bool,
    id: Vec<u8>,
) -> CommandResult {
    let mut imported = decode(&entities, &stored, &allowed).map_err(|error| refusal(&stored, &error))?;
    imported.rows.unfinished_import = Some(if stored.has_more_rows { id.clone() } else { Vec::new() });
    match write(&entities, &topics, Key::new(&stored.key), imported, overwrite, &id).await {
        Ok(is_written) => Ok(u64::from(is_written && !stored.is_continuation)),
        Err(error) => Err(write_error(&stored, &error)),
    }
}

async fn write(
    entities: &EntityRuntime,
    topics: &BroadcastHub,
    key: Key,
    ImportedEntity { entity, rows }: ImportedEntity,
    overwrite: bool,
    id: &[u8],
) -> Result<bool, CallError> {
    let cell = entities.open_cell(key).await?;
    let mut locked = entities.lock(&cell).await?;
    // Skip the load when overwriting, so that an unreadable row can still be replaced.
    if !overwrite || entity.is_none() {
        entities.load(&cell, &mut locked).await?;
    }
    let exists = locked.as_ref().is_some_and(|old| old.exists);
    let unfinished = locked.as_ref().map_or(&[][..], |old| &old.stored_metadata().unfinished_import[..]);
    // An entity's first request takes over from any import that was interrupted, and keeps the current state.
    let is_resumed = !unfinished.is_empty() && (entity.is_some() || unfinished == id);
    let transaction = match entity {
        Some(mut entity) if overwrite || !exists => {
            entity.set_rows(rows);
            EntityTransaction::replace(entities, &cell, locked, entity).await?
        }
        _ if is_resumed => {
            let mut transaction = EntityTransaction::begin(entities, &cell, locked);
            transaction.entity.set_rows(rows);
            transaction
        }
        _ => {
            drop(locked);
            entities.evict(&cell);
            return Ok(false);
        }
    };
    let written = transaction.commit(DedupeRecords::default(), Vec::new()).await;
    // No method ran, so watchers haven't been notified. Do this even on error, since the write may still have been
    // committed.
    topics.invalidate(&[]);
    written?;
    // Evict the entity right away so that a large import doesn't fill up memory.
    entities.evict(&cell);
    Ok(true)
}

/// Decodes an imported entity and verifies that it can be saved. `allowed` names the unknown fields that it may have.
fn decode(entities: &EntityRuntime, stored: &StoredEntity, allowed: &[String]) -> Result<ImportedEntity, ImportError> {
    let model = entities.storage.as_ref().map(|storage| &*storage.model);
    if stored.is_continuation {
        return Ok(ImportedEntity { entity: None, rows: decode_rows(model, stored, allowed)? });
    }
    let codec = &*entities.table.codec;
    let key = Key::new(&stored.key);
    let Some(state) = &stored.state else {
        return Ok(ImportedEntity { entity: Some(codec.empty(key)), rows: PendingRows::default() });
    };
    check_fields(&codec.unknown_paths(stored.version, state.as_bytes())?, allowed)?;
    let mut entity = codec.decode(key, stored.version, StateFormat::Json, state.as_bytes())?;
    let reminders = SavedReminders::decode(&*stored.reminders).map_err(EntityError::from)?.reminders;
    entity.restore_reminders(reminders);
    let values = model.map(|model| model.values_of(entity.as_any())).transpose()?.unwrap_or_default();
    sizes::check(&storage::encode(&mut entity, values, model, codec)?.change)?;
    Ok(ImportedEntity { entity: Some(entity), rows: decode_rows(model, stored, allowed)? })
}

fn decode_rows(
    model: Option<&EntityModel>,
    stored: &StoredEntity,
    allowed: &[String],
) -> Result<PendingRows, ImportError> {
    let key = Key::new(&stored.key);
    // Collect the rows in an entity, which applies the same limits as it does to a method.
    let mut collector = Entity::<()>::empty(key.clone());
    let mut last_positions = Vec::new();
    for collection in &stored.collections {
        let found = model.and_then(|model| Some((model, model.collection(&collection.name)?)));
        let Some((model, definition)) = found else {
            return Err(ImportError::UndeclaredCollection(collection.name.clone()));
        };
        let name = definition.name;
        for row in &collection.rows {
            match decode_row(model, definition, &key, row, allowed) {
                Ok((position, value)) => collector.write_row(name, position, Some(value))?,
                Err(problem) => {
                    return Err(ImportError::Row { name, position: row.position.clone(), line: row.line, problem });
                }
            }
        }
        if !collection.last_position.is_empty() {
            let position = value_text::parse(&collection.last_position, definition.position);
            last_positions.push((name, position.map_err(|problem| ImportError::LastPosition { name, problem })?));
        }
    }
    let mut rows = collector.take_rows();
    for (name, position) in last_positions {
        if position.len() > MAX_VALUE_LEN {
            let size = position.len();
            return Err(QueryError::RowTooLarge { name, part: "position", size, limit: MAX_VALUE_LEN }.into());
        }
        let last = rows.last_positions.entry(name).or_default();
        if position > *last {
            *last = position;
        }
    }
    Ok(rows)
}

/// Returns the encoded position of a row, and its value in the current version. Also checks that it can be indexed.
fn decode_row(
    model: &EntityModel,
    definition: &CollectionDefinition,
    key: &Key,
    row: &StoredRow,
    allowed: &[String],
) -> Result<(Vec<u8>, RowValue), BoxError> {
    let position = value_text::parse(&row.position, definition.position)?;
    let original = RowValue { version: row.version, json: row.value.clone().into() };
    check_fields(&(definition.unknown_paths)(&original)?, allowed)?;
    let upgraded = catch_unwind(AssertUnwindSafe(|| (definition.upgrade)(&position, &original)));
    let upgraded = upgraded.map_err(|panic| EntityError::Panicked(panic_text(&*panic)))??;
    model.entry_list(definition.name, key, &position, &upgraded)?;
    // Prefer the original text, which may contain fields that this version of the application doesn't know.
    Ok((position, if upgraded.version == original.version { original } else { upgraded }))
}

/// Returns an error unless each of the unknown fields at `paths` has one of the `allowed` names.
fn check_fields(paths: &[String], allowed: &[String]) -> Result<(), ImportError> {
    // A field occurs once for each element of a map or list, so go by its name.
    let mut refused = BTreeMap::new();
    for path in paths {
        let name = path.rsplit_once('.').map_or(&**path, |(_, name)| name);
        if !allowed.iter().any(|it| it == name || it == path) {
            refused.entry(name).or_insert(path);
        }
    }
    if refused.is_empty() {
        return Ok(());
    }
    let noun = if refused.len() == 1 { "field" } else { "fields" };
    let paths: Vec<String> = refused.values().map(|path| format!("`{path}`")).collect();
    let flags: Vec<String> = refused.keys().map(|name| format!("--allow-field {name}")).collect();
    Err(ImportError::UnknownFields { fields: format!("{noun} {}", paths.join(", ")), flags: flags.join(" ") })
}

fn refusal(stored: &StoredEntity, error: &ImportError) -> CommandError {
    let line = if let ImportError::Row { line, .. } = error { *line } else { stored.line };
    CommandError::Unreadable(describe(stored, line, error))
}

/// Distinguishes the errors that a retry cannot fix from those that it can.
fn write_error(stored: &StoredEntity, error: &CallError) -> CommandError {
    match error {
        CallError::EntityDeleted => CommandError::Unreadable(describe(
            stored,
            stored.line,
            &"its key starts with a deleted prefix; run `outpost entity release` to unblock the prefix",
        )),
        CallError::UniqueViolation { .. } | CallError::InvalidIndexValue(_) | CallError::UnserializableState { .. } => {
            CommandError::Unreadable(describe(stored, stored.line, error))
        }
        _ => CommandError::Failed(describe(stored, stored.line, error)),
    }
}

fn describe(stored: &StoredEntity, line: u64, error: &dyn Display) -> String {
    let place = if line == 0 { String::new() } else { format!("line {line}: ") };
    format!("{place}entity {:?}: {error}", Key::new(&stored.key))
}

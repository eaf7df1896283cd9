//! Builds and verifies the index entries of one entity's collection rows, a chunk at a time.
//!
//! Rows and their entry lists are compared without locking the entity. A concurrent call can make them look different,
//! so the chunk is compared again under the lock before the sweep acts on it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use outpost_core::BoxError;
use outpost_proto::shard::Key;
use outpost_store::{
    batch::{CollectionEdits, Row, RowEdit, RowValue},
    entry_list::{ENTRY_LISTS, EntryList},
};
use prost::Message as _;

use super::{IndexFailures, with_metadata};
use crate::{
    delivery::reminders::reminder::SavedReminders,
    error::QueryError,
    instance::EntityRuntime,
    metadata::EntityMetadata,
    model::EntityModel,
    query::{ordered::END, plan::QueryPlan, row_index::add_value, value_text},
    transaction::storage::{EntityStorage, PreparedChange},
};

/// Maximum number of rows that are compared or corrected at once.
const CHUNK: u32 = 256;

/// The result of comparing rows with their entry lists.
#[derive(Default)]
pub(super) struct RowInspection {
    /// The indexes that have a missing or outdated entry.
    pub(super) outdated: BTreeSet<String>,
    /// The indexes whose functions failed for a row.
    pub(super) failures: IndexFailures,
    /// The reason why a row cannot be decoded. The row then keeps its entries in the declared indexes.
    pub(super) unreadable: Option<String>,
}

/// The part of a collection that starts at a position.
struct RowRange<'a> {
    key: &'a Key,
    collection: &'a str,
    from: Vec<u8>,
}

/// The first rows of a [`RowRange`], after they have been compared with their entry lists.
#[derive(Default)]
struct Chunk {
    inspection: RowInspection,
    corrections: CollectionEdits,
    /// The position at which the next chunk starts, if there is one.
    next: Option<Vec<u8>>,
}

/// Returns the collections of an entity that have index entries, or should have them.
pub(super) fn collections_to_sweep(model: &EntityModel, metadata: &EntityMetadata) -> Vec<String> {
    let names = metadata.last_positions.keys();
    names.filter(|name| metadata.has_entry_lists || model.is_indexed(name)).cloned().collect()
}

impl EntityRuntime {
    pub(super) async fn inspect_rows(
        &self,
        storage: &EntityStorage,
        key: &Key,
        collections: &[String],
    ) -> Result<RowInspection, BoxError> {
        let mut found = RowInspection::default();
        for collection in collections {
            let mut next = Some(Vec::new());
            while let Some(from) = next {
                let range = RowRange { key, collection, from };
                let mut chunk = range.compare(&storage.model).await?;
                if !chunk.inspection.outdated.is_subset(&found.outdated) {
                    chunk = self.compare_locked(storage, &range, Repair::No).await?;
                }
                found.outdated.extend(chunk.inspection.outdated);
                found.failures.extend(chunk.inspection.failures);
                found.unreadable = found.unreadable.or(chunk.inspection.unreadable);
                next = chunk.next;
            }
        }
        Ok(found)
    }

    /// Writes the correct entries for an entity's rows. Calls to the entity can run between two chunks.
    pub(super) async fn repair_rows(
        &self,
        storage: &EntityStorage,
        key: &Key,
        collections: &[String],
    ) -> Result<(), BoxError> {
        for collection in collections {
            let mut next = Some(Vec::new());
            while let Some(from) = next {
                next = self.compare_locked(storage, &RowRange { key, collection, from }, Repair::Yes).await?.next;
            }
        }
        Ok(())
    }

    async fn compare_locked(
        &self,
        storage: &EntityStorage,
        range: &RowRange<'_>,
        repair: Repair,
    ) -> Result<Chunk, BoxError> {
        let cell = self.open_cell(range.key.clone()).await?;
        let mut locked = self.lock(&cell).await?;
        // Loading the entity's row also resolves an earlier commit whose outcome is unknown.
        let Some(row) = storage.load_row(range.key, self.max_wait).await? else { return Ok(Chunk::default()) };
        let mut chunk = range.compare(&storage.model).await?;
        if repair == Repair::Yes && !chunk.corrections.rows.is_empty() {
            // Leave the entity unloaded if we are cancelled or fail, since we then don't know whether it has lists.
            let mut loaded = locked.take();
            let prepared = with_corrections(range.key, &row, std::mem::take(&mut chunk.corrections))?;
            if let Some(entity) = &mut loaded {
                entity.metadata.clone_from(&prepared.after);
            }
            storage.save(prepared, Vec::new()).await?;
            *locked = loaded;
        }
        if locked.is_none() {
            self.table.cells().evict(&cell);
        }
        Ok(chunk)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Repair {
    No,
    Yes,
}

/// Returns a change that writes entries and their lists, and records in the entity's row that it has some.
fn with_corrections(key: &Key, row: &Row, corrections: CollectionEdits) -> Result<PreparedChange, BoxError> {
    let before = EntityMetadata::decode(&*row.reminders)?;
    let after = EntityMetadata { has_entry_lists: true, ..before.clone() };
    let mut change = with_metadata(key, row, &SavedReminders::decode(&*row.reminders)?, &before, &after);
    change.collections = corrections;
    Ok(PreparedChange { change, before: Some(Arc::new(before)), after: Some(Arc::new(after)) })
}

impl RowRange<'_> {
    async fn compare(&self, model: &Arc<EntityModel>) -> Result<Chunk, QueryError> {
        let mut chunk = Chunk::default();
        let prefix = EntryList::position(self.collection, &[]);
        let mut lists = self.read(model, ENTRY_LISTS, &prefix, &mut chunk).await?;
        let mut rows = BTreeMap::new();
        if let Some(declared) = model.collection(self.collection)
            && model.is_indexed(declared.name)
        {
            rows = self.read(model, declared.name, &[], &mut chunk).await?;
        }
        if let Some(next) = &chunk.next {
            lists.retain(|position, _| position < next);
        }

        let id = chunk.corrections.id.clone().unwrap_or_default();
        for position in lists.keys().chain(rows.keys()).collect::<BTreeSet<_>>() {
            let stored = lists.get(position).map(|list| EntryList::decode(&list.json)).unwrap_or_default();
            let mut correct = EntryList::default();
            if let Some(value) = rows.get(position) {
                correct = self.correct_list(model, position, value, &stored, &mut chunk.inspection);
            }
            if stored == correct {
                continue;
            }
            for index in stored.0.keys().chain(correct.0.keys()) {
                if stored.0.get(index) != correct.0.get(index) {
                    chunk.inspection.outdated.insert(index.clone());
                }
            }
            let entry = EntryList::position(self.collection, position);
            chunk.corrections.rows.push(RowEdit { name: ENTRY_LISTS, entry, value: correct.encode() });
            chunk.corrections.index_edits.extend(stored.index_edits(&correct, &id, position));
        }
        Ok(chunk)
    }

    /// Reads the first values of a collection whose positions start with `prefix`, keyed by the rest of the position.
    ///
    /// If there are more, this makes `chunk` end after the last of them, unless it ends earlier already.
    async fn read(
        &self,
        model: &Arc<EntityModel>,
        name: &'static str,
        prefix: &[u8],
        chunk: &mut Chunk,
    ) -> Result<BTreeMap<Vec<u8>, RowValue>, QueryError> {
        let mut plan = QueryPlan::collection(Some(Arc::clone(model)), name, self.key.clone());
        plan.read.from = [prefix, &self.from].concat();
        plan.read.to = [prefix, chunk.next.as_deref().unwrap_or(&[END])].concat();
        plan.set_limit(CHUNK);
        let page = plan.read_stored(&plan.read).await?;
        if plan.read.is_truncated(&page)
            && let Some(last) = page.rows.last()
        {
            chunk.next = Some([&last.entry[prefix.len()..], &[0]].concat());
        }
        chunk.corrections.id = page.id;
        Ok(page.rows.into_iter().filter_map(|row| Some((row.entry[prefix.len()..].to_vec(), row.value?))).collect())
    }

    fn correct_list(
        &self,
        model: &EntityModel,
        position: &[u8],
        value: &RowValue,
        stored: &EntryList,
        inspection: &mut RowInspection,
    ) -> EntryList {
        let Self { key, collection, .. } = self;
        let subject =
            || format!("row {} of collection `{collection}` in entity {key:?}", value_text::format(position, &[]));
        let mut list = EntryList::default();
        match model.decode_row(collection, key, position, value) {
            Ok(row) => {
                for index in model.row_indexes(collection) {
                    if let Err(error) = add_value(index, &*row, &mut list) {
                        let text = format!("{}: {error}; change the row or the index function", subject());
                        inspection.failures.insert(index.name.to_owned(), text);
                    }
                }
            }
            Err(error) => {
                list.clone_from(stored);
                list.0.retain(|name, _| model.row_indexes(collection).any(|index| index.name == name));
                inspection.unreadable = Some(format!("failed to decode {}: {error}", subject()));
            }
        }
        list
    }
}

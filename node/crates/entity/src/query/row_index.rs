//! Maintains the indexes over the rows of collections.
//!
//! ```text
//! written rows ─▶ their new entry lists ─┬─ appended: no stored list ──────┬─▶ index edits, in the same commit
//!                                        └─ otherwise: read the stored one ┘
//! ```
//!
//! An entity can have any number of rows, so their entries cannot be listed in its own row. Each row has an
//! [`EntryList`] in the store instead.
//!
//! A transaction reads that list before it replaces the row. The store could look it up in the commit instead, but the
//! node needs the old entries to notify live queries.
//!
//! Deleting an entity leaves the entries to the background cleanup, so that it stays a small commit. This is why such
//! an index cannot be unique: a deleted entity would hold on to its values.

use std::{any::Any, sync::Arc};

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use outpost_call::context::{error::CallError, pending_commit::PendingCommit};
use outpost_module::data::IndexDefinition;
use outpost_proto::shard::Key;
use outpost_store::{
    batch::{RowEdit, RowValue},
    entry_list::{COLLECTIONS_ID_LEN, ENTRY_LISTS, EntryList},
};

use super::{ordered::Part, plan::QueryPlan};
use crate::{
    error::{EntityError, IndexError, QueryError},
    metadata::EntityMetadata,
    model::{EntityModel, add_values},
    transaction::storage::{EntityStorage, PreparedChange},
};

/// Maximum number of entry lists that one transaction reads concurrently.
const MAX_READS: usize = 64;

/// A row of an indexed collection that a transaction writes or removes.
struct WrittenRow {
    collection: &'static str,
    position: Vec<u8>,
    list: EntryList,
    /// Whether the store may have a list for this position.
    may_have_list: bool,
}

/// Returns the position of the row that an index entry refers to.
pub(super) fn position_of(mut entry: &[u8]) -> &[u8] {
    // Decoding stops after the zero that follows the value.
    while Part::decode(&mut entry).is_some() {}
    entry.get(COLLECTIONS_ID_LEN..).unwrap_or_default()
}

impl EntityModel {
    /// Returns the indexes over the rows of a collection.
    pub(super) fn row_indexes(&self, collection: &str) -> impl Iterator<Item = &IndexDefinition> {
        self.indexes.iter().filter(move |index| index.collection.is_some_and(|it| it.name == collection))
    }

    pub(crate) fn is_indexed(&self, collection: &str) -> bool {
        self.row_indexes(collection).next().is_some()
    }

    /// Decodes a row of a declared collection as the `(key, position, value)` tuple that its indexes take.
    pub(crate) fn decode_row(
        &self,
        collection: &str,
        key: &Key,
        position: &[u8],
        value: &RowValue,
    ) -> Result<Box<dyn Any>, EntityError> {
        let definition = self.collection(collection).expect("the collection of an index is validated at startup");
        (definition.decode)(key, position, value).map_err(EntityError::Row)
    }

    /// Returns a row's values in all indexes over its collection.
    pub(crate) fn entry_list(
        &self,
        collection: &str,
        key: &Key,
        position: &[u8],
        value: &RowValue,
    ) -> Result<EntryList, EntityError> {
        let mut list = EntryList::default();
        if self.is_indexed(collection) {
            let row = self.decode_row(collection, key, position, value)?;
            for index in self.row_indexes(collection) {
                add_value(index, &*row, &mut list)?;
            }
        }
        Ok(list)
    }
}

/// Adds a decoded row's value in one index to its list.
pub(super) fn add_value(index: &IndexDefinition, row: &dyn Any, list: &mut EntryList) -> Result<(), IndexError> {
    let mut values = Vec::new();
    add_values(index, row, &mut values)?;
    list.0.extend(values.into_iter().map(|it| (it.index, it.value)));
    Ok(())
}

impl EntityStorage {
    /// Adds the index entries and entry lists of a change's rows to it. `base` is the commit that the change builds on.
    ///
    /// This method is cancel safe.
    pub(crate) async fn index_rows(
        &self,
        prepared: &mut PreparedChange,
        base: Option<PendingCommit>,
    ) -> Result<(), CallError> {
        let written = self.written_rows(prepared)?;
        if let Some(base) = base
            && written.iter().any(|row| row.may_have_list)
        {
            base.wait().await?;
        }
        let change = &mut prepared.change;
        let mut reads = Vec::with_capacity(written.len());
        for row in &written {
            reads.push(stored_list(&self.model, &change.key, row).boxed());
        }
        let stored: Result<Vec<EntryList>, _> = stream::iter(reads).buffered(MAX_READS).try_collect().boxed().await;
        // Nothing has been written, but the method has run, so the call must not be treated as one that never did.
        let stored = stored.map_err(|error| self.save_error(&change.key, &error))?;

        let edits = &mut change.collections;
        let Some(id) = &edits.id else { return Ok(()) };
        let mut lists = Vec::new();
        for (row, stored) in written.iter().zip(stored) {
            edits.index_edits.extend(stored.index_edits(&row.list, id, &row.position));
            if stored != row.list {
                let entry = EntryList::position(row.collection, &row.position);
                lists.push(RowEdit { name: ENTRY_LISTS, entry, value: row.list.encode() });
            }
        }
        edits.rows.splice(..0, lists);
        Ok(())
    }

    fn written_rows(
        &self,
        PreparedChange { change, before, .. }: &PreparedChange,
    ) -> Result<Vec<WrittenRow>, CallError> {
        let before = before.as_deref().unwrap_or(EntityMetadata::empty());
        let has_lists = before.has_entry_lists && !change.collections.is_new_id;
        let key = &change.key;
        let mut written = Vec::new();
        for RowEdit { name, entry, value } in &change.collections.rows {
            if !self.model.is_indexed(name) {
                continue;
            }
            let list = match value.as_ref().map(|value| self.model.entry_list(name, key, entry, value)) {
                None => EntryList::default(),
                Some(Ok(list)) => list,
                Some(Err(EntityError::Index(error))) => return Err(self.index_error(key, &error)),
                Some(Err(error)) => return Err(self.unsavable(key, &error)),
            };
            let is_appended = before.last_positions.get(*name).is_none_or(|last| last < entry);
            let may_have_list = has_lists && !is_appended;
            written.push(WrittenRow { collection: name, position: entry.clone(), list, may_have_list });
        }
        Ok(written)
    }
}

async fn stored_list(model: &Arc<EntityModel>, key: &Key, row: &WrittenRow) -> Result<EntryList, QueryError> {
    if !row.may_have_list {
        return Ok(EntryList::default());
    }
    let mut plan = QueryPlan::collection(Some(Arc::clone(model)), ENTRY_LISTS, key.clone());
    let position = EntryList::position(row.collection, &row.position);
    plan.read.stop_at(&position);
    plan.read.from = position;
    let stored = plan.read_stored(&plan.read).await?.rows.pop().and_then(|list| list.value);
    Ok(stored.map(|list| EntryList::decode(&list.json)).unwrap_or_default())
}

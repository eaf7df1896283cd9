//! The record of an entity's index entries and collections. This module performs no I/O.
//!
//! The record shares a column with the entity's reminders, and keys are listed by a built-in index rather than by a
//! database index, so that no migration has to lock the entity table.
//!
//! **Invariant (INV-21):** an entity's row lists exactly the index entries that exist for it, because both are written
//! in the same commit. Any version of the program can therefore remove them, even one that doesn't declare the index.

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use outpost_core::machine::probes::{self, SafetyRule};
use outpost_proto::shard::Key;
use outpost_store::{
    batch::{CollectionEdits, IndexAction, IndexEdit, RowEdit, RowValue},
    entry_list::COLLECTIONS_ID_LEN,
    index_stamps::KEY_INDEX,
};
use prost::Message;

/// The part of an entity's row that Outpost maintains for queries and replies.
///
/// It is appended to the encoded reminders, which use tag 1. The tags must never change.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct EntityMetadata {
    /// Whether the entity has an entry in the key index.
    #[prost(bool, tag = "2")]
    pub(crate) is_listed: bool,
    /// The entity's values in the declared indexes, in sorted order.
    #[prost(message, repeated, tag = "3")]
    pub(crate) values: Vec<IndexedValue>,
    /// The random ID that the entity's collection rows are stored under.
    #[prost(bytes = "vec", optional, tag = "4")]
    pub(crate) collections_id: Option<Vec<u8>>,
    /// The highest position that has ever been written to each collection.
    #[prost(btree_map = "string, bytes", tag = "5")]
    pub(crate) last_positions: BTreeMap<String, Vec<u8>>,
    /// The ID of an import that has not written all of the entity's rows yet. Empty otherwise.
    #[prost(bytes = "vec", tag = "6")]
    pub(crate) unfinished_import: Vec<u8>,
    /// Whether any row under `collections_id` may have index entries.
    #[prost(bool, tag = "7")]
    pub(crate) has_entry_lists: bool,
    /// A random number that tells the entity apart from earlier ones with the same key, so that it doesn't receive
    /// their replies (INV-25). It is assigned when the entity first sends a call with a reply method.
    #[prost(fixed64, optional, tag = "8")]
    pub(crate) identity: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub(crate) struct IndexedValue {
    #[prost(string, tag = "1")]
    pub(crate) index: String,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) value: Vec<u8>,
    #[prost(bool, tag = "3")]
    pub(crate) is_unique: bool,
}

impl IndexedValue {
    /// Returns the bytes that the store orders the entry by.
    ///
    /// Appending the key lets entities share a value. Without it, the table's primary key enforces uniqueness.
    pub(crate) fn entry(&self, key: &Key) -> Vec<u8> {
        if self.is_unique { self.value.clone() } else { [&self.value[..], &[0], key.as_bytes()].concat() }
    }

    fn edit(&self, key: &Key, action: IndexAction) -> IndexEdit {
        IndexEdit { name: self.index.clone(), entry: self.entry(key), action, row: None }
    }
}

/// The collection writes of the current transaction.
#[derive(Debug, Clone, Default)]
pub(crate) struct PendingRows {
    /// The new value for each collection and encoded position, or `None` if the row was removed.
    pub(crate) writes: BTreeMap<(&'static str, Vec<u8>), Option<RowValue>>,
    pub(crate) last_positions: BTreeMap<&'static str, Vec<u8>>,
    /// Approximate size of the writes, in bytes.
    pub(crate) bytes: usize,
    /// Whether the entity was deleted, which discards the rows that were stored before.
    pub(crate) is_reset: bool,
    /// The new value of [`EntityMetadata::unfinished_import`], or `None` to leave it unchanged.
    pub(crate) unfinished_import: Option<Vec<u8>>,
}

impl EntityMetadata {
    /// Returns the metadata of an entity that is not in the store.
    pub(crate) fn empty() -> &'static Self {
        static EMPTY: LazyLock<EntityMetadata> = LazyLock::new(EntityMetadata::default);
        &EMPTY
    }

    /// Wraps the metadata in an `Arc`. All entities without indexed values or collections share one allocation.
    pub(crate) fn into_shared(self) -> Option<Arc<Self>> {
        static LISTED: LazyLock<Arc<EntityMetadata>> =
            LazyLock::new(|| Arc::new(EntityMetadata { is_listed: true, ..EntityMetadata::default() }));
        if self == **LISTED {
            Some(Arc::clone(&LISTED))
        } else if self == *Self::empty() {
            None
        } else {
            Some(Arc::new(self))
        }
    }

    pub(crate) fn contains(&self, value: &IndexedValue) -> bool {
        self.values.binary_search(value).is_ok()
    }

    /// Returns the edits that turn this entity's index entries into those of `new`.
    pub(crate) fn index_edits(&self, new: &Self, key: &Key) -> Vec<IndexEdit> {
        let mut edits = Vec::new();
        if self.is_listed != new.is_listed {
            let action = if new.is_listed { IndexAction::Add } else { IndexAction::Remove };
            edits.push(IndexEdit { name: KEY_INDEX.to_owned(), entry: key.as_bytes().to_vec(), action, row: None });
        }
        for value in &self.values {
            if !new.contains(value) && !probes::is_broken(SafetyRule::IndexFollowsState) {
                edits.push(value.edit(key, IndexAction::Remove));
            }
        }
        for value in &new.values {
            if !self.contains(value) {
                edits.push(value.edit(key, if value.is_unique { IndexAction::Claim } else { IndexAction::Add }));
            }
        }
        edits
    }

    /// Carries the collections of `old` over to this metadata, and applies a transaction's writes to them.
    pub(crate) fn apply_rows(&mut self, old: &Self, pending: PendingRows) -> CollectionEdits {
        if !pending.is_reset {
            self.collections_id.clone_from(&old.collections_id);
            self.unfinished_import.clone_from(&old.unfinished_import);
            self.has_entry_lists |= old.has_entry_lists;
        }
        // An import replaces the rows, but must not make `push` reuse positions that followers have seen.
        if !pending.is_reset || (self.is_listed && pending.unfinished_import.is_some()) {
            self.last_positions.clone_from(&old.last_positions);
        }
        if let Some(id) = pending.unfinished_import {
            self.unfinished_import = id;
        }
        for (name, position) in pending.last_positions {
            self.collections_id.get_or_insert_with(|| rand::random::<[u8; COLLECTIONS_ID_LEN]>().to_vec());
            let last = self.last_positions.entry(name.to_owned()).or_default();
            if position > *last {
                *last = position;
            }
        }
        let mut rows = Vec::new();
        if self.collections_id.is_some() {
            for ((name, entry), value) in pending.writes {
                rows.push(RowEdit { name, entry, value });
            }
        }
        let is_new_id = self.collections_id != old.collections_id;
        CollectionEdits { id: self.collections_id.clone(), is_new_id, rows, index_edits: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_values(values: &[(&str, u8, bool)]) -> EntityMetadata {
        let mut metadata = EntityMetadata { is_listed: true, ..EntityMetadata::default() };
        for &(index, value, is_unique) in values {
            metadata.values.push(IndexedValue { index: index.to_owned(), value: vec![value], is_unique });
        }
        metadata
    }

    #[test]
    fn only_values_that_changed_are_written() {
        let old = with_values(&[("email", 1, true), ("tag", 1, false), ("tag", 2, false)]);
        let new = with_values(&[("email", 2, true), ("tag", 2, false)]);
        let key = Key::new("k");
        assert_eq!(old.index_edits(&old, &key), []);
        let edits: Vec<_> = old.index_edits(&new, &key).into_iter().map(|it| (it.entry, it.action)).collect();
        let removed_tag = (vec![1, 0, b'k'], IndexAction::Remove);
        assert_eq!(edits, [(vec![1], IndexAction::Remove), removed_tag, (vec![2], IndexAction::Claim)]);
    }

    #[test]
    fn recreated_entity_does_not_inherit_rows() {
        let put = PendingRows { last_positions: BTreeMap::from([("lines", vec![7])]), ..PendingRows::default() };
        let mut first = EntityMetadata::default();
        assert!(first.apply_rows(EntityMetadata::empty(), put.clone()).is_new_id);
        assert!(!EntityMetadata::default().apply_rows(&first, put.clone()).is_new_id);
        let edits = EntityMetadata::default().apply_rows(&first, PendingRows { is_reset: true, ..put });
        assert!(edits.is_new_id && edits.id.is_some());
    }
}

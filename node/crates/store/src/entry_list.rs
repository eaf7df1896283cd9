//! The record of a collection row's index entries. This module performs no I/O.
//!
//! **Invariant (INV-21):** a row's list names exactly the index entries that exist for it, because both are written in
//! the same commit. They can therefore be removed without the row's old value, or the function that indexed it.
//!
//! Lists are stored in a hidden collection of the same entity. They are not part of the row itself, because a version
//! of the program that doesn't declare the index would overwrite them.

use std::collections::BTreeMap;

use data_encoding::HEXLOWER;

use crate::batch::{IndexAction, IndexEdit, RowValue};

/// Name of the hidden collection. It sorts before the name of any declared one.
pub const ENTRY_LISTS: &str = "#entries";
/// Length of the ID that an entity's collections are stored under.
pub const COLLECTIONS_ID_LEN: usize = 16;

/// The encoded value that a row has in each index, keyed by the name of the index.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EntryList(pub BTreeMap<String, Vec<u8>>);

impl EntryList {
    /// Returns the position of a row's list in the hidden collection.
    pub fn position(collection: &str, row_position: &[u8]) -> Vec<u8> {
        [collection.as_bytes(), &[0], row_position].concat()
    }

    /// Returns the position of the row that a list belongs to.
    pub(crate) fn row_position(position: &[u8]) -> &[u8] {
        position.splitn(2, |byte| *byte == 0).nth(1).unwrap_or_default()
    }

    /// Decodes a stored list. Anything that Outpost cannot have written is ignored.
    pub fn decode(json: &[u8]) -> Self {
        let stored: BTreeMap<String, String> = serde_json::from_slice(json).unwrap_or_default();
        let mut list = Self::default();
        for (index, hex) in stored {
            // The name ends up in SQL statements.
            if let Ok(value) = HEXLOWER.decode(hex.as_bytes())
                && !index.contains(['\'', '\\'])
            {
                list.0.insert(index, value);
            }
        }
        list
    }

    /// Returns the value to store, or `None` if the list is empty.
    pub fn encode(&self) -> Option<RowValue> {
        if self.0.is_empty() {
            return None;
        }
        let mut stored = serde_json::Map::new();
        for (index, value) in &self.0 {
            stored.insert(index.clone(), HEXLOWER.encode(value).into());
        }
        Some(RowValue { version: 0, json: serde_json::Value::Object(stored).to_string().into() })
    }

    /// Returns the edits that replace this list's entries with those of `new`, for the row at `position` under `id`.
    ///
    /// Entries that are in both lists are added again. The store ignores that, but it notifies their live queries.
    pub fn index_edits(&self, new: &Self, id: &[u8], position: &[u8]) -> Vec<IndexEdit> {
        let row = [id, position].concat();
        let edit = |index: &str, value: &[u8], action| IndexEdit {
            name: index.to_owned(),
            entry: [value, &[0], &row].concat(),
            action,
            row: Some(row.clone()),
        };
        let mut edits = Vec::new();
        for (index, value) in &self.0 {
            if new.0.get(index) != Some(value) {
                edits.push(edit(index, value, IndexAction::Remove));
            }
        }
        for (index, value) in &new.0 {
            edits.push(edit(index, value, IndexAction::Add));
        }
        edits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_never_changes() {
        let list = EntryList(BTreeMap::from([("by-guest".to_owned(), vec![0x31, 0xff, 0])]));
        let json = list.encode().unwrap().json;
        assert_eq!(json, r#"{"by-guest":"31ff00"}"#);
        assert_eq!(EntryList::decode(&json), list);
        assert_eq!(EntryList::position("seats", &[7, 0]), b"seats\0\x07\0");
        assert_eq!(EntryList::row_position(b"seats\0\x07\0"), [7, 0]);

        let edits = list.index_edits(&EntryList::default(), b"id", &[7]);
        assert_eq!((&edits[0].entry[..], edits[0].action), (&b"\x31\xff\0\0id\x07"[..], IndexAction::Remove));
    }
}

//! Reads of a contiguous range of an index or collection. This module performs no I/O.

use std::sync::Arc;

use outpost_proto::shard::Key;

use crate::batch::RowValue;

/// Total size of the values at which a read stops early, in bytes.
pub const MAX_PAGE_BYTES: usize = 2 << 20;

/// The sorted entries that a read selects from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RangeSource {
    /// An index, which can only be read if it is ready and was built with this definition.
    Index {
        definition: Arc<str>,
        /// The collection whose rows the entries refer to, or `None` if they refer to entities.
        collection: Option<&'static str>,
    },
    /// A collection of the entity with this key.
    Collection { key: Key },
}

/// A request to read the entries in `from..to`, which are ordered bytewise.
#[derive(Debug, Clone)]
pub struct RangeRead {
    pub module: Arc<str>,
    /// Name of the index or collection.
    pub name: &'static str,
    pub source: RangeSource,
    pub from: Vec<u8>,
    pub to: Vec<u8>,
    pub is_descending: bool,
    pub limit: usize,
    /// Whether to count the entries instead of returning them. Indexes over rows don't support this.
    pub is_count: bool,
}

/// An index entry along with the state or row that it refers to, or a collection row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangeRow {
    pub entry: Vec<u8>,
    /// Key of the indexed entity. Empty for a collection row.
    pub key: Key,
    /// The state or value. This is `None` if somebody deleted the indexed entity with SQL, or if the entry belongs to a
    /// row of a deleted entity.
    pub value: Option<RowValue>,
}

impl RangeRow {
    pub fn size(&self) -> usize {
        self.value.as_ref().map_or(0, |value| value.json.len())
    }
}

/// The result of a [`RangeRead`]. All rows come from the same snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RangePage {
    /// Identifies the build of the index, or the entity's collections.
    ///
    /// This is `None` if the index is not ready, or if the entity has no collections.
    pub id: Option<Vec<u8>>,
    pub rows: Vec<RangeRow>,
    /// The number of entries, up to the read's limit. This is only set if the read asked for a count.
    pub count: u32,
}

impl RangeRead {
    pub fn is_row_index(&self) -> bool {
        matches!(self.source, RangeSource::Index { collection: Some(_), .. })
    }

    /// Returns `true` if `page` was cut short by one of the limits, so that more rows may follow.
    pub fn is_truncated(&self, page: &RangePage) -> bool {
        page.rows.len() >= self.limit || page.rows.iter().map(RangeRow::size).sum::<usize>() > MAX_PAGE_BYTES
    }

    pub fn contains(&self, entry: &[u8]) -> bool {
        *self.from <= *entry && *entry < *self.to
    }

    /// Narrows the range to the entries that follow `entry` in the direction of the read.
    pub fn skip_past(&mut self, entry: &[u8]) {
        if self.is_descending {
            if *entry < *self.to {
                self.to = entry.to_vec();
            }
        } else if *entry >= *self.from {
            self.from = [entry, &[0]].concat();
        }
    }

    /// Narrows the range so that it ends with `entry` in the direction of the read.
    pub fn stop_at(&mut self, entry: &[u8]) {
        if self.is_descending {
            self.from = entry.to_vec();
        } else {
            self.to = [entry, &[0]].concat();
        }
    }
}

/// Returns the smallest byte string that sorts after every key that starts with `prefix`.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let Some(last) = prefix.iter().rposition(|byte| *byte != u8::MAX) else {
        return vec![u8::MAX; outpost_proto::shard::MAX_KEY + 1];
    };
    [&prefix[..last], &[prefix[last] + 1]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_end_carries_over_maximum_bytes() {
        assert_eq!(prefix_end(b"acme/"), b"acme0");
        assert_eq!(prefix_end(b"a\xff\xff"), b"b");
        assert!(prefix_end(b"\xff") > vec![u8::MAX; outpost_proto::shard::MAX_KEY]);
    }
}

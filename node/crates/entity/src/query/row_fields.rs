//! Preserves the unknown fields of a collection row that a transaction reads and then writes back (INV-18).
//!
//! Writing a row doesn't load it, so the transaction keeps the stored value of each row that the method reads. A row
//! that is written without having been read is replaced as a whole.
//!
//! Reading the stored value at the commit would cover those rows too, but would add a round trip to every such write.

use std::{ops::RangeInclusive, sync::Arc};

use indexmap::IndexMap;
use outpost_core::BoxError;
use outpost_module::{data::CollectionDefinition, state::format::StateFormat};
use outpost_store::batch::RowValue;
use parking_lot::Mutex;

/// Limit on the size of the rows that one transaction keeps.
const MAX_KEPT_BYTES: usize = 16 << 20;
/// Approximate memory used by a map entry, in addition to the row's position and value.
const ENTRY_OVERHEAD: usize = 128;

/// The rows that one transaction has read. Clones share their contents.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReadRows(Arc<Mutex<KeptRows>>);

#[derive(Debug, Default)]
struct KeptRows {
    /// Latest values by collection name and position.
    values: IndexMap<(&'static str, Vec<u8>), RowValue>,
    /// Total size of the values that have been added.
    bytes: usize,
    /// For each collection, a range that includes all rows with unknown fields that were read after the limit was
    /// reached. A write in this range fails, because it could lose a field.
    overflow: IndexMap<&'static str, RangeInclusive<Vec<u8>>>,
}

impl ReadRows {
    /// Keeps the stored value of a row that has been read.
    pub(crate) fn record(&self, collection: &CollectionDefinition, position: &[u8], value: &RowValue) {
        let mut kept = self.0.lock();
        let address = (collection.name, position.to_vec());
        // Only this transaction can have changed the row, and `restore` has recorded those changes.
        if kept.values.contains_key(&address) {
            return;
        }
        let bytes = kept.bytes + ENTRY_OVERHEAD + position.len() + value.json.len();
        if bytes <= MAX_KEPT_BYTES {
            kept.bytes = bytes;
            kept.values.insert(address, value.clone());
        } else if !matches!((collection.unknown_fields)(value), Ok(None)) {
            let mut first = position;
            let mut last = position;
            if let Some(range) = kept.overflow.get(collection.name) {
                first = first.min(range.start());
                last = last.max(range.end());
            }
            let range = first.to_vec()..=last.to_vec();
            kept.overflow.insert(collection.name, range);
        }
    }

    /// Adds the unknown fields of the row that was read at `position`, if any, to its new value.
    pub(crate) fn restore(
        &self,
        collection: &CollectionDefinition,
        position: &[u8],
        value: &mut RowValue,
    ) -> Result<(), BoxError> {
        let mut kept = self.0.lock();
        let address = (collection.name, position.to_vec());
        if let Some(previous) = kept.values.get_mut(&address) {
            if let Some(fields) = (collection.unknown_fields)(previous)? {
                value.json = fields.merge(StateFormat::Json, &value.json)?.into();
            }
            // If this write has removed a nested value, a later one must not bring its unknown fields back.
            *previous = value.clone();
        } else if kept.overflow.get(collection.name).is_some_and(|range| range.contains(&address.1)) {
            let limit = MAX_KEPT_BYTES >> 20;
            return Err(format!(
                "it may have fields from a newer version, which are only preserved for the first {limit} MiB of rows \
                 that a method reads; split the work across several calls"
            )
            .into());
        }
        Ok(())
    }

    /// Forgets a row that has been removed, so that a new one at its position doesn't inherit its fields.
    pub(crate) fn forget(&self, name: &'static str, position: &[u8]) {
        self.0.lock().values.swap_remove(&(name, position.to_vec()));
    }

    pub(crate) fn forget_all(&self) {
        *self.0.lock() = KeptRows::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::collection::{self, Collection};

    #[derive(serde::Serialize, serde::Deserialize)]
    struct Seat {
        price: u32,
        #[serde(default)]
        note: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        guest: Option<Guest>,
    }

    #[derive(serde::Serialize, serde::Deserialize)]
    struct Guest {
        name: String,
    }

    const SEATS: Collection<(), u64, Seat> = Collection::new("seats");

    fn row(json: String) -> RowValue {
        RowValue { version: 1, json: json.into() }
    }

    fn seats() -> CollectionDefinition {
        collection::definition(SEATS)
    }

    #[test]
    fn nested_value_that_is_removed_and_added_again_has_no_unknown_fields() {
        let seats = &seats();
        let rows = ReadRows::default();
        rows.record(seats, &[1], &row(r#"{"price":1,"note":"","guest":{"name":"Ada","diet":"vegan"}}"#.to_owned()));
        for json in [r#"{"price":1,"note":""}"#, r#"{"price":1,"note":"","guest":{"name":"Bob"}}"#] {
            let mut value = row(json.to_owned());
            rows.restore(seats, &[1], &mut value).unwrap();
            assert_eq!(value.json, json);
        }
    }

    #[test]
    fn write_fails_only_if_it_could_lose_a_field_that_was_read_after_the_limit() {
        let seats = &seats();
        let large = "x".repeat(MAX_KEPT_BYTES / 2);
        let rows = ReadRows::default();
        rows.record(seats, &[1], &row(format!(r#"{{"price":1,"note":"{large}","wish":"aisle"}}"#)));
        rows.record(seats, &[5], &row(format!(r#"{{"price":1,"note":"{large}","wish":"front"}}"#)));
        rows.record(seats, &[3], &row(format!(r#"{{"price":1,"note":"{large}","wish":"back"}}"#)));
        rows.record(seats, &[7], &row(format!(r#"{{"price":1,"note":"{large}"}}"#)));
        assert!(rows.0.lock().bytes <= MAX_KEPT_BYTES);

        let put = |position: u8| {
            let mut value = row(r#"{"price":2,"note":""}"#.to_owned());
            rows.restore(seats, &[position], &mut value).map(|()| value.json)
        };
        assert_eq!(put(1).unwrap(), r#"{"price":2,"note":"","wish":"aisle"}"#);
        assert!(put(3).unwrap_err().to_string().contains("first 16 MiB"));
        assert!(put(5).is_err());
        assert_eq!(put(7).unwrap(), r#"{"price":2,"note":""}"#);
    }
}

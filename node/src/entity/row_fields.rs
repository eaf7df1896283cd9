//! Preserves the unknown fields of a collection row that a transaction reads and then writes back (INV-18).
//!
//! Writing a row doesn't load it, so the fields are set aside when the method reads it. A row that is written without
//! having been read is replaced as a whole.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;

use crate::{
    BoxError,
    module::data::CollectionDefinition,
    state::{format::StateFormat, unknown_fields::UnknownFields},
    store::batch::RowValue,
};

/// The name of a collection and the position of a row.
type RowAddress = (&'static str, Vec<u8>);
/// The unknown fields of a row, or the reason why it cannot be written back without losing one.
type FoundFields = Result<Box<UnknownFields>, String>;

/// The unknown fields of the rows that one transaction has read. Clones share their contents.
#[derive(Debug, Clone, Default)]
pub(super) struct UnknownRowFields(Arc<Mutex<BTreeMap<RowAddress, FoundFields>>>);

impl UnknownRowFields {
    /// Sets aside the unknown fields of a row that has been read, if it has any.
    pub(super) fn record(&self, collection: &CollectionDefinition, position: &[u8], value: &RowValue) {
        let found = (collection.unknown_fields)(value).map_err(|error| error.to_string());
        if let Some(found) = found.transpose() {
            self.0.lock().insert((collection.name, position.to_vec()), found);
        }
    }

    /// Adds a row's unknown fields to its new value.
    pub(super) fn restore(&self, name: &'static str, position: &[u8], value: &mut RowValue) -> Result<(), BoxError> {
        match self.0.lock().get(&(name, position.to_vec())) {
            Some(Ok(fields)) => value.json = fields.merge(StateFormat::Json, &value.json)?.into(),
            Some(Err(problem)) => return Err(problem.as_str().into()),
            None => {}
        }
        Ok(())
    }

    /// Forgets a row that has been removed, so that a new one at its position doesn't inherit its fields.
    pub(super) fn forget(&self, name: &'static str, position: &[u8]) {
        self.0.lock().remove(&(name, position.to_vec()));
    }

    pub(super) fn forget_all(&self) {
        self.0.lock().clear();
    }
}

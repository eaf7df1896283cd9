//! Encodes the state of modules for moves, checkpoints and the store, so that other versions of the program can read it.

pub(crate) mod error;
pub(crate) mod format;
pub(crate) mod json;
pub(crate) mod schema;
pub(crate) mod snapshot;
pub(crate) mod unknown_fields;

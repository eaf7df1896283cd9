//! Serialization of module state for moves and the store.
//!
//! State must remain readable by both newer and older versions of the program.

pub(crate) mod error;
pub(crate) mod format;
pub(crate) mod json;
pub(crate) mod schema;
pub(crate) mod snapshot;
pub mod time_text;
pub(crate) mod unknown_fields;

//! Serialization of module state for moves and the store.
//!
//! State must remain readable by both newer and older versions of the program.

pub mod chunks;
pub mod error;
pub mod format;
pub mod json;
pub mod schema;
pub mod serde_state;
pub mod snapshot;
pub mod unknown_fields;

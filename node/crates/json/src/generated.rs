//! The runtime for the serde implementations of generated messages, which follow the protobuf JSON mapping.
//!
//! ```text
//! Serialize ───▶ JsonMessage::write_fields ─▶ FieldWriter ─┬─▶ codec: one value
//! Deserialize ─▶ JsonMessage::read_field ───▶ FieldReader ─┘
//! ```
//!
//! **Invariant:** a message serializes to the same JSON as the JSON API writes for it, and each reads what the other
//! writes. Deserializing also accepts what an HTML form sends.
//!
//! `pbjson` generates similar code, but rejects checkboxes and empty inputs, and hides the types of numbers from the check
//! that compares the state of two versions.

#![allow(missing_docs, clippy::missing_errors_doc, reason = "only generated code uses this module")]

mod codec;
mod reader;
mod stored_form;
mod writer;

use serde::{de::MapAccess, ser::SerializeStruct};

pub use codec::{Codec, Enum, Nested, SCALAR_PREFIX, Scalar};
pub use reader::{FieldReader, deserialize};
pub use stored_form::in_stored_form;
pub use writer::{FieldWriter, serialize};

/// The fields of a generated message.
pub trait JsonMessage: Default {
    /// The name of the message's Rust type.
    const NAME: &'static str;
    /// The JSON name of each field, followed by the protobuf name of each field.
    const NAMES: &'static [&'static str];

    /// Passes each field to `out`.
    fn write_fields<S: SerializeStruct>(&self, out: &mut FieldWriter<S>) -> Result<(), S::Error>;

    /// Reads the field that has the given index in [`Self::NAMES`].
    fn read_field<'de, A: MapAccess<'de>>(&mut self, index: usize, input: FieldReader<'_, A>) -> Result<(), A::Error>;
}

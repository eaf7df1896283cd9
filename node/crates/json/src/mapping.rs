//! JSON transcoding for a single message type.

use prost_reflect::{DescriptorPool, MessageDescriptor};

use crate::{
    error::ReadError,
    reader::{JsonReader, ParseTarget, UnknownNames},
    schema::{MessageId, Schema},
    writer::{self, WriteOptions},
};

/// Converts messages of a single type to and from JSON.
///
/// This uses the same format as [`JsonApi`](crate::JsonApi), with additional options for human-readable output.
///
/// ```
/// use outpost_json::{Mapping, UnknownNames, WriteOptions};
///
/// let pool = prost_reflect::DescriptorPool::global();
/// let mapping = Mapping::new(&pool.get_message_by_name("google.protobuf.Duration").unwrap());
/// let bytes = mapping.read(br#""1.5s""#, UnknownNames::Reject).unwrap();
/// assert_eq!(mapping.write(&bytes, WriteOptions::default()).unwrap().json, r#""1.500s""#);
/// ```
#[derive(Debug)]
pub struct Mapping {
    schema: Schema,
    message: MessageId,
}

/// A message serialized as JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JsonText {
    /// The JSON output, on a single line.
    pub json: String,
    /// Values that were skipped because of [`WriteOptions::omit_invalid`], each formatted as `path: reason`.
    pub omitted: Vec<String>,
}

impl Mapping {
    /// Compiles the mapping for a message type.
    ///
    /// `Any` fields can contain any message from the same descriptor pool, as well as the well-known types.
    #[must_use]
    pub fn new(message: &MessageDescriptor) -> Self {
        let mut schema = Schema::default();
        let ids = schema.add(message.parent_pool());
        schema.add(&DescriptorPool::global());
        Self { schema, message: ids[message.full_name()] }
    }

    /// Converts JSON to the protobuf wire format.
    ///
    /// # Errors
    /// Returns an error if the input is not valid JSON or does not match the message type.
    pub fn read(&self, json: &[u8], unknown: UnknownNames) -> Result<Vec<u8>, ReadError> {
        let mut bytes = Vec::new();
        JsonReader::new(&self.schema, unknown.into(), &mut bytes)
            .read(ParseTarget::Message(self.schema.get(self.message)), json)?;
        Ok(bytes)
    }

    /// Converts an encoded protobuf message to JSON.
    ///
    /// # Errors
    /// Returns an error if `bytes` cannot be decoded as this message type, or if it contains a value that cannot be
    /// represented in JSON.
    pub fn write(&self, bytes: &[u8], options: WriteOptions) -> Result<JsonText, String> {
        let mut json = Vec::new();
        let omitted = writer::write(&self.schema, self.schema.get(self.message), None, bytes, options, &mut json)?;
        Ok(JsonText { json: String::from_utf8(json).expect("JSON output is always valid UTF-8"), omitted })
    }
}

//! Translates the messages of one type.

use prost_reflect::{DescriptorPool, MessageDescriptor};

use crate::{
    error::ReadError,
    reader::{Part, Reader, UnknownNames},
    schema::{MessageId, Schema},
    writer::{self, WriteOptions},
};

/// The JSON mapping of one type of message. It reads and writes as [`Api`](crate::Api) does, with options for people.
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

/// The JSON of a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JsonText {
    /// The text, on one line.
    pub json: String,
    /// The path of each value that [`WriteOptions::omit_invalid`] has left out, with the reason.
    pub omitted: Vec<String>,
}

impl Mapping {
    /// Compiles the mapping. An `Any` may hold each message of the type's pool, and each well-known type.
    #[must_use]
    pub fn new(message: &MessageDescriptor) -> Self {
        let mut schema = Schema::default();
        let ids = schema.add(message.parent_pool());
        schema.add(&DescriptorPool::global());
        Self { schema, message: ids[message.full_name()] }
    }

    /// Returns the wire bytes of a JSON text.
    ///
    /// # Errors
    /// The text is no JSON, or no message of this type.
    pub fn read(&self, json: &[u8], unknown: UnknownNames) -> Result<Vec<u8>, ReadError> {
        let mut bytes = Vec::new();
        Reader::new(&self.schema, unknown.into(), &mut bytes)
            .read(Part::Message(self.schema.get(self.message)), json)?;
        Ok(bytes)
    }

    /// Returns the JSON of wire bytes.
    ///
    /// # Errors
    /// The bytes are no message of this type, or one of their values has no JSON form.
    pub fn write(&self, bytes: &[u8], options: WriteOptions) -> Result<JsonText, String> {
        let mut json = Vec::new();
        let omitted = writer::write(&self.schema, self.schema.get(self.message), None, bytes, options, &mut json)?;
        Ok(JsonText { json: String::from_utf8(json).expect("the writer writes UTF-8"), omitted })
    }
}

//! Encoding and decoding of `google.api.HttpBody`, which represents an arbitrary HTTP payload.

use crate::{scalar::put_bytes, schema::Message, writer::occurrences};

const CONTENT_TYPE: u32 = 1;
const DATA: u32 = 2;

/// The body of an HTTP request or response.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HttpBody<T> {
    /// Value of the `content-type` header, or an empty string if there is none.
    pub content_type: String,
    /// The raw payload.
    pub data: T,
}

pub(crate) fn is_http_body(message: &Message) -> bool {
    message.name == "google.api.HttpBody"
}

pub(crate) fn encode(body: &HttpBody<&[u8]>) -> Vec<u8> {
    let mut message = Vec::new();
    put_bytes(CONTENT_TYPE, body.content_type.as_bytes(), &mut message);
    put_bytes(DATA, body.data, &mut message);
    message
}

/// Decodes `message` as an `HttpBody`. If `field` is given, decodes that field of the message instead.
pub(crate) fn decode(message: &[u8], field: Option<u32>) -> Option<HttpBody<&[u8]>> {
    let parts = field.map_or(Some(vec![message]), |field| occurrences(message, field))?;
    let mut body = HttpBody::<&[u8]>::default();
    // A message field can occur more than once on the wire, in which case the occurrences are merged.
    for part in parts {
        if let Some(content_type) = occurrences(part, CONTENT_TYPE)?.pop() {
            body.content_type = str::from_utf8(content_type).ok()?.to_owned();
        }
        body.data = occurrences(part, DATA)?.pop().unwrap_or(body.data);
    }
    Some(body)
}

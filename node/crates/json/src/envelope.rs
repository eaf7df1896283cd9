//! Encoding and decoding of `outpost.v1.Json`, the request and response of every method that is defined in Rust.

use crate::{scalar::put_bytes, writer::occurrences};

const KEY: u32 = 1;
const JSON: u32 = 2;

/// Appends the request for a Rust method to `out`. `key` is empty if the method has none.
pub fn wrap_json(key: &[u8], json: &[u8], out: &mut Vec<u8>) {
    if !key.is_empty() {
        put_bytes(KEY, key, out);
    }
    put_bytes(JSON, json, out);
}

/// Returns the JSON in the response of a Rust method.
///
/// # Errors
/// Returns an error if `message` is not a valid protobuf message.
pub fn unwrap_json(message: &[u8]) -> Result<&[u8], String> {
    let mut found = occurrences(message, JSON).ok_or("failed to decode `outpost.v1.Json`: invalid protobuf data")?;
    Ok(found.pop().unwrap_or(b"null"))
}

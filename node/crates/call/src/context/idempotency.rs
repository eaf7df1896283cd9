//! The `Idempotency-Key` header, and the request fingerprints that detect when a key is reused.

use http::{HeaderMap, HeaderName, HeaderValue};
use outpost_proto::keys::metadata as keys;
use prost::encoding::{WireType, decode_key, decode_varint};
use twox_hash::XxHash3_64;

use super::error::CallError;

pub const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static(keys::IDEMPOTENCY_KEY);

/// Separates the idempotency key from the random suffix in the call ID of a delivery attempt.
pub const ATTEMPT_SEPARATOR: char = '~';

/// Maximum length of an idempotency key in bytes, excluding quotes.
const MAX_KEY_LEN: usize = 255;

/// Nesting depth beyond which only the size of a field contributes to a fingerprint. This limits the recursion.
const MAX_DEPTH: usize = 32;

/// Returns the request's idempotency key, if it has one.
///
/// The IETF draft defines the value as a quoted string, but most clients omit the quotes. Both forms are equivalent.
///
/// # Errors
/// Returns an error if the header is empty, repeated or invalid. Ignoring it would be unsafe, because a retry would
/// then be treated as a new call.
pub fn key(headers: &HeaderMap) -> Result<Option<String>, CallError> {
    let mut values = headers.get_all(IDEMPOTENCY_KEY).iter();
    let Some(value) = values.next() else { return Ok(None) };
    match parse(value) {
        Some(key) if values.next().is_none() => Ok(Some(key)),
        _ => Err(CallError::InvalidIdempotencyKey { max: MAX_KEY_LEN }),
    }
}

fn parse(value: &HeaderValue) -> Option<String> {
    let text = value.to_str().ok()?;
    let key = match text.strip_prefix('"') {
        Some(rest) => unescape(rest.strip_suffix('"')?)?,
        None => text.to_owned(),
    };
    let is_valid = (1..=MAX_KEY_LEN).contains(&key.len()) && key.bytes().all(|byte| byte.is_ascii_graphic());
    is_valid.then_some(key)
}

/// Decodes the contents of a quoted string (RFC 9651, section 3.3.3).
fn unescape(text: &str) -> Option<String> {
    let mut key = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(next) = chars.next() {
        match next {
            '"' => return None,
            '\\' => key.push(chars.next().filter(|escaped| matches!(escaped, '"' | '\\'))?),
            _ => key.push(next),
        }
    }
    Some(key)
}

/// Returns a hash of an encoded message that does not depend on the order of its fields.
///
/// Encoders write map entries in arbitrary order, so a retry does not always have the same bytes. Anything that parses
/// as a message is treated as one, which also covers maps inside an `Any` or a `bytes` field. The cost is that requests
/// that differ only in the order of a repeated field can have the same fingerprint.
///
/// Fingerprints are persisted, so this function must not change between releases.
pub fn fingerprint(message: &[u8]) -> u64 {
    hash_delimited(message, 0)
}

fn hash_delimited(bytes: &[u8], depth: usize) -> u64 {
    if depth == MAX_DEPTH {
        return bytes.len() as u64;
    }
    // Validate before recursing, so that no byte is hashed more than once.
    if !is_message(bytes) {
        return XxHash3_64::oneshot(bytes);
    }
    let mut sum = 0_u64;
    let mut rest = bytes;
    while let Some(field) = Field::read(&mut rest) {
        let value = match field.wire_type {
            WireType::LengthDelimited => hash_delimited(field.value, depth + 1),
            _ => XxHash3_64::oneshot(field.value),
        };
        let hash = XxHash3_64::oneshot([u64::from(field.number), value].map(u64::to_le_bytes).as_flattened());
        sum = sum.wrapping_add(hash);
    }
    sum
}

fn is_message(mut bytes: &[u8]) -> bool {
    while !bytes.is_empty() {
        if Field::read(&mut bytes).is_none() {
            return false;
        }
    }
    true
}

/// A field of an encoded message.
struct Field<'a> {
    number: u32,
    wire_type: WireType,
    value: &'a [u8],
}

impl<'a> Field<'a> {
    /// Reads the next field, or returns `None` if `input` is empty or malformed.
    fn read(input: &mut &'a [u8]) -> Option<Self> {
        if input.is_empty() {
            return None;
        }
        let (number, wire_type) = decode_key(input).ok()?;
        let length = match wire_type {
            WireType::Varint => input.iter().position(|byte| byte & 0x80 == 0)? + 1,
            WireType::SixtyFourBit => 8,
            WireType::ThirtyTwoBit => 4,
            WireType::LengthDelimited => usize::try_from(decode_varint(input).ok()?).ok()?,
            // The fields of a group are hashed as if they belonged to the enclosing message.
            WireType::StartGroup | WireType::EndGroup => 0,
        };
        Some(Self { number, wire_type, value: input.split_off(..length)? })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{HashMap, HashSet};

    use prost::Message;

    use super::*;

    #[derive(Clone, PartialEq, Message)]
    struct Order {
        #[prost(map = "string, uint32", tag = "1")]
        items: HashMap<String, u32>,
        #[prost(bytes, tag = "2")]
        packed: Vec<u8>,
    }

    fn order(items: &[(&str, u32)], packed: Vec<u8>) -> Vec<u8> {
        let items = items.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect();
        Order { items, packed }.encode_to_vec()
    }

    fn key_of(value: &str) -> Option<String> {
        parse(&HeaderValue::from_str(value).unwrap())
    }

    #[test]
    fn quoted_and_bare_keys_are_equal() {
        let longest = "x".repeat(MAX_KEY_LEN);
        assert_eq!(key_of(&format!("\"{longest}\"")), Some(longest));
        assert_eq!(key_of(r#""a\"b\\""#).unwrap(), key_of(r#"a"b\"#).unwrap());
        for invalid in ["\"", "\"\"", "\"open", r#""a"b""#, r#""a\b""#, r#""a\""#, "\"a b\""] {
            assert_eq!(key_of(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn fingerprint_ignores_order_of_map_entries() {
        let items = [("mug", 1), ("tea", 2), ("tent", 3), ("pan", 4)];
        let encodings: HashSet<Vec<u8>> = (0..50).map(|_| order(&items, order(&items, Vec::new()))).collect();
        assert!(encodings.len() > 1, "the order of map entries should vary");
        assert_eq!(encodings.iter().map(|bytes| fingerprint(bytes)).collect::<HashSet<_>>().len(), 1);
    }

    #[test]
    fn fingerprint_depends_on_which_key_has_which_value() {
        let first = order(&[("mug", 1), ("tea", 2)], Vec::new());
        let second = order(&[("mug", 2), ("tea", 1)], Vec::new());
        assert_ne!(fingerprint(&first), fingerprint(&second));
    }

    #[test]
    fn fingerprint_limits_recursion() {
        let nested = |count| (0..MAX_DEPTH).fold(order(&[("mug", count)], Vec::new()), |inner, _| order(&[], inner));
        assert_eq!(fingerprint(&nested(1)), fingerprint(&nested(2)));
    }
}

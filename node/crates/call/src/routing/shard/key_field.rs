//! Extracts the shard key from an encoded message without decoding the other fields. Pure: this module performs no I/O.
//!
//! **Invariant:** the extracted key equals the value that a protobuf decoder would produce for the field. In
//! particular, the last occurrence wins and nested messages are merged. Otherwise, a crafted request could modify a key
//! on a shard that does not own it.

use std::collections::HashMap;

use outpost_proto::shard::{Key, MAX_KEY};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{FieldDescriptor, Kind};

use crate::context::error::CallError;

/// The rules for routing calls to the shards of a module.
#[derive(Debug, Default)]
pub struct ShardRouter {
    /// Routing rule for each method, keyed by path.
    pub methods: HashMap<String, ShardLookup, foldhash::fast::FixedState>,
    /// Maximum size in bytes of a message that is buffered to extract its key.
    pub max_message: usize,
}

/// Specifies how calls to a method are routed to shards.
#[derive(Debug)]
pub enum ShardLookup {
    /// Route to the shard that owns the key in the request.
    Key(KeyReader),
    /// Route to any one shard.
    Any,
    /// Fan out to all shards.
    Each,
}

/// Extracts the key from a method's encoded request.
#[derive(Debug)]
pub struct KeyReader {
    /// Path of the key field, for use in error messages.
    name: String,
    numbers: Vec<u32>,
    kind: Kind,
    /// Whether the wire format distinguishes an absent field from its default value.
    has_presence: bool,
}

impl KeyReader {
    /// Creates a reader for the given field path. Returns `None` if `fields` is empty.
    pub fn new(name: &str, fields: &[FieldDescriptor]) -> Option<Self> {
        let last = fields.last()?;
        let numbers = fields.iter().map(FieldDescriptor::number).collect();
        // Enums are encoded as `int32` on the wire.
        let kind = if last.kind().as_enum().is_some() { Kind::Int32 } else { last.kind() };
        Some(Self { name: name.to_owned(), numbers, kind, has_presence: last.supports_presence() })
    }

    /// Returns a string that identifies the key's field numbers and type, for checking whether two readers are
    /// equivalent.
    pub fn signature(&self) -> String {
        let numbers: Vec<String> = self.numbers.iter().map(u32::to_string).collect();
        format!("field {}, {:?}", numbers.join("."), self.kind)
    }

    /// Extracts the key from an encoded message.
    ///
    /// # Errors
    ///
    /// Returns an error if the message is malformed or the key is missing, empty or too long.
    pub fn read(&self, message: &[u8]) -> Result<Key, CallError> {
        let mut found = None;
        self.scan(message, &self.numbers, &mut found)
            .ok_or_else(|| self.fault("cannot be read because the request is malformed"))?;
        let key = found.ok_or_else(|| self.fault("is missing"))?;
        check(&self.name, key.as_bytes())?;
        Ok(key)
    }

    pub fn fault(&self, problem: &'static str) -> CallError {
        fault(&self.name, problem)
    }

    /// Stores the last occurrence of the field at `path` in `found`. Returns `None` if the message is malformed.
    fn scan(&self, mut message: &[u8], path: &[u32], found: &mut Option<Key>) -> Option<()> {
        let (wanted, inner) = path.split_first()?;
        while !message.is_empty() {
            match decode_key(&mut message).ok()? {
                (number, wire) if number != *wanted => {
                    skip_field(wire, number, &mut message, DecodeContext::default()).ok()?;
                }
                (_, wire) if inner.is_empty() && wire == self.kind.wire_type() => {
                    *found = Some(self.value(&mut message)?)
                }
                (_, WireType::LengthDelimited) if !inner.is_empty() => {
                    self.scan(delimited(&mut message)?, inner, found)?
                }
                // The field has an unexpected wire type, so the message is malformed.
                _ => return None,
            }
        }
        if inner.is_empty() && found.is_none() && !self.has_presence {
            // An absent field has its default value, and zero bytes decode to the default for every type.
            *found = self.value(&mut [0; 8].as_slice());
        }
        Some(())
    }

    fn value(&self, input: &mut &[u8]) -> Option<Key> {
        let bits = match self.kind.wire_type() {
            WireType::LengthDelimited => return delimited(input).map(Key::new),
            WireType::ThirtyTwoBit => u32::from_le_bytes(input.split_off(..4)?.try_into().ok()?).into(),
            WireType::SixtyFourBit => u64::from_le_bytes(input.split_off(..8)?.try_into().ok()?),
            _ => decode_varint(input).ok()?,
        };
        Some(match self.kind {
            Kind::Bool => Key::new(&(bits != 0)),
            Kind::Int32 | Kind::Sfixed32 => Key::new(&(bits as i32)),
            Kind::Int64 | Kind::Sfixed64 => Key::new(&(bits as i64)),
            Kind::Sint32 => Key::new(&zigzag((bits as u32).into())),
            Kind::Sint64 => Key::new(&zigzag(bits)),
            Kind::Uint32 => Key::new(&(bits as u32)),
            _ => Key::new(&bits),
        })
    }
}

/// Decodes the ZigZag encoding of `sint32` and `sint64`.
fn zigzag(bits: u64) -> i64 {
    (bits >> 1) as i64 ^ -((bits & 1) as i64)
}

fn delimited<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(decode_varint(input).ok()?).ok()?;
    input.split_off(..length)
}

/// Checks that a key is neither empty nor too long.
#[inline]
pub fn check(field: &str, key: &[u8]) -> Result<(), CallError> {
    match key.len() {
        1..=MAX_KEY => Ok(()),
        0 => Err(fault(field, "is empty")),
        _ => Err(fault(field, "exceeds the limit of 1024 bytes")),
    }
}

#[cold]
pub fn fault(field: &str, problem: &'static str) -> CallError {
    CallError::InvalidKey { field: field.to_owned(), problem }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message;

    use super::*;

    #[derive(Clone, PartialEq, Message)]
    struct Outer {
        #[prost(message, optional, tag = "1")]
        inner: Option<Inner>,
        #[prost(string, tag = "2")]
        other: String,
    }

    #[derive(Clone, PartialEq, Message)]
    struct Inner {
        #[prost(int32, tag = "1")]
        int32: i32,
        #[prost(sint32, tag = "2")]
        sint32: i32,
        #[prost(sint64, tag = "3")]
        sint64: i64,
        #[prost(sfixed32, tag = "4")]
        sfixed32: i32,
        #[prost(fixed64, tag = "5")]
        fixed64: u64,
        #[prost(bool, tag = "6")]
        flag: bool,
        #[prost(bytes, tag = "7")]
        bytes: Vec<u8>,
        #[prost(uint32, optional, tag = "8")]
        optional: Option<u32>,
    }

    fn reader(number: u32, kind: Kind) -> KeyReader {
        KeyReader { name: "inner.key".to_owned(), numbers: vec![1, number], kind, has_presence: number == 8 }
    }

    fn outer() -> impl Strategy<Value = Outer> {
        let fields =
            (prop_oneof![Just(0), any::<i64>()], prop::collection::vec(any::<u8>(), 0..3), any::<Option<u32>>());
        let inner = fields.prop_map(|(n, bytes, optional)| {
            let int32 = n as i32;
            let fixed64 = n as u64;
            Inner { int32, sint32: int32, sint64: n, sfixed32: int32, fixed64, flag: n > 0, bytes, optional }
        });
        prop::option::of(inner).prop_map(|inner| Outer { inner, other: "other".to_owned() })
    }

    proptest! {
        #[test]
        fn key_matches_prost_decoding(parts in prop::collection::vec(outer(), 0..4)) {
            let message: Vec<u8> = parts.iter().flat_map(Message::encode_to_vec).collect();
            let expected = Outer::decode(&*message).unwrap().inner.map(|it| [
                Some(Key::new(&it.int32)), Some(Key::new(&it.sint32)), Some(Key::new(&it.sint64)),
                Some(Key::new(&it.sfixed32)), Some(Key::new(&it.fixed64)), Some(Key::new(&it.flag)),
                (!it.bytes.is_empty()).then(|| Key::new(&it.bytes)), it.optional.as_ref().map(Key::new),
            ]);
            let kinds =
                [Kind::Int32, Kind::Sint32, Kind::Sint64, Kind::Sfixed32, Kind::Fixed64, Kind::Bool, Kind::Bytes, Kind::Uint32];
            for ((number, kind), expected) in (1..).zip(kinds).zip(expected.unwrap_or_default()) {
                prop_assert_eq!(reader(number, kind).read(&message).ok(), expected);
            }
        }

        #[test]
        fn arbitrary_bytes_yield_an_error_or_the_decoded_key(message in prop::collection::vec(0_u8..12, 0..8)) {
            let key = reader(1, Kind::Int32).read(&message).ok();
            if let Ok(outer) = Outer::decode(&*message) {
                prop_assert_eq!(key, outer.inner.map(|inner| Key::new(&inner.int32)));
            }
        }
    }
}

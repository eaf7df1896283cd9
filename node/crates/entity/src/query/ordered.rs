//! Encodes index values and collection positions as bytes that sort in the same order as the values. This module
//! performs no I/O.
//!
//! The store only ever compares bytes, so both engines return the same order regardless of collation. The format
//! follows FoundationDB's tuple layer: a tuple is the concatenation of its components, each of which starts with a type
//! tag. **The encoding must never change**, because it is stored.

use std::{
    borrow::Cow,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

/// Maximum length of an encoded value, in bytes. Together with a key, this must fit into a PostgreSQL index entry.
pub(crate) const MAX_VALUE_LEN: usize = 1024;
/// A byte that sorts after every type tag. Appending it to a prefix gives the end of the prefix's range.
pub(super) const END: u8 = 0xff;

const NULL: u8 = 0x01;
const FALSE: u8 = 0x02;
const TRUE: u8 = 0x03;
const NEGATIVE: u8 = 0x10;
const NON_NEGATIVE: u8 = 0x11;
const FLOAT: u8 = 0x20;
const BYTES: u8 = 0x30;
const STRING: u8 = 0x31;

/// A dynamically typed component of a value.
#[derive(Debug, Clone, PartialEq)]
pub enum Part<'a> {
    Null,
    Bool(bool),
    /// An integer in the range of `i64` or `u64`.
    Integer(i128),
    Float(f64),
    Bytes(Cow<'a, [u8]>),
    String(Cow<'a, str>),
}

impl Part<'_> {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Null => out.push(NULL),
            Self::Bool(flag) => out.push(if *flag { TRUE } else { FALSE }),
            Self::Integer(number) => {
                out.push(if *number < 0 { NEGATIVE } else { NON_NEGATIVE });
                out.extend((*number as u64).to_be_bytes());
            }
            Self::Float(number) => {
                // Adding zero turns -0.0 into 0.0, so that equal numbers have the same encoding.
                let bits = if number.is_nan() { f64::NAN.to_bits() } else { (number + 0.0).to_bits() };
                out.push(FLOAT);
                out.extend((if bits >> 63 == 1 { !bits } else { bits | 1 << 63 }).to_be_bytes());
            }
            Self::Bytes(bytes) => encode_terminated(BYTES, bytes, out),
            Self::String(text) => encode_terminated(STRING, text.as_bytes(), out),
        }
    }

    /// Decodes the component at the start of `input`, and advances past it.
    pub(crate) fn decode(input: &mut &[u8]) -> Option<Part<'static>> {
        let tag = *input.split_off_first()?;
        Some(match tag {
            NULL => Part::Null,
            FALSE | TRUE => Part::Bool(tag == TRUE),
            NEGATIVE => Part::Integer(decode_word(input)?.cast_signed().into()),
            NON_NEGATIVE => Part::Integer(decode_word(input)?.into()),
            FLOAT => {
                let bits = decode_word(input)?;
                Part::Float(f64::from_bits(if bits >> 63 == 1 { bits ^ 1 << 63 } else { !bits }))
            }
            BYTES => Part::Bytes(decode_terminated(input)?.into()),
            STRING => Part::String(String::from_utf8(decode_terminated(input)?).ok()?.into()),
            _ => return None,
        })
    }
}

/// Writes a byte string followed by a zero. Zeros inside the string are followed by [`END`].
fn encode_terminated(tag: u8, bytes: &[u8], out: &mut Vec<u8>) {
    out.reserve(bytes.len() + 2);
    out.push(tag);
    for byte in bytes {
        out.push(*byte);
        if *byte == 0 {
            out.push(END);
        }
    }
    out.push(0);
}

fn decode_terminated(input: &mut &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    loop {
        let byte = *input.split_off_first()?;
        if byte == 0 {
            let Some(rest) = input.strip_prefix(&[END]) else { return Some(bytes) };
            *input = rest;
        }
        bytes.push(byte);
    }
}

fn decode_word(input: &mut &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(input.split_off(..8)?.try_into().ok()?))
}

/// Returns the first component of an encoded value.
pub(super) fn first_component(value: &[u8]) -> &[u8] {
    let mut rest = value;
    Part::decode(&mut rest);
    &value[..value.len() - rest.len()]
}

/// A [`Component`] or its borrowed form, such as `str` for `String`.
///
/// This trait is sealed.
pub trait AsComponent {
    #[doc(hidden)]
    fn to_part(&self) -> Part<'_>;
}

/// A type that can be used as an [`IndexValue`], either on its own or as part of a tuple.
///
/// | Type | Order |
/// |---|---|
/// | Integers of up to 64 bits, and `f64` | Numeric, with NaN last |
/// | `String` and `Vec<u8>` | Bytewise, so `"Z"` comes before `"a"` |
/// | `bool` | `false` first |
/// | `SystemTime` | Chronological, truncated to microseconds |
/// | `Option` of any of these | `None` first |
///
/// This trait is sealed. To index an enum, convert it to an integer or a string.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be used in an index value or collection position",
    note = "use an integer, `f64`, `bool`, `String`, `Vec<u8>`, `SystemTime`, an `Option` of one of these, or a tuple \
         of up to five of them; convert an enum with `as u8`"
)]
pub trait Component: AsComponent + Sized + Send + Sync + 'static {
    /// Name of the type in an index's definition. Types with the same name have the same encoding.
    #[doc(hidden)]
    const KIND: &'static str;
    #[doc(hidden)]
    fn from_part(part: Part<'_>) -> Option<Self>;
}

macro_rules! component {
    ($($type:ty),* => $kind:literal, |$value:ident| $to:expr, $pattern:pat => $from:expr) => {$(
        impl AsComponent for $type {
            fn to_part(&self) -> Part<'_> {
                let $value = self;
                $to
            }
        }

        impl Component for $type {
            const KIND: &'static str = $kind;

            fn from_part(part: Part<'_>) -> Option<Self> {
                let $pattern = part else { return None };
                $from
            }
        }
    )*};
}

component!(u8, u16, u32, u64, usize, i8, i16, i32, i64 => "integer",
    |number| Part::Integer(*number as i128), Part::Integer(number) => number.try_into().ok());
component!(f64 => "float", |number| Part::Float(*number), Part::Float(number) => Some(number));
component!(bool => "bool", |flag| Part::Bool(*flag), Part::Bool(flag) => Some(flag));
component!(String => "string", |text| Part::String(text.into()), Part::String(text) => Some(text.into_owned()));
component!(Vec<u8> => "bytes", |bytes| Part::Bytes(bytes.into()), Part::Bytes(bytes) => Some(bytes.into_owned()));
component!(SystemTime => "time", |time| Part::Integer(unix_micros(*time)), Part::Integer(micros) => from_micros(micros));

fn unix_micros(time: SystemTime) -> i128 {
    let micros = match time.duration_since(UNIX_EPOCH) {
        Ok(after) => after.as_micros().cast_signed(),
        Err(before) => -before.duration().as_micros().cast_signed(),
    };
    micros.clamp(i64::MIN.into(), i64::MAX.into())
}

fn from_micros(micros: i128) -> Option<SystemTime> {
    let distance = Duration::from_micros(micros.unsigned_abs().try_into().ok()?);
    if micros < 0 { UNIX_EPOCH.checked_sub(distance) } else { UNIX_EPOCH.checked_add(distance) }
}

impl AsComponent for str {
    fn to_part(&self) -> Part<'_> {
        Part::String(self.into())
    }
}

impl AsComponent for [u8] {
    fn to_part(&self) -> Part<'_> {
        Part::Bytes(self.into())
    }
}

impl<C: Component> AsComponent for Option<C> {
    fn to_part(&self) -> Part<'_> {
        self.as_ref().map_or(Part::Null, C::to_part)
    }
}

impl<C: Component> Component for Option<C> {
    const KIND: &'static str = C::KIND;

    fn from_part(part: Part<'_>) -> Option<Self> {
        if part == Part::Null { Some(None) } else { C::from_part(part).map(Some) }
    }
}

/// The value of an [`Index`](crate::Index), or the position of a row in a [`Collection`](crate::Collection).
///
/// This is a [`Component`] or a tuple of up to five components. Tuples are ordered by their first component, then by
/// the second, and so on. The encoded value is limited to 1,024 bytes. A number takes 9 bytes, and a string takes 2
/// bytes more than its length.
///
/// This trait is sealed.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be used as an index value or collection position",
    note = "use an integer, `f64`, `bool`, `String`, `Vec<u8>`, `SystemTime`, an `Option` of one of these, or a tuple \
         of up to five of them; convert an enum with `as u8`"
)]
pub trait IndexValue: Sized + Send + Sync + 'static {
    /// The first component.
    type First: Component;
    /// The remaining components, or `()` if the value only has one.
    type Rest;
    #[doc(hidden)]
    const KINDS: &'static [&'static str];
    #[doc(hidden)]
    fn to_parts(&self, visit: &mut dyn FnMut(Part<'_>));
    #[doc(hidden)]
    fn from_parts(next: &mut dyn FnMut() -> Option<Part<'static>>) -> Option<Self>;
}

#[diagnostic::do_not_recommend]
impl<C: Component> IndexValue for C {
    type First = C;
    type Rest = ();
    const KINDS: &'static [&'static str] = &[C::KIND];

    fn to_parts(&self, visit: &mut dyn FnMut(Part<'_>)) {
        visit(self.to_part());
    }

    fn from_parts(next: &mut dyn FnMut() -> Option<Part<'static>>) -> Option<Self> {
        C::from_part(next()?)
    }
}

macro_rules! tuple {
    ($rest:ty; $($component:ident $at:tt),*) => {
        impl<$($component: Component),*> IndexValue for ($($component,)*) {
            type First = A;
            type Rest = $rest;
            const KINDS: &'static [&'static str] = &[$($component::KIND),*];

            fn to_parts(&self, visit: &mut dyn FnMut(Part<'_>)) {
                $(visit(self.$at.to_part());)*
            }

            fn from_parts(next: &mut dyn FnMut() -> Option<Part<'static>>) -> Option<Self> {
                Some(($($component::from_part(next()?)?,)*))
            }
        }
    };
}

tuple!(B; A 0, B 1);
tuple!((B, C); A 0, B 1, C 2);
tuple!((B, C, D); A 0, B 1, C 2, D 3);
tuple!((B, C, D, E); A 0, B 1, C 2, D 3, E 4);

pub(crate) fn encode(value: &impl IndexValue) -> Vec<u8> {
    let mut encoded = Vec::new();
    value.to_parts(&mut |part| part.encode(&mut encoded));
    encoded
}

/// Decodes a value, or returns `None` if it was encoded from a different type.
pub(crate) fn decode<V: IndexValue>(mut encoded: &[u8]) -> Option<V> {
    let value = V::from_parts(&mut || Part::decode(&mut encoded))?;
    encoded.is_empty().then_some(value)
}

/// Describes the type of a value, as in `(string, integer)`.
pub(crate) fn describe<V: IndexValue>() -> String {
    format!("({})", V::KINDS.join(", "))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Sample = (Option<i64>, String, Vec<u8>, u64, bool);

    /// Generates values from small alphabets, so that ties and escaped bytes are common.
    fn sample() -> impl Strategy<Value = Sample> {
        let number = prop::option::of(prop_oneof![-1..2_i64, any::<i64>()]);
        let bytes = prop::collection::vec(prop::sample::select(vec![0, 1, END]), 0..3);
        (number, "[\\x00a]{0,2}", bytes, prop_oneof![0..2_u64, any::<u64>()], any::<bool>())
    }

    proptest! {
        #[test]
        fn bytes_sort_like_values_and_decode_again(one in sample(), other in sample()) {
            prop_assert_eq!(encode(&one).cmp(&encode(&other)), one.cmp(&other));
            prop_assert_eq!(decode::<Sample>(&encode(&one)), Some(one));
        }

        #[test]
        fn floats_sort_numerically(one in any::<f64>(), other in any::<f64>()) {
            prop_assert_eq!(Some(encode(&one).cmp(&encode(&other))), one.partial_cmp(&other));
            prop_assert_eq!(decode::<f64>(&encode(&one)), Some(one));
        }

        #[test]
        fn prefix_range_contains_exactly_the_matching_values(prefix in "[\\x00a]{0,2}", text in "[\\x00a]{0,3}") {
            let range = encode(&prefix)..[encode(&prefix), vec![END]].concat();
            prop_assert_eq!(range.contains(&encode(&(text.clone(), u64::MAX))), text == prefix);
        }
    }

    #[test]
    fn encoding_never_changes() {
        let value = (None::<u8>, -2_i8, 1.0, "a\0".to_owned(), UNIX_EPOCH + Duration::from_micros(1));
        let expected = ["01", "10fffffffffffffffe", "20bff0000000000000", "316100ff00", "110000000000000001"];
        assert_eq!(data_encoding::HEXLOWER.encode(&encode(&value)), expected.concat());
        assert_eq!(encode(&7_u8), encode(&7_i64), "widening an integer should not change its encoding");
        assert_eq!(first_component(&encode(&("a\0".to_owned(), 1))), encode(&"a\0".to_owned()));
    }
}

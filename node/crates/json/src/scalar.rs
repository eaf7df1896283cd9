//! Transcoding of scalar values: numbers, strings, bytes and enums.

use std::{ops::RangeInclusive, str::FromStr, sync::LazyLock};

use data_encoding::{BASE64, BASE64_NOPAD};
use prost::encoding::WireType;
use serde::Serialize;

use crate::{
    schema::{Field, FieldKind, Integer, IntegerEncoding},
    wire::{put_key, put_varint},
};

/// Decodes standard or URL-safe base64, with or without padding.
pub fn from_base64(text: &[u8]) -> Option<Vec<u8>> {
    static EITHER: LazyLock<data_encoding::Encoding> = LazyLock::new(|| {
        let mut either = BASE64_NOPAD.specification();
        either.translate.from = "-_".to_owned();
        either.translate.to = "+/".to_owned();
        either.check_trailing_bits = false;
        either.encoding().expect("the base64 specification is valid")
    });
    EITHER.decode(text.strip_suffix(b"==").or_else(|| text.strip_suffix(b"=")).unwrap_or(text)).ok()
}

/// Parses the unquoted value `text` and appends the encoded field to `out`.
///
/// Returns `false` without writing anything if `text` is an unknown enum value name.
pub(crate) fn read(field: &Field, text: &str, out: &mut Vec<u8>) -> Result<bool, String> {
    let not = |what: &str| format!("invalid value `{text:.40}`, expected {what}");
    let number = match &field.kind {
        FieldKind::String => {
            put_bytes(field.number, text.as_bytes(), out);
            return Ok(true);
        }
        FieldKind::Bytes => {
            put_bytes(field.number, &from_base64(text.as_bytes()).ok_or_else(|| not("base64"))?, out);
            return Ok(true);
        }
        FieldKind::Message(_) | FieldKind::Group(_) => return Err(not("an object")),
        FieldKind::Bool => text.parse::<bool>().map_err(|_| not("`true` or `false`"))?.into(),
        FieldKind::Double => {
            float(text, f64::is_finite).ok_or_else(|| not("a 64-bit floating-point number"))?.to_bits()
        }
        FieldKind::Float => {
            float(text, f32::is_finite).ok_or_else(|| not("a 32-bit floating-point number"))?.to_bits().into()
        }
        FieldKind::Integer(integer) => integer.read(text)?,
        FieldKind::Enum(_) | FieldKind::Null if is_number(text) => {
            Integer { bits: 32, signed: true, encoding: IntegerEncoding::Varint }.read(text)?
        }
        FieldKind::Enum(values) => match values.get_value_by_name(text) {
            Some(value) => i64::from(value.number()).cast_unsigned(),
            None => return Ok(false),
        },
        FieldKind::Null if matches!(text, "null" | "NULL_VALUE") => 0,
        FieldKind::Null => return Ok(false),
    };
    put_number(field, number, out);
    Ok(true)
}

/// Formats the error for an unknown enum value, listing the first few valid names.
pub(crate) fn unknown_enum_value(kind: &FieldKind, text: &str) -> String {
    const LISTED: usize = 8;
    let FieldKind::Enum(values) = kind else { return format!("invalid value `{text:.40}`, expected null") };
    let names: Vec<&str> = values.enum_descriptor_proto().value.iter().take(LISTED).map(|value| value.name()).collect();
    let more = if values.values().len() > LISTED { ", ..." } else { "" };
    format!("unknown enum value `{text:.40}`, expected one of {}{more}", names.join(", "))
}

#[inline]
pub(crate) fn put_bytes(field: u32, bytes: &[u8], out: &mut Vec<u8>) {
    put_key(field, WireType::LengthDelimited, out);
    put_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

#[inline]
pub(crate) fn put_number(field: &Field, bits: u64, out: &mut Vec<u8>) {
    put_key(field.number, field.wire_type, out);
    match field.wire_type {
        WireType::SixtyFourBit => out.extend(bits.to_le_bytes()),
        WireType::ThirtyTwoBit => out.extend((bits as u32).to_le_bytes()),
        _ => put_varint(bits, out),
    }
}

/// Appends a scalar value as JSON. Depending on the wire type, the value is in either `bits` or `bytes`.
#[inline(always)]
pub(crate) fn write(kind: &FieldKind, bits: u64, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
    match kind {
        FieldKind::String if bytes.iter().all(|byte| IS_PLAIN[usize::from(*byte)]) => {
            out.push(b'"');
            out.extend_from_slice(bytes);
            out.push(b'"');
        }
        FieldKind::String => put_json(text(bytes)?, out),
        FieldKind::Bytes => put_json(&BASE64.encode(bytes), out),
        FieldKind::Bool if bits == 0 => out.extend_from_slice(b"false"),
        FieldKind::Bool => out.extend_from_slice(b"true"),
        FieldKind::Double => put_float(f64::from_bits(bits), out),
        FieldKind::Float => put_float(f32::from_bits(bits as u32), out),
        FieldKind::Integer(integer) if integer.bits == 32 => put_json(&(integer.value(bits) as i64), out),
        // 64-bit integers are quoted because JavaScript would otherwise lose precision.
        FieldKind::Integer(integer) => {
            out.push(b'"');
            match integer.value(bits) {
                value @ 0.. => put_json(&(value as u64), out),
                value => put_json(&(value as i64), out),
            }
            out.push(b'"');
        }
        FieldKind::Enum(values) => {
            // If a value has aliases, use the name that is declared first.
            let has_aliases = values.enum_descriptor_proto().options.as_ref().is_some_and(|it| it.allow_alias());
            let first = || values.enum_descriptor_proto().value.iter().find(|value| value.number() == bits as i32);
            match values.get_value(bits as i32) {
                Some(_) if has_aliases => put_json(&first().map(|value| value.name()), out),
                Some(value) => put_json(value.name(), out),
                None => put_json(&(bits as i32), out),
            }
        }
        FieldKind::Null | FieldKind::Message(_) | FieldKind::Group(_) => put_json(&(), out),
    }
    Ok(())
}

/// Lookup table of the ASCII characters that need no escaping in a JSON string.
const IS_PLAIN: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = b' ';
    while byte <= b'~' {
        table[byte as usize] = byte != b'"' && byte != b'\\';
        byte += 1;
    }
    table
};

pub(crate) fn text(bytes: &[u8]) -> Result<&str, String> {
    str::from_utf8(bytes).map_err(|_| "string field contains invalid UTF-8".to_owned())
}

pub(crate) fn put_json(value: &(impl Serialize + ?Sized), out: &mut Vec<u8>) {
    serde_json::to_writer(out, value).expect("serializing a scalar to a `Vec` cannot fail");
}

fn put_float(value: impl Serialize + Into<f64> + Copy, out: &mut Vec<u8>) {
    match float_name(value.into()) {
        Some(name) => put_json(name, out),
        None => put_json(&value, out),
    }
}

/// Returns the string that stands for a value which is not a valid JSON number.
pub(crate) fn float_name(value: f64) -> Option<&'static str> {
    match value {
        f64::INFINITY => Some("Infinity"),
        f64::NEG_INFINITY => Some("-Infinity"),
        _ => value.is_nan().then_some("NaN"),
    }
}

/// Returns `true` if `text` looks like a JSON number, judging only by how it starts and ends.
pub(crate) fn is_number(text: &str) -> bool {
    let is_digit = |ch: char| ch.is_ascii_digit();
    text.strip_prefix('-').unwrap_or(text).starts_with(is_digit) && text.ends_with(is_digit)
}

pub(crate) fn float<T: FromStr + Copy>(text: &str, is_finite: fn(T) -> bool) -> Option<T> {
    let is_named = matches!(text, "NaN" | "Infinity" | "-Infinity");
    text.parse().ok().filter(|value| is_named || is_number(text) && is_finite(*value))
}

/// Parses an integer without loss of precision. Fractions and exponents such as `1.5e3` are accepted.
pub(crate) fn parse_integer(text: &str) -> Option<i128> {
    if !is_number(text) {
        return None;
    }
    if let Ok(plain) = text.parse::<i64>() {
        return Some(plain.into());
    }
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (before, after) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [before, after].concat();
    let exponent = i64::from(exponent.parse::<i32>().ok()?);
    match digits.trim_end_matches('0') {
        "" | "-" => Some(0),
        digits => {
            // A negative number of trailing zeros means that the value has a fractional part, so the conversion fails.
            let zeros = u32::try_from(exponent + before.len() as i64 - digits.len() as i64).ok()?;
            digits.parse::<i128>().ok()?.checked_mul(10_i128.checked_pow(zeros)?)
        }
    }
}

impl Integer {
    /// Returns the range of values that this type can represent.
    pub(crate) fn range(self) -> RangeInclusive<i128> {
        let min = if self.signed { -(1_i128 << (self.bits - 1)) } else { 0 };
        min..=min + (1 << self.bits) - 1
    }

    /// Fast path for unsigned numbers of up to nine digits, which fit in every integer type.
    #[inline]
    pub(crate) fn read_short(self, text: &str) -> Option<u64> {
        if !(1..=9).contains(&text.len()) {
            return None;
        }
        let append = |value, digit: u8| digit.is_ascii_digit().then(|| 10 * value + u64::from(digit - b'0'));
        let value = text.bytes().try_fold(0, append)?;
        Some(if self.encoding == IntegerEncoding::ZigZag { value << 1 } else { value })
    }

    fn read(self, text: &str) -> Result<u64, String> {
        if let Some(bits) = self.read_short(text) {
            return Ok(bits);
        }
        let range = self.range();
        match parse_integer(text).filter(|value| range.contains(value)) {
            Some(value) if self.encoding == IntegerEncoding::ZigZag => Ok(((value << 1) ^ (value >> 127)) as u64),
            Some(value) => Ok(value as u64),
            None => Err(format!(
                "invalid value `{text:.40}`, expected an integer between {} and {}",
                range.start(),
                range.end()
            )),
        }
    }

    /// Decodes an integer from its wire representation.
    pub(crate) fn value(self, bits: u64) -> i128 {
        let bits = bits & (u64::MAX >> (64 - self.bits));
        match (self.encoding, self.signed, self.bits) {
            (IntegerEncoding::ZigZag, ..) => i128::from(bits >> 1) ^ -i128::from(bits & 1),
            (_, false, _) => bits.into(),
            (_, true, 32) => (bits as i32).into(),
            (_, true, _) => bits.cast_signed().into(),
        }
    }
}

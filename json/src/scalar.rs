//! Translates single values that are no messages: numbers, texts, bytes and enums.

use std::{ops::RangeInclusive, str::FromStr, sync::LazyLock};

use data_encoding::{BASE64, BASE64_NOPAD};
use prost::encoding::WireType;
use serde::Serialize;

use crate::{
    schema::{Encoding, Field, Integer, Kind},
    wire::{put_key, put_varint},
};

/// Decodes base64 of either alphabet, with or without padding.
pub fn from_base64(text: &[u8]) -> Option<Vec<u8>> {
    static EITHER: LazyLock<data_encoding::Encoding> = LazyLock::new(|| {
        let mut either = BASE64_NOPAD.specification();
        either.translate.from = "-_".to_owned();
        either.translate.to = "+/".to_owned();
        either.check_trailing_bits = false;
        either.encoding().expect("the two alphabets fit together")
    });
    EITHER.decode(text.strip_suffix(b"==").or_else(|| text.strip_suffix(b"=")).unwrap_or(text)).ok()
}

/// Appends a field whose value is `text`, without quotes. Returns `false` for an unknown name of an enum, which is left out.
pub(crate) fn read(field: &Field, text: &str, out: &mut Vec<u8>) -> Result<bool, String> {
    let not = |what: &str| format!("`{text:.40}` is not {what}");
    let number = match &field.kind {
        Kind::String => {
            put_bytes(field.number, text.as_bytes(), out);
            return Ok(true);
        }
        Kind::Bytes => {
            put_bytes(field.number, &from_base64(text.as_bytes()).ok_or_else(|| not("base64"))?, out);
            return Ok(true);
        }
        Kind::Message(_) | Kind::Group(_) => return Err(not("an object")),
        Kind::Bool => text.parse::<bool>().map_err(|_| not("true or false"))?.into(),
        Kind::Double => float(text, f64::is_finite).ok_or_else(|| not("a number that a double holds"))?.to_bits(),
        Kind::Float => float(text, f32::is_finite).ok_or_else(|| not("a number that a float holds"))?.to_bits().into(),
        Kind::Integer(integer) => integer.read(text)?,
        Kind::Enum(_) | Kind::Null if is_number(text) => {
            Integer { bits: 32, signed: true, encoding: Encoding::Varint }.read(text)?
        }
        Kind::Enum(values) => match values.get_value_by_name(text) {
            Some(value) => i64::from(value.number()).cast_unsigned(),
            None => return Ok(false),
        },
        Kind::Null if matches!(text, "null" | "NULL_VALUE") => 0,
        Kind::Null => return Ok(false),
    };
    put_number(field, number, out);
    Ok(true)
}

/// Describes a name that an enum lacks, with the first names that it has.
pub(crate) fn no_value(kind: &Kind, text: &str) -> String {
    const LISTED: usize = 8;
    let Kind::Enum(values) = kind else { return format!("`{text:.40}` is not null") };
    let names: Vec<&str> = values.enum_descriptor_proto().value.iter().take(LISTED).map(|value| value.name()).collect();
    let more = if values.values().len() > LISTED { ", ..." } else { "" };
    format!("its enum has no value `{text:.40}` (it has {}{more})", names.join(", "))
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

/// Appends the JSON of a value, which has `bits` or `bytes` on the wire.
#[inline(always)]
pub(crate) fn write(kind: &Kind, bits: u64, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
    match kind {
        Kind::String if bytes.iter().all(|byte| IS_PLAIN[usize::from(*byte)]) => {
            out.push(b'"');
            out.extend_from_slice(bytes);
            out.push(b'"');
        }
        Kind::String => put_json(text(bytes)?, out),
        Kind::Bytes => put_json(&BASE64.encode(bytes), out),
        Kind::Bool if bits == 0 => out.extend_from_slice(b"false"),
        Kind::Bool => out.extend_from_slice(b"true"),
        Kind::Double => put_float(f64::from_bits(bits), out),
        Kind::Float => put_float(f32::from_bits(bits as u32), out),
        Kind::Integer(integer) if integer.bits == 32 => put_json(&(integer.value(bits) as i64), out),
        // JavaScript would round a bare number of 64 bits.
        Kind::Integer(integer) => {
            out.push(b'"');
            match integer.value(bits) {
                value @ 0.. => put_json(&(value as u64), out),
                value => put_json(&(value as i64), out),
            }
            out.push(b'"');
        }
        Kind::Enum(values) => {
            // The first of several names counts.
            let has_aliases = values.enum_descriptor_proto().options.as_ref().is_some_and(|it| it.allow_alias());
            let first = || values.enum_descriptor_proto().value.iter().find(|value| value.number() == bits as i32);
            match values.get_value(bits as i32) {
                Some(_) if has_aliases => put_json(&first().map(|value| value.name()), out),
                Some(value) => put_json(value.name(), out),
                None => put_json(&(bits as i32), out),
            }
        }
        Kind::Null | Kind::Message(_) | Kind::Group(_) => put_json(&(), out),
    }
    Ok(())
}

/// Whether a byte is a character that JSON does not escape.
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
    str::from_utf8(bytes).map_err(|_| "a string is not UTF-8".to_owned())
}

pub(crate) fn put_json(value: &(impl Serialize + ?Sized), out: &mut Vec<u8>) {
    serde_json::to_writer(out, value).expect("memory takes each plain value");
}

fn put_float(value: impl Serialize + Into<f64> + Copy, out: &mut Vec<u8>) {
    match value.into() {
        f64::INFINITY => put_json("Infinity", out),
        f64::NEG_INFINITY => put_json("-Infinity", out),
        wide if wide.is_nan() => put_json("NaN", out),
        _ => put_json(&value, out),
    }
}

/// Returns whether a text begins and ends as a number of JSON does.
pub(crate) fn is_number(text: &str) -> bool {
    let is_digit = |sign: char| sign.is_ascii_digit();
    text.strip_prefix('-').unwrap_or(text).starts_with(is_digit) && text.ends_with(is_digit)
}

fn float<T: FromStr + Copy>(text: &str, is_finite: fn(T) -> bool) -> Option<T> {
    let is_named = matches!(text, "NaN" | "Infinity" | "-Infinity");
    text.parse().ok().filter(|value| is_named || is_number(text) && is_finite(*value))
}

/// Returns the exact value of a whole number, which may be written `1.5e3`.
fn whole(text: &str) -> Option<i128> {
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
            let zeros = u32::try_from(exponent + before.len() as i64 - digits.len() as i64).ok()?;
            digits.parse::<i128>().ok()?.checked_mul(10_i128.checked_pow(zeros)?)
        }
    }
}

impl Integer {
    /// Returns the values of the type.
    pub(crate) fn range(self) -> RangeInclusive<i128> {
        let least = if self.signed { -(1_i128 << (self.bits - 1)) } else { 0 };
        least..=least + (1 << self.bits) - 1
    }

    /// Reads a number that has nothing but digits. Nine of them fit into each type.
    #[inline]
    pub(crate) fn read_short(self, text: &str) -> Option<u64> {
        if !(1..=9).contains(&text.len()) {
            return None;
        }
        let append = |value, digit: u8| digit.is_ascii_digit().then(|| 10 * value + u64::from(digit - b'0'));
        let value = text.bytes().try_fold(0, append)?;
        Some(if self.encoding == Encoding::ZigZag { value << 1 } else { value })
    }

    fn read(self, text: &str) -> Result<u64, String> {
        if let Some(bits) = self.read_short(text) {
            return Ok(bits);
        }
        let range = self.range();
        match whole(text).filter(|value| range.contains(value)) {
            Some(value) if self.encoding == Encoding::ZigZag => Ok(((value << 1) ^ (value >> 127)) as u64),
            Some(value) => Ok(value as u64),
            None => Err(format!("`{text:.40}` is not a whole number from {} to {}", range.start(), range.end())),
        }
    }

    /// Returns the value that has these bits on the wire.
    pub(crate) fn value(self, bits: u64) -> i128 {
        let bits = bits & (u64::MAX >> (64 - self.bits));
        match (self.encoding, self.signed, self.bits) {
            (Encoding::ZigZag, ..) => i128::from(bits >> 1) ^ -i128::from(bits & 1),
            (_, false, _) => bits.into(),
            (_, true, 32) => (bits as i32).into(),
            (_, true, _) => bits.cast_signed().into(),
        }
    }
}

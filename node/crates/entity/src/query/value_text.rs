//! Converts index values and collection positions to and from the text that operators see. This module performs no I/O.
//!
//! Values are written as JSON: a tuple is an array, a time is an RFC 3339 string, and bytes are a base64 string.
//! **This format must never change**, because it is part of export files.

use data_encoding::BASE64;
use serde_json::{Value, json, value::RawValue};

use super::ordered::Part;

/// Error returned when text does not match the declared type of a value.
#[derive(Debug, thiserror::Error)]
#[error("invalid value `{text}`: expected {expected}")]
pub(crate) struct ParseValueError {
    text: String,
    expected: String,
}

/// Formats the value at the start of `encoded` as JSON. `kinds` are the declared types of its components, if known.
pub(crate) fn format(mut encoded: &[u8], kinds: &[&str]) -> String {
    let mut components = Vec::new();
    // In an index entry, decoding stops at the zero that separates the value from the key.
    while let Some(part) = Part::decode(&mut encoded) {
        let is_time = kinds.get(components.len()) == Some(&"time");
        components.push(to_json(&part, is_time));
    }
    match &components[..] {
        [only] => only.to_string(),
        _ => Value::Array(components).to_string(),
    }
}

fn to_json(part: &Part<'_>, is_time: bool) -> Value {
    match part {
        Part::Null => Value::Null,
        Part::Bool(flag) => json!(flag),
        Part::Integer(number) => {
            let Ok(number) = i64::try_from(*number) else { return json!(*number as u64) };
            // A time outside the range of RFC 3339 is left as a number of microseconds.
            match jiff::Timestamp::from_microsecond(number) {
                Ok(time) if is_time => json!(time.to_string()),
                _ => json!(number),
            }
        }
        Part::Float(number) if number.is_finite() => json!(number),
        Part::Float(number) => json!(number.to_string()),
        Part::Bytes(bytes) => json!(BASE64.encode(bytes)),
        Part::String(text) => json!(text),
    }
}

/// Parses the output of [`format`], and returns the encoded value.
pub(crate) fn parse(text: &str, kinds: &[&str]) -> Result<Vec<u8>, ParseValueError> {
    let mut components = vec![text];
    if kinds.len() > 1 {
        let elements: Vec<&RawValue> = serde_json::from_str(text).unwrap_or_default();
        components = elements.into_iter().map(RawValue::get).collect();
    }
    if components.len() != kinds.len() {
        return Err(ParseValueError { text: text.to_owned(), expected: format!("an array of ({})", kinds.join(", ")) });
    }
    let mut encoded = Vec::new();
    for (component, kind) in components.into_iter().zip(kinds) {
        parse_component(component, kind)?.encode(&mut encoded);
    }
    Ok(encoded)
}

/// Parses one component. The quotes around a string are optional, unless the string is `null` or is itself quoted.
pub(crate) fn parse_component(text: &str, kind: &str) -> Result<Part<'static>, ParseValueError> {
    if text == "null" {
        return Ok(Part::Null);
    }
    let plain: String = serde_json::from_str(text).unwrap_or_else(|_| text.to_owned());
    let (part, expected) = match kind {
        "integer" => (parse_integer(&plain), "an integer"),
        "float" => (plain.parse().ok().map(Part::Float), "a number"),
        "bool" => (plain.parse().ok().map(Part::Bool), "`true` or `false`"),
        "bytes" => (BASE64.decode(plain.as_bytes()).ok().map(|bytes| Part::Bytes(bytes.into())), "base64"),
        "time" => (parse_time(&plain), "a time such as 2030-01-31T12:00:00Z"),
        _ => return Ok(Part::String(plain.into())),
    };
    part.ok_or_else(|| ParseValueError { text: text.to_owned(), expected: expected.to_owned() })
}

fn parse_integer(text: &str) -> Option<Part<'static>> {
    let number: i128 = text.parse().ok()?;
    (i128::from(i64::MIN)..=i128::from(u64::MAX)).contains(&number).then_some(Part::Integer(number))
}

fn parse_time(text: &str) -> Option<Part<'static>> {
    match text.parse::<jiff::Timestamp>() {
        Ok(time) => Some(Part::Integer(time.as_microsecond().into())),
        Err(_) => parse_integer(text),
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime, UNIX_EPOCH};

    use proptest::prelude::*;

    use super::*;
    use crate::query::ordered::{IndexValue, encode};

    fn round_trips<V: IndexValue>(value: &V) -> bool {
        parse(&format(&encode(value), V::KINDS), V::KINDS).unwrap() == encode(value)
    }

    proptest! {
        #[test]
        fn values_survive_a_round_trip(
            tuple in any::<(Option<i64>, u64, Vec<u8>, bool)>(),
            text in "null|\"a\"|.*",
            float in prop::num::f64::ANY,
            micros in prop_oneof![any::<u64>(), 0..1_u64 << 57],
        ) {
            let distance = Duration::from_micros(micros);
            prop_assert!(round_trips(&tuple) && round_trips(&text) && round_trips(&float));
            prop_assert!(round_trips(&(UNIX_EPOCH + distance, UNIX_EPOCH - distance)));
        }
    }

    #[test]
    fn format_never_changes_and_ignores_the_key_of_an_entry() {
        type Sample = (Option<u8>, String, Vec<u8>, f64, SystemTime);
        let value: Sample = (None, "a".to_owned(), vec![255], f64::NAN, UNIX_EPOCH + Duration::from_micros(1));
        let entry = [encode(&value), b"\0\x02key".to_vec()].concat();
        assert_eq!(format(&entry, Sample::KINDS), r#"[null,"a","/w==","NaN","1970-01-01T00:00:00.000001Z"]"#);
    }

    #[test]
    fn errors_name_the_expected_type() {
        let error = parse("[1]", &["integer", "bool"]).unwrap_err();
        assert_eq!(error.to_string(), "invalid value `[1]`: expected an array of (integer, bool)");
        parse_component("18446744073709551616", "integer").unwrap_err();
    }
}

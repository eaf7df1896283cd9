//! Serializes and deserializes single values.

use std::fmt;

use bytes::Bytes;
use data_encoding::BASE64;
use prost_types::{Duration, Timestamp};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeOwned, Error, MapAccess, Visitor, value::MapAccessDeserializer},
};

use super::stored_form::is_stored_form;
use crate::scalar::{self, from_base64, parse_integer};

/// Start of the newtype names with which scalars are deserialized. The rest is the name of the scalar's type.
///
/// A scalar has several representations, so it calls `deserialize_any`. The name lets a schema probe see its type anyway.
pub const SCALAR_PREFIX: &str = "$outpost::";

/// The JSON representation of the values of a field.
pub trait Codec<T>: Copy {
    fn write<S: Serializer>(self, value: &T, serializer: S) -> Result<S::Ok, S::Error>;

    /// Returns `None` for an empty string that is not a valid value, which is how a form sends an empty input.
    fn read<'de, D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<T>, D::Error>;

    /// Returns `true` if a value is valid, but is also what an empty input gives.
    fn is_blank(self, _: &T) -> bool {
        false
    }
}

/// The codec for generated messages.
#[derive(Debug, Clone, Copy)]
pub struct Nested;

impl<T: Serialize + DeserializeOwned> Codec<T> for Nested {
    fn write<S: Serializer>(self, value: &T, serializer: S) -> Result<S::Ok, S::Error> {
        value.serialize(serializer)
    }

    fn read<'de, D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<T>, D::Error> {
        T::deserialize(deserializer).map(Some)
    }
}

/// The codec for an enum with the given values.
#[derive(Debug, Clone, Copy)]
pub struct Enum(pub &'static [(&'static str, i32)]);

impl Codec<i32> for Enum {
    fn write<S: Serializer>(self, value: &i32, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0.iter().find(|(_, number)| number == value) {
            Some((name, _)) if !is_stored_form() => serializer.serialize_str(name),
            _ => serializer.serialize_i32(*value),
        }
    }

    fn read<'de, D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<i32>, D::Error> {
        let parse = |token: Token<'_>| {
            let named = self.0.iter().find(|(name, _)| token == Token::Text(name));
            named.map(|(_, number)| *number).or_else(|| token.integer())
        };
        read_token(deserializer, "$outpost::enum", &self, parse)
    }
}

impl fmt::Display for Enum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const LISTED: usize = 8;
        let names: Vec<&str> = self.0.iter().take(LISTED).map(|(name, _)| *name).collect();
        write!(f, "one of {}{}", names.join(", "), if self.0.len() > LISTED { ", ..." } else { "" })
    }
}

/// The codec for scalars and for the well-known types that prost has its own Rust types for.
#[derive(Debug, Clone, Copy)]
pub struct Scalar;

/// Implements [`Codec`] for a type, given its name in a schema, a description of its values, and two functions.
macro_rules! scalar {
    ($type:ty, $name:literal, $expected:literal, |$value:ident, $out:ident| $write:expr, $parse:expr) => {
        impl Codec<$type> for Scalar {
            fn write<S: Serializer>(self, $value: &$type, $out: S) -> Result<S::Ok, S::Error> {
                $write
            }

            fn read<'de, D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<$type>, D::Error> {
                read_token(deserializer, concat!("$outpost::", $name), &$expected, $parse)
            }
        }
    };
}

scalar!(bool, "bool", "`true` or `false`", |value, out| out.serialize_bool(*value), |it| it.boolean());
scalar!(i32, "i32", "a 32-bit integer", |value, out| out.serialize_i32(*value), |it| it.integer());
scalar!(u32, "u32", "an unsigned 32-bit integer", |value, out| out.serialize_u32(*value), |it| it.integer());
// JavaScript would round these if they were numbers.
scalar!(i64, "int64", "a 64-bit integer", |value, out| out.collect_str(value), |it| it.integer());
scalar!(u64, "uint64", "an unsigned 64-bit integer", |value, out| out.collect_str(value), |it| it.integer());
scalar!(f32, "f32", "a 32-bit floating-point number", |value, out| write_float(*value, out), |it| it.float());
scalar!(f64, "f64", "a number", |value, out| write_float(*value, out), |it| it.double());
scalar!(Timestamp, "timestamp", "a time such as 2026-01-31T09:30:00Z", |value, out| out.collect_str(value), |it| it
    .parse());
scalar!(Duration, "duration", "a duration such as 1.5s", |value, out| write_duration(value, out), |it| it.parse());

fn write_float<S: Serializer>(value: impl Serialize + Into<f64> + Copy, serializer: S) -> Result<S::Ok, S::Error> {
    match scalar::float_name(value.into()) {
        Some(name) => serializer.serialize_str(name),
        None => value.serialize(serializer),
    }
}

fn write_duration<S: Serializer>(value: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    // A client can send any two numbers, but prost only formats them correctly if they are normalized and negatable.
    let Duration { seconds, nanos } = value.normalized();
    serializer.collect_str(&Duration { seconds: seconds.max(-i64::MAX), nanos })
}

impl Codec<String> for Scalar {
    fn write<S: Serializer>(self, value: &String, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(value)
    }

    fn read<'de, D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<String>, D::Error> {
        Nested.read(deserializer)
    }

    fn is_blank(self, value: &String) -> bool {
        value.is_empty()
    }
}

macro_rules! bytes {
    ($($type:ty),*) => {$(
        impl Codec<$type> for Scalar {
            fn write<S: Serializer>(self, value: &$type, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&BASE64.encode(value))
            }

            fn read<'de, D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<$type>, D::Error> {
                read_token(deserializer, "$outpost::base64", &"base64", |it| Some(it.bytes()?.into()))
            }
        }
    )*};
}

bytes!(Vec<u8>, Bytes);

/// `google.protobuf.Empty`, which prost maps to `()`.
#[derive(Serialize, Deserialize)]
struct Empty {}

impl Codec<()> for Scalar {
    fn write<S: Serializer>(self, (): &(), serializer: S) -> Result<S::Ok, S::Error> {
        Empty {}.serialize(serializer)
    }

    fn read<'de, D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<()>, D::Error> {
        Empty::deserialize(deserializer).map(|_| Some(()))
    }
}

impl<T> Codec<Box<T>> for Scalar
where
    Self: Codec<T>,
{
    fn write<S: Serializer>(self, value: &Box<T>, serializer: S) -> Result<S::Ok, S::Error> {
        Codec::<T>::write(self, value, serializer)
    }

    fn read<'de, D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<Box<T>>, D::Error> {
        Ok(Codec::<T>::read(self, deserializer)?.map(Box::new))
    }
}

/// A scalar as the input has it.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Token<'a> {
    Bool(bool),
    Integer(i128),
    Float(f64),
    Text(&'a str),
}

impl Token<'_> {
    fn boolean(self) -> Option<bool> {
        match self {
            Self::Bool(value) => Some(value),
            // A checkbox without a value sends `on`.
            Self::Text("true" | "on") => Some(true),
            Self::Text("false") => Some(false),
            _ => None,
        }
    }

    fn integer<T: TryFrom<i128>>(self) -> Option<T> {
        /// A float of this size or more may have been rounded.
        const INEXACT: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
        match self {
            Self::Integer(value) => value.try_into().ok(),
            Self::Float(value) if value.fract() == 0.0 && value.abs() < INEXACT => (value as i128).try_into().ok(),
            Self::Text(text) => parse_integer(text)?.try_into().ok(),
            _ => None,
        }
    }

    fn double(self) -> Option<f64> {
        match self {
            Self::Integer(value) => Some(value as f64),
            Self::Float(value) => Some(value),
            // A number input doesn't need a digit before the point.
            Self::Text(text) if text.starts_with('.') || text.starts_with("-.") => text.parse().ok(),
            Self::Text(text) => scalar::float(text, f64::is_finite),
            Self::Bool(_) => None,
        }
    }

    fn float(self) -> Option<f32> {
        let double = self.double()?;
        let float = double as f32;
        (float.is_finite() == double.is_finite()).then_some(float)
    }

    fn bytes(self) -> Option<Vec<u8>> {
        if let Self::Text(text) = self { from_base64(text.as_bytes()) } else { None }
    }

    fn parse<T: std::str::FromStr>(self) -> Option<T> {
        if let Self::Text(text) = self { text.parse().ok() } else { None }
    }
}

impl fmt::Display for Token<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool(value) => value.fmt(f),
            Self::Integer(value) => value.fmt(f),
            Self::Float(value) => write!(f, "{value:?}"),
            Self::Text(text) => write!(f, "{text:.40}"),
        }
    }
}

fn read_token<'de, D: Deserializer<'de>, T>(
    deserializer: D,
    name: &'static str,
    expected: &dyn fmt::Display,
    parse: impl FnOnce(Token<'_>) -> Option<T>,
) -> Result<Option<T>, D::Error> {
    deserializer.deserialize_newtype_struct(name, TokenVisitor { expected, parse })
}

struct TokenVisitor<'a, F> {
    expected: &'a dyn fmt::Display,
    parse: F,
}

impl<T, F: FnOnce(Token<'_>) -> Option<T>> TokenVisitor<'_, F> {
    fn visit<E: Error>(self, token: Token<'_>) -> Result<Option<T>, E> {
        match (self.parse)(token) {
            None if token != Token::Text("") => {
                Err(E::custom(format_args!("invalid value `{token}`, expected {}", self.expected)))
            }
            value => Ok(value),
        }
    }
}

impl<'de, T, F: FnOnce(Token<'_>) -> Option<T>> Visitor<'de> for TokenVisitor<'_, F> {
    type Value = Option<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.expected.fmt(f)
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<T>, D::Error> {
        deserializer.deserialize_any(self)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Option<T>, E> {
        self.visit(Token::Bool(value))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Option<T>, E> {
        self.visit(Token::Integer(value.into()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Option<T>, E> {
        self.visit(Token::Integer(value.into()))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Option<T>, E> {
        self.visit(Token::Float(value))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Option<T>, E> {
        self.visit(Token::Text(text))
    }

    /// `serde_json` presents a number as a map if any crate has enabled its `arbitrary_precision` feature.
    fn visit_map<A: MapAccess<'de>>(self, access: A) -> Result<Option<T>, A::Error> {
        match serde_json::Number::deserialize(MapAccessDeserializer::new(access)) {
            Ok(number) => self.visit(Token::Text(&number.to_string())),
            Err(_) => Err(Error::invalid_type(serde::de::Unexpected::Map, &self)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{json, value::Serializer};

    use super::*;

    #[test]
    fn duration_keeps_its_sign_even_if_it_is_not_normalized() {
        for (seconds, nanos, text) in [(1, -1, "0.999999999s"), (-1, 500_000_000, "-0.500s"), (0, 2_000_000_000, "2s")]
        {
            let duration = Duration { seconds, nanos };
            assert_eq!(Scalar.write(&duration, Serializer).unwrap(), text);
            assert_eq!(Scalar.read(json!(text)).unwrap(), Some(duration.normalized()));
        }
    }

    #[test]
    fn integers_are_read_exactly_or_not_at_all() {
        let read = |text: &str| Codec::<i64>::read(Scalar, &mut serde_json::Deserializer::from_str(text)).ok();
        for text in ["1000", "1e3", "1000.0", r#""1e3""#] {
            assert_eq!(read(text), Some(Some(1000)), "{text}");
        }
        assert_eq!(read("9007199254740993"), Some(Some(9_007_199_254_740_993)));
        for text in ["1.5", "9007199254740993.0", "9223372036854775808", "true", "{}", r#"" 1""#] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}

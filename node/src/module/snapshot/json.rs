//! Encodes and decodes the content of a [`SerdeState`](super::SerdeState). Each error names the field.
//!
//! serde_json writes `null` for a float that is not finite. That fails to be read as a float, and is read as `None` in an
//! `Option`. So a second serializer, which writes nothing, looks for such floats.

use serde::{
    Serialize, Serializer,
    de::DeserializeOwned,
    ser::{self, Error as _},
};
use serde_json::Error;

/// Returns the JSON of a state, if JSON has all of its values.
pub(super) fn encode(state: &impl Serialize) -> Result<Vec<u8>, String> {
    let unwritable = |error| format!("the state can't be written as JSON: {}", with_field(&error));
    let mut text = Vec::new();
    serde_path_to_error::serialize(state, &mut serde_json::Serializer::new(&mut text)).map_err(unwritable)?;
    serde_path_to_error::serialize(state, FloatCheck).map_err(unwritable)?;
    Ok(text)
}

pub(super) fn decode<T: DeserializeOwned>(text: &[u8]) -> Result<T, String> {
    serde_json::from_slice(text).map_err(|error| {
        // Keeping the path costs an allocation for each key, so only a failure pays for it.
        let again = serde_path_to_error::deserialize::<_, T>(&mut serde_json::Deserializer::from_slice(text));
        again.err().map_or_else(|| error.to_string(), |error| with_field(&error))
    })
}

/// The field comes last, since its path may be longer than what `outpost status` shows.
fn with_field(error: &serde_path_to_error::Error<Error>) -> String {
    format!("{}, in field `{}`", error.inner(), error.path())
}

/// A serializer that fails at the first float that is not finite.
#[derive(Clone, Copy)]
struct FloatCheck;

/// Defines methods of a serializer that accept their value, and return `$result`.
macro_rules! accept {
    ($result:expr => $output:ty: $($method:ident($($parameter:ty),*)),* $(,)?) => {
        $(fn $method(self, $(_: $parameter),*) -> Result<$output, Error> {
            Ok($result)
        })*
    };
}

impl Serializer for FloatCheck {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    accept! { () => ():
        serialize_bool(bool),
        serialize_i8(i8),
        serialize_i16(i16),
        serialize_i32(i32),
        serialize_i64(i64),
        serialize_i128(i128),
        serialize_u8(u8),
        serialize_u16(u16),
        serialize_u32(u32),
        serialize_u64(u64),
        serialize_u128(u128),
        serialize_char(char),
        serialize_str(&str),
        serialize_bytes(&[u8]),
        serialize_unit_struct(&'static str),
        serialize_none(),
        serialize_unit(),
        serialize_unit_variant(&'static str, u32, &'static str),
    }

    accept! { Self => Self:
        serialize_seq(Option<usize>),
        serialize_tuple(usize),
        serialize_tuple_struct(&'static str, usize),
        serialize_tuple_variant(&'static str, u32, &'static str, usize),
        serialize_map(Option<usize>),
        serialize_struct(&'static str, usize),
        serialize_struct_variant(&'static str, u32, &'static str, usize),
    }

    fn serialize_f32(self, value: f32) -> Result<(), Error> {
        self.serialize_f64(value.into())
    }

    fn serialize_f64(self, value: f64) -> Result<(), Error> {
        if value.is_finite() { Ok(()) } else { Err(Error::custom(format_args!("{value} is no number of JSON"))) }
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self)
    }
}

/// Implements one of serde's traits for the members of a value. Each member is checked in turn.
macro_rules! check_members {
    ($name:ident: $($method:ident($($key:ty)?)),*) => {
        impl ser::$name for FloatCheck {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $key,)? value: &T) -> Result<(), Error> {
                value.serialize(*self)
            })*

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        }
    };
}

check_members!(SerializeSeq: serialize_element());
check_members!(SerializeTuple: serialize_element());
check_members!(SerializeTupleStruct: serialize_field());
check_members!(SerializeTupleVariant: serialize_field());
check_members!(SerializeMap: serialize_key(), serialize_value());
check_members!(SerializeStruct: serialize_field(&'static str));
check_members!(SerializeStructVariant: serialize_field(&'static str));

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Default, Serialize, Deserialize)]
    struct Ratings {
        means: BTreeMap<String, Vec<f64>>,
        best: Option<f32>,
        pairs: BTreeMap<(u8, u8), u8>,
    }

    #[test]
    fn value_that_json_lacks_fails_the_write_and_names_its_field() {
        let refused =
            |ratings: Ratings| encode(&ratings).unwrap_err().replace("the state can't be written as JSON: ", "");
        let means = BTreeMap::from([("tea".to_owned(), vec![1.0, f64::NAN])]);
        assert_eq!(
            refused(Ratings { means, ..Ratings::default() }),
            "NaN is no number of JSON, in field `means.tea[1]`"
        );
        let best = Some(f32::INFINITY);
        assert_eq!(refused(Ratings { best, ..Ratings::default() }), "inf is no number of JSON, in field `best`");
        let error = refused(Ratings { pairs: BTreeMap::from([((1, 2), 3)]), ..Ratings::default() });
        assert!(error.starts_with("key must be a string, in field `pairs"), "{error}");
    }

    #[test]
    fn failed_read_names_its_field() {
        let error = decode::<Ratings>(br#"{"means": {"tea": ["good"]}}"#).unwrap_err();
        assert!(error.starts_with("invalid type") && error.ends_with("in field `means.tea[0]`"), "{error}");
    }
}

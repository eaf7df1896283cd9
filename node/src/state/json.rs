//! Writes and reads a state as JSON, so that it is read as it was written. Each error names the field. Pure.
//!
//! serde_json writes `null` for a float that is not finite, and for `Some(None)`. Both are read as `None`. So a second
//! serializer, which writes nothing, looks for such values.

use serde::{
    Serialize, Serializer,
    de::DeserializeOwned,
    ser::{self, Error as _},
};
use serde_json::{Error, Value, json};

use super::error::{JsonError, StateError};

/// Returns the JSON of a state, if JSON has all of its values.
pub(crate) fn encode(state: &impl Serialize) -> Result<Vec<u8>, StateError> {
    state.serialize(NullCheck::TOP).and_then(|()| serde_json::to_vec(state)).map_err(|error| {
        // Keeping the path costs an allocation for each key, so only a failure pays for it.
        let again = serde_path_to_error::serialize(state, &mut serde_json::Serializer::new(Vec::new()))
            .and_then(|()| serde_path_to_error::serialize(state, NullCheck::TOP));
        StateError::WriteJson(again.err().map_or(JsonError::WithoutField(error), JsonError::InField))
    })
}

/// Returns the JSON of a state, once it has read that JSON back and has got the same state.
pub(crate) fn encode_checked<T: Serialize + DeserializeOwned>(state: &T) -> Result<Vec<u8>, StateError> {
    let text = encode(state)?;
    let again = encode(&parse::<T>(&text).map_err(StateError::ReadBack)?)?;
    // The order of a hash map or a hash set differs from copy to copy.
    let changed = if again == text { None } else { difference(&sorted(decode(&text)?), &sorted(decode(&again)?)) };
    match changed {
        None => Ok(text),
        Some(path) => Err(StateError::ChangedField { field: dotted(&path) }),
    }
}

/// Returns the path of a field that `T` does not read, that `text` has, and that `again` lacks.
pub(crate) fn dropped_field<T: DeserializeOwned>(text: &[u8], again: &[u8]) -> Result<Option<String>, StateError> {
    let stored: Value = decode(text)?;
    let mut paths = Vec::new();
    missing(&stored, &decode(again)?, "", &mut paths);
    // A field may also be missing because it is empty, or has an alias.
    Ok(paths.iter().find(|path| is_ignored::<T>(&stored, path)).map(|path| dotted(path)))
}

/// Returns whether `T` ignores the field at a JSON pointer. Only a field that nobody reads takes any value.
fn is_ignored<T: DeserializeOwned>(stored: &Value, path: &str) -> bool {
    let mut spoilt = stored.clone();
    if let Some(field) = spoilt.pointer_mut(path) {
        *field = json!([{"": [[]]}]);
    }
    T::deserialize(spoilt).is_ok()
}

/// Collects the JSON pointers of the fields that `stored` has, and `kept` lacks.
fn missing(stored: &Value, kept: &Value, path: &str, paths: &mut Vec<String>) {
    match (stored, kept) {
        (Value::Object(stored), Value::Object(kept)) => {
            for (name, value) in stored {
                let path = format!("{path}{}", step(name));
                match kept.get(name) {
                    Some(kept) => missing(value, kept, &path, paths),
                    None => paths.push(path),
                }
            }
        }
        (Value::Array(stored), Value::Array(kept)) => {
            for (index, (stored, kept)) in stored.iter().zip(kept).enumerate() {
                missing(stored, kept, &format!("{path}/{index}"), paths);
            }
        }
        _ => {}
    }
}

/// Returns the JSON pointer of the first field in which two values differ.
fn difference(a: &Value, b: &Value) -> Option<String> {
    let (Value::Object(a), Value::Object(b)) = (a, b) else { return (a != b).then(String::new) };
    a.keys().chain(b.keys()).find_map(|name| {
        let rest = a.get(name).zip(b.get(name)).map_or(Some(String::new()), |(a, b)| difference(a, b))?;
        Some(step(name) + &rest)
    })
}

/// Sorts all lists and maps in a value.
fn sorted(value: Value) -> Value {
    match value {
        Value::Object(mut fields) => {
            fields.sort_keys();
            fields.into_iter().map(|(name, value)| (name, sorted(value))).collect()
        }
        Value::Array(items) => {
            let mut items: Vec<Value> = items.into_iter().map(sorted).collect();
            items.sort_by_cached_key(Value::to_string);
            items.into()
        }
        other => other,
    }
}

/// Returns a field as a part of a JSON pointer: RFC 6901.
fn step(name: &str) -> String {
    format!("/{}", name.replace('~', "~0").replace('/', "~1"))
}

/// Returns a JSON pointer as people write a path.
fn dotted(pointer: &str) -> String {
    let path = pointer.strip_prefix('/').unwrap_or(".");
    path.replace('/', ".").replace("~1", "/").replace("~0", "~")
}

pub(crate) fn decode<T: DeserializeOwned>(text: &[u8]) -> Result<T, StateError> {
    parse(text).map_err(StateError::ReadJson)
}

fn parse<T: DeserializeOwned>(text: &[u8]) -> Result<T, JsonError> {
    serde_json::from_slice(text).map_err(|error| {
        let again = serde_path_to_error::deserialize::<_, T>(&mut serde_json::Deserializer::from_slice(text));
        again.err().map_or(JsonError::WithoutField(error), JsonError::InField)
    })
}

/// A serializer that fails at the first value that JSON would take for `None`.
#[derive(Clone, Copy)]
struct NullCheck {
    /// Whether the value is the content of a `Some`.
    is_in_some: bool,
}

impl NullCheck {
    const TOP: Self = Self { is_in_some: false };

    fn null(self) -> Result<(), Error> {
        if self.is_in_some { Err(Error::custom("`Some` of an empty value would be read as `None`")) } else { Ok(()) }
    }
}

/// Defines methods of a serializer that accept their value, and return `$result`.
macro_rules! accept {
    ($result:expr => $output:ty: $($method:ident($($parameter:ty),*)),* $(,)?) => {
        $(fn $method(self, $(_: $parameter),*) -> Result<$output, Error> {
            Ok($result)
        })*
    };
}

impl Serializer for NullCheck {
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
        serialize_unit_variant(&'static str, u32, &'static str),
    }

    accept! { Self::TOP => Self:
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

    fn serialize_none(self) -> Result<(), Error> {
        self.null()
    }

    fn serialize_unit(self) -> Result<(), Error> {
        self.null()
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Error> {
        self.null()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        value.serialize(Self { is_in_some: true })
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
        value.serialize(Self::TOP)
    }
}

/// Implements one of serde's traits for the members of a value. Each member is checked in turn.
macro_rules! check_members {
    ($name:ident: $($method:ident($($key:ty)?)),*) => {
        impl ser::$name for NullCheck {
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
    use std::collections::{BTreeMap, HashMap, HashSet};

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
        let refused = |ratings: Ratings| {
            encode(&ratings).unwrap_err().to_string().replace("the state can't be written as JSON: ", "")
        };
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

    #[derive(Debug, Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Profile {
        tags: HashSet<u32>,
        counts: HashMap<String, u128>,
        nickname: Option<Option<String>>,
        #[serde(skip_serializing_if = "Option::is_none", default = "ten")]
        limit: Option<u8>,
        #[serde(alias = "town")]
        city: String,
        #[serde(skip_deserializing)]
        visits: u8,
        plan: Option<Plan>,
    }

    #[derive(Debug, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Plan {
        Paid { cents: u32 },
    }

    fn ten() -> Option<u8> {
        Some(10)
    }

    #[test]
    fn state_that_would_be_read_back_changed_is_refused() {
        let good = || Profile { limit: Some(1), ..Profile::default() };
        let counts = (0..50).map(|count| (count.to_string(), u128::MAX - count)).collect();
        encode_checked(&Profile { tags: (0..50).collect(), counts, city: "\0".to_owned(), ..good() }).unwrap();
        for (profile, field) in [
            (Profile { nickname: Some(None), ..good() }, "`nickname`"),
            (Profile { limit: None, ..good() }, "`limit`"),
            (Profile { visits: 1, ..good() }, "`visits`"),
        ] {
            let error = encode_checked(&profile).unwrap_err().to_string();
            assert!(error.ends_with(field), "{error}");
        }
        let deep = (0..200).fold(Value::Null, |inner, _| json!([inner]));
        assert!(encode_checked(&deep).unwrap_err().to_string().contains("recursion limit"));
    }

    #[test]
    fn only_a_field_that_the_type_does_not_read_counts_as_dropped() {
        let dropped = |text: &str| {
            let again = encode(&decode::<Profile>(text.as_bytes()).unwrap()).unwrap();
            dropped_field::<Profile>(text.as_bytes(), &again).unwrap()
        };
        assert_eq!(dropped(r#"{"town": "Ulm", "limit": null, "tags": [3, 1, 2]}"#), None);
        assert_eq!(dropped(r#"{"a/b": null}"#).unwrap(), "a/b");
        assert_eq!(dropped(r#"{"plan": {"kind": "Paid", "cents": 5, "trial": true}}"#).unwrap(), "plan.trial");
    }

    #[test]
    fn failed_read_names_its_field() {
        let error = decode::<Ratings>(br#"{"means": {"tea": ["good"]}}"#).unwrap_err().to_string();
        assert!(error.starts_with("invalid type") && error.ends_with("in field `means.tea[0]`"), "{error}");
    }
}

//! Converts the values of Rust services to and from JSON, and checks that doing so doesn't change them (INV-5).

mod debug_form;

use std::{fmt::Debug, marker::PhantomData, sync::LazyLock};

use memchr::memmem::Finder;
use outpost_proto::signature::TypeSchema;
use serde::{Serialize, de::DeserializeOwned};
use tonic::Status;

use crate::{
    canonical,
    state::{error::JsonError, json, schema},
};

static NULL: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new("null"));

/// A type that a method can take or return.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be sent to another node",
    label = "this type must implement `Debug`, `Serialize` and `Deserialize`",
    note = "add `#[derive(Debug, serde::Serialize, serde::Deserialize)]` to it, or enable the `serde` feature of its crate"
)]
pub trait Value: Debug + Serialize + DeserializeOwned {}

#[diagnostic::do_not_recommend]
impl<T: Debug + Serialize + DeserializeOwned> Value for T {}

/// Encodes and decodes the values of one type.
pub struct Codec<T> {
    hash: fn(&T) -> Result<u64, JsonError>,
    canonical_form: fn(&T) -> serde_json::Result<Vec<u8>>,
    append: fn(&T, &mut Vec<u8>) -> Result<(), JsonError>,
    parse: fn(&[u8]) -> Result<T, JsonError>,
    debug: fn(&T) -> &dyn Debug,
    schema: fn() -> TypeSchema,
    equals: Equals<T>,
    /// Whether [`Codec::check`] also covers local calls, which is the case if the application has debug assertions.
    is_checked: bool,
}

/// The `PartialEq` implementation of a type, if it has one.
pub type Equals<T> = Option<fn(&T, &T) -> bool>;

/// Provides [`Equals`] for any concrete type. If the inherent constant doesn't apply, that of [`NoEquality`] is used.
pub struct Equality<T>(PhantomData<T>);

impl<T: PartialEq> Equality<T> {
    pub const EQUALS: Equals<T> = Some(T::eq);
}

pub trait NoEquality<T> {
    const EQUALS: Equals<T> = None;
}

impl<T> NoEquality<T> for Equality<T> {}

/// Creates the codec for a type.
pub const fn codec<T: Value>(is_checked: bool, equals: Equals<T>) -> Codec<T> {
    Codec {
        hash: json::content_hash,
        canonical_form: canonical::of_value::<T>,
        append: json::append,
        parse: json::parse,
        debug: |value| value,
        schema: schema::describe::<T>,
        equals,
        is_checked,
    }
}

impl<T> Codec<T> {
    /// Appends a value to `out`, failing if it contains something that JSON would replace with `null`.
    pub fn append(&self, value: &T, out: &mut Vec<u8>) -> Result<(), JsonError> {
        let start = out.len();
        (self.append)(value, out)?;
        let json = &out[start..];
        // Hashing finds such values, but takes almost as long as serializing. A type with its own `Deserialize`, such as
        // the `Option<Option<T>>` of a partial update, may restore them.
        if NULL.find(json).is_some()
            && let Err(error) = (self.hash)(value)
            && !self.decode(json).is_ok_and(|copy| (self.hash)(&copy).is_err() && self.compare(value, &copy).is_ok())
        {
            return Err(error);
        }
        Ok(())
    }

    pub fn encode(&self, value: &T) -> Result<Vec<u8>, JsonError> {
        let mut json = Vec::new();
        self.append(value, &mut json).map(|()| json)
    }

    pub fn decode(&self, json: &[u8]) -> Result<T, JsonError> {
        (self.parse)(json)
    }

    /// Hashes a value regardless of the order of its collections. This fails if [`Codec::append`] would.
    pub fn hash(&self, value: &T) -> Result<u64, JsonError> {
        (self.hash)(value).or_else(|_| json::content_hash(&json::parse::<serde_json::Value>(&self.encode(value)?)?))
    }

    pub fn canonical_form(&self, value: &T) -> Result<Vec<u8>, JsonError> {
        (self.canonical_form)(value).map_err(JsonError::WithoutField)
    }

    pub fn schema(&self) -> TypeSchema {
        (self.schema)()
    }

    /// Checks that a value would arrive unchanged on another node. A release build only does so if it `is_read_back`.
    #[inline]
    pub fn check(&self, value: &T, is_read_back: bool) -> Result<(), Unsendable> {
        if is_read_back || self.is_checked { self.append_checked(value, &mut Vec::new()) } else { Ok(()) }
    }

    /// Like [`Codec::append`], but fails unless the value will be read back unchanged.
    pub fn append_checked(&self, value: &T, out: &mut Vec<u8>) -> Result<(), Unsendable> {
        let start = out.len();
        self.append(value, out)?;
        self.compare(value, &self.decode(&out[start..]).map_err(Unsendable::Unreadable)?)
    }

    fn compare(&self, value: &T, copy: &T) -> Result<(), Unsendable> {
        if self.equals.is_some_and(|equals| equals(value, copy)) {
            return Ok(());
        }
        if let Some(field) = debug_form::changed_field((self.debug)(value), (self.debug)(copy)) {
            return Err(Unsendable::Changed(field));
        }
        // `PartialEq` says nothing about a value that is not equal to itself.
        if self.equals.is_some_and(|equals| equals(value, value)) { Err(Unsendable::Unequal) } else { Ok(()) }
    }

    /// Checks and encodes an event, which is sent without an envelope.
    pub fn write_event(&self, name: &str, event: &T, out: &mut Vec<u8>) -> Result<(), Status> {
        self.append_checked(event, out).map_err(|error| error.into_status("event", name))
    }

    pub fn read_event(&self, name: &str, json: &[u8]) -> Result<T, Status> {
        self.decode(json).map_err(|error| Status::internal(format!("failed to decode event `{name}`: {error}")))
    }
}

/// The reason why a value cannot be sent to another node.
#[derive(Debug, thiserror::Error)]
pub enum Unsendable {
    #[error("{0}")]
    Unrepresentable(#[from] JsonError),
    #[error("its JSON cannot be deserialized: {0}")]
    Unreadable(JsonError),
    #[error(
        "`{0:.100}` changes when it is serialized and deserialized, which `#[serde(skip)]` or `untagged` can cause"
    )]
    Changed(String),
    #[error("it is not equal to itself once it has been serialized and deserialized")]
    Unequal,
}

impl Unsendable {
    /// Returns the error for `part` of a method or event, such as the `arguments` of `/Mail/send`.
    #[cold]
    pub fn into_status(self, part: &str, name: &str) -> Status {
        Status::internal(format!(
            "the {part} `{}` would not survive being sent to another node: {self}",
            name.trim_start_matches('/')
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_build_refuses_an_event_that_would_change() {
        #[derive(Debug, Serialize, serde::Deserialize)]
        struct Price {
            #[serde(skip)]
            #[expect(dead_code, reason = "only `Debug` reads it")]
            discount: u32,
        }
        let write = |event: Price| codec(false, None).write_event("Price", &event, &mut Vec::new());
        write(Price { discount: 0 }).unwrap();
        assert!(write(Price { discount: 30 }).unwrap_err().message().contains("`discount` changes"));
    }
}

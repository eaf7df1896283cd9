//! Defines [`Probe`]: a deserializer that leads a type down one path, and fails with what the type asks for there. Pure.

use std::{any::type_name, fmt::Display};

use serde::{
    Deserializer,
    de::{self, DeserializeSeed, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor, value::StrDeserializer},
};
use serde_json::Value;

/// The names of a type's fields or variants, with their aliases.
pub(super) type Names = &'static [&'static str];
/// The fields that a struct is offered, with their values.
pub(super) type Members<'a> = &'a [(&'static str, Value)];

/// The step into the key of a map. Any other step leads into its value.
pub(super) const KEY: &str = "key";
/// The name of the scalar that holds text.
pub(super) const STRING: &str = "string";

/// The kind of value that a type has asked its deserializer for.
#[derive(Debug, Clone, Copy)]
pub(super) enum Request {
    Scalar(&'static str),
    Newtype,
    Option,
    List,
    /// An array or a tuple, with its length.
    Tuple(usize),
    Map,
    /// A struct, or a struct variant, which has no type of its own.
    Struct {
        type_name: Option<&'static str>,
        fields: Names,
    },
    Enum {
        type_name: &'static str,
        variants: Names,
    },
}

/// The result of a probe. It travels up through the type's code as an error.
#[derive(Debug, thiserror::Error)]
#[error("the end of a probe")]
pub(super) enum Outcome {
    Request(Request),
    MissingField(&'static str),
    DuplicateField(&'static str),
    UnknownField,
    /// The string at the end of the path has accepted the text.
    Accepted,
    Other,
}

impl de::Error for Outcome {
    fn custom<T: Display>(_: T) -> Self {
        Self::Other
    }

    fn missing_field(field: &'static str) -> Self {
        Self::MissingField(field)
    }

    fn duplicate_field(field: &'static str) -> Self {
        Self::DuplicateField(field)
    }

    fn unknown_field(_: &str, _: Names) -> Self {
        Self::UnknownField
    }
}

#[derive(Clone, Copy)]
pub(super) struct Probe<'a> {
    /// The names of the fields and variants that are still ahead. Any name leads into a value that has only one part.
    pub(super) path: &'a [&'static str],
    /// The members to offer the struct at the end of the path, instead of reporting its request.
    pub(super) members: Option<Members<'a>>,
    /// The text to offer the string at the end of the path, instead of reporting its request.
    pub(super) text: Option<&'a str>,
}

impl<'a> Probe<'a> {
    pub(super) fn along(path: &'a [&'static str]) -> Self {
        Self { path, members: None, text: None }
    }

    /// Lets a part of a value read from this probe. Even a success ends the probe: a type may validate its input after its
    /// visitor has returned, so this is the first place where an offered text is known to be valid.
    fn feed<'de, S: DeserializeSeed<'de>, T>(self, seed: S) -> Result<T, Outcome> {
        seed.deserialize(self).and(Err(Outcome::Accepted))
    }

    /// Takes the next step, or ends the probe with the request.
    fn step(self, request: Request) -> Result<Part<'a>, Outcome> {
        let (name, path) = self.path.split_first().ok_or(Outcome::Request(request))?;
        Ok(Part { name, probe: Self { path, ..self }, is_taken: false })
    }

    fn visit_struct<'de, V: Visitor<'de>>(self, request: Request, visitor: V) -> Result<V::Value, Outcome> {
        match self.members {
            // Even a success ends the probe, or the structs around this one would report their own missing fields.
            Some(members) if self.path.is_empty() => visitor.visit_map(Offer(members)).and(Err(Outcome::Other)),
            _ => visitor.visit_map(self.step(request)?),
        }
    }
}

macro_rules! scalars {
    ($($method:ident => $name:literal),* $(,)?) => {
        $(fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Outcome> {
            Err(Outcome::Request(Request::Scalar($name)))
        })*
    };
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Outcome;

    scalars! {
        deserialize_bool => "bool",
        deserialize_i8 => "i8",
        deserialize_i16 => "i16",
        deserialize_i32 => "i32",
        deserialize_i64 => "i64",
        deserialize_i128 => "i128",
        deserialize_u8 => "u8",
        deserialize_u16 => "u16",
        deserialize_u32 => "u32",
        deserialize_u64 => "u64",
        deserialize_u128 => "u128",
        deserialize_f32 => "f32",
        deserialize_f64 => "f64",
        deserialize_char => "char",
        deserialize_bytes => "bytes",
        deserialize_byte_buf => "bytes",
        deserialize_unit => "unit",
    }

    serde::forward_to_deserialize_any! { unit_struct identifier ignored_any }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Outcome> {
        visitor.visit_str(self.text.ok_or(Outcome::Request(Request::Scalar(STRING)))?)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Outcome> {
        self.deserialize_str(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Outcome> {
        visitor.visit_seq(self.step(Request::Tuple(length))?)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Outcome> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Outcome> {
        Err(Outcome::Other)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Outcome> {
        visitor.visit_some(self.step(Request::Option)?.probe)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Outcome> {
        visitor.visit_newtype_struct(self.step(Request::Newtype)?.probe)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Outcome> {
        visitor.visit_seq(self.step(Request::List)?)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Outcome> {
        visitor.visit_map(Entry(self.step(Request::Map)?))
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, fields: Names, visitor: V) -> Result<V::Value, Outcome> {
        self.visit_struct(Request::Struct { type_name: Some(type_name::<V::Value>()), fields }, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, variants: Names, visitor: V) -> Result<V::Value, Outcome> {
        visitor.visit_enum(self.step(Request::Enum { type_name: type_name::<V::Value>(), variants })?)
    }
}

/// The only element, field or variant that a probe shows of a value.
struct Part<'a> {
    name: &'static str,
    probe: Probe<'a>,
    is_taken: bool,
}

impl<'de> SeqAccess<'de> for Part<'_> {
    type Error = Outcome;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Outcome> {
        if std::mem::replace(&mut self.is_taken, true) {
            return Ok(None);
        }
        self.probe.feed(seed)
    }
}

impl<'de> MapAccess<'de> for Part<'_> {
    type Error = Outcome;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Outcome> {
        if std::mem::replace(&mut self.is_taken, true) {
            return Err(Outcome::Other);
        }
        seed.deserialize(StrDeserializer::new(self.name)).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Outcome> {
        self.probe.feed(seed)
    }
}

impl<'de, 'a> EnumAccess<'de> for Part<'a> {
    type Error = Outcome;
    type Variant = Probe<'a>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Probe<'a>), Outcome> {
        Ok((seed.deserialize(StrDeserializer::<Outcome>::new(self.name))?, self.probe))
    }
}

impl<'de> VariantAccess<'de> for Probe<'_> {
    type Error = Outcome;

    fn unit_variant(self) -> Result<(), Outcome> {
        Err(Outcome::Request(Request::Scalar("unit")))
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Outcome> {
        self.feed(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Outcome> {
        self.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, Outcome> {
        self.visit_struct(Request::Struct { type_name: None, fields }, visitor)
    }
}

/// The only entry of a map. It shows either its key or its value, since no key is valid for every type.
struct Entry<'a>(Part<'a>);

impl<'de> MapAccess<'de> for Entry<'_> {
    type Error = Outcome;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, _: S) -> Result<Option<S::Value>, Outcome> {
        Err(Outcome::Other)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, _: S) -> Result<S::Value, Outcome> {
        Err(Outcome::Other)
    }

    fn next_entry_seed<K: DeserializeSeed<'de>, V: DeserializeSeed<'de>>(
        &mut self,
        key: K,
        value: V,
    ) -> Result<Option<(K::Value, V::Value)>, Outcome> {
        if self.0.name == KEY {
            return self.0.probe.feed(key);
        }
        self.0.probe.feed(value)
    }
}

/// The members that a struct has yet to read.
struct Offer<'a>(Members<'a>);

impl<'de> MapAccess<'de> for Offer<'_> {
    type Error = Outcome;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Outcome> {
        self.0.first().map(|(name, _)| seed.deserialize(StrDeserializer::new(name))).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Outcome> {
        let (_, value) = self.0.split_off_first().ok_or(Outcome::Other)?;
        seed.deserialize(value.clone()).map_err(|_| Outcome::Other)
    }
}

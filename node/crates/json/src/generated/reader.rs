//! Deserializes the fields of a message.

use std::{fmt, marker::PhantomData, mem, ptr};

use serde::{
    Deserializer,
    de::{DeserializeOwned, DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor, value::StrDeserializer},
};

use super::{Codec, JsonMessage, stored_form::is_stored_form};

pub fn deserialize<'de, M: JsonMessage, D: Deserializer<'de>>(deserializer: D) -> Result<M, D::Error> {
    deserializer.deserialize_struct(M::NAME, M::NAMES, MessageVisitor(PhantomData))
}

struct MessageVisitor<M>(PhantomData<M>);

impl<'de, M: JsonMessage> Visitor<'de> for MessageVisitor<M> {
    type Value = M;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an object with the fields of `{}`", M::NAME)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<M, A::Error> {
        let mut message = M::default();
        let mut seen = vec![false; M::NAMES.len() / 2];
        let mut blank_oneofs = Vec::new();
        while let Some(position) = access.next_key_seed(NamePosition(M::NAMES))? {
            let Some(position) = position else {
                access.next_value::<IgnoredAny>()?;
                continue;
            };
            let index = position % seen.len();
            let is_repeat = mem::replace(&mut seen[index], true);
            let reader =
                FieldReader { access: &mut access, name: M::NAMES[index], is_repeat, blank_oneofs: &mut blank_oneofs };
            message.read_field(index, reader)?;
        }
        Ok(message)
    }
}

/// Finds a key in a list of names.
struct NamePosition(&'static [&'static str]);

impl<'de> DeserializeSeed<'de> for NamePosition {
    type Value = Option<usize>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<usize>, D::Error> {
        deserializer.deserialize_identifier(self)
    }
}

impl Visitor<'_> for NamePosition {
    type Value = Option<usize>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field name")
    }

    fn visit_str<E: Error>(self, key: &str) -> Result<Option<usize>, E> {
        let position = self.0.iter().position(|name| *name == key);
        // Ignoring this like any unknown field would lose what the user has entered.
        if position.is_none()
            && let Some((parent, _)) = key.split_once(['.', '['])
            && self.0.contains(&parent)
        {
            return Err(E::custom(format_args!(
                "`{key:.100}`: a name cannot refer to a part of `{parent}`; send JSON instead"
            )));
        }
        Ok(position)
    }
}

/// Reads the value of one field. `null` leaves the field as it is, and so does an empty input unless it is a valid value.
#[derive(Debug)]
pub struct FieldReader<'a, A> {
    access: &'a mut A,
    name: &'static str,
    /// Whether the message has had this field before, by either of its names.
    is_repeat: bool,
    /// The addresses of the message's oneofs that hold an empty string, which is how a form sends an unused case.
    blank_oneofs: &'a mut Vec<usize>,
}

impl<'de, A: MapAccess<'de>> FieldReader<'_, A> {
    pub fn plain<T>(mut self, codec: impl Codec<T>, field: &mut T) -> Result<(), A::Error> {
        if let Some(value) = self.read_once(Single(codec, PhantomData))?.flatten() {
            *field = value;
        }
        Ok(())
    }

    pub fn optional<T>(mut self, codec: impl Codec<T>, field: &mut Option<T>) -> Result<(), A::Error> {
        *field = self.read_once(Single(codec, PhantomData))?.flatten();
        Ok(())
    }

    pub fn oneof<T, O>(
        mut self,
        codec: impl Codec<T>,
        field: &mut Option<O>,
        case: fn(T) -> O,
    ) -> Result<(), A::Error> {
        let name = self.name;
        let Some(value) = self.read_once(Single(codec, PhantomData))?.flatten() else { return Ok(()) };
        let is_blank = codec.is_blank(&value);
        let address = ptr::from_mut(field).addr();
        if field.is_some() {
            // In the store, a version that didn't know this case has preserved it, behind the one that it has set since.
            if is_stored_form() || is_blank {
                return Ok(());
            }
            let Some(position) = self.blank_oneofs.iter().position(|blank| *blank == address) else {
                return Err(Error::custom(format_args!("`{name}` conflicts with another field of its oneof")));
            };
            self.blank_oneofs.remove(position);
        } else if is_blank {
            self.blank_oneofs.push(address);
        }
        *field = Some(case(value));
        Ok(())
    }

    pub fn list<T>(self, codec: impl Codec<T>, field: &mut Vec<T>) -> Result<(), A::Error> {
        match self.access.next_value_seed(Nullable(List(codec, PhantomData)))? {
            Some(ListInput::FormValue(value)) => field.extend(value),
            _ if self.is_repeat => return Err(Error::duplicate_field(self.name)),
            Some(ListInput::Array(values)) => *field = values,
            None => {}
        }
        Ok(())
    }

    pub fn map<K, T, M>(mut self, codec: impl Codec<T>, field: &mut M) -> Result<(), A::Error>
    where
        K: DeserializeOwned,
        M: IntoIterator<Item = (K, T)> + Extend<(K, T)>,
    {
        field.extend(self.read_once(Map(codec, PhantomData))?.unwrap_or_default());
        Ok(())
    }

    fn read_once<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        if self.is_repeat {
            return Err(Error::duplicate_field(self.name));
        }
        self.access.next_value_seed(Nullable(seed))
    }
}

struct Nullable<S>(S);

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Nullable<S> {
    type Value = Option<S::Value>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_option(self)
    }
}

impl<'de, S: DeserializeSeed<'de>> Visitor<'de> for Nullable<S> {
    type Value = Option<S::Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value or null")
    }

    fn visit_none<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        self.0.deserialize(deserializer).map(Some)
    }
}

/// A value, or `None` for an empty input.
struct Single<C, T>(C, PhantomData<T>);

impl<'de, C: Codec<T>, T> DeserializeSeed<'de> for Single<C, T> {
    type Value = Option<T>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<T>, D::Error> {
        self.0.read(deserializer)
    }
}

fn required<T, E: Error>(value: Option<T>) -> Result<T, E> {
    value.ok_or_else(|| E::custom("an element of a list or a map cannot be an empty string"))
}

struct List<C, T>(C, PhantomData<T>);

enum ListInput<T> {
    Array(Vec<T>),
    /// A form repeats the name for each element.
    FormValue(Option<T>),
}

impl<'de, C: Codec<T>, T> DeserializeSeed<'de> for List<C, T> {
    type Value = ListInput<T>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'de, C: Codec<T>, T> Visitor<'de> for List<C, T> {
    type Value = ListInput<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Self::Value, A::Error> {
        let mut values = Vec::new();
        while let Some(value) = access.next_element_seed(Single(self.0, PhantomData))? {
            values.push(required(value)?);
        }
        Ok(ListInput::Array(values))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        self.0.read(StrDeserializer::new(text)).map(ListInput::FormValue)
    }
}

struct Map<C, K, T>(C, PhantomData<(K, T)>);

impl<'de, C: Codec<T>, K: DeserializeOwned, T> DeserializeSeed<'de> for Map<C, K, T> {
    type Value = Vec<(K, T)>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de, C: Codec<T>, K: DeserializeOwned, T> Visitor<'de> for Map<C, K, T> {
    type Value = Vec<(K, T)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Self::Value, A::Error> {
        let mut entries = Vec::new();
        while let Some((key, value)) = access.next_entry_seed(PhantomData, Single(self.0, PhantomData))? {
            entries.push((key, required(value)?));
        }
        Ok(entries)
    }
}

//! Reads a field mask from a URL, or derives that of a PATCH from the keys of its body, as grpc-gateway does.
//!
//! A service takes an update without a mask for one of all fields, and wipes those that the body lacks.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, Visitor};

use crate::{
    reader::Text,
    schema::{Field, Form, Kind, Message, Schema},
    well_known,
};

/// Returns a mask of a URL with the names of the `.proto` file. Each name may come in either form. The mask is about the
/// first of these messages, or of the messages in their fields, that has the path's first name.
pub(crate) fn from_url(schema: &Schema, about: [&Message; 2], text: &str) -> String {
    let inner = |field: &Field| if let Kind::Message(id) = field.kind { Some(schema.get(id)) } else { None };
    let candidates = || about.into_iter().chain(about.into_iter().flat_map(|it| &it.fields).filter_map(inner));
    let translate = |path: &str| {
        let first = path.split('.').next().unwrap_or_default();
        let Some(mut message) = candidates().find(|message| message.find(first).is_some()) else {
            return well_known::read_path(path).unwrap_or_else(|| path.to_owned());
        };
        let mut names: Vec<&str> = path.split('.').collect();
        for name in &mut names {
            let Some(field) = message.find(name).map(|index| &message.fields[index]) else { break };
            *name = &field.name;
            // What follows is a key of a map or of a `Struct`, and stays as it is.
            let Some(next) = schema.single(field).filter(|it| it.form == Form::Object) else { break };
            message = next;
        }
        names.join(".")
    };
    text.split(',').map(translate).collect::<Vec<_>>().join(",")
}

pub(crate) fn is_one(schema: &Schema, field: &Field) -> bool {
    schema.single(field).is_some_and(|message| message.form == Form::FieldMask)
}

/// Returns the mask of a request: `update_mask`, or else its only mask that is not one for reading.
pub(crate) fn field<'s>(schema: &Schema, request: &'s Message) -> Option<&'s Field> {
    let masks = || request.fields.iter().filter(|field| is_one(schema, field) && field.name != "read_mask");
    let only = masks().next().filter(|_| masks().count() == 1);
    masks().find(|field| field.name == "update_mask").or(only)
}

/// Returns the sorted paths of the fields that a JSON object names. The text must have been read as that message, which
/// has checked its depth.
pub(crate) fn paths(schema: &Schema, message: &Message, json: &[u8]) -> serde_json::Result<Vec<String>> {
    let mut paths = Vec::new();
    if !json.is_empty() {
        let mut json = serde_json::Deserializer::from_slice(json);
        Keys { schema, message, prefix: "", paths: &mut paths }.deserialize(&mut json)?;
    }
    paths.sort();
    Ok(paths)
}

/// The most paths of a mask. A message that contains itself has no end of them.
const MAX_PATHS: usize = 1000;

/// The reading of the keys of one object. Its result says whether the value is `null` or `{}`.
struct Keys<'a> {
    schema: &'a Schema,
    message: &'a Message,
    prefix: &'a str,
    paths: &'a mut Vec<String>,
}

impl<'de> DeserializeSeed<'de> for Keys<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Keys<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_unit<E: Error>(self) -> Result<bool, E> {
        Ok(true)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<bool, A::Error> {
        let Self { schema, message, prefix, paths } = self;
        let mut is_empty = true;
        while let Some(Text(name)) = map.next_key()? {
            is_empty = false;
            let Some(field) = message.find(&name).map(|index| &message.fields[index]) else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            let path = format!("{prefix}{}", field.name);
            // A list, a map and a well-known type are replaced as a whole.
            let is_leaf = match schema.single(field).filter(|message| message.form == Form::Object) {
                Some(message) => map.next_value_seed(Keys { schema, message, prefix: &format!("{path}."), paths })?,
                None => map.next_value::<IgnoredAny>().map(|_| true)?,
            };
            if is_leaf {
                paths.push(path);
            }
            if paths.len() > MAX_PATHS {
                return Err(Error::custom(format!("the body has more than {MAX_PATHS} fields")));
            }
        }
        Ok(is_empty)
    }
}

//! Field mask handling for HTTP rules.
//!
//! A mask is either parsed from the URL or, for `PATCH` requests, derived from the keys in the body, as in
//! grpc-gateway. Deriving it is important because services treat an update without a mask as a full replacement, and
//! would clear every field that is missing from the body.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, Visitor};

use crate::{
    reader::CowStr,
    schema::{Field, FieldKind, JsonForm, Message, Schema},
    well_known,
};

/// Normalizes a field mask from a URL to use `.proto` field names.
///
/// Both JSON names and `.proto` names are accepted. Each path is resolved against the first message that contains its
/// leading segment, searching the two given messages and then the message types of their fields.
pub(crate) fn from_url(schema: &Schema, messages: [&Message; 2], text: &str) -> String {
    let inner = |field: &Field| if let FieldKind::Message(id) = field.kind { Some(schema.get(id)) } else { None };
    let candidates = || messages.into_iter().chain(messages.into_iter().flat_map(|it| &it.fields).filter_map(inner));
    let translate = |path: &str| {
        let first = path.split('.').next().unwrap_or_default();
        let Some(mut message) = candidates().find(|message| message.find(first).is_some()) else {
            return well_known::read_path(path).unwrap_or_else(|| path.to_owned());
        };
        let mut names: Vec<&str> = path.split('.').collect();
        for name in &mut names {
            let Some(field) = message.find(name).map(|index| &message.fields[index]) else { break };
            *name = &field.name;
            // Any remaining segments are map or `Struct` keys, which must not be renamed.
            let Some(next) = schema.single(field).filter(|it| it.form == JsonForm::Object) else { break };
            message = next;
        }
        names.join(".")
    };
    text.split(',').map(translate).collect::<Vec<_>>().join(",")
}

pub(crate) fn is_field_mask(schema: &Schema, field: &Field) -> bool {
    schema.single(field).is_some_and(|message| message.form == JsonForm::FieldMask)
}

/// Returns the request's update mask field.
///
/// This is the field named `update_mask` or, failing that, the only mask field other than `read_mask`.
pub(crate) fn field<'s>(schema: &Schema, request: &'s Message) -> Option<&'s Field> {
    let masks = || request.fields.iter().filter(|field| is_field_mask(schema, field) && field.name != "read_mask");
    let only = masks().next().filter(|_| masks().count() == 1);
    masks().find(|field| field.name == "update_mask").or(only)
}

/// Returns the sorted paths of all fields that are present in a JSON object.
///
/// The caller must already have parsed `json` as `message`, which enforces the nesting limit.
pub(crate) fn paths(schema: &Schema, message: &Message, json: &[u8]) -> serde_json::Result<Vec<String>> {
    let mut paths = Vec::new();
    if !json.is_empty() {
        let mut json = serde_json::Deserializer::from_slice(json);
        MaskPathVisitor { schema, message, prefix: "", paths: &mut paths }.deserialize(&mut json)?;
    }
    paths.sort();
    Ok(paths)
}

/// Maximum number of paths in a derived mask. Recursive message types have infinitely many possible paths.
const MAX_PATHS: usize = 1000;

/// A visitor that collects field paths from the keys of an object. Yields `true` if the value is `null` or `{}`.
struct MaskPathVisitor<'a> {
    schema: &'a Schema,
    message: &'a Message,
    prefix: &'a str,
    paths: &'a mut Vec<String>,
}

impl<'de> DeserializeSeed<'de> for MaskPathVisitor<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for MaskPathVisitor<'_> {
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
        while let Some(CowStr(name)) = map.next_key()? {
            is_empty = false;
            let Some(field) = message.find(&name).map(|index| &message.fields[index]) else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            let path = format!("{prefix}{}", field.name);
            // Lists, maps and well-known types are replaced as a whole, so we don't descend into them.
            let is_leaf = match schema.single(field).filter(|message| message.form == JsonForm::Object) {
                Some(message) => {
                    map.next_value_seed(MaskPathVisitor { schema, message, prefix: &format!("{path}."), paths })?
                }
                None => map.next_value::<IgnoredAny>().map(|_| true)?,
            };
            if is_leaf {
                paths.push(path);
            }
            if paths.len() > MAX_PATHS {
                return Err(Error::custom(format!("request body exceeds the limit of {MAX_PATHS} fields")));
            }
        }
        Ok(is_empty)
    }
}

//! Turns JSON into protobuf's wire format.

use std::{
    borrow::Cow,
    collections::{BTreeSet, HashSet},
    fmt,
};

use prost::encoding::WireType;
use serde::{
    Deserialize, Serialize,
    de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor},
};
use serde_json::value::RawValue;

use crate::{
    error::{ReadError, problem},
    scalar::{self, put_bytes, put_number},
    schema::{Field, Form, Kind, MAX_DEPTH, Message, Schema, Shape},
    well_known,
    wire::{put_key, put_varint},
};

/// The most `Any`s within one another. The text of each is scanned again, since its type may come last.
const MAX_ANYS: usize = 16;

pub(crate) const NOT_IN_A_URL: &str = "a URL can't set a field of this type; call the method with a body";

/// The treatment of a field or an enum's value whose name the schema lacks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UnknownNames {
    /// Leave both out, as Connect's servers do. An enum then has its first value, which nobody has asked for.
    Ignore,
    /// Leave a field out, since the client may be newer than the server. Fail at a value of an enum.
    #[default]
    IgnoreFields,
    /// Fail at both.
    Reject,
}

/// The rules for reading a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadOptions {
    /// The treatment of names that the schema lacks.
    pub unknown: UnknownNames,
    /// The size in bytes at which the output is given up. A short JSON can stand for a long message.
    pub max: usize,
}

impl From<UnknownNames> for ReadOptions {
    fn from(unknown: UnknownNames) -> Self {
        Self { unknown, max: usize::MAX }
    }
}

/// The part of a message that a JSON value stands for.
#[derive(Clone, Copy)]
pub(crate) enum Part<'s> {
    /// The fields of a message, without a key and a length.
    Message(&'s Message),
    /// A field, or `null` for none.
    Field(&'s Field),
    /// A field that must be there: a value, a list or a map.
    Present(&'s Field),
    /// A single value of a field.
    Value(&'s Field),
}

/// The reader of one message. It appends to `out`.
pub(crate) struct Reader<'s> {
    schema: &'s Schema,
    options: ReadOptions,
    out: &'s mut Vec<u8>,
    depth: usize,
    anys: usize,
    /// The way to a fault, the innermost field first.
    fault: Vec<String>,
    /// The innermost message with a fault.
    faulty: Option<&'s Message>,
}

impl<'s> Reader<'s> {
    pub(crate) fn new(schema: &'s Schema, options: ReadOptions, out: &'s mut Vec<u8>) -> Self {
        Self { schema, options, out, depth: 0, anys: 0, fault: Vec::new(), faulty: None }
    }

    /// Reads a JSON text.
    pub(crate) fn read(&mut self, part: Part<'s>, json: &[u8]) -> Result<(), ReadError> {
        let json = str::from_utf8(json).map_err(|error| ReadError::not_utf8(json, error.valid_up_to()))?;
        let Err(error) = self.parse(part, json) else { return Ok(()) };
        let path: String = self.fault.drain(..).rev().collect();
        let outermost = if let Part::Message(message) = part { Some(message) } else { None };
        let message = self.faulty.take().or(outermost).filter(|_| error.is_data());
        Err(ReadError {
            field: format!("{:.200}", path.trim_start_matches('.')),
            problem: problem(&error),
            line: error.line(),
            column: error.column(),
            message: message.map(|message| message.name.clone()),
        })
    }

    fn parse(&mut self, part: Part<'s>, json: &str) -> serde_json::Result<()> {
        let mut json = serde_json::Deserializer::from_str(json);
        // `nest` has the limit. serde_json's own would count each list too.
        json.disable_recursion_limit();
        Seed(self, part).deserialize(&mut json).and_then(|_| json.end())
    }

    /// Sets the last field of a path from a text of a URL. A map gets an entry with that `key`.
    pub(crate) fn parameter(&mut self, path: &[&'s Field], key: Option<&str>, text: &str) -> serde_json::Result<bool> {
        let Some((field, rest)) = path.split_first() else { return Ok(false) };
        let (Kind::Message(id) | Kind::Group(id)) = field.kind else {
            // People write URLs, and Python writes `True`.
            return match (&field.kind, text) {
                (Kind::Bool, "1" | "True" | "TRUE") => self.scalar(field, "true"),
                (Kind::Bool, "0" | "False" | "FALSE") => self.scalar(field, "false"),
                // Generated code would take an unknown number for the first value, which stands for no filter.
                (Kind::Enum(values), _)
                    if scalar::is_number(text) && text.parse().ok().and_then(|it| values.get_value(it)).is_none() =>
                {
                    Err(Error::custom(scalar::no_value(&field.kind, text)))
                }
                _ => self.scalar(field, text),
            };
        };
        let message = self.schema.get(id);
        self.nest(field, |reader| match (rest, key, message.form) {
            ([_, ..], ..) => reader.parameter(rest, key, text),
            ([], Some(key), _) => {
                reader.scalar(&message.fields[0], key)?;
                reader.parameter(&[&message.fields[1]], None, text)
            }
            ([], None, Form::Unwrapped) if message.fields[0].shape == Shape::Implicit => {
                reader.parameter(&[&message.fields[0]], None, text)
            }
            ([], None, Form::Object) if field.shape == Shape::Optional => {
                Err(Error::custom(format!("a `{}` has no form as a text; name one of its fields", message.name)))
            }
            ([], None, Form::Object | Form::Unwrapped | Form::Any) => Err(Error::custom(NOT_IN_A_URL)),
            // The rule has translated the names.
            ([], None, Form::FieldMask) => reader.put_paths(text.split_terminator(',')),
            ([], None, _) => Seed(reader, Part::Message(message)).visit_str(text),
        })
    }

    /// Sets a field of the type `google.protobuf.FieldMask`.
    pub(crate) fn mask(&mut self, field: &Field, paths: &[String]) -> serde_json::Result<bool> {
        self.nest(field, |reader| reader.put_paths(paths.iter().map(String::as_str)))
    }

    fn put_paths<'p>(&mut self, paths: impl Iterator<Item = &'p str>) -> serde_json::Result<bool> {
        for path in paths {
            if path.is_empty() {
                return Err(Error::custom("one of its paths is empty"));
            }
            put_bytes(1, path.as_bytes(), self.out);
        }
        Ok(true)
    }

    /// Appends the wire bytes of a message, as a field or as the whole.
    pub(crate) fn encoded(&mut self, field: Option<&Field>, message: &[u8]) {
        match field {
            Some(field) => put_bytes(field.number, message, self.out),
            None => self.out.extend_from_slice(message),
        }
    }

    fn scalar<E: Error>(&mut self, field: &Field, text: &str) -> Result<bool, E> {
        let is_known = scalar::read(field, text, self.out).map_err(E::custom)?;
        if !is_known && self.options.unknown != UnknownNames::Ignore {
            return Err(E::custom(scalar::no_value(&field.kind, text)));
        }
        self.has_room().map(|()| is_known)
    }

    fn has_room<E: Error>(&self) -> Result<(), E> {
        if self.out.len() > self.options.max { Err(E::custom("the message is too large")) } else { Ok(()) }
    }

    /// Skips the value of a name that is no field of the message.
    fn skip<'de, A: MapAccess<'de>>(&self, message: &Message, name: &str, map: &mut A) -> Result<(), A::Error> {
        // Go writes an `Any` that holds an `Empty` with `"value": {}`.
        let is_of_any = self.anys > 0 && (name == "@type" || name == "value" && message.fields.is_empty());
        if self.options.unknown == UnknownNames::Reject && !is_of_any {
            return Err(Error::custom("there is no such field"));
        }
        map.next_value::<IgnoredAny>().map(drop)
    }

    /// Writes a field around what `content` writes. Writes nothing if `content` returns `false`.
    fn nest<E: Error>(&mut self, field: &Field, content: impl FnOnce(&mut Self) -> Result<bool, E>) -> Result<bool, E> {
        if self.depth == MAX_DEPTH {
            return Err(E::custom(format!("messages are nested more than {MAX_DEPTH} deep")));
        }
        self.has_room()?;
        let before = self.out.len();
        let is_group = matches!(field.kind, Kind::Group(_));
        put_key(field.number, field.wire_type, self.out);
        // Most lengths fit into one byte.
        self.out.extend((!is_group).then_some(0));
        let start = self.out.len();
        self.depth += 1;
        let is_set = content(self)?;
        self.depth -= 1;
        match self.out.len() - start {
            _ if !is_set => self.out.truncate(before),
            _ if is_group => put_key(field.number, WireType::EndGroup, self.out),
            length @ ..128 => self.out[start - 1] = length as u8,
            length => {
                let mut prefix = Vec::new();
                put_varint(length as u64, &mut prefix);
                self.out.splice(start - 1..start, prefix);
            }
        }
        Ok(is_set)
    }

    /// Reads a number, a boolean or an enum from its text, so that no digit is lost.
    fn token<E: Error>(&mut self, field: &Field, token: &str) -> Result<bool, E> {
        match (&field.kind, token.starts_with('"')) {
            (Kind::Enum(_) | Kind::Null, false)
                if !scalar::is_number(token) && (token, &field.kind) != ("null", &Kind::Null) =>
            {
                Err(E::custom(format!("`{token:.40}` is not the name or the number of an enum's value")))
            }
            (Kind::Bool, _) | (_, false) => self.scalar(field, token),
            (_, true) => self.scalar(field, &serde_json::from_str::<Text<'_>>(token).map_err(E::custom)?.0),
        }
    }

    fn object<'de, A: MapAccess<'de>>(&mut self, message: &'s Message, mut map: A) -> Result<bool, A::Error> {
        let mut fields = IndexSet::default();
        let mut oneofs = IndexSet::default();
        let mut next = 0;
        while let Some(Text(name)) = map.next_key()? {
            // Most clients write the fields in their order.
            let is_next = message.fields.get(next).is_some_and(|field| field.json_name == name);
            let read = match is_next.then_some(next).or_else(|| message.find(&name)) {
                None => self.skip(message, &name, &mut map),
                Some(index) => {
                    next = index + 1;
                    let field = &message.fields[index];
                    self.member(field, &mut map).and_then(|is_set| match field.oneof {
                        _ if !fields.insert(index) => Err(Error::custom("it is given twice")),
                        Some(oneof) if is_set && !oneofs.insert(oneof) => {
                            Err(Error::custom("another field of its oneof is set"))
                        }
                        _ => Ok(()),
                    })
                }
            };
            read.inspect_err(|_| {
                self.fault.push(format!(".{name}"));
                self.faulty.get_or_insert(message);
            })?;
        }
        Ok(true)
    }

    /// Reads the value of a field. Returns whether it sets the field.
    #[inline(always)]
    fn member<'de, A: MapAccess<'de>>(&mut self, field: &'s Field, map: &mut A) -> Result<bool, A::Error> {
        match &field.kind {
            Kind::String if field.is_scalar() => {
                let Some(Text(text)) = map.next_value()? else { return Ok(false) };
                put_bytes(field.number, text.as_bytes(), self.out);
            }
            kind @ (Kind::Bool | Kind::Integer(_)) if field.is_scalar() => {
                let token = map.next_value::<&RawValue>()?.get();
                let bits = match (kind, token) {
                    (_, "null") => return Ok(false),
                    (Kind::Integer(integer), _) => integer.read_short(token),
                    _ => token.parse::<bool>().ok().map(u64::from),
                };
                let Some(bits) = bits else { return self.token(field, token) };
                put_number(field, bits, self.out);
            }
            _ => return map.next_value_seed(Seed(self, Part::Field(field))),
        }
        self.has_room().map(|()| true)
    }

    fn entries<'de, A: MapAccess<'de>>(
        &mut self,
        field: &Field,
        entry: &'s Message,
        mut map: A,
    ) -> Result<bool, A::Error> {
        let mut keys = HashSet::new();
        while let Some(Text(key)) = map.next_key()? {
            let read = self.nest(field, |reader| {
                let start = reader.out.len();
                reader.scalar(&entry.fields[0], &key)?;
                if !keys.insert(reader.out[start..].to_vec()) {
                    return Err(Error::custom("it is given twice"));
                }
                map.next_value_seed(Seed(reader, Part::Value(&entry.fields[1])))
            });
            read.inspect_err(|_| self.fault.push(format!("[{key:?}]")))?;
        }
        Ok(true)
    }

    fn any(&mut self, any: &Message, json: &str) -> serde_json::Result<bool> {
        #[derive(Deserialize)]
        struct Any<'a> {
            #[serde(rename = "@type")]
            url: String,
            #[serde(borrow)]
            value: Option<&'a RawValue>,
        }
        match json.strip_prefix('{').map(str::trim_start) {
            None => return Err(Error::custom("an Any is an object with an `@type`")),
            Some("}") => return Ok(true),
            Some(_) if self.anys == MAX_ANYS => {
                return Err(Error::custom(format!("more than {MAX_ANYS} Anys are nested")));
            }
            Some(_) => {}
        }
        let Any { url, value } = serde_json::from_str(json)?;
        let message = self.schema.of_url(&url).map_err(Error::custom)?;
        let json = if message.form == Form::Object { json } else { value.map_or("null", RawValue::get) };
        put_bytes(1, url.as_bytes(), self.out);
        self.anys += 1;
        self.nest(&any.fields[1], |reader| reader.parse(Part::Message(message), json).map(|()| true))?;
        self.anys -= 1;
        Ok(true)
    }
}

/// A string that is copied only if it has escapes.
#[derive(Deserialize)]
#[serde(transparent)]
pub(crate) struct Text<'a>(#[serde(borrow)] pub(crate) Cow<'a, str>);

/// A set of indexes, of which the first 64 need no allocation.
#[derive(Default)]
struct IndexSet(u64, BTreeSet<usize>);

impl IndexSet {
    fn insert(&mut self, index: usize) -> bool {
        if index >= 64 {
            return self.1.insert(index);
        }
        let before = self.0;
        self.0 |= 1 << index;
        self.0 != before
    }
}

/// The fields of `google.protobuf.Value`, by index.
mod value {
    pub(super) const NULL: usize = 0;
    pub(super) const NUMBER: usize = 1;
    pub(super) const STRING: usize = 2;
    pub(super) const BOOL: usize = 3;
    pub(super) const STRUCT: usize = 4;
    pub(super) const LIST: usize = 5;
}

/// The reading of one JSON value. Its result says whether a field was set.
struct Seed<'r, 's>(&'r mut Reader<'s>, Part<'s>);

impl<'s> Seed<'_, 's> {
    /// Returns a field of `Value`, if that is the part. No other part takes values of each type.
    fn of_value<E: Error>(&self, index: usize, found: Unexpected<'_>) -> Result<&'s Field, E> {
        match self.1 {
            Part::Message(message) if message.form == Form::Value => Ok(&message.fields[index]),
            _ => Err(E::invalid_type(found, self)),
        }
    }

    fn put<E: Error>(self, index: usize, bits: u64, found: Unexpected<'_>) -> Result<bool, E> {
        put_number(self.of_value(index, found)?, bits, self.0.out);
        Ok(true)
    }

    /// Reads the `Struct` or the `ListValue` of a `Value`.
    fn wrapped<E: Error>(self, field: &Field, read: impl FnOnce(Seed<'_, 's>) -> Result<bool, E>) -> Result<bool, E> {
        let Kind::Message(id) = field.kind else { return Ok(false) };
        let part = Part::Present(&self.0.schema.get(id).fields[0]);
        self.0.nest(field, |reader| read(Seed(reader, part)))
    }
}

impl<'de> DeserializeSeed<'de> for Seed<'_, '_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        let schema = self.0.schema;
        match self.1 {
            Part::Field(_) => json.deserialize_option(self),
            Part::Present(Field { shape: Shape::List, .. }) => json.deserialize_seq(self),
            Part::Present(Field { shape: Shape::Map(_), .. }) => json.deserialize_map(self),
            Part::Present(field) | Part::Value(field) => match field.kind {
                Kind::Message(id) | Kind::Group(id) => {
                    self.0.nest(field, |reader| Seed(reader, Part::Message(schema.get(id))).deserialize(json))
                }
                Kind::String | Kind::Bytes => json.deserialize_str(self),
                _ => self.0.token(field, <&RawValue>::deserialize(json)?.get()),
            },
            Part::Message(message) => match message.form {
                Form::Object => json.deserialize_map(self),
                Form::Unwrapped => Seed(self.0, Part::Present(&message.fields[0])).deserialize(json),
                Form::Value => json.deserialize_any(self),
                Form::Any => self
                    .0
                    .any(message, <&RawValue>::deserialize(json)?.get())
                    // A position within the `Any` would mislead. Without one, the error gets that of the outer text.
                    .map_err(|error| Error::custom(problem(&error))),
                Form::Timestamp | Form::Duration | Form::FieldMask => json.deserialize_str(self),
            },
        }
    }
}

impl<'de> Visitor<'de> for Seed<'_, '_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.1 {
            Part::Message(Message { form: Form::Timestamp, .. }) => r#"a time such as "2030-01-31T12:00:00Z""#,
            Part::Message(Message { form: Form::Duration, .. }) => r#"a duration such as "1.5s""#,
            Part::Message(Message { form: Form::FieldMask, .. }) => r#"paths such as "title,author.lastName""#,
            Part::Message(_) | Part::Present(Field { shape: Shape::Map(_), .. }) => "an object",
            Part::Present(Field { shape: Shape::List, .. }) => "a list",
            Part::Field(_) | Part::Present(_) | Part::Value(_) => "a string",
        })
    }

    /// `null` sets no field, unless the field's type has a value for it.
    fn visit_none<E: Error>(self) -> Result<bool, E> {
        let Part::Field(field @ Field { shape: Shape::Implicit | Shape::Optional, .. }) = self.1 else {
            return Ok(false);
        };
        let schema = self.0.schema;
        match field.kind {
            Kind::Null => self.0.scalar(field, "null"),
            Kind::Message(id) if schema.get(id).form == Form::Value => {
                self.0.nest(field, |reader| Seed(reader, Part::Message(schema.get(id))).visit_unit())
            }
            _ => Ok(false),
        }
    }

    fn visit_some<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        let Part::Field(field) = self.1 else { return Err(Error::invalid_type(Unexpected::Option, &self)) };
        Seed(self.0, Part::Present(field)).deserialize(json)
    }

    fn visit_unit<E: Error>(self) -> Result<bool, E> {
        self.put(value::NULL, 0, Unexpected::Unit)
    }

    fn visit_bool<E: Error>(self, truth: bool) -> Result<bool, E> {
        self.put(value::BOOL, truth.into(), Unexpected::Bool(truth))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<bool, E> {
        self.put(value::NUMBER, number.to_bits(), Unexpected::Float(number))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<bool, E> {
        self.visit_f64(number as f64)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<bool, E> {
        self.visit_f64(number as f64)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<bool, E> {
        let message = match self.1 {
            Part::Field(field) | Part::Present(field) | Part::Value(field) => return self.0.scalar(field, text),
            Part::Message(message) => message,
        };
        let out = &mut *self.0.out;
        let time = |time: well_known::Time, out: &mut Vec<u8>| {
            prost::encoding::int64::encode(1, &time.seconds, out);
            prost::encoding::int32::encode(2, &time.nanos, out);
        };
        let read = match message.form {
            Form::Timestamp => well_known::read_timestamp(text).map(|read| time(read, out)),
            Form::Duration => well_known::read_duration(text).map(|read| time(read, out)),
            Form::FieldMask => text
                .split_terminator(',')
                .try_for_each(|path| well_known::read_path(path).map(|path| put_bytes(1, path.as_bytes(), out))),
            Form::Value => return self.0.scalar(&message.fields[value::STRING], text),
            Form::Object | Form::Unwrapped | Form::Any => None,
        };
        read.map(|()| true).ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<bool, A::Error> {
        let Part::Present(field) = self.1 else {
            let field = self.of_value(value::LIST, Unexpected::Seq)?;
            return self.wrapped(field, |seed| seed.visit_seq(list));
        };
        for index in 0_usize.. {
            let next = list.next_element_seed(Seed(self.0, Part::Value(field)));
            if next.inspect_err(|_| self.0.fault.push(format!("[{index}]")))?.is_none() {
                break;
            }
        }
        Ok(true)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<bool, A::Error> {
        match self.1 {
            Part::Message(message) if message.form == Form::Object => self.0.object(message, map),
            Part::Present(field @ Field { shape: Shape::Map(entry), .. }) => {
                self.0.entries(field, self.0.schema.get(*entry), map)
            }
            _ => {
                let field = self.of_value(value::STRUCT, Unexpected::Map)?;
                self.wrapped(field, |seed| seed.visit_map(map))
            }
        }
    }
}

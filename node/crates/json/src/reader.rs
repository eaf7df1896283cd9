//! Transcodes JSON to the protobuf wire format.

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
    schema::{Cardinality, Field, FieldKind, JsonForm, MAX_DEPTH, Message, Schema},
    well_known,
    wire::{put_key, put_varint},
};

/// Maximum nesting depth of `Any` values.
///
/// The contents are rescanned at every level, because `@type` can be the last key in the object.
const MAX_ANY_DEPTH: usize = 16;

pub(crate) const UNSUPPORTED_IN_URL: &str = "fields of this type cannot be set in a URL; send a request body instead";

/// Controls how unknown field names and enum value names are handled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UnknownNames {
    /// Ignores both unknown fields and unknown enum values, as Connect servers do.
    ///
    /// Note that the enum field then takes its default value, which may not be what the client intended.
    Ignore,
    /// Ignores unknown fields, since the client may be newer than the server, but rejects unknown enum values.
    #[default]
    IgnoreFields,
    /// Rejects both unknown fields and unknown enum values.
    Reject,
}

/// Options for parsing a JSON request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadOptions {
    /// How to handle names that are not defined in the schema.
    pub unknown: UnknownNames,
    /// Maximum size of the encoded message in bytes. A small JSON input can expand into a much larger message.
    pub max: usize,
}

impl From<UnknownNames> for ReadOptions {
    fn from(unknown: UnknownNames) -> Self {
        Self { unknown, max: usize::MAX }
    }
}

/// The part of a message that a JSON value is parsed into.
#[derive(Clone, Copy)]
pub(crate) enum ParseTarget<'s> {
    /// The contents of a message, without a tag or length prefix.
    Message(&'s Message),
    /// A field that may be `null`, in which case it is left unset.
    Field(&'s Field),
    /// A required value, list or map for a field.
    Present(&'s Field),
    /// A single field value, such as one list element.
    Value(&'s Field),
}

/// Parses a single message from JSON and appends its wire encoding to `out`.
pub(crate) struct JsonReader<'s> {
    schema: &'s Schema,
    options: ReadOptions,
    out: &'s mut Vec<u8>,
    depth: usize,
    any_depth: usize,
    /// Path to the field that caused an error, innermost segment first.
    error_path: Vec<String>,
    /// The innermost message in which an error occurred.
    error_message: Option<&'s Message>,
}

impl<'s> JsonReader<'s> {
    pub(crate) fn new(schema: &'s Schema, options: ReadOptions, out: &'s mut Vec<u8>) -> Self {
        Self { schema, options, out, depth: 0, any_depth: 0, error_path: Vec::new(), error_message: None }
    }

    /// Parses a JSON document into the given part of the message.
    pub(crate) fn read(&mut self, part: ParseTarget<'s>, json: &[u8]) -> Result<(), ReadError> {
        let json = str::from_utf8(json).map_err(|error| ReadError::not_utf8(json, error.valid_up_to()))?;
        let Err(error) = self.parse(part, json) else { return Ok(()) };
        let path: String = self.error_path.drain(..).rev().collect();
        let outermost = if let ParseTarget::Message(message) = part { Some(message) } else { None };
        let message = self.error_message.take().or(outermost).filter(|_| error.is_data());
        Err(ReadError {
            field: format!("{:.200}", path.trim_start_matches('.')),
            problem: problem(&error),
            line: error.line(),
            column: error.column(),
            message: message.map(|message| message.name.clone()),
        })
    }

    fn parse(&mut self, part: ParseTarget<'s>, json: &str) -> serde_json::Result<()> {
        let mut json = serde_json::Deserializer::from_str(json);
        // The depth limit is enforced in `nest`. serde_json's limit would also count arrays as levels.
        json.disable_recursion_limit();
        ValueSeed(self, part).deserialize(&mut json).and_then(|_| json.end())
    }

    /// Sets the last field in `path` from a URL parameter value. For a map field, inserts an entry under `key`.
    pub(crate) fn parameter(&mut self, path: &[&'s Field], key: Option<&str>, text: &str) -> serde_json::Result<bool> {
        let Some((field, rest)) = path.split_first() else { return Ok(false) };
        let (FieldKind::Message(id) | FieldKind::Group(id)) = field.kind else {
            // Be lenient with booleans, since URLs are often handwritten and Python formats `true` as `True`.
            return match (&field.kind, text) {
                (FieldKind::Bool, "1" | "True" | "TRUE") => self.scalar(field, "true"),
                (FieldKind::Bool, "0" | "False" | "FALSE") => self.scalar(field, "false"),
                // Generated code maps an unknown number to the default variant, which usually means "no filter".
                (FieldKind::Enum(values), _)
                    if scalar::is_number(text) && text.parse().ok().and_then(|it| values.get_value(it)).is_none() =>
                {
                    Err(Error::custom(scalar::unknown_enum_value(&field.kind, text)))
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
            ([], None, JsonForm::Unwrapped) if message.fields[0].cardinality == Cardinality::Implicit => {
                reader.parameter(&[&message.fields[0]], None, text)
            }
            ([], None, JsonForm::Object) if field.cardinality == Cardinality::Optional => Err(Error::custom(format!(
                "message type `{}` cannot be parsed from a string; set its fields individually",
                message.name
            ))),
            ([], None, JsonForm::Object | JsonForm::Unwrapped | JsonForm::Any) => {
                Err(Error::custom(UNSUPPORTED_IN_URL))
            }
            // The caller has already normalized the paths to `.proto` names.
            ([], None, JsonForm::FieldMask) => reader.put_paths(text.split_terminator(',')),
            ([], None, _) => ValueSeed(reader, ParseTarget::Message(message)).visit_str(text),
        })
    }

    /// Sets a `google.protobuf.FieldMask` field.
    pub(crate) fn mask(&mut self, field: &Field, paths: &[String]) -> serde_json::Result<bool> {
        self.nest(field, |reader| reader.put_paths(paths.iter().map(String::as_str)))
    }

    fn put_paths<'p>(&mut self, paths: impl Iterator<Item = &'p str>) -> serde_json::Result<bool> {
        for path in paths {
            if path.is_empty() {
                return Err(Error::custom("field mask contains an empty path"));
            }
            put_bytes(1, path.as_bytes(), self.out);
        }
        Ok(true)
    }

    /// Appends an already encoded message, either as the value of `field` or as the top-level message.
    pub(crate) fn encoded(&mut self, field: Option<&Field>, message: &[u8]) {
        match field {
            Some(field) => put_bytes(field.number, message, self.out),
            None => self.out.extend_from_slice(message),
        }
    }

    fn scalar<E: Error>(&mut self, field: &Field, text: &str) -> Result<bool, E> {
        let is_known = scalar::read(field, text, self.out).map_err(E::custom)?;
        if !is_known && self.options.unknown != UnknownNames::Ignore {
            return Err(E::custom(scalar::unknown_enum_value(&field.kind, text)));
        }
        self.check_size().map(|()| is_known)
    }

    fn check_size<E: Error>(&self) -> Result<(), E> {
        if self.out.len() > self.options.max {
            Err(E::custom("encoded message exceeds the size limit"))
        } else {
            Ok(())
        }
    }

    /// Skips the value of an unknown field, or returns an error if unknown fields are rejected.
    fn skip<'de, A: MapAccess<'de>>(&self, message: &Message, name: &str, map: &mut A) -> Result<(), A::Error> {
        // Go serializes an `Any` that contains an `Empty` with `"value": {}`.
        let is_any_key = self.any_depth > 0 && (name == "@type" || name == "value" && message.fields.is_empty());
        if self.options.unknown == UnknownNames::Reject && !is_any_key {
            return Err(Error::custom("unknown field"));
        }
        map.next_value::<IgnoredAny>().map(drop)
    }

    /// Writes a nested message field whose body is produced by `content`. The field is omitted if `content` returns
    /// `false`.
    fn nest<E: Error>(&mut self, field: &Field, content: impl FnOnce(&mut Self) -> Result<bool, E>) -> Result<bool, E> {
        if self.depth == MAX_DEPTH {
            return Err(E::custom(format!("message nesting exceeds the limit of {MAX_DEPTH} levels")));
        }
        self.check_size()?;
        let before = self.out.len();
        let is_group = matches!(field.kind, FieldKind::Group(_));
        put_key(field.number, field.wire_type, self.out);
        // The length isn't known yet. Reserve one byte, which is usually enough, and widen the prefix below if not.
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

    /// Parses a number, boolean or enum from its raw JSON token, which avoids any loss of precision.
    fn token<E: Error>(&mut self, field: &Field, token: &str) -> Result<bool, E> {
        match (&field.kind, token.starts_with('"')) {
            (FieldKind::Enum(_) | FieldKind::Null, false)
                if !scalar::is_number(token) && (token, &field.kind) != ("null", &FieldKind::Null) =>
            {
                Err(E::custom(format!("invalid value `{token:.40}`, expected an enum name or number")))
            }
            (FieldKind::Bool, _) | (_, false) => self.scalar(field, token),
            (_, true) => self.scalar(field, &serde_json::from_str::<CowStr<'_>>(token).map_err(E::custom)?.0),
        }
    }

    fn object<'de, A: MapAccess<'de>>(&mut self, message: &'s Message, mut map: A) -> Result<bool, A::Error> {
        let mut fields = IndexSet::default();
        let mut oneofs = IndexSet::default();
        let mut next = 0;
        while let Some(CowStr(name)) = map.next_key()? {
            // Most clients send fields in order, so try the next field before doing a hash lookup.
            let is_next = message.fields.get(next).is_some_and(|field| field.json_name == name);
            let read = match is_next.then_some(next).or_else(|| message.find(&name)) {
                None => self.skip(message, &name, &mut map),
                Some(index) => {
                    next = index + 1;
                    let field = &message.fields[index];
                    self.member(field, &mut map).and_then(|is_set| match field.oneof {
                        _ if !fields.insert(index) => Err(Error::custom("specified more than once")),
                        Some(oneof) if is_set && !oneofs.insert(oneof) => {
                            Err(Error::custom("another field in the same oneof is already set"))
                        }
                        _ => Ok(()),
                    })
                }
            };
            read.inspect_err(|_| {
                self.error_path.push(format!(".{name}"));
                self.error_message.get_or_insert(message);
            })?;
        }
        Ok(true)
    }

    /// Parses a field value. Returns `true` if the field was set.
    #[inline(always)]
    fn member<'de, A: MapAccess<'de>>(&mut self, field: &'s Field, map: &mut A) -> Result<bool, A::Error> {
        // Fast paths for the most common scalar types.
        match &field.kind {
            FieldKind::String if field.is_scalar() => {
                let Some(CowStr(text)) = map.next_value()? else { return Ok(false) };
                put_bytes(field.number, text.as_bytes(), self.out);
            }
            kind @ (FieldKind::Bool | FieldKind::Integer(_)) if field.is_scalar() => {
                let token = map.next_value::<&RawValue>()?.get();
                let bits = match (kind, token) {
                    (_, "null") => return Ok(false),
                    (FieldKind::Integer(integer), _) => integer.read_short(token),
                    _ => token.parse::<bool>().ok().map(u64::from),
                };
                // Quoted, negative, long and invalid values are left to the general parser.
                let Some(bits) = bits else { return self.token(field, token) };
                put_number(field, bits, self.out);
            }
            _ => return map.next_value_seed(ValueSeed(self, ParseTarget::Field(field))),
        }
        self.check_size().map(|()| true)
    }

    fn entries<'de, A: MapAccess<'de>>(
        &mut self,
        field: &Field,
        entry: &'s Message,
        mut map: A,
    ) -> Result<bool, A::Error> {
        let mut keys = HashSet::new();
        while let Some(CowStr(key)) = map.next_key()? {
            let read = self.nest(field, |reader| {
                let start = reader.out.len();
                reader.scalar(&entry.fields[0], &key)?;
                // Compare keys in encoded form, since the same integer key can be spelled in several ways.
                if !keys.insert(reader.out[start..].to_vec()) {
                    return Err(Error::custom("duplicate map key"));
                }
                map.next_value_seed(ValueSeed(reader, ParseTarget::Value(&entry.fields[1])))
            });
            read.inspect_err(|_| self.error_path.push(format!("[{key:?}]")))?;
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
            None => return Err(Error::custom("invalid `Any` value, expected an object with an `@type` field")),
            Some("}") => return Ok(true),
            Some(_) if self.any_depth == MAX_ANY_DEPTH => {
                return Err(Error::custom(format!("`Any` nesting exceeds the limit of {MAX_ANY_DEPTH} levels")));
            }
            Some(_) => {}
        }
        let Any { url, value } = serde_json::from_str(json)?;
        let message = self.schema.resolve_type_url(&url).map_err(Error::custom)?;
        // The fields of a regular message appear next to `@type`, whereas a well-known type is nested under `value`.
        let json = if message.form == JsonForm::Object { json } else { value.map_or("null", RawValue::get) };
        put_bytes(1, url.as_bytes(), self.out);
        self.any_depth += 1;
        self.nest(&any.fields[1], |reader| reader.parse(ParseTarget::Message(message), json).map(|()| true))?;
        self.any_depth -= 1;
        Ok(true)
    }
}

/// A string that borrows from the input unless it contains escape sequences.
#[derive(Deserialize)]
#[serde(transparent)]
pub(crate) struct CowStr<'a>(#[serde(borrow)] pub(crate) Cow<'a, str>);

/// A set of indices that does not allocate for values below 64.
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

/// Field indices of `google.protobuf.Value`.
mod value {
    pub(super) const NULL: usize = 0;
    pub(super) const NUMBER: usize = 1;
    pub(super) const STRING: usize = 2;
    pub(super) const BOOL: usize = 3;
    pub(super) const STRUCT: usize = 4;
    pub(super) const LIST: usize = 5;
}

/// A [`DeserializeSeed`] that transcodes one JSON value. Yields `true` if a field was set.
struct ValueSeed<'r, 's>(&'r mut JsonReader<'s>, ParseTarget<'s>);

impl<'s> ValueSeed<'_, 's> {
    /// Returns the `google.protobuf.Value` field at `index`, or a type error if a different type is being parsed.
    fn value_field<E: Error>(&self, index: usize, found: Unexpected<'_>) -> Result<&'s Field, E> {
        match self.1 {
            ParseTarget::Message(message) if message.form == JsonForm::Value => Ok(&message.fields[index]),
            _ => Err(E::invalid_type(found, self)),
        }
    }

    fn put<E: Error>(self, index: usize, bits: u64, found: Unexpected<'_>) -> Result<bool, E> {
        put_number(self.value_field(index, found)?, bits, self.0.out);
        Ok(true)
    }

    /// Parses the `Struct` or `ListValue` nested in a `Value`.
    fn wrapped<E: Error>(
        self,
        field: &Field,
        read: impl FnOnce(ValueSeed<'_, 's>) -> Result<bool, E>,
    ) -> Result<bool, E> {
        let FieldKind::Message(id) = field.kind else { return Ok(false) };
        let part = ParseTarget::Present(&self.0.schema.get(id).fields[0]);
        self.0.nest(field, |reader| read(ValueSeed(reader, part)))
    }
}

impl<'de> DeserializeSeed<'de> for ValueSeed<'_, '_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        let schema = self.0.schema;
        match self.1 {
            ParseTarget::Field(_) => json.deserialize_option(self),
            ParseTarget::Present(Field { cardinality: Cardinality::List, .. }) => json.deserialize_seq(self),
            ParseTarget::Present(Field { cardinality: Cardinality::Map(_), .. }) => json.deserialize_map(self),
            ParseTarget::Present(field) | ParseTarget::Value(field) => match field.kind {
                FieldKind::Message(id) | FieldKind::Group(id) => self
                    .0
                    .nest(field, |reader| ValueSeed(reader, ParseTarget::Message(schema.get(id))).deserialize(json)),
                FieldKind::String | FieldKind::Bytes => json.deserialize_str(self),
                _ => self.0.token(field, <&RawValue>::deserialize(json)?.get()),
            },
            ParseTarget::Message(message) => match message.form {
                JsonForm::Object => json.deserialize_map(self),
                JsonForm::Unwrapped => ValueSeed(self.0, ParseTarget::Present(&message.fields[0])).deserialize(json),
                JsonForm::Value => json.deserialize_any(self),
                JsonForm::Any => self
                    .0
                    .any(message, <&RawValue>::deserialize(json)?.get())
                    // The position is relative to the `Any` and would be misleading. Strip it so that serde_json fills
                    // in the position in the outer document.
                    .map_err(|error| Error::custom(problem(&error))),
                JsonForm::Timestamp | JsonForm::Duration | JsonForm::FieldMask => json.deserialize_str(self),
            },
        }
    }
}

impl<'de> Visitor<'de> for ValueSeed<'_, '_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.1 {
            ParseTarget::Message(Message { form: JsonForm::Timestamp, .. }) => {
                r#"a timestamp such as "2030-01-31T12:00:00Z""#
            }
            ParseTarget::Message(Message { form: JsonForm::Duration, .. }) => r#"a duration such as "1.5s""#,
            ParseTarget::Message(Message { form: JsonForm::FieldMask, .. }) => {
                r#"a field mask such as "title,author.lastName""#
            }
            ParseTarget::Message(_) | ParseTarget::Present(Field { cardinality: Cardinality::Map(_), .. }) => {
                "an object"
            }
            ParseTarget::Present(Field { cardinality: Cardinality::List, .. }) => "an array",
            ParseTarget::Field(_) | ParseTarget::Present(_) | ParseTarget::Value(_) => "a string",
        })
    }

    /// Leaves the field unset, unless its type can represent `null` (`NullValue` and `Value`).
    fn visit_none<E: Error>(self) -> Result<bool, E> {
        let ParseTarget::Field(field @ Field { cardinality: Cardinality::Implicit | Cardinality::Optional, .. }) =
            self.1
        else {
            return Ok(false);
        };
        let schema = self.0.schema;
        match field.kind {
            FieldKind::Null => self.0.scalar(field, "null"),
            FieldKind::Message(id) if schema.get(id).form == JsonForm::Value => {
                self.0.nest(field, |reader| ValueSeed(reader, ParseTarget::Message(schema.get(id))).visit_unit())
            }
            _ => Ok(false),
        }
    }

    fn visit_some<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        let ParseTarget::Field(field) = self.1 else { return Err(Error::invalid_type(Unexpected::Option, &self)) };
        ValueSeed(self.0, ParseTarget::Present(field)).deserialize(json)
    }

    fn visit_unit<E: Error>(self) -> Result<bool, E> {
        self.put(value::NULL, 0, Unexpected::Unit)
    }

    fn visit_bool<E: Error>(self, flag: bool) -> Result<bool, E> {
        self.put(value::BOOL, flag.into(), Unexpected::Bool(flag))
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
            ParseTarget::Field(field) | ParseTarget::Present(field) | ParseTarget::Value(field) => {
                return self.0.scalar(field, text);
            }
            ParseTarget::Message(message) => message,
        };
        let out = &mut *self.0.out;
        let time = |time: well_known::SecondsAndNanos, out: &mut Vec<u8>| {
            prost::encoding::int64::encode(1, &time.seconds, out);
            prost::encoding::int32::encode(2, &time.nanos, out);
        };
        let read = match message.form {
            JsonForm::Timestamp => well_known::read_timestamp(text).map(|read| time(read, out)),
            JsonForm::Duration => well_known::read_duration(text).map(|read| time(read, out)),
            JsonForm::FieldMask => text
                .split_terminator(',')
                .try_for_each(|path| well_known::read_path(path).map(|path| put_bytes(1, path.as_bytes(), out))),
            JsonForm::Value => return self.0.scalar(&message.fields[value::STRING], text),
            JsonForm::Object | JsonForm::Unwrapped | JsonForm::Any => None,
        };
        read.map(|()| true).ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<bool, A::Error> {
        let ParseTarget::Present(field) = self.1 else {
            let field = self.value_field(value::LIST, Unexpected::Seq)?;
            return self.wrapped(field, |seed| seed.visit_seq(list));
        };
        for index in 0_usize.. {
            let next = list.next_element_seed(ValueSeed(self.0, ParseTarget::Value(field)));
            if next.inspect_err(|_| self.0.error_path.push(format!("[{index}]")))?.is_none() {
                break;
            }
        }
        Ok(true)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<bool, A::Error> {
        match self.1 {
            ParseTarget::Message(message) if message.form == JsonForm::Object => self.0.object(message, map),
            ParseTarget::Present(field @ Field { cardinality: Cardinality::Map(entry), .. }) => {
                self.0.entries(field, self.0.schema.get(*entry), map)
            }
            _ => {
                let field = self.value_field(value::STRUCT, Unexpected::Map)?;
                self.wrapped(field, |seed| seed.visit_map(map))
            }
        }
    }
}

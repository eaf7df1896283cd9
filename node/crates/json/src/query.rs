//! Maps URL query parameters to request fields.
//!
//! **Invariant:** a parameter whose name starts with the name of a request field is either applied or rejected, never
//! ignored. Silently dropping a filter could cause a list or delete request to match more than the client intended.

use std::collections::{HashMap, HashSet};

use percent_encoding::percent_decode_str;

use crate::{
    reader::{UNSUPPORTED_IN_URL, UnknownNames},
    scalar,
    schema::{Cardinality, Field, FieldKind, JsonForm, MAX_DEPTH, Message, Schema},
};

pub(crate) const FIELD_IN_BODY: &str = "this field must be set in the request body";

/// Returns an iterator over the percent-decoded name-value pairs in a query string.
///
/// Names and values are returned as bytes because they may not be valid UTF-8.
///
/// ```
/// let all: Vec<_> = outpost_json::parameters("a=b+c&%FF").collect();
/// assert_eq!(all, [(b"a".to_vec(), b"b c".to_vec()), (vec![0xff], Vec::new())]);
/// ```
pub fn parameters(query: &str) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
    let unescape = |text: &str| percent_decode_str(&text.replace('+', " ")).collect();
    let pairs = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(move |(name, value)| (unescape(name), unescape(value)))
}

/// The request field that a URL parameter refers to.
pub(crate) struct ParameterTarget<'s, 'n> {
    pub(crate) path: Vec<&'s Field>,
    /// The map key, if the last field in the path is a map.
    pub(crate) key: Option<&'n str>,
}

impl<'s, 'n> ParameterTarget<'s, 'n> {
    /// Resolves a parameter name such as `book.labels[color]`. Returns `None` if the parameter should be ignored.
    pub(crate) fn of(
        schema: &'s Schema,
        request: &'s Message,
        name: &'n str,
        unknown: UnknownNames,
    ) -> Result<Option<Self>, String> {
        let mut path = Vec::new();
        let mut message = request;
        let mut rest = name;
        while path.len() < MAX_DEPTH {
            let (step, after) = rest.split_at(rest.find(['.', '[']).unwrap_or(rest.len()));
            let Some(field) = message.find(step).map(|index| &message.fields[index]) else {
                // Google's client libraries add system parameters such as `$alt`.
                let is_ignored = path.is_empty() && (unknown != UnknownNames::Reject || step.starts_with('$'));
                let missing = format!("field `{step:.40}` not found in `{}`", message.name);
                // A filter expression such as `pages>3` also starts with a field name, so it must not be ignored.
                let start = step.split(|ch: char| !ch.is_alphanumeric() && !matches!(ch, '_' | '-')).next();
                return match similar(message, step).or_else(|| similar(message, start?)) {
                    Some(field) => Err(format!("{missing}; did you mean `{}`?", field.json_name)),
                    None if is_ignored => Ok(None),
                    None => Err(missing),
                };
            };
            path.push(field);
            match (field.cardinality, schema.single(field), after.strip_prefix('.')) {
                (Cardinality::Map(_), _, dotted) => {
                    let key = dotted.or_else(|| after.strip_prefix('[')?.strip_suffix(']'));
                    let key = key.ok_or_else(|| format!("missing map key; use `{step}[KEY]=VALUE`"))?;
                    return Ok(Some(Self { path, key: Some(key) }));
                }
                _ if after.is_empty() => return Ok(Some(Self { path, key: None })),
                (_, Some(inner), _) if inner.name == "google.protobuf.Struct" || inner.form == JsonForm::Any => {
                    return Err(UNSUPPORTED_IN_URL.to_owned());
                }
                (Cardinality::List, ..) if matches!(field.kind, FieldKind::Message(_)) => {
                    return Err(UNSUPPORTED_IN_URL.to_owned());
                }
                (_, Some(inner), Some(more)) => {
                    message = inner;
                    rest = more;
                }
                (Cardinality::List, ..) => {
                    return Err(format!("repeated fields cannot be indexed in a URL; use `{step}=A&{step}=B`"));
                }
                _ => return Err(format!("unexpected `{after:.40}` after field `{step}`")),
            }
        }
        Err(format!("message nesting exceeds the limit of {MAX_DEPTH} levels"))
    }
}

/// Finds a field that matches `name` when case and separators are ignored.
fn similar<'s>(message: &'s Message, name: &str) -> Option<&'s Field> {
    fn letters(name: &str) -> impl Iterator<Item = char> {
        name.chars().filter(|ch| !matches!(ch, '_' | '-' | ' ')).map(|ch| ch.to_ascii_lowercase())
    }
    // Skip names with a leading underscore, such as jQuery's `_` or the `_t` that other libraries add.
    message.fields.iter().find(|field| !name.starts_with('_') && letters(&field.name).eq(letters(name)))
}

/// The part of an HTTP request that a field value came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ParameterSource {
    Path,
    Body,
    Query,
}

/// The path to a nested field, as a list of field numbers.
type FieldNumbers = Vec<u32>;

/// Tracks which request fields have been set, in order to detect conflicts.
///
/// Without this check, a later value would silently overwrite an earlier one on the wire.
#[derive(Default)]
pub(crate) struct AssignedFields {
    /// Fields that were set in their entirety.
    whole: HashMap<FieldNumbers, ParameterSource>,
    /// Message fields that have at least one nested field set.
    parts: HashSet<FieldNumbers>,
    /// Map entries that were set, identified by the field and the encoded key.
    keys: HashSet<(FieldNumbers, Vec<u8>)>,
    /// Name of the chosen field for each `oneof`, keyed by the containing message and the `oneof` index.
    oneofs: HashMap<(FieldNumbers, usize), String>,
}

impl AssignedFields {
    /// Records that `source` sets the field at `target`.
    ///
    /// # Errors
    /// Returns an error if the field, one of its subfields, an enclosing message or another member of the same `oneof`
    /// has already been set.
    pub(crate) fn add(
        &mut self,
        schema: &Schema,
        target: &ParameterTarget<'_, '_>,
        source: ParameterSource,
    ) -> Result<(), String> {
        let mut numbers = FieldNumbers::new();
        for (field, depth) in target.path.iter().zip(1..) {
            if let Some(oneof) = field.oneof {
                let chosen = self.oneofs.entry((numbers.clone(), oneof)).or_insert_with(|| field.json_name.clone());
                if *chosen != field.json_name {
                    return Err(format!("conflicts with `{chosen}`, which belongs to the same oneof"));
                }
            }
            numbers.push(field.number);
            // The body is allowed to overlap with path variables, so only query parameters can conflict.
            if source == ParameterSource::Query {
                match self.whole.get(&numbers) {
                    Some(ParameterSource::Path) => {
                        return Err("value conflicts with the one in the URL path".to_owned());
                    }
                    Some(ParameterSource::Body) => return Err(FIELD_IN_BODY.to_owned()),
                    Some(ParameterSource::Query) => return Err("specified more than once".to_owned()),
                    None => {}
                }
            }
            if depth < target.path.len() {
                self.parts.insert(numbers.clone());
            }
        }
        let is_new = match (target.path.last().map(|field| field.cardinality), target.key) {
            (Some(Cardinality::Map(entry)), Some(key)) => {
                let mut encoded = Vec::new();
                scalar::read(&schema.get(entry).fields[0], key, &mut encoded)?;
                self.keys.insert((numbers, encoded))
            }
            // A repeated field is set by repeating its parameter.
            (Some(Cardinality::List), _) if source == ParameterSource::Query => true,
            _ => {
                let has_parts = source == ParameterSource::Query && self.parts.contains(&numbers);
                self.whole.insert(numbers, source);
                !has_parts
            }
        };
        if is_new { Ok(()) } else { Err("specified more than once".to_owned()) }
    }

    /// Returns `true` if the given top-level field, or any of its subfields, has been set.
    pub(crate) fn has(&self, field: &Field) -> bool {
        self.whole.contains_key([field.number].as_slice()) || self.parts.contains([field.number].as_slice())
    }
}

//! Sets the fields of a request from the parameters of a URL.
//!
//! **Invariant:** a parameter whose name begins with a field of the request is used, or refused. A filter that was dropped
//! would widen a list, or a deletion.

use std::collections::{HashMap, HashSet};

use percent_encoding::percent_decode_str;

use crate::{
    reader::{NOT_IN_A_URL, UnknownNames},
    scalar,
    schema::{Field, Form, Kind, MAX_DEPTH, Message, Schema, Shape},
};

pub(crate) const IN_THE_BODY: &str = "the body has this field; set it there";

/// Returns the name and the value of each parameter of a query, without their escapes. Neither need be UTF-8.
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

/// The place in a request that a parameter names.
pub(crate) struct Target<'s, 'n> {
    pub(crate) path: Vec<&'s Field>,
    /// The key, if the last field is a map.
    pub(crate) key: Option<&'n str>,
}

impl<'s, 'n> Target<'s, 'n> {
    /// Finds the place of a name such as `book.labels[color]`. Returns `None` for a name that is to be ignored.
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
                // Google's clients add parameters of their own, such as `$alt`.
                let is_ignored = path.is_empty() && (unknown != UnknownNames::Reject || step.starts_with('$'));
                let missing = format!("`{}` has no field `{step:.40}`", message.name);
                // A filter such as `pages>3` begins with a field too.
                let start = step.split(|sign: char| !sign.is_alphanumeric() && !matches!(sign, '_' | '-')).next();
                return match similar(message, step).or_else(|| similar(message, start?)) {
                    Some(field) => Err(format!("{missing}; write `{}`", field.json_name)),
                    None if is_ignored => Ok(None),
                    None => Err(missing),
                };
            };
            path.push(field);
            match (field.shape, schema.single(field), after.strip_prefix('.')) {
                (Shape::Map(_), _, dotted) => {
                    let key = dotted.or_else(|| after.strip_prefix('[')?.strip_suffix(']'));
                    let key = key.ok_or_else(|| format!("it is a map; write `{step}[KEY]=VALUE`"))?;
                    return Ok(Some(Self { path, key: Some(key) }));
                }
                _ if after.is_empty() => return Ok(Some(Self { path, key: None })),
                (_, Some(inner), _) if inner.name == "google.protobuf.Struct" || inner.form == Form::Any => {
                    return Err(NOT_IN_A_URL.to_owned());
                }
                (Shape::List, ..) if matches!(field.kind, Kind::Message(_)) => return Err(NOT_IN_A_URL.to_owned()),
                (_, Some(inner), Some(more)) => {
                    message = inner;
                    rest = more;
                }
                (Shape::List, ..) => {
                    return Err(format!("a URL can't name a part of a list; write `{step}=A&{step}=B`"));
                }
                _ => return Err(format!("`{step}` has no part `{after:.40}`")),
            }
        }
        Err(format!("messages are nested more than {MAX_DEPTH} deep"))
    }
}

/// Returns the field whose name differs from this one only in its case and its separators.
fn similar<'s>(message: &'s Message, name: &str) -> Option<&'s Field> {
    fn letters(name: &str) -> impl Iterator<Item = char> {
        name.chars().filter(|sign| !matches!(sign, '_' | '-' | ' ')).map(|sign| sign.to_ascii_lowercase())
    }
    // jQuery adds a parameter `_`, and other libraries one such as `_t`.
    message.fields.iter().find(|field| !name.starts_with('_') && letters(&field.name).eq(letters(name)))
}

/// The parts of an HTTP request that set fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Path,
    Body,
    Query,
}

/// The numbers of the fields that lead to a field.
type Numbers = Vec<u32>;

/// The fields of a request that are set so far. On the wire, a later value would replace an earlier one in silence.
#[derive(Default)]
pub(crate) struct Claims {
    /// The fields that are set as a whole.
    whole: HashMap<Numbers, Source>,
    /// The messages of which a field is set.
    parts: HashSet<Numbers>,
    /// The encoded keys of maps.
    keys: HashSet<(Numbers, Vec<u8>)>,
    /// The name of the field that is set, by the message and the index of each `oneof`.
    oneofs: HashMap<(Numbers, usize), String>,
}

impl Claims {
    /// Notes that a source sets a field.
    ///
    /// # Errors
    /// The field, a part of it, a message around it, or another field of its `oneof` is set already.
    pub(crate) fn add(&mut self, schema: &Schema, target: &Target<'_, '_>, source: Source) -> Result<(), String> {
        let mut numbers = Numbers::new();
        for (field, depth) in target.path.iter().zip(1..) {
            if let Some(oneof) = field.oneof {
                let chosen = self.oneofs.entry((numbers.clone(), oneof)).or_insert_with(|| field.json_name.clone());
                if *chosen != field.json_name {
                    return Err(format!("`{chosen}` is set, another field of its oneof"));
                }
            }
            numbers.push(field.number);
            // The body may have the fields of the path too.
            match self.whole.get(&numbers).filter(|_| source == Source::Query) {
                Some(Source::Path) => return Err("the path gives this field another value".to_owned()),
                Some(Source::Body) => return Err(IN_THE_BODY.to_owned()),
                Some(Source::Query) => return Err("it is given twice".to_owned()),
                None => {}
            }
            if depth < target.path.len() {
                self.parts.insert(numbers.clone());
            }
        }
        let is_new = match (target.path.last().map(|field| field.shape), target.key) {
            (Some(Shape::Map(entry)), Some(key)) => {
                let mut encoded = Vec::new();
                scalar::read(&schema.get(entry).fields[0], key, &mut encoded)?;
                self.keys.insert((numbers, encoded))
            }
            (Some(Shape::List), _) if source == Source::Query => true,
            _ => {
                let has_parts = source == Source::Query && self.parts.contains(&numbers);
                self.whole.insert(numbers, source);
                !has_parts
            }
        };
        if is_new { Ok(()) } else { Err("it is given twice".to_owned()) }
    }

    /// Returns whether a field of the request itself is set, or a part of it.
    pub(crate) fn has(&self, field: &Field) -> bool {
        self.whole.contains_key([field.number].as_slice()) || self.parts.contains([field.number].as_slice())
    }
}

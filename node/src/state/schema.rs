//! Finds the [`StateSchema`] of a type by asking its `Deserialize` what it expects. Pure.
//!
//! serde's types have no schema, but each tells a deserializer its kind, and the names of its fields or variants. A probe leads
//! the type down one path, and returns the request that it gets there as its error. It needs no value of the type, so a
//! type that rejects made-up values, such as a UUID, hides none of the fields beside it.

mod probe;

use std::{collections::BTreeMap, panic::catch_unwind};

use outpost_placement::schema::{Definition, Field, Shape, StateSchema};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use probe::{KEY, Members, Names, Outcome, Probe, Request, STRING};

/// The most steps from the root to a value. Anything deeper is opaque.
const MAX_DEPTH: usize = 48;
/// The most structs and enums of a schema, which goes into the placement log. Further ones are opaque.
const MAX_DEFINITIONS: usize = 256;
/// The step into a value that has only one part.
const INSIDE: &str = "";
/// Samples of the common formats of strings. Two types that accept different ones can't read each other's values.
const TEXTS: [&str; 10] = [
    "1",
    "a",
    "any text",
    "00000000-0000-0000-0000-000000000000",
    "1970-01-01T00:00:00Z",
    "1970-01-01",
    "127.0.0.1",
    "::1",
    "ada@example.com",
    "https://example.com/",
];

/// Returns the schema of a type, as version 1.
pub(crate) fn of<T: DeserializeOwned>() -> StateSchema {
    let mut tracer =
        Tracer { run: run::<T>, definitions: Vec::new(), examples: BTreeMap::new(), known: BTreeMap::new() };
    let root = tracer.shape(&[]);
    StateSchema { version: 1, root, definitions: tracer.definitions }
}

fn run<T: DeserializeOwned>(probe: Probe<'_>) -> Outcome {
    // A `Deserialize` that is written by hand may unwrap the probe's error.
    catch_unwind(|| T::deserialize(probe).err().unwrap_or(Outcome::Accepted)).unwrap_or(Outcome::Other)
}

struct Tracer {
    run: fn(Probe<'_>) -> Outcome,
    definitions: Vec<Definition>,
    /// A value that each finished definition is likely to accept.
    examples: BTreeMap<usize, Value>,
    /// The number of each definition, by the name of its type and the names in it.
    known: BTreeMap<(&'static str, Names), usize>,
}

impl Tracer {
    fn shape(&mut self, path: &[&'static str]) -> Shape {
        let Outcome::Request(request) = (self.run)(Probe::along(path)) else { return Shape::Opaque };
        match request {
            _ if path.len() >= MAX_DEPTH => Shape::Opaque,
            Request::Scalar(STRING) => Shape::Scalar(self.string_name(path)),
            Request::Scalar(name) => Shape::Scalar(name.to_owned()),
            Request::Newtype => self.shape_at(path, INSIDE),
            Request::Option => Shape::Optional(Box::new(self.shape_at(path, INSIDE))),
            Request::List => Shape::List(Box::new(self.shape_at(path, INSIDE))),
            Request::Tuple(length) => Shape::Tuple { length, first: Box::new(self.shape_at(path, INSIDE)) },
            Request::Map => match self.shape_at(path, INSIDE) {
                // A struct with `flatten` asks for a map too.
                Shape::Opaque => Shape::Opaque,
                values => Shape::Map { keys: Box::new(self.shape_at(path, KEY)), values: Box::new(values) },
            },
            Request::Struct { type_name, fields } => self.define(type_name, fields, path, Self::define_struct),
            Request::Enum { type_name, variants } => self.define(Some(type_name), variants, path, Self::define_enum),
        }
    }

    /// Names the string at a path by the samples that it accepts.
    fn string_name(&self, path: &[&'static str]) -> String {
        let mut accepted = TEXTS.to_vec();
        accepted
            .retain(|text| matches!((self.run)(Probe { text: Some(text), ..Probe::along(path) }), Outcome::Accepted));
        match accepted.len() {
            0 => format!("{STRING} with a format"),
            count if count == TEXTS.len() => STRING.to_owned(),
            _ => format!("{STRING} such as {accepted:?}"),
        }
    }

    fn shape_at(&mut self, path: &[&'static str], step: &'static str) -> Shape {
        self.shape(&[path, &[step]].concat())
    }

    fn define(
        &mut self,
        type_name: Option<&'static str>,
        names: Names,
        path: &[&'static str],
        trace: fn(&mut Self, Names, &[&'static str]) -> (Definition, Value),
    ) -> Shape {
        let key = type_name.map(|type_name| (type_name, names));
        if let Some(index) = key.and_then(|key| self.known.get(&key)) {
            return Shape::Defined(*index);
        }
        let index = self.definitions.len();
        if index >= MAX_DEFINITIONS {
            return Shape::Opaque;
        }
        // The number is taken first, since the type may contain itself.
        self.definitions.push(Definition::Enum(BTreeMap::new()));
        if let Some(key) = key {
            self.known.insert(key, index);
        }
        let (definition, example) = trace(self, names, path);
        self.definitions[index] = definition;
        self.examples.insert(index, example);
        Shape::Defined(index)
    }

    fn define_enum(&mut self, names: Names, path: &[&'static str]) -> (Definition, Value) {
        let mut variants = BTreeMap::new();
        let mut example = None;
        for name in names {
            let shape = self.shape_at(path, name);
            example = example.or(self.candidates(&shape).first().map(|content| json!({ *name: content })));
            variants.insert((*name).to_owned(), shape);
        }
        (Definition::Enum(variants), example.unwrap_or_default())
    }

    fn define_struct(&mut self, names: Names, path: &[&'static str]) -> (Definition, Value) {
        let mut fields: BTreeMap<String, Field> = BTreeMap::new();
        let mut examples = BTreeMap::new();
        for &name in names {
            let shape = self.shape_at(path, name);
            let mut own_name = name;
            // A struct that gets a field twice has accepted the first value, and reports the field by its own name.
            for candidate in self.candidates(&shape) {
                let twice = [(name, candidate.clone()), (name, Value::Null)];
                if let Outcome::DuplicateField(reported) = self.offer(path, &twice) {
                    own_name = reported;
                    examples.insert(reported, candidate);
                    break;
                }
            }
            let field = Field { shape, is_required: false, aliases: Vec::new() };
            let field = fields.entry(own_name.to_owned()).or_insert(field);
            if own_name != name {
                field.aliases.push(name.to_owned());
            }
        }
        // A struct reports only the first field that it misses.
        let mut required = Vec::new();
        while let Outcome::MissingField(name) = self.offer(path, &required) {
            if let Some(field) = fields.get_mut(name) {
                field.is_required = true;
            }
            let Some(example) = examples.remove(name) else { break };
            required.push((name, example));
        }
        let denies_unknown = matches!(self.offer(path, &[("no such field", Value::Null)]), Outcome::UnknownField);
        (Definition::Struct { fields, denies_unknown }, required.into_iter().collect())
    }

    /// Gives these members to the struct at a path.
    fn offer(&self, path: &[&'static str], members: Members<'_>) -> Outcome {
        (self.run)(Probe { members: Some(members), ..Probe::along(path) })
    }

    /// Returns values of which a type with this shape is likely to accept one.
    fn candidates(&self, shape: &Shape) -> Vec<Value> {
        let texts = TEXTS.map(Value::from);
        match shape {
            Shape::Scalar(name) => match name.as_str() {
                "unit" => vec![Value::Null],
                "bool" => vec![json!(false)],
                "char" | "bytes" => texts.to_vec(),
                name if name.starts_with(STRING) => texts.to_vec(),
                _ => vec![json!(1)],
            },
            Shape::Optional(_) => vec![Value::Null],
            Shape::List(_) => vec![json!([])],
            Shape::Tuple { length, first } => {
                self.candidates(first).into_iter().map(|element| Value::from(vec![element; *length])).collect()
            }
            Shape::Map { .. } => vec![json!({})],
            Shape::Defined(index) => self.examples.get(index).cloned().into_iter().collect(),
            Shape::Opaque => [Value::Null, json!({}), json!(1), json!([1, 1])].into_iter().chain(texts).collect(),
        }
    }
}

#[cfg(test)]
mod tests;

//! Infers a type's [`StateSchema`] from its `Deserialize` implementation.
//!
//! serde has no notion of a schema, but a type does tell the deserializer what kind of value it expects and what its
//! fields or variants are called. A `SchemaProbe` follows a single path of fields and variants into the type, and
//! then returns an error that describes the value expected there. Because no value is ever constructed, a type that
//! rejects placeholder values, such as a UUID, does not prevent its sibling fields from being discovered. This module
//! performs no I/O.
//!
//! Declared schemas would go stale. A new version also restores samples of the real state, and we need both checks:
//! samples miss evicted entities and unused variants, while schemas miss anything that serde buffers.

mod probe;

use std::{
    any::type_name,
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
};

use indexmap::IndexMap;
use outpost_proto::{
    schema::{CATCH_ALL, Definition, Field, StateSchema, ValueShape},
    signature::TypeSchema,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use probe::{FieldNames, FieldValues, KEY, ProbeOutcome, STRING, SchemaProbe, TypeRequest};

/// Maximum nesting depth to trace. Deeper values are treated as opaque.
const MAX_DEPTH: usize = 48;
/// Maximum number of structs and enums in a schema, which bounds its size in the placement log. Additional types are
/// treated as opaque.
const MAX_DEFINITIONS: usize = 256;
/// Path segment for descending into a value that has a single child, such as an `Option` or a list.
const INSIDE: &str = "";
/// Sample strings in common formats. Two string types that accept different samples are considered incompatible.
const STRING_SAMPLES: [&str; 10] = [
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

/// Infers the schema of `T`, with the version set to 1.
pub fn of<T: DeserializeOwned>() -> StateSchema {
    describe::<T>().schema
}

/// Infers the schema of `T`, along with the names of its types and a list of those that could not be traced.
pub(crate) fn describe<T: DeserializeOwned>() -> TypeSchema {
    trace(run::<T>, type_name::<T>())
}

fn trace(run: fn(SchemaProbe<'_>) -> ProbeOutcome, root_name: &'static str) -> TypeSchema {
    let mut tracer = SchemaTracer {
        run,
        root_name,
        definitions: Vec::new(),
        examples: IndexMap::new(),
        known: IndexMap::new(),
        opaque: BTreeSet::new(),
    };
    let root = tracer.shape(&[]);
    let example = tracer.candidates(&root).first().unwrap_or(&Value::Null).to_string();
    let mut names = vec![String::new(); tracer.definitions.len()];
    for ((name, _), index) in tracer.known {
        let path = name.split('<').next().unwrap_or(name);
        path.rsplit("::").next().unwrap_or(path).clone_into(&mut names[index]);
    }
    let opaque = tracer.opaque.into_iter().map(str::to_owned).collect();
    TypeSchema { schema: StateSchema { version: 1, root, definitions: tracer.definitions }, names, opaque, example }
}

fn run<T: DeserializeOwned>(probe: SchemaProbe<'_>) -> ProbeOutcome {
    // A handwritten `Deserialize` implementation might unwrap the probe's error.
    let run = AssertUnwindSafe(|| T::deserialize(probe).err().unwrap_or(ProbeOutcome::Accepted));
    catch_unwind(run).unwrap_or(ProbeOutcome::Other)
}

struct SchemaTracer {
    run: fn(SchemaProbe<'_>) -> ProbeOutcome,
    root_name: &'static str,
    definitions: Vec<Definition>,
    /// An example value for each completed definition, chosen so that it is likely to deserialize successfully.
    examples: IndexMap<usize, Value>,
    /// Index of each definition, keyed by type name and field or variant names.
    known: IndexMap<(&'static str, FieldNames), usize>,
    /// Names of the types that could not be traced completely.
    opaque: BTreeSet<&'static str>,
}

impl SchemaTracer {
    fn shape(&mut self, path: &[&'static str]) -> ValueShape {
        let shape = self.requested_shape(path);
        match shape {
            ValueShape::Opaque if path.last() != Some(&CATCH_ALL) => self.list_as_opaque(path),
            // Only the first element is known, which is enough for an array.
            ValueShape::Tuple { length: 2.., .. } if !self.name_at(path).contains('[') => self.list_as_opaque(path),
            _ => {}
        }
        shape
    }

    /// Returns the name of the type at `path`, or of the `Option` or newtype around it.
    fn name_at(&self, path: &[&'static str]) -> &'static str {
        let entered = Cell::new(self.root_name);
        (self.run)(SchemaProbe { entered: Some(&entered), ..SchemaProbe::along(path) });
        entered.get()
    }

    fn list_as_opaque(&mut self, path: &[&'static str]) {
        self.opaque.insert(self.name_at(path));
    }

    fn requested_shape(&mut self, path: &[&'static str]) -> ValueShape {
        let ProbeOutcome::TypeRequest(request) = (self.run)(SchemaProbe::along(path)) else {
            return ValueShape::Opaque;
        };
        match request {
            _ if path.len() >= MAX_DEPTH => ValueShape::Opaque,
            TypeRequest::Scalar(STRING) => ValueShape::Scalar(self.string_name(path)),
            TypeRequest::Scalar(name) => ValueShape::Scalar(name.to_owned()),
            TypeRequest::Newtype => self.shape_at(path, INSIDE),
            TypeRequest::Option => ValueShape::Optional(Box::new(self.shape_at(path, INSIDE))),
            TypeRequest::List => ValueShape::List(Box::new(self.shape_at(path, INSIDE))),
            TypeRequest::Tuple(length) => ValueShape::Tuple { length, first: Box::new(self.shape_at(path, INSIDE)) },
            TypeRequest::Map => match self.shape_at(path, INSIDE) {
                // Structs that use `#[serde(flatten)]` also deserialize as maps.
                ValueShape::Opaque => ValueShape::Opaque,
                values => ValueShape::Map { keys: Box::new(self.shape_at(path, KEY)), values: Box::new(values) },
            },
            TypeRequest::Struct { type_name, fields } => self.define(type_name, fields, path, Self::define_struct),
            TypeRequest::Enum { type_name, variants } => {
                self.define(Some(type_name), variants, path, Self::define_enum)
            }
        }
    }

    /// Returns a name for the string type at `path`, based on which samples it accepts.
    fn string_name(&self, path: &[&'static str]) -> String {
        let mut accepted = STRING_SAMPLES.to_vec();
        accepted.retain(|text| {
            matches!((self.run)(SchemaProbe { text: Some(text), ..SchemaProbe::along(path) }), ProbeOutcome::Accepted)
        });
        match accepted.len() {
            0 => format!("{STRING} with a format"),
            count if count == STRING_SAMPLES.len() => STRING.to_owned(),
            _ => format!("{STRING} such as {accepted:?}"),
        }
    }

    fn shape_at(&mut self, path: &[&'static str], step: &'static str) -> ValueShape {
        self.shape(&[path, &[step]].concat())
    }

    fn define(
        &mut self,
        type_name: Option<&'static str>,
        names: FieldNames,
        path: &[&'static str],
        trace: fn(&mut Self, FieldNames, &[&'static str]) -> (Definition, Value),
    ) -> ValueShape {
        let key = type_name.map(|type_name| (type_name, names));
        if let Some(index) = key.and_then(|key| self.known.get(&key)) {
            return ValueShape::Defined(*index);
        }
        let index = self.definitions.len();
        if index >= MAX_DEFINITIONS {
            return ValueShape::Opaque;
        }
        // Reserve the index with a placeholder before tracing, because the type may be recursive.
        self.definitions.push(Definition::Enum(BTreeMap::new()));
        if let Some(key) = key {
            self.known.insert(key, index);
        }
        let (definition, example) = trace(self, names, path);
        self.definitions[index] = definition;
        self.examples.insert(index, example);
        ValueShape::Defined(index)
    }

    fn define_enum(&mut self, names: FieldNames, path: &[&'static str]) -> (Definition, Value) {
        let mut variants = BTreeMap::new();
        let mut example = None;
        for name in names {
            let shape = self.shape_at(path, name);
            example = example.or(self.candidates(&shape).first().map(|content| json!({ *name: content })));
            variants.insert((*name).to_owned(), shape);
        }
        let unknown = self.shape_at(path, CATCH_ALL);
        if unknown != ValueShape::Opaque {
            variants.insert(CATCH_ALL.to_owned(), unknown);
        }
        (Definition::Enum(variants), example.unwrap_or_default())
    }

    fn define_struct(&mut self, names: FieldNames, path: &[&'static str]) -> (Definition, Value) {
        let mut fields: BTreeMap<String, Field> = BTreeMap::new();
        let mut examples = IndexMap::new();
        for &name in names {
            let shape = self.shape_at(path, name);
            let mut own_name = name;
            // Offer the field twice. A duplicate field error means that the first value was accepted, and it also gives
            // us the field's canonical name in case `name` is an alias.
            for candidate in self.candidates(&shape) {
                let twice = [(name, candidate.clone()), (name, Value::Null)];
                if let ProbeOutcome::DuplicateField(reported) = self.offer(path, &twice) {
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
        // serde only reports the first missing field, so discover the required fields one at a time.
        let mut required = Vec::new();
        while let ProbeOutcome::MissingField(name) = self.offer(path, &required) {
            if let Some(field) = fields.get_mut(name) {
                field.is_required = true;
            }
            // Without a valid value for this field, we cannot get past it to discover the remaining ones.
            let Some(example) = examples.swap_remove(name) else {
                if names.last() != Some(&name) {
                    self.list_as_opaque(path);
                }
                break;
            };
            required.push((name, example));
        }
        let denies_unknown = matches!(self.offer(path, &[("no such field", Value::Null)]), ProbeOutcome::UnknownField);
        (Definition::Struct { fields, denies_unknown }, required.into_iter().collect())
    }

    /// Deserializes the struct at `path` from `members` and returns the outcome.
    fn offer(&self, path: &[&'static str], members: FieldValues<'_>) -> ProbeOutcome {
        (self.run)(SchemaProbe { members: Some(members), ..SchemaProbe::along(path) })
    }

    /// Returns candidate values for `shape`. At least one of them is likely to deserialize successfully.
    fn candidates(&self, shape: &ValueShape) -> Vec<Value> {
        let texts = STRING_SAMPLES.map(Value::from);
        match shape {
            ValueShape::Scalar(name) => match name.as_str() {
                "unit" => vec![Value::Null],
                "bool" => vec![json!(false)],
                "char" | "bytes" => texts.to_vec(),
                name if name.starts_with(STRING) => texts.to_vec(),
                _ => vec![json!(1)],
            },
            ValueShape::Optional(_) => vec![Value::Null],
            ValueShape::List(_) => vec![json!([])],
            ValueShape::Tuple { length, first } => {
                self.candidates(first).into_iter().map(|element| Value::from(vec![element; *length])).collect()
            }
            ValueShape::Map { .. } => vec![json!({})],
            ValueShape::Defined(index) => self.examples.get(index).cloned().into_iter().collect(),
            ValueShape::Opaque => [Value::Null, json!({}), json!(1), json!([1, 1])].into_iter().chain(texts).collect(),
        }
    }
}

#[cfg(test)]
mod tests;

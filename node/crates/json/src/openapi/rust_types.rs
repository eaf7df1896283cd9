//! Converts the schemas of serde types to JSON Schema.

use outpost_proto::{
    schema::{CATCH_ALL, Definition, ValueShape},
    signature::TypeSchema,
};
use serde_json::{Map, Value, json};

use super::reference;

/// Adds the structs and enums of a type to `components`, and returns its schema.
///
/// Components are named after the service and the Rust type. If that name is taken by a different type, such as another
/// instance of a generic one, it gets a numeric suffix.
pub(super) fn add(ty: &TypeSchema, service: &str, components: &mut Map<String, Value>) -> Value {
    let mut converter = Converter { ty, names: Vec::new() };
    let names = type_names(ty);
    let mut numbers = vec![1; names.len()];
    // Renaming a type changes those that refer to it, so start over after each conflict.
    loop {
        converter.names = names.iter().zip(&numbers).map(|(name, number)| numbered(service, name, *number)).collect();
        let mut added = Map::new();
        let mut conflict = None;
        for (index, name) in converter.names.iter().enumerate() {
            let schema = converter.definition(index);
            if components.get(name).or(added.get(name)).is_some_and(|known| *known != schema) {
                conflict = Some(index);
            }
            added.insert(name.clone(), schema);
        }
        match conflict {
            Some(index) => numbers[index] += 1,
            None => {
                components.extend(added);
                return converter.shape(&ty.schema.root);
            }
        }
    }
}

/// Returns a name for each definition. Struct variants get one too, because generators mishandle nested inline objects.
fn type_names(ty: &TypeSchema) -> Vec<String> {
    let mut names = ty.names.clone();
    for (definition, name) in ty.schema.definitions.iter().zip(&ty.names) {
        let Definition::Enum(variants) = definition else { continue };
        for (variant, shape) in variants {
            if let ValueShape::Defined(index) = *shape
                && names[index].is_empty()
            {
                names[index] = format!("{name}.{variant}");
            }
        }
    }
    names
}

fn numbered(service: &str, name: &str, number: u32) -> String {
    let name = name.replace(|ch: char| !ch.is_ascii_alphanumeric() && ch != '.', "_");
    if number == 1 { format!("{service}.{name}") } else { format!("{service}.{name}{number}") }
}

struct Converter<'a> {
    ty: &'a TypeSchema,
    /// The name of each definition's component.
    names: Vec<String>,
}

impl Converter<'_> {
    fn shape(&self, shape: &ValueShape) -> Value {
        match shape {
            ValueShape::Scalar(name) => scalar(name),
            ValueShape::Optional(inner) => json!({"anyOf": [self.shape(inner), {"type": "null"}]}),
            ValueShape::List(item) => json!({"type": "array", "items": self.shape(item)}),
            ValueShape::Tuple { length, .. } => {
                json!({"type": "array", "items": {}, "minItems": length, "maxItems": length})
            }
            ValueShape::Map { values, .. } => json!({"type": "object", "additionalProperties": self.shape(values)}),
            ValueShape::Defined(index) => reference(&self.names[*index]),
            ValueShape::Opaque => json!({}),
        }
    }

    fn definition(&self, index: usize) -> Value {
        match &self.ty.schema.definitions[index] {
            Definition::Struct { fields, .. } => {
                let properties: Map<_, _> =
                    fields.iter().map(|(name, field)| (name.clone(), self.shape(&field.shape))).collect();
                let required: Vec<_> = fields.keys().filter(|name| fields[*name].is_required).collect();
                json!({"type": "object", "properties": properties, "required": required})
            }
            // serde represents a unit variant by its name, and any other by an object with a single key.
            Definition::Enum(variants) => {
                let mut units = Vec::new();
                let mut alternatives = Vec::new();
                for (name, shape) in variants.iter().filter(|(name, _)| *name != CATCH_ALL) {
                    match shape {
                        ValueShape::Scalar(scalar) if scalar == "unit" => units.push(name),
                        _ => alternatives.push(
                            json!({"type": "object", "properties": {name: self.shape(shape)}, "required": [name]}),
                        ),
                    }
                }
                if !units.is_empty() {
                    alternatives.insert(0, json!({"type": "string", "enum": units}));
                }
                if alternatives.len() == 1 { alternatives.remove(0) } else { json!({"oneOf": alternatives}) }
            }
        }
    }
}

fn scalar(name: &str) -> Value {
    match name {
        "unit" => json!({"type": "null"}),
        "bool" => json!({"type": "boolean"}),
        "f32" => json!({"type": "number", "format": "float"}),
        "f64" => json!({"type": "number", "format": "double"}),
        "i8" | "i16" | "i32" => json!({"type": "integer", "format": "int32"}),
        "u8" | "u16" => json!({"type": "integer", "format": "int32", "minimum": 0}),
        "i64" => json!({"type": "integer", "format": "int64"}),
        "u32" => json!({"type": "integer", "format": "int64", "minimum": 0}),
        "u64" => json!({"type": "integer", "format": "uint64", "minimum": 0}),
        "enum" => json!({"type": "integer", "format": "int32"}),
        "i128" => json!({"type": "integer"}),
        "u128" => json!({"type": "integer", "minimum": 0}),
        "char" => json!({"type": "string", "minLength": 1, "maxLength": 1}),
        "bytes" => json!({"type": "array", "items": {"type": "integer", "minimum": 0, "maximum": 255}}),
        r#"string such as ["00000000-0000-0000-0000-000000000000"]"# => json!({"type": "string", "format": "uuid"}),
        _ => json!({"type": "string"}),
    }
}

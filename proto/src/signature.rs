//! The types of a method that is defined in Rust.
//!
//! All such methods take and return `outpost.v1.Json`, so their descriptors carry the real types in an option.

use prost_reflect::MethodDescriptor;
use serde::{Deserialize, Serialize};

use crate::{
    routing,
    schema::{Definition, StateSchema, Subject},
};

/// Fully qualified name of the message that carries the arguments and the result of a Rust method.
pub const ENVELOPE: &str = "outpost.v1.Json";

/// The types that a Rust method takes and returns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signature {
    /// Whether calls name a key, which is sent next to the arguments.
    pub has_key: bool,
    /// A struct with a field for each argument, or the event if the method is a subscriber.
    pub arguments: TypeSchema,
    /// The value that the method returns, or each item of its stream.
    pub response: TypeSchema,
    /// The method's error enum, if it has one.
    pub refusal: Option<TypeSchema>,
}

/// The schema of a serde type, along with its Rust names and an example value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TypeSchema {
    /// The structure of the type.
    pub schema: StateSchema,
    /// The Rust name of each of the schema's definitions, without its path. The name of a struct variant is empty.
    pub names: Vec<String>,
    /// The Rust types whose contents are partly or entirely missing from the schema, sorted by name.
    pub opaque: Vec<String>,
    /// A JSON value with only the required fields, which is likely to be valid.
    pub example: String,
}

impl Signature {
    /// Reads a method's signature. Returns `None` if the method is not defined in Rust, or its options are unavailable.
    #[must_use]
    pub fn of(method: &MethodDescriptor) -> Option<Self> {
        serde_json::from_str(routing::option(&method.options(), "outpost.v1.signature")?.as_str()?).ok()
    }

    /// Returns a description of each change in `next` that would keep the two versions from calling each other.
    #[must_use]
    pub fn breaking_changes(&self, next: &Self) -> Vec<String> {
        let mut changes = Vec::new();
        if self.has_key != next.has_key {
            changes.push("the method takes a key in only one version".to_owned());
        }
        changes.extend(self.arguments.schema.changes_of(Subject::Arguments, &next.arguments.schema));
        changes.extend(self.response.schema.changes_of(Subject::Response, &next.response.schema));
        if let (Some(old), Some(new)) = (&self.refusal, &next.refusal) {
            changes.extend(old.schema.changes_of(Subject::Refusal, &new.schema));
        }
        changes
    }

    /// Returns `false` if the method has no arguments, or only optional ones.
    #[must_use]
    pub fn requires_arguments(&self) -> bool {
        match self.arguments.schema.definitions.first() {
            Some(Definition::Struct { fields, .. }) => fields.values().any(|field| field.is_required),
            _ => true,
        }
    }

    /// Returns the names of the types that [`Signature::breaking_changes`] cannot see into.
    pub fn opaque_types(&self) -> impl Iterator<Item = &String> {
        [&self.arguments, &self.response].into_iter().chain(&self.refusal).flat_map(|it| &it.opaque)
    }
}

/// Returns `true` if the method is defined in Rust. Unlike [`Signature::of`], this also works without its options.
#[must_use]
pub fn is_rust_method(method: &MethodDescriptor) -> bool {
    method.output().full_name() == ENVELOPE
}

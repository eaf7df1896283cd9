//! Schemas of serde types, and detection of schema changes that cannot be rolled back.
//!
//! Unknown fields are preserved and written back at the same path, so optional fields can be added to or removed from a
//! struct. The exception is structs inside a list, because list elements have no stable identity to attach the fields
//! to.
//!
//! The rows of a collection never preserve unknown fields. They are usually written only once, so optional fields can
//! be added or removed anywhere in a row.
//!
//! The arguments and results of a method follow the same rules. Their enums can also gain a variant, as they can in
//! protobuf, although the new version must not send it until the old one is gone.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The schema of a module's state, inferred from its `Deserialize` implementation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateSchema {
    /// State version declared with `Module::versions`.
    pub version: u32,
    pub root: ValueShape,
    /// Struct and enum definitions, referenced by index to allow for recursive types.
    pub definitions: Vec<Definition>,
}

/// The schema of one of a module's collections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CollectionSchema {
    /// Type of each component of a row's position, such as `integer`.
    pub position: Vec<String>,
    /// Schema of the rows, with the version declared by `Collection::versions`.
    pub rows: StateSchema,
}

/// The serialized shape of a value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ValueShape {
    /// A primitive value, identified by its serde type name. For strings with a specific format, the name also lists
    /// sample values that the type accepts.
    Scalar(String),
    Optional(Box<ValueShape>),
    List(Box<ValueShape>),
    /// An array or tuple. Only the first element's shape is known, because schema probing stops there.
    Tuple {
        length: usize,
        first: Box<ValueShape>,
    },
    Map {
        keys: Box<ValueShape>,
        values: Box<ValueShape>,
    },
    /// An index into [`StateSchema::definitions`].
    Defined(usize),
    /// A value whose shape cannot be inferred, such as a tagged or untagged enum or a struct that uses `flatten`.
    Opaque,
}

/// The definition of a struct or enum in a [`StateSchema`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Definition {
    Struct {
        fields: BTreeMap<String, Field>,
        denies_unknown: bool,
    },
    /// The contents of each variant, by name. This includes [`CATCH_ALL`] if the enum accepts unknown variants.
    Enum(BTreeMap<String, ValueShape>),
}

/// The name that stands for all unknown variants of an enum that uses `#[serde(other)]`.
pub const CATCH_ALL: &str = "*";

/// A struct field in a [`StateSchema`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Field {
    pub shape: ValueShape,
    /// Whether the field is known to have no default.
    pub is_required: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
}

/// The kind of value that a [`StateSchema`] describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subject {
    State,
    Row,
    Arguments,
    Response,
    Refusal,
}

impl Subject {
    fn name(self) -> &'static str {
        match self {
            Self::State => "state",
            Self::Row => "row",
            Self::Arguments => "arguments",
            Self::Response => "response",
            Self::Refusal => "refusal",
        }
    }
}

impl CollectionSchema {
    /// Returns a description of each change in `next` that would prevent the two versions from reading each other's
    /// rows.
    pub fn one_way_changes(&self, next: &Self) -> Vec<String> {
        let mut changes = Vec::from_iter(self.position_change(next));
        changes.extend(self.rows.changes_of(Subject::Row, &next.rows));
        changes
    }

    /// Returns the changes that would cause `next` to silently miss a stored row or replace a value with its default.
    pub fn silent_changes(&self, next: &Self) -> Vec<String> {
        let mut changes = Vec::from_iter(self.position_change(next));
        changes.extend(self.rows.renames_of(Subject::Row, &next.rows));
        changes
    }

    fn position_change(&self, next: &Self) -> Option<String> {
        (self.position != next.position).then(|| {
            format!(
                "position type changed from ({}) to ({}), which requires a collection with a new name",
                self.position.join(", "),
                next.position.join(", ")
            )
        })
    }
}

impl StateSchema {
    /// Returns a description of each change in `next` that would prevent the two versions from reading each other's
    /// state.
    pub fn one_way_changes(&self, next: &Self) -> Vec<String> {
        self.changes_of(Subject::State, next)
    }

    /// Returns the changes that would cause `next` to silently replace a stored value with its default.
    pub fn renames(&self, next: &Self) -> Vec<String> {
        self.renames_of(Subject::State, next)
    }

    pub(crate) fn changes_of(&self, subject: Subject, next: &Self) -> Vec<String> {
        if self.version != next.version {
            let name = subject.name();
            return vec![format!(
                "{name} version changed from {} to {}, and older programs cannot read newer {name} versions",
                self.version, next.version
            )];
        }
        let SchemaComparison { found, renames, .. } = self.compare(subject, next);
        [renames, found].concat()
    }

    fn renames_of(&self, subject: Subject, next: &Self) -> Vec<String> {
        if self.version == next.version { self.compare(subject, next).renames } else { Vec::new() }
    }

    fn compare<'a>(&'a self, subject: Subject, next: &'a Self) -> SchemaComparison<'a> {
        let mut comparison = SchemaComparison {
            subject,
            old: self,
            new: next,
            seen: BTreeSet::new(),
            found: Vec::new(),
            renames: Vec::new(),
        };
        comparison.shapes(&self.root, &next.root, subject.name());
        comparison
    }

    fn kind<'a>(&self, shape: &'a ValueShape) -> &'a str {
        match shape {
            ValueShape::Scalar(name) => name,
            ValueShape::Optional(_) => "option",
            ValueShape::List(_) => "list",
            ValueShape::Tuple { .. } => "array or tuple",
            ValueShape::Map { .. } => "map",
            ValueShape::Defined(index) if matches!(self.definitions.get(*index), Some(Definition::Enum(_))) => "enum",
            ValueShape::Defined(_) => "struct",
            ValueShape::Opaque => "an opaque type",
        }
    }
}

/// Path segment that denotes a list element.
const ELEMENT: &str = "[]";

struct SchemaComparison<'a> {
    subject: Subject,
    old: &'a StateSchema,
    new: &'a StateSchema,
    /// Pairs of definitions that have already been compared, and whether they were inside a list. This stops the
    /// recursion for self-referential types.
    seen: BTreeSet<(usize, usize, bool)>,
    found: Vec<String>,
    renames: Vec<String>,
}

impl SchemaComparison<'_> {
    fn shapes(&mut self, old: &ValueShape, new: &ValueShape, path: &str) {
        match (old, new) {
            // Opaque values can't be compared statically. The state check covers them using samples of real state. Calls
            // have no such samples, so there a value must at least be opaque in both versions.
            (ValueShape::Opaque, _) | (_, ValueShape::Opaque)
                if matches!(self.subject, Subject::State | Subject::Row) => {}
            _ if self.old.kind(old) != self.new.kind(new) => {
                let change = format!("type of `{path}` changed from {} to {}", self.old.kind(old), self.new.kind(new));
                self.found.push(change);
            }
            (ValueShape::Optional(old), ValueShape::Optional(new)) => self.shapes(old, new, path),
            (ValueShape::List(old), ValueShape::List(new)) => self.shapes(old, new, &format!("{path}{ELEMENT}")),
            (
                ValueShape::Tuple { length: old_length, first: old },
                ValueShape::Tuple { length: new_length, first: new },
            ) => {
                if old_length != new_length {
                    self.found.push(format!("length of `{path}` changed from {old_length} to {new_length}"));
                }
                self.shapes(old, new, &format!("{path}{ELEMENT}"));
            }
            (ValueShape::Map { keys: old_keys, values: old }, ValueShape::Map { keys: new_keys, values: new }) => {
                self.shapes(old_keys, new_keys, &format!("{path}.<key>"));
                self.shapes(old, new, &format!("{path}.*"));
            }
            (ValueShape::Defined(old), ValueShape::Defined(new)) => self.definitions(*old, *new, path),
            _ => {}
        }
    }

    fn definitions(&mut self, old: usize, new: usize, path: &str) {
        if !self.seen.insert((old, new, path.contains(ELEMENT))) {
            return;
        }
        match (self.old.definitions.get(old), self.new.definitions.get(new)) {
            (Some(Definition::Enum(old)), Some(Definition::Enum(new))) => self.variants(old, new, path),
            (
                Some(Definition::Struct { fields: old, denies_unknown: old_denies }),
                Some(Definition::Struct { fields: new, denies_unknown: new_denies }),
            ) => {
                self.extra_fields(new, old, *old_denies, path);
                self.extra_fields(old, new, *new_denies, path);
                self.fields(old, new, path);
            }
            _ => {}
        }
    }

    fn variants(&mut self, old: &BTreeMap<String, ValueShape>, new: &BTreeMap<String, ValueShape>, path: &str) {
        let has_extra = |one: &BTreeMap<String, ValueShape>, other: &BTreeMap<String, ValueShape>| {
            one.keys().any(|name| name != CATCH_ALL && !other.contains_key(name))
        };
        // A catch-all would silently swallow the values of a variant that has been renamed.
        let may_be_rename = has_extra(old, new) && has_extra(new, old);
        for name in old.keys().chain(new.keys()).filter(|name| *name != CATCH_ALL).collect::<BTreeSet<_>>() {
            let is_readable = match (old.get(name), new.get(name)) {
                (Some(old), Some(new)) => {
                    self.shapes(old, new, &format!("{path}.{name}"));
                    continue;
                }
                // A catch-all is always a unit variant, so it doesn't match a variant that has contents.
                (Some(shape), None) => new.get(CATCH_ALL) == Some(shape),
                (None, shape) => old.get(CATCH_ALL) == shape,
            };
            let is_allowed = match self.subject {
                Subject::State | Subject::Row => false,
                Subject::Arguments | Subject::Response => !old.contains_key(name),
                // A caller that doesn't know a refusal still receives its code and message.
                Subject::Refusal => true,
            };
            let reason = if may_be_rename {
                "the change looks like a rename"
            } else if !is_readable && !is_allowed {
                "the other can only read it if it has no fields and the enum has a `#[serde(other)]` variant"
            } else {
                continue;
            };
            self.found.push(format!("variant `{name}` of `{path}` exists in only one version, and {reason}"));
        }
    }

    /// Checks for fields that are in `one` but not in `other`, and records those that make the two versions
    /// incompatible.
    fn extra_fields(
        &mut self,
        one: &BTreeMap<String, Field>,
        other: &BTreeMap<String, Field>,
        other_denies_unknown: bool,
        path: &str,
    ) {
        for (name, field) in one.iter().filter(|(name, _)| !other.contains_key(*name)) {
            let reason = if field.is_required && path == Subject::Arguments.name() {
                "the argument is not an `Option`"
            } else if field.is_required {
                "the field is missing `#[serde(default)]`"
            } else if other_denies_unknown {
                "the other version uses `deny_unknown_fields`"
            } else if self.subject == Subject::State && path.contains(ELEMENT) {
                "unknown fields cannot be preserved inside a list"
            } else {
                continue;
            };
            self.found.push(format!("field `{path}.{name}` exists in only one version, and {reason}"));
        }
    }

    fn fields(&mut self, old: &BTreeMap<String, Field>, new: &BTreeMap<String, Field>, path: &str) {
        let removed = old.keys().find(|name| !new.contains_key(*name));
        let added = new.keys().find(|name| !old.contains_key(*name));
        if let Some((removed, added)) = removed.zip(added) {
            self.renames.push(format!(
                "field `{removed}` was removed from `{path}` and `{added}` was added, which looks like a rename; if \
                 the changes are unrelated, ship them in separate releases"
            ));
        }
        for (name, old) in old {
            let Some(new) = new.get(name) else { continue };
            if let Some(alias) = old.aliases.iter().find(|alias| !new.aliases.contains(alias)) {
                self.renames.push(format!(
                    "alias `{alias}` was removed from `{path}.{name}`, but stored state may still use it"
                ));
            }
            self.shapes(&old.shape, &new.shape, &format!("{path}.{name}"));
        }
    }
}

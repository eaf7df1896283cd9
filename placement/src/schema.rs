//! Describes the stored form of a module's state, and finds the changes of it that could not be rolled back.
//!
//! A version keeps the fields that it does not know, and writes them back to the same path. So a struct may gain or lose an
//! optional field, unless it is inside a list: an element has no identity that would survive a change of the list.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The form of a state, as far as its `Deserialize` reveals it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateSchema {
    /// The number that `Module::versions` gives the form.
    pub version: u32,
    pub root: Shape,
    /// The structs and enums. They have numbers, since a type may contain itself.
    pub definitions: Vec<Definition>,
}

/// The form of one value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shape {
    /// A value without parts, by serde's name for its type. The name of a string with a format lists samples that it accepts.
    Scalar(String),
    Optional(Box<Shape>),
    List(Box<Shape>),
    /// An array or a tuple. Only its first element is known, since a probe can't get past it.
    Tuple {
        length: usize,
        first: Box<Shape>,
    },
    Map {
        keys: Box<Shape>,
        values: Box<Shape>,
    },
    /// An index into [`StateSchema::definitions`].
    Defined(usize),
    /// A value whose type does not say what it expects: a tagged or untagged enum, a struct with `flatten`.
    Opaque,
}

/// A struct or an enum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Definition {
    Struct { fields: BTreeMap<String, Field>, denies_unknown: bool },
    Enum(BTreeMap<String, Shape>),
}

/// A field of a struct.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Field {
    pub shape: Shape,
    /// Whether the field is known to have no default.
    pub is_required: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
}

impl StateSchema {
    /// Returns the reasons why programs with these two schemas can't take turns with one state.
    pub fn one_way_changes(&self, next: &Self) -> Vec<String> {
        if self.version != next.version {
            return vec![format!(
                "the state's version changes from {} to {}, and a program can't read a later version than its own",
                self.version, next.version
            )];
        }
        let Comparison { found, renames, .. } = self.compare(next);
        [renames, found].concat()
    }

    /// Returns the changes after which `next` would read a default in place of a stored value, without any error.
    pub fn renames(&self, next: &Self) -> Vec<String> {
        if self.version == next.version { self.compare(next).renames } else { Vec::new() }
    }

    fn compare<'a>(&'a self, next: &'a Self) -> Comparison<'a> {
        let mut comparison =
            Comparison { old: self, new: next, seen: BTreeSet::new(), found: Vec::new(), renames: Vec::new() };
        comparison.shapes(&self.root, &next.root, "state");
        comparison
    }

    fn kind<'a>(&self, shape: &'a Shape) -> &'a str {
        match shape {
            Shape::Scalar(name) => name,
            Shape::Optional(_) => "option",
            Shape::List(_) => "list",
            Shape::Tuple { .. } => "array or tuple",
            Shape::Map { .. } => "map",
            Shape::Defined(index) if matches!(self.definitions.get(*index), Some(Definition::Enum(_))) => "enum",
            Shape::Defined(_) => "struct",
            Shape::Opaque => "unknown",
        }
    }
}

/// The mark of a list's element in a path.
const ELEMENT: &str = "[]";

struct Comparison<'a> {
    old: &'a StateSchema,
    new: &'a StateSchema,
    /// The pairs of definitions that were compared, each with whether that was inside a list.
    seen: BTreeSet<(usize, usize, bool)>,
    found: Vec<String>,
    renames: Vec<String>,
}

impl Comparison<'_> {
    fn shapes(&mut self, old: &Shape, new: &Shape, path: &str) {
        match (old, new) {
            // The trial compares samples of such values.
            (Shape::Opaque, _) | (_, Shape::Opaque) => {}
            _ if self.old.kind(old) != self.new.kind(new) => {
                let change = format!("`{path}` changes its type from {} to {}", self.old.kind(old), self.new.kind(new));
                self.found.push(change);
            }
            (Shape::Optional(old), Shape::Optional(new)) => self.shapes(old, new, path),
            (Shape::List(old), Shape::List(new)) => self.shapes(old, new, &format!("{path}{ELEMENT}")),
            (Shape::Tuple { length: old_length, first: old }, Shape::Tuple { length: new_length, first: new }) => {
                if old_length != new_length {
                    self.found.push(format!("`{path}` changes its length from {old_length} to {new_length}"));
                }
                self.shapes(old, new, &format!("{path}{ELEMENT}"));
            }
            (Shape::Map { keys: old_keys, values: old }, Shape::Map { keys: new_keys, values: new }) => {
                self.shapes(old_keys, new_keys, &format!("{path}.<key>"));
                self.shapes(old, new, &format!("{path}.*"));
            }
            (Shape::Defined(old), Shape::Defined(new)) => self.definitions(*old, *new, path),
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

    fn variants(&mut self, old: &BTreeMap<String, Shape>, new: &BTreeMap<String, Shape>, path: &str) {
        for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
            match old.get(name).zip(new.get(name)) {
                Some((old, new)) => self.shapes(old, new, &format!("{path}.{name}")),
                None => self.found.push(format!("only one version can read the variant `{name}` of `{path}`")),
            }
        }
    }

    /// Checks that the version with the fields `other` can live with the fields that only `one` has.
    fn extra_fields(
        &mut self,
        one: &BTreeMap<String, Field>,
        other: &BTreeMap<String, Field>,
        other_denies_unknown: bool,
        path: &str,
    ) {
        for (name, field) in one.iter().filter(|(name, _)| !other.contains_key(*name)) {
            let obstacle = if field.is_required {
                "it has no `#[serde(default)]`"
            } else if other_denies_unknown {
                "the other one has `deny_unknown_fields`"
            } else if path.contains(ELEMENT) {
                "the other one can't keep a field inside a list"
            } else {
                continue;
            };
            self.found.push(format!("only one version has the field `{path}.{name}`, and {obstacle}"));
        }
    }

    fn fields(&mut self, old: &BTreeMap<String, Field>, new: &BTreeMap<String, Field>, path: &str) {
        let removed = old.keys().find(|name| !new.contains_key(*name));
        let added = new.keys().find(|name| !old.contains_key(*name));
        if let Some((removed, added)) = removed.zip(added) {
            self.renames.push(format!(
                "`{path}` loses `{removed}` and gains `{added}`, as in a rename; if they are unrelated, use two releases"
            ));
        }
        for (name, old) in old {
            let Some(new) = new.get(name) else { continue };
            if let Some(alias) = old.aliases.iter().find(|alias| !new.aliases.contains(alias)) {
                self.renames
                    .push(format!("`{path}.{name}` loses its alias `{alias}`, which stored states may still have"));
            }
            self.shapes(&old.shape, &new.shape, &format!("{path}.{name}"));
        }
    }
}

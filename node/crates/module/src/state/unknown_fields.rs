//! Preserves state fields that this version of the program does not recognize (INV-18).
//!
//! An unknown field is attached to the struct it was found in, and that struct is identified by its path of field
//! names, map keys and enum variants. The field is preserved as long as a struct still exists at that path after each
//! change. This is similar to a database column that an older program does not select: updating the row keeps the
//! column's value, and deleting the row removes it.
//!
//! List elements have no stable path, and an opaque value can change variants undetected, so unknown fields inside them
//! are not preserved. Instead, `node/crates/placement/src/schema.rs` and [`check_sample`] reject any rollout that would add such a
//! field. This module performs no I/O.
//!
//! Matching list elements by position or content instead could silently attach fields to the wrong element.

use std::collections::{BTreeMap, BTreeSet};

use outpost_placement::schema::{Definition, StateSchema, ValueShape};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    error::StateError,
    format::{AnyState, EncodedMember, StateFormat},
    json,
};

/// A decoded state, along with any fields that its type does not recognize.
#[derive(Debug)]
pub struct Decoded<T> {
    pub state: T,
    pub unknown: Option<Box<UnknownFields>>,
}

impl<T> From<T> for Decoded<T> {
    fn from(state: T) -> Self {
        Self { state, unknown: None }
    }
}

/// The unknown fields of a state, arranged by path.
#[derive(Debug, Clone)]
pub struct UnknownFields {
    /// Format in which the field values are encoded.
    format: StateFormat,
    root: FieldTree,
    /// Whether any unknown field is inside an option, map or enum. If so, a change could remove the struct that
    /// contains the field.
    can_vanish: bool,
}

/// The unknown fields of an object and of the objects nested in it.
#[derive(Debug, Default, Clone)]
struct FieldTree {
    /// Encoded values of this object's unknown fields, keyed by name.
    own: BTreeMap<String, Vec<u8>>,
    /// Subtrees of the members that contain unknown fields, keyed by name.
    below: BTreeMap<String, FieldTree>,
}

/// Decodes a state that is being transferred.
///
/// Unknown fields that cannot be preserved are dropped, because failing would lose the entire state.
pub fn decode<T>(schema: &StateSchema, format: StateFormat, encoded: &[u8]) -> Result<Decoded<T>, StateError>
where
    T: Serialize + DeserializeOwned,
{
    let state: T = format.decode(encoded)?;
    let Some(mut unknown) = UnknownFields::find(schema, format, encoded) else { return Ok(state.into()) };
    unknown.root.prune(format, &format.encode(&state)?);
    Ok(Decoded { state, unknown: unknown.unless_empty() })
}

/// Decodes a state from the store, failing if writing it back would drop a field.
pub fn decode_lossless<T>(schema: &StateSchema, text: &[u8]) -> Result<Decoded<T>, StateError>
where
    T: Serialize + DeserializeOwned,
{
    let state: T = json::decode(text)?;
    let mut again = json::encode(&state)?;
    // Fast path: if the state encodes to the same bytes, no field can have been lost.
    if again == text {
        return Ok(state.into());
    }
    let mut unknown = UnknownFields::find(schema, StateFormat::Json, text);
    let mut dropped = None;
    if let Some(unknown) = &mut unknown {
        // `skip_serializing_if` can omit a struct whose only contents are unknown fields.
        dropped = unknown.root.prune(StateFormat::Json, &again);
        again = unknown.merge(StateFormat::Json, &again)?;
    }
    if dropped.is_none() {
        dropped = json::dropped_field::<T>(text, &again)?;
    }
    match dropped {
        None => Ok(Decoded { state, unknown: unknown.and_then(UnknownFields::unless_empty) }),
        Some(field) => Err(StateError::DroppedField { field }),
    }
}

/// Returns the paths of the fields in a JSON value that `schema` doesn't have. It cannot see into opaque values.
pub fn paths_outside(schema: &StateSchema, text: &[u8]) -> Vec<String> {
    let mut paths = Vec::new();
    SchemaWalker { schema, format: StateFormat::Json }.list_unknown(&schema.root, text, "", &mut paths);
    paths
}

/// Checks that this program serializes the same fields inside opaque values as the program that sent `sample`.
///
/// Such fields do not appear in the schema, and a field that only one version knows about would be dropped by the
/// other.
pub fn check_sample(
    schema: &StateSchema,
    format: StateFormat,
    sample: &[u8],
    state: &dyn AnyState,
) -> Result<(), StateError> {
    let mut theirs = OpaqueFields::new();
    let mut ours = OpaqueFields::new();
    let walker = SchemaWalker { schema, format };
    walker.list_opaque(&schema.root, sample, "state", &mut theirs);
    if theirs.is_empty() {
        return Ok(());
    }
    walker.list_opaque(&schema.root, &state.encode_as(format)?, "state", &mut ours);
    for (path, theirs) in &theirs {
        if let Some(field) = ours.get(path).and_then(|ours| ours.symmetric_difference(theirs).next()) {
            return Err(StateError::OpaqueFieldDiffers { field: field.clone() });
        }
    }
    Ok(())
}

impl UnknownFields {
    fn find(schema: &StateSchema, format: StateFormat, encoded: &[u8]) -> Option<Box<Self>> {
        let mut can_vanish = false;
        let root = SchemaWalker { schema, format }.find_unknown(&schema.root, encoded, &mut can_vanish);
        (!root.is_empty()).then(|| Box::new(Self { format, root, can_vanish }))
    }

    fn unless_empty(self: Box<Self>) -> Option<Box<Self>> {
        (!self.root.is_empty()).then_some(self)
    }

    /// Discards the unknown fields of structs that have been removed, so that a new struct at the same path does not
    /// inherit them.
    ///
    /// This must be called after every change to the state.
    pub fn follow(unknown: &mut Option<Box<Self>>, state: &dyn AnyState) {
        let Some(fields) = unknown.as_mut().filter(|fields| fields.can_vanish) else { return };
        // An encoding error can be ignored here, because the next save or snapshot will report it.
        if let Ok(encoded) = state.encode_as(fields.format) {
            fields.root.prune(fields.format, &encoded);
        }
        unknown.take_if(|fields| fields.root.is_empty());
    }

    /// Adds the unknown fields back into an encoded state.
    pub fn merge(&self, format: StateFormat, encoded: &[u8]) -> Result<Vec<u8>, StateError> {
        self.root.merge(self.format, format, encoded)
    }

    /// Returns the path of each field, such as `address.floor`.
    pub fn paths(&self) -> Vec<String> {
        self.root.paths()
    }

    /// Returns the approximate memory usage of the fields, in bytes.
    pub fn size(&self) -> usize {
        self.root.size()
    }
}

impl FieldTree {
    fn is_empty(&self) -> bool {
        self.own.is_empty() && self.below.is_empty()
    }

    fn size(&self) -> usize {
        let own: usize = self.own.iter().map(|(name, value)| name.len() + value.len()).sum();
        let below: usize = self.below.iter().map(|(name, level)| name.len() + level.size()).sum();
        size_of::<Self>() + own + below
    }

    /// Removes fields whose parent struct no longer exists in `encoded`. If any were removed, returns the path of one
    /// of them.
    fn prune(&mut self, format: StateFormat, encoded: &[u8]) -> Option<String> {
        let Some(members) = format.members(encoded) else { return std::mem::take(self).paths().into_iter().next() };
        let mut lost = None;
        let mut unplaced = std::mem::take(&mut self.below);
        for member in members {
            let name = format.name(&member);
            // If the type serializes this field but skips it when deserializing, its own value wins.
            self.own.remove(&name);
            let Some(mut level) = unplaced.remove(&name) else { continue };
            if let Some(path) = level.prune(format, &member.value) {
                lost = Some(format!("{name}.{path}"));
            }
            if !level.is_empty() {
                self.below.insert(name, level);
            }
        }
        // Any subtrees left in `unplaced` belong to members that no longer exist.
        lost.or_else(|| Self { own: BTreeMap::new(), below: unplaced }.paths().into_iter().next())
    }

    fn paths(&self) -> Vec<String> {
        let mut paths: Vec<String> = self.own.keys().cloned().collect();
        for (name, level) in &self.below {
            paths.extend(level.paths().iter().map(|path| format!("{name}.{path}")));
        }
        paths
    }

    fn merge(&self, stored_format: StateFormat, format: StateFormat, encoded: &[u8]) -> Result<Vec<u8>, StateError> {
        let Some(mut members) = format.members(encoded) else { return Ok(encoded.to_vec()) };
        let mut missing: BTreeMap<&String, &Vec<u8>> = self.own.iter().collect();
        for member in &mut members {
            let name = format.name(member);
            missing.remove(&name);
            if let Some(level) = self.below.get(&name) {
                member.value = level.merge(stored_format, format, &member.value)?.into();
            }
        }
        for (name, value) in missing {
            members.push(EncodedMember {
                key: format.encode(name)?.into(),
                value: stored_format.convert(value, format)?.into(),
            });
        }
        Ok(format.object(&members))
    }
}

/// The paths of all fields inside opaque values, keyed by the path of the opaque value.
type OpaqueFields = BTreeMap<String, BTreeSet<String>>;

/// Traverses an encoded state, guided by its schema.
#[derive(Clone, Copy)]
struct SchemaWalker<'a> {
    schema: &'a StateSchema,
    format: StateFormat,
}

impl<'a> SchemaWalker<'a> {
    /// Looks up a member of `object` by name or alias, and returns its canonical name and shape.
    fn member(self, object: &'a ValueShape, name: &str) -> Option<(String, &'a ValueShape)> {
        let definition = match object {
            ValueShape::Map { values, .. } => return Some((name.to_owned(), values)),
            ValueShape::Defined(index) => &self.schema.definitions[*index],
            _ => return None,
        };
        match definition {
            Definition::Enum(variants) => Some((name.to_owned(), variants.get(name)?)),
            Definition::Struct { fields, .. } => {
                let (name, field) = match fields.get_key_value(name) {
                    Some(found) => found,
                    None => fields.iter().find(|(_, field)| field.aliases.iter().any(|alias| alias == name))?,
                };
                Some((name.clone(), &field.shape))
            }
        }
    }

    fn is_struct(self, shape: &ValueShape) -> bool {
        matches!(shape, ValueShape::Defined(index) if matches!(self.schema.definitions[*index], Definition::Struct { .. }))
    }

    fn find_unknown(self, shape: &'a ValueShape, encoded: &[u8], can_vanish: &mut bool) -> FieldTree {
        let mut level = FieldTree::default();
        match shape {
            ValueShape::Scalar(_) | ValueShape::List(_) | ValueShape::Tuple { .. } | ValueShape::Opaque => {}
            // These values cannot hold preserved fields, so avoid walking a potentially large map.
            ValueShape::Map { values, .. } if matches!(**values, ValueShape::Scalar(_) | ValueShape::List(_)) => {}
            ValueShape::Optional(inner) => level = self.find_unknown(inner, encoded, can_vanish),
            ValueShape::Map { .. } | ValueShape::Defined(_) => {
                for member in self.format.members(encoded).unwrap_or_default() {
                    let name = self.format.name(&member);
                    if let Some((name, inner)) = self.member(shape, &name) {
                        let below = self.find_unknown(inner, &member.value, can_vanish);
                        if !below.is_empty() {
                            level.below.insert(name, below);
                        }
                    } else if self.is_struct(shape) {
                        level.own.insert(name, member.value.into_owned());
                    }
                }
            }
        }
        // A struct always contains its fields, but a change can empty an option, remove a map entry or switch variants.
        *can_vanish |= !level.is_empty() && !self.is_struct(shape);
        level
    }

    /// Lists the unknown fields, including those that could not be preserved. `prefix` is empty or ends with a dot.
    fn list_unknown(self, shape: &'a ValueShape, encoded: &[u8], prefix: &str, found: &mut Vec<String>) {
        match shape {
            ValueShape::Scalar(_) | ValueShape::Tuple { .. } | ValueShape::Opaque => {}
            ValueShape::Optional(inner) => self.list_unknown(inner, encoded, prefix, found),
            ValueShape::List(inner) => {
                for (index, element) in self.format.elements(encoded).unwrap_or_default().into_iter().enumerate() {
                    self.list_unknown(inner, element, &format!("{prefix}{index}."), found);
                }
            }
            ValueShape::Map { .. } | ValueShape::Defined(_) => {
                for member in self.format.members(encoded).unwrap_or_default() {
                    let name = self.format.name(&member);
                    if let Some((_, inner)) = self.member(shape, &name) {
                        self.list_unknown(inner, &member.value, &format!("{prefix}{name}."), found);
                    } else if self.is_struct(shape) {
                        found.push(format!("{prefix}{name}"));
                    }
                }
            }
        }
    }

    fn list_opaque(self, shape: &'a ValueShape, encoded: &[u8], path: &str, found: &mut OpaqueFields) {
        match shape {
            ValueShape::Scalar(_) => {}
            ValueShape::Tuple { .. } | ValueShape::Opaque => {
                self.list_all(encoded, path, found.entry(path.to_owned()).or_default())
            }
            ValueShape::Optional(inner) => self.list_opaque(inner, encoded, path, found),
            ValueShape::List(inner) => {
                // The order of a set's elements is not stable, so all elements share one path.
                for element in self.format.elements(encoded).unwrap_or_default() {
                    self.list_opaque(inner, element, &format!("{path}[]"), found);
                }
            }
            ValueShape::Map { .. } | ValueShape::Defined(_) => {
                for member in self.format.members(encoded).unwrap_or_default() {
                    if let Some((name, inner)) = self.member(shape, &self.format.name(&member)) {
                        self.list_opaque(inner, &member.value, &format!("{path}.{name}"), found);
                    }
                }
            }
        }
    }

    fn list_all(self, encoded: &[u8], path: &str, found: &mut BTreeSet<String>) {
        for element in self.format.elements(encoded).unwrap_or_default() {
            self.list_all(element, &format!("{path}[]"), found);
        }
        for member in self.format.members(encoded).unwrap_or_default() {
            let path = format!("{path}.{}", self.format.name(&member));
            self.list_all(&member.value, &path, found);
            found.insert(path);
        }
    }
}

#[cfg(test)]
mod tests;

//! Keeps the fields of a state that this version of the program does not know, and writes them back (INV-18). Pure.
//!
//! A field belongs to the struct that it was found in, and a struct is known by its path: the names of fields, the keys of
//! maps, and the variants of enums. The field stays as long as each change leaves a struct at that path. So it behaves like a
//! column that an older program does not select: an update keeps it, and a deletion takes it along.
//!
//! An element of a list has no such path, and an opaque value may change its variant without a trace. Fields in them are not
//! kept: `placement/src/schema.rs` and [`check_sample`] refuse the rollout that would add one.

use std::collections::{BTreeMap, BTreeSet};

use outpost_placement::schema::{Definition, Shape, StateSchema};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    error::StateError,
    format::{Format, Member},
    json,
};

/// A state, with the fields that its type lacks.
#[derive(Debug)]
pub(crate) struct Decoded<T> {
    pub(crate) state: T,
    pub(crate) unknown: Option<Box<UnknownFields>>,
}

impl<T> From<T> for Decoded<T> {
    fn from(state: T) -> Self {
        Self { state, unknown: None }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct UnknownFields {
    /// The format of the values.
    format: Format,
    root: Level,
    /// Whether a change can remove a struct that has some: it is in an option, a map or an enum.
    can_vanish: bool,
}

/// The unknown fields of one object, and of the objects in it.
#[derive(Debug, Default, Clone)]
struct Level {
    own: BTreeMap<String, Vec<u8>>,
    below: BTreeMap<String, Level>,
}

/// Reads a state that moves. It drops the unknown fields that can't be kept, since a refusal would lose the whole state.
pub(crate) fn decode<T>(schema: &StateSchema, format: Format, encoded: &[u8]) -> Result<Decoded<T>, StateError>
where
    T: Serialize + DeserializeOwned,
{
    let state: T = format.decode(encoded)?;
    let Some(mut unknown) = UnknownFields::find(schema, format, encoded) else { return Ok(state.into()) };
    unknown.root.prune(format, &format.encode(&state)?);
    Ok(Decoded { state, unknown: unknown.unless_empty() })
}

/// Reads a state of the store. It fails if the next change would drop a field.
pub(crate) fn decode_whole<T>(schema: &StateSchema, text: &[u8]) -> Result<Decoded<T>, StateError>
where
    T: Serialize + DeserializeOwned,
{
    let state: T = json::decode(text)?;
    let mut again = json::encode(&state)?;
    if again == text {
        return Ok(state.into());
    }
    let mut unknown = UnknownFields::find(schema, Format::Json, text);
    let mut dropped = None;
    if let Some(unknown) = &mut unknown {
        // `skip_serializing_if` may leave out a struct that has nothing but unknown fields.
        dropped = unknown.root.prune(Format::Json, &again);
        again = unknown.merge(Format::Json, &again)?;
    }
    if dropped.is_none() {
        dropped = json::dropped_field::<T>(text, &again)?;
    }
    match dropped {
        None => Ok(Decoded { state, unknown: unknown.and_then(UnknownFields::unless_empty) }),
        Some(field) => Err(StateError::DroppedField { field }),
    }
}

/// Checks that this program writes the same fields into the opaque values of a state as the program that sent `sample`. No
/// schema shows these fields, and neither program would keep those of the other.
pub(crate) fn check_sample(
    schema: &StateSchema,
    format: Format,
    sample: &[u8],
    state: &impl Serialize,
) -> Result<(), StateError> {
    let mut theirs = OpaqueFields::new();
    let mut ours = OpaqueFields::new();
    let walker = Walker { schema, format };
    walker.list_opaque(&schema.root, sample, "state", &mut theirs);
    if theirs.is_empty() {
        return Ok(());
    }
    walker.list_opaque(&schema.root, &format.encode(state)?, "state", &mut ours);
    for (path, theirs) in &theirs {
        if let Some(field) = ours.get(path).and_then(|ours| ours.symmetric_difference(theirs).next()) {
            return Err(StateError::OpaqueFieldDiffers { field: field.clone() });
        }
    }
    Ok(())
}

impl UnknownFields {
    fn find(schema: &StateSchema, format: Format, encoded: &[u8]) -> Option<Box<Self>> {
        let mut can_vanish = false;
        let root = Walker { schema, format }.find_unknown(&schema.root, encoded, &mut can_vanish);
        (!root.is_empty()).then(|| Box::new(Self { format, root, can_vanish }))
    }

    fn unless_empty(self: Box<Self>) -> Option<Box<Self>> {
        (!self.root.is_empty()).then_some(self)
    }

    /// Forgets the fields of the structs that a change has removed, so that a later struct at the same path does not get them.
    /// Call this after each change.
    pub(crate) fn follow(unknown: &mut Option<Box<Self>>, state: &impl Serialize) {
        let Some(fields) = unknown.as_mut().filter(|fields| fields.can_vanish) else { return };
        // The next save or snapshot reports a state that can't be written.
        if let Ok(encoded) = fields.format.encode(state) {
            fields.root.prune(fields.format, &encoded);
        }
        unknown.take_if(|fields| fields.root.is_empty());
    }

    /// Returns an encoded state with the fields added.
    pub(crate) fn merge(&self, format: Format, encoded: &[u8]) -> Result<Vec<u8>, StateError> {
        self.root.merge(self.format, format, encoded)
    }

    /// Returns about how many bytes the fields take.
    pub(crate) fn size(&self) -> usize {
        self.root.size()
    }
}

impl Level {
    fn is_empty(&self) -> bool {
        self.own.is_empty() && self.below.is_empty()
    }

    fn size(&self) -> usize {
        let own: usize = self.own.iter().map(|(name, value)| name.len() + value.len()).sum();
        let below: usize = self.below.iter().map(|(name, level)| name.len() + level.size()).sum();
        size_of::<Self>() + own + below
    }

    /// Keeps only the fields that have a place in `encoded`. Returns the path of a field that has lost its place.
    fn prune(&mut self, format: Format, encoded: &[u8]) -> Option<String> {
        let Some(members) = format.members(encoded) else { return std::mem::take(self).first_path() };
        let mut lost = None;
        let mut unplaced = std::mem::take(&mut self.below);
        for member in members {
            let name = format.name(&member);
            // The type writes this field itself, and only does not read it.
            self.own.remove(&name);
            let Some(mut level) = unplaced.remove(&name) else { continue };
            if let Some(path) = level.prune(format, &member.value) {
                lost = Some(format!("{name}.{path}"));
            }
            if !level.is_empty() {
                self.below.insert(name, level);
            }
        }
        lost.or_else(|| Self { own: BTreeMap::new(), below: unplaced }.first_path())
    }

    fn first_path(&self) -> Option<String> {
        if let Some(name) = self.own.keys().next() {
            return Some(name.clone());
        }
        let (name, level) = self.below.first_key_value()?;
        Some(format!("{name}.{}", level.first_path()?))
    }

    fn merge(&self, kept_as: Format, format: Format, encoded: &[u8]) -> Result<Vec<u8>, StateError> {
        let Some(mut members) = format.members(encoded) else { return Ok(encoded.to_vec()) };
        let mut missing: BTreeMap<&String, &Vec<u8>> = self.own.iter().collect();
        for member in &mut members {
            let name = format.name(member);
            missing.remove(&name);
            if let Some(level) = self.below.get(&name) {
                member.value = level.merge(kept_as, format, &member.value)?.into();
            }
        }
        for (name, value) in missing {
            members.push(Member { key: format.encode(name)?.into(), value: kept_as.convert(value, format)?.into() });
        }
        Ok(format.object(&members))
    }
}

/// The paths of all fields inside opaque values, by the path of the value.
type OpaqueFields = BTreeMap<String, BTreeSet<String>>;

/// Walks through an encoded state along its schema.
#[derive(Clone, Copy)]
struct Walker<'a> {
    schema: &'a StateSchema,
    format: Format,
}

impl<'a> Walker<'a> {
    /// Returns the shape of an object's member, and the name that this program writes it by.
    fn member(self, object: &'a Shape, name: &str) -> Option<(String, &'a Shape)> {
        let definition = match object {
            Shape::Map { values, .. } => return Some((name.to_owned(), values)),
            Shape::Defined(index) => &self.schema.definitions[*index],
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

    fn is_struct(self, shape: &Shape) -> bool {
        matches!(shape, Shape::Defined(index) if matches!(self.schema.definitions[*index], Definition::Struct { .. }))
    }

    fn find_unknown(self, shape: &'a Shape, encoded: &[u8], can_vanish: &mut bool) -> Level {
        let mut level = Level::default();
        match shape {
            Shape::Scalar(_) | Shape::List(_) | Shape::Tuple { .. } | Shape::Opaque => {}
            Shape::Map { values, .. } if matches!(**values, Shape::Scalar(_) | Shape::List(_)) => {}
            Shape::Optional(inner) => level = self.find_unknown(inner, encoded, can_vanish),
            Shape::Map { .. } | Shape::Defined(_) => {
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
        *can_vanish |= !level.is_empty() && !self.is_struct(shape);
        level
    }

    fn list_opaque(self, shape: &'a Shape, encoded: &[u8], path: &str, found: &mut OpaqueFields) {
        match shape {
            Shape::Scalar(_) => {}
            Shape::Tuple { .. } | Shape::Opaque => {
                self.list_all(encoded, path, found.entry(path.to_owned()).or_default())
            }
            Shape::Optional(inner) => self.list_opaque(inner, encoded, path, found),
            Shape::List(inner) => {
                // A set has another order in each copy, so all elements share one path.
                for element in self.format.elements(encoded).unwrap_or_default() {
                    self.list_opaque(inner, element, &format!("{path}[]"), found);
                }
            }
            Shape::Map { .. } | Shape::Defined(_) => {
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

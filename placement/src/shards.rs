//! Records which shards each module has, and which field of each method is its key.
//!
//! ```text
//! cart ─ split ─┬─▶ cart/0                            Each leaf has an assignment, as an exclusive module has.
//!               └─▶ cart/1 ─ split ─┬─▶ cart/1.0      A name is never used again.
//!                                   └─▶ cart/1.1
//! ```
//!
//! **Invariant:** the ranges of a module's shards cover each hash exactly once.

use std::collections::BTreeMap;

use outpost_proto::{
    id::ModuleName,
    shard::{HashRange, MAX_SHARDS},
};
use serde::{Deserialize, Serialize};

/// The sharding that a module's registration asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sharding {
    /// The first number of shards.
    pub count: u16,
    pub keys: Keys,
}

/// The key of each method, by the method's path.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys(pub BTreeMap<String, KeyField>);

/// The key of a method.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyField {
    /// The path of the field, for people. A version may rename a field.
    pub name: String,
    /// The numbers and the type of the field, or `ANY`, or `EACH`.
    pub wire: String,
}

impl Keys {
    /// Returns why a program with `other` keys would send a key to another shard.
    fn conflict(&self, other: &Self) -> Option<String> {
        self.0.iter().find_map(|(method, ours)| {
            let KeyField { name, wire } = other.0.get(method).filter(|theirs| theirs.wire != ours.wire)?;
            Some(format!(
                "the key of {method} is `{}` ({}), and this version has `{name}` ({wire})",
                ours.name, ours.wire
            ))
        })
    }

    /// Returns whether two programs have the same methods, and read each key from the same field.
    pub(super) fn route_alike(&self, other: &Self) -> bool {
        self.0.keys().eq(other.0.keys()) && self.conflict(other).is_none()
    }
}

/// The shards of all modules.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shards {
    /// The range of each present shard.
    ranges: BTreeMap<ModuleName, HashRange>,
    /// The number of shards that each module or shard was split into.
    splits: BTreeMap<ModuleName, u16>,
    pub(super) keys: BTreeMap<ModuleName, Keys>,
}

impl Shards {
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns whether a shard exists now.
    pub fn has(&self, shard: &ModuleName) -> bool {
        self.ranges.contains_key(shard)
    }

    /// Returns the range of a present shard. A module has all hashes.
    pub fn range(&self, shard: &ModuleName) -> HashRange {
        self.ranges.get(shard).copied().unwrap_or(HashRange::ALL)
    }

    /// Returns the present shards of a module, in the order of their ranges. A module that is not split has none.
    pub fn of(&self, module: &str) -> Vec<(&ModuleName, HashRange)> {
        if !self.is_split(module) {
            return Vec::new();
        }
        let own = self.ranges.iter().filter(|(shard, _)| shard.module() == module);
        let mut own: Vec<_> = own.map(|(shard, range)| (shard, *range)).collect();
        own.sort_unstable_by_key(|(_, range)| *range);
        own
    }

    pub fn is_split(&self, name: &str) -> bool {
        self.splits.contains_key(name)
    }

    /// Returns all past splits with their counts. A parent comes before its shards.
    pub fn splits(&self) -> impl Iterator<Item = (&ModuleName, u16)> {
        self.splits.iter().map(|(parent, count)| (parent, *count))
    }

    /// Checks whether a module or a shard can become `count` shards.
    pub(super) fn may_split(&self, parent: &ModuleName, count: u16) -> Result<(), String> {
        if self.is_split(parent.as_str()) || (parent.is_shard() && !self.has(parent)) {
            return Err(
                "it is split already; name one of its shards, as `outpost module hosts MODULE` lists them".to_owned()
            );
        }
        let others = self.of(parent.module()).len().saturating_sub(1);
        let max = usize::from(MAX_SHARDS).saturating_sub(others).min(self.range(parent).size() as usize);
        if !(2..=max).contains(&usize::from(count)) {
            return Err(format!(
                "it can't become {count} shards: a split makes at least 2, and there is room for {max}"
            ));
        }
        Ok(())
    }

    /// Replaces a module or a shard by `count` shards, and returns their names.
    pub(super) fn split(&mut self, parent: &ModuleName, count: u16) -> Vec<ModuleName> {
        let range = self.ranges.remove(parent).unwrap_or(HashRange::ALL);
        self.splits.insert(parent.clone(), count);
        self.ranges.extend(parent.shards(count).zip(range.divide(count)));
        parent.shards(count).collect()
    }

    /// Returns why a program can't run beside the shards of a module.
    pub(super) fn conflict(&self, module: &ModuleName, program: Option<&Sharding>) -> Option<String> {
        match (self.keys.get(module)?, program) {
            (_, None) => Some("the module is sharded, and this version does not register it so".to_owned()),
            (keys, Some(program)) => keys.conflict(&program.keys),
        }
    }
}

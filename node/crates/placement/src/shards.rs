//! Tracks the shards of each module and the request field that each method is sharded by.
//!
//! ```text
//! cart ─ split ─┬─▶ cart/0                            Each leaf is assigned like an exclusive module.
//!               └─▶ cart/1 ─ split ─┬─▶ cart/1.0      Shard names are never reused.
//!                                   └─▶ cart/1.1
//! ```
//!
//! **Invariant:** the ranges of a module's shards cover the entire hash space without overlapping.

use std::collections::BTreeMap;

use outpost_proto::{
    id::ModuleName,
    shard::{HashRange, MAX_SHARDS},
};
use serde::{Deserialize, Serialize};

/// The sharding configuration declared in a module's registration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sharding {
    /// Initial number of shards.
    pub count: u16,
    pub keys: MethodKeys,
}

/// A map from method paths to their shard key fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MethodKeys(pub BTreeMap<String, KeyField>);

/// The request field that holds a method's shard key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyField {
    /// Field path, for display only. It is not compared, because a new version is allowed to rename the field.
    pub name: String,
    /// Field numbers and type of the key, or one of the special values `ANY` and `EACH`.
    pub wire: String,
}

impl MethodKeys {
    /// Returns an error message if a program that uses `other` would route some key to a different shard.
    fn conflict(&self, other: &Self) -> Option<String> {
        self.0.iter().find_map(|(method, ours)| {
            let KeyField { name, wire } = other.0.get(method).filter(|theirs| theirs.wire != ours.wire)?;
            Some(format!(
                "{method} is sharded by `{}` ({}), but this version uses `{name}` ({wire})",
                ours.name, ours.wire
            ))
        })
    }

    /// Returns `true` if both programs have the same methods and read each shard key from the same field.
    pub(super) fn routes_identically(&self, other: &Self) -> bool {
        self.0.keys().eq(other.0.keys()) && self.conflict(other).is_none()
    }
}

/// The shard layout of all sharded modules.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardMap {
    /// Hash range of each current shard.
    ranges: BTreeMap<ModuleName, HashRange>,
    /// Number of child shards for each module or shard that has been split.
    splits: BTreeMap<ModuleName, u16>,
    pub(super) keys: BTreeMap<ModuleName, MethodKeys>,
}

impl ShardMap {
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns `true` if the shard currently exists.
    pub fn has(&self, shard: &ModuleName) -> bool {
        self.ranges.contains_key(shard)
    }

    /// Returns the hash range of a current shard, or the full range for any other name.
    pub fn range(&self, shard: &ModuleName) -> HashRange {
        self.ranges.get(shard).copied().unwrap_or(HashRange::ALL)
    }

    /// Returns the current shards of a module, sorted by hash range. The list is empty if the module has not been
    /// split.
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

    /// Returns an iterator over all past splits and their shard counts. Parents are yielded before their children.
    pub fn splits(&self) -> impl Iterator<Item = (&ModuleName, u16)> {
        self.splits.iter().map(|(parent, count)| (parent, *count))
    }

    /// Checks that a module or shard can be split into `count` shards.
    pub(super) fn check_split(&self, parent: &ModuleName, count: u16) -> Result<(), String> {
        if self.is_split(parent.as_str()) || (parent.is_shard() && !self.has(parent)) {
            return Err("already split; specify one of the shards listed by `outpost module hosts MODULE`".to_owned());
        }
        let others = self.of(parent.module()).len().saturating_sub(1);
        // The count is bounded by the per-module shard limit, and every new shard needs at least one hash value.
        let max = usize::from(MAX_SHARDS).saturating_sub(others).min(self.range(parent).size() as usize);
        if !(2..=max).contains(&usize::from(count)) {
            return Err(format!("cannot split into {count} shards: the count must be at least 2 and at most {max}"));
        }
        Ok(())
    }

    /// Splits a module or shard into `count` shards and returns their names.
    pub(super) fn split(&mut self, parent: &ModuleName, count: u16) -> Vec<ModuleName> {
        let range = self.ranges.remove(parent).unwrap_or(HashRange::ALL);
        self.splits.insert(parent.clone(), count);
        self.ranges.extend(parent.shards(count).zip(range.divide(count)));
        parent.shards(count).collect()
    }

    /// Repeats a split that was made before the log began. The nodes that register supply the shard keys.
    ///
    /// # Errors
    /// Returns a human-readable error if `parent` is not a current shard, or cannot have that many shards.
    pub fn restore_split(&mut self, parent: &ModuleName, count: u16) -> Result<(), String> {
        self.check_split(parent, count)?;
        if !parent.is_shard() {
            self.keys.insert(parent.clone(), MethodKeys::default());
        }
        self.split(parent, count);
        Ok(())
    }

    /// Returns an error message if a program's sharding configuration is incompatible with the module's existing
    /// shards.
    pub(super) fn conflict(&self, module: &ModuleName, program: Option<&Sharding>) -> Option<String> {
        match (self.keys.get(module)?, program) {
            (_, None) => Some("the module is sharded, but this version does not register it as sharded".to_owned()),
            (keys, Some(program)) => keys.conflict(&program.keys),
        }
    }
}

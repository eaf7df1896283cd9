//! The node's copy of the deleted key prefixes. This module performs no I/O.

use std::{collections::BTreeMap, ops::Range};

use outpost_proto::{id::Timestamp, shard::HashRange};

use crate::range_read::prefix_end;

/// Returns `true` if a deleted prefix can end in this byte.
///
/// Requiring a separator keeps the deletion of `acme` from also deleting `acme2`.
pub fn is_separator(byte: u8) -> bool {
    byte.is_ascii() && !byte.is_ascii_alphanumeric()
}

/// Determines which calls are delivered for the entities that a deletion removes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletionMode {
    /// Their undelivered calls are discarded.
    DiscardCalls,
    /// Their undelivered calls are kept.
    KeepCalls,
    /// Their undelivered calls are kept, and only a version that has an `on_delete` hook may remove them.
    RunHooks,
}

impl DeletionMode {
    /// Returns the state that is stored while the deletion is pending.
    pub fn state(self) -> &'static str {
        match self {
            Self::DiscardCalls => "pending",
            Self::KeepCalls => "pending-keep-calls",
            Self::RunHooks => "pending-run-hooks",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletionState {
    /// Some shards have not removed their entities yet.
    Pending(DeletionMode),
    /// All data has been removed, and the keys remain blocked.
    Done,
    /// The keys can be used again.
    Released,
}

impl DeletionState {
    pub(crate) fn parse(text: &str) -> Self {
        for mode in [DeletionMode::DiscardCalls, DeletionMode::KeepCalls, DeletionMode::RunHooks] {
            if text == mode.state() {
                return Self::Pending(mode);
            }
        }
        if text == "released" { Self::Released } else { Self::Done }
    }
}

/// A request to delete the entities of a module whose keys start with a prefix.
#[derive(Debug, Clone)]
pub struct Deletion {
    pub module: String,
    pub prefix: Vec<u8>,
    /// Distinguishes this request from earlier ones for the same prefix.
    pub id: i64,
    pub state: DeletionState,
    pub requested_at: Timestamp,
}

impl Deletion {
    pub fn is_pending(&self) -> bool {
        matches!(self.state, DeletionState::Pending(_))
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.module == other.module
            && (self.prefix.starts_with(&other.prefix) || other.prefix.starts_with(&self.prefix))
    }

    fn is_in_effect(&self) -> bool {
        self.state != DeletionState::Released
    }
}

/// The deletions in all modules, as of a revision of the `outpost_deletions` table.
#[derive(Debug, Default)]
pub struct Tombstones {
    by_module: BTreeMap<String, BTreeMap<Vec<u8>, Deletion>>,
    pending: BTreeMap<i64, Deletion>,
    pub revision: i64,
    /// The [store revision](crate::condition::StoreCondition::revision) that this copy is valid for.
    pub(crate) store_revision: u64,
}

impl Tombstones {
    pub fn apply(&mut self, revision: i64, deletion: Deletion) {
        self.revision = revision;
        let prefixes = self.by_module.entry(deletion.module.clone()).or_default();
        if let Some(previous) = prefixes.remove(&deletion.prefix) {
            self.pending.remove(&previous.id);
        }
        if deletion.is_pending() {
            self.pending.insert(deletion.id, deletion.clone());
        }
        prefixes.insert(deletion.prefix.clone(), deletion);
    }

    /// Returns `true` if `key` starts with a deleted prefix.
    ///
    /// The deletions of `fallback` apply to prefixes that the module has no record of, because it was added later.
    pub fn covers(&self, module: &str, fallback: &str, key: &[u8]) -> bool {
        if self.by_module.is_empty() {
            return false;
        }
        (0..key.len()).filter(|last| is_separator(key[*last])).any(|last| {
            let prefix = &key[..=last];
            self.record(module, prefix).or_else(|| self.record(fallback, prefix)).is_some_and(Deletion::is_in_effect)
        })
    }

    fn record(&self, module: &str, prefix: &[u8]) -> Option<&Deletion> {
        self.by_module.get(module)?.get(prefix)
    }

    pub fn get(&self, module: &str, prefix: &[u8]) -> Option<&Deletion> {
        self.record(module, prefix).filter(|deletion| deletion.is_in_effect())
    }

    pub fn all(&self) -> impl Iterator<Item = &Deletion> {
        self.by_module.values().flat_map(BTreeMap::values).filter(|deletion| deletion.is_in_effect())
    }

    /// Returns the current mode of a deletion, or `None` if it has finished.
    pub fn mode(&self, deletion: &Deletion) -> Option<DeletionMode> {
        let DeletionState::Pending(mode) = self.pending.get(&deletion.id)?.state else { return None };
        Some(mode)
    }

    /// Returns `true` if some of a deletion's keys are waiting for a hook, possibly because of a nested deletion.
    pub fn needs_hook(&self, deletion: &Deletion) -> bool {
        let state = DeletionState::Pending(DeletionMode::RunHooks);
        self.pending.values().any(|other| other.state == state && other.overlaps(deletion))
    }

    /// Returns the sorted ranges of a deletion's keys that no earlier deletion covers.
    ///
    /// The first deletion of a key decides what happens to its calls, so a later one must not discard them.
    pub fn newly_deleted_keys(&self, deletion: &Deletion) -> Vec<Range<Vec<u8>>> {
        let mut ranges = Vec::new();
        let mut start = deletion.prefix.clone();
        for earlier in self.all().filter(|other| other.id < deletion.id && other.overlaps(deletion)) {
            ranges.push(start.clone()..earlier.prefix.clone());
            start = start.max(prefix_end(&earlier.prefix));
        }
        ranges.push(start..prefix_end(&deletion.prefix));
        ranges.retain(|range| !range.is_empty());
        ranges
    }

    /// Returns the module's unfinished deletions, oldest first.
    pub fn pending(&self, module: &str) -> Vec<Deletion> {
        self.pending.values().filter(|deletion| deletion.module == module).cloned().collect()
    }
}

/// Returns the number of hashes in `within` that are in at least one of `ranges`, which must be sorted by their start.
pub fn covered_hashes(ranges: &[HashRange], within: HashRange) -> u32 {
    let mut covered = 0;
    let mut next = u32::from(within.first());
    for range in ranges {
        let end = u32::from(range.last().min(within.last())) + 1;
        covered += end.saturating_sub(next.max(range.first().into()));
        next = next.max(end);
    }
    covered
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deletion(prefix: &str, id: i64, state: DeletionState) -> Deletion {
        Deletion { module: "tickets".to_owned(), prefix: prefix.into(), id, state, requested_at: Timestamp::MIN }
    }

    #[test]
    fn nested_prefixes_are_independent() {
        let mut tombstones = Tombstones::default();
        tombstones.apply(1, deletion("acme/", 1, DeletionState::Pending(DeletionMode::KeepCalls)));
        tombstones.apply(2, deletion("acme/eu/", 2, DeletionState::Done));
        assert!(tombstones.covers("tickets", "*", b"acme/us/1"));
        assert!(!tombstones.covers("tickets", "*", b"acme2/1") && !tombstones.covers("users", "*", b"acme/1"));
        assert_eq!(tombstones.pending("tickets").len(), 1);

        tombstones.apply(3, deletion("acme/", 1, DeletionState::Released));
        assert!(!tombstones.covers("tickets", "*", b"acme/us/1") && tombstones.covers("tickets", "*", b"acme/eu/1"));
        assert!(tombstones.pending("tickets").is_empty());
    }

    #[test]
    fn later_deletion_leaves_the_keys_of_earlier_ones_alone() {
        let mut tombstones = Tombstones::default();
        tombstones.apply(1, deletion("a/b/c/", 1, DeletionState::Done));
        tombstones.apply(2, deletion("a/b/", 2, DeletionState::Pending(DeletionMode::RunHooks)));
        tombstones.apply(3, deletion("a/d/", 3, DeletionState::Released));
        tombstones.apply(5, deletion("a/e/", 5, DeletionState::Done));
        for (prefix, needs_hook, ranges) in [
            ("a/", true, vec!["a/".."a/b/", "a/b0".."a0"]),
            ("a/b/x/", true, vec![]),
            ("a/c/", false, vec!["a/c/".."a/c0"]),
        ] {
            let later = deletion(prefix, 4, DeletionState::Pending(DeletionMode::DiscardCalls));
            let ranges: Vec<Range<Vec<u8>>> = ranges.into_iter().map(|it| it.start.into()..it.end.into()).collect();
            assert_eq!(tombstones.newly_deleted_keys(&later), ranges, "{prefix}");
            assert_eq!(tombstones.needs_hook(&later), needs_hook, "{prefix}");
        }
    }

    #[test]
    fn fallback_applies_to_modules_without_a_record() {
        let mut tombstones = Tombstones::default();
        tombstones.apply(1, Deletion { module: "*".to_owned(), ..deletion("acme/", 1, DeletionState::Done) });
        tombstones.apply(2, deletion("acme/", 2, DeletionState::Released));
        assert!(tombstones.covers("users", "*", b"acme/1") && !tombstones.covers("tickets", "*", b"acme/1"));
    }

    #[test]
    fn overlapping_ranges_are_counted_once() {
        let ranges = ["0000-00ff", "0080-01ff", "0300-03ff"].map(|range| range.parse().unwrap());
        assert_eq!(covered_hashes(&ranges, HashRange::ALL), 0x300);
        assert_eq!(covered_hashes(&ranges, "0100-030f".parse().unwrap()), 0x110);
    }
}

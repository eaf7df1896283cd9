//! The indexes and collections of the `vault` module.
//!
//! Every list is indexed by its length, and mirrors its entries in a collection. An entry whose ID ends in `@` and a
//! number claims that number in a unique index, until the next entry is appended to the same list. Some lists also
//! overwrite an indexed row with their length.

use std::{cell::RefCell, collections::BTreeSet};

use outpost::{Collection, Index, Key, Module, simulation::SafetyRule};

/// Number of keys. This is kept small so that calls contend for the same entity.
pub(crate) const KEYS: u32 = 6;

pub(crate) type List = Vec<String>;

pub(crate) const LENGTH_NAME: &str = "length";
pub(crate) const CLAIM_NAME: &str = "claim";
pub(crate) const ENTRIES_NAME: &str = "entries";
pub(crate) const BY_SUMMARY_NAME: &str = "by-summary";

/// Number of keys that have a summary row. Replacing an indexed row waits for earlier commits, so it is left to the other
/// keys to exercise calls that run ahead of them.
pub(crate) const SUMMARIZED_KEYS: u32 = 2;

pub(crate) const LENGTH: Index<List, u64> = Index::new(LENGTH_NAME, |list| Some(list.len() as u64));
const CLAIM: Index<List, u64> = Index::unique(CLAIM_NAME, |list| claim_of(list.key(), list.as_slice()));
pub(crate) const ENTRIES: Collection<List, u64, String> = Collection::new(ENTRIES_NAME);
pub(crate) const SUMMARY: Collection<List, u64, u64> = Collection::new("summary");
const BY_SUMMARY: Index<List, u64, (Key, u64, u64)> = Index::rows(BY_SUMMARY_NAME, SUMMARY, |(.., it)| Some(*it));

/// Number of values that the lists compete for.
const CLAIMS: u64 = 2;

#[derive(Debug, Default)]
struct IndexChecks {
    is_disabled: bool,
    /// Calls that failed because another list held their number.
    rejected: BTreeSet<String>,
}

thread_local! {
    static CHECKS: RefCell<IndexChecks> = RefCell::default();
}

/// Adds the indexes and collections to a module.
pub(crate) fn declare(module: Module) -> Module {
    module.index(LENGTH).index(CLAIM).collection(ENTRIES).collection(SUMMARY).index(BY_SUMMARY)
}

/// Returns the value of a list's summary row, which no other list can have.
pub(crate) fn summary_of(key: u32, list: &[String]) -> u64 {
    u64::from(key) << 32 | list.len() as u64
}

/// Disables the checks if an unrelated safety rule is `broken`.
///
/// For example, a stale owner that overwrites an entity also corrupts its index entries, but such a run is meant to
/// show that the fencing check detects it.
pub(crate) fn configure(broken: Option<SafetyRule>) {
    let is_enabled = matches!(broken, None | Some(SafetyRule::IndexFollowsState | SafetyRule::UniqueValueHasOneHolder));
    CHECKS.with_borrow_mut(|checks| checks.is_disabled = !is_enabled);
}

pub(crate) fn is_disabled() -> bool {
    CHECKS.with_borrow(|checks| checks.is_disabled)
}

/// Returns a call ID that claims a random number.
pub(crate) fn with_claim(id: &str) -> String {
    format!("{id}@{}", rand::random_range(0..CLAIMS))
}

/// Returns the number that a list holds. Twins and reminders never claim one, so that their deliveries cannot fail.
pub(crate) fn claim_of(key: &Key, list: &[String]) -> Option<u64> {
    let last = list.last()?;
    if last.starts_with("echo-") || !(0..KEYS).any(|original| Key::new(&original) == *key) {
        return None;
    }
    last.split_once('@')?.1.parse().ok()
}

/// Records that a call failed with `ALREADY_EXISTS`.
pub(crate) fn rejected(id: &str) {
    CHECKS.with_borrow_mut(|checks| checks.rejected.insert(id.to_owned()));
}

pub(crate) fn is_rejected(id: &str) -> bool {
    CHECKS.with_borrow(|checks| checks.rejected.contains(id))
}

//! Checks the indexes and collections of the `vault` module (INV-21 and INV-22).
//!
//! The index entries are compared with the stored lists after each commit. This check also holds after a rollback,
//! which restores all tables together.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
};

use outpost::{Key, simulation};

use crate::{
    book,
    indexes::{
        BY_SUMMARY_NAME, CLAIM_NAME, ENTRIES_NAME, KEYS, LENGTH_NAME, SUMMARIZED_KEYS, claim_of, is_disabled,
        is_rejected, summary_of,
    },
    shards::{self, VAULT},
};

/// The byte that precedes a non-negative integer in a stored index entry.
const INTEGER_TAG: u8 = 0x11;

thread_local! {
    /// Number of row changes that the store had made at the last check.
    static CHECKED_CHANGES: Cell<i64> = const { Cell::new(0) };
}

/// Checks the store if it has changed since the last check. Must not be called while any node is running.
pub(crate) fn check() {
    let changes = simulation::store_changes();
    let previous = CHECKED_CHANGES.replace(changes);
    if changes == previous || is_disabled() {
        return;
    }
    let lists = shards::stored_lists();
    let mut holders: BTreeMap<u64, u32> = BTreeMap::new();
    let mut claims = BTreeSet::new();
    let mut lengths = BTreeSet::new();
    let mut summaries = Vec::new();
    // No method stores an empty list, so an empty list means that the entity doesn't exist.
    for (number, list) in lists.iter().filter(|(_, list)| !list.is_empty()) {
        let key = Key::new(number);
        if let Some(claim) = claim_of(&key, list) {
            if let Some(other) = holders.insert(claim, *number) {
                let text = format!("keys {other} and {number} both hold the unique value {claim}");
                return book::violation("INV-22, two holders", text);
            }
            claims.insert((encode(claim), key.as_bytes().to_vec()));
        }
        if *number < SUMMARIZED_KEYS {
            summaries.push(encode(summary_of(*number, list)));
        }
        // An entry of a non-unique index ends with a zero and the key.
        let mut entry = encode(list.len() as u64);
        entry.push(0);
        entry.extend_from_slice(key.as_bytes());
        lengths.insert((entry, key.as_bytes().to_vec()));
    }
    check_entries(LENGTH_NAME, &lengths);
    check_entries(CLAIM_NAME, &claims);
    check_summaries(summaries);
}

/// Checks that the row index has exactly one entry for each of the `expected` values.
fn check_summaries(mut expected: Vec<Vec<u8>>) {
    expected.sort();
    let mut stored = Vec::new();
    for (mut entry, row) in simulation::stored_index_entries(VAULT, BY_SUMMARY_NAME) {
        // The value is followed by a zero and the address of the row.
        entry.truncate(entry.len() - row.len() - 1);
        stored.push(entry);
    }
    if stored != expected {
        let text = format!("index `{BY_SUMMARY_NAME}` has the values {stored:02x?} instead of {expected:02x?}");
        book::violation("INV-21, entries", text);
    }
}

/// Encodes a value independently of the node's own code.
fn encode(value: u64) -> Vec<u8> {
    let mut encoded = vec![INTEGER_TAG];
    encoded.extend_from_slice(&value.to_be_bytes());
    encoded
}

/// Checks that an index consists of exactly the `expected` pairs of entry and key.
fn check_entries(name: &str, expected: &BTreeSet<(Vec<u8>, Vec<u8>)>) {
    let stored = simulation::stored_index_entries(VAULT, name);
    if let Some((entry, key)) = stored.symmetric_difference(expected).next() {
        let problem =
            if stored.iter().any(|(it, holder)| it == entry && holder == key) { "outdated" } else { "missing" };
        let text = format!("entry {entry:02x?} of key {} in index `{name}` is {problem}", key.escape_ascii());
        book::violation("INV-21, entries", text);
    }
}

fn check_rows(number: u32, list: &[String]) {
    let rows = simulation::stored_rows(VAULT, &Key::new(&number), ENTRIES_NAME);
    // The rows are JSON strings, and an ID contains nothing that needs escaping.
    if !rows.iter().map(|row| row.trim_matches('"')).eq(list.iter().map(String::as_str)) {
        let text = format!("the collection of key {number} contains {rows:?}, but the list is {list:?}");
        book::violation("INV-21, collection", text);
    }
}

/// Checks that the collections match the lists, that no rejected call has changed a list, and that all indexes can be
/// queried. Lists only grow, so a wrong entry is still there at the end of the run.
pub(crate) fn last_check() {
    if is_disabled() {
        return;
    }
    for (number, list) in shards::stored_lists() {
        if number < KEYS {
            check_rows(number, &list);
        }
        for id in list {
            if is_rejected(&id) {
                let text = format!("{id} lost a unique value, but was stored under key {number}");
                return book::violation("INV-22, rejected change", text);
            }
        }
    }
    for name in [LENGTH_NAME, CLAIM_NAME, BY_SUMMARY_NAME] {
        if !simulation::is_index_ready(VAULT, name) {
            book::violation(
                "INV-21, not ready",
                format!("index `{name}` is not ready after the cluster has recovered"),
            );
        }
    }
}

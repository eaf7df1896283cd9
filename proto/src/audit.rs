//! Hash chain for the audit log.
//!
//! Each entry's hash covers the hash of the previous entry, so an entry cannot be modified, removed or inserted without
//! invalidating all later hashes.

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};

use crate::admin::v1::AuditEntry;

/// The value used as the previous hash for the first entry in the log.
pub const GENESIS_HASH: &str = "0000000000000000000000000000000000000000000000000000000000000000";

/// Computes the hash of `entry`, given the hash of the previous entry.
///
/// The result is the hex-encoded SHA-256 of `previous` and the entry's fields, each prefixed with its length. The
/// entry's `hash` field is ignored.
#[must_use]
pub fn hash(previous: &str, entry: &AuditEntry) -> String {
    let AuditEntry { index, at_ms, author, from, kind, text, hash: _ } = entry;
    let mut hasher = Sha256::new();
    for field in [previous.as_bytes(), &index.to_be_bytes(), &at_ms.to_be_bytes()] {
        hasher.update((field.len() as u64).to_be_bytes());
        hasher.update(field);
    }
    for field in [author, from, kind, text] {
        hasher.update((field.len() as u64).to_be_bytes());
        hasher.update(field);
    }
    HEXLOWER.encode(&hasher.finalize())
}

/// Verifies the chain and returns the first entry with an invalid hash or an out-of-order index, if any.
///
/// `previous` is the hash of the entry that precedes `entries`.
#[must_use]
pub fn first_break<'a>(previous: &str, entries: &'a [AuditEntry]) -> Option<&'a AuditEntry> {
    let mut previous = previous.to_owned();
    let mut last = 0;
    entries.iter().find(|entry| {
        let is_valid = entry.index > last && entry.hash == hash(&previous, entry);
        previous.clone_from(&entry.hash);
        last = entry.index;
        !is_valid
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chain() -> Vec<AuditEntry> {
        let mut previous = GENESIS_HASH.to_owned();
        let entries = (1..=4u64).map(|index| {
            let entry = AuditEntry {
                index,
                at_ms: index * 1000,
                author: "alice".to_owned(),
                from: "10.0.0.1:5".to_owned(),
                kind: "node-cordoned".to_owned(),
                text: format!("node-{index} gets nothing new"),
                hash: String::new(),
            };
            previous = hash(&previous, &entry);
            AuditEntry { hash: previous.clone(), ..entry }
        });
        entries.collect()
    }

    #[test]
    fn audit_chain_reveals_changed_entries() {
        assert_eq!(first_break(GENESIS_HASH, &chain()), None);
        // Verification can start in the middle of the chain, given the previous entry's hash.
        assert_eq!(first_break(&chain()[1].hash, &chain()[2..]), None);
        let broken = |change: &dyn Fn(&mut Vec<AuditEntry>)| {
            let mut entries = chain();
            change(&mut entries);
            first_break(GENESIS_HASH, &entries).map(|entry| entry.index)
        };
        assert_eq!(broken(&|entries| entries[1].author = "mallory".to_owned()), Some(2));
        assert_eq!(broken(&|entries| drop(entries.remove(1))), Some(3));
        assert_eq!(broken(&|entries| entries.swap(2, 3)), Some(4));
        assert_eq!(broken(&|entries| entries[3].at_ms += 1), Some(4));
        // The length prefixes make sure that shifting a character into the next field changes the hash.
        let moved = |entries: &mut Vec<AuditEntry>| {
            entries[0].author = "alic".to_owned();
            entries[0].from = "e10.0.0.1:5".to_owned();
        };
        assert_eq!(broken(&moved), Some(1));
    }
}

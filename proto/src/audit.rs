//! The hash chain of the audit log. Each entry's hash covers the entry before it. So nobody can change, remove or insert an
//! entry without changing the hashes of all later ones.

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};

use crate::admin::v1::AuditEntry;

/// The hash before the first entry.
pub const FIRST: &str = "0000000000000000000000000000000000000000000000000000000000000000";

/// Returns the hash of an entry that follows an entry with hash `previous`. The hash is the SHA-256, in hexadecimal, of
/// `previous` and the entry's fields, each preceded by its length. The entry's own `hash` does not count.
#[must_use]
pub fn hash(previous: &str, entry: &AuditEntry) -> String {
    let AuditEntry { index, at_ms, author: by, from, kind, text, hash: _ } = entry;
    let mut hasher = Sha256::new();
    for field in [previous.as_bytes(), &index.to_be_bytes(), &at_ms.to_be_bytes()] {
        hasher.update((field.len() as u64).to_be_bytes());
        hasher.update(field);
    }
    for field in [by, from, kind, text] {
        hasher.update((field.len() as u64).to_be_bytes());
        hasher.update(field);
    }
    HEXLOWER.encode(&hasher.finalize())
}

/// Returns the first entry that does not follow from the entries before it. `previous` is the hash before the first of
/// `entries`.
#[must_use]
pub fn first_break<'a>(previous: &str, entries: &'a [AuditEntry]) -> Option<&'a AuditEntry> {
    let mut previous = previous.to_owned();
    let mut last = 0;
    entries.iter().find(|entry| {
        let good = entry.index > last && entry.hash == hash(&previous, entry);
        previous.clone_from(&entry.hash);
        last = entry.index;
        !good
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chain() -> Vec<AuditEntry> {
        let mut previous = FIRST.to_owned();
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
        assert_eq!(first_break(FIRST, &chain()), None);
        // A check can begin in the middle, with the hash of the entry before.
        assert_eq!(first_break(&chain()[1].hash, &chain()[2..]), None);
        let broken = |change: &dyn Fn(&mut Vec<AuditEntry>)| {
            let mut entries = chain();
            change(&mut entries);
            first_break(FIRST, &entries).map(|entry| entry.index)
        };
        assert_eq!(broken(&|entries| entries[1].author = "mallory".to_owned()), Some(2));
        assert_eq!(broken(&|entries| drop(entries.remove(1))), Some(3));
        assert_eq!(broken(&|entries| entries.swap(2, 3)), Some(4));
        assert_eq!(broken(&|entries| entries[3].at_ms += 1), Some(4));
        // A letter moves from one field to the next.
        let moved = |entries: &mut Vec<AuditEntry>| {
            entries[0].author = "alic".to_owned();
            entries[0].from = "e10.0.0.1:5".to_owned();
        };
        assert_eq!(broken(&moved), Some(1));
    }
}

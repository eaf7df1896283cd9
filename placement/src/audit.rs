//! Keeps the audit log: changes by operators, as a chain of hashes. See `outpost_proto::audit`. Pure.

use std::collections::VecDeque;

use outpost_proto::{admin::v1::AuditEntry, audit};
use serde::{Deserialize, Serialize};

/// The number of entries that are kept. The hash before the oldest entry is kept too. A reader who has seen that hash can
/// then check that the entries follow it.
const KEPT: usize = 1000;

/// The kept entries of the chain.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Audit {
    /// The hash before the oldest entry.
    pub previous: String,
    entries: VecDeque<Entry>,
}

/// An entry of the chain, with the fields of `outpost_proto::admin::v1::AuditEntry`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Entry {
    index: u64,
    at_ms: u64,
    by: String,
    from: String,
    kind: String,
    text: String,
    hash: String,
}

impl Default for Audit {
    fn default() -> Self {
        Self { previous: audit::FIRST.to_owned(), entries: VecDeque::new() }
    }
}

impl Audit {
    /// Adds an entry, and computes its hash.
    pub fn add(&mut self, entry: AuditEntry) {
        let hash = audit::hash(self.entries.back().map_or(&self.previous, |last| &last.hash), &entry);
        let AuditEntry { index, at_ms, author: by, from, kind, text, .. } = entry;
        self.entries.push_back(Entry { index, at_ms, by, from, kind, text, hash });
        if self.entries.len() > KEPT
            && let Some(oldest) = self.entries.pop_front()
        {
            self.previous = oldest.hash;
        }
    }

    /// Returns the entries, the oldest first.
    pub fn entries(&self) -> impl Iterator<Item = AuditEntry> + '_ {
        self.entries.iter().cloned().map(|Entry { index, at_ms, by, from, kind, text, hash }| AuditEntry {
            index,
            at_ms,
            author: by,
            from,
            kind,
            text,
            hash,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_audit_log_is_still_a_valid_chain() {
        let mut chain = Audit::default();
        for index in 1..=KEPT as u64 + 5 {
            chain.add(AuditEntry { index, text: format!("{index}"), ..AuditEntry::default() });
        }
        let entries: Vec<_> = chain.entries().collect();
        assert_eq!((entries.len(), entries[0].index), (KEPT, 6));
        assert_eq!(audit::first_break(&chain.previous, &entries), None);
        assert_eq!(audit::first_break(audit::FIRST, &entries).map(|entry| entry.index), Some(6));
    }
}

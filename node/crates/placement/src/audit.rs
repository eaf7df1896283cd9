//! A hash-chained audit log of operator changes. The hash format is defined in `outpost_proto::audit`.

use std::collections::VecDeque;

use outpost_proto::{admin::v1::AuditEntry, audit};
use serde::{Deserialize, Serialize};

/// Maximum number of entries to retain.
///
/// The hash of the last evicted entry is stored as well, so that a reader who has seen that hash can verify that the
/// retained entries follow it.
const MAX_ENTRIES: usize = 1000;

/// The most recent entries of the audit log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AuditLog {
    /// Hash of the entry that precedes the oldest retained entry.
    pub previous: String,
    entries: VecDeque<StoredAuditEntry>,
}

/// Serializable equivalent of `outpost_proto::admin::v1::AuditEntry`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct StoredAuditEntry {
    index: u64,
    at_ms: u64,
    author: String,
    from: String,
    kind: String,
    text: String,
    hash: String,
}

impl Default for AuditLog {
    fn default() -> Self {
        Self { previous: audit::GENESIS_HASH.to_owned(), entries: VecDeque::new() }
    }
}

impl AuditLog {
    /// Computes the hash of `entry` and appends it, evicting the oldest entry if the log is full.
    pub fn add(&mut self, entry: AuditEntry) {
        let hash = audit::hash(self.entries.back().map_or(&self.previous, |last| &last.hash), &entry);
        let AuditEntry { index, at_ms, author, from, kind, text, .. } = entry;
        self.entries.push_back(StoredAuditEntry { index, at_ms, author, from, kind, text, hash });
        if self.entries.len() > MAX_ENTRIES
            && let Some(oldest) = self.entries.pop_front()
        {
            self.previous = oldest.hash;
        }
    }

    /// Returns an iterator over the entries, oldest first.
    pub fn entries(&self) -> impl Iterator<Item = AuditEntry> + '_ {
        self.entries.iter().cloned().map(|StoredAuditEntry { index, at_ms, author, from, kind, text, hash }| {
            AuditEntry { index, at_ms, author, from, kind, text, hash }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_audit_log_is_still_a_valid_chain() {
        let mut chain = AuditLog::default();
        for index in 1..=MAX_ENTRIES as u64 + 5 {
            chain.add(AuditEntry { index, text: format!("{index}"), ..AuditEntry::default() });
        }
        let entries: Vec<_> = chain.entries().collect();
        assert_eq!((entries.len(), entries[0].index), (MAX_ENTRIES, 6));
        assert_eq!(audit::first_break(&chain.previous, &entries), None);
        assert_eq!(audit::first_break(audit::GENESIS_HASH, &entries).map(|entry| entry.index), Some(6));
    }
}

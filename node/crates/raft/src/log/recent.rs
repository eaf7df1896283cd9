//! Buffers recently applied entries, so that a watcher can catch up without fetching the entire state.

use outpost_placement::{Proposal, State};
use outpost_proto::cluster::v1 as wire;
use parking_lot::Mutex;

use super::tail::Tail;

/// Maximum number of buffered entries.
const MAX_ENTRIES: usize = 1024;
/// Maximum total size of the buffered entries, in bytes.
const MAX_BYTES: usize = 8 << 20;

/// Encodes a proposal as an entry for watchers. `before` is the state prior to applying the proposal.
pub(super) fn watch_entry(index: u64, proposal: &Proposal, before: &State) -> serde_json::Result<wire::Entry> {
    let (abridged, same_as) = before.abridge(proposal).unzip();
    let same_program_as = same_as.map(String::from).unwrap_or_default();
    let proposal = serde_json::to_vec(abridged.as_ref().unwrap_or(proposal))?;
    Ok(wire::Entry { index, proposal, same_program_as })
}

/// A bounded buffer of recently applied entries.
#[derive(Debug)]
pub(crate) struct RecentEntries(Mutex<Tail<wire::Entry>>);

impl Default for RecentEntries {
    fn default() -> Self {
        Self(Mutex::new(Tail::new(MAX_ENTRIES, MAX_BYTES)))
    }
}

impl RecentEntries {
    pub(super) fn push(&self, entry: wire::Entry) {
        let size = entry.proposal.len();
        self.0.lock().push(entry.index, entry, size);
    }

    pub(super) fn clear(&self) {
        self.0.lock().truncate(0);
    }

    /// Returns all entries after `index`, or `None` if some of them are no longer buffered.
    pub(super) fn after(&self, index: u64) -> Option<Vec<wire::Entry>> {
        let tail = self.0.lock();
        if index < tail.next()? { tail.read(&(index + 1..)) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_entries_are_returned_without_gaps() {
        let recent = RecentEntries::default();
        let last = 14 + MAX_ENTRIES as u64;
        let count_after = |index| recent.after(index).map(|entries| entries.len());
        assert_eq!(count_after(0), None);
        for index in 5..=last {
            recent.push(wire::Entry { index, ..wire::Entry::default() });
        }
        assert_eq!(count_after(3), None, "some of the entries were evicted");
        assert_eq!(count_after(14), Some(MAX_ENTRIES));
        assert_eq!(count_after(last), Some(0));
        assert_eq!(count_after(last + 1), None, "the watcher is ahead");
        recent.push(wire::Entry { index: 9999, ..wire::Entry::default() });
        assert_eq!(count_after(9998), Some(1));
        assert_eq!(count_after(20), None);
    }
}

//! Keeps the entries that were applied last, so that a watcher can catch up without the whole state.

use std::collections::VecDeque;

use outpost_placement::{Proposal, State};
use outpost_proto::cluster::v1 as wire;
use parking_lot::Mutex;

/// The most entries that are kept.
const MAX_ENTRIES: usize = 1024;
/// The most bytes of entries that are kept.
const MAX_BYTES: usize = 8 << 20;

/// An applied entry, as watchers get it.
#[derive(Debug, Clone)]
pub(crate) struct WatchEntry(pub(super) wire::Entry);

impl WatchEntry {
    /// Creates an entry that has changed nothing.
    pub(super) fn empty(index: u64) -> Self {
        Self(wire::Entry { index, ..wire::Entry::default() })
    }

    /// Creates the entry of a proposal. `before` is the state that the proposal is applied to.
    pub(super) fn new(index: u64, proposal: &Proposal, before: &State) -> serde_json::Result<Self> {
        let (abridged, same_as) = before.abridge(proposal).unzip();
        let same_program_as = same_as.map(String::from).unwrap_or_default();
        let proposal = serde_json::to_vec(abridged.as_ref().unwrap_or(proposal))?;
        Ok(Self(wire::Entry { index, proposal, same_program_as }))
    }
}

/// The entries that were applied last.
#[derive(Debug, Default)]
pub(crate) struct RecentEntries(Mutex<Ring>);

#[derive(Debug, Default)]
struct Ring {
    /// The entries, without holes.
    entries: VecDeque<WatchEntry>,
    bytes: usize,
}

impl RecentEntries {
    pub(super) fn push(&self, entry: WatchEntry) {
        let mut ring = self.0.lock();
        if ring.entries.back().is_some_and(|last| last.0.index + 1 != entry.0.index) {
            *ring = Ring::default();
        }
        ring.bytes += entry.0.proposal.len();
        ring.entries.push_back(entry);
        while ring.entries.len() > MAX_ENTRIES || ring.bytes > MAX_BYTES {
            let Some(dropped) = ring.entries.pop_front() else { break };
            ring.bytes -= dropped.0.proposal.len();
        }
    }

    pub(super) fn clear(&self) {
        *self.0.lock() = Ring::default();
    }

    /// Returns the entries after `index`; `None` if some of them are gone.
    pub(super) fn after(&self, index: u64) -> Option<Vec<WatchEntry>> {
        let ring = self.0.lock();
        let skip = (index + 1).checked_sub(ring.entries.front()?.0.index)?;
        let skip = usize::try_from(skip).ok()?;
        (skip <= ring.entries.len()).then(|| ring.entries.iter().skip(skip).cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_entries_are_given_without_holes() {
        let recent = RecentEntries::default();
        let last = 14 + MAX_ENTRIES as u64;
        let count_after = |index| recent.after(index).map(|entries| entries.len());
        assert_eq!(count_after(0), None);
        for index in 5..=last {
            recent.push(WatchEntry::empty(index));
        }
        assert_eq!(count_after(3), None, "some are gone");
        assert_eq!(count_after(14), Some(MAX_ENTRIES));
        assert_eq!(count_after(last), Some(0));
        assert_eq!(count_after(last + 1), None, "the watcher is ahead");
        recent.push(WatchEntry::empty(9999));
        assert_eq!(count_after(9998), Some(1));
        assert_eq!(count_after(20), None);
    }
}

//! Keeps the end of the log in memory. New entries are read again at once, to be sent and to be applied, and no one has to
//! wait for the disk then. Pure.
//!
//! **Invariant:** each entry here is on disk as well. It is added after it was written, and removed before it is removed
//! there.

use std::{
    collections::VecDeque,
    ops::{Bound, RangeBounds},
};

use crate::consensus::log::types::Entry;

/// The most entries that are kept.
const MAX_ENTRIES: usize = 512;
/// The most bytes of entries that are kept, and that are read for one message.
pub(super) const READ_AT_ONCE: usize = 4 << 20;

/// The last entries of the log, without holes.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    /// Each entry, with its size on disk.
    entries: VecDeque<(Entry, usize)>,
    bytes: usize,
}

impl Tail {
    /// Returns the index after the last entry.
    fn next(&self) -> Option<u64> {
        self.entries.back().map(|(last, _)| last.log_id.index + 1)
    }

    /// Adds an entry that was written.
    pub(crate) fn push(&mut self, entry: Entry, size: usize) {
        if self.next().is_some_and(|next| next != entry.log_id.index) {
            *self = Self::default();
        }
        self.bytes += size;
        self.entries.push_back((entry, size));
        while self.entries.len() > MAX_ENTRIES || self.bytes > READ_AT_ONCE {
            self.pop_front();
        }
    }

    fn pop_front(&mut self) {
        self.bytes -= self.entries.pop_front().map_or(0, |(_, size)| size);
    }

    /// Removes the entries from `from` on, which are about to be removed from the disk.
    pub(crate) fn truncate(&mut self, from: u64) {
        while self.next().is_some_and(|next| next > from) {
            self.bytes -= self.entries.pop_back().map_or(0, |(_, size)| size);
        }
    }

    /// Removes the entries up to `last`, which are about to be removed from the disk.
    pub(crate) fn purge(&mut self, last: u64) {
        while self.entries.front().is_some_and(|(first, _)| first.log_id.index <= last) {
            self.pop_front();
        }
    }

    /// Returns the entries of a range; `None` if some of them may be only on disk.
    pub(crate) fn read(&self, range: &impl RangeBounds<u64>) -> Option<Vec<Entry>> {
        let first = self.entries.front()?.0.log_id.index;
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before.checked_add(1)?,
            Bound::Unbounded => return None,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last.checked_add(1)?,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => self.next()?,
        };
        if start < first || Some(end) > self.next() {
            return None;
        }
        let skip = usize::try_from(start - first).ok()?;
        let count = usize::try_from(end.saturating_sub(start)).ok()?;
        Some(self.entries.iter().skip(skip).take(count).map(|(entry, _)| entry.clone()).collect())
    }
}

#[cfg(test)]
mod tests {
    use openraft::testing::blank_ent;

    use super::*;
    use crate::consensus::log::types::Types;

    fn entry(index: u64) -> Entry {
        blank_ent::<Types>(1, 1, index)
    }

    fn tail(indices: impl IntoIterator<Item = u64>) -> Tail {
        let mut tail = Tail::default();
        for index in indices {
            tail.push(entry(index), 10);
        }
        tail
    }

    fn read(tail: &Tail, range: impl RangeBounds<u64>) -> Option<Vec<u64>> {
        Some(tail.read(&range)?.iter().map(|entry| entry.log_id.index).collect())
    }

    #[test]
    fn tail_reads_only_ranges_it_holds_completely() {
        let tail = tail(5..9);
        assert_eq!(read(&tail, 5..9), Some(vec![5, 6, 7, 8]));
        assert_eq!(read(&tail, 6..=7), Some(vec![6, 7]));
        assert_eq!(read(&tail, 8..), Some(vec![8]));
        assert_eq!(read(&tail, 7..7), Some(vec![]));
        assert_eq!(read(&tail, (Bound::Excluded(6), Bound::Included(8))), Some(vec![7, 8]));
        for range in [4..6, 8..10, 20..22] {
            assert_eq!(read(&tail, range.clone()), None, "{range:?}");
        }
        assert_eq!(read(&tail, ..6), None);
        assert_eq!((read(&tail, 5..=u64::MAX), read(&tail, 9..)), (None, Some(vec![])));
        assert_eq!(read(&Tail::default(), 0..0), None);
    }

    #[test]
    fn removed_entries_are_not_read_from_tail() {
        let mut tail = tail(5..9);
        tail.truncate(7);
        assert_eq!((read(&tail, 5..8), read(&tail, 5..7), tail.bytes), (None, Some(vec![5, 6]), 20));
        tail.push(entry(7), 10);
        tail.purge(5);
        assert_eq!((read(&tail, 5..8), read(&tail, 6..8), tail.bytes), (None, Some(vec![6, 7]), 20));
        tail.truncate(0);
        assert_eq!((read(&tail, 6..7), tail.bytes), (None, 0));
    }

    #[test]
    fn tail_restarts_at_a_gap_and_is_bounded() {
        let mut with_hole = tail([1, 2, 4]);
        assert_eq!((read(&with_hole, 1..3), read(&with_hole, 4..5), with_hole.bytes), (None, Some(vec![4]), 10));
        with_hole.push(entry(5), READ_AT_ONCE);
        assert_eq!((read(&with_hole, 4..5), read(&with_hole, 5..6)), (None, Some(vec![5])));
        with_hole.push(entry(6), READ_AT_ONCE + 1);
        assert_eq!((read(&with_hole, 6..7), with_hole.bytes), (None, 0), "one that is larger than all may be");
        let long = tail(0..2 * MAX_ENTRIES as u64);
        assert_eq!((long.entries.len(), read(&long, 0..1)), (MAX_ENTRIES, None));
    }
}

//! An in-memory buffer for the most recent entries of a log.

use std::{
    collections::VecDeque,
    ops::{Bound, RangeBounds},
};

/// A bounded, contiguous sequence of the most recent log entries.
#[derive(Debug)]
pub(super) struct Tail<T> {
    /// Index of the first buffered entry.
    first: u64,
    /// Buffered entries, paired with their encoded sizes.
    entries: VecDeque<(T, usize)>,
    bytes: usize,
    max_entries: usize,
    max_bytes: usize,
}

impl<T: Clone> Tail<T> {
    pub(super) fn new(max_entries: usize, max_bytes: usize) -> Self {
        Self { first: 0, entries: VecDeque::new(), bytes: 0, max_entries, max_bytes }
    }

    /// Returns the index following the last entry, or `None` if the buffer is empty.
    pub(super) fn next(&self) -> Option<u64> {
        (!self.entries.is_empty()).then_some(self.first + self.entries.len() as u64)
    }

    /// Appends an entry, evicting the oldest entries if a limit is exceeded.
    ///
    /// If `index` does not directly follow the last entry, the buffer is cleared first.
    pub(super) fn push(&mut self, index: u64, entry: T, size: usize) {
        if self.next() != Some(index) {
            self.truncate(0);
            self.first = index;
        }
        self.bytes += size;
        self.entries.push_back((entry, size));
        while self.entries.len() > self.max_entries || self.bytes > self.max_bytes {
            self.purge(self.first);
        }
    }

    /// Removes all entries with an index of `from` or higher.
    pub(super) fn truncate(&mut self, from: u64) {
        while self.next().is_some_and(|next| next > from) {
            self.bytes -= self.entries.pop_back().map_or(0, |(_, size)| size);
        }
    }

    /// Removes all entries up to and including `last`.
    pub(super) fn purge(&mut self, last: u64) {
        while self.first <= last
            && let Some((_, size)) = self.entries.pop_front()
        {
            self.first += 1;
            self.bytes -= size;
        }
    }

    /// Returns the entries in `range`, or `None` if the buffer may not contain all of them.
    pub(super) fn read(&self, range: &impl RangeBounds<u64>) -> Option<Vec<T>> {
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
        if start < self.first || Some(end) > self.next() {
            return None;
        }
        let skip = usize::try_from(start - self.first).ok()?;
        let count = usize::try_from(end.saturating_sub(start)).ok()?;
        Some(self.entries.iter().skip(skip).take(count).map(|(entry, _)| entry.clone()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_ENTRIES: usize = 512;
    const MAX_BYTES: usize = 4 << 20;

    fn tail(indices: impl IntoIterator<Item = u64>) -> Tail<u64> {
        let mut tail = Tail::new(MAX_ENTRIES, MAX_BYTES);
        for index in indices {
            tail.push(index, index, 10);
        }
        tail
    }

    fn read(tail: &Tail<u64>, range: impl RangeBounds<u64>) -> Option<Vec<u64>> {
        tail.read(&range)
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
        assert_eq!(read(&self::tail([]), 0..0), None);
    }

    #[test]
    fn removed_entries_are_not_read_from_tail() {
        let mut tail = tail(5..9);
        tail.truncate(7);
        assert_eq!((read(&tail, 5..8), read(&tail, 5..7), tail.bytes), (None, Some(vec![5, 6]), 20));
        tail.push(7, 7, 10);
        tail.purge(5);
        assert_eq!((read(&tail, 5..8), read(&tail, 6..8), tail.bytes), (None, Some(vec![6, 7]), 20));
        tail.truncate(0);
        assert_eq!((read(&tail, 6..7), tail.bytes), (None, 0));
    }

    #[test]
    fn tail_restarts_at_a_gap_and_is_bounded() {
        let mut with_hole = tail([1, 2, 4]);
        assert_eq!((read(&with_hole, 1..3), read(&with_hole, 4..5), with_hole.bytes), (None, Some(vec![4]), 10));
        with_hole.push(5, 5, MAX_BYTES);
        assert_eq!((read(&with_hole, 4..5), read(&with_hole, 5..6)), (None, Some(vec![5])));
        with_hole.push(6, 6, MAX_BYTES + 1);
        assert_eq!(
            (read(&with_hole, 6..7), with_hole.bytes),
            (None, 0),
            "an entry that exceeds the size limit should not be retained"
        );
        let long = tail(0..2 * MAX_ENTRIES as u64);
        assert_eq!((long.entries.len(), read(&long, 0..1)), (MAX_ENTRIES, None));
    }
}

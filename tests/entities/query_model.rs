//! Checks a history of concurrent writes and queries against a model. This module performs no I/O.
//!
//! Each item has a single writer, which numbers its writes, and an item never goes back to an earlier write. A write
//! is *confirmed* once it has been acknowledged or returned by a query. Its state can thus be visible from the time it
//! was sent until a later write is confirmed, unless it was rejected. That includes writes with an unknown outcome.
//!
//! Times are ticks of a logical clock that all clients share.

use std::{collections::BTreeMap, ops::Range};

use outpost_tests::inventory::{
    Item,
    v1::{ListRequest, Revision, Source},
};

const NEVER: u64 = u64::MAX;

/// Returns the key of the item with this number. Keys sort in the same order as numbers.
pub(crate) fn key(number: usize) -> String {
    format!("{number:04}")
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Acknowledged,
    /// The write failed with `ALREADY_EXISTS`.
    Rejected,
    /// The write may have been applied, or may be applied later.
    Unknown,
}

#[derive(Debug, Clone)]
pub(crate) struct Write {
    /// The new state, or `None` for a deletion.
    pub(crate) state: Option<Item>,
    pub(crate) during: Range<u64>,
    pub(crate) outcome: Outcome,
}

/// An item's place in the results of a query: its price or serial number, if the query has one, and its number.
pub(crate) type Place = (u32, usize);

#[derive(Debug, Clone)]
pub(crate) struct ItemPage {
    pub(crate) request: ListRequest,
    /// The place at which the previous page ended.
    pub(crate) after: Option<Place>,
    pub(crate) during: Range<u64>,
    pub(crate) rows: Vec<(usize, Item)>,
    pub(crate) has_more: bool,
}

impl ItemPage {
    /// Returns an item's place in the results, or `None` if it doesn't match the query.
    pub(crate) fn place(&self, number: usize, item: &Item) -> Option<Place> {
        let ListRequest { prefix, from, to, .. } = &self.request;
        let range = *from..*to;
        let value = match self.request.source() {
            Source::Keys => key(number).starts_with(prefix).then_some(0),
            Source::Tag => item.tags.contains(prefix).then_some(0),
            Source::Shelf => (item.shelf.as_ref() == Some(prefix) && range.contains(&item.price)).then_some(item.price),
            Source::Serial => item.serial.filter(|serial| range.contains(serial)),
        };
        Some((value?, number))
    }

    fn precedes(&self, one: Place, other: Place) -> bool {
        if self.request.is_descending { one > other } else { one < other }
    }

    /// Returns `true` if an item with this state would have to be on the page, whose last row is at `last`.
    fn covers(&self, number: usize, state: Option<&Item>, last: Option<Place>) -> bool {
        let Some(place) = state.and_then(|item| self.place(number, item)) else { return false };
        let is_on_earlier_page = self.after.is_some_and(|after| !self.precedes(after, place));
        let is_on_later_page = self.has_more && last.is_some_and(|last| self.precedes(last, place));
        !is_on_earlier_page && !is_on_later_page
    }
}

/// The latest revisions of an item, newest first.
#[derive(Debug, Clone)]
pub(crate) struct RevisionPage {
    pub(crate) number: usize,
    pub(crate) during: Range<u64>,
    pub(crate) rows: Vec<Revision>,
    pub(crate) has_more: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Violation {
    #[error("item {0} was returned with a state that was rejected or had not been written")]
    Uncommitted(usize),
    #[error("item {0} was returned with a state that had already been replaced")]
    Stale(usize),
    #[error("item {0} was returned, although its state doesn't match the query")]
    Mismatched(usize),
    #[error("item {0} is missing")]
    Missing(usize),
    #[error("item {0} is duplicated or out of order")]
    Misplaced(usize),
    #[error("the rows of a page were never current at the same time")]
    Torn,
    #[error("a page exceeds its limit, or is not full although another page follows")]
    WrongLength,
    #[error("serial number {serial} was held by items {holders:?} at the same time")]
    TwoHolders { serial: u32, holders: [usize; 2] },
    #[error("version {version} of item {number} was rejected, although its serial number was free")]
    FalseConflict { number: usize, version: usize },
    #[error("the revisions of item {0} don't match its writes")]
    WrongRevisions(usize),
}

/// A violation, along with the page and the writes that explain it.
#[derive(Debug, thiserror::Error)]
#[error("{violation}\n{evidence}")]
pub(crate) struct CheckError {
    pub(crate) violation: Violation,
    evidence: String,
}

#[derive(Debug, Clone)]
pub(crate) struct History {
    /// The writes of each item, indexed by version. Version 0 is the initial state, in which the item doesn't exist.
    pub(crate) writes: Vec<Vec<Write>>,
    pub(crate) pages: Vec<ItemPage>,
    pub(crate) revisions: Vec<RevisionPage>,
}

impl History {
    pub(crate) fn new(items: usize) -> Self {
        let absent = Write { state: None, during: 0..0, outcome: Outcome::Acknowledged };
        Self { writes: vec![vec![absent]; items], pages: Vec::new(), revisions: Vec::new() }
    }

    pub(crate) fn check(&self) -> Result<(), CheckError> {
        let mut timelines: Vec<Timeline<'_>> = self.writes.iter().map(|writes| Timeline::new(writes)).collect();
        for page in &self.pages {
            for (number, item) in &page.rows {
                timelines[*number].confirm(item.version, page.during.end);
            }
        }
        for page in &self.revisions {
            for row in &page.rows {
                timelines[page.number].confirm(row.version, page.during.end);
            }
        }
        for timeline in &mut timelines {
            timeline.finish();
        }

        for page in &self.pages {
            check_page(&timelines, page).map_err(|violation| self.explain(violation, page))?;
        }
        for page in &self.revisions {
            if !timelines[page.number].explains(page) {
                return Err(self.explain(Violation::WrongRevisions(page.number), page));
            }
        }
        check_serials(&timelines).map_err(|violation| self.explain(violation, &"no page is involved"))
    }

    fn explain(&self, violation: Violation, page: &dyn std::fmt::Debug) -> CheckError {
        let numbers = match violation {
            Violation::Uncommitted(number)
            | Violation::Stale(number)
            | Violation::Mismatched(number)
            | Violation::Missing(number)
            | Violation::Misplaced(number)
            | Violation::WrongRevisions(number)
            | Violation::FalseConflict { number, .. } => vec![number],
            Violation::TwoHolders { holders, .. } => holders.to_vec(),
            Violation::Torn | Violation::WrongLength => Vec::new(),
        };
        let mut lines = vec![format!("{page:?}")];
        for number in numbers {
            for (version, write) in self.writes[number].iter().enumerate() {
                lines.push(format!("item {number}, version {version}: {write:?}"));
            }
        }
        CheckError { violation, evidence: lines.join("\n") }
    }
}

/// The writes of one item, and the times at which they can have been visible.
struct Timeline<'a> {
    writes: &'a [Write],
    /// Time at which each version was confirmed.
    confirmed_at: Vec<u64>,
    /// Time at which a later version was first confirmed, for each version. These times never decrease.
    replaced_at: Vec<u64>,
}

impl<'a> Timeline<'a> {
    fn new(writes: &'a [Write]) -> Self {
        let times = writes.iter().map(|it| if it.outcome == Outcome::Acknowledged { it.during.end } else { NEVER });
        Self { writes, confirmed_at: times.collect(), replaced_at: vec![NEVER; writes.len()] }
    }

    /// Returns the write with this version, unless it was rejected or was sent after `time`.
    fn candidate(&self, version: u64, time: u64) -> Option<&Write> {
        self.writes.get(version as usize).filter(|it| it.outcome != Outcome::Rejected && it.during.start <= time)
    }

    fn confirm(&mut self, version: u64, time: u64) {
        if self.candidate(version, time).is_some() {
            let confirmed_at = &mut self.confirmed_at[version as usize];
            *confirmed_at = time.min(*confirmed_at);
        }
    }

    fn finish(&mut self) {
        for version in (1..self.writes.len()).rev() {
            self.replaced_at[version - 1] = self.replaced_at[version].min(self.confirmed_at[version]);
        }
    }

    /// Returns the writes whose state a query can have seen.
    fn visible(&self, during: &Range<u64>) -> impl Iterator<Item = &Write> {
        let oldest = self.replaced_at.partition_point(|time| *time < during.start);
        let sent = self.writes[oldest..].iter().take_while(|write| write.during.start <= during.end);
        sent.filter(|write| write.outcome != Outcome::Rejected)
    }

    /// Returns `true` if the page lists the latest writes since the item was created, without any gaps.
    fn explains(&self, page: &RevisionPage) -> bool {
        let Some(newest) = page.rows.first() else {
            return !page.has_more && self.visible(&page.during).any(|write| write.state.is_none());
        };
        for row in &page.rows {
            if self.candidate(row.version, page.during.end).is_none_or(|write| write.state.is_none()) {
                return false;
            }
        }
        for [newer, older] in page.rows.array_windows() {
            let mut skipped = older.version as usize + 1..newer.version as usize;
            if older.position + 1 != newer.position
                || older.version >= newer.version
                || skipped.any(|version| self.confirmed_at[version] != NEVER)
            {
                return false;
            }
        }
        let oldest = page.rows[page.rows.len() - 1];
        self.replaced_at[newest.version as usize] >= page.during.start
            && page.has_more == (oldest.position > 1)
            && (page.has_more || self.can_have_created(oldest.version as usize))
    }

    /// Returns `true` if the item can have been absent when this version was applied.
    fn can_have_created(&self, version: usize) -> bool {
        for earlier in (0..version).rev() {
            let write = &self.writes[earlier];
            if write.state.is_none() {
                return true;
            }
            if self.confirmed_at[earlier] != NEVER {
                return false;
            }
        }
        false
    }
}

fn check_page(timelines: &[Timeline<'_>], page: &ItemPage) -> Result<(), Violation> {
    let limit = page.request.limit as usize;
    if page.rows.len() > limit || (page.has_more && page.rows.len() < limit) {
        return Err(Violation::WrongLength);
    }
    let mut is_listed = vec![false; timelines.len()];
    let mut last = page.after;
    // The times at which all rows so far can have been current.
    let mut moment = page.during.clone();
    for (number, item) in &page.rows {
        let number = *number;
        let timeline = &timelines[number];
        let write = timeline.candidate(item.version, page.during.end).filter(|it| it.state.as_ref() == Some(item));
        let write = write.ok_or(Violation::Uncommitted(number))?;
        let replaced_at = timeline.replaced_at[item.version as usize];
        if replaced_at < page.during.start {
            return Err(Violation::Stale(number));
        }
        let place = page.place(number, item).ok_or(Violation::Mismatched(number))?;
        if is_listed[number] || last.is_some_and(|last| !page.precedes(last, place)) {
            return Err(Violation::Misplaced(number));
        }
        is_listed[number] = true;
        last = Some(place);
        moment = moment.start.max(write.during.start)..moment.end.min(replaced_at);
    }
    if moment.start > moment.end {
        return Err(Violation::Torn);
    }
    for (number, timeline) in timelines.iter().enumerate() {
        if !is_listed[number] && timeline.visible(&moment).all(|it| page.covers(number, it.state.as_ref(), last)) {
            return Err(Violation::Missing(number));
        }
    }
    Ok(())
}

fn serial_of(write: &Write) -> Option<u32> {
    write.state.as_ref()?.serial
}

/// Checks that no serial number had two holders, and that a write was only rejected if its number can have had one.
fn check_serials(timelines: &[Timeline<'_>]) -> Result<(), Violation> {
    // The periods in which an item certainly held a serial number, and those in which it can have held it.
    let mut certain: BTreeMap<u32, Vec<(Range<u64>, usize)>> = BTreeMap::new();
    let mut possible = certain.clone();
    for (number, timeline) in timelines.iter().enumerate() {
        for (version, write) in timeline.writes.iter().enumerate().filter(|(_, it)| it.outcome != Outcome::Rejected) {
            let Some(serial) = serial_of(write) else { continue };
            possible.entry(serial).or_default().push((write.during.start..timeline.replaced_at[version], number));
            let mut later = timeline.writes[version..].iter();
            let release = later.find(|it| it.outcome != Outcome::Rejected && serial_of(it) != Some(serial));
            let period = timeline.confirmed_at[version]..release.map_or(NEVER, |release| release.during.start);
            if !period.is_empty() {
                certain.entry(serial).or_default().push((period, number));
            }
        }
    }

    for (serial, periods) in &mut certain {
        periods.sort_by_key(|(period, _)| period.start);
        // Overlapping periods of one item have the same end, so it is enough to compare neighbors.
        for [(earlier, one), (later, other)] in periods.array_windows() {
            if one != other && later.start < earlier.end {
                return Err(Violation::TwoHolders { serial: *serial, holders: [*one, *other] });
            }
        }
    }
    for (number, timeline) in timelines.iter().enumerate() {
        for (version, write) in timeline.writes.iter().enumerate().filter(|(_, it)| it.outcome == Outcome::Rejected) {
            let mut periods = serial_of(write).and_then(|serial| possible.get(&serial)).into_iter().flatten();
            let Range { start, end } = write.during;
            if !periods.any(|(period, holder)| *holder != number && period.start <= end && start <= period.end) {
                return Err(Violation::FalseConflict { number, version });
            }
        }
    }
    Ok(())
}

//! Plants violations in small histories, and checks that the model rejects exactly those.

use std::ops::Range;

use Outcome::{Acknowledged, Rejected, Unknown};
use outpost_tests::inventory::{
    Item,
    v1::{ListRequest, Revision, Source},
};

use crate::query_model::{History, ItemPage, Outcome, RevisionPage, Violation, Write};

impl History {
    /// Adds a write that puts an item on shelf `a`.
    fn put(&mut self, number: usize, price: u32, during: Range<u64>, outcome: Outcome) -> &mut Item {
        let writes = &mut self.writes[number];
        let item = Item { version: writes.len() as u64, shelf: Some("a".to_owned()), price, ..Item::default() };
        writes.push(Write { state: Some(item), during, outcome });
        writes.last_mut().unwrap().state.as_mut().unwrap()
    }

    fn delete(&mut self, number: usize, during: Range<u64>, outcome: Outcome) {
        self.writes[number].push(Write { state: None, during, outcome });
    }

    /// Adds a page of the items on shelf `a` that cost less than 100. Each row is an item's number and version.
    fn list(&mut self, during: Range<u64>, rows: &[(usize, usize)]) -> &mut ItemPage {
        let source = Source::Shelf.into();
        let request = ListRequest { source, prefix: "a".to_owned(), to: 100, limit: 3, ..ListRequest::default() };
        let rows = rows.iter().map(|&(number, version)| (number, self.writes[number][version].state.clone().unwrap()));
        self.pages.push(ItemPage { request, after: None, during, rows: rows.collect(), has_more: false });
        self.pages.last_mut().unwrap()
    }

    /// Adds a page with all revisions of item 0.
    fn list_revisions(&mut self, during: Range<u64>, versions: &[u64]) {
        let rows = (1..).zip(versions).map(|(position, &version)| Revision { position, version });
        let mut rows: Vec<Revision> = rows.collect();
        rows.reverse();
        self.revisions.push(RevisionPage { number: 0, during, rows, has_more: false });
    }
}

/// Checks a history in which items 0 and 1 were created at prices 10 and 20, followed by whatever `rest` adds.
fn verdict(rest: impl FnOnce(&mut History)) -> Option<Violation> {
    let mut history = History::new(3);
    history.put(0, 10, 1..2, Acknowledged);
    history.put(1, 20, 3..4, Acknowledged);
    rest(&mut history);
    history.check().err().map(|error| error.violation)
}

/// Checks a page that was read after item 0 was repriced to 30 during `10..12`.
fn verdict_after_change(outcome: Outcome, during: Range<u64>, rows: &[(usize, usize)]) -> Option<Violation> {
    verdict(|history| {
        history.put(0, 30, 10..12, outcome);
        history.list(during, rows);
    })
}

const OLD: &[(usize, usize)] = &[(0, 1), (1, 1)];
const NEW: &[(usize, usize)] = &[(1, 1), (0, 2)];

#[test]
fn concurrent_or_unknown_write_can_be_visible_or_not() {
    for rows in [OLD, NEW] {
        assert_eq!(verdict_after_change(Acknowledged, 11..13, rows), None);
        assert_eq!(verdict_after_change(Unknown, 20..21, rows), None);
    }
}

#[test]
fn stale_and_uncommitted_rows_are_rejected() {
    assert_eq!(verdict_after_change(Acknowledged, 13..14, OLD), Some(Violation::Stale(0)));
    assert_eq!(verdict_after_change(Rejected, 11..13, NEW), Some(Violation::Uncommitted(0)));
    assert_eq!(verdict_after_change(Acknowledged, 8..9, NEW), Some(Violation::Uncommitted(0)));
    assert_eq!(verdict(|history| history.list(5..6, OLD).rows[0].1.price = 11), Some(Violation::Uncommitted(0)));
    let deleted = verdict(|history| {
        history.delete(0, 5..6, Acknowledged);
        history.list(7..8, OLD);
    });
    assert_eq!(deleted, Some(Violation::Stale(0)));
}

#[test]
fn unknown_write_cannot_disappear_once_a_query_has_seen_it() {
    let violation = verdict(|history| {
        history.put(0, 30, 10..12, Unknown);
        history.list(13..14, NEW);
        history.list(15..16, OLD);
    });
    assert_eq!(violation, Some(Violation::Stale(0)));
}

#[test]
fn missing_and_duplicate_rows_are_rejected_even_during_a_write() {
    for outcome in [Acknowledged, Rejected, Unknown] {
        assert_eq!(verdict_after_change(outcome, 11..13, &[(1, 1)]), Some(Violation::Missing(0)));
    }
    assert_eq!(verdict_after_change(Acknowledged, 11..13, &[(0, 1), (1, 1), (0, 2)]), Some(Violation::Misplaced(0)));
    assert_eq!(verdict_after_change(Acknowledged, 13..14, &[(0, 2), (1, 1)]), Some(Violation::Misplaced(1)));
}

#[test]
fn outdated_index_entry_is_rejected() {
    let violation = verdict(|history| {
        history.put(0, 10, 5..6, Acknowledged).shelf = None;
        history.list(7..8, &[(0, 2), (1, 1)]);
    });
    assert_eq!(violation, Some(Violation::Mismatched(0)));
}

#[test]
fn rows_from_different_moments_are_rejected() {
    let violation = verdict(|history| {
        history.put(0, 11, 10..11, Acknowledged);
        history.put(1, 21, 12..13, Acknowledged);
        history.list(9..14, &[(0, 1), (1, 2)]);
    });
    assert_eq!(violation, Some(Violation::Torn));
}

#[test]
fn pages_must_continue_where_the_previous_one_ended() {
    assert_eq!(verdict(|history| history.list(5..6, &[(1, 1)]).after = Some((10, 0))), None);
    assert_eq!(verdict(|history| history.list(5..6, OLD).after = Some((10, 0))), Some(Violation::Misplaced(0)));
    assert_eq!(verdict(|history| history.list(5..6, &[]).after = Some((10, 0))), Some(Violation::Missing(1)));
    assert_eq!(verdict(|history| history.list(5..6, OLD).has_more = true), Some(Violation::WrongLength));
    for (number, expected) in [(0, None), (1, Some(Violation::Missing(0)))] {
        let violation = verdict(|history| {
            let page = history.list(5..6, &[(number, 1)]);
            page.request.limit = 1;
            page.has_more = true;
        });
        assert_eq!(violation, expected);
    }
}

/// Checks a history in which item 0 claims a serial number and later releases it, and item 1 claims it too.
fn verdict_on_claim(release: Outcome, during: Range<u64>, outcome: Outcome) -> Option<Violation> {
    verdict(|history| {
        history.put(0, 10, 10..11, Acknowledged).serial = Some(7);
        history.put(0, 10, 20..22, release);
        history.put(1, 20, during, outcome).serial = Some(7);
    })
}

#[test]
fn second_holder_is_rejected_unless_the_first_can_have_released_the_value() {
    let two_holders = Some(Violation::TwoHolders { serial: 7, holders: [0, 1] });
    assert_eq!(verdict_on_claim(Acknowledged, 12..13, Acknowledged), two_holders);
    assert_eq!(verdict_on_claim(Rejected, 30..31, Acknowledged), two_holders);
    assert_eq!(verdict_on_claim(Acknowledged, 12..21, Acknowledged), None);
    assert_eq!(verdict_on_claim(Acknowledged, 12..13, Unknown), None);
    assert_eq!(verdict_on_claim(Unknown, 30..31, Acknowledged), None);
}

#[test]
fn conflict_requires_a_holder() {
    assert_eq!(verdict_on_claim(Acknowledged, 21..23, Rejected), None);
    assert_eq!(verdict_on_claim(Unknown, 30..31, Rejected), None);
    let false_conflict = Some(Violation::FalseConflict { number: 1, version: 2 });
    assert_eq!(verdict_on_claim(Acknowledged, 23..24, Rejected), false_conflict);
}

#[test]
fn revisions_must_match_the_writes_since_the_last_deletion() {
    let valid: [&[u64]; 2] = [&[3, 6], &[3, 5, 6]];
    let invalid: [&[u64]; 6] = [&[], &[3], &[6], &[1, 3, 6], &[3, 4, 6], &[3, 6, 6]];
    for versions in valid.into_iter().chain(invalid) {
        let violation = verdict(|history| {
            history.delete(0, 5..6, Acknowledged);
            history.put(0, 10, 7..8, Acknowledged);
            history.put(1, 20, 7..8, Acknowledged).serial = Some(7);
            history.put(0, 10, 9..10, Rejected).serial = Some(7);
            history.put(0, 10, 11..12, Unknown);
            history.put(0, 10, 13..14, Acknowledged);
            history.list_revisions(15..16, versions);
        });
        assert_eq!(violation, invalid.contains(&versions).then_some(Violation::WrongRevisions(0)), "{versions:?}");
    }
}

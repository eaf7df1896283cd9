use std::collections::VecDeque;

use proptest::prelude::*;

use super::*;
use crate::store::entry::EntryId;

const NOW: Tick = Tick::ZERO;
const PAGE: usize = 3;

/// Lanes with a store.
struct Outbox {
    lanes: Lanes,
    now: Tick,
    stored: BTreeMap<(u16, Vec<u8>, i64), Entry>,
    /// The work that has started, with the page that a read has seen.
    running: VecDeque<(Permit, Work, Option<EntryPage>)>,
    /// The stream and the number of each delivered entry.
    delivered: Vec<(u8, i64)>,
}

impl Outbox {
    fn new(width: usize, room: usize) -> Self {
        let lanes = Lanes::new(width, room);
        Self { lanes, now: NOW, stored: BTreeMap::new(), running: VecDeque::new(), delivered: Vec::new() }
    }

    fn stage(&mut self, hash: u16, stream: u8) -> Arc<Entry> {
        let number = self.lanes.save_begins("mail", hash);
        let receiver = "mail".to_owned();
        let id = EntryId { receiver, hash: hash.into(), stream: vec![stream], number, ..EntryId::default() };
        let entry = Entry { id, ..Entry::default() };
        self.stored.insert((hash, vec![stream], number), entry.clone());
        Arc::new(entry)
    }

    fn send(&mut self, hash: u16, stream: u8) {
        let entry = self.stage(hash, stream);
        self.lanes.save_ends(entry, true, NOW);
    }

    fn begin(&mut self) -> bool {
        let Some((permit, work)) = self.lanes.begin(self.now) else { return false };
        let mut page = None;
        if let Work::Read(cursor) = &work {
            let later = self.stored.values().filter(|it| it.id.hash() == permit.hash && it.id.stream > cursor.after);
            let entries: Vec<Entry> = later.take(PAGE).cloned().collect();
            page = Some(EntryPage { is_cut: entries.len() == PAGE, entries });
        }
        self.running.push_back((permit, work, page));
        true
    }

    /// Ends the work at `index`. A batch ends as `rest` says, at its first entry.
    fn end(&mut self, index: usize, rest: Rest) {
        let Some((permit, work, page)) = self.running.remove(index) else { return };
        let entries = match work {
            Work::Read(cursor) => return self.lanes.read_ends(&permit, &cursor, page, self.now, Timestamp::MIN),
            Work::Batch(entries) => entries,
        };
        for entry in &entries {
            let place = (permit.hash, entry.id.stream.clone(), entry.id.number);
            if rest == Rest::DeadLetter {
                self.stored.get_mut(&place).unwrap().is_dead_letter = true;
            }
            if rest != Rest::Nothing {
                break;
            }
            assert!(self.stored.remove(&place).is_some(), "{place:?} is delivered twice");
            self.delivered.push((entry.id.stream[0], entry.id.number));
        }
        self.lanes.batch_ends(&permit, &entries[0].id.stream, 0, rest, NOW);
    }

    /// Does all work, except the first `hanging` pieces.
    fn drain(&mut self, hanging: usize) {
        while self.begin() || self.running.len() > hanging {
            self.end(hanging, Rest::Nothing);
        }
    }
}

#[test]
fn hanging_stream_and_dead_letter_block_only_their_own_entries() {
    let mut outbox = Outbox::new(4, 1 << 20);
    outbox.send(7, 0);
    outbox.send(7, 1);
    assert!(outbox.begin() && outbox.begin(), "streams of one key run concurrently");
    outbox.end(1, Rest::DeadLetter);
    for stream in (0..10).chain(0..10) {
        outbox.send(7, stream);
    }
    outbox.drain(1);
    assert_eq!(outbox.delivered.len(), 16);
    assert!(outbox.delivered.iter().all(|(stream, _)| *stream > 1));
    assert_eq!(outbox.lanes.describe(NOW, Timestamp::MIN)[0].dead_letters, 1);
}

#[test]
fn dead_letter_that_a_late_commit_deletes_stops_blocking_its_stream() {
    let mut outbox = Outbox::new(4, 1 << 20);
    outbox.send(7, 0);
    outbox.send(7, 0);
    assert!(outbox.begin());
    outbox.end(0, Rest::DeadLetter);
    outbox.drain(0);
    outbox.stored.pop_first();
    outbox.now += Duration::from_secs(60);
    outbox.drain(0);
    assert_eq!(outbox.delivered, [(0, 1)]);
    assert_eq!(outbox.lanes.describe(outbox.now, Timestamp::MIN)[0].dead_letters, 0);
}

#[test]
fn stuck_lane_keeps_its_memory_limit() {
    let mut outbox = Outbox::new(2, 4096);
    for hash in 0..10_000 {
        outbox.send(hash, 0);
    }
    while outbox.begin() {}
    assert_eq!(outbox.running.len(), 2);
    assert!(outbox.lanes.lanes["mail"].bytes < 2 * 4096);
    assert_eq!(outbox.lanes.waiting("mail"), 10_000);
}

#[test]
fn troubled_buckets_leave_half_of_a_lane_to_the_others() {
    let mut outbox = Outbox::new(4, 1 << 20);
    for hash in 0..100 {
        outbox.send(hash, 0);
        while outbox.begin() {}
        let healthy = outbox.running.iter().position(|(permit, ..)| !permit.is_troubled).unwrap();
        outbox.end(healthy, Rest::Retry(NOW));
    }
    assert_eq!(outbox.lanes.lanes["mail"].troubled.running, 2);
}

#[test]
fn entry_is_not_delivered_while_its_save_is_in_progress() {
    let mut outbox = Outbox::new(4, 0);
    outbox.send(7, 0);
    let unsaved = outbox.stage(7, 0);
    outbox.drain(0);
    assert_eq!(outbox.delivered, [(0, 0)]);
    outbox.lanes.save_ends(unsaved, false, NOW);
    outbox.drain(0);
    assert_eq!(outbox.delivered, [(0, 0), (0, 1)]);
}

proptest! {
    #[test]
    fn each_entry_is_delivered_once_and_in_the_order_of_its_stream(
        room in prop::sample::select(vec![0, 1000, 1 << 20]),
        steps in prop::collection::vec((0..12, 0..6_u8), 0..200),
    ) {
        let mut outbox = Outbox::new(4, room);
        for (step, choice) in steps {
            match step {
                0..=3 => outbox.send(u16::from(choice % 2), choice),
                4..=7 => drop(outbox.begin()),
                8..=9 => outbox.end(usize::from(choice % 3), Rest::Nothing),
                10 => outbox.end(usize::from(choice % 3), Rest::Retry(NOW)),
                _ => outbox.lanes.surveyed(&[], NOW),
            }
        }
        outbox.drain(0);
        prop_assert!(outbox.stored.is_empty(), "{:?} are stuck", outbox.stored.keys());
        prop_assert!(outbox.lanes.lanes.values().all(|lane| lane.buckets.is_empty()));
        for stream in 0..6 {
            prop_assert!(outbox.delivered.iter().filter(|(it, _)| *it == stream).is_sorted());
        }
    }
}

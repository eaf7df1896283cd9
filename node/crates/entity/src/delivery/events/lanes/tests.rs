use std::{collections::VecDeque, time::Duration};

use proptest::prelude::*;

use super::*;

const NOW: ShardTime = ShardTime::ZERO;
const PAGE_SIZE: usize = 3;

/// Test harness that pairs `Lanes` with an in-memory store.
struct TestOutbox {
    lanes: Lanes,
    now: ShardTime,
    stored: BTreeMap<(u16, Vec<u8>, i64), OutboxEntry>,
    /// Work in progress. Reads also hold the page as it was when they started.
    running: VecDeque<(LanePermit, LaneWork, Option<EntryPage>)>,
    /// Stream and sequence number of each delivered entry, in delivery order.
    delivered: Vec<(u8, i64)>,
}

impl TestOutbox {
    fn new(concurrency: usize, buffer_bytes: usize) -> Self {
        let lanes = Lanes::new(concurrency, buffer_bytes);
        Self { lanes, now: NOW, stored: BTreeMap::new(), running: VecDeque::new(), delivered: Vec::new() }
    }

    fn stage(&mut self, hash: u16, stream: u8) -> Arc<OutboxEntry> {
        let receiver = "mail".to_owned();
        let number = self.lanes.begin_save(&receiver, hash);
        let id = DeliveryId { receiver, hash: hash.into(), stream: vec![stream], number, ..DeliveryId::default() };
        let entry = OutboxEntry { id, ..OutboxEntry::default() };
        self.stored.insert((hash, vec![stream], number), entry.clone());
        Arc::new(entry)
    }

    fn send(&mut self, hash: u16, stream: u8) {
        let entry = self.stage(hash, stream);
        self.lanes.finish_save(&entry, true, NOW, Timestamp::MIN);
    }

    fn begin(&mut self) -> bool {
        let Some((permit, work)) = self.lanes.begin(self.now) else { return false };
        let mut page = None;
        if let LaneWork::Read(cursor) = &work {
            let later = self.stored.values().filter(|it| it.id.hash() == permit.hash && it.id.stream > cursor.after);
            let entries: Vec<OutboxEntry> = later.take(PAGE_SIZE).cloned().collect();
            page = Some(EntryPage { is_truncated: entries.len() == PAGE_SIZE, entries, has_replies: false });
        }
        self.running.push_back((permit, work, page));
        true
    }

    /// Completes the work at `index`. If `status` indicates a failure, the batch fails on its first entry.
    fn end(&mut self, index: usize, status: StreamStatus) {
        let Some((permit, work, page)) = self.running.remove(index) else { return };
        let entries = match work {
            LaneWork::Read(cursor) => return self.lanes.finish_read(&permit, &cursor, page, self.now, Timestamp::MIN),
            LaneWork::Batch(entries) => entries,
        };
        for entry in &entries {
            let row_key = (permit.hash, entry.id.stream.clone(), entry.id.number);
            if status == StreamStatus::DeadLetter {
                self.stored.get_mut(&row_key).unwrap().is_dead_letter = true;
            }
            if status != StreamStatus::Drained {
                break;
            }
            assert!(self.stored.remove(&row_key).is_some(), "entry {row_key:?} was delivered twice");
            self.delivered.push((entry.id.stream[0], entry.id.number));
        }
        self.lanes.finish_batch(&permit, &entries, 0, status, NOW);
    }

    /// Runs all work to completion, except for the first `hanging` items.
    fn drain(&mut self, hanging: usize) {
        while self.begin() || self.running.len() > hanging {
            self.end(hanging, StreamStatus::Drained);
        }
    }
}

#[test]
fn hanging_stream_and_dead_letter_block_only_their_own_entries() {
    let mut outbox = TestOutbox::new(4, 1 << 20);
    outbox.send(7, 0);
    outbox.send(7, 1);
    assert!(outbox.begin() && outbox.begin(), "streams from the same key should run concurrently");
    outbox.end(1, StreamStatus::DeadLetter);
    for stream in (0..10).chain(0..10) {
        outbox.send(7, stream);
    }
    outbox.drain(1);
    assert_eq!(outbox.delivered.len(), 16);
    assert!(outbox.delivered.iter().all(|(stream, _)| *stream > 1));
    assert_eq!(outbox.lanes.describe(NOW, Timestamp::MIN)[0].dead_letters, 1);
}

#[test]
fn stream_is_unblocked_when_a_late_commit_deletes_its_dead_letter() {
    let mut outbox = TestOutbox::new(4, 1 << 20);
    outbox.send(7, 0);
    outbox.send(7, 0);
    assert!(outbox.begin());
    outbox.end(0, StreamStatus::DeadLetter);
    outbox.drain(0);
    outbox.stored.pop_first();
    outbox.now += Duration::from_secs(60);
    outbox.drain(0);
    assert_eq!(outbox.delivered, [(0, 1)]);
    assert_eq!(outbox.lanes.describe(outbox.now, Timestamp::MIN)[0].dead_letters, 0);
}

#[test]
fn stuck_lane_respects_its_memory_limit() {
    let mut outbox = TestOutbox::new(2, 4096);
    for hash in 0..10_000 {
        outbox.send(hash, 0);
    }
    while outbox.begin() {}
    assert_eq!(outbox.running.len(), 2);
    assert!(outbox.lanes.receivers["mail"].lane.bytes < 2 * 4096);
    assert_eq!(outbox.lanes.pending("mail"), 10_000);
}

#[test]
fn failing_buckets_use_at_most_half_of_a_lane() {
    let mut outbox = TestOutbox::new(4, 1 << 20);
    for hash in 0..100 {
        outbox.send(hash, 0);
        while outbox.begin() {}
        let healthy = outbox.running.iter().position(|(permit, ..)| !permit.has_failed).unwrap();
        outbox.end(healthy, StreamStatus::Retry(NOW));
    }
    assert_eq!(outbox.running.iter().filter(|(permit, ..)| permit.has_failed).count(), 2);
}

#[test]
fn entry_is_not_delivered_while_its_save_is_in_progress() {
    let mut outbox = TestOutbox::new(4, 0);
    outbox.send(7, 0);
    let unsaved = outbox.stage(7, 0);
    outbox.drain(0);
    assert_eq!(outbox.delivered, [(0, 0)]);
    outbox.lanes.finish_save(&unsaved, false, NOW, Timestamp::MIN);
    outbox.drain(0);
    assert_eq!(outbox.delivered, [(0, 0), (0, 1)]);
}

proptest! {
    #[test]
    fn entries_are_delivered_once_in_stream_order(
        buffer_bytes in prop::sample::select(vec![0, 1000, 1 << 20]),
        steps in prop::collection::vec((0..12, 0..6_u8), 0..200),
    ) {
        let mut outbox = TestOutbox::new(4, buffer_bytes);
        for (step, choice) in steps {
            match step {
                0..=3 => outbox.send(u16::from(choice % 2), choice),
                4..=7 => drop(outbox.begin()),
                8..=9 => outbox.end(usize::from(choice % 3), StreamStatus::Drained),
                10 => outbox.end(usize::from(choice % 3), StreamStatus::Retry(NOW)),
                _ => outbox.lanes.apply_summary(&[], NOW, Timestamp::MIN),
            }
        }
        outbox.drain(0);
        prop_assert!(outbox.stored.is_empty(), "entries were never delivered: {:?}", outbox.stored.keys());
        prop_assert!(outbox.lanes.is_empty());
        for stream in 0..6 {
            prop_assert!(outbox.delivered.iter().filter(|(it, _)| *it == stream).is_sorted());
        }
    }
}

#[test]
fn entry_that_is_saved_during_the_first_scan_is_counted_once() {
    for is_saved_first in [true, false] {
        let mut outbox = TestOutbox::new(4, 1000);
        outbox.stage(1, 1);
        outbox.lanes = Lanes::new(4, 1000);
        outbox.lanes.use_numbers(100..200);
        let entry = outbox.stage(1, 1);
        let below = outbox.lanes.summary_limit();
        let summary = BucketSummary {
            hash: 1,
            receiver: "mail".to_owned(),
            method: String::new(),
            entries: outbox.stored.values().filter(|stored| stored.id.number < below).count() as u64,
            oldest: Timestamp::MIN,
            dead_letters: 0,
        };
        if is_saved_first {
            outbox.lanes.finish_save(&entry, true, NOW, Timestamp::MIN);
        }
        outbox.lanes.apply_summary(&[summary], NOW, Timestamp::MIN);
        if !is_saved_first {
            outbox.lanes.finish_save(&entry, true, NOW, Timestamp::MIN);
        }
        assert_eq!(outbox.lanes.pending("mail"), 2);
    }
}

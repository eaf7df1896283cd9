//! Scheduling of a shard's outbox entries. This module performs no I/O.
//!
//! ```text
//! receiver (a module) ─▶ lane ─▶ bucket (a hash of sending keys) ─▶ stream (one sending key, one receiving key)
//! ```
//!
//! A receiver's methods share one lane, and replies have their own.
//!
//! Entries within a stream are delivered in order, while different streams are delivered concurrently. New entries are
//! buffered in their bucket's inbox. If the inbox is full or a stream is blocked, the entries stay in the store and the
//! bucket schedules a paginated *scan* instead, which keeps memory usage independent of the backlog size.
//!
//! **Invariant:** an entry is added to an inbox only if all earlier entries in its stream are delivered, in flight or
//! already in the inbox.
//!
//! **Invariant:** an entry is never delivered while its commit is in flight, because retrying the commit would insert
//! it again.

mod bucket;
mod lane;
mod receiver;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use outpost_proto::{admin::v1::Backlog, id::Timestamp};
use outpost_store::{
    delivery::DeliveryId,
    entry::{OutboxEntry, REPLY_LANE},
    outbox::BucketSummary,
    outbox_pages::EntryPage,
};

pub(super) use bucket::{BucketCursor, ShardTime, StreamStatus, time_to_attempt, time_to_expiry};
pub(super) use lane::{LanePermit, LaneWork};
use receiver::Receiver;

#[derive(Debug)]
pub(super) struct Lanes {
    receivers: BTreeMap<String, Receiver>,
    /// Maximum number of concurrent reads and batches per lane.
    concurrency: usize,
    /// Maximum size of the new entries buffered for each receiver, in bytes.
    buffer_bytes: usize,
    /// Sequence number to assign to the next entry.
    next_number: i64,
    /// Sequence number at which half of the available ones have been used.
    halfway_number: i64,
    /// Entries with a lower sequence number may have had attempts that the store doesn't know about.
    first_trusted_number: i64,
    /// The first sequence number of the current activation, until the entries that precede it have been counted.
    uncounted_below: Option<i64>,
    /// The streams that have a deadline and a batch in flight.
    running_deadlines: BTreeSet<Vec<u8>>,
}

impl Lanes {
    pub(super) fn new(concurrency: usize, buffer_bytes: usize) -> Self {
        Self {
            receivers: BTreeMap::new(),
            concurrency,
            buffer_bytes,
            next_number: 0,
            halfway_number: i64::MAX,
            first_trusted_number: 0,
            uncounted_below: None,
            running_deadlines: BTreeSet::new(),
        }
    }

    pub(super) fn concurrency(&self) -> usize {
        self.concurrency
    }

    /// Sets the sequence numbers to assign to new entries. They must be higher than those of all stored entries.
    pub(super) fn use_numbers(&mut self, numbers: Range<i64>) {
        self.next_number = self.next_number.max(numbers.start);
        self.halfway_number = numbers.start.midpoint(numbers.end);
        self.distrust_history();
        self.reset_counts();
        self.uncounted_below = Some(self.next_number);
    }

    fn reset_counts(&mut self) {
        for receiver in self.receivers.values_mut() {
            receiver.reset_counts();
        }
    }

    /// Returns the exclusive upper limit on the sequence numbers that the next summary should cover.
    ///
    /// The first summary after an activation races with new commits. It leaves out their entries, which
    /// [`Lanes::finish_save`] counts, because it could otherwise miss an entry or count it a second time.
    pub(super) fn summary_limit(&self) -> i64 {
        self.uncounted_below.unwrap_or(i64::MAX)
    }

    /// Returns `true` if the shard should be activated again to get more sequence numbers.
    pub(super) fn is_low_on_numbers(&self) -> bool {
        self.next_number > self.halfway_number
    }

    /// Records that the existing entries may have had attempts that are missing from their stored history.
    pub(super) fn distrust_history(&mut self) {
        self.first_trusted_number = self.next_number;
    }

    pub(super) fn has_full_history(&self, id: &DeliveryId) -> bool {
        id.number >= self.first_trusted_number
    }

    fn receiver(&mut self, name: &str) -> &mut Receiver {
        if !self.receivers.contains_key(name) {
            self.receivers.insert(name.to_owned(), Receiver::new(name, self.concurrency));
        }
        self.receivers.get_mut(name).expect("the receiver was inserted above")
    }

    /// Returns the approximate number of undelivered entries for the module `receiver`.
    pub(super) fn pending(&self, receiver: &str) -> u64 {
        self.receivers.get(receiver).map_or(0, Receiver::pending)
    }

    /// Allocates a sequence number for an entry that is about to be committed.
    ///
    /// The caller must call [`Lanes::finish_save`] once the commit completes or is cancelled.
    pub(super) fn begin_save(&mut self, lane: &str, hash: u16) -> i64 {
        let number = self.next_number;
        self.next_number += 1;
        self.receiver(lane).change_bucket(hash, |bucket| bucket.unsaved.push(number));
        number
    }

    /// Records that the commit that wrote an entry has finished. `time` is the current cluster time.
    ///
    /// If `is_saved` is `false`, the outcome is unknown and the store is scanned to find out whether the entry exists.
    pub(super) fn finish_save(&mut self, entry: &Arc<OutboxEntry>, is_saved: bool, now: ShardTime, time: Timestamp) {
        let buffer_bytes = self.buffer_bytes;
        let DeliveryId { receiver: lane, method, .. } = &entry.id;
        let receiver = self.receiver(lane);
        let can_buffer = is_saved && receiver.lane.bytes < buffer_bytes;
        receiver.change_bucket(entry.id.hash(), |bucket| bucket.add(entry, can_buffer, now, time));
        receiver.count_added(method, u64::from(is_saved));
    }

    /// Schedules a scan for an entry that was probably written without passing through the lanes.
    pub(super) fn written(&mut self, lane: &str, method: &str, hash: u16, sent_at: Timestamp, now: ShardTime) {
        let receiver = self.receiver(lane);
        receiver.change_bucket(hash, |bucket| bucket.scan_at(now, Some(sent_at)));
        receiver.count_added(method, 1);
    }

    /// Records that an entry was ended in the store while it was waiting in its lane.
    pub(super) fn removed(&mut self, id: &DeliveryId, now: ShardTime) {
        self.reload(id, now);
        self.receiver(&id.receiver).count_delivered(&id.method);
    }

    /// Reads the bucket of an entry from the store again.
    pub(super) fn reload(&mut self, id: &DeliveryId, now: ShardTime) {
        self.receiver(&id.receiver).change_bucket(id.hash(), |bucket| bucket.reload(now));
    }

    /// Schedules a scan for replies to the keys with the given hash.
    pub(super) fn look_for_replies(&mut self, hash: u16, now: ShardTime) {
        self.receiver(REPLY_LANE).change_bucket(hash, |bucket| bucket.scan_at(now, None));
    }

    /// Discards all buffered entries and schedules a rescan, in case the stored entries have been modified.
    pub(super) fn invalidate(&mut self, now: ShardTime) {
        for receiver in self.receivers.values_mut() {
            receiver.invalidate(now);
        }
    }

    /// Resets the lanes from a summary of the shard's stored entries and schedules a scan of every bucket.
    pub(super) fn apply_summary(&mut self, buckets: &[BucketSummary], now: ShardTime, time: Timestamp) {
        self.invalidate(now);
        if self.uncounted_below.take().is_none() {
            self.reset_counts();
        }
        for BucketSummary { hash, receiver: lane, method, entries, oldest, dead_letters } in buckets {
            let receiver = self.receiver(lane);
            // Backdate the scan, so that the oldest entries are delivered first.
            let due = now.saturating_sub(time.saturating_duration_since(*oldest));
            receiver.change_bucket(*hash, |bucket| {
                bucket.scan_at(due, (*dead_letters == 0).then_some(*oldest));
                bucket.dead_letters.add(method, *dead_letters);
            });
            receiver.count_added(method, *entries);
        }
    }

    /// Returns the earliest time at which more work can be started.
    pub(super) fn next(&self) -> Option<ShardTime> {
        self.receivers.values().filter_map(Receiver::next).min()
    }

    /// Returns `true` if work that was due at `time` has not been started yet.
    pub(super) fn is_behind(&self, time: ShardTime) -> bool {
        self.receivers.values().any(|receiver| receiver.is_behind(time))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.receivers.values().all(Receiver::is_empty)
    }

    /// Returns `true` if the commit that writes an entry is still in flight.
    pub(super) fn is_unsaved(&self, id: &DeliveryId) -> bool {
        let bucket = self.receivers.get(&id.receiver).and_then(|receiver| receiver.lane.buckets.get(&id.hash()));
        bucket.is_some_and(|bucket| bucket.unsaved.contains(&id.number))
    }

    /// Returns the streams that have a deadline and a batch in flight.
    pub(super) fn running_deadlines(&self) -> BTreeSet<Vec<u8>> {
        self.running_deadlines.clone()
    }

    /// Claims the next piece of work that is due at `now`, if any.
    pub(super) fn begin(&mut self, now: ShardTime) -> Option<(LanePermit, LaneWork)> {
        let (permit, work) = self.receivers.values_mut().find_map(|receiver| receiver.begin(now, self.next_number))?;
        if let LaneWork::Batch(entries) = &work
            && entries[0].id.deadline().is_some()
        {
            self.running_deadlines.insert(entries[0].id.stream.clone());
        }
        Some((permit, work))
    }

    /// Stops counting a batch against its lane's concurrency limit, because it is stuck behind other calls.
    pub(super) fn stalled(&mut self, permit: &mut LanePermit) {
        self.receiver(&permit.lane).lane.stalled(permit);
    }

    /// Returns `true` if the lane cannot start anything until a batch like this one makes room.
    pub(super) fn is_full(&mut self, permit: &LanePermit) -> bool {
        self.receiver(&permit.lane).is_full()
    }

    /// Completes a page read and releases its permit.
    ///
    /// `page` is `None` if the read failed, and `time` is the current cluster time.
    pub(super) fn finish_read(
        &mut self,
        permit: &LanePermit,
        cursor: &BucketCursor,
        page: Option<EntryPage>,
        now: ShardTime,
        time: Timestamp,
    ) {
        if page.as_ref().is_some_and(|page| page.has_replies) {
            self.look_for_replies(permit.hash, now);
        }
        self.receiver(&permit.lane).change_lane(|lane| {
            lane.finish(permit, |bucket| match page {
                Some(page) => bucket.apply_page(cursor, page, now, time),
                None => bucket.read_failed(now),
            });
        });
    }

    /// Completes a batch and releases its permit. The first `delivered` entries have ended, and `status` applies to the
    /// next one.
    pub(super) fn finish_batch(
        &mut self,
        permit: &LanePermit,
        entries: &[Arc<OutboxEntry>],
        delivered: usize,
        status: StreamStatus,
        now: ShardTime,
    ) {
        let last = &entries[delivered.min(entries.len() - 1)].id;
        self.running_deadlines.remove(&last.stream);
        let receiver = self.receiver(&permit.lane);
        for entry in &entries[..delivered] {
            receiver.count_delivered(&entry.id.method);
        }
        receiver.change_lane(|lane| lane.finish(permit, |bucket| bucket.end_batch(last, status, now)));
    }

    /// Records the start or the end of an attempt.
    pub(super) fn set_running(&mut self, id: &DeliveryId, is_running: bool) {
        self.receiver(&id.receiver).count_running(&id.method, is_running);
    }

    /// Stops counting a running call as overdue. `next` is the time at which the next call of its batch was due.
    pub(super) fn exempt_from_lag(&mut self, id: &DeliveryId, next: Option<Timestamp>) {
        self.receiver(&id.receiver).change_bucket(id.hash(), |bucket| bucket.set_lagging(id, next));
    }

    pub(super) fn count_interruption(&mut self, id: &DeliveryId) {
        self.receiver(&id.receiver).count_interruption(&id.method);
    }

    /// Records the latest error in a lane, to be shown in status output.
    pub(super) fn failed(&mut self, lane: &str, method: Option<&str>, error: &str) {
        self.receiver(lane).record_error(method, error);
    }

    /// Returns a backlog summary for each receiver. `time` is the current cluster time.
    pub(super) fn describe(&self, now: ShardTime, time: Timestamp) -> Vec<Backlog> {
        let mut backlogs = Vec::new();
        for (name, receiver) in &self.receivers {
            let target = if name == REPLY_LANE { "(replies)" } else { name };
            backlogs.push(Backlog { target: target.to_owned(), ..receiver.describe(now, time) });
        }
        backlogs
    }
}

//! Scheduling of a shard's outbox entries. This module performs no I/O.
//!
//! ```text
//! lane (a receiving module) ─▶ bucket (a hash of sending keys) ─▶ stream (one sending key, one receiving key)
//! ```
//!
//! Entries within a stream are delivered in order, while different streams are delivered concurrently. New entries are
//! buffered in their bucket's inbox. If the inbox is full or a stream is blocked, the entries stay in the store and the
//! bucket schedules a paginated *scan* instead, which keeps memory usage independent of the backlog size.
//!
//! Buckets whose last delivery failed are limited to half of a lane's concurrency, so that one unavailable receiver
//! shard cannot starve the others.
//!
//! **Invariant:** an entry is added to an inbox only if all earlier entries in its stream are delivered, in flight or
//! already in the inbox.
//!
//! **Invariant:** an entry is never delivered while its commit is in flight, because retrying the commit would insert
//! it again.

mod bucket;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use outpost_proto::{admin::v1::Backlog, delivery::DeliveryKind, id::Timestamp};

use crate::store::{
    entry::OutboxEntry,
    outbox::{BucketSummary, EntryPage},
};
use bucket::{Bucket, min_option};
pub(super) use bucket::{BucketCursor, StreamStatus};

/// Time elapsed since the shard was started.
pub(super) type ShardTime = Duration;

#[derive(Debug)]
pub(super) struct Lanes {
    lanes: BTreeMap<String, ReceiverLane>,
    /// Maximum number of concurrent reads and batches per lane.
    concurrency: usize,
    /// Maximum size of the new entries buffered by each lane, in bytes.
    buffer_bytes: usize,
    /// Sequence number to assign to the next entry.
    next_number: i64,
    /// Sequence number at which half of the available ones have been used.
    halfway_number: i64,
}

#[derive(Debug, Default)]
struct ReceiverLane {
    /// Buckets indexed by key hash. They are boxed because most events insert and remove a bucket, which shifts the
    /// map's values.
    buckets: BTreeMap<u16, Box<Bucket>>,
    healthy: BucketQueue,
    failing: BucketQueue,
    /// Total size of the entries in all inboxes, in bytes.
    bytes: usize,
    /// Approximate number of undelivered entries.
    waiting: u64,
    delivered: u64,
    /// Error message from the most recent failed attempt.
    error: String,
}

#[derive(Debug, Default)]
struct BucketQueue {
    /// Buckets with pending work, ordered by due time.
    waiting: BTreeSet<(ShardTime, u16)>,
    running: usize,
}

/// A permit to run one read or batch for a bucket. Each permit counts against the lane's concurrency limit.
#[derive(Debug)]
pub(super) struct LanePermit {
    pub(super) receiver: String,
    pub(super) hash: u16,
    pub(super) has_failed: bool,
}

#[derive(Debug)]
pub(super) enum LaneWork {
    /// Read a page of the bucket's entries from the store. The caller must then call [`Lanes::finish_read`].
    Read(BucketCursor),
    /// Deliver entries from a single stream in order. The caller must then call [`Lanes::finish_batch`].
    Batch(Vec<Arc<OutboxEntry>>),
}

impl ReceiverLane {
    fn queue(&mut self, has_failed: bool) -> &mut BucketQueue {
        if has_failed { &mut self.failing } else { &mut self.healthy }
    }

    fn running(&self) -> usize {
        self.healthy.running + self.failing.running
    }

    /// Returns the due time and hash of the next bucket to process, or `None` if the lane is idle or at capacity.
    fn next(&self, concurrency: usize) -> Option<(ShardTime, u16)> {
        if self.running() >= concurrency {
            return None;
        }
        // Reserve half of the permits for healthy buckets, so that failing ones cannot starve them.
        if self.failing.running >= concurrency / 2 {
            return self.healthy.waiting.first().copied();
        }
        min_option(self.healthy.waiting.first(), self.failing.waiting.first()).copied()
    }

    /// Applies `change` to a bucket and updates the queues and byte count to match.
    fn change<T>(&mut self, hash: u16, change: impl FnOnce(&mut Bucket) -> T) -> T {
        let Self { buckets, healthy, failing, .. } = self;
        let bucket = buckets.entry(hash).or_default();
        let before = (bucket.due(), bucket.has_failed);
        self.bytes -= bucket.bytes();
        let changed = change(bucket);
        self.bytes += bucket.bytes();
        let after = (bucket.due(), bucket.has_failed);
        if before != after {
            if let (Some(at), has_failed) = before {
                let queue = if has_failed { &mut *failing } else { &mut *healthy };
                queue.waiting.remove(&(at, hash));
            }
            if let (Some(at), has_failed) = after {
                let queue = if has_failed { failing } else { healthy };
                queue.waiting.insert((at, hash));
            }
        }
        if bucket.is_empty() {
            buckets.remove(&hash);
        }
        if self.buckets.is_empty() {
            // The count is approximate, so reset it whenever the lane is known to be empty.
            self.waiting = 0;
            self.error.clear();
        }
        changed
    }
}

impl Lanes {
    pub(super) fn new(concurrency: usize, buffer_bytes: usize) -> Self {
        Self { lanes: BTreeMap::new(), concurrency, buffer_bytes, next_number: 0, halfway_number: i64::MAX }
    }

    /// Creates lanes for entries that the module writes in its own database transactions.
    ///
    /// These entries are numbered by the database and only become visible once committed, so they are always read from
    /// the store.
    pub(super) fn for_own_tables(concurrency: usize) -> Self {
        Self { next_number: i64::MAX, ..Self::new(concurrency, 0) }
    }

    /// Sets the sequence numbers to assign to new entries. They must be higher than those of all stored entries.
    pub(super) fn use_numbers(&mut self, numbers: Range<i64>) {
        self.next_number = self.next_number.max(numbers.start);
        self.halfway_number = numbers.start.midpoint(numbers.end);
    }

    /// Returns `true` if the shard should be activated again to get more sequence numbers.
    pub(super) fn is_low_on_numbers(&self) -> bool {
        self.next_number > self.halfway_number
    }

    fn lane(&mut self, receiver: &str) -> &mut ReceiverLane {
        if !self.lanes.contains_key(receiver) {
            self.lanes.insert(receiver.to_owned(), ReceiverLane::default());
        }
        self.lanes.get_mut(receiver).expect("the lane was inserted above")
    }

    /// Returns the approximate number of undelivered entries for `receiver`.
    pub(super) fn waiting(&self, receiver: &str) -> u64 {
        self.lanes.get(receiver).map_or(0, |lane| lane.waiting)
    }

    /// Allocates a sequence number for an entry that is about to be committed.
    ///
    /// The caller must call [`Lanes::finish_save`] once the commit completes or is cancelled.
    pub(super) fn begin_save(&mut self, receiver: &str, hash: u16) -> i64 {
        let number = self.next_number;
        self.next_number += 1;
        self.lane(receiver).change(hash, |bucket| bucket.unsaved.push(number));
        number
    }

    /// Records that an entry's commit has finished.
    ///
    /// If `is_saved` is `false`, the outcome is unknown and the store is scanned to find out whether the entry exists.
    pub(super) fn finish_save(&mut self, entry: Arc<OutboxEntry>, is_saved: bool, now: ShardTime) {
        let buffer_bytes = self.buffer_bytes;
        let lane = self.lane(&entry.id.receiver);
        let can_buffer = is_saved && lane.bytes < buffer_bytes;
        lane.waiting += u64::from(is_saved);
        lane.change(entry.id.hash(), |bucket| bucket.add(entry, can_buffer, now));
    }

    /// Schedules a scan for an entry that the module may have written in its own transaction.
    pub(super) fn written(&mut self, receiver: &str, hash: u16, sent_at: Timestamp, now: ShardTime) {
        let lane = self.lane(receiver);
        lane.waiting += 1;
        lane.change(hash, |bucket| bucket.scan_at(now, Some(sent_at)));
    }

    /// Discards all buffered entries and schedules a rescan, in case the stored entries have been modified.
    pub(super) fn invalidate(&mut self, now: ShardTime) {
        for lane in self.lanes.values_mut() {
            for hash in lane.buckets.keys().copied().collect::<Vec<_>>() {
                lane.change(hash, |bucket| bucket.invalidate(now));
            }
        }
    }

    /// Resets the lanes from a summary of the shard's stored entries and schedules a scan of every bucket.
    pub(super) fn apply_summary(&mut self, buckets: &[BucketSummary], now: ShardTime) {
        self.invalidate(now);
        for lane in self.lanes.values_mut() {
            lane.waiting = 0;
        }
        for summary in buckets {
            let lane = self.lane(&summary.receiver);
            lane.waiting += summary.entries;
            lane.change(summary.hash, |bucket| {
                bucket.scan_at(now, (summary.dead_letters == 0).then_some(summary.oldest));
                bucket.dead_letters = summary.dead_letters;
            });
        }
    }

    /// Returns the earliest time at which more work can be started.
    pub(super) fn next(&self) -> Option<ShardTime> {
        self.lanes.values().filter_map(|lane| lane.next(self.concurrency)).map(|(at, _)| at).min()
    }

    /// Claims the next piece of work that is due at `now`, if any.
    pub(super) fn begin(&mut self, now: ShardTime) -> Option<(LanePermit, LaneWork)> {
        for (receiver, lane) in &mut self.lanes {
            let Some((at, hash)) = lane.next(self.concurrency) else { continue };
            if at > now {
                continue;
            }
            let has_failed = lane.buckets[&hash].has_failed;
            lane.queue(has_failed).running += 1;
            let work = lane.change(hash, |bucket| match bucket.begin_batch(now) {
                Some(entries) => LaneWork::Batch(entries),
                None => LaneWork::Read(bucket.begin_read(at, self.next_number)),
            });
            return Some((LanePermit { receiver: receiver.clone(), hash, has_failed }, work));
        }
        None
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
        let lane = self.lane(&permit.receiver);
        lane.queue(permit.has_failed).running -= 1;
        lane.change(permit.hash, |bucket| match page {
            Some(page) => bucket.apply_page(cursor, page, now, time),
            None => bucket.read_failed(now),
        });
    }

    /// Completes a batch and releases its permit. `delivered` is the number of entries that were delivered
    /// successfully.
    pub(super) fn finish_batch(
        &mut self,
        permit: &LanePermit,
        stream: &[u8],
        delivered: u64,
        status: StreamStatus,
        now: ShardTime,
    ) {
        let lane = self.lane(&permit.receiver);
        lane.queue(permit.has_failed).running -= 1;
        lane.waiting = lane.waiting.saturating_sub(delivered);
        lane.delivered += delivered;
        lane.change(permit.hash, |bucket| bucket.end_batch(stream, status, now));
    }

    /// Records the latest delivery error for `receiver`, to be shown in status output.
    pub(super) fn failed(&mut self, receiver: &str, error: &str) {
        error.clone_into(&mut self.lane(receiver).error);
    }

    /// Returns a backlog summary for each lane. `time` is the current cluster time.
    pub(super) fn describe(&self, now: ShardTime, time: Timestamp) -> Vec<Backlog> {
        let mut backlogs = Vec::new();
        for (receiver, lane) in &self.lanes {
            let oldest = lane.buckets.values().filter_map(|bucket| bucket.oldest()).min();
            let next = if lane.running() > 0 { Some(now) } else { lane.next(usize::MAX).map(|(at, _)| at) };
            backlogs.push(Backlog {
                kind: DeliveryKind::Call.as_str().to_owned(),
                target: receiver.clone(),
                waiting: lane.waiting,
                dead_letters: lane.buckets.values().map(|bucket| bucket.dead_letters).sum(),
                delivered: lane.delivered,
                lag_ms: oldest.map(|oldest| time.millis_since(oldest)),
                error: lane.error.clone(),
                next_attempt_ms: next.map(|at| at.saturating_sub(now).as_millis() as u64),
            });
        }
        backlogs
    }
}

//! Decides which outbox entries of a shard are delivered next. Pure.
//!
//! ```text
//! lane (a receiving module) ─▶ bucket (a hash of sending keys) ─▶ stream (one sending key, one receiving key)
//! ```
//!
//! The entries of a stream are delivered in order, and different streams run concurrently. New entries wait in their bucket's
//! inbox. If that is full, or if a stream is blocked, the bucket only remembers when to *scan* the store, one page at a time. So
//! memory does not grow with the backlog. Buckets whose last delivery has failed may use only half of a lane, so a shard of the
//! receiver that is down leaves room for the others.
//!
//! **Invariant:** an inbox takes an entry only if each earlier entry of its stream is delivered, running, or in the inbox.
//!
//! **Invariant:** no entry is delivered while its save is in progress. A retry of that save would write it again.

mod bucket;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use outpost_proto::{admin::v1::Backlog, delivery::DeliveryKind, id::Timestamp};

use crate::store::{
    entry::Entry,
    outbox::{BucketSummary, EntryPage},
};
use bucket::{Bucket, least};
pub(super) use bucket::{Cursor, Rest};

/// A time since the shard's start.
pub(super) type Tick = Duration;

#[derive(Debug)]
pub(super) struct Lanes {
    lanes: BTreeMap<String, Lane>,
    /// The maximum number of reads and batches that a lane runs at a time.
    width: usize,
    /// The bytes of new entries that a lane keeps in memory.
    room: usize,
    /// The number of the next entry.
    next_number: i64,
}

#[derive(Debug, Default)]
struct Lane {
    /// Buckets come and go with each event, and the map shifts its values each time. So they are boxed.
    buckets: BTreeMap<u16, Box<Bucket>>,
    healthy: BucketQueue,
    troubled: BucketQueue,
    /// The bytes of the entries in the inboxes.
    bytes: usize,
    /// The approximate number of entries.
    waiting: u64,
    delivered: u64,
    /// The error of the last attempt that has failed.
    error: String,
}

#[derive(Debug, Default)]
struct BucketQueue {
    /// The buckets that have work, by its time.
    waiting: BTreeSet<(Tick, u16)>,
    running: usize,
}

/// A share of a lane's width, for work on one bucket.
#[derive(Debug)]
pub(super) struct Permit {
    pub(super) receiver: String,
    pub(super) hash: u16,
    pub(super) is_troubled: bool,
}

#[derive(Debug)]
pub(super) enum Work {
    /// Reads a page of the bucket from the store. [`Lanes::read_ends`] must follow.
    Read(Cursor),
    /// Delivers entries of one stream, in order. [`Lanes::batch_ends`] must follow.
    Batch(Vec<Arc<Entry>>),
}

impl Lane {
    fn queue(&mut self, is_troubled: bool) -> &mut BucketQueue {
        if is_troubled { &mut self.troubled } else { &mut self.healthy }
    }

    fn running(&self) -> usize {
        self.healthy.running + self.troubled.running
    }

    /// Returns the time and the hash of the next bucket that the lane has room for.
    fn next(&self, width: usize) -> Option<(Tick, u16)> {
        if self.running() >= width {
            return None;
        }
        if self.troubled.running >= width / 2 {
            return self.healthy.waiting.first().copied();
        }
        least(self.healthy.waiting.first(), self.troubled.waiting.first()).copied()
    }

    /// Changes a bucket, and keeps the queues and the byte count in step with it.
    fn change<T>(&mut self, hash: u16, change: impl FnOnce(&mut Bucket) -> T) -> T {
        let Self { buckets, healthy, troubled, .. } = self;
        let bucket = buckets.entry(hash).or_default();
        let before = (bucket.due(), bucket.is_troubled);
        self.bytes -= bucket.bytes();
        let changed = change(bucket);
        self.bytes += bucket.bytes();
        let after = (bucket.due(), bucket.is_troubled);
        if before != after {
            if let (Some(at), is_troubled) = before {
                let queue = if is_troubled { &mut *troubled } else { &mut *healthy };
                queue.waiting.remove(&(at, hash));
            }
            if let (Some(at), is_troubled) = after {
                let queue = if is_troubled { troubled } else { healthy };
                queue.waiting.insert((at, hash));
            }
        }
        if bucket.is_empty() {
            buckets.remove(&hash);
        }
        if self.buckets.is_empty() {
            self.waiting = 0;
            self.error.clear();
        }
        changed
    }
}

impl Lanes {
    pub(super) fn new(width: usize, room: usize) -> Self {
        Self { lanes: BTreeMap::new(), width, room, next_number: 0 }
    }

    /// Returns lanes whose entries are numbered by the database, and are visible only once they are committed.
    pub(super) fn of_others(width: usize) -> Self {
        Self { next_number: i64::MAX, ..Self::new(width, 0) }
    }

    fn lane(&mut self, receiver: &str) -> &mut Lane {
        if !self.lanes.contains_key(receiver) {
            self.lanes.insert(receiver.to_owned(), Lane::default());
        }
        self.lanes.get_mut(receiver).expect("it was just added")
    }

    /// Returns the approximate number of entries for a module.
    pub(super) fn waiting(&self, receiver: &str) -> u64 {
        self.lanes.get(receiver).map_or(0, |lane| lane.waiting)
    }

    /// Returns the number of an entry whose save begins. [`Lanes::save_ends`] must follow.
    pub(super) fn save_begins(&mut self, receiver: &str, hash: u16) -> i64 {
        let number = self.next_number;
        self.next_number += 1;
        self.lane(receiver).change(hash, |bucket| bucket.unsaved.push(number));
        number
    }

    /// Ends the save of an entry. Unless it `is_saved`, only the store knows whether it has the entry.
    pub(super) fn save_ends(&mut self, entry: Arc<Entry>, is_saved: bool, now: Tick) {
        let room = self.room;
        let lane = self.lane(&entry.id.receiver);
        let may_keep = is_saved && lane.bytes < room;
        lane.waiting += u64::from(is_saved);
        lane.change(entry.id.hash(), |bucket| bucket.add(entry, may_keep, now));
    }

    /// Notes that a module may have written an entry in its own transaction.
    pub(super) fn written(&mut self, receiver: &str, hash: u16, sent_at: Timestamp, now: Tick) {
        let lane = self.lane(receiver);
        lane.waiting += 1;
        lane.change(hash, |bucket| bucket.scan_at(now, Some(sent_at)));
    }

    /// Leaves all entries to the store, since somebody else may have changed them.
    pub(super) fn forget(&mut self, now: Tick) {
        for lane in self.lanes.values_mut() {
            for hash in lane.buckets.keys().copied().collect::<Vec<_>>() {
                lane.change(hash, |bucket| bucket.forget(now));
            }
        }
    }

    /// Takes a summary of all that the store has for the shard. Each bucket is then scanned.
    pub(super) fn surveyed(&mut self, buckets: &[BucketSummary], now: Tick) {
        self.forget(now);
        for lane in self.lanes.values_mut() {
            lane.waiting = 0;
        }
        for summary in buckets {
            self.next_number = self.next_number.max(summary.last_number.saturating_add(1));
            let lane = self.lane(&summary.receiver);
            lane.waiting += summary.entries;
            lane.change(summary.hash, |bucket| {
                bucket.scan_at(now, (summary.dead_letters == 0).then_some(summary.oldest));
                bucket.dead_letters = summary.dead_letters;
            });
        }
    }

    /// Returns the time of the next work that may start.
    pub(super) fn next(&self) -> Option<Tick> {
        self.lanes.values().filter_map(|lane| lane.next(self.width)).map(|(at, _)| at).min()
    }

    /// Starts work that is due.
    pub(super) fn begin(&mut self, now: Tick) -> Option<(Permit, Work)> {
        for (receiver, lane) in &mut self.lanes {
            let Some((at, hash)) = lane.next(self.width) else { continue };
            if at > now {
                continue;
            }
            let is_troubled = lane.buckets[&hash].is_troubled;
            lane.queue(is_troubled).running += 1;
            let work = lane.change(hash, |bucket| match bucket.begin_batch(now) {
                Some(entries) => Work::Batch(entries),
                None => Work::Read(bucket.begin_read(at, self.next_number)),
            });
            return Some((Permit { receiver: receiver.clone(), hash, is_troubled }, work));
        }
        None
    }

    /// Ends a read. `page` is `None` if it has failed. `time` is the cluster's time.
    pub(super) fn read_ends(
        &mut self,
        permit: &Permit,
        cursor: &Cursor,
        page: Option<EntryPage>,
        now: Tick,
        time: Timestamp,
    ) {
        let lane = self.lane(&permit.receiver);
        lane.queue(permit.is_troubled).running -= 1;
        lane.change(permit.hash, |bucket| match page {
            Some(page) => bucket.take_page(cursor, page, now, time),
            None => bucket.read_failed(now),
        });
    }

    /// Ends the batch of a stream, which has `delivered` some of its entries.
    pub(super) fn batch_ends(&mut self, permit: &Permit, stream: &[u8], delivered: u64, rest: Rest, now: Tick) {
        let lane = self.lane(&permit.receiver);
        lane.queue(permit.is_troubled).running -= 1;
        lane.waiting = lane.waiting.saturating_sub(delivered);
        lane.delivered += delivered;
        lane.change(permit.hash, |bucket| bucket.end_batch(stream, rest, now));
    }

    /// Notes an error for operators.
    pub(super) fn failed(&mut self, receiver: &str, error: &str) {
        error.clone_into(&mut self.lane(receiver).error);
    }

    /// Describes each lane for operators. `time` is the cluster's time.
    pub(super) fn describe(&self, now: Tick, time: Timestamp) -> Vec<Backlog> {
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

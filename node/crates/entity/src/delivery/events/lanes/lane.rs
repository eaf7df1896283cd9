//! Schedules the buckets of one lane. This module performs no I/O.
//!
//! Buckets whose last delivery failed are limited to half of the lane's concurrency, so that one unavailable receiver
//! shard cannot starve the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use outpost_store::entry::OutboxEntry;

use super::bucket::{Bucket, BucketCursor, ShardTime, min_option};

#[derive(Debug)]
pub(super) struct Lane {
    name: Arc<str>,
    /// Buckets indexed by key hash. They are boxed because most events insert and remove a bucket, which shifts the
    /// map's values.
    pub(super) buckets: BTreeMap<u16, Box<Bucket>>,
    healthy: BucketQueue,
    failing: BucketQueue,
    /// Number of batches that no longer count toward the concurrency limit.
    stalled: usize,
    /// Total size of the entries in all inboxes, in bytes.
    pub(super) bytes: usize,
}

#[derive(Debug, Default)]
struct BucketQueue {
    /// Buckets with pending work, ordered by due time.
    waiting: BTreeSet<(ShardTime, u16)>,
    running: usize,
}

/// A permit to run one read or batch for a bucket. Each permit counts against the lane's concurrency limit.
#[derive(Debug)]
pub(in crate::delivery::events) struct LanePermit {
    pub(in crate::delivery::events) lane: Arc<str>,
    pub(in crate::delivery::events) hash: u16,
    pub(in crate::delivery::events) has_failed: bool,
    is_stalled: bool,
}

#[derive(Debug)]
pub(in crate::delivery::events) enum LaneWork {
    /// Read a page of the bucket's entries from the store. The caller must then call `Lanes::finish_read`.
    Read(BucketCursor),
    /// Deliver entries from a single stream in order. The caller must then call `Lanes::finish_batch`.
    Batch(Vec<Arc<OutboxEntry>>),
}

impl Lane {
    pub(super) fn new(name: Arc<str>) -> Self {
        Self {
            name,
            buckets: BTreeMap::new(),
            healthy: BucketQueue::default(),
            failing: BucketQueue::default(),
            stalled: 0,
            bytes: 0,
        }
    }

    fn queue(&mut self, has_failed: bool) -> &mut BucketQueue {
        if has_failed { &mut self.failing } else { &mut self.healthy }
    }

    /// Returns the number of reads and batches that count toward the concurrency limit.
    fn running(&self) -> usize {
        self.healthy.running + self.failing.running
    }

    pub(super) fn permits(&self) -> usize {
        self.running() + self.stalled
    }

    /// Returns the due time of the oldest work that has not been started, regardless of any limits.
    pub(super) fn earliest(&self) -> Option<ShardTime> {
        min_option(self.healthy.waiting.first(), self.failing.waiting.first()).map(|(at, _)| *at)
    }

    /// Returns the due time and hash of the next bucket to process, or `None` if the lane is idle or at capacity.
    pub(super) fn next(&self, concurrency: usize) -> Option<(ShardTime, u16)> {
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
    pub(super) fn change<T>(&mut self, hash: u16, change: impl FnOnce(&mut Bucket) -> T) -> T {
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
        changed
    }

    /// Claims the lane's next piece of work.
    pub(super) fn begin(
        &mut self,
        concurrency: usize,
        now: ShardTime,
        next_number: i64,
    ) -> Option<(LanePermit, LaneWork)> {
        let (at, hash) = self.next(concurrency)?;
        let has_failed = self.buckets[&hash].has_failed;
        self.queue(has_failed).running += 1;
        let work = self.change(hash, |bucket| match bucket.begin_batch(now) {
            Some(entries) => LaneWork::Batch(entries),
            None => LaneWork::Read(bucket.begin_read(at, next_number)),
        });
        Some((LanePermit { lane: Arc::clone(&self.name), hash, has_failed, is_stalled: false }, work))
    }

    pub(super) fn stalled(&mut self, permit: &mut LanePermit) {
        if !permit.is_stalled {
            permit.is_stalled = true;
            self.queue(permit.has_failed).running -= 1;
            self.stalled += 1;
        }
    }

    /// Releases a permit, and applies the result of its work to the bucket.
    pub(super) fn finish(&mut self, permit: &LanePermit, change: impl FnOnce(&mut Bucket)) {
        if permit.is_stalled {
            self.stalled -= 1;
        } else {
            self.queue(permit.has_failed).running -= 1;
        }
        self.change(permit.hash, change);
    }
}

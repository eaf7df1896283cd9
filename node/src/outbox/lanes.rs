//! Decides which entries of a shard are delivered next. Pure.
//!
//! Each method has a *lane*, so no receiver delays another. A lane has a *bucket* for each hash of keys that has entries.
//! One *visit* at a time delivers a bucket's entries, in their order. It gets new entries from memory, and all others from
//! the store. So the memory has a bound, however long the backlog is. Buckets whose last visit has met an error may have only half
//! of a lane's visits. So a shard of the receiver that is down leaves room for the keys of the others.
//!
//! **Invariant:** a bucket takes an entry into memory only if the store has no earlier one that memory lacks.
//!
//! **Invariant:** no visit delivers an entry whose save is under way. A second attempt of that save would write it again.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};

use outpost_proto::admin::v1::Backlog;

use crate::store::{
    entry::{Entry, EntryId},
    outbox::BucketSummary,
};

/// The bytes of entries that a lane keeps in memory, for each visit that it may have at a time.
const ROOM: usize = 16 << 10;

/// A time since the shard's start.
pub(crate) type Tick = Duration;

#[derive(Debug)]
pub(crate) struct Lanes {
    lanes: BTreeMap<String, Lane>,
    /// The most visits of a lane at a time.
    width: usize,
    /// The number of the next entry.
    next_number: i64,
}

#[derive(Debug, Default)]
struct Lane {
    buckets: BTreeMap<u16, Bucket>,
    healthy: BucketQueue,
    troubled: BucketQueue,
    /// The bytes of the entries in memory.
    bytes: usize,
    /// About the number of entries.
    waiting: u64,
    delivered: u64,
    /// The error of the last attempt that has failed.
    error: String,
}

#[derive(Debug, Default)]
struct BucketQueue {
    /// The buckets that wait for a visit, by its time.
    waiting: BTreeSet<(Tick, u16)>,
    visits: usize,
}

#[derive(Debug, Default)]
struct Bucket {
    /// The entries that the next visit gets from memory.
    inbox: Vec<Arc<Entry>>,
    /// Whether the store may have entries that the inbox lacks, or a visit reads them.
    is_stored: bool,
    /// The time of the next visit.
    due: Option<Tick>,
    /// The time of the oldest entry that is not parked, in milliseconds since 1970.
    oldest_ms: Option<u64>,
    /// A visit that is under way keeps the time of its oldest entry here.
    visit: Option<Option<u64>>,
    parked: u64,
    /// Whether the last visit has met an error, and has left an entry for the next one.
    is_troubled: bool,
    /// The numbers of the entries whose save is under way.
    unsaved: Vec<i64>,
}

/// The turn of a bucket. [`Lanes::end`] must end it.
#[derive(Debug)]
pub(crate) struct Visit {
    pub(crate) method: String,
    pub(crate) hash: u16,
    /// The entries to deliver. If there are none, the store has them.
    pub(crate) entries: Vec<Arc<Entry>>,
    pub(crate) is_troubled: bool,
    next_number: i64,
    unsaved: Vec<i64>,
}

impl Visit {
    /// Returns whether the save of an entry had ended when the visit began. Any other entry gets a later visit.
    pub(crate) fn may_deliver(&self, id: &EntryId) -> bool {
        id.number < self.next_number && !self.unsaved.contains(&id.number)
    }
}

/// All that a visit has left in the store, and has learned.
#[derive(Debug, Default)]
pub(crate) struct Remainder {
    /// The pause before an entry is due.
    pause: Option<Duration>,
    oldest_ms: Option<u64>,
    pub(crate) parked: u64,
    pub(crate) delivered: u64,
    /// Whether an entry waits since an attempt has failed.
    pub(crate) is_troubled: bool,
}

impl Remainder {
    /// Asks for another visit, for an entry of this time.
    pub(crate) fn again(&mut self, pause: Duration, at_ms: i64) {
        self.pause = least(self.pause, Some(pause));
        self.oldest_ms = least(self.oldest_ms, Some(at_ms.cast_unsigned()));
    }
}

fn least<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    one.into_iter().chain(other).min()
}

impl Bucket {
    /// Returns the time at which the bucket is in its lane's queue.
    fn queued(&self) -> Option<Tick> {
        self.due.filter(|_| self.visit.is_none())
    }

    fn ask_for_visit(&mut self, at: Tick, oldest_ms: Option<u64>) {
        self.due = least(self.due, Some(at));
        self.oldest_ms = least(self.oldest_ms, oldest_ms);
    }

    /// Leaves all entries to the store.
    fn leave_to_store(&mut self) {
        self.inbox = Vec::new();
        self.is_stored = true;
    }

    fn is_empty(&self) -> bool {
        self.due.is_none() && self.visit.is_none() && !self.is_stored && self.unsaved.is_empty()
    }

    fn bytes(&self) -> usize {
        self.inbox.iter().map(|entry| entry.size()).sum()
    }
}

impl Lane {
    fn queue(&mut self, is_troubled: bool) -> &mut BucketQueue {
        if is_troubled { &mut self.troubled } else { &mut self.healthy }
    }

    /// Returns the time and the hash of the next visit that the lane has room for.
    fn next(&self, width: usize) -> Option<(Tick, u16)> {
        let troubled = self.troubled.waiting.first().filter(|_| self.troubled.visits < width / 2);
        let next = least(self.healthy.waiting.first(), troubled).copied();
        next.filter(|_| self.healthy.visits + self.troubled.visits < width)
    }

    fn change<T>(&mut self, hash: u16, change: impl FnOnce(&mut Bucket) -> T) -> T {
        let mut bucket = self.buckets.remove(&hash).unwrap_or_default();
        if let Some(at) = bucket.queued() {
            self.queue(bucket.is_troubled).waiting.remove(&(at, hash));
        }
        self.bytes -= bucket.bytes();
        let changed = change(&mut bucket);
        self.bytes += bucket.bytes();
        self.queue(bucket.is_troubled).waiting.extend(bucket.queued().map(|at| (at, hash)));
        if !bucket.is_empty() {
            self.buckets.insert(hash, bucket);
        }
        if self.buckets.is_empty() {
            self.waiting = 0;
            self.error.clear();
        }
        changed
    }
}

impl Lanes {
    pub(crate) fn new(width: usize) -> Self {
        Self { lanes: BTreeMap::new(), width, next_number: 0 }
    }

    /// Makes lanes whose entries are numbered by the database, and are seen only once they are committed.
    pub(crate) fn of_others(width: usize) -> Self {
        Self { next_number: i64::MAX, ..Self::new(width) }
    }

    fn lane(&mut self, method: &str) -> &mut Lane {
        if !self.lanes.contains_key(method) {
            self.lanes.insert(method.to_owned(), Lane::default());
        }
        self.lanes.get_mut(method).expect("it is there")
    }

    /// Returns about how many entries wait for a method.
    pub(crate) fn waiting(&self, method: &str) -> u64 {
        self.lanes.get(method).map_or(0, |lane| lane.waiting)
    }

    /// Returns the number of an entry whose save begins. [`Lanes::save_ends`] must follow.
    pub(crate) fn save_begins(&mut self, method: &str, hash: u16) -> i64 {
        let number = self.next_number;
        self.next_number += 1;
        self.lane(method).change(hash, |bucket| bucket.unsaved.push(number));
        number
    }

    /// Ends the save of an entry. Unless it `is_saved`, only the store knows whether it has the entry.
    pub(crate) fn save_ends(&mut self, entry: Arc<Entry>, is_saved: bool, now: Tick) {
        let room = self.width * ROOM;
        let lane = self.lane(&entry.id.method);
        let fits = lane.bytes < room;
        lane.waiting += u64::from(is_saved);
        lane.change(entry.id.hash(), |bucket| {
            bucket.unsaved.retain(|number| *number != entry.id.number);
            bucket.ask_for_visit(now, Some(entry.at_ms.cast_unsigned()));
            // The time of each change grows with the inbox.
            if is_saved && fits && !bucket.is_stored && bucket.bytes() < ROOM {
                bucket.inbox.push(entry);
            } else {
                bucket.leave_to_store();
            }
        });
    }

    /// Notes that somebody else may have written an entry.
    pub(crate) fn written(&mut self, method: &str, hash: u16, at_ms: u64, now: Tick) {
        let lane = self.lane(method);
        lane.waiting += 1;
        lane.change(hash, |bucket| {
            bucket.leave_to_store();
            bucket.ask_for_visit(now, Some(at_ms));
        });
    }

    /// Takes all that the store has of the shard. Each bucket then gets a visit that reads the store.
    pub(crate) fn surveyed(&mut self, buckets: &[BucketSummary], now: Tick) {
        for lane in self.lanes.values_mut() {
            lane.waiting = 0;
            for hash in lane.buckets.keys().copied().collect::<Vec<_>>() {
                lane.change(hash, |bucket| {
                    bucket.leave_to_store();
                    bucket.ask_for_visit(now, None);
                    bucket.parked = 0;
                });
            }
        }
        for summary in buckets {
            self.next_number = self.next_number.max(summary.last_number.saturating_add(1));
            let lane = self.lane(&summary.method);
            lane.waiting += summary.entries;
            lane.change(summary.hash, |bucket| {
                bucket.leave_to_store();
                bucket.ask_for_visit(now, (summary.parked == 0).then_some(summary.oldest_ms));
                bucket.parked = summary.parked;
            });
        }
    }

    /// Returns the time of the next visit that may begin.
    pub(crate) fn next(&self) -> Option<Tick> {
        self.lanes.values().filter_map(|lane| lane.next(self.width)).map(|(at, _)| at).min()
    }

    /// Begins a visit that is due.
    pub(crate) fn begin(&mut self, now: Tick) -> Option<Visit> {
        let Self { lanes, width, next_number } = self;
        lanes.iter_mut().find_map(|(method, lane)| {
            let (_, hash) = lane.next(*width).filter(|(at, _)| *at <= now)?;
            let visit = lane.change(hash, |bucket| {
                bucket.due = None;
                bucket.visit = Some(bucket.oldest_ms.take());
                Visit {
                    method: method.clone(),
                    hash,
                    entries: mem::take(&mut bucket.inbox),
                    is_troubled: bucket.is_troubled,
                    next_number: *next_number,
                    unsaved: bucket.unsaved.clone(),
                }
            });
            lane.queue(visit.is_troubled).visits += 1;
            Some(visit)
        })
    }

    /// Notes an error for operators.
    pub(crate) fn failed(&mut self, method: &str, error: &str) {
        error.clone_into(&mut self.lane(method).error);
    }

    /// Ends a visit. One that was cut short has no remainder, and is made again after `pause`.
    pub(crate) fn end(&mut self, visit: &Visit, remainder: Option<Remainder>, pause: Duration, now: Tick) {
        let lane = self.lane(&visit.method);
        lane.queue(visit.is_troubled).visits -= 1;
        if let Some(remainder) = &remainder {
            lane.waiting = lane.waiting.saturating_sub(remainder.delivered);
            lane.delivered += remainder.delivered;
        }
        lane.change(visit.hash, |bucket| {
            let oldest_ms = bucket.visit.take().flatten();
            let Some(remainder) = remainder else {
                bucket.leave_to_store();
                return bucket.ask_for_visit(now + pause, oldest_ms);
            };
            bucket.parked = remainder.parked;
            bucket.is_troubled = remainder.is_troubled;
            if let Some(pause) = remainder.pause {
                bucket.ask_for_visit(now + pause, remainder.oldest_ms);
            }
            if remainder.pause.is_some() || remainder.parked > 0 {
                bucket.leave_to_store();
            } else if bucket.due.is_none() {
                bucket.is_stored = false;
            }
        });
    }

    /// Describes each lane for operators. `now_ms` is the time since 1970.
    pub(crate) fn describe(&self, now_ms: u64) -> Vec<Backlog> {
        let describe = |(method, lane): (&String, &Lane)| {
            let active = lane.buckets.values().filter(|bucket| bucket.due.is_some() || bucket.visit.is_some());
            let oldest = active.map(|bucket| least(bucket.oldest_ms, bucket.visit.flatten()).unwrap_or(now_ms));
            Backlog {
                method: method.clone(),
                waiting: lane.waiting,
                parked: lane.buckets.values().map(|bucket| bucket.parked).sum(),
                delivered: lane.delivered,
                lag_ms: oldest.min().map(|oldest_ms| now_ms.saturating_sub(oldest_ms)),
                error: lane.error.clone(),
            }
        };
        self.lanes.iter().map(describe).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Tick = Tick::ZERO;

    fn entry(lanes: &mut Lanes, method: &str, key: &str) -> Arc<Entry> {
        let mut id = EntryId { method: method.to_owned(), key: key.into(), ..EntryId::default() };
        id.number = lanes.save_begins(method, id.hash());
        Arc::new(Entry { id, ..Entry::default() })
    }

    fn send(lanes: &mut Lanes, method: &str, key: &str) {
        let entry = entry(lanes, method, key);
        lanes.save_ends(entry, true, NOW);
    }

    #[test]
    fn entries_behind_a_parked_one_stay_in_the_store_and_others_pass() {
        let mut lanes = Lanes::new(4);
        send(&mut lanes, "mail", "ada");
        let first = lanes.begin(NOW).unwrap();
        send(&mut lanes, "mail", "ada");
        assert!(lanes.begin(NOW).is_none(), "a bucket has one visit at a time");
        lanes.end(&first, Some(Remainder { parked: 1, ..Remainder::default() }), NOW, NOW);
        assert!(lanes.begin(NOW).unwrap().entries.is_empty());
        send(&mut lanes, "mail", "bob");
        assert_eq!(lanes.begin(NOW).unwrap().entries.len(), 1);
    }

    #[test]
    fn stuck_lane_keeps_its_memory_and_delays_no_other() {
        let mut lanes = Lanes::new(2);
        for key in 0..10_000 {
            send(&mut lanes, "mail", &key.to_string());
        }
        assert_eq!(std::iter::from_fn(|| lanes.begin(NOW)).count(), 2);
        assert!(lanes.lanes["mail"].bytes < 3 * ROOM);
        assert_eq!(lanes.waiting("mail"), 10_000);
        send(&mut lanes, "billing", "ada");
        assert_eq!(lanes.begin(NOW).unwrap().method, "billing");
    }

    #[test]
    fn troubled_buckets_leave_half_of_a_lane_to_the_others() {
        let mut lanes = Lanes::new(4);
        for key in 0..100 {
            send(&mut lanes, "mail", &key.to_string());
            let visit = std::iter::from_fn(|| lanes.begin(NOW)).find(|visit| !visit.is_troubled).unwrap();
            lanes.end(
                &visit,
                Some(Remainder { is_troubled: true, pause: Some(NOW), ..Remainder::default() }),
                NOW,
                NOW,
            );
        }
        assert_eq!(lanes.lanes["mail"].troubled.visits, 2);
    }

    #[test]
    fn visit_leaves_an_entry_whose_save_is_under_way_to_a_later_one() {
        let mut lanes = Lanes::new(4);
        let doubtful = entry(&mut lanes, "mail", "ada");
        lanes.save_ends(Arc::clone(&doubtful), false, NOW);
        let earlier = entry(&mut lanes, "mail", "ada");
        let visit = lanes.begin(NOW).unwrap();
        lanes.save_ends(Arc::clone(&earlier), true, NOW);
        let later = entry(&mut lanes, "mail", "ada");
        assert_eq!([&doubtful, &earlier, &later].map(|entry| visit.may_deliver(&entry.id)), [true, false, false]);
        lanes.end(&visit, Some(Remainder::default()), NOW, NOW);
        let next = lanes.begin(NOW).unwrap();
        assert!(next.entries.is_empty() && next.may_deliver(&earlier.id));
    }
}

//! Shares the concurrency for one receiving module among its lanes, and counts its calls. This module performs no I/O.
//!
//! Lanes take turns. A busy lane only gets another permit while it has fewer than are still free, so slow lanes leave
//! room for the others. This is the dynamic threshold of Choudhury and Hahne, "Dynamic queue length thresholds for
//! shared-memory packet switches" (1998). The last permits are reserved for lanes that have none.
//!
//! Throttled keys cannot use up the permits. Once half of them are taken, a lane that has to wait for a rate limit is
//! parked without one. The shared lane doesn't compete with the dedicated ones at all.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use indexmap::IndexMap;
use outpost_proto::{
    admin::v1::{Backlog, MethodBacklog},
    delivery::DeliveryKind,
    id::Timestamp,
};

use super::{
    bucket::{Bucket, ShardTime, min_option},
    lane::{Lane, LanePermit, LaneWork},
};

/// Total number of permits, as a multiple of the concurrency of one lane.
const TOTAL_FACTOR: usize = 4;
/// Number of permits that busy lanes share, as a multiple of the concurrency of one lane.
const SHARED_FACTOR: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Receiver {
    lanes: BTreeMap<Arc<str>, Lane>,
    /// The lanes that can start work, ordered by their next turn.
    queue: BTreeSet<(ShardTime, Arc<str>)>,
    concurrency: usize,
    /// Number of permits that all lanes hold.
    permits: usize,
    /// Total size of the entries in all inboxes, in bytes.
    pub(super) bytes: usize,
    /// Statistics by method path. Those that can be derived from the lanes are only filled in for a report.
    methods: BTreeMap<String, MethodBacklog>,
    /// Error message from the most recent failure.
    error: String,
}

impl Receiver {
    pub(super) fn new(concurrency: usize) -> Self {
        Self { concurrency, ..Self::default() }
    }

    /// Applies `change` to a lane and updates the queue and the totals to match.
    pub(super) fn change_lane<T>(&mut self, name: &str, change: impl FnOnce(&mut Lane) -> T) -> T {
        if !self.lanes.contains_key(name) {
            let name: Arc<str> = name.into();
            self.lanes.insert(Arc::clone(&name), Lane::new(name));
        }
        let lane = self.lanes.get_mut(name).expect("the lane was inserted above");
        let before = lane.next_turn(self.concurrency);
        self.bytes -= lane.bytes;
        self.permits -= lane.permits();
        let changed = change(lane);
        self.bytes += lane.bytes;
        self.permits += lane.permits();
        let after = lane.next_turn(self.concurrency);
        if before != after {
            if let Some(at) = before {
                self.queue.remove(&(at, Arc::clone(&lane.name)));
            }
            if let Some(at) = after {
                self.queue.insert((at, Arc::clone(&lane.name)));
            }
        }
        if lane.buckets.is_empty() {
            self.lanes.remove(name);
        }
        if self.lanes.is_empty() {
            // The counts are approximate, so reset them whenever the backlog is known to be empty.
            self.reset_counts();
            self.error.clear();
        }
        changed
    }

    pub(super) fn change_bucket(&mut self, lane: &str, hash: u16, change: impl FnOnce(&mut Bucket)) {
        self.change_lane(lane, |lane| lane.change(hash, change));
    }

    pub(super) fn invalidate(&mut self, now: ShardTime) {
        for name in self.lanes.keys().cloned().collect::<Vec<_>>() {
            self.change_lane(&name, |lane| {
                lane.parked_until = None;
                for hash in lane.buckets.keys().copied().collect::<Vec<_>>() {
                    lane.change(hash, |bucket| bucket.invalidate(now));
                }
            });
        }
    }

    pub(super) fn bucket(&self, lane: &str, hash: u16) -> Option<&Bucket> {
        Some(self.lanes.get(lane)?.buckets.get(&hash)?)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lanes.is_empty()
    }

    fn is_full(&self) -> bool {
        self.permits >= TOTAL_FACTOR * self.concurrency
    }

    pub(super) fn is_contended(&self) -> bool {
        self.permits >= TOTAL_FACTOR * self.concurrency / 2
    }

    /// Returns `true` if a batch of the given lane should give up its permit instead of waiting.
    pub(super) fn is_crowded(&self, lane: &str) -> bool {
        self.is_full() || self.lanes.get(lane).is_some_and(|lane| lane.parked_until.is_some())
    }

    /// Returns the first lane in the queue that may have another permit.
    fn next_lane(&self) -> Option<(ShardTime, &Arc<str>)> {
        // The name of the shared lane is a prefix of all other names, so it comes first.
        let shared = self
            .lanes
            .values()
            .next()
            .filter(|lane| lane.method().is_none() && lane.permits() < TOTAL_FACTOR * self.concurrency);
        let shared = shared.and_then(|lane| Some((lane.next_turn(self.concurrency)?, &lane.name)));
        if self.is_full() {
            return shared;
        }
        let first = self.queue.iter().find(|(_, name)| {
            let running = self.lanes[name].running();
            running == 0 || self.permits + running < SHARED_FACTOR * self.concurrency
        });
        min_option(shared, first.map(|(at, name)| (*at, name)))
    }

    pub(super) fn next(&self) -> Option<ShardTime> {
        self.next_lane().map(|(at, _)| at)
    }

    pub(super) fn is_behind(&self, time: ShardTime) -> bool {
        self.lanes.values().any(|lane| lane.earliest().is_some_and(|at| at <= time))
    }

    pub(super) fn begin(&mut self, now: ShardTime, next_number: i64) -> Option<(LanePermit, LaneWork)> {
        let (at, name) = self.next_lane()?;
        if at > now {
            return None;
        }
        let name = Arc::clone(name);
        let concurrency = self.concurrency;
        self.change_lane(&name, |lane| lane.begin(concurrency, now, next_number))
    }

    fn method(&mut self, path: &str) -> &mut MethodBacklog {
        if !self.methods.contains_key(path) {
            self.methods.insert(path.to_owned(), MethodBacklog { method: path.to_owned(), ..Default::default() });
        }
        self.methods.get_mut(path).expect("the method was inserted above")
    }

    pub(super) fn pending(&self) -> u64 {
        self.methods.values().map(|method| method.pending).sum()
    }

    pub(super) fn reset_counts(&mut self) {
        for method in self.methods.values_mut() {
            method.pending = 0;
        }
        for lane in self.lanes.values_mut() {
            lane.pending = 0;
        }
    }

    pub(super) fn count_added(&mut self, lane: &str, method: &str, count: u64) {
        self.method(method).pending += count;
        if let Some(lane) = self.lanes.get_mut(lane) {
            lane.pending += count;
        }
    }

    pub(super) fn count_delivered(&mut self, lane: &str, method: &str) {
        let method = self.method(method);
        method.delivered += 1;
        method.pending = method.pending.saturating_sub(1);
        if method.pending == 0 {
            method.error.clear();
        }
        if let Some(lane) = self.lanes.get_mut(lane) {
            lane.pending = lane.pending.saturating_sub(1);
        }
    }

    pub(super) fn count_running(&mut self, method: &str, is_running: bool) {
        let method = self.method(method);
        method.running = if is_running { method.running + 1 } else { method.running - 1 };
    }

    pub(super) fn count_interruption(&mut self, method: &str) {
        self.method(method).interrupted += 1;
    }

    pub(super) fn record_error(&mut self, method: Option<&str>, error: &str) {
        error.clone_into(&mut self.error);
        if let Some(method) = method {
            error.clone_into(&mut self.method(method).error);
        }
    }

    /// Returns a summary of the backlog, without its target. `time` is the current cluster time.
    pub(super) fn describe(&self, now: ShardTime, time: Timestamp) -> Backlog {
        let mut methods = self.methods.clone();
        // The lag of each method that has dedicated lanes, and of the shared lane.
        let mut lags: IndexMap<Option<&str>, Option<u64>> = IndexMap::new();
        let mut next = None;
        for lane in self.lanes.values() {
            // A delayed call has no lag until it is due.
            let oldest = lane.buckets.values().filter_map(|bucket| bucket.oldest()).min();
            let lag_ms = oldest.filter(|oldest| *oldest <= time).map(|oldest| time.millis_since(oldest));
            lags.entry(lane.method()).and_modify(|max| *max = lag_ms.max(*max)).or_insert(lag_ms);
            for bucket in lane.buckets.values() {
                for (path, count) in bucket.dead_letters.iter() {
                    let method = methods.entry(path.to_owned()).or_default();
                    path.clone_into(&mut method.method);
                    method.dead_letters += count;
                }
            }
            let is_throttled = lane.throttled_until.is_some() || lane.parked_until.is_some();
            if is_throttled && let Some(method) = lane.method().and_then(|path| methods.get_mut(path)) {
                method.throttled += lane.pending;
            }
            let is_active = lane.permits() > lane.blocked;
            let due = lane.throttled_until.or(lane.earliest().max(lane.parked_until));
            next = min_option(next, if is_active { Some(now) } else { due });
        }
        for method in methods.values_mut() {
            // An attempt on a previous owner doesn't hold a permit here.
            if method.running > 0 {
                next = Some(now);
            }
            method.pending = method.pending.max(method.dead_letters);
            method.throttled =
                method.throttled.min(method.pending.saturating_sub(method.running + method.dead_letters));
            if method.pending == 0 {
                method.error.clear();
            }
            if method.pending > method.dead_letters {
                method.lag_ms = lags.get(&Some(&*method.method)).or(lags.get(&None)).copied().flatten();
            }
        }
        Backlog {
            kind: DeliveryKind::Call.as_str().to_owned(),
            target: String::new(),
            waiting: methods.values().map(|method| method.pending).sum(),
            dead_letters: methods.values().map(|method| method.dead_letters).sum(),
            delivered: methods.values().map(|method| method.delivered).sum(),
            lag_ms: lags.into_values().max().flatten(),
            error: self.error.clone(),
            next_attempt_ms: next.map(|at| at.saturating_sub(now).as_millis() as u64),
            methods: methods.into_values().collect(),
        }
    }
}

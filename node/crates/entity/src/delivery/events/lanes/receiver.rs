//! The lane for one receiving module, along with the statistics of its calls. This module performs no I/O.

use std::collections::BTreeMap;

use outpost_proto::{
    admin::v1::{Backlog, MethodBacklog},
    delivery::DeliveryKind,
    id::Timestamp,
};

use super::{
    bucket::{Bucket, ShardTime},
    lane::{Lane, LanePermit, LaneWork},
};

/// Maximum number of permits including the stalled ones, as a multiple of the lane's concurrency.
const TOTAL_FACTOR: usize = 4;

#[derive(Debug)]
pub(super) struct Receiver {
    pub(super) lane: Lane,
    concurrency: usize,
    /// Statistics by method path. Those that can be derived from the lane are only filled in for a report.
    methods: BTreeMap<String, MethodBacklog>,
    /// Error message from the most recent failure.
    error: String,
}

impl Receiver {
    pub(super) fn new(name: &str, concurrency: usize) -> Self {
        Self { lane: Lane::new(name.into()), concurrency, methods: BTreeMap::new(), error: String::new() }
    }

    pub(super) fn change_lane(&mut self, change: impl FnOnce(&mut Lane)) {
        change(&mut self.lane);
        if self.is_empty() {
            // The counts are approximate, so reset them whenever the backlog is known to be empty.
            self.reset_counts();
            self.error.clear();
        }
    }

    pub(super) fn change_bucket(&mut self, hash: u16, change: impl FnOnce(&mut Bucket)) {
        self.change_lane(|lane| lane.change(hash, change));
    }

    pub(super) fn invalidate(&mut self, now: ShardTime) {
        for hash in self.lane.buckets.keys().copied().collect::<Vec<_>>() {
            self.change_bucket(hash, |bucket| bucket.invalidate(now));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lane.buckets.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.lane.permits() >= TOTAL_FACTOR * self.concurrency
    }

    /// Returns the due time of the next work that the lane has room for.
    pub(super) fn next(&self) -> Option<ShardTime> {
        if self.is_full() {
            return None;
        }
        self.lane.next(self.concurrency).map(|(at, _)| at)
    }

    pub(super) fn is_behind(&self, time: ShardTime) -> bool {
        self.lane.earliest().is_some_and(|at| at <= time)
    }

    pub(super) fn begin(&mut self, now: ShardTime, next_number: i64) -> Option<(LanePermit, LaneWork)> {
        if self.next()? > now {
            return None;
        }
        self.lane.begin(self.concurrency, now, next_number)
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
    }

    pub(super) fn count_added(&mut self, method: &str, count: u64) {
        self.method(method).pending += count;
    }

    pub(super) fn count_delivered(&mut self, method: &str) {
        let method = self.method(method);
        method.delivered += 1;
        method.pending = method.pending.saturating_sub(1);
        if method.pending == 0 {
            method.error.clear();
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
        for bucket in self.lane.buckets.values() {
            for (path, count) in bucket.dead_letters.iter() {
                let method = methods.entry(path.to_owned()).or_default();
                path.clone_into(&mut method.method);
                method.dead_letters += count;
            }
        }
        // A delayed call has no lag until it is due.
        let oldest = self.lane.buckets.values().filter_map(|bucket| bucket.oldest()).min();
        let lag_ms = oldest.filter(|oldest| *oldest <= time).map(|oldest| time.millis_since(oldest));
        let mut next = if self.lane.permits() > 0 { Some(now) } else { self.lane.earliest() };
        for method in methods.values_mut() {
            // An attempt on a previous owner doesn't hold a permit here.
            if method.running > 0 {
                next = Some(now);
            }
            method.pending = method.pending.max(method.dead_letters);
            if method.pending == 0 {
                method.error.clear();
            }
            if method.pending > method.dead_letters {
                method.lag_ms = lag_ms;
            }
        }
        Backlog {
            kind: DeliveryKind::Call.as_str().to_owned(),
            target: String::new(),
            waiting: methods.values().map(|method| method.pending).sum(),
            dead_letters: methods.values().map(|method| method.dead_letters).sum(),
            delivered: methods.values().map(|method| method.delivered).sum(),
            lag_ms,
            error: self.error.clone(),
            next_attempt_ms: next.map(|at| at.saturating_sub(now).as_millis() as u64),
            methods: methods.into_values().collect(),
        }
    }
}

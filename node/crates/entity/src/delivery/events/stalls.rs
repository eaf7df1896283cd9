//! Keeps calls that pile up on one receiving key from using up a lane. This module performs no I/O.

use indexmap::IndexMap;
use outpost_proto::shard::Key;
use parking_lot::Mutex;

/// A lane, and the routing key of a call in it.
type LaneKey = (String, Key);

/// The number of slow attempts that are running for each key.
#[derive(Debug, Default)]
pub(super) struct SlowKeys(Mutex<IndexMap<LaneKey, usize>>);

/// Counts an attempt as slow until it is dropped.
pub(super) struct SlowAttempt<'a> {
    keys: &'a SlowKeys,
    key: LaneKey,
    /// Whether other slow attempts for the key were already running.
    pub(super) is_piled_up: bool,
}

impl SlowKeys {
    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub(super) fn count(&self, lane: &str, key: Key) -> usize {
        self.0.lock().get(&(lane.to_owned(), key)).copied().unwrap_or_default()
    }

    pub(super) fn add(&self, lane: &str, key: Key) -> SlowAttempt<'_> {
        let key = (lane.to_owned(), key);
        let mut counts = self.0.lock();
        let count = counts.entry(key.clone()).or_default();
        *count += 1;
        SlowAttempt { keys: self, key, is_piled_up: *count > 1 }
    }
}

impl Drop for SlowAttempt<'_> {
    fn drop(&mut self) {
        let mut counts = self.keys.0.lock();
        match counts.get_mut(&self.key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(counts.swap_remove(&self.key)),
        }
    }
}

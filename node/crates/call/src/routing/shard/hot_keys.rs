//! Finds a module's most frequently called keys using bounded memory. Keys are counted only while an operator is
//! watching.
//!
//! This uses the Misra-Gries sketch ("Finding Repeated Elements", 1982). With `k` counters, each count is
//! underestimated by less than `1/k` of the total number of calls. The same bound holds when sketches from several
//! nodes are summed.

use std::sync::atomic::{AtomicBool, Ordering};

use indexmap::IndexMap;
use outpost_proto::shard::Key;
use parking_lot::Mutex;
use slab::Slab;

/// Number of counters in a sketch.
const COUNTERS: usize = 128;

type Sketch = IndexMap<Key, u64>;

#[derive(Debug, Default)]
pub struct HotKeys {
    is_watched: AtomicBool,
    /// One sketch per active watcher.
    sketches: Mutex<Slab<Sketch>>,
}

impl HotKeys {
    /// Counts a call for `key` that originates on this node.
    #[inline]
    pub fn count(&self, key: &[u8]) {
        if self.is_watched.load(Ordering::Relaxed) {
            self.add(&Key::new(key));
        }
    }

    #[cold]
    fn add(&self, key: &Key) {
        for (_, sketch) in self.sketches.lock().iter_mut() {
            *sketch.entry(key.clone()).or_default() += 1;
            // When the sketch overflows, decrement every counter. Rare keys drop to zero and are removed, while
            // frequent keys survive.
            if sketch.len() > COUNTERS {
                sketch.retain(|_, count| {
                    *count -= 1;
                    *count > 0
                });
            }
        }
    }

    /// Starts counting calls. Counting stops when the returned guard is dropped.
    pub fn watch(&self) -> HotKeysWatch<'_> {
        let mut sketches = self.sketches.lock();
        self.is_watched.store(true, Ordering::Relaxed);
        HotKeysWatch { keys: self, index: sketches.insert(Sketch::new()) }
    }
}

pub struct HotKeysWatch<'a> {
    keys: &'a HotKeys,
    index: usize,
}

impl HotKeysWatch<'_> {
    pub fn end(self) -> Sketch {
        std::mem::take(&mut self.keys.sketches.lock()[self.index])
    }
}

impl Drop for HotKeysWatch<'_> {
    fn drop(&mut self) {
        let mut sketches = self.keys.sketches.lock();
        sketches.remove(self.index);
        self.keys.is_watched.store(!sketches.is_empty(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_key_stands_out_among_many() {
        let keys = HotKeys::default();
        keys.count(b"ada");
        let watch = keys.watch();
        for call in 0..10_000_u32 {
            keys.count(if call % 20 == 0 { Key::new("ada") } else { Key::new(&call) }.as_bytes());
        }
        let sketch = watch.end();
        assert!(sketch.len() <= COUNTERS);
        assert!((500 - 10_000 / COUNTERS as u64..=500).contains(&sketch[&Key::new("ada")]), "{sketch:?}");
        assert!(!keys.is_watched.load(Ordering::Relaxed));
    }
}

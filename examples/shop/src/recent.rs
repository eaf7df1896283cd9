//! A bounded map with first-in, first-out eviction.

use std::collections::{HashMap, VecDeque};

use serde::{Deserialize, Serialize};

/// A map that evicts its oldest entry when it is full.
///
/// The map is serialized as a list of pairs in insertion order, so the eviction order is preserved across a move.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(from = "Vec<(String, V)>", into = "Vec<(String, V)>", bound(serialize = "V: Clone + Serialize"))]
pub struct BoundedMap<V> {
    values: HashMap<String, V>,
    oldest_first: VecDeque<String>,
}

impl<V> Default for BoundedMap<V> {
    fn default() -> Self {
        Self { values: HashMap::new(), oldest_first: VecDeque::new() }
    }
}

impl<V> BoundedMap<V> {
    pub(crate) fn get(&self, key: &str) -> Option<&V> {
        self.values.get(key)
    }

    /// Inserts a value, then evicts the oldest entries until at most `capacity` remain.
    ///
    /// Replacing the value of an existing key does not change its position in the eviction order. A `capacity` of 0 is
    /// treated as 1.
    pub(crate) fn insert(&mut self, key: String, value: V, capacity: usize) {
        if self.values.insert(key.clone(), value).is_none() {
            self.oldest_first.push_back(key);
        }
        // Several entries may have to be evicted if the capacity was reduced since the last insertion.
        while self.oldest_first.len() > capacity.max(1) {
            let Some(oldest) = self.oldest_first.pop_front() else { return };
            self.values.remove(&oldest);
        }
    }

    /// Removes a key and returns its value. This takes O(n) time.
    pub(crate) fn remove(&mut self, key: &str) -> Option<V> {
        let value = self.values.remove(key)?;
        self.oldest_first.retain(|known| known != key);
        Some(value)
    }

    /// Returns an iterator over the entries, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &V)> {
        self.oldest_first.iter().filter_map(|key| self.values.get_key_value(key))
    }
}

impl<V> From<Vec<(String, V)>> for BoundedMap<V> {
    fn from(oldest_first: Vec<(String, V)>) -> Self {
        let mut recent = Self::default();
        for (key, value) in oldest_first {
            recent.insert(key, value, usize::MAX);
        }
        recent
    }
}

impl<V: Clone> From<BoundedMap<V>> for Vec<(String, V)> {
    fn from(recent: BoundedMap<V>) -> Self {
        recent.iter().map(|(key, value)| (key.clone(), value.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_entry_is_evicted_first() {
        let mut recent = BoundedMap::default();
        for (key, value) in [("a", 1), ("b", 2), ("a", 3), ("c", 4)] {
            recent.insert(key.into(), value, 2);
        }
        assert_eq!([recent.get("a"), recent.get("b"), recent.get("c")], [None, Some(&2), Some(&4)]);
    }

    #[test]
    fn remove_frees_capacity() {
        let mut recent = BoundedMap::default();
        recent.insert("a".into(), 1, 2);
        recent.insert("b".into(), 2, 2);
        assert_eq!(recent.remove("a"), Some(1));
        recent.insert("c".into(), 3, 2);
        assert_eq!([recent.get("a"), recent.get("b"), recent.get("c")], [None, Some(&2), Some(&3)]);
    }

    #[test]
    fn round_trip_preserves_eviction_order() {
        let mut recent = BoundedMap::default();
        for key in ["b", "c", "a"] {
            recent.insert(key.into(), key.to_owned(), 10);
        }
        let mut copy = BoundedMap::from(Vec::from(recent));
        copy.insert("d".into(), "d".to_owned(), 2);
        let left: Vec<&String> = copy.iter().map(|(key, _)| key).collect();
        assert_eq!(left, ["a", "d"]);
    }
}

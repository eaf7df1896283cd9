//! A bounded map that forgets its oldest entries.

use std::collections::{HashMap, VecDeque};

use serde::{Deserialize, Serialize};

/// The latest values by key. When the map is full, a new value replaces the oldest one.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(from = "Vec<(String, V)>", into = "Vec<(String, V)>", bound(serialize = "V: Clone + Serialize"))]
pub struct Recent<V> {
    values: HashMap<String, V>,
    oldest_first: VecDeque<String>,
}

impl<V> Default for Recent<V> {
    fn default() -> Self {
        Self { values: HashMap::new(), oldest_first: VecDeque::new() }
    }
}

impl<V> Recent<V> {
    pub(crate) fn get(&self, key: &str) -> Option<&V> {
        self.values.get(key)
    }

    /// Inserts a value, and forgets the oldest ones beyond `capacity`. A known key keeps its age. A `capacity` of 0
    /// counts as 1.
    pub(crate) fn insert(&mut self, key: String, value: V, capacity: usize) {
        if self.values.insert(key.clone(), value).is_none() {
            self.oldest_first.push_back(key);
        }
        // More than one value must go if the capacity was larger before.
        while self.oldest_first.len() > capacity.max(1) {
            let Some(oldest) = self.oldest_first.pop_front() else { return };
            self.values.remove(&oldest);
        }
    }

    /// Removes a key. The time is proportional to the number of entries.
    pub(crate) fn remove(&mut self, key: &str) -> Option<V> {
        let value = self.values.remove(key)?;
        self.oldest_first.retain(|known| known != key);
        Some(value)
    }

    /// Iterates over all entries, the oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &V)> {
        self.oldest_first.iter().filter_map(|key| self.values.get_key_value(key))
    }
}

impl<V> From<Vec<(String, V)>> for Recent<V> {
    fn from(oldest_first: Vec<(String, V)>) -> Self {
        let mut recent = Self::default();
        for (key, value) in oldest_first {
            recent.insert(key, value, usize::MAX);
        }
        recent
    }
}

impl<V: Clone> From<Recent<V>> for Vec<(String, V)> {
    fn from(recent: Recent<V>) -> Self {
        recent.iter().map(|(key, value)| (key.clone(), value.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_entry_is_dropped_first() {
        let mut recent = Recent::default();
        for (key, value) in [("a", 1), ("b", 2), ("a", 3), ("c", 4)] {
            recent.insert(key.into(), value, 2);
        }
        assert_eq!([recent.get("a"), recent.get("b"), recent.get("c")], [None, Some(&2), Some(&4)]);
    }

    #[test]
    fn removed_entry_leaves_room_for_another() {
        let mut recent = Recent::default();
        recent.insert("a".into(), 1, 2);
        recent.insert("b".into(), 2, 2);
        assert_eq!(recent.remove("a"), Some(1));
        recent.insert("c".into(), 3, 2);
        assert_eq!([recent.get("a"), recent.get("b"), recent.get("c")], [None, Some(&2), Some(&3)]);
    }

    #[test]
    fn reloaded_entries_are_dropped_in_the_same_order() {
        let mut recent = Recent::default();
        for key in ["b", "c", "a"] {
            recent.insert(key.into(), key.to_owned(), 10);
        }
        let mut copy = Recent::from(Vec::from(recent));
        copy.insert("d".into(), "d".to_owned(), 2);
        let left: Vec<&String> = copy.iter().map(|(key, _)| key).collect();
        assert_eq!(left, ["a", "d"]);
    }
}

//! Memory accounting for entities. Each module has a single limit on each node.
//!
//! A shard can only evict its own entities, because saving them requires entering its gate. Each shard is therefore
//! entitled to an equal share of the limit. Once the limit is reached, shards below their share continue to accept new
//! keys while shards above it evict.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

/// Combined memory usage of all of a module's shards on this node.
#[derive(Debug)]
pub(crate) struct NodeMemory {
    pub(crate) limit: u64,
    bytes: AtomicU64,
    shards: AtomicU64,
}

impl NodeMemory {
    pub(crate) fn new(limit: u64) -> Self {
        Self { limit, bytes: AtomicU64::new(0), shards: AtomicU64::new(0) }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes.load(Relaxed) >= self.limit
    }

    fn share(&self) -> u64 {
        (self.limit / self.shards.load(Relaxed)).max(1)
    }
}

/// Memory usage of a single shard.
///
/// A shard only starts counting toward the node's total the first time it checks for capacity, and stops when it is
/// dropped. This keeps the copies prepared by a move, split or restart from taking capacity away from the active
/// shards.
#[derive(Debug, Default)]
pub(crate) struct ShardMemory {
    bytes: u64,
    node: Option<Arc<NodeMemory>>,
}

impl ShardMemory {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn set_bytes(&mut self, bytes: u64) {
        if let Some(node) = &self.node {
            // `fetch_add` wraps on overflow, so adding the wrapped difference also works when the shard shrinks.
            node.bytes.fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
        }
        self.bytes = bytes;
    }

    /// Returns `true` if the shard has capacity for a new key.
    pub(crate) fn has_capacity(&mut self, node: &Arc<NodeMemory>, has_store: bool) -> bool {
        self.join(node);
        !node.is_full() || has_store && self.bytes < node.share()
    }

    /// Returns the number of bytes that a full shard should evict.
    ///
    /// Eviction aims for 10% below the limit or the shard's share. This headroom means that most calls don't have to
    /// wait for an eviction.
    pub(crate) fn excess(&mut self, node: &Arc<NodeMemory>) -> u64 {
        self.join(node);
        excess_bytes(node.bytes.load(Relaxed), node.limit).min(excess_bytes(self.bytes, node.share()))
    }

    fn join(&mut self, node: &Arc<NodeMemory>) {
        if self.node.is_none() {
            node.shards.fetch_add(1, Relaxed);
            node.bytes.fetch_add(self.bytes, Relaxed);
            self.node = Some(Arc::clone(node));
        }
    }
}

impl Drop for ShardMemory {
    fn drop(&mut self) {
        if let Some(node) = &self.node {
            node.shards.fetch_sub(1, Relaxed);
            node.bytes.fetch_sub(self.bytes, Relaxed);
        }
    }
}

/// Returns the number of bytes that must be freed to drop below 90% of `limit`.
fn excess_bytes(bytes: u64, limit: u64) -> u64 {
    bytes.saturating_sub(limit / 10 * 9) + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_shard_evicts_in_favor_of_a_small_one_at_the_limit() {
        let node = Arc::new(NodeMemory::new(1000));
        let mut large = ShardMemory::default();
        let mut small = ShardMemory::default();
        large.set_bytes(990);
        assert!(large.has_capacity(&node, true), "a shard should be able to use spare capacity beyond its share");
        small.set_bytes(10);
        assert!(!small.has_capacity(&node, false));
        assert!(small.has_capacity(&node, true));
        assert!(!large.has_capacity(&node, true));
        assert_eq!(large.excess(&node), 101);
        large.set_bytes(889);
        assert!(small.has_capacity(&node, false));
    }

    #[test]
    fn shards_stop_at_their_share_when_a_large_shard_does_not_evict() {
        let node = Arc::new(NodeMemory::new(1000));
        let mut shards: [ShardMemory; 10] = Default::default();
        for shard in &mut shards {
            shard.join(&node);
        }
        for shard in &mut shards {
            while shard.has_capacity(&node, true) {
                shard.set_bytes(shard.bytes() + 10);
            }
        }
        assert_eq!(shards[0].bytes(), 1000);
        assert_eq!(node.bytes.load(Relaxed), 1900);
        drop(shards);
        assert_eq!(node.bytes.load(Relaxed), 0);
    }
}

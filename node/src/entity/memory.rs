//! Counts the bytes of a module's entities on a node, against one limit for all its shards.
//!
//! A shard can evict only its own entities. So while the node is full, each shard has a claim to an equal share: a shard
//! below it takes new keys, and the shards above it make the room.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

/// The memory of all shards of a module on this node.
#[derive(Debug)]
pub(super) struct NodeMemory {
    pub(super) limit: u64,
    bytes: AtomicU64,
    shards: AtomicU64,
}

impl NodeMemory {
    pub(super) fn new(limit: u64) -> Self {
        Self { limit, bytes: AtomicU64::new(0), shards: AtomicU64::new(0) }
    }

    fn share(&self) -> u64 {
        (self.limit / self.shards.load(Relaxed)).max(1)
    }
}

/// The memory of one shard. It counts for the node from the shard's first need of room, until it is dropped. So the copies
/// that a move, a split or a restart prepares take no room from the shards that serve.
#[derive(Debug, Default)]
pub(super) struct ShardMemory {
    bytes: u64,
    node: Option<Arc<NodeMemory>>,
}

impl ShardMemory {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn set_bytes(&mut self, bytes: u64) {
        if let Some(node) = &self.node {
            // The sum wraps too, so this subtracts if the shard has shrunk.
            node.bytes.fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
        }
        self.bytes = bytes;
    }

    /// Returns whether the shard may take a new key.
    pub(super) fn has_room(&mut self, node: &Arc<NodeMemory>, has_store: bool) -> bool {
        self.join(node);
        node.bytes.load(Relaxed) < node.limit || has_store && self.bytes < node.share()
    }

    /// Returns the bytes that a shard without room should evict. It goes a tenth below the limit or its share, so that few
    /// calls wait for an eviction.
    pub(super) fn excess(&mut self, node: &Arc<NodeMemory>) -> u64 {
        self.join(node);
        above(node.bytes.load(Relaxed), node.limit).min(above(self.bytes, node.share()))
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

/// Returns the bytes that must go to get below nine tenths of a limit.
fn above(bytes: u64, limit: u64) -> u64 {
    bytes.saturating_sub(limit / 10 * 9) + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_shard_of_a_full_node_makes_room_for_a_small_one() {
        let node = Arc::new(NodeMemory::new(1000));
        let mut large = ShardMemory::default();
        let mut small = ShardMemory::default();
        large.set_bytes(990);
        assert!(large.has_room(&node, true), "a shard may use what the others leave");
        small.set_bytes(10);
        assert!(!small.has_room(&node, false));
        assert!(small.has_room(&node, true));
        assert!(!large.has_room(&node, true));
        assert_eq!(large.excess(&node), 101);
        large.set_bytes(889);
        assert!(small.has_room(&node, false));
    }

    #[test]
    fn shards_stop_at_their_share_while_a_large_one_evicts_nothing() {
        let node = Arc::new(NodeMemory::new(1000));
        let mut shards: [ShardMemory; 10] = Default::default();
        for shard in &mut shards {
            shard.join(&node);
        }
        for shard in &mut shards {
            while shard.has_room(&node, true) {
                shard.set_bytes(shard.bytes() + 10);
            }
        }
        assert_eq!(shards[0].bytes(), 1000);
        assert_eq!(node.bytes.load(Relaxed), 1900);
        drop(shards);
        assert_eq!(node.bytes.load(Relaxed), 0);
    }
}

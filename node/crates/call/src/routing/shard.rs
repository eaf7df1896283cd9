//! Call routing for sharded modules. Each call is sent to the shard that owns its key.
//!
//! ```text
//! handle ─ reads the key field ───────────────┐                        ┌─▶ slot of cart/0 ─▶ here, or a link
//! ingress, node ─ first_message ─ key_field ──┴─ hash ─▶ slot of cart ─┴─▶ slot of cart/1 ─┬─▶ slot of cart/1.0
//!                                                                                          └─▶ slot of cart/1.1
//! ```
//!
//! Shards are split but never merged, so their slots form an append-only tree that calls can traverse without locking.
//! Once a call reaches its shard's slot, it follows the same path as any other call. An unsharded module is a tree with
//! a single shard.

pub(crate) mod fan_out;
pub(crate) mod first_message;
pub(crate) mod hot_keys;
pub mod key_field;

use outpost_proto::shard::HashRange;

/// The shard or shards that a call is addressed to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ShardAddress {
    /// The shard that owns the call's key, identified by the key's hash.
    Key(u16),
    /// An arbitrary shard, identified by a hash that the originating node picked.
    Any(u16),
    /// Every shard in the given hash range.
    Each(HashRange),
}

impl ShardAddress {
    /// Returns the hash if the call is addressed to a single shard.
    pub(crate) fn hash(self) -> Option<u16> {
        match self {
            Self::Key(hash) | Self::Any(hash) => Some(hash),
            Self::Each(_) => None,
        }
    }

    /// Returns the hash range to send to the next node, or `None` if that node can derive it from the request.
    pub(crate) fn range_to_forward(self) -> Option<HashRange> {
        match self {
            Self::Key(_) => None,
            Self::Any(hash) => Some(HashRange::of(hash)),
            Self::Each(range) => Some(range),
        }
    }
}

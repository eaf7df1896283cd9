//! Sends each call of a sharded module to the shard of its key.
//!
//! ```text
//! handle ─ reads the key field ───────────────┐                        ┌─▶ slot of cart/0 ─▶ here, or a link
//! ingress, node ─ first_message ─ key_field ──┴─ hash ─▶ slot of cart ─┴─▶ slot of cart/1 ─┬─▶ slot of cart/1.0
//!                                                                                          └─▶ slot of cart/1.1
//! ```
//!
//! Shards only ever split. So their slots form a tree that only grows, and a call walks down without a lock. From its
//! shard's slot on, a call takes the same path as any other. A module that is not sharded is a tree of one shard.

pub(crate) mod fan_out;
pub(crate) mod first_message;
pub(crate) mod hot_keys;
pub(crate) mod key_field;

use outpost_proto::shard::HashRange;

/// The shards that a call is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Address {
    /// The shard of the call's key, by the key's hash.
    Key(u16),
    /// The shard of a hash that the first node has chosen.
    Any(u16),
    /// All shards in a range.
    Each(HashRange),
}

impl Address {
    /// Returns the hash of a call that is for one shard.
    pub(crate) fn hash(self) -> Option<u16> {
        match self {
            Self::Key(hash) | Self::Any(hash) => Some(hash),
            Self::Each(_) => None,
        }
    }

    /// Returns the range that the next node must be told, since it can't find the range in the request.
    pub(crate) fn range_to_tell(self) -> Option<HashRange> {
        match self {
            Self::Key(_) => None,
            Self::Any(hash) => Some(HashRange::of(hash)),
            Self::Each(range) => Some(range),
        }
    }
}

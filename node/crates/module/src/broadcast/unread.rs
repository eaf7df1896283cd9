//! Memory accounting for messages that local subscribers have not read yet.

use std::{
    any::Any,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

/// Maximum total encoded size of unread messages on a node. A message shared by several inboxes is counted once.
pub(super) const MAX_UNREAD_BYTES: usize = 64 << 20;
/// Estimated per-message overhead in bytes, which ensures that empty messages also count toward the limit.
const OVERHEAD: usize = 128;

/// A type-erased message.
pub(super) type ErasedMessage = Arc<dyn Any + Send + Sync>;

/// Tracks the total size and ordering of unread messages on a node.
#[derive(Debug, Default)]
pub struct UnreadTracker {
    bytes: AtomicUsize,
    /// Position of the most recent message or gap. Positions define a total order over all inbox entries on the node.
    position: AtomicU64,
}

/// A message held by one or more inboxes. Its size counts toward the limit until it is dropped.
#[derive(Debug)]
pub(super) struct UnreadMessage {
    pub(super) message: ErasedMessage,
    bytes: usize,
    unread: Arc<UnreadTracker>,
}

impl UnreadTracker {
    pub(super) fn track(self: &Arc<Self>, message: ErasedMessage, encoded_len: usize) -> Arc<UnreadMessage> {
        let bytes = encoded_len + OVERHEAD;
        self.bytes.fetch_add(bytes, Relaxed);
        Arc::new(UnreadMessage { message, bytes, unread: Arc::clone(self) })
    }

    pub fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Allocates the position for a new inbox entry.
    pub(super) fn advance(&self) -> u64 {
        self.position.fetch_add(1, Relaxed) + 1
    }

    /// Returns the most recently allocated position. All future entries will have a greater one.
    pub(super) fn position(&self) -> u64 {
        self.position.load(Relaxed)
    }
}

impl Drop for UnreadMessage {
    fn drop(&mut self) {
        self.unread.bytes.fetch_sub(self.bytes, Relaxed);
    }
}

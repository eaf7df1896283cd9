//! Accounts for the memory of the messages that subscribers on this node have not read yet.

use std::{
    any::Any,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

/// The limit for all unread messages of a node, in encoded bytes. A message counts once, however many inboxes hold it.
pub(super) const MAX_UNREAD_BYTES: usize = 64 << 20;
/// The approximate cost of a message beyond its encoded size. Without it, empty messages would be free.
const OVERHEAD: usize = 128;

/// A message without its type.
pub(crate) type AnyMessage = Arc<dyn Any + Send + Sync>;

/// The unread messages of a node.
#[derive(Debug, Default)]
pub(crate) struct Unread {
    bytes: AtomicUsize,
    /// The position of the last message or gap. Positions order all deliveries on this node.
    position: AtomicU64,
}

/// A message that is in at least one inbox. It counts towards the limit until it is dropped.
#[derive(Debug)]
pub(super) struct UnreadMessage {
    pub(super) message: AnyMessage,
    bytes: usize,
    unread: Arc<Unread>,
}

impl Unread {
    pub(super) fn track(self: &Arc<Self>, message: AnyMessage, encoded_len: usize) -> Arc<UnreadMessage> {
        let bytes = encoded_len + OVERHEAD;
        self.bytes.fetch_add(bytes, Relaxed);
        Arc::new(UnreadMessage { message, bytes, unread: Arc::clone(self) })
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Returns the position for a new delivery.
    pub(super) fn advance(&self) -> u64 {
        self.position.fetch_add(1, Relaxed) + 1
    }

    /// Returns a position that no delivery so far exceeds, and that each later one does.
    pub(super) fn position(&self) -> u64 {
        self.position.load(Relaxed)
    }
}

impl Drop for UnreadMessage {
    fn drop(&mut self) {
        self.unread.bytes.fetch_sub(self.bytes, Relaxed);
    }
}

//! The per-subscriber queue of unread messages.

use std::{
    collections::VecDeque,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use parking_lot::Mutex;

use super::unread::{ErasedMessage, UnreadMessage};

/// Maximum number of unread messages per inbox. Messages are shared, so each entry only takes up two words.
const MAX_UNREAD: usize = 1024;
/// Capacity that an inbox retains once it has been drained.
const IDLE_CAPACITY: usize = 16;

/// Error returned when a subscriber may have missed messages.
///
/// The subscription remains usable. To recover, read the current state again and continue receiving.
///
/// A gap can occur for any of the following reasons:
///
/// - The subscriber fell too far behind. The limits are 1,024 unread messages per subscriber and 64 MiB per node.
/// - A connection between two nodes was lost or established. While it is down, there is a gap every five seconds.
/// - The outcome of the sender's commit is unknown.
/// - State changed without a message being sent, for example during an import or a restore. The deletion of a key
///   prefix only affects the subscribers of keys with that prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("subscriber may have missed broadcast messages")]
#[non_exhaustive]
pub struct Gap;

/// Determines which unread messages an inbox retains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retention {
    All,
    /// Retains only the most recent message. Used when every message contains the complete state.
    Latest,
}

/// An inbox entry, which is either a message or a gap.
#[derive(Debug, Clone)]
pub(super) struct InboxEntry {
    /// Sequence number of this entry across all inboxes on the node.
    pub(super) position: u64,
    pub(super) item: Result<Arc<UnreadMessage>, Gap>,
}

#[derive(Debug)]
pub struct SubscriberInbox {
    retention: Retention,
    queue: Mutex<InboxState>,
}

#[derive(Debug, Default)]
struct InboxState {
    deliveries: VecDeque<InboxEntry>,
    /// Position of the last entry that the subscriber consumed.
    read_up_to: u64,
    reader: Option<Waker>,
}

impl InboxState {
    fn ends_with_gap(&self) -> bool {
        self.deliveries.back().is_some_and(|last| last.item.is_err())
    }

    /// Replaces all entries with a single gap at the position of the last entry.
    fn collapse(&mut self) {
        if let Some(InboxEntry { position, .. }) = self.deliveries.pop_back() {
            self.deliveries = VecDeque::from([InboxEntry { position, item: Err(Gap) }]);
        }
    }
}

impl SubscriberInbox {
    pub(super) fn new(retention: Retention) -> Self {
        Self { retention, queue: Mutex::default() }
    }

    /// Appends an entry. If the inbox is full, its contents are first replaced with a gap.
    ///
    /// Returns `true` if this introduced a new gap for the subscriber.
    pub(super) fn push(&self, delivery: InboxEntry) -> bool {
        let mut queue = self.queue.lock();
        let mut is_new_gap = false;
        if delivery.item.is_ok() && self.retention == Retention::Latest {
            // Never overwrite a gap. The missed message may have come from another node and be newer than this one.
            queue.deliveries.pop_back_if(|last| last.item.is_ok());
        } else if self.retention == Retention::Latest || queue.deliveries.len() >= MAX_UNREAD {
            is_new_gap = !queue.deliveries.iter().any(|it| it.item.is_err());
            queue.collapse();
        }
        if delivery.item.is_err() {
            // Merge adjacent gaps, keeping the later position.
            is_new_gap |= !queue.ends_with_gap();
            queue.deliveries.pop_back_if(|last| last.item.is_err());
        }
        queue.deliveries.push_back(delivery);
        let reader = queue.reader.take();
        // Release the lock before waking, so that the reader doesn't immediately block on it.
        drop(queue);
        if let Some(reader) = reader {
            reader.wake();
        }
        is_new_gap
    }

    pub fn poll(&self, cx: &Context<'_>) -> Poll<Result<ErasedMessage, Gap>> {
        let mut queue = self.queue.lock();
        if let Some(delivery) = queue.deliveries.pop_front() {
            queue.read_up_to = delivery.position;
            return Poll::Ready(delivery.item.map(|unread| Arc::clone(&unread.message)));
        }
        // The inbox is empty, so release any capacity that was allocated during a burst.
        queue.deliveries.shrink_to(IDLE_CAPACITY);
        queue.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Discards all unread messages and gaps.
    pub fn clear(&self) {
        self.queue.lock().deliveries.clear();
    }

    /// Returns the position of the last entry that the subscriber consumed.
    pub(super) fn read_up_to(&self) -> u64 {
        self.queue.lock().read_up_to
    }

    /// Discards all entries up to and including `position`. Returns `true` if the next entry is a message.
    pub(super) fn skip_to(&self, position: u64) -> bool {
        let mut queue = self.queue.lock();
        queue.deliveries.retain(|delivery| delivery.position > position);
        queue.deliveries.front().is_some_and(|next| next.item.is_ok())
    }

    /// Returns the position of the oldest unread message.
    pub(super) fn oldest_message(&self) -> Option<u64> {
        self.queue.lock().deliveries.iter().find(|delivery| delivery.item.is_ok()).map(|oldest| oldest.position)
    }

    /// Frees memory by replacing all unread messages with a gap.
    pub(super) fn evict(&self) {
        self.queue.lock().collapse();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broadcast::unread::UnreadTracker;

    /// Pushes `items` into a new inbox and returns what the subscriber receives.
    fn read(retention: Retention, items: impl IntoIterator<Item = Result<usize, Gap>>) -> Vec<Result<usize, Gap>> {
        let unread = Arc::<UnreadTracker>::default();
        let inbox = SubscriberInbox::new(retention);
        for item in items {
            let item = item.map(|number| unread.track(Arc::new(number), 8));
            inbox.push(InboxEntry { position: unread.advance(), item });
        }
        let mut read = Vec::new();
        while let Poll::Ready(item) = inbox.poll(&Context::from_waker(Waker::noop())) {
            read.push(item.map(|message| *message.downcast_ref::<usize>().unwrap()));
        }
        assert_eq!(unread.bytes(), 0);
        read
    }

    #[test]
    fn slow_reader_receives_gap_then_newest_messages() {
        let items = (0..MAX_UNREAD + 2).map(Ok).chain([Err(Gap), Err(Gap)]);
        assert_eq!(read(Retention::All, items), [Err(Gap), Ok(MAX_UNREAD), Ok(MAX_UNREAD + 1), Err(Gap)]);
    }

    #[test]
    fn latest_mode_drops_old_messages_but_not_gaps() {
        assert_eq!(read(Retention::Latest, [Ok(1), Ok(2), Ok(3)]), [Ok(3)]);
        assert_eq!(read(Retention::Latest, [Ok(1), Err(Gap), Ok(2), Ok(3)]), [Err(Gap), Ok(3)]);
        assert_eq!(read(Retention::Latest, [Err(Gap), Ok(1), Err(Gap)]), [Err(Gap)]);
    }
}

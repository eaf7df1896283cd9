//! Holds the messages that one subscriber has yet to read.

use std::{
    collections::VecDeque,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use parking_lot::Mutex;

use super::unread::{AnyMessage, UnreadMessage};

/// The most unread messages. They are shared, so each costs a subscriber two words.
const MAX_UNREAD: usize = 1024;
/// An empty inbox keeps room for this many.
const KEPT_ROOM: usize = 16;

/// A notice that a subscriber may have missed messages. Read the current state again, and continue.
///
/// The subscriber was too slow, a connection between nodes was closed or opened, a sender's commit had an unknown outcome, or
/// state changed without a message, as in an import or a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("messages may have been missed")]
#[non_exhaustive]
pub struct Gap;

/// The unread messages that an inbox keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keep {
    All,
    /// Only the latest one, since each message is a whole state.
    Latest,
}

/// A message or a gap.
#[derive(Debug, Clone)]
pub(super) struct Delivery {
    /// The place among all deliveries on this node.
    pub(super) position: u64,
    pub(super) item: Result<Arc<UnreadMessage>, Gap>,
}

#[derive(Debug)]
pub(crate) struct Inbox {
    keep: Keep,
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    deliveries: VecDeque<Delivery>,
    /// The position of the last delivery that the subscriber has read.
    read_up_to: u64,
    reader: Option<Waker>,
}

impl Queue {
    fn ends_with_gap(&self) -> bool {
        self.deliveries.back().is_some_and(|last| last.item.is_err())
    }

    /// Replaces all deliveries with one gap, at the position of the last.
    fn collapse(&mut self) {
        if let Some(Delivery { position, .. }) = self.deliveries.pop_back() {
            self.deliveries = VecDeque::from([Delivery { position, item: Err(Gap) }]);
        }
    }
}

impl Inbox {
    pub(super) fn new(keep: Keep) -> Self {
        Self { keep, queue: Mutex::default() }
    }

    /// Adds a delivery. A full inbox first replaces its content with a gap. Returns whether the subscriber has a new gap.
    pub(super) fn push(&self, delivery: Delivery) -> bool {
        let mut queue = self.queue.lock();
        let mut is_new_gap = false;
        if delivery.item.is_ok() && self.keep == Keep::Latest {
            // A gap stays: the message that it stands for may be newer than this one, if another node sent it.
            queue.deliveries.pop_back_if(|last| last.item.is_ok());
        } else if self.keep == Keep::Latest || queue.deliveries.len() >= MAX_UNREAD {
            is_new_gap = !queue.deliveries.iter().any(|it| it.item.is_err());
            queue.collapse();
        }
        if delivery.item.is_err() {
            // Adjacent gaps merge into the later one.
            is_new_gap |= !queue.ends_with_gap();
            queue.deliveries.pop_back_if(|last| last.item.is_err());
        }
        queue.deliveries.push_back(delivery);
        let reader = queue.reader.take();
        drop(queue);
        if let Some(reader) = reader {
            reader.wake();
        }
        is_new_gap
    }

    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<Result<AnyMessage, Gap>> {
        let mut queue = self.queue.lock();
        if let Some(delivery) = queue.deliveries.pop_front() {
            queue.read_up_to = delivery.position;
            return Poll::Ready(delivery.item.map(|unread| Arc::clone(&unread.message)));
        }
        queue.deliveries.shrink_to(KEPT_ROOM);
        queue.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Returns the position of the last delivery that the subscriber has read.
    pub(super) fn read_up_to(&self) -> u64 {
        self.queue.lock().read_up_to
    }

    /// Discards the deliveries up to a position. Returns whether the next delivery is a message.
    pub(super) fn skip_to(&self, position: u64) -> bool {
        let mut queue = self.queue.lock();
        queue.deliveries.retain(|delivery| delivery.position > position);
        queue.deliveries.front().is_some_and(|next| next.item.is_ok())
    }

    /// Returns the position of the oldest unread message.
    pub(super) fn oldest_message(&self) -> Option<u64> {
        self.queue.lock().deliveries.iter().find(|delivery| delivery.item.is_ok()).map(|oldest| oldest.position)
    }

    /// Replaces the unread messages with a gap, to free their memory.
    pub(super) fn evict(&self) {
        self.queue.lock().collapse();
    }
}

#[cfg(test)]
mod tests {
    use super::{super::unread::Unread, *};

    /// Delivers each item to a new inbox, and returns what its reader then gets.
    fn read(keep: Keep, items: impl IntoIterator<Item = Result<usize, Gap>>) -> Vec<Result<usize, Gap>> {
        let unread = Arc::<Unread>::default();
        let inbox = Inbox::new(keep);
        for item in items {
            let item = item.map(|number| unread.track(Arc::new(number), 8));
            inbox.push(Delivery { position: unread.advance(), item });
        }
        let mut read = Vec::new();
        while let Poll::Ready(item) = inbox.poll(&Context::from_waker(Waker::noop())) {
            read.push(item.map(|message| *message.downcast_ref::<usize>().unwrap()));
        }
        assert_eq!(unread.bytes(), 0);
        read
    }

    #[test]
    fn slow_reader_gets_one_gap_and_then_the_newest_messages() {
        let items = (0..MAX_UNREAD + 2).map(Ok).chain([Err(Gap), Err(Gap)]);
        assert_eq!(read(Keep::All, items), [Err(Gap), Ok(MAX_UNREAD), Ok(MAX_UNREAD + 1), Err(Gap)]);
    }

    #[test]
    fn watcher_keeps_only_the_latest_message_and_never_loses_a_gap() {
        assert_eq!(read(Keep::Latest, [Ok(1), Ok(2), Ok(3)]), [Ok(3)]);
        assert_eq!(read(Keep::Latest, [Ok(1), Err(Gap), Ok(2), Ok(3)]), [Err(Gap), Ok(3)]);
        assert_eq!(read(Keep::Latest, [Err(Gap), Ok(1), Err(Gap)]), [Err(Gap)]);
    }
}

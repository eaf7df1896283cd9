//! Holds the messages that one subscriber has yet to read.

use std::{
    any::Any,
    collections::VecDeque,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use parking_lot::Mutex;

/// The most unread messages. They are shared, so each costs a subscriber three words.
const MAX_UNREAD: usize = 1024;
/// The most bytes of their encodings.
const MAX_UNREAD_BYTES: usize = 64 << 20;
/// An empty inbox keeps room for this many.
const KEPT_ROOM: usize = 16;

/// A message without its type.
pub(crate) type AnyMessage = Arc<dyn Any + Send + Sync>;

/// The sign that a subscriber may have missed messages. Read the present state anew, and go on.
///
/// The subscriber was too slow, a connection between nodes has broken or begun, or a sender's commit has had no sure end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("messages may have been missed")]
#[non_exhaustive]
pub struct Gap;

#[derive(Debug, Default)]
pub(crate) struct Inbox(Mutex<Unread>);

#[derive(Debug, Default)]
struct Unread {
    /// Each item, with its bytes.
    items: VecDeque<(Result<AnyMessage, Gap>, usize)>,
    bytes: usize,
    reader: Option<Waker>,
}

impl Inbox {
    /// Adds an item of this many bytes. A full inbox gives up all that it has for a gap. Returns whether the subscriber has got a new gap.
    pub(super) fn push(&self, item: Result<AnyMessage, Gap>, bytes: usize) -> bool {
        let mut unread = self.0.lock();
        if item.is_err() && matches!(unread.items.back(), Some((Err(Gap), _))) {
            return false;
        }
        let is_full = unread.items.len() >= MAX_UNREAD || unread.bytes + bytes > MAX_UNREAD_BYTES;
        if is_full {
            unread.items.clear();
            unread.bytes = 0;
            unread.items.extend(item.is_ok().then_some((Err(Gap), 0)));
        }
        let is_gap = is_full || item.is_err();
        unread.bytes += bytes;
        unread.items.push_back((item, bytes));
        let reader = unread.reader.take();
        drop(unread);
        if let Some(reader) = reader {
            reader.wake();
        }
        is_gap
    }

    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<Result<AnyMessage, Gap>> {
        let mut unread = self.0.lock();
        if let Some((item, bytes)) = unread.items.pop_front() {
            unread.bytes -= bytes;
            return Poll::Ready(item);
        }
        unread.items.shrink_to(KEPT_ROOM);
        unread.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().items.is_empty()
    }

    pub(crate) fn clear(&self) {
        let mut unread = self.0.lock();
        unread.items.clear();
        unread.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_reader_gets_one_gap_and_then_the_newest_messages() {
        let inbox = Inbox::default();
        for number in 0..MAX_UNREAD + 2 {
            inbox.push(Ok(Arc::new(number)), 8);
        }
        assert_eq!([inbox.push(Err(Gap), 0), inbox.push(Err(Gap), 0)], [true, false]);
        let next = || match inbox.poll(&Context::from_waker(Waker::noop())) {
            Poll::Ready(item) => Some(item.map(|message| *message.downcast_ref::<usize>().unwrap())),
            Poll::Pending => None,
        };
        let read: Vec<_> = std::iter::from_fn(next).collect();
        assert_eq!(read, [Err(Gap), Ok(MAX_UNREAD), Ok(MAX_UNREAD + 1), Err(Gap)]);
        assert_eq!([(); 3].map(|()| inbox.push(Ok(Arc::new(())), MAX_UNREAD_BYTES / 2)), [false, false, true]);
    }
}

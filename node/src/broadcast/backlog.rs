//! Holds what has yet to go to another node, within a bound of bytes.

use std::collections::VecDeque;

use parking_lot::Mutex;
use prost::Message;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The most bytes that may wait. A million short keys fit.
const MAX_BYTES: usize = 128 << 20;
/// The size at which a batch takes no further item.
const BATCH_BYTES: usize = 256 << 10;

/// A queue with one reader. An item too many closes it, and so ends its stream: that is a gap like any other break.
#[derive(Debug, Default)]
pub(super) struct Backlog<T> {
    waiting: Mutex<Waiting<T>>,
    added: Notify,
    pub(super) closed: CancellationToken,
}

#[derive(Debug, Default)]
struct Waiting<T> {
    items: VecDeque<T>,
    bytes: usize,
}

fn size<T: Message>(item: &T) -> usize {
    size_of::<T>() + item.encoded_len()
}

impl<T: Message> Backlog<T> {
    pub(super) fn new(closed: CancellationToken) -> Self {
        Self { waiting: Mutex::new(Waiting { items: VecDeque::new(), bytes: 0 }), added: Notify::new(), closed }
    }

    pub(super) fn push(&self, item: T) {
        let mut waiting = self.waiting.lock();
        // A queue that is over its bound stays so, since nothing is read from it any more.
        waiting.bytes = waiting.bytes.saturating_add(size(&item));
        if waiting.bytes > MAX_BYTES {
            waiting.items = VecDeque::new();
            return self.closed.cancel();
        }
        waiting.items.push_back(item);
        self.added.notify_one();
    }

    /// Waits for the next items. Returns `None` once the queue is closed. Cancel safe.
    pub(super) async fn next(&self) -> Option<Vec<T>> {
        loop {
            let batch = self.take();
            if self.closed.is_cancelled() {
                return None;
            }
            if !batch.is_empty() {
                return Some(batch);
            }
            self.closed.run_until_cancelled(self.added.notified()).await;
        }
    }

    fn take(&self) -> Vec<T> {
        let mut waiting = self.waiting.lock();
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some(item) = waiting.items.pop_front()
        {
            bytes += size(&item);
            batch.push(item);
        }
        waiting.bytes -= bytes;
        batch
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[tokio::test]
    async fn queue_that_overflows_gives_nothing_more() {
        let backlog = Backlog::new(CancellationToken::new());
        let large = Bytes::from(vec![0; 1 << 20]);
        backlog.push(large.clone());
        assert_eq!(backlog.next().await.unwrap().len(), 1);
        for _ in 0..MAX_BYTES >> 20 {
            backlog.push(large.clone());
        }
        backlog.push(Bytes::new());
        assert_eq!(backlog.next().await, None);
    }
}

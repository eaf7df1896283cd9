//! A size-bounded queue of items waiting to be sent to a peer.

use std::collections::VecDeque;

use parking_lot::Mutex;
use prost::Message;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// Maximum total size of queued items in bytes. This is large enough to hold a million short keys.
const MAX_BYTES: usize = 128 << 20;
/// Size in bytes at which a batch is considered full.
const BATCH_BYTES: usize = 256 << 10;

/// A single-consumer queue that closes on overflow.
///
/// Closing the queue terminates the stream that it feeds, so subscribers see a gap just as they would after a
/// disconnect.
#[derive(Debug, Default)]
pub(super) struct OutboundQueue<T> {
    waiting: Mutex<OutboundQueueState<T>>,
    added: Notify,
    pub(super) closed: CancellationToken,
}

#[derive(Debug, Default)]
struct OutboundQueueState<T> {
    items: VecDeque<T>,
    bytes: usize,
}

fn size<T: Message>(item: &T) -> usize {
    size_of::<T>() + item.encoded_len()
}

impl<T: Message> OutboundQueue<T> {
    pub(super) fn new(closed: CancellationToken) -> Self {
        Self {
            waiting: Mutex::new(OutboundQueueState { items: VecDeque::new(), bytes: 0 }),
            added: Notify::new(),
            closed,
        }
    }

    pub(super) fn push(&self, item: T) {
        let mut waiting = self.waiting.lock();
        // The byte count is not reset on overflow, so all later pushes are discarded as well.
        waiting.bytes = waiting.bytes.saturating_add(size(&item));
        if waiting.bytes > MAX_BYTES {
            waiting.items = VecDeque::new();
            return self.closed.cancel();
        }
        waiting.items.push_back(item);
        self.added.notify_one();
    }

    /// Waits for the next batch of items, or returns `None` if the queue is closed.
    ///
    /// This method is cancel safe.
    pub(super) async fn next(&self) -> Option<Vec<T>> {
        loop {
            let batch = self.take();
            // Check after taking the batch, so that nothing is sent once the queue has been closed.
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
    async fn overflow_closes_queue() {
        let backlog = OutboundQueue::new(CancellationToken::new());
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

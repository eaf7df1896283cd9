//! Counts waiting calls, and the bytes of their requests.

use std::{
    future::poll_fn,
    sync::atomic::{AtomicUsize, Ordering},
    task::{Context, Poll},
    time::Duration,
};

/// The limits of a queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct QueueLimits {
    pub(crate) wait: Duration,
    pub(crate) max: usize,
    /// The most bytes of waiting requests.
    pub(crate) max_bytes: usize,
}

/// The size of a queue. The calls themselves wait elsewhere.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    calls: AtomicUsize,
    bytes: AtomicUsize,
}

impl Queue {
    pub(crate) fn len(&self) -> usize {
        self.calls.load(Ordering::Relaxed)
    }

    /// Counts one more waiting call, and returns how many there are now.
    pub(crate) fn join(&self) -> (QueuePlace<'_>, usize) {
        (QueuePlace { queue: self, bytes: 0 }, self.calls.fetch_add(1, Ordering::Relaxed) + 1)
    }
}

/// A waiting call, counted with the bytes of it that are on this node.
pub(crate) struct QueuePlace<'a> {
    queue: &'a Queue,
    bytes: usize,
}

impl QueuePlace<'_> {
    /// Counts the bytes of the call as they arrive, and waits until all waiting calls have more than `max`. `size` returns
    /// the bytes of the call that are on this node.
    ///
    /// # Cancel safety
    /// The bytes stay counted for as long as the place is held.
    pub(crate) async fn overflows(&mut self, mut size: impl FnMut(&mut Context<'_>) -> usize, max: usize) {
        poll_fn(|cx| {
            let more = size(cx).saturating_sub(self.bytes);
            self.bytes += more;
            let all = self.queue.bytes.fetch_add(more, Ordering::Relaxed).saturating_add(more);
            // Only the call that brings the bytes is refused.
            if more > 0 && all > max { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl Drop for QueuePlace<'_> {
    fn drop(&mut self) {
        self.queue.calls.fetch_sub(1, Ordering::Relaxed);
        self.queue.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

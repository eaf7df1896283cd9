//! Accounting for the number and total size of queued calls.

use std::{
    future::poll_fn,
    sync::atomic::{AtomicUsize, Ordering},
    task::{Context, Poll},
    time::Duration,
};

/// Limits on the wait time, length and total size of a call queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueueLimits {
    pub wait: Duration,
    pub max: usize,
    /// Maximum total size of the queued requests, in bytes.
    pub max_bytes: usize,
}

/// Tracks the length and size of a queue. The calls themselves are not stored here.
#[derive(Debug, Default)]
pub(crate) struct QueueCounters {
    calls: AtomicUsize,
    bytes: AtomicUsize,
}

impl QueueCounters {
    pub(crate) fn len(&self) -> usize {
        self.calls.load(Ordering::Relaxed)
    }

    /// Registers a waiting call, returning its guard and the new queue length.
    pub(crate) fn join(&self) -> (QueuedCallGuard<'_>, usize) {
        (QueuedCallGuard { queue: self, bytes: 0 }, self.calls.fetch_add(1, Ordering::Relaxed) + 1)
    }
}

/// A guard that counts a waiting call and its buffered bytes until dropped.
pub(crate) struct QueuedCallGuard<'a> {
    queue: &'a QueueCounters,
    bytes: usize,
}

impl QueuedCallGuard<'_> {
    /// Accounts for the call's bytes as they arrive, and completes if they push the queue's total size above `max`.
    ///
    /// `size` returns the number of request bytes buffered on this node.
    ///
    /// # Cancel safety
    /// If the future is dropped, the bytes remain counted until the guard is dropped.
    pub(crate) async fn overflows(&mut self, mut size: impl FnMut(&mut Context<'_>) -> usize, max: usize) {
        poll_fn(|cx| {
            let more = size(cx).saturating_sub(self.bytes);
            self.bytes += more;
            let all = self.queue.bytes.fetch_add(more, Ordering::Relaxed).saturating_add(more);
            // Only reject the call that caused the overflow, not the calls that were already queued.
            if more > 0 && all > max { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl Drop for QueuedCallGuard<'_> {
    fn drop(&mut self) {
        self.queue.calls.fetch_sub(1, Ordering::Relaxed);
        self.queue.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

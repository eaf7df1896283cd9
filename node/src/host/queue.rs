//! Counts waiting calls, and the bytes of their requests.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

/// The limits of a queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct QueueLimits {
    pub(crate) wait: Duration,
    pub(crate) most: usize,
    /// The most bytes of waiting requests.
    pub(crate) most_bytes: usize,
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
    /// Counts the bytes of the call that are on this node. Returns `false` if all waiting calls have more than `most`
    /// now.
    pub(crate) fn holds(&mut self, bytes: usize, most: usize) -> bool {
        let more = bytes.saturating_sub(self.bytes);
        if more == 0 {
            return true;
        }
        let before = self.queue.bytes.fetch_add(more, Ordering::Relaxed);
        self.bytes += more;
        before.saturating_add(more) <= most
    }
}

impl Drop for QueuePlace<'_> {
    fn drop(&mut self) {
        self.queue.calls.fetch_sub(1, Ordering::Relaxed);
        self.queue.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

//! A lightweight way to yield to the scheduler.

use std::{future::poll_fn, task::Poll};

/// Yields once, moving the task to the back of its worker's run queue.
///
/// Unlike tokio's `yield_now`, this wakes the task immediately instead of deferring the wakeup until the I/O driver has
/// been polled.
pub async fn requeue() {
    let mut yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

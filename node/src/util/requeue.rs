//! Sends a task to the back of its worker's queue.

use std::{future::poll_fn, task::Poll};

/// Yields once, and wakes the task at once. tokio's `yield_now` wakes the task only after the next look at the sockets.
pub(crate) async fn requeue() {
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

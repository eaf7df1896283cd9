//! Allows code running inside an HTTP/2 stream to reset that stream.
//!
//! hyper does not poll a body while it is waiting for flow control capacity, so a body cannot terminate a stream whose
//! peer has stopped reading. However, hyper runs each stream as a future on our executor, and dropping that future
//! resets the stream.

use std::{
    cell::Cell,
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;
use pin_project_lite::pin_project;

type ResetSignals = Vec<BoxFuture<'static, ()>>;

thread_local! {
    /// Reset signals of the stream that this thread is currently polling, if any.
    static RESET_SIGNALS: Cell<Option<ResetSignals>> = const { Cell::new(None) };
}

/// Resets the current stream when `end` completes. Has no effect when called outside of a stream.
pub fn reset_stream_on(end: BoxFuture<'static, ()>) {
    if let Some(mut ends) = RESET_SIGNALS.take() {
        ends.push(end);
        RESET_SIGNALS.set(Some(ends));
    }
}

pin_project! {
    /// Wraps a hyper stream future so that it can be reset with [`reset_stream_on`].
    pub(super) struct ResettableStream<F> {
        #[pin]
        stream: F,
        ends: ResetSignals,
    }
}

impl<F> ResettableStream<F> {
    pub(super) fn new(stream: F) -> Self {
        Self { stream, ends: Vec::new() }
    }
}

impl<F: Future<Output = ()>> Future for ResettableStream<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.project();
        // Expose this stream's signals to `reset_stream_on` for the duration of the poll, and restore the previous
        // value afterwards.
        let outer = RESET_SIGNALS.replace(Some(std::mem::take(this.ends)));
        let polled = this.stream.poll(cx);
        *this.ends = RESET_SIGNALS.replace(outer).unwrap_or_default();
        if this.ends.iter_mut().any(|end| end.as_mut().poll(cx).is_ready()) { Poll::Ready(()) } else { polled }
    }
}

//! Lets the code inside a stream of HTTP/2 end that stream from outside.
//!
//! While hyper waits for its peer's window, it polls no body. So a body can't end a stream whose peer does not read. But
//! hyper runs each stream as a future of our executor, and resets the stream when that future is dropped.

use std::{
    cell::Cell,
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;
use pin_project_lite::pin_project;

type Ends = Vec<BoxFuture<'static, ()>>;

thread_local! {
    /// The ends of the stream that this thread polls now, if it polls one.
    static ENDS: Cell<Option<Ends>> = const { Cell::new(None) };
}

/// Resets the stream that is being polled, once `end` is ready. Does nothing outside of a stream.
pub(crate) fn end_stream_at(end: BoxFuture<'static, ()>) {
    if let Some(mut ends) = ENDS.take() {
        ends.push(end);
        ENDS.set(Some(ends));
    }
}

pin_project! {
    /// A stream of hyper, which obeys [`end_stream_at`].
    pub(super) struct EndableStream<F> {
        #[pin]
        stream: F,
        ends: Ends,
    }
}

impl<F> EndableStream<F> {
    pub(super) fn new(stream: F) -> Self {
        Self { stream, ends: Vec::new() }
    }
}

impl<F: Future<Output = ()>> Future for EndableStream<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.project();
        let outer = ENDS.replace(Some(std::mem::take(this.ends)));
        let polled = this.stream.poll(cx);
        *this.ends = ENDS.replace(outer).unwrap_or_default();
        if this.ends.iter_mut().any(|end| end.as_mut().poll(cx).is_ready()) { Poll::Ready(()) } else { polled }
    }
}

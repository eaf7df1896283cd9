//! Ties the lifetime of an outgoing request stream to its response.
//!
//! Once the response headers have arrived, hyper only cancels a call when both directions are dropped, and it never
//! drops a request body that is blocked on flow control. Without this wrapper, a client that fills the window and then
//! disconnects would leak the call and its permit.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use http_body::Frame;
use http_body_util::BodyExt as _;
use tokio_util::sync::CancellationToken;
use tonic::{Status, body::Body};

use super::SendError;
use crate::{
    context::message::{Request, Response},
    executor::reset_stream_on,
};

/// Sends a request, resetting its stream when the response body is dropped.
pub(crate) async fn send<F>(request: Request, send: impl FnOnce(Request) -> F) -> Result<Response, SendError>
where
    F: Future<Output = Result<Response, SendError>>,
{
    let ended = CancellationToken::new();
    let guard = ended.clone().drop_guard();
    let request = request.map(|body| Body::new(OutgoingStream { body, is_polled: false, ended: Some(ended) }));
    match send(request).await {
        Ok(response) => Ok(response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                let _held = &guard;
                frame
            }))
        })),
        // The request can still be retried elsewhere, so it must not be cancelled.
        Err(unsent @ SendError::NotSent(..)) => {
            guard.disarm();
            Err(unsent)
        }
        Err(error) => Err(error),
    }
}

struct OutgoingStream {
    body: Body,
    is_polled: bool,
    /// Cancellation signal, held here until it is handed over to the stream's task.
    ended: Option<CancellationToken>,
}

impl http_body::Body for OutgoingStream {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        // hyper first polls the body on the connection task, and only spawns a separate task once it returns `Pending`.
        // Force that to happen, so that the signal is registered with the stream's own task.
        if !std::mem::replace(&mut self.is_polled, true) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if let Some(ended) = self.ended.take() {
            reset_stream_on(Box::pin(ended.cancelled_owned()));
        }
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

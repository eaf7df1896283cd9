//! Ends a stream of requests to another process together with its answer.
//!
//! Once the head of the answer has come, hyper cancels a call only if both directions are dropped. It never drops a request
//! that waits for the peer's window. A client that fills that window and hangs up would leave its call behind, with its
//! permit.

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
    executor::end_stream_at,
};

/// Sends a request that is reset when the body of its answer is dropped.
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
        // The request may yet go elsewhere.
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
    /// The signal, until the stream's task has it.
    ended: Option<CancellationToken>,
}

impl http_body::Body for OutgoingStream {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        // hyper polls a body in the connection's task at first, and gives it a task of its own once it has to wait.
        if !std::mem::replace(&mut self.is_polled, true) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if let Some(ended) = self.ended.take() {
            end_stream_at(Box::pin(ended.cancelled_owned()));
        }
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

//! Passes request streams to modules and terminates them when their call ends.
//!
//! A service trait expects a `tonic::Streaming`, which can only be built from a body and a decoder. To hand messages to
//! a local module without encoding them, the body stores each message in a cell shared with the decoder and yields the
//! five-byte prefix of an empty message. The decoder then takes the real message out of the cell.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use http_body::{Body, Frame};
use parking_lot::Mutex;
use pin_project_lite::pin_project;
use tokio::sync::oneshot;
use tonic::{
    Code, Status, Streaming,
    codec::{BufferSettings, DecodeBuf, Decoder},
    codegen::tokio_stream::Stream,
};

use crate::context::message::truncated_body;

/// The gRPC length prefix of an empty, uncompressed message.
const EMPTY_MESSAGE: &[u8] = &[0; 5];

type Handoff<M> = Arc<Mutex<Option<M>>>;

/// A guard that is held for the duration of a call.
#[derive(Debug)]
pub(crate) struct CallGuard {
    _ends: oneshot::Sender<std::convert::Infallible>,
}

/// A signal that fires when the corresponding [`CallGuard`] is dropped.
#[derive(Debug)]
pub(crate) struct CallEnd(oneshot::Receiver<std::convert::Infallible>);

pub(crate) fn ongoing() -> (CallGuard, CallEnd) {
    let (ends, ended) = oneshot::channel();
    (CallGuard { _ends: ends }, CallEnd(ended))
}

impl CallEnd {
    /// Returns `true` if the call has ended, without registering a waker.
    fn has_ended(&mut self) -> bool {
        matches!(self.0.try_recv(), Err(oneshot::error::TryRecvError::Closed))
    }

    /// Polls for the end of the call. Unlike the underlying receiver, this can be polled again after returning `Ready`.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.has_ended() { Poll::Ready(()) } else { Pin::new(&mut self.0).poll(cx).map(|_| ()) }
    }
}

/// Returns the error that a request stream yields after the caller has cancelled the call or received its response.
fn cancelled() -> Status {
    truncated_body("request stream is incomplete because the call was cancelled or has already completed")
}

/// Converts a stream of messages into the `Streaming` that a module reads from.
///
/// Once the caller cancels the call or receives its response, the stream yields an error, even if the module has moved
/// it to another task.
pub(crate) fn streaming<S>(messages: S, ended: CallEnd) -> Streaming<S::Item>
where
    S: Stream<Item: Send + 'static> + Send + 'static,
{
    let cell = Handoff::default();
    let body = HandoffBody { messages, cell: Arc::clone(&cell), ended };
    Streaming::new_request(HandoffDecoder { cell }, body, None, None)
}

pin_project! {
    struct HandoffBody<S: Stream> {
        #[pin]
        messages: S,
        cell: Handoff<S::Item>,
        ended: CallEnd,
    }
}

impl<S: Stream> Body for HandoffBody<S> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.project();
        if this.ended.poll(cx).is_ready() {
            return Poll::Ready(Some(Err(cancelled())));
        }
        this.messages.poll_next(cx).map(|message| {
            // The cell is always empty here, because tonic polls for a frame only after decoding all previous ones.
            *this.cell.lock() = Some(message?);
            Some(Ok(Frame::data(Bytes::from_static(EMPTY_MESSAGE))))
        })
    }
}

struct HandoffDecoder<M> {
    cell: Handoff<M>,
}

impl<M: Send + 'static> Decoder for HandoffDecoder<M> {
    type Item = M;
    type Error = Status;

    fn decode(&mut self, _: &mut DecodeBuf<'_>) -> Result<Option<M>, Status> {
        Ok(self.cell.lock().take())
    }

    fn buffer_settings(&self) -> BufferSettings {
        // The buffer never holds more than one prefix, so avoid the default allocation of 8 KiB per stream.
        BufferSettings::new(EMPTY_MESSAGE.len(), EMPTY_MESSAGE.len())
    }
}

pin_project! {
    /// A request body that fails when its call ends, which resets the HTTP/2 stream instead of closing it normally.
    ///
    /// Without this, a call with an open request stream would outlive its caller. hyper keeps sending as long as the
    /// body produces data, and keeps receiving as long as a task spawned by the module is reading.
    pub(crate) struct ResettingBody {
        #[pin]
        body: tonic::body::Body,
        ended: CallEnd,
    }
}

impl ResettingBody {
    pub(crate) fn new(body: tonic::body::Body, ended: CallEnd) -> Self {
        Self { body, ended }
    }
}

impl Body for ResettingBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.project();
        // Register a waker only if the body is pending, which is rarely the case for unary calls.
        if !this.ended.has_ended() {
            // A tonic server treats CANCELLED as a normal end of stream, which would make a truncated request look
            // complete, so replace that status.
            let frame = this.body.poll_frame(cx).map_err(|error| match error.code() {
                Code::Cancelled => cancelled(),
                _ => error,
            });
            if frame.is_ready() || this.ended.poll(cx).is_pending() {
                return frame;
            }
        }
        Poll::Ready(Some(Err(cancelled())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt as _, stream};

    use super::*;

    /// A message type that cannot be encoded.
    #[derive(Debug, PartialEq)]
    struct Opaque(u8);

    #[tokio::test]
    async fn messages_arrive_in_order_until_end_of_stream() {
        let (_ongoing, ended) = ongoing();
        let streaming = streaming(stream::iter((0..200).map(Opaque)), ended);
        let seen: Vec<Opaque> = streaming.map(Result::unwrap).collect().await;
        assert_eq!(seen, (0..200).map(Opaque).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn ended_call_aborts_its_request_stream() {
        let (ongoing, ended) = ongoing();
        let mut streaming = streaming(stream::iter([Opaque(1)]).chain(stream::pending()), ended);
        assert_eq!(streaming.message().await.unwrap(), Some(Opaque(1)));
        drop(ongoing);
        let error = streaming.message().await.expect_err("a truncated request should yield an error");
        assert_eq!(error.code(), Code::Aborted);
    }
}

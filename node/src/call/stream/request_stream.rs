//! Passes streams of requests to modules, and ends them with their call.
//!
//! A module in this process gets the caller's stream as the `tonic::Streaming` that its trait asks for, without
//! encoding. tonic builds a `Streaming` from a body and a decoder. Here the body leaves each message in a place that it
//! shares with the decoder, and yields the five bytes that announce an empty message. The decoder then takes the
//! message from that place.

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

use crate::context::message::broken_off;

/// The gRPC prefix of an empty message that is not compressed.
const EMPTY_MESSAGE: &[u8] = &[0; 5];

type Handoff<M> = Arc<Mutex<Option<M>>>;

/// A guard that is held for as long as a call goes on.
#[derive(Debug)]
pub(crate) struct CallGuard {
    _ends: oneshot::Sender<std::convert::Infallible>,
}

/// The end of a call: ready when the call's [`CallGuard`] was dropped.
#[derive(Debug)]
pub(crate) struct CallEnd(oneshot::Receiver<std::convert::Infallible>);

pub(crate) fn ongoing() -> (CallGuard, CallEnd) {
    let (ends, ended) = oneshot::channel();
    (CallGuard { _ends: ends }, CallEnd(ended))
}

impl CallEnd {
    /// Returns whether the call has ended. Registers no waker.
    fn has(&mut self) -> bool {
        matches!(self.0.try_recv(), Err(oneshot::error::TryRecvError::Closed))
    }

    /// Returns `Ready` once the call has ended. Unlike the receiver inside, may be polled again after that.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.has() { Poll::Ready(()) } else { Pin::new(&mut self.0).poll(cx).map(|_| ()) }
    }
}

/// The error that a module reads from its stream of requests, once its caller has cancelled the call or has its answer.
fn cancelled() -> Status {
    broken_off("the caller has cancelled the call, or has its answer: the request is not whole")
}

/// Turns messages into the `Streaming` that a module reads. When the call ends, since the caller has gone or has its
/// answer, the module reads an error, wherever it keeps the stream.
pub(crate) fn streaming<S>(messages: S, ended: CallEnd) -> Streaming<S::Item>
where
    S: Stream<Item: Send + 'static> + Send + 'static,
{
    let place = Handoff::default();
    let body = PassingBody { messages, place: Arc::clone(&place), ended };
    Streaming::new_request(TakingDecoder { place }, body, None, None)
}

pin_project! {
    struct PassingBody<S: Stream> {
        #[pin]
        messages: S,
        place: Handoff<S::Item>,
        ended: CallEnd,
    }
}

impl<S: Stream> Body for PassingBody<S> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.project();
        if this.ended.poll(cx).is_ready() {
            return Poll::Ready(Some(Err(cancelled())));
        }
        this.messages.poll_next(cx).map(|message| {
            // The place is free: tonic asks for a frame only after it has decoded all earlier ones.
            *this.place.lock() = Some(message?);
            Some(Ok(Frame::data(Bytes::from_static(EMPTY_MESSAGE))))
        })
    }
}

struct TakingDecoder<M> {
    place: Handoff<M>,
}

impl<M: Send + 'static> Decoder for TakingDecoder<M> {
    type Item = M;
    type Error = Status;

    fn decode(&mut self, _: &mut DecodeBuf<'_>) -> Result<Option<M>, Status> {
        Ok(self.place.lock().take())
    }

    fn buffer_settings(&self) -> BufferSettings {
        // The buffer never holds more than one prefix. The default would take 8 KiB for each stream.
        BufferSettings::new(EMPTY_MESSAGE.len(), EMPTY_MESSAGE.len())
    }
}

pin_project! {
    /// The body of a request that is reset, not ended, when its call ends. Otherwise a call with an open stream of
    /// requests would go on: hyper sends while there is a body to send, and receives while a task that the module left
    /// behind still reads.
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
        // Only a body that has to wait registers a waker. The body of a unary call mostly need not wait.
        if !this.ended.has() {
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

    /// A message without any encoding.
    #[derive(Debug, PartialEq)]
    struct Opaque(u8);

    #[tokio::test]
    async fn messages_arrive_in_order_and_then_the_end() {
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
        let error = streaming.message().await.expect_err("half a request is not the whole of it");
        assert_eq!(error.code(), Code::Aborted);
    }
}

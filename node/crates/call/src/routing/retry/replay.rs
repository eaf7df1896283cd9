//! Buffers a request body so that it can be replayed.
//!
//! If a host does not run a call, the call is sent to another host. The bytes sent to the first host have been consumed
//! from the client's stream by then, so they are buffered here. This does not copy any data, since the chunks are
//! reference-counted. Once the body exceeds a size limit, the buffer is discarded and the call can no longer be
//! replayed.
//!
//! While a call is waiting, its body is read ahead up to the same limit. This lets the node account for the memory that
//! the call holds, and frees the connection's flow-control window for other calls.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use http_body::Frame;
use parking_lot::Mutex;
use tonic::{Status, body::Body};

use crate::context::{error::CallError, message::truncated_body};

/// Maximum number of request bytes buffered for replay.
///
/// Larger requests and long streams cannot be replayed once they have been sent past this limit.
pub const MAX_REPLAY_BYTES: usize = 64 << 10;

/// A request body that can be replayed from the start.
#[derive(Debug, Clone)]
pub(crate) struct Replay(Arc<Mutex<Inner>>);

#[derive(Debug)]
struct Inner {
    rest: Body,
    /// Frame that was read ahead but cannot be buffered for replay. It is yielded before `rest`.
    ahead: Option<Result<Frame<Bytes>, Status>>,
    sent: Vec<Bytes>,
    size: usize,
    /// Whether a frame was sent without being buffered, which makes replay impossible.
    is_discarded: bool,
    /// Generation of the active body. Bodies from earlier generations yield only an error.
    sending: u32,
}

impl Replay {
    pub(crate) fn new(body: Body) -> Self {
        let inner = Inner { rest: body, ahead: None, sent: Vec::new(), size: 0, is_discarded: false, sending: 0 };
        Self(Arc::new(Mutex::new(inner)))
    }

    /// Returns a new body that starts from the beginning, or `None` if replay is no longer possible.
    ///
    /// Any previously returned body is invalidated.
    pub(crate) fn body(&self) -> Option<Body> {
        let mut inner = self.0.lock();
        if inner.is_discarded {
            return None;
        }
        inner.sending += 1;
        let sending = ReplayBody { replay: self.clone(), sending: inner.sending, next: 0 };
        // Release the lock first, because `Body::new` calls `is_end_stream`, which would deadlock.
        drop(inner);
        Some(Body::new(sending))
    }

    /// Reads the available data into the buffer, up to the replay limit, and returns the number of bytes held.
    ///
    /// If the limit has not been reached, the task is woken when more data arrives.
    pub(crate) fn read_ahead(&self, cx: &mut Context<'_>) -> usize {
        let mut inner = self.0.lock();
        while !inner.is_discarded && inner.ahead.is_none() && inner.size < MAX_REPLAY_BYTES {
            match inner.poll_rest(cx) {
                Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                    Ok(data) if inner.size + data.len() <= MAX_REPLAY_BYTES => {
                        inner.size += data.len();
                        inner.sent.push(data);
                    }
                    Ok(data) => inner.ahead = Some(Ok(Frame::data(data))),
                    Err(other) => inner.ahead = Some(Ok(other)),
                },
                Poll::Ready(Some(Err(error))) => inner.ahead = Some(Err(error)),
                // Some bodies must not be polled again after they end, so swap in an empty one.
                Poll::Ready(None) => {
                    inner.rest = Body::empty();
                    break;
                }
                Poll::Pending => break,
            }
        }
        let ahead = inner.ahead.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
        inner.size + ahead.map_or(0, Bytes::len)
    }
}

impl Inner {
    /// Polls the underlying body, catching panics.
    ///
    /// The body may be a stream provided by a module. An uncaught panic would take down the connection and every call
    /// on it.
    fn poll_rest(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let polled = catch_unwind(AssertUnwindSafe(|| http_body::Body::poll_frame(Pin::new(&mut self.rest), cx)));
        polled.unwrap_or_else(|panic| {
            tracing::error!(panic = crate::context::panics::panic_text(&*panic), "request stream panicked");
            self.rest = Body::empty();
            Poll::Ready(Some(Err(CallError::Panicked.into())))
        })
    }
}

struct ReplayBody {
    replay: Replay,
    sending: u32,
    /// Index of the next buffered frame to yield.
    next: usize,
}

impl http_body::Body for ReplayBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        let mut inner = this.replay.0.lock();
        if inner.sending != this.sending {
            return Poll::Ready(Some(Err(truncated_body(
                "request body is incomplete because the call was retried on another host",
            ))));
        }
        if let Some(data) = inner.sent.get(this.next) {
            this.next += 1;
            return Poll::Ready(Some(Ok(Frame::data(data.clone()))));
        }
        let polled = match inner.ahead.take() {
            Some(frame) => Poll::Ready(Some(frame)),
            None => inner.poll_rest(cx),
        };
        if let Poll::Ready(Some(frame)) = &polled {
            match frame.as_ref().ok().and_then(Frame::data_ref) {
                Some(data) if !inner.is_discarded && inner.size + data.len() <= MAX_REPLAY_BYTES => {
                    inner.size += data.len();
                    inner.sent.push(data.clone());
                    // This body is about to yield the frame, so it must not read it from the buffer again.
                    this.next += 1;
                }
                // This arm also covers errors, because the bytes received before an error are not a complete request.
                _ => {
                    inner.is_discarded = true;
                    inner.sent.clear();
                    this.next = 0;
                }
            }
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        let inner = self.replay.0.lock();
        self.sending == inner.sending
            && self.next >= inner.sent.len()
            && inner.ahead.is_none()
            && inner.rest.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use futures_util::{StreamExt as _, stream};
    use http_body_util::{BodyExt as _, StreamBody};

    use super::*;

    fn body(frames: &[&'static [u8]]) -> Body {
        let frames: Vec<_> = frames.iter().map(|data| Ok::<_, Status>(Frame::data(Bytes::from_static(data)))).collect();
        Body::new(StreamBody::new(stream::iter(frames)))
    }

    async fn read(body: Body) -> Result<Vec<u8>, Status> {
        Ok(body.collect().await?.to_bytes().to_vec())
    }

    #[tokio::test]
    async fn replayed_body_starts_from_the_beginning() {
        let replay = Replay::new(body(&[b"one", b"two", b"three"]));
        let mut first = replay.body().unwrap().into_data_stream();
        assert_eq!(first.next().await.unwrap().unwrap(), "one");
        let second = replay.body().unwrap();
        let over = first.next().await.unwrap().expect_err("the first body should be invalidated");
        assert_eq!(over.code(), tonic::Code::Aborted, "a tonic server would treat CANCELLED as a normal end of stream");
        assert_eq!(read(second).await.unwrap(), b"onetwothree");
        assert_eq!(read(replay.body().unwrap()).await.unwrap(), b"onetwothree");
    }

    #[tokio::test]
    async fn oversized_body_is_not_kept_for_replay() {
        let much: &'static [u8] = vec![7; MAX_REPLAY_BYTES].leak();
        let replay = Replay::new(body(&[b"x", much]));
        assert_eq!(read(replay.body().unwrap()).await.unwrap().len(), MAX_REPLAY_BYTES + 1);
        assert!(replay.body().is_none());
    }

    #[tokio::test]
    async fn read_ahead_is_bounded_and_loses_no_data() {
        let ahead = |replay: &Replay| replay.read_ahead(&mut Context::from_waker(Waker::noop()));
        let small = Replay::new(body(&[b"one", b"two"]));
        let sending = small.body().unwrap();
        assert_eq!((ahead(&small), ahead(&small)), (6, 6), "data should be counted only once");
        assert_eq!(read(sending).await.unwrap(), b"onetwo", "an existing body should see the read-ahead data");
        assert_eq!(read(small.body().unwrap()).await.unwrap(), b"onetwo");
        let much: &'static [u8] = vec![7; MAX_REPLAY_BYTES].leak();
        let large = Replay::new(body(&[b"x", much, much, b"end"]));
        assert_eq!(
            (ahead(&large), ahead(&large)),
            (MAX_REPLAY_BYTES + 1, MAX_REPLAY_BYTES + 1),
            "read-ahead should stop at the limit"
        );
        let all = [b"x", much, much, b"end"].concat();
        assert_eq!(read(large.body().unwrap()).await.unwrap(), all);
        assert!(large.body().is_none());
        let broken = Replay::new(Body::new(StreamBody::new(stream::iter([
            Ok(Frame::data(Bytes::from_static(b"half"))),
            Err(Status::cancelled("client disconnected")),
        ]))));
        assert_eq!(ahead(&broken), 4);
        assert_eq!(read(broken.body().unwrap()).await.unwrap_err().code(), tonic::Code::Cancelled);
    }
}

//! Remembers the body of a request, so that it can be sent a second time.
//!
//! A call that its receiver did not run is sent to another one. By then, the bytes that went to the first receiver are
//! gone from the client's stream, so they are remembered. They are reference-counted, so that costs no copy. Past a
//! bound they are forgotten, and the call can't be sent again.
//!
//! While a call waits, as much of it is read as can be remembered. So the node knows how much it holds for the call,
//! and the window of the client's connection is free for other calls.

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

use crate::context::{error::CallError, message::broken_off};

/// The most bytes of a request that are remembered. Larger requests and long streams can't be sent again once they have
/// begun.
pub(crate) const MAX_REMEMBERED: usize = 64 << 10;

/// A body that can be sent again from its beginning.
#[derive(Debug, Clone)]
pub(crate) struct Replay(Arc<Mutex<Inner>>);

#[derive(Debug)]
struct Inner {
    rest: Body,
    /// A frame that was read ahead, and is not to be remembered. It comes before the rest.
    ahead: Option<Result<Frame<Bytes>, Status>>,
    sent: Vec<Bytes>,
    size: usize,
    /// Whether something was sent that is not remembered.
    forgotten: bool,
    /// The number of the current sending. The body of an earlier one gives only an error.
    sending: u32,
}

impl Replay {
    pub(crate) fn new(body: Body) -> Self {
        let inner = Inner { rest: body, ahead: None, sent: Vec::new(), size: 0, forgotten: false, sending: 0 };
        Self(Arc::new(Mutex::new(inner)))
    }

    /// Returns the body from its beginning; `None` if that was forgotten. Ends the bodies that were returned before.
    pub(crate) fn body(&self) -> Option<Body> {
        let mut inner = self.0.lock();
        if inner.forgotten {
            return None;
        }
        inner.sending += 1;
        let sending = ReplayBody { replay: self.clone(), sending: inner.sending, next: 0 };
        // `Body::new` asks whether the body is at its end, which takes the lock.
        drop(inner);
        Some(Body::new(sending))
    }

    /// Reads what has arrived, as far as it can be remembered. Returns how many bytes are held. Wakes the task when
    /// there are more.
    pub(crate) fn read_ahead(&self, cx: &mut Context<'_>) -> usize {
        let mut inner = self.0.lock();
        while !inner.forgotten && inner.ahead.is_none() && inner.size < MAX_REMEMBERED {
            match inner.poll_rest(cx) {
                Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                    Ok(data) if inner.size + data.len() <= MAX_REMEMBERED => {
                        inner.size += data.len();
                        inner.sent.push(data);
                    }
                    Ok(data) => inner.ahead = Some(Ok(Frame::data(data))),
                    Err(other) => inner.ahead = Some(Ok(other)),
                },
                Poll::Ready(Some(Err(error))) => inner.ahead = Some(Err(error)),
                // Some bodies may not be polled again once they have ended.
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
    /// Polls the rest, and catches panics. The rest may be a module's stream, whose panic would end the connection and
    /// all calls on it.
    fn poll_rest(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let polled = catch_unwind(AssertUnwindSafe(|| http_body::Body::poll_frame(Pin::new(&mut self.rest), cx)));
        polled.unwrap_or_else(|panic| {
            tracing::error!(panic = crate::context::panics::panic_text(&*panic), "a stream of requests panicked");
            self.rest = Body::empty();
            Poll::Ready(Some(Err(CallError::Panicked.into())))
        })
    }
}

struct ReplayBody {
    replay: Replay,
    sending: u32,
    /// The index of the next remembered frame.
    next: usize,
}

impl http_body::Body for ReplayBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        let mut inner = this.replay.0.lock();
        if inner.sending != this.sending {
            return Poll::Ready(Some(Err(broken_off("the request is sent elsewhere: what has come is not whole"))));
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
                Some(data) if !inner.forgotten && inner.size + data.len() <= MAX_REMEMBERED => {
                    inner.size += data.len();
                    inner.sent.push(data.clone());
                    this.next += 1;
                }
                // After an error too: the bytes before it are not the whole request.
                _ => {
                    inner.forgotten = true;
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
        let over = first.next().await.unwrap().expect_err("the first sending is over");
        assert_eq!(over.code(), tonic::Code::Aborted, "a tonic server takes CANCELLED for the end of a request");
        assert_eq!(read(second).await.unwrap(), b"onetwothree");
        assert_eq!(read(replay.body().unwrap()).await.unwrap(), b"onetwothree");
    }

    #[tokio::test]
    async fn oversized_body_is_not_kept_for_replay() {
        let much: &'static [u8] = vec![7; MAX_REMEMBERED].leak();
        let replay = Replay::new(body(&[b"x", much]));
        assert_eq!(read(replay.body().unwrap()).await.unwrap().len(), MAX_REMEMBERED + 1);
        assert!(replay.body().is_none());
    }

    #[tokio::test]
    async fn read_ahead_is_bounded_and_loses_no_data() {
        let ahead = |replay: &Replay| replay.read_ahead(&mut Context::from_waker(Waker::noop()));
        let small = Replay::new(body(&[b"one", b"two"]));
        let sending = small.body().unwrap();
        assert_eq!((ahead(&small), ahead(&small)), (6, 6), "once");
        assert_eq!(read(sending).await.unwrap(), b"onetwo", "who has it already gets it, too");
        assert_eq!(read(small.body().unwrap()).await.unwrap(), b"onetwo");
        let much: &'static [u8] = vec![7; MAX_REMEMBERED].leak();
        let large = Replay::new(body(&[b"x", much, much, b"end"]));
        assert_eq!(
            (ahead(&large), ahead(&large)),
            (MAX_REMEMBERED + 1, MAX_REMEMBERED + 1),
            "the rest stays where it is"
        );
        let all = [b"x", much, much, b"end"].concat();
        assert_eq!(read(large.body().unwrap()).await.unwrap(), all);
        assert!(large.body().is_none());
        let broken = Replay::new(Body::new(StreamBody::new(stream::iter([
            Ok(Frame::data(Bytes::from_static(b"half"))),
            Err(Status::cancelled("the client has gone")),
        ]))));
        assert_eq!(ahead(&broken), 4);
        assert_eq!(read(broken.body().unwrap()).await.unwrap_err().code(), tonic::Code::Cancelled);
    }
}

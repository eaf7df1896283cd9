//! Body adapters that re-chunk data for transfer between nodes.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Bytes, BytesMut};
use http_body::Frame;
use tonic::{Status, body::Body};

use super::frames::FrameCursor;

/// Chunks smaller than this size are coalesced. Larger chunks are passed through unchanged.
const SMALL: usize = 8 << 10;
/// Maximum number of bytes to buffer while waiting for the end of a WebSocket frame.
const MAX_BUFFERED: usize = 1 << 20;

type Item = Option<Result<Frame<Bytes>, Status>>;

/// A body that coalesces small chunks that are immediately available.
///
/// HTTP/2 flow control only counts payload bytes, but every chunk has around 100 bytes of memory overhead. Without
/// coalescing, a stream of tiny chunks could use far more memory than the window allows.
pub struct CoalescedBody {
    body: Body,
    /// An item that was read while coalescing, to be returned by the next poll.
    next: Option<Item>,
}

impl CoalescedBody {
    pub fn of(body: Body) -> Body {
        Body::new(Self { body, next: None })
    }
}

impl http_body::Body for CoalescedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Item> {
        if let Some(next) = self.next.take() {
            return Poll::Ready(next);
        }
        let mut joined = BytesMut::new();
        while joined.len() < SMALL {
            let item = match Pin::new(&mut self.body).poll_frame(cx) {
                Poll::Pending if joined.is_empty() => return Poll::Pending,
                // Never wait for more data, so that coalescing adds no latency.
                Poll::Pending => break,
                Poll::Ready(item) => item,
            };
            match item.as_ref().and_then(|item| item.as_ref().ok()?.data_ref()) {
                Some(data) if (1..SMALL).contains(&data.len()) => joined.extend_from_slice(data),
                _ if joined.is_empty() => return Poll::Ready(item),
                // This item cannot be merged. Return the data collected so far first, to preserve the order.
                _ => {
                    self.next = Some(item);
                    break;
                }
            }
        }
        Poll::Ready(Some(Ok(Frame::data(joined.freeze()))))
    }

    fn is_end_stream(&self) -> bool {
        self.next.is_none() && self.body.is_end_stream()
    }
}

/// A body that aligns its chunks with WebSocket frame boundaries.
///
/// A call can be cancelled between any two chunks. Alignment is needed because the node holding the client's connection
/// can only close the socket cleanly at a frame boundary.
pub(crate) struct FrameAlignedBody {
    body: Body,
    position: FrameCursor,
    buffered: BytesMut,
}

impl FrameAlignedBody {
    pub(crate) fn of(body: Body) -> Body {
        Body::new(Self { body, position: FrameCursor::default(), buffered: BytesMut::new() })
    }
}

impl http_body::Body for FrameAlignedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Item> {
        let Self { body, position, buffered } = &mut *self;
        loop {
            // If the body ends mid-frame, discard the buffered bytes. The client cannot use a partial frame.
            let Some(frame) = ready!(Pin::new(&mut *body).poll_frame(cx)?) else { return Poll::Ready(None) };
            let Ok(mut data) = frame.into_data() else { continue };
            let whole = position.pass(&data);
            // Hold back the trailing partial frame, unless the buffer is full, in which case we give up on alignment to
            // bound memory use.
            let ready = data.split_to(if buffered.len() < MAX_BUFFERED { whole } else { data.len() });
            let part = match (buffered.is_empty(), ready.is_empty()) {
                (false, false) => {
                    buffered.extend_from_slice(&ready);
                    std::mem::take(buffered).freeze()
                }
                _ => ready,
            };
            buffered.extend_from_slice(&data);
            if !part.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(part))));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt as _, stream};
    use http_body_util::{BodyExt as _, StreamBody};

    use super::*;

    fn body(bytes: &[u8], size: usize) -> Body {
        let parts: Vec<_> = bytes.chunks(size).map(|part| Ok(Frame::data(Bytes::copy_from_slice(part)))).collect();
        Body::new(StreamBody::new(stream::iter(parts).chain(stream::iter([Err(Status::internal("cut"))]))))
    }

    /// Returns the chunk sizes, asserting that the body yields `bytes` followed by an error.
    async fn sizes(mut body: Body, bytes: &[u8]) -> Vec<usize> {
        let mut parts = Vec::new();
        while let Ok(frame) = body.frame().await.expect("the body should fail before it ends") {
            parts.push(frame.into_data().unwrap());
        }
        assert_eq!(parts.concat(), bytes);
        parts.iter().map(Bytes::len).collect()
    }

    #[tokio::test]
    async fn single_bytes_are_coalesced_before_the_error_is_returned() {
        let bytes: Vec<u8> = (0..SMALL + 9).map(|number| number as u8).collect();
        assert_eq!(sizes(CoalescedBody::of(body(&bytes, 1)), &bytes).await, [SMALL, 9]);
    }

    #[tokio::test]
    async fn websocket_chunks_end_on_frame_boundaries() {
        let frames = [0x81, 3, b'a', b'b', b'c'].repeat(20);
        for size in 1..12 {
            let sizes = sizes(FrameAlignedBody::of(body(&frames, size)), &frames).await;
            assert!(sizes.iter().all(|size| size % 5 == 0), "{sizes:?}");
        }
    }
}

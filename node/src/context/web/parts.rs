//! Divides a body into other parts for its way between nodes.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Bytes, BytesMut};
use http_body::Frame;
use tonic::{Status, body::Body};

use super::frames::Position;

/// The size from which a part goes as it is.
const SMALL: usize = 8 << 10;
/// The most bytes of a WebSocket's frame that are held back until its end.
const MAX_HELD: usize = 1 << 20;

type Item = Option<Result<Frame<Bytes>, Status>>;

/// A body whose small parts are joined, as far as they are ready. A window of HTTP/2 counts only the bytes of parts, and
/// each part takes a hundred times the memory of one byte.
pub(crate) struct JoinedParts {
    body: Body,
    /// The item that has ended the last part.
    next: Option<Item>,
}

impl JoinedParts {
    pub(crate) fn of(body: Body) -> Body {
        Body::new(Self { body, next: None })
    }
}

impl http_body::Body for JoinedParts {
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
                Poll::Pending => break,
                Poll::Ready(item) => item,
            };
            match item.as_ref().and_then(|item| item.as_ref().ok()?.data_ref()) {
                Some(data) if (1..SMALL).contains(&data.len()) => joined.extend_from_slice(data),
                _ if joined.is_empty() => return Poll::Ready(item),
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

/// The bytes of a WebSocket, in parts that end with a frame. A call is cut off between two parts, and the client's node can
/// close the socket in order only between two frames.
pub(crate) struct WholeFrames {
    body: Body,
    position: Position,
    held: BytesMut,
}

impl WholeFrames {
    pub(crate) fn of(body: Body) -> Body {
        Body::new(Self { body, position: Position::default(), held: BytesMut::new() })
    }
}

impl http_body::Body for WholeFrames {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Item> {
        let Self { body, position, held } = &mut *self;
        loop {
            // Half a frame is of no use to the client.
            let Some(frame) = ready!(Pin::new(&mut *body).poll_frame(cx)?) else { return Poll::Ready(None) };
            let Ok(mut data) = frame.into_data() else { continue };
            let whole = position.pass(&data);
            let ready = data.split_to(if held.len() < MAX_HELD { whole } else { data.len() });
            let part = match (held.is_empty(), ready.is_empty()) {
                (false, false) => {
                    held.extend_from_slice(&ready);
                    std::mem::take(held).freeze()
                }
                _ => ready,
            };
            held.extend_from_slice(&data);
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

    /// Returns the sizes of the parts, which must have `bytes`, and must be followed by the error.
    async fn sizes(mut body: Body, bytes: &[u8]) -> Vec<usize> {
        let mut parts = Vec::new();
        while let Ok(frame) = body.frame().await.expect("the error comes first") {
            parts.push(frame.into_data().unwrap());
        }
        assert_eq!(parts.concat(), bytes);
        parts.iter().map(Bytes::len).collect()
    }

    #[tokio::test]
    async fn single_bytes_are_joined_and_the_error_comes_after_them() {
        let bytes: Vec<u8> = (0..SMALL + 9).map(|number| number as u8).collect();
        assert_eq!(sizes(JoinedParts::of(body(&bytes, 1)), &bytes).await, [SMALL, 9]);
    }

    #[tokio::test]
    async fn each_part_of_a_socket_ends_with_a_frame() {
        let frames = [0x81, 3, b'a', b'b', b'c'].repeat(20);
        for size in 1..12 {
            let sizes = sizes(WholeFrames::of(body(&frames, size)), &frames).await;
            assert!(sizes.iter().all(|size| size % 5 == 0), "{sizes:?}");
        }
    }
}

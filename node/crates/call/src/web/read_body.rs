//! Adapts an `AsyncRead` into an HTTP body.

use std::{
    io,
    mem::MaybeUninit,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body::{Body, Frame};
use tokio::io::{AsyncRead, ReadBuf};

/// Maximum size of a data frame, in bytes.
const MAX_FRAME: usize = 16 << 10;

/// An HTTP body that reads from an `AsyncRead`.
///
/// Unlike `tokio_util`'s `ReaderStream`, it does not hold on to a buffer while waiting for data, which saves memory
/// because most sockets are idle.
#[derive(Debug)]
pub struct ReadBody<R>(R);

impl<R> ReadBody<R> {
    pub fn new(reader: R) -> Self {
        Self(reader)
    }
}

impl<R: AsyncRead + Unpin> Body for ReadBody<R> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let mut buf = [MaybeUninit::uninit(); MAX_FRAME];
        let mut read = ReadBuf::uninit(&mut buf);
        ready!(Pin::new(&mut self.0).poll_read(cx, &mut read))?;
        let data = Some(read.filled()).filter(|data| !data.is_empty());
        Poll::Ready(data.map(|data| Ok(Frame::data(Bytes::copy_from_slice(data)))))
    }
}

//! Turns a stream of bytes into a body.

use std::{
    io,
    mem::MaybeUninit,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body::{Body, Frame};
use tokio::io::{AsyncRead, ReadBuf};

/// The most bytes of a frame.
const MAX_FRAME: usize = 16 << 10;

/// A body that has no buffer while it waits, unlike tokio's `ReaderStream`. Most sockets are idle.
#[derive(Debug)]
pub(crate) struct ReadBody<R>(R);

impl<R> ReadBody<R> {
    pub(crate) fn new(reader: R) -> Self {
        Self(reader)
    }
}

impl<R: AsyncRead + Unpin> Body for ReadBody<R> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let mut room = [MaybeUninit::uninit(); MAX_FRAME];
        let mut read = ReadBuf::uninit(&mut room);
        ready!(Pin::new(&mut self.0).poll_read(cx, &mut read))?;
        let data = Some(read.filled()).filter(|data| !data.is_empty());
        Poll::Ready(data.map(|data| Ok(Frame::data(Bytes::copy_from_slice(data)))))
    }
}

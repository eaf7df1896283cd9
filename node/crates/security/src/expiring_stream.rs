//! A stream wrapper that closes the connection once its certificates are no longer valid, regardless of in-flight calls
//! or the peer's behavior.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::future::{BoxFuture, FutureExt as _};
use pin_project_lite::pin_project;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::cert_expiry::{ConnectionLifetime, LifetimeEvent};

pin_project! {
    /// A stream that fails all reads and writes once its lifetime is over. `expiry` is set to `None` when that
    /// happens.
    pub struct ExpiringStream<S> {
        #[pin]
        stream: S,
        expiry: Option<BoxFuture<'static, ()>>,
    }
}

impl<S> ExpiringStream<S> {
    pub(crate) fn new(stream: S, mut lifetime: ConnectionLifetime) -> Self {
        let ends = async move { while lifetime.next_event().await != LifetimeEvent::Close {} };
        Self { stream, expiry: Some(ends.boxed()) }
    }
}

fn expired_error() -> io::Error {
    io::Error::new(
        io::ErrorKind::ConnectionAborted,
        "connection closed because a certificate has expired or is no longer trusted",
    )
}

impl<S: AsyncRead> AsyncRead for ExpiringStream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.project();
        let Some(expiry) = this.expiry else { return Poll::Ready(Err(expired_error())) };
        match this.stream.poll_read(cx, buf) {
            // A connection always has a read pending, so polling the timer here is enough to get woken up when it
            // expires.
            Poll::Pending if expiry.poll_unpin(cx).is_ready() => {
                *this.expiry = None;
                Poll::Ready(Err(expired_error()))
            }
            read => read,
        }
    }
}

impl<S: AsyncWrite> AsyncWrite for ExpiringStream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.expiry.is_none() {
            return Poll::Ready(Err(expired_error()));
        }
        self.project().stream.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.expiry.is_none() {
            return Poll::Ready(Err(expired_error()));
        }
        self.project().stream.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.project().stream.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.project().stream.poll_shutdown(cx)
    }
}

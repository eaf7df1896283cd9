//! Watches a client's connection: closes it if the client sends nothing at first or stops reading, counts reads and writes,
//! and keeps it open until the client has read the last answer.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use pin_project_lite::pin_project;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep},
};
use tokio_util::sync::CancellationToken;

use crate::config::IngressSettings;

/// The length of HTTP/2's connection preface; no HTTP/1.1 request with a host is shorter.
const PREFACE: usize = 24;

/// How long a client may be silent while it reads the last data that was sent to it.
const LINGER: Duration = Duration::from_secs(5);

/// Maximum number of bytes that the client may send meanwhile: more than its acknowledgements need, and the limit of a
/// flood.
const LAST_WORDS: usize = 1 << 20;

pin_project! {
    /// A stream whose first 24 bytes must arrive in time: hyper has no such limit while it detects the version of HTTP.
    ///
    /// A shutdown does not close the socket at once. If a socket is closed while the peer still sends, even if only to
    /// acknowledge data, the system resets the connection, and loses what has yet to leave. So a shutdown reads until
    /// the peer has closed.
    pub(crate) struct WatchedStream<S> {
        #[pin]
        stream: S,
        missing: usize,
        limit: Option<Pin<Box<Sleep>>>,
        moved: Arc<AtomicUsize>,
        spoke: CancellationToken,
        has_read: Arc<AtomicBool>,
        linger: Option<Linger>,
        stall: Stall,
    }
}

/// The time and the bytes that a client has left after the last data was written.
struct Linger {
    silence: Pin<Box<Sleep>>,
    words: usize,
}

/// The time for which a client may take no data. A ping can't end such a connection: HTTP/2 first has to send its last frame.
struct Stall {
    limit: Duration,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Stall {
    fn watch<T>(&mut self, poll: Poll<io::Result<T>>, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        if poll.is_ready() {
            return poll;
        }
        ready!(self.timer.get_or_insert_with(|| Box::pin(sleep(self.limit))).as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client has stopped reading")))
    }
}

impl<S> WatchedStream<S> {
    /// `moved` counts the reads and writes of all connections together. `spoke` is cancelled when the first 24 bytes
    /// have arrived.
    pub(crate) fn new(
        stream: S,
        settings: &IngressSettings,
        moved: Arc<AtomicUsize>,
        spoke: CancellationToken,
    ) -> Self {
        let limit = Some(Box::pin(sleep(settings.preface_timeout.get())));
        let stall = Stall { limit: settings.keepalive_interval.get() + settings.keepalive_timeout.get(), timer: None };
        Self { stream, missing: PREFACE, limit, moved, spoke, has_read: Arc::default(), linger: None, stall }
    }

    /// Returns a flag that each read of a byte sets.
    pub(super) fn has_read(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.has_read)
    }
}

fn counted(
    wrote: Poll<io::Result<usize>>,
    moved: &AtomicUsize,
    stall: &mut Stall,
    cx: &mut Context<'_>,
) -> Poll<io::Result<usize>> {
    if let Poll::Ready(Ok(1..)) = wrote {
        moved.fetch_add(1, Ordering::Relaxed);
        stall.timer = None;
    }
    stall.watch(wrote, cx)
}

impl<S: AsyncRead> AsyncRead for WatchedStream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.project();
        let before = buf.filled().len();
        let read = this.stream.poll_read(cx, buf);
        if buf.filled().len() > before {
            this.has_read.store(true, Ordering::Relaxed);
            this.moved.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(limit) = this.limit {
            *this.missing = this.missing.saturating_sub(buf.filled().len() - before);
            if *this.missing == 0 {
                *this.limit = None;
                this.spoke.cancel();
            } else if read.is_pending() && limit.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "no HTTP request came in time")));
            }
        }
        read
    }
}

impl<S: AsyncRead + AsyncWrite> AsyncWrite for WatchedStream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.project();
        counted(this.stream.poll_write(cx, buf), this.moved, this.stall, cx)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.project();
        this.stall.watch(this.stream.poll_flush(cx), cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut this = self.project();
        if this.linger.is_none() {
            ready!(this.stall.watch(this.stream.as_mut().poll_shutdown(cx), cx))?;
        }
        let linger = this.linger.get_or_insert_with(|| Linger { silence: Box::pin(sleep(LINGER)), words: LAST_WORDS });
        while linger.words > 0 {
            let mut bytes = [0; 1 << 10];
            let mut rest = ReadBuf::new(&mut bytes);
            match this.stream.as_mut().poll_read(cx, &mut rest) {
                Poll::Ready(Ok(())) if !rest.filled().is_empty() => {
                    this.moved.fetch_add(1, Ordering::Relaxed);
                    linger.words = linger.words.saturating_sub(rest.filled().len());
                    linger.silence.as_mut().reset(Instant::now() + LINGER);
                }
                Poll::Ready(_) => break,
                Poll::Pending => return linger.silence.as_mut().poll(cx).map(Ok),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.project();
        counted(this.stream.poll_write_vectored(cx, bufs), this.moved, this.stall, cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn write_fails_only_if_the_client_takes_nothing_for_a_ping_and_its_timeout() {
        let (mut client, server) = duplex(1);
        let mut server =
            WatchedStream::new(server, &IngressSettings::default(), Arc::default(), CancellationToken::new());
        let began = Instant::now();
        let reads_slowly = async {
            for _ in 0..2 {
                sleep(Duration::from_secs(14)).await;
                client.read_u8().await.unwrap();
            }
        };
        let (written, ()) = tokio::join!(server.write_all(&[0; 9]), reads_slowly);
        assert_eq!((written.unwrap_err().kind(), began.elapsed().as_secs()), (io::ErrorKind::TimedOut, 14 + 14 + 15));
    }
}

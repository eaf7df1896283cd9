//! A socket wrapper that enforces timeouts on client connections.
//!
//! It closes the connection if the client never sends a request or stops reading, counts reads and writes, and lingers
//! on shutdown so that the client receives the last response.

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

use outpost_core::config::IngressSettings;
use pin_project_lite::pin_project;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep},
};
use tokio_util::sync::CancellationToken;

/// The HTTP/2 connection preface.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// How long to wait on shutdown for a silent client to finish reading and close the connection.
const LINGER: Duration = Duration::from_secs(5);

/// Maximum number of bytes to discard while lingering. This leaves plenty of room for acknowledgements but stops a
/// client from flooding the connection.
const MAX_LINGER_BYTES: usize = 1 << 20;

pin_project! {
    /// A stream that times out unless its HTTP version shows promptly, because hyper applies no timeout while it
    /// detects that.
    ///
    /// Shutting down the stream performs a lingering close, reading until the peer closes its side. If the socket were
    /// closed while the peer is still sending (even just acknowledgements), the OS would reset the connection and
    /// discard any unsent data.
    pub(crate) struct WatchedStream<S> {
        #[pin]
        stream: S,
        missing: &'static [u8],
        limit: Option<Pin<Box<Sleep>>>,
        io_count: Arc<AtomicUsize>,
        preface_received: CancellationToken,
        has_read: Arc<AtomicBool>,
        linger: Option<Linger>,
        stall: WriteTimeout,
    }
}

/// The remaining time and byte budget of a lingering close.
struct Linger {
    silence: Pin<Box<Sleep>>,
    remaining_bytes: usize,
}

/// Fails writes once the client has stopped reading for too long.
///
/// Keep-alive pings cannot handle this case, because HTTP/2 has to write a final frame before it closes the connection.
struct WriteTimeout {
    limit: Duration,
    timer: Option<Pin<Box<Sleep>>>,
}

impl WriteTimeout {
    fn watch<T>(&mut self, poll: Poll<io::Result<T>>, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        if poll.is_ready() {
            return poll;
        }
        ready!(self.timer.get_or_insert_with(|| Box::pin(sleep(self.limit))).as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "write timed out because the client stopped reading")))
    }
}

impl<S> WatchedStream<S> {
    /// Wraps `stream`.
    ///
    /// `io_count` is a counter of reads and writes that is shared by all connections. `preface_received` is cancelled
    /// once the HTTP version is known.
    pub(crate) fn new(
        stream: S,
        settings: &IngressSettings,
        io_count: Arc<AtomicUsize>,
        preface_received: CancellationToken,
    ) -> Self {
        let limit = Some(Box::pin(sleep(settings.preface_timeout.get())));
        // Give a client that stops reading as much time as one that stops responding to keep-alive pings.
        let stall =
            WriteTimeout { limit: settings.keepalive_interval.get() + settings.keepalive_timeout.get(), timer: None };
        Self {
            stream,
            missing: PREFACE,
            limit,
            io_count,
            preface_received,
            has_read: Arc::default(),
            linger: None,
            stall,
        }
    }

    /// Returns a flag that is set whenever data is read.
    pub(super) fn has_read(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.has_read)
    }
}

fn counted(
    wrote: Poll<io::Result<usize>>,
    io_count: &AtomicUsize,
    stall: &mut WriteTimeout,
    cx: &mut Context<'_>,
) -> Poll<io::Result<usize>> {
    if let Poll::Ready(Ok(1..)) = wrote {
        io_count.fetch_add(1, Ordering::Relaxed);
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
            this.io_count.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(limit) = this.limit {
            // Anything but the start of the preface ends the detection. A whole HTTP/1.0 request can be shorter than that.
            *this.missing = this.missing.strip_prefix(&buf.filled()[before..]).unwrap_or_default();
            if this.missing.is_empty() {
                *this.limit = None;
                this.preface_received.cancel();
            } else if read.is_pending() && limit.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "timed out waiting for the first request",
                )));
            }
        }
        read
    }
}

impl<S: AsyncRead + AsyncWrite> AsyncWrite for WatchedStream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.project();
        counted(this.stream.poll_write(cx, buf), this.io_count, this.stall, cx)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.project();
        this.stall.watch(this.stream.poll_flush(cx), cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut this = self.project();
        // Shut down the write half only once. Later polls resume the lingering read.
        if this.linger.is_none() {
            ready!(this.stall.watch(this.stream.as_mut().poll_shutdown(cx), cx))?;
        }
        let linger = this
            .linger
            .get_or_insert_with(|| Linger { silence: Box::pin(sleep(LINGER)), remaining_bytes: MAX_LINGER_BYTES });
        while linger.remaining_bytes > 0 {
            let mut bytes = [0; 1 << 10];
            let mut rest = ReadBuf::new(&mut bytes);
            match this.stream.as_mut().poll_read(cx, &mut rest) {
                Poll::Ready(Ok(())) if !rest.filled().is_empty() => {
                    this.io_count.fetch_add(1, Ordering::Relaxed);
                    linger.remaining_bytes = linger.remaining_bytes.saturating_sub(rest.filled().len());
                    linger.silence.as_mut().reset(Instant::now() + LINGER);
                }
                // The peer has closed its side or the read failed, so there is nothing left to wait for.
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
        counted(this.stream.poll_write_vectored(cx, bufs), this.io_count, this.stall, cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn read_only_times_out_while_the_version_is_unknown() {
        for (start, times_out) in [(&b"GET / HTTP/1.0\r\n\r\n"[..], false), (PREFACE, false), (&PREFACE[..23], true)] {
            let (mut client, server) = duplex(100);
            let mut server =
                WatchedStream::new(server, &IngressSettings::default(), Arc::default(), CancellationToken::new());
            client.write_all(start).await.unwrap();
            let read = tokio::time::timeout(Duration::from_secs(60), server.read_to_end(&mut Vec::new())).await;
            assert_eq!(read.is_ok(), times_out, "{}", start.escape_ascii());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn write_times_out_only_after_client_stops_reading() {
        let (mut client, server) = duplex(1);
        let mut server =
            WatchedStream::new(server, &IngressSettings::default(), Arc::default(), CancellationToken::new());
        let started_at = Instant::now();
        let reads_slowly = async {
            for _ in 0..2 {
                sleep(Duration::from_secs(14)).await;
                client.read_u8().await.unwrap();
            }
        };
        let (written, ()) = tokio::join!(server.write_all(&[0; 9]), reads_slowly);
        assert_eq!(
            (written.unwrap_err().kind(), started_at.elapsed().as_secs()),
            (io::ErrorKind::TimedOut, 14 + 14 + 15)
        );
    }
}

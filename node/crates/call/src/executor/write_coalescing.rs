//! Coalesces small writes on a connection.
//!
//! The HTTP/2 layer writes as soon as any call has data to send, and every write costs a system call, a packet and a
//! wakeup on the peer. To reduce this overhead, a flush first yields to the scheduler once, so that other ready tasks
//! can add their data to the same write.
//!
//! Yielding only pays off if it collects more data. When it does not, the next few flushes skip the yield, with
//! exponential backoff.
//!
//! ```text
//! headers ──▶ buffer      flush: yield ─▶ other tasks run ─▶ message ──▶ buffer      flush: single write
//! ```

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use pin_project_lite::pin_project;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::connection_task::YieldOnce;

/// Maximum number of bytes to buffer. Larger writes gain nothing from coalescing, so they bypass the buffer.
const MAX_BUFFER: usize = 16 << 10;
/// Maximum number of consecutive flushes that skip the yield.
const MAX_SKIPPED: u8 = 31;

pin_project! {
    /// A stream wrapper that buffers up to [`MAX_BUFFER`] bytes of writes until it is flushed.
    ///
    /// `written` is the number of buffered bytes already written to the inner stream. `waiting` is the length of the
    /// buffer at the time that a pending flush yielded.
    pub struct CoalescedWrites<S> {
        #[pin]
        stream: S,
        buffer: Vec<u8>,
        written: usize,
        waiting: Option<usize>,
        backoff: YieldBackoff,
        turn: Option<YieldOnce>,
    }
}

/// Backoff state that determines whether the next flush yields.
#[derive(Debug, Default)]
struct YieldBackoff {
    /// Number of upcoming flushes that will not yield.
    skip: u8,
    /// Current backoff. Grows after every yield that collects no data, and resets after one that does.
    penalty: u8,
}

impl YieldBackoff {
    fn waits(&mut self) -> bool {
        let waits = self.skip == 0;
        self.skip = self.skip.saturating_sub(1);
        waits
    }

    fn waited(&mut self, gained: bool) {
        self.penalty = if gained { 0 } else { (self.penalty * 2 + 1).min(MAX_SKIPPED) };
        self.skip = self.penalty;
    }
}

impl<S> CoalescedWrites<S> {
    /// Wraps a stream. `turn` is the yield handle of the poll loop that drives the connection, if any.
    pub fn new(stream: S, turn: Option<YieldOnce>) -> Self {
        Self { stream, buffer: Vec::new(), written: 0, waiting: None, backoff: YieldBackoff::default(), turn }
    }
}

impl<S: AsyncWrite> CoalescedWrites<S> {
    /// Copies `parts` into the buffer and returns their total size, or `None` if they do not fit.
    fn gather(self: Pin<&mut Self>, parts: &[IoSlice<'_>]) -> Option<usize> {
        let this = self.project();
        let size = parts.iter().map(|part| part.len()).sum::<usize>();
        if this.buffer.len() + size > MAX_BUFFER {
            return None;
        }
        for part in parts.iter() {
            this.buffer.extend_from_slice(part);
        }
        Some(size)
    }

    /// Writes all buffered data to the inner stream.
    fn poll_empty(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut this = self.project();
        if let Some(before) = this.waiting.take() {
            this.backoff.waited(this.buffer.len() > before);
        }
        while *this.written < this.buffer.len() {
            match ready!(this.stream.as_mut().poll_write(cx, &this.buffer[*this.written..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                wrote => *this.written += wrote,
            }
        }
        this.buffer.clear();
        *this.written = 0;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead> AsyncRead for CoalescedWrites<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.project().stream.poll_read(cx, buf)
    }
}

impl<S: AsyncWrite> AsyncWrite for CoalescedWrites<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let Some(taken) = self.as_mut().gather(parts) {
            return Poll::Ready(Ok(taken));
        }
        // The data does not fit. Write out the buffer first, so that the bytes stay in order.
        ready!(self.as_mut().poll_empty(cx))?;
        match self.as_mut().gather(parts) {
            Some(taken) => Poll::Ready(Ok(taken)),
            None => self.project().stream.poll_write_vectored(cx, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.as_mut().project();
        // Do not yield if part of the buffer has already been written.
        if !this.buffer.is_empty() && *this.written == 0 && this.waiting.is_none() && this.backoff.waits() {
            let waits = match this.turn {
                Some(turn) => turn.wait(cx),
                None => {
                    cx.waker().wake_by_ref();
                    true
                }
            };
            if waits {
                *this.waiting = Some(this.buffer.len());
                return Poll::Pending;
            }
        } else if this.turn.as_ref().is_some_and(YieldOnce::is_awaited) {
            // We were polled for another reason before the yield took place, so keep waiting.
            return Poll::Pending;
        }
        ready!(self.as_mut().poll_empty(cx))?;
        self.project().stream.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_empty(cx))?;
        self.project().stream.poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::executor::PollLoop;

    /// A mock stream that records writes and accepts at most `max` bytes per write.
    struct SlowStream {
        wrote: Vec<Vec<u8>>,
        max: usize,
    }

    impl AsyncWrite for SlowStream {
        fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
            let taken = buf.len().min(self.max);
            self.wrote.push(buf[..taken].to_vec());
            Poll::Ready(Ok(taken))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    fn slow(max: usize) -> CoalescedWrites<SlowStream> {
        CoalescedWrites::new(SlowStream { wrote: Vec::new(), max }, None)
    }

    #[tokio::test]
    async fn writes_during_a_pending_flush_are_coalesced() {
        let mut stream = slow(usize::MAX);
        stream.write_all(b"head").await.unwrap();
        let mut cx = Context::from_waker(std::task::Waker::noop());
        assert!(Pin::new(&mut stream).poll_flush(&mut cx).is_pending(), "the first flush should yield");
        stream.write_all(b" and message").await.unwrap();
        stream.flush().await.unwrap();
        assert_eq!(stream.stream.wrote, [b"head and message"]);
    }

    #[tokio::test]
    async fn written_bytes_arrive_in_order_for_all_sizes() {
        for max in [1, 7, 1000, usize::MAX] {
            let mut stream = slow(max);
            let mut all = Vec::new();
            for size in [1, MAX_BUFFER - 1, 1, 3 * MAX_BUFFER, 5, MAX_BUFFER, MAX_BUFFER + 1, 9] {
                let part: Vec<u8> = (0..size).map(|byte| (byte + size) as u8).collect();
                stream.write_all(&part).await.unwrap();
                all.extend(part);
            }
            stream.shutdown().await.unwrap();
            assert!(stream.stream.wrote.concat() == all, "{max} bytes at a time");
        }
    }

    #[tokio::test]
    async fn flush_rarely_yields_if_nothing_is_coalesced() {
        let mut stream = slow(usize::MAX);
        let mut cx = Context::from_waker(std::task::Waker::noop());
        let mut waits = 0;
        for _ in 0..1000 {
            stream.write_all(b"answer").await.unwrap();
            waits += usize::from(Pin::new(&mut stream).poll_flush(&mut cx).is_pending());
            stream.flush().await.unwrap();
        }
        assert!(waits < 50, "{waits} of 1000 flushes yielded");
        assert_eq!(stream.stream.wrote.len(), 1000);
    }

    #[tokio::test]
    async fn spurious_poll_does_not_complete_a_yielding_flush() {
        let turn = YieldOnce::default();
        let poll_loop = PollLoop::with(turn.clone());
        let mut stream = CoalescedWrites::new(SlowStream { wrote: Vec::new(), max: usize::MAX }, Some(turn.clone()));
        let mut cx = Context::from_waker(std::task::Waker::noop());
        stream.write_all(b"one").await.unwrap();
        assert!(poll_loop.poll(&mut cx, |cx| Pin::new(&mut stream).poll_flush(cx)).is_pending());
        stream.write_all(b" and two").await.unwrap();
        assert!(Pin::new(&mut stream).poll_flush(&mut cx).is_pending());
        assert!(stream.stream.wrote.is_empty());
        assert!(poll_loop.poll(&mut cx, |cx| Pin::new(&mut stream).poll_flush(cx)).is_ready());
        turn.skip();
        stream.write_all(b"three").await.unwrap();
        assert!(
            Pin::new(&mut stream).poll_flush(&mut cx).is_ready(),
            "the flush should not yield once yielding is disabled"
        );
        assert_eq!(stream.stream.wrote, [&b"one and two"[..], b"three"]);
    }

    #[tokio::test]
    async fn flush_completes_without_further_writes() {
        let (near, mut far) = tokio::io::duplex(64);
        let mut stream = CoalescedWrites::new(near, None);
        stream.write_all(b"word").await.unwrap();
        stream.flush().await.unwrap();
        let mut read = [0; 4];
        far.read_exact(&mut read).await.unwrap();
        assert_eq!(&read, b"word");
    }
}

//! Gathers small writes of a connection into larger ones.
//!
//! HTTP/2 writes whenever a call has something to send: the head of a request, then its message; the answer to one
//! call, then the answer to the next. Each write is a system call, a packet, and a wake-up of the peer. So a flush
//! waits for one turn: tasks that are ready run first, and their data goes out in the same write.
//!
//! A turn is worth its price only if it gathers something. After a turn that gathered nothing, the next flushes go out
//! at once. The more turns are in vain, the more flushes skip them.
//!
//! ```text
//! head ──▶ buffer      flush: wake me again ─▶ others run ─▶ message ──▶ buffer      flush: one write
//! ```

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use pin_project_lite::pin_project;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::connection_task::YieldOnce;

/// Maximum size of the gathered writes. A larger write does not gain from gathering, and would be copied.
const MAX_BUFFER: usize = 16 << 10;
/// Maximum number of flushes that go out at once before another one waits.
const MAX_SKIPPED: u8 = 31;

pin_project! {
    /// A connection that gathers writes until a flush, or until it holds [`MAX_BUFFER`] bytes. `written` counts the
    /// bytes of the buffer that the stream has taken. `waiting` is the size of the buffer when a flush began to wait.
    pub(crate) struct CoalescedWrites<S> {
        #[pin]
        stream: S,
        buffer: Vec<u8>,
        written: usize,
        waiting: Option<usize>,
        habit: Habit,
        turn: Option<YieldOnce>,
    }
}

/// Decides whether the next flush waits.
#[derive(Debug, Default)]
struct Habit {
    /// The number of next flushes that do not wait.
    skip: u8,
    /// The value that `skip` got after the last turn. It grows with each turn in vain.
    penalty: u8,
}

impl Habit {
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
    /// Wraps a stream. `turn` belongs to the loop that polls the connection, if there is one.
    pub(crate) fn new(stream: S, turn: Option<YieldOnce>) -> Self {
        Self { stream, buffer: Vec::new(), written: 0, waiting: None, habit: Habit::default(), turn }
    }
}

impl<S: AsyncWrite> CoalescedWrites<S> {
    /// Copies the parts into the buffer. Returns `None` if they do not fit.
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

    /// Writes the buffer to the stream.
    fn poll_empty(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut this = self.project();
        if let Some(before) = this.waiting.take() {
            this.habit.waited(this.buffer.len() > before);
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
        // A flush that has written a part of the buffer has nothing left to wait for.
        if !this.buffer.is_empty() && *this.written == 0 && this.waiting.is_none() && this.habit.waits() {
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
            // The turn has not come yet: the connection is polled for another reason.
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

    /// Records its writes, and takes `max` bytes with each at the most.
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
    async fn writes_before_a_flush_ends_are_sent_together() {
        let mut stream = slow(usize::MAX);
        stream.write_all(b"head").await.unwrap();
        let mut cx = Context::from_waker(std::task::Waker::noop());
        assert!(Pin::new(&mut stream).poll_flush(&mut cx).is_pending(), "others have their turn first");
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
    async fn flush_seldom_waits_if_nothing_is_coalesced() {
        let mut stream = slow(usize::MAX);
        let mut cx = Context::from_waker(std::task::Waker::noop());
        let mut waits = 0;
        for _ in 0..1000 {
            stream.write_all(b"answer").await.unwrap();
            waits += usize::from(Pin::new(&mut stream).poll_flush(&mut cx).is_pending());
            stream.flush().await.unwrap();
        }
        assert!(waits < 50, "{waits} of 1000 flushes waited");
        assert_eq!(stream.stream.wrote.len(), 1000);
    }

    #[tokio::test]
    async fn spurious_poll_does_not_end_the_wait_of_a_flush() {
        let turn = YieldOnce::default();
        let inward = PollLoop::with(turn.clone());
        let mut stream = CoalescedWrites::new(SlowStream { wrote: Vec::new(), max: usize::MAX }, Some(turn.clone()));
        let mut cx = Context::from_waker(std::task::Waker::noop());
        stream.write_all(b"one").await.unwrap();
        assert!(inward.poll(&mut cx, |cx| Pin::new(&mut stream).poll_flush(cx)).is_pending());
        stream.write_all(b" and two").await.unwrap();
        assert!(Pin::new(&mut stream).poll_flush(&mut cx).is_pending());
        assert!(stream.stream.wrote.is_empty());
        assert!(inward.poll(&mut cx, |cx| Pin::new(&mut stream).poll_flush(cx)).is_ready());
        turn.skip();
        stream.write_all(b"three").await.unwrap();
        assert!(Pin::new(&mut stream).poll_flush(&mut cx).is_ready(), "there is nobody to wait for");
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

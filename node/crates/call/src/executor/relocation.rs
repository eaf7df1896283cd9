//! Moves an open connection, including its task and socket, from the control threads to the worker threads.
//!
//! Control traffic and calls share a port, so the purpose of a connection is unknown until its first request arrives.
//! Every connection starts on the control threads, which modules cannot block, and is moved to the workers if it turns
//! out to carry calls.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    task::{Context, Poll},
};

use outpost_core::machine::{Runtimes, TcpStream, Threads, net};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::server::{Connected, TcpConnectInfo};

/// Tracks which runtime a connection is running on. Only modified by the connection's own task.
#[derive(Debug)]
pub struct Relocation {
    /// The control and worker runtimes. The control runtime must be kept alive because the connection's timers remain
    /// registered with it.
    runtimes: Runtimes,
    stage: AtomicU8,
}

const ON_CONTROL: u8 = 0;
const LEAVING: u8 = 1;
const ON_WORKERS: u8 = 2;

impl Relocation {
    pub fn new(runtimes: Runtimes) -> Arc<Self> {
        Arc::new(Self { runtimes, stage: AtomicU8::new(ON_CONTROL) })
    }

    /// Requests that the connection be moved to the workers after the current poll.
    pub fn request(&self) {
        // `fetch_max` makes this a no-op for a connection that has already moved.
        self.stage.fetch_max(LEAVING, Ordering::Relaxed);
    }

    /// Returns the worker runtime if a move has been requested but not yet performed.
    pub fn destination(&self) -> Option<&Threads> {
        (self.stage.load(Ordering::Relaxed) == LEAVING).then_some(&self.runtimes.workers)
    }

    /// Runs the connection on the calling task until [`Relocation::request`] is called, and on the workers from then
    /// on.
    ///
    /// # Cancel safety
    /// Dropping the future closes the connection.
    pub async fn run(&self, connection: impl Future<Output = ()> + Send + 'static) {
        let mut connection = Box::pin(connection);
        let leaves = poll_fn(|cx| match connection.as_mut().poll(cx) {
            Poll::Pending if self.destination().is_some() => Poll::Ready(true),
            polled => polled.map(|()| false),
        });
        if leaves.await {
            self.stage.store(ON_WORKERS, Ordering::Relaxed);
            let ended = AbortOnDropHandle::new(self.runtimes.workers.handle().spawn(connection)).await;
            if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
                std::panic::resume_unwind(panic);
            }
        }
    }
}

/// A TCP stream that re-registers with the worker runtime when its connection is relocated.
///
/// Without this, a control thread would have to wake a worker for every packet.
pub struct MovableStream {
    /// The underlying socket, or `None` if registering it with the worker runtime failed.
    stream: Option<TcpStream>,
    info: TcpConnectInfo,
    /// Relocation state of the connection. Cleared once the socket has moved.
    follows: Option<Arc<Relocation>>,
}

impl MovableStream {
    pub fn new(stream: TcpStream, follows: Option<Arc<Relocation>>) -> Self {
        let mut info = stream.connect_info();
        // A dual-stack listener reports IPv4 addresses as `::ffff:a.b.c.d`, which applications don't expect.
        for address in [&mut info.local_addr, &mut info.remote_addr].into_iter().flatten() {
            address.set_ip(address.ip().to_canonical());
        }
        Self { info, stream: Some(stream), follows }
    }

    fn stream(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        if self.follows.take_if(|place| place.stage.load(Ordering::Relaxed) == ON_WORKERS).is_some() {
            self.stream = self.stream.take().map(net::adopt).transpose()?;
        }
        self.stream.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl Connected for MovableStream {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.info.clone()
    }
}

impl AsyncRead for MovableStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_read(cx, buf)
    }
}

impl AsyncWrite for MovableStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.as_ref().is_some_and(AsyncWrite::is_write_vectored)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_shutdown(cx)
    }
}

#[cfg(all(test, not(outpost_simulation)))]
mod tests {
    use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

    use super::*;

    #[tokio::test]
    async fn ipv4_client_of_a_dual_stack_listener_has_an_ipv4_address() {
        let listener = net::TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).await.unwrap();
        let _client = TcpStream::connect((Ipv4Addr::LOCALHOST, listener.local_addr().unwrap().port())).await.unwrap();
        let stream = MovableStream::new(listener.accept().await.unwrap().0, None);
        assert_eq!(stream.connect_info().remote_addr().unwrap().ip(), IpAddr::from(Ipv4Addr::LOCALHOST));
    }
}

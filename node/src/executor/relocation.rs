//! Moves an open connection from the control threads to the shared workers: its task, and its socket.
//!
//! Nodes use one port for consensus and for calls, and only the first request shows what a connection is for. Each
//! connection begins on the control threads, which no module can block. A connection for calls then leaves them.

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

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::server::{Connected, TcpConnectInfo};

use crate::machine::{Runtimes, TcpStream, Threads, net};

/// The place of one connection. Only the connection's task changes it.
#[derive(Debug)]
pub(crate) struct Relocation {
    /// Holds the control threads too: the connection's timers stay there.
    runtimes: Runtimes,
    stage: AtomicU8,
}

const ON_CONTROL: u8 = 0;
const LEAVING: u8 = 1;
const ON_WORKERS: u8 = 2;

impl Relocation {
    pub(crate) fn new(runtimes: Runtimes) -> Arc<Self> {
        Arc::new(Self { runtimes, stage: AtomicU8::new(ON_CONTROL) })
    }

    /// Moves the connection to the workers when its present poll ends.
    pub(crate) fn request(&self) {
        self.stage.fetch_max(LEAVING, Ordering::Relaxed);
    }

    /// Returns the workers, if the connection is about to move there.
    pub(crate) fn destination(&self) -> Option<&Threads> {
        (self.stage.load(Ordering::Relaxed) == LEAVING).then_some(&self.runtimes.workers)
    }

    /// Runs the connection: in the calling task at first, and on the workers after [`Relocation::request`].
    ///
    /// # Cancel safety
    /// Dropping the future ends the connection.
    pub(crate) async fn run(&self, connection: impl Future<Output = ()> + Send + 'static) {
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

/// A socket that follows its connection. Otherwise a control thread would have to wake a worker for each packet.
pub(crate) struct MovableStream {
    /// `None` if the workers could not take the socket.
    stream: Option<TcpStream>,
    info: TcpConnectInfo,
    /// The connection's place, as long as the socket may have to move.
    follows: Option<Arc<Relocation>>,
}

impl MovableStream {
    pub(crate) fn new(stream: TcpStream, follows: Option<Arc<Relocation>>) -> Self {
        Self { info: stream.connect_info(), stream: Some(stream), follows }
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

//! Bridges an upgraded connection to the request and response bodies of its call.
//!
//! The request body reads directly from the socket. A separate task writes the response body to the socket, and closes
//! WebSockets with code 1012 (Service Restart) when the node shuts down or the module moves.

use std::{future::pending, io, sync::Arc};

use bytes::Bytes;
use futures_util::{FutureExt as _, TryFutureExt as _, TryStreamExt as _};
use http::{StatusCode, header, response};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use outpost_call::{
    context::message::{Response, truncated_body},
    routing::{activity::ConnectionActivity, cancellation::CANCEL_GRACE_PERIOD},
    web::{
        frames::{CLOSE, FrameCursor},
        read_body::ReadBody,
    },
};
use outpost_security::{ConnectionLifetime, LifetimeEvent};
use tokio::{
    io::{AsyncWriteExt as _, ReadHalf, WriteHalf, split},
    sync::oneshot,
    time::timeout,
};
use tonic::body::Body;

use super::{
    normalize::Upgrade,
    sockets::{SocketPermit, SocketTracker},
};

type Socket = TokioIo<Upgraded>;

/// An upgrade request that the module has not accepted yet.
pub(super) struct PendingUpgrade {
    upgrade: Upgrade,
    permit: SocketPermit,
    connection: Arc<ConnectionActivity>,
    lifetime: Option<Arc<ConnectionLifetime>>,
    reader: oneshot::Sender<ReadHalf<Socket>>,
}

/// Returns the pending upgrade, and a request body that yields the client's data once the upgrade completes.
pub(super) fn prepare(
    upgrade: Upgrade,
    permit: SocketPermit,
    connection: Arc<ConnectionActivity>,
    lifetime: Option<Arc<ConnectionLifetime>>,
) -> (PendingUpgrade, Body) {
    let (reader, opened) = oneshot::channel();
    let frames = opened.map_err(io::Error::other).map_ok(|reader| BodyStream::new(ReadBody::new(reader)));
    let frames = frames.try_flatten_stream().map_err(|_| truncated_body("failed to read from the client's socket"));
    (PendingUpgrade { upgrade, permit, connection, lifetime, reader }, Body::new(StreamBody::new(frames)))
}

impl PendingUpgrade {
    /// Accepts the upgrade and returns the response to send. `outbound` is then written to the socket in the
    /// background.
    pub(super) fn open(self, mut head: response::Parts, outbound: Body, sockets: &SocketTracker) -> Response {
        // Over HTTP/2, an upgrade is accepted with a plain 200 and no HTTP/1.1 handshake headers (RFC 8441).
        if self.upgrade.is_stream {
            head.status = StatusCode::OK;
            for name in [header::CONNECTION, header::UPGRADE, header::SEC_WEBSOCKET_ACCEPT] {
                head.headers.remove(name);
            }
        }
        sockets.spawn(self.run(outbound).boxed());
        Response::from_parts(head, Body::empty())
    }

    async fn run(self, outbound: Body) {
        let Self { upgrade, permit, connection, lifetime, reader } = self;
        let Ok(socket) = upgrade.socket.await else { return };
        let (read_half, socket) = split(TokioIo::new(socket));
        // The receiver is gone if the call has already ended.
        let _ = reader.send(read_half);
        let mut tunnel = Tunnel { socket, outbound, position: FrameCursor::default(), unwritten: Bytes::new() };
        // If the node rather than the module ends the socket, the module sends no close frame, so we have to.
        let closed_by_node = tokio::select! {
            biased;
            copied = tunnel.copy() => matches!(copied, Ok(BodyEnd::Aborted)),
            () = permit.close_signal() => true,
            () = connection.displaced.cancelled() => return,
            () = untrusted(lifetime) => return,
        };
        // Bound the close handshake in case the client is unresponsive. Boxing keeps the future small while the socket
        // is idle.
        let _ = Box::pin(timeout(CANCEL_GRACE_PERIOD, tunnel.close(closed_by_node && upgrade.is_websocket))).await;
    }
}

/// Waits until the client's certificate is no longer trusted.
///
/// The connection task normally checks this, but it exits when the connection is upgraded.
async fn untrusted(lifetime: Option<Arc<ConnectionLifetime>>) {
    let Some(mut lifetime) = lifetime.map(|lifetime| Box::new(Arc::unwrap_or_clone(lifetime))) else {
        return pending().await;
    };
    // Box the wait to keep the future small for sockets without a client certificate.
    while Box::pin(lifetime.next_event()).await != LifetimeEvent::Close {}
}

struct Tunnel {
    socket: WriteHalf<Socket>,
    outbound: Body,
    /// Position in the WebSocket frame stream after the last byte written to the socket.
    position: FrameCursor,
    unwritten: Bytes,
}

/// The reason the response body ended.
enum BodyEnd {
    ByModule,
    /// The call was aborted by a node.
    Aborted,
}

impl Tunnel {
    /// Copies the module's output to the socket until the response body ends.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    async fn copy(&mut self) -> io::Result<BodyEnd> {
        loop {
            while !self.unwritten.is_empty() {
                // Unlike `write_all`, `write` is cancel safe, which keeps `position` accurate for `close`.
                let size = self.socket.write(&self.unwritten).await?;
                if size == 0 {
                    return Err(io::ErrorKind::WriteZero.into());
                }
                self.position.pass(&self.unwritten.split_to(size));
            }
            // Even an empty `Bytes` would keep the underlying buffer alive while we wait.
            self.unwritten = Bytes::new();
            self.socket.flush().await?;
            if let Some(end) = self.read().await {
                return Ok(end);
            }
        }
    }

    /// Reads the next chunk from the module into `unwritten`. Returns `Some` if the response body has ended.
    async fn read(&mut self) -> Option<BodyEnd> {
        match self.outbound.frame().await.map(|frame| frame.ok()?.into_data().ok()) {
            Some(Some(data)) => {
                self.unwritten = data;
                None
            }
            Some(None) => Some(BodyEnd::Aborted),
            None => Some(BodyEnd::ByModule),
        }
    }

    async fn close(mut self, send_close_frame: bool) -> io::Result<()> {
        // A close frame can only be inserted between two frames.
        if send_close_frame && self.finish_frame().await? {
            self.socket.write_all(&CLOSE).await?;
            self.socket.flush().await?;
            // Let the module receive the client's close frame so that its handler exits cleanly.
            while self.read().await.is_none() {}
        }
        self.outbound = Body::empty();
        self.socket.shutdown().await
    }

    /// Writes the rest of the current WebSocket frame. Returns `false` if the module's output ends mid-frame.
    async fn finish_frame(&mut self) -> io::Result<bool> {
        loop {
            let size = self.position.finish_frame(&self.unwritten);
            self.socket.write_all(&self.unwritten[..size]).await?;
            if self.position.is_between_frames() {
                return Ok(true);
            }
            if self.read().await.is_some() {
                return Ok(false);
            }
        }
    }
}

//! Joins an upgraded connection to the two bodies of its call.
//!
//! Whoever reads the request's body reads the socket itself. A task writes the response's body to the socket, and closes a
//! WebSocket with code 1012 when its node stops, or its module moves.

use std::{future::pending, io, sync::Arc};

use bytes::Bytes;
use futures_util::{FutureExt as _, TryFutureExt as _, TryStreamExt as _};
use http::{StatusCode, header, response};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncWriteExt as _, ReadHalf, WriteHalf, split},
    sync::oneshot,
    time::timeout,
};
use tonic::body::Body;

use super::{
    form::Upgrade,
    sockets::{Seat, Sockets},
};
use crate::{
    call::{activity::Activity, ending::LAST_WORDS},
    context::{
        message::{Response, broken_off},
        web::frames::{CLOSE, Position},
    },
    host::web::read_body::ReadBody,
    security::{ConnectionLifetime, LifetimeEvent},
};

type Socket = TokioIo<Upgraded>;

/// A socket that the module has yet to agree to.
pub(super) struct Opening {
    upgrade: Upgrade,
    seat: Seat,
    connection: Arc<Activity>,
    lifetime: Option<Arc<ConnectionLifetime>>,
    reader: oneshot::Sender<ReadHalf<Socket>>,
}

/// Returns the socket, and a body with the bytes that its client will send.
pub(super) fn prepare(
    upgrade: Upgrade,
    seat: Seat,
    connection: Arc<Activity>,
    lifetime: Option<Arc<ConnectionLifetime>>,
) -> (Opening, Body) {
    let (reader, opened) = oneshot::channel();
    let frames = opened.map_err(io::Error::other).map_ok(|reader| BodyStream::new(ReadBody::new(reader)));
    let frames = frames.try_flatten_stream().map_err(|_| broken_off("the client's socket has broken"));
    (Opening { upgrade, seat, connection, lifetime, reader }, Body::new(StreamBody::new(frames)))
}

impl Opening {
    /// Returns the response that opens the socket. The socket then gets `outbound`.
    pub(super) fn open(self, mut head: response::Parts, outbound: Body, sockets: &Sockets) -> Response {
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
        let Self { upgrade, seat, connection, lifetime, reader } = self;
        let Ok(socket) = upgrade.socket.await else { return };
        let (read_half, socket) = split(TokioIo::new(socket));
        // The call may have ended.
        let _ = reader.send(read_half);
        let mut tunnel = Tunnel { socket, outbound, position: Position::default(), unwritten: Bytes::new() };
        let is_ours = tokio::select! {
            biased;
            copied = tunnel.copy() => matches!(copied, Ok(End::Cut)),
            () = seat.turn() => true,
            () = connection.displaced.cancelled() => return,
            () = revoked(lifetime) => return,
        };
        // The client may not read or answer. The wait is boxed, so that an idle socket does not carry its size.
        let _ = Box::pin(timeout(LAST_WORDS, tunnel.close(is_ours && upgrade.is_websocket))).await;
    }
}

/// Waits until a client's certificate is trusted no more. The task of its connection does not outlast an upgrade.
async fn revoked(lifetime: Option<Arc<ConnectionLifetime>>) {
    let Some(mut lifetime) = lifetime.map(|lifetime| Box::new(Arc::unwrap_or_clone(lifetime))) else {
        return pending().await;
    };
    // The wait is boxed, so that other sockets do not carry its size.
    while Box::pin(lifetime.passes()).await != LifetimeEvent::Over {}
}

struct Tunnel {
    socket: WriteHalf<Socket>,
    outbound: Body,
    /// The place behind the last byte that the socket has taken.
    position: Position,
    unwritten: Bytes,
}

/// The ends of a response's body.
enum End {
    ByModule,
    /// A node has cut the call off.
    Cut,
}

impl Tunnel {
    /// Writes what the module writes. Cancel safe.
    async fn copy(&mut self) -> io::Result<End> {
        loop {
            while !self.unwritten.is_empty() {
                let size = self.socket.write(&self.unwritten).await?;
                if size == 0 {
                    return Err(io::ErrorKind::WriteZero.into());
                }
                self.position.pass(&self.unwritten.split_to(size));
            }
            // An empty rest would keep its buffer.
            self.unwritten = Bytes::new();
            self.socket.flush().await?;
            if let Some(end) = self.read().await {
                return Ok(end);
            }
        }
    }

    /// Gets the next bytes of the module, or its end.
    async fn read(&mut self) -> Option<End> {
        match self.outbound.frame().await.map(|frame| frame.ok()?.into_data().ok()) {
            Some(Some(data)) => {
                self.unwritten = data;
                None
            }
            Some(None) => Some(End::Cut),
            None => Some(End::ByModule),
        }
    }

    async fn close(mut self, tells_restart: bool) -> io::Result<()> {
        if tells_restart && self.finish_frame().await? {
            self.socket.write_all(&CLOSE).await?;
            self.socket.flush().await?;
            // The module reads the client's own close, and ends its handler in order.
            while self.read().await.is_none() {}
        }
        self.outbound = Body::empty();
        self.socket.shutdown().await
    }

    /// Writes the rest of the current frame. Returns `false` if the module ends within it.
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

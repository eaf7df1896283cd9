//! Supports HTTP upgrades in web modules, using a call's request and response bodies as the upgraded connection.
//!
//! Routers obtain upgraded connections from an `OnUpgrade`, which only hyper can construct. To get one, we have hyper
//! serve a synthetic request over an in-memory connection. This works the same way whether the client is connected to
//! this node or to another one.
//!
//! The extra connection costs 3 KiB per socket, but lets one mechanism track and close both local and remote sockets.

use std::{convert::Infallible, io, pin::pin};

use futures_util::{FutureExt as _, TryStreamExt as _};
use http::StatusCode;
use http_body_util::BodyExt as _;
use hyper::{server::conn::http1, service::service_fn, upgrade::OnUpgrade};
use hyper_util::rt::TokioIo;
use outpost_core::BoxError;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, duplex, join},
    sync::mpsc,
};
use tokio_util::{io::StreamReader, sync::CancellationToken};
use tonic::body::Body;

use super::read_body::ReadBody;
use crate::context::message::Response;

const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nconnection: upgrade\r\nupgrade: any\r\n\r\n";
/// Maximum number of bytes that the router can write before the client has read them. Kept small because the buffer
/// never shrinks.
const WRITE_BUFFER_SIZE: usize = 16 << 10;

/// Passes an upgrade request to `respond`.
///
/// If the response is `101 Switching Protocols`, the upgraded connection reads from `inbound` and writes to the
/// returned response's body.
pub(super) async fn offer<F>(inbound: Body, respond: impl FnOnce(OnUpgrade) -> F) -> Result<Response, BoxError>
where
    F: Future<Output = Result<Response, BoxError>>,
{
    let (mut outbound, writer) = duplex(WRITE_BUFFER_SIZE);
    let reader = REQUEST.chain(StreamReader::new(inbound.into_data_stream().map_err(io::Error::other)));
    let (offers, mut offered) = mpsc::channel(1);
    let accepted = CancellationToken::new();
    let service = service_fn(|request| {
        // This cannot fail, because the channel has capacity for the only request.
        let _ = offers.try_send(hyper::upgrade::on(request));
        accepted.clone().cancelled_owned().map(|()| Ok::<_, Infallible>(switching()))
    });
    // Without `half_close`, hyper would keep reading from the connection while it waits for the response.
    let connection =
        http1::Builder::new().half_close(true).serve_connection(TokioIo::new(join(reader, writer)), service);
    let mut connection = pin!(connection.with_upgrades());
    let offer = tokio::select! {
        Some(offer) = offered.recv() => offer,
        ended = &mut connection => return Err(format!("failed to set up connection upgrade: {ended:?}").into()),
    };
    let response = respond(offer).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Ok(response);
    }
    accepted.cancel();
    connection.await?;
    skip_head(&mut outbound).await?;
    Ok(response.map(|_| Body::new(ReadBody::new(outbound))))
}

fn switching() -> Response {
    let mut response = Response::default();
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response
}

/// Consumes hyper's response to the synthetic request. Reads one byte at a time to avoid consuming any data that
/// follows it.
async fn skip_head(outbound: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(outbound.read_u8().await?);
    }
    Ok(())
}

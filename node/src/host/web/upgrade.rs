//! Gives a router an upgraded connection whose two directions are the bodies of a call.
//!
//! A router takes a socket from hyper's `OnUpgrade`, which only hyper can make. So hyper serves one made-up request here, on
//! a connection in memory. The router can't tell whether the client is at this node or at another.

use std::{convert::Infallible, io, pin::pin};

use futures_util::{FutureExt as _, TryStreamExt as _};
use http::StatusCode;
use http_body_util::BodyExt as _;
use hyper::{server::conn::http1, service::service_fn, upgrade::OnUpgrade};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, duplex, join},
    sync::mpsc,
};
use tokio_util::{io::StreamReader, sync::CancellationToken};
use tonic::body::Body;

use super::read_body::ReadBody;
use crate::{BoxError, context::message::Response};

const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nconnection: upgrade\r\nupgrade: any\r\n\r\n";
/// The most bytes that the router may write ahead of its client. A socket keeps as much memory as it has once used.
const AHEAD: usize = 16 << 10;

/// Has a request for an upgrade answered. If the answer is 101, the socket reads `inbound`, and writes the answer's body.
pub(super) async fn offer<F>(inbound: Body, respond: impl FnOnce(OnUpgrade) -> F) -> Result<Response, BoxError>
where
    F: Future<Output = Result<Response, BoxError>>,
{
    let (mut outbound, writer) = duplex(AHEAD);
    let reader = REQUEST.chain(StreamReader::new(inbound.into_data_stream().map_err(io::Error::other)));
    let (offers, mut offered) = mpsc::channel(1);
    let accepted = CancellationToken::new();
    let service = service_fn(|request| {
        // There is room for the only request.
        let _ = offers.try_send(hyper::upgrade::on(request));
        accepted.clone().cancelled_owned().map(|()| Ok::<_, Infallible>(switching()))
    });
    // Without `half_close`, hyper would read on while it waits for the answer.
    let connection =
        http1::Builder::new().half_close(true).serve_connection(TokioIo::new(join(reader, writer)), service);
    let mut connection = pin!(connection.with_upgrades());
    let offer = tokio::select! {
        Some(offer) = offered.recv() => offer,
        ended = &mut connection => return Err(format!("can't offer an upgrade: {ended:?}").into()),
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

/// Reads the answer to the made-up request, and not a byte more.
async fn skip_head(outbound: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(outbound.read_u8().await?);
    }
    Ok(())
}

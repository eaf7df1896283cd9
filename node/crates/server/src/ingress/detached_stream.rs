//! Sends endless event streams over HTTP/1.1 without keeping hyper's connection alive.
//!
//! hyper holds a read buffer, a write buffer and a parser for as long as a response lasts, and they would make up most
//! of the memory of an idle subscriber. Once hyper has sent the response head, we therefore take the socket back and
//! write the body ourselves, much like an upgrade does.
//!
//! ```text
//! hyper:  write the head ─▶ poll the placeholder body ─▶ flush ─┐
//! sender:                                                       └─▶ write chunks ─▶ close the connection
//! ```

use std::{
    future::pending,
    io::{self, IoSlice, Write as _},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture, stream};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, StreamBody};
use outpost_call::web::is_event_stream;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf, split},
    sync::oneshot,
};
use tonic::{Status, body::Body};

/// A future that owns a socket and sends the rest of a response to it.
pub(super) type BodySender = BoxFuture<'static, io::Result<()>>;

/// Passes a response body from a connection's service to its [`DetachableSocket`].
#[derive(Clone, Default)]
pub(super) struct BodyHandoff(Arc<Mutex<Option<Body>>>);

impl BodyHandoff {
    /// Returns `true` if the response to `request` may be passed to [`BodyHandoff::detach_event_stream`].
    pub(super) fn supports(request: &Request<Body>) -> bool {
        request.version() == Version::HTTP_11 && request.method() == Method::GET && request.body().is_end_stream()
    }

    /// Replaces the body of an event stream with a placeholder. Other responses are returned unchanged.
    pub(super) fn detach_event_stream(self, response: Response<Body>) -> Response<Body> {
        let (mut head, body) = response.into_parts();
        // With any of these headers, the body would need more than plain chunked encoding.
        let framing = [header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::TRAILER];
        if !is_event_stream(&head)
            || head.status != StatusCode::OK
            || body.is_end_stream()
            || framing.iter().any(|name| head.headers.contains_key(name))
        {
            return Response::from_parts(head, body);
        }
        head.headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        // hyper only polls a body after it has encoded the head, so the next flush completes the head.
        let placeholder = stream::once(async move {
            *self.0.lock() = Some(body);
            pending::<Result<Frame<Bytes>, Status>>().await
        });
        Response::from_parts(head, Body::new(StreamBody::new(placeholder)))
    }
}

/// A socket that moves into a [`BodySender`] at the first flush after a body has been handed off.
///
/// From then on, all I/O on this value stays pending, and hyper's connection should be dropped.
pub(super) struct DetachableSocket<S> {
    attached: Option<(Box<S>, oneshot::Sender<BodySender>)>,
    handoff: BodyHandoff,
}

impl<S: Unpin> DetachableSocket<S> {
    pub(super) fn new(socket: S, handoff: BodyHandoff) -> (Self, oneshot::Receiver<BodySender>) {
        let (sender, receiver) = oneshot::channel();
        (Self { attached: Some((Box::new(socket), sender)), handoff }, receiver)
    }

    fn poll_socket<T>(&mut self, poll: impl FnOnce(Pin<&mut S>) -> Poll<T>) -> Poll<T> {
        match &mut self.attached {
            Some((socket, _)) => poll(Pin::new(socket)),
            None => Poll::Pending,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for DetachableSocket<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.poll_socket(|socket| socket.poll_read(cx, buf))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> AsyncWrite for DetachableSocket<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_socket(|socket| socket.poll_write(cx, buf))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_socket(|socket| socket.poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        self.attached.as_ref().is_some_and(|(socket, _)| socket.is_write_vectored())
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_socket(|socket| socket.poll_flush(cx)))?;
        let body = self.handoff.0.lock().take();
        if let Some(body) = body
            && let Some((socket, sender)) = self.attached.take()
        {
            // The receiver is only gone if the connection is being dropped.
            let _ = sender.send(send_body(socket, body).boxed());
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_socket(|socket| socket.poll_shutdown(cx))
    }
}

/// Sends `body` and closes the connection, unless the client disconnects first.
async fn send_body(socket: impl AsyncRead + AsyncWrite, body: Body) -> io::Result<()> {
    let (mut reader, mut writer) = split(socket);
    let disconnected = async {
        // Stop reading if the client sends anything, since there will be no response to it.
        if reader.read_u8().await.is_ok() {
            pending::<()>().await;
        }
    };
    tokio::select! {
        biased;
        written = write_chunks(&mut writer, body) => written?,
        () = disconnected => return Ok(()),
    }
    writer.shutdown().await
}

/// Writes `body` in chunked encoding (RFC 9112, section 7.1). The writer is expected to buffer small writes.
///
/// If the body fails, the last chunk is omitted, which tells the client that the response is incomplete.
async fn write_chunks(writer: &mut (impl AsyncWrite + Unpin), mut body: Body) -> io::Result<()> {
    loop {
        // Only flush once we run out of events, so that a burst of them shares a packet.
        let frame = match body.frame().now_or_never() {
            Some(frame) => frame,
            None => {
                writer.flush().await?;
                body.frame().await
            }
        };
        let data = match frame {
            Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
            Some(Err(_)) => break,
            None => {
                writer.write_all(b"0\r\n\r\n").await?;
                break;
            }
        };
        // An empty chunk would end the response.
        if !data.is_empty() {
            let mut size = Vec::new();
            write!(size, "{:x}\r\n", data.len())?;
            writer.write_all(&size).await?;
            writer.write_all(&data).await?;
            writer.write_all(b"\r\n").await?;
        }
    }
    // Release the call before waiting for a slow client.
    drop(body);
    writer.flush().await
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt as _;
    use tokio::io::duplex;

    use super::*;

    fn events(frames: Vec<Result<&'static str, Status>>) -> Body {
        Body::new(StreamBody::new(stream::iter(frames).map(|frame| frame.map(|text| Frame::data(Bytes::from(text))))))
    }

    async fn received(body: Body) -> String {
        let (mut client, server) = duplex(4);
        let mut text = String::new();
        let (sent, read) = tokio::join!(send_body(server, body), client.read_to_string(&mut text));
        sent.and(read).unwrap();
        text
    }

    #[tokio::test]
    async fn only_a_complete_body_ends_with_the_last_chunk() {
        let chunk = "10\r\ndata: 12345678\n\n\r\n";
        assert_eq!(received(events(vec![Ok(""), Ok("data: 12345678\n\n")])).await, format!("{chunk}0\r\n\r\n"));
        assert_eq!(received(events(vec![Ok("data: 12345678\n\n"), Err(Status::aborted(""))])).await, chunk);
    }

    #[tokio::test(start_paused = true)]
    async fn idle_stream_ends_when_the_client_disconnects() {
        let (client, server) = duplex(4);
        drop(client);
        let idle = Body::new(StreamBody::new(stream::pending::<Result<Frame<Bytes>, Status>>()));
        tokio::time::timeout(std::time::Duration::from_secs(1), send_body(server, idle)).await.unwrap().unwrap();
    }
}

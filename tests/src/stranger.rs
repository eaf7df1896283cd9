//! A low-level HTTP/2 client that gives tests control over when data is sent and read.

use std::net::SocketAddr;

use bytes::Bytes;
use h2::{
    SendStream,
    client::{Builder, ResponseFuture, SendRequest},
};
use http::{HeaderMap, Request, StatusCode};
use tokio::net::TcpStream;
use tokio_util::task::AbortOnDropHandle;

/// The content type header of a gRPC request.
pub const GRPC: (&str, &str) = ("content-type", "application/grpc");

/// Wraps a message in a length-prefixed gRPC frame.
#[must_use]
pub fn envelope(flags: u8, message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).expect("message should be under 4 GiB");
    [&[flags][..], &length.to_be_bytes(), message].concat()
}

/// Compresses a message with zstd.
#[must_use]
pub fn compressed(message: &[u8]) -> Vec<u8> {
    zstd::encode_all(message, 1).expect("in-memory compression cannot fail")
}

/// A connection. Dropping it closes the socket.
#[derive(Debug)]
pub struct H2Client {
    sender: SendRequest<Bytes>,
    /// The connection task, which completes when the connection closes.
    pub connection: AbortOnDropHandle<()>,
}

/// A request whose headers have been sent.
#[derive(Debug)]
pub struct Exchange {
    body: SendStream<Bytes>,
    /// Resolves to the response headers.
    pub response: ResponseFuture,
}

/// A complete response.
#[derive(Debug)]
pub struct Reply {
    /// The HTTP status code.
    pub status: StatusCode,
    /// The headers and the trailers.
    pub fields: HeaderMap,
    /// The body.
    pub body: Vec<u8>,
}

impl H2Client {
    /// Connects to `address`.
    pub async fn connect(address: SocketAddr) -> Self {
        Self::with(address, &Builder::new()).await
    }

    /// Connects with a zero flow-control window, so the server cannot send any response body.
    pub async fn deaf(address: SocketAddr) -> Self {
        Self::with(address, Builder::new().initial_window_size(0)).await
    }

    async fn with(address: SocketAddr, builder: &Builder) -> Self {
        let socket = TcpStream::connect(address).await.expect("failed to connect");
        socket.set_nodelay(true).expect("failed to set up socket");
        let (sender, connection) = builder.handshake(socket).await.expect("HTTP/2 handshake failed");
        let connection = async move { drop(connection.await) };
        Self { sender, connection: AbortOnDropHandle::new(tokio::runtime::Handle::current().spawn(connection)) }
    }

    /// Sends the request headers. `line` is an HTTP method followed by a path.
    pub async fn begin(&self, line: &str, headers: &[(&str, &str)]) -> Exchange {
        let (verb, path) = line.split_once(' ').expect("expected a method and a path");
        let head = Request::builder().method(verb).uri(format!("http://node{path}"));
        let head = headers.iter().fold(head, |head, (name, value)| head.header(*name, *value));
        let mut sender = self.sender.clone().ready().await.expect("connection closed");
        let (response, body) =
            sender.send_request(head.body(()).expect("invalid request"), false).expect("failed to open stream");
        Exchange { body, response }
    }

    /// Sends a complete request.
    pub async fn send(&self, line: &str, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Exchange {
        let mut exchange = self.begin(line, headers).await;
        exchange.finish(body);
        exchange
    }

    /// Sends a complete request and reads the response.
    pub async fn call(&self, line: &str, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Reply {
        self.send(line, headers, body).await.reply().await
    }
}

impl Exchange {
    /// Sends a part of the body, unless the stream has ended.
    pub fn write(&mut self, part: impl Into<Bytes>) {
        let _ = self.body.send_data(part.into(), false);
    }

    /// Sends the last part of the body, unless the response has ended the stream.
    pub fn finish(&mut self, part: impl Into<Bytes>) {
        let _ = self.body.send_data(part.into(), true);
    }

    /// Reads the complete response.
    ///
    /// # Panics
    /// Panics if the response is interrupted or times out.
    pub async fn reply(self) -> Reply {
        let read = async {
            let (head, mut parts) = self.response.await?.into_parts();
            let mut reply = Reply { status: head.status, fields: head.headers, body: Vec::new() };
            while let Some(part) = parts.data().await.transpose()? {
                parts.flow_control().release_capacity(part.len())?;
                reply.body.extend(part);
            }
            reply.fields.extend(parts.trailers().await?.unwrap_or_default());
            Ok::<_, h2::Error>(reply)
        };
        outpost_testkit::within("a response", read).await.expect("failed to read response")
    }
}

impl Reply {
    /// Returns a header or trailer, or an empty string if it is missing. Also checks Connect's `trailer-` prefix.
    #[must_use]
    pub fn field(&self, name: &str) -> &str {
        let value = self.fields.get(name).or_else(|| self.fields.get(format!("trailer-{name}")));
        value.and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// Returns the gRPC code (or the HTTP status if there is none) and the reason code, such as
    /// `8 request-buffer-full`.
    #[must_use]
    pub fn verdict(&self) -> String {
        let code = Some(self.field("grpc-status")).filter(|code| !code.is_empty()).unwrap_or(self.status.as_str());
        format!("{code} {}", self.field("outpost-reason")).trim_end().to_owned()
    }

    /// Returns the body as a string.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

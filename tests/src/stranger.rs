//! A client of HTTP/2 that decides for itself when it sends and when it reads.

use std::net::SocketAddr;

use bytes::Bytes;
use h2::{
    SendStream,
    client::{Builder, ResponseFuture, SendRequest},
};
use http::{HeaderMap, Request, StatusCode};
use tokio::net::TcpStream;
use tokio_util::task::AbortOnDropHandle;

/// The header of a gRPC call.
pub const GRPC: (&str, &str) = ("content-type", "application/grpc");

/// Returns a message in its envelope.
#[must_use]
pub fn envelope(flags: u8, message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).expect("a message of less than 4 GiB");
    [&[flags][..], &length.to_be_bytes(), message].concat()
}

/// Compresses a message with zstd.
#[must_use]
pub fn compressed(message: &[u8]) -> Vec<u8> {
    zstd::encode_all(message, 1).expect("memory takes it")
}

/// A connection. Dropping it closes the socket.
#[derive(Debug)]
pub struct Stranger {
    sender: SendRequest<Bytes>,
    /// Ends when the connection does.
    pub connection: AbortOnDropHandle<()>,
}

/// A request whose head was sent.
#[derive(Debug)]
pub struct Exchange {
    body: SendStream<Bytes>,
    /// The head of the answer.
    pub response: ResponseFuture,
}

/// A whole answer.
#[derive(Debug)]
pub struct Reply {
    /// The status of HTTP.
    pub status: StatusCode,
    /// The headers and the trailers.
    pub fields: HeaderMap,
    /// The body.
    pub body: Vec<u8>,
}

impl Stranger {
    /// Connects.
    pub async fn connect(address: SocketAddr) -> Self {
        Self::with(address, &Builder::new()).await
    }

    /// Connects, and allows no byte of any answer's body.
    pub async fn deaf(address: SocketAddr) -> Self {
        Self::with(address, Builder::new().initial_window_size(0)).await
    }

    async fn with(address: SocketAddr, builder: &Builder) -> Self {
        let socket = TcpStream::connect(address).await.expect("an open port");
        socket.set_nodelay(true).expect("a socket");
        let (sender, connection) = builder.handshake(socket).await.expect("a server of HTTP/2");
        let connection = async move { drop(connection.await) };
        Self { sender, connection: AbortOnDropHandle::new(tokio::runtime::Handle::current().spawn(connection)) }
    }

    /// Sends the head of a request. `line` is a verb and a path.
    pub async fn begin(&self, line: &str, headers: &[(&str, &str)]) -> Exchange {
        let (verb, path) = line.split_once(' ').expect("a verb and a path");
        let head = Request::builder().method(verb).uri(format!("http://node{path}"));
        let head = headers.iter().fold(head, |head, (name, value)| head.header(*name, *value));
        let mut sender = self.sender.clone().ready().await.expect("an open connection");
        let (response, body) = sender.send_request(head.body(()).expect("a valid head"), false).expect("a stream");
        Exchange { body, response }
    }

    /// Sends a whole request.
    pub async fn send(&self, line: &str, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Exchange {
        let mut exchange = self.begin(line, headers).await;
        exchange.finish(body);
        exchange
    }

    /// Sends a whole request, and reads the whole answer.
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

    /// Reads the whole answer.
    ///
    /// # Panics
    /// The answer breaks off, or does not come.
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
        outpost_testkit::within("an answer", read).await.expect("a whole answer")
    }
}

impl Reply {
    /// Returns a field, or nothing. A unary answer of Connect has its trailers under longer names.
    #[must_use]
    pub fn field(&self, name: &str) -> &str {
        let value = self.fields.get(name).or_else(|| self.fields.get(format!("trailer-{name}")));
        value.and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// Returns the code of gRPC, or else the status of HTTP, and the node's reason: `8 request-buffer-full`.
    #[must_use]
    pub fn verdict(&self) -> String {
        let code = Some(self.field("grpc-status")).filter(|code| !code.is_empty()).unwrap_or(self.status.as_str());
        format!("{code} {}", self.field("outpost-reason")).trim_end().to_owned()
    }

    /// Returns the body as a text.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

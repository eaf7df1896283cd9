//! A minimal client for the JSON API.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::net::SocketAddr;

use bytes::Bytes;
use http::Response;
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::TokioIo;
use outpost_testkit::within;

/// The content type of a unary call.
pub const JSON: (&str, &str) = ("content-type", "application/json");
/// The content type of a streaming call.
pub const STREAM: (&str, &str) = ("content-type", "application/connect+json");

/// Sends a request over HTTP/1.1. Dropping the future closes the connection.
pub async fn send(to: SocketAddr, line: &str, headers: &[(&str, &str)], body: &str) -> Response<String> {
    let socket = TokioIo::new(tokio::net::TcpStream::connect(to).await.unwrap());
    let (mut sender, connection) = hyper::client::conn::http1::handshake(socket).await.unwrap();
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(connection);
    let (verb, path) = line.split_once(' ').unwrap();
    let request = headers.iter().fold(http::Request::builder().method(verb).uri(path), |request, (name, value)| {
        request.header(*name, value.as_bytes())
    });
    let response = sender.send_request(request.body(Full::<Bytes>::from(body.to_owned())).unwrap());
    let (head, body) = within(line, response).await.unwrap().into_parts();
    Response::from_parts(head, String::from_utf8_lossy(&body.collect().await.unwrap().to_bytes()).into_owned())
}

/// Frames one message of a stream.
#[must_use]
pub fn envelope(flags: u8, json: &str) -> String {
    String::from_utf8(vec![flags, 0, 0, 0, json.len().try_into().unwrap()]).unwrap() + json
}

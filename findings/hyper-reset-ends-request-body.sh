#!/usr/bin/env bash
# hyper 1.12.0, HTTP/2: if a client aborts an upload with RST_STREAM(NO_ERROR), the request body ends without an error.
#
# A handler that collects the body mistakes the partial upload for a complete one. The only way to detect this is to
# check `Body::is_end_stream` after the last frame.
# Observed: END_STREAM gave EOF and `true`, CANCEL gave an error, and NO_ERROR gave EOF and `false`.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mkdir src
cat >Cargo.toml <<'T'
[package]
name = "finding"
edition = "2024"

[dependencies]
h2 = "=0.4.20"
http-body-util = "0.1"
hyper = { version = "=1.12.0", features = ["http2", "server"] }
hyper-util = { version = "0.1", features = ["tokio"] }
tokio = { version = "=1.54.1", features = ["io-util", "macros", "rt", "sync"] }

[profile.dev]
debug = false
T
cat >src/main.rs <<'R'
use h2::Reason;
use http_body_util::BodyExt;
use hyper::{Request, Response, body::Body, server::conn::http2::Builder, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let (near, far) = tokio::io::duplex(1 << 16);
    let (to_main, mut requests) = tokio::sync::mpsc::unbounded_channel();
    let handler = service_fn(move |request| {
        to_main.send(request).unwrap();
        std::future::pending::<Result<Response<String>, String>>()
    });
    tokio::spawn(Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(far), handler));
    let (mut client, connection) = h2::client::handshake(near).await.unwrap();
    tokio::spawn(connection);

    let cases = [(None, "EOF", true), (Some(Reason::CANCEL), "an error", false), (Some(Reason::NO_ERROR), "EOF", false)];
    for (reset, expected, is_whole) in cases {
        let (_answer, mut upload) = client.send_request(Request::post("http://shop/").body(()).unwrap(), false).unwrap();
        upload.send_data("the first half".into(), false).unwrap();
        let mut body = requests.recv().await.unwrap().into_body();
        body.frame().await.unwrap().unwrap();
        match reset {
            Some(reason) => upload.send_reset(reason),
            None => upload.send_data("the second half".into(), true).unwrap(),
        }
        let seen = if (&mut body).collect().await.is_ok() { "EOF" } else { "an error" };
        println!("hyper 1.12.0, reset {reset:?}: the body ended with {seen}, and is_end_stream() is {}", body.is_end_stream());
        assert_eq!((seen, body.is_end_stream()), (expected, is_whole));
    }
}
R
cargo run --quiet --target-dir target

#!/usr/bin/env bash
# tonic 0.14.11: when a server rejects an oversized response, the body yields the error trailers followed by the rejected bytes.
#
# hyper stops reading at the trailers, but a layer that calls `collect` on the body doesn't, so it receives the data along
# with the error. Stop reading at the trailers.
# Observed: trailers with status 11, followed by one data frame containing the entire message.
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
futures-util = { version = "0.3", default-features = false }
http-body-util = "0.1"
tonic = { version = "=0.14.11", default-features = false }
tonic-prost = "=0.14.11"

[profile.dev]
debug = false
T
cat >src/main.rs <<'R'
use futures_util::{FutureExt, stream};
use http_body_util::BodyExt;
use tonic::codec::{Codec, EncodeBody};

fn main() {
    let encoder = tonic_prost::ProstCodec::<String, String>::default().encoder();
    let answers = stream::iter([Ok("a".repeat(100))]);
    let mut body = Box::pin(EncodeBody::new_server(encoder, answers, None, Default::default(), Some(50)));
    let mut seen = Vec::new();
    while let Some(frame) = body.frame().now_or_never().unwrap() {
        seen.push(match frame.unwrap().into_data() {
            Ok(data) => format!("{} bytes", data.len()),
            Err(frame) => format!("status {}", frame.trailers_ref().unwrap()["grpc-status"].to_str().unwrap()),
        });
    }
    println!("{}", seen.join(", "));
    assert_eq!(seen, ["status 11", "107 bytes"]);
}
R
cargo run --quiet

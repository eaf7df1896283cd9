#!/usr/bin/env bash
# tonic 0.14.11: if a server refuses an answer for its size, the body gives the error's trailers, and then still the refused bytes.
#
# hyper stops at the trailers. A layer that calls `collect` on the body does not, and gets data beside the error. Stop at the trailers.
# Seen: trailers with status 11, then one frame of data with all of the message.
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

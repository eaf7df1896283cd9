#!/usr/bin/env bash
# sqlx 0.9.1: `to_url_lossy` writes a certificate's path as `file: PATH`, which sqlx itself then takes for the path.
#
# A URL that a program generates for another pool or process therefore names a file that doesn't exist, and each round
# trip adds another prefix. Keep the original URL instead, or remove the prefix. Outpost's store removes it.
# Observed: `sslrootcert=file%3A+%2Fetc%2Fca.pem`, and `file%3A+file%3A+%2Fetc%2Fca.pem` after parsing that URL.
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
sqlx-core = { version = "=0.9.1", default-features = false }
sqlx-postgres = { version = "=0.9.1", default-features = false }

[profile.dev]
debug = false
T
cat >src/main.rs <<'R'
use sqlx_core::connection::ConnectOptions;
use sqlx_postgres::PgConnectOptions;

fn round_trip(url: &str) -> String {
    url.parse::<PgConnectOptions>().unwrap().to_url_lossy().to_string()
}

fn main() {
    let once = round_trip("postgres://shop@db/shop?sslmode=verify-full&sslrootcert=/etc/ca.pem");
    let twice = round_trip(&once);
    println!("after one round trip: {once}\nafter two: {twice}");
    assert!(once.contains("sslrootcert=file%3A+%2Fetc%2Fca.pem&"), "the behavior has changed");
    assert!(twice.contains("sslrootcert=file%3A+file%3A+%2Fetc%2Fca.pem&"), "the behavior has changed");
}
R
cargo run --quiet

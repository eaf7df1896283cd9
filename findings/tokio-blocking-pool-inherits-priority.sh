#!/usr/bin/env bash
# tokio 1.54.1 on Linux: one `spawn_blocking` from a thread with a low priority slows the blocking work of other callers.
#
# The caller's thread starts the pool's thread, and Linux copies its nice value. The pool then reuses that thread for everybody.
# Seen: a caller with nice 0 had its work run with nice 10. Give low-priority threads a blocking pool of their own.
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
rustix = { version = "=1.1.6", features = ["process"] }
tokio = { version = "=1.54.1", features = ["rt"] }
T
cat >src/main.rs <<'R'
use rustix::process::{getpriority_process, nice};

fn main() {
    let own = || getpriority_process(None).unwrap();
    for step in [0, 10] {
        // With one thread in the pool, the second job surely gets the thread of the first.
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        let handle = runtime.handle().clone();
        let first = std::thread::spawn(move || nice(step).map(|_| drop(handle.spawn_blocking(|| ()))));
        first.join().unwrap().unwrap();
        let seen = runtime.block_on(runtime.spawn_blocking(own)).unwrap() - own();
        println!("tokio 1.54.1: after a caller with nice +{step}, the work of a normal caller runs with nice +{seen}");
        assert_eq!(seen, step);
    }
}
R
cargo run --quiet

#!/usr/bin/env bash
# tokio 1.54.1 on Linux: a single `spawn_blocking` call from a low-priority thread slows down other callers' blocking tasks.
#
# The pool thread is spawned by the calling thread and inherits its nice value. The pool then reuses it for all callers.
# Observed: a task from a caller at nice 0 ran at nice 10. Give low-priority threads a separate blocking pool.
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
        // Limit the pool to one thread so that the second task is guaranteed to reuse the first task's thread.
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        let handle = runtime.handle().clone();
        let first = std::thread::spawn(move || nice(step).map(|_| drop(handle.spawn_blocking(|| ()))));
        first.join().unwrap().unwrap();
        let seen = runtime.block_on(runtime.spawn_blocking(own)).unwrap() - own();
        println!("tokio 1.54.1: after a caller with nice +{step}, a normal caller's task runs with nice +{seen}");
        assert_eq!(seen, step);
    }
}
R
cargo run --quiet

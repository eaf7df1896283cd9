#!/usr/bin/env bash
# base2histogram 0.2.4: the first histogram of a process takes 25 MiB, and they are never freed.
#
# The crate builds the tables of all sixteen widths, whichever one is asked for. openraft 0.10 makes a histogram for each Raft
# node, also without its feature `runtime-stats`. So that is in the memory of each program with openraft.
# Seen: the first histogram adds 25 MiB of resident memory, and the second one nothing.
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
base2histogram = "=0.2.4"
T
cat >src/main.rs <<'R'
use base2histogram::Histogram;

fn resident_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("RssAnon:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() >> 10
}

/// Returns the MiB that one more histogram takes.
fn cost() -> u64 {
    let before = resident_mib();
    let mut histogram = Histogram::<()>::new();
    histogram.record(1);
    resident_mib() - before
}

fn main() {
    let first = cost();
    let second = cost();
    println!("the first histogram takes {first} MiB, and the second one {second} MiB");
    assert!(first >= 20 && second <= 1, "the behaviour has changed");
}
R
cargo run --quiet

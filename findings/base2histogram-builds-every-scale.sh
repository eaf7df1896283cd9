#!/usr/bin/env bash
# base2histogram 0.2.4: the first histogram in a process allocates 25 MiB that is never freed.
#
# The crate builds lookup tables for all sixteen widths, regardless of which one is requested. openraft 0.10.2 only
# creates histograms with its `runtime-stats` feature, so leave that off.
# Observed: the first histogram adds 25 MiB of resident memory and the second adds nothing.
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

/// Returns the memory used by one additional histogram, in MiB.
fn cost() -> u64 {
    let before = resident_mib();
    let mut histogram = Histogram::<()>::new();
    histogram.record(1);
    resident_mib() - before
}

fn main() {
    let first = cost();
    let second = cost();
    println!("the first histogram uses {first} MiB and the second uses {second} MiB");
    assert!(first >= 20 && second <= 1, "the behavior has changed");
}
R
cargo run --quiet

#!/usr/bin/env bash
# argon2 0.6.0 with glibc: a thread that hashes one password at a time ends up holding many blocks of 19 MiB.
#
# Once glibc has freed a block of the default size, it serves the next ones from its heap, where it doesn't always reuse
# them because they are aligned. Blocks over 32 MiB always go back to the operating system, so use a larger memory cost.
# Observed: 20 hashes leave 152 MiB in use with the default memory cost, and nothing with 46 MiB (glibc 2.36).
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
argon2 = "=0.6.0"
T
cat >src/main.rs <<'R'
use argon2::{Argon2, Params, PasswordHasher as _};

fn resident_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("RssAnon:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() >> 10
}

/// Returns the memory that is still in use after hashing 20 passwords, in MiB.
fn retained(memory_mib: u32) -> u64 {
    let before = resident_mib();
    let argon2 = Argon2::from(Params::new(memory_mib * 1024, 1, 1, None).unwrap());
    let mut hashes = Vec::new();
    for _ in 0..20 {
        hashes.push(argon2.hash_password(b"long enough").unwrap().to_string());
    }
    resident_mib() - before
}

fn main() {
    let large = retained(46);
    let default = retained(Params::DEFAULT_M_COST / 1024);
    println!("20 hashes leave {default} MiB in use with blocks of 19 MiB, and {large} MiB with blocks of 46 MiB");
    assert!(default >= 3 * 19 && large <= 1, "the behavior has changed");
}
R
cargo run --quiet --release

//! Exposes the compiler version to the benchmarks and generates their gRPC services.

use std::{env, process::Command};

fn main() -> Result<(), outpost_build::Error> {
    let version = env::var_os("RUSTC").and_then(|rustc| Command::new(rustc).arg("--version").output().ok());
    let version = version.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned());
    println!("cargo::rustc-env=BUILT_BY={}", version.unwrap_or_default());
    outpost_build::configure().with_clients().compile(&[
        "proto/basket.proto",
        "proto/helpdesk.proto",
        "proto/jobs.proto",
        "proto/scores.proto",
    ])
}

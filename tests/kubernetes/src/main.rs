//! A test node built with the Kubernetes client.

use std::process::ExitCode;

fn main() -> ExitCode {
    outpost_tests::fleet().main()
}

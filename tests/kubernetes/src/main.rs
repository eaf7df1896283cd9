//! A test node built with support for `kubernetes://` seeds.

use std::process::ExitCode;

fn main() -> ExitCode {
    outpost_tests::fleet().main()
}

//! The benchmarks' application: a module that echoes a payload with its process id, and a module whose state can grow
//! large.

use std::process::ExitCode;

use outpost_tests::{
    measure::{Echo, echo_app},
    store::{PreCopied, store},
};

fn main() -> ExitCode {
    let echo = echo_app(Echo { number: i64::from(std::process::id()), ..Echo::default() });
    echo.add(store::<PreCopied>("echo")).main()
}

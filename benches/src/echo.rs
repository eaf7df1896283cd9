//! The application that the cluster benchmarks run. One module echoes the payload along with its PID, and the other
//! holds an arbitrarily large state.

use std::process::ExitCode;

use outpost_tests::{
    measure::{Echo, echo_app},
    store::{PreCopied, store},
};

fn main() -> ExitCode {
    let echo = echo_app(Echo { number: i64::from(std::process::id()), ..Echo::default() });
    echo.add(store::<PreCopied>("echo")).main()
}

//! Runs the wallets.

use std::process::ExitCode;

fn main() -> ExitCode {
    wallets::app().main()
}

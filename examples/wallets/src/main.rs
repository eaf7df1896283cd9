//! Entry point of the wallets example.

use std::process::ExitCode;

fn main() -> ExitCode {
    wallets::app().main()
}
